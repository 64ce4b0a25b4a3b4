"""This release keeps the promises of node/doc/upgrade.md when it meets a later one (next/next.h).

"Old" programs are those of this source tree. pytest runs this file only if it is named, as by
tests/upgrade, which builds the next release.
"""

import concurrent.futures
import glob
import os
import pathlib
import re
import shutil
import socket
import ssl
import struct
import sys
import threading
import zipfile

import pytest

from certs import CA, ExternalCA, tls_context, trust
from gateway import Gateway, error_of
from harness import BIN, KHO, NODE, ROOT, STATUS, Program, add_cleanup, hello, path, run, say, wait_for
from members import free_ports
from passing_time import Job

NEXT_KHO, NEXT_NODE, NEXT_VERSION = os.path.join(BIN, "next-kho"), os.path.join(BIN, "next-kho-node"), "99.0.1"
PRINCIPALS = {"admin": ["lan"], "auditor": ["main"], "monitor": ["watcher"], "node": "abcdm",
              "service": ["registry", "gateway"]}


def certs(role, name):
    return "--certs", path("pki", role, name)


class Site:
    """A secured cluster of three old nodes."""

    def __init__(self, clusters):
        self.clusters, self.ca, self.external = clusters, CA(), ExternalCA()
        for role, names in PRINCIPALS.items():
            for name in names:
                trust(self.ca.issue(role, name), self.external)
        os.environ["KHO_CERTS"] = certs("admin", "lan")[1]
        self.nodes = [self.member(name) for name in "abc"]
        self.cluster = clusters.of(self.nodes, "people", partitions=16)
        self.version = self.old("version", "--json").json()["version"]
        self.old("status", expect=None)  # This creates kho.health.
        run(KHO, "key", "add", path("backup.keys"))
        self.backup = (path("backup"), "--key-file", path("backup.keys"))

    def member(self, name):
        return self.clusters.member(name, shards=2, certs=certs("node", name)[1],
                                    options=("--busy-poll-us", "0", "--reserve", "64M"))

    def old(self, *args, **options):
        return self.cluster.kho(*args, **options)

    def next(self, *args, **options):
        return run(NEXT_KHO, "--cluster", self.cluster.seeds(), *args, **options)

    def status(self, tool=None):
        return (tool or self.old)(*STATUS, "--json", expect=None).json()

    def warnings(self):
        return {one["code"]: one["message"] for one in self.status()["warnings"]}

    def features(self):
        return {one["name"]: one["state"] for one in self.next("feature", "ls", "--json").json()["features"]}

    def additions(self):
        """Returns the bytes of the additions in the authority's map."""
        data = pathlib.Path(self.nodes[0].data, "shard-000", "map").read_bytes()
        length, partitions, width, nodes, collections = struct.unpack_from("<6xH48xI3xBHH", data)
        start = 144 + 128 * (nodes + collections) + 6 * partitions * width + len("127.0.0.1") * nodes
        return data[start:start + length]

    def install(self, node, program, meanwhile=lambda: None):
        wait_for("permission to stop", lambda: self.old("node", "ok-to-stop", node.name, expect=None).code == 0)
        node.stop()
        meanwhile()
        node.program = program
        node.start()
        wait_for("a repair", lambda: self.next("repair", expect=None).code == 0, 120)

    def upgrade(self):
        for node in self.nodes:
            self.install(node, NEXT_NODE)


@pytest.fixture
def site(clusters):
    return Site(clusters)


def refuses(tool, *args, code="EFEATURE"):
    result = tool(*args, "--json", expect=None)
    assert result.code > 0 and '"%s"' % code in result.text, str(result)
    return result.text


def manifest_magics(node):
    return {file.read_bytes()[:4] for file in pathlib.Path(node.data).glob("shard-*/manifest")}


class Load:
    """Calls through the old wheel and the old gateway, none of which may fail."""

    def __init__(self, site):
        site.old("collection", "create", "scans", "--objects")
        site.cluster.grant("registry", "people", "list,write")
        site.cluster.grant("gateway", "scans", "list,write")
        run(ROOT + "/client/dist/build-clients", os.path.join(BIN, "../lib/libkho.so.1"), path(), within=300)
        with zipfile.ZipFile(*glob.glob(path("kho-*.whl"))) as wheel:
            wheel.extractall(path("wheel"))
        self.environment = {"PYTHONPATH": path("wheel"), "KHO_LIBRARY": ""}
        pathlib.Path(path("progress")).touch()
        self.wheel = Program(sys.executable, os.path.join(os.path.dirname(__file__), "wheel_load.py"),
                             site.cluster.seeds(), certs("service", "registry")[1], path("progress"),
                             environment=self.environment)
        self.s3 = Gateway(site.cluster, certs=certs("service", "gateway")[1]).s3
        self.objects, self.stopping = 0, threading.Event()
        add_cleanup(self.stopping.set, before_processes=True)
        self.gateway = concurrent.futures.ThreadPoolExecutor().submit(self.use_gateway)

    def use_gateway(self):
        while not self.stopping.wait(0.05):
            name, data = "scan-%06d" % self.objects, os.urandom(20000)
            self.s3.put_object(Bucket="scans", Key=name, Body=data)
            assert self.s3.get_object(Bucket="scans", Key=name)["Body"].read() == data
            if self.objects % 10 == 0:
                assert self.s3.list_objects_v2(Bucket="scans", Prefix=name)["KeyCount"] == 1
            self.objects += 1

    def rounds(self):
        assert self.wheel.running(), str(self.wheel.wait(None))
        assert not self.gateway.done(), self.gateway.result()
        return os.path.getsize(path("progress")), self.objects

    def advance(self):
        before = self.rounds()
        wait_for("more calls", lambda: all(now >= then + 5 for now, then in zip(self.rounds(), before)), 120)

    def stop(self):
        say("no call has failed in %d rounds of the wheel and %d of the gateway" % self.rounds())
        self.stopping.set()
        self.gateway.result()
        self.wheel.stop()


