"""The loop of update(), which both clients share.

It is a generator of steps, so that nothing here blocks. A step is a call to
run, or a number of seconds to pause. The client sends the step's result into
the generator, or throws the step's exception into it.
"""

import random
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from typing import Any, TypeAlias

from . import _calls as calls
from . import _native as native
from ._errors import Error, InDoubtError
from ._types import DELETE, Data, Deletion, Item, Record, Version, to_bytes

Steps: TypeAlias = Generator[calls.Call[Any] | float, Any, Record]
Updater: TypeAlias = Callable[[bytes | None], Data | Deletion]

# After these errors, a write has certainly lost to another one.
_OVERTAKEN = native.ECHANGED, native.ENOTAPPLIED


class Turns:
    """Lets one client's updates of a key run in their order of arrival.

    Otherwise the winner of a conflict would also win the next ones, while the
    losers pause.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._lines: dict[tuple[str, bytes], deque[Callable[[], None]]] = {}

    @contextmanager
    def join(
        self, collection: str, key: Data, wake: Callable[[], None]
    ) -> Iterator[None]:
        """Stand in the key's line. `wake` is called at its front."""
        name = collection, to_bytes(key, "a key")
        with self._lock:
            line = self._lines.setdefault(name, deque())
            line.append(wake)
            line[0]()
        try:
            yield
        finally:
            with self._lock:
                line.remove(wake)
                if line:
                    line[0]()
                else:
                    del self._lines[name]


class Deadline:
    """The time at which all steps of a call must have ended."""

    def __init__(self, timeout: float) -> None:
        timeout = min(timeout, native.DEADLINE_MAX_MS / 1000)
        self._expires = time.monotonic() + timeout

    def remaining(self) -> float:
        return self._expires - time.monotonic()


class _Backoff(Deadline):
    """A deadline, and random pauses that double up to a limit."""

    def __init__(self, timeout: float, first: float, limit: float) -> None:
        super().__init__(timeout)
        self._pause = first
        self._limit = limit

    def pause_after(self, error: Error) -> float:
        """Return the seconds to the next attempt, or raise `error`."""
        pause = random.uniform(self._pause / 2, self._pause)
        self._pause = min(self._pause * 2, self._limit)
        repeatable = error.retryable or error.code in _OVERTAKEN
        if not repeatable or pause >= self.remaining():
            raise error
        return pause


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

        # This is outside of `try`, so that an Error from the function causes
        # no retry.
        value = _new_value(function(old.value if old else None))

        try:
            return (yield from _replace(collection, key, old, value, backoff))
        except InDoubtError:
            # Another attempt could apply the function's change twice.
            raise
        except Error as error:
            yield backoff.pause_after(error)


def _new_value(result: Data | Deletion) -> bytes | None:
    """Convert the result of update()'s function. A deletion becomes None."""
    if result is DELETE:
        return None
    if result is None:
        raise TypeError(
            "the function returned None; return the new value, or kho.DELETE "
            "to delete the record"
        )
    return to_bytes(result, "the function's result")


def _replace(
    collection: str,
    key: bytes,
    old: Record | None,
    value: bytes | None,
    backoff: _Backoff,
) -> Steps:
    """Write or delete a key if it still has the record `old`."""
    item = Item(key, if_version=old.version if old else Version(0, 0))
    operation, expires = native.OP_DEL, None
    if value is not None:
        operation = native.OP_PUT
        item.value = value
        item.expires = expires = old.expires if old else None

    # The record keeps its expiry time, even if that has passed. libkho tries
    # to resolve a write in doubt itself.
    flags = native.REQUEST_KEPT_EXPIRY | native.REQUEST_RESOLVE
    record: Record = yield calls.WriteItem(
        operation, collection, item, backoff.remaining(), flags
    )

    # The result of a write lacks these attributes.
    record.value, record.expires = value, expires
    record.deleted = value is None
    return record
