"""Compares kho in production with a peer that gets calls of the same size, and as many of them in flight.
`bench/compare --matched` runs `matched.py BIN [OPTION...]`.

For each case, setups.py first finds the peer's best set-ups. kho keeps its defaults. Then they take turns, and each
round gives a ratio. matched.json is saved after every round. If a system fails, the other cases go on, and the exit
code is 1."""

import contextlib
import json
import shutil
import statistics
from dataclasses import dataclass, replace

import chart
import markdown
import saturation
import setups
from logs import SecuredBookKeeper
from measure import Bench, new_parser, new_report, progress, raise_failures, save, settle_options, to_json
from results import number
from script import ignore_configuration, run_main, scratch_directory, selection
from stores import SecuredPostgreSQL, UncachedPostgreSQL
from systems import PRODUCTION, READ_RECORDS, SYSTEMS, System, shape

KHO = SYSTEMS[PRODUCTION]
POSTGRESQL = replace(SYSTEMS["postgresql"], label="PostgreSQL with TLS", cluster=SecuredPostgreSQL)
UNCACHED = replace(POSTGRESQL, name="uncached", cluster=UncachedPostgreSQL)
BOOKKEEPER = replace(SYSTEMS["bookkeeper"], label="BookKeeper with TLS", cluster=SecuredBookKeeper)
PACK, WORKERS, UNCACHED_RECORDS = 1024, 32, 1 << 20
HAS_PGBOUNCER = shutil.which("pgbouncer") is not None
PROBE_FRACTION = 0.4  # of a round


@dataclass(frozen=True)
class Case:
    title: str
    peer: System
    ours: str  # the command of kho-bench, with its options
    theirs: str  # the options of the peer's load generator, to which a set-up adds its own
    stages: list  # of the search for that set-up
    records_per_value: int = 1  # in kho
    warmup_factor: int = 1  # for the rounds of both systems


def _calls(inflight, batch, workers):
    return shape(inflight, batch) + f" --clients {workers}" * (workers > 1)


def _puts(title, inflight, batch, keys=None, workers=1):
    calls = _calls(inflight, batch, workers)
    ours, theirs = (f"{calls} --records {keys}", f"{calls} --keys {keys}") if keys else (calls, calls)
    return Case(title, POSTGRESQL, f"put {ours}", theirs,
                setups.postgresql_stages(inflight, batch, False, workers, HAS_PGBOUNCER))


def _gets(title, inflight, batch, records=READ_RECORDS, workers=1):
    calls = f"{_calls(inflight, batch, workers)} --records {records}"
    return Case(title, POSTGRESQL, f"get {calls}", f"{calls} --keep yes",
                setups.postgresql_stages(inflight, batch, True, workers, HAS_PGBOUNCER))


def _through(interface, case):
    """A worker process of a service uses the blocking client, which costs more than libuv."""
    return replace(case, ours=f"{case.ours} --interface {interface}")


def _uncached_gets(title, distribution):
    """Both sides get a long warm-up, so that their caches hold what the distribution prefers."""
    case, keys = _gets(title, 16, 4, UNCACHED_RECORDS), f"--distribution {distribution}"
    return replace(case, peer=UNCACHED, ours=f"{case.ours} {keys} --memory {UncachedPostgreSQL.MEMORY_MIB}M",
                   theirs=f"{case.theirs} {keys}", warmup_factor=8)


def _appends(title, ours, theirs, words, records_per_value=1):
    """An event has no natural key, so both systems choose its name."""
    starters = [setups.Setup("--feeder yes", words), setups.Setup("--feeder no", words)]
    return Case(title, BOOKKEEPER, f"append {ours}", theirs, [starters], records_per_value)


