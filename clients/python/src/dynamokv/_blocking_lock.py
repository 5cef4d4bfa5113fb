"""The lock of the client that blocks."""

import threading
from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING, ParamSpec, TypeVar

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

    def acquire(self, *, wait: Seconds | None = None) -> "Self":
        """Takes the lock, or raises `LockHeldError` or `LockUnavailableError` after `wait`.

        `wait` defaults to the value that the lock was created with.
        """
        lease = self._client._run(self._begin_turn(threading.current_thread(), wait))
        try:
            self._client._run(lease.take())

            self.lost.clear()
            # A new one, since the thread of the last tenure may not have seen its own yet.
            self._released = threading.Event()
            self._attach(lease)
            threading.Thread(
                target=self._renew, args=(lease, self._released), name="dynamokv-lock", daemon=True
            ).start()
        except BaseException as error:
            self._lease = None
            self._give_up(lease, error)
            raise
        return self

    def release(self) -> None:
        """Frees the lock. Raises `LockLostError` afterwards if the lease had ended."""
        self._release(None)

    def _release(self, raised: BaseException | None) -> None:
        lease = self._detach()
        was_held = lease.held
        if not was_held:
            self.lost.set()

        self._give_up(lease, raised)
        if not was_held and not raised:
            raise self._loss()

    def __enter__(self) -> "Self":
        return self.acquire()

    def __exit__(self, _kind: object, raised: BaseException | None, *_: object) -> None:
        self._release(raised)

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        @wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> T:
            with self._another():
                return function(*args, **kwargs)

        return locked

    def _renew(self, lease: Lease, released: threading.Event) -> None:
        def lose() -> None:
            lease.lose()
            if not released.is_set():
                self.lost.set()

        while not released.wait(lease.until_renewal()):
            with lease.renewing:
                if not lease.held:
                    break
                # The lease can end while its renewal hangs.
                expiry = threading.Timer(lease.left(), lose)
                expiry.start()
                self._client._run(lease.renew())
                expiry.cancel()
                expiry.join()

        lose()

    def _give_up(self, lease: Lease, raised: BaseException | None) -> None:
        self._released.set()
        self._client._run(self._end_turn(lease, raised))
