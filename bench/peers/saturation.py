"""Measures kho in production by itself, with so much in flight that the machine is saturated. Large values are
limited by the disk, so each round also measures what the disk can write."""

import mmap
import os
import random
import statistics
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from cluster import COPIES
from measure import progress
from results import number
from systems import shape

MIB = 1 << 20
LENGTH_FACTOR, WARMUP_FACTOR = 2.5, 4  # over those of the other cases; the nodes' first segments must be used up

# The command of kho-bench, and the row that counts, for each figure.
LOADS = {
    "puts": (f"put {shape(16, 1024)}", "rate"),
    "gets": (f"get {shape(16, 1024)}", "rate"),
    "large_mb": (f"put {shape(32)} --value 1M --incompressible", "bandwidth"),
}

DISK_FILE_BYTES, DISK_WRITE_BYTES = 256 * MIB, 4 * MIB  # A file has the size of a segment.
DISK_WRITERS = (1, 3, 12)  # The fastest number counts.


def _write_new_files(directory, content, end):
    """Allocates one file after the other, and writes each piece once, until the time `end`. Returns the bytes written."""
    written = 0
    with mmap.mmap(-1, DISK_WRITE_BYTES) as piece:  # Direct I/O needs aligned memory.
        piece.write(content)
        while written == 0 or time.monotonic() < end:
            descriptor = os.open(os.path.join(directory, uuid.uuid4().hex), os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC)
            try:
                os.posix_fallocate(descriptor, 0, DISK_FILE_BYTES)
                for offset in range(0, DISK_FILE_BYTES, DISK_WRITE_BYTES):
                    written += os.pwrite(descriptor, piece, offset)
                    if time.monotonic() >= end:
                        break
            finally:
                os.close(descriptor)
    return written


def _write_rate(directory, writers, seconds):
    content = random.randbytes(DISK_WRITE_BYTES)
    began = time.monotonic()
    with ThreadPoolExecutor(writers) as pool:
        written = sum(pool.map(lambda _: _write_new_files(directory, content, began + seconds), range(writers)))
    return written / (time.monotonic() - began)


def disk_mb_per_s(work, seconds):
    """Returns the highest rate of large, direct and synced writes. They go to new space, like those of new nodes. Overwrites
    can be much faster."""
    with tempfile.TemporaryDirectory(dir=work) as directory:
        return max(_write_rate(directory, writers, seconds / len(DISK_WRITERS)) for writers in DISK_WRITERS) / 1e6


def measure_round(bench, kho):
    """Returns each figure of LOADS, and the disk's MB per second as "disk_mb"."""
    seconds, warmup = bench.options.seconds * LENGTH_FACTOR, bench.options.warmup * WARMUP_FACTOR
    runs = {name: bench.run(kho, name, command, seconds, warmup) for name, (command, _) in LOADS.items()}
    figures = {name: runs[name][row] for name, (_, row) in LOADS.items()}

    # A put succeeds with two copies. Those that a lagging node has missed must not count as written.
    figures["large_mb"] *= min(1, runs["large_mb"]["stored"] / runs["large_mb"]["acknowledged"])

    figures["disk_mb"] = disk_mb_per_s(bench.work, seconds)
    progress("saturated: " + ", ".join(f"{number(value)} {name}/s" for name, value in figures.items()))
    return figures


def summarise(rounds):
    """Returns the member "saturated" of matched.json. The nodes share one disk, which therefore takes every copy."""
    shares = [COPIES * figures["large_mb"] / figures["disk_mb"] for figures in rounds]
    series = {**{name: [figures[name] for figures in rounds] for name in rounds[0]}, "disk_share": shares}
    return {**{name: statistics.median(values) for name, values in series.items()}, "rounds": series}
