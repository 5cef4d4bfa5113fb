"""Which gets of the Python client share a request, and which responses it reads."""

import asyncio
import json
import socket
import sys
import threading
import unittest
from base64 import b64decode
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qs, urlsplit

import dynamokv as kv
from test_python_failures import UNREADABLE, Answer, Request, Scripted

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness.processes import PATIENCE_S


def keys_of(request: Any) -> list[str]:
    if request.command != "POST":
        return parse_qs(urlsplit(request.path).query)["key"]
    operations = json.loads(request.body)["operations"]
    return [b64decode(each["key_base64"]).decode() for each in operations]


def found(key: str) -> dict[str, Any]:
    return {"status": 200, "values": [{"text": json.dumps(key)}]}


def echo(request: Request, **others: dict[str, Any]) -> Answer:
    """Each key has itself as its value. In a batch, some have other results."""
    keys = keys_of(request)
    if request.command != "POST":
        return Answer(200, body=keys[0])
    return Answer(200, body={"results": [others.get(key, found(key)) for key in keys]})


async def read(client: kv.AsyncClient, keys: Iterable[str]) -> list[Any]:
    entries = await asyncio.gather(*map(client.get, keys))
    return [entry.value and entry.value.json() for entry in entries]


class SharedGets(Scripted, unittest.IsolatedAsyncioTestCase):
    def client(self, script: Any = echo) -> kv.AsyncClient:
        return kv.AsyncClient(self.serve(script), timeout=PATIENCE_S)

    def requests(self) -> list[str]:
        return sorted("".join(keys_of(request)) for request in self.seen)

    async def asyncSetUp(self) -> None:
        # A busy machine must not make a request slow.
        self.enterContext(patch("dynamokv._cluster.SHARED_S", PATIENCE_S))

    async def test_64_gets_take_one_request(self) -> None:
        for count, requests in ((4, 1), (64, 1), (256, 4)):
            self.seen.clear()
            keys = [str(number) for number in range(count)]
            self.assertEqual(await read(self.client(), keys), keys)
            self.assertEqual(len(self.seen), requests)

    async def test_a_key_is_read_once(self) -> None:
        self.assertEqual(await read(self.client(), "abab"), [*"abab"])
        self.assertEqual(self.requests(), ["ab"])

    async def test_other_options_and_writes_go_alone(self) -> None:
        client = self.client()
        await asyncio.gather(
            client.get("a"),
            client.with_options(resolver=kv.last_writer).get("b"),
            client.with_options(keyspace="other").get("c"),
            client.with_options(r=3).get("d"),
            client.with_options(strict=True).get("e"),
            client.with_options(timeout=2 * PATIENCE_S).get("f"),
            client.put("g", ""),
            client.put("h", ""),
        )
        self.assertEqual(self.requests(), ["ab", *"cdefgh"])

    async def test_a_refused_or_degraded_get_is_sent_again_alone(self) -> None:
        refused = {"status": 503, "problem": UNREADABLE.body}
        degraded = {"status": 404, "values": [], "degraded": True}
        client = self.client(lambda sent: echo(sent, b=refused, c=degraded))
        self.assertEqual(await read(client, "abc"), [*"abc"])
        self.assertEqual(self.requests(), ["abc", "b", "c"])

    async def test_all_go_alone_if_their_request_is_slow_or_refused(self) -> None:
        ended = threading.Event()
        self.addCleanup(ended.set)
        self.enterContext(patch("dynamokv._cluster.SHARED_S", 0.01))
        self.enterContext(patch("dynamokv._shared_gets.PAUSE_S", PATIENCE_S))

        for wait in (0, None):

            def script(request: Request, wait: int | None = wait) -> Answer:
                if request.command != "POST":
                    return echo(request)
                ended.wait(wait)
                return Answer(403)

            client = self.client(script)
            self.assertEqual(await read(client, "ab"), [*"ab"])
            self.assertEqual(await read(client, "cd"), [*"cd"])
            self.assertNotIn("cd", self.requests())

    async def test_gets_go_alone_after_a_large_value(self) -> None:
        self.enterContext(patch("dynamokv._shared_gets.PAUSE_S", PATIENCE_S))
        client = self.client(lambda _: Answer(200, body="x" * (64 << 10)))
        await client.get("a")
        await read(client, "bc")
        self.assertEqual(self.requests(), [*"abc"])

    async def test_a_cancelled_get_ends_no_other(self) -> None:
        client = self.client()
        first, second = (asyncio.create_task(client.get(key)) for key in "ab")
        await asyncio.sleep(0)
        first.cancel()
        self.assertTrue(await second)
        self.assertTrue(first.cancelled())

    async def test_an_error_of_the_request_reaches_each_get(self) -> None:
        client = kv.AsyncClient(self.serve(echo), token="é")
        errors = await asyncio.gather(*map(client.get, "ab"), return_exceptions=True)
        self.assertEqual([type(error) for error in errors], [ValueError] * 2)


class Responses(unittest.TestCase):
    HEAD = b"HTTP/1.1 200 OK\r\nDynamoKV-Context: c\r\n"

    def get(self, response: bytes) -> kv.Entry:
        """Reads a key at a server that sends this, and closes the connection."""
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))

        def serve() -> None:
            with server, server.accept()[0] as connection:
                connection.recv(1 << 16)
                connection.sendall(response)

        threading.Thread(target=serve).start()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        # The pause after a failure exceeds the timeout, so there is one attempt.
        with (
            patch("dynamokv._cluster.pause", lambda _: 2 * PATIENCE_S),
            kv.Client(address, timeout=PATIENCE_S) as client,
        ):
            return client.get("k")

    def test_each_framing_of_a_body_is_read(self) -> None:
        early_hints = b"HTTP/1.1 103 Early Hints\r\n\r\n"
        chunks = b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n"
        for response in (
            self.HEAD + b"Content-Length: 2\r\n\r\nab",
            self.HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + chunks,
            early_hints + self.HEAD + b"\r\nab",
        ):
            entry = self.get(response)
            self.assertEqual((entry.values[0].text, entry.context), ("ab", "c"))

    def test_no_part_of_a_response_passes_for_all(self) -> None:
        for response in (
            self.HEAD,
            self.HEAD + b"Content-Length: 3\r\n\r\nab",
            self.HEAD + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n",
            b"-ERR unknown command\r\n",
        ):
            self.assertRaises(kv.NotAppliedError, self.get, response)


if __name__ == "__main__":
    unittest.main()
