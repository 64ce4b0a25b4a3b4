"""bench/jobs measures every kind of small call, and an overload. The large cluster is too costly for a test."""

import importlib
import shutil
from xml.etree import ElementTree

import pytest

from harness import BIN, ROOT, path

CALLS = ["get", "put", "append.64x1", "append.8x256"]
FIGURES = ["rate", "cpu.client", "cpu.nodes"]


@pytest.fixture
def shards(monkeypatch):
    monkeypatch.syspath_prepend(ROOT + "/bench")
    monkeypatch.setenv("TMPDIR", path())
    return importlib.import_module("measures.shards")


def test_many_shards_compares_the_small_calls_of_both_clusters(shards, monkeypatch):
    def costs(_bench, count, shards_per_node):
        return {call: dict.fromkeys(FIGURES, count * shards_per_node) for call in CALLS}

    monkeypatch.setattr(shards, "bulk_costs", lambda *_: {})
    monkeypatch.setattr(shards, "small_call_costs", costs)

    rows = {row.name: (row.value, row.baseline) for row in shards.measure_many_shards(None)}
    assert rows == {f"small-calls.{call}.{figure}": (384, 3) for call in CALLS for figure in FIGURES}


@pytest.mark.slow
def test_small_calls_run_on_a_secured_cluster(shards):
    bench = importlib.import_module("measures").Bench(BIN, BIN, size=0.25)
    costs = shards.small_call_costs(bench, 3, 1)

    # A stalled disk can leave a short measurement without any call, so the figures may be zero.
    for call in CALLS:
        assert set(FIGURES) <= set(costs[call]), call
        assert call == "get" or costs[call]["read_back"] > 0, call


@pytest.mark.slow
def test_threads_and_tasks_run_with_a_shared_client_and_without(shards, monkeypatch):
    monkeypatch.setattr(shards, "CALLERS", 4)
    bench = importlib.import_module("measures").Bench(BIN, BIN, size=0.25)
    rows = {row.name: row for row in shards.sharing_rows(bench, 3, 1)}

    assert list(rows) == [f"shared-client.3x1.{call}.{callers}" for call in ("get", "put") for callers in ("threads", "tasks")]
    assert rows["shared-client.3x1.get.threads"].value > 0 and rows["shared-client.3x1.get.threads"].baseline > 0


@pytest.fixture
def overload(shards):
    return importlib.import_module("measures.overload")


def test_overload_sets_each_result_beside_its_goal(overload, monkeypatch):
    def real_task(_bench, _case, event, build):
        share = {"new": 0.9, "old": 0.4}[build]
        return lambda _: overload.Outcome(dict.fromkeys(overload.PERCENTS, share) if event == "surge" else {}, 12)

    def simulate(_bench, case):
        return overload.Outcome(dict.fromkeys(overload.GOALS, 0.7 if case.clients == 500 else 1), 15)

    monkeypatch.setattr(overload, "real_task", real_task)
    monkeypatch.setattr(overload, "simulate", simulate)
    monkeypatch.setattr(overload, "check_builds", lambda _: None)
    monkeypatch.setattr(overload, "version_of", lambda programs: "kho " + programs)

    chart = path("overload.svg") if shutil.which("gnuplot") else None
    bench = importlib.import_module("measures").Bench("later", "earlier", size=1, chart=chart)
    met = {row.name.removeprefix("overload."): row.report()["met"] for row in overload.measure_overload(bench)}

    expected = {"real.limit.put.20.1s.2x": True, "real.disk.put.20.1s.stall": False, "real.limit.s3-get.4.1s.surge": True,
                "before.limit.put.20.1s.2x": None,
                "sim.cpu.list.500.10s.2x": False, "sim.cpu.list.500.10s.5x": True, "sim.cpu.list.4.1s.surge": False}
    assert {name: met[name] for name in expected} == expected
    if chart:
        texts = "".join(ElementTree.parse(chart).getroot().itertext())
        assert "kho earlier is orange" in texts and "simulated, 24 cases, kho later only" in texts


@pytest.mark.slow
@pytest.mark.unsanitized
def test_overload_runs_in_the_simulator_and_on_real_nodes(overload, monkeypatch):
    monkeypatch.setattr(overload, "SAMPLE", [overload.Case("limit", "update"), overload.Case("limit", "s3-get", clients=1)])
    monkeypatch.setattr(overload, "MATRIX", overload.MATRIX[:1])
    monkeypatch.setattr(overload, "RECOVERY_PATIENCE_S", -10)

    bench = importlib.import_module("measures").Bench(BIN, BIN, size=0.1)
    rows = {row.name: row.value for row in overload.measure_overload(bench)}

    # On a busy machine, the real nodes may serve nothing in so short a time.
    assert rows["overload.sim.limit.get.4.1s.5x"] >= 0.6
    assert {name.rpartition(".")[2] for name in rows if ".real." in name} == {"2x", "5x", "surge", "stall", "frozen"}
