"""Release 0.4.0 could erase in a restored copy alone, and give a copy the name of its original. After an upgrade, what it has
erased stays erased and goes no further, and an officer can still erase.

pytest runs this file only if it is named. tests/upgrade builds the release, and lists it in KHO_RELEASES.
"""

import os

import pytest

from certs import CA
from harness import BIN, KHO, ROOT, path, run, say

OLD = ROOT + "/build-0.4.0/bin"
KEY = "--key-file", "backup.keys"

pytestmark = pytest.mark.skipif("0.4.0" not in os.environ["KHO_RELEASES"].split(), reason="release 0.4.0 is not built")


class Site:
    """A cluster of one node, with the programs of a directory."""

    def __init__(self, clusters, ca, name, programs):
        self.ca, self.programs = ca, programs
        self.node = clusters.member(name, certs=ca.issue("node", name), program=programs + "/kho-node").start()
        run(programs + "/kho", "cluster", "init", self.node.address, "--partitions", "8", "--out", path(name + ".map"),
            "--certs", ca.dir + "/admin/lan")

    def kho(self, *args, who="admin/lan", **options):
        return run(self.programs + "/kho", *args, "--cluster", self.node.address, "--certs", self.ca.dir + "/" + who, **options)

    def upgrade(self):
        self.node.stop()
        self.programs, self.node.program = BIN, BIN + "/kho-node"
        self.node.start()

    def back_up(self, directory="backup"):
        self.kho("backup", "create", directory, *KEY)

    def restore(self, *words, directory="backup", **options):
        return self.kho("restore", directory, *words, *KEY, "--yes", **options)

    def erase(self, name, key, **options):
        return self.kho("erase", name, key, "--receipt", "receipts", **options)

    def rename(self, *words, **options):
        return self.kho("collection", "rename", *words, "--yes", **options)

    def let_erase(self, name):
        self.kho("grant", "add", "dpo", name, "erase", "--purpose", "requests", "--until", "1y")

    def keys(self, name):
        return [key for key in ("p1", "p2", "p3") if self.kho("get", name, key, expect=None).code == 0]


@pytest.fixture
def new(clusters):
    ca, names = CA(), iter("abcd")
    ca.issue("admin", "lan")
    ca.issue("service", "dpo")
    run(KHO, "key", "add", KEY[1])
    return lambda programs=BIN: Site(clusters, ca, next(names), programs)


@pytest.fixture
def site(new):
    """The release runs, and has one backup of `cases`."""
    site = new(OLD)
    site.kho("collection", "create", "cases")
    for key in "p1", "p2", "p3":
        site.kho("put", "cases", key, "value")
    site.back_up()
    return site


@pytest.fixture
def moved(site):
    """p1 is erased in a copy that has its original's name, and p2 in one that has never had it. No backup sees them."""
    site.rename("cases", "cases-old")
    for name, key in ("cases", "p1"), ("trial", "p2"):
        site.restore("cases", "--point", "1", "--as", name)
        site.erase(name, key)
    site.rename("trial", "trial-2")
    return site


def test_an_erasure_in_a_copy_alone_never_reaches_the_original(site, new):
    site.restore("cases", "--as", "trial")
    site.erase("trial", "p1")
    site.upgrade()
    site.erase("cases", "p2")
    site.back_up()
    assert (site.keys("cases"), site.keys("trial")) == (["p1", "p3"], ["p3"])

    site.restore("cases", "--point", "1", "--take-over")
    assert site.keys("cases") == ["p1", "p3"]
    for names in ("trial", "cases"), ("cases", "trial"):
        assert "--accept-erasures" in site.rename(*names, "--take-over", expect=2).text
    assert site.keys("cases") == ["p1", "p3"]

    say("nor does it once the copy is the only one in use")
    site.kho("collection", "drop", "cases", "--permanent", "--yes")
    site.erase("trial", "p3")
    site.restore("cases", "--point", "1")
    rebuilt = new()
    rebuilt.restore()
    assert (site.keys("cases"), rebuilt.keys("cases"), rebuilt.keys("trial")) == (["p1"], ["p1", "p3"], ["p3"])


