"""The gateway's listings: their parameters, and what happens to a key table in each event."""

import glob
import os
import sqlite3
import stat
import time

import pytest

from copies import promote
from gateway import ACCESS_KEY, Gateway, error_of
from harness import KHO, await_replicas, path, run, wait_for

KEYS = ["a", "a b+c%20", "a/1", "a/2", "a/b/3", "a0", "b//4", "hà nội/5", "z<&>", "\U0001F600"]


def create(cluster, name, *options):
    cluster.kho("collection", "create", name, *options)
    cluster.admit(name)


def fill(cluster, bucket, keys):
    cluster.kho("import", bucket, "-", "--format", "csv", "--key", "key",
                stdin="\n".join(["key", *keys, ""]).encode())


def names(page, element="Contents"):
    return [entry["Key"] for entry in page.get(element, [])], \
        [entry["Prefix"] for entry in page.get("CommonPrefixes", [])]


def listed(gateway, bucket="records", **parameters):
    pages = gateway.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **parameters)
    return [key for page in pages for key in names(page)[0]]


def try_listed(gateway, bucket="records"):
    """Returns the keys, or the code of the error."""
    try:
        return listed(gateway, bucket)
    except gateway.s3.exceptions.ClientError as error:
        return error.response["Error"]["Code"]


def table_files(gateway):
    return sorted(glob.glob(os.path.join(gateway.dir, "*-table*")))


def table_bytes(gateway):
    return b"".join(open(file, "rb").read() for file in table_files(gateway))


def metric(gateway, name):
    return gateway.metrics()["kho_s3_" + name]


def test_parameters(cluster, gateway):
    """The three listings select the same entries, for records and for objects."""
    create(cluster, "objects", "--objects")
    s3, other = gateway.s3, Gateway(cluster)
    for bucket in "records", "objects":
        assert listed(gateway, bucket) == []
        etags = {key: other.s3.put_object(Bucket=bucket, Key=key, Body=b"x" * (20000 + i))["ETag"]
                 for i, key in enumerate(KEYS)}
        contents = s3.list_objects_v2(Bucket=bucket)["Contents"]
        assert [(entry["Key"], entry["Size"], entry["ETag"]) for entry in contents] == \
            [(key, 20000 + i, etags[key]) for i, key in enumerate(KEYS)]
        assert contents[0]["LastModified"] == s3.head_object(Bucket=bucket, Key="a")["LastModified"]
        assert "Owner" not in contents[0]
        assert s3.list_objects_v2(Bucket=bucket, FetchOwner=True)["Contents"][0]["Owner"]["ID"] == "kho"

        for after, parameters, expected in [
            ("", dict(Delimiter="/"), (["a", "a b+c%20", "a0", "z<&>", "\U0001F600"], ["a/", "b/", "hà nội/"])),
            ("", dict(Prefix="a/", Delimiter="/"), (["a/1", "a/2"], ["a/b/"])),
            ("", dict(Prefix="b", Delimiter="//"), ([], ["b//"])),
            ("", dict(Prefix="a/b/3"), (["a/b/3"], [])),
            ("", dict(Prefix="c"), ([], [])),
            ("", dict(MaxKeys=0), ([], [])),
            ("a/1", dict(Prefix="a"), (["a/2", "a/b/3", "a0"], [])),
            ("a/1", dict(Prefix="a", Delimiter="/"), (["a0"], [])),
            ("a/", dict(Delimiter="/", MaxKeys=2), (["a0"], ["b/"])),
            ("zz", dict(Prefix="a"), ([], [])),
        ]:
            assert names(s3.list_objects(Bucket=bucket, Marker=after, **parameters)) == expected
            assert names(s3.list_objects_v2(Bucket=bucket, StartAfter=after, **parameters)) == expected
            assert names(s3.list_object_versions(Bucket=bucket, KeyMarker=after, **parameters), "Versions") == expected

        for call, element in ("list_objects", "Contents"), ("list_objects_v2", "Contents"), \
                ("list_object_versions", "Versions"):
            pages = list(s3.get_paginator(call).paginate(Bucket=bucket, Delimiter="/", MaxKeys=2))
            assert [sorted(sum(names(page, element), [])) for page in pages] == \
                [["a", "a b+c%20"], ["a/", "a0"], ["b/", "hà nội/"], ["z<&>", "\U0001F600"]]
        first = s3.list_objects_v2(Bucket=bucket, Delimiter="/", MaxKeys=3)
        assert (first["KeyCount"], first["IsTruncated"]) == (3, True)
        assert names(other.s3.list_objects_v2(Bucket=bucket, MaxKeys=1, Delimiter="/", StartAfter="z",
                                              ContinuationToken=first["NextContinuationToken"])) == (["a0"], [])
        version = s3.list_object_versions(Bucket=bucket)["Versions"][0]
        assert (version["VersionId"], version["IsLatest"]) == ("null", True)
        other.s3.delete_object(Bucket=bucket, Key="a/b/3")
        assert names(s3.list_objects(Bucket=bucket, Prefix="a/", Delimiter="/")) == (["a/1", "a/2"], [])

    for call, parameters in [(s3.list_objects, dict(MaxKeys=-1)), (s3.list_objects, dict(EncodingType="hex")),
                             (s3.list_objects, dict(Prefix="x" * 1025)),
                             (s3.list_objects_v2, dict(ContinuationToken="xyz")),
                             (s3.list_objects_v2, dict(ContinuationToken="61" * 1025)),
                             (s3.list_object_versions, dict(VersionIdMarker="null")),
                             (s3.list_object_versions, dict(KeyMarker="a", VersionIdMarker="7"))]:
        assert error_of(call, Bucket="records", **parameters) == (400, "InvalidArgument")


