"""bench/jobs sustained bounds the nodes' disks, counts failed calls, and notices bad data."""

import array
import importlib
import itertools
import json
import shutil
import subprocess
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


@pytest.mark.parametrize("size, shards", [(0.2, 1), (0.25, 1), (0.5, 2), (1, 4), (8, 4)])
@pytest.mark.parametrize("share", [0.7, 0.84])
def test_the_records_take_their_share_of_the_usable_space_at_each_size(sustained, size, shards, share):
    load = sustained.Load(content="citizens", stored_bytes=500)
    plan = sustained.plan_node(load, size, share)

    assert (plan.records, plan.shards) == (4_000_000 * size, shards)
    assert plan.records * 500 / plan.usable_bytes == pytest.approx(share)
    assert plan.disk_bytes - plan.usable_bytes >= (128 + 16 + shards * 2 * 32) << 20


def test_the_small_disks_are_70_percent_live_with_their_fixed_costs(sustained):
    plan = sustained.plan_node(sustained.Load(), 1, 0.84)
    assert plan.records * sustained.Load().stored_bytes / plan.disk_bytes == pytest.approx(0.71, abs=0.01)


def state_of(sustained, puts_per_second, cpu_s=1, repaired=0):
    """Returns a State whose workers were told to stop one second before its end."""
    totals = [{"seconds": second, "put": puts, "get": 10 * second}
              for second, puts in enumerate(itertools.accumulate(puts_per_second), 1)]
    calls = {"records": sum(puts_per_second), "p99_ms": 1, "failures": {}}
    summary = {"put": calls, "get": calls, "page": calls, "put_bytes": 100, "sent_bytes": 300}
    return sustained.State(sustained.Phase(totals, summary, 0), len(totals) - 1, 50, 400, cpu_s, repaired, calls["records"])


def test_the_rows_show_stalls_repairs_and_cpu_time(sustained):
    states = {"fresh": state_of(sustained, [20] * 5), "aged": state_of(sustained, [0, 30, 0, 0, 20, 0], repaired=1)}
    rows = {row.name: row.report() for row in sustained.state_rows("x", sustained.Case("x"), states)}

    assert [(rows[f"x.{state}.stalled"]["value"], rows[f"x.{state}.stalled"]["met"]) for state in states] == [(0, True), (2, False)]
    assert (rows["x.aged.repaired"]["ratio"], rows["x.aged.repaired"]["met"]) == (0.02, False)
    assert (rows["x.aged.cpu"]["ratio"], rows["x.aged.cpu"]["goal"]) == (2, 1.3)


def test_the_gains_have_the_earlier_build_as_their_baseline(sustained):
    def results(aged_puts, start_up_ms):
        states = {"fresh": state_of(sustained, [100] * 3), "aged": state_of(sustained, [aged_puts] * 3)}
        return sustained.Results(states, {"start-up": (start_up_ms, "ms")})

    rows = [row.report() for row in sustained.gain_rows(sustained.Case("x"), results(30, 200), results(20, 100))]
    assert {row["name"]: (row["ratio"], row["met"]) for row in rows} == {
        "x.gain.fresh.puts": (1, True), "x.gain.fresh.gets": (1, True), "x.gain.aged.puts": (1.5, True),
        "x.gain.aged.gets": (1, True), "x.gain.start-up": (2, False)}


def measure(name, *options):
    """Runs a measure at a tiny size, and returns its rows by the rest of their names."""
    report = run(ROOT + "/bench/jobs", name, "--build", BIN + "/..", "--size", "0.01", "--json", "-", *options,
                 environment={"TMPDIR": path()}, within=600).json()
    return {row["name"].partition(".")[2]: row for row in report["rows"]}


@pytest.mark.slow
def test_sustained_reports_each_state_beside_fresh_nodes():
    chart = ["--chart", path("sustained.svg")] if shutil.which("gnuplot") else []
    rows = measure("sustained", *chart)

    # So few records cannot fill the disks, and the report must say so.
    assert (rows["live"]["met"], rows["overwritten"]["ratio"], rows["checked"]["value"]) == (False, 2, 17_857)
    for state in "aged", "followed":
        for figure in "puts", "gets", "put.p99", "get.p99", "hits", "sent", "written", "cpu":
            assert rows[f"{state}.{figure}"]["over"] == "fresh nodes"
    assert rows["fresh.repaired"]["baseline"] > 0 and rows["fresh.repaired"]["goal"] == 0.01
    assert rows["fresh.cpu"]["value"] > 0 and rows["lone.p99"]["value"] > 0 and rows["start-up"]["value"] > 0
    if chart:
        assert "Aged nodes with a consumer" in "".join(ElementTree.parse(chart[1]).getroot().itertext())


