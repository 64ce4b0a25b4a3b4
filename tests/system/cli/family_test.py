"""An erasure reaches every relative of its collection or is refused, and no rename revives a record, lifts a hold or erases
the records of an unrelated collection. tests/system/upgrade/erased_in_copy_test.py has the states that only 0.4.0 could create."""

import time

import pytest

from copies import collections, promote
from harness import KHO, path, run, say
from identity_test import back_up, fill, ledgers, mirror, refusal, values
from restore_test import KEY, ca, new  # noqa: F401 (fixtures)

UNAVAILABLE, DENIED = 3, 10
KEPT = "a dropped copy has had this name"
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
    words = "import", name, "-", "--format", "csv", "--key", "id", "--create", *flags
    return " ".join(cluster.kho(*words, stdin=b"id,name\np1,An\np2,Lan\n", **options).text.split())


@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_the_name_of_a_copy_without_an_original_goes_to_new_records_only_with_consent(main, new, flags):
    other = new()
    other.restore("cases", "--as", "people")
    erase(other, "people")
    other.kho("collection", "drop", "people", "--yes", *flags)

    for plan in (), ("--plan",):
        assert KEPT in import_people(other, "people", *plan, expect=6)
    assert KEPT in " ".join(other.kho("collection", "create", "people", expect=6).text.split())
    other.kho("collection", "create", "empty")
    assert "would reach each other for ever" in rename(other, "empty", "people", expect=2)

    say("the remedy keeps the erasure, and later ones reach the family")
    import_people(other, "people-new")
    rename(other, "people-new", "people", "--accept-erasures")
    assert values(other, "people") == ["", "p2,Lan"]
    erase(other, "people", "p2")
    other.restore("cases")
    assert values(other, "cases") == ["", ""]


def test_a_policy_file_creates_no_collection_under_a_name_that_a_copy_keeps(main, new):
    other = new()
    other.restore("cases", "--as", "people")
    policy = other.kho("policy", "export").out
    other.kho("collection", "drop", "people", "--yes")
    assert "people: " + KEPT in " ".join(other.kho("policy", "apply", "-", "--yes", stdin=policy, expect=6).text.split())
    assert "people" not in collections(other)


@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_the_name_of_a_dropped_copy_starts_afresh_while_its_original_is_in_use(main, flags):
    main.restore("cases", "--as", "scratch")
    main.grant("dpo", "scratch", "erase")
    main.kho("collection", "drop", "scratch", "--yes", *flags)

    fill(main, "scratch", "test")
    erase(main, "scratch")
    erase(main, "cases", "p2")
    assert (values(main, "cases"), values(main, "scratch")) == (["real", ""], ["", "test"])


@pytest.mark.parametrize("flags", ((), ("--permanent",)), ids=("trashed", "deleted"))
def test_a_trial_copy_does_not_free_the_name_of_the_copy_that_was_in_service(main, flags):
    for name in "people", "trial":
        main.restore("cases", "--as", name)
    main.kho("collection", "drop", "cases", "--yes", *flags)
    erase(main, "people")
    main.kho("collection", "drop", "people", "--yes", *flags)
    assert KEPT in import_people(main, "people", expect=6)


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
        mirror(unrelated, other, "people")
    else:
        words = {"restore": ("people",), "cluster": (), "copy": ("cars", "--as", "people")}[way]
        other.kho("restore", "unrelated", *words, *KEY, "--yes")

    erase(other, "spare", "p2")
    other.kho("collection", "undrop", entry, "--as", "back")
    assert (values(other, "people"), values(other, "back")) == (["car", "car"], ["", ""])


@pytest.mark.parametrize("fate", (None, (), ("--permanent",)), ids=("kept", "trashed", "deleted"))
def test_a_replacement_by_two_renames_brings_back_no_erased_record(main, fate):
    for key, old, left in ("p1", "old-1", ONLY_SECOND), ("p2", "old-2", ["", ""]):
        main.kho("export", "cases", old + ".kho")
        erase(main, "cases", key)
        main.kho("import", "new-" + key, old + ".kho", "--create")
        rename(main, "cases", old)
        if fate is not None:
            main.kho("collection", "drop", old, "--yes", *fate)

        assert "would bring back 1 record" in rename(main, "new-" + key, "cases", expect=2)
        rename(main, "new-" + key, "cases", "--accept-erasures")
        assert values(main, "cases") == left


def test_an_export_brings_back_no_erased_record_under_the_name_that_its_collection_has_given_up(main):
    main.kho("export", "cases", "cases.kho")
    erase(main, "cases")
    rename(main, "cases", "cases-old")
    for flags in ("--create",), ():
        assert "left out 1 erased record" in main.kho("import", "cases", "cases.kho", *flags, expect=8).text
        assert values(main, "cases") == ONLY_SECOND


