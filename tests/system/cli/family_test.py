"""An erasure reaches every relative of its collection or is refused, and no rename revives a record, lifts a hold or erases
the records of an unrelated collection. tests/system/upgrade/erased_in_copy_test.py has the states that only 0.4.0 could create."""

import re
import time

import pytest

from copies import collections, fenced, promote
from harness import KHO, PROBE, path, run, say
from identity_test import back_up, copy_of, fill, ledgers, mirror, refusal, values
from restore_test import DIR, KEY, ca, new  # noqa: F401 (fixtures)

UNAVAILABLE, DENIED = 3, 10
KEPT = "keeps the erasures of"
BOTH, ONLY_SECOND = ["real", "real"], ["", "real"]


@pytest.fixture
def main(new, ca):
    ca.issue("service", "dpo")
    main = new()
    fill(main, "cases", "real")
    back_up(main)
    return main


def erase(cluster, name, key="p1", **options):
    return " ".join(cluster.kho("erase", name, key, "--receipt", "receipts", **options).text.split())


def rename(cluster, *words, **options):
    return " ".join(cluster.kho("collection", "rename", *words, "--yes", **options).text.split())


def test_an_erasure_in_a_copy_is_refused_until_the_original_is_out_of_use(main):
    for name in "one", "two":
        main.restore("cases", "--as", name)
    main.grant("dpo", "one", "erase")
    for who in "admin/lan", "service/dpo":
        refused = erase(main, "one", who=who, expect=DENIED)
        assert "erase in 'cases', which reaches both" in refused and "lacks a grant" not in refused
    main.kho("del", "two", "p1", who="service/dpo", expect=DENIED)
    assert [values(main, name) for name in ("cases", "one", "two")] == [BOTH] * 3

    say("a hold on the original still counts after its drop")
    main.kho("hold", "add", "appeal", "cases", "p2")
    main.kho("collection", "drop", "cases", "--yes")
    assert "case 'appeal'" in erase(main, "one", "p2", who="service/dpo", expect=6)

    erase(main, "one", who="service/dpo")
    main.kho("collection", "undrop", "cases")
    main.restore("cases", "--as", "three")
    assert [values(main, name) for name in ("cases", "one", "two", "three")] == [ONLY_SECOND] * 4
    main.kho("receipt", "advance", "receipts", "--now", expect=None)
    main.kho("verify", "--deep")


def test_an_erasure_in_a_cluster_with_only_copies_reaches_a_later_restore_of_the_original(main, new):
    other = new()
    for name in "one", "two":
        other.restore("cases", "--as", name)
    other.grant("dpo", "one", "erase")
    erase(other, "one", who="service/dpo")
    other.restore("cases")
    assert [values(other, name) for name in ("cases", "one", "two")] == [ONLY_SECOND] * 3

    say("a service that reads the original's ledgers reads that one too")
    other.grant("backup", "cases", "list", "backup")
    other.kho("backup", "create", "later", "cases", *KEY, who="service/backup")
    other.kho("import", "cases", "-", "--format", "csv", "--key", "id", "--yes", stdin=b"id,name\np1,An\n", expect=8)
    assert values(other, "cases") == ONLY_SECOND


def import_people(cluster, name, *flags, **options):
    with open(path("people.csv"), "w") as file:
        file.write("id,name\np1,An\np2,Lan\n")
    return " ".join(cluster.kho("import", name, "people.csv", "--key", "id", "--create", *flags, **options).text.split())


def create(cluster, name, *words, **options):
    return " ".join(cluster.kho("collection", "create", name, *words, **options).text.split())


def follow(cluster, message):
    """Runs the command that a message advises."""
    cluster.kho(*re.search(r"'kho (.*?)'", message)[1].split())


@pytest.mark.slow
@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_the_name_of_a_copy_without_an_original_goes_only_to_a_relative(main, new, flags):
    other = new()
    other.restore("cases", "--as", "people")
    erase(other, "people")
    other.kho("collection", "drop", "people", "--yes", *flags)

    for plan in (), ("--plan",):
        assert KEPT in import_people(other, "people", *plan, expect=6)
    create(other, "empty")
    assert KEPT in rename(other, "empty", "people", "--erase-again", expect=2)

    say("the remedy keeps the erasure, and later ones reach the family")
    follow(other, create(other, "people", expect=6))
    import_people(other, "people", expect=8)
    assert values(other, "people") == ["", "p2,Lan"]
    erase(other, "people", "p2")
    other.restore("cases")
    assert values(other, "cases") == ["", ""]


