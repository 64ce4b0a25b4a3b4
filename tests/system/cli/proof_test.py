"""A value that is newer than an erasure counts as a new registration only with proof, and then always (R14.17, R14.19)."""

from copies import fenced
from harness import moment, say
from identity_test import back_up, fill, mirror, refusal, values
from restore_test import ca, new  # noqa: F401 (fixtures)


def erase(cluster):
    cluster.kho("erase", "cases", "p1", "--receipt", "receipts")


def test_an_entry_does_not_cover_a_put_that_begins_after_its_erasure(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    back_up(main)
    main.node.kill()
    main.node.start()  # Its next tombstone is ahead of the clocks.
    erase(main)
    back_up(main)

    spare.restore("cases", "--point", "1")
    fill(spare, "cases", "again", ["p1"])
    moment()
    with fenced(main):
        back_up(spare)
    spare.restore("cases", "--as", "trial")
    assert values(spare, "trial") == ["again", "real"]


def test_a_write_after_a_lost_erasure_returns_only_with_consent(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    mirror(main, spare)
    erase(main)
    back_up(main)
    main.kho("cluster", "fence", "--yes")
    spare.kho("mirror", "promote", "--accept-grants", "--yes", expect=8)
    fill(spare, "cases", "loaded")

    say("a failback")
    assert "this key of cases: p1" in mirror(spare, main, "--take-over", expect=6).text
    assert values(main, "cases") == ["", "real"]

    say("a restore")
    back_up(spare, expect=8)  # It lacks the erasure.
    rebuilt = new()
    assert "erased key: p1" in refusal(rebuilt, "cases")
    rebuilt.restore("cases", "--reinstate")
    mirror(spare, main, "--take-over", "--reinstate")
    assert values(rebuilt, "cases") == values(main, "cases") == ["loaded", "loaded"]


def test_only_an_export_that_knew_the_erasure_proves_a_new_registration(new):
    main = new()
    fill(main, "cases", "real")
    main.kho("export", "cases", "old.kho")
    erase(main)
    fill(main, "cases", "again", ["p1"])
    main.kho("export", "cases", "new.kho")

    def imported(file, *options, expect=0):
        main.kho("collection", "drop", "cases", "--yes")
        return main.kho("import", "cases", file, "--create", *options, expect=expect).text

    assert "p1 is left out" in imported("old.kho", expect=8)
    assert values(main, "cases") == ["", "real"]
    assert "p1 was erased, and counts as a new registration" in imported("new.kho")
    assert values(main, "cases") == ["again", "real"]

    say("the proof does not cover a later erasure")
    erase(main)
    assert "p1 is left out" in imported("new.kho", expect=8)
    assert values(main, "cases") == ["", "real"]
    assert "p1 was erased, and counts as a new registration" in imported("new.kho", "--reinstate")
    assert values(main, "cases") == ["again", "real"]
