"""kho never decides by itself that two collections with records are about the same people. A name stays in its family until an
admin frees it, and whoever names a collection gets the holds of its whole family."""

import re

import pytest

from copies import collections, promote
from family_test import BOTH, KEPT, ONLY_SECOND, create, erase, main, rename  # noqa: F401 (fixtures)
from harness import say
from identity_test import back_up, fill, ledgers, mirror, refusal, values
from restore_test import KEY, ca, holds, new  # noqa: F401 (fixtures)


def text(result):
    return " ".join(result.text.split())


def trash(cluster):
    return [values(cluster, row["entry"]) for row in cluster.kho("trash", "ls", "--json").json()["trash"]]


def test_a_failback_leaves_an_unrelated_namesake_alone(main, new):
    spare = new()
    fill(spare, "cases", "other", ["p1", "p2", "p3"])
    erase(spare, "cases")
    main.kho("cluster", "fence", "--yes")

    refused = text(mirror(spare, main, "--take-over", expect=6))
    assert "collection (3 records) is unrelated to the target's with this name (2 records)" in refused
    assert "needs the names" in mirror(spare, main, "--take-over", "--same-people", expect=2).text
    assert (values(main, "cases"), ledgers(main)) == (BOTH, [])

    say("the way for different people")
    main.kho(*re.search(r"'kho (.*?)'", refused)[1].replace("NEW", "own").split())
    mirror(spare, main, "--take-over")
    main.restore("own", "--as", "look")
    assert [values(main, name) for name in ("own", "look", "cases")] == [BOTH, BOTH, ["", "other"]]


@pytest.mark.slow
@pytest.mark.parametrize("same", (True, False))
def test_a_mirror_asks_about_a_namesake_in_the_trash(main, new, same):
    spare = new()
    fill(spare, "cases", "other")
    spare.kho("collection", "drop", "cases", "--yes")
    erase(main, "cases")

    assert "'kho trash forget cases'" in text(mirror(main, spare, expect=6))
    if not same:
        spare.kho("trash", "forget", "cases", "--yes")
    mirror(main, spare, *["--take-over", "--same-people", "cases"] * same)
    assert (values(spare, "cases"), trash(spare)) == (ONLY_SECOND, [["" if same else "other", "other"]])


def test_an_empty_source_replaces_no_records(main, new):
    spare = new()
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    spare.kho("collection", "drop", "cases", "--yes")
    create(spare, "cases")
    main.kho("cluster", "fence", "--yes")

    assert "is empty, and would replace the target's records" in text(mirror(spare, main, "--take-over", expect=6))
    assert values(main, "cases") == BOTH
    main.kho("collection", "drop", "cases", "--yes")
    mirror(spare, main, "--take-over")
    assert values(main, "cases") == ["", ""]


def test_a_restore_asks_about_a_namesake_that_has_records(main, new):
    other = new()
    fill(other, "cases", "other", ["p1", "p2", "p3"])
    for words in ("--take-over",), ("--as", "look"), ("p1",), ("--take-over", "--unrelated"), ("--take-over", "--erase-again"):
        refused = refusal(other, "cases", *words)
        assert "(2 records) is unrelated to another collection that has had its name (3 records in this cluster)" in refused

    other.restore("cases", "--as", "same", "--same-people")
    other.restore("cases", "--as", "apart", "--unrelated")
    erase(other, "cases")
    assert (values(other, "same"), values(other, "apart")) == (ONLY_SECOND, BOTH)

    say("the saved collection gets its name once that is free")
    rename(other, "cases", "own")
    assert "'kho trash forget cases'" in refusal(other, "cases")
    other.kho("trash", "forget", "cases", "--yes")
    other.restore("cases")
    erase(other, "cases", "p2")
    assert [values(other, name) for name in ("cases", "apart", "own")] == [["real", ""], ["real", ""], ["", "other"]]


