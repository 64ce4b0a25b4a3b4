"""The runbook replaces a lost backup machine, and the guides name what a recovery needs in time."""

import os
import shutil
import time
from pathlib import Path

import pytest

import locked_bucket
from clusters import issue
from copies import records
from guide import GUIDES, blocks
from harness import AGENT, BIN, KHO, PROBE, ROOT, Program, path, run, say, wait_for
from locked_bucket import BUCKET, offsite

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(900)]
SAVED = "srv/backup", "--key-file", "backup.keys"
PATIENCE = 180


@pytest.mark.slow
def test_the_jobs_continue_on_a_new_machine(clusters):
    def work(key):
        cluster.kho("put", "records", key, "value")
        cluster.kho("backup", "create", *SAVED, within=PATIENCE)
        cluster.kho("audit", "collect", "srv/audit", "--certs", auditor, within=PATIENCE)

    def follow(commands):
        commands = commands.replace("/usr/share/kho", '"$DIST"').replace("/srv", "srv")
        run("bash", "-ec", commands, within=PATIENCE, environment={
            "DIST": ROOT + "/node/dist", "PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": cluster.cluster})

    def status():
        return cluster.kho(*PROBE, "--json", expect=None).json()

    def changed_directories():
        report = status()
        return {one["key"] for one in report["problems"] + report["warnings"] if one["code"] == "directory_changed"}

    locked_bucket.start()
    cluster, auditor = clusters.loopback("a"), issue("auditor", "vault")
    cluster.kho("auditor", "add", "vault")
    status()
    run(KHO, "key", "add", "backup.keys")
    shutil.copy(auditor + "/ca.pem", path())
    os.mkdir(path("srv"))
    work("copied")
    for job in "backup", "audit":
        offsite("copy", "srv/" + job, f"{BUCKET}/vault/{job}", "90")
    work("not-copied")
    time.sleep(1)  # The runbook's time has whole seconds.

    say("the machine is replaced")
    shutil.rmtree(path("srv"))
    fetch, waive = blocks("runbook.md", "The backup machine is lost")
    follow(fetch)
    jobs = [Program(AGENT, *words, "--cluster", cluster.cluster)
            for words in (("backup", *SAVED, "--interval", "1s"), ("audit", "srv/audit", "--certs", auditor))]
    wait_for("both reports", lambda: changed_directories() == {"volumes/vault", "directory/1"}, PATIENCE)
    follow(waive)
    wait_for("a healthy cluster", lambda: not changed_directories() and status()["health"] == "healthy", PATIENCE)
    for job in jobs:
        job.stop(within=PATIENCE)

    work("later")
    run(KHO, "audit", "verify", "srv/audit", "--ca", "ca.pem")
    for name, point, keys in ("first", ("--point", "1"), {"copied"}), ("last", (), {"copied", "not-copied", "later"}):
        cluster.kho("restore", *SAVED, "records", "--as", name, *point)
        assert records(cluster, name).keys() == keys


def section(page, heading):
    return Path(GUIDES, page).read_text(encoding="utf-8").split("## " + heading)[1].split("\n## ")[0]


def test_the_guides_prepare_each_step_before_it_is_needed():
    offline = section("backup.md", "Start the copies")
    for name in {*os.listdir(ROOT + "/node/dist/ansible/example"), "kho_packages"} - {"policy.conf"}:
        assert f"`{name}`" in offline

    recovery = section("runbook.md", "Ransomware")
    assert recovery.index("site.yml") < recovery.index("export KHO_CONFIG") < recovery.index("kho restore")

    deployment = Path(GUIDES, "deploy.md").read_text(encoding="utf-8")
    assert deployment.index("/var/lib/private/kho-backup") < deployment.index("ansible-playbook")
