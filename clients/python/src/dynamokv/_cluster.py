"""Sends calls until they end: fail-over, pauses and the deadline.

A plan is a generator without I/O. It yields an exchange to carry out, seconds to sleep, or another
plan to start, so that the blocking client and that for asyncio share all their logic.
"""

import math
import random
import ssl
from collections.abc import Callable, Generator, Iterable
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle
from time import monotonic
from typing import TYPE_CHECKING, Any, TypeVar

from ._addresses import PROBE_TIMEOUT_S, Addresses
from ._call import NOT_SENT, Call
from ._cancelled import Cancelled
from ._clock import later_ms
from ._connection import Address, Exchange
from ._http import CLUSTER_HEADER, MEMBERS_HEADER, Reply, Request, encode
from ._identity import Identity
from ._tls import Cert, File, own_context, system_context
from ._values import Entry, Resolver, Seconds, as_value, seconds
from .ops import Operation

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")
Plan = Generator["Exchange | float | Background", None, T]

MODES = {True: "strict", False: "sloppy", None: None}
SMALL_BYTES = 64 << 10
# Longest attempt of a shared request, and so the longest delay of a get by another one.
SHARED_S = 0.5
SURVEY_POLL_S = 0.002
SURVEY_PAUSE_S = 0.1
# Of one attempt, while its deadline is refused.
SENDS_MAX = 3
# Longest time until the deadline of an attempt, for which a later write may have to wait.
VALID_S_MAX = 60
NOT_PICKLED = ("_addresses", "_own_tls", "_identity", "_cancelled", "_pools", "_watching_leases")


@dataclass
class Background:
    """A plan for which no call waits."""

    plan: Plan[None]


def pause(attempt: int) -> float:
    return min(0.01 * (1 << min(attempt, 6)), 0.5) * random.SystemRandom().uniform(0.5, 1)


def sleep_until(end: float) -> Plan[None]:
    while (rest := end - monotonic()) > 0:
        yield rest


