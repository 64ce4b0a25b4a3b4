"""Routine work reads neither the earlier erasures nor unrelated records, and still finds forged entries (R14.16)."""

import contextlib
import hashlib
import json
import os
import shutil
import sqlite3
import struct
import time
from pathlib import Path

import pytest

import raw_maps
import raw_objects
from copies import forge_entry, jobs, mark_checked, promote, records
from harness import AGENT, KHO, PROBE, STATUS, Program, await_replicas, moment, path, run, wait_for
from passing_time import Job

pytestmark = pytest.mark.unsanitized

KEY = "--key-file", "backup.keys"
WRITE, COPY = 2, 2  # a frame's type and flag
ERASED = 1000  # records; twice as many remain


def load(cluster, keys, *options):
    lines = "".join('{"id": "%s"}\n' % key for key in keys).encode()
    return cluster.kho("import", "people", "-", "--format", "jsonl", "--json", "--skip-erased", *options, stdin=lines).json()


def erase(cluster, *groups):
    """Also brings the deletions to every replica, and waits until a feed's fence has passed the entries."""
    cluster.kho("erase", "people", "--group", *map(str, groups), "--receipt", "receipts")
    await_replicas(cluster)
    time.sleep(0.5)


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(None, service=False)
    run(KHO, "key", "add", KEY[1])
    cluster.kho("collection", "create", "people", "--separator", "/")
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    load(cluster, [f"{group}/{n}" for group in ("old", "kept", "other") for n in range(ERASED)] +
         [f"{group}/{n}" for group in range(5) for n in "ab"])
    cluster.kho("backup", "create", "early", *KEY)  # It has no entries, which every restore would have to read.
    erase(cluster, "old")
    return cluster


@contextlib.contextmanager
def few_reads(*clusters):
    def reads():
        return sum(node["stats"]["reads"] for cluster in clusters
                   for node in cluster.kho(*STATUS, "--json", expect=None).json()["nodes"])

    before = reads()
    yield
    assert reads() - before < ERASED


def delete_decoy(cluster, group):
    """Returns the version of a deletion, with which a forged entry of the group seems to have been applied."""
    with raw_objects.connect(cluster, cluster.admin) as client:
        return client.delete("people", group + "/decoy").version


def forge(cluster, key, group=False, decoy=None):
    with raw_objects.connect(cluster, cluster.admin) as client:
        if not group:
            return forge_entry(client, "people", key, client.stat("people", key).version)
        version = decoy or delete_decoy(cluster, key)
        ledger, = next(info.ledgers for info in client.collections() if info.name == "people")
        subject = hashlib.sha256(b"kho erased/\0" + key.encode()).digest()
        client.put(ledger, subject + b"/\0" + struct.pack("<QI", version.counter, 0), b"")


def test_commands_examine_only_new_erasures_and_find_the_forged_ones(cluster):
    def findings(code):
        return cluster.kho("verify", "--json", expect=code).json()["suppressed"].get("people", 0)

    def at_stake():
        plan = cluster.kho("restore", "early", "people", "--take-over", "--erase-again", "--plan", "--json", *KEY).json()
        return plan["collections"][0]["records_at_stake"]

    assert (findings(0), at_stake()) == (0, 0) and load(cluster, ["old/1"])["erased"] == 1
    erase(cluster, 0)
    with few_reads(cluster):
        assert findings(0) == 0
        assert load(cluster, ["old/new", "0/a", "new/a"])["erased"] == 2
        assert "was erased" in cluster.kho("restore", "early", "people", "0/a", *KEY, expect=1).text
    forge(cluster, "1", group=True)
    with few_reads(cluster):
        assert findings(5) == 2
    forge(cluster, "2/a")
    assert (findings(5), at_stake()) == (3, 3)


