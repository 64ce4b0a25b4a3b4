"""Draws the report's bar charts as SVG files with gnuplot."""

import os
import subprocess

# Distinguishable with any colour vision (Okabe and Ito).
COLOURS = ["#0072b2", "#e69f00", "#d55e00", "#009e73", "#999999", "#cc79a7"]


def _number(value):
    return "NaN" if value is None else "%.6g" % value


def bars(path, title, unit, groups, kinds, values, logarithmic=False, stacked=False):
    """Draws one chart. `groups` labels the axis and `kinds` the legend; values[g][k] may be None."""
    lines = ["$data << END"]
    for group, row in zip(groups, values):
        lines.append("\t".join(['"%s"' % group] + [_number(value) for value in row]))
    lines.append("END")
    lines += [
        'set terminal svg size 880,400 font "sans-serif,13" background "#ffffff"',
        'set output "%s"' % path,
        'set title "%s"' % title,
        'set ylabel "%s"' % unit,
        "set datafile separator tab",
        "set style data histograms",
        "set style histogram %s" % ("rowstacked" if stacked else "clustered gap 1"),
        "set style fill solid 0.9 noborder",
        "set boxwidth 0.85",
        "set grid ytics linecolor '#dddddd'",
        "set key outside right top",
        "set tics nomirror",
        "set xtics scale 0",
        "set border 3",
    ]
    if logarithmic:
        lines += ["set logscale y", "set format y '%.0s%c'"]
        # On a logarithmic axis, bars start at the axis minimum.
        lines.append("set yrange [%s:*]" % _axis_minimum(values))
    else:
        lines.append("set yrange [0:*]")
    lines.append("plot " + ", ".join(
        "$data using %d:xtic(1) title '%s' linecolor rgb '%s'"
        % (k + 2, kind, COLOURS[k % len(COLOURS)]) for k, kind in enumerate(kinds)))
    subprocess.run(["gnuplot"], input="\n".join(lines).encode(), check=True)


def _axis_minimum(values):
    lowest = min(value for row in values for value in row if value)
    power = 1
    while power * 10 <= lowest:
        power *= 10
    return power


def draw(report, directory):
    """Writes all charts and returns a list of (file name, caption)."""
    systems, cases = report["systems"], report["cases"]
    made = []

    def value(system, case, row):
        return system["median"].get(case, {}).get(row)

    def plot(name, caption, *args, **more):
        bars(os.path.join(directory, name), *args, **more)
        made.append((name, caption))

    labels = [system["label"] for system in systems]
    plot("throughput.svg", "Records per second, on a logarithmic axis; more is better.",
         "Throughput", "records/s", list(cases), labels,
         [[value(s, case, "rate") for s in systems] for case in cases], logarithmic=True)
    for case in cases:
        having = [s for s in systems if case in s["median"]]
        plot("latency.%s.svg" % case,
             "%s: how long a call takes%s, on a logarithmic axis; less is better."
             % (cases[case].capitalize(), " (a call is a whole batch)" if "batch" in case else ""),
             "Latency, %s" % case, "µs", [s["label"] for s in having], ["p50", "p99", "p99.9"],
             [[value(s, case, row) for row in ("p50", "p99", "p999")] for s in having],
             logarithmic=True)
    plot("cpu.svg", "CPU seconds of all servers and of the client per million records, on a logarithmic "
         "axis; less is better.",
         "CPU, servers and client together", "s per million records", list(cases), labels,
         [[_cpu(value(s, case, "cpu.nodes"), value(s, case, "cpu.client")) for s in systems]
          for case in cases], logarithmic=True)
    last = report["last_put"]
    plot("cpu.batch.svg", "CPU time of servers and client for batched writes, on a linear axis.",
         "CPU, %s" % last, "s per million records", labels, ["servers", "client"],
         [[value(s, last, "cpu.nodes"), value(s, last, "cpu.client")] for s in systems],
         stacked=True)
    plot("space.svg", "Resident memory of a server (buffers and caches included) and the data written to "
         "its files, per record and copy, after the batches; less is better.",
         "Memory and disk", "bytes per record", labels, ["memory", "disk"],
         [[value(s, last, "memory"), value(s, last, "disk")] for s in systems])
    return made


def _cpu(nodes, client):
    return None if nodes is None else nodes + client
