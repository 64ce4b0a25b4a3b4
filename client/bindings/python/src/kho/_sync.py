"""The client whose calls block.

Each thread waits for its own completion inside libkho, without the GIL. It
waits 50 ms at a time, because Python runs signal handlers only between waits.
The client has no Python thread, so the calls also log the queue's events.
"""

import errno
import threading
import time
from collections.abc import Iterable
from typing import Self, TypeVar

from . import _calls as calls
from . import _native as native
from ._errors import Error, InDoubtError
from ._native import CData, ffi, library
from ._pages import Pager
from ._queue import event_logger, open_queue
from ._types import Collection, Data, Record

T = TypeVar("T")

_SLICE_MS = 50


def connect(
    cluster: str, *, timeout: float | None = None, **options: str | int
) -> "Client":
    """Open a client, and wait until it has the cluster map.

    Args:
        cluster: The addresses of some nodes, as "HOST:PORT,HOST:PORT".
        timeout: The deadline for connecting, in seconds.
        options: The options of kho/options.h, such as deadline_ms=2000,
            inflight_bytes_max="16M" or zone="hanoi".

    Raises:
        Error: An option is invalid, or no node has responded.
        OSError: libkho is missing or too old.
    """
    client = Client(open_queue(cluster, options))
    try:
        client._run(calls.Command(native.OP_CONNECT, timeout))
    except BaseException:
        client.close()
        raise
    return client


class Client:
    """A client whose calls block. connect() creates it.

    Any number of threads may use it at once, so a process needs only one. Use
    it in a `with` statement, or call close(). The package's documentation has
    the rules that apply to all calls.
    """

    def __init__(self, queue: CData) -> None:
        self._queue: CData | None = queue

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the client. Closing it again has no effect.

        New calls, and calls that wait for room, fail with ECLOSED. This waits
        until the calls in flight have ended, and until each acknowledged write
        has reached all replicas or its deadline.
        """
        queue, self._queue = self._queue, None
        if queue is not None:
            library().kho_queue_shutdown(queue)
            while _log_events(queue, _SLICE_MS) != native.ECLOSED:
                pass

    def put(
        self,
        collection: str,
        key: Data,
        value: Data,
        *,
        timeout: float | None = None,
    ) -> Record:
        """Store a value under a key, durably on a quorum of the replicas."""
        call = calls.Write(native.OP_PUT, collection, key, value, timeout)
        return self._run(call)

    def append(
        self, collection: str, value: Data, *, timeout: float | None = None
    ) -> Record:
        """Store a value under a new 16-byte key, which the result contains.

        This takes one round trip, whereas a put takes two.
        """
        call = calls.Write(native.OP_APPEND, collection, b"", value, timeout)
        return self._run(call)

    def delete(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record:
        """Delete a record. Deleting an absent key succeeds."""
        call = calls.Write(native.OP_DEL, collection, key, b"", timeout)
        return self._run(call)

    def get(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> bytes | None:
        """Return the newest value of a key, or None if the key is absent."""
        call = calls.ReadValue(native.OP_GET, collection, key, b"", timeout)
        return self._run(call)

    def get_record(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record | None:
        """Work like get(), but return the value together with its version."""
        call = calls.Read(native.OP_GET, collection, key, b"", timeout)
        return self._run(call)

    def stat(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record | None:
        """Work like get_record(), but do not read the value."""
        call = calls.Read(native.OP_STAT, collection, key, b"", timeout)
        return self._run(call)

    def put_batch(
        self,
        collection: str,
        records: calls.Pairs,
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """Store a mapping, or an iterable of (key, value) pairs.

        Like every batch, this is not atomic, and has one result per record in
        the order of the argument. If any record fails, it raises BatchError,
        which has all results.
        """
        items = calls.pair_items(records)
        call = calls.WriteBatch(native.OP_PUT, collection, items, timeout)
        return self._run(call)

    def append_batch(
        self,
        collection: str,
        values: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """Work like append() for each value. See put_batch() for errors."""
        items = calls.value_items(values)
        call = calls.WriteBatch(native.OP_APPEND, collection, items, timeout)
        return self._run(call)

    def delete_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """Work like delete() for each key. See put_batch() for errors."""
        items = calls.key_items(keys)
        call = calls.WriteBatch(native.OP_DEL, collection, items, timeout)
        return self._run(call)

    def get_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record | None]:
        """Work like get_record() for each key. See put_batch() for errors."""
        items = calls.key_items(keys)
        call = calls.ReadBatch(native.OP_GET, collection, items, timeout)
        return self._run(call)

    def stat_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record | None]:
        """Work like stat() for each key. See put_batch() for errors."""
        items = calls.key_items(keys)
        call = calls.ReadBatch(native.OP_STAT, collection, items, timeout)
        return self._run(call)

    def resolve(self, write: InDoubtError, *, timeout: float = 10.0) -> Record:
        """Retry a write that is in doubt, with pauses, until it is applied.

        The retries carry the write's token, so it takes effect only once.

        Raises:
            InDoubtError: The write is still in doubt. If the error is
                retryable, `timeout` has passed and you can resolve it again.
                After ESTALE, the token has expired: read the key, and decide
                whether to write it again.
            Error: The token belongs to another write (ETOKEN).
        """
        with calls.Resolution(write, timeout) as resolution:
            while True:
                try:
                    return self._run(resolution.attempt())
                except InDoubtError as error:
                    pause = resolution.pause_after(error)
                time.sleep(pause)

    def flush(self, *, timeout: float | None = None) -> None:
        """Wait until this client's earlier writes are on all replicas.

        After EUNAVAILABLE, the acknowledged writes are still durable on a
        quorum, and repair copies them to the other replicas later.
        """
        self._run(calls.Command(native.OP_FLUSH, timeout))

    def create_collection(
        self,
        name: str,
        *,
        separator: Data | None = None,
        replicas: int | None = None,
        exist_ok: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Create a collection.

        Args:
            name: 1 to 64 of the characters a-z, 0-9, ".", "_" and "-".
            separator: One byte. Keys that are equal up to its first occurrence
                share a partition.
            replicas: The copies per record. None is the cluster's default.
            exist_ok: Accept an existing collection, whatever its settings,
                instead of failing with ECOLLECTIONEXISTS.
        """
        self._run(
            calls.CreateCollection(
                name, separator, replicas, exist_ok, timeout
            )
        )

    def collections(self, *, timeout: float | None = None) -> list[Collection]:
        """Return the collections in the newest reachable cluster map."""
        return self._run(calls.ListCollections(native.OP_COLLECTIONS, timeout))

    def counters(self, *, timeout: float | None = None) -> dict[str, int]:
        """Return this client's counters, such as "put.applied".

        client/doc/observing.md lists the names.
        """
        return self._run(calls.ReadCounters(native.OP_COUNTERS, timeout))

    def scan(
        self,
        collection: str,
        *,
        memory_max: int | None = None,
        timeout: float | None = None,
    ) -> "Pages":
        """Iterate over all records with their values, in any order.

        A scan is many times faster than list(), but has no cursor.

        Args:
            memory_max: The bytes that the scan may use to track the records of
                a shard, at 30 bytes each. None selects 512 MiB.
            timeout: The deadline of each page, in seconds.
        """
        pager = Pager(
            collection, memory_max or 0, timeout, close_scan=self._close_scan
        )
        return Pages(self, pager)

    # This method hides the built-in name `list`, so it must follow all methods
    # that use the built-in in their annotations.
    def list(
        self,
        collection: str,
        *,
        values: bool = False,
        page_size: int = 1000,
        cursor: bytes | None = None,
        timeout: float | None = None,
    ) -> "Pages":
        """Iterate over all records, in the order of their keys' hashes.

        Args:
            values: Read the values too.
            page_size: The approximate number of records per page, from 1 to
                65,536.
            cursor: The Pages.cursor of an earlier listing, to continue it.
            timeout: The deadline of each page, in seconds.
        """
        pager = Pager(
            collection, page_size, timeout, values=values, cursor=cursor
        )
        return Pages(self, pager)

    def _close_scan(self, scan: int) -> None:
        if (queue := self._queue) is not None:
            library().kho_queue_scan_close(queue, scan)

    def _run(self, call: calls.Call[T]) -> T:
        try:
            _execute(self._queue, call)
            return call.result()
        except Error:
            raise
        except BaseException as interruption:
            call.interrupt(interruption)
            raise


