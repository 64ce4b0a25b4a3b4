"""The calls that both clients share. Nothing here blocks.

A call turns arguments into a request, and the request's completion into a
value or an error. A client runs it like this:

    while call.submit(queue):
        call.complete(<the completion with call.tag>)
    return call.result()

The loop repeats if the request had to wait in line. If the client is
interrupted, it cancels the tag, still passes the completion to complete(), and
then calls abandon() and interrupt().
"""

import errno
import functools
import itertools
import math
import sys
import time
from array import array
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Generic, NamedTuple, TypeAlias, TypeVar, cast

from . import _native as native
from ._errors import (
    OPERATION_CODES,
    BatchError,
    ChangedError,
    DeniedError,
    Error,
    InDoubtError,
    attach_results,
)
from ._native import CData, ffi, from_c_string, library, to_c_string
from ._types import (
    OMITTED,
    Collection,
    Compression,
    Data,
    Item,
    Receipt,
    Record,
    Version,
    to_bytes,
    to_sized_bytes,
)

T = TypeVar("T")

# The members of a struct kho_item from `token` to `version`, or none of them.
Options: TypeAlias = tuple[object, ...]

# The key, the value and the options of one record.
Row: TypeAlias = tuple[bytes, bytes, Options]

# The key type of a Mapping is invariant, so each usual one is listed.
Pairs: TypeAlias = (
    Mapping[str, Data]
    | Mapping[bytes, Data]
    | Mapping[str | bytes, Data]
    | Iterable[tuple[Data, Data] | Item]
)

_OPERATION_NAMES = {code: name for name, code in OPERATION_CODES.items()}

_COMPRESSION_CODES: dict[Compression, int] = {
    "lz4": native.COMPRESSION_LZ4,
    "zstd": native.COMPRESSION_ZSTD,
}

_tags = itertools.count(1)

# The C string that acting_as() has set. A call reads it when it is created.
_actor: ContextVar[CData] = ContextVar("kho.actor", default=ffi.NULL)

# Requests with one item, as (request, item), which no call is using.
_spare_requests: list[tuple[CData, CData]] = []

# These are looked up once, because every record needs them.
_pointer = ffi.from_buffer
_buffer = ffi.buffer
_unpack_result = native.RESULT.unpack
_RESULT_SIZE = native.RESULT.size

# The process's address space. A slice of it is the cheapest way to copy the
# bytes at an address that is a plain integer.
_memory = ffi.buffer(ffi.cast("char *", 0), sys.maxsize)

# From this number of records and up to this mean size, joining a batch's keys
# and values costs less than making a cffi pointer to each.
_JOINED_ROWS_MIN = 8
_JOINED_BYTES_MAX = 1024

# A struct kho_item as 64-bit words. The first four are key, key_len, value and
# value_len.
_ITEM_WORDS = ffi.sizeof("struct kho_item") // 8


@contextmanager
def acting_as(actor: str) -> Iterator[None]:
    """Name the official and the case of the calls in a `with` statement.

    The audit log records the actor, which has at most 255 bytes and no control
    characters. It applies to this thread or task, and to the tasks that it
    creates. An iterator keeps the actor with which it was created.
    """
    token = _actor.set(to_c_string(actor, "an actor"))
    try:
        yield
    finally:
        _actor.reset(token)


def clean_up(step: Callable[[], None]) -> None:
    """Run the cleanup after an interruption, and absorb further ones.

    A signal handler can raise anywhere in `step`, which then starts again.
    """
    while True:
        try:
            return step()
        except (MemoryError, RecursionError):
            raise  # Another attempt would fail too.
        except BaseException:
            continue


def _row(key: Data, value: Data | None) -> Row:
    return to_bytes(key, "a key"), to_bytes(value, "a value"), ()


