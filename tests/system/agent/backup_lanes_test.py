"""Backups and restores in lanes lose nothing, continue after interruptions, and find single keys by their index."""

import datetime
import glob
import itertools
import json
import os
import re
import signal
import time
from pathlib import Path

import pytest

import raw_objects
from copies import check_equal, delete, forge_entry, ledger_entry, load, records, refused, size, unfinish
from guide import Client, hexed
from harness import KHO, Program, moment, path, run, wait_for
from restarts_test import HOUR, PATIENCE, clock, cluster, fill, one_node  # noqa: F401 (fixtures)

BACKUP = "backup", "records", "--key-file", "keys"


def files(pattern):
    """Returns the size and the time of each file, without the point's number in its name."""
    return {(name.split(".", 2)[2], size(path("backup", name)), os.stat(path("backup", name)).st_mtime_ns)
            for name in glob.glob("records." + pattern, root_dir=path("backup"))}


def check_restore(cluster, name, *options):
    cluster.kho("restore", *BACKUP, "--as", name, "--yes", *options, within=PATIENCE)
    check_equal(records(cluster, name), records(cluster, "records"), "the copy is equal")


def interrupt(cluster, has_begun, *words):
    program = Program(KHO, *words, "--cluster", cluster.cluster)
    wait_for("some progress", has_begun, PATIENCE)
    program.process.send_signal(signal.SIGTERM)
    assert program.wait(expect=None).code != 0


@pytest.mark.threads
def test_chain_in_lanes_is_complete_although_a_lane_was_lost(clusters):
    cluster = clusters.local(shards=2)
    run(KHO, "key", "add", "keys")
    load(cluster, "records", range(9000), "first")
    moment()
    create = "backup", "create", *BACKUP, "--certs", cluster.service, "--json", "--lanes"
    point, = cluster.kho(*create, "3").json()["points"]
    assert len(files("*.piece.*")) == 4 and 9000 <= point["records"] <= 18000
    unfinish(path("backup"), "records", lost=[2])
    kept = files("*.piece.*")
    Path(path("backup", "records.000000.piece.200")).touch()  # No piece may stay beyond a gap.
    delete(cluster, "records", range(100))
    cluster.kho(*create, "2")
    assert kept < files("000001.piece.*") and not files("000000.*")

    load(cluster, "records", range(4000, 10000), "second")
    delete(cluster, "records", range(100, 200))
    cluster.kho(*create, "2")
    assert len(files("000002.piece.*")) == 3
    check_restore(cluster, "copy", "--lanes", "3")

    with open(path("backup", "records.000001.piece.3"), "r+b") as piece:
        piece.seek(-20, os.SEEK_END)
        piece.write(b"damaged")
    refused(run(KHO, "backup", "verify", *BACKUP, "--lanes", "4", "--json", expect=5), "ECHECKSUM", "piece.3")


@pytest.mark.slow
@pytest.mark.threads
def test_objects_in_lanes_stay_whole(clusters):
    cluster = one_node(clusters, "a")
    run(KHO, "key", "add", "keys")
    cluster.kho("collection", "create", "scans", "--objects", "--separator", "/")
    backup, bodies = ("backup", "scans", "--key-file", "keys"), {}
    for point, numbers in (1, range(3)), (2, range(2, 6)):
        for name in map("{}/scan".format, numbers):
            bodies[name] = os.urandom(3 << 20)
            cluster.kho("put", "scans", name, "-", stdin=bodies[name])
        cluster.kho("backup", "create", *backup, "--lanes", "2", within=PATIENCE)
        assert size(path("backup", "scans.%06d.piece.2" % point))
    cluster.kho("restore", *backup, "--as", "copy", "--yes", "--lanes", "3", within=PATIENCE)
    cluster.kho("del", "scans", *bodies)
    cluster.kho("restore", *backup, *bodies, "--yes", within=PATIENCE)
    for collection, name in itertools.product(("copy", "scans"), bodies):
        assert cluster.kho("get", collection, name).out == bodies[name]


@pytest.mark.slow
@pytest.mark.threads
def test_the_other_jobs_in_lanes(clusters):
    """ThreadSanitizer sees the lanes of an export, an expiry, a verification, a mirror and a restore's plan."""
    main, spare = one_node(clusters, "a"), one_node(clusters, "b")
    main.kho("collection", "create", "permits", "--retention", "20d", "--yes")
    load(main, "permits", range(5000), "first")
    lanes = "--lanes", "3"
    assert len(main.kho("export", "permits", "--format", "json", *lanes).json()) == 5000
    assert main.kho("expire", "--max-rate", "unlimited", "--json", *lanes).json()["deleted"] == 0
    # The lanes then compare all keys with the ledger.
    main.kho("erase", "permits", "absent", "--accept-absent", "--receipt", "receipts")
    ledger = re.search(r"kho\.erased\.\w+", main.kho("cluster", "map", "--json").text)[0]
    client = Client(main.cluster, os.environ["KHO_CERTS"])
    for number in range(6):  # These entries are too old to suppress anything, and make the lanes search for their keys.
        entry = ledger_entry("k/%d" % number, int(time.time() - 2 * HOUR) * 1000 << 20)
        assert client.call(f"put {hexed(ledger)} {entry.hex()} -")[-1] == "ok"
    client.close()
    main.kho("verify", "permits", "--deep", *lanes)
    main.kho("mirror", "sync", "permits", "--to", spare.cluster, "--to-certs", os.environ["KHO_CERTS"], *lanes,
             "--max-rate", "600K", within=PATIENCE)  # The rate makes the pages small, so that the copy is divided.
    check_equal(records(spare, "permits"), records(main, "permits"), "the mirror is equal")
    main.kho("backup", "create", "backup", "permits", "--unencrypted", *lanes)
    main.kho("collection", "drop", "permits", "--yes")
    plan = main.kho("restore", "backup", "permits", "--plan", "--json", *lanes).json()
    assert plan["collections"][0]["records_at_stake"] == 0