def test_a_policy_file_creates_no_collection_under_a_former_name(main):
    main.restore("cases", "--as", "trial")
    policy = main.kho("policy", "export").out
    main.kho("collection", "drop", "trial", "--yes")
    rename(main, "cases", "files")

    for name in "cases", "trial":
        message = " ".join(main.kho("policy", "apply", "-", "--yes", stdin=policy, expect=6).text.split())
        assert f"the name '{name}' {KEPT}" in message and name not in collections(main)
        follow(main, message)
        fill(main, name, "real")
    main.kho("policy", "apply", "-", "--yes", stdin=policy)
    erase(main, "files")
    assert values(main, "cases") == values(main, "trial") == ONLY_SECOND


def test_a_new_copy_has_the_layout_of_its_original(clusters):
    def layout(name):
        found = collections(cluster)[name]
        return found["replicas"], found["separator"], found["objects"]

    cluster = clusters.local(None, service=False)
    create(cluster, "cases", "--replicas", "2", "--separator", "/")
    create(cluster, "scans", "--objects")
    assert "'same' is a copy of 'cases'" in copy_of(cluster, "cases", "same")
    copy_of(cluster, "cases", "other", "--replicas", "3", "--separator", "none")
    copy_of(cluster, "scans", "scans-2")
    assert [layout(name) for name in ("same", "other", "scans-2")] == [(2, "/", False), (3, None, False), layout("scans")]

    say("a copy follows the cluster's replica count if its original does")
    assert cluster.kho("policy", "export").out.count(b"replicas = default") == 3

    say("--if-missing accepts only a relative with the given settings")
    before = collections(cluster)
    copy_of(cluster, "cases", "same", expect=6)
    copy_of(cluster, "cases", "same", "--if-missing")
    assert "has --separator / instead of none" in copy_of(cluster, "cases", "same", "--if-missing", "--separator", "none", expect=6)
    assert "'scans' exists, and is unrelated to 'cases'" in copy_of(cluster, "cases", "scans", "--if-missing", expect=6)
    assert "omit --objects" in copy_of(cluster, "cases", "mixed", "--objects", expect=2)
    assert "csaes" in copy_of(cluster, "csaes", "typo", expect=7)
    assert collections(cluster) == before

    say("a former name and a dropped collection stand for their family")
    rename(cluster, "cases", "files")
    assert "'third' is a copy of 'files'" in copy_of(cluster, "cases", "third")
    cluster.kho("collection", "drop", "scans-2", "--permanent", "--yes")
    cluster.kho("collection", "drop", "scans", "--yes")
    copy_of(cluster, "scans", "scans-3")
    assert (layout("third"), layout("scans-3")) == ((2, "/", False), (3, before["scans"]["separator"], True))


@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_the_name_of_a_dropped_copy_stays_in_its_family(main, flags):
    main.restore("cases", "--as", "scratch")
    main.kho("collection", "drop", "scratch", "--yes", *flags)

    follow(main, create(main, "scratch", expect=6))
    fill(main, "scratch", "test")
    erase(main, "scratch", expect=DENIED)
    erase(main, "cases", "p2")
    assert (values(main, "cases"), values(main, "scratch")) == (["real", ""], ["test", ""])


def test_a_collection_that_is_created_again_keeps_its_copies_its_holds_and_its_backups(main):
    main.restore("cases", "--as", "may")
    main.kho("hold", "add", "appeal", "cases", "p2")
    main.kho("collection", "drop", "cases", "--yes")
    main.kho("trash", "empty", "cases", "--yes")
    fill(main, "cases", "real")

    assert "case 'appeal'" in erase(main, "cases", "p2", expect=6)
    erase(main, "cases")
    main.restore("cases", "--point", "1", "--as", "june")
    assert [values(main, name) for name in ("cases", "may", "june")] == [ONLY_SECOND] * 3


@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_a_trial_copy_does_not_free_the_name_of_the_copy_that_was_in_service(main, flags):
    for name in "people", "trial":
        main.restore("cases", "--as", name)
    main.kho("collection", "drop", "cases", "--yes", *flags)
    erase(main, "people")
    main.kho("collection", "drop", "people", "--yes", *flags)
    assert KEPT in import_people(main, "people", expect=6)


@pytest.mark.slow
@pytest.mark.parametrize("way", ("restore", "cluster", "mirror", "copy"))
def test_an_unrelated_collection_that_arrives_under_the_name_of_a_dropped_copy_stays_apart(main, new, way):
    other, unrelated = new(), new()
    for name in "people", "spare":
        other.restore("cases", "--as", name)
    erase(other, "people")
    entry = "kho.trash.%d" % collections(other)["people"]["id"]
    other.kho("collection", "drop", "people", "--yes")

    fill(unrelated, "cars" if way == "copy" else "people", "car")
    unrelated.kho("backup", "create", "unrelated", *KEY)
    if way == "mirror":
        mirror(unrelated, other, "people")  # A mirror must follow its source.
    else:
        words = {"restore": ("people",), "cluster": (), "copy": ("cars", "--as", "people")}[way]
        other.kho("restore", "unrelated", *words, *KEY, "--yes", expect=2 if words else 8)
        assert "people" not in collections(other)
        other.kho("restore", "unrelated", "cars" if way == "copy" else "people", "--as", "apart", *KEY, "--yes")

    erase(other, "spare", "p2")
    other.kho("collection", "undrop", entry, "--as", "back")
    assert (values(other, "people" if way == "mirror" else "apart"), values(other, "back")) == (["car", "car"], ["", ""])


