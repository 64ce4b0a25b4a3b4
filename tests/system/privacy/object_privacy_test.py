"""Erasures, holds, the trash, the retention and the audit log treat an object as one thing, with all of
its uploads."""

import glob
import re
import signal
import struct
import threading
import time

import pytest

from decoder import Decoder
from gateway import Gateway, error_of
from harness import KHO, await_replicas, path, run, say, wait_for
from raw_objects import CHUNKED, MULTIPART, SMALL, begin_upload, connect, content, examine, holds, put, store

pytestmark = pytest.mark.unsanitized

MARKER = re.compile(rb"marker-(\w+)")
KEY = "--key-file", "backup.keys"
SWEEP = "sweep", "--grace", "0s"
OTHERS = {"1/scan/": "folder", "1/scan2": "sibling", "2/scan": "other"}


@pytest.fixture
def main(clusters):
    """The object 1/scan has a current, a replaced and an unfinished upload."""
    main = clusters.local(None, "main")
    main.kho("collection", "create", "scans", "--objects", "--separator", "/")
    main.admit("scans")
    main.officer = main.issue("service", "dpo")
    main.grant("dpo", "scans", "erase")
    main.s3, main.raw = Gateway(main).s3, connect(main)
    for name, tag in OTHERS.items():
        store(main.s3, "scans", name, tag, 20000)
    store(main.s3, "scans", "1/scan", "replaced", CHUNKED)
    store(main.s3, "scans", "1/scan", "current", MULTIPART)
    main.unfinished = begin_upload(main.s3, "scans", "1/scan", content("unfinished", CHUNKED))
    return main


def erase(cluster, *words, **options):
    return cluster.kho("erase", "scans", *words, "--receipt", "receipts", "--certs", cluster.officer, **options)


def complete(cluster):
    await_replicas(cluster)
    wait_for("complete receipts", lambda: cluster.kho("receipt", "advance", "receipts", "--now", expect=None).code == 0, 90)


def on_disk(cluster):
    return {tag.decode() for name in cluster.names
            for tag in Decoder(cluster.data(name), cluster.key_file(name)).search(MARKER)}


def found(cluster, name="scans", separator=b"/"):
    cluster.raw.collections()
    return examine(cluster.raw, name, separator)


def test_erasing_a_name_reaches_all_of_its_uploads(main):
    assert on_disk(main) == {"replaced", "current", "unfinished", *OTHERS.values()}
    text = erase(main, "1/scan").text
    assert " of 1 object in 'scans'" in text and "add --group" not in text, text
    complete(main)
    assert on_disk(main) == set(OTHERS.values())
    assert error_of(main.s3.complete_multipart_upload, **main.unfinished) == (404, "NoSuchUpload")
    assert found(main) == (OTHERS, set())


@pytest.mark.slow
def test_erasing_a_group_reaches_all_of_its_uploads(main):
    erase(main, "1", "--group")
    complete(main)
    assert on_disk(main) == {"other"}
    assert found(main) == ({"2/scan": "other"}, set())


def test_erasing_a_folder_does_not_erase_its_whole_group(main):
    text = " ".join(erase(main, "2", "1/scan/", "--group", expect=2).text.split())
    assert "'1/scan/' is only a part of the group '1'" in text, text
    assert found(main)[0] == {**OTHERS, "1/scan": "current"}
    erase(main, "1/", "--group")
    assert found(main) == ({"2/scan": "other"}, set())


@pytest.mark.slow
def test_a_bucket_with_the_default_separator_has_no_groups(main):
    """A receipt or an audit answer for the group 1 would ignore the object 1/scan."""
    main.kho("collection", "create", "flat", "--objects")
    main.kho("put", "flat", "1/scan", "value")
    main.grant("dpo", "flat", "erase")
    main.kho("audit", "collect", "audit", "--certs", main.issue("auditor", "main"))
    for words in (("erase", "flat", "--receipt", "receipts"), ("hold", "add", "case", "flat"),
                  ("audit", "who", "audit", "flat")):
        assert "has no separator" in main.kho(*words, "--group", "1", expect=2).text
    with pytest.raises(Exception, match="has no separator"):
        connect(main, main.officer).erase_groups("flat", ["1"])
    assert "--group" not in main.kho("audit", "who", "audit", "flat", "1/scan").text


