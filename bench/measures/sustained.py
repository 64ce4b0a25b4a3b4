"""The rates and the costs of nodes in their second year, beside those of fresh nodes.

The same load runs in three *states*: on "fresh" nodes with plenty of room, on "aged" nodes, and on those while a
consumer has "followed" the feed. Failed calls are results. Only bad data, or a load that cannot go on, fails the measure.
"""

import collections
import dataclasses
import os
import sys
import time
from pathlib import Path

from measures import Row, sustained_chart, version_of
from measures.sustained_nodes import AUDIT_BYTES, MIB, RESERVE_BYTES, SEGMENT_BYTES, SHARDS, Phase, start_nodes

RECORDS = 1_800_000
RECORDS_MIN = 12_288  # WORKER_RECORDS_MIN of bench/sustained/worker.h
STORED_BYTES = 1100  # about what a record of the load takes in the log
LIVE_SHARE, OVERWRITES, DATA_OVER_CACHE = 0.7, 2, 10
FRESH_LIVE_SHARE = 0.1
WARM_UP_S = 10
SECONDS = {"fresh": 40, "aged": 80, "followed": 80}
SECONDS_MIN = 4  # On a busy machine, a shorter phase may complete no call.

# What a node needs even without records: for each shard, the segments that it writes, prepares and compacts.
FIXED_DISK_BYTES = RESERVE_BYTES + AUDIT_BYTES + SHARDS * 3 * SEGMENT_BYTES
# The formula of node/doc/sizing.md leaves some memory to the cache. A secured shard does not start below the minimum.
SHARD_MEMORY_BYTES, KEY_MEMORY_BYTES, SHARD_MEMORY_BYTES_MIN = 104 * MIB, 62, 109 * MIB

# The goals are ratios to fresh nodes.
SENT_GOAL, WRITTEN_GOAL = 1.1, 3.0
# A put succeeds with two copies, so a build that abandons the third would seem to send and write less.
STORED_GOAL = 0.99


@dataclasses.dataclass
class State:
    """The results of the load in one state."""
    phase: Phase
    seconds: int  # after which the workers started no more calls
    hit_percent: float
    written_bytes: int  # by all nodes
    stored_records: int  # by the node that has stored the fewest

    def timed_totals(self):
        """Returns the totals of each second until the workers were told to stop."""
        end = next(number for number, total in enumerate(self.phase.totals) if total["seconds"] >= self.seconds)
        return self.phase.totals[:end + 1]

    def figures(self):
        """Returns the value and the unit of each figure, by its name."""
        last, summary = self.timed_totals()[-1], self.phase.summary
        put_bytes = summary["put_bytes"] or 1
        return {"puts": (last["put"] / last["seconds"], "records/s"),
                "gets": (last["get"] / last["seconds"], "records/s"),
                "put.p99": (summary["put"]["p99_ms"], "ms"),
                "get.p99": (summary["get"]["p99_ms"], "ms"),
                "hits": (self.hit_percent, "%"),
                "sent": (summary["sent_bytes"] / put_bytes, "per byte put"),
                "written": (self.written_bytes / put_bytes, "per byte put")}


def check_counters(label, state):
    """A counter that has not moved would meet its goal."""
    causes = {"puts": "no put has succeeded", "gets": "no get has succeeded", "sent": "the load has not seen libkho send",
              "written": "the kernel has counted no disk writes; set TMPDIR to a directory on a disk"}
    figures = state.figures()
    for name, cause in causes.items():
        if figures[name][0] == 0:
            raise RuntimeError(f"{label}: {cause}")


def check_data(label, summary):
    faults = {"lost": "reads have missed an acknowledged write", "wrong": "reads have returned a wrong value",
              "missed": "changed records have not reached the consumer"}
    found = [f"{summary[name]:,} {text}" for name, text in faults.items() if summary[name]]
    if found:
        raise RuntimeError(f"{label}: {', and '.join(found)}")


