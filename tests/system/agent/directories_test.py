"""`kho status` warns if a directory of backups, audit logs or receipts is not the expected one, or has
lost files that kho did not remove."""

import glob
import json
import os
import shutil

import pytest

import raw_objects
from clusters import issue
from harness import AGENT, KHO, STATUS, Program, flip_bit, path, run, wait_for


@pytest.fixture
def cluster(clusters):
    cluster = clusters.loopback("a")
    cluster.kho("put", "records", "k", "v")
    cluster.kho("status", "--deadline", "20s")
    cluster.grant(cluster.SERVICE, "kho.health", "write")
    return cluster


def warnings(cluster):
    found = cluster.kho(*STATUS, "--json", expect=None).json()["warnings"]
    return {one["key"]: one["message"] for one in found if one["code"] == "directory_changed"}


def test_backups_on_an_unmounted_or_rolled_back_volume(cluster):
    def back_up(directory="backup"):
        cluster.kho("backup", "create", path(directory), "--unencrypted", "--certs", cluster.service)
        return warnings(cluster)

    assert back_up() == back_up("second") == {}
    os.rename(path("backup"), path("volume"))
    assert "backup is not the one" in back_up()["directory/1"]
    shutil.rmtree(path("backup"))
    shutil.copytree(path("volume"), path("backup"))
    assert back_up() == {}, "the volume is back"

    shutil.rmtree(path("backup"))
    os.rename(path("volume"), path("backup"))
    for _ in range(2):
        assert "has lost files" in back_up()["directory/1"], "new points do not hide a rollback"
    cluster.kho("waiver", "add", "directory/1")
    assert back_up() == {}
    os.unlink(max(glob.glob(path("backup", "records.*"))))
    assert back_up(), "a waiver covers only one loss"


def test_an_audit_archive_that_is_cleaned_or_new(cluster):
    def collect(directory):
        cluster.kho("audit", "collect", path(directory), "--certs", auditor, expect=None)
        return warnings(cluster)

    auditor = issue("auditor", "main")
    cluster.kho("auditor", "add", "main")
    assert collect("archive") == {}
    assert "is not the one" in collect("elsewhere")["volumes/main"]
    assert collect("archive") == {}
    os.unlink(min(glob.glob(path("archive", "*.log"))))
    Program(AGENT, "audit", path("archive"), "--cluster", cluster.cluster, "--certs", auditor)
    wait_for("the warning", lambda: "has lost files" in warnings(cluster).get("volumes/main", ""))


@pytest.mark.parametrize("directory", ["mount point", "mount point/audit"])
def test_the_job_begins_no_first_archive_on_an_empty_mount_point(cluster, directory):
    cluster.kho("auditor", "add", "main")
    os.mkdir(path("mount point"))
    job = AGENT, "audit", path(directory), "--cluster", cluster.cluster, "--certs", issue("auditor", "main")
    assert "not mounted" in " ".join(run(*job, expect=2).text.split())
    assert os.listdir(path("mount point")) == []

    Program(*job, "--accept-empty")
    wait_for("the archive's record", lambda: cluster.kho("get", "kho.health", "volumes/main", expect=None).code == 0)


def test_the_job_begins_its_first_archive_on_an_empty_volume(cluster):
    if run("unshare", "--mount", "true", expect=None).code != 0:
        pytest.skip("it needs a mount namespace")
    cluster.kho("auditor", "add", "main")
    os.mkdir(path("volume"))
    Program("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs tmpfs "$0"; exec "$@"', path("volume"),
            AGENT, "audit", path("volume"), "--cluster", cluster.cluster, "--certs", issue("auditor", "main"))
    wait_for("the archive's record", lambda: cluster.kho("get", "kho.health", "volumes/main", expect=None).code == 0)


class Audited:
    """A node with a small audit log, whose auditor has collected into "archive". That directory has
    then been replaced by an empty mount point. No status has created kho.health before."""

    def __init__(self, clusters, prepare=lambda cluster: None):
        self.cluster = clusters.loopback("a", options=("--audit-max", "4M"))
        prepare(self.cluster)
        self.cluster.kho("auditor", "add", "main")
        self.options = path("archive"), "--cluster", self.cluster.cluster, "--certs", issue("auditor", "main")
        os.mkdir(path("volume"))
        os.mkdir(path("mount point"))
        self.mount("volume")
        self.collect()
        self.mount("mount point")

    def mount(self, name):
        os.symlink(name, path("next"))
        os.replace(path("next"), path("archive"))

    def collect(self, expect=0):
        return run(KHO, "audit", "collect", *self.options, expect=expect).text

    def percent(self):
        """Returns how much of its log the node keeps for the auditor."""
        return self.cluster.status()["a"]["stats"]["audit_percent"]

    def read_many(self):
        """Reads as a service, which the node must never refuse."""
        self.cluster.kho("stat", "records", *map(str, range(10000)), expect=1)

    def fill_log(self, percent):
        while self.percent() < percent:
            self.read_many()