def test_a_later_namesake_in_the_backup_hides_no_collection_and_its_erasures_count_on_request(main, new):
    main.kho("hold", "add", "appeal", "cases", "p1")
    back_up(main)
    main.kho("cluster", "fence", "--yes")
    other, rebuilt = new(), new()
    fill(other, "cases", "other")
    erase(other, "cases")
    back_up(other, "--accept-new")

    assert "cases would not be restored" in text(rebuilt.kho("restore", "backup", *KEY, "--plan", expect=8))
    refused = refusal(rebuilt, "cases", "--point", "2")
    assert "--same-people" in refused and re.search(r"its name \([12] records? in the backup\)", refused)
    actions = rebuilt.restore("cases", "--point", "2", "--same-people", expect=8)
    assert (sorted(actions.values()), values(rebuilt, "cases")) == (["copy", "erased"], ONLY_SECOND)


def test_a_refusal_lists_every_key_that_its_option_affects(main, new):
    keys = ["k%d" % number for number in range(12)]
    fill(main, "cases", "real", keys)
    back_up(main)
    spare = new()
    spare.restore()
    main.kho("erase", "cases", *keys, "--receipt", "receipts")
    back_up(main)
    fill(spare, "cases", "again", keys[:1])

    listed = re.findall(r"erased key(?:, stored again)?: (\w+) in cases", refusal(spare, "cases", "--as", "look"))
    assert sorted(listed) == sorted(keys)


def test_a_deleted_name_stays_in_its_family_without_any_erasure(main):
    fill(main, "reload", "real")
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    assert KEPT in rename(main, "reload", "cases", expect=2)

    say("even after the admin has freed the name, no restore ignores its erasures unasked")
    main.kho("trash", "forget", "cases", "--yes")
    rename(main, "reload", "cases")
    back_up(main, "--accept-new")
    erase(main, "cases")
    assert "--same-people" in refusal(main, "cases", "--point", "1", "--as", "before")
    main.restore("cases", "--point", "1", "--as", "before", "--same-people")
    assert values(main, "before") == ONLY_SECOND
    erase(main, "cases", "p2")
    assert values(main, "before") == ["", ""]


def test_a_new_year_begins_under_a_forgotten_name(main, new):
    main.kho("trash", "forget", "cases", "--yes", expect=6)
    main.kho("trash", "forget", "csaes", "--yes", expect=7)
    rename(main, "cases", "cases-2026")
    assert "'kho trash forget cases'" in create(main, "cases", expect=6)
    main.kho("trash", "forget", "cases", expect=2)
    assert [main.kho("trash", "forget", "cases", "--yes", "--json").json()["changed"] for _ in range(2)] == [True, False]

    fill(main, "cases", "new")
    erase(main, "cases")
    erase(main, "cases-2026", "p2")
    back_up(main, "--accept-new")
    assert "cases was renamed to cases-2026" in refusal(main, "cases", "--point", "1", "--take-over")
    other = new()
    other.restore()
    for cluster in main, other:
        assert (values(cluster, "cases"), values(cluster, "cases-2026")) == (["", "new"], ["real", ""])


def test_a_mistyped_name_can_be_used_again(main):
    fill(main, "drafts", "draft")
    for names in ("cases", "cars"), ("cars", "cases"):
        rename(main, *names)
    main.kho(*re.search(r"'kho (trash forget.*?)'", rename(main, "drafts", "cars", expect=2))[1].split(), "--yes")
    rename(main, "drafts", "cars")
    erase(main, "cars")
    assert (values(main, "cars"), values(main, "cases")) == (["", "draft"], BOTH)


@pytest.mark.slow
def test_a_named_collection_brings_the_hold_of_its_dropped_copy(main, new, ca):
    main.restore("cases", "--as", "december")
    main.kho("hold", "add", "appeal", "december", "p2")
    main.kho("collection", "drop", "december", "--permanent", "--yes")
    ca.issue("service", "mirror")
    for job in "backup", "mirror":
        main.grant(job, "cases", "list", job)
    hold, = holds(main)

    main.kho("backup", "create", "named", "cases", *KEY, who="service/backup")
    restored, trial, spare = new(), new(), new()
    restored.kho("restore", "named", "cases", *KEY, "--yes")
    trial.kho("restore", "named", "cases", "--as", "look", *KEY, "--yes")
    mirror(main, spare, "cases", who="service/mirror")
    promote(spare, main, "cases", "--accept-grants", "--yes")
    for cluster, name in (restored, "cases"), (trial, "look"), (spare, "cases"):
        assert values(cluster, hold) == ONLY_SECOND
        assert "case 'appeal'" in erase(cluster, name, "p2", expect=6)

    say("its release returns with a failback")
    spare.kho("hold", "release", "appeal", "--yes")
    main.kho("cluster", "fence", "--yes")
    mirror(spare, main, "cases", "--take-over")
    assert (holds(main), collections(main)["cases"]["state"]) == ([], "mirrored")


