"""A benchmark on a cluster that holds real data uses only its own collections, refuses before it
writes, and removes what it has created, even if it is interrupted. Every command has --help."""

import glob
import os
import re
import signal

from harness import (BIN, KHO, NODE, STATUS, Cluster, Node, Program, check, done, path, run, say,
                     wait_for)

BENCH = os.path.join(BIN, "kho-bench")
cluster = Cluster("population")
cluster.kho("put", "population", "001", "a real citizen")
TARGET = ["--cluster", ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)]
SHORT = ["--seconds", "1", "--warmup", "0", "--records", "100"]
HANOI = ["hanoi", *TARGET, "--scale", "0.0002"]


def collections():
    rows = cluster.kho("collection", "ls", "--json").json()["collections"]
    return sorted(row["name"] for row in rows)


def expect_collections(*names):
    found = collections()
    check(found == sorted(["population", *names]), "the cluster has the collections %s" % found)


def epoch():
    return cluster.kho(*STATUS, "--json").json()["epoch"]


say("a run succeeds beside real data and leaves nothing behind")
report = run(BENCH, *HANOI, "--json", "-", within=120).json()
check(any(row["name"] == "cpu.nodes" and row["value"] > 0 for row in report["rows"]),
      "the nodes of a running cluster report their CPU time: %s" % report)
result = run(BENCH, "put", *TARGET, *SHORT)
check("per stored copy in all collections" in result.text, str(result))
expect_collections()

say("--keep leaves the collection, and a run that did not create it does not drop it")
run(BENCH, "get", *TARGET, *SHORT, "--collection", "bench.eid", "--keep")
run(BENCH, "get", *TARGET, *SHORT, "--collection", "bench.eid", "--loaded")
expect_collections("bench.eid")

say("a refused run does not change the cluster")
before = epoch()
for args, code, text in (
        (HANOI, 1, "'bench.eid' already exists"),
        (["put", *TARGET, "--collection", "population"], 2, "start with 'bench.'"),
        (["mixed", *TARGET, "--collection", "population", "--loaded"], 2, "start with 'bench.'"),
        (["get", *TARGET, "--loaded"], 1, "'bench.load', which does not exist"),
        (["put", *TARGET, "--records", "100000000", "--value", "16777216"], 1, "of disk space"),
        (["put", *TARGET, "--records", "20000000", "--value", "40"], 1, "of index memory")):
    result = run(BENCH, *args, expect=code)
    check(text in result.text and "drop population" not in result.text, str(result))
check(epoch() == before, "no collection was created or dropped")

say("an interrupted run cleans up")
running = Program(BENCH, "put", *TARGET, "--seconds", "200", "--rate", "100", "--batch", "1")
wait_for("the benchmark's collection", lambda: "bench.load" in collections())
running.process.send_signal(signal.SIGINT)
running.wait(expect=1)
expect_collections("bench.eid")

say("a run of unknown size stops when it has taken half of the free memory")
small = Node("small", "--memory", "92M").start()
address = "127.0.0.1:%d" % small.port
run(KHO, "cluster", "init", address)
result = run(BENCH, "append", "--cluster", address, "--seconds", "200", "--rate", "20000",
             "--value", "40", expect=1, within=120)
check("stopped: the run has used" in result.text and "of index memory" in result.text, str(result))
check(run(KHO, "--cluster", address, "collection", "ls", "--json").json()["collections"] == [],
      "it has cleaned up")

say("--dir that names a real local cluster does not use or stop that cluster")
files = sorted(os.listdir(cluster.dir))
result = Program(BENCH, "put", *SHORT, "--dir", cluster.dir,
                 environment={"KHO_CLUSTER": TARGET[1]}).wait()
check("does not use KHO_CLUSTER" in result.text, str(result))
check(sorted(os.listdir(cluster.dir)) == files, "the directory holds what it held before")
expect_collections("bench.eid")
check(cluster.kho("get", "population", "001").out.rstrip() == b"a real citizen",
      "the record is intact")

say("--keep leaves the data of local nodes")
result = run(BENCH, "put", *SHORT, "--dir", path("kept"), "--keep")
kept = path("kept", *os.listdir(path("kept")))
check("kho local up --dir " + kept in result.text and os.path.isdir(kept + "/a/data"), str(result))

say("a node that dies is named, whether it is local or belongs to a running cluster")
ENDLESS = ["put", "--seconds", "200", "--warmup", "0", "--rate", "20", "--batch", "1"]


def read_until(pipe, text):
    check(any(text in line for line in pipe), "the benchmark prints %r" % text)


running = Program(BENCH, *ENDLESS, "--dir", path("dying"))
read_until(running.process.stdout, b"time s")
with open(glob.glob(path("dying", "*", "b", "pid"))[0], encoding="ascii") as file:
    os.kill(int(file.read()), signal.SIGKILL)
result = running.wait(expect=1)
check("node b does not respond" in result.text and "majority" not in result.text, str(result))
cluster.kho("collection", "drop", "bench.eid", "--yes")
cluster.kill("c")
running = Program(BENCH, *ENDLESS, *TARGET, "--seconds", "5")
read_until(running.process.stderr, b"node c does not respond")
running.process.terminate()
running.wait(expect=1)
for command in (["get", *SHORT], ["mixed", *SHORT], ["hanoi"]):
    result = run(BENCH, *command, *TARGET, expect=1)
    check("node c does not respond; nothing was written" in result.text, str(result))

say("no command starts if it could not write its report")
for command in ("hanoi", "national", "put", "churn", "feed", "engine"):
    for target in (path("missing", "report.json"), path("kept")):
        result = run(BENCH, command, "--json", target, expect=1, within=10)
        check("choose another file for --json" in result.text and not result.out, str(result))

say("--help")
for option in ("--help", "-h"):
    for command in ("hanoi", "national", "put", "append", "get", "mixed", "churn", "feed", "engine"):
        for args in ([command, option], [command, "--json", "-", option], ["help", command]):
            result = run(BENCH, *args)
            check(re.match(r"(usage: )?kho-bench %s " % command, result.out.decode()), str(result))
    for command in ("init", "run"):
        check(b"kho-node " + command.encode() in run(NODE, command, option).out, command)
    check(b"kho get" in run(KHO, "get", option).out, "kho get " + option)
done()
