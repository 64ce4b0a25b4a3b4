"""The rates and the costs of nodes in their second year, beside those of fresh nodes.

The same load runs in three *states*: on "fresh" nodes with plenty of room, on "aged" nodes, and on those while a
consumer has "followed" the feed. Failed calls are results. Only bad data, or a load that cannot go on, fails the measure.
"""

import collections
import dataclasses
import itertools
import os
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path

from measures import Bench, Row, sustained_chart, version_of
from measures.sustained_nodes import NAMES, Phase, SmallNodes, start_nodes
from measures.sustained_plan import Load, Plan, plan_node

LIVE_SHARE, OVERWRITES, DATA_OVER_CACHE = 0.7, 2, 10
FRESH_LIVE_SHARE = 0.1
WARM_UP_S, SETTLE_S, LONE_PUTS_S = 10, 20, 10
SECONDS = {"fresh": 40, "aged": 80, "followed": 80}
SECONDS_MIN = 4  # On a busy machine, a shorter phase may complete no call.

SENT_GOAL = 1.1  # over fresh nodes
# A put succeeds with two copies, so a build that abandons the third would seem to send and write less.
REPAIRED_GOAL = 0.01


@dataclasses.dataclass(frozen=True)
class Case:
    """One measure. Its name starts the names of its rows."""
    name: str
    load: Load = Load()
    live_share: float = LIVE_SHARE  # of the usable space
    states: tuple = "fresh", "aged"  # unless --states selects others
    written_goal: float = 2.2  # over fresh nodes
    cpu_goal: float = 1.3  # over fresh nodes, without a consumer


@dataclasses.dataclass
class State:
    """The results of the load in one state."""
    phase: Phase
    seconds: int  # after which the workers started no more calls
    hit_percent: float
    written_bytes: int  # by all nodes
    cpu_s: float  # of all nodes
    repaired_records: int  # that a repair has copied afterwards
    unrepaired_puts: int  # the records that had been put since the previous repair

    def timed_totals(self):
        """Returns the totals of each second until the workers were told to stop."""
        end = next(number for number, total in enumerate(self.phase.totals) if total["seconds"] >= self.seconds)
        return self.phase.totals[:end + 1]

    def stalled_seconds(self):
        """Returns the seconds without any put. The first one does not count, because the workers connect in it."""
        return sum(round(end["seconds"] - start["seconds"])
                   for start, end in itertools.pairwise(self.timed_totals()) if end["put"] == start["put"])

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
                "written": (self.written_bytes / put_bytes, "per byte put"),
                "cpu": (self.cpu_s * 1e6 / (summary["put"]["records"] or 1), "µs per put")}


@dataclasses.dataclass
class Results:
    """What one build has shown."""
    states: dict = dataclasses.field(default_factory=dict)  # the States by their names
    delays: dict = dataclasses.field(default_factory=dict)  # of aged nodes: the value and the unit by the figure's name
    untimed_failures: collections.Counter = dataclasses.field(default_factory=collections.Counter)


def check_counters(label, state):
    """A counter that has not moved would meet its goal."""
    causes = {"puts": "no put has succeeded", "gets": "no get has succeeded", "sent": "the load has not seen libkho send",
              "written": "the kernel has counted no disk writes; set TMPDIR to a directory on a disk"}
    figures = state.figures()
    for name, cause in causes.items():
        if figures[name][0] == 0:
            raise RuntimeError(f"{label}: {cause}")


def check_data(label: str, summary: dict) -> None:
    faults = {"lost": "reads have missed an acknowledged write", "wrong": "reads have returned a wrong value",
              "missed": "changed records have not reached the consumer"}
    found = [f"{summary[name]:,} {text}" for name, text in faults.items() if summary[name]]
    if found:
        raise RuntimeError(f"{label}: {', and '.join(found)}")


