"""A compromised node lies to the admin's programs. Its text and numbers do them no harm, and a
forged state does not make a mirror drop a collection."""

import contextlib
import ctypes
import json
import os
import select
import socket
import ssl
import struct
import threading

import pytest

from certs import CA, secured, tls_context
from harness import AGENT, BIN, KHO, STATUS, Node, Program, add_cleanup, connect, receive, run

STATUS_TYPE, LEASE, PRINCIPALS = 11, 16, 24
HOSTILE_TEXT = b"\x1b[2J\nforged line \xff"

xxh64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
xxh64.restype, xxh64.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


class Liar:
    """A proxy with a node's certificate. `lies` maps a type of response to a function that alters
    its body."""

    def __init__(self, node, certs, admin):
        self.node, self.admin, self.lies = node, admin, {}
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(certs + "/cert.pem", certs + "/key.pem")
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()
        add_cleanup(lambda: self.listener.shutdown(socket.SHUT_RDWR))

    def accept(self):
        with self.listener, contextlib.suppress(OSError):  # The shutdown ends the loop.
            while True:
                accepted, _ = self.listener.accept()
                threading.Thread(target=self.serve, args=(accepted,), daemon=True).start()

    def alter(self, frame):
        if frame[4] not in self.lies or len(frame) == 64:
            return frame
        body = self.lies[frame[4]](frame[64:])
        checksum = xxh64(body, len(body), xxh64(frame[:8] + frame[16:64], 56, 0))
        return frame[:8] + struct.pack("<Q", checksum) + frame[16:64] + body

    def serve(self, accepted):
        try:
            with self.context.wrap_socket(accepted, server_side=True) as client, \
                 tls_context(self.admin).wrap_socket(connect(self.node.port)) as node:
                node.sendall(receive(client, 64) or b"")
                client.sendall(receive(node, 128) or b"")
                while True:
                    ready = [side for side in (client, node) if side.pending()]
                    source = (ready or select.select([client, node], [], [])[0])[0]
                    frame = receive(source, 64)
                    if not frame:
                        return
                    frame += receive(source, struct.unpack_from("<I", frame)[0] - 64) or b""
                    if source is client:
                        node.sendall(frame)
                    else:
                        client.sendall(self.alter(frame))
        except OSError:
            pass  # one side has closed its connection


def start(ca, name):
    return Node(name, *secured(ca.issue("node", name)), "--memory", "256M").start()


def cluster_of(admin, node):
    address = "127.0.0.1:%d" % node.port
    run(KHO, "cluster", "init", address, "--partitions", "16", "--certs", admin)
    return KHO, "--cluster", address, "--certs", admin


def is_plain(output):
    return b"\x1b" not in output and b"\nforged" not in output


@pytest.fixture(scope="module")
def ca():
    return CA()


@pytest.fixture(scope="module")
def admin(ca):
    return ca.issue("admin", "lan")


@pytest.fixture
def liar(ca, admin):
    return Liar(start(ca, "a"), ca.dir + "/node/a", admin)


@pytest.fixture
def hostile(admin, liar):
    """The start of a command line for a cluster whose only node is behind the liar."""
    return cluster_of(admin, liar)


def test_name_of_the_lease_holder_cannot_write_to_the_log_of_the_repair_daemon(liar, hostile):
    liar.lies = {LEASE: lambda body: struct.pack("<B3xI40s", 0, 15000, HOSTILE_TEXT)}
    daemon = Program(AGENT, *hostile[1:], "repair")
    line = next(line for line in daemon.process.stderr if b"standing by" in line)
    assert is_plain(line) and b"holds the repair lease" in line, "the name is escaped: %r" % line
    daemon.stop()


@pytest.mark.slow
def test_extreme_statistics_and_hostile_principals_leave_the_status_readable(liar, hostile):
    for number in (2**63 - 1, 2**63, 2**64 - 1):
        numbers = struct.pack("<Q", number) * 1000
        for name in (b"x", HOSTILE_TEXT):
            principal = struct.pack("<32sB3xI", name, 2, 2**32 - 1) + numbers[:32]
            liar.lies = {STATUS_TYPE: lambda body: numbers[:512] + body[512:],
                         PRINCIPALS: lambda body: principal * (len(body) // len(principal))}
            text = run(*hostile, *STATUS, expect=None)
            assert text.code >= 0 and is_plain(text.out + text.err), "the status is plain: %s" % text
            assert "health" in run(*hostile, *STATUS, "--json", expect=None).json(), "the JSON is valid"


def test_mirror_drops_no_collection_that_a_forged_state_names(ca, admin, hostile):
    honest = cluster_of(admin, start(ca, "b"))
    run(*honest, "collection", "create", "people")
    run(*hostile, "collection", "create", "taxes")
    mirror = (*honest, "mirror", "sync", "people", "--to", hostile[2], "--json")
    run(*mirror)
    key, = (row["key"] for row in map(json.loads, run(*hostile, "ls", "kho.mirror", "--json").out.splitlines())
            if row["key"].startswith("state/"))
    state = json.loads(run(*hostile, "get", "kho.mirror", key).out)
    taxes, = (row["id"] for row in run(*hostile, "collection", "ls", "--json").json()["collections"]
              if row["name"] == "taxes")
    run(*hostile, "put", "taxes", "due", "100")
    state.update(name="taxes", staging_id=taxes, copy_id=taxes)
    record = (b"kho.mirror", key.encode(), json.dumps(state).encode())
    run(os.path.join(BIN, "conformance_driver"), stdin=b"open %s certs=%s\nput %s\n" % (
        hostile[2].encode(), admin.encode(), " ".join(part.hex() for part in record).encode()))
    run(*mirror, "--take-over")
    assert run(*hostile, "get", "taxes", "due").out == b"100", "the collection is unchanged"
