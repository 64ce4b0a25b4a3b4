"""The chain of a collection that only grows continues for ever, and its old points are merged. Any
other chain is replaced as often as the job is told."""

import glob
import os
import shutil
import types

import raw_objects
from copies import check_equal, load, records
from harness import KHO, moment, path, run, say
from restarts_test import HOUR, clock, cluster, first_event, start  # noqa: F401 (fixtures)

BACKUP = "backup", "--key-file", "keys"


def connect(cluster):
    return raw_objects.connect(types.SimpleNamespace(seeds=lambda: cluster.cluster), os.environ["KHO_CERTS"])


def files(pattern):
    return sorted(os.path.basename(file) for file in glob.glob(path("backup", pattern)))


def run_job(clock, cluster):
    """Lets the chains age, and returns the collections whose chains the job has continued."""
    clock.step(2 * HOUR)
    job = start(cluster, "job%d" % clock.now(), "backup", path("backup"), "--key-file", path("keys"), "--full-every", "1h")
    first_event(job, "backups_current")
    job.stop()
    return {event["collection"] for event in job.events("chain_continued")}


def test_only_a_chain_with_outdated_records_is_replaced(clock, cluster):
    run(KHO, "key", "add", "keys")
    names = {"records", "replaced", "deleted", "erased", "scans"}
    cluster.kho("collection", "create", "scans", "--objects", "--separator", "/")
    cluster.kho("put", "scans", "1/a", "-", stdin=os.urandom(40000))
    for name in names - {"scans"}:
        if name != "records":
            cluster.kho("collection", "create", name)
        load(cluster, name, range(20), "first")
        cluster.kho("put", name, "k", "v")
    cluster.kho("backup", "create", *BACKUP)

    load(cluster, "records", range(20, 40), "first")
    cluster.kho("put", "records", "k", "v")
    cluster.kho("put", "scans", "1/b", "-", stdin=os.urandom(40000))
    cluster.kho("put", "replaced", "k", "other")
    cluster.kho("put", "deleted", "new", "v")
    cluster.kho("del", "deleted", "new")
    cluster.kho("erase", "erased", "k", "--receipt", path("receipts"))

    say("the sweep removes the chunks of two abandoned uploads, and writes their heads back")
    with connect(cluster) as raw:
        chunk = max(record.key for page in raw.list("scans", group="1") for record in page if record.key.startswith(b"1/a/"))
        for name in b"1/a", b"1/none":
            raw.put("scans", name + b"/\xff" + chunk[5:20] + bytes([chunk[20] ^ 1]) + chunk[21:], b"orphan")
    clock.step(2 * HOUR)
    assert cluster.kho("sweep", "--json").json()["deleted"] == 2
    cluster.kho("backup", "create", *BACKUP)
    assert run_job(clock, cluster) == {"records", "scans"}
    assert {name for name in names if len(files(name + ".*.full")) == 2} == {"replaced", "deleted", "erased"}

    say("a later erasure, a damaged file or a new key still ends a chain")
    cluster.kho("put", "scans", "2/unsaved", "v")
    cluster.kho("erase", "scans", "2/unsaved", "--receipt", path("receipts"))
    cluster.kho("backup", "create", *BACKUP)
    with open(path("backup", "records.000001.full"), "r+b") as file:
        file.seek(-30, os.SEEK_END)
        file.write(bytes(8))
    assert run_job(clock, cluster) == {"replaced", "deleted", "erased"}
    assert [len(files(name + ".*.full")) for name in sorted(names)] == [2] * len(names)
    run(KHO, "key", "add", "keys")
    assert run_job(clock, cluster) == set()


def test_old_points_are_merged(clock, cluster):
    run(KHO, "key", "add", "keys")
    with connect(cluster) as client:
        for number in range(66):
            if number == 40:
                before_k40 = moment()
            client.put("records", "k%d" % number, os.urandom(20000))
            cluster.kho("backup", "create", *BACKUP)
    shutil.copytree(path("backup"), path("before"))
    clock.step(25 * HOUR)
    cluster.kho("put", "records", "recent", "v")
    cluster.kho("backup", "create", *BACKUP)

    merged = ["records.000001.full", "records.000002-000066.incremental", "records.000067.incremental"]
    cluster.kho("backup", "prune", *BACKUP, "--retention", "1d")
    assert files("records.*l") == merged

    say("a time within the merged point still selects its earlier writes")
    cluster.kho("restore", *BACKUP, "records", "--as", "earlier", "--at", before_k40)
    assert sorted(cluster.kho("ls", "earlier", "--keys").out.split()) == sorted(b"k%d" % number for number in range(40))

    say("a damaged merged point gives way to its points, if they are still there")
    for file in glob.glob(path("before", "records.*.incremental")):
        shutil.copy(file, path("backup"))
    with open(path("backup", merged[1]), "r+b") as file:
        file.seek(-30, os.SEEK_END)
        file.write(bytes(8))
    cluster.kho("backup", "prune", *BACKUP, "--retention", "1d", expect=5)
    assert len(files("records.*l")) == 67
    cluster.kho("backup", "verify", *BACKUP)
    cluster.kho("backup", "prune", *BACKUP, "--retention", "1d")
    assert files("records.*l") == merged

    say("points that an interrupted pruning has left are ignored, and then removed")
    for number in 2, 30, 66:
        shutil.copy(path("before", "records.%06d.incremental" % number), path("backup"))
    cluster.kho("backup", "create", *BACKUP)
    cluster.kho("restore", *BACKUP, "records", "--as", "copy")
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the chain has all records")
    assert "same" in cluster.kho("restore", *BACKUP, "records", "k7", "--plan").text
    cluster.kho("backup", "prune", *BACKUP, "--retention", "1d")
    assert files("records.*l") == merged + ["records.000068.incremental"]

    say("the loss of a merged point is noticed")
    assert "warning" not in cluster.kho("backup", "verify", *BACKUP).text
    os.remove(path("backup", merged[1]))
    assert "needs point 66" in cluster.kho("backup", "verify", *BACKUP, expect=5).text
