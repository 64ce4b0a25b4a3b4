"""A service stores and reads objects through libkho, and shares them with S3 and the command line."""

import asyncio
import contextlib
import gc
import hashlib
import io
import os
import random
import shutil
import signal
import threading
import time
import zipfile

import pytest

from gateway import Gateway
from harness import wait_for
from raw_objects import CHUNK, binding, connect

kho = binding()

pytestmark = pytest.mark.unsanitized

DATA = random.Random(1).randbytes(3 * CHUNK + 5)


@pytest.fixture(scope="module")
def site(clusters):
    site = clusters.local("notes")
    site.raw = connect(site)
    for name, separator in ("scans", "/"), ("flat", None):
        site.raw.create_collection(name, objects=True, separator=separator, expiry=True)
        site.admit(name)
    site.gateway = Gateway(site)
    site.s3, site.auditor = site.gateway.s3, site.issue("auditor", "main")
    site.client = connect(site, site.service, refuse_objects=None)
    return site


def store(site, name, data, collection="scans", **options):
    with site.client.create_object(collection, name, **options) as file:
        file.write(data)
    return file.info


@contextlib.contextmanager
def writing_to_all_replicas(site):
    """Lends a new client. A flush of the shared one would also report the writes that earlier changes of the map cut short."""
    with connect(site, site.service, refuse_objects=None) as client:
        yield client
        client.flush()


def fails(name):
    return pytest.raises(kho.Error, match=f"^{name}:")


def records(site, group):
    return [record.key for page in site.raw.list("scans", group=group) for record in page]


@pytest.mark.parametrize("size", [0, 16384, 16385, len(DATA)])
def test_an_object_is_the_same_in_every_client(site, size):
    data, expires = DATA[:size], int(time.time()) + 3600
    info = store(site, "1/hồ sơ", data, metadata={"Content-Type": "image/png", "Case": "17"}, expires=expires)
    assert (info.name, info.size, info.etag, info.expires) == ("1/hồ sơ", size, hashlib.md5(data).hexdigest(), expires)
    assert [site.client.stat_object("scans", "1/hồ sơ")] == list(site.client.list_objects("scans", group="1")) == [info]
    got = site.s3.get_object(Bucket="scans", Key="1/hồ sơ")
    assert (got["ContentType"], got["Metadata"], got["Body"].read()) == ("image/png", {"case": "17"}, data)
    assert site.kho("get", "scans", "1/hồ sơ", "-").out == data

    site.s3.put_object(Bucket="flat", Key="k", Body=data, ContentType="a/b", Metadata={"case": "18", "expires": "no"})
    with site.client.open_object("flat", "k") as file:
        assert file.info.metadata == {"content-type": "a/b", "case": "18", "x-amz-meta-expires": "no"}
        assert file.read() == data


def test_a_reader_seeks_within_one_version(site):
    store(site, "2/a", DATA)
    with site.client.open_object("scans", "2/a", offset=CHUNK - 3, length=7) as file:
        assert file.read() == DATA[CHUNK - 3:CHUNK + 4]
    with site.client.open_object("scans", "2/a") as file:
        store(site, "2/a", b"newer")
        for at, count in (5, 10), (90000, CHUNK), (3 * CHUNK, 100), (0, 1), (9 * CHUNK, 1), (2 * CHUNK, 3):
            assert file.seek(at) == at and file.read(count) == DATA[at:at + count]
    with site.client.create_object("scans", "2/zip") as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("scan", DATA)
    assert zipfile.ZipFile(site.client.open_object("scans", "2/zip")).read("scan") == DATA


def test_conditions_guard_commits_and_deletions(site):
    first = store(site, "3/a", b"first", if_absent=True)
    for name, condition in ("3/a", {"if_absent": True}), ("3/a", {"if_etag": ""}), ("3/b", {"if_etag": first.etag}):
        with pytest.raises(kho.ChangedError):
            store(site, name, DATA, **condition)
    assert records(site, "3") == [b"3/a"]
    second = store(site, "3/a", DATA, if_etag=first.etag)
    with pytest.raises(kho.ChangedError):
        site.client.delete_object("scans", "3/a", if_etag=first.etag)
    site.client.delete_object("scans", "3/a", if_etag=second.etag)
    assert site.client.stat_object("scans", "3/a") is None


