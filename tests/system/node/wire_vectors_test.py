"""A client that is written from the descriptions in wire.h, record.h and map.h produces the golden
byte vectors, and a real node accepts it. This file shares no code with kho but the xxHash library.
tests/unit/include/internal/proto/wire_vectors_test.c checks kho's own codecs against the same vectors."""

import ctypes
import os
import re

import pytest

from harness import ROOT, Node, connect, receive

pytestmark = pytest.mark.quick


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


xxhash = ctypes.CDLL("libxxhash.so.0")
xxhash.XXH3_64bits_withSeed.restype = ctypes.c_uint64
xxhash.XXH3_128bits_withSeed.restype = Hash128
for function in (xxhash.XXH3_64bits_withSeed, xxhash.XXH3_128bits_withSeed):
    function.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def xxh64(data, seed=0):
    return xxhash.XXH3_64bits_withSeed(data, len(data), seed)


def xxh128_canonical(data, seed=0):
    digest = xxhash.XXH3_128bits_withSeed(data, len(data), seed)
    return digest.high.to_bytes(8, "big") + digest.low.to_bytes(8, "big")


def read(*names):
    with open(os.path.join(ROOT, *names), encoding="utf-8") as file:
        return file.read()


class Description:
    """The opening comment of a header, as one line."""

    def __init__(self, name):
        self.name = name
        self.text = " ".join(
            read("include", "internal", "proto", name).split("*/")[0].replace("\n *", " ").split())

    def says(self, sentence):
        assert sentence in self.text, "%s says: %s" % (self.name, sentence)

    def pack(self, size, *fields):
        """Builds `size` bytes from (offset, length, name, value). The header must list each field."""
        data = bytearray(size)
        for offset, length, name, value in fields:
            self.says(" %d %d %s" % (offset, length, name))
            if isinstance(value, int):
                value = value.to_bytes(length, "little", signed=value < 0)
            data[offset:offset + length] = value.ljust(length, b"\0")
        return bytes(data)


WIRE, RECORD, MAP = (Description(name) for name in ("wire.h", "record.h", "map.h"))
CLUSTER, INCARNATION, BOOT = (bytes(range(first, first + 16)) for first in (0x10, 0x20, 0x30))
WALL_MS = 1700000000000
PROTOCOL = (4, 2, "protocol", 9)


def hello(size, *fields):
    data = WIRE.pack(size, (0, 4, 'magic "khoH"', b"khoH"), *fields)[:-8]
    WIRE.says("%d 8 XXH3-64 of the %d bytes before" % (size - 8, size - 8))
    return data + xxh64(data).to_bytes(8, "little")


def checksum(frame_bytes):
    WIRE.says("8 8 checksum XXH3-64 of the body, even an empty one, with a seed. The seed is the "
              "XXH3-64 of 56 bytes: bytes 0 to 7 of this header, then bytes 16 to 63")
    return xxh64(frame_bytes[64:],
                 xxh64(frame_bytes[:8] + frame_bytes[16:64])).to_bytes(8, "little")


def frame(kind, count, body, *fields):
    data = WIRE.pack(64, (0, 4, "length", 64 + len(body)), (4, 1, "type", kind),
                     (6, 2, "count", count), (16, 8, "request", 9), *fields) + body
    return data[:8] + checksum(data) + data[16:]


def label(call, actor):
    WIRE.says("{ call 4, actor_offset 2, actor_len 1, reserved 1 } x labels, then actors")
    return numbers((4, call), (2, 0), (1, len(actor)), (1, 0)) + actor


def record(key, value, origin=(WALL_MS << 20 | 5, 0xA1B2C3D4), parent=(0, 0), expires_s=0):
    RECORD.says("unseeded, in canonical order (big-endian, high half first); zero for a tombstone")
    RECORD.says("48 the key, then the lineage, then stored_len bytes of value")
    lineage = RECORD.pack(24, (0, 12, "origin", numbers(*zip((8, 4), origin))),
                          (12, 12, "parent", numbers(*zip((8, 4), parent))))
    stored = value or b""
    return RECORD.pack(
        48, (0, 4, "collection", 2), (4, 2, "key_len", len(key)),
        (6, 1, "flags", int(value is None)),
        (7, 1, "codec", 0), (8, 8, "counter", WALL_MS << 20 | 5), (16, 4, "writer", 0xA1B2C3D4),
        (20, 4, "raw_len", len(stored)), (24, 4, "stored_len", len(stored)), (28, 4, "expires_s", expires_s),
        (32, 16, "hash", b"" if value is None else xxh128_canonical(value))) + key + lineage + stored


