"""The backups, audit archives and receipts of every release stay readable.

create_samples.py has made the files. If a test fails, correct the product, and never the samples.
"""

import os
import pathlib
import shutil

import pytest

from harness import KHO, path, run

pytestmark = pytest.mark.quick

SAMPLES = pathlib.Path(__file__).parent / "samples"
BACKUP = ("sample/backup", "--key-file", "sample/backup.keys")


@pytest.fixture(autouse=True, params=sorted(os.listdir(SAMPLES)))
def sample(request, clusters):
    shutil.copytree(SAMPLES / request.param, path("sample"))
    os.chmod(path("sample/backup.keys"), 0o600)


def keys(listing):
    return sorted(line.split()[-1] for line in listing.out.splitlines())


def test_backup_is_restored_with_its_rules(clusters):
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


def test_audit_archive_is_verified_and_searched():
    run(KHO, "audit", "verify", "sample/audit", "--ca", "sample/ca.pem")
    accesses = run(KHO, "audit", "who", "sample/audit", "people", "kept", "--json").text
    assert "registry" in accesses and "clerk-7" in accesses


def test_receipt_is_verified():
    result = run(KHO, "receipt", "verify", "sample/receipts", "--ca", "sample/ca.pem", "--show-keys", "--json")
    assert '"complete"' in result.text and '"erased"' in result.text