def test_saved_entries_apply_after_an_admin_has_removed_them(clusters):
    cluster = clusters.local("people", service=False)
    run(KHO, "key", "add", KEY[1])
    load(cluster, ["erased", "forged"])
    cluster.kho("backup", "create", "backup", *KEY)
    since = moment()
    cluster.kho("erase", "people", "erased", "--receipt", "receipts")
    until = moment()
    forge(cluster, "forged")
    cluster.kho("backup", "create", "backup", *KEY)
    cluster.kho("cluster", "map", "--out", path("map"), "--yes")
    ledger, = (one for one in cluster.kho("cluster", "map", "--json").json()["collections"] if "kho.erased." in one["name"])
    current = Path(path("map")).read_bytes()
    with raw_objects.connect(cluster, cluster.admin) as client:
        for entry in sum(client.list(ledger["name"]), []):
            version = struct.pack("<QI", entry.version.counter + 1, 1)
            tombstone = struct.pack("<8xIHBx12s28x", ledger["id"], len(entry.key), 1, version)
            tombstone += entry.key + version + bytes(12)
            for node in cluster.local_status().values():
                assert raw_maps.request(node["port"], cluster.admin, current, WRITE, tombstone, COPY, current[24:40]) == 0
    assert records(cluster, ledger["name"]) == {}
    shutil.rmtree(os.environ["CACHE_DIRECTORY"], ignore_errors=True)

    plan = cluster.kho("restore", "backup", "people", "--take-over", "--erase-again", "--plan", "--json", *KEY).json()
    undo = cluster.kho("undo", "backup", "people", "--since", since, "--until", until, "--yes", *KEY, expect=None)
    restore = cluster.kho("restore", "backup", "people", "erased", "--point", "1", "--yes", "--erase-again", *KEY,
                          expect=None)
    assert "erased" not in records(cluster, "people")
    assert undo.code == 0 and "was erased" in restore.text
    assert plan["collections"][0]["records_at_stake"] == 1


def test_no_damage_to_the_index_lets_an_erased_record_return(cluster):
    def index():
        assert load(cluster, ["old/new"])["erased"] == 1
        return next(Path(os.environ["CACHE_DIRECTORY"], "kho").glob("ledger-*"), None)

    of_group = "WHERE id > 0 AND substr(body, 49, 2) = x'2f00'"
    for damage in (f"DELETE FROM entries {of_group}", f"UPDATE entries SET body = zeroblob(64) {of_group}",
                   "DELETE FROM entries WHERE id = -1"):
        with contextlib.closing(sqlite3.connect(index(), isolation_level=None)) as db:
            assert db.execute(damage).rowcount == 1
        index()
    index().write_bytes(b"junk" * 4096)
    assert index() is None
    os.chmod(Path(os.environ["CACHE_DIRECTORY"], "kho"), 0o777)
    os.environ.update(HOME="", XDG_CACHE_HOME="")
    assert index() is None, "a directory that others can write is not used"
    os.chmod(Path(os.environ["CACHE_DIRECTORY"], "kho"), 0o700)
    os.chmod(os.environ["CACHE_DIRECTORY"], 0o777)
    assert index() is None, "nor is one that others can replace"
    assert "into memory" in cluster.kho("import", "people", "-", "--format", "jsonl", stdin=b'{"id": "a"}').text


def test_an_entry_that_is_forged_before_its_record_is_found(cluster):
    with raw_objects.connect(cluster, cluster.admin) as client:
        version = client.delete("people", "next/a").version
        forge_entry(client, "people", "next/a", type(version)(version.counter + (40000 << 20), 0))
        time.sleep(0.5)
        cluster.kho("verify", expect=None)
        client.put("people", "next/a", "new")
    assert cluster.kho("verify", "--json", expect=5).json()["suppressed"] == {"people": 1}


