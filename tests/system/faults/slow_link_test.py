"""Bulk jobs finish over a link on which one record takes longer than the deadline, and they keep to
--max-rate. A node that hangs still makes them fail."""

import os
import pathlib

import pytest

from harness import KHO, await_replicas, path, run, wait_for
from members import free_ports
import network

SCAN = os.urandom(12 << 20)
DEADLINE = "--deadline", "2s"  # one copy of SCAN takes 2.5 s on the link, and three take 7.5 s


def load(cluster):
    pathlib.Path(path("scan")).write_bytes(SCAN)
    cluster.kho("put", "records", "scan", "@scan")
    cluster.kho("put", "records", "small", "value")
    await_replicas(cluster)
    return cluster


@pytest.fixture
def remote(clusters):
    """A cluster with one large record. Its attribute `afar` runs kho behind a link of 40 Mbit/s."""
    network.need()
    machine = network.Machine("office")
    for device, call in ("eth0", machine.run), ("kho-office", run):
        if call("tc", "qdisc", "add", "dev", device, "root", "handle", "1:", "htb", "default", "1",
                expect=None).code != 0:
            pytest.skip("the kernel cannot shape traffic with htb")
        call("tc", "class", "add", "dev", device, "parent", "1:", "classid", "1:1", "htb", "rate", "40mbit",
             "quantum", "1500")
    cluster = load(clusters.of([clusters.member(name, "10.77.0.254:%d" % port)
                                for name, port in zip("abc", free_ports(3))]))
    cluster.afar = lambda *args: machine.run(KHO, "--cluster", cluster.cluster, *args, *DEADLINE, within=120)
    cluster.machine = machine
    return cluster


@pytest.mark.slow
def test_export_feed_verification_and_import_finish(remote):
    assert len(remote.afar("feed", "records").out.splitlines()) == 2, "the feed has both records"
    remote.afar("verify", "records", "--deep")
    remote.afar("export", "records", "listed.kho", "--memory", "1")  # With so little, the scan uses a listing.
    remote.afar("export", "records", "records.kho")
    remote.afar("import", "copy", "records.kho", "--create")
    assert remote.kho("get", "copy", "scan").out == SCAN


@pytest.mark.slow
def test_backup_and_restore_finish(remote):
    remote.afar("backup", "create", "backup", "--unencrypted")
    remote.afar("restore", "backup", "records", "--as", "restored", "--yes")
    assert remote.kho("get", "restored", "scan").out == SCAN


@pytest.mark.slow
def test_repair_finishes(remote):
    remote.members[2].stop()
    remote.kho("put", "records", "later", "@scan")
    remote.members[2].start()
    remote.afar("repair")
    remote.kho("verify")


@pytest.mark.slow
def test_rebalance_finishes(clusters, remote):
    port, = free_ports(1)
    new = clusters.member("d", "10.77.0.254:%d" % port).start()
    remote.afar("node", "replace", "c", "d", new.address)
    remote.kho("verify")


@pytest.mark.slow
def test_hold_finishes(remote):
    remote.afar("hold", "add", "case-1", "records")


@pytest.mark.slow
def test_mirror_finishes(clusters, remote):
    spare = clusters.of([clusters.member(name, "10.77.0.254:%d" % port)
                         for name, port in zip("def", free_ports(3))], "other")
    remote.afar("mirror", "sync", "records", "--to", spare.cluster)
    assert spare.kho("get", "records", "scan").out == SCAN


@pytest.mark.slow
def test_rate_limit_is_kept_and_does_not_cause_a_timeout(clusters):
    cluster = load(clusters.local())
    cluster.kho("export", "records", "records.kho")
    result = cluster.kho("import", "copy", "records.kho", "--create", "--max-rate", "6M", *DEADLINE)
    assert result.seconds > 3.5, "the two copies of a quorum take 4 s: %s" % result
    assert cluster.kho("get", "copy", "scan").out == SCAN
    assert "at least 64K" in cluster.kho("feed", "records", "--max-rate", "20", expect=2).text


@pytest.mark.slow
def test_a_job_that_makes_no_progress_still_fails(cluster):
    job = cluster.kho_background("import", "copy", "-", "--format", "lines", "--encoding", "binary", "--create",
                                 "--max-rate", "4M", "--deadline", "4s")
    job.process.stdin.write(SCAN.replace(b"\n", b" ") + b"\n")
    job.process.stdin.flush()
    wait_for("the collection", lambda: "copy" in cluster.kho("collection", "ls").text)
    cluster.pause("a", "b")
    assert job.wait(stdin=b"The job cannot have finished before this line.", expect=None).code in (3, 4)
    cluster.kill("a", "b")