def numbers(*fields):
    """Concatenates (length, value) pairs."""
    return b"".join(value.to_bytes(length, "little") for length, value in fields)


def prepare_entries():
    WIRE.says("{ collection 4, partition 4, hash_low 8, hash_high 8, counter 8, writer 4, "
              "release 1, insist 1, reserved 2, bound 8 } x count")
    WIRE.says("{ counter 8, writer 4, state 1, reserved 3, watermark 8, purge_generation 8 }")
    WIRE.says("{ the entry of a PROBE response 32, promise 8, refusal 1, position 1, fullness 1, reserved 5 } x count")
    return {
        "prepare_request": numbers((4, 2), (4, 3), (8, 4), (8, 5), (8, 6), (4, 7), (1, 0), (1, 1),
                                   (2, 0), (8, 8)),
        "prepare_response": numbers((8, 2), (4, 3), (1, 1), (3, 0), (8, 4), (8, 5), (8, 6), (1, 2),
                                    (7, 0)),
    }


def clock_statement():
    WIRE.says("{ version_ms 8, limit_ms 8, attestation 100 } x count")
    return numbers((8, WALL_MS), (8, WALL_MS + 1)) + Description("attestation.h").pack(100, (0, 2, "node", 2))


def changes_entries():
    WIRE.says("{ the request of LIST with mode 0 32, after 8, fence 8 }, count 1")
    WIRE.says("{ the header of a LIST response 16, fence 8 }")
    return {
        "changes_request": numbers((4, 2), (4, 3), (4, 4), (1, 5), (1, 0), (2, 0), (8, 6), (4, 7),
                                   (4, 0), (8, 8), (8, 9)),
        "changes_header": numbers((4, 2), (1, 3), (1, 1), (2, 0), (8, 4), (8, 5)),
    }


def cluster_map():
    node = MAP.pack(128, (0, 32, "name", b"a"), (32, 16, "incarnation", INCARNATION),
                    (48, 2, "port", 7700), (50, 2, "shards", 2), (52, 4, "weight", 100),
                    (56, 32, "zone", b"west"), (88, 1, "state", 2), (90, 6, "machine", 0x464544434241),
                    (96, 4, "since", 1), (100, 4, "readmitted", 3), (104, 4, "host_end", 9))
    collection = MAP.pack(128, (0, 64, "name", b"records"), (64, 4, "id", 2), (68, 1, "R", 0),
                          (70, 2, "separator", 0xFFFF), (72, 8, "since", 2),
                          (104, 8, "dataset", 0x786174))
    MAP.says("for each partition `width` x { node 2 }")
    MAP.says("for each partition `width` x { since 4 }")
    rest = node + collection + bytes(4) + (1).to_bytes(4, "little") + (4).to_bytes(4, "little") + b"127.0.0.1"
    data = MAP.pack(
        144, (0, 4, 'magic "khoM"', b"khoM"), (4, 2, "format", 14),
        (8, 16, "cluster", CLUSTER), (24, 8, "epoch", 7), (48, 8, "seed", 77),
        (56, 4, "partitions", 2),
        (60, 1, "R", 1), (63, 1, "width", 1),
        (64, 2, "node_count", 1),
        (66, 2, "collection_count", 1), (68, 2, "authority", 0), (70, 2, "flags", 0),
        (76, 4, "length", 144 + len(rest)),
        (80, 8, "changed_ms", WALL_MS),
        (108, 8, "change_id", 11), (116, 8, "watermark", 12345)) + rest
    MAP.says("32 16 hash XXH3-128, canonical order (big-endian, high half first), of all that "
             "follows this field, seeded with the XXH3-64 of the 32 bytes before it")
    return data[:32] + xxh128_canonical(data[48:], xxh64(data[:32])) + data[48:]


