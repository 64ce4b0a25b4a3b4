"""Draws bar charts as SVG. Every axis is linear and starts at zero."""

from html import escape

from results import capitalise, number
from systems import CASES, CONDITIONAL, KILLS

WIDTH, LABEL_WIDTH, BAR_LENGTH_MAX, ROW_HEIGHT, HEADING_HEIGHT, MARGIN = 470, 175, 195, 22, 46, 16


def _panel(title, unit, bars):
    """Returns the elements of one chart. A bar is (label, colour, value)."""
    longest = max(value for _, _, value in bars) or 1
    lines = [f'<text y="14" font-size="15" font-weight="bold">{escape(title)}</text>'
             f'<text y="33" fill="#55606c">{escape(unit)}</text>']
    for row, (label, colour, value) in enumerate(bars):
        y, length = HEADING_HEIGHT + row * ROW_HEIGHT, value / longest * BAR_LENGTH_MAX
        lines.append(f'<text y="{y + 14}">{escape(label)}</text>'
                     f'<rect x="{LABEL_WIDTH}" y="{y}" width="{length:.1f}" height="18" fill="{colour}"/>'
                     f'<text x="{LABEL_WIDTH + length + 6:.1f}" y="{y + 14}">{number(value)}</text>')
    return "".join(lines)


def render(panels):
    """Returns an image with two charts per row. A panel is (title, unit, bars), and an empty one is
    left out. The background is white, so that the text can be read on a dark page too."""
    panels = [panel for panel in panels if panel[2]]
    groups, y = [], MARGIN
    for pair in (panels[i:i + 2] for i in range(0, len(panels), 2)):
        groups += [f'<g transform="translate({MARGIN + column * WIDTH} {y})">{_panel(*panel)}</g>\n'
                   for column, panel in enumerate(pair)]
        y += HEADING_HEIGHT + max(len(bars) for _, _, bars in pair) * ROW_HEIGHT + MARGIN
    return (f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {2 * WIDTH + MARGIN} {y}" font-family="sans-serif" '
            f'font-size="13" fill="#1c2530"><rect width="100%" height="100%" fill="white"/>\n{"".join(groups)}</svg>\n')


def bars(results, systems, cases, row, divisor=1):
    """Returns a bar for each of the cases that a system has."""
    return [(system.label_in(case), system.colour, value / divisor) for system in systems for case in cases
            if (value := results.median(system.name, case, row)) is not None]


def rates(results, systems, case):
    return capitalise(CASES[case]), "records per second; more is better", bars(results, systems, [case], "rate")


def summary(results):
    """Returns the chart that opens the report and stands in README.md."""
    pauses = ("Longest pause of writes when one node is killed", "milliseconds; less is better",
              bars(results, results.stores, KILLS, "max", 1000))
    return render([*(rates(results, results.stores, case) for case in ("put.64", CONDITIONAL, "get.64")), pauses])