class Pages:
    """An iterator over the pages of list() or scan().

    Each page is a list of records that is not empty. A record that was
    acknowledged before the iteration began, and is not deleted, appears
    exactly once. The pages are not a snapshot.

    If next() raises an error or is interrupted, call it again to continue. No
    record is skipped or repeated. A page with damaged records is delivered as
    a BatchError, whose results include the intact records.
    """

    def __init__(self, client: Client, pager: Pager) -> None:
        self._client = client
        self._pager = pager
        self._lock = threading.Lock()

    @property
    def cursor(self) -> bytes | None:
        """The 16 bytes with which any client's list() continues from here.

        This is None at the start, after the last page, and for a scan.
        """
        return self._pager.cursor

    def close(self) -> None:
        """End the iteration early, and free its memory."""
        self._pager.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> list[Record]:
        with self._lock:
            while not self._pager.closed:
                if call := self._pager.next_call():
                    self._client._run(call)
                if records := self._pager.deliver():
                    return records
        raise StopIteration


def _execute(queue: CData | None, call: calls.Call[T]) -> None:
    """Run a call. Even if this raises, no completion stays outstanding."""
    lib = library()
    completion = ffi.new(native.COMPLETIONS, 1)
    try:
        while call.submit(queue, native.REQUEST_PRIVATE):
            status = -errno.ETIMEDOUT
            while status == -errno.ETIMEDOUT:
                status = lib.kho_queue_wait(
                    queue, call.tag, _SLICE_MS, completion
                )
                _log_events(queue, 0)
            if status < 0:
                call.fail(Error(status))
            else:
                call.complete(completion[0])
            lib.kho_completions_release(completion, 1)
    except BaseException:
        calls.clean_up(lambda: _cancel(queue, call, completion))
        raise
    finally:
        lib.kho_completions_release(completion, 1)


def _cancel(
    queue: CData | None, call: calls.Call[T], completion: CData
) -> None:
    """End a call that was interrupted between any two steps of _execute()."""
    if queue is not None and not call.done:
        library().kho_queue_cancel(queue, call.tag)
        # If the completion was already taken, this wait leaves it as it is.
        library().kho_queue_wait(queue, call.tag, -1, completion)
        if completion[0].tag:
            call.complete(completion[0])
    call.abandon()


def _log_events(queue: CData, timeout_ms: int) -> int:
    """Log the queue's events, and return the last status of kho_queue_take."""
    lib = library()
    completion = ffi.new(native.COMPLETIONS, 1)
    while (status := lib.kho_queue_take(queue, completion, 1, timeout_ms)) > 0:
        log = event_logger(completion[0].event)
        lib.kho_completions_release(completion, 1)
        log()
    return int(status)
