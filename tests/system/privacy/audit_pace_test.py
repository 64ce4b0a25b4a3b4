"""Bulk jobs wait for the audit collector, say so, and obey Ctrl-C. The services keep working meanwhile."""

import contextlib
import os
import select
import signal
import subprocess
import time
from pathlib import Path

import pytest

from clusters import issue
from harness import BIN, KHO, Program, moment, path, pause, run, wait_for

RECORDS = 40000  # Their entries exceed the whole log.
WAITING = b"waiting for the audit collector"
CONTINUING = b"no collector frees the audit log"
REMEDY = b"raise audit-max in the nodes' configuration files"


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
        run(KHO, "import", "second", "-", "--format", "jsonl", "--key", "id", "--create", "--cluster", self.source,
            stdin="".join('{"id":"%d"}\n' % number for number in range(12000)).encode())

        # The tests count on one write per record. An immediate backup would have the latest records twice.
        moment()
        run(KHO, "backup", "create", self.backup, "people", "second", *self.key, "--cluster", self.source)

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


def await_waiting(job, message=WAITING):
    """Reads the job's messages until it says that it waits."""
    text = b""
    while message not in text:
        assert select.select([job.process.stderr], [], [], 60)[0], "the job says that it waits: %s" % text
        more = os.read(job.process.stderr.fileno(), 4096)
        assert more, "the job waits before it ends: %s" % text
        text += more


# The mirror would not begin beside the restored copies.
JOBS = {"imported": lambda site: site.start_import("imported"),
        "people": lambda site: site.start_mirror("2"),
        "restored": lambda site: site.start_restore("restored", "1"),
        "restored-in-lanes": lambda site: site.start_restore("restored-in-lanes", "2")}


def finish(site, job):
    while job.running():
        site.collect()
    return job.wait()


def check_pacing(site, start, interrupted=6):
    """Returns the result of a job that has first waited and been interrupted."""
    site.collect()
    job = start()
    await_waiting(job)
    assert site.cluster.kho("get", "records", "k").out == b"v"

    job.process.send_signal(signal.SIGINT)
    job.wait(expect=interrupted)

    result = finish(site, start())
    assert site.cluster.status()["a"]["stats"]["audit_refusals"] == 0
    return result


@pytest.mark.parametrize("name", JOBS)
def test_a_job_waits_for_the_collector(site, name):
    check_pacing(site, lambda: JOBS[name](site))
    assert site.count(name) == RECORDS


@pytest.mark.slow
def test_a_services_import_a_hold_and_an_undo_wait_too(site):
    site.cluster.kho("collection", "create", "loaded")
    site.cluster.admit("loaded")
    site.cluster.kho("backup", "create", path("before"), "loaded", *site.key)
    since = moment()

    check_pacing(site, lambda: site.start("import", "loaded", site.file, "--key", "id", "--certs", site.cluster.service))
    assert site.count("loaded") == RECORDS

    hold = check_pacing(site, lambda: site.start("hold", "add", "inquiry", "loaded", "--json"), -signal.SIGINT).json()
    assert site.count(hold["copy"]) == RECORDS

    site.collect()
    job = site.start("undo", path("before"), "loaded", "--since", since, "--until", moment(), *site.key, "--yes")
    await_waiting(job)
    finish(site, job)
    assert (site.count("loaded"), stats(site.cluster)["audit_refusals"]) == (0, 0)


def stats(cluster):
    node, = cluster.status().values()
    return node["stats"]


def new_cluster(clusters, name, audit_max):
    """Returns a cluster whose auditor has no collector, as after a disaster."""
    cluster = clusters.loopback(name, options=("--audit-max", audit_max))
    cluster.kho("auditor", "add", "main")
    return cluster


def check_waits_through_silence(cluster):
    """The only node misses a query of the waiting job, which must not take that for an empty log."""
    def settled_records():
        earlier, latest = None, stats(cluster)["records"]
        while latest != earlier:
            time.sleep(0.5)
            earlier, latest = latest, stats(cluster)["records"]
        return latest

    before = settled_records()
    pause(cluster.members[0].process.pid)
    time.sleep(3)
    cluster.members[0].signal(signal.SIGCONT)
    assert settled_records() == before


