"""A portal can let browsers use the gateway: with CORS, limited access keys, signed actors and nginx."""

import http.client
import os
import shutil
import socket
import urllib.parse
from pathlib import Path

import boto3
import botocore.config
import pytest

from certs import web_certificate
from gateway import ACCESS_KEY, S3, SECRET, Gateway, error_of
from guide import blocks
from harness import KHO, ROOT, Program, path, run, wait_for
from members import free_ports
from raw_client import Request, send

PORTAL, DENIED = "https://portal.example", (403, "AccessDenied")
PREFLIGHT = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}


@pytest.fixture(scope="module")
def gateway(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "scans", "--objects")
    cluster.admit("scans")
    return Gateway(cluster, "--cors-origins", "http://[::1]:8000," + PORTAL)


def fetch(method, url, headers=(), body=None, context=None):
    """Sends a request as a page of the portal would. Returns the response, with its body in `data`."""
    _, _, host, target = url.split("/", 3)
    connection = http.client.HTTPSConnection(host, context=context) if context else http.client.HTTPConnection(host)
    connection.request(method, "/" + target, body, {"Origin": PORTAL, **dict(headers)})
    response = connection.getresponse()
    response.data = response.read()
    connection.close()
    return response


def add_key(gateway, name, *limits):
    reloads = gateway.log().count("reloaded")
    secret = run(S3, "add-key", gateway.key_file, name, *limits, "--json").json()["secret_access_key"]
    wait_for("the reload", lambda: gateway.log().count("reloaded") > reloads)
    return gateway.client(name, secret)


def test_only_listed_origins_can_read_responses(gateway):
    url = gateway.s3.generate_presigned_url("put_object", {"Bucket": "scans", "Key": "cors"})
    for origin in PORTAL, PORTAL + ".evil.example", PORTAL[:-1], "null":
        responses = [fetch(method, url, {**PREFLIGHT, "Origin": origin}) for method in ("OPTIONS", "PUT", "GET")]
        assert [response.status for response in responses] == [200 if origin == PORTAL else 403, 200, 403]
        assert {(response.headers["Access-Control-Allow-Origin"], response.headers["Vary"])
                for response in responses} == {(PORTAL if origin == PORTAL else None, "Origin")}
    assert fetch("OPTIONS", url, PREFLIGHT).headers["Access-Control-Allow-Headers"] == "content-type"
    assert "ETag" in fetch("PUT", url).headers["Access-Control-Expose-Headers"]
    assert PORTAL in gateway.s3.get_bucket_cors(Bucket="scans")["CORSRules"][0]["AllowedOrigins"]


def test_url_of_version_2_cannot_list(gateway):
    for version, status in ("s3", 403), ("s3v4", 200):
        for operation in "list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads":
            url = gateway.client(signature_version=version).generate_presigned_url(
                operation, {"Bucket": "scans", "Prefix": "42"})
            assert fetch("GET", url).status == status
            assert fetch("GET", url.replace("prefix=42", "").replace("encoding-type=url", "")).status == 403


@pytest.mark.parametrize("name, value, status, canceller", [
    ("Range", "bytes=0-1", 206, {"If-Range": '"other"'}),
    ("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT", 412, {"If-Match": "*"}),
    ("If-Modified-Since", "Fri, 01 Jan 2100 00:00:00 GMT", 304, {"If-None-Match": '"other"'})])
def test_holder_of_a_url_cannot_cancel_a_signed_header(gateway, name, value, status, canceller):
    s3, key = gateway.client(signature_version="s3v4"), {"Bucket": "scans", "Key": "bounded"}
    s3.put_object(**key, Body=b"secret")
    assert fetch("GET", s3.generate_presigned_url("get_object", key), {name: value, **canceller}).status == 200
    url = s3.generate_presigned_url("get_object", {**key, name.replace("-", ""): value})
    assert fetch("GET", url, {name: value}).status == status
    assert fetch("GET", url, {name: value, **canceller}).status == 403


@pytest.mark.parametrize("name, value", [("Content-Disposition", "attachment; filename=scan.exe"),
                                         ("Content-Encoding", "gzip")])
