"""Writes the report: index.html, its charts, and report.json with the results of every round.
The page is written for a reader who does not know kho."""

import html
import json
import os

import plots

STYLE = """
body { font: 16px/1.5 sans-serif; max-width: 60em; margin: 2em auto; padding: 0 1em; color: #222 }
table { border-collapse: collapse; margin: 1em 0; font-size: 14px }
th, td { border-bottom: 1px solid #ccc; padding: .25em .7em; text-align: right; vertical-align: top }
th:first-child, td:first-child, td.text { text-align: left }
img { max-width: 100%; border: 1px solid #eee }
figure { margin: 1.5em 0 } figcaption { font-size: 14px; color: #555 }
code { background: #f4f4f4; padding: 0 .2em }
"""

# The compared measures: the row name, its label, and whether a higher value is better.
MEASURES = [
    ("rate", "records/s", True),
    ("p50", "median latency", False),
    ("p99", "p99 latency", False),
    ("cpu", "CPU per record", False),
    ("memory", "memory per record", False),
    ("disk", "disk per record", False),
]
SPACE = ("memory", "disk")  # compared only for the last write case


def number(value):
    if value is None:
        return "–"
    return "{:,.0f}".format(value) if value >= 100 else "%.1f" % value if value >= 10 else "%.2f" % value


def table(headers, rows):
    lines = ["<table><tr>%s</tr>" % "".join("<th>%s</th>" % html.escape(header) for header in headers)]
    for row in rows:
        lines.append("<tr>%s</tr>" % "".join("<td>%s</td>" % html.escape(cell) for cell in row))
    return "\n".join(lines + ["</table>"])


def text_table(headers, rows):
    return table(headers, rows).replace("<td>", '<td class="text">')


def figure_of(median, row):
    return median["cpu.nodes"] + median["cpu.client"] if row == "cpu" else median[row]


# --- Sections -------------------------------------------------------------------------------------


def machine_text(machine):
    return ("%s, %d cores, %.0f GiB of memory, %s, Linux %s"
            % (machine.get("cpu", "?"), machine.get("cores", 0),
               machine.get("memory_bytes", 0) / (1 << 30), machine.get("system", "?"),
               machine.get("kernel", "?")))


def introduction(report):
    return """
<h1>kho and other storage systems on one machine</h1>
<p><b>kho</b> stores the records of a data centre on several nodes and acknowledges a write when a
majority of a record's replicas have it on stable storage. This page compares it with other systems that
Debian packages, each set to flush every write before it is acknowledged.</p>
<p>Date: %s. kho commit: %s. Collection mode: %s. Machine: %s. All traffic uses loopback. The servers and the load generator
share these cores and one disk, so a system with three copies does the work of all three here. It would be
faster on three machines, so compare these results only with each other.</p>
<p>Each record has a 16-byte key and a 300-byte JSON value that compresses like real citizen records. All
systems store the same bytes, always under new keys. Each case starts new servers with empty directories,
warms up for %g s and is measured for %g s. The systems run one after another, and the results are medians
of %d round%s. After each write case, up to 10,000 records are read back and compared byte for byte. Any
error aborts the comparison.</p>
""" % (report["date"], html.escape(report["commit"] or "unknown"), report["mode"],
       html.escape(machine_text(report["machine"])), report["warmup"], report["seconds"],
       report["rounds"], "" if report["rounds"] == 1 else "s")


def guarantees_section(report):
    rows = [(s["label"], s["version"] or "this tree", "%d" % s["copies"], s["durable"])
            for s in report["systems"]]
    notes = "".join("<p>%s</p>" % html.escape(note) for note in report["notes"])
    return ("<h2>What an acknowledged write means</h2>"
            "<p><i>Stable storage</i>: the system's write or flush to the disk has returned. "
            "A virtual machine cannot see what its host does after that.</p>"
            + text_table(["system", "version", "copies", "guarantees"], rows) + notes)


def methods(report):
    return ("<h2>How the load was generated</h2><p>Each system uses the fastest method that was tried. A record "
            "counts only after the system has acknowledged it. Server CPU time covers all server processes. "
            "Reads choose at random among %s records, which all systems hold in memory.</p>"
            % "{:,}".format(report["read_records"])) + text_table(
        ["system", "method"], [(s["label"], s["method"]) for s in report["systems"]])


def case_table(report, case):
    rows = []
    for s in report["systems"]:
        m = s["median"].get(case)
        if m is not None:
            rates = [one["rate"] for one in s["rounds"][case]]
            rows.append([s["label"], number(m["rate"]),
                         "%s to %s" % (number(min(rates)), number(max(rates)))]
                        + [number(m[row] / 1000) for row in ("p50", "p99", "p999")]
                        + [number(m["cpu.nodes"]), number(m["cpu.client"] or None)])
    return ("<h3>%s (<code>%s</code>)</h3>" % (report["cases"][case].capitalize(), case) + table(
        ["system", "records/s", "range over the rounds", "p50, ms", "p99, ms", "p99.9, ms",
         "CPU of servers, s per million records", "CPU of the client"], rows))


