"""One tenure of a lock: the wait for it, its renewals and its release.

A conditional write takes the key. A waiter watches it until it has no value, and writes again. The
node tells its waiters in turn. The watch only says when to try, so reads take its place wherever it
fails.
"""

import logging
import math
import os
import threading
from contextlib import suppress
from time import monotonic

from . import ops
from ._call import Call
from ._cluster import Cluster, Plan, pause
from ._errors import (
    ConditionError,
    Error,
    LockHeldError,
    LockUnavailableError,
    RefusedError,
    UnknownOutcomeError,
)
from ._http import WRONG_SERVER
from ._values import Data
from ._watch import watch_in_turn
from .ops import Key

# Of one client. Each takes a connection, and waiters must leave file descriptors to the holder.
WATCHING_MAX = 128
# How long a waiter polls after a watch has failed.
POLLING_S = 1.0


class Lease:
    def __init__(
        self, cluster: Cluster, key: Key, ttl: float, holder: Data, deadline: float
    ) -> None:
        self.version = 0
        # Held by a thread while it renews. A task that renews is cancelled instead.
        self.renewing = threading.Lock()
        # A renewal must find time to leave a node that hangs.
        self._timeout = min(cluster._timeout, max(ttl, 1))
        self._least_timeout = cluster._timeout / 3
        self._cluster = cluster._pinned()
        self._key = key
        self._ttl = ttl
        self._holder = holder
        self._deadline = deadline
        self._process = os.getpid()
        self._valid_until = 0.0
        self._polls_until = 0.0
        self._is_lost = False
        self._unresolved: Call | None = None

    @property
    def held(self) -> bool:
        return self.left() > 0

    def left(self) -> float:
        is_lost = self._is_lost or self._cluster._has_left
        return 0.0 if is_lost else max(self._valid_until - monotonic(), 0.0)

    def lose(self) -> None:
        self._is_lost = True

    def take(self) -> Plan[None]:
        """Waits for rivals and for the cluster, until the deadline."""
        refusal = f"the lock {self._key!r} was not taken"
        is_free = True
        has_warned = False

        while True:
            self._end_requests_by(self._deadline)
            failure: Error
            try:
                is_free = is_free or (yield from self._becomes_free())
                if is_free and (yield from self._claim()):
                    self._end_requests_by(math.inf)
                    return

                is_free = self.version > 0
                if is_free:
                    failure = LockUnavailableError(f"{refusal}: a write takes longer than its TTL")
                else:
                    has_warned = False
                    failure = LockHeldError(f"{refusal}: another client holds it")
            except Error as error:
                # A load balancer without nodes may answer as a wrong address does.
                is_outage = self._cluster._addresses.last_answer and error.reason == WRONG_SERVER
                if isinstance(error, RefusedError) and not is_outage:
                    raise
                failure = LockUnavailableError(f"{refusal}: {error}")
                failure.reason = error.reason
                if self._cluster._has_left:
                    raise failure from error

            if monotonic() >= self._deadline:
                raise failure
            if isinstance(failure, LockUnavailableError):
                if not has_warned:
                    logging.getLogger("dynamokv").warning("%s; still waiting", failure)
                has_warned = True
                yield pause(4)

    def _end_requests_by(self, deadline: float) -> None:
        """Shortens the timeout, but leaves a request time to succeed."""
        timeout = max(deadline - monotonic(), self._least_timeout)
        self._cluster = self._cluster.with_options(timeout=min(self._timeout, timeout))

    def _claim(self) -> Plan[bool]:
        self._valid_until = yield from self._write()
        # A write that has waited for the end of an outage leaves little of its lease.
        if self.version and self.left() < self._ttl / 2:
            self._valid_until = yield from self._write()
        return self.held

    def _becomes_free(self) -> Plan[bool]:
        """Watches the key until the deadline, or else reads it once after a pause."""
        watching = self._cluster._watching_leases
        if monotonic() >= self._polls_until and len(watching) < WATCHING_MAX:
            try:
                watching.add(self)
                return (yield from self._watch())
            except Error:
                self._polls_until = monotonic() + POLLING_S
                self._end_requests_by(self._deadline)
            finally:
                watching.discard(self)

        # Whatever keeps a waiter from watching is a sign of load.
        yield pause(5)
        return not (yield from self._cluster._perform(ops.get(self._key)))

    def _watch(self) -> Plan[bool]:
        # An earlier watch has seen the key free, and could miss a short tenure since then.
        watcher = watch_in_turn(self._cluster, self._key)
        while True:
            entry = yield from watcher.ask(self._deadline)
            if entry is not None and not entry.values:
                return True
            if monotonic() >= self._deadline:
                return False

    def until_renewal(self) -> float:
        """Returns the seconds until the next renewal, which is soon after one that has failed."""
        left = self.left()
        return max(left - self._ttl * 2 / 3, min(self._ttl / 20, 0.5, left))

    def renew(self) -> Plan[None]:
        with suppress(Error):
            valid_until = yield from self._write()
            # A lock that was lost stays so.
            self._valid_until = valid_until if self.held else 0.0

    def _write(self) -> Plan[float]:
        """Takes or renews the lease, and returns its end; 0 if a rival has the key."""
        call = self._unresolved
        # If an older write was applied, its lease is of no use, and ends by itself.
        if not call or monotonic() > call.began + self._ttl:
            put = ops.put(self._key, self._holder, ttl=self._ttl, if_version=self.version)
            call = self._unresolved = Call(self._cluster._keyspace, put.fields)
            # The lease settles it after a cancellation, so the next one need not wait.
            call.is_unordered_write = False
        try:
            self.version = (yield from self._cluster._one(call)).version
        except ConditionError:
            self.version = 0
        except Error as error:
            self._unresolved = call if isinstance(error, UnknownOutcomeError) else None
            raise
        self._unresolved = None
        # A hundredth is left for clocks that run at different rates.
        return call.began + self._ttl * 0.99 if self.version else 0.0

    def release(self) -> Plan[None]:
        """Frees the lock if the cluster can be reached; otherwise its ttl does."""
        self.lose()
        # A forked child leaves the block too, but the lock is its parent's.
        if self._process != os.getpid():
            return

        while self.renewing.locked():
            yield pause(0)
        with suppress(Error):
            if (yield from self._may_have_written()):
                yield from self._write()
            if self.version:
                yield from self._cluster._perform(ops.delete(self._key, if_version=self.version))

    def _may_have_written(self) -> Plan[bool]:
        """Returns whether a release must repeat the last write, to learn its version."""
        call = self._unresolved
        if not call or not call.open_attempts:
            return False
        if self.version:
            return True

        # A repeat could take the lock for a waiter that has given up.
        if monotonic() > call.began + self._ttl:
            return False
        return bool((yield from self._cluster._one(call.settlement())).body["applied"])
