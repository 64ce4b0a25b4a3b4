"""The raw file system of a node that was encrypted from its creation contains no key, value,
fingerprint or secret, although it has an audit log. The same search finds them on a plain node."""

import glob
import hashlib
import json
import secrets
import signal
import struct

import pytest

from disks import disk, enter_mount_namespace
from harness import KHO, NODE, Node, path, run

RECORDS = 200
records = {secrets.token_urlsafe(18).replace("-", "_"): secrets.token_urlsafe(24) for _ in range(RECORDS)}
large = secrets.token_bytes(200000)


def fingerprint(seed, collection, key):
    """Returns the high 64 bits of a fingerprint, as footers and audit entries store them."""
    return hashlib.sha256(struct.pack("<QI", seed, collection) + key.encode()).digest()[8:16]


def read(file):
    with open(file, "rb") as opened:
        return opened.read()


def used_blocks(image):
    """Returns the image without its blocks of zeros."""
    zeros = bytes(4096)
    with open(image, "rb") as file:
        return b"".join(block for block in iter(lambda: file.read(4096), b"") if block != zeros)


def search(name, *key_options):
    """Runs a node on a disk of its own. Returns how many items of each kind the image contains."""
    mount = disk(name, 200 << 20)
    certs = ("--certs", path("pki/node/a")) if key_options else ()
    node = Node("disk-%s/data" % name, *certs, "--reserve", "0", *key_options, init=False)
    run(NODE, "init", node.data, "--segment-size", "32M", *key_options)
    address = "127.0.0.1:%d" % node.start().port
    admin = ("--certs", path("pki/admin/root")) if certs else ()

    def kho(*args, **options):
        return run(KHO, "--cluster", address, *admin, *args, **options)

    run(KHO, "cluster", "init", address, *admin)
    kho("collection", "create", "people")
    kho("import", "people", path("people.jsonl"), "--key", "id")
    kho("put", "people", "large", "-", stdin=large)
    kho("del", "people", next(iter(records)))
    assert kho("get", "people", "large").out == large, "the node returns the value"
    collection = next(entry["id"] for entry in kho("cluster", "map", "--json").json()["collections"]
                      if entry["name"] == "people")
    kho("collection", "create", "other")  # A new epoch makes the next write add a footer.
    kho("put", "other", "name", "value")
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node stops cleanly"

    seed, = struct.unpack_from("<Q", read(node.data + "/shard-000/map"), 48)
    fingerprints = [fingerprint(seed, collection, key) for key in records]
    audit = b"".join(map(read, glob.glob(node.data + "/shard-000/audit-0*")))
    segments = b"".join(map(used_blocks, glob.glob(node.data + "/shard-000/segment-*")))
    assert not certs or len(audit.replace(b"\0", b"")) > RECORDS * 16, "the audit log has entries"
    run("sync", "--file-system", mount)
    image = used_blocks(path("image-" + name))
    assert b"kho-node 7\nincarnation" in image, "the image has the node's files"
    master_key = read(path("master-key")).strip()
    return {kind: sum(item in content for item in items) for kind, content, items in (
        ("keys", image, [key.encode() for key in records]),
        ("values", image, [value.encode() for value in records.values()]),
        ("parts of the large value", image, [large[at:at + 16] for at in range(0, len(large), 1000)]),
        ("fingerprints", image, fingerprints),
        ("fingerprints in the audit log", audit, fingerprints),
        ("fingerprints in footers", segments, fingerprints),
        ("master keys", image, [master_key, bytes.fromhex(master_key.decode())]))}


@pytest.fixture(autouse=True)
def input_files(sandbox):
    enter_mount_namespace()
    run(KHO, "ca", "create", path("pki"), "--admin", "root", "--node", "a")
    run(KHO, "key", "add", path("master-key"))
    with open(path("people.jsonl"), "w", encoding="utf-8") as people:
        people.writelines(json.dumps({"id": key, "note": value}) + "\n" for key, value in records.items())


def test_search_finds_the_data_of_a_plain_node():
    found = search("plain")
    assert (found.pop("master keys") == 0 and found.pop("fingerprints in the audit log") == 0 and
            min(found.values()) > RECORDS // 2), "most items are found, despite compression: %s" % found


def test_search_finds_nothing_on_an_encrypted_node():
    found = search("encrypted", "--key-file", path("master-key"))
    assert not any(found.values()), "nothing is found: %s" % found