def space_table(report):
    rows = []
    for s in report["systems"]:
        m = s["median"].get(report["last_put"])
        if m is not None:
            rows.append([s["label"], number(m["stored"]), number(m["memory"]), number(m["disk"])])
    return ("<h3>Memory and disk after the batches, per record and copy</h3>"
            + table(["system", "records stored", "memory, bytes", "disk, bytes"], rows)
            + "<p>Memory is a server's total resident memory. The value per record depends on the number of "
              "records, because buffers and caches have fixed sizes in kho and RocksDB. RocksDB's value includes "
              "the load generator. kho's index alone takes %s bytes per record. Disk space counts written data, "
              "not preallocated space; for kho it is the part of the log in use. It includes the write-ahead "
              "logs of RocksDB and etcd.</p>"
            % number(next((s["median"][report["last_put"]].get("memory.per_record")
                           for s in report["systems"] if s["name"] == "kho"), None)))


def better_than_kho_section(report):
    """Returns the section that lists each case and measure in which another system beats kho."""
    lines = []
    kho = next((s for s in report["systems"] if s["name"] == "kho"), None)
    for case in report["cases"]:
        for s in report["systems"]:
            if kho is None or s is kho or case not in s["median"]:
                continue
            wins = []
            for row, label, more in MEASURES:
                if row in SPACE and case != report["last_put"]:
                    continue
                ours, theirs = figure_of(kho["median"][case], row), figure_of(s["median"][case], row)
                factor = theirs / ours if more else ours / theirs
                if factor > 1:
                    wins.append("%s (by a factor of %s)" % (label, number(factor)))
            if wins:
                lines.append("<li>%s, <code>%s</code>: %s</li>"
                             % (html.escape(s["label"]), case, ", ".join(wins)))
    body = "<ul>%s</ul>" % "\n".join(lines) if lines else "<p>Nowhere in these cases.</p>"
    return ("<h2>Where another system is better than kho</h2>"
            "<p>This list compares medians. A factor below about 1.1 is within the noise of such runs. RocksDB has one "
            "copy to write where the others have three.</p>" + body)


def reproduce_section(report):
    return """<h2>How to run it again</h2>
<p>On a Debian 12 machine, from a clone of kho, as root or with sudo:
<code>bench/compare --rounds %d --seconds %g</code>. It installs what is missing from Debian, builds, and
writes this page. The server settings are in <code>bench/peers/servers.py</code> and
<code>ceph.py</code> (Ceph takes part where it is installed). The cases are in
<code>bench/peers/systems.py</code>, and the load generators are in the same directory. The results of every round are in
<a href="report.json">report.json</a>.</p>""" % (report["rounds"], report["seconds"])


# --- The files ------------------------------------------------------------------------------------


def render(report, images):
    def shown(wanted):
        return "".join('<figure><img src="%s" alt="%s"><figcaption>%s</figcaption></figure>'
                       % (name, html.escape(caption), html.escape(caption))
                       for name, caption in images if wanted(name))

    cases = "".join(case_table(report, case) + shown(lambda name, case=case: name == "latency.%s.svg" % case)
                    for case in report["cases"])
    return "\n".join([
        '<!DOCTYPE html><html lang="en"><head><meta charset="utf-8">',
        "<title>kho and other storage systems</title><style>%s</style></head><body>" % STYLE,
        introduction(report), shown(lambda name: name == "throughput.svg"), guarantees_section(report),
        better_than_kho_section(report), methods(report), "<h2>Figures</h2>", cases,
        "<h2>Costs</h2>", shown(lambda name: name.startswith("cpu")),
        space_table(report), shown(lambda name: name == "space.svg"), reproduce_section(report),
        "</body></html>\n"])


def write(report, directory):
    """Writes the report into `directory`, replacing any earlier one."""
    if os.path.isdir(directory):
        for name in os.listdir(directory):
            if name in ("index.html", "report.json") or name.endswith(".svg"):
                os.remove(os.path.join(directory, name))
    os.makedirs(directory, exist_ok=True)
    images = plots.draw(report, directory)
    with open(os.path.join(directory, "index.html"), "w", encoding="utf-8") as file:
        file.write(render(report, images))
    with open(os.path.join(directory, "report.json"), "w", encoding="utf-8") as file:
        json.dump(report, file, indent=1)
        file.write("\n")
