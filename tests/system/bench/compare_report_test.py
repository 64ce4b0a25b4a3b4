"""The report of bench/compare draws its table, its bars and the peers' wins from the figures. The guides
show exactly the published figures."""

import json
import re
import shutil
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness import ROOT, path, run

GUIDES = ("README.md", "bench/README.md")


def rounds(*rates, disk=100, pause_ms=1):
    rows = {row: [100] * 3 for row in ("p50", "p99", "cpu.nodes", "cpu.client")}
    return dict(rows, rate=rates if len(rates) == 3 else rates * 3, disk=[disk] * 3, max=[pause_ms * 1000] * 3)


SYSTEMS = {
    "kafka": {"put.1": {"a": {**rounds(10), "compiler.cores": [0.5] * 3}},
              "put.saturated": {"erratic": rounds(100, 200, 999), "steady": rounds(500)}},
    "kho-secured": {"put.1": {"a": rounds(25)}, "put.64": {"a": rounds(300)}, "get.64": {"a": rounds(100)},
                    "kill.replica": {"a": rounds(1, pause_ms=4)}},
    "kho": {"put.1": {"a": rounds(30)}, "put.64": {"a": rounds(400)}, "get.64": {"a": rounds(200)},
            "put.saturated": {"a": rounds(300, 400, 900)}},
    "postgresql": {"put.1": {"a": rounds(20)}, "put.64": {"a": rounds(100)}, "get.64": {"a": rounds(150)},
                   "kill.replica": {"a": rounds(1, pause_ms=2)}, "kill.leader": {"a": rounds(1, pause_ms=200)}},
}


@pytest.fixture(scope="module")
def report():
    """Returns the printed text as one line, and the directory of the report."""
    Path(path("saved.json")).write_text(json.dumps({
        "date": "2026-01-01", "commit": "c0ffee", "machine": "<abacus>", "rounds": 3, "seconds": 2,
        "saturated_seconds": 8, "warmup": 1, "skipped": {},
        "systems": {name: {"version": "1", "cases": cases} for name, cases in SYSTEMS.items()}}))
    text = run(ROOT + "/bench/compare", "--from", path("saved.json"), "--out", path("report")).text
    return " ".join(text.split()), Path(path("report"))


@pytest.fixture
def page(report):
    _, directory = report
    return (directory / "index.html").read_text(encoding="utf-8")


def test_table_uses_the_best_median(report):
    text, _ = report
    assert "| Kafka 1 | 3 of 3 | 10.0 (still compiling) | – | – | 500 |" in text and "| 30.0 | 400 | 200 | 400 |" in text, text
    assert "| 2.00 ms | 200 ms\\* |" in text, "the table has the pauses: %s" % text


@pytest.fixture
def tree():
    """Returns a copy of the files that --update-docs reads and writes."""
    tree = Path(path("tree"))
    for directory in "bench", "tests/lib":
        shutil.copytree(Path(ROOT, directory), tree / directory)
    for file in "README.md", ".python-version":
        shutil.copy(Path(ROOT, file), tree)
    (tree / "build-tools").symlink_to(Path(ROOT, "build-tools"))
    return tree


def update_docs(tree):
    """Returns README.md and bench/README.md, as the tree's matched.json makes them."""
    run(str(tree / "bench/compare"), "--matched", "--from", str(tree / "bench/report/matched.json"), "--update-docs")
    return [(tree / name).read_text(encoding="utf-8") for name in GUIDES]


def read_chart(file):
    """Returns a chart's texts, and the widths of its bars relative to the widest. Its bytes vary with gnuplot's version."""
    image = ElementTree.parse(file)
    texts = "|".join("".join(text.itertext()).strip() for text in image.iterfind(".//{*}text"))
    edges = [[float(point.split(",")[0]) for point in bar.get("points").split()] for bar in image.iterfind(".//{*}polygon")]
    widths = [max(xs) - min(xs) for xs in edges]
    return texts, [width / max(widths) for width in widths]


def test_guides_and_chart_are_made_from_the_published_figures(tree):
    chart = "bench/report/matched.svg"
    (tree / chart).unlink()
    remedy = "run bench/compare --matched --from bench/report/matched.json --update-docs"
    assert update_docs(tree) == [Path(ROOT, name).read_text(encoding="utf-8") for name in GUIDES], remedy

    texts, widths = read_chart(tree / chart)
    assert read_chart(Path(ROOT, chart)) == (texts, pytest.approx(widths, abs=0.002)), remedy


