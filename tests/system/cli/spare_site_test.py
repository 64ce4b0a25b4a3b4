"""A site that has had a collection restores it from another site's backup. It gets that site's settings and holds, and no
grant that either site has withdrawn. Each mutation of these rules (tests/mutation/command_bugs.h) changes the result."""

import pytest

from copies import collections, fenced, promote
from harness import BIN, run
from identity_test import back_up, fill, mirror, values
from restore_test import DIR, KEY, ca, holds, new  # noqa: F401 (fixtures)

pytestmark = pytest.mark.unsanitized  # There is no instrumented kho-mutated.

SERVICES = "tax", "police", "court"
TEN_YEARS = 315576000


def drop(site, *options):
    site.kho("collection", "drop", "cases", "--yes", *options)


def readers(site):
    return [service for service in SERVICES if site.reads("cases", "p1", "service/" + service) == 0]


def cases(site):
    return [name.split(".")[2] for name in holds(site)]


def retention(site):
    return collections(site)["cases"]["retention_s"]


@pytest.fixture
def sites(new, ca):
    """Returns two sites that have parted after a promotion. Only the main one has a backup."""
    main, spare = new(), new()
    fill(main, "cases", "real")
    fill(main, "cars", "real")
    for service in SERVICES:
        ca.issue("service", service)
        main.grant(service, "cases", "read")
    main.kho("collection", "set", "cases", "--retention", "1y", "--yes")
    main.kho("hold", "add", "closed", "cases", "p2")
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")

    spare.kho("grant", "rm", "court", "cases")
    spare.kho("hold", "release", "closed", "--yes")
    main.kho("grant", "rm", "police", "cases")
    main.kho("collection", "set", "cases", "--retention", "10y", "--yes")
    main.kho("hold", "add", "appeal", "cases", "p1")
    back_up(main)
    return main, spare


@pytest.mark.slow
@pytest.mark.parametrize("words", ((), ("cases",)), ids=("cluster", "collection"))
def test_a_dropped_collection_returns_with_the_rules_of_both_sites(sites, words):
    _, spare = sites
    drop(spare)
    assert spare.restore(*words, expect=8)["cases"] == "copy"  # It leaves out the grant to the court.
    assert (readers(spare), cases(spare), retention(spare)) == (["tax"], ["appeal"], TEN_YEARS)
    assert values(spare, "cases") == ["real", "real"]


@pytest.mark.slow
@pytest.mark.parametrize("mutation, observe, wrong", (("trash_grants_restored", readers, ["tax", "police"]),
                                                      ("trash_settings_restored", retention, TEN_YEARS // 10),
                                                      ("missed_holds_omitted", cases, [])))
def test_a_mutated_restore_keeps_outdated_rules(sites, mutation, observe, wrong):
    _, spare = sites
    drop(spare)
    run(BIN + "/kho-mutated", *spare.words("restore", DIR, "cases", *KEY, "--yes"), environment={"KHO_MUTATION": mutation},
        expect=8)
    assert observe(spare) == wrong


@pytest.mark.slow
def test_no_grant_returns_from_the_trash_if_the_sites_have_none_in_common(sites):
    main, spare = sites
    for service in "tax", "court":
        main.kho("grant", "rm", service, "cases")
    back_up(main)
    drop(spare)
    spare.restore("cases")
    assert readers(spare) == []


@pytest.mark.slow
@pytest.mark.parametrize("words", ((), ("cases", "--take-over")), ids=("cluster", "collection"))
def test_a_collection_in_use_gets_the_holds_that_it_has_missed(sites, words):
    _, spare = sites
    spare.restore(*words, expect=8 if words else 0)
    assert (readers(spare), cases(spare)) == (["tax", "police"], ["appeal"])
    assert "case 'appeal'" in " ".join(spare.kho("erase", "cases", "p1", "--receipt", "receipts", expect=6).text.split())


@pytest.mark.slow
@pytest.mark.parametrize("words", ((), ("cases", "--take-over")), ids=("cluster", "collection"))
def test_a_released_hold_does_not_return_with_records_that_were_erased_since(sites, words):
    _, spare = sites
    spare.kho("erase", "cases", "p2", "--receipt", "receipts")
    spare.kho("trash", "empty", "--yes")
    assert [name.split(".")[2] for name in spare.restore(*words, expect=8 if words else 0) if ".hold." in name] == ["appeal"]
    assert (cases(spare), values(spare, "cases")) == (["appeal"], ["real", ""])


def test_a_hold_that_was_added_meanwhile_brings_back_no_record_that_this_site_has_erased(sites):
    _, spare = sites
    spare.kho("erase", "cases", "p1", "--receipt", "receipts")
    actions = spare.restore(expect=8)
    assert {name.split(".")[2]: actions[name] for name in actions if ".hold." in name} == {"appeal": "erased"}
    assert (cases(spare), values(spare, "cases")) == ([], ["", "real"])


@pytest.mark.slow
@pytest.mark.parametrize("site", (0, 1), ids=("main", "spare"))
def test_a_collection_that_was_dropped_and_created_again_does_not_count_as_restored(sites, site):
    site = sites[site]
    drop(site)
    site.kho("collection", "create", "cases")
    assert site.restore(expect=8)["cases"] == "taken"

    site.restore("cases", "--take-over", expect=8)  # The latest point is of a replaced collection, or has other grants.
    assert (site.restore()["cases"], values(site, "cases")) == ("exists", ["real", "real"])


@pytest.mark.slow
def test_a_withdrawn_grant_does_not_return_once_the_trash_has_lost_the_collection(sites):
    main, spare = sites
    with fenced(main):
        back_up(spare)
    drop(spare, "--permanent")
    main.grant("tax", "cars", "read")
    with fenced(spare):
        back_up(main, "--accept-new")

    assert "does not get the saved grant to tax" in spare.kho("restore", DIR, "cases", *KEY, "--yes", expect=8).text
    assert (readers(spare), retention(spare), values(spare, "cases")) == ([], TEN_YEARS, ["real", "real"])


def test_a_nightly_restore_gets_its_grants_but_no_hold_that_the_site_has_released(new, ca):
    main, spare = new(), new()
    ca.issue("service", "court")
    fill(main, "cases", "real")
    main.grant("tax", "cases", "read")
    hold = main.kho("hold", "add", "closed", "cases", "p1", "--json").json()["copy"]
    main.grant("court", hold, "list")
    back_up(main)
    spare.restore()
    assert spare.reads(hold, "p1", "service/court") == 0

    spare.kho("hold", "release", "closed", "--yes")
    spare.kho("trash", "empty", "--yes")
    assert spare.restore("cases", "--take-over") == {"cases": "copy"}
    for words in ("cases",), ():
        drop(spare)
        spare.kho("trash", "empty", "--yes")
        assert spare.restore(*words) == {"cases": "copy"}
        grants = spare.kho("grant", "ls", "--json").json()["grants"]
        assert ([one["service"] for one in grants], spare.reads("cases", "p1"), cases(spare)) == (["tax"], 0, [])


@pytest.mark.slow
def test_the_collection_that_a_failback_has_replaced_does_not_decide_the_settings(sites):
    main, spare = sites
    spare.kho("collection", "set", "cases", "--retention", "20y", "--yes")
    with fenced(main):
        back_up(spare)
    main.kho("cluster", "fence", "--yes")
    mirror(spare, main, "--take-over")
    promote(main, spare, "--yes")
    drop(main, "--permanent")

    main.restore("cases", expect=8)
    assert retention(main) == 2 * TEN_YEARS
