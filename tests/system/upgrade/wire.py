"""Records what clients and a node send to each other, and replays the requests to another node.

An exchange consists of a request and its whole response. The offsets below are those of
include/internal/proto/wire.h. They are fixed for ten years, so a failed replay is no reason to change them.
"""

import contextlib
import itertools
import socket
import socketserver
import ssl
import struct
import threading
import time

from harness import add_cleanup, connect, path, receive
from members import free_ports

HEADER, CLIENT_HELLO, NODE_HELLO = 64, 64, 128
WRITE, WRITE_LARGE, DATA, READ, LIST, STATUS, MAP_PUSH, STREAM, NOTICE = 2, 3, 5, 6, 7, 11, 13, 19, 20
FENCE, CHANGES, PRINCIPALS, AUDIT, ERASE, CLOCK = range(22, 28)
MORE, LARGE, ATTESTED = 1, 8, 128

# Of these responses, only some ranges of bytes are the same in every run.
PARTLY_STABLE = {
    STATUS: [(0, 16)],  # the numbers of records and tombstones; tour.py checks the order of the rest
    STREAM: [(28, 32)],  # `done`
    PRINCIPALS: [(0, 34), (40, 56)],  # the node's own certificate
    AUDIT: [],
    ERASE: [(0, 64), (96, 160)],  # the statement without its progress, times and signature
    CLOCK: [(16, 52)],  # the attestation without its signature
}


def tls(protocol, principal):
    """Returns a context that verifies nothing, because the test's own clock is not that of the samples."""
    context = ssl.SSLContext(protocol)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(path("pki", principal, "cert.pem"), path("pki", principal, "key.pem"))
    return context


def connect_as(principal, node):
    """`principal` is a directory in pki, such as "admin/lan". An insecure node needs none."""
    connection = connect(node.port)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return tls(ssl.PROTOCOL_TLS_CLIENT, principal).wrap_socket(connection) if node.security else connection


def read_exactly(connection, count):
    data = receive(connection, count)
    if data is None or len(data) < count:
        raise ConnectionError("the peer has closed the connection")
    return data


def read_frames(connection, is_request=False):
    """Returns the frames of one request or response."""
    frames = []
    while True:
        header = read_exactly(connection, HEADER)
        length, kind, flags = struct.unpack_from("<IBB", header)
        frame = header + read_exactly(connection, length - HEADER)
        if kind != NOTICE:
            frames.append(frame)
            if not flags & (MORE | LARGE) and not (is_request and kind == WRITE_LARGE):
                return frames


def call(connection, request):
    connection.sendall(request)
    return [read_exactly(connection, NODE_HELLO)] if request.startswith(b"khoH") else read_frames(connection)


class Proxy(socketserver.ThreadingTCPServer):
    """Stands in front of a node, and passes on one request at a time, so that a replay has the same order."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, node):
        super().__init__(("127.0.0.1", *free_ports(1)), None)
        self.node, self.address, self.principal = node, "%s:%d" % self.server_address, "admin/lan"
        self.exchanges, self.numbers, self.lock = [], itertools.count(), threading.Lock()
        self.loses, self.is_cut = None, False
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        add_cleanup(self.server_close)
        add_cleanup(self.shutdown)

    @contextlib.contextmanager
    def losing(self, part):
        """Loses the "request" or the "response" of the next write, and all that follows."""
        self.loses = part
        yield
        self.loses, self.is_cut = None, False

    def finish_request(self, client, _):
        origin = {"connection": next(self.numbers), "principal": self.principal}
        with contextlib.suppress(OSError), connect_as(self.principal, self.node) as node:
            if self.node.security:
                client = tls(ssl.PROTOCOL_TLS_SERVER, "node/" + self.node.name).wrap_socket(client, server_side=True)
            with client:
                request = read_exactly(client, CLIENT_HELLO)
                while response := self.pass_on(origin, node, request):
                    client.sendall(b"".join(response))
                    request = b"".join(read_frames(client, is_request=True))

    def pass_on(self, origin, node, request):
        with self.lock:
            if self.is_cut:
                return None
            self.is_cut = self.loses is not None and request[4] == WRITE
            if self.is_cut and self.loses == "request":
                return None
            response = call(node, request)
            self.exchanges.append({**origin, "time": time.time(), "request": request.hex(),
                                   "response": [frame.hex() for frame in response]})
            return None if self.is_cut else response


def read_entries(frame):
    """Splits the body of a response to READ."""
    body = frame[HEADER:]
    while body and frame[4] == READ:
        state_and_summary, record_len = struct.unpack_from("<II", body, 24)
        length = 32 + record_len + (state_and_summary >> 8) + (100 if record_len and frame[5] & ATTESTED else 0)
        yield body[:length]
        body = body[length:]


def stable_body(kind, frames):
    bodies = [frame[HEADER:] for frame in frames]
    if kind in PARTLY_STABLE:
        return [bodies[-1][start:end] for start, end in PARTLY_STABLE[kind]]
    if kind == READ:  # The entries come in any order.
        value = b"".join(frame[HEADER:] for frame in frames if frame[4] == DATA)
        return [*sorted(entry for frame in frames for entry in read_entries(frame)), value]
    if kind in (LIST, CHANGES):  # The node may start a new frame after any entry.
        return [bodies[-1][:16], b"".join(body[16 if kind == LIST else 24:] for body in bodies)]
    return [b"".join(bodies)]


def stable_parts(frames):
    """Returns the parts of a response that depend neither on time and chance, nor on the node's version."""
    first = frames[0]
    if first.startswith(b"khoH"):  # This omits the flags, `boot`, and all from `durable` to `series`.
        return [first[:6], first[8:48], first[64:80], first[104:120]]
    kind, request_and_map, status = first[4:5], first[16:40], first[56:60]
    return [kind, request_and_map, status, *stable_body(first[4], frames)]


def map_of(frame):
    """Returns the epoch and the hash of the map with which a shard has responded."""
    return frame[64:80] if frame.startswith(b"khoH") else frame[24:40]


def replay(exchanges, node, clock):
    """Sends the requests, none earlier than its recorded time, and expects the recorded responses."""
    def send(exchange, request):
        number = exchange["connection"]
        if request.startswith(b"khoH"):
            connections[number] = connect_as(exchange["principal"], node)
            add_cleanup(connections[number].close, before_processes=True)
        return call(connections[number], request)

    connections = {}
    for index, exchange in enumerate(exchanges):
        clock.step(max(0, exchange["time"] - clock.now()))
        request, recorded = bytes.fromhex(exchange["request"]), list(map(bytes.fromhex, exchange["response"]))
        response = send(exchange, request)

        # One shard acknowledges a new map, while another may still be storing it.
        end = time.monotonic() + 30
        while map_of(response[0]) != map_of(recorded[0]) and request[4] != MAP_PUSH and time.monotonic() < end:
            time.sleep(0.2)
            response = send(exchange, request)

        actual, expected = stable_parts(response), stable_parts(recorded)
        assert actual == expected, "exchange %d, with the request %s, has the response\n%s instead of\n%s" % (
            index, request[:200].hex(), *([part[:400].hex() for part in parts] for parts in (actual, expected)))
