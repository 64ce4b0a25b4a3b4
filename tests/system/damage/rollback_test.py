"""Somebody returns a node's machine to a snapshot, or clones it. kho notices, and loses or revives no record."""

import re
import shutil

import pytest

from clusters import issue
from copies import collections, load, records
from decoder import Decoder
from gateway import Gateway
from harness import STATUS, await_replicas, path, say, wait_for


def copy_directory(node):
    node.stop()
    shutil.copytree(node.data, path("copy-" + node.name))
    node.start()


def run_on_the_copy(node):
    node.stop()
    shutil.rmtree(node.data)
    shutil.move(path("copy-" + node.name), node.data)
    node.start()


@pytest.mark.slow
def test_the_plan_of_a_salvage_counts_the_records_of_the_intact_node(clusters):
    cluster = clusters.loopback()
    for node in cluster.members[1:]:
        copy_directory(node)
    load(cluster, "records", range(40), "first")
    await_replicas(cluster)
    for node in cluster.members[1:]:
        run_on_the_copy(node)

    plan = cluster.kho("cluster", "accept-loss", "--json", expect=5).json()
    assert sum(loss["records"] for loss in plan["losses"] if loss["collection"] == "records") == 40 and plan["records_uncounted"]
    assert re.search(r"^records +[\d,]+ +40 or more +0 ", cluster.kho("cluster", "accept-loss", "--yes").text, re.M)


@pytest.mark.slow
def test_a_mirror_replaces_a_copy_in_which_a_loss_was_accepted(clusters):
    source, target = (clusters.of([clusters.member(name) for name in names], partitions=64) for names in ("s", "abc"))
    sync = "mirror", "sync", "records", "--to", target.cluster
    target.kho("collection", "drop", "records", "--permanent", "--yes")
    load(source, "records", range(10), "first")
    source.kho(*sync)
    for node in target.members[1:]:
        copy_directory(node)
    load(source, "records", range(10, 40), "second")
    source.kho(*sync)
    await_replicas(target)
    for node in target.members[1:]:
        run_on_the_copy(node)
    target.kho("cluster", "accept-loss", "--yes", within=200)

    ids = [collections(target)["records"]["id"]]
    for _ in range(2):
        source.kho(*sync)
        ids.append(collections(target)["records"]["id"])
    target.admit("records")
    assert ids[0] != ids[1] == ids[2] and records(target, "records") == records(source, "records")


def test_a_rolled_back_node_is_refused_and_its_salvage_revives_no_erased_record(clusters):
    cluster = clusters.loopback()
    cluster.kho("collection", "create", "single", "--replicas", "1")
    with open(path("lines"), "w") as file:
        file.writelines("value-%d.\n" % number for number in range(1, 61))
    cluster.kho("import", "single", "lines", "--format", "lines")
    copy_directory(cluster.members[2])
    cluster.kho("erase", "single", *["lines:%d" % number for number in range(31, 61)], "--receipt", "receipts", "--now")
    wait_for("a complete receipt",
             lambda: cluster.kho("receipt", "advance", "receipts", expect=None).code == 0)
    cluster.kho("receipt", "advance", "receipts")
    await_replicas(cluster)
    run_on_the_copy(cluster.members[2])

    say("the node is refused")
    assert "accept-loss" in cluster.kho("repair", expect=5).text
    problems = cluster.kho(*STATUS, "--json", expect=None).json()["problems"]
    assert [(one["code"], one["node"]) for one in problems] == [("node_rolled_back", "c")]
    for identity in (), ("--certs", issue("service", "officer")):
        result = cluster.kho("receipt", "advance", "receipts", *identity, expect=None)
        assert result.code != 0 and "node c runs on a snapshot" in result.text, result

    say("the salvage keeps the node's records, except for the erased ones")
    plan = cluster.kho("cluster", "accept-loss", "--yes").text
    assert re.findall(r"^(single|records) +[\d,]+ +(\w+)", plan.split("So many")[0], re.M) == [("single", "unknown")]
    cluster.kho(*STATUS)
    cluster.kho("export", "single", path("out.txt"))
    with open(path("out.txt")) as file:
        kept = sorted(file.read().split())
    assert kept == sorted("value-%d." % number for number in range(1, 31))
    wait_for("the recompaction", lambda: cluster.kho("receipt", "advance", "receipts", expect=None).code == 0)
    assert not any(one["stats"]["erasure_pending_bytes"] for one in cluster.kho(*STATUS, "--json").json()["nodes"])
    node = cluster.members[2]
    found = Decoder(node.data, node.key_file).search(re.compile(rb"value-(\d+)\."))
    assert max(map(int, found)) <= 30


@pytest.mark.slow
def test_an_officer_sees_that_a_recent_snapshot_has_undone_an_erasure(clusters):
    """The gateway is an admin's client, so it reports the rollback. Unlike the repair job, it repairs nothing."""
    def advance():
        return cluster.kho("receipt", "advance", "receipts", "--certs", officer, expect=None)

    cluster = clusters.loopback()
    cluster.service, officer = None, issue("service", "officer")
    cluster.grant("officer", "records", "erase")
    cluster.kho("put", "records", "erased", "secret")
    copy_directory(cluster.members[2])
    s3 = Gateway(cluster).s3
    cluster.kho("erase", "records", "erased", "--receipt", "receipts", "--now")
    wait_for("a complete receipt", lambda: advance().code == 0)
    for _ in range(20):
        s3.put_object(Bucket="records", Key="later")
    run_on_the_copy(cluster.members[2])
    wait_for("the report", lambda: s3.put_object(Bucket="records", Key="later") and advance().code == 11)
    assert "node c has returned to a snapshot" in advance().text
    cluster.kho("repair")
    wait_for("the recompaction", lambda: advance().code == 0)


def test_set_address_refuses_a_clone_while_the_original_responds(clusters):
    cluster = clusters.loopback()
    original = cluster.members[2]
    copy_directory(original)
    clone = clusters.member("clone")
    clone.data, clone.security = path("copy-" + original.name), original.security
    clone.start()
    result = cluster.kho("node", "set-address", "c", clone.address, expect=None)
    assert result.code != 0 and "is a clone" in result.text, result
    assert cluster.kho("cluster", "map", "--json").json()["nodes"][2]["port"] == original.port

    say("another address of the same process is no clone")
    cluster.kho("node", "set-address", "c", "localhost:%d" % original.port)