def test_holder_of_a_url_cannot_disguise_its_upload(gateway, name, value):
    key, parameter = {"Bucket": "scans", "Key": "disguised"}, name.replace("-", "")
    for version in "s3", "s3v4":
        s3 = gateway.client(signature_version=version)
        url = s3.generate_presigned_url("put_object", key)
        assert [fetch("PUT", url, headers, b"1").status for headers in ({}, {name: value})] == [200, 403]
    assert fetch("POST", s3.generate_presigned_url("create_multipart_upload", key), {name: value}).status == 403
    url = s3.generate_presigned_url("put_object", {**key, parameter: value})
    assert fetch("PUT", url, {name: value}, b"1").status == 200
    assert s3.head_object(**key)[parameter] == value


def test_checksum_in_a_url_binds_unless_an_sdk_has_added_it_for_no_body(gateway):
    target = "/scans/summed?x-amz-checksum-crc32=AAAAAA%3D%3D"
    for more, status in ("", 400), ("&x-amz-sdk-checksum-algorithm=CRC32", 200):
        assert send(gateway, Request("PUT", target + more, {"content-length": 1}).head() + b"1")[0] == status


def test_key_is_limited_to_its_buckets(gateway):
    s3 = add_key(gateway, "scanner", "--buckets", "scans,records-2")
    gateway.s3.put_object(Bucket="records", Key="secret")
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["scans"]
    for call in s3.get_object, s3.put_object, s3.delete_object:
        assert error_of(call, Bucket="records", Key="secret") == DENIED
    for call in s3.list_objects_v2, s3.get_bucket_acl, s3.create_bucket:
        assert error_of(call, Bucket="records") == error_of(call, Bucket="absent") == DENIED
    copy = {"Bucket": "scans", "Key": "copy", "CopySource": "records/secret"}
    upload = s3.create_multipart_upload(Bucket="scans", Key="copy")["UploadId"]
    assert error_of(s3.copy_object, **copy) == DENIED
    assert error_of(s3.upload_part_copy, **copy, UploadId=upload, PartNumber=1) == DENIED


def test_key_is_limited_to_reading_or_creating(gateway):
    reader, creator = (add_key(gateway, only, "--only", only) for only in ("read", "create"))
    upload = {"Bucket": "scans", "Key": "once"}
    upload["UploadId"] = creator.create_multipart_upload(**upload)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": creator.upload_part(**upload, PartNumber=1)["ETag"]}]}
    for bucket in "records", "scans":
        key = {"Bucket": bucket, "Key": "once"}
        creator.put_object(**key, Body=b"first")
        assert error_of(creator.put_object, **key) == (412, "PreconditionFailed")
        for call in creator.get_object, creator.get_object_acl, reader.put_object, reader.create_multipart_upload:
            assert error_of(call, **key) == DENIED
        for call in creator.list_objects_v2, creator.list_multipart_uploads:
            assert error_of(call, Bucket=bucket) == DENIED
        for s3 in reader, creator:
            assert error_of(s3.delete_object, **key) == DENIED
            assert error_of(s3.delete_objects, Bucket=bucket, Delete={"Objects": [{"Key": "once"}]}) == DENIED
            assert error_of(s3.copy_object, Bucket=bucket, Key="copy", CopySource=key) == DENIED
        assert reader.get_object(**key)["Body"].read() == b"first"
        assert reader.list_objects_v2(Bucket=bucket, Prefix="once")["KeyCount"] == 1
    assert error_of(creator.complete_multipart_upload, **upload, MultipartUpload=parts) == (412, "PreconditionFailed")
    assert error_of(reader.abort_multipart_upload, **upload) == DENIED
    gateway.s3.delete_object(Bucket="scans", Key="once")
    creator.complete_multipart_upload(**upload, MultipartUpload=parts)


