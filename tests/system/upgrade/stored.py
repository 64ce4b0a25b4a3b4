"""Opens the frozen archives, whose certificates and grants are valid only at their own date."""

import json
import lzma
import pathlib

from harness import path, run
from passing_time import Clock


def unpack_archive(file):
    """Unpacks an archive into the sandbox, and returns the facts that were noted with it."""
    # Unlike tar, Python needs no further package for xz.
    archive = lzma.decompress(pathlib.Path(file).read_bytes())
    run("tar", "--extract", "--file=-", "--same-permissions", "--no-same-owner", "--touch", stdin=archive)
    return json.loads(pathlib.Path(path("facts.json")).read_text())


def set_date(seconds):
    """Returns a clock that gives the programs this date, whatever the machine's date is."""
    clock = Clock()
    clock.offsets_ns[0] = int(seconds * 1e9) - int(run("date", "+%s%N").out)
    return clock
