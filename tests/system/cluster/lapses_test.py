"""A protection that has lapsed makes the cluster degraded, and the status, the page's data and the
alerts report the same findings."""

import json
import os
import re
import shlex
import shutil
import urllib.request

import pytest

from advice import PATIENT, findings, snapshot
from clusters import issue
from copies import confined
from harness import AGENT, KHO, PROBE, ROOT, Program, path, run, say, wait_for
from members import free_ports
from passing_time import Job
from preloading import clock_ahead
from raw_objects import connect

DAY_NS = 86400 * 10 ** 9


@pytest.fixture
def cluster(clusters):
    cluster = clusters.loopback("a")
    cluster.kho("put", "records", "k", "v")
    assert snapshot(cluster)["health"] == "healthy", "a cluster that never had backups is healthy"
    return cluster


def status_later(cluster, expect):
    return run(KHO, "--cluster", cluster.cluster, *PATIENT, "--no-probe", "--json",
               environment=clock_ahead(days=10), expect=expect).json()


def job(cluster, *args):
    return Program(AGENT, *args, "--cluster", cluster.cluster)


def await_report(cluster, key):
    wait_for("the report " + key, lambda: cluster.kho("get", "kho.health", key, expect=None).code == 0, 60)


def await_problems(cluster, *expected):
    wait_for("the problems %s" % (expected,), lambda: findings(snapshot(cluster)) == list(expected), 60)


def fetch(port, target):
    try:
        with urllib.request.urlopen("http://127.0.0.1:%d%s" % (port, target), timeout=30) as response:
            return response.read().decode()
    except OSError:
        return "{}"


def check_alerts(metrics, report):
    """Checks that the shipped rules fire exactly one alert for each finding."""
    series = [{"series": name, "values": value + "+0x70"}
              for name, value in re.findall(r"^(kho_cluster_(?:problems|warnings){.*}) (\d+)$", metrics, re.M)]
    expected = [{"value": 1, "labels": '{alertname="%s", code="%s", protection="%s"}' % (
                     alert, one["code"], one["key"] or "none")}
                for kind, alert in (("problems", "KhoDegraded"), ("warnings", "KhoWarning"))
                for one in report[kind]]
    firing = ('count by (alertname, code, protection) '
              '(label_replace(ALERTS{alertstate="firing"}, "protection", "none", "protection", ""))')
    with open(path("case.yml"), "w", encoding="utf-8") as file:
        json.dump({"rule_files": [os.path.join(ROOT, "client/dist/prometheus-alerts.yml")],
                   "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [
                       {"expr": firing, "eval_time": "65m", "exp_samples": expected}]}]}, file)
    run("promtool", "test", "rules", path("case.yml"), within=120)


def test_a_first_backup_is_shown_as_running_until_it_falls_silent(cluster):
    cluster.kho("collection", "create", "scans")
    for number in range(20):
        cluster.kho("put", "scans", str(number), "-", stdin=os.urandom(1 << 20))
    backup = Program(KHO, "backup", "create", path("backup"), "--unencrypted", "--max-rate", "128K", "--cluster", cluster.cluster)
    wait_for("the small collection's backup", lambda: snapshot(cluster)["jobs"]["backups"], 120)
    status = snapshot(cluster)
    assert (status["health"], findings(status), status["jobs"]["first_backups"]) == ("healthy", [], ["scans"])
    assert "the first backup of scans is running" in cluster.kho(*PATIENT).text

    backup.end()
    late = run(KHO, *PATIENT, "--json", "--cluster", cluster.cluster, environment=clock_ahead(seconds=600), expect=8).json()
    assert "backup_lapsed backup/scans" in findings(late) and late["jobs"]["first_backups"] == []


def test_collection_without_a_backup_is_degraded_until_it_is_waived(cluster):
    cluster.kho("backup", "create", path("backup"), "--unencrypted")
    cluster.kho("collection", "create", "cache")
    cluster.kho(*PATIENT)  # An empty collection has nothing to lose.
    cluster.kho("put", "cache", "k", "v")
    text = " ".join(cluster.kho(*PATIENT, expect=8).text.split())
    assert "The backup of cache has never been reported." in text, text
    assert findings(snapshot(cluster, "--certs", issue("auditor", "main"))) == ["backup_lapsed backup/cache"]
    waive = shlex.split(re.search(r"'kho (waiver add \S+) --cluster ", text)[1])
    cluster.kho(*waive, "--certs", cluster.service, expect=10)
    cluster.kho("waiver", "add", "backup/cash", expect=2)
    assert cluster.kho(*waive, "--json").json()["protections"] == ["backup/cache"]
    assert "Waived    backup/cache" in cluster.kho(*PATIENT).text
    cluster.kho("waiver", "rm", "backup/cache")
    cluster.kho(*PATIENT, expect=8)
    cluster.kho(*waive)
    assert "backup/cache" in cluster.kho("waiver", "rm", "backup", "--json").json()["protections"]
    cluster.kho(*waive)
    cluster.kho("backup", "create", path("backup"), "--unencrypted")
    assert snapshot(cluster)["jobs"]["waived"] == [], "a success ends the waiver"