@pytest.mark.slow
@pytest.mark.parametrize("fate", (None, (), ("--permanent",)), ids=("kept", "trashed", "deleted"))
def test_a_replacement_by_two_renames_brings_back_no_erased_record(main, fate):
    erase(main, "cases")
    copy_of(main, "cases", "new")
    fill(main, "new", "real")
    rename(main, "cases", "old")
    if fate is not None:
        main.kho("collection", "drop", "old", "--yes", *fate)

    assert "would bring back 1 record" in rename(main, "new", "cases", expect=2)
    message = rename(main, "new", "cases", "--erase-again")
    assert values(main, "cases") == ONLY_SECOND
    assert "already renamed" in rename(main, "new", "cases", "--erase-again")

    say("erasures begin at the original for as long as that is in use")
    assert ("'cases' is a copy of 'old', so erase there" in message) == (fate is None)
    erase(main, "old" if fate is None else "cases", "p2")
    main.restore("cases", "--point", "1", "--as", "look")
    assert values(main, "cases") == values(main, "look") == ["", ""]


def test_no_file_brings_back_an_erased_record_under_a_former_name(main):
    erase(main, "cases")
    rename(main, "cases", "cases-old")
    assert KEPT in create(main, "cases", expect=6)
    assert KEPT in import_people(main, "cases", "--plan", expect=6)
    follow(main, import_people(main, "cases", expect=6))

    main.grant("tax", "cases", "list,write")
    load = "import", "cases", "-", "--format", "csv", "--key", "id"
    loaded = main.kho(*load, stdin=b"id,name\np1,An\np2,Lan\n", who="service/tax", expect=8)
    assert "left out 1 erased record" in loaded.text and values(main, "cases") == ["", "p2,Lan"]

    say("a later erasure counts too")
    erase(main, "cases-old", "p2")
    for flags in ("--plan",), (), ("--json",):
        assert ":3: p2 is left out, because it has been erased" in import_people(main, "cases", *flags, expect=8)
    assert values(main, "cases") == ["", ""]

    say("the admin says that the people have registered again")
    import_people(main, "cases", "--reinstate")
    assert values(main, "cases") == ["p1,An", "p2,Lan"]


def test_a_take_over_keeps_the_erasures_of_a_given_up_name(main):
    main.kho("export", "cases", "cases.kho")
    erase(main, "cases")
    rename(main, "cases", "cases-old")
    copy_of(main, "cases-old", "cases")
    rename(main, "cases", "cases-old", "--take-over")
    follow(main, import_people(main, "cases", expect=6))
    for flags in ("--plan",), ():
        assert "left out 1 erased record" in main.kho("import", "cases", "cases.kho", "--create", *flags, expect=8).text
    assert values(main, "cases") == ONLY_SECOND


def test_a_rename_on_full_disks_is_recorded(clusters):
    node = clusters.member("a", options=("--reserve", "10000G")).start()
    run(KHO, "cluster", "init", node.address, "--out", path("map"))
    kho = KHO, "--cluster", node.address, "collection"
    run(*kho, "create", "cases")
    run(*kho, "rename", "cases", "cases-old", "--yes")
    assert "--copy-of cases-old" in " ".join(run(*kho, "create", "cases", expect=6).text.split())


def test_an_import_and_a_rename_fail_if_the_note_on_a_given_up_name_is_out_of_reach(clusters):
    """Until the first repair after an upgrade, only a note in kho.health may show that a name has been used."""
    cluster = clusters.local("cases-new", service=False)
    cluster.kho(*PROBE, expect=None)
    cluster.kill("b", "c")

    unreadable, failing = "whether a renamed collection has had the name 'cases'", {"expect": UNAVAILABLE}
    assert unreadable in import_people(cluster, "cases", "--plan", "--deadline", "2s", **failing)
    assert unreadable in rename(cluster, "cases-new", "cases", "--deadline", "2s", **failing)


