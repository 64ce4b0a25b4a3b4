"""bench/ycsb runs the five workloads that kho supports and refuses the sixth. It fails if a record
is wrong or missing, and leaves nothing behind, even if it is interrupted."""

import glob
import os
import signal
import subprocess
import sys

YCSB = [os.path.abspath(os.path.join(os.path.dirname(__file__), "../../../bench/ycsb")),
        "--build", os.path.dirname(os.path.abspath(sys.argv[1]))]
# The build may download YCSB, so it must precede the harness, which leaves the machine's network.
subprocess.run([*YCSB, "--prepare"], check=True)

from harness import Cluster, Program, check, done, path, run, say, wait_for

scratch = os.path.realpath(path("scratch"))
os.mkdir(scratch)
os.environ["TMPDIR"] = scratch


def processes():
    """Returns the command lines that name the scratch directory."""
    found = []
    for name in glob.glob("/proc/[0-9]*/cmdline"):
        try:
            with open(name, "rb") as file:
                found.append(file.read())
        except OSError:
            pass
    return [line for line in found if scratch.encode() in line]


def nothing_left():
    check(processes() == [], "no process is left: %s" % processes())
    check(os.listdir(scratch) == [], "no file is left: %s" % os.listdir(scratch))


def interrupt(*args):
    ycsb = Program(*YCSB, *args, "--records", "100000000")
    wait_for("YCSB runs", lambda: any(b"site.ycsb.Client" in line for line in processes()), within=60)
    ycsb.process.send_signal(signal.SIGINT)
    result = ycsb.wait(expect=1)
    check("stopped by a signal" in result.text, "the signal ended the run: %s" % result)
    nothing_left()


say("all workloads on local nodes")
result = run(*YCSB, "--records", "100", "--operations", "400", "--threads", "4", "--json", "-",
             within=200)
phases = {phase["name"]: phase for phase in result.json()["phases"]}
found = {name: [each["name"] for each in phase["operations"]] for name, phase in phases.items()}
check(found == {"load": ["insert"], "a": ["read", "update"], "b": ["read", "update"], "c": ["read"],
                "d": ["read", "insert"], "f": ["read", "update", "read-modify-write"]},
      "each phase has its operations: %s" % found)
for name in "abcdf":
    check(phases[name]["verified"] == phases[name]["operations"][0]["count"],
          "every read is verified: %s" % phases[name])
nothing_left()

say("workload E is refused")
result = run(*YCSB, "--workloads", "a,E", expect=2)
check("ordered scans" in result.text, "the error gives the reason: %s" % result)

say("Ctrl-C removes the local nodes, or the collection on a given cluster")
interrupt()
cluster = Cluster()
TARGET = ["--cluster", ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)]
interrupt(*TARGET)
check("bench.ycsb" not in cluster.kho("collection", "ls").text, "the collection is dropped")

say("an existing collection is refused, and is not dropped")
SMALL = [*YCSB, *TARGET, "--records", "2", "--operations", "200", "--workloads", "c"]
run(*SMALL, "--keep", within=100)
run(*SMALL, expect=1)
keys = cluster.kho("ls", "bench.ycsb", "--keys").out.decode().split()
check(len(keys) == 2, "the records are still there: %s" % keys)

say("one wrong byte fails the verification, and a missing record fails the read")
with open(path("wrong"), "wb") as file:
    file.write(cluster.kho("get", "bench.ycsb", keys[0]).out[:-1] + b"?")
cluster.kho("put", "bench.ycsb", keys[0], "@" + path("wrong"))
result = run(*SMALL, "--loaded", "--json", "-", expect=1)
check(result.json()["code"] == "EFAILED" and "VERIFY returned UNEXPECTED_STATE" in result.text,
      "the failed verification is reported: %s" % result)
cluster.kho("del", "bench.ycsb", keys[0])
result = run(*SMALL, "--loaded", expect=1)
check("READ returned NOT_FOUND" in result.text, "the missing record is reported: %s" % result)
done()
