"""Lets gnuplot draw the rates of the measure sustained over time as SVG, with a column of charts per state."""

import subprocess

STATES = {"fresh": "Fresh nodes", "aged": "Aged nodes", "followed": "Aged nodes with a consumer"}
FIGURES = {"put": "Records put", "get": "Records read", "failed": "Failed calls"}
COLOURS = {"old": "#c2570c", "new": "#1f5fbf"}

# The layout, in pixels.
WIDTH, LEFT, RIGHT, TOP, BOTTOM = 960, 84, 20, 92, 52
CHART_HEIGHT, COLUMN_GAP, ROW_GAP = 130, 28, 26
HEIGHT = TOP + len(FIGURES) * (CHART_HEIGHT + ROW_GAP) - ROW_GAP + BOTTOM


def _rates(totals, figure):
    """Returns the rate in each interval between the totals, by the time at its end."""
    starts = [{"seconds": 0, figure: 0}, *totals]
    return {end["seconds"]: (end[figure] - start[figure]) / (end["seconds"] - start["seconds"])
            for start, end in zip(starts, totals)}


def _columns(totals):
    """Yields each state with its duration and its edges, so that a second is equally wide in all of them."""
    seconds = {state: round(totals["new"][state][-1]["seconds"]) for state in totals["new"]}
    scale = (WIDTH - LEFT - RIGHT - (len(seconds) - 1) * COLUMN_GAP) / sum(seconds.values())
    left = LEFT
    for state in seconds:
        right = left + seconds[state] * scale
        yield state, seconds[state], left, right
        left = right + COLUMN_GAP


def _row(totals, row, figure):
    """Yields the commands for the charts of one figure. They share their vertical axis."""
    rates = {(build, state): _rates(totals[build][state], figure) for build in totals for state in totals[build]}
    highest = max(1, *(rate for series in rates.values() for rate in series.values()))
    top = HEIGHT - TOP - row * (CHART_HEIGHT + ROW_GAP)
    is_last = row == len(FIGURES) - 1
    yield f"""set yrange [0:{highest * 1.05}]; set ytics {_step(highest)}
        set tmargin at screen {top / HEIGHT}; set bmargin at screen {(top - CHART_HEIGHT) / HEIGHT}
        set format x "{'%g s' if is_last else ''}"; set format y "%.0f"
        set label "{FIGURES[figure]}" at screen {14 / WIDTH}, graph 0.5 center rotate"""

    for state, seconds, left, right in _columns(totals):
        for build in totals:
            yield f"${build} << END\n" + "".join(f"{time} {rate}\n" for time, rate in rates[build, state].items()) + "END"
        if row == 0:
            yield f'set label "{STATES[state]}" at graph 0,1 offset 0,1 font ",15"'

        plots = ", ".join(f'${build} with lines linewidth 1.5 linecolor "{COLOURS[build]}"' for build in totals)
        yield f"""set lmargin at screen {left / WIDTH}; set rmargin at screen {right / WIDTH}
            set xrange [0:{seconds}]; set xtics {_step(max(seconds for _, seconds, _, _ in _columns(totals)))}
            plot {plots}
            unset label; set format y ''"""


def _step(highest):
    """Returns a round distance between ticks, of which at most five fit below `highest`."""
    return next(digit * 10**power for power in range(12) for digit in (1, 2, 5) if digit * 10**power * 5 >= highest)


def render(totals, versions):
    """Returns the image. `totals` has the load's totals of each second, by the build and then by the state. `versions`
    has the name of each build. The builds are "new", and possibly "old"."""
    legend = f"{versions['new']} is blue, and {versions['old']} is orange" if "old" in versions else f"This is {versions['new']}"
    commands = [f"""set encoding utf8
        set terminal svg size {WIDTH},{HEIGHT} dynamic noenhanced font "sans-serif,13" background "white"
        unset key; set border 3 linecolor "#55606c"; set tics nomirror out scale 0.5; set grid ytics linecolor "#9aa3ad"
        set label "A sustained load, per second" at screen 0.02,{1 - 22 / HEIGHT} font ",17"
        set label "{legend}." at screen 0.02,{1 - 44 / HEIGHT} textcolor "#55606c"
        set multiplot"""]
    for row, figure in enumerate(FIGURES):
        commands += _row(totals, row, figure)

    svg = subprocess.check_output(["gnuplot", "--default-settings"], input="\n".join([*commands, "unset multiplot\n"]),
                                  encoding="utf-8")
    return " ".join(svg[svg.index("<svg"):].split()) + "\n"
