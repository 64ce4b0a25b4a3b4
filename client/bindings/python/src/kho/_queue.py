"""The lifetime of a completion queue, and the logging of its events.

A queue is destroyed when the last reference to it goes away. Whoever calls
libkho holds a reference, so no call can overlap or follow the destruction, and
no lock is needed. A client closes by shutting its queue down and dropping its
reference.
"""

import functools
import logging
import os
from collections.abc import Callable, Mapping

from . import _native as native
from ._errors import Error
from ._native import CData, ffi, from_c_string, library, to_c_string

Option = str | int | os.PathLike[str] | None

_logger = logging.getLogger("kho")
_LEVELS = {
    native.EVENT_INFO: logging.INFO,
    native.EVENT_WARNING: logging.WARNING,
}


@functools.cache
def lends_loop() -> bool:
    """Return whether libkho knows the option polling, and REQUEST_WAIT.

    The system's libkho may be upgraded later than this package.
    """
    lib = library()
    with ffi.gc(lib.kho_options_create(), lib.kho_options_destroy) as handle:
        return bool(lib.kho_options_set(handle, b"polling", b"on") == 0)


def open_queue(cluster: str | None, options: Mapping[str, Option]) -> CData:
    """Create a queue, which starts to connect."""
    lib = library()
    with ffi.gc(lib.kho_options_create(), lib.kho_options_destroy) as handle:
        for name, value in [("cluster", cluster), *options.items()]:
            if value is None:
                continue
            if isinstance(value, os.PathLike):
                value = os.fsdecode(value)
            text = str(value) if isinstance(value, int) else value
            # kho_queue_open reports the first error of these calls.
            lib.kho_options_set(
                handle,
                to_c_string(name, "an option's name"),
                to_c_string(text, f"the option {name}"),
            )
        lib.kho_options_use_environment(handle)

        queue = ffi.new("struct kho_queue **")
        if status := lib.kho_queue_open(handle, queue):
            raise Error(status, from_c_string(lib.kho_options_error(handle)))
        return ffi.gc(queue[0], lib.kho_queue_destroy)


def event_logger(event: CData) -> Callable[[], None]:
    """Copy a struct kho_event, and return a function that logs it."""
    return functools.partial(
        _logger.log,
        _LEVELS.get(event.level, logging.ERROR),
        from_c_string(event.message),
        extra={
            "kho_event": from_c_string(event.code),
            "kho_node": from_c_string(event.node),
        },
    )
