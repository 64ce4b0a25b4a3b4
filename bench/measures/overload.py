"""The goodput during an overload, and the time to recover from it (R18).

The simulator runs the whole matrix, and real nodes a sample of it. kho-goodput, system_open_load and the library
libbottleneck.so are built with the tests. An earlier build needs none of them, and is measured on real nodes only.
"""

import dataclasses
import itertools
import json
import os
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from measures import Row, overload_chart, version_of
from measures.overload_trial import NORMAL_PERCENT, Case, Trial, start_trial
from script import run

GOALS = {200: 0.8, 500: 0.6}  # the least goodput as a share of the capacity, by the percentage that is offered
PERCENTS = [NORMAL_PERCENT, 100, *GOALS]
RECOVERY_GOAL_S = 10  # beyond the deadline and the callers' own retries
RECOVERY_PATIENCE_S = 15  # how much longer than its goal a recovery is awaited

BOTTLENECKS, KINDS = ["limit", "disk", "cpu"], ["get", "put", "update", "list"]
MATRIX = [Case(*case) for case in itertools.product(BOTTLENECKS, KINDS, [4, 20, 500], [1, 10])]

# The longest trial starts first. Those of S3 need the most CPU time, and are apart for that reason.
SAMPLE = [Case("limit", "get", clients=4, deadline_s=10), Case("limit", "s3-get", clients=4),
          Case("limit", "get"), Case("limit", "put"), Case("limit", "update"), Case("limit", "list"),
          Case("disk", "put"), Case("cpu", "get"), Case("limit", "s3-put", clients=4)]
FAULTS = {"stall": (Case("disk", "put"), Trial.stall_disks), "frozen": (Case("cpu", "get"), Trial.freeze_node)}
TRIALS_AT_ONCE = 8


@dataclasses.dataclass
class Outcome:
    goodputs: dict  # shares of the capacity, by the percentage that was offered
    recovery_s: int


def recovery_goal_s(case):
    return case.deadline_s + case.retries_s + RECOVERY_GOAL_S


def announce(label, outcome):
    goodputs = "".join(f"{share:.2f} at {percent} %, " for percent, share in outcome.goodputs.items())
    sys.stderr.write(f"{label}: {goodputs}normal after {outcome.recovery_s} s\n")
    return outcome


def run_all(*groups):
    """Runs groups of tasks side by side. A group is a dictionary of tasks, and how many of them may run at once. Each
    task is called with an Event that says when to give up. Returns a dictionary of results for each group."""
    cancelled = threading.Event()
    pools = [ThreadPoolExecutor(at_once) for _, at_once in groups]
    try:
        futures = [{key: pool.submit(task, cancelled) for key, task in tasks.items()} for pool, (tasks, _) in zip(pools, groups)]
        for future in as_completed(future for group in futures for future in group.values()):
            future.result()  # The first failure ends the run.
        return [{key: future.result() for key, future in group.items()} for group in futures]
    finally:
        cancelled.set()
        for wait in False, True:
            for pool in pools:
                pool.shutdown(wait, cancel_futures=True)


# --- The simulator ---


def simulate(bench, case):
    # The cost of a trial grows with the deadline and the capacity, but many clients need some capacity to share.
    capacity = 50 if case.deadline_s > 1 and case.clients < 500 else 150

    # The simulator takes only the CPU time that the real nodes leave.
    results = {percent: json.loads(run("nice", "-n", 19, f"{bench.programs}/kho-goodput", case.bottleneck, case.kind,
                                       case.clients, case.deadline_s * 1000, percent, capacity))
               for percent in GOALS}
    outcome = Outcome({percent: result["goodput_percent"] / 100 for percent, result in results.items()},
                      max(result["recovery_s"] for result in results.values()))
    return announce(f"simulated {case}", outcome)


def simulated_tasks(bench):
    """Returns a task for each case. A size below 1 selects that share of them."""
    chosen = random.Random(0).sample(MATRIX, min(bench.scaled(len(MATRIX)), len(MATRIX)))
    return {case: lambda _, case=case: simulate(bench, case) for case in MATRIX if case in chosen}


