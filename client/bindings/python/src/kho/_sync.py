"""The client whose calls block.

Each thread waits for its own completion inside libkho, without the GIL. It
waits 50 ms at a time, because Python runs signal handlers only between waits.
The client has no Python thread, so the calls also log the queue's events.
AsyncClient shares the methods that only build a call and run it.
"""

import builtins  # Within Client, the name "list" means its method.
import errno
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Generic, Self, TypeVar

from . import _calls as calls
from . import _native as native
from . import _retries as retries
from ._errors import Error, InDoubtError
from ._native import CData, ffi, library
from ._objects import Handle, ObjectReader, ObjectWriter
from ._pages import FeedPager, Pager, RecordPager
from ._queue import Option, event_logger, lends_loop, open_queue
from ._types import (
    OMITTED,
    Collection,
    Compression,
    Data,
    FeedPage,
    Item,
    ObjectInfo,
    Omitted,
    Receipt,
    Record,
    Version,
)

T = TypeVar("T")

_SLICE_MS = 50


def connect(
    cluster: str | None = None,
    *,
    timeout: float | None = None,
    **options: Option,
) -> "Client":
    """Open a client, and wait until it has the cluster map.

    Args:
        cluster: The addresses of some nodes, as "HOST:PORT,HOST:PORT". The
            default is KHO_CLUSTER, and those of the options certs and relay
            are KHO_CERTS and KHO_RELAY.
        timeout: The deadline for connecting, in seconds.
        options: The options of kho/options.h, such as deadline_ms=2000,
            inflight_bytes_max="16M" or zone="hanoi". A path may be an
            os.PathLike, and None means the option's default.

    Raises:
        Error: An option is invalid, or no node has responded.
        OSError: libkho is missing or too old.
    """
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_anything_patched():
        warnings.warn(
            "a call to kho blocks all of gevent's greenlets; run it with "
            "gevent.get_hub().threadpool.apply(), or use threaded workers",
            RuntimeWarning,
            stacklevel=2,
        )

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
        self._turns = retries.Turns()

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
        if_version: Version | Omitted = OMITTED,
        if_absent: bool = False,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> Record:
        """Store a value under a key, durably on a quorum of the replicas.

        `expires` needs the setting `expiry` (ENOEXPIRY).

        Args:
            if_version: Write only if the record has this version.
            if_absent: Write only if the key has no record.
            expires: When the record expires, in seconds since 1970. It stays
                readable until the repair daemon has deleted it. A time in the
                past is refused (EINVAL).

        Raises:
            ChangedError: The condition is false.
        """
        # A write without options can reuse a request, which is faster.
        if if_version is OMITTED and not if_absent and expires is None:
            call = calls.Write(native.OP_PUT, collection, key, value, timeout)
        else:
            item = Item(key, value, if_version=if_version, if_absent=if_absent)
            item.expires = expires
            call = calls.WriteItem(native.OP_PUT, collection, item, timeout)
        return self._run(call)

    def append(
        self, collection: str, value: Data, *, timeout: float | None = None
    ) -> Record:
        """Store a value under a new 16-byte key, which the result contains.

        This normally takes one round trip, whereas a put takes two.
        """
        call = calls.Write(native.OP_APPEND, collection, b"", value, timeout)
        return self._run(call)

    def delete(
        self,
        collection: str,
        key: Data,
        *,
        if_version: Version | Omitted = OMITTED,
        if_absent: bool = False,
        timeout: float | None = None,
    ) -> Record:
        """Delete a record. Deleting an absent key succeeds.

        The conditions are those of put().
        """
        if if_version is OMITTED and not if_absent:
            call = calls.Write(native.OP_DEL, collection, key, b"", timeout)
        else:
            item = Item(key, if_version=if_version, if_absent=if_absent)
            call = calls.WriteItem(native.OP_DEL, collection, item, timeout)
        return self._run(call)

    def update(
        self,
        collection: str,
        key: Data,
        function: retries.Updater,
        *,
        timeout: float = 10.0,
    ) -> Record:
        """Replace a value by `function(value)`, without losing other writes.

        This reads the key, calls the function, and writes its result if the
        record has not changed. After a conflict or a retryable error, it
        pauses and starts again. So the function may run several times, but at
        most one of its results is applied. One client's updates of a key take
        turns, so the function must not update that key itself.

        Args:
            function: Receives the value, or None if the key is absent. It
                returns the new value, or kho.DELETE to delete the record. If
                it raises an exception, update() ends with that exception.
            timeout: The deadline of all attempts together, in seconds.

        Returns:
            The record with its new value. It keeps its expiry time.

        Raises:
            InDoubtError: The last result may be applied, and resolving it has
                failed as in resolve(). Do not simply repeat the update.
            Error: No result was applied. If the time is up, this is the error
                of the last attempt, which may be a ChangedError.
        """
        deadline, turn = retries.Deadline(timeout), threading.Event()
        with self._turns.join(collection, key, turn.set):
            # If this wait times out, the first step reports the deadline.
            turn.wait(deadline.remaining())
            return self._run_steps(
                retries.update(collection, key, function, deadline.remaining())
            )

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
    ) -> builtins.list[Record]:
        """Store a mapping, or an iterable of (key, value) pairs.

        An Item can take the place of a pair, to give that record options.

        Like every batch, this is not atomic, and has one result per record in
        the order of the argument. If any record fails, it raises BatchError,
        which has all results.
        """
        rows = calls.pair_rows(records)
        call = calls.WriteBatch(native.OP_PUT, collection, rows, timeout)
        return self._run(call)

    def append_batch(
        self,
        collection: str,
        values: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> builtins.list[Record]:
        """Work like append() for each value. See put_batch() for errors."""
        rows = calls.value_rows(values)
        call = calls.WriteBatch(native.OP_APPEND, collection, rows, timeout)
        return self._run(call)

    def delete_batch(
        self,
        collection: str,
        keys: Iterable[Data | Item],
        *,
        timeout: float | None = None,
    ) -> builtins.list[Record]:
        """Work like delete() for each key or Item. See put_batch()."""
        rows = calls.key_rows(keys)
        call = calls.WriteBatch(native.OP_DEL, collection, rows, timeout)
        return self._run(call)

    def get_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> builtins.list[Record | None]:
        """Work like get_record() for each key. See put_batch() for errors."""
        rows = calls.key_rows(keys)
        call = calls.ReadBatch(native.OP_GET, collection, rows, timeout)
        return self._run(call)

    def stat_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> builtins.list[Record | None]:
        """Work like stat() for each key. See put_batch() for errors."""
        rows = calls.key_rows(keys)
        call = calls.ReadBatch(native.OP_STAT, collection, rows, timeout)
        return self._run(call)

    def resolve(self, write: InDoubtError, *, timeout: float = 10.0) -> Record:
        """Find out what became of a write that is in doubt.

        This presents the write's token, with pauses, and returns if the write
        is applied. It only asks for a verdict, and never repeats the write.

        Raises:
            InDoubtError: The write is still in doubt. If the error is
                retryable, `timeout` has passed and you can resolve it again.
                After EUNDECIDABLE (later writes hide the verdict), follow the
                advice of ErrorClass.UNDECIDABLE.
            Error: The write was not applied and never will be, so you may
                repeat the original call (ENOTAPPLIED), or the token belongs to
                another write (ETOKEN).
        """
        return self._run(calls.Resolve(write, timeout))

    def create_object(
        self,
        collection: str,
        name: str,
        *,
        metadata: Mapping[str, str] | None = None,
        if_etag: str | Omitted = OMITTED,
        if_absent: bool = False,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> ObjectWriter:
        """Return a file that writes an object of up to 64 GiB.

        Args:
            metadata: Up to 8 KiB, whose names are stored in lower case. S3
                shows standard headers such as "content-type" under their
                names, and the others as user metadata.
            if_etag: Commit only if the current object has this ETag.
            if_absent: Commit only if the name is free.
            expires: As for put().
            timeout: The deadline of each request, as in all calls on objects.
        """
        terms = timeout, if_etag, if_absent, metadata, expires
        return ObjectWriter(Handle(self._queue, collection, name, *terms))

    def open_object(
        self,
        collection: str,
        name: str,
        *,
        offset: int = 0,
        length: int | None = None,
        timeout: float | None = None,
    ) -> ObjectReader:
        """Return a file with an object or a range, or fail with ENOTFOUND."""
        handle = Handle(self._queue, collection, name, timeout)
        return ObjectReader(handle, offset, length)

    def stat_object(
        self, collection: str, name: str, *, timeout: float | None = None
    ) -> ObjectInfo | None:
        """Describe an object, or return None. It is audited as a look-up."""
        return Handle(self._queue, collection, name, timeout).stat()

    def delete_object(
        self,
        collection: str,
        name: str,
        *,
        if_etag: str | Omitted = OMITTED,
        timeout: float | None = None,
    ) -> None:
        """Delete an object, if it exists. See ObjectWriter.commit()."""
        Handle(self._queue, collection, name, timeout, if_etag).delete()

    def list_objects(
        self,
        collection: str,
        *,
        group: str | Omitted = OMITTED,
        timeout: float | None = None,
    ) -> Iterator[ObjectInfo]:
        """Iterate over all objects in any order, or over a group by name."""
        handle = Handle(self._queue, collection, group, timeout)
        return iter(handle.list_next, None)

    def erase(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        part: int = 0,
        parts: int = 1,
        accept_absent: bool = False,
        timeout: float | None = None,
    ) -> Receipt:
        """Delete 1 to 4,096 keys, and have the nodes erase them from disk.

        This needs a secured cluster and the right `erase`. Store the receipt,
        and pass it to advance_receipt() daily until it is complete.

        In a collection of objects, a key stands for the object with all of its
        uploads. After E2BIG, erase it in parts, as for erase_groups().

        Raises:
            Error: After ENOTFOUND, nothing was deleted, because the cluster
                has no record or tombstone of the key that `detail` names. Set
                `accept_absent` if the person may be only in backups. Otherwise
                records may have been deleted without a receipt, so repeat
                the call. After EHELD, `detail` names the legal hold's case.
        """
        operation = native.OP_ERASE
        call = calls.Erase(
            operation, collection, keys, part, parts, accept_absent, timeout
        )
        return self._run(call)

    def erase_groups(
        self,
        collection: str,
        groups: Iterable[Data],
        *,
        part: int = 0,
        parts: int = 1,
        accept_absent: bool = False,
        timeout: float | None = None,
    ) -> Receipt:
        """Work like erase() for 1 to 256 groups, such as "42" for "42/name".

        The default deadline is a minute longer than usual. After E2BIG, the
        groups have more than 4,096 keys: choose a power of two as `parts`, and
        erase each `part`, counted from 0.
        """
        operation = native.OP_ERASE_GROUPS
        call = calls.Erase(
            operation, collection, groups, part, parts, accept_absent, timeout
        )
        return self._run(call)

    def advance_receipt(
        self, data: bytes, *, timeout: float | None = None
    ) -> Receipt:
        """Return a newer receipt in place of the one with this `data`."""
        return self._run(calls.AdvanceReceipt(data, timeout))

    def flush(self, *, timeout: float | None = None) -> None:
        """Wait until this client's earlier writes are on all replicas.

        After EUNAVAILABLE, the acknowledged writes are still durable on a
        quorum, and repair copies them to the other replicas later.
        """
        return self._run(calls.Command(native.OP_FLUSH, timeout))

    def create_collection(
        self,
        name: str,
        *,
        separator: Data | None = None,
        replicas: int | None = None,
        expiry: bool = False,
        retention: float | None = None,
        locked_for: float | None = None,
        keep_deletes: float | None = None,
        quota_bytes: int | None = None,
        audit: bool = True,
        compression: Compression = "lz4",
        objects: bool = False,
        exist_ok: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Create a collection.

        Args:
            name: 1 to 64 of the characters a-z, 0-9, ".", "_" and "-".
            separator: One byte. Keys that are equal up to its first occurrence
                share a partition.
            replicas: The copies per record. None is the cluster's default.
            expiry: Allow put() to set `expires`.
            retention: Records expire this many seconds after they are written.
                Less than a day is refused (EINVAL).
            locked_for: For this many seconds after its write, a record can be
                neither replaced, deleted nor erased (ELOCKED). A put of the
                same value succeeds. The time can never be shortened.
            keep_deletes: How long a feed's cursor stays valid, in seconds.
                None is the minimum of one day.
            quota_bytes: Puts fail with EQUOTA once the records take about this
                size. None or 0 means no quota.
            audit: Whether a secured cluster logs each access to a record.
            compression: How the nodes compress small records in the
                background. "zstd" takes less disk space and more CPU time.
            objects: Hold objects (see create_object()) instead of records.
            exist_ok: Accept an existing collection, whatever its settings,
                instead of failing with ECOLLECTIONEXISTS.
        """
        return self._run(
            calls.CreateCollection(
                name,
                separator=separator,
                replicas=replicas,
                expiry=expiry,
                retention=retention,
                locked_for=locked_for,
                keep_deletes=keep_deletes,
                quota_bytes=quota_bytes,
                audit=audit,
                compression=compression,
                objects=objects,
                exist_ok=exist_ok,
                timeout=timeout,
            )
        )

    def collections(
        self, *, timeout: float | None = None
    ) -> builtins.list[Collection]:
        """Return the collections in the newest reachable cluster map."""
        return self._run(calls.ListCollections(native.OP_COLLECTIONS, timeout))

    def counters(self, *, timeout: float | None = None) -> dict[str, int]:
        """Return this client's counters, such as "put.applied".

        client/doc/connections.md lists the names.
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
                a shard, at 10 bytes each. None selects 1 GiB.
            timeout: The deadline of each page, in seconds.
        """
        pager = RecordPager(
            collection, memory_max or 0, timeout, close_scan=self._close_scan
        )
        return Pages(self, pager)

    def feed(
        self,
        collection: str,
        *,
        cursor: bytes | None = None,
        from_now: bool = False,
        part: int = 0,
        parts: int = 1,
        disk_order: bool = False,
        timeout: float | None = None,
    ) -> "Feed":
        """Follow the changes of a collection.

        Args:
            cursor: The FeedPage.cursor of an earlier feed, to resume it. The
                next three arguments apply only if this is None.
            from_now: Skip the existing records, except possibly the latest
                ones. Every write that begins after the first page has arrived
                is delivered.
            part: Which of the parts to follow, counted from 0.
            parts: Divide the collection among 1 to 1,024 consumers.
            disk_order: Read a first round of many small values with the speed
                and memory of scan(). A resume then repeats more, and needs
                this argument again. A feed of several parts ignores it.
            timeout: The deadline of each page, in seconds.
        """
        close_scan = self._close_scan
        pager = FeedPager(
            collection, cursor, from_now, part, parts, disk_order, timeout,
            close_scan,
        )
        return Feed(self, pager)

    def list(
        self,
        collection: str,
        *,
        group: Data | Omitted = OMITTED,
        start: Data = b"",
        end: Data = b"",
        after: Data = b"",
        reverse: bool = False,
        unordered: bool = False,
        limit: int | None = None,
        values: bool = False,
        page_size: int = 1000,
        cursor: bytes | None = None,
        timeout: float | None = None,
    ) -> "Pages":
        """Iterate over all records in hash order, or a group in key order.

        Args:
            group: List only the keys that equal this key up to the
                collection's separator. With the separator "/", the group "42"
                has "42" and "42/name", but not "421/name". A page fails with
                EDAMAGED if a record that may belong to it is lost.
            start: The lowest key of the group to list.
            end: List only the group's keys below this one.
            after: The last key of an earlier listing, to continue it.
            reverse: List the group in descending order.
            unordered: List the group in hash order. In key order, the nodes
                read the whole group for the first page.
            limit: The most records to list.
            values: Read the values too.
            page_size: The approximate number of records per page, from 1 to
                65,536.
            cursor: The Pages.cursor of an earlier listing in hash order.
            timeout: The deadline of each page, in seconds.
        """
        pager = RecordPager(
            collection,
            page_size,
            timeout,
            values=values,
            group=group,
            bounds=(start, end, after),
            reverse=reverse,
            unordered=unordered,
            limit=limit,
            cursor=cursor,
        )
        return Pages(self, pager)

    def _close_scan(self, scan: int) -> None:
        if (queue := self._queue) is not None:
            library().kho_queue_scan_close(queue, scan)

    def _run_steps(self, steps: retries.Steps) -> Record:
        resume: Callable[[Any], calls.Call[Any] | float] = steps.send
        outcome: object = None
        while True:
            try:
                step = resume(outcome)
            except StopIteration as end:
                record: Record = end.value
                return record

            try:
                resume, outcome = steps.send, None
                if isinstance(step, calls.Call):
                    outcome = self._run(step)
                else:
                    time.sleep(step)
            except BaseException as error:
                resume, outcome = steps.throw, error

    def _run(self, call: calls.Call[T]) -> T:
        try:
            _execute(self._queue, call)
            return call.result()
        except Error:
            raise
        except BaseException as interruption:
            call.interrupt(interruption)
            raise


class _Iterator(Generic[T]):
    def __init__(self, client: Client, pager: Pager[T]) -> None:
        self._client = client
        self._pager = pager
        self._lock = threading.Lock()

    def close(self) -> None:
        """End the iteration early, and free its memory."""
        self._pager.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        with self._lock:
            while not self._pager.closed:
                if call := self._pager.next_call():
                    self._client._run(call)
                if page := self._pager.deliver():
                    return page
        raise StopIteration


class Pages(_Iterator[list[Record]]):
    """An iterator over the pages of list() or scan().

    Each page is a list of records that is not empty. A record that was
    acknowledged before the iteration began, and is not deleted, appears
    exactly once. The pages are not a snapshot.

    If next() raises an error or is interrupted, call it again to continue. No
    record is skipped or repeated. A page with damaged records is delivered as
    a BatchError, whose results include the intact records.
    """

    @property
    def cursor(self) -> bytes | None:
        """The 16 bytes with which any client's list() continues from here.

        It is None at the start and the end, in key order, and for a scan.
        """
        return self._pager.cursor


class Feed(_Iterator[FeedPage]):
    """An endless iterator over the pages of feed().

    It delivers the current state of each key that has changed, and not every
    version in between. Every acknowledged write appears at least once, at that
    version or a newer one, and a key never goes backwards. While nothing
    changes, empty pages arrive about 20 times per second.

    If next() raises an error or is interrupted, call it again to continue. No
    change is skipped. After ECURSOR, start a new feed without a cursor.
    """


def _execute(queue: CData | None, call: calls.Call[T]) -> None:
    """Run a call. Even if this raises, no completion stays outstanding."""
    lib = library()
    flags = native.REQUEST_PRIVATE | native.REQUEST_WAIT * lends_loop()
    completion = ffi.new(native.COMPLETIONS, 1)
    try:
        # A call that has waited for room must be submitted again.
        while call.submit(queue, flags):
            # Python runs signal handlers only between calls into C, so wait in
            # slices.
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
