"""bench/compare runs all its cases on kho and Redis, and writes a report with a result for each. It
leaves no processes or files behind. The test is skipped without redis-server or gnuplot."""

import json
import os
import shutil

from harness import BIN, Program, check, done, path, say, skip

if not shutil.which("redis-server") or not shutil.which("gnuplot"):
    skip("redis-server or gnuplot is missing; run tests/lib/install-deps --compare")

root = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
scratch, report = path("scratch"), path("report")
os.mkdir(scratch)

say("a short run of kho and Redis")
Program(os.path.join(root, "bench", "compare"), "--quick", "--only", "kho,redis", "--no-install",
        "--build", os.path.dirname(BIN), "--out", report,
        environment={"TMPDIR": scratch}).wait(within=280)
check(os.listdir(scratch) == [], "nothing is left behind")
for entry in os.listdir("/proc"):
    if entry.isdigit():
        try:
            with open("/proc/%s/cmdline" % entry, "rb") as file:
                check(scratch.encode() not in file.read(), "process %s has ended" % entry)
        except OSError:
            pass

say("the report covers all systems and cases")
with open(os.path.join(report, "report.json")) as file:
    results = json.load(file)
systems = {system["name"]: system["median"] for system in results["systems"]}
check(sorted(systems) == ["kho", "redis.wait1", "redis.wait2"], "systems: %s" % sorted(systems))
for name, median in systems.items():
    for case in results["cases"]:
        if name == "redis.wait2" and case.startswith("get"):
            continue  # its reads are the same as those of redis.wait1
        for row in ("rate", "p50", "p99", "cpu.nodes", "cpu.client", "memory", "disk"):
            check(median[case][row] > 0, "%s has %s of %s" % (name, row, case))
        if case.startswith("put"):
            check(median[case]["read_back"] > 0, "%s read back in %s" % (name, case))
with open(os.path.join(report, "index.html")) as file:
    page = file.read()
for name in os.listdir(report):
    check(not name.endswith(".svg") or '"%s"' % name in page, "the page shows %s" % name)
check("http://" not in page and "https://" not in page, "the page loads no external resources")
done()