def test_reports_do_not_pass_on_with_a_name(clusters, cluster):
    def credited():
        jobs = snapshot(cluster)["jobs"]
        return [[one["collection"] for one in jobs[kind]] for kind in ("backups", "mirrors")]

    spare = clusters.loopback("b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    for kind in "backup", "mirror":  # the successes end these waivers for good
        cluster.kho("waiver", "add", kind + "/records")
    backup = job(cluster, "backup", path("backup"), "records", "--unencrypted")
    await_report(cluster, "backup/to:1")
    backup.stop()
    cluster.kho("mirror", "sync", "records", "--to", spare.cluster)
    assert credited() == [["records"], ["records"]]

    say("the job's name no longer covers the collection")
    cluster.kho("collection", "rename", "records", "old", "--yes")
    assert findings(snapshot(cluster)) == ["backup_lapsed backup/old"]

    say("a new collection has neither a backup nor a mirror, even after a failed attempt")
    cluster.kho("collection", "create", "records", "--copy-of", "old")
    cluster.admit("records")
    cluster.kho("put", "records", "k", "new")
    report = snapshot(cluster)
    assert findings(report) == ["backup_lapsed backup/old", "backup_lapsed backup/records"]
    assert "mirror_lapsed mirror/records" in findings(report, "warnings") and credited() == [[], []]
    cluster.kho("backup", "create", path("backup"), "--unencrypted", expect=6)
    assert credited() == [["old"], []] and findings(snapshot(cluster)) == ["backup_lapsed backup/records"]
    cluster.kho("waiver", "add", "backup/records")
    assert snapshot(cluster)["jobs"]["waived"] == ["backup/records"]

    cluster.kho("backup", "create", path("backup"), "records", "--unencrypted", "--accept-new")
    assert findings(snapshot(cluster)) == [] and sorted(credited()[0]) == ["old", "records"]


@pytest.mark.unsanitized
def test_daemon_for_one_collection_does_not_stand_in_for_the_others(cluster):
    def start(*names):
        daemon = Job("-".join(("repair", *names)), "repair", *names, "--cluster", cluster.cluster).start()
        wait_for("the daemon's first check", lambda: daemon.events("expiry_ended") or daemon.events("standing_by"), 60)
        return daemon

    cluster.kho("collection", "set", "records", "--retention", "30d", "--yes")
    cluster.kho("collection", "create", "sessions", "--retention", "30d")
    start("records")
    assert findings(status_later(cluster, 8)) == ["repair_lapsed job/repair"]
    assert snapshot(cluster)["jobs"]["repair"] is None
    general = start()
    assert not general.events("standing_by")
    await_report(cluster, "job/repair")

    say("it does not continue a pass that is past its collection")
    general.stop()
    report = json.loads(cluster.kho("get", "kho.health", "job/repair").out)
    report["expiry"] = {"begun_at_ms": 1, "unit": 1000, "cursor": "00" * 16}
    connect(cluster, issue("admin", "raw")).put("kho.health", "job/repair", json.dumps(report).encode())
    cluster.kho("put", "sessions", "k", "v")
    assert start("sessions").events("expiry_ended")[0]["records"] == 1


def test_lapse_does_not_block_a_restart(clusters):
    cluster = clusters.loopback()
    cluster.kho("put", "records", "k", "v")
    cluster.kho("grant", "add", "copier", "records", "list", "--purpose", "mirror", "--until", "1y")
    assert findings(snapshot(cluster)) == ["mirror_lapsed mirror/records"], "the mirror may not report"
    cluster.kho("node", "ok-to-stop", "b")


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_status_page_and_alerts_show_every_dead_job(clusters, cluster):
    spare = clusters.loopback("b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    os.mkdir(path("receipts"))
    cluster.kho("auditor", "add", "main")
    jobs = [job(cluster, "backup", path("backup"), "--unencrypted", "--verify-every", "1d"),
            job(cluster, "mirror", "records", "--to", spare.cluster, *confined(cluster)), job(cluster, "repair"),
            job(cluster, "audit", path("audit"), "--verify-every", "1d", "--certs", issue("auditor", "main")),
            job(cluster, "receipts", path("receipts"))]
    lapses = ["repair_lapsed job/repair", "backup_lapsed backup/records", "mirror_lapsed mirror/records",
              "audit_lapsed audit/main", "archive_lapsed archive/main", "ledgers_lapsed job/ledgers",
              "check_lapsed job/check", "receipts_lapsed job/receipts"]
    for lapse in lapses:
        await_report(cluster, lapse.split()[1])
    await_problems(cluster)
    for one in jobs:
        one.stop(expect=None)

    say("ten days later, all three name the same findings")
    cluster.grant("police", "records", "read", until="20d")
    report = status_later(cluster, 8)
    assert (findings(report), findings(report, "warnings")) == (lapses, ["grant_ending"])
    assert all(problem["lapse"] and problem["remedy"] for problem in report["problems"])
    assert findings(status_later(spare, 8)) == ["mirror_lapsed mirror/records"], "the target shows it too"
    port, = free_ports(1)
    monitor = Program(AGENT, "monitor", "--cluster", cluster.cluster, "--listen", "127.0.0.1:%d" % port,
                      "--no-probe", "--certs", issue("monitor", "watcher"), environment=clock_ahead(days=10))
    wait_for("the same findings on the page", lambda: findings(
        json.loads(fetch(port, "/status.json")).get("snapshot") or {"problems": []}) == lapses, 60)
    check_alerts(fetch(port, "/metrics"), report)
    monitor.stop()

    say("the jobs are retired")
    for word in "backup", "mirror", "audit", "archive", "job/repair", "job/receipts":
        cluster.kho("waiver", "add", word)
    status_later(cluster, 0)


def test_jobs_that_never_ran_lapse_after_the_setup(cluster):
    status_later(cluster, 0)
    cluster.kho("auditor", "add", "main")
    cluster.kho("collection", "create", "sessions", "--retention", "30d")
    assert findings(snapshot(cluster)) == [], "the admin is still setting the cluster up"
    assert findings(status_later(cluster, 8)) == ["repair_lapsed job/repair", "audit_lapsed audit/main"]


def test_collection_that_the_mirror_leaves_out_gets_a_warning(clusters, cluster):
    spare = clusters.loopback("b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    for one in cluster, spare:
        one.kho("collection", "create", "permits")
        one.kho("put", "permits", "k", "v")
    cluster.kho("mirror", "sync", "records", "--to", spare.cluster)
    assert findings(snapshot(cluster), "warnings") == ["mirror_lapsed mirror/permits", "no_auditor"]
    assert findings(snapshot(spare), "warnings") == ["no_auditor"]
    cluster.kho("waiver", "add", "mirror/permits")
    assert findings(snapshot(cluster), "warnings") == ["no_auditor"]


def test_working_backup_does_not_hide_another(cluster):
    def start(name, every):
        return job(cluster, "backup", path(name), "--unencrypted", "--interval", every, "--verify-every", every)

    for number, name, every in (1, "daily", "1d"), (2, "monthly", "30d"):
        backup = start(name, every)
        await_report(cluster, "backup/check:%d" % number)
        backup.stop()
    cluster.kho("waiver", "add", "job/ledgers")
    report = status_later(cluster, 8)
    assert [finding for finding in findings(report) if "repair" not in finding] == [
        "backup_lapsed backup/to:1", "check_lapsed backup/check:1"]
    assert report["problems"][-2]["message"].startswith("The backup to %s:%s was last" % (os.uname()[1], path("daily")))


def back_up_once(cluster, directory, certs, every="1ms"):
    """Runs a backup job until it has reported about its target. Returns the targets' lapses. With
    the default interval a backup is due in every round, however recently the previous job ran."""
    def reports():
        return [cluster.kho("get", "kho.health", "backup/to:%s" % number, expect=None).text
                for number in (1, 2, 3, 4, "more")]

    before = reports()
    backup = job(cluster, "backup", directory, "--unencrypted", "--interval", every, "--certs", certs)
    wait_for("the report about " + directory, lambda: reports() != before, 60)
    backup.stop()
    return [finding.split()[1] for finding in findings(snapshot(cluster)) if "backup/to:" in finding]


@pytest.fixture
def archiver(cluster):
    cluster.kho("grant", "add", "archiver", "records", "list", "--purpose", "backup", "--until", "1y")
    cluster.grant("archiver", "kho.health", "write")
    return issue("service", "archiver")


@pytest.mark.slow
def test_fifth_backup_target_hides_no_other(cluster, archiver):
    def targets_later():
        return [finding.split()[1] for finding in findings(status_later(cluster, 8)) if "backup/to:" in finding]

    # The reports show only the beginning of these names, which is the same for all.
    directories = [path("d" * 130 + str(number)) for number in range(6)]
    numbered = ["backup/to:%d" % number for number in (1, 2, 3, 4)]
    assert [back_up_once(cluster, one, archiver) for one in directories[:5]] == [[]] * 4 + [["backup/to:more"]]
    assert snapshot(cluster)["problems"][0]["message"].endswith(
        " is not watched, because 4 other targets are; waive a retired one.")
    assert targets_later() == numbered + ["backup/to:more"]

    say("the fifth target takes the number of a retired one")
    cluster.kho("waiver", "add", "backup/to:2")
    assert back_up_once(cluster, directories[4], archiver) == []
    assert targets_later() == numbered

    say("one waiver covers all further targets")
    assert back_up_once(cluster, directories[1], archiver) == ["backup/to:more"]
    cluster.kho("waiver", "add", "backup/to:more")
    assert back_up_once(cluster, directories[5], archiver) == []


@pytest.mark.slow
def test_target_fails_only_once_a_backup_is_due(cluster, archiver):
    for name in "other", "backup":
        assert back_up_once(cluster, path(name), archiver) == []
    cluster.kho("grant", "rm", "archiver", "records")
    assert back_up_once(cluster, path("backup"), archiver, every="1h") == []
    assert back_up_once(cluster, path("backup"), archiver) == ["backup/to:2"]


@pytest.mark.slow
def test_waiver_of_a_target_does_not_cover_a_failure_after_a_success(cluster, archiver):
    assert back_up_once(cluster, path("other"), archiver) == []
    for _ in range(2):
        cluster.kho("grant", "rm", "archiver", "records")
        assert back_up_once(cluster, path("backup"), archiver) == ["backup/to:2"]
        cluster.kho("waiver", "add", "backup/to:2")
        assert back_up_once(cluster, path("backup"), archiver) == []
        cluster.kho("grant", "add", "archiver", "records", "list", "--purpose", "backup", "--until", "1y")
        assert back_up_once(cluster, path("backup"), archiver) == []


@pytest.mark.slow
def test_waiver_of_the_holds_does_not_cover_a_failure_after_a_success(cluster, archiver):
    cluster.kho("hold", "add", "case", "records")
    cluster.kho("grant", "rm", "archiver", "records")
    cluster.grant("archiver", "records", "list")  # Only the purpose 'backup' opens the holds.
    for number in range(2):
        cluster.kho("backup", "create", path("denied%d" % number), "--unencrypted", "--certs", archiver, expect=None)
        assert findings(snapshot(cluster)) == ["holds_lapsed job/holds"]
        cluster.kho("waiver", "add", "job/holds")
        cluster.kho("backup", "create", path("backup"), "--unencrypted")


@pytest.mark.slow
def test_backup_target_does_not_depend_on_the_spelling_of_its_directory(cluster):
    backup = job(cluster, "backup", "daily/", "--unencrypted")
    await_report(cluster, "backup/to:1")
    backup.stop()
    report = cluster.kho("get", "kho.health", "backup/to:1").json()
    assert report["target"] == "%s:%s" % (os.uname()[1], os.path.realpath(path("daily")))


@pytest.mark.slow
def test_working_mirror_does_not_hide_another(clusters, cluster):
    targets = [clusters.loopback(name) for name in "bc"]
    targets[1].kho("collection", "drop", "records", "--permanent", "--yes")
    cluster.kho("collection", "create", "permits")  # The first target refuses only the other collection.
    mirrors = []
    for number, target in enumerate(targets, 1):
        mirrors.append(job(cluster, "mirror", "--to", target.cluster, *confined(cluster)))
        await_report(cluster, "mirror/to:%d" % number)
    wait_for("the lapse", lambda: findings(snapshot(cluster)) == ["mirror_lapsed mirror/to:1"], 90)
    assert snapshot(cluster)["problems"][0]["message"] == (
        "The mirror to the cluster %s has failed with ECOLLECTIONEXISTS." % snapshot(targets[0])["cluster"])
    for mirror in mirrors:
        mirror.stop()
    cluster.kho("mirror", "forget")
    assert findings(snapshot(cluster)) == [], "no target outlasts the mirrors"


def test_backup_job_reports_a_damaged_backup(cluster):
    cluster.kho("backup", "create", path("backup"), "--unencrypted")
    with open(path("backup", "records.000001.full"), "r+b") as file:
        file.truncate(os.path.getsize(file.name) - 8)
    backup = job(cluster, "backup", path("backup"), "--unencrypted")
    await_problems(cluster, "check_lapsed job/check")
    assert snapshot(cluster)["problems"][0]["message"].startswith("The check of the backups has failed with ")
    backup.stop()


@pytest.mark.slow
def test_audit_job_verifies_its_archive_again_and_again(cluster):
    cluster.kho("auditor", "add", "main")
    collector = job(cluster, "audit", path("audit"), "--verify-every", "1s", "--certs", issue("auditor", "main"))
    await_report(cluster, "archive/main")
    await_problems(cluster)
    assert snapshot(cluster)["jobs"]["rotations"] == [{"key": "archive/main", "seconds": 1}]
    assert "archive/main checks all old data in" in cluster.kho(*PROBE).text
    with open(path("audit", "maps"), "r+b") as file:
        file.seek(100)
        byte = file.read(1)[0]
        file.seek(100)
        file.write(bytes([byte ^ 1]))
    await_problems(cluster, "archive_lapsed archive/main")
    assert snapshot(cluster)["next"]["command"] == "kho audit verify DIR"
    collector.stop()


@pytest.mark.slow
def test_waiver_of_an_archive_outlasts_a_restart_but_not_a_success(cluster):
    auditor = issue("auditor", "main")

    def collect(*options):
        """Runs a collector until it has reported one verification. Returns the problems."""
        def report():
            return cluster.kho("get", "kho.health", "archive/main", expect=None).out

        before = report()
        collector = job(cluster, "audit", path("audit"), "--certs", auditor, *options)
        wait_for("the verification", lambda: report() != before, 60)
        collector.stop()
        return findings(snapshot(cluster))

    cluster.kho("auditor", "add", "main")
    run(KHO, "audit", "collect", path("audit"), "--certs", auditor, "--cluster", cluster.cluster)
    for _ in range(2):
        assert collect("--ca", path("missing")) == ["archive_lapsed archive/main"]
        cluster.kho("waiver", "add", "archive/main")
        assert collect("--ca", path("missing")) == []
        assert collect() == []


def test_receipts_job_completes_a_receipt_and_reports_an_invalid_one(cluster):
    privacy = issue("service", "privacy")
    cluster.grant("privacy", "records", "erase")
    cluster.kho("grant", "add", "receipts", "kho.health", "write", "--purpose", "receipts", "--until", "1d")
    cluster.kho("erase", "records", "k", "--accept-absent", "--receipt", path("receipts"), "--certs", privacy, expect=None)
    check = ("receipt", "verify", path("receipts"))
    cluster.kho(*check, expect=11)
    shutil.copytree(path("receipts"), path("copy"))
    cluster.kho("receipt", "advance", path("copy"), "--now", expect=None)  # This starts the recompaction.
    receipts = job(cluster, "receipts", path("receipts"), "--interval", "200ms", "--certs", issue("service", "receipts"))
    wait_for("a complete receipt", lambda: cluster.kho(*check, expect=None).code == 0, 60)
    await_report(cluster, "job/receipts")
    await_problems(cluster)
    assert [one["key"] for one in snapshot(cluster)["jobs"]["rotations"]] == ["job/receipts"]
    with open(path("receipts", "forged.receipt"), "wb") as file:
        file.write(b"forged")
    await_problems(cluster, "receipts_lapsed job/receipts")
    cluster.kho("waiver", "add", "job/receipts")
    os.rename(path("receipts", "forged.receipt"), path("forged"))
    wait_for("the end of the waiver", lambda: snapshot(cluster)["jobs"]["waived"] == [], 60)
    os.rename(path("forged"), path("receipts", "forged.receipt"))
    await_problems(cluster, "receipts_lapsed job/receipts")
    receipts.stop()
