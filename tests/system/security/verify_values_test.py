"""`kho verify --deep` names a key that has two values under one version, and a put heals it."""

import ctypes
import struct

from harness import connect, hello, receive

WIRE_WRITE = 2


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


xxhash = ctypes.CDLL("libxxhash.so.0")
xxhash.XXH3_64bits_withSeed.restype = ctypes.c_uint64
xxhash.XXH3_128bits_withSeed.restype = Hash128
for function in (xxhash.XXH3_64bits_withSeed, xxhash.XXH3_128bits_withSeed):
    function.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def plant(member, collection, key, value):
    """Stores a record on one node, under the same version each time."""
    digest = xxhash.XXH3_128bits_withSeed(value, len(value), 0)
    body = (struct.pack("<IHBBQIIII", collection, len(key), 0, 0, 1000, 7, len(value), len(value), 0) +
            struct.pack(">QQ", digest.high, digest.low) + key + struct.pack("<QIQI", 1000, 7, 0, 0) + value)
    with connect(member.port) as connection:
        connection.sendall(hello())
        node = receive(connection, 128)
        head = struct.pack("<IBBH", 64 + len(body), WIRE_WRITE, 0, 1)
        tail = struct.pack("<Q", 1) + node[64:80] + node[16:32] + bytes(8)
        checksum = xxhash.XXH3_64bits_withSeed(body, len(body),
                                               xxhash.XXH3_64bits_withSeed(head + tail, 56, 0))
        connection.sendall(head + struct.pack("<Q", checksum) + tail + body)
        assert receive(connection, 68)[64:] == bytes(4), "%s stores the record" % member.name


def test_conflicting_values_are_named_and_a_put_heals_them(clusters):
    # The test sends its own frames, without TLS.
    members = clusters.loopback(secure=False)
    collection = next(row["id"] for row in members.kho("collection", "ls", "--json").json()["collections"]
                      if row["name"] == "records")
    for member, value in zip(members, (b"paid", b"paid", b"owed")):
        plant(member, collection, b"bill\n7", value)
    members.kho("verify")

    result = members.kho("verify", "records", "--deep", "--json", expect=5)
    found = result.json()
    [conflict] = found["conflicts"]
    assert (found["code"] == "ECONFLICT" and not found["equal"] and found["conflicts_found"] == 1 and
            conflict["collection"] == "records" and conflict["key"] == "bill%0A7" and
            conflict["version"] == "1000-00000007" and conflict["nodes"].count("c") == 1), \
        "the conflict is described: %s" % result
    result = members.kho("verify", "--deep", "--max-rate", "unlimited", expect=5)
    assert all(word in result.text for word in ("bill%0A7", "records", "1000-00000007", "a put")), \
        "the message names the key and the remedy: %s" % result

    members.kho("put", "records", "bill\n7", "paid")
    members.repair()
    members.kho("verify", "records", "--deep")
