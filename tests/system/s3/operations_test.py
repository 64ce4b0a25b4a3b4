"""S3's operations on records and on objects, through a gateway with a service's certificate. A
refused request gets S3's own error, and stores nothing."""

import base64
import concurrent.futures
import contextlib
import datetime
import hashlib
import http.client
import itertools
import os
import re
import urllib.parse
import zlib

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import pytest

import raw_objects
from gateway import ACCESS_KEY, SECRET, Gateway, error_of

MIB = 1 << 20
numbers = itertools.count()


@pytest.fixture(scope="module")
def site(clusters):
    return Gateway(clusters.local(collection=None))


@pytest.fixture
def s3(site):
    return site.s3


def create(site, kind, *options):
    name = "%s-%d" % (kind, next(numbers))
    site.cluster.kho("collection", "create", name, *(["--objects"] if kind == "objects" else []), *options)
    site.cluster.admit(name)
    return name


@pytest.fixture(params=["records", "objects"])
def bucket(request, site):
    return create(site, request.param)


@pytest.fixture
def objects(site):
    return create(site, "objects")


@pytest.fixture
def records(site):
    return create(site, "records")


def read(s3, bucket, key, **options):
    return s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read()


def keys(s3, bucket):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def send(site, method, target, body=b"", **headers):
    """Sends a signed request that boto3 would not build. Returns the status, and the code of the
    error or else the body."""
    request = botocore.awsrequest.AWSRequest(
        method, site.url + target, {name.replace("_", "-"): value for name, value in headers.items()}, body)
    botocore.auth.S3SigV4Auth(botocore.credentials.Credentials(ACCESS_KEY, SECRET), "s3", "us-east-1").add_auth(request)
    connection = http.client.HTTPConnection("127.0.0.1", site.port)
    connection.request(method, target, body, dict(request.headers))
    response = connection.getresponse()
    text = response.read()
    connection.close()
    return response.status, re.search(b"<Code>(.*)</Code>", text)[1].decode() if response.status >= 400 else text


def b64(digest):
    return base64.b64encode(digest).decode()


def test_records_are_shared_with_libkho(site, s3, records):
    kho = site.cluster.kho
    for size in 0, 300, 16 * MIB:
        value = os.urandom(size)
        kho("put", records, "từ libkho/%d" % size, "-", stdin=value)
        assert read(s3, records, "từ libkho/%d" % size) == value
        etag = s3.put_object(Bucket=records, Key="from s3", Body=value, ContentType="text/plain")["ETag"]
        assert kho("get", records, "from s3").out == value
        assert re.fullmatch('"[0-9a-f]{32}-1"', etag)
        head = s3.head_object(Bucket=records, Key="từ libkho/%d" % size)
        assert (head["ETag"], head["ContentLength"], head["ContentType"]) == (etag, size, "application/octet-stream")
    s3.delete_object(Bucket=records, Key="from s3")
    assert kho("get", records, "from s3", "--json", expect=None).json()["code"] == "ENOTFOUND"


def test_records_refuse_what_needs_objects(site, s3, records, objects):
    large = bytes(16 * MIB + 1)
    s3.put_object(Bucket=objects, Key="large", Body=large)
    assert error_of(s3.put_object, Bucket=records, Key="k", Body=large) == (400, "EntityTooLarge")
    assert error_of(s3.copy_object, Bucket=records, Key="k", CopySource=objects + "/large") == (400, "EntityTooLarge")
    with pytest.raises(s3.exceptions.ClientError, match="InvalidRequest.*--objects"):
        s3.create_multipart_upload(Bucket=records, Key="k")
    assert error_of(s3.upload_part, Bucket=records, Key="k", UploadId="01" * 16, PartNumber=1) == (404, "NoSuchUpload")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=records)
    assert keys(s3, records) == []


