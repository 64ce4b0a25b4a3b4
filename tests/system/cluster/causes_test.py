"""The status and the commands name an obstacle and a way past it, and the pages name no legal case."""

import os
import pathlib
import re
import shlex
import urllib.request

import pytest

from advice import findings, follow_status, snapshot
from clusters import issue
from harness import AGENT, KHO, Program, await_replicas, path, run, sandboxes, wait_for
from members import free_ports
from preloading import clock_ahead


def finding(cluster, code):
    report = snapshot(cluster)
    return next((one for one in report["problems"] + report["warnings"] if one["code"] == code), None)


def words(result):
    return " ".join(result.text.split())


@pytest.fixture
def stranded(clusters):
    """A cluster whose node c has died with records of `scratch`, which has one replica."""
    cluster = clusters.of([clusters.member(name) for name in "abc"], partitions=16)
    cluster.kho("collection", "create", "scratch", "--replicas", "1")
    pathlib.Path(path("lines")).write_text("x\n" * 100)
    cluster.kho("import", "scratch", "lines", "--format", "lines")
    cluster.kho("put", "records", "k", "v")
    await_replicas(cluster)
    return cluster


def test_a_dropped_collection_that_blocks_a_replacement_is_named(clusters, stranded):
    stranded.kho("collection", "drop", "scratch", "--yes")
    stranded.members[2].kill()
    obstacle = "the collection scratch in the trash has only 1 replica, and needs node c"
    namesake = clusters.member("c2", certs=issue("node", "c")).start()
    assert obstacle in words(stranded.kho("node", "replace", "c", "c", namesake.address, expect=None))

    replace = "node", "replace", "c", "d", clusters.member("d").start().address
    refused = words(stranded.kho(*replace, expect=3, within=120))
    assert obstacle in refused and obstacle in finding(stranded, "collection_stranded")["message"]
    assert snapshot(stranded)["next"]["command"].startswith(re.search(r"'(kho trash empty \S+)'", refused)[1])
    follow_status(stranded, "empty_stranded", "--yes")
    stranded.kho(*replace, within=120)
    assert stranded.kho("get", "records", "k").out == b"v"


@pytest.mark.slow
def test_a_collection_in_use_keeps_the_records_that_survive(clusters, stranded):
    stranded.members[2].kill()
    replace = "node", "replace", "c", "d", clusters.member("d").start().address
    assert "scratch has only 1 replica" in words(stranded.kho(*replace, expect=3, within=120))
    empty = clusters.member("c2", certs=issue("node", "c")).start()
    follow_status(stranded, "outlive_stranded", **{"HOST:PORT": empty.address})
    stranded.kho("cluster", "accept-loss", "--yes", within=120)
    stranded.kho(*replace, within=120)
    assert stranded.kho("get", "records", "k").out == b"v"
    assert 0 < len(stranded.kho("ls", "scratch").out.splitlines()) < 100


@pytest.mark.slow
def test_a_hold_that_blocks_a_replacement_does_not_show_its_case(clusters, stranded):
    stranded.kho("hold", "add", "bribery.17", "scratch")
    stranded.kho("collection", "drop", "scratch", "--yes")
    stranded.members[2].kill()
    stranded.kho("node", "replace", "c", "d", clusters.member("d").start().address, expect=3, within=120)
    problem = finding(stranded, "collection_stranded")
    assert "the collection of a legal hold has only 1 replica" in problem["message"]
    assert "bribery" not in str((problem, snapshot(stranded)["next"]))


def test_a_plan_warns_if_a_drain_puts_replicas_into_one_zone(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abcd"], zones="xxyz", partitions=16)
    for node, codes in ("b", []), ("d", ["zones_shared"]):
        plan = cluster.kho("node", "drain", node, "--plan", "--json").json()
        assert [one["code"] for one in plan["warnings"]] == codes
    assert "2 zones for 3 replicas" in words(cluster.kho("node", "drain", "d", "--plan"))
    assert "now in 2 zones" in words(cluster.kho("node", "drain", "d", within=120))


def test_the_certificate_of_a_job_that_is_not_connected_is_watched(clusters):
    cluster = clusters.loopback("a")
    cluster.kho("put", "records", "k", "v")
    snapshot(cluster)
    certs = sandboxes[-1].ca.issue("service", "copier", lifetime="6h")
    for collection, right in ("records", "list"), ("kho.health", "write"):
        cluster.kho("grant", "add", "copier", collection, right, "--purpose", "backup", "--until", "1y")

    def expiring():
        """Backs up, and returns the findings about certificates after 5 hours and 20 minutes."""
        cluster.kho("backup", "create", "backups", "--unencrypted", "--certs", certs)
        report = run(KHO, "--cluster", cluster.cluster, "status", "--deadline", "20s", "--no-probe", "--json",
                     environment=clock_ahead(seconds=320 * 60), expect=None).json()
        return [one for one in report["problems"] + report["warnings"] if one["code"] == "certificate_expiring"]

    warning, = expiring()
    assert warning["message"].startswith("The certificate of service copier expires at")
    run(KHO, *shlex.split(warning["command"])[1:], "--out", certs)
    assert expiring() == [], "the next backup reports the renewal"


def test_an_abandoned_trial_restore_is_named(clusters):
    cluster = clusters.loopback("a")
    pathlib.Path(path("lines")).write_text("".join(os.urandom(500).hex() + "\n" for _ in range(4000)))
    cluster.kho("import", "records", "lines", "--format", "lines")
    cluster.kho("backup", "create", "backups", "--unencrypted")
    restore = Program(KHO, "restore", "backups", "records", "--as", "trial", "--yes", "--max-rate", "64K",
                      "--cluster", cluster.cluster)
    wait_for("the copy", lambda: "filling" in cluster.kho("collection", "ls", "--all").text, 60)
    restore.process.kill()
    restore.wait(expect=None)

    assert finding(cluster, "trial_incomplete")["message"].startswith("The trial restore into trial.restoring-")
    follow_status(cluster, "drop_trial", "--yes")
    assert findings(snapshot(cluster), "warnings") == ["no_auditor"]


def test_the_pages_name_no_case_after_the_release_of_a_hold(clusters):
    cluster = clusters.loopback("a")
    cluster.kho("put", "records", "k", "v")
    cluster.kho("hold", "add", "bribery.17", "records", "k")
    tag = cluster.kho("hold", "ls", "--json").json()["holds"][0]["copy"].rpartition(".")[2]
    snapshot(cluster)
    monitor, job = ("127.0.0.1:%d" % port for port in free_ports(2))
    Program(AGENT, "monitor", "--listen", monitor, "--cluster", cluster.cluster, "--interval", "1s",
            "--certs", issue("monitor", "watcher"))
    Program(AGENT, "backup", "backups", "--unencrypted", "--interval", "1s", "--listen", job, "--cluster", cluster.cluster)
    wait_for("a backup", lambda: cluster.kho("get", "kho.health", "job/holds", expect=None).code == 0, 60)
    cluster.kho("hold", "release", "bribery.17", "--yes")

    def fetch(url):
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open("http://" + url) as response:
                text = response.read().decode()
        except OSError:
            return ""
        assert "bribery" not in text, url
        return text

    for url in job + "/metrics", monitor + "/metrics", monitor + "/status.json":
        wait_for("the alarm in " + url, lambda: "kho.hold." + tag in fetch(url), 120)
    assert "bribery.17" in finding(cluster, "backup_alarm")["message"], "an admin sees the whole name"
