"""The file objects that stream objects, on the handles of kho/object.h.

A call waits inside libkho without the GIL, so a signal handler runs only after
the current request to the nodes. For asyncio, the calls run in its threads.
"""

import asyncio
import io
import math
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Any, Self, TypeVar

from . import _native as native
from ._calls import _actor, _seconds, unsigned
from ._errors import ChangedError, DeniedError, Error
from ._native import CData, ffi, from_c_string, library, to_c_string
from ._types import OMITTED, ObjectInfo, Omitted, Version

T = TypeVar("T")

_PIECE = 1 << 20  # the most bytes per call of libkho


def _error(status: int, detail: str = "") -> Error:
    if status == native.ECHANGED:
        return ChangedError(Version(0, 0))
    return (DeniedError if status == native.EDENIED else Error)(status, detail)


class Handle:
    """A struct kho_object, which keeps its queue alive. It is thread-safe."""

    def __init__(
        self,
        queue: CData | None,
        collection: str,
        name: str | Omitted,
        timeout: float | None,
        if_etag: str | Omitted = OMITTED,
        if_absent: bool = False,
        metadata: Mapping[str, str] | None = None,
        expires: float | None = None,
    ) -> None:
        if queue is None:
            raise Error(native.ECLOSED)
        if timeout is not None and timeout <= 0:
            raise Error(native.EDEADLINE)
        pairs = (metadata or {}).items()
        texts = [to_c_string(t, "metadata") for pair in pairs for t in pair]
        milliseconds = min((timeout or 0) * 1000, native.DEADLINE_MAX_MS)
        members = {
            "collection": to_c_string(collection, "a collection's name"),
            "actor": _actor.get(),
            "metadata": ffi.new("char *[]", [*texts, ffi.NULL]),
            "if_absent": bool(if_absent),
            "expires_s": _seconds(expires, "expires"),
            "deadline_ms": math.ceil(milliseconds),
        }
        for member, text in ("name", name), ("if_etag", if_etag):
            if text is not OMITTED:
                members[member] = to_c_string(text, member)
        request = ffi.new("struct kho_object_request *", members)
        opened, lib = ffi.new("struct kho_object **"), library()
        if status := lib.kho_object_open(queue, request, opened):
            raise Error(status)
        self._pointer, self._subject = opened[0], f"collection {collection!r}"
        self.calling, self._closing = threading.RLock(), threading.RLock()
        self._free = weakref.finalize(
            self, lambda _queue: lib.kho_object_close(opened[0]), queue
        )
        self._free.atexit = False  # A daemon thread may be in a call.

    def call(self, function: Callable[..., int], *arguments: object) -> int:
        with self.calling:
            if not self._free.alive:
                raise ValueError("the object is closed")
            if (status := function(self._pointer, *arguments)) < 0:
                detail = library().kho_object_detail(self._pointer)
                raise _error(status, from_c_string(detail) or self._subject)
            return status

    def describe(self, function: Callable[..., int]) -> ObjectInfo | None:
        """Call a function that gives properties, or ends a listing."""
        result = ffi.new("struct kho_object_info **")
        with self.calling:
            self.call(function, result)
            if not (info := result[0]):
                return None
            texts: list[str] = []
            while text := info.metadata[len(texts)]:
                texts.append(from_c_string(text))
            return ObjectInfo(
                from_c_string(info.name),
                info.size,
                from_c_string(info.etag),
                info.time_ms / 1000,
                info.expires_s or None,
                dict(zip(texts[::2], texts[1::2])),
            )

    def cancel(self) -> None:
        with self._closing:
            if self._free.alive:
                library().kho_object_cancel(self._pointer)

    def close(self) -> None:
        with self.calling, self._closing:
            self._free()


