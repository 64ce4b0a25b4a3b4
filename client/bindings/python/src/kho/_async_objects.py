"""Objects for asyncio.

libkho's calls on objects block, so each client runs them in its own threads.
The event loop's default threads stay free, because name look-ups need them.

The trip to a thread costs much more than a small read or write. A read that
the file's buffer can answer therefore stays in the loop's thread, and small
writes are gathered there until the file's next trip.
"""

import asyncio
import io
import os
import time
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Self, TypeVar

from . import _native as native
from ._errors import Error
from ._objects import BufferingReader, Handle, ObjectReader, ObjectWriter
from ._types import ObjectInfo

T = TypeVar("T")

_THREADS_MAX = 64
_WAITED = f"it waited for {_THREADS_MAX} other calls on objects"

# After this many calls of a file without a thread, the other tasks get a turn.
_SHORTCUTS_MAX = 128
_GATHERED_BYTES_MAX = 512 << 10
_LISTED_MAX = 128  # per trip to a thread; libkho looks up as many at once


class ObjectThreads:
    """The threads of one client, which start when they are needed."""

    def __init__(self, default_timeout: float) -> None:
        self._default_timeout = default_timeout
        self._executor = ThreadPoolExecutor(_THREADS_MAX, "kho-object")
        self._pid = os.getpid()
        self._jobs: set[Future[Any]] = set()  # running or waiting
        self._closings: set[Future[None]] = set()
        self._last_progress = 0.0

    async def run(
        self, handle: Handle, call: Callable[[], T], *, transfer: bool = False
    ) -> T:
        """Make a call, whose deadline includes any wait for a thread.

        A `transfer` that has begun runs to its end. It may need any number of
        requests, each of which has its own deadline.
        """
        handle.on_progress = self._note_progress
        must_wait, expired = len(self._jobs) >= _THREADS_MAX, False
        job = self._submit(call)
        outcome = asyncio.wrap_future(job)

        try:
            # libkho's deadlines do not cover the wait for a thread. A job that
            # has not started can simply be withdrawn.
            if must_wait and not await self._wait(outcome, handle.timeout):
                if job.cancel():
                    raise Error(native.EDEADLINE, _WAITED)
                if not transfer:
                    expired = True
                    handle.cancel()  # A deletion still reports its outcome.
            return await outcome
        except Error as error:
            if expired and error.code == native.ECANCELED:
                raise Error(native.EDEADLINE, _WAITED) from None
            raise
        except asyncio.CancelledError:
            handle.cancel()
            raise
        finally:
            outcome.cancel()

    def close_later(self, handle: Handle) -> None:
        """Close a handle in a thread, since a writer must delete its data."""
        handle.cancel()
        job = self._submit(handle.close)
        self._closings.add(job)
        job.add_done_callback(self._closings.discard)

    async def wait_for_closings(self, timeout: float | None = None) -> None:
        """Give the discarded writers one deadline to delete their data."""
        if jobs := [asyncio.wrap_future(job) for job in self._closings.copy()]:
            await asyncio.wait(jobs, timeout=timeout or self._default_timeout)

    def shut_down(self) -> None:
        """Let the threads end after their calls."""
        self._executor.shutdown(wait=False)
        # Files that outlive their client must still be able to close.
        self._executor = ThreadPoolExecutor(1, "kho-object")

    def _note_progress(self) -> None:
        self._last_progress = time.monotonic()

    def _submit(self, call: Callable[[], T]) -> Future[T]:
        if self._pid != os.getpid():
            raise Error(native.EFORKED)
        job = self._executor.submit(call)
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        return job

    async def _wait(
        self, outcome: asyncio.Future[T], timeout: float | None
    ) -> bool:
        """Return whether a call has ended by its deadline.

        The default deadline starts again whenever any call makes progress, so
        that a program may begin any number of transfers at once.
        """
        left = timeout or self._default_timeout
        while True:
            await asyncio.wait([outcome], timeout=left)
            stalled = time.monotonic() - self._last_progress
            left = self._default_timeout - stalled
            if outcome.done() or timeout or left <= 0:
                return outcome.done()


