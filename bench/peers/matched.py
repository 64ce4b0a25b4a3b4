"""Compares kho in production with a peer that gets calls of the same size, and as many of them in flight.
`bench/compare --matched` runs `matched.py BIN [OPTION...]`.

For each case, setups.py first finds the peer's best set-ups. kho keeps its defaults. Then they take turns, and each
round gives a ratio. matched.json is saved after every round. If a system fails, the other cases go on, and the exit
code is 1."""

import contextlib
import json
import statistics
from dataclasses import dataclass, replace

import chart
import markdown
import setups
from measure import Bench, new_parser, new_report, progress, raise_failures, save, settle_options, to_json
from results import number
from script import ignore_configuration, run_main, scratch_directory, selection
from stores import SecuredPostgreSQL, UncachedPostgreSQL
from systems import PRODUCTION, READ_RECORDS, SYSTEMS, System, shape

KHO = SYSTEMS[PRODUCTION]
POSTGRESQL = replace(SYSTEMS["postgresql"], label="PostgreSQL with TLS", cluster=SecuredPostgreSQL)
UNCACHED = replace(POSTGRESQL, name="uncached", cluster=UncachedPostgreSQL)
BOOKKEEPER = replace(SYSTEMS["bookkeeper"], label="BookKeeper without TLS")
PACK, RECORD_BYTES = 1024, 316
PROBE_FRACTION = 0.4  # of a round


@dataclass(frozen=True)
class Case:
    title: str
    peer: System
    ours: str  # the command of kho-bench, with its options
    theirs: str  # the options of the peer's load generator, to which a set-up adds its own
    stages: list  # of the search for that set-up
    records_per_value: int = 1  # in kho


def _puts(title, inflight, batch, keys=None):
    calls = shape(inflight, batch)
    ours, theirs = (f"{calls} --records {keys}", f"{calls} --keys {keys}") if keys else (calls, calls)
    return Case(title, POSTGRESQL, f"put {ours}", theirs, setups.postgresql_stages(inflight, batch, reads=False))


def _gets(title, inflight, batch, records=READ_RECORDS, peer=POSTGRESQL, ours=""):
    calls = f"{shape(inflight, batch)} --records {records}"
    return Case(title, peer, f"get {calls} {ours}", f"{calls} --keep yes",
                setups.postgresql_stages(inflight, batch, reads=True))


def _appends(title, ours, records_per_value=1):
    """An event has no natural key, so both systems choose its name."""
    packing = setups.Setup("--feeder yes", f"{PACK:,} events per entry")
    return Case(title, BOOKKEEPER, f"append {ours}", shape(16, PACK), [[packing]], records_per_value)


CASES = {
    "put.single": _puts("Puts, 64 calls of 1", 64, 1),
    "put": _puts("Puts, 1 call of 64", 1, 64),
    "overwrite": _puts("Overwrites, 1 call of 64", 1, 64, READ_RECORDS),
    "get.single": _gets("Cached gets, 64 calls of 1", 64, 1),
    "get": _gets("Cached gets, 2 calls of 32", 2, 32),
    "get.uncached": _gets("Gets beyond the cache, 16 calls of 4", 16, 4, 1 << 20, UNCACHED,
                          f"--memory {UncachedPostgreSQL.MEMORY_MIB}M"),
    "append": _appends("Appends, an event per record", shape(16, PACK)),
    "append.packed": _appends("Appends, 1,024 events per record", f"{shape(16)} --value {PACK * RECORD_BYTES}", PACK),
}


def run_peer(bench, name, setup, seconds=None):
    case = CASES[name]
    rows = bench.run(case.peer, name, f"{case.theirs} {setup.options}", seconds)
    progress(f"{name}: {number(rows['rate']):>9} records/s from {case.peer.label}, {setup.options}")
    return rows


def summarise(case, probes, ours, theirs):
    """Returns a case's entry in matched.json. `ours` has kho's rate in each round, and `theirs` has the rows of each
    round by set-up."""
    rates = {setup: [rows["rate"] for rows in rounds] for setup, rounds in theirs.items()}
    best = setups.winner(rates)
    return {"title": case.title, "peer_label": case.peer.label, "setup": best.words, "options": best.options,
            "kho": statistics.median(ours), "peer": statistics.median(rates[best]),
            "compiler_cores": statistics.median(rows["compiler.cores"] for rows in theirs[best]),
            "ratios": [kho / peer for kho, peer in zip(ours, rates[best])],
            "rounds": {"kho": ours, **{setup.options: rates[setup] for setup in rates}},
            "probes": {setup.options: round(rate) for setup, rate in probes.items()}}


def measure(bench, report, name):
    """Adds a case to the report."""
    case, probes = CASES[name], {}
    with bench.isolated(case.peer, f"the search in {name}", report["failures"]):
        probes = setups.search(case.stages, lambda setup: run_peer(bench, name, setup, report["probe_seconds"])["rate"])

    ours, theirs = [], {setup: [] for setup in list(probes)[:setups.FINALISTS]}
    for round_number in range(1, bench.options.rounds + 1):
        if not bench.can_run(case.peer):
            return
        step, rate, runs = f"{name} in round {round_number}", None, None
        with bench.isolated(KHO, step, report["failures"]):
            rate = bench.run(KHO, name, case.ours)["rate"] * case.records_per_value
            progress(f"{name}: {number(rate):>9} records/s from kho in round {round_number}")
        with bench.isolated(case.peer, step, report["failures"]):
            runs = {setup: run_peer(bench, name, setup) for setup in theirs}
        if rate is None or runs is None:
            continue

        ours.append(rate)
        for setup, rows in runs.items():
            theirs[setup].append(rows)
        report["cases"][name] = summarise(case, probes, ours, theirs)
        save(report, bench.options.out / "matched.json")


def measure_peer(options, work, report, peer):
    """Starts a peer, measures its selected cases, and stops it."""
    names = [name for name in options.cases if CASES[name].peer is peer]
    if not names:
        return

    # The probes warm up a peer too, but a JVM needs far longer.
    loads = {name: [f"{CASES[name].theirs} {CASES[name].stages[0][0].options}"] for name in names if peer.cluster.store}
    with contextlib.ExitStack() as cleanup:
        bench = Bench(options, work, cleanup)
        with bench.isolated(peer, "start and warm-up", report["failures"]):
            report["versions"][peer.label] = bench.prepare(replace(peer, cases=loads))
        for name in names:
            if bench.can_run(peer):
                measure(bench, report, name)


def measure_all(options):
    with scratch_directory() as work:
        report = {**new_report(options, work), "probe_seconds": round(options.seconds * PROBE_FRACTION, 6),
                  "versions": {}, "cases": {}}
        for peer in POSTGRESQL, UNCACHED, BOOKKEEPER:
            measure_peer(options, work, report, peer)
    return {**report, "unfinished": False}


def publish(options, report):
    save(report, options.out / "matched.json")
    (options.out / "matched.svg").write_text(chart.matched(report), encoding="utf-8")
    if options.update_docs:
        markdown.update_guides()
    print(to_json(report) if options.json else markdown.matched_table(report), end="", flush=True)
    progress(f"results written to {options.out / 'matched.json'}")


def main():
    parser = new_parser("bench/compare --matched")
    parser.add_argument("--cases", type=selection(CASES), default=list(CASES))
    options = parser.parse_args()
    settle_options(parser, options)
    ignore_configuration()

    report = json.loads(options.saved.read_bytes()) if options.saved else measure_all(options)
    if report["cases"]:
        publish(options, report)
    if not options.saved:
        raise_failures(report)


run_main("compare", main)
