"""Long work of the jobs continues where a restart has interrupted it. A low rate keeps the first
process from finishing, and the second must then do less than all of the work."""

import glob
import json
import os
import signal

import pytest

from clusters import issue
from copies import check_equal, confined, records, refused, size
from harness import KHO, PROBE, moment, path, run, wait_for
from passing_time import HOUR, MINUTE, Clock, Job

PATIENCE = 150


@pytest.fixture
def clock():
    return Clock()


def one_node(clusters, name):
    cluster = clusters.of([clusters.member(name, options=("--busy-poll-us", "0"))], partitions=64)
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    return cluster


@pytest.fixture
def cluster(clock, clusters):
    return one_node(clusters, "a")


def fill(cluster, collection, count, size):
    lines = "".join(json.dumps({"id": "k%d" % number, "text": os.urandom(size // 2).hex()}) + "\n"
                    for number in range(count))
    cluster.kho("import", collection, "-", "--format", "jsonl", "--key", "id", "--no-compare", stdin=lines.encode(),
                within=PATIENCE)


def start(cluster, name, *args):
    return Job(name, *args, "--cluster", cluster.cluster).start()


def first_event(job, name, **facts):
    return wait_for("the event " + name, lambda: [
        event for event in job.events(name) if facts.items() <= event.items()], PATIENCE)[0]


def repair_record(cluster):
    result = cluster.kho("get", "kho.health", "job/repair", expect=None)
    return result.json() if result.code == 0 else {}


@pytest.mark.slow
def test_backup_continues_a_point(clock, cluster):
    fill(cluster, "records", 400, 100000)
    run(KHO, "key", "add", path("keys"))
    clock.step(10)  # A point may repeat the writes that are within the feed's lag.
    backup = (path("backup"), "--key-file", path("keys"))
    part, piece = path("backup", "records.000001.full.part"), path("backup", "records.000001.piece.%d")
    slow = start(cluster, "slow", "backup", *backup, "--max-rate", "1M")
    wait_for("some records", lambda: size(part) > 10 ** 6, PATIENCE)
    slow.stop()
    slow.start()
    wait_for("more records", lambda: size(part) > 10 ** 6, PATIENCE)
    clock.step(HOUR)
    wait_for("the hourly piece", lambda: size(path("backup", "records.000000.piece.1")), PATIENCE)
    slow.kill()
    restore = ("restore", *backup, "records", "--as", "copy", "--yes")
    assert cluster.kho(*restore, expect=None).code != 0, "pieces alone are not a point"

    fast = start(cluster, "fast", "backup", *backup)
    first_event(fast, "backups_checked")
    fast.stop()
    assert size(piece % 0) and size(piece % 1)
    assert sum(map(size, glob.glob(path("backup", "records.*")))) < 41 * 10 ** 6, "no record was copied twice"
    cluster.kho(*restore, within=PATIENCE)
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the point has every record")

    os.rename(piece % 1, path("aside"))
    refused(cluster.kho("backup", "verify", *backup, "--json", expect=5), "EDAMAGED", "piece.1, which is missing")
    os.link(piece % 0, piece % 1)
    refused(cluster.kho("backup", "verify", *backup, "--json", expect=5), "EDAMAGED", "does not belong")
    os.rename(path("aside"), piece % 1)
    cluster.kho("backup", "create", *backup, "records", "--full", within=PATIENCE)
    clock.step(48 * HOUR)
    cluster.kho("backup", "prune", *backup, "--retention", "1d")
    assert glob.glob(path("backup", "records.000001.*")) == []


def test_check_of_the_backups_continues(cluster):
    """A pipe in place of a point blocks the check. Damage shows which files are read after that."""
    fill(cluster, "records", 10, 1000)
    moment()
    backup = (path("backup"), "--unencrypted")
    for _ in range(3):
        cluster.kho("backup", "create", *backup, "--full")
    earlier = start(cluster, "earlier", "backup", *backup)  # From now on, only a check reads these points.
    first_event(earlier, "backups_current")
    earlier.stop()
    os.remove(path("backup", "checked"))
    first, second = (path("backup", "records.00000%d.full" % number) for number in (1, 2))
    os.rename(second, path("aside"))
    os.mkfifo(second)
    job = start(cluster, "backup", "backup", *backup)
    wait_for("the check of the policy and the first point", lambda: size(path("backup", "checking")) > 17, PATIENCE)
    job.kill()
    os.rename(path("aside"), second)
    for file in first, second:
        with open(file, "r+b") as point:
            point.seek(-20, os.SEEK_END)
            point.write(b"damaged")
    first_event(job.start(), "backups_checked")
    job.stop()
    assert second + " is damaged" in job.log() and first + " is damaged" not in job.log()
    os.remove(path("backup", "checked"))
    job.start()
    wait_for("a new check that reads everything", lambda: first + " is damaged" in job.log(), PATIENCE)


@pytest.mark.slow
@pytest.mark.parametrize("job_restarts", [True, False])
def test_restart_does_not_lose_the_result_of_a_check(cluster, job_restarts):
    """A pipe in place of a point blocks the check until the node is down, so the job can neither report the damage
    nor begin the rotation that looks for forged erasures."""
    def reported():
        if not job_restarts:
            job.process.send_signal(signal.SIGHUP)  # This ends the pause between two rounds.
        report = cluster.kho("get", "kho.health", "job/check", expect=None).out
        return b"records.000002.full" in report

    fill(cluster, "records", 10, 1000)
    moment()
    backup = (path("backup"), "--unencrypted")
    for _ in range(3):
        cluster.kho("backup", "create", *backup, "--full")
    second = path("backup", "records.000002.full")
    os.rename(second, path("damaged"))
    os.truncate(path("damaged"), size(path("damaged")) - 20)
    os.mkfifo(second)
    job = start(cluster, "backup", "backup", *backup)
    wait_for("the check of the policy and the first point", lambda: size(path("backup", "checking")) > 17, PATIENCE)
    cluster.kho("erase", "records", "k0", "--receipt", "receipts")
    [node] = cluster
    node.stop()
    with open(second, "r+b", buffering=0):
        os.rename(path("damaged"), second)
    first_event(job, "backups_checked")
    if job_restarts:
        job.kill()
    assert not os.path.exists(path("backup", "checked")), "the check is unreported"
    node.start()
    if job_restarts:
        job.start()
    wait_for("the report of the damage", reported, PATIENCE)
    wait_for("the end of the check", lambda: reported() and os.path.exists(path("backup", "checked")), PATIENCE)
    assert cluster.kho("get", "kho.health", "job/check").json().get("rotation_ms"), "the rotation has begun"


@pytest.mark.slow
def test_old_chains_go_although_the_job_starts_before_the_nodes(clock, clusters):
    cluster = clusters.loopback(options=("--busy-poll-us", "0"))
    backup = (path("backup"), "--unencrypted")
    for _ in range(2):
        cluster.kho("backup", "create", *backup, "--full")
    for node in cluster:
        node.stop()
    clock.step(31 * 24 * HOUR)
    job = start(cluster, "backup", "backup", *backup, "--certs", cluster.service)
    first_event(job, "backups_behind")
    for node in cluster:
        node.start()
    first_event(job, "backup_removed")


def test_expiry_continues_a_pass(clock, cluster):
    cluster.kho("collection", "create", "sessions", "--retention", "1d")
    fill(cluster, "sessions", 640, 1000)
    slow = Job("slow", "repair", "--max-rate", "10", "--cluster", cluster.cluster)

    def position_after(seconds):
        """Lets time pass, and returns the stored part once the record is new."""
        clock.step(seconds)
        since_ms = clock.now() * 1000 - 1000
        wait_for("a report", lambda: repair_record(cluster).get("updated_at_ms", 0) > since_ms, PATIENCE)
        return repair_record(cluster).get("expiry", {}).get("cursor", "")[:2]

    slow.start()
    wait_for("the start of the pass", lambda: position_after(MINUTE), PATIENCE)
    slow.stop()
    slow.start()
    wait_for("some parts", lambda: position_after(HOUR) >= "03", PATIENCE)
    slow.kill()
    clock.step(48 * HOUR)
    fast = start(cluster, "fast", "repair", "--max-rate", "unlimited")
    resumed = first_event(fast, "expiry_ended")
    assert 0 < resumed["deleted"] == resumed["records"] < 640
    clock.step(HOUR)
    wait_for("the rest", lambda: records(cluster, "sessions") == {}, PATIENCE)
    wait_for("no unfinished pass", lambda: "expiry" not in repair_record(cluster), PATIENCE)


@pytest.mark.slow
def test_sweep_continues_a_pass(clock, cluster):
    cluster.kho("collection", "create", "scans", "--objects")
    for _ in range(2):
        for name in "abc":
            cluster.kho("put", "scans", name, "-", stdin=bytes(50 << 20), within=PATIENCE)
    clock.step(2 * HOUR)
    # If a step of the clock timed out a call, the sweep would leave that name to its next pass.
    slow = start(cluster, "slow", "repair", "--max-rate", "800", "--deadline", "1h")

    def has_advanced():
        clock.step(5 * MINUTE)
        since_ms = clock.now() * 1000 - 1000
        wait_for("a report", lambda: repair_record(cluster).get("updated_at_ms", 0) > since_ms, PATIENCE)
        return int(repair_record(cluster).get("sweep", {}).get("cursor", "0"), 16)

    wait_for("a position", has_advanced, PATIENCE)
    slow.stop()
    left = cluster.kho("sweep", "--plan", "--json", "--max-rate", "unlimited").json()
    fast = start(cluster, "fast", "repair")
    resumed = first_event(fast, "sweep_ended")
    assert resumed["records"] < left["records"] and resumed["deleted"] == left["deleted"]


@pytest.mark.slow
def test_mirror_continues_a_hold(clusters, cluster):
    spare = one_node(clusters, "b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    fill(cluster, "records", 200, 100000)
    hold = cluster.kho("hold", "add", "case", "records", "--json", within=PATIENCE).json()["copy"]
    cluster.kho("del", "records", *("k%d" % number for number in range(200)))

    def read():
        return cluster.status()["a"]["stats"]["reads"]

    slow = start(cluster, "slow", "mirror", "--to", spare.cluster, *confined(cluster), "--max-rate", "1M")
    # A stop cancels the page that is being written. The first two pages have 12.6 MB.
    wait_for("two pages of the hold", lambda: spare.status()["b"]["stats"]["value_bytes"] > 13 * 10 ** 6, PATIENCE)
    slow.stop()
    before = read()
    cluster.kho("mirror", "sync", "--to", spare.cluster, within=PATIENCE)
    assert read() - before < 190
    check_equal(records(spare, hold), records(cluster, hold), "the hold is complete")


@pytest.mark.unsanitized
def test_check_of_the_archive_continues(clock, cluster):
    """Each process checks a few old volumes, and a later one reaches the oldest. The job's clock is ahead of the
    file system's, so the ctime does not reveal the damage."""
    def check(name):
        job = start(cluster, name, "audit", *options, "--verify-every", "16s")
        wait_for("the check", lambda: job.events("archive_verified") or job.events("verification_failed"), PATIENCE)
        job.stop()
        return bool(job.events("archive_verified"))

    cluster.kho("auditor", "add", "main")
    options = (path("audit"), "--certs", issue("auditor", "main"))
    for _ in range(7):
        clock.step(25 * HOUR)
        cluster.kho("put", "records", "k", "v")
        cluster.kho("audit", "collect", *options)
    assert check("first")
    os.truncate(path("audit", "0000000001.log"), 10)
    assert [check(name) for name in ("second", "third", "fourth")] == [True, False, False]


def test_receipts_advance_although_no_round_ends(cluster):
    """A pipe stands for more old receipts than a process can read."""
    cluster.kho("put", "records", "k", "v")
    cluster.kho("erase", "records", "k", "--receipt", path("receipts"), expect=None)
    receipt, = glob.glob(path("receipts", "*.receipt"))
    os.link(receipt, path("copy"))
    wait_for("the rewrite", lambda: cluster.kho("receipt", "advance", path("copy"), "--now", expect=None).code == 0,
             PATIENCE)
    os.mkfifo(path("receipts", "1970.receipt"))
    first_event(start(cluster, "job", "receipts", path("receipts")), "receipt_completed")
