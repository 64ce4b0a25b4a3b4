"""No acknowledged record is lost when nodes are killed with SIGKILL under load, first one node and
then all three at once."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import KHO, run, say, wait_for

LINES_MIN = 20000


class Import:
    """An import whose input does not end before finish(), so a fault always strikes during it. The
    constructor returns once a record is stored. Each value contains `tag`."""

    def __init__(self, cluster, *options, tag=b"first"):
        self.lines, self.finishing = [], threading.Event()
        self.program = cluster.kho_background("import", "records", "-", "--format", "jsonl", "--key",
                                              "id", "--rate", "7000", *options)
        pipe, self.program.process.stdin = self.program.process.stdin, None
        threading.Thread(target=self.feed, args=(pipe, tag), daemon=True).start()
        wait_for("a record of the import is there",
                 lambda: tag in cluster.kho("get", "records", "k0", expect=None).out)

    def feed(self, pipe, tag):
        try:
            with pipe:
                while len(self.lines) < LINES_MIN or not self.finishing.is_set():
                    number = len(self.lines)
                    line = b'{"id":"k%d","text":"%s %s"}' % (number, tag, b"x" * (number % 300))
                    self.lines.append(line)
                    pipe.write(line + b"\n")
        except BrokenPipeError:
            pass  # The test checks the exit code of the import.

    def finish(self):
        assert self.program.running(), "the fault struck during the import"
        self.finishing.set()
        self.program.wait(within=120)


def repair(cluster):
    cluster.kho("repair", within=120)
    cluster.kho("verify")


@pytest.mark.quick
@pytest.mark.parametrize("io_engine", ["uring", pytest.param("posix", marks=pytest.mark.slow)], indirect=True)
def test_an_import_succeeds_although_a_node_dies(io_engine, cluster):
    importing = Import(cluster)
    cluster.kill("b")
    importing.finish()
    cluster.start("b")
    repair(cluster)
    cluster.kill("c")
    exported = cluster.kho("export", "records", "-", "--format", "lines", within=120).out
    assert sorted(exported.splitlines()) == sorted(importing.lines)


@pytest.mark.quick
@pytest.mark.lengthy
def test_an_import_succeeds_although_a_node_is_stopped(io_engine, cluster):
    """The node must stop despite the requests in flight, because the import's input ends only afterwards."""
    importing = Import(cluster)
    cluster.stop("a")
    importing.finish()
    assert cluster.log("a").rstrip().endswith("stopped"), "the node shut down cleanly"
    cluster.start("a")
    repair(cluster)


@pytest.mark.quick
@pytest.mark.lengthy
@pytest.mark.parametrize("io_engine", ["uring", pytest.param("posix", marks=pytest.mark.slow)], indirect=True)
def test_acknowledged_puts_survive_if_all_nodes_die_at_once(io_engine, cluster):
    cluster.kho("collection", "create", "single")
    acknowledged, unacknowledged, unexpected = {}, {}, []
    stop = threading.Event()

    def writer(name):
        number = 0
        while not stop.is_set():
            key, value = "%s-%d" % (name, number), "value of %s-%d" % (name, number)
            result = run(KHO, "--dir", cluster.dir, "--deadline", "4s", "put", "single", key, value,
                         expect=None, within=30)
            if result.code == 0:
                acknowledged[key] = value
            elif result.code in (3, 4):
                unacknowledged[key] = value  # unavailable or in doubt: it may be stored
            else:
                unexpected.append(result)
            number += 1

    for round_number in range(2):
        stop.clear()
        before = len(acknowledged)
        with ThreadPoolExecutor(3) as pool:
            writers = [pool.submit(writer, "w%d%d" % (round_number, i)) for i in range(3)]
            try:
                wait_for("the writers make progress", lambda: len(acknowledged) > before + 10)
                # A concurrent import keeps commits in flight all the time.
                importing = Import(cluster, "--no-compare", "--deadline", "4s", tag=b"round %d" % round_number)
                time.sleep(2)
                cluster.kill("a", "b", "c")
            finally:
                stop.set()
        result = importing.program.wait(expect=None)
        assert result.code in (3, 4), "the import was running when the nodes died: %s" % result
        for future in writers:
            future.result()
        assert not unexpected, "a put ended unexpectedly: %s" % "".join(map(str, unexpected))
        cluster.kho("local", "up", within=60)
        for key, value in acknowledged.items():
            assert cluster.kho("get", "single", key, within=30).out == value.encode()
        for key, value in unacknowledged.items():
            got = cluster.kho("get", "single", key, expect=None, within=30)
            assert got.code == 1 or (got.code == 0 and got.out == value.encode()), \
                "an unacknowledged write is stored completely or not at all: %s" % got
    say("%d acknowledged, %d not" % (len(acknowledged), len(unacknowledged)))
    repair(cluster)
