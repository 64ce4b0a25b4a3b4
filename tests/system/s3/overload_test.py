"""Slow, idle and numerous clients cannot lock others out of the gateway, or make it use more than
its memory. Setting: mib=256, the size of the large transfer; a long run has 5120."""

import concurrent.futures
import contextlib
import hashlib
import http.client
import os
import re
import select
import signal
import socket
import threading
import time

import pytest

from gateway import ACCESS_KEY, SECRET, Gateway
from harness import KHO, path, raise_file_limit, run, say, wait_for
from raw_client import Request, connect, https_gateway, is_closed, put, response_on, send

MIB = 1 << 20
SMALLEST = "--memory", "256M"


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    return cluster


@pytest.fixture(autouse=True)
def many_files():
    if raise_file_limit() < 4096:
        pytest.skip("the limit on open files is below 4096")


@pytest.fixture
def gateway(cluster):
    return Gateway(cluster, *SMALLEST)


def memory_mib(gateway, field):
    with open("/proc/%d/status" % gateway.process.pid, encoding="ascii") as status:
        return int(re.search(field + r":\s*(\d+)", status.read())[1]) >> 10


def check_memory(gateway, limit_mib=256):
    peak_mib = memory_mib(gateway, "VmHWM")
    say("the gateway's peak memory is %d MiB" % peak_mib)
    assert peak_mib < limit_mib


def add_callers(gateway, count, context=None):
    """Returns the names of further access keys, once the gateway accepts them."""
    names = ["caller-%d" % number for number in range(count)]
    gateway.write_keys(dict.fromkeys([ACCESS_KEY, *names], SECRET))
    wait_for("the new keys", lambda: send(gateway, put("new", 0, access_key=names[0]), context) == (200, b""))
    return names


def evictions(gateway, cause):
    return gateway.metrics()['kho_s3_evictions_total{cause="%s"}' % cause]


def await_buffers(gateway, count):
    """Waits until this many uploads of 16 MiB have their memory, of which 32 KiB each are free."""
    wait_for("the memory is taken", lambda: gateway.metrics()["kho_s3_buffer_bytes"] == count * (16 * MIB - 32768))


def await_active(gateway, count):
    wait_for("%d active requests" % count, lambda: gateway.metrics()["kho_s3_active_requests"] == count)


@pytest.mark.unsanitized
@pytest.mark.parametrize("https", [False, True])
@pytest.mark.parametrize("kind", ["headers", "idle", "uploads", "downloads"])
@pytest.mark.slow
def test_thousand_stalled_connections_need_little_memory(cluster, kind, https):
    gateway, context = https_gateway(cluster, *SMALLEST) if https else (Gateway(cluster, *SMALLEST), None)
    assert send(gateway, put("large", 8 * MIB, "files") + os.urandom(8 * MIB), context) == (200, b"")
    callers = add_callers(gateway, 25, context)  # One caller would get only a part of the gateway.

    def stall(number):
        caller = callers[number % len(callers)]
        data = {"headers": b"GET / HTTP/1.1\r\nPadding: " + b"a" * 30000,
                "idle": b"",
                "uploads": put("stalled", 32000, access_key=caller) + bytes(31999),
                "downloads": Request("GET", "/files/large", access_key=caller).head()}[kind]
        connection = connect(gateway, context)
        # A signed request extends the deadline for the next one, which a busy machine needs.
        connection.sendall(Request("GET", "/records/absent", {"padding": "a" * 12000}).head())
        assert response_on(connection) == (404, "NoSuchKey")
        connection.sendall(data)

    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        list(pool.map(stall, range(1000)))
    assert send(gateway, put("other", 1) + b"1", context) == (200, b"")
    _, metrics = send(gateway, b"GET /-/metrics HTTP/1.1\r\n\r\n", context)
    count = int(re.search(rb"\nkho_s3_connections (\d+)", metrics)[1])
    assert count >= 1000 or kind == "downloads", "only stalled downloads hold memory that others need"
    time.sleep(8 if kind == "downloads" else 1)  # The first downloads are replaced by others.
    check_memory(gateway)


@pytest.mark.unsanitized
@pytest.mark.slow
def test_large_transfer_needs_little_memory(clusters, settings):
    mib = settings(mib=256).mib
    cluster = clusters.local(None, "large")
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    gateway = Gateway(cluster)
    connection, block, sent, received = connect(gateway), os.urandom(MIB - 8), hashlib.sha1(), hashlib.sha1()
    connection.sendall(put("scan", mib * MIB, "files"))
    for number in range(mib):
        data = number.to_bytes(8, "big") + block
        sent.update(data)
        connection.sendall(data)
    assert response_on(connection) == (200, b"")
    connection.sendall(Request("GET", "/files/scan").head())
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        while data := response.read(MIB):
            received.update(data)
    assert received.digest() == sent.digest()
    check_memory(gateway)


