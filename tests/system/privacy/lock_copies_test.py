"""Restores, mirrors, drops and losses keep a lock, and a lock brings no erased value back."""

import datetime
import fcntl
import random
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import raw_objects
from clusters import issue
from copies import collections, forge_entry, records, refused
from decoder import Decoder
from harness import NODE, await_replicas, path, run, say, wait_for
from passing_time import Clock

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

MIB = 1 << 20


def is_locked(cluster, *args, mentions=()):
    refused(cluster.kho(*args, "--json", expect=6), "ELOCKED", *mentions)


def on_disk(cluster):
    return set().union(*(Decoder(cluster.data(name), cluster.key_file(name)).search(re.compile(rb"marker-\d"))
                         for name in cluster.names))


def stored_keys(cluster, name):
    return [record.key for page in raw_objects.connect(cluster).list(name) for record in page]


def back_up(cluster):
    cluster.kho("backup", "create", "backups", "--unencrypted", expect=None)


def test_a_restore_keeps_the_lock_and_the_earlier_erasures(clusters):
    cluster, new = clusters.local(None, "main"), clusters.local(None, "new")
    cluster.kho("collection", "create", "events")
    cluster.kho("put", "events", "erased", "marker-1")
    cluster.kho("put", "events", "kept", "marker-2")
    back_up(cluster)
    time.sleep(1)
    before_erasure = datetime.datetime.now(datetime.UTC).isoformat()
    time.sleep(1)
    cluster.kho("erase", "events", "erased", "--receipt", "receipts")
    cluster.kho("collection", "set", "events", "--locked-for", "10y", "--yes")
    back_up(cluster)

    say("a release without locks refuses the second point's format")
    assert [Path(path("backups"), name).read_bytes()[4] for name in ("events.000001.full", "events.000002.incremental")] == [5, 6]

    cluster.kho("restore", "backups", "events", "--as", "earlier", "--at", before_erasure)
    assert list(records(cluster, "earlier")) == ["kept"]

    say("in a new cluster, somebody has already created the name without a lock")
    new.kho("collection", "create", "events", "--retention", "1y")
    take_over = "restore", "backups", "events", "--take-over", "--same-people", "--no-rules", "--yes"
    is_locked(new, *take_over, mentions=["retention of 'events'"])
    new.kho("collection", "set", "events", "--retention", "off")
    new.kho(*take_over)
    is_locked(new, "del", "events", "kept")
    is_locked(new, "collection", "drop", "events", "--yes")
    await_replicas(new)
    assert on_disk(new) == {b"marker-2"}

    say("a copy gets no lock of its own, until it has replaced its original")
    lock = "--locked-for", "11y", "--yes"
    is_locked(cluster, "collection", "set", "earlier", *lock, mentions=["original's name"])
    cluster.kho("collection", "create", "notes")
    is_locked(cluster, "collection", "create", "notes-v2", "--copy-of", "notes", *lock, mentions=["original's name"])
    cluster.kho("collection", "create", "notes-v2", "--copy-of", "notes")
    cluster.kho("put", "notes-v2", "only-here", "value")
    is_locked(cluster, "collection", "set", "notes-v2", *lock, mentions=["original's name"])
    cluster.kho("collection", "rename", "notes-v2", "notes", "--take-over", "--yes")
    cluster.kho("collection", "set", "notes", *lock)
    is_locked(cluster, "collection", "drop", "notes", "--permanent", "--yes")


def lose_two_nodes(cluster, start=None, expect=0):
    for name in "bc":
        cluster.stop(name)
    if start:
        cluster.kho("local", "start", start, expect=None)
    for name in "bc":
        shutil.rmtree(cluster.data(name))
        run(NODE, "init", cluster.data(name), "--segment-size", "32M")
        cluster.kho("local", "start", name, expect=None)
        cluster.kho("node", "readmit", name)
    return cluster.kho("cluster", "accept-loss", "--yes", within=200, expect=expect)