class ObjectWriter(io.BufferedIOBase):
    """A binary file that becomes an object when it is committed.

    A `with` statement commits it if the block ends without an exception, and
    otherwise aborts it. Without one, call commit(). Nothing else exposes any
    data, not even a wrapper that closes this file.

    Attributes:
        info: The properties of the object once it is committed, or None.
    """

    def __init__(self, handle: Handle) -> None:
        self.info: ObjectInfo | None = None
        self._handle = handle
        self._size = 0
        self._entered = self._ended = False

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._size

    def write(self, data: Any) -> int:
        """Append bytes. After any exception, the commit fails too."""
        # No other thread may write or commit between the pieces.
        with self._handle.calling:
            return self._write_pieces(data)

    def _write_pieces(self, data: Any) -> int:
        try:
            if self.closed:
                raise ValueError("the object is closed")
            with ffi.from_buffer(memoryview(data)) as start:
                write, size = library().kho_object_write, len(start)
                for at in range(0, size, _PIECE):
                    length = min(size - at, _PIECE)
                    self._handle.call(write, start + at, length)
            self._size += size
        except BaseException:
            self._handle.cancel()
            raise
        return size

    def commit(self) -> ObjectInfo:
        """Create or replace the object atomically, and close this file.

        Raises:
            ChangedError: The condition is false. It has no version.
            Error: After EINDOUBT, the object may have been stored. There is
                no token, so examine the object or write it again.
        """
        try:
            self.info = self._handle.describe(library().kho_object_commit)
        finally:
            self.abort()
        assert self.info is not None
        return self.info

    def abort(self) -> None:
        """Close this file, and discard its data unless it was committed."""
        self._ended = True
        self._handle.close()
        super().close()

    def close(self) -> None:
        """Close this file. If no commit can follow, raise ECANCELED."""
        super().close()
        if not (self._entered or self._ended):
            self.abort()
            raise Error(native.ECANCELED, "call commit() to store the object")

    def __enter__(self) -> Self:
        self._entered = True
        return self

    def __exit__(self, exception_type: object, *exc_info: object) -> None:
        if exception_type is None and not self._ended:
            self.commit()
        self.abort()

    def __del__(self) -> None:
        self.abort()


class _RawReader(io.RawIOBase):
    def __init__(self, handle: Handle, position: int, end: int) -> None:
        self._handle, self._position, self._end = handle, position, end

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        origin = (0, self._position, self._end)[whence]
        self._position = unsigned(origin + offset, "a position", 63)
        return self._position

    def readinto(self, buffer: Any) -> int:
        read, at = library().kho_object_read, self._position
        with ffi.from_buffer(buffer, require_writable=True) as to:
            count = self._handle.call(read, at, self._end, to, len(to))
        self._position += count
        return count

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self.read(_PIECE) or b"", b""))

    def close(self) -> None:
        self._handle.close()
        super().close()


class ObjectReader(io.BufferedReader):
    """A seekable binary file with one version of an object.

    Positions count from the start of the object. That version stays readable
    for an hour after it has been replaced or deleted. If a read fails, it may
    have consumed bytes, so seek before you repeat it.

    Attributes:
        info: The properties of that version.
    """

    def __init__(self, handle: Handle, start: int, length: int | None) -> None:
        handle.call(library().kho_object_read, 0, 0, ffi.NULL, 0)
        info = handle.describe(library().kho_object_stat)
        assert info is not None
        length = info.size if length is None else length
        end = unsigned(start, "offset", 63) + unsigned(length, "length", 63)
        super().__init__(_RawReader(handle, start, min(end, info.size)))
        self.info, self._handle = info, handle


class AsyncObject:
    """An ObjectReader or an ObjectWriter for `async with`.

    Its methods are those of that class. Cancelling one cancels the transfer,
    but a commit that has begun may still take effect.
    """

    def __init__(self, file: ObjectReader | ObjectWriter) -> None:
        self._file = file

    @property
    def info(self) -> ObjectInfo | None:
        return self._file.info

    async def read(self, size: int = -1) -> bytes:
        return await self._run(self._file.read, size)

    async def write(self, data: bytes | bytearray | memoryview) -> int:
        return await self._run(self._file.write, data)

    async def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return await self._run(self._file.seek, offset, whence)

    async def commit(self) -> ObjectInfo:
        return await self._run(self._file.commit)

    async def abort(self) -> None:
        await self._run(self._file.abort)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self._run(self._file.__exit__, *exc_info)

    async def _run(self, method: Callable[..., T], *arguments: object) -> T:
        try:
            return await asyncio.to_thread(method, *arguments)
        except asyncio.CancelledError:
            self._file._handle.cancel()
            raise


async def async_listing(
    listing: Iterator[ObjectInfo],
) -> AsyncIterator[ObjectInfo]:
    while info := await asyncio.to_thread(next, listing, None):
        yield info