@pytest.mark.slow
@pytest.mark.parametrize("way", ("undrop", "rename"))
def test_an_original_that_gets_the_name_of_its_copy_leaves_its_erasures_to_its_backups(main, way):
    main.restore("cases", "--as", "trial")
    erase(main, "cases")
    if way == "undrop":
        for name in "trial", "cases":
            main.kho("collection", "drop", name, "--yes")
        main.kho("collection", "undrop", "cases", "--as", "trial")
    else:
        before = collections(main)
        assert "replaces none of its copies" in rename(main, "cases", "trial", "--take-over", expect=2)
        assert collections(main) == before
        main.kho("collection", "drop", "trial", "--yes")
        rename(main, "cases", "trial", "--take-over")

    main.kho("collection", "drop", "trial", "--permanent", "--yes")
    main.restore("cases")
    assert values(main, "cases") == ONLY_SECOND


@pytest.mark.slow
@pytest.mark.parametrize("words", ((), ("files",), ("trial",), ("files", "--as", "look")), ids=lambda words: " ".join(words))
def test_a_restore_carries_the_names_of_a_family_into_a_new_cluster(main, new, words):
    for name in "trial", "gone":
        main.restore("cases", "--as", name)
    main.kho("collection", "drop", "gone", "--permanent", "--yes")
    for names in ("cases", "interim"), ("interim", "files"):
        rename(main, *names)
    erase(main, "files")
    back_up(main)

    other = new()
    other.restore(*words)
    for name in "cases", "interim", "gone":
        message = create(other, name, expect=6)
    follow(other, message)
    import_people(other, "gone", expect=8)
    assert values(other, "gone") == ["", "p2,Lan"]

    say("the main name continues the family too")
    if "files" not in collections(other):
        import_people(other, "files", expect=8)
    erase(other, "files", "p2")
    assert {tuple(values(other, name)) for name in collections(other)} == {("", "")}


@pytest.mark.slow
@pytest.mark.parametrize("name, used", (("cases", True), ("files", False), ("files", True)))
def test_a_restore_replaces_the_collection_that_a_policy_has_created(main, new, name, used):
    main.grant("dpo", "cases", "erase")
    erase(main, "cases")
    rename(main, "cases", name)
    back_up(main)
    other = new()
    other.kho("policy", "apply", "-", "--yes", stdin=main.kho("policy", "export").out)
    assert other.restore(expect=8) == {name: "taken"}

    if used:
        fill(other, name, "early")
        assert "add --same-people" in refusal(other, name, "--take-over")
        say("the replaced collection did not know the erasure, and an undrop would bring it back")
        assert "erased key, stored again: p1" in refusal(other, name, "--take-over", "--same-people")
    other.restore(name, "--take-over", *["--same-people", "--erase-again"] * used)
    trash = [values(other, row["entry"]) for row in other.kho("trash", "ls", "--json").json()["trash"]]
    assert trash == [["", "early" * used]]
    assert (KEPT in create(other, "cases", expect=6)) == (name == "files")
    import_people(other, name, "--if-absent", expect=8)
    assert values(other, name) == ONLY_SECOND

    erase(other, name, "p2", who="service/dpo")
    other.restore("cases", "--point", "1", "--as", "look")
    assert values(other, "look") == ["", ""]


def test_a_restore_stops_for_a_namesake_that_has_points_of_its_own(main, new):
    erase(main, "cases")
    back_up(main)
    other = new()
    other.kho("policy", "apply", "-", "--yes", stdin=main.kho("policy", "export").out)
    fill(other, "cases", "early")
    with fenced(main):
        back_up(other, "--accept-new")

    assert "erased key, stored again: p1" in refusal(other, "cases", "--point", "1", "--take-over", "--same-people")
    other.restore("cases", "--point", "1", "--take-over", "--same-people", "--erase-again")
    trash = [values(other, row["entry"]) for row in other.kho("trash", "ls", "--json").json()["trash"]]
    assert (values(other, "cases"), trash) == (ONLY_SECOND, [["", "early"]])


@pytest.mark.slow
@pytest.mark.parametrize("words, flags, newer", [
    (("--as", "look"), ("--erase-again",), ""), (("--as", "look"), ("--erase-again", "--reinstate"), "again"),
    (("p3",), ("--erase-again",), ""), (("p3",), ("--reinstate",), "again")])
