"""The client of DynamoKV: `Client` blocks, `AsyncClient` is for asyncio."""

from . import ops
from ._asyncio import AsyncClient, AsyncCounter, AsyncListing, AsyncMap, AsyncSet
from ._blocking import Client, Counter, Listing, Map, Set
from ._crdt import Field
from ._errors import (
    BatchError,
    ConditionError,
    Error,
    LockLostError,
    NotAppliedError,
    RefusedError,
    SiblingsError,
    UnknownOutcomeError,
)
from ._lock import Lock
from ._plans import Page
from ._values import Entry, Item, Value, Written, last_writer

__all__ = [
    "AsyncClient",
    "AsyncCounter",
    "AsyncListing",
    "AsyncMap",
    "AsyncSet",
    "BatchError",
    "Client",
    "ConditionError",
    "Counter",
    "Entry",
    "Error",
    "Field",
    "Item",
    "Listing",
    "Lock",
    "LockLostError",
    "Map",
    "NotAppliedError",
    "Page",
    "RefusedError",
    "Set",
    "SiblingsError",
    "UnknownOutcomeError",
    "Value",
    "Written",
    "last_writer",
    "ops",
]
