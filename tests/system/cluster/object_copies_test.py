"""Backups, mirrors and holds have only whole objects, although these are replaced and swept meanwhile.

Settings for --set: points=N (the backups that are made under load).
"""

import contextlib
import itertools
import random
import re
import signal
import threading

import pytest

from copies import collections, promote, refused
from gateway import Gateway
from harness import AGENT, KHO, Program, await_replicas, run, say, wait_for
from raw_objects import CHUNKED, MULTIPART, SMALL, begin_upload, connect, content, examine, holds, store

pytestmark = pytest.mark.unsanitized

SIZES = {"1/small": SMALL, "1/chunked": CHUNKED, "1/multipart": MULTIPART, "2/short": 20000}
FIRST = dict.fromkeys(SIZES, "first")
KEY = "--key-file", "backup.keys"
SWEEP = "sweep", "--grace", "0s"


@pytest.fixture
def main(clusters):
    main = clusters.local(None, "main")
    main.kho("collection", "create", "scans", "--objects", "--separator", "/")
    main.admit("scans")
    main.s3, main.raw = Gateway(main).s3, connect(main)
    for name, size in SIZES.items():
        store(main.s3, "scans", name, "first", size)
    run(KHO, "key", "add", "backup.keys")
    return main


def back_up(cluster):
    return cluster.kho("backup", "create", "backups", "scans", *KEY, "--certs", cluster.service)


def restore(cluster, *words, **options):
    return cluster.kho("restore", "backups", "scans", *words, *KEY, "--yes", **options)


def found(cluster, name, separator=b"/"):
    cluster.raw.collections()
    return examine(cluster.raw, name, separator)


def to(cluster):
    return "--to", cluster.seeds(), "--to-certs", cluster.admin


@contextlib.contextmanager
def churn(cluster):
    """Replaces the objects with ones of any kind, and sweeps without a grace period."""
    stop, failures = threading.Event(), []

    def repeat(action):
        try:
            for count in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                action(count)
        except Exception as error:  # The main thread reports it.
            failures.append(error)

    actions = (lambda count: store(cluster.s3, "scans", random.choice(list(SIZES)), "v%d" % count,
                                   random.choice(list(SIZES.values()))),
               lambda count: cluster.kho(*SWEEP))
    threads = [threading.Thread(target=repeat, args=(action,)) for action in actions]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert not failures


def assert_whole(objects, what):
    assert objects.keys() == SIZES.keys() and None not in objects.values(), "%s has %s" % (what, objects)


def test_a_chain_restores_each_point_without_replaced_or_unfinished_uploads(main):
    begin_upload(main.s3, "scans", "2/unfinished", content("unfinished", CHUNKED))
    back_up(main)
    store(main.s3, "scans", "1/small", "second", CHUNKED)
    store(main.s3, "scans", "1/chunked", "second", SMALL)
    main.s3.delete_object(Bucket="scans", Key="2/short")
    back_up(main)
    restore(main, "--as", "old", "--point", "1")
    restore(main, "--as", "new")
    assert found(main, "old") == (FIRST, set())
    assert found(main, "new") == ({"1/small": "second", "1/chunked": "second", "1/multipart": "first"}, set())
    await_replicas(main)
    main.kho("verify", "--deep")

    say("a point keeps its own separator and kind, whatever has its name later")
    main.kho("collection", "drop", "scans", "--yes")
    main.kho("collection", "create", "scans")
    refused(restore(main, "1/small", "--json", expect=None), "EMEDIUMTYPE", "objects")
    restore(main, "--as", "later", "--point", "1")
    assert collections(main)["later"]["objects"] and found(main, "later") == (FIRST, set())


