"""On nodes with two shards, each a thread with its own log, records are spread over both shards and
survive SIGKILL and a clean stop. A problem with one shard's directory is reported before the node
serves. Under ThreadSanitizer this test detects data races between shards."""

import os
import re
import shutil
import signal
import time

import pytest

from harness import BIN, NODE, Node, Program, connect, hello, path, receive, run, say, wait_for

pytestmark = pytest.mark.threads


@pytest.fixture
def cluster(clusters):
    return clusters.local(shards=2)


@pytest.fixture
def alone():
    return Node("alone", "--memory", "300M", shards=2)


def recovered_counts(cluster, name):
    """Returns the number of records per shard that the node recovered at its last start."""
    last = {}
    for shard, records in re.findall(r"shard (\d+) is ready: (\d+) records", cluster.log(name)):
        last[int(shard)] = int(records)
    return last


def records(cluster, name):
    return cluster.status()[name]["stats"]["records"]


def refused(data, *options, code, expected_texts):
    result = run(NODE, "run", data, "--listen", "127.0.0.1:0", *options, expect=code)
    for word in expected_texts:
        assert word in result.text, "%s is named: %s" % (word, result)


@pytest.mark.slow
def test_records_of_both_shards_survive_kills_and_a_wipe(cluster):
    say("records are put, read, listed and deleted while a node dies and comes back")
    load = Program(os.path.join(BIN, "system_load"), "--cluster", cluster.seeds(), "--collection", "records",
                   "--threads", "3", environment=cluster.as_service())
    wait_for("node b has some records", lambda: records(cluster, "b") > 100)
    cluster.kill("b")
    time.sleep(1)
    cluster.start("b")
    time.sleep(3)
    load.stop()
    cluster.kho("repair", within=120)
    cluster.kho("verify")

    say("both shards of a node hold records, and the status adds them up")
    before = records(cluster, "a")
    cluster.stop("a")
    assert cluster.log("a").rstrip().endswith("stopped"), "the node shut down cleanly"
    cluster.start("a")
    parts = recovered_counts(cluster, "a")
    assert sorted(parts) == [0, 1] and all(parts.values()), "both shards hold records: %s" % parts
    assert records(cluster, "a") == sum(parts.values()) == before, \
        "status reports the sum: %s and %s" % (records(cluster, "a"), parts)

    say("all nodes die at once")
    cluster.kill("a", "b", "c")
    cluster.start("a", "b", "c")
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    assert records(cluster, "a") == before, "nothing is lost"

    say("a wiped node is readmitted, and both its shards are repaired")
    cluster.stop("c")
    shutil.rmtree(cluster.data("c"))
    run(NODE, "init", cluster.data("c"), "--segment-size", "32M", "--shards", "2")
    cluster.start("c")
    cluster.kho("node", "readmit", "c")
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    assert records(cluster, "c") == records(cluster, "a"), "node c has all records"


def test_all_shards_have_a_new_map_when_its_command_returns(cluster):
    for number in range(5):
        cluster.kho("collection", "create", "more-%d" % number)
        for row in cluster.status().values():
            assert row["epoch"] == 4 + number, "all shards of the node have the new epoch: %s" % row


def test_shard_count_of_a_local_cluster_is_fixed(cluster):
    result = cluster.kho("local", "up", "--shards", "3", expect=2)
    assert "2 shards" in result.text and "--dir" in result.text, "the error names the remedy: %s" % result
    cluster.kho("local", "up", "--shards", "2")


def test_hello_selects_a_shard(alone):
    alone.start()
    for shard, status in ((0, 0), (1, 0), (2, -1017)):
        with connect(alone.port) as connection:
            connection.sendall(hello(shard))
            response = receive(connection, 128)
            assert response is not None and len(response) == 128, "the node responds to HELLO"
            assert int.from_bytes(response[8:12], "little", signed=True) == status, \
                "shard %d: status %d in %s" % (shard, status, response.hex())
            assert int.from_bytes(response[12:16], "little") == 2, "the response contains the shard count"
    alone.signal(signal.SIGTERM)
    assert alone.wait() == 0, "the node shuts down cleanly"


def test_options_must_fit_the_shard_count(alone):
    refused(alone.data, "--shards", "1", code=2,
            expected_texts=["--shards 1", "created with a shard count of 2", "init --shards 1"])
    refused(alone.data, "--memory", "130M", code=2,
            expected_texts=["--memory 130 MiB", "2 shards", "160 MiB"])


def test_node_does_not_start_without_a_shard(alone):
    os.rename(path("alone", "shard-001"), path("aside"))
    refused(alone.data, code=4, expected_texts=["shard-001"])


def test_node_does_not_start_with_a_corrupt_manifest(clusters):
    cluster = clusters.local(shards=2, secure=False)
    cluster.stop("c")
    with open(os.path.join(cluster.data("c"), "shard-001", "manifest"), "r+b") as manifest:
        manifest.write(b"bad")
    refused(cluster.data("c"), code=1, expected_texts=["shard 1", "manifest"])
