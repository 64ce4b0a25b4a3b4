"""Hashes and sends cluster maps and other requests without the client library, as an attacker would."""

import ctypes
import struct

from certs import tls_context
from harness import connect, hello, receive

MAP_PUSH, COMMITTED, COMMIT, RELAYED = 13, 0, 1, 2


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


xxhash = ctypes.CDLL("libxxhash.so.0")
xxh64, xxh128 = xxhash.XXH3_64bits_withSeed, xxhash.XXH3_128bits_withSeed
xxh64.restype, xxh128.restype = ctypes.c_uint64, Hash128
xxh64.argtypes = xxh128.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def push(port, certs, commit, current, forged):
    """Sends a map to one node, and returns the status."""
    return request(port, certs, current, MAP_PUSH, current[24:40] + struct.pack("<B7x", commit) + forged)


def request(port, certs, current, kind, body, flags=0, map_id=b""):
    """Sends a frame with one entry to one node, and returns the status (include/internal/proto/wire.h)."""
    connection = tls_context(certs).wrap_socket(connect(port)) if certs else connect(port)
    with connection:
        connection.sendall(hello())
        status = struct.unpack_from("<i", receive(connection, 128), 8)[0]
        if status != 0:
            return status
        start = struct.pack("<IBBH", 64 + len(body), kind, flags, 1)
        rest = struct.pack("<Q16s16s8x", 1, map_id, current[8:24])
        checksum = xxh64(body, len(body), xxh64(start + rest, 56, 0))
        connection.sendall(start + struct.pack("<Q", checksum) + rest + body)
        return struct.unpack_from("<i", receive(connection, 64), 56)[0]