@pytest.mark.slow
def test_the_real_archive_has_no_gap_if_its_volume_is_mounted_late(clusters):
    site = Audited(clusters)
    site.fill_log(15)
    assert "kho waiver add volumes/main" in site.collect(expect=8)
    assert site.percent() >= 15
    assert "acknowledges nothing" in warnings(site.cluster)["volumes/main"]

    job = Program(AGENT, "audit", *site.options)
    wait_for("the job's report", lambda: site.cluster.kho("get", "kho.health", "audit/main", expect=None).code == 0)
    site.fill_log(20)
    site.mount("volume")
    wait_for("the acknowledgements", lambda: site.percent() < 5)
    assert "another collector" in run(KHO, "audit", "collect", *site.options, expect=6).text
    job.stop()
    assert warnings(site.cluster) == {}
    assert run(KHO, "audit", "verify", path("volume"), "--json").json()["gaps"] == []


@pytest.mark.slow
@pytest.mark.parametrize("killed_job", [False, True])
def test_an_outdated_copy_does_not_pass_for_the_archive(clusters, killed_job):
    def position():
        return json.loads(site.cluster.kho("get", "kho.health", "volumes/main").out)["position"]

    site = Audited(clusters)
    shutil.copytree(path("volume"), path("copy"))
    site.mount("volume")
    if killed_job:
        job = Program(AGENT, "audit", *site.options)
        wait_for("the job's report", lambda: site.cluster.kho("get", "kho.health", "audit/main", expect=None).code == 0)
        copied = position()
        site.cluster.kho("get", "records", "key", expect=1)
        wait_for("the report of the position", lambda: position() > copied)
        job.process.kill()
        job.wait(expect=None)
    else:
        site.fill_log(1)
        site.collect()

    # The copy soon overtakes the real archive. It has a gap only if the node has already freed a file.
    site.mount("copy")
    for percent in 10, 15:
        site.fill_log(percent)
        assert "outdated copy" in site.collect(expect=8)
        assert site.percent() >= percent
    assert "acknowledges nothing" in warnings(site.cluster)["volumes/main"]

    site.mount("volume")
    site.collect()
    wait_for("the acknowledgements", lambda: site.percent() < 5)
    assert warnings(site.cluster) == {}
    assert run(KHO, "audit", "verify", path("volume"), "--json").json()["gaps"] == []


@pytest.mark.unsanitized
def test_the_nodes_expose_a_wrong_directory_if_the_cluster_lacks_the_position(clusters):
    """No node frees a block here, so only the acknowledgements tell the directories apart."""
    def report():
        return json.loads(site.cluster.kho("get", "kho.health", "volumes/main").out)

    def is_refused(directory):
        site.mount(directory)
        return all("kho waiver add volumes/main" in site.collect(expect=8) for _ in range(2))

    site = Audited(clusters)
    shutil.copytree(path("volume"), path("copy"))
    site.mount("volume")
    site.cluster.kho("get", "records", "key", expect=1)
    site.collect()

    # Earlier releases have reported no position.
    earlier = {name: value for name, value in report().items() if name != "position"}
    client = raw_objects.connect(site.cluster, issue("admin", "raw"))
    client.put("kho.health", "volumes/main", json.dumps(earlier))
    assert is_refused("copy")
    site.mount("volume")
    site.collect()

    client.delete("kho.health", "volumes/main")
    site.collect()
    client.delete("kho.health", "volumes/main")
    assert is_refused("mount point") and warnings(site.cluster)
    site.cluster.kho("waiver", "add", "volumes/main")
    site.mount("volume")
    site.collect()
    assert warnings(site.cluster) == {}


def test_a_node_that_has_freed_all_blocks_is_not_blamed_for_a_wrong_directory(clusters):
    site = Audited(clusters)
    shutil.copytree(path("volume"), path("copy"))
    site.mount("volume")
    site.fill_log(15)
    site.collect()
    wait_for("the acknowledgements", lambda: site.percent() < 5)

    for directory, advice in ("copy", "outdated copy"), ("mount point", "kho waiver add volumes/main"):
        site.mount(directory)
        text = site.collect(expect=8)
        assert advice in text and "check its disk" not in text


def test_an_admin_accepts_a_new_archive(clusters):
    site = Audited(clusters)
    site.fill_log(10)
    Program(AGENT, "audit", *site.options)
    wait_for("the warning", lambda: warnings(site.cluster))
    site.cluster.kho("waiver", "add", "volumes/main")
    wait_for("the acknowledgements", lambda: site.percent() < 5)
    assert warnings(site.cluster) == {}


@pytest.mark.slow
def test_a_new_archive_does_not_stop_the_services(clusters):
    site = Audited(clusters)
    site.fill_log(60)
    assert "their only copy" in site.collect(expect=8)
    wait_for("the acknowledgements", lambda: site.percent() < 5)
    assert warnings(site.cluster), "the directory still needs the admin"