def test_no_file_brings_back_a_record_that_was_erased_after_the_rename(main):
    rename(main, "cases", "cases-old")
    assert "warning" not in import_people(main, "cases", "--plan")

    erase(main, "cases-old")
    for flags in ("--plan",), (), ("--json",):
        assert ":2: p1 is left out, because it has been erased" in import_people(main, "cases", *flags, expect=8)
    assert values(main, "cases") == ["", "p2,Lan"]

    say("the admin says that the records are unrelated")
    import_people(main, "cases", "--accept-erased")
    assert values(main, "cases") == ["p1,An", "p2,Lan"]


def test_a_take_over_keeps_the_erasures_of_a_given_up_name(main):
    main.kho("export", "cases", "cases.kho")
    erase(main, "cases")
    rename(main, "cases", "cases-old")
    main.kho("collection", "create", "cases")
    rename(main, "cases", "cases-old", "--take-over")
    for flags in ("--plan",), ():
        assert "left out 1 erased record" in main.kho("import", "cases", "cases.kho", "--create", *flags, expect=8).text
    assert values(main, "cases") == ONLY_SECOND


def test_a_rename_on_full_disks_is_recorded(clusters):
    node = clusters.member("a", options=("--reserve", "10000G")).start()
    run(KHO, "cluster", "init", node.address, "--out", path("map"))
    kho = KHO, "--cluster", node.address, "collection"
    run(*kho, "create", "cases")
    assert "the rename cannot be recorded" not in " ".join(run(*kho, "rename", "cases", "cases-old", "--yes").text.split())
    assert "cases-old" in run(*kho, "ls").text


def test_an_import_and_a_rename_fail_if_the_note_on_a_given_up_name_is_out_of_reach(clusters):
    cluster = clusters.local("cases", service=False)
    cluster.kho("collection", "create", "cases-new")
    rename(cluster, "cases", "cases-old")
    cluster.kill("b", "c")

    unreadable, failing = "whether a renamed collection has had the name 'cases'", {"expect": UNAVAILABLE}
    assert unreadable in import_people(cluster, "cases", "--plan", "--deadline", "2s", **failing)
    assert unreadable in rename(cluster, "cases-new", "cases", "--deadline", "2s", **failing)


@pytest.mark.parametrize("way", ("undrop", "take-over"))
def test_an_original_that_gets_the_name_of_its_copy_leaves_its_erasures_to_its_backups(main, way):
    main.restore("cases", "--as", "trial")
    erase(main, "cases")
    if way == "undrop":
        for name in "trial", "cases":
            main.kho("collection", "drop", name, "--yes")
        main.kho("collection", "undrop", "cases", "--as", "trial")
    else:
        rename(main, "cases", "trial", "--take-over")

    main.kho("collection", "drop", "trial", "--permanent", "--yes")
    main.restore("cases")
    assert values(main, "cases") == ONLY_SECOND


def test_a_copy_in_the_trash_does_not_hide_the_erasures_of_the_names_later_owner(main):
    main.restore("cases", "--as", "people")
    main.kho("collection", "drop", "people", "--yes")
    import_people(main, "people")
    erase(main, "people")
    main.kho("collection", "drop", "people", "--permanent", "--yes")
    import_people(main, "people", expect=8)
    assert values(main, "people") == ["", "p2,Lan"]


def test_a_copy_does_not_get_a_name_that_its_original_has_given_up_several_renames_ago(main):
    main.restore("cases", "--as", "trial")
    rename(main, "cases", "cases-old")
    rename(main, "cases-old", "cases-older")
    assert "a copy cannot get the name 'cases'" in rename(main, "trial", "cases", expect=2)

    say("a name from which the original has returned was only a temporary one")
    rename(main, "cases-older", "cases-old")
    rename(main, "trial", "cases-older")


def test_a_restored_copy_does_not_absorb_an_unrelated_collection_that_was_dropped_under_its_name(main):
    main.restore("cases", "--as", "people")
    main.kho("backup", "create", "later", "people", *KEY)
    main.kho("collection", "drop", "people", "--permanent", "--yes")
    fill(main, "people", "unrelated")
    main.kho("collection", "drop", "people", "--yes")
    assert "a copy cannot get the name" in " ".join(main.kho("restore", "later", "people", *KEY, "--yes", expect=2).text.split())


