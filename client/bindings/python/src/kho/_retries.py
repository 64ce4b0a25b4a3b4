"""The loops of resolve() and update(), which both clients share.

Each is a generator of steps, so that nothing here blocks. A step is a call to
run, or a number of seconds to pause. The client sends the step's result into
the generator, or throws the step's exception into it.
"""

import random
import time
from collections.abc import Callable, Generator
from typing import Any, TypeAlias

from . import _calls as calls
from . import _native as native
from ._errors import Error, InDoubtError, attach_results
from ._types import Data, Item, Record, Version, to_bytes

Steps: TypeAlias = Generator[calls.Call[Any] | float, Any, Record]
Updater: TypeAlias = Callable[[bytes | None], Data | None]

# After these errors, a write has certainly lost to another one.
_OVERTAKEN = native.ECHANGED, native.ENOTAPPLIED


class _Backoff:
    """A deadline, and random pauses that double up to a limit."""

    def __init__(self, timeout: float, first: float, limit: float) -> None:
        timeout = min(timeout, native.DEADLINE_MAX_MS / 1000)
        self._expires = time.monotonic() + timeout
        self._pause = first
        self._limit = limit

    def remaining(self) -> float:
        return self._expires - time.monotonic()

    def pause_after(self, error: Error) -> float:
        """Return the seconds to the next attempt, or raise `error`."""
        pause = random.uniform(self._pause / 2, self._pause)
        self._pause = min(self._pause * 2, self._limit)
        repeatable = error.retryable or error.code in _OVERTAKEN
        if not repeatable or pause >= self.remaining():
            raise error
        return pause


def resolve(write: InDoubtError, timeout: float) -> Steps:
    if not isinstance(write, InDoubtError):
        raise TypeError(
            f"resolve() needs an InDoubtError, not {type(write).__name__}"
        )
    backoff = _Backoff(timeout, 0.05, 1.0)
    try:
        while True:
            try:
                record: Record = yield calls.Retry(write, backoff.remaining())
                return record
            except InDoubtError as error:
                write = error
            yield backoff.pause_after(write)
    except Error:
        raise
    except BaseException as interruption:
        attach_results(interruption, [write])
        raise


def update(
    collection: str, key: Data, function: Updater, timeout: float
) -> Steps:
    key = to_bytes(key, "a key")
    backoff = _Backoff(timeout, 0.004, 0.25)
    while True:
        try:
            old: Record | None = yield calls.Read(
                native.OP_GET, collection, key, b"", backoff.remaining()
            )
        except Error as error:
            yield backoff.pause_after(error)
            continue
        # This is outside of `try`, because the function may raise an Error.
        value = function(old.value if old else None)
        try:
            return (yield from _replace(collection, key, old, value, backoff))
        except InDoubtError:
            raise
        except Error as error:
            yield backoff.pause_after(error)


def _replace(
    collection: str,
    key: bytes,
    old: Record | None,
    value: Data | None,
    backoff: _Backoff,
) -> Steps:
    """Write or delete a key if it still has the record `old`."""
    item = Item(key, if_version=old.version if old else Version(0, 0))
    operation = native.OP_DEL
    if value is not None:
        operation = native.OP_PUT
        item.value = value = to_bytes(value, "the function's result")
        item.expires = old.expires if old else None
    record: Record
    try:
        record = yield calls.WriteItem(
            operation, collection, item, backoff.remaining()
        )
    except InDoubtError as write:
        record = yield from resolve(write, backoff.remaining())
    record.value, record.expires = value, item.expires
    record.deleted = value is None
    return record