def test_a_promotion_reports_the_missing_hold_of_a_copy(main, new):
    spare = new()
    main.restore("cases", "--as", "december")
    main.kho("hold", "add", "appeal", "december", "p2")
    mirror(main, spare, "cases")
    spare.kho("hold", "release", "appeal", "--yes")
    assert "was not copied completely" in text(promote(spare, main, "cases", "--accept-grants", "--yes", expect=8))


def test_the_backups_of_a_forgotten_name_still_get_their_erasures_and_holds(main, new):
    main.kho("erase", "cases", "p0", "--accept-absent", "--receipt", "receipts")
    back_up(main, "cases")
    rename(main, "cases", "cases-2026")
    main.kho("trash", "forget", "cases", "--yes")
    fill(main, "cases", "new")
    erase(main, "cases-2026")
    main.kho("hold", "add", "appeal", "cases-2026", "p2")
    back_up(main, "cases", "--accept-new")

    other = new()
    other.kho("restore", "backup", *KEY, "--yes", expect=None)
    assert (values(other, "cases"), values(other, "cases-2026"), holds(other)) == (["new", "new"], ONLY_SECOND, holds(main))


def test_an_earlier_collection_that_returns_to_a_forgotten_name_continues_no_later_one(main):
    rename(main, "cases", "old")
    main.kho("trash", "forget", "cases", "--yes")
    fill(main, "cases", "new")
    back_up(main, "--accept-new")
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    main.kho("trash", "forget", "cases", "--yes")
    rename(main, "old", "cases")
    erase(main, "cases")

    assert "--unrelated" in refusal(main, "cases", "--point", "2", "--as", "look")
    main.restore("cases", "--point", "2", "--as", "look", "--unrelated")
    assert values(main, "look") == ["new", "new"]


def test_a_name_that_the_source_has_forgotten_continues_nothing_in_the_backups_of_its_mirror(main, new):
    spare = new()
    mirror(main, spare)
    spare.kho("backup", "create", "spare", *KEY)
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    mirror(main, spare)
    spare.kho("trash", "empty", "--yes")
    main.kho("trash", "forget", "cases", "--yes")
    fill(main, "cases", "new")
    erase(main, "cases")
    mirror(main, spare)
    spare.kho("backup", "create", "spare", *KEY, "--accept-new")

    other = new()
    restore = "restore", "spare", "cases", "--point", "1", "--as", "look", *KEY, "--yes"
    assert "--unrelated" in other.kho(*restore, expect=2).text
    other.kho(*restore, "--unrelated")
    assert values(other, "look") == BOTH


def test_two_sites_create_unrelated_collections_under_a_forgotten_name(main, new):
    rename(main, "cases", "old")
    main.kho("trash", "forget", "cases", "--yes")
    back_up(main)
    spare = new()
    spare.restore()
    fill(main, "cases", "real")
    fill(spare, "cases", "other")
    erase(spare, "cases")

    main.kho("cluster", "fence", "--yes")
    assert "--same-people" in text(mirror(spare, main, "cases", "--take-over", expect=6))
    assert values(main, "cases") == BOTH


def test_a_collection_that_is_renamed_back_does_not_continue_a_restored_namesake(main, new):
    other = new()
    fill(other, "cases", "other")
    rename(other, "cases", "own")
    other.kho("trash", "forget", "cases", "--yes")
    other.restore("cases")
    other.kho("backup", "create", "later", *KEY)
    other.kho("collection", "drop", "cases", "--permanent", "--yes")
    other.kho("trash", "forget", "cases", "--yes")
    rename(other, "own", "cases")
    erase(other, "cases")
    assert "--unrelated" in other.kho("restore", "later", "cases", "--point", "1", "--as", "look", *KEY, "--yes", expect=2).text


