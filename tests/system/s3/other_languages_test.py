"""A program that has only an S3 library exchanges Vietnamese metadata with libkho, uses versions and expiry times,
and updates a record safely as the guide shows."""

import email.header
import http.client
import json
import os
import re
import time
from pathlib import Path

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest

from gateway import ACCESS_KEY, SECRET, Gateway
from harness import ROOT, path, run
from raw_objects import connect
from tools_test import TOOLS, need

pytestmark = pytest.mark.unsanitized

VERSION, IF_VERSION, EXPIRES = "x-amz-kho-version", "x-amz-kho-if-version", "x-amz-kho-expires"
LATER = int(time.time()) + 86400
OFFICE = "Phường Bến Nghé"
KINDS = pytest.mark.parametrize("bucket, size", [("permits", 1), ("scans", 1), ("scans", 20000)])


@pytest.fixture(scope="module")
def site(clusters):
    site = clusters.local("lasting")
    for name, *options in ("permits",), ("scans", "--objects"):
        site.kho("collection", "create", name, "--expiry", "on", *options)
        site.admit(name)
    site.gateway, site.client = Gateway(site), connect(site, site.service, refuse_objects=None)
    site.s3 = site.gateway.s3
    return site


def send(site, method, target, headers=(), body=b""):
    headers = {name: str(value) for name, value in dict(headers).items()}
    request = botocore.awsrequest.AWSRequest(method, site.gateway.url + target, headers, body)
    botocore.auth.S3SigV4Auth(botocore.credentials.Credentials(ACCESS_KEY, SECRET), "s3", "vn").add_auth(request)
    connection = http.client.HTTPConnection("127.0.0.1", site.gateway.port)
    connection.request(method, target, body, dict(request.headers))
    response = connection.getresponse()
    response.read()
    connection.close()
    return response


def store(site, name, metadata, data=b"x"):
    with site.client.create_object("scans", name, metadata=metadata) as file:
        file.write(data)


def tool(site, *args):
    return run("env", "-i", "PATH=" + os.environ["PATH"], "HOME=" + path(), "NODE_PATH=" + TOOLS + "/node_modules",
               "AWS_ENDPOINT_URL=" + site.gateway.url, "AWS_REGION=vn", "AWS_ACCESS_KEY_ID=" + ACCESS_KEY,
               "AWS_SECRET_ACCESS_KEY=" + SECRET, *args, within=300)


@pytest.mark.parametrize("text", [OFFICE, " ễ\t=?a?=  𡨸 ", "a" + "ễ" * 2700], ids=["short", "odd", "longest"])
def test_metadata_is_sent_as_encoded_words_and_survives_a_copy(site, text):
    store(site, "a", {"office": text})
    seen = site.s3.head_object(Bucket="scans", Key="a")["Metadata"]
    words = seen["office"].split()
    assert all(word.isascii() and len(word) <= 75 for word in words)
    assert "".join(bytes.decode(*email.header.decode_header(word)[0]) for word in words) == text
    site.s3.copy_object(Bucket="scans", Key="b", CopySource="scans/a", Metadata=seen, MetadataDirective="REPLACE")
    assert site.client.stat_object("scans", "b").metadata == {"office": text}


def test_only_valid_words_with_more_than_ascii_are_decoded(site):
    kept = ["=?UTF-8?Q?=C3=A9=0D=0Aa:b?=", "=?UTF-8?Q?=C3=A9=00?=", "=?UTF-8?Q?=C3?=", "=?UTF-8?Q?a?=", "=?UTF-8?B?=",
            "=?UTF-8?B?!!!!?=", "=?UTF-8?Q?=C3=A9=?=", "=?windows-1258?Q?=E9?=", "a =? b"]
    for sent, stored in [("in =?utf-8?q?Hu=E1=BA=BF_?= =?UTF-8?b?SHXhur8=?= now", "in Huế Huế now"), *zip(kept, kept)]:
        site.s3.put_object(Bucket="scans", Key="c", Metadata={"a": sent})
        assert site.client.stat_object("scans", "c").metadata["a"] == stored
        assert sent != stored or site.s3.head_object(Bucket="scans", Key="c")["Metadata"] == {"a": sent}


def test_standard_headers_are_ascii_too(site):
    for stored, sent in [('inline; filename="Huế; \\"1.pdf"; a=b',
                          "inline; filename*=UTF-8''Hu%E1%BA%BF%3B%20%221.pdf; a=b"),
                         ("inline; name=é; filename*=UTF-8''e", "inline; name*=UTF-8''%C3%A9; filename*=UTF-8''e"),
                         ("inline; filename=é; filename*=UTF-8''e", "inline; filename=%C3%A9; filename*=UTF-8''e"),
                         ("é", "%C3%A9")]:
        store(site, "d", {"content-disposition": stored})
        assert site.s3.head_object(Bucket="scans", Key="d")["ContentDisposition"] == sent


def test_awscli_copies_a_large_object_with_vietnamese_metadata(site):
    store(site, "large", {"office": OFFICE}, bytes(9 << 20))
    tool(site, need("aws"), "--endpoint-url", site.gateway.url, "s3", "cp", "s3://scans/large", "s3://scans/copy")
    assert site.client.stat_object("scans", "copy").metadata["office"] == OFFICE


