"""Every job of kho-agent starts as the unit starts it, from the shipped configuration file, and treats
its configuration, signals, certificate and systemd in the same way."""

import json
import os
import pathlib
import re
import shutil
import signal
import time

import pytest

from clusters import issue
from harness import AGENT, BIN, KHO, ROOT, Manager, path, run, start_subprocess, wait_for
from members import free_ports
from preloading import clock_ahead

DIST = pathlib.Path(ROOT, "client/dist")
ROLES = {"repair": "admin", "monitor": "monitor", "backup": "service", "mirror": "service", "audit": "auditor"}
NOWHERE = "127.0.0.1:1"


class Instance:
    """An instance of kho-agent@.service, whose file is the shipped one with `settings` in place of its own."""

    def __init__(self, name, settings):
        self.file, self.log = pathlib.Path(path("kho-%s.conf" % name)), pathlib.Path(path(name + ".log"))
        shipped = (DIST / ("kho-%s.conf" % name.split("-")[0])).read_text().replace("/var/lib", path())
        for option in set(re.findall(r"^([a-z-]+) =", settings, re.M)) - {"arguments"}:
            shipped = re.sub(r"^%s =.*\n" % option, "", shipped, flags=re.M)
        self.file.write_text(shipped + "json = yes\n" + settings)
        command = re.search(r"^ExecStart=(.*)", (DIST / "kho-agent@.service.in").read_text(), re.M).group(1)
        words = [word.replace("%i", name).replace("@CMAKE_INSTALL_FULL_BINDIR@", BIN)
                 .replace("@CMAKE_INSTALL_FULL_SYSCONFDIR@/kho", path()) for word in command.split()
                 if word != "$AGENT_OPTIONS"]
        self.manager = Manager(name + ".notify")
        with open(self.log, "wb") as log:
            self.process = start_subprocess(words, stdout=log, env=dict(os.environ, **self.manager.environment))
        self.wait_for("the job to be ready", lambda: self.manager.count(b"READY=1"))

    def wait_for(self, what, condition):
        def reached():
            assert self.process.poll() is None, "the job keeps running: " + self.log.read_text()
            self.manager.count(b"")  # empties the socket
            return condition()
        wait_for(what, reached, 90)

    def messages(self, event):
        lines = map(json.loads, self.log.read_text().split("\n")[:-1])
        return [line["message"] for line in lines if line["event"] == event]

    def await_event(self, event):
        self.wait_for("the event " + event, lambda: self.messages(event))
        return self.messages(event)[-1]

    def reload(self, settings=""):
        self.file.write_text(self.file.read_text() + settings)
        self.process.send_signal(signal.SIGHUP)

    def stop(self):
        self.manager.count(b"")
        self.process.terminate()
        assert self.process.wait(60) == 0 and self.messages("stopped"), "the job stops cleanly"
        assert self.manager.count(b"STOPPING=1") == 1


def settings_of(job, seeds, certs):
    settings = "cluster = %s\ncerts = %s\n" % (seeds, certs)
    if job == "monitor":
        settings += "listen = 127.0.0.1:%d\n" % free_ports(1)[0]
    if job == "backup":
        run(KHO, "key", "add", path("backup.keys"))
        settings += "key-file = %s\n" % path("backup.keys")
    if job == "mirror":
        settings += "arguments = records\nto = 127.0.0.1:2\nto-certs = %s\n" % issue("admin", "target")
    return settings


@pytest.mark.parametrize("job", ROLES)
def test_job_is_a_good_service_even_if_no_node_responds(job):
    instance = Instance(job, settings_of(job, NOWHERE, issue(ROLES[job], job)) + "deadline = 200ms\n")
    instance.manager.await_watchdog(2)
    instance.wait_for("a status for systemctl", lambda: instance.manager.count(b"STATUS="))
    instance.process.send_signal(signal.SIGUSR1)
    assert "SIGUSR1" in instance.await_event("signal_ignored")
    instance.reload("log-level = info\netcd = http://secret.invalid\n")
    assert "--log-level from unset to info" in instance.await_event("reloaded")
    instance.reload("dedline = 1s\n")
    line = instance.file.read_text().count("\n")
    assert instance.await_event("reload_failed").endswith(
        "%s, line %d: unknown option 'dedline'; did you mean 'deadline'?" % (instance.file, line))
    changes = " ".join(instance.messages("reloaded") + instance.messages("restart_needed"))
    assert "--etcd" in changes and "secret" not in changes, "a value that may hold a password is not logged"
    instance.stop()