def _item_row(item: Item, has_value: bool) -> Row:
    condition, version = native.ALWAYS, (0, 0)
    if item.if_version is not OMITTED:
        if not isinstance(item.if_version, tuple):
            raise TypeError(
                "if_version must be a Version, not "
                f"{type(item.if_version).__name__}; use if_absent for a new "
                "record, and Version.parse() for text"
            )
        if item.if_absent:
            raise ValueError("use either if_version or if_absent, not both")
        counter, writer = item.if_version
        version = (
            unsigned(counter, "a version's counter", 64),
            unsigned(writer, "a version's writer", 32),
        )

        # The version zero stands for a key without a record.
        condition = native.IF_VERSION if any(version) else native.IF_ABSENT
    elif item.if_absent:
        condition = native.IF_ABSENT

    # The first member is the token, which a new write does not have.
    options = ffi.NULL, condition, _seconds(item.expires, "expires"), version
    key, value, _ = _row(item.key, item.value if has_value else b"")
    return key, value, options


def _pair_row(entry: tuple[Data, Data] | Item) -> Row:
    if isinstance(entry, Item):
        return _item_row(entry, True)
    # A string or a dict of length 2 could be unpacked too.
    if not isinstance(entry, (tuple, list)) or len(entry) != 2:
        raise TypeError("a record must be a (key, value) pair or an Item")
    return _row(*entry)


def pair_rows(records: Pairs) -> list[Row]:
    """Convert the argument of put_batch()."""
    entries = records.items() if isinstance(records, Mapping) else records
    return [
        (entry[0], entry[1], ())
        if type(entry) is tuple
        and len(entry) == 2
        and type(entry[0]) is bytes
        and type(entry[1]) is bytes
        else _pair_row(entry)
        for entry in entries
    ]


def _key_row(key: Data | Item) -> Row:
    if isinstance(key, Item):
        return _item_row(key, False)
    return to_bytes(key, "a key"), b"", ()


def key_rows(keys: Iterable[Data | Item]) -> list[Row]:
    """Convert the argument of a batch that has only keys."""
    return [
        (key, b"", ()) if type(key) is bytes else _key_row(key)
        for key in _checked_batch(keys)
    ]


def value_rows(values: Iterable[Data]) -> list[Row]:
    """Convert the argument of append_batch()."""
    return [
        (b"", value, ()) if type(value) is bytes else _row(b"", value)
        for value in _checked_batch(values)
    ]


def _checked_batch(batch: Iterable[T]) -> Iterable[T]:
    """Reject what would be taken apart into its characters or its keys."""
    if isinstance(batch, (str, bytes, Mapping)):
        raise TypeError(f"a batch must be a list, not {type(batch).__name__}")
    return batch


def unsigned(number: int, what: str, bits: int) -> int:
    """Return `number` if it fits into `bits`. `what` names it in errors."""
    if not 0 <= number < 1 << bits:
        raise ValueError(f"{what} is out of range: {number}")
    return number


def _seconds(seconds: float | None, what: str) -> int:
    """Round a time or a period up. Only None becomes C's 0."""
    if seconds is None:
        return 0
    if not 0 < seconds <= 2**32 - 1:
        raise ValueError(f"{what} is out of range: {seconds}; use seconds")
    return math.ceil(seconds)


@functools.lru_cache(maxsize=256)
def _collection_name(name: str) -> CData:
    return to_c_string(name, "a collection's name")


def _item_array(rows: list[Row]) -> CData:
    """Build an array that points into `rows`. libkho makes the only copy."""
    members = [
        (_pointer(key), len(key), _pointer(value), len(value)) + options
        for key, value, options in rows
    ]
    return ffi.new(native.ITEMS, members)


def _batch_array(rows: list[Row]) -> tuple[CData, bytes]:
    """Work like _item_array(), but faster for many small records.

    The array may also point into the bytes that are returned with it.
    """
    if len(rows) < _JOINED_ROWS_MIN:
        return _item_array(rows), b""
    keys, values, options = zip(*rows)
    pieces = keys + values
    lengths = array("Q", [*map(len, pieces)])
    if any(options) or sum(lengths) > _JOINED_BYTES_MAX * len(rows):
        return _item_array(rows), b""

    joined = b"".join(pieces)
    first = int(ffi.cast("uintptr_t", _pointer(joined)))
    addresses = array("Q", [*itertools.accumulate(lengths, initial=first)])

    # Each assignment sets one member of all items.
    count, step = len(rows), _ITEM_WORDS
    words = array("Q", [0]) * (count * step)
    words[0::step], words[1::step] = addresses[:count], lengths[:count]
    words[2::step], words[3::step] = addresses[count:-1], lengths[count:]
    return _pointer(native.ITEMS, words), joined