def test_ranges(site, s3, bucket):
    value = os.urandom(2 * MIB + 10)
    size, etag = len(value), s3.put_object(Bucket=bucket, Key="k", Body=value)["ETag"]
    for text, first, last in (("0-0", 0, 0), ("%d-%d" % (MIB - 1, MIB), MIB - 1, MIB), ("5-", 5, size - 1),
                              ("-7", size - 7, size - 1), ("-99999999", 0, size - 1), ("9-99999999", 9, size - 1)):
        response = s3.get_object(Bucket=bucket, Key="k", Range="bytes=" + text)
        assert response["ContentRange"] == "bytes %d-%d/%d" % (first, last, size)
        assert response["Body"].read() == value[first:last + 1]
    for text in "%d-" % size, "-0":
        assert error_of(s3.get_object, Bucket=bucket, Key="k", Range="bytes=" + text) == (416, "InvalidRange")
    for text in "bytes=5-4", "bytes=0-1,3-4", "bytes=-", "lines=1-2":
        assert read(s3, bucket, "k", Range=text) == value
    assert send(site, "GET", "/%s/k" % bucket, range="bytes=1-2", if_range=etag) == (206, value[1:3])
    assert send(site, "GET", "/%s/k" % bucket, range="bytes=1-2", if_range='"earlier"') == (200, value)


def test_conditions(site, s3, bucket):
    target = "/%s/k" % bucket
    assert send(site, "PUT", target, b"0", if_match="*") == (404, "NoSuchKey")
    assert send(site, "PUT", target, b"1", if_none_match="*") == (200, b"")
    head = s3.head_object(Bucket=bucket, Key="k")
    etag, second = head["ETag"], datetime.timedelta(seconds=1)
    for method, condition in itertools.product(("PUT", "DELETE"), (
            {"if_none_match": "*"}, {"if_none_match": etag}, {"if_match": '"other"'}, {"if_match": "W/" + etag},
            {"if_none_match": '"*"'}, {"if_unmodified_since": "Sat, 29 Oct 1994 19:43:31 GMT"})):
        assert send(site, method, target, b"2", **condition) == (412, "PreconditionFailed")
    assert send(site, "DELETE", target, x_amz_if_match_size="2") == (412, "PreconditionFailed")
    assert send(site, "GET", target, if_match='"other", ' + etag) == (200, b"1")
    assert send(site, "GET", target, if_none_match="W/" + etag) == (304, b"")
    assert error_of(s3.get_object, Bucket=bucket, Key="k", IfModifiedSince=head["LastModified"]) == (304, "304")
    assert read(s3, bucket, "k", IfModifiedSince=head["LastModified"] - second) == b"1"
    assert read(s3, bucket, "k", IfMatch=etag, IfUnmodifiedSince=head["LastModified"] - second) == b"1"
    assert send(site, "DELETE", target, if_match=etag, x_amz_if_match_size="1") == (204, b"")
    assert keys(s3, bucket) == []


def test_conditional_puts_lose_no_update(site, s3, bucket):
    def increment(_):
        while True:
            response = s3.get_object(Bucket=bucket, Key="counter")
            status, _ = send(site, "PUT", "/%s/counter" % bucket, b"%d" % (int(response["Body"].read()) + 1),
                             if_match=response["ETag"])
            if status != 412:
                return status

    s3.put_object(Bucket=bucket, Key="counter", Body=b"0")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        statuses = list(pool.map(increment, range(40)))
    # Two later writes can hide the outcome of a contended one, which is then answered with 500.
    assert set(statuses) <= {200, 500} and 30 <= statuses.count(200) <= int(read(s3, bucket, "counter")) <= 40


def test_metadata_and_its_overrides(s3, objects):
    stored = {"ContentType": "image/tiff", "ContentLanguage": "vi", "CacheControl": "no-store",
              "Metadata": {"case": "2026/417", "empty": ""}}
    etag = s3.put_object(Bucket=objects, Key="k", Body=b"scan", **stored)["ETag"]
    assert etag == '"%s"' % hashlib.md5(b"scan").hexdigest()
    s3.copy_object(Bucket=objects, Key="copy", CopySource=objects + "/k", ContentType="ignored/type")
    for key in "k", "copy":
        head = s3.head_object(Bucket=objects, Key=key)
        assert {name: head[name] for name in stored} == stored
    response = s3.get_object(Bucket=objects, Key="k", ResponseContentType="a/b\r\nSet-Cookie: c")
    assert response["ContentType"] == "a/b  Set-Cookie: c" and response["ContentLanguage"] == "vi"
    assert error_of(s3.put_object, Bucket=objects, Key="x", Metadata={"a": "b" * 8192}) == (400, "MetadataTooLarge")


