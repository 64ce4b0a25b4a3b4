"""The example of ingestion applies each event exactly once and in the order of its source, whatever is killed.

--set rounds=N repeats the kills of the programs N times, and --set seed=N selects other events and moments.
"""

import base64
import contextlib
import json
import os
import random
import signal
import sqlite3
import threading
import time
from pathlib import Path

import pytest

from guide import blocks
from harness import BIN, KHO, ROOT, add_cleanup, path, pause, run, start_subprocess, wait_for

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(600)]

PRODUCER = os.path.join(BIN, "example_ingest_producer")
CONSUMER = os.path.join(ROOT, "client/examples/ingest_consumer.py")
PACK_BYTES_MAX = 256 << 10


def query(statement, *parameters, database="events.db"):
    with contextlib.closing(sqlite3.connect(path(database), timeout=60)) as connection, connection:
        return connection.execute(statement, parameters).fetchall()


def position(source, database="events.db"):
    if not query("SELECT 1 FROM sqlite_master WHERE name = 'events'", database=database):
        return 0
    rows = query("SELECT position FROM positions WHERE source = ?", source, database=database)
    return rows[0][0] if rows else 0


class Pipeline:
    """A secured cluster with the guide's collections and grants. Each source is the file of that name."""

    def __init__(self, clusters, python, seed=1):
        self.cluster, self.python, self.random = clusters.local(None, service=False), python, random.Random(seed)
        self.kho, self.seeds = self.cluster.kho, self.cluster.seeds()
        self.certs = {name: self.cluster.issue("service", name) for name in ("producer", "consumer")}
        for collection in "sources", "packs":
            self.kho("collection", "create", collection)
            self.cluster.grant("producer", collection, "write")
            self.cluster.grant("consumer", collection, "list")

    def start(self, service, *command):
        environment = dict(os.environ, KHO_CLUSTER=self.seeds, KHO_CERTS=self.certs[service])
        with open(path(service + ".log"), "ab") as log:
            return start_subprocess(command, env=environment, stdout=log, stderr=log)

    def producer(self, source):
        return self.start("producer", PRODUCER, source, path(source))

    def consumer(self, database="events.db"):
        return self.start("consumer", *self.python, CONSUMER, path(database))

    @staticmethod
    def log(service):
        return Path(path(service + ".log")).read_text(encoding="utf-8")

    def await_failure(self, process, service, cause):
        assert process.wait(60) == 1 and cause in self.log(service), self.log(service)

    def events(self, size):
        """Returns about `size` bytes of lines. Some are empty or equal, so only their offsets tell them apart."""
        lines = []
        while size > 0:
            text = base64.b64encode(self.random.randbytes(self.random.randrange(600)))
            lines.append(self.random.choice([text, text, text + b"\r\0\xff", b"", b"same"]) + b"\n")
            size -= len(lines[-1])
        return b"".join(lines)

    @staticmethod
    def write(source, data):
        with open(path(source), "ab") as file:
            file.write(data)

    def plan(self, source):
        offsets, _, _ = self.kho("get", "sources", source, expect=None).out.partition(b"#")
        return [int(offset) for offset in offsets.split()]

    def await_stored(self, source):
        wait_for("a plan that covers " + source, lambda: self.plan(source) == [os.path.getsize(path(source))], 120)

    def packs(self, source):
        """Returns the start and the end of each stored pack, in order."""
        records = map(json.loads, self.kho("ls", "packs", "--json").out.splitlines())
        keys = [(*record["key"].split("/"), record["length"]) for record in records]
        return sorted((int(start), int(start) + length) for name, start, length in keys if name == source)

    def check_applied(self, consumer, source, database="events.db"):
        """Waits for the consumer, and compares its events, in the order in which it has applied them, with the file."""
        content = Path(path(source)).read_bytes()
        wait_for("the end of " + source, lambda: consumer.poll() is not None or position(source, database) >= len(content), 120)
        assert consumer.poll() is None, self.log("consumer")

        rows = query("SELECT line FROM events WHERE source = ? ORDER BY rowid", source, database=database)
        equal = [line for line, in rows] == content.split(b"\n")[:-1]  # pytest would need long to show a difference
        assert equal, f"{len(rows)} events of {source} were applied"

    def check_no_overlap(self, source):
        starts, ends = zip(*self.packs(source))
        assert (*starts, os.path.getsize(path(source))) == (0, *ends), "each byte is in exactly one pack"


def kill(*processes):
    for process in processes:
        assert process.poll() is None, f"{process.args} has exited: {Pipeline.log('producer')}{Pipeline.log('consumer')}"
        process.kill()
        process.wait()