@pytest.mark.slow
def test_the_rotation_and_a_deep_verification_find_what_a_forged_mark_hides(cluster):
    def forge_mark(rotated_days_ago=0):
        with raw_objects.connect(cluster, cluster.admin) as client:
            client.put("kho.health", key, json.dumps({**mark, "started_at_ms": int(time.time() * 1000) + 20000}))
            client.put("kho.health", key.replace("check", "check/rotation"),
                       json.dumps({**mark, "started_at_ms": int(time.time() - rotated_days_ago * 86400) * 1000}))

    def hide():
        forge_mark()
        shutil.rmtree(os.environ["CACHE_DIRECTORY"])
        assert "erasures of people were not checked" in cluster.kho("verify").text
        assert cluster.kho("verify", "--json").json()["ledgers_partly_checked"] == ["people"]

    assert "not checked" not in cluster.kho("verify").text
    key, = (key for key in records(cluster, "kho.health") if key.startswith("job/check/"))
    mark = cluster.kho("get", "kho.health", key).json()
    forge(cluster, "1/a")
    forge_mark()
    cluster.kho("verify", expect=5)  # This machine remembers how far it has checked.
    hide()
    forge_mark(rotated_days_ago=16)
    cluster.kho("verify", expect=5)  # Without a rotation, it returns to what it has skipped.
    hide()
    forge_mark(rotated_days_ago=16)
    own, = Path(os.environ["CACHE_DIRECTORY"], "kho").glob("checked-*")
    own.write_bytes(own.read_bytes()[:-1] + b"\1")
    cluster.kho("verify", expect=5)  # A damaged mark of its own proves nothing.
    hide()
    assert "--erase-again" in cluster.kho("restore", "early", "people", "--take-over", "--plan", *KEY, expect=2).text
    assert "not checked" not in cluster.kho("verify", "--deep", expect=5).text
    cluster.kho("verify", expect=5)
    hide()
    load(cluster, (f"{n}/more" for n in range(10, 8000)))  # The rotation needs several steps.
    Program(AGENT, "backup", path("backup"), *KEY, "--interval", "100ms", "--cluster", cluster.seeds(),
            "--certs", cluster.admin)
    wait_for("the finding", lambda: "live records" in cluster.kho(*STATUS, "--json", expect=None).text, within=90)
    assert {"key": "job/check", "seconds": 7 * 86400} in jobs(cluster)["rotations"]
    cluster.kho("verify", expect=5)


def test_the_rotation_continues_after_a_restart_and_spares_other_machines_the_listing(cluster):
    def rotates_from(contents):
        position.write_bytes(contents)
        job = Program(AGENT, "backup", path("backup"), *KEY, "--interval", "1s", "--cluster", cluster.seeds(),
                      "--certs", cluster.admin)
        wait_for("the end of the rotation", lambda: not position.exists(), within=90)
        job.process.terminate()
        job.process.wait()
        return any(key.startswith("job/check/rotation/") for key in records(cluster, "kho.health"))

    position = Path(path("backup", "checking-erasures"))
    cluster.kho("backup", "create", "backup", *KEY)
    mark_checked(path("backup"))  # No new rotation is due.
    past_people = struct.pack("<QQ16x", int(time.time() * 1000), 1000)
    assert not rotates_from(struct.pack("<Q", raw_maps.xxh64(past_people, len(past_people), 0)) + past_people)
    assert rotates_from(past_people + bytes(8)), "a damaged position restarts the rotation"
    os.environ["CACHE_DIRECTORY"] = path("other-machine")
    assert cluster.kho("verify", "people", "--json", expect=None).json()["ledgers_partly_checked"] == ["people"]


@pytest.fixture
def limited(clusters):
    """A cluster whose kho.health has a quota, and keeps the jobs' reports in one partition."""
    cluster = clusters.local("people", service=False)
    with raw_objects.connect(cluster) as client:
        client.create_collection("kho.health", separator="/", quota_bytes=100000)
    run(KHO, "key", "add", KEY[1])
    return cluster


@contextlib.contextmanager
def failing_reports(cluster):
    with raw_objects.connect(cluster) as client:
        client.put("kho.health", "job/filler", bytes(100000))
        await_replicas(cluster)
        yield
        assert "job/check" not in records(cluster, "kho.health")
        client.delete("kho.health", "job/filler")


def start_backup_job(cluster):
    return Job("job", "backup", path("backup"), KEY[0], path(KEY[1]), "--interval", "200ms", "--cluster", cluster.seeds(),
               "--certs", cluster.admin).start()


