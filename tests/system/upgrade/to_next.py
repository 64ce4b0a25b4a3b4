"""This release keeps the promises of node/doc/upgrade.md when it meets a later one (next/next.h).

No real release can show how this tree treats features that do not exist yet. "Old" programs are those of this
tree. pytest runs this file only if it is named, as by tests/upgrade, which builds the next release.
"""

import glob
import os
import pathlib
import re
import shutil
import socket
import ssl
import struct

import pytest

from certs import tls_context, trust
from gateway import error_of
from harness import BIN, NODE, ROOT, STATUS, Program, hello, path, run, wait_for
from passing_time import Job
from two_versions import Load, Site, Version, certs, refuses, start_jobs

NEXT = Version(BIN, ROOT, prefix="next-")


@pytest.fixture
def site(clusters):
    return Site(clusters, Version(BIN, ROOT), NEXT)


def additions_of(site):
    """Returns the bytes of the additions in the authority's map."""
    data = pathlib.Path(site.nodes[0].data, "shard-000", "map").read_bytes()
    length, partitions, width, nodes, collections = struct.unpack_from("<6xH48xI3xBHH", data)
    start = 144 + 128 * (nodes + collections) + 6 * partitions * width + len("127.0.0.1") * nodes
    return data[start:start + length]


def manifest_magics(node):
    return {file.read_bytes()[:4] for file in pathlib.Path(node.data).glob("shard-*/manifest")}


def test_unknown_features_fail_only_the_calls_that_need_them(site, clusters):
    """The old library, gateway and jobs run throughout."""
    spare = clusters.of([site.member("m")], "other", partitions=16)
    for node in site.nodes:
        refuses(site.next, "feature", "enable", "formats", "--yes")
        site.install(node, NEXT.node)
    load, jobs = Load(site), start_jobs(site, spare)
    load.advance()
    additions = additions_of(site)
    site.next("cluster", "sign")  # Even the next tool's maps leave the way back open.
    assert additions_of(site) == additions and manifest_magics(site.nodes[0]) == {b"khoN"}

    assert site.new_features() == {"formats": "available", "rules": "available"}
    assert "next-request" not in str(site.status(site.next))
    assert "service registry lacks" in site.next("feature", "enable", "formats", "--yes").text
    assert site.new_features() == {"formats": "on", "rules": "available"}
    assert "next-request" in str(site.status(site.next)) and "next-request" not in str(site.status())
    site.next("collection", "create", "ignorable")
    for node in site.nodes:
        site.install(node, NEXT.node, load.advance)
        assert manifest_magics(node) == {b"KhoN"}

    site.old("put", "ignorable", "key", "value")
    site.repair(site.old)
    wait_for("the old mirror's copy", lambda: spare.kho("get", "ignorable", "key", expect=None).code == 0, 120)
    wait_for("the old job's backup", lambda: glob.glob(path("backup", "ignorable.*.full")), 120)
    wait_for("the old job's audit entry", lambda: "lan" in site.old(
        "audit", "who", path("audit"), "ignorable", "key", "--json", expect=None).text, 120)

    site.next("collection", "create", "next-scans", "--objects")
    site.cluster.grant("gateway", "next-scans", "list,write")
    assert error_of(load.s3.put_object, Bucket="next-scans", Key="a", Body=b"")[0] >= 500
    assert "EFEATURE" in load.get("gateway", "next-scans", "a").text
    wait_for("the failed backup in the status", lambda: any(
        "next-scans" in one["message"] and "EFEATURE" in one["message"] for one in site.status()["problems"]), 120)
    wait_for("the mirror's refusal", lambda: "a feature of a later version" in jobs["mirror"].log(), 120)
    site.old("put", "ignorable", "later", "value")
    wait_for("the other copies", lambda: spare.kho("get", "ignorable", "later", expect=None).code == 0, 120)
    Program(NEXT.agent, "repair", "--cluster", site.cluster.seeds())
    wait_for("the old repair job to leave its lease to the new one", lambda: jobs["repair"].events("standing_by"), 120)
    assert [name for name, job in jobs.items() if job.process.poll() is not None] == []

    site.next("feature", "enable", "rules", "--yes")
    load.advance()
    load.stop()


