"""Every backup point restores to exactly what the collection held, and a backup or a restore that is
refused or interrupted changes nothing.

--set records=N sets the size of the collection.
"""

import ctypes
import json
import os
import shutil
import signal
import struct

import pytest

from copies import check_equal, collections, delete, jobs, load, records, refused, size
from copies import settings as settings_of
from harness import AGENT, KHO, PROBE, Program, moment, path, pause, run, say, wait_for

DIR = "backup"  # in the directory of the test, where programs run
PLAIN = "--unencrypted"  # so that the tests can change the files
FULL, SECOND = "people.000001.full", "people.000002.incremental"


def back_up(cluster, *args):
    """Returns the new points by collection."""
    return {point["collection"]: point for point in cluster.kho("backup", "create", PLAIN, DIR, "--json", *args).json()["points"]}


def files():
    return {name: size(path(DIR, name)) for name in os.listdir(path(DIR))}


def flip(file):
    with open(file, "r+b") as opened:
        opened.seek(-5, os.SEEK_END)
        byte = opened.read(1)[0]
        opened.seek(-5, os.SEEK_END)
        opened.write(bytes([byte ^ 1]))


@pytest.fixture
def cluster(clusters):
    return clusters.local(None)


@pytest.fixture
def history(cluster, settings):
    """Backs up `people` three times and `logs` twice. Returns the records of `people` at each point."""
    count = settings(records=2500).records
    cluster.kho("collection", "create", "people", "--separator", "/")
    cluster.kho("collection", "set", "people", "--expiry", "on", "--retention", "5y", "--keep-deletes", "7d")
    cluster.kho("collection", "create", "logs", "--replicas", "2")
    load(cluster, "people", range(count), "first")
    load(cluster, "logs", range(100), "first")
    cluster.kho("put", "people", "large", "-", stdin=os.urandom(1 << 20))
    cluster.kho("put", "people", "%00%FF", "", "--escaped", "--expires", "30d")

    say("the first backup is a full one, and later ones are incremental")
    points = back_up(cluster)
    assert set(points) == {"people", "logs"} and points["people"]["full"], "both are backed up: %s" % points
    history = [records(cluster, "people")]
    load(cluster, "people", range(count - 10, count + 10), "second")
    delete(cluster, "people", range(20))
    points = back_up(cluster)
    assert not points["people"]["full"] and not points["logs"]["full"], "both are incremental: %s" % points
    history.append(records(cluster, "people"))
    load(cluster, "people", range(5), "back again")
    delete(cluster, "people", range(count, count + 5))
    cluster.kho("put", "people", "%00%FF", "", "--escaped", "--expires", "60d")
    moment()  # Otherwise the next backup could repeat these changes in a point of their own.
    third = back_up(cluster, "people")["people"]
    assert 11 <= third["records"] < count, "the point has the changes, and not all records: %s" % third
    history.append(records(cluster, "people"))
    return history


def test_each_point_is_listed_and_restores_records_versions_and_settings(cluster, history):
    assert len(run(KHO, "backup", "verify", DIR, "--json").json()["points"]) == 5, \
        "verifying needs no cluster"
    assert {job["collection"]: job["point"] for job in jobs(cluster)["backups"]} == {"people": 3, "logs": 2}, \
        "kho status has the latest points"
    assert "2 of 2 collections" in cluster.kho(*PROBE, expect=None).text, "kho status shows the backups"

    for number, expected in enumerate(history, 1):
        cluster.kho("restore", DIR, "people", "--point", str(number), "--as", "point%d" % number)
        check_equal(records(cluster, "point%d" % number), expected, "point %d equals the source" % number)
    assert settings_of(cluster, "point3") == settings_of(cluster, "people"), "the settings are restored"
    cluster.kho("put", "point3", "k/50", "new", "--if-version", history[2]["k/50"][3])
    cluster.kho("restore", DIR, "logs", "--as", "logs-copy")
    check_equal(records(cluster, "logs-copy"), records(cluster, "logs"), "logs is restored")
    assert settings_of(cluster, "logs-copy") == settings_of(cluster, "logs"), \
        "logs keeps its replicas"