@pytest.mark.slow
def test_jobs_without_a_working_collector_go_on_as_far_as_is_safe(site, clusters):
    """The jobs run side by side, because each first waits for 15 s."""
    roomy, tight, doubted = (new_cluster(clusters, *node) for node in (("b", "4M"), ("c", "2M"), ("d", "2M")))
    for cluster in (tight, doubted):
        cluster.kho("put", "records", "k", "v")

    # A collector that finds another directory acknowledges nothing below 60 %.
    def collect(cluster, directory):
        return Program(KHO, "audit", "collect", path(directory), "--certs", site.auditor, "--cluster", cluster.cluster)

    collect(doubted, "mounted").wait()
    collector = Program(os.path.join(BIN, "kho-agent"), "audit", path("unmounted"), "--certs", site.auditor,
                        "--cluster", doubted.cluster)
    fitting, large, withheld = (
        Program(KHO, "restore", site.backup, "people", "--as", "again", "--lanes", "1", *site.key, "--cluster", cluster.cluster)
        for cluster in (roomy, tight, doubted))

    # These two restore all collections, as after a disaster.
    configuration = Path(path("enlarged.conf"))
    configuration.write_text("audit-max = 2M\n")
    enlarged = clusters.loopback("e", options=("--config", str(configuration)))
    enlarged.kho("auditor", "add", "main")
    blocked, of_two = (Program(KHO, "restore", site.backup, "--yes", "--lanes", "1", *site.key, "--cluster", cluster.cluster)
                       for cluster in (enlarged, new_cluster(clusters, "f", "4M")))

    assert of_two.wait().err.count(CONTINUING) == 1, "the second collection does not wait again"
    await_waiting(blocked, REMEDY)
    check_waits_through_silence(enlarged)
    configuration.write_text("audit-max = 32M\n")
    enlarged.members[0].signal(signal.SIGHUP)
    blocked.wait()

    assert CONTINUING in fitting.wait().err
    assert CONTINUING in withheld.wait().err
    assert "may now free its blocks" in collector.stop().text

    # A restore that does not fit leaves room for the services, and ends once the collector runs.
    wait_for("the second pause", lambda: stats(tight)["audit_percent"] >= 70)
    with pytest.raises(subprocess.TimeoutExpired):
        large.process.wait(1)
    assert stats(tight)["audit_full"] == 0, str(stats(tight))
    while large.running():
        collect(tight, "late").wait()
    large.wait()

    for cluster in (roomy, tight, doubted):
        assert len(cluster.kho("ls", "again").out.splitlines()) == RECORDS
        assert stats(cluster)["audit_refusals"] == 0


@pytest.mark.slow
@pytest.mark.unsanitized
@pytest.mark.parametrize("node, mutation", [
    ("w", "none"), ("x", "backlog_ignored"), ("y", "stall_unnoticed"), ("z", "stalled_job_unbounded")])
def test_only_an_intact_pacer_pauses_at_its_limit_without_a_collector(site, clusters, node, mutation):
    """The bugs are those of tests/mutation/command_bugs.h."""
    cluster = new_cluster(clusters, node, "2M")
    job = Program(f"{BIN}/kho-mutated", "import", "records", site.file, "--key", "id", "--cluster", cluster.cluster,
                  environment={"KHO_MUTATION": mutation})

    with contextlib.nullcontext() if mutation == "none" else pytest.raises(AssertionError, match="the job"):
        await_waiting(job, REMEDY)
    job.stop(expect=None)


def fill_a_fifth(site):
    """Raises the backlog above the level at which a bulk job waits, with jobs that are too small to wait."""
    site.collect()
    while stats(site.cluster)["audit_percent"] <= 20:
        lines = "".join('{"id":"%s"}\n' % os.urandom(8).hex() for _ in range(4000)).encode()
        run(KHO, "import", "records", "-", "--format", "jsonl", "--key", "id", "--cluster", site.cluster.cluster,
            stdin=lines)
        time.sleep(0.2)  # The percentage lacks the entries of the last 100 ms.


def test_an_import_does_not_wait_after_its_last_record(site):
    """The pacer's first query follows record 4,096. A job that waited for it would continue only with a warning."""
    fill_a_fifth(site)

    job = site.start("import", "piped", "-", "--format", "jsonl", "--key", "id", "--create")
    job.process.stdin.write("".join('{"id":"%d"}\n' % number for number in range(4096)).encode())
    job.process.stdin.flush()
    await_waiting(job)

    assert CONTINUING not in job.wait().err
    assert site.count("piped") == 4096


def test_a_restore_of_keys_waits_for_the_collector(site):
    """Its look-ups, one per key, reach the pacer's first query while it plans."""
    keys, backup = path("keys"), path("of-keys")
    Path(keys).write_text("".join("%d\n" % number for number in range(4200)))
    lines = "".join('{"id":"%d"}\n' % number for number in range(4200)).encode()
    site.collect()
    run(KHO, "import", "keyed", "-", "--format", "jsonl", "--key", "id", "--create", "--cluster", site.cluster.cluster,
        stdin=lines)
    site.cluster.kho("backup", "create", backup, "keyed", *site.key)
    fill_a_fifth(site)

    job = site.start("restore", backup, "keyed", "--keys-from", keys, "--yes", *site.key)
    await_waiting(job)
    site.collect()
    job.wait()


def test_a_complete_mirror_copies_a_hold_despite_a_backlog(site):
    def sync():
        return Program(KHO, "mirror", "sync", "cases", "--cluster", site.source, "--to", site.cluster.cluster,
                       "--to-certs", os.environ["KHO_CERTS"])

    lines = "".join('{"id":"%d"}\n' % number for number in range(12000)).encode()
    run(KHO, "import", "cases", "-", "--format", "jsonl", "--key", "id", "--create", "--cluster", site.source, stdin=lines)
    site.collect()
    job = sync()
    while job.running():
        site.collect()
    job.wait()

    hold = run(KHO, "hold", "add", "lawsuit", "cases", "--json", "--cluster", site.source).json()["copy"]
    fill_a_fifth(site)
    assert WAITING not in sync().wait().err
    assert site.count(hold) == 12000


@pytest.mark.slow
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
