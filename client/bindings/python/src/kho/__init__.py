"""The client of kho, a replicated key-value store.

    with kho.connect("127.0.0.1:7701") as client:
        client.put("notes", "greeting", "xin chào")
        print(client.get("notes", "greeting"))

connect() returns a Client, whose calls block. connect_async() returns an
AsyncClient, which has the same calls for asyncio. These rules apply to both:

- Keys and values are bytes-like objects, or strings, which are stored as
  UTF-8. Reads return bytes. A key has 1 to KEY_MAX bytes, a value has at most
  VALUE_MAX bytes, and a batch has at most BATCH_MAX records.
- `timeout` is the deadline of a call, in seconds from now and at most a day.
  None selects the option deadline_ms. If it is not positive, the call fails
  with EDEADLINE and sends nothing.
- If the option inflight_bytes_max is reached, calls wait in order for room.
  That wait counts towards the deadline. Deletes and erasures have their own
  limit, and can pass the calls of other keys.
- A failure raises Error. A write that raises InDoubtError may be stored, and a
  batch that raises BatchError may be stored in part. After any other Error,
  nothing was written, except possibly by an erasure, or by a write of an
  object that fails with EINDOUBT.
- An argument that cannot be passed to libkho raises TypeError or ValueError.
- KeyboardInterrupt and task cancellation cancel a call, and then propagate.
  interrupted_results() tells what became of a write.
- libkho's events, such as the loss of a node, go to the logger "kho". Each log
  record has the extra attributes `kho_event` and `kho_node`.
- A child created by fork() must connect again. Calls on an inherited client
  fail with EFORKED.
- Under gevent, a call of Client blocks all greenlets of its thread.
"""

from . import _platform  # noqa: F401 (it must check the version first)
from ._async import AsyncClient, AsyncFeed, AsyncPages, connect_async
from ._async_objects import AsyncObject
from ._calls import acting_as
from ._errors import (
    BatchError,
    ChangedError,
    DeniedError,
    Error,
    ErrorClass,
    InDoubtError,
    interrupted_results,
)
from ._native import BATCH_MAX, KEY_MAX, VALUE_MAX
from ._objects import ObjectReader, ObjectWriter
from ._sync import Client, Feed, Pages, connect
from ._types import (
    DELETE,
    Collection,
    Compression,
    Data,
    FeedPage,
    Item,
    ObjectInfo,
    Receipt,
    Record,
    Version,
)

__all__ = [
    "BATCH_MAX",
    "DELETE",
    "KEY_MAX",
    "VALUE_MAX",
    "AsyncClient",
    "AsyncFeed",
    "AsyncObject",
    "AsyncPages",
    "BatchError",
    "ChangedError",
    "Client",
    "Collection",
    "Compression",
    "Data",
    "DeniedError",
    "Error",
    "ErrorClass",
    "Feed",
    "FeedPage",
    "InDoubtError",
    "Item",
    "ObjectInfo",
    "ObjectReader",
    "ObjectWriter",
    "Pages",
    "Receipt",
    "Record",
    "Version",
    "acting_as",
    "connect",
    "connect_async",
    "interrupted_results",
]

# Tracebacks and pickles show the public names of the exceptions.
Error.__module__ = InDoubtError.__module__ = __name__
BatchError.__module__ = ChangedError.__module__ = __name__
DeniedError.__module__ = __name__