def test_existing_collection_and_damaged_chain_are_refused_and_change_nothing(cluster, history):
    before = collections(cluster)
    refused(cluster.kho("restore", DIR, "people", "--point", "1", "--json", expect=6),
            "ECOLLECTIONEXISTS", "--take-over")
    refused(cluster.kho("restore", DIR, "people", "--point", "9", "--json", expect=7), "ENOCOLLECTION", "no such point")
    refused(cluster.kho("backup", "create", PLAIN, DIR, "nobody", "--json", expect=7), "ENOCOLLECTION", "nobody")
    for _ in range(2):
        cluster.kho("backup", "create", PLAIN, path("other"), "people")

    bad = path("bad")
    for name, damage, code, word in (
            (FULL, flip, "ECHECKSUM", "checksum"),
            (SECOND, lambda file: os.truncate(file, 256), "ECHECKSUM", "truncated"),
            (SECOND, os.remove, "EDAMAGED", "point 2, which is missing"),
            (FULL, os.remove, "EDAMAGED", "point 1, which is missing"),
            (SECOND, lambda file: shutil.copy(path("other", SECOND), file), "EDAMAGED", "does not continue")):
        shutil.rmtree(bad, ignore_errors=True)
        shutil.copytree(path(DIR), bad)
        damage(os.path.join(bad, name))
        refused(run(KHO, "backup", "verify", bad, "--json", expect=5), code, word)
        for mode in "--plan", "--yes":
            refused(cluster.kho("restore", bad, "people", "--take-over", mode, "--json", expect=5), code, word)
    refused(cluster.kho("backup", "create", PLAIN, bad, "people", "--json", expect=5), "EDAMAGED", "--full")
    assert cluster.kho("backup", "create", PLAIN, bad, "people", "--full", "--json").json()["points"][0]["full"], \
        "--full starts a new chain"
    assert collections(cluster) == before, "no collection was created or renamed"
    check_equal(records(cluster, "people"), history[2], "people is unchanged")


def test_full_disk_kill_and_concurrent_backup_leave_the_chain_intact(cluster, history):
    intact = files()
    refused(run("sh", "-c", 'ulimit -f 64; exec "$@"', "sh", KHO, "--dir", cluster.dir, "backup", "create", DIR, PLAIN,
                "people", "--full", "--json", expect=6), "EFBIG", "intact")
    assert files() == intact, "the failed backup has left nothing"
    # The backup cannot get its records while two nodes are paused.
    paused = [cluster.pid(name) for name in "bc"]
    pause(*paused)
    stuck = cluster.kho_background("backup", "create", PLAIN, DIR, "people", "--deadline", "60s")
    wait_for("the partial file", lambda: "people.000004.incremental.part" in files())
    refused(cluster.kho("backup", "create", PLAIN, DIR, "logs", "--deadline", "3s", "--json", expect=6),
            "EBUSY", "another backup")
    stuck.process.kill()
    stuck.wait(expect=-signal.SIGKILL)
    for pid in paused:
        os.kill(pid, signal.SIGCONT)
    assert back_up(cluster, "people", "--full")["people"]["full"], "--full starts a new chain"
    assert files().keys() - intact.keys() == {"people.000004.full"}, "the partial file is gone: %s" % files()
    run(KHO, "backup", "verify", DIR)
    cluster.kho("restore", DIR, "people", "--point", "2", "--as", "point2")
    check_equal(records(cluster, "point2"), history[1], "an earlier point still restores")


def test_backup_starts_a_new_chain_after_a_restore_or_a_refused_cursor(cluster, history):
    back_up(cluster, "people", "--full")

    say("a restore takes over the name, and the next backup is a full one")
    replaced = cluster.kho("restore", DIR, "people", "--point", "2", "--take-over", "--yes", "--json").json()
    replaced = replaced["collections"][0]["replaced"]
    check_equal(records(cluster, "people"), history[1], "people is back at point 2")
    check_equal(records(cluster, replaced), history[2], "the previous collection is kept")
    back_up(cluster, "people")
    assert "people.000005.full" in files(), "the backup starts a new chain: %s" % files()

    say("if the feed refuses the cursor of the last point, the backup is a full one")
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    xxh3.restype, xxh3.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t]
    with open(path(DIR, SECOND), "rb") as old, open(path(DIR, "people.000005.full"), "r+b") as last:
        header = last.read(200) + old.read(248)[200:]  # with the cursor of the replaced collection
        last.seek(0)
        last.write(header + struct.pack("<Q", xxh3(header, len(header))))
    assert "no longer known" in cluster.kho("backup", "create", PLAIN, DIR, "people").text, \
        "the backup says why it is a full one"
    cluster.kho("restore", DIR, "people", "--as", "point6")
    check_equal(records(cluster, "point6"), history[1], "the new chain equals the source")
    run(KHO, "backup", "verify", DIR)


