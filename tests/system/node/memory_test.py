"""--memory bounds a node whatever its clients do. Hundreds of clients start the largest values and
stall, request everything and read nothing, or leave frames half sent. Another stores keys until the
node refuses more. The node keeps serving other clients meanwhile."""

import ctypes
import os
import select
import struct
import time

import pytest

from harness import KHO, NODE, STATUS, connect, hello, path, receive, run, say

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]

MIB = 1 << 20
MEMORY = 192 * MIB
CLIENTS = 200
WRITE, WRITE_LARGE, DATA, LIST, MORE = 2, 3, 4, 6, 1
with open(NODE, "rb") as program:
    SANITIZED = b"__asan_init" in program.read()
# Sanitizers add shadow memory and keep freed memory, so the bound is higher. An unbounded node
# would still far exceed it (200 clients with 16 MiB each).
BOUND = MEMORY * 2 + 200 * MIB if SANITIZED else MEMORY + 8 * MIB

xxhash = ctypes.CDLL("libxxhash.so.0")
for name in ("XXH3_64bits", "XXH3_64bits_withSeed"):
    getattr(xxhash, name).restype = ctypes.c_uint64
xxhash.XXH3_64bits_withSeed.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]
xxhash.XXH3_64bits.argtypes = [ctypes.c_char_p, ctypes.c_size_t]


class RawClient:
    """A client that sends raw frames (include/internal/proto/wire.h) and may stop at any point."""

    def __init__(self, node):
        for _ in range(500):  # retry until earlier connections have been released
            self.socket = connect(node.port)
            self.socket.sendall(hello())
            response = receive(self.socket, 128)
            if response is not None and response[8:12] == bytes(4):
                break
            self.socket.close()
            time.sleep(0.02)
        assert response is not None and len(response) == 128 and response[8:12] == bytes(4), \
            "the HELLO is accepted: %r" % response
        self.cluster, self.epoch = response[16:32], response[64:80]
        self.socket.setblocking(False)

    def frame(self, kind, flags, count, request, body):
        header = struct.pack("<IBBH", 64 + len(body), kind, flags, count)
        tail = struct.pack("<Q16s16sii", request, self.epoch, self.cluster, 0, 0)
        seed = xxhash.XXH3_64bits(header + tail, 56)
        return header + struct.pack("<Q",
                                    xxhash.XXH3_64bits_withSeed(body, len(body),
                                                                seed)) + tail + body

    def send(self, data, timeout=0.5):
        """Sends as much as the node accepts, and returns the number of bytes sent. The node may
        close the connection."""
        sent = 0
        try:
            while sent < len(data):
                if not select.select([], [self.socket], [], timeout)[1]:
                    break
                sent += self.socket.send(data[sent:])
        except (ConnectionResetError, BrokenPipeError):
            pass
        return sent

    def end(self):
        self.socket.close()


def record_header(key, value_len):
    return struct.pack("<IHBBQIIII16s", 1, len(key), 0, 0, 1 << 60, 7, value_len, value_len, 0,
                       bytes(16)) + key


def peak_rss(node):
    with open("/proc/%d/status" % node.process.pid) as file:
        lines = dict(line.split(":", 1) for line in file)
    return int(lines["VmHWM"].split()[0]) * 1024


