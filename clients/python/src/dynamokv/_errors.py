"""Errors, by what the caller can do about them."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._call import Call


class Error(Exception):
    """Any error of this package. `reason` names the rule that has failed, and `limit` its limit.

    `present_number` is the number that an increment found, if the reason is `out_of_bounds`.
    """

    reason: str | None = None
    limit: int | None = None
    present_number: int | None = None


class NotAppliedError(Error):
    """The request had no effect, and may succeed later: try again."""


class RefusedError(Error):
    """The request had no effect, and a retry would be refused too: correct the request."""


class ConditionError(RefusedError):
    """A compare-and-set failed: read the key again. `version` is 0 if it has no value."""

    version: int = 0


class UnknownOutcomeError(Error):
    """The write may be applied, now or later: pass this error to `repeat` or `settle`.

    For a counter, set or map, make the call again instead, unless it is an addition.
    """

    _call: "Call | None" = None


class BatchError(Error):
    """Some operations have failed. `results` has the result or the error of each, in order."""

    results: list[Any]


class SiblingsError(Error):
    """The key has several values: merge `values`, or give the client a resolver."""


class LockLostError(Error):
    """The lease ended before its release, so another client may have held the lock meanwhile."""


class LockHeldError(NotAppliedError):
    """Another holder had the lock when the wait ended."""


class LockUnavailableError(NotAppliedError):
    """The store could not grant the lock when the wait ended, so it may have no holder."""
