"""Every kho-bench workload, run at a tiny size on its own three nodes, succeeds, reports its
results and leaves nothing behind."""

import json
import os
import re

from harness import BIN, Cluster, check, done, path, run, say

os.environ["TMPDIR"] = path("tmp")
os.mkdir(path("tmp"))
ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
BENCH = os.path.join(BIN, "kho-bench")
# A shorter run could complete no record if the disk stalls for half a second.
COMMON = ["--local", "3", "--seconds", "1.5", "--warmup", "0.1"]
SPEED = ["rate", "bandwidth", "p50", "p99", "p999", "max", "cpu.nodes", "cpu.client", "cpu.total"]
MUST_BE_ZERO = ["errors", "missing", "wrong"]


def load(*args):
    say("kho-bench " + " ".join(args))
    report = path("report.json")
    result = run(BENCH, *args, *COMMON, "--interval", "0.5", "--json", report, within=120)
    with open(report, encoding="utf-8") as file:
        root = json.load(file)
    check(root["ok"] is True, "the run succeeded: %s" % root)
    check(root["mode"] == ("cas" if "cas" in args else "register"), "the report states the mode")
    check(not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp")))
    rows = {row["name"]: row["value"] for row in root["rows"]}
    for name in SPEED:
        check(rows.get(name, 0) > 0, "%s is positive in %s" % (name, rows))
    for name in MUST_BE_ZERO:
        check(rows.get(name) == 0, "%s is zero in %s" % (name, rows))
    check(rows["p50"] <= rows["p99"] <= rows["p999"] <= rows["max"],
          "the percentiles are in ascending order: %s" % rows)
    times = [0] + [point["time"] for point in root["series"]]
    records = sum(point["rate"] * (point["time"] - start)
                  for point, start in zip(root["series"], times))
    check(times[-1] == 1.5 and abs(records - rows["records"]) <= 0.01 * records,
          "the time series covers the records of all clients: %s" % root)
    text = result.out.decode()
    check(text.startswith("Measuring ") and "3 new nodes" in text and "\nSummary\n" in text and
          len(re.findall(r"^ +\d\.\d ", text, re.M)) == len(root["series"]),
          "the text has a heading, a line per interval and a summary: %s" % result)
    return rows


rows = load("put")
check(rows["read_back"] > 0, "acknowledged records were read back: %s" % rows)
load("put", "--batch", "1", "--inflight", "64", "--records", "500", "--value", "100..2000")
load("put", "--mode", "cas", "--conditional", "--batch", "16", "--records", "500")
load("append", "--batch", "16", "--incompressible")
rows = load("get", "--records", "5000")
check(rows["preload.rate"] > 0, "records were loaded first: %s" % rows)
load("get", "--records", "1000", "--batch", "1", "--inflight", "64")
load("get", "--records", "1000", "--distribution", "latest", "--clients", "2")
for letter in "abcdf":
    load("mixed", "--workload", letter, "--records", "2000")
rows = load("mixed", "--workload", "e", "--records", "2000", "--inflight", "8")
check(rows["scan.rate"] > 0 and rows["scan.p50"] > 0, "scans have rows of their own: %s" % rows)
load("mixed", "--workload", "f", "--records", "300", "--batch", "4", "--clients", "3")

say("membership changes under load")
report = path("churn.json")
# With so few records the replacement ends before it reaches full speed, so it misses its target.
result = run(BENCH, "churn", "--records", "2000", "--rate", "200", "--seconds", "1",
             "--outage", "1", "--check", "--json", report, expect=1, within=240)
check("replace.rate is" in result.text and "should be at least 0.7" in result.text,
      "--check names the result that misses its target: %s" % result)
with open(report, encoding="utf-8") as file:
    root = json.load(file)
check(root["ok"] is True, "the run succeeded: %s" % root)
check(not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp")))
rows = {row["name"]: row["value"] for row in root["rows"]}
for name in ("drain", "replace", "repair"):
    check(rows["steady.%s.p99" % name] > 0 and rows["%s.p99.ratio" % name] >= 0,
          "%s is reported together with its baseline: %s" % (name, rows))
for name in ("drain.bytes", "replace.bytes", "outage.seconds", "verify.seconds", "replace.rate",
             "p99.ratio"):
    check(rows[name] > 0, "%s is positive in %s" % (name, rows))
check(rows["errors"] == 0 and rows["wrong"] == 0, "all records were correct: %s" % rows)

say("national loads citizens, and finds them all after it has killed and restarted a node")
for replicas in (1, 3):
    result = run(BENCH, "national", "--citizens", "3000", "--replicas", str(replicas), "--json", "-",
                 within=120)
    rows = {row["name"]: row["value"] for row in result.json()["rows"]}
    check(rows["replicas"] == replicas and "%d, each on a new" % replicas in result.text, str(result))
    for name in ("load", "verify", "readback", "restarted.verify", "restarted.readback"):
        check(rows[name + ".records"] == 3000, "%s covers all citizens: %s" % (name, rows))
    for name in ("disk.per_record", "load.rate", "cpu.per_replica", "restart.per_record"):
        check(rows[name] > 0, "%s is positive in %s" % (name, rows))

say("the feed, through bench/goals")
result = run(os.path.join(ROOT, "bench", "goals"),
             "--build", os.path.dirname(BIN), "--only", "feed", "--rounds", "1",
             "--records", "20000", "--rate", "200", "--seconds", "0.5", "--json", "-", within=120)
check([row["name"] for row in result.json()["rows"] if row["result"] > 0] ==
      ["feed.catch_up", "feed.delivery.p99"],
      "the selected rows have results: %s" % result)
check(not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp")))

say("a service runs the load on secured nodes, while a crowd connects")
result = run(os.path.join(BIN, "kho-bench"), "get", "--secure", "--audit", "--encrypt",
             "--connect", "5", "--records", "500",
             "--seconds", "1", "--warmup", "0", "--json", "-", within=120)
rows = {row["name"]: row["value"] for row in result.json()["rows"]}
check(result.json()["security"] == "service" and rows["rate"] > 0 and rows["connect.rate"] > 0 and
      rows["connect.failed"] == 0, "all clients were served: %s" % result)

say("open loop")
histogram = path("latency.hgrm")
rows = load("put", "--rate", "2000", "--batch", "1", "--histogram", histogram)
check(rows["rate"] < 2400 and rows["rate.intended"] == 2000,
      "the rate does not exceed the requested rate: %s" % rows)
with open(histogram, encoding="utf-8") as file:
    check("#[Max " in file.read(), "the distribution is written")
rows = load("put", "--rate", "1e8", "--batch", "64", "--inflight", "4", "--fixed")
check(rows["delayed"] > 0 and rows["never_started"] > 0 and rows["p99"] > 100e3,
      "the latency of delayed calls includes their waiting time: %s" % rows)

say("a search for a rate that cannot exist, and its page")
result = run(BENCH, "get", "--records", "500", "--batch", "16", "--find-rate", "max<1us",
             "--seconds", "0.3", "--warmup", "0", "--local", "1", "--html", path("page.html"),
             "--json", "-", expect=1, within=120)
check("NO RATE" in result.text and all(trial["failure"] for trial in result.json()["trials"]),
      "every trial missed the target: %s" % result)
with open(path("page.html"), encoding="utf-8") as file:
    page = file.read()
check("NO RATE" in page and "Latency of each trial" in page and "nan" not in page,
      "the page has the summary and the chart of the trials: %s" % page)

say("an existing cluster, with records from an earlier run")
cluster = Cluster(None)
seeds = ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)
EXISTING = ["--cluster", seeds, "--seconds", "0.3", "--warmup", "0", "--records", "1000"]
run(BENCH, "get", *EXISTING, "--keep")
os.environ["KHO_CLUSTER"] = seeds
result = run(BENCH, "get", *EXISTING[2:], "--loaded", "--percent", "10", "--json", "-")
del os.environ["KHO_CLUSTER"]
check(result.json()["ok"] is True, "standard output contains only the report: %s" % result)
rows = {row["name"]: row["value"] for row in result.json()["rows"]}
check("RUNNING CLUSTER at " + seeds in result.text and rows["cpu.nodes"] > 0 and
      rows["memory.rss"] > 0, "the nodes of KHO_CLUSTER report their usage: %s" % result)
check(abs(rows["rate.intended"] / rows["capacity"] - 0.1) < 0.001,
      "the rate is a tenth of the capacity: %s" % rows)
result = run(BENCH, "get", *EXISTING, expect=1)
check("'bench.load' already exists" in result.text,
      "the collection of another run is not reused: %s" % result)
result = run(BENCH, "get", *EXISTING, "--loaded", "--mode", "cas", expect=1)
check("has the mode register" in result.text, "a report cannot state a wrong mode: %s" % result)
run(BENCH, "put", *EXISTING, "--collection", "bench.mine")
result = run(BENCH, "get", *EXISTING, "--loaded", "--seed", "2", expect=1)
check("differed from what was written" in result.text,
      "values from another seed are reported: %s" % result)
result = run(BENCH, "get", "--cluster", seeds, "--records", "2000", "--loaded", expect=1)
check("but it holds 1000" in result.text, "missing records are reported: %s" % result)

say("usage errors")
run(BENCH, "put", "--batch", "0", expect=2)
run(BENCH, "put", "--conditional", expect=2)
result = run(BENCH, "put", "--html", path("missing", "page.html"), expect=1)
check("cannot write" in result.text and not result.out, "the run does not start: %s" % result)
run(BENCH, "help", "get")
done()