@pytest.mark.slow
def test_a_binding_erases_in_parts_and_leaves_no_hole(main):
    officer = connect(main, main.officer)
    for part in range(4):
        receipt = officer.erase("scans", ["1/scan"], part=part, parts=4)
        assert found(main)[0].get("1/scan", "current") == "current"
        with open(path("%d.receipt" % part), "wb") as file:
            file.write(receipt.data)
    assert found(main) == (OTHERS, set())
    await_replicas(main)
    wait_for("complete receipts", lambda: main.kho("receipt", "advance", *glob.glob(path("*.receipt")), "--now",
                                                   expect=None).code == 0, 90)
    assert on_disk(main) == set(OTHERS.values())


@pytest.mark.slow
def test_an_object_with_more_chunks_than_a_receipt_holds_gets_several(main):
    put(main.raw, "scans", "1/large", content("large", 320000), parts=3200)
    assert found(main)[0]["1/large"] == "large"
    answer = erase(main, "1/large", "1/scan", "--json").json()
    assert [(row["part"], row["parts"], row["objects"]) for row in answer["receipts"]] == [(1, 2, True), (2, 2, True)]
    assert found(main) == (OTHERS, set())


@pytest.mark.slow
def test_a_receipt_that_waits_for_a_node_keeps_a_later_upload(main):
    main.stop("c")
    erase(main, "1/scan", within=120)
    store(main.s3, "scans", "1/scan", "later", CHUNKED)
    main.start("c")
    complete(main)
    assert on_disk(main) == {"later", *OTHERS.values()}
    assert found(main) == ({**OTHERS, "1/scan": "later"}, set())


@pytest.mark.slow
def test_an_upload_that_meets_an_erasure_leaves_no_hole(main):
    officer, stop, outcomes = connect(main, main.officer), threading.Event(), []

    def upload():
        while not stop.is_set():
            try:
                store(main.s3, "scans", "3/raced", "raced", CHUNKED)
                outcomes.append(True)
            except main.s3.exceptions.ClientError:
                outcomes.append(False)

    for round in range(20):
        stop.clear()
        writer = threading.Thread(target=upload)
        writer.start()
        time.sleep(0.01 * round)
        stop.set()
        if round % 2:
            officer.erase("scans", ["3/raced"], accept_absent=True)
        else:
            officer.erase_groups("scans", ["3"], accept_absent=True)
        writer.join()
        assert found(main)[0].get("3/raced", "raced") == "raced"
    say("%d of %d uploads have failed" % (outcomes.count(False), len(outcomes)))


@pytest.mark.slow
def test_a_slow_upload_stores_nothing_after_its_erasure(main):
    put = main.kho_background("put", "scans", "3/slow", "-", "--certs", main.service)
    put.process.stdin.write(content("before", 20 << 20))
    put.process.stdin.flush()
    wait_for("all chunks that were sent", lambda: sum(key.startswith(b"3/slow") for key in found(main)[1]) == 21)
    erase(main, "3/slow")
    complete(main)
    time.sleep(1)  # The writer's next check is then due.
    assert "erased" in put.wait(expect=None, stdin=content("after", 3 << 20)).text
    assert not {"before", "after"} & on_disk(main)


@pytest.mark.slow
def test_the_restore_of_an_object_stops_at_its_erasure(main):
    store(main.s3, "scans", "3/large", "large", 60 << 20)
    run(KHO, "key", "add", "backup.keys")
    main.kho("backup", "create", "backups", *KEY)
    main.s3.delete_object(Bucket="scans", Key="3/large")
    main.kho(*SWEEP)

    def stored():
        return sum(record.key.startswith(b"3/large") for page in main.raw.list("scans") for record in page)

    restore = main.kho_background("restore", "backups", "scans", "3/large", *KEY, "--yes")
    wait_for("the first chunk", lambda: stored() > 1)
    restore.process.send_signal(signal.SIGSTOP)
    erase(main, "3/large")
    restore.process.send_signal(signal.SIGCONT)
    assert "erased" in restore.wait(expect=None).text
    assert stored() == 0


