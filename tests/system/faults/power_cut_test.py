"""Whatever a command has written or removed survives a power cut at its end, also under its name.

Add each new command that writes a file. tests/crash covers the files of a running node."""

import os
import re
import shutil

import pytest

from clusters import issue
from copies import load
from harness import BIN, PROBE, ROOT, add_cleanup, path, reserve_ports, run
from power_cuts import at_risk
from preloading import clock_ahead
from system_python import SYSTEM_PYTHON, need_cryptography

pytestmark = [pytest.mark.skipif(not shutil.which("strace"), reason="it needs strace"),
              pytest.mark.unsanitized]  # LeakSanitizer does not work in a traced process.

# These files matter only to running processes, or are rebuilt if they are lost.
EXPENDABLE = re.compile(r"cache/.*|.*/(lock(-\w+)?|pid|log|periods)")


@pytest.fixture(autouse=True)
def programs(clusters):
    os.environ["PATH"] = BIN + os.pathsep + os.environ["PATH"]


def check_durable(script, **options):
    """Runs each line as a command of its own, so that no later sync can make up for a missing one."""
    risks = {(line.strip(), name, risk) for line in script.strip().splitlines()
             for name, risk in at_risk("sh", "-c", line, within=180, **options) if not EXPENDABLE.fullmatch(name)}
    assert sorted(risks) == []


def test_the_trace_shows_each_kind_of_risk():
    assert at_risk("sh", "-c", "echo >a; sync .") == {("a", "contents")}
    assert at_risk("sh", "-c", "echo >b; sync b .; mv b c") == {("c", "name")}
    assert at_risk("sh", "-c", "echo >d; mv d e; sync e .") == {("e", "torn")}
    assert at_risk("sh", "-c", "mkdir f; echo >f/g; sync f/g f") == {("f", "name")}
    assert at_risk("rm", "a") == {("a", "name")}


def test_keys_certificates_and_data_directories():
    os.mkdir(path("elsewhere"))
    os.symlink("elsewhere/keys", path("link"))
    check_durable("""
        kho ca create pki --admin lan --node a
        kho cert issue service tax --ca pki
        kho cert issue auditor main --ca pki --out elsewhere/auditor/
        kho ca create second
        kho ca rotate second
        kho ca retire second
        kho key add elsewhere/keys
        kho key add link
        kho-s3 add-key access-keys scanner
        kho-node init elsewhere/data --shards 2""")


def test_the_ca_of_etcd():
    """The second certificate revokes the first."""
    need_cryptography()
    run("openssl", "req", "-new", "-newkey", "ed25519", "-noenc", "-subj", "/CN=any", "-keyout", "key", "-out", "request")
    check_durable(2 * f"'{SYSTEM_PYTHON}' -B '{ROOT}/node/dist/ansible/etcd_ca.py' pki/etcd holders issue 'ops jobs' <request\n")


def test_files_from_a_cluster(clusters):
    node = clusters.member("a").start()
    os.environ.update(KHO_CLUSTER=node.address, AUDITOR=issue("auditor", "main"))
    run("sh", "-c", "mkdir elsewhere && echo old >elsewhere/map && ln -s elsewhere/map map && ln -s elsewhere/new dangling")
    check_durable("kho cluster init $KHO_CLUSTER --names a --partitions 8 --out map")

    run("sh", "-ec", """kho collection create people; kho put people lan 1; kho put people minh 2
                        kho collection create scans --objects; kho put scans passport 3; kho auditor add main""")
    check_durable("""
        kho cluster map --out saved.map
        kho get people lan value
        kho get people lan dangling
        kho get scans passport object
        kho get people lan >elsewhere/value
        kho get scans passport >>elsewhere/object
        kho policy export >policy.conf
        kho ls people --json >keys.json
        kho export people people.kho
        kho export people - --format records >redirected
        kho feed people --cursor cursor >elsewhere/changes
        kho debug bundle bundle.json --deadline 10s
        kho erase people minh --receipt receipts
        kho audit collect archive --certs "$AUDITOR"
        kho audit collect archive --certs "$AUDITOR" """)


def test_an_archive_that_the_playbook_sets_aside():
    with open(ROOT + "/node/dist/ansible/tasks/jobs.yml") as tasks:
        script = re.search(r"name: Set aside.*?shell: \|\n(.*?)\n  when:", tasks.read(), re.S)[1]
    values = {"job_directories": "archive", "as_job": "", "cluster_id": "new"}
    script = "systemctl() { :; }\n" + re.sub(r"{{ (\w+).*?}}", lambda match: values[match[1]], script)

    run("sh", "-c", "mkdir archive; cd archive; seq 20 | tee head maps 0000000001.log")
    assert at_risk("sh", "-c", script) == set()
    aside, = os.listdir(path("archive"))
    assert len(os.listdir(path("archive", aside))) == 3


def test_backups_and_their_removal(clusters):
    cluster = clusters.loopback("a")
    os.environ["KHO_CLUSTER"] = cluster.cluster
    cluster.kho(*PROBE)
    load(cluster, "records", range(5000), "first")
    check_durable("""
        kho key add keys
        kho backup create backup --key-file keys --lanes 2
        kho backup create backup --key-file keys
        kho backup create backup --key-file keys --full""")

    assert os.path.exists(path("backup", "records.000001.piece.0"))
    check_durable("kho backup prune backup --key-file keys --own-clock --retention 30d", environment=clock_ahead(days=40))
    assert not os.path.exists(path("backup", "records.000001.piece.0"))


def test_a_local_cluster():
    reserve_ports(path("trial"))
    add_cleanup(lambda: run("kho", "local", "down", "--dir", "trial", expect=None))
    risks = at_risk("sh", "-c", "kho local up --dir trial --nodes 1 --secure --s3 && kho local down --dir trial", within=180)
    assert [one for one in risks if "/data/" not in one[0] and not EXPENDABLE.fullmatch(one[0])] == []
