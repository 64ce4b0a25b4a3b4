"""Lets gnuplot draw bar charts as SVG. Every axis is linear and starts at zero."""

import subprocess

from matched_cases import PEERS
from results import COLD_MARK, capitalise, is_cold, number, ranked_peers
from systems import CASES, CONDITIONAL, KILL_LEADER, KILLS, PRODUCTION, SYSTEMS


def _panel(title, unit, bars):
    """Returns the commands for one chart. A bar is (label, colour, value, remark)."""
    data = "\n".join(f'"{label}" {int(colour[1:], 16)} {value} "{number(value)}{remark}"'
                     for label, colour, value, remark in bars)
    room = 2 if any(remark for *_, remark in bars) else 1
    return f"""$bars << END\n{data}\nEND
        set label 1 "{title}" at graph 0,1 offset -22,2.2 font ",15"
        set label 2 "{unit}" at graph 0,1 offset -22,1 textcolor "#55606c"
        set xrange [0:{room * max(value for _, _, value, _ in bars) or 1}]
        plot $bars using 3:0:(0):3:($0-0.4):($0+0.4):2:ytic(1) with boxxyerror linecolor rgb variable, \
             $bars using 3:0:4 with labels left offset 0.5,0\n"""


def render(panels):
    """Returns an image with two charts per row. A panel is (title, unit, bars), and an empty one is
    left out. The background is white, so that the text can be read on a dark page too."""
    panels = [panel for panel in panels if panel[2]]
    if not panels:
        return '<svg xmlns="http://www.w3.org/2000/svg"/>\n'
    rows, bars_max = (len(panels) + 1) // 2, max(len(bars) for _, _, bars in panels)
    script = f"""set encoding utf8
        set terminal svg size 960,{rows * (80 + 22 * bars_max)} dynamic noenhanced font "sans-serif,13" background "white"
        unset key; unset border; unset xtics; set ytics scale 0; set style fill solid noborder
        set margins 23,8,0.8,3.2; set yrange [{bars_max - 0.5}:-0.5]
        set multiplot layout {rows},2\n{"".join(_panel(*panel) for panel in panels)}unset multiplot\n"""
    svg = subprocess.check_output(["gnuplot", "--default-settings"], input=script, encoding="utf-8")
    return " ".join(svg[svg.index("<svg"):].split()) + "\n"


def bars(results, systems, cases, row, divisor=1):
    """Returns a bar for each of the cases that a system has."""
    return [(system.label_in(case), system.colour, value / divisor, results.cold_mark(system.name, case))
            for system in systems for case in cases
            if (value := results.median(system.name, case, row)) is not None]


def rates(results, systems, case):
    return capitalise(CASES[case]), "records per second; more is better", bars(results, systems, [case], "rate")


def summary(results):
    """Returns the chart that opens the report."""
    note = "; *if a standby is promoted at once" if results.candidates("postgresql", KILL_LEADER) else ""
    pauses = ("Longest pause of writes when one node is killed", f"milliseconds; less is better{note}",
              bars(results, results.stores, KILLS, "max", 1000))
    return render([*(rates(results, results.stores, case) for case in ("put.64", CONDITIONAL, "get.64")), pauses])


def matched(report):
    """Returns the chart of matched.json, which stands in bench/README.md."""
    colours = {system.label: system.colour for system in PEERS}
    return render([(row["title"], "records per second",
                    [("kho", SYSTEMS[PRODUCTION].colour, row["kho"], ""),
                     *((label, colours[label], peer["rate"], COLD_MARK * is_cold(peer)) for label, peer in ranked_peers(row))])
                   for row in report["cases"].values()])