class Trial:
    """The phases of the load on one cluster. It checks the data that each of them reads."""

    def __init__(self, bench, nodes, name):
        self.bench, self.nodes, self.name = bench, nodes, name
        self.empty = nodes.stats()
        self.phases = []
        self.untimed_failures = collections.Counter()
        self.cache_bytes = 0

    def run(self, phase, activity, seconds=None):
        label = f"{self.name}, {activity}"
        result = self.nodes.run_phase(phase, label, seconds)
        check_data(label, result.summary)

        self.phases.append(result)
        print(f"{label}: {len(result.totals)} s, {sum(result.failures().values()):,} failed calls", file=sys.stderr)
        return result

    def run_untimed(self, phase, activity, seconds=None):
        result = self.run(phase, activity, seconds)
        self.untimed_failures.update(result.failures())
        return result

    def warm_up(self):
        # A replica that has refused writes is behind. In production, the repair daemon would have seen to that.
        began, code = time.monotonic(), self.nodes.repair()
        print(f"{self.name}, repairing: {time.monotonic() - began:.0f} s, {code}", file=sys.stderr)

        self.run_untimed("mix", "warming up", self.bench.scaled(WARM_UP_S))

    def measure(self, state):
        def growth(name):
            return sum(new[name] - old[name] for old, new in zip(before, after))

        seconds = max(self.bench.scaled(SECONDS[state]), SECONDS_MIN)
        before, written = self.nodes.stats(), sum(self.nodes.disk_bytes("write"))
        if state == "followed":
            phase = self.run("follow", "measuring with a consumer", seconds)
        else:
            phase = self.run("mix", "measuring", seconds)
        written, after = sum(self.nodes.disk_bytes("write")) - written, self.nodes.stats()

        # The nodes do not report the size of their caches. All memory that they have gained outside the index bounds it.
        for empty, full in zip(self.empty, after):
            gained = (full["memory_bytes"] - full["index_bytes"]) - (empty["memory_bytes"] - empty["index_bytes"])
            self.cache_bytes = max(self.cache_bytes, gained)

        stored = min(new["records_written"] - old["records_written"] for old, new in zip(before, after))
        result = State(phase, seconds, 100 * growth("cache_hits") / (growth("reads") or 1), written, stored)
        check_counters(f"{self.name}, {state}", result)
        return result


def start_sized_nodes(bench, programs, live_share):
    """Returns a context manager for nodes whose records will take that share of their disks. With few records, the
    disks must be larger than that."""
    records = max(bench.scaled(RECORDS), RECORDS_MIN)
    live_bytes = records * STORED_BYTES
    disk_bytes = max(round(live_bytes / live_share), live_bytes + FIXED_DISK_BYTES)
    memory_bytes = max(SHARDS * SHARD_MEMORY_BYTES + records * KEY_MEMORY_BYTES, SHARDS * SHARD_MEMORY_BYTES_MIN)
    return start_nodes(programs, bench.programs, records, memory_bytes, disk_bytes)


def failure_rows(name, failures, goal):
    yield Row(f"{name}.failed", sum(failures.values()), "calls", at_most=goal)
    for cause, calls in sorted(failures.items()):
        yield Row(f"{name}.failed.{cause}", calls, "calls")


def state_rows(name, states):
    """Yields the figures of the aged states beside those of the fresh one, and the failed calls of all three."""
    fresh, goals = states["fresh"].figures(), {"sent": SENT_GOAL, "written": WRITTEN_GOAL}
    yield from failure_rows(f"{name}.fresh", states["fresh"].phase.failures(), 0)

    for state in "aged", "followed":
        for figure, (value, unit) in states[state].figures().items():
            yield Row(f"{name}.{state}.{figure}", value, unit, fresh[figure][0], "fresh nodes", at_most=goals.get(figure))
        yield from failure_rows(f"{name}.{state}", states[state].phase.failures(), 0)

    for state, result in states.items():
        yield Row(f"{name}.{state}.stored", result.stored_records, "records", result.phase.summary["put"]["records"], "those put",
                  at_least=STORED_GOAL)

    yield Row(f"{name}.followed.lag", states["followed"].phase.summary["lag_ms"] / 1000, "s")