def test_a_mirror_can_name_both_years(main, new):
    spare = new()
    mirror(main, spare, "cases")
    rename(main, "cases", "cases-2026")
    main.kho("trash", "forget", "cases", "--yes")
    fill(main, "cases", "new")
    erase(main, "cases-2026")
    mirror(main, spare, "cases", "cases-2026")
    assert (values(spare, "cases"), values(spare, "cases-2026")) == (["new", "new"], ONLY_SECOND)


def test_an_export_follows_its_collection_into_the_family_of_a_namesake(main, new):
    other = new()
    fill(other, "cases", "other")
    other.kho("export", "cases", "old.kho")
    other.restore("cases", "--take-over", "--same-people")
    erase(other, "cases")
    assert "p1 is left out" in other.kho("import", "archive", "old.kho", "--create", expect=8).text
    assert values(other, "archive") == ["", "other"]


@pytest.mark.slow
@pytest.mark.parametrize("as_copy", (False, True))
def test_an_export_of_another_cluster_follows_its_collection_into_the_family_of_a_namesake(main, new, as_copy):
    main.kho("export", "cases", "old.kho")
    other = new()
    if as_copy:
        fill(other, "cases", "other")
        other.restore("cases", "--as", "same", "--same-people")
    else:
        other.restore("cases")
        third = new()
        fill(third, "cases", "third")
        other.kho("cluster", "fence", "--yes")
        mirror(third, other, "cases", "--take-over", "--same-people")
        promote(other, third, "cases", "--accept-grants", "--yes")
    erase(other, "cases")

    say("a restored cluster knows of the merge too")
    other.kho("backup", "create", "later", *KEY)
    rebuilt = new()
    rebuilt.kho("restore", "later", *KEY, "--yes")
    for cluster in other, rebuilt:
        assert "p1 is left out" in cluster.kho("import", "archive", "old.kho", "--create", expect=8).text
        assert values(cluster, "archive") == ONLY_SECOND


def test_an_export_follows_a_copy_into_each_family_that_it_has_joined(main, new):
    main.kho("export", "cases", "old.kho")
    other = new()
    create(other, "cases")
    assert "--same-people" in refusal(other, "cases", "--as", "look")
    other.restore("cases", "--as", "look", "--same-people")
    erase(other, "cases")
    assert values(other, "look") == ONLY_SECOND

    rename(other, "cases", "first")
    other.kho("trash", "forget", "cases", "--yes")
    create(other, "cases")
    other.restore("cases", "--as", "again", "--same-people")
    erase(other, "cases", "p2")
    left_out = re.findall(r"(p.) is left out", other.kho("import", "archive", "old.kho", "--create", expect=8).text)
    assert sorted(left_out) == ["p1", "p2"]


def test_an_export_does_not_follow_its_forgotten_name(main):
    main.kho("export", "cases", "old.kho")
    main.kho("collection", "drop", "cases", "--permanent", "--yes")
    main.kho("trash", "forget", "cases", "--yes")
    fill(main, "drafts", "draft")
    rename(main, "drafts", "cases")
    erase(main, "cases")
    main.kho("import", "archive", "old.kho", "--create", "--accept-lost-files")
    assert values(main, "archive") == BOTH


def test_an_import_is_refused_if_the_cluster_lacks_the_erasures_of_an_export(main, new):
    unknown = "does not know the exported collection"
    main.kho("export", "cases", "old.kho")
    assert unknown not in text(main.kho("import", "own", "old.kho", "--create"))
    erase(main, "cases")
    back_up(main, "cases")

    other = new()
    for words in (), ("--plan",):
        assert unknown in text(other.kho("import", "moved", "old.kho", "--create", *words, expect=2))
    assert "moved" not in collections(other)
    other.kho("import", "moved", "old.kho", "--create", "--accept-lost-files")
    other.restore("cases")
    assert unknown not in text(other.kho("import", "archive", "old.kho", "--create", expect=8))
    assert values(other, "archive") == ONLY_SECOND


def test_an_import_lists_every_key_that_reinstate_would_store(main):
    keys = ["k%d" % number for number in range(101)]
    main.kho("erase", "cases", *keys, "--accept-absent", "--receipt", "receipts")
    rows = "\n".join(["id", *keys, ""]).encode()
    refused = main.kho("import", "cases", "-", "--format", "csv", "--key", "id", stdin=rows, expect=8).text
    assert sorted(re.findall(r"(\w+) is left out", refused)) == sorted(keys)
