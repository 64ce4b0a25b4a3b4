"""A map that is full of former names forgets none by itself. It refuses new ones, and names the remedy."""

import os
import time

import pytest

from harness import BIN, moment, run, say
from restore_test import DIR, KEY, ca, new  # noqa: F401 (fixtures)

USAGE, FAILED, PARTIAL = 2, 6, 8
REMEDY = "kho trash forget"
FORGET = "trash", "forget", "--until", "2020-01-01"


def fill_names(cluster):
    run(os.path.join(BIN, "system_fill_names"), cluster.node.address)


def test_a_full_table_refuses_new_names_until_an_admin_forgets_old_ones(new):
    def trial(name, **options):
        return main.kho("restore", DIR, "people", "--as", name, *KEY, "--yes", **options)

    main = new(None)
    main.kho("collection", "create", "citizens")
    main.kho("collection", "rename", "citizens", "people")
    main.kho("put", "people", "42", "An")
    main.kho("backup", "create", DIR, *KEY)
    fill_names(main)

    say("nightly trials go on, and their names stay in the family")
    for night in "trial-1", "trial-2", "trial-3":
        trial(night)
        main.kho("collection", "drop", night, "--permanent", "--yes")
    assert "keeps the erasures" in main.kho("collection", "create", "trial-1", expect=FAILED).text

    for refused in (main.kho("collection", "create", "cars", expect=FAILED), trial("copy", expect=FAILED),
                    main.kho("collection", "rename", "people", "persons", expect=FAILED),
                    main.kho("hold", "add", "fraud", "people", "42", expect=FAILED)):
        assert REMEDY in refused.text
    main.kho("restore", DIR, "people", "--take-over", *KEY, "--yes")

    say("only the old names go, and only with consent")
    main.kho("trash", "forget", "--yes", expect=USAGE)
    assert "no backup, export" in main.kho(*FORGET, expect=USAGE).text
    assert main.kho(*FORGET, "--yes", "--json").json()["forgotten"] > 2500
    assert main.kho(*FORGET, "--yes", "--json").json() == {"code": "OK", "forgotten": 0, "changed": False}
    main.kho("collection", "create", "cars")
    for name in "citizens", "trial-1":
        assert "keeps the erasures" in main.kho("collection", "create", name, expect=FAILED).text


def test_no_unrelated_collection_joins_a_family_through_a_forgotten_name(new):
    main = new()
    main.kho("collection", "create", "citizens")
    main.kho("collection", "rename", "citizens", "people")
    main.kho("collection", "create", "keep", "--copy-of", "people")
    main.kho("collection", "create", "trial", "--copy-of", "people")
    for name in "trial", "people":
        main.kho("collection", "drop", name, "--permanent", "--yes")

    time.sleep(1)  # A name is forgotten only after the second in which it was given up.
    assert main.kho("trash", "forget", "--until", moment(), "--yes", "--json").json()["changed"]
    assert "keeps the erasures" in main.kho("collection", "create", "citizens", expect=FAILED).text


@pytest.mark.parametrize("way", ("restore", "mirror"))
def test_a_copy_that_cannot_carry_a_name_is_incomplete(new, way):
    def copy(**options):
        if way == "mirror":
            return main.kho("mirror", "sync", "--to", spare.node.address, **options)
        return spare.kho("restore", DIR, "people", "--take-over", *KEY, "--yes", **options)

    main, spare = new(None), new(None)
    main.kho("collection", "create", "citizens")
    main.kho("collection", "rename", "citizens", "people")
    main.kho("backup", "create", DIR, *KEY)
    fill_names(spare)

    assert REMEDY in copy(expect=PARTIAL).text
    spare.kho(*FORGET, "--yes")
    copy()
    assert "keeps the erasures" in spare.kho("collection", "create", "citizens", expect=FAILED).text