def _value(result: CData) -> bytes:
    """Copy the value of a struct kho_result. An empty one may be NULL."""
    length = result.value_len
    value: bytes = ffi.unpack(result.value, length) if length else b""
    return value


def _record(
    result: CData, with_value: bool = False, key: bytes = b""
) -> Record:
    """Copy a struct kho_result whose status is 0. `key` saves a copy."""
    counter, writer, key_length, length, digest, expires = _unpack_result(
        _buffer(result, _RESULT_SIZE)
    )
    return Record(
        key or ffi.unpack(result.key, key_length),
        _value(result) if with_value else None,
        length,
        tuple.__new__(Version, (counter, writer)),  # faster than Version()
        digest,
        expires or None,
    )


def _records(
    completion: CData, with_values: bool, *, changes: bool = False
) -> list[Record | Error | None]:
    """Copy all results of a completion. A result that has failed is None.

    This does without _record(), because each call and each access through cffi
    would cost about as much as libkho needs for the record.
    """
    if not completion.count:
        return []
    layout, memory, new_tuple = native.WHOLE_RESULT, _memory, tuple.__new__
    raw = _buffer(completion.records, completion.count * layout.size)
    return [
        None if status else Record(
            memory[key:key + key_length],
            None if deleted or not with_values else memory[value:value + size],
            size,
            new_tuple(Version, (counter, writer)),
            digest,
            expires or None,
            changes and deleted != 0,
        )
        for (
            status, counter, writer, key, key_length, value, size, digest,
            expires, deleted,
        ) in layout.iter_unpack(raw)
    ]


def _failures(
    completion: CData, results: list[Record | Error | None]
) -> list[tuple[int, CData]]:
    """Return the index and the struct kho_result of each None of _records()."""
    if completion.status == 0:
        return []
    first = completion.records
    return [(i, first + i) for i, each in enumerate(results) if each is None]


def _error(source: CData) -> Error:
    """Copy the failure of a struct kho_result or kho_completion."""
    kind = DeniedError if source.status == native.EDENIED else Error
    return kind(source.status, from_c_string(source.detail))


def _read_failure(result: CData) -> Error | None:
    """Copy the failure of a read. An absent key is None."""
    return None if result.status == native.ENOTFOUND else _error(result)


def _write_failure(
    result: CData, operation: int, collection: str, value: bytes
) -> Error:
    """Copy the failure of a write, which may be in doubt."""
    if result.outcome != native.IN_DOUBT:
        if result.status == native.ECHANGED:
            version = result.version
            return ChangedError(Version(version.counter, version.writer))
        return _error(result)
    return InDoubtError(
        _OPERATION_NAMES[operation],
        collection,
        ffi.unpack(result.key, result.key_len),
        value,
        ffi.unpack(result.token, native.TOKEN_SIZE),
        code=result.status,
        detail=from_c_string(result.detail),
    )