class Cluster:
    """What both clients know of their cluster, and the options of their calls."""

    # Set only in the copies that `_pinned` returns.
    _cluster_id: str | None = None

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
        cert: Cert | None = None,
    ) -> None:
        """Connects at the first call, to nodes with `http-listen` or to gateways.

        `timeout` covers a request and all its retries. With `strict`, fallbacks do not count
        towards `r` and `w`. `ca` is the certificate of the cluster's certificate authority.
        `cert` is the client's certificate; pass its private key too, unless that is a `.key` file
        next to it. With `ca`, `cert` or an access `token`, addresses without a scheme use TLS.
        """
        self._address_texts = addresses.split(",") if isinstance(addresses, str) else [*addresses]
        self._scheme = "https" if token or ca or cert else "http"
        self._headers = {"authorization": f"Bearer {token.strip()}"} if token else {}
        self._ca = ca
        self._cert = cert
        self._quorums = {"r": r, "w": w, "mode": MODES[strict or None]}
        self._keyspace, self._timeout, self._resolver = keyspace, _checked(timeout), resolver
        self._make_shared_state()

    def _make_shared_state(self) -> None:
        """Makes what the clients of `with_options` share, and a pickle leaves out."""
        self._addresses = Addresses(self._address_texts, self._scheme)
        self._own_tls = own_context(self._ca, self._cert)
        self._identity = Identity(self._addresses)
        self._cancelled = Cancelled()
        self._pools: dict[Any, Any] = {}
        self._watching_leases: set[object] = set()

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name not in NOT_PICKLED}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._make_shared_state()

    def __copy__(self) -> "Self":
        other = object.__new__(type(self))
        vars(other).update(vars(self))
        return other

    @property
    def _tls(self) -> ssl.SSLContext:
        return self._own_tls or system_context()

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
        """Returns a client with different options that shares this client's connections."""
        other = copy(self)
        other._keyspace = self._keyspace if keyspace is None else keyspace
        other._timeout = self._timeout if timeout is None else _checked(timeout)
        other._resolver = resolver or self._resolver
        quorums = {"r": r, "w": w, "mode": MODES[strict]}
        other._quorums = self._quorums | {k: v for k, v in quorums.items() if v is not None}
        return other

    def _pinned(self) -> "Self":
        """Returns a client for the steps of one call, which all fail after a change of cluster."""
        other = copy(self)
        other._cluster_id = self._id_for_calls
        return other

    @property
    def _id_for_calls(self) -> str:
        return self._identity.id if self._cluster_id is None else self._cluster_id

    @property
    def _has_left(self) -> bool:
        return self._identity.has_left(self._cluster_id)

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
        values = reply.body["values"] + rest.body["values"]
        degraded = reply.is_degraded or rest.is_degraded
        return Reply(rest.status, rest.body | {"values": values, "degraded": degraded})

    def _send(self, calls: list[Call]) -> Plan[None]:
        """Sends calls for different keys, after the cancelled writes that could undo them."""
        writes = [call for call in calls if call.is_unordered_write]
        for write in writes:
            yield from sleep_until(self._cancelled.until(write.name))

        try:
            yield from self._send_now(calls)
        except BaseException:
            for write in writes:
                self._cancelled.note(write.name, write.sent_until)
            raise

    def _send_now(self, calls: list[Call]) -> Plan[None]:
        """Sends calls until each has its last reply, and may report it."""
        deadline = monotonic() + calls[0].wait_left + self._timeout
        cluster_id = self._id_for_calls
        for call in calls:
            call.reply = NOT_SENT
            if call.cluster_id is None:
                call.cluster_id = cluster_id

        yield from self._survey(deadline)
        order = self._addresses.in_order(calls[0].address)
        for address in order[1:]:
            if self._addresses.claim_probe(address):
                yield self._probe(address)

        yield from self._fail_over(calls, order, deadline)
        for call in calls:
            # Its error may be passed to another client, whose first cluster differs.
            call.cluster_id = self._identity.of_call(call.cluster_id)
            if not call.may_succeed_later:
                continue
            if self._identity.has_left(call.cluster_id):
                call.abandon()
            elif obstacle := self._identity.obstacle():
                call.explain(obstacle)

        # A proxy may take less in one body than a node does.
        too_large = [call for call in calls if call.reply.status == 413]
        if len(too_large) > 1:
            half = len(too_large) // 2
            yield from self._send_now(too_large[:half])
            yield from self._send_now(too_large[half:])

        yield from sleep_until(max(call.held_until for call in calls))

    def _survey(self, deadline: float) -> Plan[None]:
        """Asks all addresses for their cluster, unless that is done. Calls share one survey."""
        if not self._identity.needs_survey:
            return

        yield from self._survey_once(deadline)
        while self._identity.refusal() and monotonic() + self._timeout / 5 < deadline:
            yield SURVEY_PAUSE_S
            yield from self._survey_once(deadline)

    def _survey_once(self, deadline: float) -> Plan[None]:
        if self._identity.needs_survey and self._identity.claim_survey():
            for address in self._addresses:
                # It counts as silent until it answers, so that no call waits for it twice.
                self._addresses.note_request(address, [NOT_SENT])
                yield self._probe(address)

        ends = min(monotonic() + self._timeout / 3, deadline - self._timeout / 10)
        while self._identity.is_surveying and monotonic() < ends:
            yield SURVEY_POLL_S
        self._identity.end_survey()

    def _probe(self, address: Address) -> Background:
        # The connection must not join the pool of a client that was closed meanwhile.
        headers = self._headers_for(self._identity.id) | {"connection": "close"}
        if self._identity.needs_survey:
            headers[MEMBERS_HEADER] = ",".join(each.authority for each in self._addresses)
        request = Request("probe", "GET", "/readyz", headers, b"")
        exchange = Exchange(address, request, PROBE_TIMEOUT_S)

        def plan() -> Plan[None]:
            yield exchange
            self._addresses.note_probe(address, exchange.replies[0])
            self._identity.note(exchange)

        return Background(plan())

    def _fail_over(self, calls: list[Call], order: list[Address], deadline: float) -> Plan[None]:
        least = self._timeout / 10
        misdirected = set()
        for attempt, address in enumerate(cycle(order)):
            if self._identity.has_left(calls[0].cluster_id):
                return
            if refusal := self._identity.refusal():
                for call in calls:
                    call.reply = Reply.failed(0, refusal, False)
                return

            # A third, so that a node that hangs leaves time for others; at first less.
            wait = max(min(self._timeout / 3, deadline - monotonic()), least)
            is_small = len(calls) == 1 and len(calls[0].fields.get("value", b"")) < SMALL_BYTES
            if attempt == 0 and len(order) > 1 and is_small:
                wait = min(wait, max(least, 1))
            if calls[0].is_shared:
                wait = min(wait, SHARED_S)

            if calls[0].is_watch:
                exchange = yield from self._attempt_watch(calls[0], address, wait)
            elif calls[0].is_repeatable:
                exchange = yield from self._attempt(calls, address, wait)
            else:
                # A node that fails for certain leaves time for another one.
                half = max(deadline - monotonic(), wait) / 2
                exchange = yield from self._attempt(calls, address, half, patience=wait)

            calls = [call for call in calls if call.may_succeed_later]
            if exchange.is_misdirected:
                misdirected.add(address)
            if misdirected.issuperset(order):
                for call in calls:
                    call.reply = Reply(401, call.reply.body)
                return

            if not calls or calls[0].is_shared:
                return
            # The caller of a watch decides on a second round: a lock polls instead.
            if exchange.is_watch and attempt + 1 == len(order):
                return

            rest = pause(attempt)
            if exchange.is_foreign:
                # Later rounds stay quick, so that a change of cluster comes soon.
                rest = 0.0 if attempt + 1 < len(order) else pause(min(attempt, 3))
            if monotonic() + rest + least > deadline:
                return
            yield rest
            yield from self._survey(deadline)

    def _attempt(
        self, calls: list[Call], address: Address, wait: float, patience: float | None = None
    ) -> Plan[Exchange]:
        """Asks one address. A write whose deadline it refuses is sent again, by its clock.

        Only an addition has `patience`: it gives the connection up after that time.
        """
        ends = monotonic() + wait
        to_deadline_ms: Callable[[float], int] = self._identity.clock.deadline_ms

        for _ in range(SENDS_MAX):
            valid_for = min(wait, VALID_S_MAX)
            request = self._request(calls, wait, to_deadline_ms(valid_for))
            for call in calls:
                call.sent_until = monotonic() + valid_for

            if patience is None:
                exchange = Exchange(address, request, wait)
            else:
                # No other attempt can follow, so its answer may take as long again.
                exchange = Exchange(address, request, 2 * wait)
                exchange.is_repeatable = False
                exchange.connect_timeout = patience
            clock_ms = yield from self._ask(exchange)

            answers = list(zip(calls, cycle(map(self._accepted, exchange.replies))))
            for call, reply in answers:
                call.answered(reply)

            calls = [call for call, reply in answers if reply.is_too_late]
            wait = ends - monotonic()
            if not calls or wait <= 0:
                break
            to_deadline_ms = partial(later_ms, clock_ms)

        return exchange

    def _attempt_watch(self, call: Call, address: Address, wait: float) -> Plan[Exchange]:
        """Asks one address for a change. It has `wait` beyond the wait of the watch."""
        call.address = address
        request = self._request([call], wait, deadline_ms=0)
        exchange = Exchange(address, request, call.wait_left + wait)
        exchange.connect_timeout = wait
        yield from self._ask(exchange, call.waits_until)
        call.answered(self._accepted(exchange.replies[0]))
        return exchange

    def _ask(self, exchange: Exchange, waits_until: float = 0.0) -> Plan[int]:
        """Carries out an exchange and learns from it. Returns the clock that it tells, or 0."""
        try:
            yield exchange
        except GeneratorExit:
            # Only beyond the wait of a watch does a node owe an answer.
            if monotonic() >= waits_until:
                self._addresses.suspect(exchange.address)
            raise

        self._addresses.note_request(exchange.address, exchange.replies)
        self._identity.note(exchange)

        clock_ms = max(reply.clock_ms for reply in exchange.replies)
        if clock_ms and not self._identity.has_left(exchange.cluster or None):
            self._identity.clock.note(clock_ms)
        return clock_ms

    def _accepted(self, reply: Reply) -> Reply:
        """A range has no mode, so a strict client checks the answer instead."""
        if self._quorums["mode"] == "strict" and reply.is_degraded and "items" in reply.body:
            detail = "too few replicas have answered for a strict range: try again later"
            problem = {"detail": detail, "outcome": "not_applied", "reason": "unreadable"}
            return Reply(503, {"problem": problem})
        return reply

    def _request(self, calls: list[Call], wait: float, deadline_ms: int) -> Request:
        # The node gives up first, so that its answer arrives.
        timeout_ms = min(math.ceil(wait * 800), 60_000)
        fields = [call.attempt() for call in calls]
        options = self._quorums | {"timeout_ms": timeout_ms}
        request = encode(calls[0].keyspace, fields, options)
        request.headers |= self._headers_for(self._identity.of_call(calls[0].cluster_id))
        if any(call.is_write and call.fields["op"] != "settle" for call in calls):
            request.headers["dynamokv-deadline-ms"] = str(deadline_ms)
        return request

    def _headers_for(self, cluster_id: str) -> dict[str, str]:
        return self._headers | ({CLUSTER_HEADER: cluster_id} if cluster_id else {})


def _checked(timeout: Seconds) -> float:
    # Sockets take no infinite timeout.
    return min(seconds("timeout", timeout, 0.001), 1e6)