CASES = {
    "put.relay": _through("relay", _puts(f"Puts, {WORKERS} processes with a host relay", 1, 1, workers=WORKERS)),
    "get.relay": _through("relay", _gets(f"Cached gets, {WORKERS} processes with a host relay", 1, 1, workers=WORKERS)),
    "put.workers": _through("blocking", _puts(f"Puts, {WORKERS} processes with 1 call each", 1, 1, workers=WORKERS)),
    "get.workers": _through("blocking", _gets(f"Cached gets, {WORKERS} processes with 1 call each", 1, 1, workers=WORKERS)),
    "get.lone": _through("blocking", _gets("Cached gets, 1 process with 1 call", 1, 1)),
    "put.single": _puts("Puts, 64 asynchronous calls of 1, one client", 64, 1),
    "put": _puts("Puts, 1 call of 64", 1, 64),
    "overwrite": _puts("Overwrites, 1 call of 64", 1, 64, READ_RECORDS),
    "get.single": _gets("Cached gets, 64 asynchronous calls of 1, one client", 64, 1),
    "get": _gets("Cached gets, 2 calls of 32", 2, 32),
    "get.uncached": _uncached_gets("Uniform gets beyond the cache, 16 calls of 4", "uniform"),
    "get.skewed": _uncached_gets("Skewed gets beyond the cache, 16 calls of 4", "skewed"),
    "append.single": _appends("Appends, 1,024 calls of 1 event", shape(PACK), shape(PACK), "an event per entry"),
    "append.packed": _appends("Appends, 16 packs of 1,024 events", f"{shape(16)} --pack {PACK}", shape(16, PACK),
                              "a pack per entry", PACK),
    "append": _appends("Appends, 16 calls of 1,024 records", shape(16, PACK), shape(16, PACK), "1,024 events packed per entry"),
}
SATURATED = "saturated"  # This case has no peer.


def run_peer(bench, name, setup, seconds=None, warmup=None):
    case = CASES[name]
    rows = bench.run(case.peer, name, f"{case.theirs} {setup.options}", seconds, warmup)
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

    warmup = bench.options.warmup * case.warmup_factor
    ours, theirs = [], {setup: [] for setup in list(probes)[:setups.FINALISTS]}
    for round_number in range(1, bench.options.rounds + 1):
        if not bench.can_run(case.peer):
            return
        step, rate, runs = f"{name} in round {round_number}", None, None
        with bench.isolated(KHO, step, report["failures"]):
            rate = bench.run(KHO, name, case.ours, warmup=warmup)["rate"] * case.records_per_value
            progress(f"{name}: {number(rate):>9} records/s from kho in round {round_number}")
        with bench.isolated(case.peer, step, report["failures"]):
            runs = {setup: run_peer(bench, name, setup, warmup=warmup) for setup in theirs}
        if rate is None or runs is None:
            continue

        ours.append(rate)
        for setup, rows in runs.items():
            theirs[setup].append(rows)
        report["cases"][name] = summarise(case, probes, ours, theirs)
        save(report, bench.options.out / "matched.json")


def measure_peer(options, work, report, peer):
    """Starts a peer, measures its selected cases, and stops it."""
    names = [name for name in options.cases if name in CASES and CASES[name].peer is peer]
    if not names:
        return

    # The probes warm up a peer too, but a JVM needs far longer.
    loads = {name: [f"{CASES[name].theirs} {setup.options}" for setup in CASES[name].stages[0]]
             for name in names if peer.cluster.store}
    with contextlib.ExitStack() as cleanup:
        bench = Bench(options, work, cleanup)
        with bench.isolated(peer, "start and warm-up", report["failures"]):
            report["versions"][peer.label] = bench.prepare(replace(peer, cases=loads))
        for name in names:
            if bench.can_run(peer):
                measure(bench, report, name)


def measure_saturated(options, work, report):
    bench, rounds = Bench(options, work, None), []
    for round_number in range(1, options.rounds + 1):
        with bench.isolated(KHO, f"{SATURATED} in round {round_number}", report["failures"]):
            rounds.append(saturation.measure_round(bench, KHO))
            report[SATURATED] = saturation.summarise(rounds)
            save(report, options.out / "matched.json")


def measure_all(options):
    with scratch_directory() as work:
        report = {**new_report(options, work), "probe_seconds": round(options.seconds * PROBE_FRACTION, 6),
                  "versions": {}, "cases": {}}
        if SATURATED in options.cases:
            measure_saturated(options, work, report)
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
    parser.add_argument("--cases", type=selection([*CASES, SATURATED]), default=[*CASES, SATURATED])
    options = parser.parse_args()
    settle_options(parser, options)
    if options.update_docs and options.cases != parser.get_default("cases"):
        parser.error("the guides show all cases, so --update-docs cannot be used with --cases")
    ignore_configuration()

    report = json.loads(options.saved.read_bytes()) if options.saved else measure_all(options)
    if report["cases"] or SATURATED in report:
        publish(options, report)
    if not options.saved:
        raise_failures(report)


run_main("compare", main)
