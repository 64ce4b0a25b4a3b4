"""Compares kho in production with peers that get calls of the same size, and as many of them in flight.
`bench/compare --matched` runs `matched.py BIN [OPTION...]`.

For each case, setups.py first finds each peer's best set-ups. kho keeps its defaults. Then each round goes through all
cases, and the systems take turns in each. matched.json is saved after every case. If a system fails, the others go on,
and the exit code is 1."""

import contextlib
import json
import math
import statistics
import time
from dataclasses import dataclass, field, replace

import chart
import markdown
import saturation
import setups
from matched_cases import CASES, KHO, PEERS, SATURATED, Rival
from measure import ATTEMPTS_MAX, Bench, new_parser, new_report, progress, raise_failures, save, settle_options, to_json
from results import PUBLISHED, number
from script import ignore_configuration, run_main, scratch_directory, selection

PROBE_FRACTION = 0.4  # of a round and of its warm-up

# With --minutes, the search probes only the best set-ups in the published figures, and only the fastest goes on. A JVM
# gets a share of the time for its warm-up, and one more attempt if it is still compiling. The cases with a long warm-up
# get only one round.
HURRIED_PROBES, HURRIED_FINALISTS, HURRIED_ATTEMPTS, HURRIED_WARMUP_SHARE = 3, 1, 2, 0.06


@dataclass
class Entrant:
    """What is known of a peer in one case."""
    rival: Rival
    probes: dict  # the rate by set-up, with the fastest first
    rounds: dict = field(default_factory=dict)  # the rows of each round, by the finalist's set-up

    def summary(self):
        """Returns the peer's entry in a case of matched.json."""
        rates = {setup: [rows["rate"] for rows in rounds] for setup, rounds in self.rounds.items()}
        best = setups.winner(rates)
        return {"setup": best.words, "options": best.options, "rate": statistics.median(rates[best]),
                "compiler_cores": statistics.median(rows["compiler.cores"] for rows in self.rounds[best]),
                "rounds": {setup.options: rates[setup] for setup in rates},
                "probes": {setup.options: round(rate) for setup, rate in self.probes.items()}}


def published_setups(published, name, label):
    """Returns the options of the set-ups that were the fastest when the published figures were measured."""
    case = published.get(name) or published.get(CASES[name].resembles, {})
    return list(case.get("peers", {}).get(label, {}).get("probes", {}))[:HURRIED_PROBES]