def test_a_loss_brings_no_value_back_that_was_erased_before_the_lock(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "events")
    for number, key in enumerate(("erased", "twice", "kept")):
        cluster.kho("put", "events", key, f"marker-{number}")
    foreign = raw_objects.connect(cluster).put("events", "foreign", b"").version
    cluster.grant("officer", "events", "erase")
    await_replicas(cluster)
    cluster.stop("a")
    cluster.kho("erase", "events", "erased", "twice", "--receipt", "receipts", expect=None)

    say("the node without the tombstones is the only one to survive, and it has the ledger")
    cluster.kho("local", "start", "a", expect=None)
    client = raw_objects.connect(cluster)
    cluster.kho("collection", "set", "events", "--locked-for", "10y", "--yes")
    for key in "twice", "kept":
        forge_entry(client, "events", key, client.put("events", "now-" + key, b"").version)
    ledger = next(info.ledgers[0] for info in client.collections() if info.name == "events")
    wait_for("the repair of the ledger", lambda: cluster.kho("repair", ledger, expect=None).code == 0)
    assert "covers locked records" in " ".join(lose_two_nodes(cluster).text.split())
    assert sorted(records(cluster, "events")) == ["foreign", "kept", "now-kept", "now-twice"]
    wait_for("the recompaction", lambda: on_disk(cluster) == {b"marker-2"})

    say("another cluster's erasure from before the lock, which arrives only now, erases nothing")
    forge_entry(client, "events", "foreign", foreign)
    assert "only after the lock" in " ".join(cluster.kho("cluster", "accept-loss", "--yes", expect=8).text.split())
    assert "foreign" in records(cluster, "events")


@pytest.mark.slow
@pytest.mark.parametrize("first_s", [None, 1])
def test_a_mirror_passes_a_longer_lock_on_after_the_deletions(clusters, first_s):
    main, spare = clusters.loopback("abc"), clusters.loopback("def")
    names, to = ("current", "behind"), ("--to", spare.seeds(), "--to-certs", issue("admin", "mirror"))
    for name in names:
        main.kho("collection", "create", name, *(("--locked-for", f"{first_s}s", "--yes") if first_s else ()))
        for key in "erased", "kept":
            main.kho("put", name, key, "value")
    main.kho("mirror", "sync", *names, *to)
    time.sleep(first_s or 0)
    for name in names:
        main.kho("erase", name, "erased", "--receipt", "receipts")
        main.kho("collection", "set", name, "--locked-for", "10y", "--yes")

    say("without a grant, a mirror gets the map but no deletion")
    main.kho("mirror", "sync", "current", *to)
    assert main.kho("mirror", "sync", "behind", *to, "--certs", issue("service", "mirror"), expect=None).code != 0
    assert [collections(spare)[name]["locked_for_s"] for name in names] == [315576000, first_s]
    main.kho("cluster", "fence", "--yes", expect=None)
    promoted = spare.kho("mirror", "promote", "--accept-grants", "--accept-lost-source", "--yes", expect=8)
    assert "behind does not get the source's new lock" in " ".join(promoted.text.split())

    spare.kho("erase", "behind", "erased", "--receipt", "spare-receipts")
    spare.kho("collection", "set", "behind", "--locked-for", "10y", "--yes")
    for name in names:
        assert list(records(spare, name)) == ["kept"]
        is_locked(spare, "del", name, "kept")


@pytest.mark.slow
def test_a_slow_upload_is_aborted(clusters):
    cluster = clusters.local(None)
    kho, client = raw_objects.binding(), raw_objects.connect(cluster)
    client.create_collection("scans", objects=True, locked_for=1)
    with pytest.raises(kho.Error, match="longer than the collection's lock") as raised, client.create_object("scans", "slow") as file:
        file.write(random.randbytes(3 * MIB))
        time.sleep(1.5)
    assert raised.value.name == "ENOUPLOAD"
    assert b"slow" not in stored_keys(cluster, "scans")

    say("the nodes' clocks decide, whatever the writer's says")
    client.create_collection("files", objects=True, locked_for=60)
    Clock().step(120)
    cluster.kho("put", "files", "fast", "-", stdin=random.randbytes(MIB))


@pytest.mark.slow
def test_a_point_that_ends_after_the_lock_has_its_format(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "events")
    cluster.kho("put", "events", "before", "value")
    back_up(cluster)

    say("a backup that has its map waits for the directory")
    with open(Path(path("backups"), "lock")) as directory:
        fcntl.flock(directory, fcntl.LOCK_EX)
        backup = cluster.kho_background("backup", "create", "backups", "--unencrypted", "--deadline", "60s")
        time.sleep(2)
        cluster.kho("collection", "set", "events", "--locked-for", "10y", "--yes")
        cluster.kho("put", "events", "after", "value")
    backup.wait(expect=None)
    assert Path(path("backups"), "events.000002.incremental").read_bytes()[4] == 6

    say("a job takes a point of a new lock, although no record has changed")
    cluster.kho("collection", "create", "idle")
    cluster.agent("backup", "backups", "--unencrypted", "--interval", "1s")
    wait_for("the first point", lambda: list(Path(path("backups")).glob("idle.*.full")))
    cluster.kho("collection", "set", "idle", "--locked-for", "10y", "--yes")
    wait_for("a point with the lock", lambda: 6 in (file.read_bytes()[4] for file in Path(path("backups")).glob("idle.*.incremental")))


