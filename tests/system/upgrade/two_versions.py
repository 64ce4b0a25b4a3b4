"""A cluster with its services and jobs, in which an older version of kho meets a newer one."""

import concurrent.futures
import functools
import os
import pathlib
import sys
import threading

from certs import CA, ExternalCA, trust
from disks import disk
from gateway import Gateway
from harness import BIN, PROBE, STATUS, Program, add_cleanup, path, run, say, wait_for
from members import free_ports
from passing_time import Job
from released import MODEST

PRINCIPALS = {"admin": ["lan"], "auditor": ["main"], "monitor": ["watcher"], "node": "abcdm",
              "service": ["registry", "gateway", "portal"]}


def certs(role, name):
    return "--certs", path("pki", role, name)


class Version:
    """The files of one version."""

    def __init__(self, directory, source):
        self.bin, self.library = directory, directory + "/../lib/libkho.so.1"
        self.kho, self.node, self.agent, self.s3 = (
            f"{directory}/{name}" for name in ("kho", "kho-node", "kho-agent", "kho-s3"))
        self.python = source + "/client/bindings/python/src"

    @functools.cached_property
    def number(self):
        return run(self.kho, "version", "--json").json()["version"]


class Site:
    """A secured cluster of three old nodes. old() and next() run the two versions of kho."""

    def __init__(self, clusters, older, newer):
        self.older, self.newer = older, newer
        self.clusters, self.ca, self.external = clusters, CA(), ExternalCA()
        for role, names in PRINCIPALS.items():
            for name in names:
                trust(self.ca.issue(role, name), self.external)
        os.environ["KHO_CERTS"] = certs("admin", "lan")[1]
        self.nodes = [self.member(name) for name in "abc"]
        self.cluster = self.form(self.nodes, "people")
        self.old(*PROBE, expect=None)  # This creates kho.health.
        self.old("key", "add", path("backup.keys"))
        self.backup = (path("backup"), "--key-file", path("backup.keys"))

    def member(self, name):
        return self.clusters.member(name, shards=2, certs=certs("node", name)[1], options=MODEST,
                                    program=self.older.node)

    def form(self, nodes, collection):
        return self.clusters.of(nodes, collection, partitions=16, tool=self.older.kho)

    def old(self, *args, **options):
        return self.cluster.kho(*args, within=300, **options)

    def next(self, *args, **options):
        return run(self.newer.kho, "--cluster", self.cluster.seeds(), *args, within=300, **options)

    def status(self, tool=None):
        return (tool or self.old)(*STATUS, "--json", expect=None).json()

    def warnings(self):
        return {one["code"]: one["message"] for one in self.status()["warnings"]}

    def install(self, node, program, meanwhile=lambda: None):
        wait_for("permission to stop", lambda: self.old("node", "ok-to-stop", node.name, expect=None).code == 0)
        node.stop()
        meanwhile()
        node.program = program
        node.start()
        self.repair(self.old)

    @staticmethod
    def repair(tool):
        """Repeats the command as the guide does, because a repair under load may give up on a slow node."""
        wait_for("a repair", lambda: tool("repair", expect=None).code == 0, 120)


class SmallSite(Site):
    """A site whose disks are so small that a few seconds of overwrites age them."""

    def member(self, name):
        return self.clusters.member(name, shards=2, certs=certs("node", name)[1], program=self.older.node,
                                    data=os.path.join(disk(name, 800 << 20), "data"), options=(*MODEST, "--audit-max", "8M"))


