"""Neither a caller with an access key nor a program that writes to the same collection can make the
gateway use more than its memory, or take a body for a request."""

import concurrent.futures
import re
import time

import pytest

import raw_objects
from gateway import Gateway
from harness import raise_file_limit, say
from raw_client import Request, connect, put, response_on, send

MIB = 1 << 20
HUGE = b"khoO".ljust(16 * MIB, b"\0")  # It is compressed, so it costs its writer almost nothing.
pytestmark = pytest.mark.unsanitized


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    return cluster


@pytest.fixture
def gateway(cluster):
    return Gateway(cluster, "--memory", "256M")


def check_memory(gateway):
    with open("/proc/%d/status" % gateway.process.pid, encoding="ascii") as status:
        peak_mib = int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) >> 10
    say("the gateway's peak memory is %d MiB" % peak_mib)
    assert peak_mib < 256


def overwrite(cluster, keys, bucket="files"):
    client = raw_objects.connect(cluster, cluster.service)
    for key in keys:
        client.put(bucket, key, HUGE)


def at_once(gateway, target, count):
    """Sends the same request on many connections, and returns the set of the responses' statuses."""
    if raise_file_limit() < 4096:
        pytest.skip("the limit on open files is below 4096")

    def open_one(_):
        connection = connect(gateway)
        # A signed request extends the deadline for the next one, which a busy machine needs.
        connection.sendall(Request("GET", "/records/absent").head())
        assert response_on(connection) == (404, "NoSuchKey")
        return connection

    head = Request("GET", target).head()
    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        connections = list(pool.map(open_one, range(count)))
        for connection in connections:
            connection.sendall(head)
        time.sleep(2)  # The gateway has to hold the responses.
        return set(pool.map(lambda connection: response_on(connection)[0], connections))


def test_huge_heads_are_not_held(cluster, gateway):
    keys = ["head-%02d" % number for number in range(20)]
    for key in keys:
        assert send(gateway, put(key, 1, "files") + b"1") == (200, b"")
    assert gateway.s3.list_objects_v2(Bucket="files", Prefix="head-")["KeyCount"] == 20
    overwrite(cluster, [key.encode() for key in keys])
    assert gateway.s3.list_objects_v2(Bucket="files", Prefix="head-")["KeyCount"] == 20
    assert at_once(gateway, "/files/head-00", 40) == {500}
    check_memory(gateway)


@pytest.mark.slow
def test_huge_part_records_are_not_held(cluster, gateway):
    upload = gateway.s3.create_multipart_upload(Bucket="files", Key="parts")["UploadId"]
    gateway.s3.upload_part(Bucket="files", Key="parts", UploadId=upload, PartNumber=21, Body=b"1")
    marker = b"parts\0\xff" + bytes.fromhex(upload)
    overwrite(cluster, [marker + number.to_bytes(2, "little") for number in range(1, 21)])
    parts = gateway.s3.list_parts(Bucket="files", Key="parts", UploadId=upload)["Parts"]
    assert [part["PartNumber"] for part in parts] == [21]
    check_memory(gateway)


@pytest.mark.slow
def test_first_gets_of_a_large_record_stay_within_the_budget(cluster, gateway):
    overwrite(cluster, [b"large"], "records")
    assert at_once(gateway, "/records/large", 16) <= {200, 503}
    assert send(gateway, Request("GET", "/records/large").head()) == (200, HUGE)
    check_memory(gateway)


@pytest.mark.slow
def test_listings_of_uploads_stay_within_the_budget(cluster, gateway):
    client = raw_objects.connect(cluster, cluster.service)
    for number in range(1000):
        client.put("files", b"%0900d" % number, b"khoO")
    assert at_once(gateway, "/files?max-uploads=1&uploads=", 300) <= {200, 503}
    check_memory(gateway)


@pytest.mark.slow
def test_listings_of_parts_stay_within_the_budget(gateway):
    key = "k" * 900
    upload = gateway.s3.create_multipart_upload(Bucket="files", Key=key)["UploadId"]
    target = "/files/%s?max-parts=1&part-number-marker=9750&uploadId=%s" % (key, upload)
    assert at_once(gateway, target, 1000) <= {200, 503}
    check_memory(gateway)


def test_request_with_two_lengths_is_the_last_of_its_connection(gateway):
    connection = connect(gateway)
    head = Request("GET", "/records/absent", {"transfer-encoding": "chunked", "content-length": 500}).head()
    connection.sendall(head + b"0\r\n\r\n" + put("smuggled", 0))
    connection.settimeout(10)
    responses = b"".join(iter(lambda: connection.recv(4096), b""))
    assert re.findall(rb"HTTP/1.1 (\d+)", responses) == [b"400"]
