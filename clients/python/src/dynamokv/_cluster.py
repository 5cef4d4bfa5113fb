"""Sends calls until they end: fail-over, pauses and the deadline.

A plan is a generator without I/O. It yields an exchange to carry out or seconds to sleep, so that
the blocking client and that for asyncio share all their logic.
"""

import math
import random
import ssl
from collections.abc import Generator, Iterable
from copy import copy
from dataclasses import replace
from itertools import cycle
from os import PathLike
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, TypeVar

from ._call import NOT_SENT, Call
from ._connection import Address, Addresses, Exchange
from ._errors import Error
from ._http import Reply, encode
from ._values import Entry, Resolver, Seconds, as_value, seconds
from .ops import Operation, get

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")
Plan = Generator[Exchange | float, None, T]
File = str | PathLike[str]

MODES = {True: "strict", False: "sloppy", None: None}
SMALL_BYTES = 64 << 10


def pause(attempt: int) -> float:
    return min(0.01 * (1 << min(attempt, 6)), 0.5) * random.SystemRandom().uniform(0.5, 1)


class Cluster:
    """What both clients know of their cluster, and the options of their calls."""

    def __init__(
        self,
        addresses: str | Iterable[str] = "localhost:8080",
        *,
        keyspace: str = "default",
        timeout: Seconds = 10,
        resolver: Resolver | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool = False,
        token: str | None = None,
        ca: File | None = None,
        cert: File | tuple[File, File] | None = None,
    ) -> None:
        """Connects at the first call, to nodes with `http-listen` or to gateways.

        `timeout` is for a request with all its attempts. With `strict`, stand-ins do not count
        towards `r` and `w`. `ca` is the certificate of the cluster's authority, and `cert` the
        caller's, with its key if that is not beside it as `.key`. With these or with a `token`,
        addresses without a scheme use TLS.
        """
        self._addresses = Addresses(addresses, "https" if token or ca or cert else "http")
        self._headers = {"authorization": f"Bearer {token.strip()}"} if token else {}
        # `ssl` would not name a file that is missing.
        self._tls = ssl.create_default_context(cafile=ca and Path(ca).resolve(strict=True))
        if cert:
            files = cert if isinstance(cert, tuple) else (cert, Path(cert).with_suffix(".key"))
            certificate, key = (Path(file).resolve(strict=True) for file in files)
            self._tls.load_cert_chain(certificate, key)
        self._pools: dict[Any, Any] = {}
        self._quorums = {"r": r, "w": w, "mode": MODES[strict or None]}
        self._keyspace, self._timeout, self._resolver = keyspace, _checked(timeout), resolver

    def with_options(
        self,
        *,
        keyspace: str | None = None,
        timeout: Seconds | None = None,
        resolver: Resolver | None = None,
        r: int | None = None,
        w: int | None = None,
        strict: bool | None = None,
    ) -> "Self":
        """Returns a client with the same connections."""
        other = copy(self)
        other._keyspace = self._keyspace if keyspace is None else keyspace
        other._timeout = self._timeout if timeout is None else _checked(timeout)
        other._resolver = resolver or self._resolver
        quorums = {"r": r, "w": w, "mode": MODES[strict]}
        other._quorums = self._quorums | {k: v for k, v in quorums.items() if v is not None}
        return other

    def _perform(self, operation: Operation[T]) -> Plan[T]:
        return operation.result((yield from self._one(Call(self._keyspace, operation.fields))))

    def _resolved(self, result: T) -> T:
        if self._resolver and isinstance(result, Entry) and len(result.values) > 1:
            return replace(result, values=[as_value(self._resolver(result.values))])
        return result

    def _one(self, call: Call) -> Plan[Reply]:
        yield from self._send([call])
        return (yield from self._ended(call))

    def _ended(self, call: Call) -> Plan[Reply]:
        if error := call.end():
            raise error
        return (yield from self._whole(call.fields, call.reply))

    def _whole(self, fields: dict[str, Any], reply: Reply) -> Plan[Reply]:
        """Adds the further pages of a key whose siblings exceed one response."""
        if not reply.body.get("more"):
            return reply
        rest = yield from self._one(Call(self._keyspace, fields | {"after": reply.body["context"]}))
        return Reply(
            rest.status, rest.body | {"values": reply.body["values"] + rest.body["values"]}
        )

    def _send(self, calls: list[Call]) -> Plan[None]:
        """Sends calls for different keys until each has its last reply."""
        deadline, order = monotonic() + self._timeout, self._addresses.in_order()
        for call in calls:
            call.reply = NOT_SENT
        least, mistrusted = self._timeout / 10, set()
        for attempt, address in enumerate(cycle(order)):
            # A third, so that a node that hangs leaves time for others; at first less.
            wait = max(min(self._timeout / 3, deadline - monotonic()), least)
            is_small = len(calls) == 1 and len(calls[0].fields.get("value", b"")) < SMALL_BYTES
            if attempt == 0 and len(order) > 1 and is_small:
                wait = min(wait, max(least, 1))
            exchange = yield from self._attempt(calls, address, wait, to_older_node=False)
            if (yield from self._adapt_to_older_node(calls)):
                yield from self._attempt(calls, address, wait, to_older_node=True)
            calls = [call for call in calls if call.may_succeed_later]
            if exchange.is_mistrusted:
                mistrusted.add(address)
            if mistrusted.issuperset(order):
                for call in calls:
                    call.reply = Reply(401, call.reply.body)
                return
            rest = pause(attempt)
            if not calls or monotonic() + rest + least > deadline:
                return
            yield rest

    def _attempt(
        self, calls: list[Call], address: Address, wait: float, to_older_node: bool
    ) -> Plan[Exchange]:
        # The node gives up first, so that its answer arrives.
        timeout_ms = None if to_older_node else min(math.ceil(wait * 800), 60_000)
        fields = [call.attempt(to_older_node) for call in calls]
        request = encode(calls[0].keyspace, fields, self._quorums | {"timeout_ms": timeout_ms})
        request.headers |= self._headers
        yield (exchange := Exchange(address, request, wait))
        self._addresses.note(address, any(0 < reply.status < 500 for reply in exchange.replies))
        for call, reply in zip(calls, cycle(exchange.replies)):
            call.answered(reply)
        return exchange

    def _adapt_to_older_node(self, calls: list[Call]) -> Plan[bool]:
        """Returns whether to ask again without the fields that the release 40162e1 refuses."""
        call = calls[0]
        if len(calls) > 1 or call.reply.status != 400 or "reason" in call.reply.problem:
            return False
        if call.fields.get("replace"):
            read = Call(call.keyspace, get(call.fields["key"], sort=call.fields.get("sort")).fields)
            try:
                context = (yield from self._one(read)).body["context"]
            except Error:
                call.reply = read.reply
                return False
            call.fields |= {"replace": None, "context": context}
        return True


def _checked(timeout: Seconds) -> float:
    # Sockets take no infinite timeout.
    return min(seconds("timeout", timeout, 0.001), 1e6)
