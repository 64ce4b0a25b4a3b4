"""Loads a library into the programs of a test, to inject a fault or to shift their clocks."""

import os
import struct

from harness import BIN, check, path, run


def preloaded(library):
    """Returns the environment variables that load a library. `library` is an absolute path, or the
    name of a file that is built from lib/preload/.

    The loader only warns if it cannot load the library, and the test would then pass without its
    fault. This function therefore tries the variables."""
    library = os.path.realpath(os.path.join(BIN, "..", "lib", library))
    directory, name = os.path.split(library)
    # A space ends a path in LD_PRELOAD, but not in LD_LIBRARY_PATH.
    environment = {"LD_PRELOAD": name, "LD_LIBRARY_PATH": _extended("LD_LIBRARY_PATH", directory),
                   "ASAN_OPTIONS": _extended("ASAN_OPTIONS", "verify_asan_link_order=0")}
    maps = run("cat", "/proc/self/maps", environment=environment)
    check(os.fsencode(library) in maps.out, "%s is loaded: %s" % (library, maps.err))
    return environment


def _extended(variable, item):
    return ":".join(filter(None, (item, os.environ.get(variable))))


def clock_from(file):
    """Returns the environment of a program whose clocks follow the offsets in `file` (clock_shift.c)."""
    return {**preloaded("libclock_shift.so"), "KHO_CLOCK_SHIFT": file}


def clock_ahead(days=0, seconds=0, name="clock"):
    """Sets the wall clock `name` ahead of the real one, also for the programs that already use it.
    Returns the environment of a program that uses it."""
    # The file is never truncated, because running programs have mapped it.
    with open(os.open(path(name), os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
        file.write(struct.pack("=q", (days * 86400 + seconds) * 10 ** 9))
    return clock_from(path(name))
