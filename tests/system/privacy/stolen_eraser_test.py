"""No service's key destroys records permanently, no loader brings erased ones back, and the receipts
job needs no right to erase."""

import glob
import os
import runpy
import subprocess
import sys
from unittest import mock

import pytest

from copies import forge_entry, promote, records
from guide import blocks
from harness import AGENT, BIN, KHO, PROBE, ROOT, Program, await_replicas, moment, path, run, wait_for
from raw_objects import binding

pytestmark = pytest.mark.unsanitized

KEY = "--key-file", "backup.keys"
KEYS = {"1/name", "2/name", "3/name", "4/name"}
RESTORE = "restore", "backup", "people", *KEY
DISTRUST = *RESTORE, "--take-over", "--distrust-erasures-after", "1", "--yes"


@pytest.fixture
def kho(monkeypatch):
    monkeypatch.setenv("KHO_LIBRARY", f"{BIN}/../lib/libkho.so.1")
    return binding()


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(None, service=False)
    os.symlink(cluster.ca, path("pki"))
    run(KHO, "key", "add", KEY[1])
    cluster.kho("collection", "create", "people", "--separator", "/")
    for service, rights in ("dpo", "erase"), ("officer", "erase"), ("tax", "list,write"):
        cluster.kho("cert", "issue", "service", service, "--ca", "pki")
        cluster.grant(service, "people", rights)
    for key in KEYS:
        cluster.kho("put", "people", key, "value")
    return cluster


def certs(service):
    return "--certs", path("pki/service", service)


def erase(cluster, *words):
    return cluster.kho("erase", "people", *words, "--receipt", "receipts", *certs("officer"))


def back_up(cluster):
    cluster.kho("backup", "create", "backup", *KEY)


def forge(kho, cluster, key, name="people"):
    with (kho.connect(cluster.seeds(), certs=cluster.admin) as admin,
          kho.connect(cluster.seeds(), certs=certs("dpo")[1]) as thief):
        forge_entry(thief, name, key, admin.stat(name, key).version)


def problems(cluster):
    return {problem["code"]: problem["message"]
            for problem in cluster.kho(*PROBE, "--json", expect=None).json()["problems"]}


def test_no_command_drops_the_records_under_a_forged_entry_silently(kho, cluster):
    back_up(cluster)
    erase(cluster, "4/name")
    await_replicas(cluster)
    assert cluster.kho("verify", "--json").json()["suppressed"] == {}, "a genuine erasure is no finding"
    forge(kho, cluster, "1/name")
    back_up(cluster)
    assert cluster.kho("verify", "--json", expect=5).json()["suppressed"] == {"people": 1}
    assert "1 record in people" in cluster.kho(*RESTORE, "--point", "1", "--take-over", "--yes", expect=2).text
    assert "was erased" in cluster.kho(*RESTORE, "1/name", expect=1).text
    assert "1 live record" in cluster.kho(*RESTORE, "--as", "copy", expect=8).text
    cluster.kho("collection", "rename", "copy", "people", "--take-over", "--yes", expect=2)
    assert "1/name" in records(cluster, "people")
    cluster.kho("collection", "drop", "people", "--yes")
    assert "--erase-again" in cluster.kho("collection", "undrop", "people", expect=2).text
    cluster.kho("trash", "empty", "people", "--yes")
    refused = cluster.kho(*RESTORE, "--yes", expect=2).text
    assert "1 record in people" in refused and "erased key: 1/name" in refused, "the backup alone shows it"