class Trial:
    """The phases of the load on one cluster. It checks the data that each of them reads."""

    def __init__(self, bench, nodes, name, untimed_failures):
        self.bench, self.nodes, self.name = bench, nodes, name
        self.empty = nodes.stats()
        self.phases = []
        self.untimed_failures = untimed_failures
        self.cache_bytes = self.unrepaired_puts = 0

    def run(self, phase, activity, seconds=None):
        label = f"{self.name}, {activity}"
        result = self.nodes.run_phase(phase, label, seconds)
        check_data(label, result.summary)

        self.phases.append(result)
        self.unrepaired_puts += result.summary["put"]["records"]
        print(f"{label}: {len(result.totals)} s, {sum(result.failures().values()):,} failed calls", file=sys.stderr)
        return result

    def run_untimed(self, phase, activity, seconds=None):
        result = self.run(phase, activity, seconds)
        self.untimed_failures.update(result.failures())
        return result

    def load(self):
        library = self.run_untimed("write", "loading").summary["library"]
        if library not in version_of(self.nodes.programs).split():
            raise RuntimeError(f"the load has used libkho {library} instead of that of {self.nodes.programs}")

    def repair(self):
        """Returns the records that a repair copies, and those that have been put since the previous one."""
        began, (code, copied) = time.monotonic(), self.nodes.repair()
        print(f"{self.name}, repairing: {time.monotonic() - began:.0f} s, {code}", file=sys.stderr)
        if code != "OK":
            self.untimed_failures[f"repair.{code}"] += 1

        puts, self.unrepaired_puts = self.unrepaired_puts, 0
        return copied, puts

    def warm_up(self):
        # A replica that has refused writes is behind. In production, the repair daemon would have seen to that.
        self.repair()
        self.run_untimed("mix", "warming up", self.bench.scaled(WARM_UP_S))

    def settle(self):
        """Runs the load until it has put as many records as there are. Before that, compaction still meets the segments
        that the ageing has left, and not those of this load."""
        while self.unrepaired_puts < self.nodes.records:
            if not self.run_untimed("mix", "settling", max(self.bench.scaled(SETTLE_S), SECONDS_MIN)).summary["put"]["records"]:
                break

    def measure(self, state):
        def growth(name):
            return sum(new[name] - old[name] for old, new in zip(before, after))

        seconds = max(self.bench.scaled(SECONDS[state]), SECONDS_MIN)
        before, written, cpu_s = self.nodes.stats(), sum(self.nodes.disk_bytes("write")), self.nodes.cpu_seconds()
        if state == "followed":
            phase = self.run("follow", "measuring with a consumer", seconds)
        else:
            phase = self.run("mix", "measuring", seconds)
        written, cpu_s = sum(self.nodes.disk_bytes("write")) - written, self.nodes.cpu_seconds() - cpu_s
        after = self.nodes.stats()

        # The nodes do not report the size of their caches. All memory that they have gained outside the index bounds it.
        for empty, full in zip(self.empty, after):
            gained = (full["memory_bytes"] - full["index_bytes"]) - (empty["memory_bytes"] - empty["index_bytes"])
            self.cache_bytes = max(self.cache_bytes, gained)

        result = State(phase, seconds, 100 * growth("cache_hits") / (growth("reads") or 1), written, cpu_s, *self.repair())
        check_counters(f"{self.name}, {state}", result)
        return result


def start_planned_nodes(bench: Bench, programs: str, load: Load, plan: Plan,
                        names: tuple[str, ...] = NAMES) -> AbstractContextManager[SmallNodes]:
    return start_nodes(programs, bench.programs, plan.records, plan.memory_bytes, plan.disk_bytes, names, plan.shards, load=load)


def failure_rows(name: str, failures: dict[str, int], goal: int) -> Iterator[Row]:
    yield Row(f"{name}.failed", sum(failures.values()), "calls", at_most=goal)
    for cause, calls in sorted(failures.items()):
        yield Row(f"{name}.failed.{cause}", calls, "calls")


