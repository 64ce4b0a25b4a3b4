"""A stored cluster may have erasures in a restored copy alone, and copies with the name of their original. What was erased
stays erased and goes no further, and an officer can still erase.

Release 0.4.0 has written the states in erased_in_copy/, which never change. Each has one node, the collection `cases` with
p1, p2 and p3, and its first backup point. They differ in what followed:

    copy       p1 is erased in the copy `trial`.
    moved      `cases` is now `cases-old`. p1 is erased in a copy named `cases`, and p2 in `trial-2`, which has never had that
               name. No backup sees them.
    moved-*    The copy `cases` has then met one of the FATES, or has been renamed to `attempt` (aside), dropped (trashed),
               dropped permanently (deleted), dropped before a hold on p1 of `cases-old` (held), or backed up with a grant
               for the officer (granted). The merged one is also backed up to `elsewhere`.
    mirrored   The copies `one` and `two` are mirrored to a second cluster, after an erasure of p2 in `one`. An erasure of
               p1 in `cases` has reached only `cases` there.
    outlived*  `cases` is dropped permanently, with or without a ledger. The officer may erase in its copy `one`, and `two` is
               another copy.
"""

import hashlib
import os

import pytest

from copies import promote
from harness import KHO, path, run, say
from released import HERE, MODEST
from stored import set_date, unpack_archive

STATES = HERE / "erased_in_copy"
KEY = "--key-file", "backup.keys"


class Site:
    """A cluster of one node."""

    def __init__(self, clusters, name, address=None):
        self.node = clusters.member(name, address, certs=path("pki/node", name), options=(*MODEST, "--machine", name))

    def create(self):
        run(KHO, "cluster", "init", self.node.start().address, "--partitions", "8", "--out", path(self.node.name + ".map"),
            "--certs", "pki/admin/lan")
        return self

    def kho(self, *args, who="admin/lan", **options):
        return run(KHO, *args, "--cluster", self.node.address, "--certs", "pki/" + who, **options)

    def mirror_to(self, target, *names, **options):
        return self.kho("mirror", "sync", *names, "--to", target.node.address, "--to-certs", "pki/admin/lan", **options)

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
def stored(clusters):
    """Starts the nodes of a state, and returns the first one's site. `others` has the rest."""
    def start(state, keeps_map=False):
        facts = unpack_archive(STATES / (state + ".tar.xz"))
        set_date(facts["time"] + 60)
        first, *others = sites = [Site(clusters, name, facts["address"] if keeps_map else None) for name in facts["nodes"]]
        for site in sites:
            site.node.data = path(site.node.name + ".data")
            site.node.security = "--certs", path("pki/node", site.node.name), "--key-file", path(site.node.name + ".key")
            site.node.start()
            if not keeps_map:
                site.kho("node", "set-address", "--all")
        first.others = others
        return first
    return start


@pytest.fixture
def new(clusters):
    names = iter("cd")
    return lambda: Site(clusters, next(names)).create()


def test_no_state_has_changed():
    contents = b"".join((STATES / name).read_bytes() for name in sorted(os.listdir(STATES)))
    assert hashlib.sha256(contents).hexdigest() == "b1d9ac8d230745e297d3a299fb6fdd3d0e8785196c23fce80772cd4a1122c792"


def test_an_erasure_in_a_copy_alone_never_reaches_the_original(stored, new):
    site = stored("copy")
    site.erase("cases", "p2")
    site.back_up()
    assert (site.keys("cases"), site.keys("trial")) == (["p1", "p3"], ["p3"])

    site.restore("cases", "--point", "1", "--take-over")
    assert site.keys("cases") == ["p1", "p3"]
    assert "--erase-again" in site.rename("trial", "cases", "--take-over", expect=2).text
    assert "replaces none of its copies" in site.rename("cases", "trial", "--take-over", "--erase-again", expect=2).text
    assert site.keys("cases") == ["p1", "p3"]

    say("nor does it once the copy is the only one in use")
    site.kho("collection", "drop", "cases", "--permanent", "--yes")
    site.erase("trial", "p3")
    site.restore("cases", "--point", "1")
    rebuilt = new()
    rebuilt.restore()
    assert (site.keys("cases"), rebuilt.keys("cases"), rebuilt.keys("trial")) == (["p1"], ["p1", "p3"], ["p3"])