def test_copies_between_the_kinds(s3, records, objects):
    for size in 0, 100, 3 * MIB + 1:
        value = os.urandom(size)
        s3.put_object(Bucket=records, Key="a +%?/é", Body=value)
        for source, to in (records, objects), (objects, objects), (objects, records), (records, records):
            key = "a +%?/é" if source != to else "copy"
            result = s3.copy_object(Bucket=to, Key=key, CopySource={"Bucket": source, "Key": "a +%?/é"})
            assert read(s3, to, key, IfMatch=result["CopyObjectResult"]["ETag"]) == value
    for source, error in ((objects + "/absent", (404, "NoSuchKey")), ("absent/k", (404, "NoSuchBucket")),
                          (objects, (400, "InvalidArgument")), (objects + "/copy?versionId=1", (400, "InvalidArgument"))):
        assert error_of(s3.copy_object, Bucket=objects, Key="refused", CopySource=source) == error
    assert keys(s3, objects) == ["a +%?/é", "copy"]


def test_batch_delete_has_a_result_per_key(site, s3, bucket):
    etags = {key: s3.put_object(Bucket=bucket, Key=key, Body=key)["ETag"] for key in ("a<&", "b", "c", "d")}
    body = ("<Delete><Object><Key>a&lt;&amp;</Key></Object><Object><Key>absent</Key></Object>"
            "<Object><Key>b</Key><ETag>%s</ETag></Object><Object><Key>c</Key><ETag>%s</ETag></Object>"
            "<Object><Key>d</Key><VersionId>7</VersionId></Object><Object><Key/></Object></Delete>"
            % (etags["b"], etags["b"]))
    status, text = send(site, "POST", "/%s?delete" % bucket, body.encode())
    assert status == 200 and re.findall(rb"<Deleted><Key>([^<]*)", text) == [b"a&lt;&amp;", b"absent", b"b"]
    assert re.findall(rb"<Code>([^<]*)", text) == [b"PreconditionFailed", b"NoSuchVersion", b"InvalidArgument"]
    assert keys(s3, bucket) == ["c", "d"]


def test_malformed_documents_delete_nothing(site, s3, records):
    s3.put_object(Bucket=records, Key="k", Body=b"v")
    key = "<Object><Key>k</Key></Object>"
    for body in ("", "<Delete/>", "<Delete>" + key, "<Other>%s</Other>" % key, "<Delete>%s</Delete>" % (key * 1001),
                 "<Delete>%s<Object><Key><a/></Key></Object></Delete>" % key,
                 "<Delete>%s<Object><Key>k</Key><Unknown/></Object></Delete>" % key,
                 "<!DOCTYPE Delete [<!ENTITY k 'k'>]><Delete><Object><Key>&k;</Key></Object></Delete>",
                 "<Delete %s>%s</Delete>" % (" ".join("a%d=''" % i for i in range(200000)), key)):
        assert send(site, "POST", "/%s?delete" % records, body.encode()) == (400, "MalformedXML"), body[:80]
    assert send(site, "POST", "/%s?delete" % records, bytes(4 * MIB + 1)) == (400, "EntityTooLarge")
    assert keys(s3, records) == ["k"]


def test_unsupported_features_are_refused(site, s3, objects):
    for name, value in {"acl": "public-read", "grant-read": "id=a", "server-side-encryption": "aws:kms",
                        "server-side-encryption-customer-algorithm": "AES256", "object-lock-mode": "COMPLIANCE",
                        "object-lock-legal-hold": "ON", "tagging": "a=b", "storage-class": "GLACIER",
                        "write-offset-bytes": "0", "mfa": "1 2", "sdk-checksum-algorithm": "SHA512"}.items():
        for method, query in ("PUT", ""), ("POST", "?uploads"):
            target = "/%s/k%s" % (objects, query)
            assert send(site, method, target, b"v", **{"x-amz-" + name: value}) == (501, "NotImplemented"), name
    assert send(site, "PUT", "/%s/k" % objects, b"v", content_range="bytes 1-1/2") == (501, "NotImplemented")
    for query in "acl", "tagging", "retention", "legal-hold", "partNumber=1", "unheard-of":
        assert send(site, "PUT", "/%s/k?%s" % (objects, query), b"v") == (501, "NotImplemented"), query
    for method, query in [("PUT", "policy"), ("PUT", "lifecycle"), ("PUT", "object-lock"), ("POST", ""),
                          *itertools.product(("PUT", "DELETE"), ("versioning", "encryption"))]:
        assert send(site, method, "/%s?%s" % (objects, query)) == (501, "NotImplemented"), query
    assert keys(s3, objects) == [] and "Uploads" not in s3.list_multipart_uploads(Bucket=objects)
    s3.put_object(Bucket=objects, Key="k", ACL="private", StorageClass="STANDARD")
    assert error_of(s3.delete_object, Bucket=objects, Key="k", VersionId="7") == (404, "NoSuchVersion")
    assert s3.get_object_tagging(Bucket=objects, Key="k")["TagSet"] == []