def test_only_a_commit_exposes_data(site):
    def begun(client=site.client):
        file = client.create_object("scans", "4/a")
        file.write(DATA)
        return file

    old = store(site, "4/a", b"old")
    with pytest.raises(ZeroDivisionError), begun() as file, io.TextIOWrapper(file) as text:
        text.write(str(1 / 0))
    with fails("ECANCELED"):
        begun().close()
    with fails("ECANCELED"), begun() as file, pytest.raises(TypeError, match="bytes-like"):
        file.write("a write that fails")
    file = begun()
    file.cycle, file = file, None
    gc.collect()
    assert records(site, "4") == [b"4/a"], "the chunks are gone too"
    other = connect(site, site.service)
    with fails("ECLOSED"), begun(other):
        other.close()
    assert site.client.stat_object("scans", "4/a") == old

    with begun() as file, io.TextIOWrapper(file) as text:
        text.write("end")
    assert file.info.size == len(DATA) + 3


def test_a_failed_write_is_final_and_a_failed_read_is_not(site):
    old = store(site, "5/a", DATA)
    writer = site.client.create_object("scans", "5/a", timeout=0.1)
    reader = site.client.open_object("scans", "5/a", timeout=3)
    try:
        site.pause("a", "b")
        for call in lambda: writer.write(DATA * 3), reader.read:
            with pytest.raises(kho.Error):
                call()
    finally:
        for node in "ab":
            site.signal(node, signal.SIGCONT)
    with pytest.raises(kho.Error):
        writer.commit()
    assert site.client.stat_object("scans", "5/a") == old and reader.read() == DATA


def test_another_thread_cannot_commit_half_a_write(site, monkeypatch):
    file = site.client.create_object("scans", "12/a")
    call, committer = file._handle.call, threading.Thread(target=file.commit)

    def first_piece(*arguments):
        monkeypatch.undo()
        call(*arguments)
        committer.start()
        committer.join(0.2)

    monkeypatch.setattr(file._handle, "call", first_piece)
    file.write(DATA)
    committer.join()
    assert file.info.size == len(DATA)


def test_an_upload_that_loses_its_grant_is_denied(site):
    certs = site.issue("service", "tax")
    site.grant("tax", "scans", "write")
    client = connect(site, certs)
    file = client.create_object("scans", "13/a")
    file.write(DATA)
    client.flush()
    site.kho("grant", "rm", "tax", "scans")
    for call in lambda: client.stat_object("scans", "13/a"), lambda: file.write(DATA):
        with pytest.raises(kho.DeniedError, match="kho grant add"):
            call()


def test_a_reader_follows_a_take_over(site):
    site.kho("collection", "create", "live", "--objects")
    site.kho("collection", "create", "next", "--copy-of", "live", "--separator", "/")
    site.admit("live")
    with site.raw.create_object("next", "k") as file:
        file.write(DATA)
    assert site.client.stat_object("live", "k") is None
    site.kho("collection", "rename", "next", "live", "--take-over")
    assert site.client.open_object("live", "k").read() == DATA


def test_a_commit_never_overwrites_a_record(site):
    site.kho("collection", "create", "drafts", "--objects")
    client = connect(site, refuse_objects=None)
    file = client.create_object("drafts", "k")
    file.write(b"small")
    site.kho("collection", "drop", "drafts", "--permanent", "--yes")
    site.kho("collection", "create", "drafts")
    client.collections()  # This fetches the new map.
    client.put("drafts", "k", b"record")
    with fails("ECOLLECTIONGONE"):
        file.commit()
    assert client.get("drafts", "k") == b"record"