def state_rows(name, case, states):
    """Yields the figures of each state. Those of aged nodes have fresh ones as their baseline, if these have run."""
    for state, result in states.items():
        goals = {"sent": SENT_GOAL, "written": case.written_goal, "cpu": case.cpu_goal if state == "aged" else None}
        for figure, (value, unit) in result.figures().items():
            if state == "fresh" or "fresh" not in states:
                yield Row(f"{name}.{state}.{figure}", value, unit)
            else:
                baseline, _ = states["fresh"].figures()[figure]
                yield Row(f"{name}.{state}.{figure}", value, unit, baseline, "fresh nodes", at_most=goals.get(figure))

        yield from failure_rows(f"{name}.{state}", result.phase.failures(), 0)
        yield Row(f"{name}.{state}.stalled", result.stalled_seconds(), "s", at_most=0)
        yield Row(f"{name}.{state}.repaired", result.repaired_records, "records", result.unrepaired_puts, "those put",
                  at_most=REPAIRED_GOAL)
        if state == "followed":
            yield Row(f"{name}.followed.lag", result.phase.summary["lag_ms"] / 1000, "s")


def gain_rows(case, new, old):
    """Yields the figures of a build over those of an earlier one. Both are Results."""
    for state in new.states:
        for figure in "puts", "gets":
            (value, unit), (baseline, _) = new.states[state].figures()[figure], old.states[state].figures()[figure]
            yield Row(f"{case.name}.gain.{state}.{figure}", value, unit, baseline, "the earlier build", at_least=1)

    for figure, (value, unit) in new.delays.items():
        yield Row(f"{case.name}.gain.{figure}", value, unit, old.delays[figure][0], "the earlier build", at_most=1)


def run_fresh(bench, programs, case, results):
    with start_planned_nodes(bench, programs, case.load, plan_node(case.load, bench.size, FRESH_LIVE_SHARE)) as nodes:
        trial = Trial(bench, nodes, f"{version_of(programs)} on fresh nodes", results.untimed_failures)
        trial.load()
        trial.warm_up()
        results.states["fresh"] = trial.measure("fresh")
        trial.run_untimed("check", "checking")


def run_aged(bench, programs, case, states, name, results):
    """Measures in `states`, and yields the rows that show whether the nodes really were in their second year."""
    plan = plan_node(case.load, bench.size, case.live_share)
    with start_planned_nodes(bench, programs, case.load, plan) as nodes:
        trial = Trial(bench, nodes, f"{version_of(programs)} on aged nodes", results.untimed_failures)
        trial.load()
        loaded = min(nodes.stats(), key=lambda stats: stats["segment_bytes"])  # No record is dead yet.
        passes = [trial.run_untimed("write", f"overwriting ({number + 1} of {OVERWRITES})") for number in range(OVERWRITES)]

        trial.warm_up()
        trial.settle()
        results.states.update({state: trial.measure(state) for state in states})
        lone = trial.run_untimed("lone", "putting single records", bench.scaled(LONE_PUTS_S))
        checked = trial.run_untimed("check", "checking").summary["good"]
        results.delays = {"lone.p99": (lone.summary["put"]["p99_ms"], "ms"), "start-up": (nodes.start_up_seconds() * 1000, "ms")}

    live_bytes = loaded["segment_bytes"]
    overwrites = sum(phase.summary["put"]["records"] for phase in passes)
    fullest_bytes = max(phase.fullest_bytes for phase in trial.phases)
    yield Row(f"{name}.live", live_bytes / 1e6, "MB", plan.usable_bytes / 1e6, "the usable space", at_least=case.live_share)
    yield Row(f"{name}.fullest", fullest_bytes / 1e6, "MB", loaded["disk_total"] / 1e6, "the disk", at_most=1)
    yield Row(f"{name}.data", live_bytes / 1e6, "MB", trial.cache_bytes / 1e6, "the cache", at_least=DATA_OVER_CACHE)
    yield Row(f"{name}.overwritten", overwrites, "records", nodes.records, "all records", at_least=OVERWRITES)
    yield Row(f"{name}.checked", checked, "records", nodes.records, "all records", at_least=1)


