"""The ways in which availability.py calls a cluster. The plain ones never retry.

A value is a set of words. An update adds one to the union of the siblings.
"""

import http.client
import json
import random
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import grpc

ROOT = Path(__file__).resolve().parents[2]
sys.path.extend(str(ROOT / folder) for folder in ("tests/clients", "proto/dynamokv/v1"))
from conformance import Driver

TIMEOUT_S = 10


class Failed(Exception):
    """A request has failed."""


def words(values: Iterable[str]) -> set[str]:
    return {word for value in values for word in value.split()}


class Plain(ABC):
    @abstractmethod
    def read(self, key: str) -> tuple[list[str], Any]:
        """Returns the values and their context."""

    @abstractmethod
    def put(self, key: str, value: str, context: Any = None) -> None:
        """Without a context, the node replaces what it reads."""

    def get(self, key: str) -> list[str]:
        return self.read(key)[0]

    def update(self, key: str, word: str) -> None:
        values, context = self.read(key)
        self.put(key, " ".join(sorted(words(values) | {word})), context)


class Http(Plain):
    def __init__(self, addresses: list[str]) -> None:
        self._addresses = addresses

    def read(self, key: str) -> tuple[list[str], Any]:
        response, body = self._send("GET", key, None, {"accept": "application/json"})
        context = response.headers["dynamokv-context"]
        if response.status == 300:
            return [value["text"] for value in json.loads(body)["values"]], context
        return [body] if response.status == 200 else [], context

    def put(self, key: str, value: str, context: Any = None) -> None:
        if context is None:
            self._send("PUT", f"{key}?replace=true", value, {})
        else:
            self._send("PUT", key, value, {"dynamokv-context": context})

    def _send(
        self, method: str, target: str, value: str | None, headers: dict[str, str]
    ) -> tuple[http.client.HTTPResponse, str]:
        address = random.choice(self._addresses)
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        try:
            connection.request(
                method, f"/v1/keyspaces/default/keys/{target}", value, headers
            )
            response = connection.getresponse()
            body = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Failed(repr(error)) from error
        finally:
            connection.close()

        if response.status >= 400 and (method, response.status) != ("GET", 404):
            raise Failed(f"{response.status} {json.loads(body)['detail']}")
        return response, body


class Grpc(Plain):
    def __init__(self, addresses: list[str]) -> None:
        self._messages, services = grpc.protos_and_services("kv.proto")
        options = [("grpc.enable_http_proxy", 0)]
        channels = [grpc.insecure_channel(address, options) for address in addresses]
        self._stubs = [services.KvStub(channel) for channel in channels]

    def read(self, key: str) -> tuple[list[str], Any]:
        found = self._send("Get", key)
        return [value.value.decode() for value in found.values], found.context

    def put(self, key: str, value: str, context: Any = None) -> None:
        self._send(
            "Put", key, value=value.encode(), context=context, replace=context is None
        )

    def _send(self, method: str, key: str, **fields: Any) -> Any:
        message = getattr(self._messages, f"{method}Request")
        request = message(keyspace="default", key=key.encode(), **fields)
        try:
            return getattr(random.choice(self._stubs), method)(request, TIMEOUT_S)
        except grpc.RpcError as error:
            raise Failed(f"{error.code().name} {error.details()}") from error


class Library:
    """One of the three clients with its defaults, in its driver of the conformance suite."""

    def __init__(self, driver: Driver, addresses: list[str]) -> None:
        self._driver = driver
        self._options = {"connect": {"addresses": addresses}, "keyspace": "default"}

    def get(self, key: str) -> list[str]:
        return list(self._ask(do="get", key=key)["values"])

    def put(self, key: str, value: str) -> None:
        self._ask(do="put", key=key, value=value)

    def update(self, key: str, word: str) -> None:
        self._ask(do="update", key=key, value=word)

    def _ask(self, **step: Any) -> dict[str, Any]:
        result = self._driver.ask(self._options | step)
        if "error" in result:
            raise Failed(f"{result['error']}: {result.get('message')}")
        return result


Caller = Plain | Library