@contextlib.contextmanager
def growing(pipeline, sources):
    """Extends the sources by pieces that end in the middle of a line, and finally completes their last lines."""
    stop = threading.Event()

    def extend():
        while not stop.wait(0.02):
            for source in sources:
                pipeline.write(source, pipeline.events(5000)[:-2])

    for source in sources:
        pipeline.write(source, pipeline.events(5 << 20))  # more than one plan
    writer = threading.Thread(target=extend)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    for source in sources:
        pipeline.write(source, b"\n")


@pytest.mark.slow
def test_kills_of_producers_consumers_and_nodes(clusters, python, settings):
    options = settings(rounds=4, seed=1)
    pipeline, moments = Pipeline(clusters, python, options.seed), random.Random(options.seed)
    starters = [lambda: pipeline.producer("one"), lambda: pipeline.producer("one"), lambda: pipeline.producer("two"),
                pipeline.consumer]

    def await_progress():
        before = {source: position(source) for source in ("one", "two")}
        wait_for("further events", lambda: all(position(source) > old for source, old in before.items())
                 or any(process.poll() is not None for process in processes), 120)

    with growing(pipeline, ("one", "two")):
        processes = [start() for start in starters]
        await_progress()
        processes.append(pipeline.consumer())  # It competes for the same database, and is never killed.

        for _ in range(options.rounds):
            for index in moments.sample(range(len(starters)), 2):
                time.sleep(moments.uniform(0, 0.2))
                kill(processes[index])
                processes[index] = starters[index]()
        await_progress()

        # The programs work on without one node, and outlast the loss of a second one.
        pipeline.cluster.kill("a")
        await_progress()
        pipeline.cluster.kill("b")
        wait_for("a failed call", lambda: "replicas" in pipeline.log("producer") or "in doubt" in pipeline.log("producer"), 120)
        pipeline.cluster.start("a", "b")

    for source in "one", "two":
        pipeline.check_applied(processes[3], source)
        pipeline.check_no_overlap(source)
    kill(*processes)


@pytest.mark.slow
def test_interruptions_at_the_worst_moments(clusters, python):
    pipeline = Pipeline(clusters, python)
    kho = pipeline.kho

    def extend(size=1000):
        pipeline.write("one", pipeline.events(size))

    # A producer ends between its plan and its packs. Its successor keeps those bounds, although the file has grown.
    extend(PACK_BYTES_MAX + 1000)
    pipeline.cluster.grant("producer", "packs", "read")
    pipeline.await_failure(pipeline.producer("one"), "producer", "lacks the right 'write'")
    first_plan = pipeline.plan("one")
    assert len(first_plan) == 3
    consumer = pipeline.consumer()
    extend()
    pipeline.cluster.grant("producer", "packs", "write")
    sleeper = pipeline.producer("one")
    pipeline.check_applied(consumer, "one")
    assert [start for start, _ in pipeline.packs("one")] == first_plan

    # A producer sleeps while another one goes on, and wakes up with an old plan.
    pause(sleeper.pid)
    producer = pipeline.producer("one")
    for _ in range(2):
        extend()
        pipeline.await_stored("one")
    kill(producer)
    extend()
    sleeper.send_signal(signal.SIGCONT)
    pipeline.check_applied(consumer, "one")
    pipeline.check_no_overlap("one")
    kill(sleeper)

    # If either the events or the position cannot be stored, neither is.
    producer = pipeline.producer("one")
    for change in "INSERT ON events", "UPDATE ON positions":
        query(f"CREATE TRIGGER refuse AFTER {change} BEGIN SELECT RAISE(ABORT, 'refused {change}'); END")
        extend()
        pipeline.await_failure(consumer, "consumer", "refused " + change)
        query("DROP TRIGGER refuse")
        consumer = pipeline.consumer()
        pipeline.check_applied(consumer, "one")

    # The applied packs are deleted. A very late write brings the first one back, and the feed repeats the plan.
    kill(producer)
    for start, _ in pipeline.packs("one"):
        kho("del", "packs", f"one/{start}")
    kho("put", "packs", "one/0", "-", stdin=Path(path("one")).read_bytes()[:first_plan[1]])
    kho("put", "sources", "one", str(position("one")))
    extend()
    producer = pipeline.producer("one")
    pipeline.check_applied(consumer, "one")

    # A new consumer does not skip the deleted packs. Its remedy stores them again with other bounds, which doubles
    # nothing for the first consumer, whose position then lies inside a pack.
    pipeline.await_failure(pipeline.consumer("new.db"), "consumer", f"'kho put sources one {first_plan[1]}'")
    kill(producer)
    kho("put", "sources", "one", str(first_plan[1]))
    applied = position("one")
    extend()
    producer = pipeline.producer("one")
    pipeline.check_applied(pipeline.consumer("new.db"), "one", "new.db")
    pipeline.check_applied(consumer, "one")
    assert applied not in dict(pipeline.packs("one"))

    # The producer refuses a line that is too long, after it has published the earlier ones, and a truncated file.
    extend()
    complete = os.path.getsize(path("one"))
    pipeline.write("one", b"x" * PACK_BYTES_MAX + b"\n")
    pipeline.await_failure(producer, "producer", "longer than 256 KiB")
    assert pipeline.plan("one") == [complete]
    os.truncate(path("one"), complete - 1)
    pipeline.await_failure(pipeline.producer("one"), "producer", "does not match")