@pytest.mark.slow
def test_a_backup_brings_back_what_a_loss_has_taken(clusters):
    cluster = clusters.local(None)
    client, body = raw_objects.connect(cluster), random.randbytes(2 * MIB + 1)
    cluster.kho("collection", "create", "vault", "--locked-for", "10y", "--yes")
    cluster.kho("collection", "create", "scans", "--objects", "--locked-for", "10y", "--yes")
    cluster.kho("put", "vault", "survivor", "paid")
    cluster.kho("put", "scans", "holed", "-", stdin=body)
    await_replicas(cluster)

    cluster.stop("a")
    for key in "lost 100%", "resent":
        cluster.kho("put", "vault", key, "paid")
    cluster.kho("put", "scans", "lost", "-", stdin=body)
    back_up(cluster)
    lose_two_nodes(cluster, start="a")
    wait_for("the surviving record", lambda: list(records(cluster, "vault") or ()) == ["survivor"])
    client.delete("scans", next(key for key in stored_keys(cluster, "scans") if key.startswith(b"holed") and key != b"holed"))
    cluster.kho("put", "vault", "resent", "another value")

    say("a second directory and a mirror get the object with its hole")
    spare = clusters.local(None, "spare")
    copies = (("backup", "create", "later", "scans", "--unencrypted"),
              ("mirror", "sync", "scans", "--to", spare.seeds(), "--to-certs", spare.admin))
    for command in copies:
        assert "is not whole" in " ".join(cluster.kho(*command, expect=None).text.split())

    is_locked(cluster, "restore", "backups", "vault", "--take-over", "--yes", mentions=["--keys-from"])
    for name in "vault", "scans":
        cluster.kho("restore", "backups", name, "--as", name + "-saved", "--yes")
        Path(path(name)).write_bytes(cluster.kho("ls", name + "-saved", "--keys").out)
    is_locked(cluster, "restore", "backups", "vault", "--keys-from", "vault", "--escaped", "--yes", mentions=["such as resent"])
    assert [client.get("vault", key) for key in ("lost 100%", "resent", "survivor")] == [b"paid", b"another value", b"paid"]
    is_locked(cluster, "del", "vault", "lost 100%")
    cluster.kho("restore", "backups", "scans", "--keys-from", "scans", "--escaped", "--yes")

    say("a second run writes the head back too, because the first may have ended before that")
    version = client.stat("scans", "holed").version
    cluster.kho("restore", "backups", "scans", "holed", "--yes")
    assert client.stat("scans", "holed").version != version
    assert cluster.kho("get", "scans", "lost").out == cluster.kho("get", "scans", "holed").out == body

    say("the chain and the mirror continue, so they must learn of the mended object")
    for command in copies:
        cluster.kho(*command, expect=None)
    cluster.kho("restore", "later", "scans", "--as", "mended", "--yes")
    assert cluster.kho("get", "mended", "holed").out == spare.kho("get", "scans", "holed").out == body


@pytest.mark.slow
def test_a_mirror_ignores_a_forged_entry_and_follows_a_real_erasure(clusters):
    main, spare = clusters.local(None, "main"), clusters.local(None, "spare")
    client = raw_objects.connect(main)
    main.kho("collection", "create", "events")
    main.kho("put", "events", "erased", "value")
    main.kho("erase", "events", "erased", "--receipt", "receipts")
    main.kho("collection", "set", "events", "--locked-for", "10y", "--yes")
    main.kho("collection", "create", "scans", "--objects", "--locked-for", "8s", "--yes")
    main.kho("put", "events", "kept", "value")
    main.kho("put", "scans", "scan", "-", stdin=random.randbytes(MIB + 1))
    unlocked = time.monotonic() + 8.5

    def sync():
        main.kho("mirror", "sync", "events", "scans", "--to", spare.seeds(), "--to-certs", spare.admin)

    sync()
    back_up(main)
    forge_entry(client, "events", "kept", client.stat("events", "kept").version)
    assert len(stored_keys(spare, "scans")) > 1

    say("the chunks of an object go with it, although their own lock is longer")
    time.sleep(max(0, unlocked - time.monotonic()))
    main.kho("erase", "scans", "scan", "--receipt", "receipts")
    sync()
    assert list(records(spare, "events")) == ["kept"]
    main.kho("restore", "backups", "scans", "--as", "trial")
    assert stored_keys(spare, "scans") == stored_keys(main, "trial") == []


