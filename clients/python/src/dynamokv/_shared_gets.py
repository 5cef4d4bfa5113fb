"""Gets that begin in one turn of the event loop share a request.

That request has one short attempt, and only its complete reads count. Every other get is sent again
alone, so it fails or is degraded only as it would without the others. No get joins a request that
has left, so each read begins after its call, as a linearizable key needs.
"""

import asyncio
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from ._call import Call
from ._cluster import SMALL_BYTES
from ._http import Reply
from ._values import Entry
from .ops import Operation

if TYPE_CHECKING:
    from ._asyncio import AsyncClient

# A node reads so many keys of a batch at once.
KEYS_MAX = 64
# How long gets go alone after one that gains nothing by company, and may delay the others.
PAUSE_S = 5.0


@dataclass
class Group:
    """The gets of one request."""

    client: "AsyncClient"
    # One for each key, since a node would read a key again only after its last read.
    calls: dict[object, Call] = field(default_factory=dict)
    # One for each get, so that a cancellation ends no other. Each gives the seconds that the
    # request has taken, or None if there was none.
    waits: list[asyncio.Future[float | None]] = field(default_factory=list)

    def resume(self, spent: float | None, error: BaseException | None = None) -> None:
        for wait in self.waits:
            if wait.done():
                continue
            if error:
                wait.set_exception(error)
            else:
                wait.set_result(spent)

    def resume_after(self, request: asyncio.Task[float | None]) -> None:
        if request.cancelled():
            self.resume(None)
        elif error := request.exception():
            self.resume(None, error)
        else:
            self.resume(request.result())


class SharedGets:
    """The gets of one event loop."""

    def __init__(self) -> None:
        # The groups that take further gets, by keyspace and options.
        self._open: dict[object, Group] = {}
        self._paused_until = 0.0

    async def get(self, client: "AsyncClient", operation: Operation[Entry]) -> Entry:
        if self._is_paused:
            entry = await client._run_in_turn(client._perform(operation))
        else:
            entry = await self._share(client, operation)

        # In JSON, a large value costs more than a request of its own.
        for value in entry.values:
            if len(value.data) >= SMALL_BYTES:
                self._pause()
        return entry

    async def _share(self, client: "AsyncClient", operation: Operation[Entry]) -> Entry:
        group = self._group_of(client)
        call = group.calls.setdefault(operation._name, Call(client._keyspace, operation.fields))
        wait = asyncio.get_running_loop().create_future()
        group.waits.append(wait)

        if (spent := await wait) is not None:
            if _is_complete(call.reply):
                return operation.result(call.reply)
            self._pause()
            timeout = max(client._timeout - spent, client._timeout / 10, 0.001)
            client = client.with_options(timeout=timeout)
        return await client._run_in_turn(client._perform(operation))

    def _group_of(self, client: "AsyncClient") -> Group:
        options = (client._keyspace, client._timeout, *client._quorums.values())
        group = self._open.get(options)
        if not group or len(group.calls) == KEYS_MAX:
            group = self._open[options] = Group(client)
            asyncio.get_running_loop().call_soon(self._close, options, group)
        return group

    def _close(self, options: object, group: Group) -> None:
        if self._open.get(options) is group:
            del self._open[options]

        if len(group.waits) == 1:
            group.resume(None)
        else:
            request = group.client._pool().start(self._send(group))
            request.add_done_callback(group.resume_after)

    async def _send(self, group: Group) -> float | None:
        client, calls = group.client, list(group.calls.values())
        async with client._pool().turns:
            if self._is_paused:
                return None

            began = monotonic()
            for call in calls:
                call.is_shared = True
            await client._run(client._send(calls))
            return monotonic() - began

    @property
    def _is_paused(self) -> bool:
        return monotonic() < self._paused_until

    def _pause(self) -> None:
        self._paused_until = monotonic() + PAUSE_S


def _is_complete(reply: Reply) -> bool:
    # The short attempt may be all that has degraded a read.
    return not (reply.problem or reply.is_degraded or reply.body.get("more"))
