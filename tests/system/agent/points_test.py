"""The backup job saves changes every five minutes, whatever else is going on, and nothing while idle."""

import datetime
import glob
import os
import signal
import time

import pytest

from copies import check_equal, jobs, records, refused
from harness import KHO, Program, moment, path, say, wait_for
from restarts_test import HOUR, PATIENCE, clock, cluster, fill, first_event, size, start  # noqa: F401 (fixtures)

BACKUP = "backup", "--unencrypted"


def points(name="records"):
    return sorted(os.path.basename(file)[len(name) + 1:] for file in glob.glob(path("backup", name + ".*l")))


def start_job(cluster, name, *options):
    return start(cluster, name, "backup", path("backup"), "--unencrypted", *options)


def await_saved(cluster, collection, key):
    """Writes a key, and waits until a point has it."""
    cluster.kho("put", collection, key, "value")
    wait_for("a point with " + key, lambda: "same" in cluster.kho(
        "restore", "backup", collection, key, "--plan", expect=None).text, PATIENCE)


@pytest.mark.slow
def test_idle_collection_gets_no_points_and_is_not_overdue(clock, cluster):
    def after(seconds):
        before = jobs(cluster)["backups"][0]["started_at_ms"]
        clock.step(seconds)
        wait_for("the report", lambda: jobs(cluster)["backups"][0]["started_at_ms"] >= before + seconds * 1000, PATIENCE)
        return points()[1:]

    first_event(start_job(cluster, "job"), "backups_current")
    assert after(301) == []
    cluster.kho("put", "records", "k", "v")
    assert after(301) == ["000002.incremental"]
    assert after(5 * HOUR) == ["000002.incremental"]
    assert after(2 * HOUR) == ["000002.incremental", "000003.incremental"], "an empty point keeps the cursor valid"


def test_unchanged_collection_gets_a_point_after_its_ledger(clock, cluster):
    """That point tells a restore which records have outlived their entries. Moving a point away
    leaves a directory in which only the ledger has changed."""
    cluster.kho("erase", "records", "k", "--accept-absent", "--receipt", path("receipts"))
    clock.step(10)
    for _ in range(2):
        cluster.kho("backup", "create", *BACKUP)
    os.remove(path("backup", "records.000002.incremental"))
    clock.step(301)
    job = start_job(cluster, "job")
    first_event(job, "backups_current")
    assert [(event["collection"], event["records"]) for event in job.events("backed_up")] == [("records", 0)]


@pytest.mark.slow
def test_points_continue_during_a_full_point_and_a_restart(clock, cluster):
    cluster.kho("collection", "create", "small")
    fill(cluster, "records", 300, 100000)
    clock.step(10)
    cluster.kho("backup", "create", *BACKUP)
    cluster.kho("put", "records", "k1", "replaced")
    clock.step(2 * HOUR)
    slow = start_job(cluster, "slow", "--interval", "1s", "--full-every", "1h", "--max-rate", "500K")
    wait_for("the full point", lambda: size(path("backup", "records.000002.full.part")) > 10 ** 5, PATIENCE)
    await_saved(cluster, "small", "other")
    cluster.kho("del", "records", *("k%d" % number for number in range(0, 300, 2)))
    await_saved(cluster, "records", "own")
    slow.stop()
    assert [name for name in points() if "full" in name] == ["000001.full"]
    assert size(path("backup", "records.000000.piece.0"))

    first_event(start_job(cluster, "fast", "--full-every", "1h"), "backups_current")
    assert size(path("backup", "records." + points()[-1].replace("full", "piece.0"))) and "full" in points()[-1]
    cluster.kho("restore", "backup", "records", "--as", "copy", within=PATIENCE)
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the full point has caught up")


def test_overtaken_full_point_is_not_older_than_its_predecessor(cluster):
    fill(cluster, "records", 120, 100000)
    cluster.kho("backup", "create", *BACKUP)
    full = Program(KHO, "backup", "create", *BACKUP, "--full", "--max-rate", "2M", "--deadline", "60s",
                   "--cluster", cluster.cluster)
    wait_for("the full point", lambda: size(path("backup", "records.000002.full.part")) > 10 ** 5, PATIENCE)
    full.process.send_signal(signal.SIGSTOP)
    fill(cluster, "records", 60, 10)
    cluster.kho("del", "records", *("k%d" % number for number in range(60, 110)))
    moment()
    cluster.kho("backup", "create", *BACKUP)
    refused(cluster.kho("backup", "create", *BACKUP, "--full", "--json", expect=6), "EBUSY", "another backup")
    full.process.send_signal(signal.SIGCONT)
    full.wait()
    assert points() == ["000001.full", "000002.incremental", "000003.full"]
    cluster.kho("restore", "backup", "records", "--as", "copy")
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the full point has the later changes")


