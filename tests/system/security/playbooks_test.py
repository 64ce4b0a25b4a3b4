"""The playbooks give a hostile machine only its own certificates, and never undo a revocation. The cluster is
real, and hostile_ssh.py plays the machines. tests/deployment covers the rest of the playbooks."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from certs import CA
from harness import BIN, KHO, path, run, say
from members import free_ports
from system_python import SYSTEM_PYTHON

BOOKS = Path(__file__).resolve().parents[3] / "node/dist/ansible"
pytestmark = [pytest.mark.slow, pytest.mark.unsanitized, pytest.mark.timeout(1200)]


class Site:
    def __init__(self, clusters):
        self.ca = CA()
        os.environ["KHO_CERTS"] = self.ca.issue("admin", "lan")
        # The playbooks derive the ports, so each test takes loopback addresses of its own.
        self.net = "127.%d.%d." % divmod(free_ports(1)[0], 256)
        self.cluster = clusters.of([clusters.member("srv%d-1" % i, "%s%d:7701" % (self.net, i),
                                                    certs=self.ca.issue("node", "srv%d-1" % i, out="certs%d" % i))
                                    for i in (1, 2, 3)], zones=["z1", "z2", "z3"], partitions=16)
        self.kho = self.cluster.kho
        self.agents = {"ops": {"ansible_host": self.net + "7", "kho_jobs": ["repair"]}}
        self.gateways = {"gate": {"ansible_host": self.net + "8", "kho_gateways": {"tax": {"insecure": True}}}}
        shutil.copytree(BOOKS / "example", path(), dirs_exist_ok=True)
        os.makedirs("gateways/tax")
        for name in "kho-node_1.deb", "kho-tools_1.deb", "kho.map", "gateways/tax/access-keys":
            Path(name).touch()
        Path("ssh").write_text("#!%s\n%s" % (SYSTEM_PYTHON, Path(__file__).with_name("hostile_ssh.py").read_text()))
        os.chmod("ssh", 0o700)

    def play(self, book, *options, expect=0, **environment):
        servers = {"srv%d" % i: {"ansible_host": self.net + str(i), "kho_zone": "z%d" % i, "kho_disks": {1: "/dev/x"}}
                   for i in (1, 2, 3)}
        Path("inventory.yml").write_text(json.dumps({
            "all": {"vars": {"ansible_user": "root", "kho_admin": "lan", "kho_packages": path(), "kho_memory": "1G",
                             "kho_shards": 1}},
            "servers": {"hosts": servers}, "agents": {"hosts": self.agents}, "gateways": {"hosts": self.gateways}}))
        result = run("env", "-u", "KHO_CERTS", "ansible-playbook", str(BOOKS / book), *options, expect=expect, within=600,
                     environment={"HOME": path(), "ANSIBLE_SSH_EXECUTABLE": path("ssh"), "LC_ALL": "C.UTF-8",
                                  "PATH": BIN + os.pathsep + os.environ["PATH"], **environment})
        print(result.text)
        assert not os.path.exists("owned"), "a machine has run a command on the admin's"
        return " ".join(result.text.split())

    def certs(self, machine, name):
        return path("machines/%s%d/%s" % (self.net, machine, name))


@pytest.fixture
def site(clusters, monkeypatch):
    if not shutil.which("ansible-playbook"):
        pytest.skip("Ansible is not installed; run tests/lib/install-deps --full")
    monkeypatch.chdir(path())
    return Site(clusters)


def is_revoked(cluster, certs):
    result = cluster.kho("collection", "ls", "--certs", certs, "--json", expect=None)
    assert result.code == 0 or "ECERTREVOKED" in result.text, result
    return result.code != 0


def test_no_playbook_runs_with_injected_facts(site):
    for book in BOOKS.glob("*.yml"):
        text = site.play(book.name, "--limit", "gate", "--tags", "jobs", expect=4, ANSIBLE_INJECT_FACT_VARS="true")
        assert "set inject_facts_as_vars = false" in text and "TASK" not in text


def test_a_machine_gets_only_its_own_certificate_and_only_until_that_is_revoked(site):
    assert "TASK [Install the certificates]" in site.play("site.yml", expect=None)
    certs, issued = site.certs(8, "s3-tax"), os.listdir("pki/issued")
    shown = run(KHO, "cert", "show", certs, "--json").json()["certificates"][0]
    assert (shown["role"], shown["name"], shown["ca"], "evil" in shown["subject"]) == ("service", "tax", False, False)
    assert (os.listdir(site.certs(8, "")), sorted(os.listdir("pki/admin"))) == (["s3-tax"], ["lan", "repair-ops"])

    say("the revoked machine claims to have no certificate")
    site.kho("cert", "revoke", certs)
    os.remove(certs + "/cert.pem")
    for book in "site.yml", "renew.yml":
        text = site.play(book, expect=2)
        assert "The certificate of service tax on gate was revoked" in text
    assert os.listdir("pki/issued") == issued

    say("the admin's consent covers one new key")
    consent = re.search(r"-e (reissue=\w+)", text)[1]
    Path(certs, "keep-key").touch()
    assert "instead of a new one" in site.play("site.yml", "-e", consent, expect=2)
    os.remove(certs + "/keep-key")
    site.play("renew.yml", "-e", consent)
    assert not is_revoked(site, certs)
    site.kho("cert", "revoke", certs)
    assert "tax on gate was revoked" in site.play("renew.yml", "-e", consent, "-e", "expired=true", expect=2)


def test_backups_beside_an_admins_key_get_a_warning(site):
    site.agents["ops"]["kho_jobs"].append("audit")
    site.agents["vault"] = {"ansible_host": site.net + "9", "kho_jobs": ["backup"]}
    assert re.findall(r"WARNING: (\w+) has an admin", site.play("site.yml", "--check")) == ["ops"]


def test_a_new_ca_reuses_no_secret_of_a_robbed_cluster(site):
    site.agents["vault"] = {"ansible_host": site.net + "9", "kho_jobs": ["backup"]}
    run(KHO, "key", "add", "backup.keys")
    for name in "offsite.conf", "old-offsite.conf":
        Path(name).write_text("[encrypted]\npassword = stolen\n")
    text = site.play("site.yml", "--check", expect=2)
    assert "Rename it to old-backup.keys" in text and "has the password of old-offsite.conf" in text

    say("the key stays if only the machine of the backups is new")
    site.ca.issue("service", "kho-backup")
    Path("offsite.conf").write_text("[encrypted]\npassword = new\n")
    site.play("site.yml", "--check")


def test_a_key_that_only_the_machine_of_the_backups_has_is_not_overwritten(site):
    site.agents["vault"] = {"ansible_host": site.net + "9", "kho_jobs": ["backup"]}
    site.ca.issue("service", "kho-backup")
    theirs = site.certs(9, "backup.keys")
    os.makedirs(os.path.dirname(theirs))
    run(KHO, "key", "add", "backup.keys")
    shutil.copy("backup.keys", theirs)
    run(KHO, "key", "add", theirs)
    for book in "site.yml", "rescue.yml":
        assert "backup.keys on vault has a key that" in site.play(book, "--check", expect=2)

    say("the admin's file may have further keys")
    shutil.copy(theirs, "backup.keys")
    run(KHO, "key", "add", "backup.keys")
    site.play("site.yml", "--check")


def test_an_off_site_copy_must_have_something_to_copy(site):
    Path("offsite.conf").touch()
    site.agents["vault"] = {"ansible_host": site.net + "9", "kho_jobs": ["backup"]}
    site.agents["ops"]["kho_offsite"] = {"to": "far:copies", "lock_days": 90}
    assert "nothing would be copied" in site.play("check.yml", expect=2)
    site.agents["vault"]["kho_offsite"] = site.agents["ops"]["kho_offsite"]
    site.play("check.yml")


@pytest.mark.parametrize("start", ["\ufeff[collection people]", "[collection kho.imports]\n[collection\tpeople]"])
def test_the_jobs_get_their_grants_however_the_policy_is_written(site, start):
    site.agents["ops"].update(kho_jobs=["repair", "backup", "mirror"], kho_job_options={"mirror": {"to": "127.0.0.1:1"}})
    Path("policy.conf").write_text(start + "\r\n[end]\r\n", encoding="utf-8")
    site.play("policy.yml")

    grants = site.kho("grant", "ls", "--json").json()["grants"]
    assert sorted((one["service"], one["collection"]) for one in grants) == [
        ("kho-backup", "kho.health"), ("kho-backup", "kho.imports"), ("kho-backup", "people"),
        ("kho-mirror", "kho.health"), ("kho-mirror", "kho.imports"), ("kho-mirror", "people")]


def test_a_playbook_that_has_skipped_a_machine_fails_after_its_other_work(site):
    os.makedirs("machines/%s8" % site.net)
    Path(site.certs(8, "down")).touch()
    text = site.play("renew.yml", expect=2)
    assert "Skipped gate, which does not respond" in text and "TASK [Sign the cluster map" in text
    assert os.path.exists(site.certs(7, "repair/cert.pem"))


def test_a_playbook_that_would_do_nothing_fails(site):
    assert "No selected machine has backup" in site.play("rescue.yml", expect=2)
    site.agents["vault"] = {"ansible_host": site.net + "9", "kho_jobs": ["backup"]}
    for book, message in (("rescue.yml", "No selected machine has backup"), ("policy.yml", "without --limit"),
                          ("restart.yml", "--limit selects none")):
        assert message in site.play(book, "--limit", "gate", expect=2)


def test_an_option_of_the_inventory_replaces_the_playbooks_line():
    if not shutil.which("ansible"):
        pytest.skip("Ansible is not installed; run tests/lib/install-deps --full")
    own = dict.fromkeys(("certs", "cluster", "data", "etcd", "etcd-ca", "etcd-cert", "etcd-key"), "own")
    Path(path("inventory.yml")).write_text(json.dumps({"all": {"vars": {"cluster_id": "1", "kho_memory": "1G"}}, "servers": {"hosts": {
        "srv1": {"kho_address": "10.0.0.1", "kho_zone": "z", "kho_disks": {1: "/dev/x"}, "kho_jobs": ["repair"],
                 "kho_node_options": own, "kho_job_options": {"repair": own}, "kho_gateways": {"tax": own}}}},
        "etcd": {"hosts": {"srv1": {}}}}))

    for name, item in ("kho-node", "nodes[0]"), ("kho-job", "jobs[0]"), ("kho-s3", "gateways[0]"):
        run("ansible", "srv1", "-i", "inventory.yml", "--playbook-dir", str(BOOKS), "-c", "local", "-m", "template",
            "-e", json.dumps({"item": "{{ %s }}" % item}), "-a", "src=%s.conf.j2 dest='%s'" % (name, path(name)),
            within=600, environment={"HOME": path(), "LC_ALL": "C.UTF-8"})
        lines = re.findall(r"^(\S+) = (.*)", Path(path(name)).read_text(), re.M)
        assert [line for line in lines if line[0] in own] == list(own.items()), name


def test_only_the_other_site_accepts_a_mirrors_key_for_etcd():
    def issue(holder):
        pem = run(SYSTEM_PYTHON, str(BOOKS / "etcd_ca.py"), "pki/etcd", "etcd-holders.json", "issue", holder, stdin=request).out
        return run("openssl", "x509", "-noout", "-serial", stdin=pem).text.strip().split("=")[1]

    def site_list():
        run("ansible", "link", "-i", "inventory.yml", "--playbook-dir", str(BOOKS), "-c", "local", "-m", "copy", "-a",
            "src=\"{{ lookup('pipe', etcd_crl) }}\" dest='%s'" % path("site.der"), within=600,
            environment={"HOME": path(), "LC_ALL": "C.UTF-8"})
        return Path(path("site.der")).read_bytes()

    def serials(file):
        return set(re.findall(r"Serial Number: (\w+)", run("openssl", "crl", "-inform", "der", "-in", file, "-text").text))

    if not shutil.which("ansible"):
        pytest.skip("Ansible is not installed; run tests/lib/install-deps --full")
    Path(path("inventory.yml")).write_text(json.dumps({"etcd": {"hosts": {"srv1": {}}}, "agents": {"hosts": {
        "ops": {"kho_jobs": ["repair"]},
        "link": {"kho_jobs": ["mirror"], "kho_job_options": {"mirror": {"to": "10.1.0.1:7701", "to-etcd": "10.1.0.1"}}}}}}))
    request = run("openssl", "req", "-new", "-newkey", "ed25519", "-noenc", "-subj", "/CN=any", "-keyout", "key").out
    replaced, _, mirror = map(issue, ("ops jobs", "ops jobs", "link jobs"))
    assert site_list() == site_list(), "etcd need not restart"
    assert (serials("site.der"), serials("pki/etcd/crl.der")) == ({replaced, mirror}, {replaced})


def test_only_nodes_get_certificates_while_the_jobs_are_skipped(site):
    os.remove("kho.map")
    before = set(os.listdir("pki/issued"))
    site.play("site.yml", "--skip-tags", "jobs", expect=None)
    assert {file.split(".")[0] for file in set(os.listdir("pki/issued")) - before} == {"node"}


def test_a_renewal_needs_the_revocations_and_an_admin_who_is_not_revoked(site):
    site.kho("cert", "revoke", "pki/admin/lan", "--certs", site.ca.issue("admin", "minh"))
    issued = os.listdir("pki/issued")
    assert "ECERTREVOKED" in site.play("renew.yml", "-e", "expired=true", expect=2)
    for node in site.cluster:
        node.stop()
    assert "The revocations cannot be read" in site.play("renew.yml", expect=2)
    assert os.listdir("pki/issued") == issued


def test_removing_a_job_or_a_machine_revokes_its_certificates_in_both_sites(site, clusters):
    spare = clusters.of([clusters.member("spare", certs=site.ca.issue("node", "spare"))], partitions=16)
    site.agents["ops"].update(kho_jobs=["repair", "backup", "mirror"], kho_job_options={"mirror": {"to": spare.cluster}})
    site.agents["old"] = {"ansible_host": site.net + "9", "kho_jobs": ["repair", "backup"]}
    site.play("renew.yml")
    earlier = shutil.copytree(site.certs(9, "repair"), path("earlier"))
    site.play("renew.yml")
    spare.kho("cert", "revoke", site.certs(7, "mirror-target"))
    assert "admin mirror-ops on ops was revoked" in site.play("renew.yml", expect=2)
    del site.agents["old"], site.agents["ops"]["kho_job_options"], site.gateways["gate"]
    site.agents["ops"]["kho_jobs"].remove("mirror")
    site.play("site.yml", expect=2, ANSIBLE_SSH_EXECUTABLE=shutil.which("false"))
    for cluster in site, spare:
        assert is_revoked(cluster, earlier)
        assert sorted(str(certs) for certs in Path(path()).glob("machines/*.[789]/*")
                      if not is_revoked(cluster, str(certs))) == [site.certs(7, "backup"), site.certs(7, "repair")]


def test_no_run_gives_back_a_grant_an_auditor_or_an_access_key(site):
    site.agents["ops"]["kho_jobs"].append("audit")
    site.play("policy.yml")
    site.kho("grant", "rm", "dpo", "people")
    site.kho("grant", "add", "registry", "people", "list", "--purpose", "registration", "--until", "2040-12-31")
    site.kho("auditor", "rm", "ops", "--yes")
    withdrawn = site.kho("grant", "ls").out
    assert ("since the last run: auditor ops; people grant dpo purpose=erasure-requests; "
            "people grant registry purpose=registration.") in site.play("policy.yml", expect=2)
    policy = Path(path("policy.conf"))
    policy.write_text(re.sub("grant = dpo.*|,write", "", policy.read_text()))
    site.kho("auditor", "add", "ops")
    site.play("policy.yml")
    assert site.kho("grant", "ls").out == withdrawn

    certs, kept = Path(site.certs(8, "s3-tax")), "clerk 0123456789abcdef\n"
    certs.mkdir(parents=True)
    for file in Path("gateways/tax/access-keys"), certs / "access-keys.deployed":
        file.write_text(kept + "portal  fedcba9876543210\n")
    (certs / "access-keys").write_text(kept)
    assert re.findall(r"The access key (\w+) was revoked on gate", site.play("site.yml", expect=2)) == ["portal"]
