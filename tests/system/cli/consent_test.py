"""--erase-again and --reinstate apply only to the keys that a refusal has listed, and not to a conflict that arises after it."""

import json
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


def listed_rows(cluster, key):
    """Returns the command that reinstates the rows of a file with one erased key, and the option that confirms that key."""
    pathlib.Path(path("rows.csv")).write_text("id\n%s\n" % key)
    words = "import", "cases", "rows.csv", "--key", "id", "--reinstate"
    return words, ("--listed", cluster.kho(*words[:-1], "--json", expect=8).json()["listed"])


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
    lines = mirror(spare, main, "--take-over", "--reinstate", *seen, "--json", expect=6).out.splitlines()
    digest = json.loads(lines[-1])["listed"]
    mirror(spare, main, "--take-over", "--reinstate", "--listed", digest)
    assert values(main, "cases") == ["again", "again"]


def test_a_rename_and_an_import_ask_again_about_a_later_erasure(main):
    copy_of(main, "cases", "next")
    erase(main, "cases")
    fill(main, "next", "real")
    words = "next", "cases", "--take-over"
    seen = listed(rename(main, *words, expect=2))
    assert main.kho("collection", "rename", *words, "--json", expect=2).json()["listed"] == seen[1]

    rows, known = listed_rows(main, "p1")
    erase(main, "cases", "p2")
    fill(main, "next", "real")
    assert CHANGED in rename(main, *words, "--erase-again", *seen, expect=2)
    assert values(main, "next") == BOTH

    main.kho(*rows, *known)
    assert [bool(value) for value in values(main, "cases")] == [True, False]

    say("the consent ends if the person is erased again")
    erase(main, "cases")
    assert CHANGED in " ".join(main.kho(*rows, *known, expect=8).text.split())
    assert values(main, "cases") == ["", ""]


def test_an_import_reinstates_no_key_that_it_has_not_listed(main):
    erase(main, "cases")
    erase(main, "cases", "p2")
    rows, known = listed_rows(main, "p1")
    pathlib.Path(path("rows.csv")).write_text("id\np1\np2\n")
    for flags in ("--plan",), ():
        text = " ".join(main.kho(*rows, *known, *flags, expect=8).text.split())
        assert CHANGED in text and re.findall(r"(\w+) is left out", text) == ["p1", "p2"]

    piped = "import", "cases", "-", "--format", "csv", "--key", "id", "--reinstate", *listed(text)
    assert "save the input to a file" in " ".join(main.kho(*piped, stdin=b"id\np1\np2\n", expect=2).text.split())
    assert values(main, "cases") == ["", ""]
    main.kho(*rows, *listed(text))
    assert values(main, "cases") == ["p1", "p2"]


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
    assert [main.kho("get", "cases", key, expect=None).code for key in ("p1", "q0")] == [1, 1]
