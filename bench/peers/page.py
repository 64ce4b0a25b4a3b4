"""Renders the report as one HTML page without scripts or images, for a reader who does not know kho.
The program bar_chart, which must be in PATH, draws the charts."""

import json
import statistics
from html import escape
from pathlib import Path

from results import NOISE_FACTOR, capitalise, factor, number
from script import run
from systems import CASES, COPIES, READ_RECORDS, SATURATED, SYSTEMS

TITLE = "kho compared with other durable stores"


def _tag(name, text):
    return f"<{name}>{escape(text)}</{name}>"


def _list(items):
    return "<ul>\n" + "\n".join(_tag("li", item) for item in items) + "</ul>"


def _table(headings, lines):
    rows = ["".join(_tag("th", cell) for cell in headings)]
    rows += ["".join(_tag("td", cell) for cell in line) for line in lines]
    return '<div class="scroll"><table class="numbers">\n<tr>' + "\n<tr>".join(rows) + "</table></div>"


def _scaled(value, divisor):
    return None if value is None else value / divisor


def _chart(title, unit, bars):
    """A bar is (system, label, value)."""
    svg = run("bar_chart", json.dumps([[label, system.colour, value, number(value)] for system, label, value in bars]))
    return f"<figure><figcaption>{escape(title)}{_tag('small', unit)}</figcaption>\n{svg.decode()}</figure>"


def _bars(results, case, row, divisor=1):
    bars = [(system, system.label, results.median(system.name, case, row) / divisor)
            for system in results.systems_in(case)]
    if (case, row) == (SATURATED, "disk") and "zstd_disk" in results.report:
        bars.insert(1, (SYSTEMS["kho"], "kho, after zstd", results.report["zstd_disk"]))
    return bars


def _charts(heading, introduction, charts):
    if not charts:
        return []
    return [_tag("h2", heading), _tag("p", introduction), '<div class="charts">', *charts, "</div>"]


# --- Sections -------------------------------------------------------------------------------------


def _result(results):
    cards = [f"<div>{escape(one.title)}{_tag('b', factor(one.ratio))}{escape(one.claim)}"
             f"{_tag('small', one.evidence)}</div>" for one in results.comparisons()]
    return [_tag("h1", TITLE), '<div class="cards">', *cards, "</div>", _tag(
        "p", "kho is a replicated store of records by key. Here every system stores the same records, with keys of "
        "16 bytes and JSON values of 300, and syncs each write to the disk before it acknowledges it. All "
        "keep three copies. Unless a label says otherwise, kho runs without TLS, "
        "as the peers do."), _tag("p", results.provenance())]


def _rates(results):
    cases = sorted(results.cases, key=lambda case: case != SATURATED)
    return _charts(
        "Throughput", "A record is in flight from the client's call until its acknowledgement. In the saturated "
        "case, each system has thousands of records in flight, and Kafka has the best of several settings. Some "
        "peers are faster with fewer, so see the other charts too. Every axis is linear and starts at zero.",
        [_chart(capitalise(CASES[case]), "records per second; more is better", _bars(results, case, "rate"))
         for case in cases])


def _wins(results):
    reasons = [_tag("p", reason) + _list(wins) for reason, wins in results.wins().items()]
    return [_tag("h2", "Where a peer wins, and why"), _tag(
        "p", f"This list has every case in which a peer's rate, p99 latency or CPU time is better than kho's by a "
        f"factor of {NOISE_FACTOR} or more, and likewise the disk space of single and of saturated writes. The "
        "factors are measured. The reasons follow from the systems' designs."),
        '<section class="wins">', *(reasons or [_tag("p", "There is no such case in this run.")]), "</section>"]


def _costs(results):
    charts = (("put.1", "p99", 1000, "p99 latency", "milliseconds"),
              ("put.64", "p99", 1000, "p99 latency", "milliseconds"),
              ("put.64", "cpu", 1, "CPU time", "microseconds per record"),
              (SATURATED, "cpu", 1, "CPU time", "microseconds per record"),
              (SATURATED, "disk", 1, "Disk space", "bytes per record and copy"),
              ("put.1", "disk", 1, "Disk space", "bytes per record and copy"))
    return _charts(
        "Latency, CPU time and disk space", "CPU time is that of all servers and the client. Disk space is measured "
        "right after the writes, and does not count preallocated space. It includes the write-ahead log of etcd, "
        "but not BookKeeper's journal and index, or Kafka's index. An idle kho node "
        "later sorts its records by partition. Batched records then take about a tenth more space with LZ4, and "
        "less with zstd. The bar for zstd comes from a separate load of one node, after that work has ended.",
        [_chart(f"{title}: {CASES[case]}", f"{unit}; less is better", _bars(results, case, row, divisor))
         for case, row, divisor, title, unit in charts if case in results.cases])


