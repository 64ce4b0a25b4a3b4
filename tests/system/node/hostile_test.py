"""A peer that sends random bytes, partial HELLOs or wrong versions, or opens many idle sockets,
loses its connections and does not affect other clients."""

import os
import random
import resource
import struct
import time

from harness import Cluster, Node, check, connect, done, hello, receive, say, wait_for

ECODES = {"malformed": -1012, "version": -1014, "shard": -1017}
random.seed(20240611)
cluster = Cluster()
port = cluster.port("a")


def check_served(text):
    """Checks that the cluster serves other clients. Node a is checked separately, because a quorum
    could succeed without it."""
    cluster.kho("put", "records", "key-" + text, "value-" + text, within=20)
    check(cluster.kho("get", "records", "key-" + text, within=20).out ==
          ("value-" + text).encode(), "the record is read back " + text)
    check(cluster.status(expect=0)["a"]["code"] == "OK", "node a responds " + text)


def status_of(response):
    check(response is not None and len(response) == 128,
          "the node sent a complete HELLO: %r" % response)
    return struct.unpack("<i", response[8:12])[0]


say("random bytes")
for size in (1, 63, 64, 65, 1000, 300000):
    for _ in range(10):
        peer = connect(port)
        try:
            peer.sendall(random.randbytes(size))
        except (ConnectionResetError, BrokenPipeError):
            pass  # the node has already closed the connection
        peer.close()
check_served("after random bytes")

say("invalid HELLOs that get an error response")
refusals = {}
for name, bytes_sent in (("version", hello(protocol=(7, 9))), ("shard", hello(shard=5)),
                         ("malformed", hello()[:-1] + bytes([hello()[-1] ^ 1]))):
    peer = connect(port)
    peer.sendall(bytes_sent)
    refusals[name] = status_of(receive(peer, 128))
    check(receive(peer, 1) in (b"", None), "the node closes after its refusal: " + name)
    peer.close()
check(refusals == ECODES, "each refusal has the right error code: %s" % refusals)

say("random bytes after a valid HELLO")
for size in (1, 64, 5000, 400000):
    peer = connect(port)
    peer.sendall(hello())
    check(status_of(receive(peer, 128)) == 0, "the HELLO is accepted")
    try:
        peer.sendall(random.randbytes(size))
        if size >= 64:
            receive(peer, 1 << 20)  # the connection closes, with or without a response
    except (ConnectionResetError, BrokenPipeError, ConnectionAbortedError):
        pass
    peer.close()
check_served("after random frames")

say("more idle sockets and partial HELLOs than the node keeps")
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
silent = [connect(port) for _ in range(1200)]
half = hello()
for number, peer in enumerate(silent):
    try:
        peer.sendall(half[:number % 64])
    except (ConnectionResetError, BrokenPipeError):
        pass  # evicted by later connections
check_served("with 1,200 idle sockets")
started = time.monotonic()
check(receive(silent[-1], 1) in (b"", None), "the last idle socket is eventually closed")
check(time.monotonic() - started < 15, "the socket is closed after about ten seconds")
for peer in silent:
    peer.close()

say("a HELLO one byte at a time")
slow = connect(port)
for byte in hello():
    slow.sendall(bytes([byte]))
    time.sleep(0.005)
check(status_of(receive(slow, 128)) == 0, "the slow HELLO is accepted")
slow.close()
descriptors = "/proc/%d/fd" % cluster.pid("a")
wait_for("no socket is left behind", lambda: len(os.listdir(descriptors)) < 60)
check_served("at the end")

say("more clients than --connections")
node = Node("few", "--connections", "4").start()
clients = [connect(node.port) for _ in range(6)]
for client in clients:
    client.sendall(hello())
statuses = [status_of(receive(client, 128)) for client in clients]
check(sorted(statuses) == [-1059, -1059, 0, 0, 0, 0],
      "the two excess connections are refused: %s" % statuses)
clients[statuses.index(0)].close()


def accepted():
    late = connect(node.port)
    late.sendall(hello())
    return status_of(receive(late, 128)) == 0


wait_for("a new client is accepted after another has disconnected", accepted)
done()