@pytest.mark.parametrize("fate", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_a_restore_under_the_name_of_a_dropped_copy_does_not_pass_its_erasures_to_the_original(stored, fate):
    site = stored("copy")
    site.kho("collection", "drop", "cases", "--yes")
    site.kho("collection", "drop", "trial", "--yes", *fate)

    site.restore("cases", "--as", "trial")
    site.kho("collection", "undrop", "cases")
    assert site.keys("cases") == ["p1", "p2", "p3"]
    site.restore("cases", "--take-over")
    assert site.keys("cases") == ["p1", "p2", "p3"]


def test_an_original_without_the_record_gets_the_erasures_of_a_copy_only_with_consent(stored):
    site = stored("copy")
    site.kho("del", "cases", "p1")
    for name in "trial", "cases":
        site.kho("collection", "drop", name, "--yes")

    assert "erased only in a copy" in " ".join(site.kho("collection", "undrop", "cases", "--as", "trial", expect=2).text.split())
    blind = "collection", "undrop", "cases", "--as", "trial", "--erase-again", "--listed", "0"
    assert "confirm them with --listed" in " ".join(site.kho(*blind, expect=2).text.split())
    site.restore("cases")
    assert site.keys("cases") == ["p1", "p2", "p3"]


FATES = {
    "kept": (),
    "renamed": ("collection rename cases attempt", "collection rename attempt attempt-2"),
    "dropped": ("collection rename cases attempt", "collection drop attempt --permanent --yes"),
    "undropped": ("collection drop cases --yes", "collection undrop cases --as attempt"),
    "merged": ("collection create cars --copy-of cases-old", "collection rename cases cars --take-over --yes"),
}


@pytest.mark.slow
@pytest.mark.parametrize("fate", FATES)
@pytest.mark.parametrize("is_stored", (True, False), ids=("before", "after"))
def test_the_erasures_under_a_name_reach_its_earlier_points_whatever_becomes_of_the_copy(stored, new, fate, is_stored):
    moved = stored("moved-" + fate if is_stored and FATES[fate] else "moved")
    for command in () if is_stored else FATES[fate]:
        moved.kho(*command.split())

    moved.restore("cases", "--point", "1", "--as", "look", expect=8)
    moved.restore("cases", "--point", "1", "--as", "cases-old", "--take-over")
    assert (moved.keys("look"), moved.keys("cases-old")) == (["p2", "p3"], ["p1", "p2", "p3"])

    say("the next backup passes that knowledge on")
    moved.kho("collection", "drop", "look", "--permanent", "--yes")
    moved.back_up()
    other = new()
    other.restore("cases", "--point", "1", "--as", "look")
    assert other.keys("look") == ["p2", "p3"]


def test_a_marker_outlasts_a_distrust(stored):
    moved = stored("moved-merged")
    moved.restore("cars", "--take-over", "--distrust-erasures-after", "1", directory="elsewhere")
    moved.restore("cases", "--point", "1", "--as", "look", expect=8)
    assert moved.keys("look") == ["p2", "p3"]


@pytest.mark.slow
@pytest.mark.parametrize("way", ("mirror", "restore"))
def test_another_cluster_gets_the_markers(stored, new, way):
    moved, target = stored("moved-aside"), new()
    if way == "mirror":
        moved.mirror_to(target)
        promote(target, moved, "--accept-grants", "--yes")
    else:
        moved.back_up("elsewhere")
        target.restore(directory="elsewhere")

    target.restore("cases", "--point", "1", "--as", "look", expect=8)
    assert target.keys("look") == ["p2", "p3"]


@pytest.mark.slow
def test_the_first_sync_repairs_a_mirrored_copy_and_spreads_no_erasure_of_a_copy_alone(stored):
    site = stored("mirrored")
    target, = site.others
    assert target.keys("two") == ["p1", "p2", "p3"]

    for names in ("cases",), ("one",), ():
        site.mirror_to(target, *names)
        for one in site, target:
            assert [one.keys(name) for name in ("cases", "one", "two")] == [["p2", "p3"], ["p3"], ["p2", "p3"]]


def test_a_copy_in_service_is_restored_as_itself_and_erased_through_its_original(stored, new):
    moved = stored("moved-granted")
    moved.restore("cases", "--point", "1", "--take-over", expect=8)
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


@pytest.mark.slow
@pytest.mark.parametrize("state", ("moved-aside", "moved-trashed", "moved-deleted", "moved"))
def test_an_original_gets_its_name_back_only_with_the_erasures_under_that_name(stored, state):
    moved = stored(state)
    if state == "moved":
        assert "drop 'cases' first" in moved.rename("cases-old", "cases", "--take-over", expect=2).text
        moved.kho("collection", "drop", "cases", "--yes")
    assert "--erase-again" in moved.rename("cases-old", "cases", expect=2).text
    assert moved.keys("cases-old") == ["p1", "p2", "p3"]
    moved.rename("cases-old", "cases", "--erase-again")
    assert moved.keys("cases") == ["p2", "p3"]

    moved.restore("cases", "--point", "1", "--take-over")
    assert moved.keys("cases") == ["p2", "p3"]


def test_an_original_gets_its_name_back_once_the_erasures_are_repeated_unless_a_hold_forbids_them(stored):
    moved = stored("moved-held")
    assert "case 'appeal'" in " ".join(moved.rename("cases-old", "cases", "--erase-again", expect=6).text.split())

    moved.kho("hold", "release", "appeal", "--yes")
    moved.erase("cases-old", "p1")
    moved.rename("cases-old", "cases")
    assert moved.keys("cases") == ["p2", "p3"]


@pytest.mark.parametrize("had_ledger", (True, False))
def test_two_copies_that_have_outlived_their_original_do_not_block_each_other(stored, had_ledger):
    site = stored("outlived-ledger") if had_ledger else stored("outlived", keeps_map=True)
    if not had_ledger:
        assert "ask an admin" in " ".join(site.erase("one", "p1", who="service/dpo", expect=10).text.split())
        site.kho("collection", "create", "any-change")
    site.erase("one", "p1", who="service/dpo")
    site.restore("cases")
    assert [site.keys(name) for name in ("one", "two", "cases")] == [["p2", "p3"]] * 3


@pytest.mark.slow
@pytest.mark.parametrize("way", ("mirror", "restore"))
def test_an_erasure_among_copies_applies_once_their_original_has_arrived(stored, new, way):
    site, other = stored("copy"), new()
    other.restore("cases", "--as", "people")
    other.erase("people", "p2")
    if way == "mirror":
        site.kho("del", "cases", "p2")
        other.kho("cluster", "fence", "people", "--yes")
        assert "erased this key of trial: p2" in site.mirror_to(other, "cases", expect=6).text
        site.kho("del", "trial", "p2")
        site.mirror_to(other, "cases")
        promote(other, site, "cases", "--accept-grants", "--yes")
        other.kho("cluster", "unfence", "people", "--yes")
    else:
        other.restore("cases")

    other.restore("cases", "--take-over", "--point", "1")
    assert other.keys("cases") == ["p1", "p3"]