def test_the_runbook_recovers_the_records_and_keeps_the_genuine_erasures(kho, cluster):
    def follow(commands, **options):
        commands = commands.replace("/srv/backup", "backup").replace(" 12 ", " 2 ")
        return run("bash", "-ec", commands, **options, environment={
            "PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": cluster.seeds(), "KHO_CERTS": cluster.admin})

    recover, reopen = (block.strip() for block in blocks("runbook.md", "An eraser's key is stolen"))
    back_up(cluster)
    erase(cluster, "4/name")
    cluster.kho(*RESTORE, "--as", "copy")
    back_up(cluster)
    forge(kho, cluster, "1/name")
    erase(cluster, "3/name")
    back_up(cluster)
    assert "would return" in follow(recover, expect=2).text
    follow(recover + " --yes")
    assert records(cluster, "people").keys() == KEYS - {"4/name"}
    assert "quarantined" in cluster.kho("get", "people", "3/name", *certs("tax"), expect=10).text
    assert "collection_quarantined" in problems(cluster)
    erase(cluster, "3/name")
    follow(reopen, expect=2)
    follow(reopen + " --yes")
    cluster.kho("get", "people", "1/name", *certs("tax"))

    erase(cluster, "2/name")
    cluster.kho(*RESTORE, "--point", "1", "--take-over", "--yes")
    assert records(cluster, "people").keys() == records(cluster, "copy").keys() == {"1/name"}
    cluster.kho("collection", "drop", "copy", "--permanent", "--yes")
    cluster.kho("restore", "backup", "copy", *KEY)
    assert records(cluster, "copy").keys() == {"1/name"}, "the new ledger applies to an old copy"

    cluster.kho("audit", "collect", "archive", "--certs", cluster.issue("auditor", "court"))
    events = " ".join(cluster.kho("audit", "events", "archive").text.split())
    assert "set to trashed (was live)" in events and "keys, counted once per copy" in events
    assert "erasures of 'people' distrusted" in events and "collection 'people' reopened" in events


@pytest.mark.slow
def test_an_undrop_and_an_undo_keep_the_writes_since_the_theft(cluster):
    erase(cluster, "4/name")
    back_up(cluster)
    since = moment()
    cluster.kho("erase", "people", "1/name", "--receipt", "stolen", *certs("dpo"))
    cluster.kho("put", "people", "5/name", "later", *certs("tax"))
    until = moment()
    assert "with all later writes" in cluster.kho(*DISTRUST).text
    back_up(cluster)
    cluster.kho("collection", "undrop", "people", "--take-over")
    cluster.kho("audit", "collect", "archive", "--certs", cluster.issue("auditor", "court"))
    cluster.kho("undo", "backup", "people", *KEY, "--since", since, "--until", until, "--service", "dpo",
                "--archive", "archive", "--yes")
    assert records(cluster, "people").keys() == KEYS - {"4/name"} | {"5/name"}
    assert cluster.kho("backup", "ls", "backup", *KEY).text.count("COLLECTION") == 1, "a point has one line"


@pytest.mark.slow
def test_a_running_mirror_follows_a_recovery_and_a_superseded_source_is_refused(kho, cluster, clusters):
    spare = clusters.local(None, "spare", service=False)
    to = "--to", spare.seeds(), "--to-certs", spare.admin
    back_up(cluster)
    forge(kho, cluster, "1/name")
    assert "1 record of people out of the copy" in cluster.kho("mirror", "sync", *to, expect=8).text
    mirror = Program(AGENT, "mirror", *to, "--cluster", cluster.seeds(), "--certs", cluster.admin)
    cluster.kho("put", "people", "5/name", "value")
    wait_for("the mirror", lambda: spare.kho("get", "people", "5/name", expect=None).code == 0)
    cluster.kho(*DISTRUST)
    wait_for("the recovered record", lambda: spare.kho("get", "people", "1/name", expect=None).code == 0)
    mirror.stop()

    promote(spare, cluster, "--no-rules", "--yes")
    spare.kho(*DISTRUST, "--no-rules")
    cluster.kho(*RESTORE, "--take-over", "--yes", expect=8)
    spare.kho("cluster", "fence", "--yes")
    assert "the target has distrusted" in cluster.kho("mirror", "sync", *to, "--take-over", expect=None).text


