"""What the locks of both clients share."""

import math
import os
import socket
import threading
from time import monotonic
from typing import TYPE_CHECKING

from ._cluster import Cluster, Plan, pause
from ._errors import LockHeldError, LockLostError
from ._interrupt import is_interruption
from ._lease import Lease
from ._sockets import run_detached
from ._values import Data, Seconds, deadline_after, seconds
from .ops import Key

if TYPE_CHECKING:
    from typing_extensions import Self

# How long an interrupted holder waits for its release. A process that is shutting down may be
# killed next, and its successor would have to wait for the TTL.
GRACE_S = 0.25
GRACE_POLL_S = 0.002


class Lock:
    """A lock on a linearizable key, which renews itself after a third of its TTL.

    It can be acquired again after its release. Threads or tasks that share it take turns.

    `fencing_number` is the fencing token, which grows with each new holder. A holder can be paused
    beyond its TTL, so the protected resource must refuse tokens below the highest it has seen.
    """

    def __init__(
        self,
        cluster: Cluster,
        key: Key,
        ttl: Seconds,
        holder: Data | None,
        wait: Seconds | None = None,
    ) -> None:
        # A shorter lease would be over before its write is answered.
        self._ttl = seconds("ttl", ttl, 0.1)
        if self._ttl == math.inf:
            raise ValueError("ttl: inf, but the TTL of a lock must be finite")

        self.fencing_number = 0
        self._cluster = cluster
        self._key = key
        self._holder = holder
        self._wait = wait
        self._reset()

    def _reset(self) -> None:
        self._process = os.getpid()
        self._lease: Lease | None = None
        # Without turns, an owner that has lost its lease would release that of the next.
        self._turn = threading.Lock()
        self._owner: object = None

    @property
    def held(self) -> bool:
        """Whether the lease is still valid, so that no other client can hold the lock.

        In a forked child it is false, since the parent may release the lock at any time.
        """
        lease = self._lease
        return lease is not None and lease.held and self._process == os.getpid()

    def _another(self) -> "Self":
        return type(self)(self._cluster, self._key, self._ttl, self._holder, self._wait)

    def _begin_turn(self, owner: object, wait: Seconds | None) -> Plan[Lease]:
        """Waits for the other users of this object, and returns a lease that is not yet taken."""
        # A forked child is a rival of its parent.
        if self._process != os.getpid():
            self._reset()

        deadline = deadline_after(self._wait if wait is None else wait)
        if owner is self._owner and deadline == math.inf:
            raise RuntimeError(f"the lock {self._key!r} is not reentrant: release it first")

        holder = self._holder or f"{socket.gethostname()}:{os.getpid()}"
        lease = Lease(self._cluster, self._key, self._ttl, holder, deadline)
        while not self._turn.acquire(blocking=False):
            if monotonic() >= deadline:
                raise LockHeldError(f"the lock {self._key!r} was not taken: it is in use")
            yield pause(1)

        self._owner = owner
        return lease

    def _end_turn(self, lease: Lease, raised: BaseException | None) -> Plan[None]:
        """Releases the lease: in the background if the caller was interrupted, or is meanwhile."""
        is_detached = is_interruption(raised)
        grace_ends = monotonic() + (GRACE_S if lease.held else 0)
        lease.lose()

        try:
            if is_detached:
                ended = run_detached(self._cluster, lease.release())
                while not ended.is_set() and monotonic() < grace_ends:
                    yield GRACE_POLL_S
            else:
                yield from lease.release()
        except BaseException:
            if not is_detached:
                run_detached(self._cluster, lease.release())
            raise
        finally:
            self._owner = None
            self._turn.release()

    def _attach(self, lease: Lease) -> None:
        self._lease = lease
        self.fencing_number = lease.version

    def _detach(self) -> Lease:
        lease = self._lease
        if not lease:
            raise RuntimeError(f"the lock {self._key!r} is not acquired")

        self._lease = None
        return lease

    def _loss(self) -> LockLostError:
        return LockLostError(f"the lease of the lock {self._key!r} ended while it was in use")