def test_backup_and_restore_do_not_wait_for_a_node_that_is_down(cluster):
    cluster.kho("collection", "create", "people")
    load(cluster, "people", range(100), "first")
    cluster.kill("c")
    cluster.kho("backup", "create", PLAIN, DIR, "--deadline", "10m", within=30)
    cluster.kho("restore", DIR, "people", "--as", "copy", "--deadline", "10m", within=30)
    check_equal(records(cluster, "copy"), records(cluster, "people"), "the copy is complete")


def test_job_backs_up_what_is_due_and_outlasts_failures(cluster):
    def configure(every):
        with open(path("backup.conf"), "w", encoding="utf-8") as conf:
            conf.write("cluster = %s\ncerts = %s\narguments = %s people logs later\nunencrypted = yes\ninterval = %s\n" % (
                cluster.seeds(), cluster.admin, path(DIR), every))

    def wait_for_point(name):
        wait_for(name, lambda: os.path.exists(path(DIR, name)))

    for name in "people", "logs":
        cluster.kho("collection", "create", name)
        load(cluster, name, range(100), "first")
    back_up(cluster, "people")

    say("the job starts with the collections that have no recent point")
    configure("1h")
    job = Program(AGENT, "backup", "--config", path("backup.conf"), "--json")
    wait_for_point("logs.000001.full")
    assert SECOND not in files(), "people comes first, but is not due"

    say("with a shorter interval it extends the chains, and repeats what has failed")
    delete(cluster, "people", range(20))
    configure("1s")
    job.process.send_signal(signal.SIGHUP)
    wait_for_point(SECOND)
    delete(cluster, "people", range(20, 30))
    wait_for_point("people.000003.incremental")
    cluster.kho("collection", "create", "later")
    wait_for_point("later.000001.full")
    wait_for("the deletions", lambda: cluster.kho("restore", DIR, "people", *("k/%d" % n for n in range(20, 30)),
                                                  "--plan", expect=None).out.count(b"absent") == 10)
    events = {(event["event"], event.get("code")) for event in map(json.loads, job.stop().out.splitlines())}
    assert ("backup_failed", "ENOCOLLECTION") in events
    assert not [name for name in files() if name.endswith(".part")]
    cluster.kho("restore", DIR, "people", "--as", "copy")
    check_equal(records(cluster, "copy"), records(cluster, "people"), "the job's chain is restored")


def test_backup_needs_a_key_and_omits_the_trash(cluster):
    for name in "people", "drafts":
        cluster.kho("collection", "create", name)
    cluster.kho("collection", "drop", "drafts", "--yes")
    refused(cluster.kho("backup", "create", DIR, "--json", expect=2), "EUSAGE", "--key-file", "--unencrypted")
    assert set(back_up(cluster)) == {"people"}
    assert files().keys() == {"people.000001.full", "kho.policy.000001.full", "lock", "lock-rules", "lock-full",
                              "lock-readers", "tally"}


def test_job_starts_a_new_chain_when_the_last_one_is_old(clusters):
    cluster = clusters.local("people")
    cluster.kho("put", "people", "k", "old")
    back_up(cluster)
    cluster.kho("put", "people", "k", "v")
    job = cluster.agent("backup", DIR, PLAIN, "--interval", "1s", "--full-every", "1s")
    wait_for("a second full point", lambda: sum(
        name.startswith("people.") and name.endswith(".full") for name in os.listdir(path(DIR))) > 1)
    job.stop()
