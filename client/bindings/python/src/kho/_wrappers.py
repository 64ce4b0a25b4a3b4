"""Keeps the files that wrap an object's writer from cutting the object short.

A buffer holds data until it is flushed, and a compressor or an archive writes
its end when it is closed. A file has no reference to its wrappers, so it learns
of them from their calls, and its commit fails while one of them owes it data.
Only the standard library's wrappers count, because a program's own may commit
in its close().
"""

import opcode
import weakref
from types import FrameType

from . import _native as native
from ._errors import Error

_MODULES = {"bz2", "compression", "gzip", "lzma", "tarfile", "zipfile"}
_LOAD_ATTR = opcode.opmap["LOAD_ATTR"]


def _writes_an_end(module: object) -> bool:
    return str(module).partition(".")[0] in _MODULES


def _still_open(wrapper: str) -> Error:
    return Error(
        native.ECANCELED,
        f"a {wrapper} around the object is still open, so nothing was stored; "
        "close it before the commit",
    )


class Compressors:
    """The compressors and archives around one file, which are written in Python."""

    def __init__(self) -> None:
        self._seen: weakref.WeakSet[object] = weakref.WeakSet()
        # A tar stream shows itself only once it has a whole block to write.
        self._awaits_tar_stream = False

    def note(self, caller: FrameType | None) -> None:
        """Remember the wrapper, if any, that has examined or written the file."""
        if caller and _writes_an_end(module := caller.f_globals.get("__name__")):
            if (wrapper := caller.f_locals.get("self")) is not None:
                self._seen.add(wrapper)
            self._awaits_tar_stream = wrapper is None and module == "tarfile"

    def require_closed(self) -> None:
        """Raise ECANCELED if the file would lack its end."""
        for wrapper in self._seen:
            # A ZipFile has no attribute `closed`, but drops its file.
            if not getattr(wrapper, "closed", getattr(wrapper, "fp", None) is None):
                kind = type(wrapper)
                raise _still_open(f"{kind.__module__}.{kind.__name__}")

        if self._awaits_tar_stream:
            raise _still_open("stream of tarfile")


def _call_of(caller: FrameType | None) -> object:
    return (caller.f_code, caller.f_lasti) if caller else ()


class Buffers:
    """The io.TextIOWrapper and io.BufferedWriter around one file.

    They are written in C, so the caller of the file's methods is the program's
    call of the wrapper. The questions within one such call reveal them:

    - Their constructors ask writable(), and then seekable() or tell().
      That of a TextIOWrapper asks readable() first.
    - They read the file's attribute `closed` before they accept any data.
    - When they are emptied, that is followed by the file's flush() or close().

    It would be simpler to require that they are closed, but pandas and
    ElementTree only flush and detach theirs.
    """

    def __init__(self) -> None:
        self.exist = False
        self._asked_readable: object = None
        self._asked_writable: object = None
        self._overlap = False  # so a flush may have emptied only one of two
        self._filled_by: object = None  # the call that may have left them data

    def note_readable(self, caller: FrameType | None) -> None:
        self._asked_readable = _call_of(caller)

    def note_writable(self, caller: FrameType | None) -> None:
        self._asked_writable = _call_of(caller)
        if self._asked_readable == self._asked_writable:
            self._overlap |= self._filled_by is not None

    def note_position(self, caller: FrameType | None) -> None:
        self.exist |= self._asked_writable == _call_of(caller)

    def note_closed(self, caller: FrameType | None) -> None:
        # The program's own look at the attribute says nothing about a wrapper.
        if not caller or caller.f_code.co_code[caller.f_lasti] != _LOAD_ATTR:
            self._filled_by = _call_of(caller)

    def note_flush(self, caller: FrameType | None) -> None:
        if self._filled_by == _call_of(caller):
            self._filled_by = None

    def require_empty(self) -> None:
        """Raise ECANCELED if a buffer may hold data."""
        if self._overlap:
            raise Error(
                native.ECANCELED,
                "the object got a second TextIOWrapper while the first held "
                "data, so nothing was stored; flush the first one before that",
            )
        if self._filled_by is not None:
            raise _still_open("TextIOWrapper or BufferedWriter")