def test_jobs_work_side_by_side_with_their_own_certificates(clusters, cluster):
    spare = clusters.local(collection=None, directory="spare", service=False)
    cluster.kho("collection", "create", "notes")
    certs = {job: cluster.issue(role, job) for job, role in ROLES.items()}
    for collection in "records", "notes":
        cluster.kho("put", collection, "key", "value")
        cluster.grant("backup", collection, "list")
        cluster.grant("mirror", collection, "list")
    jobs = {job: Instance(job, settings_of(job, cluster.seeds(), certs[job])) for job in ROLES if job != "mirror"}
    for collection in "records", "notes":
        jobs[collection] = Instance(
            "mirror-" + collection, "cluster = %s\ncerts = %s\narguments = %s\nto = %s\nto-certs = %s\n"
            % (cluster.seeds(), certs["mirror"], collection, spare.seeds(), spare.admin))
        jobs[collection].wait_for("the copy", lambda: spare.kho("get", collection, "key", expect=None).code == 0)
    jobs["backup"].wait_for("both backups", lambda: len(jobs["backup"].messages("backed_up")) == 2)
    jobs["repair"].wait_for("the repair job in the status",
                            lambda: cluster.kho("status", "--json", expect=None).json()["jobs"]["repair"])
    jobs["audit"].wait_for("the mirror's read in the archive", lambda: "mirror" in cluster.kho(
        "audit", "who", path("kho-audit"), "notes", "key", "--certs", certs["audit"], expect=None).text)
    for job in "repair", "monitor":
        cluster.issue(ROLES[job], job)
        jobs[job].reload()
        jobs[job].await_event("certificate_reloaded")
    for instance in jobs.values():
        instance.stop()


@pytest.mark.quick
@pytest.mark.parametrize("job, settings, message", [
    ("sweep", "", "unknown job 'sweep'"),
    ("backup", "", "too few arguments: kho-agent backup DIR"),
    ("repair", "arguments = a\narguments = b", "too many arguments"),
    ("repair", "\ninterval = 5", "job.conf, line 2: interval: '5' has no unit"),
    ("repair", "json = maybe", "job.conf, line 1: json takes yes or no"),
    ("repair", "config = other.conf", "cannot be set in a file"),
    ("monitor", "certs = missing", "/missing")])
def test_invalid_settings_have_the_exit_code_that_prevents_a_restart(job, settings, message):
    pathlib.Path(path("job.conf")).write_text(settings + "\n")
    assert message in run(AGENT, job, "--cluster", NOWHERE, "--config", path("job.conf"), expect=2).text


def test_job_refuses_a_certificate_with_the_wrong_role():
    refusal = run(AGENT, "repair", "--cluster", NOWHERE, "--certs", issue("monitor", "main"), "--json",
                  expect=10).json()
    assert (refusal["event"], refusal["code"]) == ("failed", "EDENIED") and "an admin" in refusal["message"]


def test_job_does_not_wait_for_a_local_cluster_whose_admin_certificate_is_invalid(clusters):
    local = clusters.local(collection=None, directory="local", service=False)
    pathlib.Path(local.admin, "key.pem").write_text("damaged\n")
    for job in (["repair"], ["backup", "backup"], ["mirror", "notes", "--to", NOWHERE],
                ["monitor", "--listen", "127.0.0.1:%d" % free_ports(1)[0]]):
        result = run(AGENT, *job, "--dir", path("local"), expect=2, within=20)
        assert "key.pem" in result.text, "the error names the file: %s" % result


@pytest.mark.parametrize("words", ["repair --certs", "monitor --certs", "backup dir --certs", "audit dir --certs",
                                   "mirror notes --to 127.0.0.1:2 --certs",
                                   "mirror notes --to 127.0.0.1:2 --to-certs"])
def test_refused_certificate_has_an_exit_code_that_allows_a_restart(words):
    command = AGENT, "--cluster", NOWHERE, *words.split()
    early = dict(clock_ahead(days=-3), KHO_CERTS="")
    assert "check the clock" in run(*command, issue("admin", "main"), environment=early, expect=10).text
    run(*command, issue("node", "a"), expect=10)


