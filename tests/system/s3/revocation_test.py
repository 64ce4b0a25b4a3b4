"""No request outlasts its access key or its URL, and no key table outlasts the gateway's own access."""

import glob
import http.client
import os
import socket

import pytest

from clusters import issue
from gateway import ACCESS_KEY, SECRET, Gateway
from harness import Program, wait_for
from preloading import clock_ahead
from raw_client import Request, connect, response_on

DENIED = 403, "AccessDenied"
LARGE = os.urandom(15 << 20)


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = clusters.loopback()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    cluster.spare_certs = [issue("service", cluster.SERVICE) for _ in range(3)]
    for bucket in "records", "files":
        cluster.kho("put", bucket, "key", "old")
        cluster.kho("put", bucket, "large", "-", stdin=LARGE)
    return cluster


def replace_keys(gateway, secrets):
    reloads = gateway.log().count("reloaded")
    gateway.write_keys({"other": SECRET, **secrets})
    wait_for("the reload", lambda: gateway.log().count("reloaded") > reloads)


def begin(gateway, head, body=b""):
    """Sends a request's head, and returns its connection once the gateway has admitted it."""
    connection = connect(gateway)
    connection.sendall(head[:-2] + b"Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n")
    assert connection.recv(100).startswith(b"HTTP/1.1 100 ")
    if body:
        connection.sendall(b"%x\r\n%s\r\n" % (len(body), body))
    return connection


def finish(connection):
    connection.sendall(b"0\r\n\r\n")
    return response_on(connection)


def begin_download(gateway, head):
    connection = connect(gateway)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
    connection.sendall(head)
    response = http.client.HTTPResponse(connection)
    response.begin()
    assert response.status == 200
    return response


@pytest.mark.slow
@pytest.mark.parametrize("secrets", [{}, {ACCESS_KEY: SECRET[::-1]}, {ACCESS_KEY: SECRET + " buckets=other"}],
                         ids=["deleted", "new-secret", "limited"])
def test_a_revocation_ends_the_requests_of_its_key(cluster, gateway, secrets):
    held = [begin(gateway, Request("GET", "/").head())]
    for bucket in "/records", "/files":
        held += [begin(gateway, Request(method, bucket + rest).head(), body) for method, rest, body in [
            ("GET", "/key", b""), ("GET", "", b""), ("DELETE", "/key", b""), ("PUT", "/key", LARGE[:3 << 20]),
            ("POST", "?delete=", b"<Delete><Object><Key>key</Key></Object></Delete>")]]
    downloads = [begin_download(gateway, Request("GET", "/%s/large" % name).head()) for name in ("records", "files")]
    replace_keys(gateway, {ACCESS_KEY: SECRET})
    other = begin(gateway, Request("GET", "/files/key", access_key="other").head())
    replace_keys(gateway, secrets)
    assert [finish(connection) for connection in held] == [DENIED] * 11
    for download in downloads:
        with pytest.raises(http.client.IncompleteRead) as cut:
            download.read()
        assert len(cut.value.partial) < 2 << 20, "only the sockets' buffers arrive"
    assert (finish(other), cluster.kho("get", "records", "key").out) == ((200, b"old"), b"old")


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_only_a_download_outlasts_its_url(cluster, version):
    def head(method, key):
        url = client.generate_presigned_url(method.lower() + "_object", {"Bucket": "files", "Key": key}, 600)
        return ("%s %s HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n\r\n" % (method, url[len(gateway.url):], gateway.port)).encode()

    gateway = Gateway(cluster, environment=clock_ahead())
    client = gateway.client(signature_version=version)
    download = begin_download(gateway, head("GET", "large"))
    held = [begin(gateway, head(method, "key")) for method in ("GET", "PUT", "DELETE")]
    clock_ahead(seconds=601)
    assert [finish(connection) for connection in held] == [DENIED] * 3
    assert download.read() == LARGE
    assert cluster.kho("get", "files", "key", "-").out == b"old"


def test_a_revocation_stops_a_copy_and_a_batch_of_deletes(cluster, gateway, request):
    keys = ["batch-%d" % number for number in range(300)]
    for key in keys:
        gateway.s3.put_object(Bucket="records", Key=key, Body=b"x")
    cluster.kho("limit", "set", cluster.SERVICE, "--ops", "20", "--bytes", "1M")
    request.addfinalizer(lambda: cluster.kho("limit", "set", cluster.SERVICE, "--ops", "0", "--bytes", "0"))
    batch = begin(gateway, Request("POST", "/records?delete=").head(), b"<Delete>%s</Delete>" % b"".join(
        b"<Object><Key>%s</Key><Size>1</Size></Object>" % key.encode() for key in keys))
    batch.sendall(b"0\r\n\r\n")
    wait_for("the first delete", lambda: cluster.kho("get", "records", keys[0], expect=None).code == 1)
    copy = connect(gateway)
    copy.sendall(Request("PUT", "/files/copy", {"x-amz-copy-source": "files/large"}).head())
    assert copy.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 200"
    replace_keys(gateway, {})
    assert response_on(copy) == (200, "AccessDenied")
    assert b"<Key>batch-299</Key><Code>AccessDenied<" in response_on(batch)[1]
    assert cluster.kho("get", "records", keys[-1]).out == b"x"
    cluster.kho("get", "files", "copy", "-", expect=1)


@pytest.mark.slow
@pytest.mark.parametrize("loss", ["revoked", "revoked-while-stopped", "removed-while-stopped"])
def test_a_gateway_without_a_valid_certificate_keeps_no_table(cluster, loss):
    certs = cluster.spare_certs.pop()
    gateway = Gateway(cluster, certs=certs)
    gateway.s3.list_objects(Bucket="records")
    if loss != "revoked":
        gateway.stop()
    assert glob.glob(gateway.dir + "/*-table*")
    if loss.startswith("revoked"):
        cluster.kho("cert", "revoke", certs)
    else:
        os.remove(certs + "/cert.pem")
    if loss != "revoked":
        Program(*gateway.command, "--listen", "127.0.0.1:0", "--table-dir", gateway.dir)
    wait_for("the deletion", lambda: not glob.glob(gateway.dir + "/*-table*"))
