"""A name can pass from one collection to another. Restores, undos, pruning, holds, mirrors and exports keep the two
apart, or refuse and list the choices."""

import re

import pytest

from copies import collections, fenced, promote
from harness import KHO, moment, run, say
from preloading import clock_ahead
from restore_test import DIR, KEY, ca, new, points  # noqa: F401 (fixtures)

ROWS = b"id,name\nk1,An\n"


def fill(cluster, name, value, keys=("p1", "p2")):
    if name not in collections(cluster):
        cluster.kho("collection", "create", name)
    for key in keys:
        cluster.kho("put", name, key, value)


def copy_of(cluster, original, name, *words, **options):
    return " ".join(cluster.kho("collection", "create", name, "--copy-of", original, *words, **options).text.split())


def values(cluster, name, keys=("p1", "p2")):
    return [cluster.kho("get", name, key, expect=None).out.decode() for key in keys]


def ledgers(cluster):
    listed = cluster.kho("collection", "ls", "--all", "--json").json()["collections"]
    return [row["name"] for row in listed if row["name"].startswith("kho.erased.")]


def back_up(cluster, *words, **options):
    cluster.kho("backup", "create", DIR, *words, *KEY, **options)


def prune(cluster):
    """Prunes as if the retention had passed, and returns the points that remain."""
    cluster.kho("backup", "prune", DIR, "--retention", "1d", "--own-clock", *KEY,
                environment=clock_ahead(seconds=2 * 86400))
    return points()


def refusal(cluster, *words):
    """Returns the message of a restore that is refused, and has left the map as it was."""
    before = collections(cluster)
    text = " ".join(cluster.kho("restore", DIR, *words, *KEY, "--yes", expect=2).text.split())
    assert collections(cluster) == before
    return text


def mirror(source, target, *words, who="admin/lan", **options):
    return source.kho("mirror", "sync", *words, "--to", target.node.address, "--to-certs",
                      target.certs("admin/lan")[1], who=who, **options)


def test_a_reused_name_keeps_the_records_of_two_relatives_apart(new):
    cluster = new()
    fill(cluster, "cases", "old")
    back_up(cluster)
    cluster.kho("collection", "rename", "cases", "cases-2026")

    say("a restore by the former name leads to the renamed collection")
    fill(cluster, "cases-2026", "damaged")
    for words, left in (("p1", "--point", "1"), ["old", "damaged"]), ((), ["old", "old"]):
        advice = re.search(r"cases was renamed to cases-2026; add '(.*?)'", refusal(cluster, "cases", *words))[1]
        cluster.restore("cases", *words, *advice.split())
        assert values(cluster, "cases-2026") == left

    say("the name's new collection has no point of its own yet")
    copy_of(cluster, "cases-2026", "cases")
    fill(cluster, "cases", "new")
    assert "cases has had no backup since" in cluster.kho("restore", DIR, "cases", "--take-over", *KEY, expect=2).text
    assert cluster.restore("cases-2026", "p1") == {"p1": "same"}

    say("a time selects each collection's own points")
    back_up(cluster, "--accept-new")
    at = moment()
    back_up(cluster, "cases")
    target = new()
    assert target.restore("--at", at, expect=8) == {"cases": "copy", "cases-2026": "copy"}
    assert (values(target, "cases"), values(target, "cases-2026")) == (["new", "new"], ["old", "old"])

    say("an erasure reaches both, and their copies")
    cluster.restore("cases", "--point", "1", "--as", "look")
    cluster.kho("erase", "cases-2026", "p1", "--receipt", "receipts")
    assert values(cluster, "look") == ["", "old"]
    back_up(cluster)
    target = new()
    target.restore()
    assert (values(target, "cases"), values(target, "cases-2026")) == (["", "new"], ["", "old"])