def status_metrics():
    """The numbers count up from 1."""
    WIRE.says("{ version 32, operations 4, reserved 4, commit latency 168 }, and "
              "{ ok 8, refused 8, failed 8, entries 8, latency 168 } x operations")
    WIRE.says("latency { sum_us 8, { count 8 } x 20 }")
    counts = numbers(*((8, n + 1) for n in range(21 + 6 * (4 + 21))))
    return b"1.2.3".ljust(32, b"\0") + (6).to_bytes(4, "little") + bytes(4) + counts


@pytest.fixture(scope="module")
def golden():
    text = read("tests/unit/include/internal/proto/wire_vectors.txt")
    return {name: bytes.fromhex(digits)
            for name, digits in re.findall(r"^(\w+):\n([0-9a-f \n]+)$", text, re.M)}


def test_descriptions_give_the_golden_vectors(golden):
    WIRE.says("72 8 map_hash bytes 32 to 39 of the map")
    map_hash = cluster_map()[32:40]
    map_fields = ((24, 8, "epoch", 7), (32, 8, "map_hash", map_hash))
    built = {
        "hello_client": hello(64, PROTOCOL, (8, 16, "cluster", CLUSTER), (24, 4, "shard", 1),
                              (6, 2, "feature_level", 5), (29, 3, "release", 0x010203), (32, 8, "epoch", 7)),
        "hello_node": hello(128, PROTOCOL, (6, 2, "flags", 4), (8, 4, "status", 0),
                            (12, 4, "shard_count", 2), (16, 16, "cluster", CLUSTER),
                            (32, 16, "incarnation", INCARNATION), (48, 16, "boot", BOOT),
                            (64, 8, "epoch", 7),
                            (72, 8, "map_hash", map_hash), (80, 8, "durable", 42),
                            (88, 8, "wall_ms", WALL_MS), (96, 6, "machine", 0x464544434241),
                            (102, 2, "series", 6)),
        "map": cluster_map(),
        "record": record(b"key", b"value"),
        "tombstone": record(b"key", None),
        "rewritten_record": record(b"key", b"value", (WALL_MS << 20 | 4, 6), (WALL_MS << 20 | 3, 7), 1800000000),
        **prepare_entries(),
        **changes_entries(),
        "fence_request": frame(22, 1, numbers((8, WALL_MS << 20)), *map_fields,
                               (40, 16, "cluster", CLUSTER)),
        "clock_request": frame(27, 1, clock_statement(), *map_fields, (40, 16, "cluster", CLUSTER)),
        "status_metrics": status_metrics(),
        "map_request": frame(12, 0, b""),
        "write_request": frame(2, 1, record(b"key", b"value"), *map_fields,
                               (40, 16, "cluster", CLUSTER)),
        "labelled_request": frame(2, 1, record(b"key", b"value") + label(0x01020304, b"Lan"), *map_fields,
                                 (40, 16, "cluster", CLUSTER), (60, 2, "labels", 1), (62, 2, "actors_len", 3)),
        "refusal": frame(2, 0, b"", (5, 1, "flags", 4), *map_fields, (40, 8, "wall_ms", WALL_MS),
                         (48, 8, "durable", 42), (56, 4, "status", -1019)),
    }
    for name, data in built.items():
        assert golden.get(name) == data, "the description gives the vector %s: %s" % (name, data.hex())
    assert golden.keys() == built.keys(), "every vector is checked"


def test_node_accepts_the_golden_vectors(golden):
    """A node without a map responds to MAP with an empty frame, and to WRITE with ENOMAP."""
    connection = connect(Node("a").start().port)
    connection.sendall(hello(64, PROTOCOL, (29, 3, "release", 0xFF0000)))
    response = receive(connection, 128)
    assert response[120:] == xxh64(response[:120]).to_bytes(8, "little"), "the hash of the node's HELLO"
    for name, status in (("map_request", 0), ("write_request", -1020), ("labelled_request", -1020)):
        connection.sendall(golden[name])
        response = receive(connection, 64)
        assert response[8:16] == checksum(response), "the checksum of the response to " + name
        assert int.from_bytes(response[56:60], "little", signed=True) == status, "the status of " + name
    connection.close()