def test_settings_are_described_and_can_be_confirmed(site, s3, objects):
    bucket, key, refused = {"Bucket": objects}, {"Bucket": objects, "Key": "k"}, (501, "NotImplemented")
    assert error_of(s3.put_object_acl, **key, ACL="private") == (404, "NoSuchKey")
    s3.put_object(**key, Body=b"v", ACL="bucket-owner-full-control", ServerSideEncryption="AES256")
    assert s3.head_object(**key)["ServerSideEncryption"] == "AES256"
    for get, put, target in (s3.get_bucket_acl, s3.put_bucket_acl, bucket), (s3.get_object_acl, s3.put_object_acl, key):
        acl = {name: get(**target)[name] for name in ("Owner", "Grants")}
        assert [(grant["Grantee"]["ID"], grant["Permission"]) for grant in acl["Grants"]] == [("kho", "FULL_CONTROL")]
        put(**target, ACL="private")
        put(**target, AccessControlPolicy=acl)
        other = {"Grantee": {"Type": "CanonicalUser", "ID": "other"}, "Permission": "FULL_CONTROL"}
        for grants in [], [*acl["Grants"], other], [{**acl["Grants"][0], "Permission": "READ"}]:
            assert error_of(put, **target, AccessControlPolicy={**acl, "Grants": grants}) == refused
        assert error_of(put, **target, ACL="public-read") == refused
    s3.put_object_tagging(**key, Tagging={"TagSet": []})
    s3.delete_object_tagging(**key)
    assert error_of(s3.put_object_tagging, **key, Tagging={"TagSet": [{"Key": "a", "Value": ""}]}) == refused
    for name in "policy", "tagging", "cors", "lifecycle", "website", "replication", "object-lock":
        assert [send(site, method, "/%s?%s" % (objects, name))[0] for method in ("GET", "DELETE")] == [404, 204]
    for name in ("accelerate encryption location logging notification ownershipControls policyStatus "
                 "publicAccessBlock requestPayment versioning").split():
        target = "/%s?%s" % (objects, name)
        assert send(site, "PUT", target, send(site, "GET", target)[1]) == (200, b""), name
    assert error_of(s3.put_bucket_versioning, **bucket, VersioningConfiguration={"Status": "Enabled"}) == refused
    assert read(s3, objects, "k") == b"v"
    expiring = create(site, "objects", "--retention", "30d")
    assert s3.get_bucket_lifecycle_configuration(Bucket=expiring)["Rules"][0]["Expiration"] == {"Days": 30}
    assert error_of(s3.delete_bucket_lifecycle, Bucket=expiring) == refused
    rounded = "/%s?lifecycle" % create(site, "objects", "--retention", "47h")
    rule = send(site, "GET", rounded)[1]
    assert b"<Days>1</Days>" in rule and send(site, "PUT", rounded, rule) == refused