def test_a_restore_gives_the_whole_family_the_erasures_that_the_cluster_has_missed(main, new, words, flags, newer):
    keys = "p1", "p2", "p3"
    fill(main, "cases", "real", ["p3"])
    back_up(main)
    spare = new()
    spare.restore()
    for name in "trial", "dropped":
        spare.restore("cases", "--as", name)
    spare.kho("collection", "drop", "dropped", "--yes")
    for key in "p1", "p2":
        erase(main, "cases", key)
    back_up(main)

    fill(spare, "cases", "again", ["p2"])
    message = refusal(spare, "cases", *words)
    assert "erased key: p1" in message and "erased key, stored again: p2" in message and "add both" in message
    assert "--erase-again" in refusal(spare, "cases", *words, "--reinstate")
    assert (values(spare, "cases"), ledgers(spare)) == (["real", "again"], [])

    if "--erase-again" not in flags:
        spare.kho("del", "cases", "p1")
        spare.kho("del", "trial", "p1", "p2")
        spare.kho("trash", "empty", "--yes")
    spare.restore("cases", *words, *flags)
    assert (values(spare, "cases", keys), values(spare, "trial", keys)) == (["", newer, "real"], ["", "", "real"])
    for name in [row["entry"] for row in spare.kho("trash", "ls", "--json").json()["trash"]] + list(words[1:]):
        assert values(spare, name, keys) == ["", "", "real"]

    say("the cluster now knows the erasures")
    assert "left out 2 erased records" in import_people(spare, "trial", expect=8)
    assert spare.restore("cases", "p3") == {"p3": "same"}
    spare.kho("verify", "--deep")


def test_a_restored_copy_does_not_absorb_an_unrelated_collection_that_was_dropped_under_its_name(main, new):
    main.restore("cases", "--as", "people")
    back_up(main)
    other = new()
    fill(other, "people", "unrelated")
    other.kho("collection", "drop", "people", "--yes")
    assert "the name people belongs to another collection" in refusal(other, "people")


@pytest.mark.slow
@pytest.mark.parametrize("switch", ("take-over", "two renames"))
def test_an_erasure_after_the_import_reaches_a_replacement(main, switch):
    main.kho("export", "cases", "cases.kho")
    copy_of(main, "cases", "cases-new")
    main.kho("import", "cases-new", "cases.kho")
    for key in "p1", "p2":
        erase(main, "cases", key)
    assert values(main, "cases-new") == ["", ""]
    main.kho("put", "cases", "p2", "again")
    if switch == "two renames":
        rename(main, "cases", "cases-old")

    words = "cases-new", "cases", "--take-over"
    main.kho("put", "cases-new", "p2", "real")
    assert "erased key: p2" in rename(main, *words, "--erase-again", expect=2)
    main.kho("put", "cases-new", "p2", "again")
    rename(main, *words)
    assert values(main, "cases") == ["", "again"]


def test_only_the_last_holder_of_a_name_counts_against_a_rename(main):
    erase(main, "cases")
    rename(main, "cases", "cases-2026")
    copy_of(main, "cases-2026", "cases")
    fill(main, "cases", "new")
    for names in ("cases", "slip"), ("slip", "cases"):
        rename(main, *names)
    assert values(main, "cases") == ["new", "new"]


def test_a_distrust_in_a_copy_leaves_no_relative_and_no_hold_behind(main):
    for name in "people", "spare":
        main.restore("cases", "--as", name)
    main.kho("hold", "add", "appeal", "cases", "p1")
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    main.kho("backup", "create", "later", "people", *KEY)
    erase(main, "people", "p2")

    def distrust(**options):
        words = "restore", "later", "people", *KEY, "--take-over", "--distrust-erasures-after", "1", "--yes"
        return " ".join(main.kho(*words, **options).text.split())

    assert "would leave its family" in distrust(expect=2)
    main.kho("collection", "drop", "spare", "--permanent", "--yes")
    assert "wait until that hold is released" in distrust(expect=2)
    main.kho("hold", "release", "appeal", "--yes")
    distrust()
    assert values(main, "people") == BOTH


def test_a_dropped_copy_gives_no_way_into_a_relative_in_use(main):
    main.restore("cases", "--as", "people")
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    main.restore("cases", "--as", "trial")
    main.grant("dpo", "trial", "erase")
    main.kho("collection", "drop", "trial", "--yes")

    main.kho("del", "people", "p1", who="service/dpo", expect=DENIED)
    for who in "admin/lan", "service/dpo":
        assert "erase in 'people', which reaches both" in erase(main, "trial", who=who, expect=DENIED)
    assert values(main, "people") == BOTH

    say("the grant counts again once the whole family is in the trash")
    main.kho("collection", "drop", "people", "--yes")
    erase(main, "trial", who="service/dpo")
    main.kho("collection", "undrop", "people")
    assert values(main, "people") == ONLY_SECOND


@pytest.mark.parametrize("secure", (True, False), ids=("admin", "insecure"))
def test_a_mirrors_copy_takes_no_direct_write(new, ca, secure):
    main, spare = (new(ca if secure else None) for _ in range(2))
    fill(main, "cases", "real")
    sync = "mirror", "sync", "--to", spare.node.address
    main.kho(*sync)

    erasures = [("erase", "cases", "p1", "--receipt", "receipts")] * secure
    for words in ("put", "cases", "p1", "other"), ("put", "cases", "p3", "new"), ("del", "cases", "p2"), *erasures:
        assert "mirror's read-only copy" in " ".join(spare.kho(*words, expect=DENIED).text.split())
    assert values(spare, "cases", ("p1", "p2", "p3")) == ["real", "real", ""]

    main.kho("del", "cases", "p1")
    main.kho(*sync)
    assert values(spare, "cases") == ONLY_SECOND


