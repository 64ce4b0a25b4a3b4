"""A dropped or replaced collection stays in the trash, where no service can read it. It comes back
with its grants, but without what was withdrawn or erased meanwhile."""

import os
import pathlib
import re

import pytest

from disks import disk, enter_mount_namespace, fill_disk
from harness import AGENT, PROBE, STATUS, Program, path, wait_for
from preloading import clock_ahead

USAGE, NO_TARGET, DENIED = 2, 7, 10


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local()
    cluster.kho("put", "records", "lan", "old")
    return cluster


def trash(cluster):
    return cluster.kho("trash", "ls", "--json").json()["trash"]


def drop(cluster, name="records", *options):
    cluster.kho("collection", "drop", name, "--yes", *options)


def grants(cluster):
    return sorted((grant["service"], grant["collection"])
                  for grant in cluster.kho("grant", "ls", "--json").json()["grants"])


def test_undrop_returns_the_records_and_the_grants_that_were_not_withdrawn(cluster):
    cluster.grant("tax", "records", "read")
    drop(cluster)
    (entry,) = trash(cluster)
    assert (entry["collection"], entry["records"]) == ("records", 1)
    assert entry["kept_until_s"] - entry["dropped_s"] == 7 * 86400
    status = cluster.kho(*STATUS, "--json").json()
    assert (status["trash_collections"], status["trash_bytes"]) == (1, entry["bytes"])
    cluster.kho("get", "records", "lan", expect=NO_TARGET)
    for command in ("get", entry["entry"], "lan"), ("ls", entry["entry"]):
        cluster.kho(*command, "--certs", cluster.service, expect=DENIED)
    cluster.kho("collection", "undrop", "records", "--certs", cluster.service, expect=DENIED)

    cluster.kho("grant", "rm", "tax", "records")
    cluster.kho("collection", "undrop", "records")
    assert cluster.kho("get", "records", "lan").out == b"old"
    assert grants(cluster) == [("application", "records")]
    assert trash(cluster) == []
    cluster.kho("collection", "undrop", "records", expect=NO_TARGET)


def test_a_grant_that_is_withdrawn_or_narrowed_on_a_successor_does_not_return(cluster):
    cluster.grant("tax", "records", "read")
    drop(cluster)
    cluster.kho("collection", "create", "records")
    cluster.kho("grant", "rm", "tax", "records")
    cluster.grant("application", "records", "read")
    drop(cluster)
    cluster.kho("collection", "undrop", trash(cluster)[1]["entry"])
    assert grants(cluster) == [("application", "records")]
    assert cluster.kho("get", "records", "lan").out == b"old"
    cluster.kho("put", "records", "lan", "new", expect=DENIED)


@pytest.mark.slow
def test_a_name_keeps_its_grants_and_settings_in_a_take_over_and_in_its_reversal(cluster):
    cluster.kho("collection", "set", "records", "--retention", "5y", "--quota", "1G")
    cluster.kho("collection", "create", "fresh", "--copy-of", "records", "--separator", "/")
    refusal = cluster.kho("collection", "rename", "fresh", "records", "--take-over", expect=USAGE)
    assert "'fresh' is empty, and would replace 'records', which has 1 record" in refusal.text
    cluster.kho("put", "fresh", "lan", "new")
    cluster.grant("migration", "fresh", "write")
    cluster.kho("collection", "rename", "fresh", "records", "--take-over")
    assert cluster.kho("get", "records", "lan").out == b"new"
    assert grants(cluster) == [("application", "records")]
    (listed,) = cluster.kho("collection", "ls", "--json").json()["collections"]
    assert (listed["retention_s"], listed["quota_bytes"], listed["separator"]) == (157788000, 1 << 30, "/")

    assert "--take-over" in cluster.kho("collection", "undrop", "records", expect=None).text
    cluster.kho("collection", "undrop", "records", "--take-over")
    assert cluster.kho("get", "records", "lan").out == b"old"
    cluster.kho("collection", "undrop", "records", "--as", "beside")
    assert cluster.kho("get", "beside", "lan").out == b"new"
    cluster.kho("collection", "rename", "records", "people")
    assert grants(cluster) == [("application", "people")]


def test_an_erased_record_does_not_return(cluster):
    cluster.kho("put", "records", "minh", "kept")
    cluster.kho("collection", "create", "copy", "--copy-of", "records")
    cluster.grant("application", "records", "list,write,erase")
    cluster.kho("erase", "records", "lan", "--receipt", "receipts", "--certs", cluster.service)
    for key in "lan", "minh":
        cluster.kho("put", "copy", key, "copied")
    cluster.kho("collection", "rename", "copy", "records", "--take-over", expect=USAGE)
    cluster.kho("collection", "rename", "copy", "records", "--take-over", "--erase-again")
    assert [cluster.kho("get", "records", key, expect=None).out for key in ("lan", "minh")] == [b"", b"copied"]
    cluster.kho("erase", "records", "minh", "--receipt", "receipts", "--certs", cluster.service)
    cluster.kho("collection", "undrop", "records", "--as", "beside")
    for key in "lan", "minh":
        cluster.kho("get", "beside", key, expect=1)


