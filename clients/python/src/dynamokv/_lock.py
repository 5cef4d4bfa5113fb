"""A lock on a linearizable key, with a lease."""

import math
import os
import socket
from contextlib import suppress
from time import monotonic

from . import ops
from ._call import Call
from ._cluster import Cluster, Plan, pause
from ._errors import ConditionError, Error, LockLostError, NotAppliedError, UnknownOutcomeError
from ._values import Data, Seconds, seconds
from .ops import Key


class Lock:
    """A lock that renews itself after a third of its ttl.

    `fencing_number` is greater than that of every earlier holder. A holder can be paused beyond
    its ttl, so the resource must refuse a number below the greatest that it has seen.
    """

    def __init__(self, cluster: Cluster, key: Key, ttl: Seconds, holder: Data | None) -> None:
        # A shorter lease would be over before its write is answered.
        self._ttl, self._patience = seconds("ttl", ttl, 0.1), cluster._timeout
        if self._ttl == math.inf:
            raise ValueError("ttl: inf, but that of a lock must end")
        # A renewal must find time to leave a node that hangs.
        self._cluster = cluster.with_options(timeout=min(cluster._timeout, max(self._ttl, 1)))
        self._key, self._holder = key, holder or f"{socket.gethostname()}:{os.getpid()}"
        self._version = self.fencing_number = 0
        self._valid_until, self._process = 0.0, os.getpid()
        self._unresolved: Call | None = None

    @property
    def held(self) -> bool:
        """Whether no rival can have the lock now."""
        return monotonic() < self._valid_until

    def _take(self, wait: Seconds | None) -> Plan[None]:
        """Waits for rivals until `wait` has passed, and for the cluster as long as any call."""
        rival_seen, is_free = monotonic(), True
        deadline = rival_seen + (math.inf if wait is None else seconds("wait", wait, 0))
        while True:
            try:
                # Waiters poll by reads, which store nothing.
                is_free = is_free or not (yield from self._cluster._perform(ops.get(self._key)))
                if is_free and (valid_until := (yield from self._write())) > monotonic():
                    self._valid_until, self.fencing_number = valid_until, self._version
                    return
                if is_free := self._version > 0:
                    cause = "a write takes longer than its ttl"
                else:
                    cause, rival_seen = "another client holds it", monotonic()
            except (NotAppliedError, UnknownOutcomeError) as error:
                cause = str(error)
            if monotonic() >= min(deadline, rival_seen + self._patience * 0.8):
                raise NotAppliedError(f"the lock {self._key!r} was not taken: {cause}")
            yield pause(2)

    def _until_renewal(self) -> float:
        """Returns the seconds until the next renewal, which is soon after one that has failed."""
        return max(self._valid_until - self._ttl * 2 / 3 - monotonic(), min(self._ttl / 20, 0.5))

    def _renew(self) -> Plan[None]:
        with suppress(Error):
            valid_until = yield from self._write()
            # A lock that was lost stays so.
            self._valid_until = valid_until if self.held else 0.0

    def _write(self) -> Plan[float]:
        """Takes or renews the lease, and returns its end; 0 if a rival has the key."""
        call = self._unresolved
        # If an older write was applied, its lease is of no use, and ends by itself.
        if not call or monotonic() > call.began + self._ttl:
            put = ops.put(self._key, self._holder, ttl=self._ttl, if_version=self._version)
            call = self._unresolved = Call(self._cluster._keyspace, put.fields)
        try:
            self._version = (yield from self._cluster._one(call)).version
        except ConditionError:
            self._version = 0
        except Error as error:
            self._unresolved = call if isinstance(error, UnknownOutcomeError) else None
            raise
        self._unresolved = None
        # A hundredth is left for clocks that run at different rates.
        return call.began + self._ttl * 0.99 if self._version else 0.0

    def _check(self) -> None:
        if not self.held:
            raise LockLostError(f"the lease of the lock {self._key!r} ended while it was in use")

    def _release(self) -> Plan[None]:
        """Frees the lock if the cluster can be reached; otherwise its ttl does."""
        self._valid_until = 0.0
        # A forked child leaves the block too, but the lock is its parent's.
        if self._process != os.getpid():
            return
        with suppress(Error):
            if self._unresolved:
                yield from self._write()
            if self._version:
                yield from self._cluster._perform(ops.delete(self._key, if_version=self._version))
