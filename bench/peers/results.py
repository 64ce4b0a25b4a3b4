"""Draws the conclusions from a report, for the page and for the Markdown tables.

In report.json, systems[SYSTEM].cases[CASE][SETTINGS][ROW] is a list with one value per round. A
figure is the median of such a list, for the settings with the highest median rate. The member
`result` has the ratios of Results.comparisons() by name, and the optional `zstd_disk` has kho's
bytes per record after compaction with zstd.
"""

import itertools
import statistics
from dataclasses import dataclass

from systems import CASES, SATURATED, SYSTEMS

# The generators' rows that a report keeps. Latencies and CPU times per record are in microseconds.
# `disk` and `memory.per_record` are bytes per record and copy, and `memory.rss` is MB of all servers.
ROWS = ("rate", "p50", "p99", "p999", "cpu.nodes", "cpu.client", "disk", "memory.rss", "memory.per_record",
        "read_back", "compiler.cores")

# The measures in which a peer can win. For all but the rate, less is better.
MEASURES = {"rate": "rate", "p99": "p99 latency", "cpu": "CPU per record", "disk": "disk per record"}
DISK_CASES = ("put.1", SATURATED)
NOISE_FACTOR = 1.1  # A smaller difference is not called a win.
UNEXPLAINED = "The cause of these differences has not been analysed."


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


@dataclass(frozen=True)
class Comparison:
    """kho's figure divided by a peer's."""

    name: str
    title: str
    ratio: float
    claim: str  # completes the ratio to a phrase
    evidence: str


class Results:
    def __init__(self, report):
        self.report = report
        self.systems = [SYSTEMS[name] for name in report["systems"]]
        self.cases = [case for case in CASES if self.systems_in(case)]

    def systems_in(self, case):
        return [system for system in self.systems if self.candidates(system.name, case)]

    def title(self, system):
        """Returns the system's label with its version."""
        name, comma, variant = system.label.partition(",")
        return f"{name} {self.report['systems'][system.name]['version']}".strip() + comma + variant

    def candidates(self, name, case):
        return self.report["systems"].get(name, {}).get("cases", {}).get(case, {})

    def settings(self, name, case):
        """Returns the fastest settings, or None if the case was not measured."""
        candidates = self.candidates(name, case)
        return max(candidates, key=lambda one: statistics.median(candidates[one]["rate"]), default=None)

    def series(self, name, case, row):
        """Returns a row's value in each round. The row "cpu" is that of servers and client together."""
        rows = self.candidates(name, case).get(self.settings(name, case), {})
        if row == "cpu" and rows:
            return [nodes + client for nodes, client in zip(rows["cpu.nodes"], rows["cpu.client"])]
        return rows.get(row, [])

    def median(self, name, case, row):
        series = self.series(name, case, row)
        return statistics.median(series) if series else None

    def all_values(self, row):
        return [value for system in self.systems for case in self.cases
                for value in self.series(system.name, case, row)]

    def provenance(self):
        report = self.report
        rounds = "from one round" if report["rounds"] == 1 else f"the medians of {report['rounds']} rounds"
        return (f"The figures are {rounds}, measured on {report['date']} with kho at commit {report['commit']}. "
                f"All servers and the client shared one machine: {report['machine']}.")

    # --- The result -------------------------------------------------------------------------------

    def fastest_peer(self, case):
        """Returns the name of the fastest peer, or None."""
        names = [system.name for system in self.systems_in(case) if system.is_peer]
        return max(names, key=lambda name: self.median(name, case, "rate"), default=None)

    def comparisons(self):
        """Returns the main comparisons for which both sides were measured."""
        fastest = {case: self.fastest_peer(case) for case in (SATURATED, "put.1", "put.64")}
        found = [self._compare_rates("saturated.kafka", SATURATED, "kafka")]
        if fastest[SATURATED] != "kafka":
            found.append(self._compare_rates("saturated.fastest", SATURATED, fastest[SATURATED]))
        found += [self._compare_rates(f"{case}.fastest", case, fastest[case]) for case in ("put.1", "put.64")]
        found.append(self._compare_disk())
        return [comparison for comparison in found if comparison]

    def _compare_rates(self, name, case, peer):
        ours, theirs = self.median("kho", case, "rate"), self.median(peer, case, "rate")
        if not ours or not theirs:
            return None
        evidence = f"kho wrote {number(ours)} records/s against {number(theirs)}."
        ratios = [a / b for a, b in zip(self.series("kho", case, "rate"), self.series(peer, case, "rate"))]
        if len(ratios) > 1:
            evidence += f" Single rounds gave {factor(min(ratios))} to {factor(max(ratios))}."
        if secured := self.median("kho-secured", case, "rate"):
            evidence += f" The ratio is {factor(secured / theirs)} with TLS."
        rank = ", the fastest peer" if peer == self.fastest_peer(case) else ""
        return Comparison(name, capitalise(CASES[case]), ours / theirs,
                          f"the rate of {SYSTEMS[peer].label}{rank}", evidence)

    def _compare_disk(self):
        ours, theirs = self.median("kho", SATURATED, "disk"), self.median("kafka", SATURATED, "disk")
        if not ours or not theirs:
            return None
        evidence = f"kho used {number(ours)} bytes per record and copy against {number(theirs)}, right after the writes."
        if zstd := self.report.get("zstd_disk"):
            evidence += (f" In a collection that is set to zstd, background compaction reduces this to "
                         f"{number(zstd)} bytes, or {factor(zstd / theirs)}. Kafka used LZ4; it can use zstd too, "
                         "which was not measured.")
        return Comparison("disk.kafka", "Disk space", ours / theirs, "the space of Kafka", evidence)

    # --- Where a peer wins ------------------------------------------------------------------------

    def wins(self):
        """Returns the peers' wins by their reason. A win names a peer, a case and its factors."""
        leads = {}
        for system, case, measure in itertools.product(self.systems, self.cases, MEASURES):
            lead = self._lead(system.name, case, measure)
            if system.is_peer and lead >= NOISE_FACTOR:
                reason = system.advantages.get(f"{measure} {case}", system.advantages.get(measure, UNEXPLAINED))
                leads.setdefault(reason, {}).setdefault(f"{system.label} ({CASES[case]})", []).append(
                    f"{MEASURES[measure]} {factor(lead)}")
        return {reason: [f"{where}: {', '.join(factors)}" for where, factors in leads[reason].items()]
                for reason in sorted(leads, key=lambda reason: reason == UNEXPLAINED)}

    def _lead(self, peer, case, measure):
        """Returns the factor by which the peer is better than kho, or 0 if they are not compared."""
        ours, theirs = self.median("kho", case, measure), self.median(peer, case, measure)
        if not ours or not theirs or measure == "disk" and case not in DISK_CASES:
            return 0
        return theirs / ours if measure == "rate" else ours / theirs