class Call(Generic[T]):
    """One request, and its result once `done` is set."""

    done = False
    tag: int
    _collection = ""
    _result: T | Error
    _deadline_ms = 0
    _expires: float | None = None  # set once the request waits in line

    def submit(self, queue: CData | None, flags: int = 0) -> bool:
        """Submit the request, and return whether a completion will follow.

        `queue` is None if the client is closed.
        """
        if self.done:
            return False
        if queue is None:
            self.fail(Error(native.ECLOSED))
            return False

        # The time that the request has waited in line counts towards its
        # deadline.
        if self._expires is not None:
            self._set_deadline(self._expires - time.monotonic())
            if self.done:
                library().kho_queue_cancel(queue, self.tag)
                return False

        status = self._send(queue, flags)
        # After EEXIST, an interrupted attempt has submitted the request.
        if status < 0 and status != -errno.EEXIST:
            self.fail(Error(status))
            return False
        if status == native.QUEUE_WAITING and self._deadline_ms:
            self._expires = time.monotonic() + self._deadline_ms / 1000
        return True

    def complete(self, completion: CData) -> None:
        """Copy the result from a completion, which the caller releases."""
        status = completion.status
        if status >= 0:
            self._result = self._decode(completion)
            self.done = True
        elif status != native.EBUSY:
            self.fail(_error(completion))

    def fail(self, error: Error) -> None:
        """End a call that has failed as a whole."""
        self._result = error
        self.done = True

    def abandon(self) -> None:
        """End a call for which no completion is outstanding."""
        if not self.done:
            self.fail(Error(native.ECANCELED))

    def interrupt(self, interruption: BaseException) -> None:
        """Attach the outcome of a write to `interruption`, if it is known."""

    def result(self) -> T:
        """Return the value of a call that is done, or raise its error."""
        if isinstance(self._result, Error):
            if self._result.code == native.ENOCOLLECTION:
                self._result.detail = f"collection {self._collection!r}"
            raise self._result
        return self._result

    def _send(self, queue: CData, flags: int) -> int:
        """Return the result of kho_queue_submit()."""
        raise NotImplementedError

    def _decode(self, completion: CData) -> T | Error:
        raise NotImplementedError

    def _set_deadline(self, timeout: float) -> None:
        if timeout <= 0:
            self.fail(Error(native.EDEADLINE))
        else:
            milliseconds = min(timeout * 1000, native.DEADLINE_MAX_MS)
            self._deadline_ms = math.ceil(milliseconds)


class _GeneralCall(Call[T]):
    """A call that has a struct kho_request of its own."""

    def __init__(self, operation: int, timeout: float | None) -> None:
        self.tag = next(_tags)
        self.request = ffi.new(native.REQUEST, (self.tag, operation))
        self.request.actor = self._actor = _actor.get()
        if timeout is not None:
            self._set_deadline(timeout)

    def _send(self, queue: CData, flags: int) -> int:
        self.request.flags |= flags
        self.request.deadline_ms = self._deadline_ms
        status: int = library().kho_queue_submit(queue, self.request)
        return status

    def _set_collection(self, name: str) -> None:
        # A C pointer does not keep its target alive, so the call must.
        self.request.collection = self._name = _collection_name(name)
        self._collection = name

    def _set_rows(self, rows: list[Row]) -> None:
        self._rows = rows
        self._array, self._joined = _batch_array(rows)
        self.request.items = self._array
        self.request.count = len(rows)


class Command(_GeneralCall[None]):
    """A call that only succeeds or fails."""

    def _decode(self, completion: CData) -> None:
        return None


class CreateCollection(Command):
    def __init__(
        self,
        name: str,
        *,
        separator: Data | None,
        replicas: int | None,
        expiry: bool,
        retention: float | None,
        locked_for: float | None,
        keep_deletes: float | None,
        quota_bytes: int | None,
        audit: bool,
        compression: Compression,
        objects: bool,
        exist_ok: bool,
        timeout: float | None,
    ) -> None:
        self._exist_ok = exist_ok
        super().__init__(native.OP_COLLECTION_CREATE, timeout)
        self._set_collection(name)

        self.request.replicas = unsigned(replicas or 0, "replicas", 32)
        self.request.flags = native.REQUEST_OBJECTS if objects else 0
        self.request.expiry = bool(expiry)
        self.request.retention_s = _seconds(retention, "retention")
        self.request.locked_for_s = _seconds(locked_for, "locked_for")
        self.request.keep_deletes_s = _seconds(keep_deletes, "keep_deletes")
        self.request.quota_bytes = unsigned(
            quota_bytes or 0, "quota_bytes", 64
        )
        # Only False turns auditing off, so that None selects the default.
        self.request.unaudited = audit is False

        if compression not in _COMPRESSION_CODES:
            raise ValueError(
                f"invalid compression {compression!r}: use lz4 or zstd"
            )
        self.request.compression = _COMPRESSION_CODES[compression]
        if separator is not None:
            self._separator = to_sized_bytes(separator, "a separator", 1)
            self.request.separator = ffi.from_buffer(self._separator)

    def fail(self, error: Error) -> None:
        if self._exist_ok and error.code == native.ECOLLECTIONEXISTS:
            self._result, self.done = None, True
        else:
            super().fail(error)


