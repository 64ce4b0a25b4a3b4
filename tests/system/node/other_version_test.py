"""Programs refuse the files and peers of a release that they do not work with, at once, and say so."""

import ctypes
import pathlib
import signal
import socketserver
import struct
import threading

import pytest

import raw_maps
from harness import KHO, NODE, STATUS, Node, add_cleanup, connect, hello, receive, run, wait_for

pytestmark = pytest.mark.quick

EVERSION, EFEATURE = -1014, -1150
xxh64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
xxh64.restype, xxh64.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t]


def change_times(directory):
    return {file: file.stat().st_ctime_ns for file in (directory, *directory.rglob("*"))}


@pytest.mark.parametrize("version", [6, 8])
def test_data_directory_is_refused_and_left_unchanged(version):
    node = Node("one").start()
    node.signal(signal.SIGTERM)
    assert node.wait() == 0
    identity = pathlib.Path(node.data, "node")
    edited = identity.read_bytes().replace(b"kho-node 7\n", b"kho-node %d\n" % version)
    lines = edited[:edited.index(b"checksum")]
    intact = lines + b"checksum %016x\n" % xxh64(lines, len(lines))
    for text, reason in (
            (edited, "it is damaged: its checksum does not match"),
            (intact, "has format version %d, but this kho-node reads only version 7" % version)):
        identity.write_bytes(text)
        before = change_times(identity.parent)
        for command in "run", "check":
            result = run(NODE, command, node.data, "--listen", "127.0.0.1:0", expect=None)
            assert result.code > 0 and reason in " ".join(result.text.split()), str(result)
        assert change_times(identity.parent) == before


@pytest.mark.parametrize("version", [1, 8, 10])
def test_client_is_refused(version):
    with connect(Node("one").start().port) as client:
        client.sendall(hello(protocol=version))
        assert struct.unpack_from("<4xH2xi", receive(client, 128)) == (9, EVERSION)
        assert receive(client, 1) == b""


def own_version():
    return run(KHO, "version", "--json").json()["version"]


def status_of_hello(node, **members):
    with connect(node.port) as client:
        client.sendall(hello(**members))
        return struct.unpack_from("<i", receive(client, 128), 8)[0]


def test_a_node_serves_only_the_libraries_from_the_previous_series_on(clusters):
    node = clusters.member("a", secure=False)
    clusters.of([node], partitions=8)
    major, minor, _ = map(int, own_version().split("."))
    assert status_of_hello(node, release=(major, minor - 1, 0)) == 0
    assert status_of_hello(node, release=(major, minor - 2, 9)) == EVERSION
    line = f"it runs kho {major}.{minor - 2}.9 and this node runs {own_version()}, so upgrade that client"
    wait_for("the node's log", lambda: line in node.log())
    assert status_of_hello(node, level=1) == EFEATURE


def start_stand_in(series, status):
    """Starts a server that responds to each HELLO like a node of this series, and returns its address."""
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            start = struct.pack("<4sH2xiI86xH16x", self.request.recv(64)[:4], 9, status, 1, series)
            self.request.sendall(start + struct.pack("<Q", xxh64(start, len(start))))

    server = socketserver.TCPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    add_cleanup(server.server_close)
    add_cleanup(server.shutdown)
    return "127.0.0.1:%d" % server.server_address[1]


@pytest.mark.parametrize("series, status, release, step", [
    (6, 0, "0.6", "upgrade the nodes first"),
    (0x0904, EVERSION, "9.4", "upgrade this program"),
    (0x0904, EFEATURE, "9.4", "upgrade this program")])
def test_a_command_names_both_releases_and_the_next_step_without_waiting(series, status, release, step):
    address = start_stand_in(series, status)
    for command in ("get", "people", "key"), STATUS:
        result = run(KHO, *command, "--cluster", address, "--deadline", "1h", expect=None)
        text = " ".join(result.text.split())
        assert result.code > 0 and "are running" not in text
        assert f"the node at {address}: it runs kho {release} and this program runs {own_version()}, so {step}" in text


def test_a_map_with_a_later_feature_is_refused_as_a_whole(clusters):
    node = clusters.member("a", secure=False)
    clusters.of([node], partitions=8)
    node.stop()
    for file in pathlib.Path(node.data).glob("*/map"):
        stored = bytearray(file.read_bytes())
        length, = struct.unpack_from("<I", stored, 76)
        struct.pack_into("<H", stored, length - 10, 1000)  # the number of the last feature
        digest = raw_maps.xxh128(bytes(stored[48:length]), length - 48, raw_maps.xxh64(bytes(stored[:32]), 32, 0))
        struct.pack_into(">QQ", stored, 32, digest.high, digest.low)
        file.write_bytes(stored)

    before = change_times(pathlib.Path(node.data))
    result = run(NODE, "run", node.data, "--listen", "127.0.0.1:0", expect=None)
    assert result.code > 0 and "uses a feature that kho-node" in result.text
    assert change_times(pathlib.Path(node.data)) == before