class Comparison:
    """Fills a report. The peers stay started until the end, and are suspended between their runs."""

    def __init__(self, bench, report):
        self.bench, self.options, self.report = bench, bench.options, report
        self.hurried = self.options.minutes < math.inf
        self.published = json.loads((PUBLISHED / "matched.json").read_bytes())["cases"] if self.hurried else {}
        self.entrants = {name: [] for name in self.options.cases if name in CASES}
        self.ours = {name: [] for name in self.options.cases}  # kho's result in each round

    def isolated(self, system, step):
        return self.bench.isolated(system, step, self.report["failures"])

    def run_peer(self, name, rival, setup, seconds, warmup, attempts):
        rows = self.bench.run(rival.system, name, f"{rival.options} {setup.options}", seconds, warmup, attempts)
        progress(f"{name}: {number(rows['rate']):>9} records/s from {rival.system.label}, {setup.options}")
        return rows

    def prepare(self, peer):
        """Starts a peer if a selected case has it, and searches its set-ups."""
        rivals = {name: rival for name in self.entrants for rival in CASES[name].rivals if rival.system is peer}
        if not rivals:
            return

        # The probes warm up a peer too, but a JVM needs far longer.
        loads = {name: [f"{rival.options} {setup.options}" for setup in rival.stages[0]]
                 for name, rival in rivals.items() if peer.cluster.store}
        seconds = peer.warmup_seconds
        if self.hurried:
            seconds = min(seconds, 60 * self.options.minutes * HURRIED_WARMUP_SHARE)
        with self.isolated(peer, "start and warm-up"):
            self.report["versions"][peer.label] = self.bench.prepare(replace(peer, cases=loads, warmup_seconds=seconds))

        for name, rival in rivals.items():
            if self.bench.can_run(peer):
                with self.isolated(peer, f"the search in {name}"):
                    self.entrants[name].append(Entrant(rival, self.search(name, rival)))

    def search(self, name, rival):
        def probe(setup):
            return self.run_peer(name, rival, setup, self.report["probe_seconds"], self.options.warmup * PROBE_FRACTION,
                                 1 if self.hurried else ATTEMPTS_MAX)["rate"]

        known = setups.select(rival.stages, published_setups(self.published, name, rival.system.label))
        return setups.search([known] if known else rival.stages, probe)

    def measure_case(self, name, round_number):
        case, step, rate = CASES[name], f"{name} in round {round_number}", None
        entrants = [entrant for entrant in self.entrants[name] if self.bench.can_run(entrant.rival.system)]
        if not entrants:
            return

        warmup = self.options.warmup * case.warmup_factor
        with self.isolated(KHO, step):
            rate = self.bench.run(KHO, name, case.ours, warmup=warmup)["rate"] * case.records_per_value
            progress(f"{name}: {number(rate):>9} records/s from kho in round {round_number}")
        if rate is None:
            return
        self.ours[name].append(rate)

        finalists, attempts = (HURRIED_FINALISTS, HURRIED_ATTEMPTS) if self.hurried else (setups.FINALISTS, ATTEMPTS_MAX)
        for entrant in entrants:
            with self.isolated(entrant.rival.system, step):
                for setup in list(entrant.probes)[:finalists]:
                    rows = self.run_peer(name, entrant.rival, setup, None, warmup, attempts)
                    entrant.rounds.setdefault(setup, []).append(rows)

        if peers := {entrant.rival.system.label: entrant.summary() for entrant in self.entrants[name] if entrant.rounds}:
            self.report["cases"][name] = {"title": case.title, "kho": statistics.median(self.ours[name]),
                                          "rounds": self.ours[name], "peers": peers}

    def measure_saturated(self, name, round_number):
        with self.isolated(KHO, f"{name} in round {round_number}"):
            self.ours[name].append(saturation.measure_round(self.bench, KHO))
            self.report[name] = saturation.summarise(self.ours[name])

    def measure(self):
        began = time.monotonic()
        for peer in PEERS:
            self.prepare(peer)
        progress(f"the peers are ready after {time.monotonic() - began:.0f} s")

        only_once = {name for name in self.entrants if self.hurried and CASES[name].warmup_factor > 1}
        for round_number in range(1, self.options.rounds + 1):
            self.report["rounds"], seconds = round_number, {}
            for name in (name for name in self.options.cases if round_number == 1 or name not in only_once):
                case_began = time.monotonic()
                (self.measure_saturated if name == SATURATED else self.measure_case)(name, round_number)
                seconds[name] = time.monotonic() - case_began
                if self.report["cases"] or SATURATED in self.report:
                    save(self.report, self.options.out / "matched.json")

            elapsed = time.monotonic() - began
            progress(f"round {round_number} has taken {sum(seconds.values()):.0f} s, and the whole run {elapsed:.0f} s")
            if elapsed + sum(seconds[name] for name in seconds.keys() - only_once) > 60 * self.options.minutes:
                break


def measure_all(options):
    with scratch_directory() as work, contextlib.ExitStack() as cleanup:
        report = {**new_report(options, work), "probe_seconds": round(options.seconds * PROBE_FRACTION, 6),
                  "versions": {}, "cases": {}}
        if options.minutes < math.inf:
            report["minutes"] = options.minutes
        Comparison(Bench(options, work, cleanup), report).measure()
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
    parser.add_argument("--minutes", type=float, default=math.inf)
    options = parser.parse_args()
    settle_options(parser, options)
    if not options.minutes > 0:
        parser.error("--minutes must be above 0")
    if options.update_docs and options.cases != parser.get_default("cases"):
        parser.error("the guides show all cases, so --update-docs cannot be used with --cases")
    ignore_configuration()

    report = json.loads(options.saved.read_bytes()) if options.saved else measure_all(options)
    if any("peers" not in case for case in report["cases"].values()):
        raise RuntimeError(f"{options.saved} has the layout of an earlier release; measure again without --from")
    if report["cases"] or SATURATED in report:
        publish(options, report)
    if not options.saved:
        raise_failures(report)


run_main("compare", main)