def simulated_rows(outcomes):
    """Yields the worst result among the numbers of clients and the deadlines. Each row names that case."""
    for _, group in itertools.groupby(outcomes, lambda case: (case.bottleneck, case.kind)):
        cases = list(group)
        for percent, goal in GOALS.items():
            share, name = min((outcomes[case].goodputs[percent], str(case)) for case in cases)
            yield Row(f"overload.sim.{name}.{percent // 100}x", share, "of capacity", at_least=goal)

        case = max(cases, key=lambda case: outcomes[case].recovery_s - recovery_goal_s(case))
        yield Row(f"overload.sim.{case}.surge", outcomes[case].recovery_s, "s", at_most=recovery_goal_s(case))


# --- Real nodes ---


def surge(bench, trial):
    """Raises the load step by step, and returns the goodput of each step once its queues have settled."""
    goodputs = {}
    for percent in PERCENTS:
        queues_s = 2 * trial.case.deadline_s + trial.case.retries_s // 3 if percent > 100 else 0
        trial.offer(percent, bench.scaled(2 + queues_s))
        goodputs[percent] = trial.offer(percent, bench.scaled(5 + queues_s))
    return goodputs


def real_task(bench, case, event, build):
    """Returns a task for run_all(). `event` is "surge" or one of FAULTS. `build` is "new" or "old"."""
    programs = {"new": bench.programs, "old": bench.before}[build]

    def task(cancelled):
        with start_trial(case, bench.programs, programs, cancelled) as trial:
            if event == "surge":
                goodputs = surge(bench, trial)
            else:
                goodputs = {}
                trial.offer(NORMAL_PERCENT, bench.scaled(5))
                FAULTS[event][1](trial)
            recovery_s = trial.recover(recovery_goal_s(case) + RECOVERY_PATIENCE_S)
        return announce(f"{event} of {case}, {build} build", Outcome(goodputs, recovery_s))

    return task


def real_tasks(bench):
    """Returns a task for each trial, by its case, its event, and its build."""
    builds = ["new"] if bench.before == bench.programs else ["new", "old"]
    events = [(case, "surge") for case in SAMPLE] + [(case, event) for event, (case, _) in FAULTS.items()]
    return {(case, event, build): real_task(bench, case, event, build) for build in reversed(builds) for case, event in events}


def build_rows(name, event, outcome, goal_s):
    """Yields the rows of a trial. Without `goal_s`, they have no goals."""
    for percent, goal in GOALS.items() if outcome.goodputs else ():
        yield Row(f"{name}.{percent // 100}x", outcome.goodputs[percent], "of capacity", at_least=goal if goal_s else None)
    yield Row(f"{name}.{event}", outcome.recovery_s, "s", at_most=goal_s)


def real_rows(outcomes):
    for (case, event, build), outcome in outcomes.items():
        if build == "old":
            yield from build_rows(f"overload.before.{case}", event, outcome, None)
        else:
            yield from build_rows(f"overload.real.{case}", event, outcome, recovery_goal_s(case))


# --- The measure ---


def check_builds(bench):
    for tool in "kho-goodput", "system_open_load", "../lib/libbottleneck.so":
        if not os.path.exists(f"{bench.programs}/{tool}"):
            raise RuntimeError(f"there is no {bench.programs}/{tool}; build with -DKHO_TESTS=ON")

    # Without this library, the load would silently use that of the other build.
    if not os.path.exists(f"{bench.before}/../lib/libkho.so.1"):
        raise RuntimeError(f"there is no {bench.before}/../lib/libkho.so.1; build all of that directory")


def measure_overload(bench):
    """The goodput at two and five times the capacity, and the time to recover from a surge, a stall of the disks and a
    frozen node. The simulator runs 72 cases. Real nodes run a sample, which includes S3 with the retries of boto3. With
    --before, the sample also runs with that build."""
    check_builds(bench)

    real, simulated = run_all((real_tasks(bench), TRIALS_AT_ONCE), (simulated_tasks(bench), len(os.sched_getaffinity(0))))
    yield from real_rows(real)
    yield from simulated_rows(simulated)

    if bench.chart:
        versions = {"new": version_of(bench.programs), "old": version_of(bench.before)}
        surges = {(case, build): outcome.goodputs for (case, event, build), outcome in real.items() if event == "surge"}
        matrix = {case: outcome.goodputs for case, outcome in simulated.items()}
        Path(bench.chart).write_text(overload_chart.render(surges, matrix, versions, GOALS), encoding="utf-8")
