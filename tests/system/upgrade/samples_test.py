"""The files, certificates, cursors and tokens of every release stay valid, and so do the requests of the last one.

create_samples.py has made the files. If a test fails, correct the product, and never the samples.
"""

import json
import os
import pathlib
import shutil

import pytest

from harness import KHO, STATUS, moment, path, run, wait_for
from passing_time import DAY, Job
from released import LAST_RELEASE, MODEST, PASSPHRASES, ROWS, SAMPLES, VERSIONS, digest, is_at_least
from stored import set_date, unpack_archive
from wire import replay

pytestmark = pytest.mark.quick

BACKUP = ("sample/backup", "--key-file", "sample/backup.keys")
GUARDED_ALARMS = {("orders", "shrunk"), ("people", "vanished")}


@pytest.fixture(autouse=True, params=VERSIONS)
def sample(request, clusters):
    shutil.copytree(SAMPLES / request.param, path("sample"))
    os.chmod(path("sample/backup.keys"), 0o600)
    return request.param


def keys(listing):
    return sorted(line.split()[-1] for line in listing.out.splitlines())


def unpack(name):
    return unpack_archive(path("sample", name + ".tar.xz"))


@pytest.fixture
def ten_years_later(sample):
    set_date(unpack("plain")["time"] + 3653 * DAY)


def start_node(clusters):
    """Starts a node in the unpacked directory."""
    node = clusters.member("a", secure=False, options=(*MODEST, "--machine", "a"))
    node.data = path("data")
    if os.path.exists(path("pki")):
        node.security = "--certs", path("pki/node/a"), "--key-file", path("master-key")
        os.environ["KHO_CERTS"] = path("pki/admin/lan")
    os.environ["KHO_CLUSTER"] = node.address
    return node.start()


def changes(*options):
    return {change["key"]: change for change in map(json.loads, run(KHO, "feed", "people", *options).out.splitlines())}


def test_no_sample_has_changed():
    assert {version: [digest(version)] for version in os.listdir(SAMPLES)} == {row[0]: row[2:] for row in ROWS}, \
        "only a release can write its samples, so restore them from the history"


@pytest.mark.parametrize("kind, days_later", [("plain", 0), ("secured", 0), ("secured", 3653)])
@pytest.mark.lengthy
def test_data_directory_is_served_with_its_certificates_cursor_and_tokens(clusters, kind, days_later):
    facts = unpack(kind)
    set_date(facts["time"] + 60 + days_later * DAY)
    node = start_node(clusters)
    run(KHO, "node", "set-address", "--all")
    service = ("--certs", "pki/service/registry") if node.security else ()

    found = changes(*service)
    assert found.keys() == {record["key"] for record in facts["records"]}
    assert [record for record in facts["records"] if not record.items() <= found[record["key"]].items()] == []
    assert run(KHO, "get", "people", "1/photo", *service).out == b"pixel" * 20000
    assert run(KHO, "get", "scans", "passport").out == b"page" * 10000
    run(KHO, "verify", "--deep")
    stats = run(KHO, *STATUS, "--json", expect=None).json()["nodes"][0]["stats"]
    assert (stats["damaged_blocks"], stats["damage_markers"], bool(stats["encrypted"])) == (0, 0, kind == "secured")
    assert changes("--cursor", "cursor", *service).keys() == {"5/name", "applied"}

    def retry(key):
        return run(KHO, "put", "people", key, "value", "--token", facts["tokens"][key], "--json", *service,
                   expect=None).json()

    assert retry("applied")["version"] == found["applied"]["version"]
    assert retry("unsent")["code"] == "ENOTAPPLIED"

    if node.security:
        run(KHO, "audit", "collect", "audit", "--certs", "pki/auditor/main")
        # The sample's node was killed, so its log has a gap.
        assert "clerk-7" in run(KHO, "audit", "who", "audit", "people", "1/name", "--json", expect=8).text
        run(KHO, "cert", "issue", "service", "registry", "--ca", "pki", "--renew")
    run(KHO, "put", "people", "new", "value", *service)

    # The first sample's map has no feature, but needs no command to get them.
    if node.security:
        run(KHO, "grant", "add", "registry", "people", "group", "--purpose", "test", "--until", "1y")
        assert keys(run(KHO, "ls", "people", "--group", "1", *service)) == [b"1/name", b"1/photo"]