class AsyncObject:
    """An ObjectReader or an ObjectWriter for `async with` and `async for`.

    Its methods are those of that class. Cancelling one cancels the transfer,
    so later reads and commits fail with ECANCELED. A commit that has begun may
    still take effect.
    """

    def __init__(
        self, file: ObjectReader | ObjectWriter, threads: ObjectThreads
    ) -> None:
        self._file, self._handle, self._threads = file, file._handle, threads
        loop = asyncio.get_running_loop()
        self._open = weakref.finalize(
            self, _close_forgotten, loop, threads, self._handle
        )
        self._open.atexit = False
        self._running = 0  # the calls that a thread may have
        self._shortcuts = 0  # the calls without a thread since the last with one
        self._failed = False  # after a failure, the file must judge each write
        self._cancelled = False
        self._buffered = 0  # no more than read() can return without a thread
        self._gathered = bytearray()
        self._may_gather = False  # the latest call with a thread wrote bytes

    @property
    def info(self) -> ObjectInfo | None:
        return self._file.info

    @property
    def closed(self) -> bool:
        return not self._open.alive or self._file.closed

    async def read(self, size: int | None = -1) -> bytes:
        if type(size) is int and 0 < size <= self._buffered:
            self._shortcuts += 1
            if self._shortcuts <= _SHORTCUTS_MAX:
                self._buffered -= size
                return self._file.read(size)

        file = self._reader()
        if file.has_rest() and self._take_shortcut():
            data = file.read(size)
        else:
            data = await self._run(lambda: file.read(size))
        self._buffered = file.buffered() if self._is_idle() else 0
        return data

    async def readline(self, size: int | None = -1) -> bytes:
        file, self._buffered = self._reader(), 0
        if type(size) is int and self._take_shortcut():
            if (line := file.buffered_line(size)) is not None:
                return line
        return await self._run(lambda: file.readline(size))

    async def write(self, data: bytes | bytearray | memoryview) -> int:
        writer = self._writer()
        if self._may_gather and type(data) in (bytes, bytearray):
            fits = len(self._gathered) + len(data) <= _GATHERED_BYTES_MAX
            if fits and self._take_shortcut():
                self._gathered += data
                return len(data)

        try:
            size = await self._run(lambda: writer.write(data))
        except Error:
            self._handle.cancel()  # The write may not have reached the file.
            raise
        # The file now warns if it is forgotten, and no other call has failed.
        self._may_gather = size > 0 and not self._failed
        return size

    async def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return await self._run(lambda: self._file.seek(offset, whence))

    async def tell(self) -> int:
        return await self._run(self._file.tell)

    async def commit(self) -> ObjectInfo:
        writer = self._writer()
        try:
            return await self._run(writer.commit)
        finally:
            self._release()

    async def abort(self) -> None:
        self._writer()  # A reader has nothing to abort.
        self._release()
        await self._threads.wait_for_closings(self._handle.timeout)

    async def close(self) -> None:
        if isinstance(self._file, ObjectReader):
            self._release()
        elif not self.closed:
            await self._run(self._file.close)

    async def __aenter__(self) -> Self:
        self._file.__enter__()
        return self

    async def __aexit__(self, error_type: object, *exc_info: object) -> None:
        is_writer = isinstance(self._file, ObjectWriter)
        if is_writer and self._open.alive and error_type is None:
            await self.commit()
        self._release()

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while line := await self.readline():
            yield line

    def _reader(self) -> BufferingReader:
        if not self._open.alive:
            raise ValueError("the object is closed")
        if not isinstance(self._file, BufferingReader):
            raise io.UnsupportedOperation("the object is open for writing")
        # A cancelled read may have consumed bytes, which would leave a gap.
        if self._cancelled:
            raise Error(native.ECANCELED, "open the object again")
        return self._file

    def _writer(self) -> ObjectWriter:
        if not isinstance(self._file, ObjectWriter):
            raise io.UnsupportedOperation("the object is open for reading")
        return self._file

    def _is_idle(self) -> bool:
        return self._open.alive and not self._running

    def _take_shortcut(self) -> bool:
        """Return whether the loop's thread may use the file for one call."""
        self._shortcuts += 1
        return self._is_idle() and self._shortcuts <= _SHORTCUTS_MAX

    def _after_gathered(self, call: Callable[[], T]) -> T:
        """Make a call in a thread. No call overtakes the gathered bytes."""
        if self._gathered:
            with self._handle.calling:
                try:
                    if self._gathered:
                        self._file.write(self._gathered)
                finally:
                    self._gathered = bytearray()
        return call()

    def _release(self) -> None:
        """End the transfer, without waiting for a thread or for the nodes."""
        file, self._buffered = self._file, 0
        if isinstance(file, ObjectWriter):
            file._end()
        if not self._open.detach():
            return
        is_done = isinstance(file, BufferingReader) and file.has_fetched_all()
        if is_done and not self._running:
            self._handle.close()  # It has no request to wait for.
        else:
            self._threads.close_later(self._handle)

    async def _run(self, call: Callable[[], T]) -> T:
        if not self._open.alive:
            raise ValueError("the object is closed")

        # A cancelled call stays counted, because its thread may continue.
        self._running += 1
        self._shortcuts, self._buffered, self._may_gather = 0, 0, False
        try:
            result = await self._threads.run(
                self._handle, lambda: self._after_gathered(call), transfer=True
            )
        except asyncio.CancelledError:
            self._cancelled = True
            raise
        except Exception:
            self._failed = True
            self._running -= 1
            raise
        self._running -= 1
        return result


def _close_forgotten(
    loop: asyncio.AbstractEventLoop, threads: ObjectThreads, handle: Handle
) -> None:
    """Keep the garbage collector from blocking the loop, unless it is closed.

    The collector may have interrupted the executor, so this must not use it.
    """
    with suppress(RuntimeError):
        loop.call_soon_threadsafe(threads.close_later, handle)


class AsyncListing:
    """Iterates over objects. After an error, it continues and skips none."""

    def __init__(self, handle: Handle, threads: ObjectThreads) -> None:
        self._handle, self._threads = handle, threads
        self._fetched: deque[ObjectInfo] = deque()
        self._ended = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ObjectInfo:
        while not self._fetched:
            # A thread sets `_ended` after it has appended its last entry.
            if self._ended and not self._fetched:
                raise StopAsyncIteration
            await self._threads.run(self._handle, self._fetch)
        return self._fetched.popleft()

    async def aclose(self) -> None:
        self._ended = True
        self._fetched.clear()

    def _fetch(self) -> None:
        with self._handle.calling:
            for _ in range(_LISTED_MAX):
                if self._ended or not (info := self._handle.list_next()):
                    self._ended = True
                    return
                self._fetched.append(info)
