"""`kho-bench engine`, run at a tiny size, reports a plausible value for every row, next to its
baseline. It leaves no files behind, even after a signal."""

import json
import os
import signal
import time

import pytest

from harness import BIN, Program, path, run, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]

BENCH = os.path.join(BIN, "kho-bench")

# Maps the name of each row to whether the row has a baseline.
ROWS = {
    "append.1m": True,
    "append.64k": True,
    "append.16k": True,
    "append.1k": True,
    "append.300.qd1": True,
    "append.300.qd64": True,
    "append.300.qd4096": True,
    "append.300.core": True,
    "memory.per_record": False,
    "disk.over_lz4": True,
    "disk.footers": False,
    "restart.5k": False,
    "read.cold.qd32": True,
    "read.cached": False,
    "compact.overwrite": True,
    "compact.foreground": True,
}
MAY_BE_ZERO = ["disk.footers"]
SMALL = ["--records", "5000", "--seconds", "0.05"]


@pytest.fixture
def data():
    os.mkdir(path("data"))
    return path("data")


def test_every_row_has_a_plausible_value(data):
    result = run(BENCH, "engine", *SMALL, "--dir", data, "--rounds", "2", "--json", path("report"), within=200)
    with open(path("report")) as file:
        report = json.load(file)
    assert report["bench"] == "engine" and report["ok"] is True, "the report: %s" % report
    assert "%s, with kho-bench %s" % (report["started"], report["version"]) in result.text, str(result)
    rows = {row["name"]: row for row in report["rows"]}
    assert sorted(rows) == sorted(ROWS), "the rows: %s" % sorted(rows)
    for name, has_baseline in ROWS.items():
        row = rows[name]
        assert (0 < row["value"] or name in MAY_BE_ZERO) and row["value"] < 1e12 and row["unit"] != "", \
            "the value is plausible: %s" % row
        assert (row["baseline"] is not None) == has_baseline, \
            "the row has a baseline only if one is expected: %s" % row
        if has_baseline:
            assert row["baseline"] > 0, "the baseline is positive: %s" % row
            assert abs(row["ratio"] - row["value"] / row["baseline"]) < 1e-3 * row["ratio"], \
                "the ratio is the value divided by the baseline: %s" % row
        assert name + " " in result.text, "%s is in the table: %s" % (name, result)
    assert os.listdir(data) == [], "nothing is left: %s" % os.listdir(data)

    assert rows["memory.per_record"]["value"] < 10000, "memory: %s" % rows["memory.per_record"]
    assert 0.9 < rows["disk.over_lz4"]["ratio"] < 2, "disk: %s" % rows["disk.over_lz4"]
    assert "restart.10m is skipped" in result.text, "the skipped row is reported: %s" % result


def test_only_the_selected_rows_are_reported(data):
    run(BENCH, "engine", *SMALL, "--dir", data, "--rounds", "1", "--rows", "append.300.qd1,append.1k", "--json",
        path("some"), within=60)
    with open(path("some")) as file:
        names = [row["name"] for row in json.load(file)["rows"]]
    assert names == ["append.1k", "append.300.qd1"], "only the requested rows are reported: %s" % names


def test_signal_ends_the_run_and_removes_its_data(data):
    bench = Program(BENCH, "engine", "--dir", data, "--seconds", "60", "--rows", "append.300.qd1")
    wait_for("the benchmark creates its directory", lambda: os.listdir(data), within=60)
    time.sleep(0.5)
    bench.process.send_signal(signal.SIGINT)
    assert b"stopped by SIGINT" in bench.wait(expect=1, within=120).err
    assert os.listdir(data) == [], "nothing is left: %s" % os.listdir(data)


@pytest.mark.parametrize("option, value, code, text", [
    ("--rows", "x", 2, "no row 'x'"), ("--rounds", "0", 2, "1 to 99"), ("--dir", "nowhere", 1, "--dir")])
def test_invalid_option_is_explained(option, value, code, text):
    assert text in run(BENCH, "engine", option, value, expect=code).text


def test_help_lists_the_rows():
    assert "append.300.qd1" in run(BENCH, "help", "engine").text, "the help lists the rows"
