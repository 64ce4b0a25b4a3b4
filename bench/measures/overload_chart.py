"""Lets gnuplot draw the goodput over the offered load as SVG. Both axes are in multiples of the capacity."""

import subprocess

BOTTLENECKS = {"limit": "rate limit", "disk": "disks", "cpu": "CPU"}
KINDS = {"get": "Gets", "put": "Puts", "update": "Updates", "list": "Listings", "s3-get": "S3 gets", "s3-put": "S3 puts"}
BUILD_STYLES = {"old": 'linecolor "#c2570c" pointtype 5', "new": 'linecolor "#1f5fbf" pointtype 7'}
SIMULATED_STYLE = 'linecolor "#1f5fbf" pointtype 6 pointsize 0.6'
COLUMNS = 3


def _panel(title, remark, series):
    """Returns the commands for one chart. Each of the series is its style, and its shares by the offered percentage."""
    blocks = "".join(f"$series{number} << END\n" + "".join(f"{percent / 100} {share}\n" for percent, share in points.items())
                     + "END\n" for number, (_, points) in enumerate(series))
    plots = "".join(f", $series{number} with {style}" for number, (style, _) in enumerate(series))
    return f"""{blocks}set label 1 "{title}" at graph 0,1 offset 0,2.1 font ",15"
        set label 2 "{remark}" at graph 0,1 offset 0,0.9 textcolor "#55606c"
        plot $ideal with lines linecolor "#9aa3ad" dashtype 2, $goals with points linecolor "black" pointtype 1{plots}
        unset label 3; unset label 4\n"""


def _real_panels(surges):
    for case in sorted({case for case, _ in surges}, key=lambda case: (
            case.is_s3, list(BOTTLENECKS).index(case.bottleneck), list(KINDS).index(case.kind), case.deadline_s)):
        patience = f"boto3, timeout {case.deadline_s} s" if case.is_s3 else f"deadline {case.deadline_s} s"
        yield _panel(f"{KINDS[case.kind]}, {BOTTLENECKS[case.bottleneck]}", f"real nodes, {case.clients} clients, {patience}",
                     [(f"linespoints linewidth 2 pointsize 0.6 {style}", surges[case, build])
                      for build, style in BUILD_STYLES.items() if (case, build) in surges])


def _simulated_panels(matrix, version):
    for bottleneck, name in BOTTLENECKS.items():
        series = [(f"points {SIMULATED_STYLE}", points) for case, points in matrix.items() if case.bottleneck == bottleneck]
        if series:
            yield _panel(f"All calls, {name}", f"simulated, {len(series)} cases, {version} only", series)


def render(surges, matrix, versions, goals):
    """Returns the image. `surges` has the goodputs of real nodes by (Case, build), `matrix` those of the simulator by
    Case, and `versions` the name of each build. The goodputs and the goals are shares by the offered percentage."""
    panels = [*_real_panels(surges), *_simulated_panels(matrix, versions["new"])]
    rows = -(-len(panels) // COLUMNS)
    height = 70 + 220 * rows

    legend = f"{versions['new']} is blue" + (f", and {versions['old']} is orange" if any(b == "old" for _, b in surges) else "")
    goal_lines = "".join(f"{percent / 100} {share}\n" for percent, share in goals.items())
    script = f"""set encoding utf8
        set terminal svg size 960,{height} dynamic noenhanced font "sans-serif,13" background "white"
        $ideal << END\n0 0\n1 1\n5.2 1\nEND\n$goals << END\n{goal_lines}END
        unset key; set border 3 linecolor "#55606c"; set tics nomirror; set margins 6,2,2.5,3.5
        set xrange [0:5.2]; set xtics 1 format "%g×"; set yrange [0:1.2]; set ytics 0,0.5,1
        set label 3 "Goodput over the offered load, both in multiples of the capacity" at screen 0.02,{1 - 22 / height} font ",17"
        set label 4 "{legend}. The dashed line wastes nothing, and the crosses are the goals." \\
            at screen 0.02,{1 - 44 / height} textcolor "#55606c"
        set multiplot\n"""
    for number, panel in enumerate(panels):
        row, column = divmod(number, COLUMNS)
        script += f"set size {1 / COLUMNS},{220 / height}; set origin {column / COLUMNS},{220 * (rows - 1 - row) / height}\n{panel}"

    svg = subprocess.check_output(["gnuplot", "--default-settings"], input=script + "unset multiplot\n", encoding="utf-8")
    return " ".join(svg[svg.index("<svg"):].split()) + "\n"