@pytest.mark.lengthy
def test_lanes_alarms_many_grants_compressed_volumes_and_passphrases_are_read(sample, clusters):
    if not is_at_least(sample, "0.2.0"):
        return  # That release had none of them.
    set_date(unpack("large")["time"] + 3653 * DAY)
    start_node(clusters)
    run(KHO, "node", "set-address", "--all", "--certs", "pki/admin/minh", environment=PASSPHRASES)
    run(KHO, "cert", "issue", "service", "tax", "--ca", "locked-pki", environment=PASSPHRASES)
    listing = KHO, "ls", "people", "--certs", "pki/service/registry"
    assert keys(run(*listing, "--group", "1")) == [b"1/photo"]
    run(*listing, expect=10)

    backup = "backup", "--key-file", "backup.keys"
    assert "warning" not in run(KHO, "backup", "verify", *backup).text
    assert "drafts" in run(KHO, "backup", "status", "backup", expect=8).text
    assert run(KHO, "policy", "export", "--from", *backup).text.count("grant = agency-") == 700
    run(KHO, "put", "people", "1/photo", "wrong")
    run(KHO, "restore", *backup, "people", "1/photo", "--yes")
    assert run(KHO, "get", "people", "1/photo").out == b"pixel" * 20000
    run(KHO, "restore", *backup, "people", "--as", "copy", "--yes")
    assert len(keys(run(KHO, "ls", "copy"))) == 80

    run(KHO, "audit", "verify", "audit")
    assert "clerk-7" in run(KHO, "audit", "who", "audit", "people", "--group", "1", "--json").text


def start_guarded(clusters):
    """Starts the node of the sample "guarded" ten years later, and returns the sample's facts."""
    facts = unpack("guarded")
    set_date(facts["time"] + 3653 * DAY)
    start_node(clusters)
    run(KHO, "node", "set-address", "--all")
    return facts


def alarms_and_findings():
    status = run(KHO, "backup", "status", "backup", "--json", expect=8).json()
    return ({(alarm["collection"], alarm["kind"]) for alarm in status["alarms"]} |
            {(finding["subject"], finding["kind"]) for finding in status["findings"]})


@pytest.mark.lengthy
def test_alarms_findings_thresholds_and_former_names_still_apply(sample, clusters):
    if not is_at_least(sample, "0.3.0"):
        return  # That release has no such sample.

    start_guarded(clusters)
    standing = {*GUARDED_ALARMS, ("land.000001.full", "damage")}
    assert alarms_and_findings() == standing

    # Only the saved threshold of the collection's former name makes so small a loss an alarm.
    backup = path("backup"), "--key-file", path("backup.keys")
    run(KHO, "del", "queue-1", *(f"{number}/name" for number in range(15)))
    moment()
    run(KHO, "backup", "create", *backup)
    run(KHO, "backup", "prune", *backup, "orders", "queue-1", "--retention", "30d")
    standing.add(("queue-1", "shrunk"))
    assert alarms_and_findings() == standing

    # The job finishes the interrupted check, whose pruning spares the chain from before the loss.
    assert os.path.exists(path("backup/checking"))
    job = Job("backup", "backup", *backup, "--retention", "30d").start()
    wait_for("the end of the check", lambda: not os.path.exists(path("backup/checking")), 120)
    job.stop()
    assert alarms_and_findings() >= GUARDED_ALARMS
    run(KHO, "restore", *backup, "orders", "--point", "2", "--as", "found", "--yes")
    assert len(keys(run(KHO, "ls", "found"))) == 100


def test_cluster_remembers_its_alarms_its_restore_and_its_audit_archive(sample, clusters):
    if not is_at_least(sample, "0.3.0"):
        return  # That release has no such sample.

    facts = start_guarded(clusters)
    status = run(KHO, *STATUS, "--json", expect=8).json()
    alarms = [one["subject"] for one in status["problems"] + status["warnings"] if one["code"] == "backup_alarm"]
    assert {(alarm["collection"], alarm["kind"]) for alarm in alarms} == GUARDED_ALARMS

    # A repetition is accepted only if both the saved options and the collection's origin match.
    restore = KHO, "restore", "robbed", "--key-file", "backup.keys", "--yes"
    run(*restore, "--trust-until", facts["theft"])
    assert "an earlier restore with --trust-until" in run(*restore, expect=2).text

    for directory, is_expected in ("empty", False), ("audit", True):
        collected = run(KHO, "audit", "collect", directory, "--certs", "pki/auditor/main", expect=None)
        assert ("kho waiver add volumes/main" not in collected.text) == is_expected
    run(KHO, "audit", "verify", "audit")


def test_a_restore_gets_the_csv_header_and_the_erasures_of_a_renamed_copy(sample, clusters):
    """In the sample of 0.4.0, only a name marker links that copy's erasure to the restored point."""
    if not is_at_least(sample, "0.4.0"):
        return  # That release saved neither.

    set_date(unpack("related")["time"] + 3653 * DAY)
    os.environ["KHO_CERTS"] = path("pki/admin/lan")
    kho = clusters.of([clusters.member("a", certs=path("pki/node/a"), options=MODEST)], "other", partitions=8).kho
    kho("restore", "backup", "--key-file", "backup.keys", "people", "--point", "1", "--as", "earlier", "--yes")

    header, *rows = kho("export", "earlier", "-", "--format", "csv").out.splitlines()
    assert header == b"id,name"
    assert {row.split(b",")[0] for row in rows} == {b"%d/name" % number for number in range(100) if number != 1}