def test_the_erasures_of_another_site_do_not_reach_a_restored_copy_that_is_in_service(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    back_up(main)
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    spare.kho("erase", "cases", "p1", "--receipt", "receipts")
    spare.kho("collection", "drop", "cases", "--yes")

    main.restore("cases", "--as", "cases-2")
    main.kho("collection", "drop", "cases", "--yes")
    assert "may be in service" in " ".join(mirror(spare, main, expect=6).text.split())
    assert values(main, "cases-2") == ["real", "real"]


@pytest.mark.slow
@pytest.mark.parametrize("namesake", (False, True))
def test_a_swapped_mirror_does_not_begin_beside_a_restored_copy_before_the_first_erasure(new, namesake):
    old, main = new(), new()
    fill(old, "cases", "real")
    back_up(old)
    if namesake:
        main.kho("collection", "create", "cases")
    main.restore("cases", "--as", "cases-2", *["--same-people"] * namesake)

    refused = mirror(old, main, *["--take-over", "--same-people", "cases"] * namesake, expect=6)
    assert "would reach the target's restored copy cases-2" in " ".join(refused.text.split())

    main.kho("cluster", "fence", "cases-2", "--yes")
    mirror(old, main, *["--take-over", "--same-people", "cases"] * namesake)
    assert values(main, "cases") == ["real", "real"]


@pytest.mark.slow
def test_a_mirror_in_both_directions_does_not_refuse_the_targets_own_erasures(new):
    east, west = new(), new()
    fill(east, "cases", "good")
    fill(west, "cars", "car")
    back_up(east)
    east.kho("erase", "cases", "p1", "--receipt", "receipts")
    mirror(east, west, "cases")
    mirror(west, east, "cars")

    east.restore("cases", "--as", "cases-2")
    mirror(east, west, "cases-2")
    east.kho("collection", "drop", "cases", "--yes")
    mirror(east, west)
    mirror(west, east)
    assert values(east, "cases-2") == values(west, "cases-2") == ["", "good"]


@pytest.mark.slow
def test_a_collection_that_a_failover_has_lost_gets_no_erasures_of_a_namesake_by_default(new):
    keys = "p1", "p2", "p3"
    source, target = new(), new()
    fill(source, "cases", "lost", keys)
    fill(source, "cars", "car")
    back_up(source)
    source.kho("erase", "cases", "p1", "--receipt", "receipts")
    back_up(source)
    mirror(source, target, "cars")
    promote(target, source, "--accept-grants", "--yes", expect=8)
    fill(target, "cases", "new", keys)
    with fenced(source):
        back_up(target, "--accept-new")
    joining = "cases", "--point", "1", "--take-over", "--same-people"
    assert "erased key, stored again: p1" in refusal(target, *joining)
    target.kho("restore", DIR, *joining, "--plan", "--reinstate", *KEY)
    target.kho("erase", "cases", "p2", "--receipt", "receipts-2")

    for options in ("--as", "lost"), ("--take-over",):
        text = refusal(target, "cases", "--point", "1", *options)
        assert "add --same-people" in text and "add --unrelated" in text

    say("the admin says that the two have the same people")
    target.restore("cases", "--point", "1", "--as", "same", "--same-people", "--reinstate")
    assert values(target, "same", keys) == ["", "", "lost"]

    say("a restore of the cluster does not bring back both")
    target.kho("collection", "rename", "cases", "claims")
    back_up(target, "claims")
    rebuilt = new()
    assert rebuilt.restore("--plan", expect=8)["cases"] == "taken"

    say("the admin says that they are unrelated, and the backups then keep them apart")
    assert "choose another name with --as" in refusal(target, "cases", "--point", "1", "--unrelated")
    target.restore("cases", "--point", "1", "--as", "lost", "--unrelated")
    target.kho("erase", "claims", "p3", "--receipt", "receipts-2")
    back_up(target)
    rebuilt.restore()
    for cluster in target, rebuilt:
        cluster.restore("lost", "--as", "look")
        assert values(cluster, "claims", keys) == ["new", "", ""]
        assert values(cluster, "lost", keys) == values(cluster, "look", keys) == ["", "lost", "lost"]


@pytest.mark.slow
def test_a_take_over_replaces_only_a_fenced_collection_or_an_empty_namesake(new):
    def check_refused(source, target, *words, advice="kho cluster fence cases"):
        before = values(target, "cases")
        assert advice in " ".join(mirror(source, target, "--take-over", *words, expect=6).text.split())
        assert values(target, "cases") == before and collections(target)["cases"]["state"] == "live"

    main, spare = new(), new()
    fill(main, "cases", "real")
    fill(spare, "cases", "", keys=())

    say("of two unrelated collections, only the empty one can be replaced")
    check_refused(spare, main, advice="is unrelated to the target's")
    check_refused(spare, main, "--same-people", "cases", advice="is empty, and would replace")
    mirror(main, spare, "--take-over")

    say("a drill's erasure does not reach the site that is in service, even if that has had no write since")
    promote(spare, main, "--accept-grants", "--yes")
    fill(spare, "drafts", "of the drill")
    for name in "cases", "drafts":
        spare.kho("erase", name, "p1", "--receipt", "receipts")
    check_refused(spare, main)
    main.kho("repair")
    assert values(main, "cases") == ["real", "real"]
    assert ledgers(main) == []

    say("the old site is not advised to fence the one that has succeeded it")
    main.kho("cluster", "fence", "cases", "--yes")
    assert "this source is outdated" in " ".join(mirror(main, spare, "--take-over", expect=6).text.split())

    say("a new cluster replaces the promoted collection only after a fence")
    rebuilt = new()
    fill(rebuilt, "cases", "other")
    check_refused(rebuilt, spare, "--same-people", "cases")
    spare.kho("cluster", "fence", "cases", "--yes")
    mirror(rebuilt, spare, "--take-over", "--same-people", "cases", "--reinstate")
    assert values(spare, "cases") == ["other", "other"]


def test_a_lost_cluster_gets_the_records_of_a_replaced_collection_only_on_request(new):
    cluster = new()
    for name in "people", "cases", "cars":
        fill(cluster, name, "damaged", ["p1"])
    back_up(cluster)
    cluster.restore("people", "--take-over")
    cluster.restore("cases", "--as", "trial")
    cluster.kho("collection", "rename", "trial", "cases", "--take-over", "--yes")
    back_up(cluster, "cars", "kho.health")

    target = new()
    actions = {"people": "missing", "cases": "missing", "cars": "copy", "kho.health": "reserved"}
    assert target.restore("--plan", expect=8) == target.restore(expect=8) == actions
    assert target.restore("kho.health", "--as", "reports") == {"reports": "copy"}
    assert target.restore("cars", "p1", "p2", "--plan", expect=1) == {"p1": "same", "p2": "absent"}
    assert "records of the replaced one, name it" in " ".join(
        target.kho("restore", DIR, *KEY, "--yes", "--accept-empty", expect=8).text.split())
    for name in "people", "cases":
        assert "no backup since it replaced" in " ".join(target.kho("restore", DIR, name, *KEY, "--yes", expect=8).text.split())
        assert values(target, name, ["p1"]) == ["damaged"]
    target.restore()

    say("single records would leave their erasures behind in an unrelated collection")
    assert "'people' is unrelated to 'cars'" in refusal(target, "people", "p1", "--as", "cars")

    say("a backup with a wrong key leaves no policy that would stop the next restore")
    saved = points()
    run(KHO, "key", "add", "other.keys")
    assert cluster.kho("backup", "create", DIR, "--key-file", "other.keys", expect=None).code != 0
    assert points() == saved


@pytest.mark.slow
def test_a_time_between_a_take_over_or_a_rename_and_the_next_point_is_refused(new):
    cluster = new()
    fill(cluster, "people", "good")
    back_up(cluster)
    before = moment()
    fill(cluster, "people", "damaged", ["p1"])
    cluster.restore("people", "--at", before, "--take-over")
    after = moment()
    assert "restore 'people --point 3'" in refusal(cluster, "people", "--at", after, "--take-over")
    back_up(cluster)
    for words in ("people", "--take-over"), ("people", "p1"), ("people", "--as", "look"):
        text = refusal(cluster, *words, "--at", after)
        assert "restore 'people --point 3'" in text and "restore 'people --point 4'" in text
    cluster.restore("people", "--at", before, "--as", "look")
    assert values(cluster, "look") == ["good", "good"]

    say("the refusal of a whole cluster leads to a restore that works")
    cluster.kho("collection", "drop", "look", "--yes")
    cluster.kho("collection", "rename", "people", "citizens")
    fill(cluster, "citizens", "renamed", ["p2"])
    fill(cluster, "cars", "car")
    back_up(cluster, "cars")
    at = moment()
    back_up(cluster)
    target = new()
    assert "restore 'citizens --point 1'" in refusal(target, "--at", at)
    target.restore("people", "--point", "4", "--as", "citizens")
    assert target.restore("--at", at, expect=8) == {"cars": "copy", "citizens": "exists"}
    assert values(target, "citizens") == ["good", "good"]


def test_a_collection_that_has_taken_over_a_name_keeps_its_own_points_and_settings(new):
    cluster = new()
    fill(cluster, "people", "replaced")
    copy_of(cluster, "people", "next")
    fill(cluster, "next", "own")
    fill(cluster, "cars", "car", ["p1"])
    back_up(cluster)
    cluster.kho("collection", "rename", "next", "people", "--take-over", "--yes")
    back_up(cluster, "cars")
    target = new()
    target.restore()
    assert values(target, "people") == ["own", "own"]
    assert cluster.restore("people", "p1") == {"p1": "same"}

    say("a copy from before the take-over gets the erasures of the name")
    cluster.restore("next", "--as", "look")
    cluster.kho("erase", "people", "p1", "--receipt", "receipts")
    assert values(cluster, "look") == ["", "own"]

    say("the collection that was dropped last has the settings, although it is the older one")
    cluster.kho("collection", "undrop", "people", "--take-over", "--yes")
    cluster.kho("collection", "set", "people", "--quota", "20G")
    expected = {**collections(cluster)["people"], "id": None}
    cluster.kho("collection", "drop", "people", "--yes")
    cluster.restore("people")
    assert {**collections(cluster)["people"], "id": None} == expected


def test_an_undo_does_not_overlook_the_collection_that_had_the_name(new):
    cluster = new()
    fill(cluster, "live", "good", ["p1"])
    copy_of(cluster, "live", "spare")
    fill(cluster, "spare", "spare", ["p1"])
    back_up(cluster)
    since = moment()
    fill(cluster, "live", "bad", ["p1"])
    period = "--since", since, "--until", moment(), *KEY, "--yes"
    cluster.kho("collection", "rename", "live", "retired")
    cluster.kho("collection", "rename", "spare", "live")

    assert "now called retired" in " ".join(cluster.kho("undo", DIR, "live", *period, expect=2).text.split())
    cluster.kho("undo", DIR, "live", "retired", *period)
    assert values(cluster, "retired", ["p1"]) == ["good"]


@pytest.mark.slow
@pytest.mark.parametrize("drop", ((), ("--permanent",)), ids=("trash", "permanent"))
def test_a_mirror_that_has_missed_a_rename_keeps_two_collections_apart(new, drop):
    source, target = new(), new()
    fill(source, "cases", "old")
    mirror(source, target)
    source.kho("collection", "rename", "cases", "cases-2026")
    source.kho("erase", "cases-2026", "p1", "--receipt", "receipts")
    copy_of(source, "cases-2026", "cases")
    fill(source, "cases", "new")
    source.kho("collection", "drop", "cases-2026", *drop, "--yes")
    mirror(source, target)
    assert values(target, "cases") == ["new", "new"]

    say("nor does a take-over merge a renamed collection with the new one")
    promote(target, source, "--accept-grants", "--yes")
    target.kho("collection", "rename", "cases", "cases-2027")
    copy_of(target, "cases-2027", "cases")
    fill(target, "cases", "newest", ["p1"])
    assert "cases-2027" in mirror(target, source, "cases", "--take-over", expect=6).text
    assert values(source, "cases") == ["new", "new"]


@pytest.mark.slow
def test_the_csv_header_stays_with_the_records(new, ca):
    def export(cluster, name="people", **options):
        result = cluster.kho("export", name, "--format", "csv", **options)
        return result.out, b"only numbered" in result.err

    source, target = new(), new()
    source.kho("import", "people", "-", "--format", "csv", "--create", stdin=ROWS)
    back_up(source)
    source.restore("people", "--as", "look")
    source.restore("people", "--take-over")
    source.kho("export", "people", "people.kho")
    copy_of(source, "people", "next")
    source.kho("import", "next", "people.kho")
    source.kho("collection", "rename", "next", "people", "--take-over", "--yes")
    source.kho("hold", "add", "case", "people")
    hold, = source.kho("hold", "ls", "--json").json()["holds"]
    for name in "people", "look", hold["copy"]:
        assert export(source, name) == (ROWS, False)

    say("a backup has the latest header if it may read it, although the policy has not changed")
    for name in "people", "look":
        source.grant("backup", name, "list", "backup")
    assert "grant read on it" in " ".join(source.back_up(expect=8).text.split())
    source.grant("backup", "kho.imports", "read", "backup")
    source.back_up()
    other = ROWS.replace(b"name", b"NAME")
    source.kho("import", "look", "-", "--format", "csv", "--yes", stdin=other)
    assert [len(source.back_up().json()["policies"]) for _ in range(2)] == [1, 0]
    restored = new()
    restored.restore()
    for name, rows in ("people", ROWS), ("look", other), (hold["copy"], ROWS):
        assert export(restored, name)[0] == rows
    source.kho("grant", "rm", "backup", "kho.imports")

    say("a mirror copies the header if it may read it, and otherwise the export says that it is unknown")
    ca.issue("service", "mirror")
    for service in "mirror", "tax":
        source.grant(service, "people", "list", service)
    assert "headers in kho.imports are not copied" in mirror(source, target, "people", who="service/mirror", expect=8).text
    assert export(target) == (b"column1,column2\nk1,An\n", True)
    for service in "mirror", "tax":
        source.grant(service, "kho.imports", "read", service)
    mirror(source, target, "people", who="service/mirror")

    say("a promotion adopts the grants on the headers only with consent, and withdraws none")
    target.grant("local", "kho.imports", "read", "local")
    assert "run: kho grant add tax kho.imports read" in promote(target, source, "--plan", expect=2).text
    assert "look has no complete copy" in promote(target, source, "--accept-grants", "--yes", expect=8).text
    assert export(target) == export(target, who="service/tax") == (ROWS, False)
    assert "removed" in target.kho("grant", "rm", "local", "kho.imports").text
    target.kho("grant", "rm", "tax", "kho.imports")
    source.kho("cluster", "fence", "people", "--yes")
    mirror(target, source, "people", "--take-over")
    source.kho("collection", "drop", "look", "--yes")  # A site with live collections would keep its own grants anyway.
    promote(source, target, "--yes")
    grants = source.kho("grant", "ls", "--json").json()["grants"]
    assert sorted(one["service"] for one in grants if one["collection"] == "kho.imports") == ["mirror", "tax"]
