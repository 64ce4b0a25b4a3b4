"""A benchmark on a cluster that holds real data uses only its own collections, refuses before it
writes, and removes what it has created, even if it is interrupted. Every command has --help."""

import os
import re
import signal

from harness import BIN, KHO, NODE, Cluster, Node, Program, check, done, path, run, say, wait_for

BENCH = os.path.join(BIN, "kho-bench")
cluster = Cluster("population")
cluster.kho("put", "population", "001", "a real citizen")
THERE = ["--cluster", ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)]
SHORT = ["--seconds", "1", "--warmup", "0", "--records", "100"]
HANOI = ["hanoi", *THERE, "--scale", "0.0002"]


def collections():
    return sorted(row["name"] for row in cluster.kho("collection", "ls", "--json").json())


def expect_collections(*names):
    found = collections()
    check(found == sorted(["population", *names]), "the cluster has the collections %s" % found)


def epoch():
    return cluster.kho("status", "--json").json()["epoch"]


say("a run succeeds beside real data and leaves nothing behind")
run(BENCH, *HANOI, within=120)
run(BENCH, "put", *THERE, *SHORT)
expect_collections()

say("--keep leaves the collection, and a run that did not create it does not drop it")
run(BENCH, "get", *THERE, *SHORT, "--collection", "bench.eid", "--keep")
run(BENCH, "get", *THERE, *SHORT, "--collection", "bench.eid", "--loaded")
expect_collections("bench.eid")

say("a refused run does not change the cluster")
before = epoch()
for words, code, text in (
        (HANOI, 1, "'bench.eid' already exists"),
        (["put", *THERE, "--collection", "population"], 2, "start with 'bench.'"),
        (["mixed", *THERE, "--collection", "population", "--loaded"], 2, "start with 'bench.'"),
        (["get", *THERE, "--loaded"], 1, "'bench.load', which does not exist"),
        (["put", *THERE, "--records", "100000000", "--value", "16777216"], 1, "of disk space"),
        (["put", *THERE, "--records", "20000000", "--value", "40"], 1, "of index memory")):
    ended = run(BENCH, *words, expect=code)
    check(text in ended.text and "drop population" not in ended.text, str(ended))
check(epoch() == before, "no collection was created or dropped")

say("an interrupted run cleans up")
running = Program(BENCH, "put", *THERE, "--seconds", "200", "--rate", "100", "--batch", "1")
wait_for("the benchmark's collection", lambda: "bench.load" in collections())
running.process.send_signal(signal.SIGINT)
running.wait(expect=1)
expect_collections("bench.eid")

say("a run of unknown size stops when it has taken half of the free memory")
small = Node("small", "--memory", "92M").start()
address = "127.0.0.1:%d" % small.port
run(KHO, "cluster", "init", address)
ended = run(BENCH, "append", "--cluster", address, "--seconds", "200", "--rate", "20000",
            "--value", "40", expect=1, within=120)
check("stopped: the run has used" in ended.text and "of index memory" in ended.text, str(ended))
check(run(KHO, "--cluster", address, "collection", "ls", "--json").json() == [], "it has cleaned up")

say("--dir that names a real local cluster does not use or stop that cluster")
files = sorted(os.listdir(cluster.dir))
run(BENCH, "put", *SHORT, "--dir", cluster.dir)
check(sorted(os.listdir(cluster.dir)) == files, "the directory holds what it held before")
expect_collections("bench.eid")
check(cluster.kho("get", "population", "001").out.rstrip() == b"a real citizen", "the record is intact")

say("--keep leaves the data of local nodes")
ended = run(BENCH, "put", *SHORT, "--dir", path("kept"), "--keep")
kept = path("kept", *os.listdir(path("kept")))
check("kho local up --dir " + kept in ended.text and os.path.isdir(kept + "/a/data"), str(ended))

say("--help")
for option in ("--help", "-h"):
    for command in ("hanoi", "put", "append", "get", "mixed", "churn", "engine"):
        for words in ([command, option], [command, "--json", "-", option], ["help", command]):
            ended = run(BENCH, *words)
            check(re.match(r"(usage: )?kho-bench %s " % command, ended.out.decode()), str(ended))
    for command in ("init", "run"):
        check(b"kho-node " + command.encode() in run(NODE, command, option).out, command)
    check(b"kho get" in run(KHO, "get", option).out, "kho get " + option)
done()