@pytest.mark.slow
def test_many_and_unusual_keys(cluster, gateway):
    """A page has at most 1,000 keys. Keys that are not UTF-8 are counted instead of listed."""
    keys = ["%05d" % number for number in range(9000)]
    fill(cluster, "records", keys)
    longest = "~" * 1023 + "/"
    for key in "%FF%01", "%C3", "x%00%01y", longest:
        cluster.kho("put", "records", key, "value", "--escaped")
    time.sleep(0.5)  # A feed repeats the most recent changes.
    assert len(gateway.s3.list_objects_v2(Bucket="records", MaxKeys=5000)["Contents"]) == 1000
    assert listed(gateway) == keys + ["x\0\1y", longest]
    assert names(gateway.s3.list_objects(Bucket="records", Prefix="~", Delimiter="/")) == ([], [longest])
    assert metric(gateway, "keys_not_utf8_total") == 2


def test_objects_show_only_heads(cluster):
    """Chunks and unfinished uploads are neither listed, nor counted, nor do they keep a bucket."""
    gateway = Gateway(cluster, certs=cluster.admin)
    s3 = gateway.s3
    s3.create_bucket(Bucket="scans")
    s3.put_object(Bucket="scans", Key="scan", Body=b"s" * ((2 << 20) + 5))
    upload = s3.create_multipart_upload(Bucket="scans", Key="unfinished")["UploadId"]
    s3.upload_part(Bucket="scans", Key="unfinished", UploadId=upload, PartNumber=1, Body=b"part")
    assert [(entry["Key"], entry["Size"]) for entry in s3.list_objects(Bucket="scans")["Contents"]] == \
        [("scan", (2 << 20) + 5)]
    assert metric(gateway, "keys_not_utf8_total") == 0
    assert error_of(s3.delete_bucket, Bucket="scans") == (409, "BucketNotEmpty")
    s3.delete_object(Bucket="scans", Key="scan")
    s3.delete_bucket(Bucket="scans")
    cluster.kho("put", "records", "%FF", "value", "--escaped")
    assert error_of(s3.delete_bucket, Bucket="records") == (409, "BucketNotEmpty")


