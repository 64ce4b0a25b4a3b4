"""A copy that outlasts the client's read timeout succeeds, because the gateway sends spaces meanwhile."""

import base64
import hashlib
import os
import socket
import time

import pytest

from gateway import error_of
from harness import KHO, run, wait_for
from raw_client import Request, connect, response_on

DATA = os.urandom(24 << 20)


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    cluster.kho("put", "files", "source", "-", stdin=DATA)
    cluster.kho("limit", "set", cluster.SERVICE, "--bytes", "3M")
    return cluster


def begin_copy(gateway, key, headers=()):
    """Returns a connection on which the status 200 has arrived, but not the result."""
    connection = connect(gateway)
    connection.sendall(Request("PUT", "/files/" + key, {"x-amz-copy-source": "files/source", **dict(headers)}).head())
    assert connection.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 200"
    return connection


@pytest.mark.slow
def test_copy_outlasts_the_read_timeout(cluster, gateway):
    began = time.monotonic()
    result = gateway.client(read_timeout=6).copy_object(
        Bucket="files", Key="copy", CopySource="files/source", ChecksumAlgorithm="SHA256")["CopyObjectResult"]
    assert time.monotonic() - began > 6, "the limit has slowed the copy"
    assert result["ETag"] == '"%s"' % hashlib.md5(DATA).hexdigest()
    assert result["ChecksumSHA256"] == base64.b64encode(hashlib.sha256(DATA).digest()).decode()
    assert cluster.kho("get", "files", "copy", "-").out == DATA


def test_late_error_is_in_the_body(cluster, gateway):
    assert error_of(gateway.s3.copy_object, Bucket="files", Key="k", CopySource="files/absent") == (404, "NoSuchKey")
    connection = begin_copy(gateway, "contested", {"if-none-match": "*"})
    cluster.kho("put", "files", "contested", "first")
    assert response_on(connection) == (200, "PreconditionFailed")
    assert gateway.metrics()['kho_s3_errors_total{code="PreconditionFailed"}'] == 1
    connection.sendall(Request("GET", "/files/contested").head())
    assert response_on(connection) == (200, b"first")


@pytest.mark.slow
def test_copy_ends_if_its_client_has_left(gateway):
    begin_copy(gateway, "abandoned", {"x-amz-checksum-algorithm": "SHA256"}).close()
    wait_for("the end of the copy", lambda: gateway.metrics()["kho_s3_active_requests"] == 0)
    assert gateway.metrics()["kho_s3_buffer_bytes"] == 0
    assert error_of(gateway.s3.get_object, Bucket="files", Key="abandoned") == (404, "NoSuchKey")


def test_copy_onto_itself_does_not_undo_a_write(cluster, gateway):
    cluster.kho("put", "files", "edited", "-", stdin=DATA)
    connection = begin_copy(gateway, "edited",
                            {"x-amz-copy-source": "files/edited", "x-amz-metadata-directive": "REPLACE"})
    cluster.kho("put", "files", "edited", "newer")
    assert response_on(connection) == (200, "PreconditionFailed")
    assert cluster.kho("get", "files", "edited", "-").out == b"newer"


@pytest.mark.slow
@pytest.mark.parametrize("condition, change, error", [
    ({"if-match": '"*"'}, ("put", "files", "guarded", "newer"), "PreconditionFailed"),
    ({"if-unmodified-since": "Fri, 01 Jan 2100 00:00:00 GMT"}, ("del", "files", "guarded"), "NoSuchKey")])
def test_a_weaker_condition_does_not_let_a_copy_undo_a_change(cluster, gateway, condition, change, error):
    run(KHO, "--dir", cluster.dir, "put", "files", "guarded", "-", stdin=DATA)
    connection = begin_copy(gateway, "guarded",
                            {"x-amz-copy-source": "files/guarded", "x-amz-metadata-directive": "REPLACE", **condition})
    run(KHO, "--dir", cluster.dir, *change)
    assert response_on(connection) == (200, error)


@pytest.mark.slow
def test_copy_onto_itself_does_not_undo_a_change_of_only_the_metadata(cluster, gateway):
    key = {"Bucket": "files", "Key": "labelled"}
    gateway.s3.put_object(**key, Body=DATA, Metadata={"case": "17"})
    connection = begin_copy(gateway, "labelled",
                            {"x-amz-copy-source": "files/labelled", "x-amz-checksum-algorithm": "SHA256"})
    run(KHO, "--dir", cluster.dir, "put", "files", "labelled", "-", stdin=DATA)  # as the admin, who has no limit
    assert response_on(connection) == (200, "PreconditionFailed")
    assert gateway.s3.head_object(**key)["Metadata"] == {}
