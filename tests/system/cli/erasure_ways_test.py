"""An erasure that was a mistake can be reversed, and the refusal of an erasure names the way to it."""

import os
import re
import signal

import pytest

from harness import KHO, Program, moment, say, wait_for
from restore_test import DIR, KEY, ca, new  # noqa: F401 (fixtures)

KEYS = "1/name", "1/tax", "2/name"


@pytest.fixture
def main(new):
    main = new()
    main.kho("collection", "create", "people", "--separator", "/")
    for key in KEYS:
        main.kho("put", "people", key, "of " + key)
    moment()
    main.kho("backup", "create", DIR, *KEY)
    return main


def present(cluster, name="people"):
    return [key for key in KEYS if cluster.kho("get", name, key, expect=None).out == b"of " + key.encode()]


def erase(cluster, group, *words, **options):
    return " ".join(cluster.kho("erase", "people", group, "--group", "--receipt", "receipts", *words, **options).text.split())


def follow(cluster, message, *words):
    cluster.kho(*re.findall(r"'kho (.*?)'", message)[-1].split(), *words)


def test_one_command_brings_back_a_person_who_was_erased_by_mistake(main):
    for group in "1", "2":
        erase(main, group)
    main.kho("backup", "create", DIR, *KEY)
    restore = "restore", DIR, "people", "1", "--group", *KEY
    assert "--point, and add --reinstate" in " ".join(main.kho(*restore, expect=1).text.split())
    assert "add --reinstate" in " ".join(main.kho(*restore, "--point", "1", expect=1).text.split())
    assert "brings back 2 erased records" in " ".join(main.kho(*restore, "--point", "1", "--reinstate", expect=2).text.split())
    assert present(main) == []

    result = main.kho(*restore, "--point", "1", "--reinstate", "--yes", "--json").json()
    assert sorted((row["key"], row["reinstated"]) for row in result["keys"]) == [("1/name", True), ("1/tax", True)]

    say("the records outlast the receipt and a restore, but not another erasure")
    main.kho("receipt", "advance", "receipts", "--now", expect=None)
    main.kho("verify", "--deep")
    main.kho("backup", "create", DIR, *KEY)
    main.restore("people", "--as", "look")
    assert present(main) == present(main, "look") == ["1/name", "1/tax"]
    erase(main, "1")
    assert present(main) == present(main, "look") == []


def test_consent_to_a_new_registration_reverses_no_erasure(main, new):
    spare = new()
    spare.restore()
    for group in "1", "2":
        erase(main, group)
    main.kho("backup", "create", DIR, *KEY)
    spare.kho("del", "people", "1/name", "1/tax")
    spare.kho("put", "people", "2/name", "of 2/name")

    assert spare.restore("people", "1/name", "--point", "1", "--reinstate", expect=1) == {"1/name": "erased"}
    assert present(spare) == ["2/name"]


def test_a_group_can_be_erased_after_a_change_of_the_separator(main):
    main.kho("collection", "create", "next", "--copy-of", "people", "--separator", ":")
    main.kho("put", "next", "1:name", "An")
    main.kho("collection", "rename", "next", "people", "--take-over", "--yes")
    refusal = erase(main, "1", expect=6)
    assert "'kho trash empty kho.trash." in refusal
    follow(main, refusal, "--yes")
    erase(main, "1")
    main.kho("get", "people", "1:name", expect=1)


def test_a_group_can_be_erased_after_a_killed_trial(main):
    def is_filling():
        return "filling" in main.kho("collection", "ls", "--all").text

    main.kho("put", "people", "large", "-", stdin=os.urandom(4 << 20))
    main.kho("backup", "create", DIR, *KEY)
    restore = Program(KHO, *main.words("restore", DIR, "people", "--as", "trial", *KEY, "--yes", "--max-rate", "64K"))
    wait_for("the restore has begun", is_filling)
    restore.process.kill()
    restore.wait(expect=-signal.SIGKILL)

    refusal = erase(main, "1", expect=6)
    assert "'kho collection drop trial.restoring-" in refusal
    follow(main, refusal, "--yes")
    erase(main, "1")
    assert present(main) == ["2/name"]


def test_a_person_can_be_erased_whose_collection_is_only_in_the_backups(main):
    main.kho("collection", "rename", "people", "citizens")
    assert "erase in its relative 'citizens'" in erase(main, "1", expect=7)
    main.kho("collection", "rename", "citizens", "people")

    main.kho("collection", "drop", "people", "--permanent", "--yes")
    follow(main, erase(main, "1", expect=7), "--separator", "/")
    erase(main, "1", "--accept-absent")
    main.restore("people", "--point", "1", "--as", "look")
    assert present(main, "look") == ["2/name"]