def run_build(bench, programs, case, name):
    """Yields the rows of one build, whose names start with `name`. Returns its Results."""
    results, states = Results(), bench.states or case.states
    if "fresh" in states:
        run_fresh(bench, programs, case, results)
    if aged_states := [state for state in states if state != "fresh"]:
        yield from run_aged(bench, programs, case, aged_states, name, results)

    yield from failure_rows(f"{name}.untimed", results.untimed_failures, 0)
    yield from state_rows(name, case, results.states)
    for figure, (value, unit) in results.delays.items():
        yield Row(f"{name}.{figure}", value, unit)
    return results


def check_builds(bench: Bench) -> None:
    for tool in "sustained_load", "../lib/libsmall_disk.so":
        if not os.path.exists(f"{bench.programs}/{tool}"):
            raise RuntimeError(f"there is no {bench.programs}/{tool}; build all of that directory")

    # Without this library, the load would use that of its own build.
    for programs in bench.programs, bench.before:
        if not os.path.exists(f"{programs}/../lib/libkho.so.1"):
            raise RuntimeError(f"there is no {programs}/../lib/libkho.so.1; build all of that directory")


def run_case(bench, case):
    """Yields all rows of a Case. Returns the programs and the Results of the build "new", and possibly of "old"."""
    check_builds(bench)

    builds = {}
    if bench.before != bench.programs:
        builds["old"] = bench.before, (yield from run_build(bench, bench.before, case, f"{case.name}.before"))
    builds["new"] = bench.programs, (yield from run_build(bench, bench.programs, case, case.name))

    if "old" in builds:
        yield from gain_rows(case, builds["new"][1], builds["old"][1])
    return builds


def measure_sustained(bench):
    """Twelve processes write or read with skew, on disks whose usable space is 70 % live, and that hold ten times the
    cache and have been overwritten twice, without and with a consumer of the feed. The baseline is the same load on
    fresh nodes. Fails if any record is lost or wrong, or has not reached the consumer. With --before, it also runs with
    that build. It needs about ten minutes per build and 15 GB of disk, so it runs only if you name it."""
    builds = yield from run_case(bench, Case("sustained", states=tuple(SECONDS)))

    if bench.chart:
        versions = {build: version_of(programs) for build, (programs, _) in builds.items()}
        totals = {build: {name: state.timed_totals() for name, state in results.states.items()}
                  for build, (_, results) in builds.items()}
        Path(bench.chart).write_text(sustained_chart.render(totals, versions), encoding="utf-8")


def measure_sustained_small_disks(bench):
    """Like sustained without the consumer, but the usable space is 84 % live. At size 1, that is 70 % of the whole disk."""
    return run_case(bench, Case("sustained-small-disks", live_share=0.84, written_goal=3, cpu_goal=None))


def measure_sustained_citizens(bench):
    """Like sustained without the consumer, but the values are the JSON of citizens, which compresses."""
    return run_case(bench, Case("sustained-citizens", Load(content="citizens", stored_bytes=570)))


def measure_sustained_uniform(bench):
    """Like sustained without the consumer, but all records are written and read equally often."""
    return run_case(bench, Case("sustained-uniform", Load(distribution="uniform"), written_goal=3, cpu_goal=None))


def measure_sustained_large(bench):
    """Like sustained without the consumer, but the values have 64,000 bytes, and a put has four of them."""
    return run_case(bench, Case("sustained-large", Load(value_bytes=64_000, stored_bytes=64_400)))


for measure in (measure_sustained, measure_sustained_small_disks, measure_sustained_citizens, measure_sustained_uniform,
                measure_sustained_large):
    measure.only_by_name = True