def test_guides_get_the_matched_figures_and_claim_no_win_over_a_cold_peer(tree):
    def peer(rate, cores=0):
        return {"setup": "2 connections", "options": "a", "rate": rate, "compiler_cores": cores,
                "rounds": {"a": [rate], "b": [1]}, "probes": {"a": 1, "b": 2}}

    cases = {name: {"title": name, "kho": 200, "rounds": [200], "peers": peers} for name, peers in {
        "put.single": {"PostgreSQL": peer(10), "Valkey": peer(25)}, "get.single": {"PostgreSQL": peer(100), "Valkey": peer(400)},
        "get": {"PostgreSQL": peer(210), "Valkey": peer(20)}, "append": {"Kafka": peer(600)}, "overwrite": {"PostgreSQL": peer(100)},
        "append.packed": {"BookKeeper": peer(100, 0.5)}}.items()}
    saturated = {"puts": 1234, "gets": 5678, "large_mb": 30, "disk_mb": 100, "disk_share": 0.9, "rounds": {"disk_share": [0.9]}}
    (tree / "bench/report/matched.json").write_text(json.dumps({
        "date": "2026-01-01", "commit": "c0ffee", "machine": "an abacus, wood", "rounds": 5, "seconds": 7, "minutes": 3,
        "versions": {"PostgreSQL": "1.2", "Valkey": "3", "Kafka": "4"}, "cases": cases, "saturated": saturated}))
    readme, guide = (" ".join(text.split()) for text in update_docs(tree))

    # The README compares with the best peer. It leaves out a minor case that kho wins, and shows those that kho loses.
    assert re.findall(r"\| ([a-z.]+) \| ([^|]+) \| ([^|]+) \|", readme) == [
        ("put.single", "Valkey", "8.0× faster"), ("get.single", "Valkey", "**2.0× slower**"), ("get", "PostgreSQL", "about as fast"),
        ("append", "Kafka", "**3.0× slower**"), ("append.packed", "BookKeeper (still compiling)", "–")]
    assert "1,230 puts or 5,680 cached gets" in readme and "shared an abacus and" in readme
    assert "with PostgreSQL 1.2, Valkey 3 and Kafka 4." in readme
    assert "5 rounds of 7 s, measured on 2026-01-01 with kho at commit c0ffee" in guide and "had `--minutes 3`" in guide
    assert "new space, at 100 MB/s" in guide
    assert guide.index("| get.single | 200 | 400 | Valkey: 2 connections | 2 | 0.50× | PostgreSQL: 100 |") < guide.index("### An overload")

    texts, widths = read_chart(tree / "bench/report/matched.svg")
    assert texts.startswith("kho|Valkey|PostgreSQL|put.single|records per second|200|25.0|10.0|kho|Valkey|PostgreSQL|get.single|"), texts
    assert widths[:6] == pytest.approx([1, 0.125, 0.05, 0.5, 1, 0.25], abs=0.002)


def test_only_the_matched_figures_can_be_published(tree, report):
    result = run(str(tree / "bench/compare"), "--from", str(report[1] / "report.json"), "--update-docs", expect=2)
    assert "add --matched" in result.text and not (tree / "bench/report/report.json").exists()


def test_page_opens_with_the_stores_and_names_its_origin(page):
    opening = page[page.index("<h2>"):page.index("Where a peer wins")]
    assert "kho, production" in opening and "Kafka" not in opening
    assert "peers beat secured kho at gets (PostgreSQL)." in opening
    assert "The JVMs of Kafka were still compiling" in page and "10.0 (still compiling)" in page
    assert "c0ffee" in page and "&lt;abacus&gt;" in page, "the page names the commit and the machine"


def test_bars_of_the_summary_are_linear_and_carry_their_values(report):
    texts, widths = read_chart(report[1] / "summary.svg")
    assert re.search(r"kho, production\|kho, no TLS\|PostgreSQL\|Puts[^|]*\|[^|]*\|300\|400\|100\|", texts), texts
    assert re.search(r"kho, production\|PostgreSQL, standby\|PostgreSQL, primary\*\|.*\|4.00\|2.00\|200$", texts), texts
    assert widths == pytest.approx([0.75, 1, 0.25, 0.5, 1, 0.75, 0.02, 0.01, 1], abs=0.002)


def test_only_better_peers_are_listed_with_the_reason(page):
    wins = page[page.index('<section class="wins">'):page.index("</section>")]
    found = {win: reason for reason, win in re.findall(r"<p>(.{24}).*</p><ul>\n<li>(.*?)</li></ul>", wins)}
    assert found == {"PostgreSQL (gets, 64 in flight): rate 1.50×": "The peer runs without TL",
                     "Kafka (puts, saturated): rate 1.25×": "A log appends a whole ba",
                     "PostgreSQL (a replica is killed): pause 2.00×": "The cause of these diffe"}, wins