@pytest.mark.slow
def test_erased_chunks_return_with_no_restore_undrop_or_mirror(main, clusters):
    spare = clusters.local(None, "spare")
    spare.raw = connect(spare)
    mirror = "mirror", "sync", "scans", "--to", spare.seeds(), "--to-certs", spare.admin
    run(KHO, "key", "add", "backup.keys")
    main.kho("backup", "create", "backups", *KEY)
    main.kho(*mirror)

    say("the erasure lists none of the chunks that the backup and the mirror have")
    main.kho("collection", "drop", "scans", "--yes")
    main.kho("trash", "empty", "scans", "--yes")
    main.kho("collection", "create", "scans", "--objects")
    main.grant("dpo", "scans", "erase")
    erase(main, "1/scan", "--accept-absent")
    main.kho("restore", "backups", "scans", "--as", "old", *KEY, "--yes", expect=8)
    assert found(main, "old") == (OTHERS, set())
    main.kho(*mirror)
    entry, = (row["entry"] for row in spare.kho("trash", "ls", "--json").json()["trash"])
    assert found(spare, entry) == (OTHERS, set())
    spare.kho("collection", "undrop", entry, "--as", "back", "--yes")
    assert found(spare, "back") == (OTHERS, set())


@pytest.mark.slow
def test_an_erasure_reaches_the_trash_and_a_mirror(main, clusters):
    spare = clusters.local(None, "spare")
    spare.raw = connect(spare)
    mirror = "mirror", "sync", "scans", "--to", spare.seeds(), "--to-certs", spare.admin
    main.kho(*mirror)
    erase(main, "1/scan")
    main.kho(*mirror)
    assert found(spare) == (OTHERS, set())

    say("the trash has another separator than the collection")
    main.kho("collection", "create", "next", "--copy-of", "scans", "--separator", "none")
    main.kho("collection", "rename", "next", "scans", "--take-over", "--yes")
    erase(main, "2/scan")
    complete(main)
    assert on_disk(main) == {"folder", "sibling"}
    main.kho("collection", "undrop", "scans", "--take-over", "--yes")
    assert found(main) == ({"1/scan/": "folder", "1/scan2": "sibling"}, set())


def test_a_copy_of_objects_brings_back_none_that_was_erased_meanwhile(main):
    main.kho("collection", "create", "next", "--copy-of", "scans")
    main.admit("next")
    erase(main, "1/scan", "2/scan")
    store(main.s3, "next", "1/scan", "copied", CHUNKED)
    for name in "scans", "next":
        store(main.s3, name, "2/scan", "again", CHUNKED)

    take_over = "collection", "rename", "next", "scans", "--take-over"
    assert "would bring back 1 object" in main.kho(*take_over, expect=2).text
    main.kho(*take_over, "--erase-again")
    assert found(main) == ({"2/scan": "again"}, set())


def test_a_hold_preserves_whole_objects_and_refuses_only_their_erasure(main):
    main.kho("hold", "add", "name", "scans", "1/scan")
    main.kho("hold", "add", "group", "scans", "2", "--group")
    for words in ("1/scan",), ("1", "--group"), ("2/scan",):
        assert "legal hold" in erase(main, *words, expect=None).text
    erase(main, "1/scan2")
    for name in "1/scan", "2/scan":
        main.s3.delete_object(Bucket="scans", Key=name)
    main.kho(*SWEEP, "--upload-grace", "0s")
    assert {case: found(main, hold) for case, hold in holds(main).items()} == {
        "name": ({"1/scan": "current"}, set()), "group": ({"2/scan": "other"}, set())}


