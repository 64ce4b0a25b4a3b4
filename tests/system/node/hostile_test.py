"""A peer that sends random bytes, partial HELLOs or wrong versions, or opens many idle sockets,
loses its connections and does not affect other clients."""

import os
import random
import struct
import time

import pytest

from harness import Node, connect, hello, raise_file_limit, receive, wait_for

ECODES = {"malformed": -1012, "version": -1014, "shard": -1017}
SEED = 20240611


@pytest.fixture(scope="module")
def cluster(clusters):
    return clusters.local(secure=False)


@pytest.fixture
def port(cluster):
    """The port of node a, which must have closed the test's sockets afterwards."""
    yield cluster.port("a")
    descriptors = "/proc/%d/fd" % cluster.pid("a")
    wait_for("no socket is left behind", lambda: len(os.listdir(descriptors)) < 60)
    check_served(cluster, "at the end")


def check_served(cluster, text):
    """Checks that the cluster serves other clients. Node a is checked separately, because a quorum
    could succeed without it."""
    cluster.kho("put", "records", "key-" + text, "value-" + text, within=20)
    assert cluster.kho("get", "records", "key-" + text, within=20).out == ("value-" + text).encode(), \
        "the record is read back " + text
    assert cluster.status(expect=0)["a"]["code"] == "OK", "node a responds " + text


def status_of(response):
    assert response is not None and len(response) == 128, "the node sent a complete HELLO: %r" % response
    return struct.unpack("<i", response[8:12])[0]


def test_random_bytes_do_no_harm(cluster, port):
    generator = random.Random(SEED)
    for size in (1, 63, 64, 65, 1000, 300000):
        for _ in range(10):
            peer = connect(port)
            try:
                peer.sendall(generator.randbytes(size))
            except (ConnectionResetError, BrokenPipeError):
                pass  # the node has already closed the connection
            peer.close()
    check_served(cluster, "after random bytes")


@pytest.mark.parametrize("name, bytes_sent", [
    ("version", hello(protocol=7)),
    ("shard", hello(shard=5)),
    ("malformed", hello()[:-1] + bytes([hello()[-1] ^ 1]))], ids=["version", "shard", "malformed"])
def test_invalid_hello_gets_its_error_code(port, name, bytes_sent):
    with connect(port) as peer:
        peer.sendall(bytes_sent)
        assert status_of(receive(peer, 128)) == ECODES[name]
        assert receive(peer, 1) in (b"", None), "the node closes after its refusal: " + name


def test_random_bytes_after_a_valid_hello_do_no_harm(cluster, port):
    generator = random.Random(SEED)
    for size in (1, 64, 5000, 400000):
        peer = connect(port)
        peer.sendall(hello())
        assert status_of(receive(peer, 128)) == 0, "the HELLO is accepted"
        try:
            peer.sendall(generator.randbytes(size))
            if size >= 64:
                receive(peer, 1 << 20)  # the connection closes, with or without a response
        except (ConnectionResetError, BrokenPipeError, ConnectionAbortedError):
            pass
        peer.close()
    check_served(cluster, "after random frames")


def test_idle_sockets_and_partial_hellos_are_closed(cluster, port):
    """There are more of them than the node keeps."""
    raise_file_limit()
    silent = [connect(port) for _ in range(1200)]
    half = hello()
    for number, peer in enumerate(silent):
        try:
            peer.sendall(half[:number % 64])
        except (ConnectionResetError, BrokenPipeError):
            pass  # evicted by later connections
    check_served(cluster, "with 1,200 idle sockets")
    silent[-1].settimeout(60)
    assert receive(silent[-1], 1) in (b"", None), "the last idle socket is eventually closed"
    for peer in silent:
        peer.close()


def test_hello_may_arrive_one_byte_at_a_time(port):
    slow = connect(port)
    for byte in hello():
        slow.sendall(bytes([byte]))
        time.sleep(0.005)
    assert status_of(receive(slow, 128)) == 0, "the slow HELLO is accepted"
    slow.close()


def test_excess_clients_are_refused_until_one_disconnects():
    node = Node("few", "--connections", "4").start()
    clients = [connect(node.port) for _ in range(6)]
    for client in clients:
        client.sendall(hello())
    statuses = [status_of(receive(client, 128)) for client in clients]
    assert sorted(statuses) == [-1059, -1059, 0, 0, 0, 0], \
        "the two excess connections are refused: %s" % statuses
    clients[statuses.index(0)].close()

    def accepted():
        late = connect(node.port)
        late.sendall(hello())
        return status_of(receive(late, 128)) == 0

    wait_for("a new client is accepted after another has disconnected", accepted)
