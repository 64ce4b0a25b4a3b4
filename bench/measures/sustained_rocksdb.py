"""RocksDB, with and without BlobDB, as the baseline of one aged node.

Each store gets the writers of the measure sustained, with the same records, batches, skew and disk, and syncs every put. There
are no readers: within RocksDB's process they would never wait for a network, and so take the writers' CPU time.
"""

import dataclasses
import os
import subprocess
import sys
from collections.abc import Iterator

from measures import Bench, Row
from measures.sustained import LIVE_SHARE, OVERWRITES, SECONDS_MIN, check_builds, check_data, failure_rows, start_planned_nodes
from measures.sustained_nodes import NAMES, Phase, Target
from measures.sustained_plan import MIB, Load, Plan, plan_node
from script import scratch_directory

NAME = "sustained-rocksdb"
WARM_UP_S, SECONDS = 30, 60
# RocksDB cannot be told the size of its disk. Its files are therefore sized so that this many fit beside the live data.
# With the limits below, that is about what its logs, its backlog and the outputs of its compactions take at most.
SPARE_FILES = 32


def rocksdb_options(plan: Plan, has_blobs: bool) -> str:
    """Returns the options that differ from RocksDB's defaults."""
    file_bytes = (plan.disk_bytes - plan.records * Load().stored_bytes) // SPARE_FILES
    options: dict[str, object] = {
        "create_if_missing": "true", "compression": "kLZ4Compression", "max_background_jobs": 4, "max_write_buffer_number": 4,
        "write_buffer_size": file_bytes, "target_file_size_base": file_bytes, "max_bytes_for_level_base": 4 * file_bytes,
        # Like a node, it must not have all its data in the page cache.
        "use_direct_reads": "true", "use_direct_io_for_flush_and_compaction": "true", "compaction_readahead_size": 2 * MIB,
        # By default, the writers could run ahead of compaction by more than the whole disk.
        "level_compaction_dynamic_level_bytes": "true", "level0_slowdown_writes_trigger": 8, "level0_stop_writes_trigger": 12,
        "soft_pending_compaction_bytes_limit": 16 * file_bytes, "hard_pending_compaction_bytes_limit": 32 * file_bytes,
        # By default, a slowdown would allow only 16 MiB per second, and only four puts would share a sync.
        "delayed_write_rate": 256 * MIB, "max_write_batch_group_size_bytes": 8 * MIB, "enable_pipelined_write": "true"}

    if has_blobs:
        # The keys alone take a small part of the space, so the tree is smaller. Only its compactions collect dead blobs.
        options |= {"enable_blob_files": "true", "blob_file_size": file_bytes, "blob_compression_type": "kLZ4Compression",
                    "target_file_size_base": file_bytes // 32, "max_bytes_for_level_base": file_bytes // 8,
                    "enable_blob_garbage_collection": "true", "blob_garbage_collection_force_threshold": 1 - LIVE_SHARE,
                    "blob_compaction_readahead_size": 2 * MIB}
    return ";".join(f"{name}={value}" for name, value in options.items())


