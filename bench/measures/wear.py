"""The bytes that an aged node writes for each byte that it is given, which decide the life of an SSD.

A node of one shard is loaded in bulk, and its records are overwritten until compaction has settled. The kernel then counts
the node's writes during each of several loads. The baseline is what the bulk load cost.
"""

import contextlib
import dataclasses
import subprocess
import time
from pathlib import Path

from measures import Row
from measures.sustained import check_builds
from measures.sustained_nodes import PATIENCE_S, start_nodes
from measures.sustained_plan import MIB, SEGMENT_BYTES
from script import run

RECORDS, VALUE_BYTES = 200_000, 4000
STORED_BYTES = 4150  # about what a record takes in the log
MEMORY_BYTES = 256 * MIB
# Like the reserve, these bytes hold no records: the two segments that compaction keeps free, and the log's next one.
FIXED_DISK_BYTES = 3 * SEGMENT_BYTES
POLL_S = 0.25

# A pass has as many puts as there are records. Each load begins with a part of a pass that is not measured.
SETTLING_PASSES, WARM_UP_PASSES = 2, 0.05
# The records per call, the calls in flight, and the passes to measure. The puts of a "crowd" share their commits.
LOADS = {"batches": (64, 8, 1), "crowd": (1, 16, 0.6), "singles": (1, 4, 0.4)}
GOALS = {"wear.zipfian.70.batches": 3.0, "wear.zipfian.70.crowd": 3.0}


@dataclasses.dataclass
class Counters:
    """What a node has done since its start."""
    records: int
    written_bytes: int
    zeroed_bytes: int

    @classmethod
    def read(cls, nodes):
        stats = nodes.stats()[0]
        return cls(stats["records_written"], nodes.disk_bytes("write")[0], stats["zeroed_bytes"])

    def costs_since(self, earlier):
        """Returns the bytes written per byte put, and the zeros among them."""
        put_bytes = (self.records - earlier.records) * VALUE_BYTES
        return (self.written_bytes - earlier.written_bytes) / put_bytes, (self.zeroed_bytes - earlier.zeroed_bytes) / put_bytes


def bench_command(nodes, verb, *options):
    return [str(word) for word in (
        f"{nodes.programs}/kho-bench", verb, "--cluster", nodes.cluster, "--certs", f"{nodes.scratch}/pki/admin/bench",
        "--records", nodes.records, "--value", VALUE_BYTES, "--incompressible", "--warmup", "0s", *options)]


@contextlib.contextmanager
def overwriting(nodes, distribution, name):
    """Yields the Popen of one of the LOADS, which overwrites the records until the context ends."""
    batch, inflight, _ = LOADS[name]
    command = bench_command(nodes, "put", "--loaded", "--seconds", "60m", "--distribution", distribution,
                            "--batch", batch, "--inflight", inflight)
    with (Path(nodes.scratch, "load.log").open("wb") as log,
          subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as load):
        try:
            yield load
        finally:
            load.terminate()


def await_passes(nodes, load, passes):
    """Returns the Counters once the node has stored that many more passes."""
    counters, progress_s = Counters.read(nodes), time.monotonic()
    goal = counters.records + passes * nodes.records

    while counters.records < goal:
        time.sleep(POLL_S)
        earlier, counters = counters, Counters.read(nodes)
        if counters.records > earlier.records:
            progress_s = time.monotonic()
        if load.poll() is not None or time.monotonic() > progress_s + PATIENCE_S:
            log = Path(nodes.scratch, "load.log").read_text(errors="replace")
            raise RuntimeError(f"the overwrites have stopped:\n{log[-4000:]}")
    return counters


@contextlib.contextmanager
def loaded_node(bench, live_percent):
    """Yields SmallNodes of one loaded node, and the bytes that the load has written per byte put."""
    records = bench.scaled(RECORDS)
    log_bytes = records * STORED_BYTES * 100 // live_percent + FIXED_DISK_BYTES

    # kho-bench stops once it has used half of the free space, so most of the disk is the reserve.
    with start_nodes(bench.programs, bench.programs, records, MEMORY_BYTES, 3 * log_bytes,
                     names=["a"], shards=1, reserve_bytes=2 * log_bytes) as nodes:
        empty = Counters.read(nodes)
        run(*bench_command(nodes, "get", "--keep", "--seconds", "50ms"))  # It loads the records first.
        fresh, _ = Counters.read(nodes).costs_since(empty)
        if fresh == 0:
            raise RuntimeError("the kernel has counted no disk writes; set TMPDIR to a directory on a disk")
        yield nodes, fresh


def case_rows(bench, distribution, live_percent, loads):
    with loaded_node(bench, live_percent) as (nodes, fresh):
        with overwriting(nodes, distribution, "batches") as load:
            await_passes(nodes, load, SETTLING_PASSES)

        for name in loads:
            _, _, passes = LOADS[name]
            with overwriting(nodes, distribution, name) as load:
                before = await_passes(nodes, load, WARM_UP_PASSES)
                written, zeros = await_passes(nodes, load, passes).costs_since(before)

            row = f"wear.{distribution}.{live_percent}.{name}"
            yield Row(row, written, "per byte put", fresh, "a fresh load", at_most=GOALS.get(row))
            yield Row(f"{row}.zeros", zeros, "per byte put")


def wear_rows(bench, live_percents, loads):
    check_builds(bench)
    for distribution in "uniform", "zipfian":
        for live_percent in live_percents:
            yield from case_rows(bench, distribution, live_percent, loads)


def measure_wear(bench):
    """The bytes written per byte put, if values of 4,000 bytes are overwritten singly or in batches, on a disk that
    is 50, 70 or 85 % live. It writes about 80 GB in ten minutes, so it runs only if you name it."""
    return wear_rows(bench, [50, 70, 85], LOADS)


def measure_wear_50(bench):
    """Only the batches of the measure wear, at 50 % live."""
    return wear_rows(bench, [50], ["batches"])


def measure_wear_70(bench):
    """Only the batches of the measure wear, at 70 % live."""
    return wear_rows(bench, [70], ["batches"])


def measure_wear_85(bench):
    """Only the batches of the measure wear, at 85 % live."""
    return wear_rows(bench, [85], ["batches"])


for measure in measure_wear, measure_wear_50, measure_wear_70, measure_wear_85:
    measure.only_by_name = True
