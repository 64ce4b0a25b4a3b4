"""No service and no command changes a record of a locked collection, and the guide "Keep an archive" works as it is written."""

import io
import os
import random
import time
from pathlib import Path

import pytest

import raw_objects
from copies import collections, ledger_entry, records, refused
from gateway import Gateway, error_of
from guide import blocks
from harness import BIN, Program, path, say, wait_for

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

MIB = 1 << 20
INVOICES, SCANS, KEY = "invoices-2027", "scans-2027", "2027-03-14/0001"
TEN_YEARS_S = 10 * 31557600


def follow(cluster, heading, index=0):
    environment = {"PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": cluster.seeds(), "KHO_CERTS": cluster.admin}
    return Program("bash", "-ec", blocks("archive.md", heading)[index], environment=environment).wait()


def is_locked(cluster, *args, mentions=()):
    refused(cluster.kho(*args, "--json", expect=6), "ELOCKED", *mentions)


def stored(cluster, name):
    """Returns the keys and versions of all records, including chunks."""
    return {record.key: record.version for page in raw_objects.connect(cluster).list(name) for record in page}


def test_the_archive_of_the_guide_cannot_be_altered(clusters):
    cluster = clusters.local(None)
    Path(path("invoice.pdf")).write_bytes(random.randbytes(MIB + 1))
    cluster.kho("key", "add", "backup.key")
    assert "cannot be undone" in " ".join(cluster.kho("collection", "create", "slip", "--locked-for", "10y", expect=2).text.split())
    follow(cluster, "Create a collection per year")
    follow(cluster, "Store records")
    before = stored(cluster, INVOICES), stored(cluster, SCANS)
    follow(cluster, "Store records")
    assert follow(cluster, "List by date").out.decode() == KEY + "\n"
    assert collections(cluster)[INVOICES]["locked_for_s"] == TEN_YEARS_S
    assert "2 collections" in cluster.kho("status", "--no-probe", expect=None).text

    say("a service repeats its put, and changes nothing")
    billing = "--certs", cluster.issue("service", "billing")
    cluster.kho("put", INVOICES, KEY, '{"total": 1200}', *billing)
    is_locked(cluster, "put", INVOICES, KEY, "void", *billing)
    is_locked(cluster, "del", INVOICES, KEY, *billing)
    stranger = "--certs", cluster.issue("service", "stranger")
    assert f"{SCANS} write " in " ".join(cluster.kho("put", SCANS, "new", "@invoice.pdf", *stranger, expect=10).text.split())

    say("nor does an admin")
    is_locked(cluster, "put", SCANS, KEY + ".pdf", "void")
    is_locked(cluster, "del", SCANS, KEY + ".pdf")
    Path(path("void.jsonl")).write_text('{"id": "%s"}\n' % KEY)
    for plan in ("--plan",), ():
        is_locked(cluster, "import", INVOICES, "void.jsonl", "--key", "id", "--yes", *plan, mentions=["--if-absent"])
    is_locked(cluster, "erase", INVOICES, "--group", "2027-03-14", "--receipt", "receipts", mentions=["nothing was deleted"])
    is_locked(cluster, "erase", SCANS, KEY + ".pdf", "--receipt", "receipts", mentions=["nothing was deleted"])
    is_locked(cluster, "collection", "drop", INVOICES, "--permanent", "--yes", mentions=[KEY])
    is_locked(cluster, "collection", "rename", INVOICES, "old")
    is_locked(cluster, "collection", "set", INVOICES, "--locked-for", "9y", "--yes", mentions=["lengthened"])
    is_locked(cluster, "collection", "set", INVOICES, "--retention", "9y", "--yes", mentions=["retention"])
    follow(cluster, "Protect the archive")
    follow(cluster, "Protect the archive", 1)
    is_locked(cluster, "restore", "backups", INVOICES, "--take-over", "--yes", "--key-file", "backup.key")
    assert (stored(cluster, INVOICES), stored(cluster, SCANS)) == before

    say("an empty collection can be dropped")
    cluster.kho("collection", "create", "slip", "--locked-for", "10y", "--yes")
    cluster.kho("collection", "drop", "slip", "--permanent", "--yes")
    assert "slip" not in collections(cluster)


