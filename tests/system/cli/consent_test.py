"""--erase-again and --reinstate apply only to the keys that a refusal has listed, and not to a conflict that arises after it."""

import pathlib
import re

import pytest

from copies import promote
from family_test import BOTH, erase, main, rename  # noqa: F401 (fixtures)
from harness import KHO, Program, path, say, wait_for
from identity_test import back_up, copy_of, fill, mirror, refusal, values
from restore_test import ca, new  # noqa: F401 (fixtures)

CHANGED = "the listed keys have changed"


def listed(text):
    return "--listed", re.search(r"--listed\s+(\w+)", text)[1]


def test_a_restore_and_a_mirror_ask_again_about_a_later_conflict(main, new):
    spare = new()
    mirror(main, spare)
    erase(main, "cases")
    erase(main, "cases", "p2")
    back_up(main)
    main.kho("cluster", "fence", "--yes")
    promote(spare, main, "--accept-grants", "--yes", expect=None)

    say("a person registers again after the admin has seen the list")
    words = "cases", "--as", "look", "--erase-again"
    seen = listed(refusal(spare, *words[:-1]))
    fill(spare, "cases", "again", ["p1"])
    assert CHANGED in refusal(spare, *words, *seen)
    assert values(spare, "cases") == ["again", "real"]

    say("the mirror has listed only p1 as stored again")
    spare.kho("del", "cases", "p2")
    seen = listed(mirror(spare, main, "--take-over", expect=6).text)
    fill(spare, "cases", "again", ["p2"])
    seen = listed(mirror(spare, main, "--take-over", "--reinstate", *seen, expect=6).text)
    mirror(spare, main, "--take-over", "--reinstate", *seen)
    assert values(main, "cases") == ["again", "again"]


def test_a_rename_and_an_import_ask_again_about_a_later_erasure(main):
    copy_of(main, "cases", "next")
    erase(main, "cases")
    fill(main, "next", "real")
    words = "next", "cases", "--take-over"
    seen = listed(rename(main, *words, expect=2))

    rows = "import", "cases", "-", "--format", "csv", "--key", "id"
    known = listed(main.kho(*rows, stdin=b"id\np1\n", expect=8).text)
    erase(main, "cases", "p2")
    fill(main, "next", "real")
    assert CHANGED in rename(main, *words, "--erase-again", *seen, expect=2)
    assert values(main, "next") == BOTH

    assert "p2 is left out" in main.kho(*rows, "--reinstate", *known, stdin=b"id\np1\np2\n", expect=8).text
    assert [bool(value) for value in values(main, "cases")] == [True, False]


@pytest.mark.slow
def test_an_import_does_not_list_a_key_that_was_erased_after_it_was_stored(main):
    erase(main, "cases")
    pathlib.Path(path("rows.csv")).write_text("id\np1\nq0\n" + "".join("q%d\n" % number for number in range(1, 50)))
    rows = "import", "cases", "rows.csv", "--key", "id"
    importing = Program(KHO, *main.words(*rows, "--rate", "10"))
    wait_for("q0 is stored", lambda: main.kho("get", "cases", "q0", expect=None).code == 0)
    erase(main, "cases", "q0")
    known = listed(importing.wait(expect=8).text)

    assert "q0 is left out" in main.kho(*rows, "--reinstate", *known, expect=8).text
    assert [main.kho("get", "cases", key, expect=None).code for key in ("p1", "q0")] == [0, 1]