def start_jobs(site, spare):
    site.old("auditor", "add", "main")
    os.mkdir(path("receipts"))
    jobs = {args[0]: Job(args[0], *args, "--cluster", site.cluster.seeds()) for args in (
        ("repair",), ("backup", *site.backup, "--interval", "3s"), ("receipts", path("receipts")),
        ("mirror", "--to", spare.seeds(), "--to-certs", os.environ["KHO_CERTS"]),
        ("audit", path("audit"), *certs("auditor", "main")),
        ("monitor", "--listen", "127.0.0.1:%d" % free_ports(1)[0], *certs("monitor", "watcher")))}
    for job in jobs.values():
        job.start()
    return jobs


def test_upgrade_rollback_and_features_fail_no_call(site, clusters):
    """The old wheel, gateway and jobs run throughout."""
    spare = clusters.of([site.member("m")], "other", partitions=16)
    load = Load(site)
    jobs = start_jobs(site, spare)
    for program in NEXT_NODE, NODE, NEXT_NODE:
        for node in site.nodes:
            site.install(node, program, load.advance)
            load.advance()
            versions = {one.name: site.version if one.program == NODE else NEXT_VERSION for one in site.nodes}
            assert {one["name"]: one["version"] for one in site.status()["nodes"]} == versions
            assert ("versions_mixed" in site.warnings()) == (node is not site.nodes[-1])
            if site.version in versions.values():
                refuses(site.next, "feature", "enable", "formats", "--yes")
        site.next("cluster", "sign")  # Even the next tool's maps leave the way back open.
        assert site.additions() == b"" and manifest_magics(site.nodes[0]) == {b"khoN"}

    for name in "registry", "gateway":
        assert "service %s (%s)" % (name, site.version) in site.warnings()["libraries_old"]
    assert site.features() == {"formats": "available", "rules": "available"}
    assert "next-request" not in str(site.status(site.next))
    assert "service registry lacks" in site.next("feature", "enable", "formats", "--yes").text
    assert site.features() == {"formats": "on", "rules": "available"}
    assert "next-request" in str(site.status(site.next)) and "next-request" not in str(site.status())
    site.next("collection", "create", "ignorable")
    for node in site.nodes:
        site.install(node, NEXT_NODE, load.advance)
        assert manifest_magics(node) == {b"KhoN"}

    site.old("put", "ignorable", "key", "value")
    site.old("repair")
    wait_for("the old mirror's copy", lambda: spare.kho("get", "ignorable", "key", expect=None).code == 0, 120)
    wait_for("the old job's backup", lambda: glob.glob(path("backup", "ignorable.*.full")), 120)
    wait_for("the old job's audit entry", lambda: "lan" in site.old(
        "audit", "who", path("audit"), "ignorable", "key", "--json", expect=None).text, 120)

    site.next("collection", "create", "next-scans", "--objects")
    site.cluster.grant("gateway", "next-scans", "list,write")
    assert error_of(load.s3.put_object, Bucket="next-scans", Key="a", Body=b"")[0] >= 500
    refusal = run(sys.executable, "-c", "import kho, sys; kho.connect(sys.argv[1], certs=sys.argv[2]).get('next-scans', 'a')",
                  site.cluster.seeds(), certs("service", "gateway")[1], environment=load.environment, expect=1)
    assert "EFEATURE" in refusal.text
    wait_for("the failed backup in the status", lambda: any(
        "next-scans" in one["message"] and "EFEATURE" in one["message"] for one in site.status()["problems"]), 120)
    wait_for("the mirror's refusal", lambda: "a feature of a later version" in jobs["mirror"].log(), 120)
    site.old("put", "ignorable", "later", "value")
    wait_for("the other copies", lambda: spare.kho("get", "ignorable", "later", expect=None).code == 0, 120)
    Program(NEXT_KHO + "-agent", "repair", "--cluster", site.cluster.seeds())
    wait_for("the old repair daemon to leave its lease to the new one", lambda: jobs["repair"].events("standing_by"), 120)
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

    additions = site.additions()
    assert b"ignorable" in additions and b"next-people" in additions
    site.old("collection", "create", "more")
    site.old("collection", "set", "ignorable", "--quota", "1G")
    site.cluster.grant("registry", "ignorable", "read")
    site.old("erase", "ignorable", "absent", "--receipt", path("receipts"))
    assert site.additions() == additions
    assert "unsupported" in site.old("collection", "ls").text
    assert [one["state"] for one in site.old("feature", "ls", "--json").json()["features"]] == ["on"]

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
    site.install(site.nodes[0], NEXT_NODE)
    site.old("put", "people", "next-error", "value")
    assert site.old("get", "people", "next-error").out == b"value"
    for node in site.nodes[1:]:
        node.stop()
        node.program = NEXT_NODE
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
    site.install(c, NEXT_NODE)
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