def test_listing_reads_no_record(cluster):
    """The right `list` suffices, and the audit log does not name the gateway as a reader. Only the
    caller's lookup is a direct access."""
    cluster.kho("put", "records", "citizen", "secret")
    await_replicas(cluster)  # If a replica lacked the record, the listing could have to read and rewrite it.
    cluster.grant("indexer", "records", "list")
    assert listed(Gateway(cluster, certs=cluster.issue("service", "indexer"))) == ["citizen"]
    auditor = cluster.issue("auditor", "main")

    def actions():
        cluster.kho("audit", "collect", "audit", "--certs", auditor)
        answer = run(KHO, "audit", "who", "audit", "records", "citizen", "--json", expect=None).json()
        return {(section, action) for section in ("accesses", "bulk") for access in answer[section]
                if access["service"] == "indexer" for action in access["actions"]}
    assert {action for _, action in wait_for("the gateway's entries", actions)} <= {"followed", "looked_up"}
    assert {section for section, _ in actions()} == {"bulk", "accesses"}
    accesses = run(KHO, "audit", "who", "audit", "records", "citizen", "--json").json()["accesses"]
    assert [(row["actor"], row["actions"]) for row in accesses if row["service"] == "indexer"] == [
        (ACCESS_KEY, ["looked_up"])]


@pytest.mark.slow
def test_erased_keys_leave_the_table(cluster, gateway):
    """Without any listing, no byte of an erased key stays in the table, which only its owner can read."""
    keys = ["%d/citizen-%05d-end" % (number % 2, number * 7919 % 10007) for number in range(6000)]
    fill(cluster, "records", keys[:1000])
    assert listed(gateway) == sorted(keys[:1000])
    fill(cluster, "records", keys[1000:])
    assert listed(gateway) == sorted(keys)
    assert [stat.S_IMODE(os.stat(file).st_mode) for file in table_files(gateway)] == [0o600, 0o600]
    erased = keys[::3]
    cluster.kho("erase", "records", *erased, "--receipt", "receipts", expect=None)

    def remaining():
        content = table_bytes(gateway)
        return [key for key in erased if key.encode() in content]
    wait_for("the erased keys to leave the table", lambda: not remaining(), 15)
    assert listed(gateway) == sorted(set(keys) - set(erased))


def test_default_table_has_no_name(cluster):
    cluster.kho("put", "records", "key", "value")
    gateway = Gateway(cluster, wrapper=("env", "-u", "RUNTIME_DIRECTORY"))
    assert listed(gateway) == ["key"]
    cluster.kho("put", "records", "later", "value")
    assert listed(gateway) == ["key", "later"]
    links = [os.path.realpath(fd) for fd in glob.glob("/proc/%d/fd/*" % gateway.process.pid)]
    tables = {link for link in links if link.startswith("/dev/shm/")}
    assert len(tables) == 1 and tables.pop().endswith(" (deleted)")


@pytest.mark.slow
def test_restart_and_damage(cluster, gateway):
    """A restarted gateway resumes its table. It replaces one that is damaged or of another format."""
    keys = ["key-%05d" % number for number in range(3000)]
    fill(cluster, "records", keys)
    assert listed(gateway) == keys
    assert "another gateway uses it" in run(*gateway.command, "--listen", "127.0.0.1:0", "--table-dir", gateway.dir,
                                            expect=None).text
    gateway.kill()
    cluster.kho("del", "records", keys.pop())
    gateway.start()
    assert listed(gateway) == keys and metric(gateway, "key_table_fills_total") == 0
    table = table_files(gateway)[0]

    def overwrite(offset):
        with open(table, "r+b") as file:
            file.seek(offset)
            file.write(b"\xAA" * 4096)

    def change_format():
        with sqlite3.connect(table) as database:
            database.execute("ALTER TABLE cursor_2 RENAME TO cursor_1")
        database.close()

    for damage in lambda: overwrite(0), lambda: overwrite(10 * 4096), change_format, lambda: os.remove(table):
        gateway.stop()
        damage()
        gateway.start()
        assert try_listed(gateway) in (keys, "ServiceUnavailable")
        assert listed(gateway) == keys and metric(gateway, "key_table_fills_total") == 1


