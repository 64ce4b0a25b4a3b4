"""The client for asyncio.

The event loop watches the queue's file descriptor. If it is readable, the
dispatcher takes a batch of completions and resumes their tasks. The calls that
these tasks make next are submitted in one burst, which wakes libkho's thread
less often and fills its messages. A lone read needs no other thread at all,
because of the option polling. Only calls on objects use Python threads.
"""

import asyncio
import functools
import os
import weakref
from collections import deque
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Generator,
    Mapping,
)
from contextlib import suppress
from contextvars import Context
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar, cast

from . import _calls as calls
from . import _native as native
from . import _retries as retries
from ._async_objects import AsyncListing, AsyncObject, ObjectThreads
from ._errors import Error
from ._native import CData, ffi, library
from ._objects import BufferingReader, Handle, ObjectWriter
from ._pages import FeedPager, Pager, RecordPager
from ._queue import Option, event_logger, lends_loop, open_queue
from ._sync import Client
from ._types import OMITTED, Data, FeedPage, ObjectInfo, Omitted, Record

P = ParamSpec("P")
T = TypeVar("T")

_COMPLETIONS_MAX = 512  # per iteration of the event loop
_DEADLINE_MS = 10_000  # the default of the option deadline_ms
_SEEN = 2**64 - 1  # a tag that no call has


async def connect_async(
    cluster: str | None = None,
    *,
    timeout: float | None = None,
    **options: Option,
) -> "AsyncClient":
    """Work like connect(), but open a client for the running event loop.

        async with await kho.connect_async("127.0.0.1:7701") as client:
            await client.put("notes", "greeting", "xin chào")
    """
    if lends_loop():
        options.setdefault("polling", "on")
    queue = open_queue(cluster, options)
    deadline_ms = options.get("deadline_ms") or _DEADLINE_MS
    client = AsyncClient(queue, int(str(deadline_ms)) / 1000)
    try:
        await client._run(calls.Command(native.OP_CONNECT, timeout))
    except BaseException:
        await client.close()
        raise
    return client


class _Waiter:
    """What a task awaits until its call has a completion.

    It has the part of Future's interface that a task uses. A Future would
    schedule one callback per call, whereas the dispatcher resumes a batch of
    tasks in one.
    """

    __slots__ = (
        "call", "error", "wake", "context",
        "_dispatcher", "_asyncio_future_blocking", "_loop",
    )

    context: Context

    def __init__(
        self, dispatcher: "_Dispatcher", call: calls.Call[Any]
    ) -> None:
        self.call = call
        self.error: MemoryError | None = None
        self.wake: Callable[[_Waiter], object] | None = None
        self._dispatcher = dispatcher
        self._asyncio_future_blocking = True
        self._loop = dispatcher.loop
        dispatcher.waiters[call.tag] = self

    def __await__(self) -> Generator["_Waiter", None, None]:
        yield self

    def add_done_callback(
        self, wake: Callable[["_Waiter"], object], *, context: Context
    ) -> None:
        self.wake = wake
        self.context = context

    def result(self) -> None:
        if self.error is not None:
            raise self.error

    def cancel(self, msg: object = None) -> bool:
        """Cancel the call, but keep waiting for its actual outcome.

        The wait is short, because it does not depend on the nodes. Since this
        returns False, the task raises CancelledError when it resumes.
        """
        self._dispatcher.cancel(self.call.tag)
        return False


