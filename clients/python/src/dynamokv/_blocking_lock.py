"""The lock of the client that blocks."""

import threading
from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from ._errors import LockLostError
from ._lease import Lease
from ._lock import Lock
from ._values import Data, Seconds
from .ops import Key

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._blocking import Client

P = ParamSpec("P")
T = TypeVar("T")


class BlockingLock(Lock):
    """A lock for `with`, for `acquire` and `release`, or as a decorator.

    The event `lost` is set when the lease ends before its release, and cleared by `acquire`.
    """

    def __init__(
        self, client: "Client", key: Key, ttl: Seconds, holder: Data | None, wait: Seconds | None
    ) -> None:
        super().__init__(client, key, ttl, holder, wait)
        self.lost = threading.Event()
        self._client = client
        self._released = threading.Event()
        self._renewals: threading.Thread | None = None

    def acquire(self, *, wait: Seconds | None = None) -> "Self":
        """Takes the lock, or raises `LockHeldError` or `LockUnavailableError` after `wait`.

        `wait` defaults to the value that the lock was created with.
        """
        lease = self._client._run(self._begin_turn(threading.current_thread(), wait))
        try:
            self._client._run(lease.take())

            self.lost.clear()
            self._released.clear()
            self._renewals = threading.Thread(
                target=self._renew, args=(lease,), name="dynamokv-lock", daemon=True
            )
            self._attach(lease)
            self._renewals.start()
        except BaseException:
            self._lease = None
            self._give_up(lease)
            raise
        return self

    def release(self) -> None:
        """Frees the lock. Raises `LockLostError` afterwards if the lease had ended."""
        lease = self._detach()
        was_held = lease.held
        self._give_up(lease)
        if not was_held:
            raise self._loss()

    def __enter__(self) -> "Self":
        return self.acquire()

    def __exit__(self, raised: object, *_: object) -> None:
        try:
            self.release()
        except LockLostError:
            if not raised:
                raise

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self._another():
                return function(*args, **kwargs)

        return locked

    def _renew(self, lease: Lease) -> None:
        def lose() -> None:
            lease.lose()
            self.lost.set()

        while not self._released.wait(lease.until_renewal()) and lease.held:
            # The lease can end while its renewal hangs.
            expiry = threading.Timer(lease.left(), lose)
            expiry.start()
            self._client._run(lease.renew())
            expiry.cancel()
            expiry.join()

        if not lease.held:
            lose()

    def _give_up(self, lease: Lease) -> None:
        try:
            self._released.set()
            if self._renewals and self._renewals.is_alive():
                self._renewals.join()
            self._client._run(lease.release())
        finally:
            self._end_turn()
