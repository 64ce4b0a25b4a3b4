"""Restores, mirrors, drops and losses keep a lock, and a lock brings no erased value back."""

import datetime
import random
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import raw_objects
from copies import collections, forge_entry, records, refused
from decoder import Decoder
from harness import NODE, await_replicas, path, run, say, wait_for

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

    say("a relative that an admin has created with a lock is no trial")
    cluster.kho("collection", "create", "events-v2", "--copy-of", "events", "--locked-for", "10y", "--yes")
    cluster.kho("put", "events-v2", "only-here", "value")
    is_locked(cluster, "collection", "drop", "events-v2", "--permanent", "--yes")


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
    for name in "bc":
        cluster.stop(name)
        shutil.rmtree(cluster.data(name))
        run(NODE, "init", cluster.data(name), "--segment-size", "32M")
        cluster.kho("local", "start", name, expect=None)
        cluster.kho("node", "readmit", name)

    cluster.kho("cluster", "accept-loss", "--yes", within=200)
    wait_for("the surviving record", lambda: records(cluster, "vault") == before)
    is_locked(cluster, "put", "vault", "invoice", "void")
    is_locked(cluster, "collection", "drop", "vault", "--yes")
    cluster.kho("put", "vault", "invoice", "paid")
    assert records(cluster, "vault") == before
