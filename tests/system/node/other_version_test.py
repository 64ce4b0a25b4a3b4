"""A node refuses a data directory and a client of another format version, and says so."""

import ctypes
import pathlib
import signal
import struct

import pytest

from harness import NODE, Node, connect, hello, receive, run

pytestmark = pytest.mark.quick

EVERSION = -1014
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
