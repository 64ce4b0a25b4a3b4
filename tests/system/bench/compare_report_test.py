"""The report of bench/compare draws its result, its bars and the peers' wins from the figures."""

import json
import re
from pathlib import Path

import pytest

from harness import BIN, ROOT, path, run


def rounds(*rates, disk=100):
    rows = {row: [100] * 3 for row in ("p50", "p99", "p999", "cpu.nodes", "cpu.client", "memory.rss")}
    return dict(rows, rate=rates, disk=[disk] * 3)


SYSTEMS = {
    "kho": {"put.1": {"a": rounds(30, 30, 30)}, "put.saturated": {"a": rounds(300, 400, 900, disk=150)}},
    "kho-secured": {"put.1": {"a": rounds(25, 25, 25)}},
    "kafka": {"put.1": {"a": rounds(10, 10, 10)},
              "put.saturated": {"erratic": rounds(100, 200, 999), "steady": rounds(500, 500, 500)}},
    "etcd": {"put.1": {"a": rounds(20, 20, 20)}, "put.saturated": {"a": rounds(100, 100, 100, disk=150)}},
}


@pytest.fixture(scope="module")
def report():
    """Returns the printed text as one line, and the directory of the report."""
    Path(path("saved.json")).write_text(json.dumps({
        "date": "2026-01-01", "commit": "c0ffee", "machine": "<abacus>", "rounds": 3, "seconds": 2,
        "saturated_seconds": 8, "warmup": 1, "skipped": {},
        "systems": {name: {"version": "1", "cases": cases} for name, cases in SYSTEMS.items()}}))
    text = run(ROOT + "/bench/compare", "--no-install", "--build", str(Path(BIN).parent),
               "--from", path("saved.json"), "--out", path("report")).text
    return " ".join(text.split()), Path(path("report"))


@pytest.fixture
def page(report):
    _, directory = report
    return (directory / "index.html").read_text(encoding="utf-8")


def test_result_uses_the_best_median_and_the_fastest_peer(report):
    text, directory = report
    result = json.loads((directory / "report.json").read_bytes())["result"]
    assert result == {"saturated.kafka": 0.8, "put.1.fastest": 1.5, "disk.kafka": 1.5}, "result: %s" % result
    assert "**1.50×** the rate of etcd" in text and "1.25× with TLS" in text, "the summary: %s" % text


def test_page_opens_with_the_result_and_names_its_origin(page):
    assert page.index("<b>0.80×</b>") < page.index("<figure>"), "the page opens with the result"
    assert "c0ffee" in page and "&lt;abacus&gt;" in page, "the page names the commit and the machine"


def test_bars_are_linear_and_carry_their_values(page):
    bars = re.findall(r">(\w+)</text><rect x='\d+' width='([\d.]+)'.*>(\d+)</text>", page)[:3]
    assert bars == [("kho", "160.0", "400"), ("Kafka", "200.0", "500"), ("etcd", "40.0", "100")], \
        "bars: %s" % bars


def test_only_better_peers_are_listed_with_the_reason(page):
    wins = page[page.index('<section class="wins">'):page.index("</section>")]
    assert set(re.findall(r"<li>(.*?) \(", wins)) == {"Kafka"}, "wins: %s" % wins
    assert "rate 1.25×" in wins and "no index by key" in wins, "wins: %s" % wins
