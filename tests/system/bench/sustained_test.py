"""bench/jobs sustained bounds the nodes' disks, counts failed calls, and notices bad data."""

import array
import importlib
import json
import shutil
import time
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness import BIN, ROOT, path, run, wait_for

pytestmark = pytest.mark.unsanitized  # A sanitizer's runtime refuses the library that the nodes preload.

RECORDS = 12_288
MEMORY_BYTES, DISK_BYTES = 256 << 20, 4 << 30


@pytest.fixture
def sustained(monkeypatch):
    monkeypatch.syspath_prepend(ROOT + "/bench")
    monkeypatch.setenv("TMPDIR", path())
    return importlib.import_module("measures.sustained")


@pytest.fixture
def nodes(sustained):
    """Nodes of one shard, with all records at their first revision."""
    module = importlib.import_module("measures.sustained_nodes")
    with module.start_nodes(BIN, BIN, RECORDS, MEMORY_BYTES, DISK_BYTES, shards=1) as started:
        assert started.run_phase("write", "loading").summary["put"]["records"] == RECORDS
        yield started


def claim_revision(nodes, numbers, revision):
    """Changes the load's file as if puts with that revision had been submitted and acknowledged."""
    with Path(nodes.scratch, "revisions").open("r+b") as file:
        for number in numbers:
            file.seek(8 * number)
            file.write(array.array("I", [revision, revision]))


def test_the_check_finds_each_old_missing_and_wrong_record(sustained, nodes):
    assert [(stats["disk_total"], stats["audit_entries"] > 0) for stats in nodes.stats()] == [(DISK_BYTES, True)] * 3
    assert all(stats["disk_free"] < DISK_BYTES for stats in nodes.stats())

    claim_revision(nodes, [5], 2)
    nodes.kho("del", "people", "rec:000000000006")
    nodes.kho("put", "people", "rec:000000000007", "another value")

    summary = nodes.run_phase("check", "checking").summary
    assert (summary["good"], summary["lost"], summary["wrong"]) == (RECORDS - 3, 2, 1)
    with pytest.raises(RuntimeError, match="2 reads have missed an acknowledged write, and 1 reads have returned a wrong"):
        sustained.check_data("checking", summary)


@pytest.mark.slow
def test_the_load_outlasts_failed_calls_and_notices_what_its_reads_miss(nodes):
    def await_more(name, count):
        """Waits until a total has grown by `count`. It skips the lines that the load has printed before this call."""
        def next_totals():
            return json.loads(load.stdout.readline())

        seconds = time.monotonic() - began
        while (first := next_totals())["seconds"] < seconds:
            pass
        wait_for(f"more of the total '{name}'", lambda: next_totals()[name] >= first[name] + count, within=120)

    began = time.monotonic()
    with nodes.start_load("follow") as load:
        await_more("page", 1)

        # Once the puts are denied, nothing can overwrite the records that the test then claims.
        nodes.kho("grant", "add", "portal", "people", "read,list", "--purpose", "bench", "--until", "30d")
        await_more("failed", 100)
        claim_revision(nodes, range(1000), 1_000_000)
        await_more("get", 100)

        load.stdin.close()
        summary = json.loads(load.stdout.readlines()[-1])["summary"]

    assert load.returncode == 0
    assert summary["put"]["failures"]["EDENIED"] > 0
    assert summary["lost"] > 0 and summary["wrong"] == 0
    assert 0 < summary["missed"] <= 1000
    assert summary["sent_bytes"] > 2 * summary["put_bytes"] > 0


@pytest.mark.slow
def test_sustained_reports_each_state_beside_fresh_nodes():
    chart = ["--chart", path("sustained.svg")] if shutil.which("gnuplot") else []
    report = run(ROOT + "/bench/jobs", "sustained", "--build", BIN + "/..", "--size", "0.01", "--json", "-", *chart,
                 environment={"TMPDIR": path()}, within=600).json()
    rows = {row["name"].removeprefix("sustained."): row for row in report["rows"]}

    # So few records cannot fill the disks, and the report must say so.
    assert (rows["live"]["met"], rows["overwritten"]["ratio"], rows["checked"]["value"]) == (False, 2, 18_000)
    for state in "aged", "followed":
        for figure in "puts", "gets", "put.p99", "get.p99", "hits", "sent", "written":
            assert rows[f"{state}.{figure}"]["over"] == "fresh nodes"
    assert rows["fresh.stored"]["value"] > 0 and rows["fresh.stored"]["goal"] == 0.99
    if chart:
        assert "Aged nodes with a consumer" in "".join(ElementTree.parse(chart[1]).getroot().itertext())
