"""Each file operation of a backup, a check, a pruning and a restore fails in turn.

Exit code 0 must imply the result of an undisturbed run. A failure must name its file, lose nothing
and raise no alarm, and the next run must complete the work."""

import contextlib
import errno
import itertools
import os
import re
import shutil
import struct
from pathlib import Path

import pytest

from clusters import issue
from copies import check_equal, delete, fenced, load, records
from harness import BIN, KHO, PROBE, STATUS, moment, path, run, say
from preloading import clock_ahead

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(1800)]

KEY = "--key-file", "keys"
PRUNE = *KEY, "--own-clock", "--retention", "30d"
POINTS, PIECES, ALARMS = r".*\.(full|incremental)", r".*\.piece\.\d+", r"alarm\..*\.keep"
INDEXES = r".*\.index\.\d+"
DERIVED = INDEXES + r"|census[.-].*|tally|lock|lock-(rules|full|readers)"
UNSUPPORTED = 125


def files(directory, *patterns):
    return {name for name in os.listdir(directory) if re.fullmatch("|".join(patterns), name)}


class Sweep:
    """Runs a command on copies of the directory "original", with another fault each time."""

    def __init__(self, exhaustive):
        self.exhaustive = exhaustive
        self.copies = itertools.count()
        self.states, self.violations = set(), []

    def run(self, command, options, first=0, last=0, error=errno.EIO, environment=None):
        """Returns the copy, the command's result and its operations."""
        # The cluster remembers a directory by its name, so each copy has a new one.
        directory = os.path.realpath(path("copy-%d" % next(self.copies)))
        shutil.copytree(path("original"), directory)
        result = run(os.path.join(BIN, "file_faults"), directory, str(first), str(last), str(error), "operations",
                     KHO, *command.split(), directory, *options, expect=None, environment=environment)
        if result.code == UNSUPPORTED:
            pytest.skip(result.text)
        return directory, result, Path(path("operations")).read_text().splitlines()

    def faults(self, operations):
        """Yields (first, last, errno). The short sweep omits the calls that mostly fail like the preceding open."""
        for number, operation in enumerate(operations, 1):
            call = operation.split()[0]
            if re.search(r"\.(piece|index)\.([5-9]|\d\d)(\.part)?$", operation):
                continue  # A search for further pieces repeats the same calls many times.
            if self.exhaustive or not re.search("stat|lseek|read|getdents", call):
                yield number, number, errno.EIO
            if self.exhaustive and re.search("write|sync|rename|link", call):
                yield number, number, errno.ENOSPC
                yield number, 2 ** 30, errno.EIO  # The volume stays away.

    def check(self, command, options, judge, **settings):
        """Calls judge(directory, result) after the undisturbed run, and then after each fault."""
        directory, result, operations = self.run(command, options, **settings)
        judge(directory, result)
        faults = list(self.faults(operations))
        say("%s: %d faults in %d operations" % (command, len(faults), len(operations)))

        codes = set()
        for first, last, error in faults:
            directory, result, operations = self.run(command, options, first, last, error, **settings)
            codes.add(result.code)
            with self.noting("%s in %d to %d, %s" % (errno.errorcode[error], first, last, operations[first - 1:first]), result):
                assert result.code < UNSUPPORTED, "it does not crash"
                assert result.code == 0 or directory in result.text, "it says where it has failed"
                judge(directory, result)
            shutil.rmtree(directory)

        assert not self.violations, "%d violations:\n%s" % (len(self.violations), "\n".join(self.violations))
        assert codes - {0}, "some fault makes the command fail"

    @contextlib.contextmanager
    def noting(self, fault, result):
        try:
            yield
        except AssertionError as violation:
            self.violations.append("%s: %.200r; exit code %d, %r" % (fault, str(violation), result.code, result.err[-200:]))

    def is_new(self, directory, result):
        """Returns True if no earlier run has left such files. That spares most of the costly checks."""
        state = result.code == 0, frozenset((file.name, file.stat().st_size) for file in os.scandir(directory))
        known = state in self.states
        self.states.add(state)
        return not known


