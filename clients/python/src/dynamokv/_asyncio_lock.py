"""The lock of the client for asyncio."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from ._lease import Lease
from ._lock import Lock
from ._values import Data, Seconds
from .ops import Key

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._asyncio import AsyncClient

P = ParamSpec("P")
T = TypeVar("T")


class AsyncLock(Lock):
    """A lock for `async with`, for `acquire` and `release`, or as a decorator.

    The event `lost` is set when the lease ends before its release, and cleared by `acquire`.
    """

    def __init__(
        self,
        client: "AsyncClient",
        key: Key,
        ttl: Seconds,
        holder: Data | None,
        wait: Seconds | None,
    ) -> None:
        super().__init__(client, key, ttl, holder, wait)
        self.lost = asyncio.Event()
        self._client = client
        self._renewals: asyncio.Task[None] | None = None

    async def acquire(self, *, wait: Seconds | None = None) -> "Self":
        """Takes the lock, or raises `LockHeldError` or `LockUnavailableError` after `wait`.

        `wait` defaults to the value that the lock was created with.
        """
        lease = await self._client._run(self._begin_turn(asyncio.current_task(), wait))
        try:
            await self._client._run(lease.take(), self._client._pool().turns)
        except BaseException as error:
            await self._give_up(lease, error)
            raise

        # An event belongs to the first loop that waits for it.
        if self._renewals and self._renewals.get_loop() is not asyncio.get_running_loop():
            self.lost = asyncio.Event()
        self.lost.clear()

        self._attach(lease)
        self._renewals = asyncio.create_task(self._renew(lease))
        return self

    async def release(self) -> None:
        """Frees the lock. Raises `LockLostError` afterwards if the lease had ended."""
        await self._release(None)

    async def _release(self, raised: BaseException | None) -> None:
        lease = self._detach()
        was_held = lease.held
        if not was_held:
            self.lost.set()
        if self._renewals:
            self._renewals.cancel()

        await self._give_up(lease, raised)
        if not was_held and not raised:
            raise self._loss()

    async def __aenter__(self) -> "Self":
        return await self.acquire()

    async def __aexit__(self, _kind: object, raised: BaseException | None, *_: object) -> None:
        await self._release(raised)

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        @wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self._another():
                return await function(*args, **kwargs)

        return locked

    async def _renew(self, lease: Lease) -> None:
        def lose() -> None:
            lease.lose()
            self.lost.set()

        while await asyncio.sleep(lease.until_renewal(), True) and lease.held:
            # The lease can end while its renewal hangs.
            expiry = asyncio.get_running_loop().call_later(lease.left(), lose)
            try:
                await self._client._run(lease.renew())
            finally:
                expiry.cancel()

        lose()

    async def _give_up(self, lease: Lease, raised: BaseException | None) -> None:
        await self._client._run(self._end_turn(lease, raised), self._client._pool().turns)
