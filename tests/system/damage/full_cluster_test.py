"""A secured cluster whose nodes fill up at different moments refuses only new data, and the runbook's remedies end that."""

import os
import pathlib

import pytest

from clusters import issue
from disks import disk, enter_mount_namespace, fill_disk
from harness import STATUS, path, say, wait_for

MIB = 1 << 20
OPTIONS = "--reserve", "64M", "--audit-max", "8M"


def member(clusters, name, size_mib):
    return clusters.member(name, data=os.path.join(disk(name, size_mib * MIB), "data"), options=OPTIONS)


def put_succeeds(cluster):
    return cluster.kho("put", "records", "new", "v", expect=None).code == 0


@pytest.mark.slow
def test_full_disks_are_backed_up_and_repaired_and_get_room_from_a_new_node(clusters):
    enter_mount_namespace()
    cluster = clusters.of([member(clusters, name, size) for name, size in (("a", 200), ("b", 260), ("c", 320))],
                          partitions=16)
    auditor = issue("auditor", "court")
    cluster.kho("auditor", "add", "court")
    cluster.kho(*STATUS, expect=None)
    for key in "lan", "minh":
        cluster.kho("put", "records", key, "v")

    pathlib.Path(path("scan")).write_bytes(os.urandom(2 * MIB))
    count = 0
    while cluster.kho("put", "records", str(count), "@scan", expect=None).code == 0:
        count += 1
    assert count < 80, "the smallest disk stops the puts"
    status = " ".join(cluster.kho(*STATUS, expect=3).text.split())
    assert "Node a: disk low: only the reserved space is left, so no node accepts puts of its records (the option" in status
    assert "working copies" not in status, "a full node has missed nothing"

    say("the jobs finish")
    cluster.kho("backup", "create", path("backups"), "records", "--unencrypted", within=120)
    assert b'"lan"' in cluster.kho("feed", "records", within=120).out
    cluster.kho("repair", within=120)
    cluster.kho("audit", "collect", "archive", "--certs", auditor)

    say("a quorum of which one node is full serves every record")
    cluster.members[2].stop()
    cluster.kho("stat", "records", *map(str, range(count)))
    cluster.kho("del", "records", "minh")
    cluster.members[2].start()

    say("further nodes make room, if they take more than a segment from the full one")
    d, e = (member(clusters, name, 400).start() for name in "de")
    cluster.kho("node", "add", "d", d.address, "e", e.address, "--weight", "300", "--max-rate", "unlimited", within=180)
    wait_for("node a gives up records", lambda: cluster.status()["a"]["stats"]["records"] < count, 60)
    wait_for("a put", lambda: put_succeeds(cluster), 60)


@pytest.mark.slow
def test_a_repair_names_the_node_without_room_and_a_sweep_frees_a_full_disk(clusters):
    enter_mount_namespace()
    cluster = clusters.of([member(clusters, name, size) for name, size in (("a", 200), ("b", 320), ("c", 320))],
                          partitions=16)
    cluster.kho("put", "records", "kept", "v")
    wait_for("the first segment", cluster.members[0].segments)
    fill_disk(path("disk-a"))
    wait_for("the exhausted disk", lambda: "disk_full" in cluster.status()["a"]["conditions"], 60)
    cluster.kho("put", "records", "missed", "v")
    ballast, remedy = path("disk-a/ballast"), "on node a, enlarge the file system"
    assert remedy in cluster.kho("repair", expect=None, within=120).text
    os.truncate(ballast, os.path.getsize(ballast) - 16 * MIB)
    wait_for("room for the audit log", lambda: "audit_full" not in cluster.status()["a"]["conditions"], 60)
    assert remedy in cluster.kho("repair", expect=6, within=120).text
    os.remove(ballast)
    cluster.repair()

    say("replaced objects fill the smallest disk")
    cluster.kho("collection", "create", "scans", "--objects")
    cluster.admit("scans")
    scan = os.urandom(8 * MIB)
    count = 0
    while cluster.kho("put", "scans", "passport", "-", stdin=scan, expect=None).code == 0:
        count += 1
        assert count < 25, "the smallest disk stops the puts"
    wait_for("the full disk", lambda: "disk_low" in cluster.status()["a"]["conditions"], 60)

    cluster.kho("sweep", "--grace", "0s", "--upload-grace", "0s", within=120)
    wait_for("a put", lambda: put_succeeds(cluster), 60)
    assert cluster.kho("get", "scans", "passport").out == scan