def check_memory(node, text):
    peak = peak_rss(node)
    say("  at most %d MiB of memory %s" % (peak // MIB, text))
    assert peak <= BOUND, "%d bytes are resident %s, more than %d" % (peak, text, BOUND)


def kho(node, *args, **options):
    return run(KHO, "--cluster", node.address, *args, **options)


def check_served(node, text):
    kho(node, "put", "records", text, text, within=30)
    assert kho(node, "get", "records", text, within=30).out == text.encode(), "served " + text
    check_memory(node, text)


def stall_in_large_values(node):
    say("%d clients begin a value of 16 MiB, send a part, and stop" % CLIENTS)
    clients = [RawClient(node) for _ in range(CLIENTS)]
    for number, client in enumerate(clients):
        key = b"large-%d" % number
        client.send(client.frame(WRITE_LARGE, 0, 1, 1, record_header(key, 16 * MIB)) +
                    b"".join(client.frame(DATA, MORE, 0, 1, bytes(200000)) for _ in range(5)), 0.02)
    check_served(node, "with values half sent")
    for client in clients:
        client.end()


def request_without_reading(node):
    say("%d clients request everything and read nothing" % CLIENTS)
    clients = [RawClient(node) for _ in range(CLIENTS)]
    list_request = struct.pack("<IIIBBHQII", 1, 0, 4096, 0, 1, 0, 0, 4096, 0)
    for client in clients:
        client.send(b"".join(client.frame(LIST, 0, 1, request,
                                          list_request) for request in range(1, 50)), 0.02)
    time.sleep(1)
    check_served(node, "with responses that are never read")
    for client in clients:
        client.end()


def stall_in_frames(node):
    say("%d clients stop one byte before the end of the largest frame" % CLIENTS)
    clients = [RawClient(node) for _ in range(CLIENTS)]
    for client in clients:
        frame = client.frame(WRITE, 0, 1, 1,
                             record_header(b"k", 262144 - 64 - 49) + bytes(262144 - 64 - 49))
        assert len(frame) == 262144, "the largest frame"
        client.send(frame[:-1], 0.02)
    check_served(node, "with frames half sent")
    for client in clients:
        client.end()


def occupy_all_connections(node):
    say("as many clients as --connections allows send a HELLO and stay idle")
    clients = [RawClient(node) for _ in range(256)]
    check_served(node, "with all connections used by idle clients")
    for client in clients:
        client.end()


def store_large_values(node):
    say("values of 16 MiB, several at once")
    with open(path("lines"), "wb") as file:
        for number in range(12):
            file.write(os.urandom(1 << 20).hex().encode() * 8 + b"\n")
    kho(node, "import", "records", path("lines"), "--format", "lines", within=120)
    check_served(node, "after values of 16 MiB")


def fill(node):
    with open(path("keys"), "w") as file:
        for number in range(3000000):
            file.write("%d\n" % number)
    result = kho(node, "import", "records", path("keys"), "--format", "lines", "--no-compare", "--json",
                 expect=6, within=200)
    assert "memory limit" in result.text, "new keys are refused as full: %s" % result
    assert "memory full: it rejects new keys" in kho(node, *STATUS, expect=3).text, \
        "kho status reports the full memory"
    return result.json()["stored"]


def fill_and_restart(node):
    say("keys are stored until the memory is full")
    stored = fill(node)
    say("  %d keys" % stored)
    assert stored > 500000, "more than 500,000 keys were stored"
    check_memory(node, "when full")
    kho(node, "put", "records", "at first", "an update passes")
    assert kho(node, "get", "records", "at first").out == b"an update passes", "reads still succeed"
    kho(node, "del", "records", "record-1")
    node.stop()
    node.start()
    assert kho(node, "get", "records", "at first").out == b"an update passes", \
        "the node serves after the restart"
    say("  %d keys after a restart" % fill(node))
    check_memory(node, "after the restart")


def test_memory_is_bounded_whatever_clients_do(clusters):
    """All steps use one node, so the bound also covers memory that an earlier step has left behind."""
    # The test sends its own frames, without TLS.
    node = clusters.member("one", options=("--memory", "192M", "--connections", "256"), secure=False)
    clusters.of([node])
    with open(path("value"), "wb") as file:
        file.write(os.urandom(60000))
    for number in range(100):
        kho(node, "put", "records", "record-%d" % number, "@" + path("value"))
    check_served(node, "at first")
    stall_in_large_values(node)
    request_without_reading(node)
    stall_in_frames(node)
    occupy_all_connections(node)
    store_large_values(node)
    if SANITIZED:
        pytest.skip("the last step, which fills the memory, requires a build without sanitizers")
    fill_and_restart(node)