@pytest.fixture(params=["short", pytest.param("exhaustive", marks=pytest.mark.slow)])
def sweep(request):
    return Sweep(request.param == "exhaustive")


@pytest.fixture(params=["with_derived_files", pytest.param("without_derived_files", marks=pytest.mark.slow)])
def settle_derived_files(request):
    def settle():
        if request.param == "without_derived_files":
            for name in files(path("original"), DERIVED):
                os.unlink(path("original", name))
    return settle


@pytest.fixture
def cluster(clusters):
    cluster = clusters.of([clusters.member("a", options=("--busy-poll-us", "0"))], partitions=8)
    os.environ["KHO_CLUSTER"] = cluster.cluster
    cluster.kho(*PROBE)
    cluster.kho("key", "add", "keys")
    return cluster


def back_up(*options, directory="original"):
    moment()
    run(KHO, "backup", "create", directory, *KEY, *options)


def prune(directory):
    """Prunes after 40 days. The lock file makes that raise all kinds of alarm, as in the directory of a job."""
    Path(path(directory, "lock-census")).touch()
    run(KHO, "backup", "prune", directory, *PRUNE, environment=clock_ahead(days=40))


def tally(directory):
    """Returns the number that must never fall, or the status would report lost files (tally.h)."""
    file = Path(directory, "tally")
    return struct.unpack("<8xQ", file.read_bytes())[0] + len(files(directory, POINTS)) if file.exists() else 0


def take_copy(cluster):
    """Returns the records of the collection "copy", and drops it."""
    found = records(cluster, "copy")
    cluster.kho("collection", "drop", "copy", "--permanent", "--yes")
    return found


@pytest.mark.slow
def test_a_backup(cluster, sweep, settle_derived_files):
    """It saves a policy and a ledger, ends the old chain of the records, and starts a new one."""
    load(cluster, "records", range(200), "first")
    back_up()
    settle_derived_files()
    delete(cluster, "records", range(10))
    cluster.kho("erase", "records", "k/10", "--receipt", "receipts")
    moment()
    expected = records(cluster, "records")

    def judge(directory, result):
        assert files(directory, POINTS) >= files(path("original"), POINTS)
        if not sweep.is_new(directory, result):
            return
        if result.code != 0:
            back_up("--full", directory=directory)
        assert "records.000002.incremental" in files(directory, POINTS), "the old chain has the deletions"

        prune(directory)
        assert not files(directory, ALARMS, r"records\.000001\..*")
        cluster.kho("restore", directory, "records", *KEY, "--as", "copy", "--yes")
        check_equal(take_copy(cluster), expected, "the restore is equal")

    sweep.check("backup create", (*KEY, "--full"), judge)
    assert "directory_changed" not in cluster.kho(*STATUS, "--json", expect=None).text


def test_the_backup_of_an_outdated_cluster(cluster, clusters, sweep):
    """No fault lets it displace the backups of the cluster that has succeeded it."""
    load(cluster, "records", range(10), "first")
    back_up()
    successor = clusters.of([clusters.member("b")], "other", partitions=8)
    successor.kho("restore", "original", *KEY, "--yes")
    with fenced(cluster):
        back_up("--cluster", successor.cluster)

    def judge(directory, result):
        assert result.code != 0
        assert files(directory, POINTS) == files(path("original"), POINTS)

    sweep.check("backup create", KEY, judge)