def test_auditors_clock_alone_does_not_expire_the_archive(clusters):
    members = [clusters.member(name) for name in "abc"]
    clusters.of(members)
    collect = (KHO, "audit", "collect", "archive", "--retention", "1d", "--cluster", members[0].address,
               "--certs", issue("auditor", "main"))
    for days in 0, 2, 4:
        run(*collect, environment=clock_ahead(days=days))
    assert os.path.exists(path("archive", "0000000001.log"))
    later = dict(os.environ, **clock_ahead(days=4))
    for member in members[:2]:
        member.stop()
        member.environment = later
        member.start()
    run(*collect, environment=later)
    assert not os.path.exists(path("archive", "0000000001.log")), "a majority of the nodes agrees"


def test_audit_job_notices_a_deleted_volume(cluster, one_day):
    certs = cluster.issue("auditor", "main")
    first, second = (pathlib.Path(path("kho-audit", "%010d.log" % number)) for number in (1, 2))
    job = Instance("audit", settings_of("audit", cluster.seeds(), certs))
    job.wait_for("a block in the archive", lambda: first.exists() and b"records" in first.read_bytes())
    first.unlink()
    cluster.kho("collection", "create", "afterwards")
    job.await_event("archive_damaged")
    job.wait_for("the event in a new volume", lambda: second.exists() and b"afterwards" in second.read_bytes())
    job.stop()
    max(first.parent.glob("*.log")).unlink()
    cluster.kho("audit", "collect", path("kho-audit"), "--certs", certs, expect=5)


def test_running_job_does_not_adopt_a_certificate_with_another_role(cluster):
    certs = cluster.issue("admin", "repair")
    job = Instance("repair", settings_of("repair", cluster.seeds(), certs))
    waiting = Instance("repair-waiting", settings_of("repair", NOWHERE, certs) + "deadline = 200ms\n")
    job.await_event("watching")
    waiting.await_event("no_cluster")
    shutil.copytree(cluster.issue("monitor", "main"), certs, dirs_exist_ok=True)
    job.reload()
    job.await_event("reload_failed")
    job.wait_for("the rejection", lambda: "from admin to monitor" in str(job.messages("certificate_rejected")))
    job.stop()
    assert "monitor" not in str(job.messages("certificate_reloaded"))
    assert waiting.process.wait(60) == 10, "a job without a connection has no old certificate to keep"


@pytest.mark.parametrize("words, code, message", [("dir --key-file a --key-command b", 2, "only one of"),
                                                  ("dir --key-file missing", 6, "key file missing"),
                                                  ("/proc/dir", 6, "cannot create the directory")])
def test_backup_job_does_not_start_if_it_cannot_work(words, code, message):
    assert message in run(AGENT, "backup", *words.split(), "--cluster", NOWHERE, expect=code, within=20).text


def test_backup_job_retries_a_failure_soon():
    job = Instance("backup", settings_of("backup", NOWHERE, issue("service", "backup")) + "deadline = 200ms\n")
    job.wait_for("a second attempt", lambda: len(job.messages("backup_failed")) >= 2)


@pytest.mark.slow
def test_denied_mirror_keeps_the_error_as_its_status(clusters, cluster):
    spare = clusters.local(collection=None, directory="spare", service=False)
    job = Instance("mirror", "cluster = %s\ncerts = %s\narguments = records\nto = %s\nto-certs = %s\n"
                   % (cluster.seeds(), cluster.issue("service", "mirror"), spare.seeds(), spare.admin))
    job.wait_for("the denial", lambda: "lacks the right 'list'" in " ".join(job.messages("mirror_waiting")))
    epoch = spare.kho("cluster", "map", "--json").json()["epoch"]
    time.sleep(3)  # the mirror tries again several times
    assert spare.kho("cluster", "map", "--json").json()["epoch"] == epoch, "its attempts change no map"
    assert "mirror_filling" not in job.log.read_text().split("mirror_waiting", 1)[1]
    cluster.grant("mirror", "records", "list")
    job.await_event("mirror_filled")


def test_relative_directory_in_the_arguments_starts_at_the_file():
    os.mkdir(path("my etc"))
    pathlib.Path(path("my etc", "job.conf")).write_text("arguments = missing/dir notes\n")
    result = run(AGENT, "backup", "--cluster", NOWHERE, "--config", "my etc/job.conf", expect=6, within=20)
    assert "directory my etc/missing/dir:" in result.text
