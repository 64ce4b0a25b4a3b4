"""The client for asyncio.

The event loop watches the queue's file descriptor. If it is readable, the
dispatcher takes a batch of completions and wakes their tasks. The client has
no Python thread and no timer.
"""

import asyncio
import contextlib
import os
import weakref
from collections.abc import Iterable
from typing import Any, Self, TypeVar

from . import _calls as calls
from . import _native as native
from ._errors import Error, InDoubtError
from ._native import CData, ffi, library
from ._pages import Pager
from ._queue import event_logger, open_queue
from ._types import Collection, Data, Record

T = TypeVar("T")

_COMPLETIONS_MAX = 512  # per iteration of the event loop


async def connect_async(
    cluster: str, *, timeout: float | None = None, **options: str | int
) -> "AsyncClient":
    """Work like connect(), but open a client for the running event loop.

        async with await kho.connect_async("127.0.0.1:7701") as client:
            await client.put("notes", "greeting", "xin chào")
    """
    client = AsyncClient(open_queue(cluster, options))
    try:
        await client._run(calls.Command(native.OP_CONNECT, timeout))
    except BaseException:
        await client.close()
        raise
    return client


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
        self.waiters: dict[
            int, tuple[calls.Call[Any], asyncio.Future[None]]
        ] = {}
        self._fd = library().kho_queue_fd(queue)
        self.loop.add_reader(self._fd, self._dispatch)

    def completion(self, call: calls.Call[Any]) -> asyncio.Future[None]:
        """Return a future that is done when the call has its completion."""
        future: asyncio.Future[None] = asyncio.Future(loop=self.loop)
        self.waiters[call.tag] = call, future
        return future

    async def cancel(self, call: calls.Call[Any]) -> None:
        """Cancel a call, and wait for its actual outcome.

        The wait is short, because it does not depend on the nodes. Further
        cancellations of the task are therefore ignored during it.
        """
        self.cancel_tag(call.tag)
        while call.tag in self.waiters:
            with contextlib.suppress(asyncio.CancelledError):
                await self.completion(call)
        call.abandon()

    def cancel_tag(self, tag: int) -> None:
        """Cancel a call without waiting."""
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
        completions = ffi.new(native.COMPLETIONS, _COMPLETIONS_MAX)
        count = _COMPLETIONS_MAX
        try:
            count = lib.kho_queue_take(self.queue, completions, count, 0)
            if count != native.ECLOSED:
                self._deliver(completions[0:count])
                return
            self.closed.set()
            self.loop.remove_reader(self._fd)
            self.queue = None
        except BaseException:
            # A signal handler has raised. A task whose completion was dropped
            # here would never end, even if it was cancelled.
            calls.clean_up(lambda: self._deliver(completions))
            raise
        finally:
            lib.kho_completions_release(completions, max(count, 0))

    def _deliver(self, completions: CData) -> None:
        """Wake the tasks. Skip empty completions and those already seen."""
        for completion in completions:
            if waiter := self.waiters.get(tag := completion.tag):
                call, future = waiter
                try:
                    call.complete(completion)
                except MemoryError as error:
                    if not future.done():
                        future.set_exception(error)
                if not future.done():
                    future.set_result(None)
                del self.waiters[tag]
            elif not tag and completion.event:
                # A log handler that raises must not end this loop.
                self.loop.call_soon(event_logger(completion.event))