def test_old_programs_refuse_only_what_they_cannot_understand(site):
    site.upgrade()
    site.next("feature", "enable", "formats", "--yes")
    for name in "ignorable", "next-people":
        site.next("collection", "create", name)
        site.next("put", name, "key", "value")
    site.next("backup", "create", *site.backup)
    for name in "next-sessions", "sessions":
        site.next("collection", "create", name, "--retention", "1s")
        site.next("put", name, "key", "value")

    additions = additions_of(site)
    assert b"ignorable" in additions and b"next-people" in additions
    site.old("collection", "create", "more")
    site.old("collection", "set", "ignorable", "--quota", "1G")
    site.cluster.grant("registry", "ignorable", "read")
    site.old("erase", "ignorable", "absent", "--receipt", path("receipts"))
    assert additions_of(site) == additions
    assert "unsupported" in site.old("collection", "ls").text
    assert site.features(site.old) == {**site.old_features, "unknown": "on"}

    for command in ("put next-people key other", "get next-people key", "del next-people key", "ls next-people",
                    "export next-people --format records", "feed next-people",
                    "erase next-people key --receipt receipts",
                    "hold add case next-people", "collection set next-people --quota 1G",
                    "collection rename next-people renamed --yes", "collection drop next-people --yes",
                    "repair", "verify --deep", "policy export"):
        refuses(site.old, *command.split())
    refuses(site.old, "backup", "create", path("old-backup"), *site.backup[1:])
    assert glob.glob(path("old-backup", "ignorable.*")) and not glob.glob(path("old-backup", "next-people.*"))
    refuses(site.old, "backup", "verify", *site.backup)
    refuses(site.old, "restore", *site.backup, "next-people", "--as", "copy", "--yes")
    refuses(site.old, "restore", *site.backup, "ignorable", "key", "--yes")
    site.next("restore", path("old-backup"), *site.backup[1:], "ignorable", "--as", "next-copy", "--yes")
    refuses(site.old, "erase", "ignorable", "key", "--receipt", "receipts")  # It would miss the copy.
    assert site.next("get", "next-people", "key").out == b"value"

    wait_for("the expiry of the collection that the old tool understands", lambda: refuses(site.old, "expire") and
             site.old("get", "sessions", "key", expect=None).code > 0)
    site.next("get", "next-sessions", "key")

    auditor = certs("auditor", "main")
    site.old("audit", "collect", path("audit"), *auditor)
    site.next("feature", "enable", "rules", "--yes")
    assert site.old("get", "ignorable", "key", *certs("service", "registry")).out == b"value"
    refuses(site.old, "put", "ignorable", "key", "other", *certs("service", "registry"), code="EDENIED")
    refuses(site.old, "collection", "create", "last")
    refuses(site.old, "audit", "collect", path("audit"), *auditor)
    site.next("audit", "collect", path("audit"), *auditor)
    site.next("audit", "verify", path("audit"))
    refuses(site.old, "audit", "verify", path("audit"))
    refuses(site.old, "audit", "who", path("audit"), "ignorable", "key")


def test_an_old_take_over_drops_no_unknown_setting(site):
    """A name keeps its settings in a take-over, but an addition belongs to the id of a collection."""
    site.upgrade()
    site.next("feature", "enable", "formats", "--yes")
    site.next("collection", "create", "ignorable")
    site.old("collection", "create", "plain")
    refuses(site.old, "collection", "rename", "plain", "ignorable", "--take-over", "--yes")
    site.old("collection", "rename", "plain", "people", "--take-over", "--yes")
    site.old("collection", "rename", "ignorable", "renamed", "--yes")