@pytest.mark.parametrize("first", ("people", "copy"))
@pytest.mark.slow
def test_a_mirror_regains_the_records_of_a_copy(kho, cluster, clusters, first):
    spare = clusters.local(None, "spare", service=False)
    sync = "mirror", "sync", "--to", spare.seeds(), "--to-certs", spare.admin
    back_up(cluster)
    cluster.kho(*RESTORE, "--as", "copy")
    forge(kho, cluster, "1/name")
    cluster.kho(*sync, first, expect=8)
    cluster.kho(*sync, expect=8)
    assert "1/name" not in records(spare, "copy")
    cluster.kho(*DISTRUST)
    cluster.kho(*sync, "people")
    cluster.kho(*sync)
    assert records(spare, "copy").keys() == KEYS


@pytest.mark.slow
def test_an_interrupted_mirror_leaves_the_trusted_entries_in_its_target(kho, cluster, clusters):
    spare = clusters.local(None, "spare", service=False)
    sync = "mirror", "sync", "--to", spare.seeds(), "--to-certs", spare.admin
    cluster.kho("backup", "create", "old", *KEY)
    erase(cluster, "4/name")
    back_up(cluster)
    cluster.kho(*sync)
    cluster.kho(*DISTRUST)
    cluster.kho(*sync, *certs("tax"), expect=10)  # It cannot read the new ledger.
    promote(spare, cluster, "--no-rules", "--yes")
    spare.kho("restore", "old", "people", *KEY, "--take-over", "--no-rules", "--yes")
    assert records(spare, "people").keys() == KEYS - {"4/name"}


@pytest.mark.slow
def test_the_backup_job_reports_a_forged_entry_and_goes_on(kho, cluster):
    problems(cluster)  # This creates kho.health.
    cluster.grant("tax", "kho.health", "read,write")
    erase(cluster, "4/name")
    Program(AGENT, "backup", "backup", *KEY, "--interval", "1s", "--cluster", cluster.seeds(), *certs("tax"))
    wait_for("a check", lambda: cluster.kho("get", "kho.health", "job/check", expect=None).code == 0)
    assert "check_lapsed" not in problems(cluster)
    forge(kho, cluster, "1/name")
    os.remove(path("backup", "checked"))
    wait_for("the status", lambda: "live records" in problems(cluster).get("check_lapsed", ""))
    cluster.kho("put", "people", "5/name", "value")
    wait_for("a later point", lambda: cluster.kho(*RESTORE, "5/name", "--plan", expect=None).code == 0)


@pytest.mark.slow
def test_the_forged_entries_of_a_copy_are_distrusted_in_another_cluster(kho, cluster, clusters):
    back_up(cluster)
    cluster.kho(*RESTORE, "--as", "copy")
    cluster.grant("dpo", "copy", "erase")
    back_up(cluster)
    forge(kho, cluster, "1/name", "copy")
    back_up(cluster)
    distrust = ["copy" if word == "people" else word for word in DISTRUST]
    assert "another cluster" in cluster.kho(*distrust, expect=2).text
    spare = clusters.local(None, "spare", service=False)
    spare.kho(*distrust, "--no-rules")
    assert records(spare, "copy").keys() == KEYS


@pytest.mark.slow
def test_a_quarantine_outlasts_a_permanent_drop(cluster, clusters):
    back_up(cluster)
    erase(cluster, "3/name")
    cluster.kho(*DISTRUST)
    for recreate in False, True:
        cluster.kho("collection", "drop", "people", "--yes")
        cluster.kho("trash", "empty", "people", "--yes")
        assert "collection_quarantined" not in problems(cluster)
        back_up(cluster)
        if recreate:
            cluster.kho("collection", "create", "people", "--separator", "/")
        cluster.kho(*RESTORE, "--take-over", "--yes", expect=8)  # The grants have gone with the collection.
        assert "collection_quarantined" in problems(cluster)
    spare = clusters.local(None, "spare", service=False)
    spare.kho(*RESTORE, "--no-rules", "--yes")
    assert "collection_quarantined" in problems(spare)
    cluster.kho("collection", "reopen", "people", "--yes")
    cluster.kho(*RESTORE, "--as", "copy", expect=8)
    assert "collection_quarantined" not in problems(cluster)


