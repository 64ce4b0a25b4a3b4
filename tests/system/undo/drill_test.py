"""The guide's one command undoes a bad release, while another service keeps writing. The cluster and
the jobs have their default settings. `--set records=1000000` selects the full size."""

import glob
import itertools
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from guide import blocks
from harness import moment, path, say, wait_for
from office import KEY_FILE, Office, store
from passing_time import Job

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized


def person(number):
    return "%012d/id" % number


def write_all(client, records):
    pairs = iter(records.items())
    while batch := list(itertools.islice(pairs, 5000)):
        client.put_batch("people", batch)


@pytest.mark.timeout(1800)
@pytest.mark.slow
def test_a_bad_release_is_undone(clusters, settings):
    count = settings(records=50000).records
    office = Office(clusters)
    cluster, names = office.cluster, ["%d/scan.pdf" % number for number in range(12)]
    Job("audit", "audit", path("audit"), "--dir", cluster.dir, "--certs", office.auditor).start()
    expected = {person(number): "citizen %d" % number for number in range(count)}
    write_all(office.civil, expected)
    for name in names:
        store(office.civil, name, "good")
    Job("backup", "backup", path("backups"), "--dir", cluster.dir, KEY_FILE[0], path(KEY_FILE[1])).start()
    wait_for("the first points", lambda: all(glob.glob(path("backups", name + ".*.full"))
                                             for name in ("people", "scans")), 600)
    overwritten = [person(number) for number in range(0, count, count // 10000)][:10000]
    spared = sorted(expected.keys() - set(overwritten))
    released, undone = threading.Event(), threading.Event()

    def keep_writing():
        """Creates and updates records. After the release, it also corrects some that the undo may be reverting."""
        for number in itertools.count():
            keys = [person(count + number), spared[100 + number % 5000]]
            keys += overwritten[number % 5000:][:1] if released.is_set() else []
            written = dict.fromkeys(keys, "written %d" % number)
            office.civil.put_batch("people", written)
            expected.update(written)
            if undone.wait(0.005):
                return number

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(keep_writing)
        try:
            since = moment()
            write_all(office.tax, dict.fromkeys([*overwritten, *("junk-%d" % n for n in range(100))], "bad"))
            office.tax.delete_batch("people", spared[:100])
            for name in names[:10]:
                store(office.tax, name, "bad")
            released.set()
            (command,) = blocks("restore.md", "Run the undo")
            adapted = {"/srv/backup": "backups", "/srv/audit": "audit", "14:05": since}
            result = office.kho(*(adapted.get(word, word) for word in shlex.split(command)[1:]), "--yes", within=600)
        finally:
            undone.set()
        say("%s\nThe other service has made %d calls." % (result, writer.result()))
    assert sorted(office.people().items() ^ expected.items())[:10] == []
    assert office.scans() == dict.fromkeys(names, "good")
