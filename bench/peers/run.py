"""Runs every case on every system for several rounds, and writes the report. bench/compare calls
this script after installing and building what it needs, and describes its options:

    run.py BIN [OPTION...]

Within a round, the systems take turns in each case, so that a change in the machine's speed affects
them alike. The cases that kill a node come after all others, because they leave a JVM cold. report.json
is saved after every run. If a system fails, the others go on, the report says so, and the exit code is 1.
"""

import contextlib
import json
import os
import shutil

import chart
import markdown
import page
from measure import Bench, new_parser, new_report, progress, raise_failures, save, settle_options, to_json
from results import ROWS, Results, number
from script import ignore_configuration, run_main, scratch_directory, selection
from systems import CASES, KILLS, SYSTEMS

SATURATED_SECONDS_MIN = 5  # Kafka's rate varies widely between shorter windows.


def parse_options():
    parser = new_parser("bench/compare")
    parser.add_argument("--only", type=selection(SYSTEMS), default=list(SYSTEMS))
    parser.add_argument("--cases", type=selection(CASES), default=list(CASES))
    parser.add_argument("--quick", action="store_true")
    options = parser.parse_args()
    if options.update_docs:
        parser.error("the guides show only the comparison on equal terms; add --matched, or omit --update-docs")
    if options.quick:
        options.rounds, options.jvm_warmup, options.warmup = 1, 0, 0.2
        options.seconds = 0.9  # A slow disk may stall for more than 0.3 s.
    settle_options(parser, options)
    options.saturated_seconds = max(options.seconds, 0 if options.quick else SATURATED_SECONDS_MIN)
    return options


def skip_reason(system):
    """Returns the reason why a system must be skipped, or None."""
    needed = (*system.cluster.generator_tools, system.cluster.program or "java") if system.is_peer else ()
    return next((f"{program} is not installed" for program in needed if not shutil.which(program)), None)


def record(report, name, case, settings, rows):
    """Adds a run to the report, and returns its main figure as text."""
    series = report["systems"][name]["cases"].setdefault(case, {}).setdefault(settings, {})
    for row in ROWS:
        if row in rows:
            series.setdefault(row, []).append(float(f"{rows[row]:.5g}"))
    if case in KILLS:
        return f"{number(rows['max'] / 1000):>9} ms"
    return f"{number(rows['rate']):>9} records/s, compilers {rows.get('compiler.cores', 0):.2f} cores"


def measure_round(options, bench, report, cases, round_number):
    runs = [(case, name, settings) for case in cases for name in report["systems"]
            for settings in SYSTEMS[name].cases.get(case, [])]
    for case, name, settings in runs:
        if not bench.can_run(SYSTEMS[name]):
            continue
        with bench.isolated(SYSTEMS[name], f"{case} in round {round_number}", report["failures"]):
            figure = record(report, name, case, settings, bench.run(SYSTEMS[name], case, settings))
            progress(f"round {round_number} of {options.rounds}  {case:16}  {name:11} {figure}")
            save(report, options.out / "report.json")


def measure_all(options):
    """Returns the report, in the format that results.py describes."""
    reasons = {name: skip_reason(SYSTEMS[name]) for name in options.only}
    names = [name for name, reason in reasons.items()
             if reason is None and SYSTEMS[name].cases.keys() & options.cases]
    if not names:
        raise RuntimeError("none of the selected systems is installed and has a selected case")
    with contextlib.ExitStack() as cleanup:
        work = cleanup.enter_context(scratch_directory())
        bench = Bench(options, work, cleanup)
        report = {
            "bench": "compare",
            **new_report(options, work),
            "saturated_seconds": options.saturated_seconds,
            "warmup": options.warmup,
            "skipped": {name: reason for name, reason in reasons.items() if reason},
            "systems": {},
        }
        for name in names:
            with bench.isolated(SYSTEMS[name], "start and warm-up", report["failures"]):
                report["systems"][name] = {"version": bench.prepare(SYSTEMS[name]), "cases": {}}
        for kills in False, True:
            cases = [case for case in options.cases if (case in KILLS) == kills]
            for round_number in range(1, options.rounds + 1):
                measure_round(options, bench, report, cases, round_number)
    if not any(entry["cases"] for entry in report["systems"].values()):
        raise_failures(report)
    return {**report, "unfinished": False}


def publish(options, report):
    save(report, options.out / "report.json")
    results = Results(report)
    (options.out / "index.html").write_text(page.render(results), encoding="utf-8")
    (options.out / "summary.svg").write_text(chart.summary(results), encoding="utf-8")
    print(to_json(report) if options.json else markdown.full(results), end="", flush=True)
    progress(f"report written to {options.out / 'index.html'}")


def main():
    options = parse_options()
    ignore_configuration()
    os.environ.pop("KHO_IO_ENGINE", None)  # The report describes the default engine.
    report = json.loads(options.saved.read_bytes()) if options.saved else measure_all(options)
    publish(options, report)
    if not options.saved:
        raise_failures(report)


run_main("compare", main)
