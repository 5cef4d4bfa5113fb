"""Chooses among the addresses of a cluster, by the outcome of requests."""

import random
from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import count
from time import monotonic

from ._connection import Address
from ._http import WRONG_SERVER, Reply

PROBE_INTERVAL_S = 5.0
PROBE_TIMEOUT_S = 2.0


class Health(IntEnum):
    """The last outcome at an address, the best first."""

    GOOD = 0
    # A caller has stopped waiting for it.
    SUSPECT = 1
    # The cause may be the key, so such an address comes before a silent one.
    FAILING = 2
    SILENT = 3

    @staticmethod
    def of(reply: Reply) -> "Health":
        if not reply.status:
            return Health.SILENT
        if reply.problem.get("reason") == WRONG_SERVER:
            return Health.FAILING
        return Health.GOOD if reply.status < 500 else Health.FAILING


class Addresses:
    """Takes turns among the addresses. One that has failed comes last, until it succeeds again."""

    def __init__(self, texts: Iterable[str], scheme: str) -> None:
        self._all = [Address.parse(text.strip(), scheme) for text in texts]
        if not self._all:
            raise ValueError("addresses: none, but at least one is needed")

        self._turns = count(random.SystemRandom().randrange(len(self._all)))
        self._health = dict.fromkeys(self._all, Health.GOOD)
        self._next_probe = dict.fromkeys(self._all, 0.0)
        self.last_answer = 0.0

    def __iter__(self) -> Iterator[Address]:
        return iter(self._health)

    def in_order(self, preferred: Address | None) -> list[Address]:
        turn = self._all.index(preferred) if preferred else next(self._turns) % len(self._all)
        return sorted(self._all[turn:] + self._all[:turn], key=self._health.__getitem__)

    def after(self, address: Address) -> Address:
        return self._all[(self._all.index(address) + 1) % len(self._all)]

    def claim_probe(self, address: Address) -> bool:
        """Returns whether the caller is to probe an address now."""
        if self._health[address] is Health.GOOD or monotonic() < self._next_probe[address]:
            return False

        self._next_probe[address] = monotonic() + PROBE_INTERVAL_S
        return True

    def note_request(self, address: Address, replies: list[Reply]) -> None:
        # A missed deadline is the fault of the sender's estimate.
        outcomes = [Health.of(reply) for reply in replies if not reply.is_too_late]
        if outcomes:
            self._health[address] = max(outcomes)
            self._next_probe[address] = monotonic() + PROBE_INTERVAL_S
        if Health.GOOD in outcomes:
            self.last_answer = monotonic()

    def suspect(self, address: Address) -> None:
        """Lets a probe decide. No wait is too short, since the caller's limit may be any."""
        if self._health[address] is Health.GOOD:
            self._health[address] = Health.SUSPECT
            self._next_probe[address] = 0.0

    def note_probe(self, address: Address, reply: Reply) -> None:
        """The 404 of a node that has no `/readyz` on this port is a good outcome too."""
        self._health[address] = Health.of(Reply(reply.status))