def test_a_check(cluster, sweep, settle_derived_files):
    """No fault hides a damaged piece from the admin or the job, or makes an intact file count as damaged."""
    load(cluster, "records", range(4200), "first")
    back_up("--lanes", "2")
    for number in range(9):  # Each fills a block, and only a file with over eight blocks gets an index.
        cluster.kho("put", "records", "large/%d" % number, "-", stdin=bytes(256 << 10))
    back_up("--lanes", "1")
    assert files(path("original"), INDEXES), "the check reads no other derived file"

    settle_derived_files()
    piece = Path(path("original", "records.000001.piece.0"))
    contents = piece.read_bytes()
    piece.write_bytes(contents[:-100] + bytes(50) + contents[-50:])
    Path(path("original", "lock-census")).touch()  # A job uses the directory.

    def judge(directory, result):
        assert result.code != 0
        finding = files(directory, r"finding\.damage\..*\.records\.000001\.full\.open")
        assert files(directory, ".*") == files(path("original"), ".*") | finding
        assert finding or os.strerror(errno.EIO) in result.text
        assert piece.name in result.text or os.strerror(errno.EIO) in result.text
        assert set(re.findall(r"([^/]+) is damaged at", result.text)) <= {piece.name}

    sweep.check("backup verify", (*KEY, "--lanes", "1"), judge)


@pytest.mark.slow
def test_a_pruning(cluster, sweep, settle_derived_files):
    """It removes an old chain, whose alarm was released, and must notice that it has to keep a dropped collection."""
    cluster.kho("collection", "create", "dropped")
    load(cluster, "dropped", range(100), "first")
    load(cluster, "records", range(4200), "first")
    back_up("--lanes", "2")
    delete(cluster, "records", range(4100))
    back_up("records", "--full")
    prune("original")
    assert files(path("original"), ALARMS)
    run(KHO, "backup", "release", "original", "records", "--yes")
    cluster.kho("collection", "drop", "dropped", "--permanent", "--yes")
    back_up()

    settle_derived_files()
    shutil.copytree(path("original"), path("pruned"))
    prune("pruned")
    kept, alarms = files(path("pruned"), POINTS, PIECES), files(path("pruned"), ALARMS)
    assert "dropped.000001.full" in kept
    assert "records.000001.piece.0" not in kept or not files(path("original"), DERIVED), "only a lost census repeats an alarm"

    def judge(directory, result):
        assert files(directory, POINTS, PIECES) >= kept, "nothing is lost"
        assert files(directory, ALARMS) <= alarms, "no alarm is false"
        assert tally(directory) >= tally(path("original")), "the removed points are counted"
        if result.code == 0:
            assert files(directory, POINTS, PIECES, ALARMS) == kept | alarms, "the work is complete"
        if sweep.is_new(directory, result):
            prune(directory)
            assert files(directory, POINTS, PIECES, ALARMS) == kept | alarms, "the next run completes the work"

    sweep.check("backup prune", (*PRUNE, "--lanes", "1"), judge, environment=clock_ahead(days=40))


def test_a_restore_after_a_theft(cluster, clusters, sweep):
    """No fault makes the plan trust a point from after the theft."""
    load(cluster, "records", range(100), "first")
    back_up()
    theft = moment()
    load(cluster, "records", range(777), "forged")
    cluster.kho("collection", "create", "planted")
    back_up()
    target = clusters.of([clusters.member("b")], "other", partitions=8)
    plans = []

    def judge(directory, result):
        if not plans:
            assert result.code == 0, result
            plans.append(result.json()["collections"])
        assert result.code != 0 or result.json()["collections"] == plans[0], "the plan is the same"

    sweep.check("restore", (*KEY, "--trust-until", theft, "--plan", "--json", "--cluster", target.cluster), judge)


@pytest.mark.slow
def test_a_collection_of_the_audit_logs(cluster, sweep):
    """No fault damages the archive. A node never frees its last audit file, so each copy gets all blocks."""
    cluster.kho("auditor", "add", "main")
    auditor = "--certs", issue("auditor", "main")
    cluster.kho("audit", "collect", "original", *auditor)
    cluster.kho("put", "records", "k", "v")

    def judge(directory, result):
        if result.code != 0:
            cluster.kho("audit", "collect", directory, *auditor)
        assert run(KHO, "audit", "verify", directory, "--json").json()["gaps"] == []
        assert cluster.kho("get", "kho.health", "volumes/main").json()["code"] == "", "no volume counts as lost"

        # The next copy lacks this run's blocks, so the collector would otherwise find it outdated.
        cluster.kho("waiver", "add", "volumes/main")

    sweep.check("audit collect", auditor, judge)