def test_mistakes_name_their_cause(site):
    for error, name, options in [("ERECORDS", "k", {"collection": "notes"}), ("ENOCOLLECTION", "k", {"collection": "no"}),
                                 ("EOBJECTNAME", "k" * 981, {}), ("EMETADATA", "k", {"metadata": {"a": "1\r\nb: 2"}}),
                                 ("EMETADATA", "k", {"metadata": {"a" * 9000: ""}}), ("EINVAL", "k", {"expires": 3600})]:
        with fails(error):
            store(site, name, b"data", **options)
    with pytest.raises(kho.Error, match="^ENOTFOUND: .*'scans'"):
        site.client.open_object("scans", "k")
    with fails("ENOGROUPS"):
        list(site.client.list_objects("flat", group="k"))
    store(site, "k", b"data")
    officer = site.issue("service", "dpo")
    site.grant("dpo", "scans", "erase")
    eraser = connect(site, officer, refuse_objects=None)
    for collection in "scans", "flat":
        with pytest.raises(kho.DeniedError, match="'read'"):
            eraser.stat_object(collection, "k")
    eraser.erase("scans", ["k"])
    assert site.client.stat_object("scans", "k") is None


def test_no_call_on_records_reaches_objects(site):
    client = site.client
    for call in [lambda: client.get("scans", "6/a"), lambda: client.stat("scans", "6/a"),
                 lambda: client.put("scans", b"6/a/\xff", "chunk"), lambda: client.delete("scans", b"6/a/\xff"),
                 lambda: next(client.list("scans")), lambda: next(client.list("scans", group="6")),
                 lambda: next(client.list("scans", group="6", unordered=True)), lambda: next(client.scan("scans")),
                 lambda: next(client.feed("scans")), lambda: next(client.feed("scans", disk_order=True))]:
        store(site, "6/a", b"data")
        with fails("EOBJECTS"):
            call()


def test_a_listing_has_each_object_once(site):
    store(site, "7/0000", DATA)
    store(site, "7/0001", b"small")
    head, names = site.raw.get("scans", "7/0001"), [f"7/{i:04}" for i in range(4200)]
    site.raw.put_batch("scans", {name: head for name in names[2:-1]} | {names[-1]: "khoO, but no head"})
    listed = list(site.client.list_objects("scans", group="7"))
    assert [info.name for info in listed] == names
    assert (listed[0].size, listed[1].size, listed[-1].etag) == (len(DATA), 5, "")
    assert sorted(info.name for info in site.client.list_objects("scans") if info.name[0] == "7") == names


def test_names_cost_no_chunks(site):
    def bytes_read():
        return sum(int(line.split()[1]) for node in site.names for line in open(f"/proc/{site.pid(node)}/io")
                   if line.startswith("read_bytes"))

    def disks_are_idle():
        earlier = bytes_read()
        time.sleep(1.5)  # A shard looks for background work once per second.
        return bytes_read() == earlier

    store(site, "8/a", os.urandom(24 * CHUNK))
    wait_for("the end of the nodes' background reads", disks_are_idle, 60)
    before = bytes_read()
    assert len(list(site.client.list_objects("scans", group="8"))) == 1
    assert site.kho("ls", "scans", "--group", "8", "--keys").text == "8/a\n"
    listed = bytes_read()
    with open(os.devnull, "wb") as nowhere:
        shutil.copyfileobj(site.client.open_object("scans", "8/a"), nowhere)
    assert listed - before < 4 * CHUNK < bytes_read() - listed


def test_listing_uploads_does_not_read_the_bucket(site):
    def uploads():
        return [upload["Key"] for upload in site.s3.list_multipart_uploads(Bucket="flat").get("Uploads", [])]

    store(site, "finished", b"data", "flat")
    assert uploads() == []
    before = actions(site, "flat", "finished")
    begun = site.s3.create_multipart_upload(Bucket="flat", Key="new")
    assert uploads() == ["new"]
    assert "new" not in str(site.s3.list_objects_v2(Bucket="flat")["Contents"])
    site.s3.abort_multipart_upload(Bucket="flat", Key="new", UploadId=begun["UploadId"])
    assert uploads() == []
    assert "clerk" not in {actor for actor, _ in before}, "the caller's request has not touched the other object"


