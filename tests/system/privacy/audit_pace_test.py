"""Bulk jobs wait for the audit collector, say so, and obey Ctrl-C. The services keep working meanwhile."""

import os
import select
import signal
from pathlib import Path

import pytest

from clusters import issue
from harness import BIN, KHO, Program, path, run

RECORDS = 40000  # Their entries exceed the whole log.
WAITING = b"waiting for the audit collector"


class Site:
    """A node with a small audit log, and an auditor who collects only when the test says so."""

    def __init__(self, clusters):
        self.file, self.backup, self.archive = path("people.jsonl"), path("backup"), path("archive")
        self.cluster = clusters.loopback("a", options=("--audit-max", "2M"))
        self.cluster.kho("auditor", "add", "main")
        self.cluster.kho("put", "records", "k", "v")
        self.auditor = issue("auditor", "main")

        Path(self.file).write_text("".join('{"id":"%012d"}\n' % number for number in range(RECORDS)))
        node = clusters.member("source", shards=2)
        self.source, self.key = clusters.of([node], "people").cluster, ("--key-file", node.key_file)
        run(KHO, "import", "people", self.file, "--key", "id", "--cluster", self.source)
        run(KHO, "backup", "create", self.backup, "people", *self.key, "--cluster", self.source)

    def start(self, *args):
        return Program(KHO, *args, "--cluster", self.cluster.cluster)

    def collect(self):
        self.start("audit", "collect", self.archive, "--certs", self.auditor).wait()

    def start_import(self, name):
        return self.start("import", name, self.file, "--key", "id", "--create")

    def start_restore(self, name, lanes):
        return self.start("restore", self.backup, "people", "--as", name, "--lanes", lanes, *self.key)

    def start_mirror(self, lanes):
        return Program(KHO, "mirror", "sync", "people", "--cluster", self.source, "--to", self.cluster.cluster,
                       "--to-certs", os.environ["KHO_CERTS"], "--lanes", lanes)

    def count(self, name):
        return len(self.start("ls", name).wait().out.splitlines())


@pytest.fixture(scope="module")
def site(clusters):
    return Site(clusters)


def await_waiting(job):
    """Reads the job's messages until it says that it waits."""
    text = b""
    while WAITING not in text:
        assert select.select([job.process.stderr], [], [], 60)[0], "the job says that it waits: %s" % text
        more = os.read(job.process.stderr.fileno(), 4096)
        assert more, "the job waits before it ends: %s" % text
        text += more


JOBS = {"imported": lambda site: site.start_import("imported"),
        "restored": lambda site: site.start_restore("restored", "1"),
        "restored-in-lanes": lambda site: site.start_restore("restored-in-lanes", "2"),
        "people": lambda site: site.start_mirror("2")}


@pytest.mark.parametrize("name", JOBS)
def test_a_job_waits_for_the_collector(site, name):
    site.collect()
    job = JOBS[name](site)
    await_waiting(job)
    assert site.cluster.kho("get", "records", "k").out == b"v"

    job.process.send_signal(signal.SIGINT)
    job.wait(expect=6)

    job = JOBS[name](site)
    while job.running():
        site.collect()
    job.wait()
    assert site.count(name) == RECORDS
    assert site.cluster.status()["a"]["stats"]["audit_refusals"] == 0


def test_a_service_imports_although_it_may_not_query_the_backlog(site):
    site.collect()
    lines = "".join('{"id":"%d"}\n' % number for number in range(10000))
    result = run(KHO, "import", "records", "-", "--format", "jsonl", "--key", "id", "--json", "--cluster", site.cluster.cluster,
                 environment=site.cluster.as_service(), stdin=lines.encode())
    assert (result.json()["stored"], result.err) == (10000, b"")


@pytest.mark.unsanitized
def test_the_fill_of_a_benchmark_waits_for_the_collector(site):
    def start():
        return Program(os.path.join(BIN, "kho-bench"), "get", "--audit", "--records", str(RECORDS), "--seconds", "1",
                       "--warmup", "0", "--rate", "10", "--batch", "1", "--cluster", site.cluster.cluster,
                       "--certs", os.environ["KHO_CERTS"])

    site.collect()
    job = start()
    await_waiting(job)
    job.process.send_signal(signal.SIGINT)
    job.wait(expect=1)

    job = start()
    while job.running():
        site.collect()
    job.wait()
    assert site.cluster.status()["a"]["stats"]["audit_refusals"] == 0
