"""The file objects that stream objects, on the handles of kho/object.h.

A call waits inside libkho without the GIL, so a signal handler runs only after
the current request to the nodes.
"""

import errno
import io
import logging
import math
import os
import sys
import threading
import weakref
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Self

from . import _native as native
from ._calls import _actor, _seconds, unsigned
from ._errors import ChangedError, DeniedError, Error
from ._native import CData, ffi, from_c_string, library, to_c_string
from ._types import OMITTED, ObjectInfo, Omitted, Version
from ._wrappers import Buffers, Compressors

_PIECE = 1 << 20  # the most bytes per call of libkho
_INLINE_MAX = 16 << 10  # Opening an object of this size usually fetches it.


def _error(status: int, detail: str = "") -> Error:
    if status == native.ECHANGED:
        return ChangedError(Version(0, 0))
    return (DeniedError if status == native.EDENIED else Error)(status, detail)


def _check_open(file: io.IOBase) -> None:
    if file.closed:
        raise ValueError("the object is closed")


def _close_handle(pointer: CData, _queue: CData) -> None:
    # ObjectWriter has its own warning, which also works without a client.
    # Cancelling keeps libkho from repeating it.
    library().kho_object_cancel(pointer)
    library().kho_object_close(pointer)


class _DiscardWarning:
    """Reports lost data once. It omits the name, which may be personal."""

    def __init__(self, subject: str) -> None:
        self.has_data = self.dismissed = False
        self._subject, self._pid = subject, os.getpid()

    def log(self) -> None:
        # After a fork, the parent may still commit.
        if self.has_data and not self.dismissed and self._pid == os.getpid():
            self.dismissed = True
            logging.getLogger("kho").warning(
                f"an object for {self._subject} was written but not "
                "committed; call commit() to store it, or abort() to discard it",
                extra={"kho_event": "object_discarded", "kho_node": ""},
            )


class _SeekError(OSError, ValueError):
    """A file raises OSError, and kho's invalid arguments raise ValueError."""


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

        # `calling` allows one call at a time. cancel() must work during a
        # call, so it takes only `_closing`.
        self._pointer, self.subject = opened[0], f"collection {collection!r}"
        self.calling, self._closing = threading.RLock(), threading.RLock()
        self.timeout = timeout
        self.on_progress: Callable[[], None] = lambda: None
        self._cancellable = True
        self._free = weakref.finalize(self, _close_handle, opened[0], queue)
        self._free.atexit = False  # A daemon thread may be in a call.

    def call(self, function: Callable[..., int], *arguments: object) -> int:
        with self.calling:
            if not self._free.alive:
                raise ValueError("the object is closed")
            if (status := function(self._pointer, *arguments)) < 0:
                detail = library().kho_object_detail(self._pointer)
                raise _error(status, from_c_string(detail) or self.subject)
            self.on_progress()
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

    def stat(self) -> ObjectInfo | None:
        try:
            return self.describe(library().kho_object_stat)
        except Error as error:
            if error.code != native.ENOTFOUND:
                raise
            return None

    def delete(self) -> None:
        self.call(library().kho_object_delete)

    def list_next(self) -> ObjectInfo | None:
        return self.describe(library().kho_object_list)

    def cancel(self) -> None:
        with self._closing:
            if self._cancellable and self._free.alive:
                library().kho_object_cancel(self._pointer)

    def close(self) -> None:
        with self.calling:
            with self._closing:  # cancel() must not wait for the nodes.
                self._cancellable = False
            self._free()