def test_old_backups_and_mirrors_follow_unknown_rules(site, clusters):
    """Otherwise a newer tool would restore or promote outdated settings, and rights that were withdrawn."""
    def policies_saved():
        site.old("backup", "create", *site.backup)
        return len(glob.glob(path("backup", "kho.policy.*")))

    def mirrored_epoch():
        keys = re.findall(r"map/\w+", spare.kho("ls", "kho.mirror", expect=None).text)
        return struct.unpack_from("<Q", spare.kho("get", "kho.mirror", keys[0]).out, 24)[0] if keys else 0

    spare = clusters.of([site.member("m")], "other", partitions=16)
    site.upgrade()
    grant = "grant", "add", "next", "people", "read", "--purpose", "test", "--until", "2090-01-01"
    Job("mirror", "mirror", "--to", spare.seeds(), "--to-certs", os.environ["KHO_CERTS"],
        "--cluster", site.cluster.seeds()).start()
    wait_for("the first mirrored map", mirrored_epoch)
    saved = policies_saved()
    for tool, change in (site.next, ("feature", "enable", "formats", "--yes")), (site.next, grant), (site.old, grant):
        epoch = tool(*change, "--json").json()["epoch"]
        wait_for("the changed map in the mirror", lambda: mirrored_epoch() >= epoch)
        saved += 1
        assert policies_saved() == saved
    site.old("cluster", "sign")
    assert policies_saved() == saved


def test_an_old_tool_shows_an_unknown_right(site):
    site.upgrade()
    site.cluster.grant("next", "people", "read")
    pathlib.Path(path("policy")).write_bytes(site.old("policy", "export").out)
    site.next("feature", "enable", "formats", "--yes")
    assert "read,unknown-0x80" in site.old("policy", "apply", path("policy"), "--plan").text
    assert "read,unknown-0x80" in site.old("grant", "ls").text
    assert site.old("grant", "ls", "--json").json()["grants"][0]["rights"] == ["read", "unknown-0x80"]


def test_an_unknown_error_is_no_vote(site):
    site.install(site.nodes[0], NEXT.node)
    site.old("put", "people", "next-error", "value")
    assert site.old("get", "people", "next-error").out == b"value"
    for node in site.nodes[1:]:
        node.stop()
        node.program = NEXT.node
        node.start()
    refuses(site.old, "put", "people", "next-error-2", "value", "--deadline", "2s", code="EINDOUBT")
    result = site.old("get", "people", "next-error", "--json", "--deadline", "2s", expect=None)
    assert result.code > 0 and "ENOTFOUND" not in result.text, str(result)


def test_an_unknown_role_has_no_rights(site):
    def greet(role):
        directory = site.external.issue(role, "mai")
        trust(directory, site.ca)
        with tls_context(directory).wrap_socket(socket.create_connection(("127.0.0.1", site.nodes[0].port))) as node:
            node.sendall(hello())
            return node.recv(4)

    assert greet("monitor") == b"khoH"
    with pytest.raises((ssl.SSLError, ConnectionError)):
        greet("operator")


def test_an_old_node_stays_out_once_a_feature_is_on(site):
    b, c = site.nodes[1:]
    site.upgrade()
    c.stop()
    assert "node c" in refuses(site.next, "feature", "enable", "formats", "--yes", code="EUNAVAILABLE")
    run("cp", "-a", c.data, path("before"))
    c.start()
    refuses(site.next, "feature", "enable", "formats", code="EUSAGE")
    site.next("feature", "enable", "formats", "--yes")

    c.stop()
    files = [pathlib.Path(c.data), *pathlib.Path(c.data).rglob("*")]
    before = [file.stat().st_ctime_ns for file in files]
    for command in "run", "check":
        result = run(NODE, command, c.data, "--listen", c.address, *c.security, expect=None)
        assert result.code > 0 and "uses a feature that kho-node" in " ".join(result.text.split()), str(result)
    assert [file.stat().st_ctime_ns for file in files] == before

    # This is the state of a node that was downgraded just before the map would have reached it.
    shutil.rmtree(c.data)
    os.rename(path("before"), c.data)
    c.program = NODE
    c.start()
    site.old("put", "people", "key", "value")
    assert site.next("repair", expect=None).code > 0
    assert "Upgrade node c." in site.old(*STATUS, expect=None).text
    assert site.old("node", "ok-to-stop", b.name, expect=None).code > 0
    site.install(c, NEXT.node)
    site.next("verify")

    for tool in site.old, site.next:
        d = site.member("d").start()
        refuses(tool, "node", "add", "d", d.address)
        d.stop()
        shutil.rmtree(d.data)
    c.stop()
    shutil.rmtree(c.data)
    c.program = NODE
    c.init_data_dir()
    c.start()
    refuses(site.old, "node", "readmit", "c")