def test_insecure_cluster_promises_no_encryption(clusters):
    s3, key = Gateway(clusters.local(directory="insecure", secure=False)).s3, {"Bucket": "records", "Key": "k"}
    assert error_of(s3.put_object, **key, ServerSideEncryption="AES256") == (501, "NotImplemented")
    assert "ServerSideEncryption" not in s3.put_object(**key)
    assert error_of(s3.get_bucket_encryption, Bucket="records")[0] == 404
    assert error_of(s3.put_bucket_encryption, Bucket="records", ServerSideEncryptionConfiguration={
        "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]})[0] == 501


def test_records_drop_metadata_only_if_told_to(site, s3, records, objects):
    dropping, copy = Gateway(site.cluster, "--drop-metadata").s3, {"CopySource": objects + "/k"}
    for data in {"ContentEncoding": "gzip"}, {"Metadata": {"wrapped-key": "1"}}:
        s3.put_object(Bucket=objects, Key="k", **data)
        for name, options in (("put_object", data), ("copy_object", copy),
                              ("copy_object", {**copy, **data, "MetadataDirective": "REPLACE"})):
            with pytest.raises(s3.exceptions.ClientError, match="InvalidRequest.*--objects.*--drop-metadata"):
                getattr(s3, name)(Bucket=records, Key="refused", **options)
            getattr(dropping, name)(Bucket=records, Key="dropped", **options)
    s3.copy_object(Bucket=records, Key="hints", **copy, MetadataDirective="REPLACE", CacheControl="no-cache")
    assert keys(s3, records) == ["dropped", "hints"]


def test_no_condition_or_checksum_is_ignored(site, s3, objects):
    key = "/%s/k" % objects
    upload = key + "?uploadId=" + s3.create_multipart_upload(Bucket=objects, Key="k")["UploadId"]
    assert send(site, "PUT", key, b"old") == send(site, "PUT", upload + "&partNumber=1", b"new") == (200, b"")
    copy = {"x_amz_copy_source": key}

    def parts(data=b"new", more=""):
        return ("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag>%s</Part>"
                "</CompleteMultipartUpload>" % (hashlib.md5(data).hexdigest(), more)).encode()

    for status, method, target, body, headers in (
            (400, "DELETE", key, b"", {"if_unmodified_since": "1994-10-29"}),
            (412, "PUT", key, b"", {"if_modified_since": "Fri, 01 Jan 2100 00:00:00 GMT"}),
            (412, "PUT", key, b"", {"x_amz_if_match_size": "4"}),
            (501, "PUT", key, b"", {"content_digest": "sha-256=:AAAA:"}),
            (501, "PUT", key, b"", {"x_amz_copy_source_if_match": "other"}),
            (400, "PUT", key + "2", b"", {**copy, "x_amz_copy_source_if_unmodified_since": "1994"}),
            (501, "PUT", key + "2", b"", {**copy, "x_amz_copy_source_range": "bytes=0-0"}),
            (400, "PUT", key + "2", b"body", copy),
            (501, "PUT", key + "2", b"", {**copy, "x_amz_copy_source_if_version": "1-00000000"}),
            (501, "DELETE", key, b"", {"x_amz_if_version": "1-00000000"}),
            (501, "DELETE", upload, b"", {"x_amz_if_match_initiated_time": "Fri, 01 Jan 2100 00:00:00 GMT"}),
            (400, "PUT", key, b"1\r\nv\r\n0\r\n\r\n", {"content_encoding": "aws-chunked", "x_amz_decoded_content_length": "1"}),
            (501, "POST", "/%s?delete" % objects, b"<Delete><Object><Key>k</Key></Object></Delete>", {"if_match": "a"}),
            (501, "POST", key + "?uploads", b"", {"if_none_match": "*"}),
            (501, "PUT", upload + "&partNumber=1", b"", {"if_none_match": "*"}),
            (501, "DELETE", upload, b"", {"if_match": "other"}),
            (501, "POST", upload, parts(), {"x_amz_checksum_sha512": "AAAA"}),
            (400, "POST", upload, parts(), {"x_amz_checksum_type": "COMPOSITE"}),
            (400, "POST", upload, parts(more="<ChecksumSHA512>AAAA</ChecksumSHA512>"), {})):
        assert send(site, method, target, body, **headers)[0] == status, (method, target, headers)
    assert keys(s3, objects) == ["k"] and read(s3, objects, "k") == b"old"
    assert send(site, "POST", upload, parts())[0] == 200
    assert send(site, "POST", upload, parts(), x_amz_kho_expires="0")[0] == 200
    assert send(site, "POST", upload, parts(), x_amz_kho_expires="4000000000") == (400, "InvalidRequest")
    assert send(site, "POST", upload, parts(b"other")) == (400, "InvalidPart")
    assert send(site, "POST", upload, parts(), x_amz_checksum_crc32="AAAAAA==") == (400, "BadDigest")


def test_only_unannounced_chunks_are_refused(site, s3, bucket):
    for body in b"1\r\nv\r\n0\r\n\r\n", b"1;chunk-signature=" + b"0" * 64 + b"\r\nv\r\n":
        assert send(site, "PUT", "/%s/k" % bucket, body, content_encoding="aws-chunked") == (400, "InvalidArgument")
        s3.put_object(Bucket=bucket, Key="unlabelled", Body=body)
    s3.put_object(Bucket=bucket, Key="migrated", Body=b"2026,a\r\n", ContentEncoding="aws-chunked")
    assert keys(s3, bucket) == ["migrated", "unlabelled"] and read(s3, bucket, "migrated") == b"2026,a\r\n"


def test_no_bound_of_a_listing_is_ignored(site, records):
    for query in ("start-after=k", "continuation-token=6b", "key-marker=k", "list-type=2&marker=k",
                  "marker=k&versions=", "list-type=2&start-after=k&versions=", "list-type=3"):
        assert send(site, "GET", "/%s?%s" % (records, query)) == (400, "InvalidArgument"), query
    assert send(site, "GET", "/%s?list-type=2&marker=" % records)[0] == 200
    assert b"<Marker>k</Marker>" in send(site, "GET", "/%s?list-type=1&marker=k" % records)[1]


def test_keys_cannot_name_the_records_of_an_upload(site, s3, objects):
    upload = s3.create_multipart_upload(Bucket=objects, Key="k")["UploadId"]
    marker = "k%00%FF" + urllib.parse.quote(bytes.fromhex(upload))
    for key, method in itertools.product((marker, "k%00x", "%C0%80", "%ED%A0%80"), ("GET", "PUT", "DELETE")):
        assert send(site, method, "/%s/%s" % (objects, key)) == (400, "InvalidArgument"), key
    assert send(site, "PUT", "/%s/x" % objects, x_amz_copy_source=objects + "/" + marker) == (400, "InvalidArgument")
    assert error_of(s3.put_object, Bucket=objects, Key="k" * 981) == (400, "KeyTooLongError")
    assert keys(s3, objects) == []
    s3.put_object(Bucket=objects, Key="k" * 980, Body=bytes(MIB))
    s3.abort_multipart_upload(Bucket=objects, Key="k", UploadId=upload)


def test_range_of_a_large_source_is_copied_exactly(s3, bucket, objects):
    body, first = os.urandom(3 * MIB), 2 * MIB + 5
    s3.put_object(Bucket=bucket, Key="source", Body=body)
    upload = {"Bucket": objects, "Key": "k"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part_copy(**upload, PartNumber=1, CopySource=bucket + "/source",
                               CopySourceRange="bytes=%d-%d" % (first, first + 9))["CopyPartResult"]["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert read(s3, objects, "k") == body[first:first + 10]


def test_multipart_upload(site, s3, objects):
    first, last = os.urandom(5 * MIB), os.urandom(100)
    s3.put_object(Bucket=objects, Key="source", Body=b"-" + last)
    upload = {"Bucket": objects, "Key": "k", "UploadId": s3.create_multipart_upload(
        Bucket=objects, Key="k", ContentType="a/b")["UploadId"]}
    s3.upload_part(**upload, PartNumber=3, Body=b"replaced")
    etags = {3: s3.upload_part(**upload, PartNumber=3, Body=first)["ETag"],
             5: s3.upload_part(**upload, PartNumber=5, Body=b"small")["ETag"],
             9: s3.upload_part_copy(**upload, PartNumber=9, CopySource=objects + "/source",
                                    CopySourceRange="bytes=1-100")["CopyPartResult"]["ETag"]}
    pages = s3.get_paginator("list_parts").paginate(**upload, MaxParts=2)
    assert [[(part["PartNumber"], part["Size"], part["ETag"]) for part in page["Parts"]] for page in pages] == [
        [(3, 5 * MIB, etags[3]), (5, 5, etags[5])], [(9, 100, etags[9])]]

    def parts(*chosen):
        return {"Parts": [{"PartNumber": n, "ETag": etags.get(n, etags[3])} for n in chosen]}

    for chosen, code in ((9, 3), "InvalidPartOrder"), ((3, 4), "InvalidPart"), ((3, 5, 9), "EntityTooSmall"):
        assert error_of(s3.complete_multipart_upload, **upload, MultipartUpload=parts(*chosen)) == (400, code)
    assert error_of(s3.abort_multipart_upload, **{**upload, "Key": "other"}) == (404, "NoSuchUpload")
    assert keys(s3, objects) == ["source"]
    etag = '"%s-2"' % hashlib.md5(hashlib.md5(first).digest() + hashlib.md5(last).digest()).hexdigest()
    for gateway in Gateway(site.cluster), site:
        assert gateway.s3.complete_multipart_upload(**upload, MultipartUpload=parts(3, 9))["ETag"] == etag
    assert read(s3, objects, "k") == first + last
    part = s3.get_object(Bucket=objects, Key="k", PartNumber=2)
    assert (part["Body"].read(), part["PartsCount"], part["ContentType"]) == (last, 2, "a/b")
    assert error_of(s3.upload_part, **upload, PartNumber=1) == (404, "NoSuchUpload")


@pytest.mark.unsanitized
def test_a_record_cannot_replace_an_object(site, s3, objects):
    import kho
    s3.put_object(Bucket=objects, Key="k", Body=b"data")
    raw = raw_objects.connect(site.cluster)
    for write in lambda: raw.put(objects, "k", "a record"), lambda: raw.append(objects, "khoO"):
        with pytest.raises(kho.Error, match="holds objects, not records") as refusal:
            write()
        assert refusal.value.name == "EOBJECTS"
    assert read(s3, objects, "k") == b"data"


@pytest.mark.unsanitized
def test_completion_can_be_repeated_while_its_marker_remains(site, s3, objects):
    """A repetition may overlap the first completion, or that may have failed to delete the marker."""
    upload = {"Bucket": objects, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=objects, Key="k")["UploadId"]}
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"data")["ETag"]}]}
    raw, key = raw_objects.connect(site.cluster), b"k\0\xff" + bytes.fromhex(upload["UploadId"])
    marker = raw.get(objects, key)
    etag = s3.complete_multipart_upload(**upload, MultipartUpload=parts)["ETag"]
    raw.put(objects, key, marker)
    assert s3.complete_multipart_upload(**upload, MultipartUpload=parts)["ETag"] == etag
    assert read(s3, objects, "k") == b"data"


