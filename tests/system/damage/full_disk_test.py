"""A node with a full disk refuses writes before acknowledging them, and reports the cause. Reads
still succeed, deletes use the reserve, and writes resume when space is freed. Once a node cannot
write its audit log, it serves only the collections that are not audited.

The disk is a small file system image that is mounted only for this test. The test is skipped
without root or a loop device.
"""

import os

import pytest

from disks import disk, enter_mount_namespace
from harness import STATUS, await_replicas, path, say, wait_for

MIB = 1 << 20
SIZE = 1400 * MIB  # a node keeps 1 GiB free by default


@pytest.fixture
def directory(io_engine):
    """A place for a cluster, on a small disk that its nodes share."""
    enter_mount_namespace()
    return disk("shared", SIZE)


def free():
    stat = os.statvfs(path("disk-shared"))
    return stat.f_bavail * stat.f_frsize


def fill(leave):
    """Grows a ballast file until only `leave` bytes of the disk are free."""
    with open(path("disk-shared", "ballast"), "ab") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, os.path.getsize(ballast.name) + free() - leave)


def free_space():
    os.unlink(path("disk-shared", "ballast"))


def start_cluster(clusters, directory, *options):
    """Returns a cluster with records in the audited collection `records` and the unaudited `public`."""
    cluster = clusters.of([clusters.member(name, data=os.path.join(directory, name), options=options)
                           for name in "abc"])
    cluster.kho("collection", "create", "public", "--audit", "off")
    cluster.admit("public")
    cluster.kho("put", "public", "key", "value")
    for number in range(20):
        cluster.kho("put", "records", "key-%d" % number, "value %d" % number, within=20)
    await_replicas(cluster)  # If the replicas differ, a read needs space for a rewrite.
    return cluster


def wait_refused(cluster, what, *args):
    # Each node checks its free space once per second. Until all have done so, some accept writes
    # that others refuse.
    def refused():
        result = cluster.kho(*args, expect=None, within=20)
        assert result.code in (0, 4, 6), "the write is accepted, in doubt or refused: %s" % result
        return result if result.code == 6 else None
    result = wait_for(what, refused)
    assert "reserved space" in result.text, "the error names the cause: %s" % result


def wait_accepted(cluster, what, *args):
    wait_for(what, lambda: cluster.kho(*args, expect=None, within=20).code == 0)


def test_writes_are_refused_in_stages_and_resume_when_space_is_freed(clusters, directory):
    cluster = start_cluster(clusters, directory)

    say("only the reserve is free: puts are refused, but deletes and reads succeed")
    fill(700 * MIB)
    for node in cluster:
        wait_for("node %s logs the change in free space" % node.name,
                 lambda: "the disk is full to its reserve" in node.log())
    wait_refused(cluster, "a put is refused", "put", "records", "more", "v")
    for number in range(20):
        assert cluster.kho("get", "records", "key-%d" % number).out == b"value %d" % number, \
            "reads still succeed"
    cluster.kho("get", "records", "more", expect=None)
    cluster.kho("del", "records", "key-19")
    cluster.kho("get", "records", "key-19", expect=1)
    result = cluster.kho("import", "records", "-", "--format", "lines", stdin=b"x\n" * 5, expect=6)
    assert "reserved space" in result.text, "an import reports the full disk: %s" % result
    assert "disk low" in cluster.kho(*STATUS, expect=3).text, "kho status reports the full disk"

    say("less than half of the reserve is free: deletes still succeed, because they need no new segment")
    fill(300 * MIB)
    wait_for("kho status reports the full disk", lambda: "disk full" in cluster.kho(*STATUS, expect=3).text)
    cluster.kho("del", "records", "key-18")
    cluster.kho("get", "records", "key-18", expect=1)
    assert cluster.kho("get", "records", "key-17").out == b"value 17", "reads still succeed"

    say("no space is free: nodes start, and serve the reads that they need not log")
    for node in cluster:
        node.stop()
    fill(0)
    for node in cluster:
        node.start()
    assert cluster.kho("get", "public", "key").out == b"value", "unaudited reads still succeed"
    wait_for("audited reads are refused",
             lambda: cluster.kho("get", "records", "key-17", "--json", expect=None).json()["code"] == "EAUDIT")
    wait_refused(cluster, "a put is refused", "put", "public", "more", "v")
    assert "disk full" in cluster.kho(*STATUS, expect=3).text, "kho status reports the full disk"

    say("writes resume when space is freed")
    free_space()
    wait_accepted(cluster, "a put is accepted", "put", "records", "more", "after")
    assert cluster.kho("get", "records", "more").out == b"after", "the new value is read back"
    for node in cluster:
        wait_for("node %s logs the change in free space" % node.name,
                 lambda: "the disk has free space again" in node.log())
        assert node.log().count("the disk is full to its reserve") == 2, \
            "the full disk is logged once, and again after the restart"
    wait_for("every node writes its audit log again",
             lambda: not any(node["conditions"] for node in cluster.status().values()))
    cluster.kho("repair", within=60)
    cluster.kho("verify")


@pytest.mark.slow
@pytest.mark.parametrize("io_engine", ["uring", pytest.param("posix", marks=pytest.mark.slow)], indirect=True)
def test_accepted_writes_survive_if_a_disk_without_a_reserve_fills(clusters, directory):
    """The blobs are not audited. A node's failing attempt to create a segment can take all space for a moment, so the
    audit log can fail as well, and audited requests are then refused for a second."""
    cluster = start_cluster(clusters, directory, "--reserve", "0")
    fill(40 * MIB)  # a segment is 32 MiB, so only one node can create another
    with open(path("blob"), "wb") as blob:
        blob.write(os.urandom(4 * MIB))
    stored = 0
    while True:
        result = cluster.kho("put", "public", "blob-%d" % stored, "@" + path("blob"), expect=None,
                             within=30)
        if result.code != 0:
            break
        stored += 1
        assert stored < 100, "the disk fills within 100 writes"
    assert result.code in (4, 6), "the write is refused or in doubt: %s" % result
    assert stored > 0, "some writes succeeded before the disk filled"
    assert cluster.kho("get", "public", "key").out == b"value", "reads succeed at once"

    def audited_read_succeeds():
        code = cluster.kho("get", "records", "key-3", "--json", expect=None).json()["code"]
        assert code in ("OK", "EAUDIT"), "only a failing audit log delays a read"
        return code == "OK"
    wait_for("an audited read is served", audited_read_succeeds)

    with open(path("blob"), "rb") as blob:
        want = blob.read()
    for number in range(stored):
        assert cluster.kho("get", "public", "blob-%d" % number).out == want, "blob %d" % number
    free_space()
    wait_accepted(cluster, "writes are accepted again", "put", "records", "last", "v")
    wait_accepted(cluster, "replicas are repaired", "repair")
    cluster.kho("verify")
    for number in range(stored):
        assert cluster.kho("get", "public", "blob-%d" % number).out == want, "blob %d" % number
