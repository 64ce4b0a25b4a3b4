"""A stored map may lack the former names of its collections. A repair adds them, so that each name stays in its family.

Release 0.5.0 has written reused_names.tar.xz, which never changes. Its cluster `a` has backed up `people`, `cases` and `cars`,
each with k/0, k/1 and k/2, and has mirrored them to the cluster `b`. Then `a` has changed in these ways:

    people   is now `citizens`, in which k/0 is erased.
    cases    is now `cases-2026`. An unrelated collection with k/9 has its name.
    trial    was a restored copy of `cars`, which is in the trash. An unrelated collection has its name.
    look     was dropped permanently after an erasure. The next collection of that name is now `seen`.
"""

import errno
import hashlib
import os
import re
import sys

import pytest

import copies
from harness import KHO, STATUS, path, run, say, wait_for
from names import LIBRARY
from passing_time import Job
from raw_objects import binding
from released import HERE, MODEST
from stored import set_date, unpack_archive

STATE = HERE / "reused_names.tar.xz"

pytestmark = pytest.mark.unsanitized


class Site:
    """A stored cluster of one node."""

    def __init__(self, clusters, name):
        node = clusters.member(name, certs=path("pki/node", name), options=MODEST)
        node.data, node.security = path(name + ".data"), ("--certs", path("pki/node", name), "--key-file", path(name + ".key"))
        self.address = node.start().address
        self.kho("node", "set-address", "--all")

    def kho(self, *args, **options):
        return run(KHO, "--cluster", self.address, *args, **options)

    def epoch(self):
        return self.kho(*STATUS, "--json", expect=None).json()["nodes"][0]["epoch"]


def create_by_library(site, name):
    """Returns the library's error code, or 0."""
    script = ("import kho, sys\ntry: kho.connect(sys.argv[1]).create_collection(sys.argv[2]); print(0)\n"
              "except kho.Error as error: print(error.code)")
    return int(run(sys.executable, "-c", script, site.address, name,
                   environment={"PYTHONPATH": os.path.dirname(binding().__path__[0]), "KHO_LIBRARY": LIBRARY}).out)


def test_the_state_has_not_changed():
    assert hashlib.sha256(STATE.read_bytes()).hexdigest() == "eaa14cc3ad6afd980c0cd690d3f556290e722d6fcca08598390da74f8c9e44f0"


@pytest.mark.slow
@pytest.mark.parametrize("repairer", ["command", "daemon"])
def test_stored_names_stay_in_their_families(clusters, repairer):
    set_date(unpack_archive(STATE)["time"] + 60)
    os.environ["KHO_CERTS"] = path("pki/admin/lan")
    main, spare = Site(clusters, "a"), Site(clusters, "b")
    assert "--copy-of citizens" in main.kho("collection", "create", "people", expect=6).text

    if repairer == "command":
        text = main.kho("repair").text
    else:
        epoch = main.epoch()
        job = Job("repair", "repair", "--cluster", main.address).start()
        wait_for("the former names", lambda: "two unrelated" in job.log() and main.epoch() > epoch, 120)
        job.stop()
        text = job.log()
    assert sorted(re.findall(r"have had the name '(\w+)'", " ".join(text.split()))) == ["cases", "trial"]
    assert [create_by_library(main, name) for name in ("people", "look", "unused")] == [-errno.ENOTUNIQ, -errno.ENOTUNIQ, 0]

    say("the mirror follows the renames and the reuse, and carries the former names")
    main.kho("mirror", "sync", "--to", spare.address)
    assert {name: set(copies.records(spare, name)) for name in ("citizens", "cases-2026", "cases")} == {
        "citizens": {"k/1", "k/2"}, "cases-2026": {"k/0", "k/1", "k/2"}, "cases": {"k/9"}}
    assert create_by_library(spare, "people") == -errno.ENOTUNIQ

    say("an old point keeps its own family's ledger")
    main.kho("erase", "cases", "k/1", "--accept-absent", "--receipt", "receipts")
    for name, keys in ("people", {"k/1", "k/2"}), ("cases", {"k/0", "k/1", "k/2"}):
        main.kho("restore", "backup", name, "--point", "1", "--as", name + "-then", "--yes")
        assert set(copies.records(main, name + "-then")) == keys