def test_checksums_of_a_multipart_upload(site, s3, objects):
    parts = os.urandom(5 * MIB), b"last"
    whole = b64(zlib.crc32(b"".join(parts)).to_bytes(4, "big"))
    composite = b64(hashlib.sha256(b"".join(hashlib.sha256(part).digest() for part in parts)).digest()) + "-2"
    for algorithm, kind, expected in ("crc32", "FULL_OBJECT", whole), ("sha256", "COMPOSITE", composite):
        _, text = send(site, "POST", "/%s/%s?uploads" % (objects, algorithm),
                       x_amz_checksum_algorithm=algorithm, x_amz_checksum_type=kind)
        target = "/%s/%s?uploadId=%s" % (objects, algorithm, re.search(b"<UploadId>(.*)</UploadId>", text)[1].decode())
        listing = ""
        for number, part in enumerate(parts, 1):
            assert send(site, "PUT", "%s&partNumber=%d" % (target, number), part) == (200, b"")
            listing += "<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>" % (number, hashlib.md5(part).hexdigest())
        body = ("<CompleteMultipartUpload>%s</CompleteMultipartUpload>" % listing).encode()
        header = "x-amz-checksum-" + algorithm
        assert send(site, "POST", target, body, **{header: "AAAAAA=="}) == (400, "BadDigest")
        assert send(site, "POST", target, body, x_amz_mp_object_size="4") == (400, "InvalidRequest")
        assert algorithm not in keys(s3, objects)
        assert send(site, "POST", target, body, **{header: expected})[0] == 200
        attributes = s3.get_object_attributes(Bucket=objects, Key=algorithm, ObjectAttributes=["Checksum", "ObjectParts"])
        assert attributes["Checksum"]["Checksum" + algorithm.upper()] == expected
        assert [part["Size"] for part in attributes["ObjectParts"]["Parts"]] == [5 * MIB, 4]
    assert attributes["ObjectParts"]["Parts"][1]["ChecksumSHA256"] == b64(hashlib.sha256(b"last").digest())


