"""Helpers for the tests of backup and mirror: they change a collection, and compare its copies."""

import contextlib
import glob
import hashlib
import json
import os
import struct
import re
from pathlib import Path

from clusters import issue
from harness import check


def mark_checked(directory):
    """Makes the backup job believe that it has just done its weekly check."""
    Path(directory, "checked").touch()


def load(cluster, name, numbers, tag, **options):
    """Writes one record per number. Its value contains `tag`."""
    lines = "".join(json.dumps({"id": "k/%d" % number, "tag": tag, "text": "x" * (number % 200)}) + "\n"
                    for number in numbers)
    cluster.kho("import", name, "-", "--format", "jsonl", "--key", "id", "--no-compare", stdin=lines.encode(), **options)


def delete(cluster, name, numbers):
    cluster.kho("del", name, *("k/%d" % number for number in numbers))


def records(cluster, name, versions=True):
    """Returns each key's hash, length, expiry time and version. They come from a listing, which
    shares no code with the feed. Returns None if the collection cannot be read."""
    result = cluster.kho("ls", name, "--json", expect=None)
    if result.code != 0:
        return None
    return {row["key"]: (row["hash"], row["length"], row.get("expires_at_ms"), versions and row["version"])
            for row in map(json.loads, result.out.splitlines())}


def check_equal(found, expected, what):
    check(found is not None and expected, "%s: both collections can be read" % what)
    differing = [(key, found.get(key), expected.get(key)) for key in found.keys() | expected.keys()
                 if found.get(key) != expected.get(key)]
    check(not differing, "%s, but %d records differ: %s" % (what, len(differing), differing[:3]))


def size(file):
    """Returns the size of a file, or 0 if it does not exist. A running job may rename it at any moment."""
    try:
        return os.path.getsize(file)
    except FileNotFoundError:
        return 0


def unfinish(directory, name, lost):
    """Turns the first point of a collection into an interrupted one, which lacks the pieces `lost`."""
    for file in glob.glob(name + ".000001.*", root_dir=directory):
        if file.endswith((".full", *(".%d" % number for number in lost))):
            os.remove(os.path.join(directory, file))
        else:
            os.rename(os.path.join(directory, file), os.path.join(directory, file.replace(".000001.", ".000000.")))


def collections(cluster):
    """Returns the settings of each collection, by name."""
    return {row.pop("name"): row for row in cluster.kho("collection", "ls", "--json").json()["collections"]}


def confined(source, key=None):
    """Returns the options with which a mirror job gets a key for its target that `source` has revoked.
    By default, that is a new key from the sandbox's CA."""
    key = key or issue("admin", "mirror")
    source.kho("cert", "revoke", key)
    return "--to-certs", key


@contextlib.contextmanager
def fenced(cluster, *names):
    """Takes the collections out of service meanwhile, so that another cluster may get the directory of the backups."""
    cluster.kho("cluster", "fence", *names, "--yes")
    yield
    cluster.kho("cluster", "unfence", *names, "--yes")


def promote(target, source, *words, **options):
    """Runs `kho mirror promote` as if the source were cut off meanwhile, and then returned without a fence.
    The target's admin cannot see the fence of a source with another CA, so that counts as lost."""
    live = [name for name, row in collections(source).items() if row["state"] == "live" and not name.startswith("kho.")]
    if live:
        source.kho("cluster", "fence", *live, "--yes", expect=None)  # It exits with 8 while a node is down.
    result = target.kho("mirror", "promote", *words, "--accept-lost-source", **options)
    if live:
        source.kho("cluster", "unfence", *live, "--yes")
    return result


def settings(cluster, name):
    return {**collections(cluster)[name], "id": None}


def refused(result, code, *words):
    """Checks the stable code and the message of a command that has failed with --json."""
    codes = re.findall(r'"code": ?"(\w+)"', result.out.decode())
    check(codes[-1:] == [code] and all(word in result.text for word in words),
          "the error is %s and mentions %s: %s" % (code, words, result))


def jobs(cluster):
    return cluster.kho("status", "--no-probe", "--deadline", "10s", "--json", expect=None).json()["jobs"]


def ledger_entry(key, counter, writer=0, objects=False):
    """Returns the key of an entry that suppresses the lower versions of `key` (proto/erasure.h)."""
    separator = struct.pack("<H", 0x100 if objects else 0xFFFF)
    subject = hashlib.sha256(b"kho erased" + separator + key.encode()).digest()
    return subject + separator + struct.pack("<QI", counter, writer)


def forge_entry(client, name, key, version, objects=False):
    """Writes an entry that suppresses `version` into a collection's ledger, and deletes nothing."""
    ledger = next(info.ledgers[0] for info in client.collections() if info.name == name)
    lead = 100 if objects else 1  # Each sweep can give an object's head the next higher version.
    client.put(ledger, ledger_entry(key, version.counter, version.writer + lead, objects), b"")