def numbered(first, count):
    """Returns lines of equal length, so that the lines of all such files end at the same offsets."""
    return b"".join(b"%08d\n" % number for number in range(first, first + count))


def test_producer_refuses_another_file(clusters):
    pipeline = Pipeline(clusters, python=None)

    def replace(source):
        Path(path(source)).write_bytes(numbered(1000, 2000))

    def check_refused(producer, plan, packs):
        pipeline.await_failure(producer, "producer", "one: " + path("one") + ": the file does not match")
        assert (pipeline.plan("one"), pipeline.packs("one")) == (plan, packs)
        os.truncate(path("producer.log"), 0)

    # The file is replaced between a plan and its packs.
    pipeline.write("one", numbered(0, 1000))
    pipeline.cluster.grant("producer", "packs", "read")
    pipeline.await_failure(pipeline.producer("one"), "producer", "lacks the right 'write'")
    pipeline.cluster.grant("producer", "packs", "write")
    replace("one")
    check_refused(pipeline.producer("one"), [0, 9000], [])

    # It is truncated and grows again, so quickly that the producer never finds it too short.
    Path(path("one")).write_bytes(numbered(0, 1000))
    producer = pipeline.producer("one")
    pipeline.await_stored("one")
    pause(producer.pid)
    replace("one")
    producer.send_signal(signal.SIGCONT)
    check_refused(producer, [9000], [(0, 9000)])
    check_refused(pipeline.producer("one"), [9000], [(0, 9000)])


def test_producer_finishes_a_renamed_file_and_reports_the_new_one(clusters):
    pipeline = Pipeline(clusters, python=None)
    pipeline.write("one", numbered(0, 1000))
    producer = pipeline.producer("one")
    pipeline.await_stored("one")

    os.rename(path("one"), path("one.old"))
    pipeline.write("one.old", numbered(1000, 1000))
    pipeline.write("one", numbered(2000, 1000))
    pipeline.await_failure(producer, "producer", "a new file has this path")
    assert pipeline.plan("one") == [18000]


def test_idle_producer_notices_a_restore(clusters, python):
    pipeline = Pipeline(clusters, python)
    pipeline.write("one", numbered(0, 1000))
    producer = pipeline.producer("one")
    pipeline.await_stored("one")
    pipeline.kho("backup", "create", path("backup"), "--unencrypted")

    # The source ends here, so only the producer's own reads can show it what the restore has taken away.
    pipeline.write("one", numbered(1000, 1000))
    pipeline.await_stored("one")
    for collection in "packs", "sources":
        pipeline.kho("restore", path("backup"), collection, "--take-over", "--yes")
    pipeline.check_applied(pipeline.consumer(), "one")
    kill(producer)


def test_commands_of_the_guide(python):
    Path(path("build")).symlink_to(Path(BIN).parent)
    for name in "client", "include":
        Path(path(name)).symlink_to(Path(ROOT, name))
    add_cleanup(lambda: run(KHO, "local", "down", "--dir", path("kho-local"), expect=None))

    script = "".join(blocks(Path(ROOT, "client/doc/feed.md"), "Try it"))
    script = script.replace("127.0.0.1:7701", "$(kho local status | awk '$1 == \"a\" {print $4}')")
    script += "kho collection ls; touch listed\n"  # The guide's later commands must work in the same shell.
    environment = dict(os.environ, LD_LIBRARY_PATH=path("build/lib"),
                       PATH=os.pathsep.join([BIN, os.path.dirname(python[0]), os.environ["PATH"]]))
    shell = start_subprocess(["bash", "-ec", script + "wait -n"], env=environment, start_new_session=True)
    add_cleanup(lambda: kill_group(shell), before_processes=True)

    wait_for("all events", lambda: shell.poll() is not None or (
        position("gate-1") > 0 and position("gate-1") == os.path.getsize(path("gate-1.jsonl"))), 120)
    assert query("SELECT source, count(*) FROM events GROUP BY source") == [("gate-1", 100000)]
    wait_for("the admin's command", lambda: shell.poll() is not None or Path(path("listed")).exists())
    assert shell.poll() is None


def kill_group(leader):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader.pid, signal.SIGKILL)