class Load:
    """Calls through the old library and the old gateway, none of which may fail."""

    def __init__(self, site):
        # A busy machine may delay a call, which must not count as a failure.
        pathlib.Path(path("kho.conf")).write_text("deadline = 60s\n")
        os.environ["KHO_CONFIG"] = path("kho.conf")
        site.old("collection", "create", "scans", "--objects")
        site.cluster.grant("registry", "people", "list,write")
        site.cluster.grant("gateway", "scans", "list,write")
        self.seeds = site.cluster.seeds()
        self.environment = {"PYTHONPATH": site.older.python, "KHO_LIBRARY": site.older.library}
        pathlib.Path(path("progress")).touch()
        self.library = Program(sys.executable, os.path.join(os.path.dirname(__file__), "library_load.py"),
                               self.seeds, certs("service", "registry")[1], path("progress"),
                               environment=self.environment)
        self.s3 = Gateway(site.cluster, certs=certs("service", "gateway")[1], program=site.older.s3).s3
        self.objects, self.stopping = 0, threading.Event()
        add_cleanup(self.stopping.set, before_processes=True)
        self.gateway = concurrent.futures.ThreadPoolExecutor().submit(self.use_gateway)

    def use_gateway(self):
        while not self.stopping.wait(0.2):
            name, data = "scan-%06d" % self.objects, os.urandom(20000)
            self.s3.put_object(Bucket="scans", Key=name, Body=data)
            assert self.s3.get_object(Bucket="scans", Key=name)["Body"].read() == data
            if self.objects % 10 == 0:
                assert self.s3.list_objects_v2(Bucket="scans", Prefix=name)["KeyCount"] == 1
            self.objects += 1

    def get(self, service, collection, key, **environment):
        """Reads a record in a new process with the old binding, and returns the Result."""
        script = "import kho, sys; assert kho.connect(sys.argv[1], certs=sys.argv[2]).get(*sys.argv[3:])"
        return run(sys.executable, "-c", script, self.seeds, certs("service", service)[1], collection, key,
                   environment={**self.environment, **environment}, expect=None)

    def rounds(self):
        assert self.library.running(), str(self.library.wait(None))
        assert not self.gateway.done(), self.gateway.result()
        return os.path.getsize(path("progress")), self.objects

    def advance(self):
        before = self.rounds()
        wait_for("more calls", lambda: all(now >= then + 2 for now, then in zip(self.rounds(), before)), 120)

    def stop(self):
        say("no call has failed in %d rounds of the library and %d of the gateway" % self.rounds())
        self.stopping.set()
        self.gateway.result()
        self.library.stop()


class FollowedLoad:
    """Overwrites through one version's library, with a consumer that must see the last write of each key."""

    def __init__(self, site, version):
        site.cluster.grant("registry", "people", "list,write")
        self.progress = pathlib.Path(path("progress"))
        self.progress.touch()
        self.program = Program(sys.executable, os.path.join(os.path.dirname(__file__), "followed_load.py"),
                               site.cluster.seeds(), certs("service", "registry")[1], str(self.progress),
                               environment={"PYTHONPATH": version.python, "KHO_LIBRARY": version.library})

    def writes(self):
        assert self.program.running(), str(self.program.wait(None))
        return self.progress.stat().st_size

    def advance(self, count=20):
        goal = self.writes() + count
        wait_for("more writes", lambda: self.writes() >= goal, 300)


class Crowd:
    """Twenty clients of the old library. Their puts arrive on a schedule, and a rate limit admits CAPACITY per second."""

    CAPACITY = 60

    def __init__(self, site):
        site.old("collection", "create", "claims", "--separator", "/")
        site.cluster.grant("portal", "claims", "list,write")
        self.program = Program(BIN + "/system_open_load", site.cluster.seeds(), "claims", "put", "20", "1000", "100", environment={
            "KHO_CERTS": certs("service", "portal")[1], "LD_LIBRARY_PATH": os.path.dirname(site.older.library)})
        self.next_second()
        assert os.path.realpath(site.older.library) in pathlib.Path(f"/proc/{self.program.process.pid}/maps").read_text()

        # A put is two operations on each node.
        site.old("limit", "set", "portal", "--ops", str(2 * self.CAPACITY))

    def offer(self, share):
        self.program.process.stdin.write(b"%f\n" % (share * self.CAPACITY))
        self.program.process.stdin.flush()

    def next_second(self):
        """Waits for a new report, and returns how many calls have succeeded and failed in its second."""
        reports = self.program.process.stdout
        os.set_blocking(reports.fileno(), False)
        reports.read()
        os.set_blocking(reports.fileno(), True)

        good, failed, _ = reports.readline().split()
        return int(good), int(failed)

    def is_overloading(self):
        return self.next_second()[1] >= self.CAPACITY

    def is_served(self):
        good, failed = self.next_second()
        return good > 0 and failed == 0


def start_jobs(site, spare, backup=None):
    """`backup` replaces the site's directory and key."""
    site.old("auditor", "add", "main")
    os.mkdir(path("receipts"))
    key = site.ca.issue("admin", "mirror")
    trust(key, site.external)
    site.old("cert", "revoke", key)
    jobs = {args[0]: Job(args[0], *args, "--cluster", site.cluster.seeds(), program=site.older.agent) for args in (
        ("repair",), ("backup", *(backup or site.backup), "--interval", "3s"), ("receipts", path("receipts")),
        ("mirror", "--to", spare.seeds(), "--to-certs", key),
        ("audit", path("audit"), *certs("auditor", "main")),
        ("monitor", "--listen", "127.0.0.1:%d" % free_ports(1)[0], *certs("monitor", "watcher")))}
    for job in jobs.values():
        job.start()
    return jobs
