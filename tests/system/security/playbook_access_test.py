"""The playbooks' access.py keeps revocations and withdrawals through renewals, renames, restores and outages.
These tests run it without Ansible, which playbooks_test.py adds."""

import json
import os
import re
import shutil
import tempfile
from pathlib import Path

import pytest

from certs import CA
from harness import BIN, path, run
from system_python import SYSTEM_PYTHON, need_cryptography

ACCESS = Path(__file__).resolve().parents[3] / "node/dist/ansible/access.py"
GATE = "gate service tax"
pytestmark = pytest.mark.unsanitized


class Site:
    def __init__(self, clusters):
        self.ca, self.clusters, self.targets = CA(), clusters, []
        os.environ["KHO_CERTS"] = self.ca.issue("admin", "lan")
        self.main = self.new_cluster("main")

    def new_cluster(self, name):
        return self.clusters.of([self.clusters.member(name, certs=self.ca.issue("node", name))], partitions=16)

    def access(self, *args, stdin="", expect=0, **extra):
        settings = {"cluster_dir": path(), "pki": self.ca.dir, "admin": "lan", "seeds": self.main.cluster,
                    "targets": self.targets, "reissue": "", "forget_target": "", "start_over": False, "etcd": {},
                    **extra}
        return run(SYSTEM_PYTHON, str(ACCESS), json.dumps(settings), *args, stdin=stdin.encode(), expect=expect,
                   within=120, environment={"PATH": BIN + os.pathsep + os.environ["PATH"]}).text

    def issue(self, holder, **options):
        """Returns a new certificate directory."""
        certs = tempfile.mkdtemp(dir=path())
        request = run("openssl", "req", "-new", "-newkey", "ed25519", "-noenc", "-subj", "/CN=any",
                      "-keyout", certs + "/key.pem").out.decode()
        Path(certs, "cert.pem").write_text(self.access("issue", *holder.split(), stdin=request, **options))
        shutil.copy(self.ca.roots, certs)
        return certs

    def review(self, holder, certs, **options):
        installed = {holder: Path(certs, "cert.pem").read_text()}
        return self.access("review", "required", stdin=json.dumps(installed), **options).strip()

    def retire(self, *listed, **options):
        return self.access("retire", stdin=json.dumps(listed), **options)

    def apply(self, collection, **options):
        grants = "".join("grant = %s purpose=work rights=read until=2040-12-31\n" % name for name in ("dpo", "tax"))
        Path(path("policy.conf")).write_text(
            "[cluster]\nauditor = kept\nauditor = ops\n[collection %s]\n%s[collection kho.health]\n"
            "grant = kho-backup purpose=backup rights=write until=2040-12-31\n[end]\n" % (collection, grants))
        return self.access("apply", path("policy.conf"), **options)


@pytest.fixture
def site(clusters):
    need_cryptography()
    return Site(clusters)


def is_revoked(cluster, certs):
    result = cluster.kho("collection", "ls", "--certs", certs, "--json", expect=None)
    assert result.code == 0 or "ECERTREVOKED" in result.text, result
    return result.code != 0


@pytest.mark.slow
def test_revoking_an_earlier_certificate_revokes_the_holder(site):
    earlier, later = site.issue(GATE), site.issue(GATE)
    site.main.kho("cert", "revoke", earlier)
    consent = re.search(r"reissue=(\w+)", site.review(GATE, later, expect=1))[1]
    assert is_revoked(site.main, later)
    site.issue(GATE, expect=1)
    assert site.review(GATE, later, reissue=consent) == GATE
    trusted, renewed = site.issue(GATE, reissue=consent), site.issue(GATE)
    site.retire(GATE)
    assert site.review(GATE, renewed) == "" and not is_revoked(site.main, renewed)
    site.main.kho("cert", "revoke", trusted)
    site.retire(GATE)
    assert is_revoked(site.main, renewed)
    site.review(GATE, renewed, reissue=consent, expect=1)


@pytest.mark.slow
def test_a_renamed_host_gets_a_new_certificate(site):
    old, renamed = site.issue(GATE), "portal service tax"
    site.retire(renamed)
    assert site.review(renamed, old) == renamed
    assert site.review(renamed, site.issue(renamed)) == ""


