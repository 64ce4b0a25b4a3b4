"""A secured cluster whose nodes fill up at different moments refuses only new data, and the runbook's remedies end that."""

import os
import pathlib

import pytest

from clusters import issue
from disks import disk, enter_mount_namespace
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
    assert "disk low" in cluster.kho(*STATUS, expect=3).text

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

    say("a further node makes room")
    added = member(clusters, "d", 400).start()
    cluster.kho("node", "add", "d", added.address, "--weight", "3", "--max-rate", "unlimited", within=180)
    wait_for("a put", lambda: put_succeeds(cluster), 60)
