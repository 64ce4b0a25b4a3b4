"""Renders the report as one HTML page without scripts or other files, for a reader who does not know kho."""

import statistics
from html import escape
from pathlib import Path

import chart
from results import NOISE_FACTOR, capitalise, number
from systems import CASES, PLAIN, PROMOTION_NOTE, READ_RECORDS, SATURATED, SYSTEMS

TITLE = "kho compared with PostgreSQL, Cassandra and other durable stores"


def _tag(name, text):
    return f"<{name}>{escape(text)}</{name}>"


def _list(items):
    return "<ul>\n" + "\n".join(_tag("li", item) for item in items) + "</ul>"


def _table(headings, lines):
    rows = ["".join(_tag("th", cell) for cell in headings)]
    rows += ["".join(_tag("td", cell) for cell in line) for line in lines]
    return '<div class="scroll"><table class="numbers">\n<tr>' + "\n<tr>".join(rows) + "</table></div>"


def _figure(svg):
    return f'<figure class="scroll">{svg}</figure>'


# --- Sections -------------------------------------------------------------------------------------


def _stores(results):
    return [
        _tag("h1", TITLE),
        _tag("p", "kho is a replicated store of records by key. Here every system keeps three copies of the same "
             "records, with keys of 16 bytes and JSON values of 300, and syncs each write before it acknowledges it. "
             "In production, kho has TLS, audit and encryption. The peers run without them, so kho is also shown "
             f"that way. {results.provenance()}"),
        _tag("h2", "Stores that read by key"),
        _tag("p", "A record is in flight from the client's call until its acknowledgement. A conditional put stores a "
             f"record only if its key is absent. {results.faster_peers()}"),
        _figure(chart.summary(results)), f"<p>{_tag('small', PROMOTION_NOTE)}</p>",
        _tag("p", "With few cores, the rates mostly show the CPU time per record. "
             "That is hard on Cassandra, which is designed for many cores per node.")]


def _with_logs(results):
    return [
        _tag("h2", "Writes, including the logs"),
        _tag("p", "Kafka and BookKeeper keep records in order, and cannot read one by its key. In the saturated case, "
             "each system has thousands of records in flight, in batches. BookKeeper stores a batch as one entry, and kho "
             "each record under its own key. bench/compare --matched also packs the records for kho."),
        _figure(chart.render([chart.rates(results, results.systems, "put.1"), chart.rates(results, results.systems, "put.64"),
                              chart.rates(results, results.systems, SATURATED)]))]


def _wins(results):
    reasons = [_tag("p", reason) + _list(wins) for reason, wins in results.wins().items()]
    return [_tag("h2", "Where a peer wins, and why"), _tag(
        "p", "PostgreSQL has transactions, queries and secondary indexes, and Cassandra has range queries and secondary "
        "indexes. kho has none of these. This list has every case in which a peer's rate, p99 latency, CPU time, disk "
        f"space or pause is better than that of the worse of kho's two configurations, by a factor of {NOISE_FACTOR} or "
        "more. The factors are measured. The reasons follow from the systems' designs."),
        '<section class="wins">', *(reasons or [_tag("p", "There is no such case in this run.")]), "</section>"]


def _costs(results):
    panels = (("put.64", "p99", 1000, "p99 latency", "milliseconds"),
              ("get.64", "p99", 1000, "p99 latency", "milliseconds"),
              ("put.64", "cpu.nodes", 1, "Servers' CPU time", "microseconds per record"),
              ("put.64", "cpu.client", 1, "Client's CPU time", "microseconds per record"),
              (SATURATED, "disk", 1, "Disk space", "bytes per record and copy"),
              ("put.1", "disk", 1, "Disk space", "bytes per record and copy"))
    return [_tag("h2", "Latency, CPU time and disk space"), _tag(
        "p", "Disk space is measured right after the writes, without preallocated space. It includes etcd's write-ahead "
        "log, but not those of PostgreSQL, Cassandra and BookKeeper, or the indexes of the logs. kho's compaction later "
        "adds about a tenth to batched records with LZ4, and saves space with zstd."),
        _figure(chart.render([
            (f"{title}: {CASES[case]}", f"{unit}; less is better", chart.bars(results, results.systems, [case], row, divisor))
            for case, row, divisor, title, unit in panels]))]