@pytest.mark.slow
@pytest.mark.parametrize("case", ["small-disks", "citizens", "uniform", "large"])
def test_each_case_runs_alone_and_stores_as_many_bytes_as_planned(case):
    rows = measure(f"sustained-{case}", "--states", "aged")

    assert rows["live"]["value"] == pytest.approx(20, rel=0.05)
    assert rows["checked"]["ratio"] == 1
    assert rows["aged.written"]["baseline"] is None and "fresh.puts" not in rows


@pytest.mark.slow
def test_wear_runs_for_one_share_of_live_data():
    rows = measure("wear-70")
    assert rows["uniform.70.batches"]["value"] > 0 and rows["zipfian.70.batches"]["value"] > 0


@pytest.fixture
def rocksdb(sustained):
    return importlib.import_module("measures.sustained_rocksdb")


@pytest.fixture
def rocksdb_load():
    if subprocess.run(["pkg-config", "--exists", "rocksdb >= 7"], check=False).returncode != 0:
        pytest.skip("RocksDB is missing; run tests/lib/install-deps --compare")
    run("cmake", "--build", BIN + "/..", "--target", "rocksdb_load", within=300)
    return BIN + "/rocksdb_load"


def test_the_comparison_with_rocksdb_says_what_to_install(rocksdb, monkeypatch):
    monkeypatch.setattr(rocksdb, "check_builds", lambda _: None)
    with pytest.raises(RuntimeError, match="install the package librocksdb-dev, and run .* --target rocksdb_load"):
        list(rocksdb.measure_sustained_rocksdb(rocksdb.Bench(path("bin"), path("bin"), size=1)))


def test_the_comparison_with_rocksdb_leaves_out_the_warm_up(rocksdb):
    totals = [{"seconds": second, "put": puts, "written_bytes": 30 * puts, "cpu_s": second, "files_bytes": 10 - second}
              for second, puts in enumerate([900, 1000, 1030, 1060, 1070, 1080, 1090], 1)]
    calls = {"records": 1090, "p99_ms": 1, "failures": {}}
    summary = {"put": calls, "get": calls, "page": calls, "put_bytes": 10_900}
    outcome = rocksdb.outcome_of(rocksdb.Phase(totals, summary, 9), warm_up_s=2, seconds=4)

    assert [outcome.figures[name][0] for name in ("puts", "written", "cpu")] == [20, 3, 50_000]
    assert (outcome.halves, outcome.fullest_bytes) == ((30, 10), 8)


@pytest.mark.slow
@pytest.mark.parametrize("has_blobs", [False, True])
def test_rocksdb_stores_the_records_and_its_check_finds_an_old_one(rocksdb, rocksdb_load, has_blobs):
    options = rocksdb.rocksdb_options(rocksdb.plan_node(rocksdb.Load(), 0.01, 0.7), has_blobs)
    database = rocksdb.RocksDB(rocksdb_load, path(), RECORDS, options)
    assert database.run_phase("write", "loading").summary["put"]["records"] == RECORDS

    claim_revision(database, [5], 2)
    summary = database.run_phase("check", "checking").summary
    assert (summary["good"], summary["lost"], summary["wrong"]) == (RECORDS - 1, 1, 0)
    assert any(Path(path("a")).glob("*.blob")) == has_blobs


@pytest.mark.slow
def test_one_node_is_reported_beside_rocksdb_and_blobdb(rocksdb_load):
    rows = measure("sustained-rocksdb")
    for store in "rocksdb", "blobdb":
        for figure in "puts", "put.p99", "written", "cpu":
            assert rows[f"over-{store}.{figure}"]["value"] > 0 and rows[f"over-{store}.{figure}"]["baseline"] > 0
        assert rows[f"{store}.fullest"]["baseline"] == rows["kho.fullest"]["baseline"]
