"""On nodes with two shards, each a thread with its own log, records are spread over both shards and
survive SIGKILL and a clean stop. A problem with one shard's directory is reported before the node
serves. Under ThreadSanitizer this test detects data races between shards."""

import os
import re
import shutil
import signal
import time

from harness import (BIN, NODE, Cluster, Node, Program, check, connect, done, hello, path, receive,
                     run, say, wait_for)

cluster = Cluster(directory="two", shards=2)
seeds = ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)


def recovered_counts(name):
    """Returns the number of records per shard that the node recovered at its last start."""
    last = {}
    for shard, records in re.findall(r"shard (\d+) is ready: (\d+) records", cluster.log(name)):
        last[int(shard)] = int(records)
    return last


def records(name):
    return cluster.status()[name]["stats"]["records"]


say("records are put, read, listed and deleted while a node dies and comes back")
load = Program(os.path.join(BIN, "system_load"), "--cluster", seeds, "--collection", "records",
               "--threads", "3")
wait_for("node b has some records", lambda: records("b") > 100)
cluster.kill("b")
time.sleep(1)
cluster.start("b")
time.sleep(3)
load.stop()
cluster.kho("repair", within=120)
cluster.kho("verify")

say("both shards of a node hold records, and the status adds them up")
before = records("a")
cluster.stop("a")
check(cluster.log("a").rstrip().endswith("stopped"), "the node shut down cleanly")
cluster.start("a")
parts = recovered_counts("a")
check(sorted(parts) == [0, 1] and all(parts.values()), "both shards hold records: %s" % parts)
check(records("a") == sum(parts.values()) == before,
      "status reports the sum: %s and %s" % (records("a"), parts))

say("all nodes die at once")
cluster.kill("a", "b", "c")
cluster.start("a", "b", "c")
cluster.kho("repair", within=120)
cluster.kho("verify")
check(records("a") == before, "nothing is lost")

say("all shards have a new map when the command that committed it returns")
for number in range(5):
    cluster.kho("collection", "create", "more-%d" % number)
    for row in cluster.status().values():
        check(row["epoch"] == 3 + number, "all shards of the node have the new epoch: %s" % row)

say("a wiped node is readmitted, and both its shards are repaired")
cluster.stop("c")
shutil.rmtree(cluster.data("c"))
run(NODE, "init", cluster.data("c"), "--segment-size", "32M", "--shards", "2")
cluster.start("c")
cluster.kho("node", "readmit", "c")
cluster.kho("repair", within=120)
cluster.kho("verify")
check(records("c") == records("a"), "node c has all records")

say("the number of shards is fixed, and the error for another number names the remedy")
result = cluster.kho("local", "up", "--shards", "3", expect=2)
check("2 shards" in result.text and "--dir" in result.text,
      "the error names the remedy: %s" % result)
cluster.kho("local", "up", "--shards", "2")

alone = Node("alone", "--memory", "300M", shards=2).start()
say("HELLO selects a shard: both shards respond, and a third is refused")
for shard, status in ((0, 0), (1, 0), (2, -1017)):
    with connect(alone.port) as connection:
        connection.sendall(hello(shard))
        response = receive(connection, 128)
        check(response is not None and len(response) == 128, "the node responds to HELLO")
        check(int.from_bytes(response[8:12], "little", signed=True) == status,
              "shard %d: status %d in %s" % (shard, status, response.hex()))
        check(int.from_bytes(response[12:16], "little") == 2,
              "the response contains the shard count")
alone.signal(signal.SIGTERM)
check(alone.wait() == 0, "the node shuts down cleanly")


def refused(data, *options, code, expected_texts):
    result = run(NODE, "run", data, "--listen", "127.0.0.1:0", *options, expect=code)
    for word in expected_texts:
        check(word in result.text, "%s is named: %s" % (word, result))


refused(alone.data, "--shards", "1", code=2,
        expected_texts=["--shards 1", "created with a shard count of 2", "init --shards 1"])
refused(alone.data, "--memory", "130M", code=2,
        expected_texts=["--memory 130 MiB", "2 shards", "144 MiB"])

say("a node does not start if a shard's directory is missing or corrupt")
os.rename(path("alone", "shard-001"), path("aside"))
refused(alone.data, code=4, expected_texts=["shard-001"])
os.rename(path("aside"), path("alone", "shard-001"))
cluster.stop("c")
with open(os.path.join(cluster.data("c"), "shard-001", "manifest"), "r+b") as manifest:
    manifest.write(b"bad")
refused(cluster.data("c"), code=1, expected_texts=["shard 1", "manifest"])
done()
