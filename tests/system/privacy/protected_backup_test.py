"""Encrypted backups and exports hide their records, need their key, and are refused after any change.
A restore leaves out the records that were erased."""

import json
import os
import shutil
import signal
import socket

import pytest

from copies import check_equal, collections, records, refused
from harness import KHO, Program, moment, path, run, say

HEADER, CHUNK = 104, 65536 + 16
# These names are relative to the directory of each test.
DIR, KEYS, OTHER_KEYS, RECEIPTS, EXPORT = "backup", "keys", "other-keys", "receipts", "people.kho"
FULL = "backup/people.000002.full"
KEY = ("--key-file", KEYS)
# Random text does not compress, so it would be visible in a backup that is not encrypted.
ROWS = [{"id": "citizen%d/%s" % (n, part), "text": os.urandom(300).hex()} for n in range(200)
        for part in "ab"]


def read(file):
    with open(path(file), "rb") as opened:
        return opened.read()


def write(file, data):
    with open(path(file), "wb") as opened:
        opened.write(data)


def visible(file):
    data = read(file)
    return sum(row["text"][:24].encode() in data for row in ROWS)


def back_up(cluster, *args):
    return cluster.kho("backup", "create", DIR, "people", "--json", *args).json()["points"][0]


@pytest.fixture
def cluster(clusters):
    for file in (KEYS, OTHER_KEYS):
        run(KHO, "key", "add", file)
    cluster = clusters.local(collection=None, service=False)
    cluster.kho("collection", "create", "people", "--separator", "/")
    cluster.kho("import", "people", "-", "--format", "jsonl",
                stdin="".join(json.dumps(row) + "\n" for row in ROWS).encode())
    return cluster


@pytest.fixture
def chain(cluster):
    """The points of three backups: a plain one, an encrypted one, and another after a change."""
    points = [back_up(cluster, "--unencrypted"), back_up(cluster, *KEY)]
    cluster.kho("put", "people", "citizen0/a", "changed")
    moment()  # Otherwise the next backup could repeat these changes in a point of their own.
    return points + [back_up(cluster, *KEY)]


def test_key_starts_a_new_chain_whose_files_reveal_no_record(cluster, chain):
    assert chain[0]["key"] is None and visible("backup/people.000001.full") > 100
    assert chain[1]["key"] is not None and visible(FULL) == 0 and b"citizen" not in read(FULL)
    assert not chain[2]["full"], "the next point continues the chain"
    expected = records(cluster, "people")
    cluster.kho("restore", DIR, "people", "--as", "restored", *KEY)
    check_equal(records(cluster, "restored"), expected, "the chain is restored")

    # With a key, only the latest chain must be one that a restore with that key accepts.
    assert "people.000001.full is not encrypted" in " ".join(run(KHO, "backup", "verify", DIR, *KEY).text.split())

    # The advice for such a chain works, although the latest policy is encrypted.
    first = "people", "--point", "1", "--as", "first"
    assert "only the unencrypted points" in " ".join(cluster.kho("restore", DIR, *first, *KEY, expect=5).text.split())
    os.mkdir(path("plain"))
    for name in "kho.policy.000001.full", "people.000001.full":
        shutil.copy(path(DIR, name), path("plain"))
    cluster.kho("restore", path("plain"), *first)

    run(KHO, "backup", "verify", path("plain"))
    refused(run(KHO, "backup", "verify", path("plain"), *KEY, "--json", expect=5), "ECHECKSUM", "not encrypted")
    cluster.kho("backup", "create", path("plain"), "people", *KEY)
    run(KHO, "backup", "verify", path("plain"), *KEY)


def test_export_is_encrypted_in_a_file_and_in_a_pipe(cluster):
    cluster.kho("export", "people", EXPORT, "--yes", *KEY)
    piped = cluster.kho("export", "people", "-", "--format", "records", *KEY).out
    assert visible(EXPORT) == 0 and b"citizen" not in piped, "neither shows a record"
    cluster.kho("import", "from-file", EXPORT, "--create", *KEY)
    cluster.kho("import", "from-pipe", "-", "--format", "records", "--create", *KEY, stdin=piped)
    for name in ("from-file", "from-pipe"):
        check_equal(records(cluster, name, False), records(cluster, "people", False),
                    name + " equals the source")