class RocksDB(Target):
    """A database that each phase opens in the process of its load."""

    def __init__(self, program: str, scratch: str, records: int, options: str) -> None:
        self.program, self.scratch, self.records, self.options = program, scratch, records, options

    def start_load(self, phase: str) -> "subprocess.Popen[bytes]":
        arguments = Load().arguments(self.scratch, self.records)
        # The check reads one record after the other, which is slow without the kernel's readahead.
        options = self.options + (";use_direct_reads=false;advise_random_on_open=false" if phase == "check" else "")
        return subprocess.Popen([self.program, phase, *arguments, f"{self.scratch}/{NAMES[0]}", options],
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def store_pids(self, load: "subprocess.Popen[bytes]") -> list[int]:
        return [load.pid]


@dataclasses.dataclass
class Outcome:
    """What one store has shown in its steady state."""
    figures: dict[str, tuple[float, str]]  # the value and the unit by the figure's name
    halves: tuple[float, float]  # the puts per second in the first and the second half of the time
    fullest_bytes: int
    failures: dict[str, int]


def outcome_of(phase: Phase, warm_up_s: int, seconds: int) -> Outcome:
    """Evaluates the `seconds` of a phase that follow its warm-up."""
    first, middle, last = (next(total for total in phase.totals if total["seconds"] >= warm_up_s + offset)
                           for offset in (0, seconds // 2, seconds))
    puts, written_bytes = last["put"] - first["put"], last["written_bytes"] - first["written_bytes"]
    if first is middle or middle is last:
        raise RuntimeError("the load has not reported for seconds; repeat the measure on an idle machine")
    if puts == 0:
        raise RuntimeError("no put has succeeded")
    if written_bytes == 0:
        raise RuntimeError("the kernel has counted no disk writes; set TMPDIR to a directory on a disk")

    def rate(start: dict[str, float], end: dict[str, float]) -> float:
        return (end["put"] - start["put"]) / (end["seconds"] - start["seconds"])

    record_bytes = phase.summary["put_bytes"] / phase.summary["put"]["records"]
    figures = {"puts": (rate(first, last), "records/s"),
               "put.p99": (phase.summary["put"]["p99_ms"], "ms"),
               "written": (written_bytes / (puts * record_bytes), "per byte put"),
               "cpu": ((last["cpu_s"] - first["cpu_s"]) * 1e6 / puts, "µs per put")}
    fullest_bytes = max(total["files_bytes"] for total in phase.totals if total["seconds"] >= warm_up_s)
    return Outcome(figures, (rate(first, middle), rate(middle, last)), fullest_bytes, phase.failures())


def age_and_measure(target: Target, name: str, size: float) -> Outcome:
    def run(phase: str, activity: str, seconds: int | None = None) -> Phase:
        result = target.run_phase(phase, f"{name}, {activity}", seconds)
        check_data(f"{name}, {activity}", result.summary)
        print(f"{name}, {activity}: done, with version {result.summary['library']}", file=sys.stderr)
        return result

    run("write", "loading")
    for number in range(OVERWRITES):
        run("write", f"overwriting ({number + 1} of {OVERWRITES})")

    # One phase has both the warm-up and the measurement, because a pause would let compaction catch up.
    warm_up_s, seconds = max(round(WARM_UP_S * size), 1), max(round(SECONDS * size), SECONDS_MIN)
    phase = run("overwrite", "measuring", warm_up_s + seconds)
    run("check", "checking")
    return outcome_of(phase, warm_up_s, seconds)


def store_rows(store: str, outcome: Outcome, plan: Plan) -> Iterator[Row]:
    """Yields the rows that show whether a store was steady, and stayed within its disk."""
    yield Row(f"{NAME}.{store}.steady", outcome.halves[1], "records/s", outcome.halves[0], "the first half")
    yield Row(f"{NAME}.{store}.fullest", outcome.fullest_bytes / 1e6, "MB", plan.disk_bytes / 1e6, "the disk", at_most=1)
    yield from failure_rows(f"{NAME}.{store}", outcome.failures, 0)


def measure_sustained_rocksdb(bench: Bench) -> Iterator[Row]:
    """The puts of sustained on one aged node with one replica. The baselines are RocksDB with and without BlobDB, with
    the same records, synced batches and disk. It needs the package librocksdb-dev, and runs only if you name it."""
    check_builds(bench)
    program, build = f"{bench.programs}/rocksdb_load", os.path.dirname(bench.programs)
    if not os.path.exists(program):
        raise RuntimeError(f"there is no {program}; install the package librocksdb-dev, and run "
                           f"'cmake {build} && cmake --build {build} --target rocksdb_load'")

    plan = plan_node(Load(), bench.size, LIVE_SHARE)
    with start_planned_nodes(bench, bench.programs, Load(), plan, NAMES[:1]) as node:
        kho = age_and_measure(node, "kho", bench.size)
    yield from store_rows("kho", kho, plan)

    for name, has_blobs in ("RocksDB", False), ("BlobDB", True):
        with scratch_directory() as scratch:
            database = RocksDB(program, scratch, plan.records, rocksdb_options(plan, has_blobs))
            baseline = age_and_measure(database, name, bench.size)

        yield from store_rows(name.lower(), baseline, plan)
        for figure, (value, unit) in kho.figures.items():
            yield Row(f"{NAME}.over-{name.lower()}.{figure}", value, unit, baseline.figures[figure][0], name)


measure_sustained_rocksdb.only_by_name = True  # type: ignore[attr-defined]