class _Dispatcher:
    """Passes completions to their tasks until the queue has closed.

    The event loop refers to the dispatcher and not to the client, so a client
    that nobody has closed can be garbage collected.
    """

    def __init__(self, queue: CData) -> None:
        self.queue: CData | None = queue
        self.loop = asyncio.get_running_loop()
        self.pid = os.getpid()
        self.closed = asyncio.Event()
        # The calls whose completions are outstanding, by tag.
        self.waiters: dict[int, _Waiter] = {}
        # While the dispatcher resumes tasks, their calls gather in `burst`.
        self.resuming = False
        self.burst: deque[calls.Call[Any]] = deque()
        self._fd = library().kho_queue_fd(queue)
        self.loop.add_reader(self._fd, self._dispatch)

    def submit_burst(self) -> None:
        """Submit the gathered calls. This may be repeated if interrupted."""
        burst = self.burst
        while burst:
            call = burst[0]
            if not call.submit(self.queue) and call.tag in self.waiters:
                self._resume_soon(call.tag)
            burst.popleft()

    def cancel(self, tag: int) -> None:
        """Cancel a call without waiting."""
        self.submit_burst()
        if (queue := self.queue) is not None:
            library().kho_queue_cancel(queue, tag)

    def close_scan(self, scan: int) -> None:
        """Free a scan. Any thread may call this."""
        if (queue := self.queue) is not None:
            library().kho_queue_scan_close(queue, scan)

    def shut_down(self) -> None:
        """Begin to close the queue. Any thread may call this."""
        if (queue := self.queue) is not None:
            library().kho_queue_shutdown(queue)

    def _dispatch(self) -> None:
        lib = library()
        count = min(len(self.waiters) + 1, _COMPLETIONS_MAX)
        completions = ffi.new(native.COMPLETIONS, count)
        try:
            count = lib.kho_queue_take(self.queue, completions, count, 0)
            if count != native.ECLOSED:
                self.resuming = True
                self._deliver(completions[0:count])
                self.resuming = False
                self.submit_burst()
                return

            # The queue has closed, and all its completions were taken.
            self.closed.set()
            self.loop.remove_reader(self._fd)
            self.queue = None
        except BaseException:
            # A signal handler or a task has raised. A task whose call or
            # completion was dropped here would never end, even if cancelled.
            self.resuming = False
            calls.clean_up(lambda: self._deliver(completions))
            calls.clean_up(self.submit_burst)
            raise
        finally:
            lib.kho_completions_release(completions, max(count, 0))

    def _deliver(self, completions: CData) -> None:
        """Wake the tasks. Skip empty completions and those already seen."""
        waiters = self.waiters
        for completion in completions:
            if waiter := waiters.get(tag := completion.tag):
                try:
                    waiter.call.complete(completion)
                except MemoryError as error:
                    waiter.error = error
                if self.resuming and waiter.wake:
                    completion.tag = _SEEN  # The task may use its tag again.
                    del waiters[tag]
                    waiter.context.run(waiter.wake, waiter)
                else:
                    self._resume_soon(tag)
            elif not tag and completion.event:
                # A log handler that raises must not end this loop.
                self.loop.call_soon(event_logger(completion.event))

    def _resume_soon(self, tag: int) -> None:
        waiter = self.waiters[tag]
        if waiter.wake:
            self.loop.call_soon(waiter.wake, waiter, context=waiter.context)
        del self.waiters[tag]