@pytest.mark.parametrize("departure", ("trash empty people --yes", "collection undrop people --as old"))
@pytest.mark.slow
def test_a_data_set_without_a_ledger_keeps_its_quarantine(cluster, departure):
    back_up(cluster)
    erase(cluster, "3/name")
    for service in "dpo", "officer":
        cluster.kho("grant", "rm", service, "people")
    cluster.kho(*DISTRUST)
    cluster.kho("trash", "empty", "people", "--yes")
    cluster.kho("collection", "drop", "people", "--yes")
    cluster.kho(*departure.split())
    assert "does not get the saved grant" in cluster.kho(*RESTORE, "--yes", expect=8).text
    cluster.grant("tax", "people", "read")
    assert "quarantined" in cluster.kho("get", "people", "3/name", *certs("tax"), expect=10).text


@pytest.mark.slow
def test_erasures_are_repeated_since_the_backup_of_the_ledger_that_is_furthest_behind(cluster):
    cluster.kho("collection", "create", "new", "--copy-of", "people")
    cluster.grant("dpo", "new", "erase")
    cluster.kho("collection", "rename", "new", "people", "--take-over", "--yes")
    back_up(cluster)
    plan, everything = (*DISTRUST[:-1], "--plan"), "since the collection was created"
    assert everything not in cluster.kho(*plan).text
    _, second = glob.glob(path("backup", "kho.erased.*"))
    os.remove(second)
    assert everything in cluster.kho(*plan).text


@pytest.mark.slow
def test_a_complete_receipt_is_not_confirmed_during_a_quarantine(cluster):
    back_up(cluster)
    erase(cluster, "3/name")
    await_replicas(cluster)
    advance = "receipt", "advance", "receipts"
    wait_for("a complete receipt", lambda: cluster.kho(*advance, "--now", expect=None).code == 0)
    cluster.kho(*DISTRUST)
    assert "may have undone" in cluster.kho(*advance, *certs("officer"), expect=11).text
    cluster.kho("collection", "reopen", "people", "--yes")
    cluster.kho(*advance)


@pytest.mark.slow
def test_a_copy_shares_the_quarantine_of_its_original(cluster):
    back_up(cluster)
    for name in "kept", "lost":
        cluster.kho(*RESTORE, "--as", name)
    back_up(cluster)
    cluster.kho("collection", "drop", "lost", "--permanent", "--yes")
    erase(cluster, "3/name")
    cluster.kho(*DISTRUST)
    cluster.kho("restore", "backup", "kept", "3/name", *KEY, "--yes")
    cluster.kho("restore", "backup", "lost", *KEY)
    for name in "kept", "lost":
        cluster.grant("tax", name, "read")
        assert "quarantined" in cluster.kho("get", name, "3/name", *certs("tax"), expect=10).text
    erase(cluster, "3/name")
    cluster.kho("collection", "reopen", "people", "--yes")
    for name in "kept", "lost":
        cluster.kho("get", name, "3/name", *certs("tax"), expect=1)


@pytest.mark.slow
def test_distrusted_entries_stay_void_after_a_rename_to_the_name_of_a_copy(kho, cluster, clusters):
    back_up(cluster)
    forge(kho, cluster, "1/name")
    back_up(cluster)
    cluster.kho(*DISTRUST)
    cluster.kho("collection", "reopen", "people", "--yes")
    back_up(cluster)
    cluster.kho("collection", "create", "citizens", "--copy-of", "people")
    cluster.kho("collection", "drop", "citizens", "--yes")
    cluster.kho("collection", "rename", "people", "citizens")
    back_up(cluster)
    restore = "restore", "backup", "citizens", *KEY, "--yes"
    spare = clusters.local(None, "spare", service=False)
    spare.kho(*restore, "--no-rules")
    assert records(spare, "citizens").keys() == KEYS
    cluster.kho(*restore, "--take-over", "--distrust-erasures-after", "1")
    assert records(cluster, "citizens").keys() == KEYS