def test_a_refused_or_repeated_upload_stores_no_chunks(clusters):
    cluster = clusters.local(None)
    kho = raw_objects.binding()
    raw_objects.connect(cluster).create_collection("scans", objects=True, locked_for=3600)
    cluster.kho("collection", "create", "files", "--objects")
    for name in "scans", "files":
        cluster.grant(cluster.SERVICE, name, "write,list")
    s3, body = Gateway(cluster).s3, random.randbytes(2 * MIB + 1)
    client = raw_objects.connect(cluster, cluster.service, refuse_objects="on")

    def upload(data):
        named = {"Bucket": "scans", "Key": "parts"}
        named["UploadId"] = s3.create_multipart_upload(**named)["UploadId"]
        try:
            tag = s3.upload_part(**named, PartNumber=1, Body=io.BytesIO(data))["ETag"]
            return s3.complete_multipart_upload(**named, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": tag}]})["ETag"]
        except Exception:
            s3.abort_multipart_upload(**named)
            raise

    def put_all():
        bodies = {"big": body, "small": b"a"}
        return [upload(body), *(s3.put_object(Bucket="scans", Key=key, Body=data)["ETag"] for key, data in bodies.items())]

    tags, before = put_all(), stored(cluster, "scans")
    assert put_all() == tags
    denied = 403, "AccessDenied"
    assert error_of(upload, data=body[::-1]) == denied
    assert error_of(s3.put_object, Bucket="scans", Key="big", Body=body[:-1] + bytes([body[-1] ^ 1])) == denied
    assert error_of(s3.put_object, Bucket="scans", Key="big", Body=body, Metadata={"state": "void"}) == denied
    assert error_of(s3.copy_object, Bucket="scans", Key="small", CopySource="scans/big") == denied
    assert error_of(s3.delete_object, Bucket="scans", Key="big") == denied
    error, = s3.delete_objects(Bucket="scans", Delete={"Objects": [{"Key": "small"}]})["Errors"]
    assert error["Code"] == "AccessDenied"
    with pytest.raises(kho.Error) as raised, client.create_object("scans", "small") as file:
        file.write(body)
    assert raised.value.name == "ELOCKED"
    assert stored(cluster, "scans") == before

    say("an abandoned upload is swept, and the objects stay whole")
    raw_objects.begin_upload(s3, "scans", "abandoned", body)
    abandoned, = s3.list_multipart_uploads(Bucket="scans")["Uploads"]
    s3.abort_multipart_upload(Bucket="scans", Key="abandoned", UploadId=abandoned["UploadId"])
    cluster.kho("sweep", "scans", "--grace", "0s", "--max-rate", "unlimited")
    assert stored(cluster, "scans") == before
    assert s3.get_object(Bucket="scans", Key="parts")["Body"].read() == body

    say("in any collection, a false condition is noticed before the first chunk")
    cluster.kho("put", "files", "report", "-", "--if-absent", stdin=body)
    counted = cluster.kho("status", "--json", "--no-probe", expect=None).json()["collection_stats"]
    cluster.kho("put", "files", "report", "-", "--if-absent", stdin=body, expect=9)
    assert cluster.kho("status", "--json", "--no-probe", expect=None).json()["collection_stats"] == counted


@pytest.mark.slow
def test_records_leave_only_after_their_lock(clusters):
    cluster = clusters.local(None)
    client = raw_objects.connect(cluster)
    cluster.kho("key", "add", "backup.key")
    cluster.kho("collection", "create", "events", "--expiry", "on")
    cluster.kho("put", "events", "erased", "before the lock")
    cluster.kho("erase", "events", "erased", "--receipt", "receipts")
    cluster.kho("collection", "set", "events", "--locked-for", "20s", "--yes")
    cluster.kho("put", "events", "kept", "value", "--expires", "1s")
    before = records(cluster, "events")

    say("neither an expiry time, a forged entry of the ledger nor a relative gets round the lock")
    ledger, = next(info.ledgers for info in client.collections() if info.name == "events")
    client.put(ledger, ledger_entry("kept", client.stat("events", "kept").version.counter + 1), b"")
    time.sleep(2)
    cluster.kho("expire", "events")
    cluster.kho("backup", "create", "backups", "--key-file", "backup.key", expect=None)
    cluster.kho("restore", "backups", "events", "--as", "trial", "--key-file", "backup.key", expect=None)
    assert records(cluster, "events") == records(cluster, "trial") == before
    cluster.kho("collection", "drop", "trial", "--permanent", "--yes")

    drop = "collection", "drop", "events", "--yes"
    wait_for("the end of the lock", lambda: time.sleep(1) or cluster.kho(*drop, expect=None).code == 0, 60)
    cluster.kho("trash", "empty", "--yes")