@pytest.mark.slow
def test_a_killed_restore_continues_within_an_object(main):
    back_up(main)
    store(main.s3, "scans", "1/chunked", "large", 30 << 20)
    back_up(main)
    program = main.kho_background("restore", "backups", "scans", "--as", "copy", *KEY, "--yes", "--max-rate", "100K")
    wait_for("a checkpoint within the large object, which is all of the second point", lambda: re.search(
        rb"point 1 blocks [1-9]", main.kho("get", "kho.health", "restore/copy", expect=None).out), 60)
    program.process.kill()
    program.wait(expect=-signal.SIGKILL)
    result, = restore(main, "--as", "copy", "--json").json()["collections"]
    assert result["records"] < 31, "some of its head and 30 chunks are not written again"
    assert found(main, "copy") == ({**FIRST, "1/chunked": "large"}, set())


@pytest.mark.slow
def test_single_objects_and_groups_are_restored(main):
    etag = main.s3.head_object(Bucket="scans", Key="1/multipart")["ETag"]
    back_up(main)
    for name in "1/small", "1/multipart", "1/new", "2/short":
        store(main.s3, "scans", name, "second", 30000)
    main.s3.delete_object(Bucket="scans", Key="1/chunked")
    main.kho(*SWEEP)

    def actions(*words):
        return {row["key"]: row["action"] for row in restore(main, *words, "--json").json()["keys"]}

    assert re.search(r"overwrite 1/multipart: %d bytes from .* replace 30000 bytes" % MULTIPART,
                     restore(main, "1/multipart").text)
    assert actions("1", "--group") == {"1/small": "overwrite", "1/chunked": "add", "1/multipart": "same", "1/new": "kept"}
    main.kho(*SWEEP)
    assert found(main, "scans") == ({**FIRST, "1/new": "second", "2/short": "second"}, set())
    answer = main.s3.get_object(Bucket="scans", Key="1/multipart")
    assert (answer["ETag"], answer["Body"].read()) == (etag, content("first", MULTIPART))


def test_a_broken_object_is_reported_and_stops_nothing(main):
    main.raw.delete("scans", next(record.key for page in main.raw.list("scans") for record in page
                                  if record.key.startswith(b"2/short/\xff")))
    main.raw.put("scans", "2/foreign", "khoO, but no head")
    text = back_up(main).text
    assert [name for name in (*SIZES, "2/foreign") if "object %s in scans is not whole" % name in text] == [
        "2/short", "2/foreign"]
    main.raw.delete("scans", "2/foreign")
    store(main.s3, "scans", "2/short", "second", 20000)
    assert "2/short is not whole in this backup" in restore(main, "2/short", expect=5).text
    assert found(main, "scans")[0] == {**FIRST, "2/short": "second"}


@pytest.mark.slow
def test_an_object_that_has_lost_a_chunk_is_restored(main):
    back_up(main)
    main.raw.delete("scans", next(record.key for page in main.raw.list("scans") for record in page
                                  if record.key.startswith(b"1/chunked/\xff")))
    rows = restore(main, "1", "--group", "--json").json()["keys"]
    assert {row["key"]: row["action"] for row in rows} == {"1/small": "same", "1/chunked": "overwrite", "1/multipart": "same"}
    assert found(main, "scans")[0] == FIRST


@pytest.mark.slow
def test_an_upload_fails_if_a_take_over_is_undone_while_it_runs(main):
    back_up(main)
    data = content("torn", 40 << 20)
    put = main.kho_background("put", "scans", "3/slow", "-", "--certs", main.service)

    def send(start, end):
        with contextlib.suppress(BrokenPipeError):
            put.process.stdin.write(data[start << 20:end << 20])
            put.process.stdin.flush()

    send(0, 20)
    restore(main, "--take-over")
    send(20, 30)
    main.kho("collection", "undrop", "scans", "--take-over", "--yes")
    result = put.wait(expect=None, stdin=data[30 << 20:])
    assert (result.code != 0, found(main, "scans")[0]) == (True, FIRST), result


