"""One operation over all its attempts: what makes a repeat safe, and what a failure means."""

import math
import os
import secrets
from collections import defaultdict
from copy import copy
from time import monotonic

from ._cancelled import Name
from ._connection import Address
from ._errors import ConditionError, Error, NotAppliedError, RefusedError, UnknownOutcomeError
from ._http import MISDIRECTED, ROUTES, WRONG_CLUSTER, Fields, Reply

# Refusals that hold for earlier attempts too.
FINAL = {"version_differs", "not_a_number", "out_of_bounds", "settled", "keyspace_kind"}
# These replace what they read, so only a deadline stops their late attempts.
REMOVALS = {"crdt_write", "delete_range", "delete_all"}
NOT_SENT = Reply.failed(0, "not sent, after an earlier failure", False)

# A key keeps one receipt for each slot, so reuse lets a busy key answer a repeat. By process,
# or the write of a forked child would pass for a repeat of its parent's: some servers fork without
# the hook, and only the hook helps where an id is used again.
_free_slots: defaultdict[int, list[tuple[str, int]]] = defaultdict(list)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_free_slots.clear)


class Call:
    def __init__(self, keyspace: str, fields: Fields) -> None:
        self.keyspace, self.fields = keyspace, dict(fields)
        self.is_watch = fields["op"] == "watch"
        is_posted_read = self.is_watch or fields["op"] == "crdt_read"
        self.is_write = ROUTES[fields["op"]][0] != "GET" and not is_posted_read
        # A node cannot recognise the repeat of an addition, and would count it again.
        self.is_repeatable = fields["op"] != "crdt_add"
        self.is_removal = fields["op"] in REMOVALS
        # A write that requires the version of a value cannot undo another.
        self.is_unordered_write = self.is_write and not fields.get("if_match")
        # Whether it is one of the gets that share a request, which has one short attempt.
        self.is_shared = False
        self.began = monotonic()
        self.reply = NOT_SENT
        # The id under which it was first sent, which is empty if none was known.
        self.cluster_id: str | None = None
        # Of a watch: until when a node may keep its answer back, and where it was last sent.
        self.waits_until = 0.0
        self.address: Address | None = None
        # Counted before they are sent, since the caller can be cancelled while it waits.
        self.open_attempts = 0
        # Until then, an attempt with an unknown outcome can still begin.
        self._open_until = 0.0
        # The deadline of the latest attempt.
        self.sent_until = 0.0
        self._slot: tuple[str, int] | None = None
        needs_name = self.is_write and self.is_repeatable and fields["op"] != "delete_range"
        if needs_name and "idempotency_key" not in fields:
            try:
                self._slot = _free_slots[os.getpid()].pop()
            except IndexError:
                self._slot = (secrets.token_hex(12), 1)
            self.fields["idempotency_key"] = "@slot/{}/{}".format(*self._slot)

    @property
    def wait_left(self) -> float:
        return max(self.waits_until - monotonic(), 0.0)

    @property
    def name(self) -> Name:
        return (self.keyspace, self.fields["key"])

    def attempt(self) -> Fields:
        """Returns the fields of the next attempt."""
        fields = self.fields
        if self.is_watch:
            return fields | {"wait_ms": math.ceil(self.wait_left * 1000)}

        if self.open_attempts and "idempotency_key" in fields:
            age_ms = None if self.is_removal else math.ceil((monotonic() - self.began) * 1000)
            fields = fields | {"repeated": True, "age_ms": age_ms}
        self.open_attempts += self.is_write
        return fields

    def settlement(self) -> "Call":
        """Returns the call that ends this one."""
        other = copy(self)
        other.fields = {name: self.fields[name] for name in ("key", "idempotency_key")}
        other.fields["op"] = "settle"
        # Only the write frees its slot. Freed twice, a slot would give two writes the same name.
        other._slot = None
        other.is_unordered_write = False
        return other

    def answered(self, reply: Reply) -> None:
        if self.is_write and reply.problem.get("outcome") == "not_applied":
            self.open_attempts -= 1
        elif self.is_write and reply.problem:
            self._open_until = max(self._open_until, self.sent_until)

        is_guess = self.fields.get("if_none_match") and self.fields.get("context")
        if is_guess and reply.problem.get("reason") == "keyspace_kind":
            self.fields["if_none_match"], reply = None, NOT_SENT
        # What a node has said tells more than that another one was not reached, or is foreign.
        is_telling = reply.status and reply.problem.get("reason") != WRONG_CLUSTER
        if is_telling or not (self.reply.status and self.may_succeed_later):
            self.reply = reply

    def abandon(self) -> None:
        """Fails after a change of cluster. The new one knows nothing of earlier attempts."""
        detail = "the client has changed cluster since the call began: make a new call"
        reason = "forgotten" if self.open_attempts else WRONG_CLUSTER
        problem = {"detail": detail, "outcome": "not_applied", "reason": reason}
        self.reply = Reply(503, {"problem": problem})

    def explain(self, cause: str) -> None:
        """Adds to the text of its failure."""
        problem = self.reply.problem | {"detail": f"{self.reply.problem['detail']}; {cause}"}
        self.reply = Reply(self.reply.status, self.reply.body | {"problem": problem})

    @property
    def held_until(self) -> float:
        """When the call may end: before, a late attempt could undo the next write."""
        # A removal that has failed waits too, since its caller retries it by a new call.
        return self._open_until if self.is_removal or self.reply.is_last_writer else 0.0

    @property
    def may_succeed_later(self) -> bool:
        if self.open_attempts and not self.is_repeatable:
            return False

        status = self.reply.status
        is_transient = status in (0, 408, MISDIRECTED, 429) or (status >= 500 and status != 501)
        return is_transient and self.reply.problem.get("reason") != "forgotten"

    def end(self) -> Error | None:
        """Returns the error of the call, if it has failed."""
        error, slot, self._slot = self._error(), self._slot, None
        if isinstance(error, UnknownOutcomeError):
            error._call = self
        elif slot:
            _free_slots[os.getpid()].append((slot[0], slot[1] + 1))
        return error

    def _error(self) -> Error | None:
        op, status, problem = self.fields["op"], self.reply.status, self.reply.problem
        reason, detail = problem.get("reason"), problem.get("detail")
        is_final = status == 412 or reason in FINAL or "present_version" in problem
        # That a keyspace cannot settle a write says nothing of that write.
        is_known = (is_final and op != "settle") or not self.open_attempts
        # An empty context covers no value, so there is nothing to delete.
        if not problem or status == 428 or (op == "touch" and reason == "not_found" and is_known):
            return None
        if reason == "keyspace_kind":
            detail = f"keyspace {self.keyspace}: {detail}"
        elif "port requires TLS" in problem["detail"]:
            detail = "this port requires TLS: give the address https://"
        error: Error
        if not is_known:
            said = problem["outcome"] == "unknown" and status
            error = UnknownOutcomeError(detail if said else f"the write may be applied; {detail}")
        elif status == 412:
            error = ConditionError(detail)
            error.version = self.reply.version
        else:
            error = (NotAppliedError if self.may_succeed_later else RefusedError)(detail)
        error.reason, error.limit = reason, problem.get("limit")
        if "present_number" in problem:
            error.present_number = int(problem["present_number"])
        return error