@pytest.mark.parametrize("fate", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_a_restore_under_the_name_of_a_dropped_copy_does_not_pass_its_erasures_to_the_original(site, fate):
    site.restore("cases", "--as", "trial")
    site.erase("trial", "p1")
    site.upgrade()
    site.kho("collection", "drop", "cases", "--yes")
    site.kho("collection", "drop", "trial", "--yes", *fate)

    site.restore("cases", "--as", "trial")
    site.kho("collection", "undrop", "cases")
    assert site.keys("cases") == ["p1", "p2", "p3"]
    site.restore("cases", "--take-over")
    assert site.keys("cases") == ["p1", "p2", "p3"]


def test_an_original_without_the_record_gets_the_erasures_of_a_copy_only_with_consent(site):
    site.restore("cases", "--as", "trial")
    site.erase("trial", "p1")
    site.upgrade()
    site.kho("del", "cases", "p1")
    for name in "trial", "cases":
        site.kho("collection", "drop", name, "--yes")

    assert "erased only in a copy" in " ".join(site.kho("collection", "undrop", "cases", "--as", "trial", expect=2).text.split())
    site.restore("cases")
    assert site.keys("cases") == ["p1", "p2", "p3"]


FATES = {
    "kept": (),
    "renamed": ("collection rename cases attempt", "collection rename attempt attempt-2"),
    "dropped": ("collection rename cases attempt", "collection drop attempt --permanent --yes"),
    "undropped": ("collection drop cases --yes", "collection undrop cases --as attempt"),
    "merged": ("collection create cars", "collection rename cases cars --take-over --yes"),
}


@pytest.mark.parametrize("fate", FATES)
@pytest.mark.parametrize("by_release", (True, False), ids=("before", "after"))
def test_the_erasures_under_a_name_reach_its_earlier_points_whatever_becomes_of_the_copy(moved, new, fate, by_release):
    if not by_release:
        moved.upgrade()
    for command in FATES[fate]:
        moved.kho(*command.split())
    if by_release:
        moved.upgrade()

    moved.restore("cases", "--point", "1", "--as", "look")
    moved.restore("cases", "--point", "1", "--as", "cases-old", "--take-over")
    assert (moved.keys("look"), moved.keys("cases-old")) == (["p2", "p3"], ["p1", "p2", "p3"])

    say("the next backup passes that knowledge on")
    moved.kho("collection", "drop", "look", "--permanent", "--yes")
    moved.back_up()
    other = new()
    other.restore("cases", "--point", "1", "--as", "look")
    assert other.keys("look") == ["p2", "p3"]


def test_a_marker_outlasts_a_distrust(moved):
    for command in FATES["merged"]:
        moved.kho(*command.split())
    moved.back_up("elsewhere")
    moved.upgrade()
    moved.restore("cars", "--take-over", "--distrust-erasures-after", "1", directory="elsewhere")
    moved.restore("cases", "--point", "1", "--as", "look")
    assert moved.keys("look") == ["p2", "p3"]


@pytest.mark.parametrize("way", ("mirror", "restore"))
def test_another_cluster_gets_the_markers(moved, new, way):
    moved.rename("cases", "attempt")
    moved.upgrade()
    target = new()
    if way == "mirror":
        moved.kho("mirror", "sync", "--to", target.node.address, "--to-certs", target.ca.dir + "/admin/lan")
        target.kho("mirror", "promote", "--accept-grants", "--yes")
    else:
        moved.back_up("elsewhere")
        target.restore(directory="elsewhere")

    target.restore("cases", "--point", "1", "--as", "look")
    assert target.keys("look") == ["p2", "p3"]


def test_the_first_sync_repairs_a_mirrored_copy_and_spreads_no_erasure_of_a_copy_alone(site, new):
    target = new(OLD)
    to = "--to", target.node.address, "--to-certs", target.ca.dir + "/admin/lan"
    for name in "one", "two":
        site.restore("cases", "--as", name)
    site.erase("one", "p2")
    site.kho("mirror", "sync", *to)
    site.erase("cases", "p1")
    site.kho("mirror", "sync", "cases", *to)
    assert target.keys("two") == ["p1", "p2", "p3"]

    for one in site, target:
        one.upgrade()
    for names in ("cases",), ("one",), ():
        site.kho("mirror", "sync", *names, *to)
        for one in site, target:
            assert [one.keys(name) for name in ("cases", "one", "two")] == [["p2", "p3"], ["p3"], ["p2", "p3"]]


def test_a_copy_in_service_is_restored_as_itself_and_erased_through_its_original(moved, new):
    moved.let_erase("cases")
    moved.back_up()
    moved.upgrade()
    moved.restore("cases", "--point", "1", "--take-over")
    assert (moved.keys("cases"), moved.keys("cases-old")) == (["p2", "p3"], ["p1", "p2", "p3"])

    rebuilt = new()
    rebuilt.restore()
    assert (rebuilt.keys("cases"), rebuilt.keys("cases-old")) == (["p2", "p3"], ["p1", "p2", "p3"])

    say("the refusal names both ways")
    text = " ".join(moved.erase("cases", "p2", who="service/dpo", expect=10).text.split())
    assert "erase in 'cases-old'" in text and "drop 'cases-old'" in text
    moved.kho("collection", "drop", "cases-old", "--yes")
    moved.erase("cases", "p2", who="service/dpo")
    moved.kho("collection", "undrop", "cases-old")
    assert (moved.keys("cases"), moved.keys("cases-old")) == (["p3"], ["p1", "p3"])


@pytest.mark.parametrize("fate", ("rename cases attempt", "drop cases", "drop cases --permanent", "take-over"))
def test_an_original_gets_its_name_back_only_with_the_erasures_under_that_name(moved, fate):
    if fate != "take-over":
        moved.kho("collection", *fate.split(), "--yes")
    moved.upgrade()
    if fate == "take-over":
        moved.rename("cases-old", "cases", "--take-over")
    else:
        assert "--accept-erasures" in moved.rename("cases-old", "cases", expect=2).text
        assert moved.keys("cases-old") == ["p1", "p2", "p3"]
        moved.rename("cases-old", "cases", "--accept-erasures")
    assert moved.keys("cases") == ["p2", "p3"]

    moved.restore("cases", "--point", "1", "--take-over")
    assert moved.keys("cases") == ["p2", "p3"]


def test_an_original_gets_its_name_back_once_the_erasures_are_repeated_unless_a_hold_forbids_them(moved):
    moved.kho("collection", "drop", "cases", "--yes")
    moved.kho("hold", "add", "appeal", "cases-old", "p1")
    moved.upgrade()
    assert "case 'appeal'" in " ".join(moved.rename("cases-old", "cases", "--accept-erasures", expect=6).text.split())

    moved.kho("hold", "release", "appeal", "--yes")
    moved.erase("cases-old", "p1")
    moved.rename("cases-old", "cases")
    assert moved.keys("cases") == ["p2", "p3"]


@pytest.mark.parametrize("had_ledger", (True, False))
def test_two_copies_that_have_outlived_their_original_do_not_block_each_other(site, had_ledger):
    if had_ledger:
        site.let_erase("cases")
    for name in "one", "two":
        site.restore("cases", "--as", name)
    site.let_erase("one")
    site.kho("collection", "drop", "cases", "--permanent", "--yes")
    site.upgrade()

    if not had_ledger:
        assert "ask an admin" in " ".join(site.erase("one", "p1", who="service/dpo", expect=10).text.split())
        site.kho("collection", "create", "any-change")
    site.erase("one", "p1", who="service/dpo")
    site.restore("cases")
    assert [site.keys(name) for name in ("one", "two", "cases")] == [["p2", "p3"]] * 3


@pytest.mark.parametrize("may_list", (False, True))
def test_a_service_deletes_nothing_if_the_nodes_of_the_release_would_deny_its_entries(site, may_list):
    site.let_erase("cases")
    site.restore("cases", "--as", "one")
    site.let_erase("one")
    if may_list:
        site.kho("grant", "add", "dpo", "one", "list", "--purpose", "reports", "--until", "1y")
    site.kho("collection", "drop", "cases", "--permanent", "--yes")

    site.programs = BIN
    assert "upgrade the nodes" in " ".join(site.erase("one", "p1", who="service/dpo", expect=10).text.split())
    assert site.keys("one") == ["p1", "p2", "p3"]

    say("both remedies work")
    site.erase("one", "p1")
    site.upgrade()
    site.erase("one", "p2", who="service/dpo")
    site.restore("cases", "--as", "look")
    assert site.keys("one") == site.keys("look") == ["p3"]


@pytest.mark.parametrize("way", ("mirror", "restore"))
def test_the_release_obeys_an_erasure_among_copies_once_their_original_has_arrived(site, new, way):
    other = new(OLD)
    other.programs = BIN
    other.restore("cases", "--as", "people")
    other.erase("people", "p1")
    if way == "mirror":
        site.programs = BIN
        site.kho("del", "cases", "p1")
        site.kho("mirror", "sync", "--to", other.node.address, "--to-certs", other.ca.dir + "/admin/lan")
        other.kho("mirror", "promote", "--accept-grants", "--yes")
    else:
        other.restore("cases")

    other.programs = OLD
    other.restore("cases", "--take-over", "--point", "1")
    assert other.keys("cases") == ["p2", "p3"]