@pytest.mark.slow
def test_an_erasure_reaches_a_copy_and_the_next_owner_of_its_name(cluster):
    def erase(name, key, *options):
        cluster.kho("erase", name, key, "--receipt", "receipts", *options)

    def found(name):
        return [key for key in ("an", "lan", "minh") if cluster.kho("get", name, key, expect=None).code == 0]

    def fill(name):
        for key in "an", "lan", "minh":
            cluster.kho("put", name, key, "value")

    fill("records")
    drop(cluster)
    cluster.kho("collection", "create", "records")
    cluster.grant("application", "records", "list,write,erase")
    fill("records")
    cluster.kho("collection", "undrop", "records", "--as", "old")
    erase("records", "lan", "--certs", cluster.service)
    cluster.kho("erase", "old", "an", "--receipt", "receipts", expect=DENIED)
    erase("records", "minh")
    assert found("records") == found("old") == ["an"]
    cluster.kho("get", "old", "an", "--certs", cluster.service, expect=DENIED)

    drop(cluster, "old")
    assert "--copy-of records" in cluster.kho("collection", "create", "old", expect=6).text
    cluster.kho("collection", "create", "old", "--copy-of", "records")
    fill("old")
    erase("records", "an", "--certs", cluster.service)
    cluster.kho("collection", "undrop", "old", "--as", "older")
    assert (found("old"), found("older")) == (["lan", "minh"], [])


def test_the_trash_can_be_bypassed_and_emptied(cluster):
    for name in "one", "two":
        cluster.kho("collection", "create", name)
    drop(cluster, "one", "--permanent")
    drop(cluster, "two")
    drop(cluster)
    refusal = cluster.kho("trash", "empty", expect=USAGE)
    assert "2 collections with 1 record" in refusal.text and "permanently" in refusal.text
    cluster.kho("trash", "empty", "", "--yes", expect=USAGE)
    cluster.kho("trash", "empty", "two", "--yes")
    assert [entry["collection"] for entry in trash(cluster)] == ["records"]
    cluster.kho("trash", "empty", "--yes")
    assert trash(cluster) == [] and grants(cluster) == []


@pytest.mark.slow
def test_the_trash_works_with_a_full_map(cluster):
    listed = cluster.kho("collection", "ls", "--all", "--json").json()["collections"]
    policy = cluster.kho("policy", "export").out.decode().replace("[end]\n", "")
    pathlib.Path(path("policy")).write_text(policy + "".join(
        "\n[collection c%d]\n" % number for number in range(1024 - len(listed))) + "[end]\n")
    cluster.kho("policy", "apply", "policy")
    drop(cluster)
    assert "kho trash empty" in cluster.kho("collection", "create", "more", expect=None).text
    cluster.kho("collection", "undrop", "records")
    drop(cluster, "c0")
    cluster.kho("trash", "empty", "--yes")
    cluster.kho("collection", "create", "more")


@pytest.mark.slow
def test_the_trash_works_on_a_full_disk(clusters):
    enter_mount_namespace()
    directory = disk("shared", 1400 << 20)
    cluster = clusters.of([clusters.member(name, data=os.path.join(directory, name)) for name in "abc"])
    cluster.kho("put", "records", "lan", "old")
    fill_disk(directory)

    def status_after_a_get():
        cluster.kho("get", "records", "lan", "--deadline", "1s", expect=None)
        return " ".join(cluster.kho(*STATUS, expect=None).text.split())

    # The audit logs soon lack space too, which must not hide the remedy.
    wait_for("both problems", lambda: re.search("audit full.*disk full", status_after_a_get()))
    assert "kho trash empty" in status_after_a_get()
    drop(cluster)
    cluster.kho("collection", "undrop", "records")
    drop(cluster)
    assert len(trash(cluster)) == 1
    cluster.kho("trash", "empty", "--yes")
    assert trash(cluster) == []


@pytest.mark.slow
def test_the_daemon_empties_the_trash_only_when_its_clock_and_the_nodes_agree(clusters):
    cluster = clusters.loopback(environment=clock_ahead(days=0, name="nodes"))
    drop(cluster)

    def run_daemon(days, until):
        """Runs the daemon until `until()` holds, and returns its log."""
        daemon = Program(AGENT, "repair", "--cluster", cluster.cluster, environment=clock_ahead(days=days, name="daemon"))
        wait_for("the daemon", until)
        return daemon.stop().text

    def reports():
        """Returns a condition that holds once a new daemon has checked the cluster's health."""
        def version():
            return cluster.kho("stat", "kho.health", "job/repair", expect=None).out
        before = version()
        return lambda: version() != before

    cluster.kho(*PROBE)  # Its probe creates kho.health.
    for daemon_days, node_days in (8, 0), (6, 6), (6, 8):
        clock_ahead(days=node_days, name="nodes")
        run_daemon(daemon_days, reports())
        assert len(trash(cluster)) == 1, (daemon_days, node_days)
    assert "in the trash is over: deleted" in run_daemon(8, lambda: trash(cluster) == [])