def _ledgers(completion: CData, dataset: int) -> tuple[str, ...]:
    """Name a data set's ledgers. A copy, whose id is even, gets its family's."""
    shift = 0 if dataset % 2 else 32
    return tuple(
        from_c_string(info.name)
        for info in completion.collections[0:completion.count]
        if info.kind == native.COLLECTION_LEDGER
        and info.dataset >> shift == dataset >> shift
    )


class ListCollections(_GeneralCall[list[Collection]]):
    def _decode(self, completion: CData) -> list[Collection]:
        compressions = {code: name for name, code in _COMPRESSION_CODES.items()}
        return [
            Collection(
                from_c_string(info.name),
                bytes([info.separator]) if info.separator >= 0 else None,
                info.replicas,
                bool(info.expiry),
                info.retention_s or None,
                info.keep_deletes_s or None,
                info.quota_bytes or None,
                not info.unaudited,
                compressions.get(info.compression),
                bool(info.objects),
                _ledgers(completion, info.dataset),
                info.locked_for_s or None,
            )

            # The map also has ledgers, legal holds, and collections that are
            # not in use, such as those in the trash.
            for info in completion.collections[0:completion.count]
            if info.kind == native.COLLECTION_ORDINARY
            and info.state in (native.COLLECTION_LIVE, native.COLLECTION_MIRRORED)
        ]


class ReadCounters(_GeneralCall[dict[str, int]]):
    def _decode(self, completion: CData) -> dict[str, int]:
        return {
            from_c_string(counter.name): counter.value
            for counter in completion.counters[0:completion.count]
        }


class _ReceiptCall(_GeneralCall[Receipt]):
    def _decode(self, completion: CData) -> Receipt:
        data = ffi.unpack(completion.receipt, completion.count)
        return Receipt(data, bool(completion.done))


class Erase(_ReceiptCall):
    def __init__(
        self,
        operation: int,
        collection: str,
        keys: Iterable[Data],
        part: int,
        parts: int,
        accept_absent: bool,
        timeout: float | None,
    ) -> None:
        super().__init__(operation, timeout)
        if accept_absent:
            self.request.flags |= native.REQUEST_ACCEPT_ABSENT
        self._set_collection(collection)
        self._set_rows([_row(key, b"") for key in _checked_batch(keys)])
        self.request.part = unsigned(part, "part", 16)
        self.request.parts = unsigned(parts, "parts", 16)


class AdvanceReceipt(_ReceiptCall):
    def __init__(self, receipt: bytes, timeout: float | None) -> None:
        super().__init__(native.OP_RECEIPT_ADVANCE, timeout)
        self._set_rows([(b"", to_bytes(receipt, "a receipt's data"), ())])