@pytest.mark.slow
def test_the_receipt_of_a_distrusted_erasure_is_never_completed(cluster):
    back_up(cluster)
    erase(cluster, "3/name")
    cluster.kho(*DISTRUST)
    assert "3/name" in records(cluster, "people")
    advance = "receipt", "advance", "receipts", "--now"
    wait_for("a verdict", lambda: cluster.kho(*advance, expect=None).code != 11)
    assert "or distrusted" in cluster.kho(*advance, expect=5).text
    cluster.kho("receipt", "verify", "receipts", expect=11)


@pytest.mark.parametrize("words", (["1/name"], ["1", "--group"]))
@pytest.mark.slow
def test_a_receipt_that_needs_a_boundary_waits_for_the_officer(cluster, words):
    problems(cluster)  # This creates kho.health.
    cluster.kho("cert", "issue", "service", "job", "--ca", "pki")
    cluster.kho("grant", "add", "job", "kho.health", "write", "--purpose", "receipts", "--until", "1d")
    cluster.kho("erase", "people", "2/name", "--receipt", "receipts", *certs("job"), expect=10)
    cluster.stop("c")
    erase(cluster, *words)
    cluster.start("c")
    await_replicas(cluster)
    job = AGENT, "receipts", "receipts", "--cluster", cluster.seeds(), *certs("job")
    first = Program(*job)
    wait_for("the status", lambda: "waits for an officer" in problems(cluster).get("receipts_lapsed", ""))
    first.stop()
    cluster.kho("receipt", "advance", "receipts", *certs("officer"), expect=None)
    Program(*job)
    wait_for("the end of the problem", lambda: "receipts_lapsed" not in problems(cluster))


def test_the_status_explains_a_missing_directory_of_receipts(cluster):
    Program(AGENT, "receipts", "missing", "--cluster", cluster.seeds(), "--certs", cluster.admin, "--interval", "1s")
    wait_for("the status", lambda: "a directory or a file is missing" in problems(cluster).get("receipts_lapsed", ""))


@pytest.mark.slow
def test_a_node_that_has_just_restarted_gets_the_deletion_without_a_repair(cluster):
    for key in sorted(KEYS):
        cluster.kho("put", "people", key, "value")
        cluster.kill("c")
        cluster.start("c")
        erase(cluster, key)
    assert len(glob.glob(path("receipts", "*.receipt"))) == len(KEYS)
    wait_for("complete receipts", lambda: cluster.kho("receipt", "advance", "receipts", "--now", expect=None).code == 0)


def test_a_task_of_the_spark_loader_leaves_out_erased_records_and_replaces_none(cluster, monkeypatch):
    for module in "pyspark", "pyspark.sql":
        monkeypatch.setitem(sys.modules, module, mock.Mock())
    monkeypatch.setenv("KHO_CLUSTER", cluster.seeds())
    monkeypatch.setenv("KHO_CERTS", certs("tax")[1])
    monkeypatch.chdir(path())  # The source tree may have a trial cluster.
    store = runpy.run_path(f"{ROOT}/client/examples/load_spark.py")["store"]
    monkeypatch.setenv("PATH", BIN, prepend=os.pathsep)
    erase(cluster, "4", "--group")
    store("people", ["citizen", "kind"], ('{"citizen": %d, "kind": "name"}' % number for number in (3, 4, 5)))
    assert records(cluster, "people").keys() == KEYS - {"4/name"} | {"5/name"}
    assert cluster.kho("get", "people", "3/name").out == b"value"
    with pytest.raises(subprocess.CalledProcessError):
        store("people", ["citizen", "kind"], ['{"citizen": 6}'])