def test_uploads_are_listed_in_order(site, s3, objects):
    uploads = sorted((key, s3.create_multipart_upload(Bucket=objects, Key=key)["UploadId"])
                     for key in ("z", "b/2", "a", "b/1", "a", "a", "c"))
    key, upload = uploads.pop()
    s3.abort_multipart_upload(Bucket=objects, Key=key, UploadId=upload)

    def listed(**options):
        pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket=objects, MaxUploads=2, **options)
        return [[(entry["Key"], entry["UploadId"]) for entry in page.get("Uploads", [])] +
                [entry["Prefix"] for entry in page.get("CommonPrefixes", [])] for page in pages]

    assert listed() == [uploads[:2], uploads[2:4], uploads[4:]]
    assert listed(Prefix="b/") == [uploads[3:5]]
    assert send(site, "GET", "/%s?uploads&prefix=%%FF" % objects) == (400, "InvalidArgument")
    assert listed(Delimiter="/") == [uploads[:2], [uploads[2], "b/"], uploads[5:]]


def test_a_plus_in_the_source_of_a_copy_is_a_space(site, s3, bucket):
    for key in "a b", "a+b":
        s3.put_object(Bucket=bucket, Key=key, Body=key)
    for source, value in ("a+b", b"a b"), ("a%20b", b"a b"), ("a%2Bb", b"a+b"):
        assert send(site, "PUT", "/%s/copy" % bucket, x_amz_copy_source=bucket + "/" + source)[0] == 200
        assert read(s3, bucket, "copy") == value


