"""`kho-bench engine`, run at a tiny size, reports a plausible value for every row, next to its
baseline. It leaves no files behind, even after a signal."""

import json
import os
import signal
import subprocess
import time

from harness import BIN, check, done, path, run, say

BENCH = os.path.join(BIN, "kho-bench")

# Maps the name of each row to whether the row has a baseline.
ROWS = {
    "append.1m": True,
    "append.64k": True,
    "append.16k": True,
    "append.1k": True,
    "append.new.1m": True,
    "append.new.64k": True,
    "append.new.16k": True,
    "append.new.1k": True,
    "overwrite.1m": True,
    "overwrite.64k": True,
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
    "multiget.neighbours": True,
    "scan": True,
    "scan.sweep": True,
    "scan.log": True,
    "scan.reclustered": True,
    "compact.overwrite": True,
    "compact.foreground": True,
}
MAY_BE_ZERO = ["disk.footers"]
os.mkdir(path("data"))
SMALL = ["--records", "5000", "--seconds", "0.05", "--dir", path("data")]

say("all rows, two rounds")
result = run(BENCH, "engine", *SMALL, "--rounds", "2", "--json", path("report"), within=200)
with open(path("report")) as file:
    report = json.load(file)
check(report["bench"] == "engine" and report["ok"] is True, "the report: %s" % report)
rows = {row["name"]: row for row in report["rows"]}
check(sorted(rows) == sorted(ROWS), "the rows: %s" % sorted(rows))
for name, has_baseline in ROWS.items():
    row = rows[name]
    check((0 < row["value"] or name in MAY_BE_ZERO) and row["value"] < 1e12 and row["unit"] != "",
          "the value is plausible: %s" % row)
    check((row["baseline"] is not None) == has_baseline,
          "the row has a baseline only if one is expected: %s" % row)
    if has_baseline:
        check(row["baseline"] > 0, "the baseline is positive: %s" % row)
        check(abs(row["ratio"] - row["value"] / row["baseline"]) < 1e-3 * row["ratio"],
              "the ratio is the value divided by the baseline: %s" % row)
    check(name + " " in result.text, "%s is in the table: %s" % (name, result))
check(os.listdir(path("data")) == [], "nothing is left: %s" % os.listdir(path("data")))

check(rows["memory.per_record"]["value"] < 10000, "memory: %s" % rows["memory.per_record"])
check(0.9 < rows["disk.over_lz4"]["ratio"] < 2, "disk: %s" % rows["disk.over_lz4"])
check("restart.10m is skipped" in result.text, "the skipped row is reported: %s" % result)

say("selected rows")
run(BENCH, "engine", *SMALL, "--rounds", "1", "--rows", "append.300.qd1,append.1k", "--json",
    path("some"), within=60)
with open(path("some")) as file:
    names = [row["name"] for row in json.load(file)["rows"]]
check(names == ["append.1k", "append.300.qd1"], "only the requested rows are reported: %s" % names)

say("a signal ends the run, and its data is removed")
bench = subprocess.Popen([BENCH, "engine", "--dir", path("data"), "--seconds", "60",
                          "--rows", "append.300.qd1"], stdout=subprocess.DEVNULL,
                         stderr=subprocess.PIPE, text=True)
deadline = time.monotonic() + 60
while time.monotonic() < deadline and not os.listdir(path("data")):
    time.sleep(0.05)
time.sleep(0.5)
bench.send_signal(signal.SIGINT)
output = bench.communicate(timeout=120)[1]
check(bench.returncode == 1,
      "the run fails with exit code 1, got %d: %s" % (bench.returncode, output))
check("signal 2" in output, "the error names the signal: %s" % output)
check(os.listdir(path("data")) == [], "nothing is left: %s" % os.listdir(path("data")))

say("usage errors and a missing directory")
for args, text in ((["--rows", "x"], "no row 'x'"), (["--rounds", "0"], "1 to 99"),
                   (["--dir", path("nowhere")], "--dir")):
    code = 1 if "--dir" in args else 2
    result = run(BENCH, "engine", *args, expect=code)
    check(text in result.text, "the output should contain '%s': %s" % (text, result))
check("append.300.qd1" in run(BENCH, "help", "engine").text, "the help lists the rows")

done()