class ObjectWriter(io.BufferedIOBase):
    """A binary file that becomes an object when it is committed.

    A `with` statement commits it if the block ends without an exception, and
    otherwise aborts it. Without one, call commit(). Nothing else exposes any
    data, not even a wrapper that closes this file. If a file with data is
    neither committed nor aborted, the logger "kho" gets a warning.

    Attributes:
        info: The properties of the object once it is committed, or None.
    """

    mode = "wb"

    def __init__(self, handle: Handle) -> None:
        self.info: ObjectInfo | None = None
        self._handle = handle
        self._size = 0
        self._entered = self._ended = False
        self._wrote_late = False
        self._buffers, self._compressors = Buffers(), Compressors()
        self._warning = _DiscardWarning(handle.subject)
        weakref.finalize(self, self._warning.log)  # This also runs at exit.

    # A compressor may examine its file long before it writes. isinstance() asks
    # for the class, and tarfile for the truth value.
    @property  # type: ignore[misc]
    def __class__(self) -> type[Self]:
        self._compressors.note(sys._getframe().f_back)
        return type(self)

    def __bool__(self) -> bool:
        self._compressors.note(sys._getframe().f_back)
        return True

    @property
    def closed(self) -> bool:
        closed = super().closed
        if self._buffers.exist and not closed:
            self._buffers.note_closed(sys._getframe().f_back)
        return closed

    def readable(self) -> bool:
        self._buffers.note_readable(sys._getframe().f_back)
        return False

    def writable(self) -> bool:
        _check_open(self)
        self._buffers.note_writable(sys._getframe().f_back)
        return True

    def seekable(self) -> bool:
        self._buffers.note_position(sys._getframe().f_back)
        return False

    def tell(self) -> int:
        _check_open(self)
        self._buffers.note_position(sys._getframe().f_back)
        return self._size

    def flush(self) -> None:
        super().flush()
        self._buffers.note_flush(sys._getframe().f_back)

    def writelines(self, lines: Iterable[Any]) -> None:
        for line in lines:  # The inherited method would pass for a buffer.
            self.write(line)

    def write(self, data: Any) -> int:
        """Append bytes. After any exception, the commit fails too."""
        # No other thread may write or commit between the pieces.
        with self._handle.calling:
            if self.info is not None and not self._wrote_late:
                self._wrote_late = True  # A finalizer hides the exception.
                logging.getLogger("kho").warning(
                    f"an object for {self._handle.subject} was written after "
                    "its commit, and lacks that data; close any wrapper first",
                    extra={"kho_event": "object_discarded", "kho_node": ""},
                )
            self._compressors.note(sys._getframe().f_back)
            return self._write_pieces(data)

    def _write_pieces(self, data: Any) -> int:
        try:
            _check_open(self)
            with ffi.from_buffer(memoryview(data)) as start:
                write, size = library().kho_object_write, len(start)
                self._warning.has_data |= size > 0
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

        First close any wrapper around this file, such as gzip's. For an
        io.TextIOWrapper directly around it, flush() or detach() suffices.

        Raises:
            ChangedError: The condition is false. It has no version.
            Error: After EINDOUBT, the object may have been stored. There is
                no token, so examine the object or write it again. ECANCELED
                means that nothing was stored, because a wrapper from io, gzip,
                bz2, lzma, zstd, zipfile or tarfile is still open.
        """
        try:
            if not self._ended:
                self._compressors.require_closed()
                self._buffers.require_empty()
            self.info = self._handle.describe(library().kho_object_commit)
        finally:
            self.abort()
        assert self.info is not None
        return self.info

    def abort(self) -> None:
        """Close this file, and discard its data unless it was committed."""
        self._end()
        self._handle.close()

    def _end(self) -> None:
        self._ended = True
        self._warning.dismissed = True
        super().close()

    def close(self) -> None:
        """Close this file. If no commit can follow, raise ECANCELED."""
        self._buffers.note_flush(sys._getframe().f_back)
        super().close()
        if not (self._entered or self._ended):
            self._warning.log()  # A wrapper's finalizer hides the exception.
            self.abort()
            raise Error(native.ECANCELED, "call commit() to store the object")

    def __enter__(self) -> Self:
        _check_open(self)
        self._entered = True
        return self

    def __exit__(self, exception_type: object, *exc_info: object) -> None:
        if exception_type is None and not self._ended:
            self.commit()
        self.abort()

    def __del__(self) -> None:
        """Do not call close(). The handle and the warning have finalizers."""


class _RawReader(io.RawIOBase):
    mode = "rb"

    def __init__(self, handle: Handle, start: int, end: int) -> None:
        self._handle, self._position = handle, start
        self._start, self._end = min(start, end), end

    def readable(self) -> bool:
        _check_open(self)
        return True

    def seekable(self) -> bool:
        _check_open(self)
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        _check_open(self)
        if whence not in (io.SEEK_SET, io.SEEK_CUR, io.SEEK_END):
            raise _SeekError(errno.EINVAL, f"whence {whence} is not 0, 1 or 2")
        position = (0, self._position, self._end)[whence] + offset
        if not self._start <= position < 2**63:
            raise _SeekError(
                errno.EINVAL,
                f"invalid position {position}: the range begins at "
                f"{self._start}, counted from the start of the object",
            )
        self._position = position
        return position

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


class _GrowingReader(_RawReader):
    """Fills a large buffer only as far as the reads have been sequential.

    libkho fetches whatever a read asks for, so the whole buffer would cost a
    program that seeks a further chunk after each seek.
    """

    def __init__(self, handle: Handle, start: int, end: int) -> None:
        super().__init__(handle, start, end)
        self._streak = range(start, start)

    def tell(self) -> int:
        return self._position  # faster than the default, which seeks

    def readinto(self, buffer: Any) -> int:
        if self._position >= self._end:
            return 0
        if self._position != self._streak.stop:
            self._streak = range(self._position, self._position)
        limit = max(len(self._streak), io.DEFAULT_BUFFER_SIZE)
        with memoryview(buffer)[:limit] as part:
            count = super().readinto(part)
        self._streak = range(self._streak.start, self._position)
        return count


class ObjectReader(io.BufferedReader):
    """A seekable binary file with one version of an object.

    That version stays readable for an hour after it has been replaced or
    deleted. Positions count from the start of the object, and a seek to before
    the range raises OSError. If a read fails, it may have consumed bytes, so
    seek before you repeat it.

    Attributes:
        info: The properties of that version.
    """

    def __init__(self, handle: Handle, start: int, length: int | None) -> None:
        # An empty read selects the version, which the stat then describes.
        handle.call(library().kho_object_read, 0, 0, ffi.NULL, 0)
        info = handle.describe(library().kho_object_stat)
        assert info is not None

        length = info.size if length is None else length
        end = unsigned(start, "offset", 63) + unsigned(length, "length", 63)
        self.info, self._handle = info, handle
        self._open(handle, start, min(end, info.size))

    def _open(self, handle: Handle, start: int, end: int) -> None:
        super().__init__(_RawReader(handle, start, end))


class BufferingReader(ObjectReader):
    """A reader with a large buffer, for a caller that must not block."""

    def _open(self, handle: Handle, start: int, end: int) -> None:
        self._raw = _GrowingReader(handle, start, end)
        size = min(max(end - start, 1), _PIECE)
        io.BufferedReader.__init__(self, self._raw, size)

        if self.info.size <= _INLINE_MAX:
            with suppress(Error):  # The first read tries again.
                self.peek()

    def has_rest(self) -> bool:
        """Return whether the buffer reaches to the end of the range."""
        return self._raw._position >= self._raw._end

    def has_fetched_all(self) -> bool:
        """Return whether libkho has delivered the whole range."""
        return self._raw._streak == range(self._raw._start, self._raw._end)

    def buffered(self) -> int:
        """Return how many bytes can be read without a call of libkho."""
        return self._raw._position - self.tell()

    def buffered_line(self, size: int) -> bytes | None:
        """Work like readline(), or return None if that might call libkho."""
        if self.has_rest():
            return self.readline(size)

        # A seek stays within the buffer only if that is not exhausted.
        available = max(self.buffered() - 1, 0)
        if 0 <= size <= available:
            return self.readline(size)
        line = self.readline(available)
        if line.endswith(b"\n"):
            return line
        self.seek(-len(line), io.SEEK_CUR)
        return None
