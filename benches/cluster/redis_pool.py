"""Connections to a Redis port with one command in flight on each: a load that takes little CPU time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass

from redis_load import command

ATTEMPTS = 10
PAUSE_S = 2


def is_error(reply: str) -> bool:
    return reply.startswith("-")


@dataclass
class Connection:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def call(self, line: str) -> str:
        """Sends words, and returns the reply as words."""
        self.writer.write(command(*line.encode().split()))
        return await self.reply()

    async def reply(self) -> str:
        line = (await self.reader.readuntil()).decode().rstrip()
        if line.startswith("*"):
            return " ".join([await self.reply() for _ in range(int(line[1:]))])
        if line.startswith("$"):
            return "" if line == "$-1" else await self.reply()
        return line.lstrip("+:")


@dataclass
class Pool:
    connections: list[Connection]

    async def run(self, lines: Iterable[str]) -> list[str]:
        """Sends each command on the next free connection, and returns the replies in order."""
        unsent = enumerate(lines)
        replies = {}

        async def work(connection: Connection) -> None:
            for index, line in unsent:
                replies[index] = await connection.call(line)

        await asyncio.gather(*map(work, self.connections))
        return [replies[index] for index in range(len(replies))]

    async def insist(self, lines: list[str], attempts: int = ATTEMPTS) -> list[str]:
        """As `run`, and retries the commands that fail. They must be safe to run twice."""
        replies = await self.run(lines)
        failed = [index for index, reply in enumerate(replies) if is_error(reply)]
        if not failed:
            return replies

        print(f"{len(failed)} commands have failed, such as: {replies[failed[0]]}")
        if attempts == 1:
            raise SystemExit(f"FAILED: no success in {ATTEMPTS} attempts")
        await asyncio.sleep(PAUSE_S)
        again = await self.insist([lines[index] for index in failed], attempts - 1)
        for index, reply in zip(failed, again):
            replies[index] = reply
        return replies


@asynccontextmanager
async def pool(addresses: Iterable[str], keyspace: str) -> AsyncIterator[Pool]:
    """Opens a connection for each entry of `addresses`."""
    with ExitStack() as stack:
        connections = []
        for address in addresses:
            host, port = address.split(":")
            connection = Connection(*await asyncio.open_connection(host, port))
            stack.callback(connection.writer.close)
            await Pool([connection]).insist([f"SELECT {keyspace}"])
            connections.append(connection)
        yield Pool(connections)
