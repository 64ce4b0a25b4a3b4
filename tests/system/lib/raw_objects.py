"""Writes and examines the records of a collection of objects through the Python binding.

It follows the formats in client/lib/object/key.h and head.h, and shares no code with the product. Tests
that use it are marked `unsanitized`, because Python cannot load an instrumented libkho.
"""

import hashlib
import os
import struct
import sys
import time

from harness import BIN, ROOT, add_cleanup

sys.path.insert(0, os.path.join(ROOT, "client", "bindings", "python", "src"))

CHUNK, BLOCK = 1 << 20, 1 << 13
SMALL, CHUNKED, MULTIPART = 100, CHUNK + 70000, 5 * CHUNK + 20000
PART = 5 * CHUNK


def binding():
    """Returns the module kho, which this file has put on the path."""
    import kho
    return kho


def connect(cluster, certs=None, refuse_objects="off"):
    os.environ["KHO_LIBRARY"] = os.path.join(os.path.dirname(BIN), "lib", "libkho.so.1")
    client = binding().connect(cluster.seeds(), certs=certs or cluster.admin, deadline_ms=30000,
                               refuse_objects=refuse_objects)
    add_cleanup(client.close, before_processes=True)
    return client


def holds(cluster):
    """Returns the name of each case's copy."""
    names = (row["name"] for row in cluster.kho("cluster", "map", "--json").json()["collections"])
    return {name.split(".")[2]: name for name in names if name.startswith("kho.hold.")}


def content(tag, size):
    """Returns bytes in which every block has "marker-TAG", the block's offset and the size."""
    return b"".join((b"marker-%s %d %d " % (tag.encode(), at, size)).ljust(BLOCK, b".")
                    for at in range(0, size, BLOCK))[:size]


def tag_of(data):
    """Returns the tag of a result of content(), or None for any other bytes."""
    words = data[:BLOCK].split(b" ")
    tag = words[0].decode(errors="replace").removeprefix("marker-")
    return tag if len(words) > 3 and data == content(tag, int(words[2])) else None


def begin_upload(s3, bucket, name, data):
    """Sends the parts of a multipart upload. Returns the arguments that complete it."""
    upload = dict(Bucket=bucket, Key=name)
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [{"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=data[at:at + PART])["ETag"]}
             for number, at in enumerate(range(0, len(data), PART), 1)]
    return {**upload, "MultipartUpload": {"Parts": parts}}


def store(s3, bucket, name, tag, size):
    """Stores content(tag, size), as a multipart upload if it has more than one part."""
    if size > PART:
        s3.complete_multipart_upload(**begin_upload(s3, bucket, name, content(tag, size)))
    else:
        s3.put_object(Bucket=bucket, Key=name, Body=content(tag, size))


def put(client, collection, name, data, parts=1):
    """Stores an object whose parts have one chunk each, if it is not small. The separator is "/"."""
    def head(size, md5, upload=bytes(16), runs=0):
        return struct.pack("<4sB3xQQ16s32x16s8xH2x", b"khoO", 1, size, int(time.time() * 1000), md5, upload, runs)

    if len(data) <= SMALL:
        client.put(collection, name, head(len(data), hashlib.md5(data).digest()) + data)
        return
    upload, step = bytes([parts > 1]) + os.urandom(15), -(-len(data) // parts)
    marker, pieces = name.encode() + b"/\xff" + upload, [data[at:at + step] for at in range(0, len(data), step)]
    client.put(collection, marker, head(0, bytes(16)))
    for part, piece in enumerate(pieces, 1):
        client.put(collection, marker + struct.pack("<HQI", part, 1, 0), piece)
    summed = b"".join(hashlib.md5(piece).digest() for piece in pieces) if parts > 1 else data
    client.put(collection, name, head(len(data), hashlib.md5(summed).digest(), upload, parts) +
               b"".join(struct.pack("<HQQ", part, 1, len(piece)) for part, piece in enumerate(pieces, 1)))
    client.delete(collection, marker)


def _assemble(name, head, records, separator):
    """Returns the data of an object, or None if it is not whole. Removes its chunks from `records`."""
    size, md5, upload, checksums, run_count, metadata = struct.unpack_from("<8xQ8x16s32x16sQHH", head)
    body, prefix = head[100 + metadata:], name + separator + b"\xff" + upload
    runs = [body] if run_count == 0 else [
        b"".join(records.pop(prefix + struct.pack("<HQI", part, run, index), b"") for index in range(-(-length // CHUNK)))
        for part, run, length in struct.iter_unpack("<HQQ", body)]
    if checksums and records.pop(prefix + struct.pack("<HQI", 0, checksums, 0), None) is None:
        return None
    summed = b"".join(hashlib.md5(run).digest() for run in runs) if upload[0] & 1 else runs[0]
    return b"".join(runs) if sum(map(len, runs)) == size and hashlib.md5(summed).digest() == md5 else None


def examine(client, collection, separator=b"/"):
    """Returns the tag of each object, which is None if it is not whole, and the keys of all records
    that no head names."""
    return tags({record.key: record.value for page in client.list(collection, values=True) for record in page}, separator)


def tags(records, separator=b"/"):
    """Works like examine() for a dictionary of records, which it consumes."""
    heads = {key: records.pop(key) for key in list(records) if b"\xff" not in key}
    found = {name.decode(): _assemble(name, head, records, separator) for name, head in heads.items()}
    return {name: data and tag_of(data) for name, data in found.items()}, set(records)