@pytest.mark.slow
def test_the_retention_deletes_heads_whatever_time_they_claim(main):
    head = main.raw.get("scans", "2/scan")
    main.raw.put("scans", "2/scan", head[:16] + struct.pack("<Q", int(time.time() - 2 * 86400) * 1000) + head[24:])
    main.kho("collection", "set", "scans", "--retention", "1d", "--yes")
    objects, garbage = found(main)
    result = main.kho("expire", "--json").json()
    assert (result["records"], result["deleted"]) == (4, 0), "a writer whose clock is behind loses nothing"
    assert found(main) == (objects, garbage)

    say("only the head expires, and its chunks become garbage")
    main.kho("collection", "set", "scans", "--expiry", "on")
    main.kho("put", "scans", "3/scan", "x" * 20000, "--expires", "1s")
    wait_for("the expiry of the object", lambda: main.kho("expire") and "3/scan" not in found(main)[0])
    assert found(main)[0] == objects
    assert [key[:8] for key in found(main)[1] - garbage] == [b"3/scan/\xff"]

    say("a time in the future does not keep an object, and an unfinished upload is left to the sweep")
    main.raw.put("scans", "2/scan", head[:16] + struct.pack("<Q", int(time.time() + 86400) * 1000) + head[24:])
    main.kho("collection", "set", "scans", "--retention", "1s", "--yes")
    wait_for("the expiry of all objects", lambda: main.kho("expire") and found(main)[0] == {})
    main.s3.complete_multipart_upload(**main.unfinished)
    assert found(main)[0] == {"1/scan": "unfinished"}


def test_a_transfer_is_one_line_of_the_audit_log(main):
    def lines(*words):
        answer = main.kho("audit", "who", "audit", "scans", *words, "--json").json()
        return {section: [(row["service"], *row["actions"], row["records"], row["upload_only"], row["uncertain"])
                          for row in answer[section]] for section in ("accesses", "bulk")}

    for name, size in ("4/a", MULTIPART), ("4/a", CHUNKED), ("4/b", SMALL):
        store(main.s3, "scans", name, "audited", size)
        main.s3.get_object(Bucket="scans", Key=name)["Body"].read()
    main.s3.get_object(Bucket="scans", Key="4/a")["Body"].read()
    main.s3.delete_object(Bucket="scans", Key="4/b")
    begin_upload(main.s3, "scans", "4/a", content("unfinished", CHUNKED))
    readers = {name: main.issue("service", name) for name in ("spy", "saver")}
    main.grant("spy", "scans", "read")
    main.grant("saver", "scans", "list")
    upload = main.raw.get("scans", "4/a")
    metadata, = struct.unpack_from("<H", upload, 98)
    connect(main, readers["spy"]).get("scans", b"4/a/\xff" + upload[72:88] + upload[100 + metadata:110 + metadata] + bytes(4))
    main.kho("backup", "create", "backups", "scans", "--unencrypted", "--certs", readers["saver"])
    main.kho("audit", "collect", "audit", "--certs", main.issue("auditor", "main"))

    def line(action, service=main.SERVICE, upload_only=False):
        return service, action, 1, upload_only, False

    wrote, read = line("wrote"), line("read")
    ending = [line("wrote", upload_only=True), line("read", "local"), line("read", "spy", True)]
    assert lines("4/a") == {"accesses": [wrote, read, wrote, read, read, *ending], "bulk": [line("read", "saver")]}
    group = lines("--group", "4")
    assert group["accesses"] == [wrote, read, wrote, read, wrote, read, read, line("deleted"), *ending]
    assert [row[:2] for row in group["bulk"]] == [("saver", "read")]
    page = main.kho("audit", "who", "audit", "scans", "--group", "4", "--html", "--lang", "en").out.decode()
    assert (page.count(main.SERVICE), page.count("only an upload")) == (1, 1)
    assert "<td>read, deleted, wrote (" in page
    assert "blocks of files downloaded" in page.split("<td>spy")[1].split("\n")[0]
