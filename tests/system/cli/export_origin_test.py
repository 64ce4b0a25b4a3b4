"""A .kho file names its collection's family and each record's age, so an import neither revives an erased person under
another name, nor starts a retention again."""

import pytest

from copies import records
from harness import KHO, path, run, say, wait_for
from identity_test import fill, values
from restore_test import ca, new  # noqa: F401 (fixtures)


def births(cluster, name):
    lines = cluster.kho("export", name, "--format", "records").out.split(b"\n")[1:-2]
    return {record[:2]: int(header.split(b" born ")[1].split()[0]) for header, record in zip(lines[::2], lines[1::2])}


def test_an_erased_person_does_not_return_under_another_name(new):
    def left_out(name, *words, **options):
        result = cluster.kho("import", name, *words, "--json", expect=8, **options)
        assert "p1 is left out" in result.text
        return result.json()["erased"]

    cluster = new()
    fill(cluster, "people", "real")
    cluster.kho("export", "people", "old.kho")
    cluster.kho("erase", "people", "p1", "--receipt", "receipts")
    assert left_out("archive", "old.kho", "--create", "--plan") == left_out("archive", "old.kho", "--create") == 1
    with open(path("old.kho"), "rb") as file:
        assert left_out("piped", "-", "--format", "records", "--create", stdin=file.read()) == 1

    say("a service must be able to read those erasures")
    cluster.kho("collection", "create", "served")
    cluster.grant("tax", "served", "write,list")
    assert "right 'list' on the exported" in " ".join(cluster.kho("import", "served", "old.kho", who="service/tax", expect=10).text.split())
    cluster.grant("tax", "people", "list")
    assert left_out("served", "old.kho", who="service/tax") == 1

    say("a new registration returns, and the erasures outlast their collection")
    fill(cluster, "people", "again", ["p1"])
    cluster.kho("export", "people", "new.kho")
    cluster.kho("collection", "drop", "people", "--permanent", "--yes")
    cluster.kho("import", "later", "new.kho", "--create")
    assert left_out("orphan", "old.kho", "--create") == 1
    assert [values(cluster, name) for name in ("archive", "piped", "served", "orphan")] == [["", "real"]] * 4
    assert values(cluster, "later") == ["again", "real"]


@pytest.mark.parametrize("secured", (True, False), ids=("secured", "insecure"))
def test_a_replaced_collection_keeps_the_ages_of_its_records(new, ca, secured):
    cluster = new(ca if secured else None)
    fill(cluster, "people", "real")
    born = births(cluster, "people")

    def has_aged():
        fill(cluster, "clock", "tick", ["p1"])
        return births(cluster, "clock")[b"p1"] > max(born.values()) + 4

    wait_for("records that are some seconds old", has_aged, 60)
    cluster.kho("export", "people", "people.kho")
    cluster.kho("collection", "create", "people-new", "--copy-of", "people", "--separator", "/")
    fill(cluster, "people-new", "other", ["p2"])
    for options in ("--yes",), ("--no-compare",):
        cluster.kho("import", "people-new", "people.kho", *options)
        assert {kept - born[key] for key, kept in births(cluster, "people-new").items()} <= {0, 1}
    cluster.kho("collection", "rename", "people-new", "people", "--take-over", "--yes")
    assert values(cluster, "people") == ["real", "real"]

    cluster.kho("collection", "set", "people", "--retention", "3s", "--yes")
    cluster.kho("expire", "people")
    assert records(cluster, "people") == {}


def test_a_later_format_is_refused():
    result = run(KHO, "import", "people", "-", "--format", "records", "--plan", stdin=b"kho records 3 unknown\n", expect=6)
    assert "import it with a later kho" in " ".join(result.text.split())