def test_no_rename_gives_a_mirrors_copy_the_erasures_of_another_collection(main, new):
    spare = new()
    mirror(main, spare)
    fill(spare, "cars", "car")
    erase(spare, "cars")
    words = "cases", "cars", "--take-over", "--erase-again"
    assert "'cases' is unrelated to 'cars'" in rename(spare, *words, expect=2)
    spare.kho("collection", "drop", "cars", "--yes")
    assert KEPT in rename(spare, *words, expect=2)

    say("the mirror does not repeat such a rename either, until the name is forgotten")
    rename(main, "cases", "cars")
    assert "run 'kho trash forget cars' there" in " ".join(mirror(main, spare, expect=6).text.split())
    assert values(spare, "cases") == BOTH
    spare.kho("trash", "forget", "cars", "--yes")
    mirror(main, spare)
    assert values(spare, "cars") == BOTH
    spare.kho("verify", "--deep")


def test_an_erasure_is_refused_while_a_mirror_maintains_a_relative(main, new):
    spare = new()
    main.restore("cases", "--as", "may")
    mirror(main, spare, "cases", "may")
    promote(spare, main, "cases", "--accept-grants", "--yes")
    assert "must reach 'may'" in erase(spare, "cases", expect=DENIED)

    say("the mirror would go on with the copy after an undrop")
    spare.kho("collection", "drop", "may", "--yes")
    assert "undrop and promote" in erase(spare, "cases", expect=DENIED)
    spare.kho("collection", "undrop", "may")
    assert values(spare, "cases") == values(spare, "may") == BOTH

    promote(spare, main, "may", "--accept-grants", "--yes")
    erase(spare, "cases")
    assert values(spare, "cases") == values(spare, "may") == ONLY_SECOND


@pytest.mark.slow
@pytest.mark.parametrize("original", ("in use", "dropped", "unknown"))
def test_the_mirror_of_a_copy_passes_an_erasure_on_to_the_whole_family(main, new, original):
    source, spare = new() if original == "unknown" else main, new()
    source.restore("cases", "--as", "people")
    if original == "dropped":
        source.kho("collection", "drop", "cases", "--yes")
    spare.restore("cases", "--as", "trial")
    mirror(source, spare, "people")

    erase(source, "cases" if original == "in use" else "people")
    mirror(source, spare, "people")
    assert values(spare, "people") == values(spare, "trial") == ONLY_SECOND

    promote(spare, source, "--accept-grants", "--yes", expect=8 if original == "in use" else 0)
    spare.restore("cases")
    assert values(spare, "cases") == ONLY_SECOND


@pytest.mark.slow
@pytest.mark.parametrize("way, followed", [("named", "cases"), ("granted", "cases"), ("granted", "trial"), ("dropped", "cases")])
def test_an_erasure_reaches_a_mirrored_relative_that_the_mirror_no_longer_follows(main, new, ca, way, followed):
    spare = new()
    main.restore("cases", "--as", "trial")
    mirror(main, spare)
    if way == "dropped":
        main.kho("collection", "drop", "cases", "--yes")

    erase(main, "trial" if way == "dropped" else "cases")
    if way == "granted":
        ca.issue("service", "mirror")
        main.grant("mirror", followed, "list", "mirror")
        assert "name only the other collections" in " ".join(mirror(main, spare, who="service/mirror", expect=DENIED).text.split())
    else:
        mirror(main, spare, followed)
    assert values(spare, "trial") == ONLY_SECOND
    assert way == "dropped" or values(spare, "cases") == ONLY_SECOND

    say("the copy equals its source, and the mirror can follow it again")
    main.kho("put", "trial", "p1", "again")
    assert "warning" not in mirror(main, spare).text
    mirror(main, spare, followed)
    assert values(spare, "trial") == values(main, "trial") == ["again", "real"]
    spare.kho("verify", "--deep")


@pytest.mark.slow
def test_a_mirror_advises_only_the_steps_that_clear_its_way(main, new):
    spare = new()
    for site in main, spare:
        fill(site, "cars", "own")
    assert "run 'kho collection rename cars NEW' on the target" in " ".join(mirror(main, spare, "cars", expect=6).text.split())
    rename(spare, "cars", "others")
    mirror(main, spare, "cars")

    say("a rename does not help if the collection is the source's own")
    spare.restore("cases")
    assert "; fence it and replace it with" in " ".join(mirror(main, spare, expect=6).text.split())
    spare.kho("cluster", "fence", "cases", "--yes")
    mirror(main, spare, "--take-over")

    say("a mirror's copy cannot be fenced")
    spare.kho("collection", "undrop", "cases", "--take-over", "--yes")
    assert "; replace it with" in " ".join(mirror(main, spare, expect=6).text.split())
    mirror(main, spare, "--take-over")
    assert values(spare, "cases") == BOTH


