"""The client of DynamoKV: `Client` blocks, `AsyncClient` is for asyncio."""

from . import ops
from ._asyncio import AsyncClient, AsyncCounter, AsyncListing, AsyncMap, AsyncSet, AsyncWatch
from ._asyncio_lock import AsyncLock
from ._blocking import Client, Counter, Listing, Map, Set, Watch
from ._blocking_lock import BlockingLock
from ._crdt import Field
from ._errors import (
    BatchError,
    ConditionError,
    Error,
    LockHeldError,
    LockLostError,
    LockUnavailableError,
    NotAppliedError,
    RefusedError,
    SiblingsError,
    UnknownOutcomeError,
)
from ._lock import Lock
from ._plans import Page
from ._update import DELETE, KEEP, Decision
from ._values import Entry, Item, Value, Written, last_writer

__all__ = [
    "DELETE",
    "KEEP",
    "AsyncClient",
    "AsyncCounter",
    "AsyncListing",
    "AsyncLock",
    "AsyncMap",
    "AsyncSet",
    "AsyncWatch",
    "BatchError",
    "BlockingLock",
    "Client",
    "ConditionError",
    "Counter",
    "Decision",
    "Entry",
    "Error",
    "Field",
    "Item",
    "Listing",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "LockUnavailableError",
    "Map",
    "NotAppliedError",
    "Page",
    "RefusedError",
    "Set",
    "SiblingsError",
    "UnknownOutcomeError",
    "Value",
    "Watch",
    "Written",
    "last_writer",
    "ops",
]
