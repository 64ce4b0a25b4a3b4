"""The values that calls take and return."""

import enum
import re
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from typing import Literal, NamedTuple, TypeAlias, cast

# A key or a value. A string is stored as UTF-8.
Data: TypeAlias = bytes | bytearray | memoryview | str

Compression: TypeAlias = Literal["lz4", "zstd"]


class Deletion(enum.Enum):
    """The type of DELETE, with which update()'s function deletes a record."""

    DELETE = enum.auto()


class Omitted(enum.Enum):
    """The default of an argument that restricts a call.

    Such an argument rejects None, which often comes from a failed lookup.
    """

    OMITTED = enum.auto()


DELETE = Deletion.DELETE
OMITTED = Omitted.OMITTED


class Version(NamedTuple):
    """The version of a record. A later write of a key has a greater one."""

    counter: int
    writer: int

    def __str__(self) -> str:
        """Return the form that 'kho stat' prints."""
        return f"{self.counter}-{self.writer:08x}"

    @classmethod
    def parse(cls, text: str) -> "Version":
        """Reverse str(). Raises ValueError for any other text."""
        match = re.fullmatch(r"([0-9]{1,19})-([0-9a-fA-F]{8})", text)
        if not match or int(match[1]) >= 2**63:
            raise ValueError(
                f"invalid version {text!r}: use the form of 'kho stat'"
            )
        return cls(int(match[1]), int(match[2], 16))


@dataclass(slots=True)
class Record:
    """A record that was read or written.

    Attributes:
        key: The key. For an append, this is the key that was generated.
        value: The value if the call read it, and otherwise None.
        length: The length of the value in bytes, even if it was not read.
        version: The version that was read or written.
        hash: The XXH3-128 of the value, as 16 bytes. A delete does not set it.
        expires: When a record that was read expires, in seconds since 1970.
            None is never.
        deleted: Whether a feed reports a deletion, or update() has made one.
    """

    key: bytes
    value: bytes | None
    length: int
    version: Version
    hash: bytes
    expires: int | None = None
    deleted: bool = False


@dataclass(slots=True)
class Item:
    """An entry of put_batch() or delete_batch() with the options of put()."""

    key: Data
    value: Data | None = None  # Only a delete may leave it out.
    _: KW_ONLY
    if_version: Version | Omitted = OMITTED
    if_absent: bool = False
    expires: float | None = None


@dataclass(slots=True)
class Receipt:
    """The proof of an erasure.

    Attributes:
        data: The bytes to store, which contain the erased keys. In a file
            NAME.receipt, 'kho receipt verify' accepts them.
        complete: Whether no file of any node holds an erased value any more.
    """

    data: bytes = field(repr=False)
    complete: bool


@dataclass(slots=True)
class FeedPage:
    """One page of a feed.

    Attributes:
        records: The current state of keys that have changed. Each has either
            a value or `deleted`. The list may be empty.
        cursor: The 48 bytes with which any client's feed() resumes after this
            page. Store them once the records have been processed.
        caught_up: Whether this page ends a round. A round delivers everything
            that was acknowledged before it began.
    """

    records: list[Record]
    cursor: bytes
    caught_up: bool


@dataclass(slots=True)
class Collection:
    """A collection's name and settings, as given to create_collection()."""

    name: str
    separator: bytes | None
    replicas: int
    expiry: bool
    retention: int | None
    keep_deletes: int | None
    quota_bytes: int | None
    audit: bool
    compression: Compression | None  # None for a method of a later libkho
    objects: bool = False
    ledgers: tuple[str, ...] = ()  # the collections that record its erasures
    locked_for: int | None = None


@dataclass(slots=True)
class ObjectInfo:
    """The properties of an object. Times are in seconds since 1970."""

    name: str
    size: int
    etag: str  # as in S3, without quotes
    modified: float  # by the writer's clock
    expires: int | None
    metadata: dict[str, str]


def to_bytes(data: object, what: str) -> bytes:
    """Return an immutable form of `data`. `what` names it in errors."""
    if type(data) is bytes:
        return data
    if isinstance(data, str):
        return data.encode()
    with suppress(TypeError):
        view = memoryview(cast(bytes, data))
        if view.ndim > 0:  # A number of numpy or ctypes has a buffer too.
            return view.tobytes()
    raise TypeError(
        f"{what} must be str or bytes-like, not {type(data).__name__}"
    )


def to_sized_bytes(data: Data, what: str, size: int) -> bytes:
    """Work like to_bytes(), but require exactly `size` bytes."""
    result = to_bytes(data, what)
    if len(result) != size:
        raise ValueError(f"{what} must have length {size}, not {len(result)}")
    return result