@pytest.mark.slow
def test_a_certificate_that_was_installed_by_hand_is_revoked_with_its_holder(site):
    installed, elsewhere = site.ca.issue("service", "tax", out="one"), site.ca.issue("service", "tax", out="two")
    foreign = site.ca.issue("service", "police")
    assert (site.review(GATE, foreign), site.review(GATE, installed)) == (GATE, "")
    site.retire()
    assert [is_revoked(site.main, certs) for certs in (installed, elsewhere, foreign)] == [True, False, False]


@pytest.mark.slow
def test_a_target_gets_every_revocation(site):
    spare, backup = site.new_cluster("spare"), "ops service kho-backup"
    site.targets = [spare.cluster]
    by_hand, removed = site.issue(GATE), site.issue(backup)
    site.main.kho("cert", "revoke", by_hand)
    site.retire(backup)
    assert is_revoked(spare, by_hand)
    spare.members[0].stop()
    site.retire(backup)
    site.targets = []
    assert "may still accept" in site.retire(expect=3)
    assert is_revoked(site.main, removed)
    spare.members[0].start()
    site.retire()
    assert is_revoked(spare, removed)

    site.retire(targets=["127.0.0.1:1"], expect=3)
    site.retire(forget_target="127.0.0.1:1")


@pytest.mark.slow
def test_every_run_fails_until_a_node_has_the_revocation(site, clusters):
    nodes = [clusters.member(name, certs=site.ca.issue("node", name)) for name in "abc"]
    site.main = clusters.of(nodes, partitions=16)
    site.issue(GATE)
    nodes[2].stop()
    assert "have not received it: c;" in site.retire(expect=3)
    assert "may still allow withdrawn access: c." in site.retire(expect=3)
    nodes[2].start()
    site.main.kho("repair")
    site.retire()
    nodes[2].stop()
    site.retire()


@pytest.mark.slow
def test_a_withdrawal_outlasts_a_rename_and_a_restore(site):
    site.apply("people")
    site.main.kho("grant", "rm", "dpo", "people")
    site.main.kho("auditor", "rm", "ops", "--yes")
    site.main.kho("collection", "rename", "people", "citizens")
    refusal = "since the last run: auditor ops; citizens grant dpo purpose=work."
    assert refusal in site.apply("citizens", start_over=True, expect=1)
    site.main.kho("backup", "create", path("backup"), "--unencrypted")
    site.main = site.new_cluster("restored")
    site.main.kho("collection", "drop", "records", "--permanent", "--yes")
    site.main.kho("restore", path("backup"), "--yes")
    assert refusal in site.apply("citizens", expect=1)
    site.apply("citizens", start_over=True)


@pytest.mark.slow
def test_the_targets_policy_locks_no_service_out_after_a_failover(site):
    source = site.new_cluster("source")
    source.kho("collection", "create", "people")
    source.grant("tax", "people", "read")
    source.kho("mirror", "sync", "people", "--to", site.main.cluster)
    site.apply("local")
    source.kho("cluster", "fence", "--yes")
    site.main.kho("mirror", "promote", "people", "--accept-grants", "--accept-lost-source", "--yes")
    for _ in range(2):
        assert "lacks the collection people" in site.apply("local", expect=1)
    site.apply("people")
    grants = site.main.kho("grant", "ls").text
    assert "people" in grants and "local" not in grants, "deleting a section still withdraws its grants"


def test_a_mirror_is_an_admin_of_its_target_alone(site):
    spare, holder = site.new_cluster("spare"), "link admin mirror-link"
    site.targets.append(spare.cluster)
    certs = site.issue(holder)
    assert is_revoked(site.main, certs)
    site.main = site.new_cluster("reinstalled")
    for _ in range(2):
        site.retire(holder)
    assert site.review(holder, certs) == ""
    assert (is_revoked(site.main, certs), is_revoked(spare, certs)) == (True, False)
    spare.kho("cert", "revoke", certs)
    assert "mirror-link on link was revoked" in site.review(holder, certs, expect=1)