def test_table_without_room(cluster):
    """A table does not fill its file system. Listings fail, and the log has the remedy."""
    os.mkdir(path("small"))
    mount = 'mount -t tmpfs -o size=256k none "$0" && exec "$@"'
    if run("unshare", "--mount", "sh", "-c", mount, path("small"), "true", expect=None).code != 0:
        pytest.skip("mounting a tmpfs requires CAP_SYS_ADMIN")
    gateway = Gateway(cluster, "--table-dir", path("small"),
                      wrapper=("unshare", "--mount", "sh", "-c", mount, path("small")))
    assert listed(gateway) == []
    fill(cluster, "records", ["key-%05d" % number for number in range(3000)])
    for _ in range(2):
        assert error_of(gateway.s3.list_objects, Bucket="records") == (503, "ServiceUnavailable")
    assert "it has no room; give --table-dir a larger file system" in gateway.log()
    assert metric(gateway, "key_tables") == 0


def test_no_quorum(cluster, gateway):
    """A listing is refused rather than stale, and the table continues afterwards."""
    cluster.kho("put", "records", "one", "value")
    assert listed(gateway) == ["one"]
    cluster.kill("a")
    cluster.kho("put", "records", "two", "value")
    assert listed(gateway) == ["one", "two"]
    cluster.kill("b")
    assert error_of(gateway.s3.list_objects, Bucket="records") == (503, "ServiceUnavailable")
    cluster.start("a", "b")
    wait_for("a listing to succeed", lambda: try_listed(gateway) != "ServiceUnavailable")
    assert listed(gateway) == ["one", "two"] and metric(gateway, "catch_up_failures_total") >= 1
    assert metric(gateway, "key_table_fills_total") == 1


def test_table_ends_with_the_grant_or_the_bucket(cluster, gateway):
    """This needs no listing, and also happens to a table from before a restart."""
    create(cluster, "dropped")
    for bucket in "records", "dropped":
        cluster.kho("put", bucket, "key", "value")
        assert listed(gateway, bucket) == ["key"]
    cluster.grant(cluster.SERVICE, "records", "write")
    wait_for("one table to be deleted", lambda: metric(gateway, "key_tables") == 1)
    assert error_of(gateway.s3.list_objects, Bucket="records") == (403, "AccessDenied")
    assert gateway.s3.get_object(Bucket="records", Key="key")["Body"].read() == b"value"
    gateway.stop()
    cluster.kho("collection", "drop", "dropped", "--yes")
    gateway.start()
    wait_for("all tables to be deleted", lambda: table_files(gateway) == [])
    assert error_of(gateway.s3.list_objects, Bucket="dropped") == (404, "NoSuchBucket")


def test_replaced_bucket(cluster, gateway):
    """After a restore or a take-over, the next listing has only the keys of the new collection."""
    cluster.kho("put", "records", "backed up", "value")
    cluster.kho("backup", "create", "backups", "records", "--unencrypted")
    cluster.kho("put", "records", "later", "value")
    assert listed(gateway) == ["backed up", "later"]
    cluster.kho("restore", "backups", "records", "--take-over", "--yes")
    assert listed(gateway) == ["backed up"]
    create(cluster, "next", "--copy-of", "records")
    cluster.kho("put", "next", "rebuilt", "value")
    cluster.kho("collection", "rename", "next", "records", "--take-over")
    assert listed(gateway) == ["rebuilt"]
    assert b"backed up" not in table_bytes(gateway) and metric(gateway, "key_table_fills_total") == 3