def _limits(results):
    items = [
        "The servers and the client share the cores and one disk. This favours systems that need little CPU time "
        "and few threads, and every system would be faster on three machines. Compare these figures only with "
        "each other.",
        "Loopback hides the network. The clients of kho and BookKeeper send three copies, and the others send one.",
        "The runs are short, and the reads come from memory. Compaction, vacuuming, contended keys and data larger "
        "than the memory are not compared.",
        "A node is killed with SIGKILL, so its connections close at once. If a machine loses its power or its network, "
        "a system that waits for it must time out first. Pauses of a few milliseconds are within the noise of the disk.",
        "The clients of kho and PostgreSQL are in C, and the others are in Java. A client takes CPU time from its servers, "
        "so the figures show the two separately.",
        "A write counts as durable when the system's sync has returned. A virtual machine cannot see what its host "
        "does after that.",
        "A client waits for its acknowledgements before it writes more. The latencies are therefore those of a "
        "closed loop, at each system's own rate.",
        "Kafka's producer takes one record per call, so its load generator times and counts each record. In the "
        "cases with batches, kho's does that once per call. The generators' CPU time counts as the client's.",
        "BookKeeper writes its entry logs and deletes old ledgers in the background. A run therefore leaves some "
        "of its own work undone, and does some of the work of earlier runs.",
        "The authors of kho chose the peers' settings. An expert in one of the peers may find better ones.",
    ]
    if index_bytes := results.median(PLAIN, SATURATED, "memory.per_record"):
        items.append(f"Memory is not compared, because it mostly shows the sizes of caches and heaps. kho's index "
                     f"takes {number(index_bytes)} bytes per record and copy.")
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
        "For the pause, one client puts one record at a time, and repeats a put that fails. A node is killed when the "
        "measurement begins. The pause is the longest time that a put takes from then on.",
        "Each get is compared byte for byte. After each write case, a sample is read back and compared likewise, and "
        "a peer must hold as many records as it has acknowledged. The figures rest on "
        f"{number(sum(results.all_values('read_back')))} records that were read back.",
    ]
    items.append("kho, etcd and Redis get new servers for each run. The JVMs are warmed up first, and are suspended "
                 "while other systems run. Unless it kills a node, a run is repeated if their compilers were busy. "
                 "The figures show how busy their compilers still were.")
    systems = [_tag("dt", results.title(system)) + _tag("dd", f"{system.guarantees} {system.method}")
               for system in results.systems]
    return [_tag("h2", "Method and guarantees"), _list(items), "<dl>", *systems, "</dl>"]


def _figures_of(results, system, case, settings):
    rows = results.candidates(system.name, case)[settings]

    def median(row, divisor=1):
        return number(statistics.median(rows[row]) / divisor if row in rows else None)

    return [system.label, median("rate"), f"{number(min(rows['rate']))} to {number(max(rows['rate']))}",
            *(median(row, 1000) for row in ("p50", "p99", "max")),
            *map(median, ("cpu.nodes", "cpu.client", "disk", "compiler.cores")), settings]


def _figures(results):
    headings = ["System", "Records/s", "Range of the rounds", "p50, ms", "p99, ms", "Longest, ms",
                "CPU of the servers, µs per record", "CPU of the client, µs per record", "Disk, bytes per record",
                "JVMs' compilers, cores", "Options of the load"]
    lines = [_tag("h2", "All figures"), _tag("p", "Latency is that of a call, which can be a batch.")]
    for case in results.cases:
        figures = [_figures_of(results, system, case, settings)
                   for system in results.systems for settings in results.candidates(system.name, case)]
        lines.append(f"<details>{_tag('summary', capitalise(CASES[case]))}{_table(headings, figures)}</details>")
    return lines


def _reproduction(results):
    return [_tag("h2", "How to repeat it"),
            f"<p>On Debian 12, run <code>bench/compare --rounds {results.report['rounds']} --seconds "
            f"{results.report['seconds']:g}</code> in a clone of kho. It installs and builds what is missing, and "
            "writes this page. All settings are in <code>bench/peers/</code>, and "
            '<a href="report.json">report.json</a> has every round of every candidate.</p>']


def render(results):
    style = Path(__file__).with_name("page.css").read_text(encoding="utf-8")
    sections = (_stores, _wins, _with_logs, _costs, _limits, _method, _figures, _reproduction)
    return "\n".join([
        '<!DOCTYPE html>\n<html lang="en">\n<meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        _tag("title", TITLE), f"<style>\n{style}</style>",
        *(line for section in sections for line in section(results)), "</html>\n"])
