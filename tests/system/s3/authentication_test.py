"""The gateway admits only correctly signed requests, and stores only bodies that are whole and match
their checksums. Each refusal has S3's own error."""

import base64
import hashlib
import socket
import time
import urllib.parse

import pytest

from gateway import Gateway, error_of
from raw_client import Request, connect, put, response_on, send, sha256

BODY = b"123456789"
CHECKSUMS = {"crc32": "cbf43926", "crc32c": "e3069283", "crc64nvme": "ae8b14860a799888",
             "sha1": hashlib.sha1(BODY).hexdigest(), "sha256": sha256(BODY)}
MISSING = 404, "NoSuchKey"


def encoded(digits):
    return base64.b64encode(bytes.fromhex(digits)).decode()


@pytest.fixture(scope="module")
def gateway(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    return Gateway(cluster)


@pytest.fixture(params=["records", "files"])
def bucket(request):
    return request.param


def get(gateway, bucket, key):
    return send(gateway, Request("GET", "/%s/%s" % (bucket, key)).head())


def follow(gateway, method, url, headers="", body=b""):
    """Sends a request for a presigned URL."""
    parts = urllib.parse.urlsplit(url)
    return send(gateway, ("%s %s?%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n%s\r\n" % (
        method, parts.path, parts.query, parts.netloc, len(body), headers)).encode() + body)


def test_only_correctly_signed_requests_are_admitted(gateway):
    def upload(client):
        return error_of(client.put_object, Bucket="records", Key="refused", Body=bytes(1 << 20))

    assert upload(gateway.client(secret="wrong")) == (403, "SignatureDoesNotMatch")
    assert upload(gateway.client(access_key="stranger")) == (403, "InvalidAccessKeyId")
    assert upload(gateway.client(signature_version="s3")) == (400, "InvalidRequest")
    anonymous = b"PUT /records/refused HTTP/1.1\r\nHost: a\r\nContent-Length: 8000000\r\n\r\n" + bytes(8000000)
    assert send(gateway, anonymous) == (403, "AccessDenied"), "a client that is still sending gets the error"
    for skew_s in -960, 960:
        assert send(gateway, put("refused", 0, skew_s=skew_s)) == (403, "RequestTimeTooSkewed")
    added = put("refused", 0).replace(b"host:", b"x-amz-copy-source: records/other\r\nhost:")
    assert send(gateway, added) == (403, "AccessDenied")
    assert send(gateway, put("other", 0).replace(b"other", b"refused")) == (403, "SignatureDoesNotMatch")
    assert send(gateway, put("refused", 0).replace(b"Credential", b"C")) == (400, "AuthorizationHeaderMalformed")
    assert get(gateway, "records", "refused") == MISSING
    assert send(gateway, put("admitted", 0, skew_s=-840)) == (200, b"")
    assert "(access key not verified) failed with SignatureDoesNotMatch" in gateway.log()
    assert "refused" not in gateway.log(), "the log has no keys"


def test_any_key_and_region_can_be_signed(gateway):
    key = "Hà Nội//../a+b %2F&=?#~*'()"
    gateway.client(region="vn-north-1").put_object(Bucket="files", Key=key, Body=BODY, Metadata={"a": "b  c"})
    assert gateway.s3.get_object(Bucket="files", Key=key)["Body"].read() == BODY
    listed = gateway.s3.list_objects_v2(Bucket="files", Prefix=key[:-1])["Contents"]
    assert [entry["Key"] for entry in listed] == [key]


def test_bucket_can_be_named_by_the_host(gateway):
    named = Gateway(gateway.cluster, "--domain", "s3.example")
    request = Request("PUT", "/-/health", {"host": "records.s3.example:7790", "content-length": 9})
    assert send(named, request.head() + BODY) == (200, b"")
    assert get(gateway, "records", "-/health") == (200, BODY)
    assert send(gateway, Request("GET", "/-/health", {"host": "records.localhost"}).head()) == (200, BODY)


@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_presigned_url_allows_one_operation_until_it_expires(gateway, version):
    def url(operation, seconds=600, **arguments):
        return gateway.client(signature_version=version).generate_presigned_url(
            operation, {"Bucket": "files", "Key": "shared " + version, **arguments}, seconds)

    upload, brief = url("put_object"), url("get_object", 1)
    assert follow(gateway, "PUT", upload, body=BODY) == (200, b"")
    assert follow(gateway, "GET", url("get_object", ResponseContentType="a/b; c=d")) == (200, BODY)
    forged = 403, "SignatureDoesNotMatch"
    assert follow(gateway, "DELETE", upload) == forged
    assert follow(gateway, "PUT", upload.replace("shared", "other")) == forged
    assert follow(gateway, "PUT", upload + "&x-amz-copy-source=records/admitted") == forged
    assert follow(gateway, "PUT", upload, "x-amz-copy-source: records/admitted\r\n")[0] == 403
    assert follow(gateway, "GET", url("get_object", 8 * 86400)) == (403, "AccessDenied")
    time.sleep(1.1)
    assert follow(gateway, "GET", brief) == (403, "AccessDenied")
    assert follow(gateway, "GET", url("get_object")) == (200, BODY)


def test_each_checksum_is_verified_before_the_write(gateway, bucket):
    cases = [({"x-amz-checksum-" + name: encoded(digits)}, "UNSIGNED-PAYLOAD", "BadDigest")
             for name, digits in CHECKSUMS.items()]
    cases += [({"content-md5": encoded(hashlib.md5(BODY).hexdigest())}, "UNSIGNED-PAYLOAD", "BadDigest"),
              ({}, sha256(BODY), "XAmzContentSHA256Mismatch")]
    for number, (headers, payload, error) in enumerate(cases):
        key = "checked-%d" % number
        head = Request("PUT", "/%s/%s" % (bucket, key), {"content-length": 9, **headers}, payload).head()
        assert send(gateway, head + b"123456780") == (400, error)
        assert get(gateway, bucket, key) == MISSING
        assert send(gateway, head + BODY) == (200, b"")
        assert get(gateway, bucket, key) == (200, BODY)


@pytest.mark.parametrize("headers, error", [
    ({"content-md5": "short"}, (400, "InvalidDigest")),
    ({"x-amz-checksum-sha512": "AAAA"}, (501, "NotImplemented")),
    ({"x-amz-checksum-crc32": "AAAAAA==", "x-amz-checksum-crc32c": "AAAAAA=="}, (400, "InvalidRequest")),
    ({"x-amz-trailer": "x-amz-checksum-crc32"}, (400, "InvalidRequest")),
    ({"transfer-encoding": "gzip"}, (501, "NotImplemented")),
    ({"h%d" % number: 1 for number in range(130)}, (400, "RequestHeaderSectionTooLarge")),
])
def test_unusable_headers_are_refused(gateway, headers, error):
    assert send(gateway, Request("PUT", "/records/unusable", {"content-length": 0, **headers}).head()) == error
    assert get(gateway, "records", "unusable") == MISSING


def test_long_head_is_refused_although_it_fits_the_buffer(gateway):
    large = Gateway(gateway.cluster, "--memory", "1G")
    for target, headers in ("/records/" + "k" * 40000, {}), ("/records/key", {"h": "v" * 40000}):
        assert send(large, Request("GET", target, headers).head()) == (400, "RequestHeaderSectionTooLarge")


def test_ambiguous_length_is_refused(gateway):
    assert send(gateway, Request("PUT", "/records/ambiguous").head()) == (411, "MissingContentLength")
    twice = put("ambiguous", 0).replace(b"host:", b"Content-Length: 0\r\nhost:")
    assert send(gateway, twice) == (400, "InvalidArgument")


def test_truncated_body_is_not_stored(gateway, bucket):
    connection = connect(gateway)
    connection.sendall(put("truncated", 3 << 20, bucket) + bytes((3 << 20) - 1))
    connection.shutdown(socket.SHUT_WR)
    assert response_on(connection) == (400, "IncompleteBody")
    assert get(gateway, bucket, "truncated") == MISSING


def test_signed_chunks_are_verified(gateway, bucket):
    chunks = [bytes([number]) * (1 << 20) for number in range(3)]

    def upload(change, length=3 << 20):
        request = Request("PUT", "/%s/chunks" % bucket, {"x-amz-decoded-content-length": length},
                          "STREAMING-AWS4-HMAC-SHA256-PAYLOAD")
        body = b"".join(change([request.chunk(data) for data in (*chunks, b"")]))
        request.headers["content-length"] = len(body)
        return send(gateway, request.head() + body)

    forged = 403, "SignatureDoesNotMatch"
    assert upload(lambda parts: [parts[1], parts[0], *parts[2:]]) == forged
    assert upload(lambda parts: [*parts[:2], parts[2].replace(b"\2", b"\3", 1), parts[3]]) == forged
    assert upload(lambda parts: parts[:3]) == (400, "IncompleteBody")
    assert upload(list, (3 << 20) + 1) == (400, "IncompleteBody")
    assert get(gateway, bucket, "chunks") == MISSING
    assert upload(list) == (200, b"")
    assert get(gateway, bucket, "chunks") == (200, b"".join(chunks))


def test_trailer_inside_chunked_transfer_encoding_is_verified(gateway, bucket):
    def upload(trailer):
        body = b"9\r\n%s\r\n0\r\n%s\r\n" % (BODY, trailer)
        request = Request("PUT", "/%s/trailer" % bucket,
                          {"transfer-encoding": "chunked", "x-amz-trailer": "x-amz-checksum-crc32"},
                          "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
        return send(gateway, request.head() + b"".join(b"1\r\n%c\r\n" % byte for byte in body) + b"0\r\n\r\n")

    assert upload(b"x-amz-checksum-crc32:AAAAAA==\r\n") == (400, "BadDigest")
    assert upload(b"") == (400, "MalformedTrailerError")
    assert get(gateway, bucket, "trailer") == MISSING
    assert upload(b"x-amz-checksum-crc32:y/Q5Jg==\r\n") == (200, b"")
    assert get(gateway, bucket, "trailer") == (200, BODY)


def test_only_an_acceptable_body_is_invited(gateway):
    def expecting(target, length):
        return Request("PUT", target, {"content-length": length, "expect": "100-continue"}).head()

    assert send(gateway, expecting("/records/large", (16 << 20) + 1)) == (400, "EntityTooLarge")
    assert send(gateway, expecting("/records/a", 9).replace(b"/a", b"/b", 1)) == (403, "SignatureDoesNotMatch")
    connection = connect(gateway)
    connection.sendall(expecting("/records/invited", 9))
    assert connection.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
    connection.sendall(BODY)
    assert response_on(connection) == (200, b"")
    for key, expected in ("absent", MISSING), ("invited", (200, BODY)):
        connection.sendall(Request("GET", "/records/" + key).head())
        assert response_on(connection) == expected, "the connection stays usable"