@pytest.mark.slow
@pytest.mark.unsanitized
def test_lanes_find_each_suppressed_record_once(clusters):
    """The lanes compare a ledger with a collection, with its trash, with a backup and with a mirror's first copy."""
    def at_stake(site):
        return site.kho(*restore, "--erase-again", "--plan", "--json").json()["collections"][0]["records_at_stake"]

    main, spare = clusters.local(service=False), clusters.local(None, "spare", service=False)
    run(KHO, "key", "add", "keys")
    fill(main, "records", 9000, 2)
    main.kho("erase", "records", "k1", "--receipt", "receipts")
    forged, lanes = {"k%d" % number for number in range(0, 9000, 100)}, ("--lanes", "3")
    kept, restore = set(records(main, "records")) - forged, ("restore", *BACKUP, "--point", "1", "--take-over", *lanes)
    with raw_objects.connect(main) as client:
        for key in forged:
            forge_entry(client, "records", key, version := client.stat("records", key).version)
        # The mirror divides its search for the deletions only if an entry is old.
        forge_entry(client, "records", "k2", type(version)(version.counter - (2 * HOUR * 1000 << 20), 0))
    moment()
    main.kho("backup", "create", *BACKUP, *lanes)
    assert at_stake(main) == len(forged)
    assert "keeps %d records" % len(forged) in main.kho(
        "mirror", "sync", "records", "--to", spare.seeds(), "--to-certs", spare.admin, *lanes, within=PATIENCE, expect=8).text
    main.kho(*restore, "--erase-again", "--yes", within=PATIENCE)
    assert set(records(main, "records")) == set(records(spare, "records")) == kept
    assert at_stake(main) == 0, "the trash has lost them too"
    main.kho("collection", "drop", "records", "--yes")
    assert at_stake(main) == len(forged), "only the backup still has them"


def test_an_abandoned_full_point_is_removed_after_a_day(clock, cluster):
    run(KHO, "key", "add", "keys")
    load(cluster, "records", range(500), "first")
    cluster.kho("backup", "create", *BACKUP, "--lanes", "2")
    for name in glob.glob(path("backup", "records.000001.piece.*")):
        os.link(name, name.replace(".000001.piece", ".000000.piece"))
    for stays in True, False:
        clock.step(13 * HOUR)
        cluster.kho("backup", "create", *BACKUP)
        assert bool(files("000000.*")) == stays
    check_restore(cluster, "copy")


@pytest.mark.parametrize("limit, all_fit", [("-Sn", True), ("-n", False)])
def test_lanes_fit_the_limit_on_open_files(clusters, limit, all_fit):
    cluster = one_node(clusters, "a")
    run(KHO, "key", "add", "keys")
    load(cluster, "records", range(500), "first")
    for words in ("backup", "create", *BACKUP), ("restore", *BACKUP, "--as", "copy", "--yes"):
        run("sh", "-c", 'ulimit %s 48 && exec "$@"' % limit, "sh", KHO, *words, "--lanes", "16", "--cluster", cluster.cluster)
    assert (len(files("*.piece.*")) > 16) == all_fit
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the copy is equal")


@pytest.mark.slow
def test_lanes_survive_a_full_disk_writes_new_maps_and_a_lost_node(clusters):
    cluster = clusters.local(shards=2)
    run(KHO, "key", "add", "keys")
    fill(cluster, "records", 6000, 1000)
    create = KHO, "backup", "create", *BACKUP, "--cluster", cluster.seeds(), "--certs", cluster.service, "--lanes", "3"
    assert "cannot write" in run("sh", "-c", 'ulimit -f 500 && exec "$@"', "sh", *create, expect=None).text
    assert files("000000.piece.*") and not files("*.full")
    program = Program(*create, "--max-rate", "600K")
    for step in range(8):
        cluster.kho("del", "records", *("k%d" % number for number in range(step, 6000, 100)))
        load(cluster, "records", range(step * 50, step * 50 + 100), step)
        cluster.kho("collection", "create", "other%d" % step)
        if step == 2:
            cluster.kill("c")
    program.wait(within=PATIENCE)
    run(*create)
    check_restore(cluster, "copy", "--lanes", "2")