def actions(site, collection, name):
    archive = os.path.join(site.gateway.dir, "audit")
    site.kho("audit", "collect", archive, "--certs", site.auditor)
    answer = site.kho("audit", "who", archive, collection, name, "--json").json()
    return {(row["actor"], action) for section in ("accesses", "bulk", "maintenance") for row in answer[section]
            for action in row["actions"]}


def readers(site, collection, name):
    return {actor for actor, action in actions(site, collection, name) if action in ("read", "scanned")}


@pytest.mark.parametrize("data", [b"secret", b"compressible" * 1000, DATA], ids=len)
def test_only_a_response_with_data_is_audited_as_a_read(site, data):
    group = f"9-{len(data)}"
    name, client = group + "/scan", site.client
    site.gateway.stop()  # If its key table's feed met the write in flight, that could cause a rewrite, which reads.
    with writing_to_all_replicas(site) as writer, writer.create_object("scans", name) as file:
        file.write(data)
    site.gateway.start()
    with kho.acting_as("Lan"):
        assert [info.size for info in client.list_objects("scans", group=group)] == [len(data)]
        assert client.stat_object("scans", name).size == len(data)
        with pytest.raises(kho.ChangedError):
            client.delete_object("scans", name, if_etag="other")
    assert site.s3.list_objects_v2(Bucket="scans", Prefix=name)["Contents"][0]["Size"] == len(data)
    assert site.s3.head_object(Bucket="scans", Key=name)["ContentLength"] == len(data)
    for words in ("stat", "scans", name), ("ls", "scans", "--group", group), ("feed", "scans"):
        (line,) = [line for line in site.kho(*words, "--json", expect=None).text.splitlines() if name in line]
        assert hashlib.md5(data).hexdigest() in line
    site.kho("sweep", "scans", expect=None)
    assert {("Lan", "looked_up"), ("clerk", "looked_up")} <= actions(site, "scans", name)
    assert readers(site, "scans", name) == set()
    with kho.acting_as("Minh"):
        client.open_object("scans", name).read()
    assert readers(site, "scans", name) == {"Minh"}


def test_a_listing_of_records_is_a_read_only_with_values(site):
    with writing_to_all_replicas(site) as writer:
        writer.put("notes", "k", "secret")
    for actor, values in ("Lan", False), ("Minh", True):
        with kho.acting_as(actor):
            assert [record.length for page in site.client.list("notes", values=values) for record in page] == [6]
    assert readers(site, "notes", "k") == {"Minh"} and ("Lan", "listed") in actions(site, "notes", "k")


def test_asyncio_has_the_same_calls(site):
    async def main():
        async with await kho.connect_async(site.seeds(), certs=site.service) as client:
            async with await client.create_object("scans", "10/a") as file:
                await file.write(DATA)
            with pytest.raises(TimeoutError):
                async with await client.create_object("scans", "10/a") as endless, asyncio.timeout(0.01):
                    while True:
                        await endless.write(DATA)
            assert [info async for info in client.list_objects("scans", group="10")] == [file.info]
            async with await client.open_object("scans", "10/a", offset=3) as file:
                assert await file.read() == DATA[3:]
                await file.seek(5)
                assert await file.read(2) == DATA[5:7]
            for ending, size in (("abort", len(DATA)), ("commit", 0)):
                await getattr(await client.create_object("scans", "10/a"), ending)()
                assert (await client.stat_object("scans", "10/a")).size == size
            await client.delete_object("scans", "10/a")
            assert await client.stat_object("scans", "10/a") is None

    asyncio.run(main())


def test_a_look_up_can_rewrite_a_head(site):
    data = b"compressible" * 1000
    site.kill("c")
    with connect(site, site.service) as writer, writer.create_object("scans", "11/a") as file:
        file.write(data)
    site.start("c")
    site.kill("a")
    client = connect(site, site.service)
    assert client.stat_object("scans", "11/a") == file.info
    assert client.open_object("scans", "11/a").read() == data
    site.start("a")
