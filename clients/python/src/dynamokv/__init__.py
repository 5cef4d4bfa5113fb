"""The client of DynamoKV: `Client` blocks, `AsyncClient` is for asyncio."""

from . import ops
from ._asyncio import AsyncClient
from ._blocking import Client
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
from ._values import Entry, Item, Value, Written, last_writer

__all__ = [
    "AsyncClient",
    "BatchError",
    "Client",
    "ConditionError",
    "Entry",
    "Error",
    "Item",
    "Lock",
    "LockLostError",
    "NotAppliedError",
    "RefusedError",
    "SiblingsError",
    "UnknownOutcomeError",
    "Value",
    "Written",
    "last_writer",
    "ops",
]
