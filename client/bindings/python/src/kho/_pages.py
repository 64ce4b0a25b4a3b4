"""The position of a listing or a scan, which both kinds of iterator share."""

import itertools
import weakref
from collections.abc import Callable

from . import _native as native
from ._calls import ReadPage
from ._errors import BatchError
from ._types import Record, to_sized_bytes

_scans = itertools.count(1)


class Pager:
    """Decides which page to read next, and holds it until it is delivered.

    `close_scan` frees a scan, given its number. It is None for a listing.
    `count` is a listing's page size or a scan's memory limit.
    """

    def __init__(
        self,
        collection: str,
        count: int,
        timeout: float | None,
        *,
        values: bool = True,
        cursor: bytes | None = None,
        close_scan: Callable[[int], None] | None = None,
    ) -> None:
        if cursor is not None:
            cursor = to_sized_bytes(cursor, "a cursor", native.CURSOR_SIZE)
        self.cursor = cursor
        self.closed = False
        self._collection = collection
        self._count = count
        self._timeout = timeout
        self._values = values
        self._scan = 0
        if close_scan is not None:
            self._scan = next(_scans)
            self._close_scan = weakref.finalize(self, close_scan, self._scan)
        # Building the first call checks the arguments early.
        self._call = self._new_call()

    def next_call(self) -> ReadPage | None:
        """Return the call to run, or None if a page awaits delivery."""
        if self._call.page is not None:
            return None
        self._call = self._new_call()
        return self._call

    def deliver(self) -> list[Record]:
        """Return the records of the fetched page, and advance past it."""
        page = self._call.page
        assert page is not None
        if page.last:
            self.close()
        self.cursor = None if self._scan or page.last else page.next_cursor
        self._call.page = None
        if isinstance(page.records, BatchError):
            raise page.records
        return page.records

    def close(self) -> None:
        """End the iteration, and free the scan if there is one."""
        self.closed = True
        if self._scan:
            self._close_scan()

    def _new_call(self) -> ReadPage:
        return ReadPage(
            self._collection,
            self._count,
            self._values,
            self.cursor,
            self._scan,
            self._timeout,
        )
