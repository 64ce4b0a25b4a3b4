"""The values that calls take and return."""

from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

# A key or a value. A string is stored as UTF-8.
Data: TypeAlias = bytes | bytearray | memoryview | str


class Version(NamedTuple):
    """The version of a record. A later write of a key has a greater one."""

    counter: int
    writer: int


@dataclass(slots=True)
class Record:
    """A record that was read or written.

    Attributes:
        key: The key. For an append, this is the key that was generated.
        value: The value if the call read it, and otherwise None.
        length: The length of the value in bytes, even if it was not read.
        version: The version that was read or written.
        hash: The XXH3-128 of the value, as 16 bytes. A delete does not set it.
    """

    key: bytes
    value: bytes | None
    length: int
    version: Version
    hash: bytes


@dataclass(slots=True)
class Collection:
    """A collection's name and settings, as given to create_collection()."""

    name: str
    separator: bytes | None
    replicas: int


def to_bytes(data: Data, what: str) -> bytes:
    """Return an immutable form of `data`. `what` names it in errors."""
    if type(data) is bytes:
        return data
    if isinstance(data, str):
        return data.encode()
    try:
        return memoryview(data).tobytes()
    except TypeError:
        raise TypeError(
            f"{what} must be str or bytes-like, not {type(data).__name__}"
        ) from None


def to_sized_bytes(data: Data, what: str, size: int) -> bytes:
    """Work like to_bytes(), but require exactly `size` bytes."""
    result = to_bytes(data, what)
    if len(result) != size:
        raise ValueError(f"{what} must have length {size}, not {len(result)}")
    return result