class AsyncClient:
    """A client for asyncio. connect_async() creates it.

    It has the calls of Client as coroutines. Any number of tasks may use it at
    once, but only on the event loop that created it. Use it in an `async with`
    statement, or await close().
    """

    def __init__(self, queue: CData) -> None:
        self._dispatcher = _Dispatcher(queue)
        self._shut_down = weakref.finalize(self, self._dispatcher.shut_down)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """See Client.close(). On another event loop, this does not wait."""
        self._shut_down()
        if asyncio.get_running_loop() is self._dispatcher.loop:
            await self._dispatcher.closed.wait()

    async def put(
        self,
        collection: str,
        key: Data,
        value: Data,
        *,
        timeout: float | None = None,
    ) -> Record:
        """See Client.put()."""
        items = [calls.item(key, value)]
        call = calls.Write(native.OP_PUT, collection, items, timeout)
        return await self._run(call)

    async def append(
        self, collection: str, value: Data, *, timeout: float | None = None
    ) -> Record:
        """See Client.append()."""
        items = [calls.item(b"", value)]
        call = calls.Write(native.OP_APPEND, collection, items, timeout)
        return await self._run(call)

    async def delete(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record:
        """See Client.delete()."""
        items = [calls.item(key)]
        call = calls.Write(native.OP_DEL, collection, items, timeout)
        return await self._run(call)

    async def get(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> bytes | None:
        """See Client.get()."""
        items = [calls.item(key)]
        call = calls.ReadValue(native.OP_GET, collection, items, timeout)
        return await self._run(call)

    async def get_record(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record | None:
        """See Client.get_record()."""
        items = [calls.item(key)]
        call = calls.Read(native.OP_GET, collection, items, timeout)
        return await self._run(call)

    async def stat(
        self, collection: str, key: Data, *, timeout: float | None = None
    ) -> Record | None:
        """See Client.stat()."""
        items = [calls.item(key)]
        call = calls.Read(native.OP_STAT, collection, items, timeout)
        return await self._run(call)

    async def put_batch(
        self,
        collection: str,
        records: calls.Pairs,
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """See Client.put_batch()."""
        items = calls.pair_items(records)
        call = calls.WriteBatch(native.OP_PUT, collection, items, timeout)
        return await self._run(call)

    async def append_batch(
        self,
        collection: str,
        values: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """See Client.append_batch()."""
        items = calls.value_items(values)
        call = calls.WriteBatch(native.OP_APPEND, collection, items, timeout)
        return await self._run(call)

    async def delete_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record]:
        """See Client.delete_batch()."""
        items = calls.key_items(keys)
        call = calls.WriteBatch(native.OP_DEL, collection, items, timeout)
        return await self._run(call)

    async def get_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record | None]:
        """See Client.get_batch()."""
        items = calls.key_items(keys)
        call = calls.ReadBatch(native.OP_GET, collection, items, timeout)
        return await self._run(call)

    async def stat_batch(
        self,
        collection: str,
        keys: Iterable[Data],
        *,
        timeout: float | None = None,
    ) -> list[Record | None]:
        """See Client.stat_batch()."""
        items = calls.key_items(keys)
        call = calls.ReadBatch(native.OP_STAT, collection, items, timeout)
        return await self._run(call)

    async def resolve(
        self, write: InDoubtError, *, timeout: float = 10.0
    ) -> Record:
        """See Client.resolve()."""
        with calls.Resolution(write, timeout) as resolution:
            while True:
                try:
                    return await self._run(resolution.attempt())
                except InDoubtError as error:
                    pause = resolution.pause_after(error)
                await asyncio.sleep(pause)

    async def flush(self, *, timeout: float | None = None) -> None:
        """See Client.flush()."""
        await self._run(calls.Command(native.OP_FLUSH, timeout))

    async def create_collection(
        self,
        name: str,
        *,
        separator: Data | None = None,
        replicas: int | None = None,
        exist_ok: bool = False,
        timeout: float | None = None,
    ) -> None:
        """See Client.create_collection()."""
        await self._run(
            calls.CreateCollection(
                name, separator, replicas, exist_ok, timeout
            )
        )

    async def collections(
        self, *, timeout: float | None = None
    ) -> list[Collection]:
        """See Client.collections()."""
        call = calls.ListCollections(native.OP_COLLECTIONS, timeout)
        return await self._run(call)

    async def counters(
        self, *, timeout: float | None = None
    ) -> dict[str, int]:
        """See Client.counters()."""
        call = calls.ReadCounters(native.OP_COUNTERS, timeout)
        return await self._run(call)

    def scan(
        self,
        collection: str,
        *,
        memory_max: int | None = None,
        timeout: float | None = None,
    ) -> "AsyncPages":
        """See Client.scan()."""
        close_scan = self._dispatcher.close_scan
        pager = Pager(
            collection, memory_max or 0, timeout, close_scan=close_scan
        )
        return AsyncPages(self, pager)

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
    ) -> "AsyncPages":
        """See Client.list()."""
        pager = Pager(
            collection, page_size, timeout, values=values, cursor=cursor
        )
        return AsyncPages(self, pager)

    async def _run(self, call: calls.Call[T]) -> T:
        dispatcher = self._dispatcher
        if asyncio.get_running_loop() is not dispatcher.loop:
            if dispatcher.queue is not None and dispatcher.pid == os.getpid():
                raise RuntimeError(
                    "the client belongs to another event loop; call "
                    "connect_async() on this one"
                )
            call.fail(Error(native.ECLOSED))
        try:
            while call.submit(dispatcher.queue):
                await dispatcher.completion(call)
        except asyncio.CancelledError as interruption:
            await dispatcher.cancel(call)
            call.interrupt(interruption)
            raise
        except BaseException:
            # A signal handler has raised. Free the room that may be reserved.
            dispatcher.cancel_tag(call.tag)
            raise
        return call.result()


class AsyncPages:
    """The counterpart of Pages for `async for` and `async with`."""

    def __init__(self, client: AsyncClient, pager: Pager) -> None:
        self._client = client
        self._pager = pager
        self._lock = asyncio.Lock()

    @property
    def cursor(self) -> bytes | None:
        """See Pages.cursor."""
        return self._pager.cursor

    async def aclose(self) -> None:
        """See Pages.close()."""
        self._pager.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[Record]:
        async with self._lock:
            while not self._pager.closed:
                if call := self._pager.next_call():
                    await self._client._run(call)
                if records := self._pager.deliver():
                    return records
        raise StopAsyncIteration