@pytest.mark.lengthy
def test_cold_segments_ages_former_names_and_proofs_are_read(sample, clusters):
    if not is_at_least(sample, "0.6.0"):
        return  # That release had none of them.

    set_date(unpack("aged")["time"] + DAY)
    start_node(clusters)
    run(KHO, "node", "set-address", "--all")
    run(KHO, "verify", "--deep")
    assert len(keys(run(KHO, "ls", "citizens"))) == 100
    assert run(KHO, "get", "citizens", "2/name").out == b"citizen 2 " * 30 + b",2/name"
    assert "--copy-of citizens" in " ".join(run(KHO, "collection", "create", "people", expect=6).text.split())

    # The import is eleven days old. The restore of 2/name and the new registration are from yesterday.
    run(KHO, "collection", "set", "citizens", "--retention", "5d", "--yes")
    run(KHO, "expire", "citizens")
    assert keys(run(KHO, "ls", "citizens")) == [b"1/name"]

    run(KHO, "collection", "create", "again", "--copy-of", "citizens")
    assert "counts as a new registration" in " ".join(run(KHO, "import", "again", "citizens.kho").text.split())
    assert run(KHO, "get", "again", "1/name").out == b"again"

    # Only the stored layout names the column with the keys.
    run(KHO, "del", "citizens", "1/name")
    run(KHO, "import", "citizens", "rows.csv", expect=8)
    assert len(keys(run(KHO, "ls", "citizens"))) == 99

    run(KHO, "mirror", "promote", "cars", "--accept-grants", "--accept-lost-source", "--yes")
    assert run(KHO, "get", "cars", "29A-12345").out == b"Lan"
    assert "revoked" in run(KHO, "get", "cars", "29A-12345", "--certs", "pki/service/tax", expect=10).text


def test_a_restore_applies_the_ledger_of_a_dropped_collection(sample, clusters):
    if not is_at_least(sample, "0.6.0"):
        return  # That release did not save it.

    set_date(unpack("aged")["time"] + 3653 * DAY)
    os.environ["KHO_CERTS"] = path("pki/admin/lan")
    kho = clusters.of([clusters.member("a", certs=path("pki/node/a"), options=MODEST)], "other", partitions=8).kho
    kho("restore", "backup", "--key-file", "backup.keys", "orders", "--point", "1", "--yes")
    assert set(keys(kho("ls", "orders"))) == {b"%d/name" % number for number in range(100) if number != 1}


@pytest.mark.lengthy
@pytest.mark.parametrize("sample", [LAST_RELEASE], indirect=True)
def test_recorded_requests_get_the_recorded_responses(clusters, sample):
    facts = unpack("wire")
    clock = set_date(facts["time"])
    replay(facts["exchanges"], start_node(clusters), clock)


def test_backup_is_restored_with_its_rules(ten_years_later, clusters):
    run(KHO, "backup", "verify", *BACKUP)
    kho = clusters.of([clusters.member("a")], "other", partitions=16).kho
    with open(os.path.join(os.environ["KHO_CERTS"], "ca.pem"), "a") as roots:
        roots.write(pathlib.Path(path("sample/ca.pem")).read_text())
    kho("restore", *BACKUP, "--yes")
    assert keys(kho("ls", "people")) == [b"changed", b"kept"]
    assert [kho("get", "people", key).out for key in ("kept", "changed")] == [b"first", b"second"]
    assert kho("get", "scans", "passport").out == b"page" * 10000
    assert "case-1" in kho("hold", "ls").text and "registry" in kho("policy", "export").text
    kho("restore", *BACKUP, "people", "--point", "1", "--as", "earlier", "--yes")
    assert keys(kho("ls", "earlier")) == [b"changed", b"deleted", b"kept"], "the ledger applies"


def test_audit_archive_is_verified_and_searched(ten_years_later):
    run(KHO, "audit", "verify", "sample/audit", "--ca", "sample/ca.pem")
    accesses = run(KHO, "audit", "who", "sample/audit", "people", "kept", "--json").text
    assert "registry" in accesses and "clerk-7" in accesses


def test_receipt_is_verified(ten_years_later):
    result = run(KHO, "receipt", "verify", "sample/receipts", "--ca", "sample/ca.pem", "--show-keys", "--json")
    assert '"complete"' in result.text and '"erased"' in result.text