@KINDS
def test_a_version_guards_a_write_although_the_value_is_the_same(site, bucket, size):
    target, body = f"/{bucket}/v{size}", bytes(size)
    first = send(site, "PUT", target, body=body).headers[VERSION]
    assert first == site.kho("stat", bucket, f"v{size}", "--json").json()["version"]
    second = send(site, "PUT", target, {IF_VERSION: first}, body).headers[VERSION]
    for method, more in ("PUT", {}), ("DELETE", {}), ("PUT", {"x-amz-copy-source": target, EXPIRES: 0}):
        assert send(site, method, target, {IF_VERSION: first, **more}).status == 412
    assert send(site, "PUT", f"{target}?{IF_VERSION}={first}").status == 412
    assert [send(site, "PUT", target, {IF_VERSION: text}).status for text in ("", "0-00000000", "*")] == [400] * 3
    assert [send(site, method, target).headers[VERSION] for method in ("GET", "HEAD")] == [second] * 2
    assert [send(site, method, target, {IF_VERSION: second}).status for method in ("DELETE", "PUT")] == [204, 404]


@KINDS
def test_a_request_sets_and_sees_the_expiry_time(site, bucket, size):
    target = f"/{bucket}/e{size}"
    itself = {"x-amz-copy-source": target}

    def put(headers, body=b""):
        return send(site, "PUT", target, headers, body).status, int(send(site, "GET", target).getheader(EXPIRES, 0))

    assert put({EXPIRES: LATER}, bytes(size)) == (200, LATER)
    assert put({**itself, "x-amz-metadata-directive": "REPLACE"}) == (200, LATER)
    for wrong in 3600, LATER * 1000, "30d", "":
        assert put({EXPIRES: wrong}) == put({EXPIRES: wrong, "if-match": "*"}) == (400, LATER)
    assert put({**itself, EXPIRES: LATER + 1}) == (200, LATER + 1)
    assert put({}) == (200, 0)
    assert put({EXPIRES: int(time.time()) - 5})[0] == 200
    site.kho("expire")
    assert send(site, "HEAD", target).status == 404


def test_a_completion_takes_the_headers_and_other_requests_refuse_them(site):
    stale, current = (send(site, "PUT", "/scans/m").headers[VERSION] for _ in range(2))
    upload = site.s3.create_multipart_upload(Bucket="scans", Key="m")["UploadId"]
    target = "/scans/m?uploadId=" + upload
    etag = send(site, "PUT", target + "&partNumber=1", body=b"x").headers["ETag"]
    for method, other in (("POST", "/scans/m?uploads"), ("PUT", target + "&partNumber=1"), ("GET", "/scans/m"),
                          ("POST", "/scans?delete")):
        for headers in {EXPIRES: LATER}, {IF_VERSION: stale}:
            assert send(site, method, other, headers).status == 501
    assert send(site, "PUT", "/scans/m", {VERSION: stale}).status == 501
    assert send(site, "PUT", "/lasting/m", {EXPIRES: LATER}).status == 400
    site.kho("collection", "set", "lasting", "--expiry", "on", "--yes")
    assert send(site, "PUT", "/lasting/m", {EXPIRES: LATER}).status == 200
    parts = b"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part></CompleteMultipartUpload>"
    assert send(site, "POST", target, {IF_VERSION: stale}, parts % etag.encode()).status == 412
    version = send(site, "POST", target, {IF_VERSION: current, EXPIRES: LATER}, parts % etag.encode()).headers[VERSION]
    found = send(site, "HEAD", "/scans/m").headers
    assert (found[VERSION], found[EXPIRES]) == (version, str(LATER))


def test_the_guide_updates_a_record_from_nodejs(site):
    if not os.path.isdir(TOOLS + "/node_modules"):
        pytest.skip("the AWS SDK is missing; run tests/lib/install-deps --s3-tools")
    guide = Path(ROOT, "client/doc/objects.md").read_text(encoding="utf-8")
    module, usage = re.findall(r"^```js\n(.*?)^```$", guide, re.M | re.S)
    Path(path("update.cjs")).write_text(module, encoding="utf-8")
    target = "/permits/001099012345"
    send(site, "PUT", target, {EXPIRES: LATER}, b'{"renewals": 0}')
    version = tool(site, need("node"), "-e", usage).out.decode().strip()
    assert version == send(site, "HEAD", target).headers[VERSION]
    tool(site, need("node"), "-e", """
        const {update} = require("./update.cjs");
        let rivals = 3;  // Each gets in between a read and its write.
        update("permits", "001099012345", async permit => {
            if (rivals-- > 0)
                await update("permits", "001099012345", other => ({renewals: other.renewals + 10}));
            return {renewals: permit.renewals + 1};
        });""")
    assert json.loads(site.kho("get", "permits", "001099012345").out) == {"renewals": 32}
    assert send(site, "HEAD", target).headers[EXPIRES] == str(LATER)


def test_an_update_can_keep_a_time_that_has_passed(site):
    """The record stays readable until the next pass deletes it."""
    past = int(time.time()) - 60
    while send(site, "PUT", "/permits/late", {EXPIRES: past}).status == 400 and past < time.time():
        past += 1
    time.sleep(max(0, past + 61.1 - time.time()))
    version = send(site, "HEAD", "/permits/late").headers[VERSION]
    assert [send(site, "PUT", "/permits/late", {IF_VERSION: version, EXPIRES: at}).status
            for at in (past - 1, past)] == [400, 200]