@pytest.mark.slow
def test_mirror_and_promotion(clusters, cluster, gateway):
    """A gateway that moves to the mirror's cluster does not trust its table. It then follows the copy,
    whose writes have old versions, through the promotion."""
    spare = clusters.local(None, "spare")
    mirror = "mirror", "sync", "records", "--to", spare.seeds(), "--to-certs", spare.admin
    cluster.kho("put", "records", "mirrored", "value")
    cluster.kho(*mirror)
    cluster.kho("put", "records", "late", "value")
    assert listed(gateway) == ["late", "mirrored"]
    gateway.stop()
    moved = Gateway(spare, "--table-dir", gateway.dir, certs=spare.admin)
    assert listed(moved) == ["mirrored"]
    cluster.kho("del", "records", "mirrored")
    cluster.kho(*mirror)
    assert listed(moved) == ["late"]
    promote(spare, cluster, "records", "--no-rules", "--yes")
    moved.s3.put_object(Bucket="records", Key="promoted", Body=b"value")
    assert listed(moved) == ["late", "promoted"]


@pytest.mark.slow
def test_number_of_tables_is_bounded(cluster):
    """The table that was listed longest ago gives way."""
    gateway = Gateway(cluster, certs=cluster.admin)
    buckets = ["bucket-%02d" % number for number in range(66)]
    for bucket in buckets:
        gateway.s3.create_bucket(Bucket=bucket)
        gateway.s3.put_object(Bucket=bucket, Key=bucket, Body=b"")
        assert listed(gateway, bucket) == [bucket]
    assert [os.path.basename(file) for file in table_files(gateway) if file.endswith("-table")] == \
        [bucket + ".objects-table" for bucket in buckets[2:]]
    assert listed(gateway, buckets[0]) == buckets[:1] and metric(gateway, "key_tables") == 64


def test_right_group_lists_the_uploads_of_one_group(cluster, gateway):
    """The pages are those of a gateway with a key table, although the markers' keys have another order."""
    cluster.kho("collection", "create", "scans", "--objects", "--separator", "/")
    cluster.grant(cluster.SERVICE, "scans", "group,write")
    s3, with_table = gateway.s3, Gateway(cluster, certs=cluster.admin).s3
    inside = ["42/", "42/a", "42/a", "42/a.b", "42/a/1", "42/a/2", "42/a0", "42/hồ sơ"]
    for key in inside + ["42", "420/a", "43/a"]:
        upload = s3.create_multipart_upload(Bucket="scans", Key=key)["UploadId"]
        s3.upload_part(Bucket="scans", Key=key, UploadId=upload, PartNumber=1, Body=b"part")
    s3.put_object(Bucket="scans", Key="42/finished", Body=bytes(100000))

    def pages(client, **parameters):
        found = client.get_paginator("list_multipart_uploads").paginate(Bucket="scans", **parameters)
        return [names(page, "Uploads") for page in found]

    assert pages(s3, Prefix="42/") == [(inside, [])]
    assert pages(s3, Prefix="42/", MaxUploads=1) == [([key], []) for key in inside]
    assert pages(s3, Prefix="42/a/") == [(["42/a/1", "42/a/2"], [])]
    for count in 1, 2, 1000:
        parameters = {"Prefix": "42/a", "Delimiter": "/", "MaxUploads": count}
        assert pages(s3, **parameters) == pages(with_table, **parameters)

    for prefix in "", "42":
        assert error_of(s3.list_multipart_uploads, Bucket="scans", Prefix=prefix) == (403, "AccessDenied")


@pytest.mark.parametrize("prefix, encoded", [("+84901/", "%2B84901/"), ("100%/", "100%25/"), ("hà nội", "h%C3%A0%20n%E1%BB%99i")])
def test_an_encoded_listing_encodes_its_prefix(gateway, prefix, encoded):
    gateway.s3.put_object(Bucket="records", Key=prefix + "1")
    for call in gateway.s3.list_objects, gateway.s3.list_objects_v2:
        page = call(Bucket="records", Prefix=prefix, EncodingType="url")
        assert (page["Prefix"], names(page)[0]) == (encoded, [encoded + "1"])