@pytest.mark.slow
def test_long_full_point_catches_up_before_it_takes_the_lock(clock, cluster):
    def pause_at(written):
        full.process.send_signal(signal.SIGCONT)
        wait_for("the full point", lambda: size(path("backup", "records.000002.full.part")) > written, PATIENCE)
        full.process.send_signal(signal.SIGSTOP)

    fill(cluster, "records", 120, 100000)
    cluster.kho("backup", "create", *BACKUP)
    full = Program(KHO, "backup", "create", *BACKUP, "--full", "--max-rate", "3M", "--deadline", "300s",
                   "--cluster", cluster.cluster)
    pause_at(10 ** 5)
    clock.step(61)
    fill(cluster, "records", 400, 100000)  # The file lags behind by the records that its index still sorts.
    moment()
    pause_at(25 * 10 ** 6)  # The first round cannot have so much.
    assert points() == ["000001.full"]
    cluster.kho("del", "records", "k1")
    cluster.kho("backup", "create", *BACKUP)
    full.process.send_signal(signal.SIGCONT)
    full.wait()
    assert "full" in points()[-1]
    cluster.kho("restore", "backup", "records", "--as", "copy")
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the full point has the later changes")


def test_no_deletion_is_lost_between_two_chains(clock, cluster):
    fill(cluster, "records", 3, 10)
    cluster.kho("backup", "create", *BACKUP)
    cluster.kho("del", "records", "k1")
    at = datetime.datetime.fromtimestamp(time.time() + HOUR, datetime.timezone.utc)
    clock.step(2 * HOUR)
    first_event(start_job(cluster, "job", "--full-every", "1h"), "backups_current")
    assert points() == ["000001.full", "000002.incremental", "000003.full"]
    cluster.kho("restore", "backup", "records", "--as", "copy", "--at", at.isoformat())
    assert set(records(cluster, "copy")) == {"k0", "k2"}


def test_points_continue_during_a_check(clock, cluster):
    """A pipe in place of an old point holds the check up for over five minutes."""
    for _ in range(3):
        cluster.kho("backup", "create", *BACKUP, "--full")
    pipe = path("backup", "records.000002.full")
    os.remove(pipe)
    os.mkfifo(pipe)
    job = start_job(cluster, "job")
    wait_for("the check", lambda: size(path("backup", "checking")) > 17, PATIENCE)
    cluster.kho("put", "records", "k", "v")
    clock.step(301)
    end = os.open(pipe, os.O_RDWR)
    first_event(job, "backups_checked")
    os.close(end)
    assert job.log().index("incremental point 4") < job.log().index("read all points")


def test_new_collection_gets_its_first_point_during_a_check(clock, cluster):
    """A pipe in place of an old point holds the check up for an hour."""
    for _ in range(3):
        cluster.kho("backup", "create", *BACKUP, "--full")
    pipe = path("backup", "records.000002.full")
    os.rename(pipe, path("aside"))
    os.mkfifo(pipe)
    job = start_job(cluster, "job")
    wait_for("the check", lambda: size(path("backup", "checking")) > 17, PATIENCE)

    cluster.kho("collection", "create", "young")
    clock.step(HOUR)
    with open(pipe, "r+b", buffering=0):
        os.rename(path("aside"), pipe)
    first_event(job, "backups_checked")
    assert "full point 1 of young" in job.log().partition("read all points")[0]


def test_failing_full_point_stays_visible_and_stops_no_incremental_one(clock, cluster):
    cluster.kho("backup", "create", *BACKUP)
    os.remove(path("backup", "lock-full"))
    os.mkdir(path("backup", "lock-full"))
    clock.step(2 * HOUR)
    job = start_job(cluster, "job", "--interval", "4s", "--full-every", "1h")
    first_event(job, "backups_behind")
    cluster.kho("put", "records", "k", "v")
    report = wait_for("a point", lambda: [one for one in jobs(cluster)["backups"] if one["point"] > 1], PATIENCE)[0]
    assert report["failed_at_ms"] != 0

    say("the full point ends the failure")
    os.rmdir(path("backup", "lock-full"))
    first_event(job, "backups_current")
    assert jobs(cluster)["backups"][0]["failed_at_ms"] == 0