@pytest.mark.slow
def test_commands_continue_with_other_lanes(clock, cluster):
    run(KHO, "key", "add", "keys")
    fill(cluster, "records", 300, 100000)
    clock.step(10)
    interrupt(cluster, lambda: size(path("backup", "records.000000.piece.2.part")) > 10 ** 6,
              "backup", "create", *BACKUP, "--lanes", "2", "--max-rate", "1M")
    kept = files("*.piece.*")
    point, = cluster.kho("backup", "create", *BACKUP, "--lanes", "1", "--json").json()["points"]
    assert len(kept) > 1 and kept < files("000001.piece.*") and point["records"] == 300

    interrupt(cluster, lambda: cluster.kho("get", "kho.health", "restore/copy", expect=None).code == 0,
              "restore", *BACKUP, "--as", "copy", "--yes", "--lanes", "2", "--max-rate", "2M")
    result = cluster.kho("restore", *BACKUP, "--as", "copy", "--yes", "--lanes", "3", "--json").json()
    assert 0 < result["collections"][0]["records"] < 300
    check_equal(records(cluster, "copy"), records(cluster, "records"), "the copy is equal")


@pytest.mark.slow
@pytest.mark.parametrize("days", [2, 8])
def test_unfinished_point_delays_the_purge_for_a_week(clock, cluster, days):
    def is_purged():
        cluster.kho("repair")
        return cluster.status()["a"]["stats"]["tombstones"] == 0

    run(KHO, "key", "add", "keys")
    fill(cluster, "records", 120, 100000)
    interrupt(cluster, lambda: cluster.kho("get", "kho.health", "backup/unfinished:", expect=None).code == 0,
              "backup", "create", *BACKUP, "--max-rate", "200K")
    kept = files("*.piece.*")
    cluster.kho("erase", "records", "k7", "--receipt", "receipts", "--now")
    wait_for("the rewrite", lambda: cluster.kho("receipt", "advance", "receipts", expect=None).code == 0, PATIENCE)
    node, = cluster
    node.stop()
    clock.step(days * 24 * HOUR)
    node.start()
    if days > 7:
        wait_for("the purge", is_purged, PATIENCE)
    else:
        for _ in range(5):
            assert not is_purged()
            time.sleep(1)
    text = cluster.kho("backup", "create", *BACKUP).text
    assert ("must start again" in text) == (days > 7) and (kept <= files("000001.piece.*")) == (days < 7)
    wait_for("the purge", is_purged, PATIENCE)
    check_restore(cluster, "copy")


def read_bytes():
    """Returns the bytes that this process and its ended children have read."""
    return int(Path("/proc/self/io").read_text().split()[1])


@pytest.mark.slow
@pytest.mark.parametrize("encrypted", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_index_saves_reads_and_cannot_hide_a_record(clock, cluster, encrypted):
    def bytes_to_recover(deleted, *words, warns=False):
        cluster.kho("del", "people", *deleted)
        clock.step(2)
        before = read_bytes()
        until = ("--until", now()) if words[0] == "undo" else ()
        clock.step(2)
        text = cluster.kho(words[0], "backup", "people", *words[1:], *until, *key, "--yes").text
        read = read_bytes() - before
        assert ("index" in text) == warns
        check_equal(records(cluster, "people", versions=False), expected, "the records are back")
        return read

    def now():
        return datetime.datetime.fromtimestamp(clock.now()).astimezone().isoformat(" ", "seconds")

    run(KHO, "key", "add", "keys")
    key = ("--key-file", "keys") if encrypted else ()
    cluster.kho("collection", "create", "people", "--separator", "/")
    lines = (json.dumps({"id": f"{n % 500}/{n // 500}", "text": os.urandom(5000).hex()}) for n in range(2000))
    cluster.kho("import", "people", "-", "--format", "jsonl", "--no-compare", stdin="\n".join(lines).encode())
    expected, citizen = records(cluster, "people", versions=False), ["7/%d" % n for n in range(4)]
    clock.step(60)
    for directory in "backup", "other":
        cluster.kho("backup", "create", directory, "people", *(key or ["--unencrypted"]))
    clock.step(60)
    whole, index = size(path("backup", "people.000001.full")), Path(path("backup", "people.000001.index.0"))
    assert bytes_to_recover(["9/1"], "undo", "--since", now()) < whole / 4
    assert bytes_to_recover(["8/1"], "restore", "8/1") < whole / 4
    assert bytes_to_recover(citizen, "restore", "7", "--group") < whole / 4

    intact = index.read_bytes()
    filters = len(intact) // 1364 * 1344
    for forged in (bytes(filters) + intact[filters:], intact[1344:filters] + intact[:1344] + intact[filters:],
                   intact[1344:-20], Path(path("other", index.name)).read_bytes()):
        index.write_bytes(forged)
        assert bytes_to_recover(citizen, "restore", "7", "--group", warns=True) > whole
    clock.step(60)
    assert bytes_to_recover(["6/1"], "undo", "--since", now(), warns=True) > whole
    assert index.name in run(KHO, "backup", "verify", "backup", *key).text
    index.unlink()
    assert bytes_to_recover(citizen, "restore", "7", "--group") > whole
