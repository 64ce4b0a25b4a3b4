"""A collection's erasures and accesses still count after it has been dropped."""

import glob

import pytest

from harness import AGENT, KHO, PROBE, Program, path, run, say, wait_for
from identity_test import back_up, fill, ledgers, values
from restore_test import DIR, KEY, ca, new  # noqa: F401 (fixtures)

DENIED = 10


def erase(cluster, name, key):
    cluster.kho("erase", name, key, "--receipt", "receipts")


def drop(cluster, name):
    cluster.kho("collection", "drop", name, "--permanent", "--yes")


@pytest.mark.slow
@pytest.mark.parametrize("root", ("with its ledger", "without a ledger", "of a copy of a copy"))
def test_the_original_returns_into_the_family_of_a_copy_that_has_distrusted_erasures(new, root):
    keys = "trusted", "forged", "later", "kept"
    main = new()
    fill(main, "cases", "real", keys)
    back_up(main)
    if root == "of a copy of a copy":
        main.restore("cases", "--as", "between")
        back_up(main)
        main.restore("between", "--as", "people")
        drop(main, "between")
    else:
        main.restore("cases", "--as", "people")
    if root == "with its ledger":
        erase(main, "cases", "trusted")
    drop(main, "cases")
    if root != "with its ledger":
        erase(main, "people", "trusted")
    back_up(main)
    erase(main, "people", "forged")
    back_up(main)

    main.restore("people", "--take-over", "--distrust-erasures-after", "1")
    erase(main, "people", "later")
    main.restore("cases")
    assert [values(main, name, keys) for name in ("cases", "people")] == [["", "real", "", "real"]] * 2
    main.grant("tax", "cases", "read")
    assert "quarantined" in main.kho("get", "cases", "kept", who="service/tax", expect=DENIED).text

    say("a new cluster gets the same erasures, and they go on reaching both")
    back_up(main, "people")
    spare = new()
    spare.restore("cases", "--point", "1")
    spare.restore("people")
    assert [values(spare, name, keys) for name in ("cases", "people")] == [["", "real", "", "real"]] * 2
    for cluster in main, spare:
        erase(cluster, "cases", "kept")
        assert values(cluster, "people", keys) == ["", "real", "", ""]


@pytest.mark.slow
@pytest.mark.parametrize("names", ((), ("people",)), ids=("all", "named"))
def test_the_backup_job_saves_the_last_erasures_of_a_dropped_collection(new, names):
    keys = "first", "trashed", "last", "kept"
    main = new()
    main.kho(*PROBE, expect=None)
    fill(main, "people", "real", keys)
    main.grant("backup", "people", "list", "backup")
    erase(main, "people", "first")
    main.back_up()
    main.kho("collection", "drop", "people", "--yes")
    erase(main, "people", "trashed")
    main.kho("collection", "undrop", "people")
    erase(main, "people", "last")
    drop(main, "people")
    assert "a restore could bring erased records back" in main.back_up(*names, expect=None).text

    main.grant("backup", "kho.health", "write", "backup")
    job = Program(AGENT, *main.words("backup", DIR, *names, *KEY, who="service/backup"))
    wait_for("the ledger's next point", lambda: glob.glob(path(DIR, "kho.erased.*.000002.incremental")))
    job.stop()
    spare = new()
    spare.restore("people", expect=8)  # The drop has removed its grants.
    assert values(spare, "people", keys) == ["", "", "", "real"]

    say("the right is only the job's, and ends when the collection is in use again")
    main.grant("tax", "kho.health", "write", "mirror")
    (ledger,) = ledgers(main)
    main.kho("ls", ledger, who="service/tax", expect=DENIED)
    main.kho("ls", ledger, who="service/backup")
    main.kho("collection", "create", "people")
    main.kho("ls", ledger, who="service/backup", expect=DENIED)


def test_the_audit_search_covers_collections_that_the_collector_has_never_seen(new, ca):
    def use(name):
        main.kho("put", name, "42/name", "An", "--actor", "in " + name)
        drop(main, name)

    def actors(name, *key):
        answer = run(KHO, "audit", "who", "audit", name, *key, "--json").json()
        return [access["actor"] for access in answer["accesses"]]

    ca.issue("auditor", "main")
    main = new()
    main.kho("auditor", "add", "main")
    main.kho("collection", "create", "people", "--separator", "/")
    main.kho("audit", "collect", "audit", who="auditor/main")

    main.kho("collection", "create", "trial", "--copy-of", "people", "--separator", "/")
    use("trial")
    main.kho("collection", "create", "cars")
    use("cars")
    drop(main, "people")
    main.kho("collection", "create", "people", "--separator", "/")
    use("people")
    main.kho("audit", "collect", "audit", who="auditor/main")

    assert actors("people", "42/name") == actors("people", "42", "--group") == ["in trial", "in people"]
    assert actors("cars", "42/name") == ["in cars"]