def test_audit_log_has_the_signed_actor_beside_the_key(gateway):
    auditor, actor = gateway.cluster.issue("auditor", "inspector"), "Nguyễn Thị Lan, 2026/417"
    gateway.cluster.kho("auditor", "add", "inspector")
    for text, status in (urllib.parse.quote(actor), 200), ("a%0Ab", 400), ("%FF", 400), ("a" * 1000, 400):
        request = Request("PUT", "/scans/audited", {"content-length": 0, "x-amz-kho-actor": text})
        assert send(gateway, request.head())[0] == status
    s3 = gateway.client(signature_version="s3v4")
    s3.meta.events.register("before-sign.s3", lambda request, **_: request.params.update({"x-amz-kho-actor": "Minh"}))
    url = s3.generate_presigned_url("get_object", {"Bucket": "scans", "Key": "audited"})
    assert fetch("GET", url).status == 200
    assert fetch("GET", url.replace("Minh", "Lan")).status == 403
    assert fetch("GET", url, {"x-amz-kho-actor": "Lan"}).status == 403

    def accesses():
        gateway.cluster.kho("audit", "collect", path("audit"), "--certs", auditor)
        rows = run(KHO, "audit", "who", path("audit"), "scans", "audited", "--json", expect=None).json()["accesses"]
        return {(row["actor"], row["action"]) for row in rows}

    wait_for("both actors", lambda: accesses() == {("clerk: " + actor, "wrote"), ("clerk: Minh", "read")})


@pytest.fixture
def nginx(gateway):
    """Runs the example site, and yields its URL and a context that trusts it."""
    if not os.path.exists("/usr/sbin/nginx"):
        pytest.skip("nginx is missing; run tests/lib/install-deps --s3-tools")
    context, port = web_certificate("files"), free_ports(1)[0]
    site = Path(ROOT, "client/examples/nginx-files.conf").read_text().replace("listen 443", "listen 127.0.0.1:%d" % port)
    site = site.replace("http://127.0.0.1:7790", gateway.url).replace("/etc/nginx/files", path("web"))
    temporary = "".join(kind + "_temp_path temporary;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path(path("nginx.conf")).write_text(
        "daemon off; master_process off; pid nginx.pid; events {} http { access_log off; %s\n%s}" % (temporary, site))
    server = Program("/usr/sbin/nginx", "-e", "stderr", "-p", path(), "-c", "nginx.conf")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_for("nginx", is_listening)
    wait_for("its process id", lambda: os.path.exists(path("nginx.pid")))
    shutil.rmtree(path("temporary"))
    Path(path("temporary")).touch()  # Any attempt to buffer a body in a file now fails.
    yield "https://127.0.0.1:%d" % port, context
    server.process.terminate()
    server.wait()


def test_recipe_for_uploads_through_nginx(nginx, monkeypatch):
    (endpoint, context), scan, pdf = nginx, os.urandom(3 << 20), {"Content-Type": "application/pdf"}
    session = boto3.session.Session(ACCESS_KEY, SECRET, region_name="us-east-1")
    monkeypatch.setattr(boto3, "client", session.client)
    guide = {"boto3": boto3, "botocore": botocore, "name": "42//hồ sơ+1.pdf", "size": len(scan)}
    exec(blocks("s3.md", "Serve browsers")[0].replace("https://s3.example.org:7790", endpoint), guide)
    assert guide["url"].startswith(endpoint), "a browser would send the file elsewhere"
    for status, method, headers, body in ((200, "OPTIONS", PREFLIGHT, None), (403, "PUT", pdf, scan + b"more"),
                                          (403, "PUT", {"Content-Type": "text/html"}, scan),
                                          (200, "PUT", {**pdf, "If-None-Match": "*"}, scan)):
        response = fetch(method, guide["url"], headers, body, context)
        assert (response.status, response.headers["Access-Control-Allow-Origin"]) == (status, PORTAL)
    url = guide["s3"].generate_presigned_url("get_object", {"Bucket": "scans", "Key": guide["name"]})
    response = fetch("GET", url, context=context)
    assert response.data == scan and "script-src 'none'" in response.headers["Content-Security-Policy"]
    assert fetch("GET", endpoint + "/-/metrics", context=context).status == 404
    url = guide["s3"].generate_presigned_url("put_object", {"Bucket": "scans", "Key": "k", "Metadata": {"a_b": "7"}})
    assert fetch("PUT", url, {"x-amz-meta-a_b": "7"}, b"scan", context).status == 200
