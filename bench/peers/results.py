"""Draws the conclusions from a report, for the page and for the Markdown tables.

In report.json, systems[SYSTEM].cases[CASE][SETTINGS][ROW] is a list with one value per round. A
figure is the median of such a list, for the settings with the highest median rate.
"""

import itertools
import statistics

from script import ROOT
from systems import CASES, CONDITIONAL, KILL_REPLICA, KILLS, PLAIN, PRODUCTION, SATURATED, SYSTEMS

PUBLISHED = ROOT / "bench" / "report"  # the figures that the guides show

# The generators' rows that a report keeps. Latencies and CPU times per record are in microseconds.
# `disk` and `memory.per_record` are bytes per record and copy.
ROWS = ("rate", "p50", "p99", "max", "cpu.nodes", "cpu.client", "disk", "memory.per_record", "read_back",
        "compiler.cores")

# The measures in which a peer can win, with their cases. For all but the rate, less is better.
LOADS = [case for case in CASES if case not in KILLS]
MEASURES = {"rate": ("rate", LOADS), "p99": ("p99 latency", LOADS), "cpu": ("CPU per record", LOADS),
            "disk": ("disk per record", ("put.1", SATURATED)), "max": ("pause", (KILL_REPLICA,))}
LOAD_NAMES = {"put.1": "single puts", "put.64": "concurrent puts", CONDITIONAL: "conditional puts", "get.64": "gets",
              SATURATED: "bulk puts"}
NOISE_FACTOR = 1.1  # A smaller difference is not called a win.
SECURITY = "The peer runs without TLS, audit and encryption. It does not win if kho runs without them too."
UNEXPLAINED = "The cause of these differences has not been analysed."
BUSY_COMPILER_CORES = 0.1
COLD_MARK = " (still compiling)"


def number(value):
    """Formats a value with three significant digits."""
    if value is None:
        return "–"
    rounded = float(f"{value:.3g}")
    decimals = 0 if rounded >= 100 or rounded == 0 else 1 if rounded >= 10 else 2 if rounded >= 1 else 3
    return f"{rounded:,.{decimals}f}"


def factor(value):
    return f"{value:.2f}×" if value < 10 else f"{value:,.0f}×"


def capitalise(text):
    return text[0].upper() + text[1:]


def enumeration(words):
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def rounds_of(report):
    """Returns words such as "the medians of 3 rounds of 2 s"."""
    rounds = "from one round" if report["rounds"] == 1 else f"the medians of {report['rounds']} rounds"
    return f"{rounds} of {report['seconds']:g} s"


def gaps(report):
    """Returns sentences that say what a report lacks, each after a space."""
    text = " The run was interrupted, so some rounds are missing." if report.get("unfinished") else ""
    if report.get("failures"):
        text += f" Some rounds are missing, because these steps failed: {'; '.join(report['failures'])}."
    return text


def origin(report):
    """Returns sentences that say how a report was measured, and what it lacks."""
    longer = report.get("saturated_seconds", 0) > report["seconds"]
    rounds = rounds_of(report) + (f", or of {report['saturated_seconds']:g} s when saturated" if longer else "")
    return (f"The figures are {rounds}, measured on {report['date']} with kho at commit {report['commit']}. "
            f"All servers and the client shared one machine: {report['machine']}.{gaps(report)}")


def ranked_peers(row):
    """Returns the label and the entry of each peer in a case of matched.json, with the fastest first."""
    return sorted(row["peers"].items(), key=lambda item: -item[1]["rate"])


def is_cold(peer):
    """Returns whether the JVMs were still compiling, for a peer's entry in a case of matched.json."""
    return peer["compiler_cores"] > BUSY_COMPILER_CORES


class Results:
    def __init__(self, report):
        self.report = report
        self.systems = [system for name, system in SYSTEMS.items() if name in report["systems"]]
        self.stores = [system for system in self.systems if system.reads_by_key]
        self.cases = [case for case in CASES if self.systems_in(case)]

    def systems_in(self, case):
        return [system for system in self.systems if self.candidates(system.name, case)]

    def title(self, system):
        """Returns the system's label with its version."""
        return f"{system.label} {self.report['systems'][system.name]['version']}".strip()

    def candidates(self, name, case):
        return self.report["systems"].get(name, {}).get("cases", {}).get(case, {})

    def settings(self, name, case):
        """Returns the fastest settings, or None if the case was not measured."""
        candidates = self.candidates(name, case)
        return max(candidates, key=lambda one: statistics.median(candidates[one]["rate"]), default=None)

    def series(self, name, case, row):
        """Returns a row's value in each round. The row "cpu" is that of servers and client together."""
        rows = self.candidates(name, case).get(self.settings(name, case), {})
        if row == "cpu" and "cpu.nodes" in rows:
            return [nodes + client for nodes, client in zip(rows["cpu.nodes"], rows["cpu.client"])]
        return rows.get(row, [])

    def median(self, name, case, row):
        series = self.series(name, case, row)
        return statistics.median(series) if series else None

    def all_values(self, row):
        return [value for system in self.systems for case in self.cases
                for value in self.series(system.name, case, row)]

    def provenance(self):
        return f"{origin(self.report)} {self.cold_systems()}"

    def cold_mark(self, name, case):
        """Returns the words that must follow a figure if the JVMs were not fully warmed up, or else ""."""
        return COLD_MARK if (self.median(name, case, "compiler.cores") or 0) > BUSY_COMPILER_CORES else ""

    def cold_systems(self):
        """Returns a sentence about the systems that were not warmed up, if there are any."""
        cold = [system.label for system in self.systems if any(self.cold_mark(system.name, case) for case in self.cases)]
        return f"The JVMs of {enumeration(cold)} were still compiling in the marked cases, and can do better." if cold else ""

    # --- Where a peer wins ------------------------------------------------------------------------

    def wins(self):
        """Returns the peers' wins by their reason. A win names a peer, a case, and its factors over
        the worse of kho's two configurations."""
        leads = {}
        for system, (measure, (words, cases)) in itertools.product(self.systems, MEASURES.items()):
            for case in cases if system.is_peer else ():
                production, plain = (self._lead(kho, system.name, case, measure) for kho in (PRODUCTION, PLAIN))
                if max(production, plain) < NOISE_FACTOR:
                    continue
                reason = system.advantages.get(f"{measure} {case}", system.advantages.get(measure, UNEXPLAINED))
                if 0 < plain < NOISE_FACTOR and measure != "max":
                    reason = SECURITY
                leads.setdefault(reason, {}).setdefault(f"{system.label} ({CASES[case]})", []).append(
                    f"{words} {factor(max(production, plain))}")
        return {reason: [f"{where}: {', '.join(factors)}" for where, factors in leads[reason].items()]
                for reason in sorted(leads, key=lambda reason: reason == UNEXPLAINED)}

    def _lead(self, kho, peer, case, measure):
        """Returns the factor by which the peer is better than kho, or 0 if they are not compared."""
        ours, theirs = self.median(kho, case, measure), self.median(peer, case, measure)
        if not ours or not theirs:
            return 0
        return theirs / ours if measure == "rate" else ours / theirs

    def faster_peers(self):
        """Returns a sentence that names the peers whose rate beats kho's production configuration, or ""."""
        losses = []
        for case in LOADS:
            faster = [system.label for system in self.systems_in(case)
                      if system.is_peer and self._lead(PRODUCTION, system.name, case, "rate") >= NOISE_FACTOR]
            if faster:
                losses.append(f"{LOAD_NAMES[case]} ({', '.join(faster)})")
        return f"Some peers beat secured kho at {enumeration(losses)}." if losses else ""