def test_not_modified_repeats_the_headers_for_caches(s3, objects):
    for size in 5, 2 * MIB:
        etag = s3.put_object(Bucket=objects, Key="k", Body=bytes(size), CacheControl="max-age=60",
                             Expires=datetime.datetime(2100, 1, 1))["ETag"]
        for call in s3.get_object, s3.head_object:
            with pytest.raises(s3.exceptions.ClientError) as raised:
                call(Bucket=objects, Key="k", IfNoneMatch=etag)
            response = raised.value.response["ResponseMetadata"]
            headers = response["HTTPHeaders"]
            assert (response["HTTPStatusCode"], headers["etag"], headers["cache-control"], headers["expires"]) == (
                304, etag, "max-age=60", "Fri, 01 Jan 2100 00:00:00 GMT")
            assert headers.get("content-length", str(size)) == str(size)


@pytest.mark.parametrize("key", ["a\x01b", "a\uffffb"])
def test_a_key_that_xml_cannot_hold_is_listed_only_in_url_encoding(site, s3, objects, key):
    s3.put_object(Bucket=objects, Key="tab\there\r\n")
    assert b"<Key>tab&#9;here&#13;&#10;</Key>" in send(site, "GET", "/" + objects)[1]

    s3.put_object(Bucket=objects, Key=key)
    assert s3.create_multipart_upload(Bucket=objects, Key=key)["Key"] == "a\ufffdb"
    for query in "", "?list-type=2", "?versions=", "?uploads=":
        assert send(site, "GET", "/" + objects + query) == (400, "InvalidArgument")
    assert keys(s3, objects) == [key, "tab\there\r\n"]


def test_the_java_sdk_is_told_that_the_etag_of_a_record_is_no_md5(site, s3, records, objects):
    def put(bucket, agent):
        url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", site.port)) as connection:
            connection.request("PUT", url.removeprefix(site.url), b"value", {"User-Agent": agent})
            response = connection.getresponse()
        assert response.headers["ETag"] == s3.head_object(Bucket=bucket, Key="k")["ETag"]
        assert response.headers.get_all("x-amz-server-side-encryption") == ["AES256"]
        return response.headers["x-amz-server-side-encryption-customer-algorithm"]

    java = "aws-sdk-java/2.29.52 md/io#sync"
    assert [put(records, java), put(objects, java), put(records, "curl/8")] == ["none", None, None]