def _limits(results):
    items = [
        "The servers and the client share the cores and one disk. This favours systems that need little CPU time "
        "and few threads, and every system would be faster on three machines. Compare these figures only with "
        "each other.",
        "Loopback hides the network. The clients of kho and BookKeeper send three copies, and the others send one.",
        "The runs are short, and the reads come from memory. Compaction, failures and data larger than the memory "
        "are not compared.",
        "A write counts as durable when the system's sync has returned. A virtual machine cannot see what its host "
        "does after that.",
        "The systems do different jobs. Kafka and BookKeeper keep records in order and cannot read one by its key, "
        "so they have no read case. kho keeps no order.",
        "With up to 512 in flight, each record is a write of its own, which a client library or a pipeline may "
        "combine with others. Packing records into one BookKeeper entry is measured only for batches.",
        "A client waits for its acknowledgements before it writes more. The latencies are therefore those of a "
        "closed loop, at each system's own rate.",
        "Kafka's producer takes one record per call, so its load generator times and counts each record. In the "
        "cases with batches, kho's does that once per call. The generators' CPU time counts as the client's.",
        "BookKeeper writes its entry logs and deletes old ledgers in the background. A run therefore leaves some "
        "of its own work undone, and does some of the work of earlier runs.",
        "The authors of kho chose the peers' settings. An expert in one of the peers may find better ones.",
    ]
    if index_bytes := results.median("kho", SATURATED, "memory.per_record"):
        items.append(f"Memory is not compared, because it mostly shows the sizes of caches and heaps. kho's index "
                     f"takes {number(index_bytes)} bytes per record and copy, which the logs do not need.")
    items += [f"{SYSTEMS[name].label} was not measured, because {reason}."
              for name, reason in results.report["skipped"].items()]
    return [_tag("h2", "Limits of this comparison"), _list(items)]


def _method(results):
    report = results.report
    items = [
        f"A run warms up for {report['warmup']:g} s and is then measured for {report['seconds']:g} s, or for "
        f"{report['saturated_seconds']:g} s when saturated. The systems take turns in each case of each round. If "
        "a system has several candidate settings, the one with the highest median counts.",
        f"Writes always use new keys, and reads choose at random among {READ_RECORDS:,} records.",
        "After each write case, a sample is read back from the system and compared byte for byte. A missing or "
        "wrong record fails the whole comparison. The figures below rest on "
        f"{number(sum(results.all_values('read_back')))} records that were checked in this way.",
    ]
    compilers = results.all_values("compiler.cores")
    if compilers:
        items.append(
            "The JVMs are warmed up first, and are suspended while other systems run. During the measurements, their "
            f"compilers used {statistics.median(compilers):.2f} cores in the median and {max(compilers):.2f} at most. "
            "All other systems get new servers for each run.")
    systems = [_tag("dt", results.title(system)) + _tag("dd", f"{system.guarantees} {system.method}")
               for system in results.systems]
    return [_tag("h2", "Method and guarantees"), _list(items), "<dl>", *systems, "</dl>"]


def _figures_of(results, system, case):
    def median(row, divisor=1):
        return number(_scaled(results.median(system.name, case, row), divisor))

    rates = results.series(system.name, case, "rate")
    return [system.label, median("rate"), f"{number(min(rates))} to {number(max(rates))}",
            *(median(row, 1000) for row in ("p50", "p99", "p999")), median("cpu.nodes"), median("cpu.client"),
            median("disk"), median("memory.rss", COPIES)]


def _figures(results):
    headings = ["System", "Records/s", "Range of the rounds", "p50, ms", "p99, ms", "p99.9, ms",
                "CPU of the servers, µs per record", "CPU of the client, µs per record", "Disk, bytes per record",
                "Memory of a server, MB"]
    lines = [_tag("h2", "All figures"), _tag(
        "p", "Latency is that of a call, which can be a batch. A JVM's memory mostly shows the heap that it was "
        "given.")]
    for case in results.cases:
        systems = results.systems_in(case)
        lines += [f"<details>{_tag('summary', capitalise(CASES[case]))}",
                  _table(headings, [_figures_of(results, system, case) for system in systems]),
                  _list(f"{system.label}: {results.settings(system.name, case)}" for system in systems), "</details>"]
    return lines


def _reproduction(results):
    return [_tag("h2", "How to repeat it"),
            f"<p>On Debian 12, run <code>bench/compare --rounds {results.report['rounds']} --seconds "
            f"{results.report['seconds']:g}</code> in a clone of kho. It installs and builds what is missing, and "
            "writes this page. All settings are in <code>bench/peers/</code>, and "
            '<a href="report.json">report.json</a> has every round of every candidate.</p>']


def render(results):
    style = Path(__file__).with_name("page.css").read_text(encoding="utf-8")
    sections = (_result, _rates, _wins, _costs, _limits, _method, _figures, _reproduction)
    return "\n".join([
        '<!DOCTYPE html>\n<html lang="en">\n<meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        _tag("title", TITLE), f"<style>\n{style}</style>",
        *(line for section in sections for line in section(results)), "</html>\n"])