@pytest.mark.slow
@pytest.mark.parametrize("erased_in", ["cases", "people"])
def test_a_mirror_repeats_the_erasures_of_a_dropped_original_in_the_copies_that_the_target_has_in_use(main, new, erased_in):
    spare = new()
    main.restore("cases", "--as", "people")
    mirror(main, spare, "cases", "people")
    main.kho("collection", "drop", "cases", "--yes")
    main.kho("mirror", "sync", "--to", spare.node.address)
    spare.kho("collection", "undrop", "cases", "--as", "reports")

    erase(main, erased_in)
    main.kho("mirror", "sync", "--to", spare.node.address)
    assert values(spare, "people") == values(spare, "reports") == ONLY_SECOND
    spare.kho("verify", "--deep")


@pytest.mark.slow
def test_a_failback_repeats_the_erasures_of_a_dropped_collection_in_the_fenced_one(main, new):
    spare = new()
    fill(main, "cars", "real")
    mirror(main, spare)
    main.kho("cluster", "fence", "--yes")
    promote(spare, main, "--accept-grants", "--yes")
    erase(spare, "cases")
    spare.kho("collection", "drop", "cases", "--yes")

    mirror(spare, main, "--take-over")
    assert values(main, "cases") == ONLY_SECOND
    promote(main, spare, "--accept-grants", "--yes")
    assert [collections(main)[name]["state"] for name in ("cases", "cars")] == ["fenced", "live"]
    main.kho("verify", "--deep")


@pytest.mark.slow
def test_the_mirror_of_a_copy_passes_on_the_erasures_that_a_refused_original_has_missed(main, new):
    spare = new()
    main.restore("cases", "--as", "people")
    main.kho("erase", "cases", "p0", "--accept-absent", "--receipt", "receipts")
    mirror(main, spare)
    main.kho("collection", "drop", "cases", "--yes")
    mirror(main, spare)
    spare.kho("collection", "undrop", "cases")

    erase(main, "people")
    time.sleep(1)  # a feed repeats its latest entries
    mirror(main, spare, expect=6)  # the target's new ledger voids the mark of this run
    assert "as after an undrop; drop or promote that copy" in " ".join(mirror(main, spare, expect=6).text.split())
    assert (values(spare, "cases"), values(spare, "people")) == (BOTH, ONLY_SECOND)

    promote(spare, main, "cases", "--accept-grants", "--yes")
    mirror(main, spare)
    assert values(spare, "cases") == ONLY_SECOND


def test_the_mirror_of_a_copy_does_not_begin_to_erase_in_an_original_that_may_be_in_service(main, new):
    trial = new()
    trial.restore("cases", "--as", "people")
    mirror(trial, main, "people", expect=6)
    erase(trial, "people")
    assert "would reach the target's collection cases" in " ".join(mirror(trial, main, "people", expect=6).text.split())
    assert values(main, "cases") == BOTH

    main.kho("cluster", "fence", "cases", "--yes")
    mirror(trial, main, "people")
    assert values(main, "cases") == ONLY_SECOND


def test_a_copy_under_the_former_name_of_its_original_stays_a_copy(main):
    main.restore("cases", "--as", "trial")
    main.restore("cases", "--take-over")
    rename(main, "cases", "cases-old")
    back_up(main)

    for words in (("collection", "undrop", "cases"), ("collection", "rename", "trial", "cases"),
                  ("restore", DIR, "cases-old", "--as", "cases", *KEY)):
        main.kho(*words, "--yes")
        assert "erase in 'cases-old'" in erase(main, "cases", expect=DENIED)
        assert values(main, "cases") == BOTH
        main.kho("collection", "drop", "cases", "--yes")

    erase(main, "cases-old")
    assert [values(main, row["entry"]) for row in main.kho("trash", "ls", "--json").json()["trash"]] == [ONLY_SECOND] * 3


def test_an_erasure_that_a_hold_refuses_adds_no_ledger(main):
    main.kho("hold", "add", "appeal", "cases", "p1")
    erase(main, "cases", expect=6)
    assert not ledgers(main)


def test_a_released_hold_does_not_make_a_trial_copy_need_a_backup(main):
    main.restore("cases", "--as", "trial")
    main.grant("backup", "cases", "list", "backup")
    main.kho("hold", "add", "appeal", "trial", "p1")
    main.kho("hold", "release", "appeal", "--yes")
    main.kho("backup", "create", "later", *KEY, who="service/backup")