@pytest.mark.unsanitized
@pytest.mark.slow
def test_default_memory_carries_a_thousand_downloads_and_200_uploads(cluster):
    """All have one access key, begin at once, and crawl until every one of them is under way."""
    gateway, scan, piece = Gateway(cluster), os.urandom(2 * MIB + 1000), 4096
    assert send(gateway, put("scan", len(scan), "files") + scan) == (200, b"")
    start, hurry, begun = threading.Barrier(1200), threading.Event(), []

    def transfer(number):
        start.wait()
        with connect(gateway) as connection, http.client.HTTPResponse(connection) as response:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
            uploads, at = number % 6 == 0, 0
            try:
                connection.sendall(put(number, len(scan), "files") if uploads else Request("GET", "/files/scan").head())
                if not uploads:
                    response.begin()
                    assert response.status == 200
            finally:
                begun.append(number)
            while part := scan[at:at + piece * (64 if hurry.wait(1) else 1)]:
                at += len(part)
                if uploads:
                    connection.sendall(part)
                else:
                    assert response.read(len(part)) == part
            assert not uploads or response_on(connection) == (200, b"")

    with concurrent.futures.ThreadPoolExecutor(1200) as pool:
        results = pool.map(transfer, range(1200))
        try:
            wait_for("all transfers have begun", lambda: len(begun) == 1200, 120)
            await_active(gateway, 1200)
            assert send(gateway, put("small", 1) + b"1") == (200, b"")
        finally:
            hurry.set()
        list(results)
    assert send(gateway, Request("GET", "/files/1194").head()) == (200, scan)
    check_memory(gateway, 3072)
    wait_for("the idle gateway is small again", lambda: memory_mib(gateway, "VmRSS") < 96, 60)
    say("the idle gateway has %d MiB" % memory_mib(gateway, "VmRSS"))


def test_flood_of_connections_evicts_itself(gateway):
    patient = connect(gateway)
    flood = [connect(gateway, source="127.0.0.2") for _ in range(1400)]
    wait_for("the oldest connections are replaced", lambda: is_closed(flood[1400 - 1152]))
    patient.sendall(put("patient", 0))
    assert response_on(patient) == (200, b"")
    assert send(gateway, put("new", 0)) == (200, b"")
    assert not is_closed(flood[-1])


@pytest.mark.slow
def test_trickling_clients_are_cut_off_but_slow_ones_are_served(gateway):
    silent, headers, body, slow, idle = (connect(gateway) for _ in range(5))
    idle.sendall(put("idle", 0))
    assert response_on(idle) == (200, b"")
    headers.sendall(b"GET / HTTP/1.1\r\nPadding: ")
    body.sendall(put("trickled", 1000))
    slow.sendall(put("slow", 25 * 2000))
    for second in range(25):
        if second <= 7:
            assert not is_closed(silent)
        if not is_closed(headers):
            assert second <= 14
            headers.sendall(b"a")
        if second <= 17:
            body.sendall(b"a")
        slow.sendall(bytes(2000))
        time.sleep(1)
    assert is_closed(silent)
    assert response_on(body) == (400, "RequestTimeout")
    assert response_on(slow) == (200, b"")
    idle.sendall(Request("GET", "/records/trickled").head())
    assert response_on(idle) == (404, "NoSuchKey")
    assert (evictions(gateway, "idle"), evictions(gateway, "slow")) == (2, 1)


@pytest.mark.slow
def test_stalled_uploads_give_up_their_memory(gateway):
    stalled = [connect(gateway) for _ in range(5)]
    for connection in stalled:
        connection.sendall(put("stalled", 16 * MIB))
    await_buffers(gateway, 5)
    assert send(gateway, put("small", 1) + b"1") == (200, b"")
    assert evictions(gateway, "overload") == 0, "a small request needs no room"
    assert send(gateway, put("urgent", 16 * MIB) + bytes(16 * MIB)) == (200, b"")
    assert response_on(stalled[0]) == (503, "SlowDown")


def test_request_that_finds_no_memory_gets_slow_down(gateway):
    steady = [connect(gateway) for _ in range(5)]
    for connection in steady:
        connection.sendall(put("steady", 16 * MIB))
    await_buffers(gateway, 5)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        refused, rest = pool.submit(send, gateway, put("refused", 16 * MIB) + bytes(16 * MIB)), 16 * MIB
        while not refused.done():
            for connection in steady:
                connection.sendall(bytes(50000))
            rest -= 50000
            time.sleep(0.1)
    assert refused.result() == (503, "SlowDown")
    for connection in steady:
        connection.sendall(bytes(rest))
        assert response_on(connection) == (200, b"")