def test_a_restart_does_not_lose_a_forgery_that_the_rotation_could_not_report(limited):
    """With a forged mark and no cache, only the rotation can find the forgery."""
    cluster = limited
    load(cluster, ["0/a", "1/a"])
    cluster.kho("erase", "people", "0/a", "--receipt", "receipts")
    await_replicas(cluster)
    cluster.kho("backup", "create", "backup", *KEY)
    cluster.kho("verify")
    key, = (key for key in records(cluster, "kho.health") if key.startswith("job/check/"))
    mark = cluster.kho("get", "kho.health", key).json()
    forge(cluster, "1/a")
    with raw_objects.connect(cluster, cluster.admin) as client:
        client.put("kho.health", key, json.dumps({**mark, "started_at_ms": int(time.time() * 1000) + 20000}))
    shutil.rmtree(os.environ["CACHE_DIRECTORY"])
    mark_checked(path("backup"))  # No new rotation is due.
    position = Path(path("backup", "checking-erasures"))
    position.touch()  # A damaged position restarts the rotation.
    moment()
    with failing_reports(cluster):
        job = start_backup_job(cluster)
        wait_for("the finding", lambda: "live records" in job.log(), within=90)
        for _ in range(3):  # The search takes a step in each interval too.
            points = len(job.events("backed_up"))
            cluster.kho("put", "people", "new/a", "value")
            wait_for("a further point", lambda: len(job.events("backed_up")) > points, within=90)
        job.kill()
    shutil.rmtree(os.environ["CACHE_DIRECTORY"])
    job.start()
    wait_for("the report", lambda: "live records" in cluster.kho(*STATUS, "--json", expect=None).text, within=90)
    wait_for("the end of the rotation", lambda: not position.exists(), within=90)


def test_a_forgery_stands_until_its_own_collection_has_passed(cluster):
    """The thief forges the mark, and the rotation is already past the collection, so neither looks at the entry."""
    def check_again():
        Path(path("backup", "checked")).unlink(missing_ok=True)
        job = start_backup_job(cluster)
        wait_for("the check", lambda: os.path.exists(path("backup", "checked")), within=150)
        job.stop()
        return cluster.kho("get", "kho.health", "job/check").json()["code"]

    forge(cluster, "1/a")
    moment()
    assert check_again() == "ERECEIPT"

    key, = (key for key in records(cluster, "kho.health") if key.startswith("job/check/") and "rotation" not in key)
    mark = cluster.kho("get", "kho.health", key).json()
    with raw_objects.connect(cluster, cluster.admin) as client:
        client.put("kho.health", key, json.dumps({**mark, "started_at_ms": int(time.time() * 1000) + 20000}))
    shutil.rmtree(os.environ["CACHE_DIRECTORY"])
    past_people = struct.pack("<QQ16x", int(time.time() * 1000), 1000)
    Path(path("backup", "checking-erasures")).write_bytes(
        struct.pack("<Q", raw_maps.xxh64(past_people, len(past_people), 0)) + past_people)
    assert check_again() == "ERECEIPT"

    cluster.kho("put", "people", "1/a", "newer than the entry")
    await_replicas(cluster)
    assert check_again() == ""


def test_the_report_of_a_check_follows_no_symbolic_link(limited):
    with failing_reports(limited):
        job = start_backup_job(limited)
        wait_for("the check", lambda: job.events("backups_checked"), within=90)
        Path(path("other")).write_text("kept")
        os.symlink(path("other"), path("link"))
        os.rename(path("link"), path("backup", "checked"))
    wait_for("the report", lambda: limited.kho("get", "kho.health", "job/check", expect=None).code == 0, within=90)
    job.stop()
    assert Path(path("other")).read_text() == "kept"


@pytest.mark.slow
def test_a_mirror_and_a_failover_apply_only_new_erasures(cluster, clusters):
    def state():
        key, = (key for key in records(spare, "kho.mirror") if key.startswith("state/"))
        return spare.kho("get", "kho.mirror", key).json()

    spare = clusters.local(None, "spare", service=False)
    to = "--to", spare.seeds(), "--to-certs", spare.admin
    cluster.kho("mirror", "sync", *to)
    erase(cluster, 0)
    cluster.kho("mirror", "sync", *to)  # This builds the index.
    erase(cluster, 1)
    with few_reads(cluster, spare):
        cluster.kho("mirror", "sync", *to)

    spare.stop("c")  # The entries stay new while a node has not accepted the recompaction.
    erase(cluster, 2, "empty", "--accept-absent")
    decoy = delete_decoy(cluster, "3")  # A mirror's copy takes no deletion of its own.
    cluster.kho("mirror", "sync", *to)
    spare.start("c")
    await_replicas(spare)
    assert state()["erasing"]
    forge(spare, "3", group=True, decoy=decoy)  # as if the deletions had not all arrived
    with few_reads(spare):
        promote(spare, cluster, "--no-rules", "--yes")
    assert {key for key in records(spare, "people") if key[0].isdigit()} == {"4/a", "4/b"}