class _SingleCall(Call[T]):
    """A call on one record.

    Building a request costs more than the rest of such a call. libkho copies a
    request, so the call only borrows one while it submits.
    """

    def __init__(
        self,
        operation: int,
        collection: str,
        key: Data,
        value: Data,
        timeout: float | None,
    ) -> None:
        self.tag = next(_tags)
        self.done = False
        self._operation = operation
        self._collection = collection
        self._name = _collection_name(collection)
        self._actor = _actor.get()
        self._key = key if type(key) is bytes else to_bytes(key, "a key")
        self._value = (
            value if type(value) is bytes else to_bytes(value, "a value")
        )
        if timeout is not None:
            self._set_deadline(timeout)

    def _send(self, queue: CData, flags: int) -> int:
        # The structs are reused, because libkho copies the request and cffi
        # allocates slowly.
        try:
            request, item = spare = _spare_requests.pop()
        except IndexError:
            request, item = ffi.new(native.REQUEST), ffi.new(native.ITEM)
            request.items, request.count = item, 1
            spare = request, item

        request.tag = self.tag
        request.operation = self._operation
        request.flags = flags
        request.deadline_ms = self._deadline_ms
        request.collection = self._name
        request.actor = self._actor
        item.key = _pointer(self._key)
        item.key_len = len(self._key)
        item.value = _pointer(self._value)
        item.value_len = len(self._value)

        status: int = library().kho_queue_submit(queue, request)
        _spare_requests.append(spare)
        return status


class ReadValue(_SingleCall[bytes | None]):
    def _decode(self, completion: CData) -> bytes | Error | None:
        result = completion.records
        return _read_failure(result) if result.status else _value(result)


class Read(_SingleCall[Record | None]):
    def _decode(self, completion: CData) -> Record | Error | None:
        result = completion.records
        if result.status:
            return _read_failure(result)
        return _record(result, self._operation == native.OP_GET, self._key)


class Write(_SingleCall[Record]):
    def interrupt(self, interruption: BaseException) -> None:
        if self.done:
            attach_results(interruption, [self._result])

    def _decode(self, completion: CData) -> Record | Error:
        result = completion.records
        if result.status:
            return _write_failure(
                result, self._operation, self._collection, self._value
            )
        return _record(result, False, self._key)


class WriteItem(Write):
    """A write with options. The borrowed requests never have any."""

    def __init__(
        self,
        operation: int,
        collection: str,
        item: Item,
        timeout: float | None,
        flags: int = 0,
    ) -> None:
        self._flags = flags
        key, value, self._options = _item_row(item, operation != native.OP_DEL)
        super().__init__(operation, collection, key, value, timeout)

    def _send(self, queue: CData, flags: int) -> int:
        items = _item_array([(self._key, self._value, self._options)])
        request = ffi.new(
            native.REQUEST,
            (self.tag, self._operation, flags | self._flags, self._deadline_ms),
        )
        request.collection, request.items, request.count = self._name, items, 1
        request.actor = self._actor
        status: int = library().kho_queue_submit(queue, request)
        return status


class _BatchCall(_GeneralCall[T]):
    """A call on any number of records that the caller names."""

    def __init__(
        self,
        operation: int,
        collection: str,
        rows: list[Row],
        timeout: float | None,
    ) -> None:
        super().__init__(operation, timeout)
        self._operation = operation
        self._set_collection(collection)
        self._set_rows(rows)
        if not rows:
            # An empty batch succeeds, although libkho would reject it.
            self._result, self.done = cast(T, []), True


class ReadBatch(_BatchCall[list[Record | None]]):
    def _decode(self, completion: CData) -> list[Record | None] | Error:
        with_values = self._operation == native.OP_GET
        results = _records(completion, with_values)
        failed = False
        for index, result in _failures(completion, results):
            results[index] = _read_failure(result)
            failed |= results[index] is not None
        if failed:
            return BatchError(results)
        return cast(list[Record | None], results)


class WriteBatch(_BatchCall[list[Record]]):
    def interrupt(self, interruption: BaseException) -> None:
        if not self.done:
            return
        result = self._result
        results: object
        if isinstance(result, BatchError):
            results = result.results
        elif isinstance(result, list):
            results = result
        else:
            results = [result] * len(self._rows)
        attach_results(interruption, cast(list[Record | Error], results))

    def _decode(self, completion: CData) -> list[Record] | Error:
        results = _records(completion, False)
        for index, result in _failures(completion, results):
            results[index] = _write_failure(
                result, self._operation, self._collection, self._rows[index][1]
            )
        if completion.status > 0:
            return BatchError(results)
        return cast(list[Record], results)


