"""Auditors and lost data directories can be set from the command line, and `kho status`
reports them with their next steps."""

import resource
import shutil

import pytest

from harness import NODE, run, wait_for


@pytest.fixture
def cluster(clusters):
    return clusters.local(service=False)


def status(cluster, expect=0):
    return cluster.kho("status", "--json", "--deadline", "20s", expect=expect).json()


def code(cluster, *args, expect):
    return cluster.kho(*args, "--json", expect=expect).json()["code"]


def fail_audit_log(cluster, name):
    resource.prlimit(cluster.pid(name), resource.RLIMIT_FSIZE, (0, 0))
    wait_for("the condition", lambda: cluster.kho("verify", "--deep", "records", expect=None) and
             "audit_full" in cluster.status()[name]["conditions"])


def test_cluster_without_an_auditor_is_healthy_but_has_a_warning(clusters):
    cluster = clusters.loopback()  # A trial with `kho local` gets no such warning.
    assert status(cluster)["next"]["command"].startswith("kho auditor add NAME --"), "the next step is to add one"
    cluster.kho("auditor", "add", "inspectorate")
    assert not cluster.kho("auditor", "add", "inspectorate", "--json").json()["changed"], "it can be repeated"
    assert cluster.kho("auditor", "ls", "--json").json()["auditors"] == ["inspectorate"], \
        "the auditor is listed"
    cluster.kho("auditor", "rm", "inspectorat", expect=1)
    cluster.kho("auditor", "add", "Thanh tra", expect=2)
    assert {one["code"] for one in status(cluster)["warnings"]} <= {"node_warning"}, "the warning has ended"


def test_only_kho_health_is_unaudited_by_default(cluster):
    status(cluster)  # This creates kho.health.
    cluster.kho("collection", "create", "readings", "--audit", "off")
    settings = {row["name"]: row["audit"]
                for row in cluster.kho("cluster", "map", "--json").json()["collections"]}
    assert settings == {"kho.health": False, "records": True, "readings": False}, \
        "the map has the settings: %s" % settings
    assert cluster.kho("collection", "ls").text.split().count("AUDIT") == 1, "the list shows them"


def test_compression_can_be_set_and_listed(cluster):
    cluster.kho("collection", "create", "readings", "--audit", "off")
    cluster.kho("collection", "set", "readings", "--compression", "gzip", expect=2)
    cluster.kho("collection", "set", "readings", "--compression", "zstd")
    assert ({row["name"]: row["compression"]
             for row in cluster.kho("collection", "ls", "--json").json()["collections"]} ==
            {"records": "lz4", "readings": "zstd"}), "the list has the setting"
    assert "COMPRESSION" in cluster.kho("collection", "ls").text, "the table has a column for it"


def test_old_directory_of_a_readmitted_node_is_lost_until_it_is_declared_destroyed(cluster):
    cluster.kho("auditor", "add", "inspectorate")
    cluster.kho("put", "records", "k", "evidence")
    cluster.kho("collection", "create", "readings", "--audit", "off")
    old = cluster.status()["c"]["incarnation"]
    cluster.kill("c")
    shutil.rmtree(cluster.data("c"))
    run(NODE, "init", "--data", cluster.data("c"), "--shards", "1")
    cluster.start("c")
    cluster.kho("node", "readmit", "c")
    cluster.kho("repair")
    snapshot = status(cluster)
    assert ([lost["incarnation"] for lost in snapshot["security"]["erasure"]["lost_directories"]] == [old] and
            snapshot["next"]["command"].startswith("kho node destroyed %s --" % old[:8])), "status names it: %s" % snapshot
    text = cluster.kho("status", "--details", "--deadline", "20s").text
    for phrase in ("1 auditor;", "1 collection not audited", "AUDIT LOG"):
        assert phrase in text, "the text has '%s': %s" % (phrase, text)
    cluster.kho("node", "destroyed", "c", expect=2)
    cluster.kho("node", "destroyed", "b", "--yes", expect=7)
    cluster.kho("node", "destroyed", old[:8], "--yes")
    assert {one["code"] for one in status(cluster)["warnings"]} <= {"node_warning"}, "the warning has ended"


def test_node_that_cannot_write_its_audit_log_does_not_count_as_serving(cluster):
    cluster.kho("put", "records", "k", "evidence")
    fail_audit_log(cluster, "c")
    assert not cluster.status(expect=8)["c"]["can_read"], "the node has no vote"
    assert cluster.kho("get", "records", "k").out == b"evidence", "the other two serve"
    fail_audit_log(cluster, "b")
    assert code(cluster, "stat", "records", "k", expect=3) == "EAUDIT", "the cause is named"
    cluster.status(expect=3)