@pytest.mark.slow
def test_the_backlog_of_another_auditor_forces_no_acknowledgement(clusters):
    site = Audited(clusters)
    site.cluster.kho("auditor", "add", "slow")
    site.fill_log(40)
    site.mount("volume")
    site.collect()

    site.mount("mount point")
    site.fill_log(60)
    assert "their only copy" not in site.collect(expect=8)

    site.cluster.kho("audit", "collect", path("slow"), "--certs", issue("auditor", "slow"))
    site.mount("volume")
    site.collect()
    assert run(KHO, "audit", "verify", path("volume"), "--json").json()["gaps"] == []


@pytest.mark.slow
def test_nothing_is_acknowledged_before_the_cluster_remembers_the_directory(clusters):
    def leave_no_room_for_kho_health(cluster):
        used = len(cluster.kho("cluster", "map", "--json").json()["collections"])
        policy = "".join("[collection c%d]\n" % number for number in range(1024 - used)) + "[end]\n"
        cluster.kho("policy", "apply", "-", "--yes", stdin=policy.encode())
        cluster.grant(cluster.SERVICE, "records", "read")

    site = Audited(clusters, prepare=leave_no_room_for_kho_health)
    site.mount("volume")
    site.fill_log(10)
    assert site.collect().count("kho.health does not exist") == 1
    assert site.percent() >= 10

    # Once the collector has had to acknowledge blocks, the nodes expose another directory.
    for _ in range(30):
        site.read_many()
        if "their only copy" in site.collect():
            break
    site.mount("mount point")
    assert "is not the auditor's current archive" in site.collect(expect=8)
    site.mount("volume")

    site.cluster.kho("collection", "drop", "c0", "--permanent", "--yes")
    site.cluster.kho("status", "--deadline", "20s", expect=None)
    assert "cannot confirm" not in site.collect()
    wait_for("the acknowledgements", lambda: site.percent() < 5)


def test_the_first_directory_of_an_auditor_from_a_policy_is_remembered(clusters):
    cluster, auditor = clusters.loopback("a"), issue("auditor", "main")
    cluster.kho("policy", "apply", "-", "--yes", stdin=b"[cluster]\nauditor = main\n[end]\n")
    cluster.kho("audit", "collect", path("archive"), "--certs", auditor)
    assert "is not the archive" in cluster.kho("audit", "collect", path("other"), "--certs", auditor, expect=8).text


def test_an_archive_that_is_refused_is_not_remembered(clusters):
    site = Audited(clusters)
    site.cluster.kho("auditor", "add", "second")
    second = "--certs", issue("auditor", "second")
    assert "collect into a new directory" in site.cluster.kho("audit", "collect", path("volume"), *second, expect=5).text
    assert "waiver" not in site.cluster.kho("audit", "collect", path("new"), *second).text
    assert "0s" in site.cluster.kho("audit", "collect", path("new"), *second, "--skip-after", "1s", expect=2).text


def test_a_single_run_fails_if_it_cannot_compare_the_directory(clusters):
    site = Audited(clusters)
    os.mkdir(path("mount point", "tally"))
    assert "cannot be compared" in site.collect(expect=8)


def test_the_collector_names_a_damaged_volume(clusters):
    site = Audited(clusters)
    site.mount("volume")
    volume = path("archive", "0000000001.log")
    assert flip_bit([volume], b"records")
    job = Program(AGENT, "audit", *site.options)
    wait_for("the verification", lambda: "archive_lapsed" in site.cluster.kho(*STATUS, "--json", expect=None).text)
    assert volume in job.stop().text

    # An empty mount point must not pass the verification in the archive's place.
    site.mount("mount point")
    job = Program(AGENT, "audit", *site.options)
    wait_for("the collection", lambda: os.path.exists(path("mount point", "0000000001.log")))
    site.fill_log(10)
    assert "are intact" not in job.stop().text
    assert "archive_lapsed" in site.cluster.kho(*STATUS, "--json", expect=None).text


def test_a_removed_receipt(cluster):
    os.mkdir(path("receipts"))
    open(path("receipts", "old.receipt"), "w").close()
    Program(AGENT, "receipts", path("receipts"), "--interval", "1s", "--cluster", cluster.cluster,
            "--certs", cluster.service)
    wait_for("the report", lambda: cluster.kho("get", "kho.health", "directory/1", expect=None).code == 0)
    assert warnings(cluster) == {}
    os.unlink(path("receipts", "old.receipt"))
    wait_for("the warning", lambda: "has lost files" in warnings(cluster).get("directory/1", ""))


@pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")
def test_commands_by_root_leave_their_files_to_the_job(cluster):
    job_user, directories = 65534, ("backup", "archive", "receipts")
    for name in directories:
        os.mkdir(path(name), 0o700)
        os.chown(path(name), job_user, job_user)
    cluster.kho("auditor", "add", "main")
    cluster.kho("erase", "records", "k", "--accept-absent", "--receipt", path("receipts"))
    cluster.kho("backup", "create", path("backup"), "--unencrypted")
    cluster.kho("audit", "collect", path("archive"), "--certs", issue("auditor", "main"))
    for name in directories:
        assert {os.stat(file).st_uid for file in glob.glob(path(name, "*"))} == {job_user}, name
