"""Which cluster a client talks to.

Answers name their cluster, and a node refuses a request that names another one. A client with one
address takes the first id. With several it surveys them, and takes the id that most of them name.
If only a minority answers, it passes over a cluster that has a member at just one address, and
takes another one until a majority names its own. Otherwise it changes only to a cluster that
replaces its own, as a restore records, and only when its own has stopped answering.

A call keeps the id under which it began, so no write is applied in two clusters.
"""

import logging
import os
from collections import Counter
from collections.abc import Iterable
from time import monotonic

from ._addresses import PROBE_TIMEOUT_S, Health
from ._clock import ClusterClock
from ._connection import Address, Exchange
from ._http import Reply

# How long a survey waits for the other addresses, after its first answer.
SURVEY_S = 1.0
# Least time without an answer of the own cluster before a change. One address may be a load
# balancer, whose other backend can answer several times in a row.
CHANGE_S = 2.0

log = logging.getLogger("dynamokv")


class Identity:
    """The id of the cluster, which is empty until it is known, and the clock of that cluster."""

    def __init__(self, addresses: Iterable[Address]) -> None:
        self.id = self._first_id = ""
        self.clock = ClusterClock()
        # By the last answer: empty if a proxy has dropped the id, None after a failure without one.
        self._named: dict[Address, str | None] = dict.fromkeys(addresses)
        self._reported: set[tuple[Address, str]] = set()
        # Since when a cluster that replaces this one has answered, and this one has not.
        self._replaced_since: float | None = None
        # The clusters that have a member at only one of the addresses, which has told so itself.
        self._strangers: set[str] = set()
        # Whether the id is only that of a minority of the addresses.
        self._is_doubtful = False

        self.needs_survey = len(self._named) > 1
        self._awaited: set[Address] = set()
        self._survey_ends = 0.0
        self._survey_process = 0
        self._is_survey_open = False

    def of_call(self, began_under: str | None) -> str:
        """Returns the id for a call. One that began before any was known gets the first."""
        return began_under or self._first_id

    def has_left(self, began_under: str | None) -> bool:
        """Returns whether the client has changed cluster since a call began, if that has begun."""
        return began_under is not None and self.id not in ("", self.of_call(began_under))

    def claim_survey(self) -> bool:
        """Returns whether the caller is to probe all addresses now."""
        # A survey whose callers were all interrupted counts too, or none might ever end.
        has_result = self._is_survey_open and self._survey_process == os.getpid() and self._votes()
        if self.is_surveying or has_result:
            return False

        self._is_survey_open = True
        self._awaited = set(self._named)
        self._survey_ends = monotonic() + PROBE_TIMEOUT_S
        self._survey_process = os.getpid()
        return True

    @property
    def is_surveying(self) -> bool:
        # A forked child lacks the threads of the probes.
        is_running = self._survey_process == os.getpid() and monotonic() < self._survey_ends
        return self.needs_survey and is_running and bool(self._awaited) and not self._majority()

    def end_survey(self) -> None:
        """Chooses the cluster. Without any answer, the next attempt needs another survey."""
        self._is_survey_open = False
        if self._candidates():
            self._choose()
            self.needs_survey = False

    def note(self, exchange: Exchange) -> None:
        # The request was sent before a change, so its answer is out of date.
        if self.id and exchange.asked_cluster not in ("", self.id):
            return

        address = exchange.address
        # No answer to a probe is that of a read, so only its status counts.
        reply = Reply(exchange.replies[0].status) if exchange.is_probe else exchange.replies[0]
        is_nameless = not exchange.cluster and Health.of(reply) is Health.GOOD
        named = self._named[address] = "" if is_nameless else exchange.cluster or None
        if exchange.members == [address.authority]:
            self._strangers.add(exchange.cluster)
        elif exchange.members:
            self._strangers.discard(exchange.cluster)

        if self.id:
            self._follow(address, named, exchange.predecessor)
        elif not self.needs_survey or (is_nameless and not exchange.is_probe):
            self.end_survey()
        else:
            self._awaited.discard(address)
            if named is not None:
                self._survey_ends = min(self._survey_ends, monotonic() + SURVEY_S)

    def obstacle(self) -> str | None:
        """Returns why the client stays with its cluster, if addresses name only other ones."""
        votes = self._votes()
        if not self.id or self.id in votes or not any(votes):
            return None

        rule = "until another one is restored from it, or the client is made anew"
        return f"the client stays with the cluster {self.id} {rule}: {self._answers()}"

    def refusal(self) -> str | None:
        """Returns why no call may be sent, if only clusters answer that may be foreign."""
        if not self.needs_survey or not self._votes() or self._candidates():
            return None
        return (
            "not sent: the cluster that answers has no member at any other of the client's "
            f"addresses, and may be a foreign one; if not, give only its addresses: {self._answers()}"
        )

    def _answers(self) -> str:
        said = (f"{address.authority} {_said(named)}" for address, named in self._named.items())
        return ", ".join(said)

    def _majority(self) -> list[str]:
        """Returns the id that most addresses name, if there is one."""
        return [named for named, count in self._votes().items() if 2 * count > len(self._named)]

    def _candidates(self) -> Counter[str]:
        """Returns the votes for the clusters that the client may take."""
        votes = self._votes()
        for stranger in self._strangers.difference(self._majority()):
            del votes[stranger]
        return votes

    def _votes(self) -> Counter[str]:
        """Counts the ids, in the order of the addresses."""
        return Counter(named for named in self._named.values() if named is not None)

    def _choose(self) -> None:
        votes = self._candidates()
        nameless = votes.pop("", 0)
        if not votes:
            return

        # Among addresses that name no id, the few that name one may be the foreign ones. After
        # such a survey, the choice waits until most addresses name an id.
        [(chosen, count)] = votes.most_common(1)
        if 2 * count > len(self._named) or (self.needs_survey and votes.total() >= nameless):
            self._is_doubtful |= not self.id and 2 * count <= len(self._named)
            self._first_id = self._first_id or chosen
            self.id = self.id or self._first_id

    def _follow(self, address: Address, named: str | None, predecessor: str) -> None:
        """Reports a foreign address, and changes to a cluster that has replaced the own one."""
        if self._is_doubtful and named and named in self._majority():
            self._is_doubtful = False
            if named != self.id:
                self._change(named)

        if any(each in ("", self.id) for each in self._named.values()):
            self._replaced_since = None
        elif named and predecessor == self.id:
            self._replaced_since = self._replaced_since or monotonic()
            if monotonic() >= self._replaced_since + CHANGE_S:
                self._change(named)

        if not named or named == self.id:
            return

        if (address, named) not in self._reported:
            self._reported.add((address, named))
            text = "%s belongs to the cluster %s, not to %s: check the client's addresses"
            log.warning(text, address.authority, named, self.id)

    def _change(self, new_id: str) -> None:
        # The clock first, or another thread could take the old one for a call of the new cluster.
        self.clock = ClusterClock()
        old_id, self.id = self.id, new_id
        self._replaced_since = None
        self._reported.clear()
        if old_id != new_id:
            text = "changed from the cluster %s to %s, which the addresses now name"
            log.warning(text, old_id, new_id)


def _said(named: str | None) -> str:
    if named is None:
        return "does not answer"
    return f"names {named or 'no cluster'}"