def run_build(bench, programs, name):
    """Yields the rows of one build, whose names start with `name`. Returns its States by their names."""
    version = version_of(programs)
    with start_sized_nodes(bench, programs, FRESH_LIVE_SHARE) as nodes:
        fresh = Trial(bench, nodes, f"{version} on fresh nodes")
        library = fresh.run_untimed("write", "loading").summary["library"]
        if library not in version.split():
            raise RuntimeError(f"the load has used libkho {library} instead of that of {programs}")

        fresh.warm_up()
        states = {"fresh": fresh.measure("fresh")}
        fresh.run_untimed("check", "checking")

    with start_sized_nodes(bench, programs, LIVE_SHARE) as nodes:
        aged = Trial(bench, nodes, f"{version} on aged nodes")
        aged.run_untimed("write", "loading")
        loaded = min(nodes.stats(), key=lambda stats: stats["segment_bytes"])  # No record is dead yet.
        passes = [aged.run_untimed("write", f"overwriting ({number + 1} of {OVERWRITES})") for number in range(OVERWRITES)]

        aged.warm_up()
        states.update({state: aged.measure(state) for state in ("aged", "followed")})
        checked = aged.run_untimed("check", "checking").summary["good"]

    # These rows show whether the nodes really were in their second year.
    live_bytes, disk_bytes = loaded["segment_bytes"], loaded["disk_total"]
    overwrites = sum(phase.summary["put"]["records"] for phase in passes)
    fullest_bytes = max(phase.fullest_bytes for phase in aged.phases)
    yield Row(f"{name}.live", live_bytes / 1e6, "MB", disk_bytes / 1e6, "the disk", at_least=LIVE_SHARE)
    yield Row(f"{name}.fullest", fullest_bytes / 1e6, "MB", disk_bytes / 1e6, "the disk", at_most=1)
    yield Row(f"{name}.data", live_bytes / 1e6, "MB", aged.cache_bytes / 1e6, "the cache", at_least=DATA_OVER_CACHE)
    yield Row(f"{name}.overwritten", overwrites, "records", nodes.records, "all records", at_least=OVERWRITES)
    yield Row(f"{name}.checked", checked, "records", nodes.records, "all records", at_least=1)

    yield from failure_rows(f"{name}.untimed", fresh.untimed_failures + aged.untimed_failures, 0)
    yield from state_rows(name, states)
    return states


def check_builds(bench):
    for tool in "sustained_load", "../lib/libsmall_disk.so":
        if not os.path.exists(f"{bench.programs}/{tool}"):
            raise RuntimeError(f"there is no {bench.programs}/{tool}; build all of that directory")

    # Without this library, the load would use that of its own build.
    for programs in bench.programs, bench.before:
        if not os.path.exists(f"{programs}/../lib/libkho.so.1"):
            raise RuntimeError(f"there is no {programs}/../lib/libkho.so.1; build all of that directory")


def measure_sustained(bench):
    """Twelve processes write or read with skew, on disks that are 70 % live, hold ten times the cache and have been
    overwritten twice, without and with a consumer of the feed. The baseline is the same load on fresh nodes. Fails if
    any record is lost or wrong, or has not reached the consumer. With --before, it also runs with that build. It needs
    about ten minutes per build and 15 GB of disk, so it runs only if you name it."""
    check_builds(bench)

    builds = {}
    if bench.before != bench.programs:
        builds["old"] = bench.before, (yield from run_build(bench, bench.before, "sustained.before"))
    builds["new"] = bench.programs, (yield from run_build(bench, bench.programs, "sustained"))

    if bench.chart:
        versions = {build: version_of(programs) for build, (programs, _) in builds.items()}
        totals = {build: {name: state.timed_totals() for name, state in states.items()} for build, (_, states) in builds.items()}
        Path(bench.chart).write_text(sustained_chart.render(totals, versions), encoding="utf-8")


measure_sustained.only_by_name = True
