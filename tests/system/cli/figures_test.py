"""The figures that a destructive command shows beforehand are those of what it then does."""

import re
import time

import pytest

from copies import delete, load, records
from harness import await_replicas

USAGE = 2


def figures(pattern, result):
    """Returns the numbers that stand in the output where the pattern has '#'."""
    found = re.search(pattern.replace("#", r"([\d,]+)"), " ".join(result.text.split()))
    assert found, str(result)
    return [int(number.replace(",", "")) for number in found.groups()]


def test_a_restore_a_release_a_drop_and_the_trash(clusters):
    cluster = clusters.local()
    kho = cluster.kho
    load(cluster, "records", range(30), "good")
    kho("backup", "create", "backups", "--unencrypted")
    load(cluster, "records", range(25, 40), "bad")
    delete(cluster, "records", range(3))
    kho("hold", "add", "case", "records", "k/10", "k/11")

    keys, before = ("restore", "backups", "records", *("k/%d" % n for n in range(30))), records(cluster, "records")
    planned = kho(*keys, "--plan", "--json").json()["keys"]
    assert figures("overwrites # records", kho(*keys, expect=USAGE)) == [5]
    assert figures("restored # records", kho(*keys, "--yes")) == [8]
    assert {key for key, _ in records(cluster, "records").items() - before.items()} == {
        row["key"] for row in planned if row["action"] != "same"}

    delete(cluster, "records", [39])
    for words, pattern, expected in (
            (("restore", "backups", "records", "--take-over"), "its # records", [40]),
            (("hold", "release", "case"), "held # .*releases # hold", [2, 1]),
            (("collection", "drop", "records"), "has # records", [30])):
        await_replicas(cluster)  # The figures come from the counts of the replicas.
        assert figures(pattern, kho(*words, expect=USAGE)) == expected
        kho(*words, "--yes")
    assert sorted(entry["records"] for entry in kho("trash", "ls", "--json").json()["trash"]) == [2, 30, 40]
    assert figures("# collections with # records", kho("trash", "empty", expect=USAGE)) == [3, 72]
    assert figures("deleted: # records", kho("trash", "empty", "--yes")) == [72]


def test_a_count_that_lacks_a_node_says_so(clusters):
    cluster = clusters.local()
    kho = cluster.kho
    for name in "cache", "old":
        kho("collection", "create", name, "--replicas", "1")
        load(cluster, name, range(90), "only")
    kho("collection", "drop", "old", "--yes")
    kho("collection", "create", "next", "--copy-of", "cache", "--replicas", "3")
    assert not kho("collection", "drop", "cache", "--plan", "--json").json()["partial"]
    cluster.stop("c")
    assert kho("collection", "drop", "cache", "--plan", "--json").json()["partial"]
    for words in (("collection", "drop", "cache", "--permanent"), ("trash", "empty"),
                  ("collection", "rename", "next", "cache", "--take-over")):
        assert figures("at least # records", kho(*words, expect=USAGE))[0] < 90


def test_a_retention_an_expiry_and_a_sweep(clusters):
    cluster = clusters.local()
    kho = cluster.kho
    kho("collection", "create", "scans", "--objects", "--separator", "/")
    for number in range(5):
        kho("put", "scans", "%d/a" % number, "-", stdin=bytes(40000))
    kho("del", "scans", "0/a")
    kho("hold", "add", "case", "scans", "1/a")
    await_replicas(cluster)
    time.sleep(2)

    retention = "collection", "set", "scans", "--retention", "1s"
    assert figures("delete # of the # records", kho(*retention, expect=USAGE)) == [4, 4]
    kho(*retention, "--yes")
    assert figures("# of # records expired", kho("expire", "--plan")) == [4, 4]
    assert figures("# deleted", kho("expire")) == [4] and records(cluster, "scans") == {}
    for options in ("--plan",), ():
        result = kho("sweep", "--grace", "0s", "--json", *options).json()
        assert (result["deleted"], result["deleted_bytes"]) == (5, 200000)
    assert kho("sweep", "--grace", "0s", "--json", "--plan").json()["deleted"] == 0


def test_a_drain_with_a_collection_of_fewer_replicas(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abcd"], partitions=16)
    *_, leaving = cluster
    cluster.kho("collection", "create", "cache", "--replicas", "1")
    for name in "records", "cache":
        load(cluster, name, range(200), "moved")
    await_replicas(cluster)
    replace = "node", "replace", "d", "e", clusters.member("e").start().address, "--plan", "--json"
    working = cluster.kho(*replace).json()
    leaving.stop()
    lost = cluster.kho(*replace).json()
    leaving.start()
    assert lost["bytes"] / lost["seconds"] == pytest.approx(4 * working["bytes"] / working["seconds"], rel=0.01), \
        "a planned move has a quarter of the rate"
    planned, done = (cluster.kho("node", "drain", "d", "--json", *options).json() for options in (("--plan",), ()))
    assert planned["records"] == done["records_copied"] > 0
