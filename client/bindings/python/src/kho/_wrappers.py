"""Keeps the files that wrap an object's writer from cutting the object short.

A buffer only needs a flush. A compressor or an archive writes its end when it
is closed, so an open one makes the commit fail. Only the standard library's
wrappers count, because a program's own may commit in its close().
"""

import gc
import io
import weakref
from collections.abc import Iterator
from types import FrameType

from . import _native as native
from ._errors import Error

_MODULES = {"bz2", "compression", "gzip", "lzma", "tarfile", "zipfile"}


def _writes_an_end(module: object) -> bool:
    return str(module).partition(".")[0] in _MODULES


def _require_closed(wrapper: object) -> None:
    kind = type(wrapper)
    if not any(_writes_an_end(base.__module__) for base in kind.__mro__):
        return
    # A ZipFile has no attribute `closed`, but drops its file.
    if not getattr(wrapper, "closed", getattr(wrapper, "fp", None) is None):
        raise Error(
            native.ECANCELED,
            f"a {kind.__module__}.{kind.__name__} around the object is still "
            "open, so nothing was stored; close it before the commit",
        )


def _holders(file: object) -> Iterator[object]:
    """Search the program's memory for the objects that refer to a file."""
    referrers = gc.get_referrers(file)
    yield from referrers
    if attributes := [one for one in referrers if type(one) is dict]:
        yield from gc.get_referrers(*attributes)


def _finish_holders(file: object) -> None:
    """Flush the buffers around a file, outermost first."""
    for holder in _holders(file):
        _require_closed(holder)
        if issubclass(type(holder), io.BufferedWriter):
            _finish_holders(holder)
        if issubclass(type(holder), (io.BufferedWriter, io.TextIOWrapper)):
            getattr(holder, "flush")()


class Wrappers:
    """The wrappers of one file.

    Attributes:
        may_hide: Whether the file may have a wrapper that note() has not seen.
            Only the garbage collector can find that, which is slow.
    """

    def __init__(self) -> None:
        self.may_hide = False
        self._seen: weakref.WeakSet[object] = weakref.WeakSet()

    def note(self, caller: FrameType | None) -> None:
        """Remember the wrapper, if any, whose method has called write()."""
        if caller and _writes_an_end(caller.f_globals.get("__name__")):
            if (wrapper := caller.f_locals.get("self")) is not None:
                self._seen.add(wrapper)

    def finish(self, file: object) -> None:
        """Flush the buffers. Raise ECANCELED if the file would lack its end."""
        for wrapper in self._seen:
            _require_closed(wrapper)
        if self.may_hide:
            _finish_holders(file)
