"""The report of bench/compare draws its result, its bars and the peers' wins from the figures."""

import json
import re
from pathlib import Path

from harness import Program, check, done, path, say

ROOT = Path(__file__).resolve().parents[3]


def rounds(*rates, disk=100):
    rows = {row: [100] * 3 for row in ("p50", "p99", "p999", "cpu.nodes", "cpu.client", "memory.rss")}
    return dict(rows, rate=rates, disk=[disk] * 3)


SYSTEMS = {
    "kho": {"put.1": {"a": rounds(30, 30, 30)}, "put.saturated": {"a": rounds(300, 400, 900, disk=150)}},
    "kho-cas": {"put.1": {"a": rounds(25, 25, 25)}},
    "kafka": {"put.1": {"a": rounds(10, 10, 10)},
              "put.saturated": {"erratic": rounds(100, 200, 999), "steady": rounds(500, 500, 500)}},
    "etcd": {"put.1": {"a": rounds(20, 20, 20)}, "put.saturated": {"a": rounds(100, 100, 100, disk=150)}},
    "rocksdb": {"put.1": {"a": rounds(60, 60, 60)}},
}
Path(path("saved.json")).write_text(json.dumps({
    "date": "2026-01-01", "commit": "c0ffee", "machine": "<abacus>", "rounds": 3, "seconds": 2,
    "saturated_seconds": 8, "warmup": 1, "skipped": {},
    "systems": {name: {"version": "1", "cases": cases} for name, cases in SYSTEMS.items()}}))
text = Program(str(ROOT / "bench/compare"), "--from", path("saved.json"), "--out", path("report")).wait().text
text = " ".join(text.split())
page = Path(path("report", "index.html")).read_text(encoding="utf-8")

say("the settings with the best median count, and the fastest peer is neither kho nor unreplicated")
result = json.loads(Path(path("report", "report.json")).read_bytes())["result"]
check(result == {"saturated.kafka": 0.8, "put.1.fastest": 1.5, "disk.kafka": 1.5}, "result: %s" % result)
check("**1.50×** the rate of etcd" in text and "1.25× in the mode cas" in text, "the summary: %s" % text)
check(page.index("<b>0.80×</b>") < page.index("<figure>"), "the page opens with the result")
check("c0ffee" in page and "&lt;abacus&gt;" in page, "the page names the commit and the machine")

say("bars are linear and carry their values")
bars = re.findall(r'<i class="(\w+)" style="width:([\d.]+)%"></i>(\d+)', page)[:3]
check(bars == [("kho", "80.0", "400"), ("kafka", "100.0", "500"), ("etcd", "20.0", "100")], "bars: %s" % bars)

say("only the peers that are better are listed, with the reason")
wins = page[page.index('<section class="wins">'):page.index("</section>")]
check(set(re.findall(r"<li>(.*?) \(", wins)) == {"Kafka", "RocksDB, one copy"}, "wins: %s" % wins)
check("rate 1.25×" in wins and "no index by key" in wins, "wins: %s" % wins)
done()