@pytest.mark.slow
def test_one_caller_cannot_take_all_memory(gateway):
    other, = add_callers(gateway, 1)
    slow = connect(gateway)
    slow.sendall(put("slow", MIB, access_key=other))
    await_active(gateway, 1)
    greedy = [connect(gateway) for _ in range(90)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        done = threading.Event()

        def feed():  # It is fast enough to be safe from eviction.
            while not done.wait(0.1):
                for connection in greedy:
                    with contextlib.suppress(BlockingIOError):
                        connection.send(bytes(10000))

        for connection in greedy:
            connection.sendall(put("greedy", 64 * MIB, "files"))
            connection.setblocking(False)
        feeding = pool.submit(feed)
        try:
            wait_for("the greedy caller's share", lambda: gateway.metrics()["kho_s3_buffer_bytes"] > 72 * MIB, 60)
            time.sleep(4)  # The greedy caller's last requests wait for memory, and must not get it.
            assert 72 * MIB < gateway.metrics()["kho_s3_buffer_bytes"] < 80 * MIB
            assert send(gateway, put("large", 16 * MIB, access_key=other) + bytes(16 * MIB)) == (200, b"")
            slow.sendall(bytes(MIB))
            assert response_on(slow) == (200, b""), "the greedy caller has not evicted the slow upload"
        finally:
            done.set()
        feeding.result()
    for connection in greedy:
        connection.close()


def test_places_for_requests_follow_the_limit_on_open_files(cluster):
    gateway = Gateway(cluster, "--deadline", "60s", wrapper=("prlimit", "--nofile=100:778"))
    assert "allows only 138 connections" in gateway.log()
    other, = add_callers(gateway, 1)
    stalled = [connect(gateway) for _ in range(8)]  # One caller gets 8 of the 10 places.
    await_active(gateway, 0)  # A request keeps its place for a moment after its response.
    for count, connection in enumerate(stalled, 1):
        connection.sendall(put("stalled", 2) + b"1")
        await_active(gateway, count)
    wait_for("a stalled request is replaced", lambda: send(gateway, put("urgent", 0)) == (200, b""), 15)
    assert response_on(stalled[0]) == (503, "SlowDown")
    await_active(gateway, 7)

    say("requests that wait for the cluster keep their places")
    pids = [cluster.pid(name) for name in cluster.names]
    try:
        cluster.pause(*cluster.names)
        for connection in stalled[1:]:
            connection.sendall(b"2")
        stalled[0] = connect(gateway)
        stalled[0].sendall(put("waiting", 0))
        await_active(gateway, 8)
        time.sleep(3)
        assert send(gateway, put("refused", 0)) == (503, "SlowDown")

        say("another caller gets the remaining places")
        for _ in range(2):
            stalled.append(connect(gateway))
            stalled[-1].sendall(put("other-%d" % len(stalled), 0, access_key=other))
        await_active(gateway, 10)
        assert send(gateway, put("refused", 0, access_key=other)) == (503, "SlowDown")
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    assert [response_on(connection) for connection in stalled] == 10 * [(200, b"")]


def start_gets(gateway, count, **options):
    connections = [connect(gateway) for _ in range(count)]
    for connection in connections:
        connection.sendall(Request("GET", "/records/popular", **options).head())
    return connections


def test_many_gets_at_once_cost_one_call_each(cluster, gateway):
    """Otherwise a queue would double the work. The audit log has a line for each call."""
    auditor = cluster.issue("auditor", "main")
    cluster.kho("auditor", "add", "main")
    assert send(gateway, put("popular", 1) + b"1") == (200, b"")
    assert response_on(start_gets(gateway, 1)[0]) == (200, b"1")

    await_active(gateway, 0)
    pids = [cluster.pid(name) for name in cluster.names]
    try:
        cluster.pause(*cluster.names)
        connections = start_gets(gateway, 40)
        await_active(gateway, 40)
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    assert [response_on(connection) for connection in connections] == 40 * [(200, b"1")]

    cluster.kho("audit", "collect", path("audit"), "--certs", auditor)
    accesses = run(KHO, "audit", "who", path("audit"), "records", "popular", "--json").json()["accesses"]
    assert {row["action"] for row in accesses} == {"wrote", "read"}


@contextlib.contextmanager
def rate_limit(cluster):
    """Allows the gateway 15 gets per second."""
    cluster.kho("limit", "set", cluster.SERVICE, "--ops", "10")
    try:
        yield
    finally:
        cluster.kho("limit", "set", cluster.SERVICE, "--ops", "0")


def has_response(connection):
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


def finds_slow_down(gateway):
    """Makes more gets than the limit allows, and returns whether one is refused within 3 s. Their callers then leave."""
    connections = start_gets(gateway, 100)
    time.sleep(3)
    responses = [response_on(connection) for connection in connections if has_response(connection)]
    for connection in connections:
        connection.close()
    return (503, "SlowDown") in responses


def test_request_that_times_out_at_the_rate_limit_gets_slow_down(cluster):
    gateway = Gateway(cluster, "--deadline", "2s")
    with rate_limit(cluster):
        wait_for("SlowDown", lambda: finds_slow_down(gateway))


@pytest.mark.slow
def test_callers_who_leave_get_an_early_slow_down_but_others_may_wait(cluster):
    """The gateway would otherwise serve a queue of requests whose callers have all timed out."""
    gateway = Gateway(cluster, "--deadline", "5m")
    other, = add_callers(gateway, 1)
    assert send(gateway, put("popular", 1) + b"1") == (200, b"")

    with rate_limit(cluster):
        wait_for("SlowDown", lambda: finds_slow_down(gateway))
        patient = start_gets(gateway, 20, access_key=other)
        time.sleep(1.5)

    assert [response_on(connection) for connection in patient] == 20 * [(200, b"1")]
    wait_for("the recovery", lambda: response_on(start_gets(gateway, 1)[0]) == (200, b"1"))