class Resolve(WriteItem):
    """A write with a token. If it cannot start, the write stays in doubt."""

    def __init__(self, write: InDoubtError, timeout: float) -> None:
        if not isinstance(write, InDoubtError):
            raise TypeError(
                f"resolve() needs an InDoubtError, not {type(write).__name__}"
            )
        self._write = write
        token = to_sized_bytes(write.token, "a token", native.TOKEN_SIZE)
        operation = OPERATION_CODES[write.operation]
        item = Item(write.key, write.value)
        flags = native.REQUEST_RESOLVE
        super().__init__(operation, write.collection, item, timeout, flags)
        self._options = (_pointer(token),)

    def fail(self, error: Error) -> None:
        super().fail(self._keep_in_doubt(error))

    def _keep_in_doubt(self, error: Error) -> Error:
        if error.code == native.ETOKEN:
            return error
        return InDoubtError(
            self._write.operation,
            self._collection,
            self._key,
            self._value,
            self._write.token,
            code=native.EINDOUBT if error.retryable else error.code,
            detail=error.detail or self._write.detail,
        )


class Page(NamedTuple):
    records: list[Record] | BatchError
    next_cursor: bytes
    last: bool

    def intact_records(self) -> list[Record]:
        """Return the records, or none if they are raised as an error."""
        return [] if isinstance(self.records, BatchError) else self.records


class Range(NamedTuple):
    """A struct kho_range. An empty bound does not apply."""

    start: bytes = b""
    end: bytes = b""
    after: bytes = b""
    reverse: bool = False


class ReadPage(_GeneralCall[Page]):
    """One page of a listing if `scan` is 0, and otherwise one of that scan."""

    page: Page | None = None  # also set if the call was interrupted

    def __init__(
        self,
        collection: str,
        count: int,
        values: bool,
        group: bytes | None,
        order: Range | None,
        cursor: bytes | None,
        scan: int,
        timeout: float | None,
    ) -> None:
        super().__init__(native.OP_SCAN if scan else native.OP_LIST, timeout)
        self._set_collection(collection)
        self._values = values
        self.request.scan = scan
        if cursor is not None:
            self.request.cursor = cursor

        # The items' keys are the group and, in key order, its three bounds.
        if group is not None:
            self.request.operation = native.OP_LIST_GROUP
            keys = [group, *order[:3]] if order else [group]
            self._set_rows([_row(key, b"") for key in keys])

        # This replaces the number of items that _set_rows() has stored.
        what = "memory_max" if scan else "page_size"
        self.request.count = unsigned(count, what, 8 * ffi.sizeof("size_t"))
        if values and not scan:
            self.request.flags = native.REQUEST_WITH_VALUES
        if order:
            self.request.flags |= native.REQUEST_ORDERED
            self.request.flags |= native.REQUEST_REVERSE if order.reverse else 0

    def _decode(self, completion: CData) -> Page:
        results = _records(completion, self._values)
        for index, result in _failures(completion, results):
            results[index] = _error(result)
        self.page = Page(
            BatchError(results)
            if completion.status > 0
            else cast(list[Record], results),
            ffi.unpack(completion.next, native.CURSOR_SIZE),
            bool(completion.done),
        )
        return self.page


class ReadChanges(_GeneralCall[Page]):
    """One page of the feed with the number `scan`."""

    page: Page | None = None  # also set if the call was interrupted

    def __init__(
        self,
        collection: str,
        cursor: bytes,
        scan: int,
        flags: int,
        timeout: float | None,
    ) -> None:
        super().__init__(native.OP_FEED, timeout)
        self._set_collection(collection)
        self.request.flags = flags
        self.request.scan = scan
        self.request.feed_cursor = self._cursor = _pointer(cursor)

    def _decode(self, completion: CData) -> Page:
        self.page = Page(
            cast(list[Record], _records(completion, True, changes=True)),
            ffi.unpack(completion.feed_cursor, native.FEED_CURSOR_SIZE),
            bool(completion.done),
        )
        return self.page
