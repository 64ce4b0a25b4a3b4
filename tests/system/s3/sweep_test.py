"""The sweep deletes all garbage of objects and nothing else, and an object that fits a quota is accepted."""

import http.client
import json
import os
import random
import sys

import pytest

from copies import collections, jobs, refused
from gateway import Gateway, error_of
from harness import BIN, PROBE, ROOT, path, say, wait_for

sys.path.insert(0, os.path.join(ROOT, "client", "bindings", "python", "src"))

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

MIB = 1 << 20
NOW = "--grace", "0s", "--max-rate", "unlimited"


class Site:
    """A cluster with two shards per node, the collection of objects `scans`, and a gateway whose service
    may only write and read."""

    def __init__(self, clusters, *settings):
        self.cluster = clusters.local(None, shards=2)
        self.kho = self.cluster.kho
        self.kho("collection", "create", "scans", "--objects", *settings)
        self.cluster.grant(self.cluster.SERVICE, "scans", "write")
        self.gateway = Gateway(self.cluster)
        self.s3, self.expected = self.gateway.s3, {}

    def put(self, name, size):
        body = random.randbytes(size)
        self.s3.put_object(Bucket="scans", Key=name, Body=body)
        self.expected[name] = body

    def delete(self, name):
        self.s3.delete_object(Bucket="scans", Key=name)
        del self.expected[name]

    def connect(self):
        os.environ["KHO_LIBRARY"] = os.path.join(os.path.dirname(BIN), "lib", "libkho.so.1")
        import kho
        return kho.connect(self.cluster.seeds(), certs=self.cluster.admin, deadline_ms=30000,
                           refuse_objects="off")

    def other_keys(self):
        """Returns the keys of all markers, part records and chunks."""
        with self.connect() as client:
            return [record.key for page in client.scan("scans") for record in page if b"\xff" in record.key]

    def sweep(self, *options, **keywords):
        return self.kho("sweep", "--json", *options, **keywords).json()

    def check_objects(self):
        for name, body in self.expected.items():
            assert self.s3.get_object(Bucket="scans", Key=name)["Body"].read() == body, name + " is whole"

    def check_no_garbage(self):
        chunks = sum(-(-len(body) // MIB) for body in self.expected.values() if len(body) > 16 << 10)
        assert len(self.other_keys()) == chunks, "only the chunks of the current objects remain"
        self.check_objects()

    def kill_an_upload(self, name):
        """Leaves a marker and two chunks behind."""
        before = len(self.other_keys())
        url = self.gateway.client(signature_version="s3v4").generate_presigned_url(
            "put_object", {"Bucket": "scans", "Key": name})
        connection = http.client.HTTPConnection("127.0.0.1", self.gateway.port)
        connection.request("PUT", url[len(self.gateway.url):], bytes(2 * MIB + MIB // 2),
                           {"Content-Length": str(8 * MIB)})
        wait_for("the first chunks are stored", lambda: len(self.other_keys()) == before + 3)
        self.gateway.kill()
        connection.close()
        self.gateway.start()
        self.s3 = self.gateway.client()


@pytest.mark.parametrize("away", [(), ("c",)], ids=["all-nodes", "node-away"])
def test_no_garbage_remains(clusters, away):
    site = Site(clusters, *(("--separator", "/") if away else ()))
    for name, size in ("42/kept", MIB + 1), ("42/replaced", 2 * MIB), ("/shrunk", MIB), ("deleted", 20000):
        site.put(name, size)
    site.cluster.kill(*away)
    site.put("42/replaced", 30000)
    site.put("/shrunk", 10)
    site.delete("deleted")
    site.kill_an_upload("42/kept")
    upload = {"Bucket": "scans", "Key": "parts"}
    upload["UploadId"] = site.s3.create_multipart_upload(**upload)["UploadId"]
    site.s3.upload_part(**upload, PartNumber=1, Body=b"first attempt")
    etag = site.s3.upload_part(**upload, PartNumber=1, Body=bytes(20000))["ETag"]

    say("the default grace periods keep everything")
    result = site.sweep()
    assert (result["deleted"], result["waiting"], result["waiting_bytes"]) == (0, 4, 3 * MIB + 20000)
    assert site.sweep(*NOW, "--upload-grace", "0s", "--plan")["uploads_aborted"] == 2

    say("an unfinished upload survives a sweep")
    result = site.sweep("scans", *NOW)
    assert (result["deleted"], result["deleted_bytes"], result["uploads_aborted"]) == (4, 3 * MIB + 20000, 0)
    site.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    site.expected["parts"] = bytes(20000)

    result = site.sweep(*NOW, "--upload-grace", "0s")
    assert (result["deleted"], result["deleted_bytes"], result["uploads_aborted"]) == (3, 2 * MIB + 13, 1)
    site.check_no_garbage()
    if away:
        say("the node that was away brings nothing back")
        site.cluster.start(*away)
        site.kho("repair")
        site.cluster.kill("b")
        site.check_no_garbage()


@pytest.mark.slow
def test_a_quota_counts_all_shards_and_a_sweep_frees_it(clusters):
    site = Site(clusters, "--quota", "12M")
    site.put("large", 9 * MIB)  # This is more than the share of one shard.
    for number in range(8):
        site.put("small/%d" % number, 100)
    for number in range(4):  # Some of these names belong to the other shard.
        assert error_of(site.s3.put_object, Bucket="scans", Key="more/%d" % number,
                        Body=random.randbytes(5 * MIB))[1] == "QuotaExceeded"
    site.check_no_garbage()

    say("the sweep can touch a head although one shard has used up the whole quota")
    site.put("large", 2 * MIB)
    site.kho("collection", "set", "scans", "--quota", "11M", "--yes")
    assert error_of(site.s3.put_object, Bucket="scans", Key="large", Body=bytes(MIB))[1] == "QuotaExceeded"
    assert site.sweep(*NOW)["deleted_bytes"] == 9 * MIB
    site.put("again", 8 * MIB)
    site.check_no_garbage()


@pytest.mark.slow
def test_the_repair_daemon_sweeps_and_reports(clusters):
    site = Site(clusters)
    site.put("scan", MIB)
    site.put("scan", 2 * MIB)
    site.kho(*PROBE, expect=None)  # This creates the collection for the daemon's job record.
    daemon = site.cluster.agent("repair", "--grace", "1s", "--json")

    def reported(member):
        return (jobs(site.cluster)["repair"] or {}).get(member)

    wait_for("the first, full pass", lambda: reported("bytes_swept") == MIB)
    site.put("scan", 30000)
    site.put("other", 20000)
    site.delete("other")
    wait_for("the passes that follow the feed", lambda: reported("bytes_swept") == 3 * MIB + 20000)
    site.check_no_garbage()
    assert reported("sweep_failures") == 0 and reported("sweep_at_ms") > 0

    say("an object that lacks a chunk is reported")
    site.put("scan", 2 * MIB)
    wait_for("the old chunk is swept", lambda: len(site.other_keys()) == 2)
    with site.connect() as client:
        client.delete("scans", site.other_keys()[0])
        client.put("scans", "scan", client.get("scans", "scan"))
    wait_for("the broken object", lambda: reported("objects_broken") == 1)
    log = daemon.stop().out.decode()
    events = [event for event in map(json.loads, log.splitlines()) if event["event"] == "sweep_ended"]
    assert sum(event["deleted"] for event in events) == 5 and events[-1]["code"] == "EOBJECTCHUNK"
    assert ": scan:" not in log, "the log has no names of objects"
    refused(site.kho("sweep", "--json", expect=None), "EOBJECTCHUNK", "scans: scan:")


@pytest.mark.slow
def test_objects_and_records_never_replace_each_other(clusters):
    cluster = clusters.local("notes")
    cluster.kho("collection", "create", "scans", "--objects")
    assert [(row["objects"], row["separator"]) for row in collections(cluster).values()] == \
        [(False, None), (True, "\0")]
    assert "byte FF" in cluster.kho("collection", "create", "x", "--objects", "--separator", "%FF", expect=None).text
    refused(cluster.kho("collection", "create", "notes", "--objects", "--if-missing", "--json", expect=None),
            "EMEDIUMTYPE")
    assert "holds records" in cluster.kho("sweep", "notes", expect=2).text
    refused(cluster.kho("collection", "rename", "scans", "notes", "--take-over", "--yes", "--json", expect=None),
            "EMEDIUMTYPE", "objects cannot replace records")

    say("a policy creates a collection of objects, but cannot change the kind of one")
    policy = cluster.kho("policy", "export").out.decode()

    def apply(text, **options):
        with open(path("policy"), "w") as file:
            file.write(text)
        return cluster.kho("policy", "apply", path("policy"), "--yes", **options)

    assert "cannot be changed" in apply(policy.replace("objects = on", "objects = off"), expect=2).text
    for _ in range(2):
        apply(policy.replace("[end]", "[collection photos]\nobjects = on\n[end]"))
    assert collections(cluster)["photos"]["separator"] == "\0"

    say("a restored point keeps its kind, although the name has passed to the other one")
    backup = path("backups"), "--unencrypted"
    cluster.kho("put", "notes", "key", "value")
    cluster.kho("backup", "create", *backup)
    cluster.kho("collection", "drop", "notes", "--yes")
    cluster.kho("collection", "create", "notes", "--objects")
    refused(cluster.kho("restore", backup[0], "notes", "--take-over", "--yes", "--json", expect=None), "EMEDIUMTYPE")
    cluster.kho("restore", backup[0], "notes", "--point", "1", "--as", "old", "--yes")
    assert not collections(cluster)["old"]["objects"] and cluster.kho("get", "old", "key").out == b"value"