def test_the_rename_of_a_copy_adds_no_ledger(main):
    main.restore("cases", "--as", "trial")
    main.grant("dpo", "trial", "erase")
    before = ledgers(main)
    for names in ("trial", "look"), ("look", "trial"):
        rename(main, *names)
    assert len(ledgers(main)) == len(before) == 1


@pytest.mark.slow
@pytest.mark.parametrize("holder", ("in use", "dropped"))
def test_no_collection_gets_the_name_of_an_unrelated_one(main, holder):
    fill(main, "cars", "real")
    back_up(main)
    main.restore("cars", "--as", "cars-may")
    if holder == "dropped":
        main.kho("collection", "drop", "cases", "--yes")

    before = collections(main)
    for name in "cars", "cars-may":
        message = rename(main, name, "cases", "--take-over", "--erase-again", expect=2)
        assert (KEPT if holder == "dropped" else f"'{name}' is unrelated to 'cases'") in message
    assert collections(main) == before

    erase(main, "cases")
    main.restore("cars", "--as", "cars-again")
    assert [values(main, name) for name in ("cars", "cars-may", "cars-again")] == [BOTH] * 3

    say("the remedy for records of the same people")
    main.kho(*re.search(r"'kho (.*?)'", message)[1].replace("NEW", "new").split())
    import_people(main, "new", "--skip-erased")
    rename(main, "new", "cases", "--take-over")
    assert values(main, "cases") == ["", "p2,Lan"]


@pytest.mark.parametrize("held", ("cases", "trial"))
def test_no_rename_lifts_a_hold(main, held):
    main.restore("cases", "--as", "trial")
    create(main, "cars")
    main.kho("hold", "add", "appeal", held, "p1")
    rename(main, "trial", "cars", "--take-over", expect=2)

    rename(main, "trial", "cases", "--take-over")
    rename(main, "cases", "files")
    assert "case 'appeal'" in erase(main, "files", expect=6)


@pytest.mark.slow
@pytest.mark.parametrize("related", (True, False), ids=("successor", "unrelated"))
def test_the_take_over_of_a_mirror_is_refused_if_its_copy_would_be_incomplete(main, new, related):
    spare = new()
    if related:
        mirror(main, spare)
        promote(spare, main, "--accept-grants", "--yes")
        main.restore("cases", "--take-over")
    else:
        fill(spare, "cases", "real")
    erase(spare, "cases")
    spare.kho("cluster", "fence", "cases", "--yes")

    replaced, words = collections(spare)["cases"]["id"], ("--take-over", *["--same-people", "cases"] * (not related))
    assert "repeat those erasures in the source" in " ".join(mirror(main, spare, *words, expect=6).text.split())
    assert collections(spare)["cases"]["id"] == replaced

    erase(main, "cases")
    mirror(main, spare, *words)
    assert (collections(spare)["cases"]["state"], values(spare, "cases")) == ("mirrored", ONLY_SECOND)


def test_the_restore_of_a_cluster_omits_no_collection_of_the_backup_silently(main, new):
    spare = new()
    fill(main, "cars", "real")
    for service in "tax", "dpo":
        main.grant(service, "cases", "read")
    back_up(main)
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    spare.kho("grant", "rm", "dpo", "cases")

    say("a site that has saved the newest policy has dropped the collection on purpose")
    main.kho("collection", "drop", "cases", "--yes")
    assert main.restore("--plan", expect=8) == main.restore(expect=8) == {"cases": "dropped", "cars": "exists"}

    say("another site gets the collection, without the grant that it has withdrawn")
    spare.kho("collection", "drop", "cases", "--yes")
    assert spare.restore(expect=8) == {"cases": "copy", "cars": "exists"}
    assert values(spare, "cases") == BOTH
    assert (spare.reads("cases", "p1"), spare.reads("cases", "p1", "service/dpo")) == (0, DENIED)


def test_the_restore_of_a_cluster_fails_if_it_keeps_a_collection_that_is_out_of_service(main, new):
    spare = new()
    mirror(main, spare)
    fill(main, "cases", "later")
    back_up(main)
    assert spare.restore("--plan", expect=8) == spare.restore(expect=8) == {"cases": "inactive"}

    say("a fence counts only against another cluster's backup")
    promote(spare, main, "--accept-grants", "--yes")
    for site in main, spare:
        site.kho("cluster", "fence", "--yes")
    assert (main.restore(), spare.restore(expect=8)) == ({"cases": "exists"}, {"cases": "inactive"})

    say("the remedy works")
    spare.kho("cluster", "unfence", "--yes")
    spare.restore("cases", "--take-over")
    assert (spare.restore(), values(spare, "cases")) == ({"cases": "exists"}, ["later", "later"])

    rename(spare, "cases", "files")
    assert "this cluster has cases under the name files" in spare.kho("restore", "backup", *KEY, "--yes").text