@pytest.mark.slow
def test_a_drop_loses_no_racing_put_while_a_node_is_away(clusters):
    cluster = clusters.local(None)
    kho, client = raw_objects.binding(), raw_objects.connect(cluster)
    cluster.kill("c")

    def put(name, delay_s):
        time.sleep(delay_s)
        try:
            client.put(name, "invoice", b"paid")
        except kho.Error:
            return False
        return True

    # Bisect towards the moment at which the drop decides.
    early_s, late_s = 0.0, 4.0
    with ThreadPoolExecutor() as pool:
        for name in (f"vault-{number}" for number in range(10)):
            client.create_collection(name, locked_for=3600)
            delay_s = (early_s + late_s) / 2
            putting = pool.submit(put, name, delay_s)
            cluster.kho("collection", "drop", name, "--permanent", "--yes", expect=None)
            dropped = name not in collections(cluster)
            say(f"a put after {delay_s:.3f} s: stored {putting.result()}, dropped {dropped}")
            if putting.result():
                assert not dropped and not collections(cluster)[name].get("fenced")
                assert client.get(name, "invoice") == b"paid"
            early_s, late_s = (delay_s, late_s) if putting.result() else (early_s, delay_s)


@pytest.mark.slow
def test_an_accepted_loss_keeps_the_lock_and_the_ages(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "vault", "--locked-for", "10y", "--yes")
    cluster.kho("put", "vault", "invoice", "paid")
    await_replicas(cluster)
    before = records(cluster, "vault")
    lose_two_nodes(cluster)
    wait_for("the surviving record", lambda: records(cluster, "vault") == before)
    is_locked(cluster, "put", "vault", "invoice", "void")
    is_locked(cluster, "collection", "drop", "vault", "--yes")
    cluster.kho("put", "vault", "invoice", "paid")
    assert records(cluster, "vault") == before


@pytest.mark.slow
def test_a_failback_names_the_locked_records_that_the_failover_has_lost(clusters):
    main, spare = clusters.loopback("a"), clusters.loopback("d")
    name, body, certs = "invoices-2027", random.randbytes(MIB + 1), ("--to-certs", issue("admin", "mirror"))
    main.kho("collection", "create", name, "--locked-for", "10y", "--yes")
    main.kho("collection", "create", "scans", "--objects", "--locked-for", "10y", "--yes")
    for number in range(5):
        main.kho("put", name, f"copied-{number}", "paid")
    main.kho("put", "scans", "copied", "-", stdin=body)
    main.kho("mirror", "sync", name, "scans", "--to", spare.seeds(), *certs)
    for key in "lost", "both", "erased":
        main.kho("put", name, key, "main")
    main.kho("cluster", "fence", "--yes", expect=None)
    spare.kho("mirror", "promote", "--accept-grants", "--yes", expect=8)
    spare.kho("put", name, "both", "spare")

    back = "--to", main.seeds(), *certs
    spare.kho("mirror", "sync", "scans", *back, "--take-over")
    text = " ".join(spare.kho("mirror", "sync", name, *back, "--take-over", expect=8).text.split())
    assert f"lacks this locked record of {name}: lost" in text and f"another value for this locked record of {name}: both" in text
    assert "keeps 3 locked records" in text

    say("an erasure of a lost record leaves the trash alone, and does not stop the mirror")
    spare.kho("erase", name, "erased", "--accept-absent", "--receipt", "receipts")
    spare.kho("cluster", "fence", "--yes", expect=None)
    spare.kho("mirror", "sync", name, "scans", *back)
    main.kho("mirror", "promote", name, "scans", "--accept-grants", "--yes")
    main.kho("collection", "undrop", name, "--as", "old", "--erase-again")
    assert [main.kho("get", "old", key).out for key in ("erased", "both")] == [b"main", b"main"]

    say("the guide's commands copy the lost record back")
    main.kho("export", "old", "old.kho")
    main.kho("import", name, "old.kho", "--if-absent", expect=None)
    assert [main.kho("get", name, key).out for key in ("lost", "both")] == [b"main", b"spare"]