@pytest.mark.slow
def test_a_mirror_deletes_replaced_chunks_and_copies_others_once(main, clusters):
    spare = clusters.local(None, "spare")
    spare.raw = connect(spare)

    def mirror():
        main.kho("mirror", "sync", "scans", *to(spare), "--certs", main.service)
        spare.raw.collections()
        return {record.key: record.version for page in spare.raw.list("scans") for record in page}

    before = mirror()
    assert found(spare, "scans") == (FIRST, set())
    store(main.s3, "scans", "1/chunked", "second", CHUNKED)
    main.s3.delete_object(Bucket="scans", Key="2/short")
    main.raw.put("scans", "1/multipart", main.raw.get("scans", "1/multipart"))  # as the sweep does
    after = mirror()
    assert found(spare, "scans") == ({"1/small": "first", "1/chunked": "second", "1/multipart": "first"}, set())
    assert [key for key in before if key.startswith(b"1/multipart") and before[key] != after[key]] == [b"1/multipart"]


@pytest.mark.slow
def test_backups_and_holds_are_whole_under_load(main, settings):
    points = settings(points=4).points
    with churn(main):
        texts = [back_up(main).text for _ in range(points)]
        texts += [main.kho("hold", "add", "all", "scans").text,
                  main.kho("hold", "add", "named", "scans", "1", "2", "--group").text]
    assert not any("not whole" in text for text in texts), texts
    for point in range(1, points + 1):
        restore(main, "--as", "point-%d" % point, "--point", str(point))
        assert_whole(found(main, "point-%d" % point)[0], "point %d" % point)
    for case in "all", "named":
        assert_whole(found(main, holds(main)[case])[0], "the hold " + case)


@pytest.mark.slow
def test_a_promoted_mirror_is_whole_and_fails_back(main, clusters):
    spare = clusters.local(None, "spare")
    spare.raw = connect(spare)

    def versions():
        spare.raw.collections()
        return [spare.raw.stat("scans", name).version for name in SIZES]

    main.kho("mirror", "sync", "scans", *to(spare))
    with churn(main):
        for _ in range(3):
            before = versions()
            mirror = Program(AGENT, "mirror", "scans", "--dir", main.dir, *to(spare))
            wait_for("a replaced object in the copy", lambda: versions() != before, 60)
            mirror.process.kill()
            mirror.wait(expect=-signal.SIGKILL)
            assert_whole(found(spare, "scans")[0], "the copy of a killed mirror")
    promote(spare, main, "scans", "--no-rules", "--yes")
    spare.kho(*SWEEP)
    objects, garbage = found(spare, "scans")
    assert_whole(objects, "the promoted copy")
    assert garbage == set()

    say("the former source follows the promoted copy")
    spare.admit("scans")
    store(Gateway(spare).s3, "scans", "1/multipart", "promoted", MULTIPART)
    main.kho("cluster", "fence", "scans", "--yes")
    spare.kho("mirror", "sync", "scans", *to(main), "--take-over")
    assert found(main, "scans") == ({**objects, "1/multipart": "promoted"}, set())


@pytest.mark.slow
def test_a_mirror_finds_the_new_head_if_the_chunks_are_swept_while_it_copies(main, clusters):
    """The mirror is suspended once it has stored the first chunks of a large object."""
    spare = clusters.local(None, "spare")
    spare.raw = connect(spare)
    main.kho("mirror", "sync", "scans", *to(spare))
    spare.raw.collections()
    store(main.s3, "scans", "1/chunked", "large", 60 << 20)

    def keys():
        return {record.key for page in spare.raw.list("scans") for record in page}

    before = keys()
    mirror = main.kho_background("mirror", "sync", "scans", *to(spare))
    wait_for("a new chunk", lambda: keys() - before)
    mirror.process.send_signal(signal.SIGSTOP)
    assert found(spare, "scans")[0] == FIRST
    store(main.s3, "scans", "1/chunked", "second", CHUNKED)
    main.kho(*SWEEP)
    mirror.process.send_signal(signal.SIGCONT)
    assert "not whole" not in mirror.wait().text
    assert found(spare, "scans")[0] == {**FIRST, "1/chunked": "second"}