@pytest.mark.parametrize("switch", ("take-over", "two renames"))
def test_an_erasure_after_the_import_counts_against_a_replacement(main, switch):
    main.kho("export", "cases", "cases.kho")
    main.kho("import", "cases-new", "cases.kho", "--create")
    for key in "p1", "p2":
        erase(main, "cases", key)
    main.kho("put", "cases", "p2", "again")
    if switch == "two renames":
        rename(main, "cases", "cases-old")

    words = "cases-new", "cases", "--take-over"
    assert "erased key: p1" in rename(main, *words, expect=2)
    assert "erased key: p2" in rename(main, *words, "--accept-erasures", expect=2)
    main.kho("put", "cases-new", "p2", "again")
    rename(main, *words, "--accept-erasures")
    assert values(main, "cases") == ["", "again"]


def test_only_the_last_holder_of_a_name_counts_against_a_rename(main):
    erase(main, "cases")
    rename(main, "cases", "cases-2026")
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
    words = "cases", "cars", "--take-over", "--accept-erasures"
    assert "mirror's read-only copy" in rename(spare, *words, expect=DENIED)
    spare.kho("collection", "drop", "cars", "--yes")
    assert "mirror's read-only copy" in rename(spare, *words, expect=DENIED)

    say("the mirror does not repeat such a rename either, until the source has stored the record again")
    rename(main, "cases", "cars")
    assert "only the target has erased this key of cars: p1" in mirror(main, spare, expect=6).text
    assert values(spare, "cases") == BOTH
    main.kho("put", "cars", "p1", "real")
    mirror(main, spare, "--accept-erased")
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


def test_a_mirror_advises_only_the_steps_that_clear_its_way(main, new):
    spare = new()
    fill(spare, "cases", "other")
    assert "; rename it, or fence it and replace it with" in " ".join(mirror(main, spare, expect=6).text.split())
    rename(spare, "cases", "others")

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


def test_a_copy_gets_the_name_of_its_original_only_by_a_take_over(main):
    main.restore("cases", "--as", "trial")
    main.restore("cases", "--take-over")
    rename(main, "cases", "cases-old")

    advice = "rename 'cases-old' back and add --take-over"
    assert advice in refusal(main, "cases")
    assert advice in rename(main, "trial", "cases", expect=2)
    assert advice in " ".join(main.kho("collection", "undrop", "cases", expect=2).text.split())
    back_up(main)
    assert advice in refusal(main, "cases-old", "--as", "cases")

    say("a temporary name is free for the next copy")
    rename(main, "cases-old", "cases")
    rename(main, "trial", "cases", "--take-over")
    for name in "trial", "cases-old":
        main.restore("cases", "--point", "1", "--as", name)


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


@pytest.mark.parametrize("holder", ("in use", "dropped"))
def test_the_erasures_of_an_unrelated_name_need_consent(main, holder):
    fill(main, "permits", "real")
    back_up(main)
    main.restore("permits", "--as", "permits-may")
    erase(main, "cases")
    if holder == "dropped":
        main.kho("collection", "drop", "cases", "--yes")

    words = "permits", "cases", "--take-over"
    assert "1 record that was erased under the name 'cases'" in rename(main, *words, expect=2)
    main.kho("hold", "add", "appeal", "permits", "p1")
    assert "case 'appeal'" in rename(main, *words, "--accept-erasures", expect=6)
    assert values(main, "permits") == values(main, "permits-may") == BOTH

    main.kho("hold", "release", "appeal", "--yes")
    rename(main, *words, "--accept-erasures")
    assert values(main, "cases") == values(main, "permits-may") == ONLY_SECOND


def test_taking_back_the_take_over_of_a_wrong_name_warns_that_the_two_stay_related(main):
    fill(main, "permits", "permit")
    rename(main, "permits", "cases", "--take-over")
    assert "warning" not in main.kho("collection", "undrop", "cases", "--take-over", "--yes").text
    assert "'permits' stays a relative of 'cases'" in main.kho("collection", "undrop", "cases", "--as", "permits").text


@pytest.mark.parametrize("held", ("cases", "trial"))
def test_a_copy_does_not_leave_a_family_that_has_a_hold(main, held):
    main.restore("cases", "--as", "trial")
    main.kho("collection", "create", "cars")
    main.kho("hold", "add", "appeal", held, "p1")
    assert "case 'appeal'" in rename(main, "trial", "cars", "--take-over", expect=6)

    say("the whole family may move")
    rename(main, "cases", "cars", "--take-over")
    assert "case 'appeal'" in erase(main, "cars", expect=6)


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

    replaced = collections(spare)["cases"]["id"]
    assert "repeat those erasures in the source" in " ".join(mirror(main, spare, "--take-over", expect=6).text.split())
    assert collections(spare)["cases"]["id"] == replaced

    erase(main, "cases")
    mirror(main, spare, "--take-over")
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
    assert spare.restore() == {"cases": "copy", "cars": "exists"}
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