def test_wrong_keys_and_plain_or_changed_files_are_refused(cluster, chain):
    first_key = chain[1]["key"]
    cluster.kho("export", "people", EXPORT, "--yes", *KEY)
    before = collections(cluster).keys()
    for key in ((), ("--key-file", OTHER_KEYS)):
        refused(cluster.kho("restore", DIR, "people", "--as", "x", "--json", *key, expect=6), "EWRONGKEY",
                first_key)
        assert "--key-file" in cluster.kho("import", "x", EXPORT, "--create", *key, expect=6).text, \
            "the remedy is named"
        for verb in "ls", "verify":
            text = cluster.kho("backup", verb, DIR, *key, expect=None).text
            assert text.count("--key-file") == 1 and "points need a master key" in text, text

    # The unencrypted points can be read with any key, but that must not let the backup write.
    files = sorted(os.listdir(path(DIR)))
    for key in ("--unencrypted",), ("--key-file", OTHER_KEYS):
        refused(cluster.kho("backup", "create", DIR, "people", *key, "--json", expect=6), "EWRONGKEY", first_key)
        assert sorted(os.listdir(path(DIR))) == files

    refused(cluster.kho("restore", DIR, "people", "--point", "1", "--as", "x", "--json", *KEY, expect=5),
            "ECHECKSUM", "not encrypted")
    shutil.copytree(path(DIR), path("bad"))
    for change in (lambda data: data[:HEADER + 2 * CHUNK],
                   lambda data: data[:-1],
                   lambda data: data[:-1] + bytes([data[-1] ^ 1]),
                   lambda data: data[:HEADER + CHUNK] + data[HEADER + 2 * CHUNK:HEADER + 3 * CHUNK] +
                   data[HEADER + CHUNK:HEADER + 2 * CHUNK] + data[HEADER + 3 * CHUNK:]):
        write(path("bad", "people.000002.full"), change(read(FULL)))
        write(path("bad.kho"), change(read(EXPORT)))
        refused(cluster.kho("restore", path("bad"), "people", "--as", "x", "--json", *KEY, expect=5),
                "ECHECKSUM", "truncated")
        assert "truncated" in cluster.kho("import", "x", path("bad.kho"), "--create", *KEY, expect=6).text, \
            "so is the export"
    assert collections(cluster).keys() == before, "no collection was created"


def test_restore_makes_no_core_dump_and_refuses_a_plain_point_that_appears_after_its_check(cluster, chain):
    before = collections(cluster).keys()
    cluster.kho("backup", "create", path("swapped"), "people", *KEY)
    nodes = cluster.local_status().values()
    for node in nodes:
        os.kill(node["pid"], signal.SIGSTOP)
    with socket.create_server(("127.0.0.1", 0)) as seed:
        seeds = ",".join("127.0.0.1:%d" % port
                         for port in (seed.getsockname()[1], *(node["port"] for node in nodes)))
        other_group = ("setpriv", "--regid=1", "--clear-groups") if os.getegid() == 0 else ()
        restore = Program(*other_group, KHO, "--cluster", seeds, "--certs", cluster.admin, "restore",
                          path("swapped"), "people", "--as", "x", "--json", *KEY)
        seed.settimeout(60)
        seed.accept()[0].close()  # It connects after it has checked the chain, and now waits for the nodes.
    assert os.stat("/proc/%d/status" % restore.process.pid).st_gid == 0, \
        "the kernel gives the process's files to root, as it does if core dumps are off"
    shutil.copy(path("backup", "people.000001.full"), path("swapped"))
    for node in nodes:
        os.kill(node["pid"], signal.SIGCONT)
    refused(restore.wait(expect=5), "ECHECKSUM", "not encrypted")
    assert collections(cluster).keys() == before, "no collection was created"


def test_ledger_keeps_erased_records_out_of_old_and_new_chains(cluster, chain):
    first_key = chain[1]["key"]
    expected = records(cluster, "people")
    cluster.kho("restore", DIR, "people", "--as", "restored", *KEY)

    say("after a rotation, the next backup starts a new chain, and the old one stays readable")
    run(KHO, "key", "add", KEYS)
    point = back_up(cluster, *KEY)
    assert point["full"] and point["key"] != first_key, "the new chain has the new key: %s" % point
    listed = run(KHO, "backup", "verify", DIR, "--json", *KEY).json()["points"]
    assert [entry["key"] for entry in listed] == [None, first_key, first_key, point["key"]], \
        "verifying shows the keys"

    say("the ledger keeps erased records out of a restore")
    cluster.kho("del", "people", "citizen2/b")  # The backups still have it.
    cluster.kho("erase", "people", "citizen1/a", "citizen3/a", "--receipt", RECEIPTS)
    cluster.kho("erase", "people", "citizen2", "--group", "--receipt", RECEIPTS)
    cluster.kho("erase", "restored", "citizen4/a", "--receipt", RECEIPTS, expect=10)  # A refusal adds no entry.
    cluster.kho("put", "people", "citizen3/a", "registered again")
    cluster.kho("backup", "create", DIR, *KEY)
    result = cluster.kho("restore", DIR, "people", "--point", "3", "--as", "old", "--json", *KEY)
    left = {key: row
            for key,
            row in expected.items() if key not in ("citizen1/a", "citizen2/a", "citizen2/b", "citizen3/a")}
    check_equal(records(cluster, "old"), left, "exactly the collection's erased records are missing")
    # An incremental point may repeat records that were written just before the previous one.
    counts, total = result.json()["collections"][0], listed[1]["records"] + listed[2]["records"]
    assert counts["erased"] >= 4 and counts["records"] + counts["erased"] == total, \
        "they are counted: %s" % result
    cluster.kho("restore", DIR, "people", "--as", "new", *KEY)
    check_equal(records(cluster, "new"), records(cluster, "people"),
                "a record from after the erasure is restored")