def _coroutine(
    method: Callable[Concatenate[Client, P], T],
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, T]]:
    """Share a method of Client, with its signature and its documentation.

    The method must only build a call, and return the result of _run(). In an
    AsyncClient, that is a coroutine.
    """

    @functools.wraps(method, assigned=("__name__", "__doc__"))
    async def run(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await cast("Awaitable[T]", method(self, *args, **kwargs))

    return run


class AsyncClient:
    """A client for asyncio. connect_async() creates it.

    It has the calls of Client as coroutines. Any number of tasks may use it at
    once, but only on the event loop that created it. Use it in an `async with`
    statement, or await close().
    """

    def __init__(self, queue: CData, default_timeout: float) -> None:
        self._dispatcher = _Dispatcher(queue)
        self._threads = ObjectThreads(default_timeout)
        self._turns = retries.Turns()
        self._shut_down = weakref.finalize(self, self._dispatcher.shut_down)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """See Client.close(). On another event loop, this does not wait."""
        if asyncio.get_running_loop() is not self._dispatcher.loop:
            self._shut_down()
            return
        try:
            await self._threads.wait_for_closings()
        finally:
            self._threads.shut_down()
            self._dispatcher.submit_burst()
            self._shut_down()
        await self._dispatcher.closed.wait()

    put = _coroutine(Client.put)
    append = _coroutine(Client.append)
    delete = _coroutine(Client.delete)
    get = _coroutine(Client.get)
    get_record = _coroutine(Client.get_record)
    stat = _coroutine(Client.stat)
    put_batch = _coroutine(Client.put_batch)
    append_batch = _coroutine(Client.append_batch)
    delete_batch = _coroutine(Client.delete_batch)
    get_batch = _coroutine(Client.get_batch)
    stat_batch = _coroutine(Client.stat_batch)
    resolve = _coroutine(Client.resolve)
    erase = _coroutine(Client.erase)
    erase_groups = _coroutine(Client.erase_groups)
    advance_receipt = _coroutine(Client.advance_receipt)
    flush = _coroutine(Client.flush)
    create_collection = _coroutine(Client.create_collection)
    collections = _coroutine(Client.collections)
    counters = _coroutine(Client.counters)

    async def create_object(
        self,
        collection: str,
        name: str,
        *,
        metadata: Mapping[str, str] | None = None,
        if_etag: str | Omitted = OMITTED,
        if_absent: bool = False,
        expires: float | None = None,
        timeout: float | None = None,
    ) -> AsyncObject:
        """See Client.create_object()."""
        terms = timeout, if_etag, if_absent, metadata, expires
        handle = Handle(self._dispatcher.queue, collection, name, *terms)
        return AsyncObject(ObjectWriter(handle), self._threads)

    async def open_object(
        self,
        collection: str,
        name: str,
        *,
        offset: int = 0,
        length: int | None = None,
        timeout: float | None = None,
    ) -> AsyncObject:
        """See Client.open_object()."""
        handle = Handle(self._dispatcher.queue, collection, name, timeout)
        reader = await self._threads.run(
            handle, lambda: BufferingReader(handle, offset, length)
        )
        return AsyncObject(reader, self._threads)

    async def stat_object(
        self, collection: str, name: str, *, timeout: float | None = None
    ) -> ObjectInfo | None:
        """See Client.stat_object()."""
        handle = Handle(self._dispatcher.queue, collection, name, timeout)
        return await self._threads.run(handle, handle.stat)

    async def delete_object(
        self,
        collection: str,
        name: str,
        *,
        if_etag: str | Omitted = OMITTED,
        timeout: float | None = None,
    ) -> None:
        """See Client.delete_object()."""
        queue = self._dispatcher.queue
        handle = Handle(queue, collection, name, timeout, if_etag)
        await self._threads.run(handle, handle.delete)

    def list_objects(
        self,
        collection: str,
        *,
        group: str | Omitted = OMITTED,
        timeout: float | None = None,
    ) -> AsyncIterator[ObjectInfo]:
        """See Client.list_objects()."""
        handle = Handle(self._dispatcher.queue, collection, group, timeout)
        return AsyncListing(handle, self._threads)

    async def update(
        self,
        collection: str,
        key: Data,
        function: retries.Updater,
        *,
        timeout: float = 10.0,
    ) -> Record:
        """See Client.update(). `function` is not a coroutine function."""
        deadline, turn = retries.Deadline(timeout), asyncio.Event()
        with self._turns.join(collection, key, turn.set):
            with suppress(TimeoutError):  # The first step reports it.
                async with asyncio.timeout(deadline.remaining()):
                    await turn.wait()
            return await self._run_steps(
                retries.update(collection, key, function, deadline.remaining())
            )

    def scan(
        self,
        collection: str,
        *,
        memory_max: int | None = None,
        timeout: float | None = None,
    ) -> "AsyncPages":
        """See Client.scan()."""
        close_scan = self._dispatcher.close_scan
        pager = RecordPager(
            collection, memory_max or 0, timeout, close_scan=close_scan
        )
        return AsyncPages(self, pager)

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
    ) -> "AsyncFeed":
        """See Client.feed()."""
        close_scan = self._dispatcher.close_scan
        pager = FeedPager(
            collection, cursor, from_now, part, parts, disk_order, timeout,
            close_scan,
        )
        return AsyncFeed(self, pager)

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
    ) -> "AsyncPages":
        """See Client.list()."""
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
        return AsyncPages(self, pager)

    async def _run_steps(self, steps: retries.Steps) -> Record:
        # The generator yields calls and pauses. Each result or exception goes
        # back into it, so that it decides whether to retry.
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
                    outcome = await self._run(step)
                else:
                    await asyncio.sleep(step)
            except BaseException as error:
                resume, outcome = steps.throw, error

    async def _run(self, call: calls.Call[T]) -> T:
        dispatcher = self._dispatcher

        # Only the client's own loop delivers completions. A fork and a closed
        # client get their usual errors.
        if asyncio.get_running_loop() is not dispatcher.loop:
            if dispatcher.pid != os.getpid():
                raise Error(native.EFORKED)
            if dispatcher.queue is not None:
                raise RuntimeError(
                    "the client belongs to another event loop; call "
                    "connect_async() on this one"
                )
            call.fail(Error(native.ECLOSED))

        try:
            # Calls from tasks that the dispatcher is resuming are collected,
            # so that they are submitted together.
            if dispatcher.resuming and not call.done:
                waiter = _Waiter(dispatcher, call)
                dispatcher.burst.append(call)
                await waiter

            # A call that has waited for room must be submitted again.
            while not call.done and call.submit(dispatcher.queue):
                await _Waiter(dispatcher, call)
        except asyncio.CancelledError as interruption:
            dispatcher.cancel(call.tag)  # Room may be reserved for the call.
            call.abandon()
            call.interrupt(interruption)
            raise
        except BaseException:
            # A signal handler has raised. Free the room that may be reserved.
            dispatcher.cancel(call.tag)
            raise
        return call.result()


class _AsyncIterator(Generic[T]):
    def __init__(self, client: AsyncClient, pager: Pager[T]) -> None:
        self._client = client
        self._pager = pager
        self._lock = asyncio.Lock()

    async def aclose(self) -> None:
        """See Pages.close()."""
        # A page that was submitted later would open the scan again.
        self._client._dispatcher.submit_burst()
        self._pager.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        async with self._lock:
            while not self._pager.closed:
                if call := self._pager.next_call():
                    await self._client._run(call)
                if page := self._pager.deliver():
                    return page
        raise StopAsyncIteration


class AsyncPages(_AsyncIterator[list[Record]]):
    """The counterpart of Pages for `async for` and `async with`."""

    @property
    def cursor(self) -> bytes | None:
        """See Pages.cursor."""
        return self._pager.cursor


class AsyncFeed(_AsyncIterator[FeedPage]):
    """The counterpart of Feed for `async for` and `async with`."""
