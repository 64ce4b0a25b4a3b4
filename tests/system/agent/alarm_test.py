"""The backup job notices lost data, tells monitoring, and keeps the chains from before until they are released."""

import concurrent.futures
import contextlib
import glob
import itertools
import json
import os
import re
import shutil
import signal
import threading
import urllib.request
from pathlib import Path

import pytest

from clusters import issue
from copies import check_equal, delete, load, records
from harness import AGENT, KHO, PROBE, ROOT, moment, path, run, say, wait_for
from members import free_ports
from passing_time import Job
from preloading import clock_ahead
from raw_objects import CHUNK, connect

PATIENCE = 120


class Site:
    """A cluster of one node, whose backups a service takes."""

    def __init__(self, clusters):
        self.backup = (path("backup"), "--key-file", path("keys"))
        self.address = "127.0.0.1:%d" % free_ports(1)[0]
        self.use(clusters, "a")
        run(KHO, "key", "add", path("keys"))
        self.kho(*PROBE, expect=None)
        self.grant("kho.health", "write")
        self.grant("records", "list")

    def use(self, clusters, node):
        self.cluster = clusters.loopback(node, options=("--busy-poll-us", "0"))
        self.kho = self.cluster.kho
        self.job = Job("job", "backup", *self.backup, "--interval", "2s", "--listen", self.address,
                       "--cluster", self.cluster.cluster, "--certs", issue("service", "backup"))

    def grant(self, name, right):
        self.kho("grant", "add", "backup", name, right, "--purpose", "backup", "--until", "1y")

    def create(self, name):
        self.kho("collection", "create", name)
        self.grant(name, "list")
        load(self, name, range(100), "first")

    def back_up(self, *options):
        self.kho("backup", "create", *self.backup, *options)

    @contextlib.contextmanager
    def after_a_round(self):
        rounds = len(self.job.events("backups_current")) if self.job.process else 0
        self.job.start()
        wait_for("a round", lambda: len(self.job.events("backups_current")) > rounds, PATIENCE)
        yield
        self.job.stop()

    def prune(self, expect=0):
        """Returns the names whose first point is left after 40 days."""
        run(KHO, "backup", "prune", *self.backup, "--own-clock", "--retention", "30d", environment=clock_ahead(days=40),
            expect=expect)
        return {name[:-len(".000001.full")] for name in os.listdir(path("backup")) if name.endswith(".000001.full")}

    def scrape(self):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                "http://%s/metrics" % self.address, timeout=PATIENCE) as page:
            return page.read().decode()

    def metrics(self):
        text = self.scrape()
        assert re.search(r"^kho_backup_success_timestamp_seconds [1-9]", text, re.M)
        return dict(re.findall(r'kho_backup_alarms{kind="(\w+)"} ([1-9])', text))

    def findings(self):
        """Returns the subjects of the alarms among the problems, and among the warnings."""
        status = self.kho("status", "--no-probe", "--deadline", "20s", "--json", expect=None).json()
        return [[one.get("subject") for one in status[name] if one["code"] == "backup_alarm"]
                for name in ("problems", "warnings")]

    def await_status(self, problems=(), warnings=()):
        def named():
            return [sorted((one["collection"], one["kind"]) for one in subjects) for subjects in self.findings()]
        wait_for("the status", lambda: named() == [sorted(problems), sorted(warnings)], PATIENCE)

    def alarms_after_a_point(self):
        self.back_up()
        with self.after_a_round():
            return alarms()


@pytest.fixture
def site(clusters):
    return Site(clusters)


def alarms():
    result = run(KHO, "backup", "status", path("backup"), "--json", expect=None)
    found = {(one["collection"], one["kind"]) for one in result.json()["alarms"]}
    assert result.code == (8 if found else 0)
    return found


@pytest.mark.unsanitized
def test_an_object_that_loses_a_chunk_keeps_its_last_whole_copy(site):
    for name in "scans", "photos":
        site.kho("collection", "create", name, "--objects")
        site.grant(name, "list")
        for key in "kept", "replaced", "deleted":
            site.kho("put", name, key, "-", stdin=bytes(CHUNK + 1))
    site.back_up()
    with site.after_a_round():
        site.kho("put", "photos", "replaced", "-", stdin=bytes(2 * CHUNK))
        site.kho("del", "photos", "deleted")
    raw = connect(site.cluster, issue("admin", "raw"))
    raw.delete("scans", next(one.key for page in raw.list("scans") for one in page if one.length == CHUNK))
    site.back_up("--full")
    assert site.prune() & {"scans", "photos"} == {"scans"}
    assert alarms() == {("scans", "vanished")}


@pytest.mark.slow
@pytest.mark.unsanitized
def test_a_pruning_by_hand_keeps_the_only_vanished_record_of_a_large_collection(site):
    """No job has used the directory, and a sample would miss the record in one of two runs."""
    node, = site.cluster
    for name in "people", "intact":
        site.kho("collection", "create", name, "--audit", "off")
        site.kho("import", name, "-", "--format", "csv", "--no-compare", within=300,
                 stdin=b"id,n\n" + b"".join(b"k/%d,x\n" % number for number in range(135000)))
    site.back_up()
    load(site, "intact", range(134990, 135010), "changed")
    delete(site, "intact", range(10))

    node.stop()
    run("cp", "--archive", "--sparse=always", node.data, path("earlier"))
    node.start()
    site.kho("put", "people", "birth", "registered")
    site.back_up()
    node.stop()
    shutil.rmtree(node.data)
    os.rename(path("earlier"), node.data)
    node.start()

    delete(site, "intact", range(10, 20))
    site.back_up("--full")
    assert site.prune(expect=8) & {"people", "intact"} == {"people"}
    assert alarms() == {("people", "vanished")}
    run(KHO, "backup", "release", path("backup"), "people", "--yes")
    assert "people" not in site.prune()


def test_an_alarm_keeps_its_chains_until_it_is_released(site):
    for name in "people", "drafts", "orders", "notes":
        site.create(name)
    hold = site.kho("hold", "add", "case", "orders", "k/99", "--json").json()["copy"]
    expected = records(site, "people")
    with site.after_a_round():
        assert site.metrics() == {}

    say("ordinary changes raise no alarm")
    delete(site, "orders", range(15))
    site.kho("erase", "orders", "k/20", "--receipt", path("receipts"))
    load(site, "orders", range(30, 90), "second")
    site.kho("collection", "rename", "notes", "memos")
    site.back_up("orders", "--full")
    with site.after_a_round():
        assert alarms() == set()

    say("pruning notices what a thief has done while the job was stopped")
    delete(site, "people", range(50))
    delete(site, "memos", range(50))
    site.kho("collection", "rename", "memos", "hidden")
    site.kho("hold", "release", "case", "--yes")
    site.kho("collection", "drop", "drafts", "--yes")
    site.kho("trash", "empty", "--yes")
    site.back_up("--full")
    left = site.prune()
    assert left >= {"people", "drafts", hold, "kho.policy"} and "orders" not in left
    assert alarms() == {("people", "shrunk"), ("memos", "vanished"), ("drafts", "gone"), (hold, "gone")}
    site.kho("restore", *site.backup, "people", "--point", "1", "--as", "copy")
    check_equal(records(site, "copy"), expected, "the kept chain has the records")

    with site.after_a_round():
        assert site.metrics() == {"vanished": "1", "shrunk": "1", "gone": "2"} and len(site.job.events("backup_alarm")) == 4
        gone = [("drafts", "gone"), (hold, "gone")]
        site.await_status([("people", "shrunk"), ("memos", "vanished")], gone)
        run(KHO, "backup", "release", path("backup"), expect=2)
        assert "no backup of poeple" in run(KHO, "backup", "release", path("backup"), "memos", "poeple", "--yes", expect=7).text
        run(KHO, "backup", "status", path("backup"), "poeple", expect=7)
        assert len(alarms()) == 4
        run(KHO, "backup", "release", path("backup"), "people", "memos", "--yes")
        site.await_status(warnings=gone)
        run(KHO, "backup", "release", path("backup"), "--yes")
        site.await_status()
        assert site.metrics() == {}
    assert not site.prune() & {"people", "drafts", hold} and alarms() == set()
    assert not glob.glob(path("backup", "*drafts*"))


def test_one_record_that_vanishes_is_noticed(site):
    """The only node returns to a copy of its data, which nothing in the cluster can reveal."""
    node, = site.cluster
    site.create("people")
    node.stop()
    run("cp", "-a", "--sparse=always", node.data, path("snapshot"))
    node.start()
    load(site, "people", [100], "later")
    with site.after_a_round():
        assert alarms() == set()

    # A point without changes does not store the census again.
    census = os.stat(path("backup", "census.people.bin")).st_mtime_ns
    Path(path("backup", "census-update.people.bin")).unlink(missing_ok=True)
    assert site.alarms_after_a_point() == set()
    assert os.stat(path("backup", "census.people.bin")).st_mtime_ns == census
    assert os.path.exists(path("backup", "census-update.people.bin"))

    node.stop()
    shutil.rmtree(node.data)
    os.rename(path("snapshot"), node.data)
    node.start()
    load(site, "people", range(200, 300), "more")
    site.back_up("--full", "--lanes", "3")
    assert "people" in site.prune() and alarms() == {("people", "vanished")}


@pytest.mark.slow
def test_a_rename_to_a_used_name_hides_no_loss(site):
    site.create("people")
    load(site, "people", range(100, 10000), "first")
    site.kho("collection", "create", "decoy", "--copy-of", "people")
    site.grant("decoy", "list")
    for _ in range(2):
        site.back_up("--full", "--lanes", "3")

    # The incremental point that ends the first chain has pieces too, if it repeats the last 200 ms of the load.
    full_points = glob.glob(path("backup", "people.*.full"))
    assert [os.path.exists(name.removesuffix("full") + "piece.3") for name in full_points] == [True, True]
    with site.after_a_round():
        assert alarms() == set()
    expected = records(site, "people")
    site.kho("collection", "rename", "decoy", "aside")
    site.kho("collection", "rename", "people", "decoy")
    delete(site, "decoy", range(20))
    with site.after_a_round():
        assert alarms() == {("people", "vanished")}

    last, = (one["last_point"] for one in run(KHO, "backup", "status", path("backup"), "--json", expect=8).json()["alarms"])
    site.kho("restore", *site.backup, "people", "--point", str(last), "--as", "copy")
    check_equal(records(site, "copy"), expected, "the alarm's point has the records")


def test_the_job_removes_stored_links_to_points(site):
    """Such a directory would keep the records of a pruned point for ever."""
    site.create("people")
    site.back_up()
    links = path("backup", "alarm.vanished.1.2.people.links")
    os.mkdir(links)
    os.link(path("backup", "people.000001.full"), links + "/people.000001.full")
    with site.after_a_round():
        assert not os.path.exists(links) and os.stat(path("backup", "people.000001.full")).st_nlink == 1


def test_the_release_of_one_restored_hold_is_noticed(site, clusters):
    site.create("people")
    holds = [site.kho("hold", "add", case, "people", "k/1", "--json").json()["copy"] for case in ("one", "two")]
    site.back_up()
    site.kho("cluster", "fence", "--yes")
    site.use(clusters, "b")
    site.kho("collection", "drop", "records", "--yes")
    site.kho("restore", *site.backup, "--yes")
    with site.after_a_round():
        assert alarms() == set()
    site.kho("hold", "release", "one", "--yes")
    with site.after_a_round():
        assert alarms() == {(holds[0], "gone")}


def test_a_take_over_with_fewer_records_is_noticed_even_with_a_damaged_census(site):
    site.create("people")
    site.back_up()
    load(site, "people", range(100, 110), "later")
    site.back_up()
    with site.after_a_round():
        assert alarms() == set()
    site.kho("restore", *site.backup, "people", "--point", "1", "--take-over", "--yes")
    os.truncate(path("backup", "census.people.bin"), 500)
    with site.after_a_round():
        assert alarms() == {("people", "vanished")}
    assert "people" in site.prune()


def test_a_kept_chain_is_restored_without_the_erasures_of_a_thief(site):
    site.create("people")
    site.back_up()
    site.kho("erase", "people", "k/99", "--receipt", path("receipts"))
    site.back_up()
    with site.after_a_round():
        expected = records(site, "people")
    theft = moment()
    site.kho("erase", "people", *("k/%d" % number for number in range(30)), "--receipt", path("receipts"))
    for _ in range(3):
        site.back_up("--full")
    assert "people" in site.prune() and alarms() == {("people", "shrunk")}
    site.kho("restore", *site.backup, "people", "--point", "1", "--trust-until", theft, "--take-over", "--yes")
    check_equal(records(site, "people"), expected, "only the earlier erasure applies")


def test_a_collection_that_is_created_again_is_gone(site):
    site.create("people")
    with site.after_a_round():
        assert alarms() == set()
    site.kho("collection", "drop", "people", "--yes")
    site.create("people")
    site.job.start()
    wait_for("the alarm", lambda: alarms() == {("people", "gone")}, PATIENCE)


def test_a_queue_is_quiet_and_a_registry_is_strict_even_for_a_pruning_by_hand(site):
    site.job.args += ("--alarm-threshold", "people=1%", "--alarm-threshold", "queue-*=exempt")
    for name in "people", "orders", "queue-1":
        site.create(name)
    assert site.alarms_after_a_point() == set()

    delete(site, "queue-1", range(100))
    delete(site, "orders", range(19))
    assert site.alarms_after_a_point() == set()

    load(site, "queue-1", range(100), "second")
    site.back_up()
    delete(site, "queue-1", range(100))
    delete(site, "people", range(1))
    site.back_up("--full")

    say("damaged thresholds are not taken for none")
    saved = Path(path("backup", "thresholds"))
    intact = saved.read_bytes()
    saved.write_bytes(b"")
    result = run(KHO, "backup", "prune", *site.backup, "--own-clock", "--retention", "30d",
                 environment=clock_ahead(days=40), expect=None)
    assert result.code != 0 and str(saved) in result.text and alarms() == set()

    saved.write_bytes(intact)
    assert site.prune() & {"people", "orders", "queue-1"} == {"people"}
    assert alarms() == {("people", "shrunk")}
    assert "--alarm-threshold people=exempt" in run(KHO, "backup", "status", path("backup"), expect=8).text


def test_an_exemption_does_not_excuse_a_take_over_without_the_records(site):
    site.job.args += ("--alarm-threshold", "queue-*=exempt")
    for name in "queue-1", "queue-2":
        site.create(name)
    assert site.alarms_after_a_point() == set()

    site.kho("collection", "rename", "queue-1", "queue-renamed")
    site.kho("collection", "create", "queue-empty", "--copy-of", "queue-2")
    site.kho("collection", "rename", "queue-empty", "queue-2", "--take-over", "--yes")
    assert site.alarms_after_a_point() == {("queue-2", "vanished")}


def test_a_hold_leaves_its_collection_exempt(site):
    site.job.args += ("--alarm-threshold", "queue=exempt")
    site.create("queue")
    site.kho("hold", "add", "case", "queue", "k/99")
    assert site.alarms_after_a_point() == set() and glob.glob(path("backup", "kho.hold.*.full"))

    delete(site, "queue", range(100))
    assert site.alarms_after_a_point() == set()


@pytest.mark.unsanitized
def test_a_former_name_is_pruned_and_is_gone_only_if_no_later_name_has_a_point(site):
    names = "taken", "dropped", "unsaved"
    for name in names:
        site.create(name)
    assert site.alarms_after_a_point() == set()
    for name in "taken", "dropped":
        site.kho("collection", "rename", name, name + "-new")
    assert site.alarms_after_a_point() == set()

    site.kho("restore", *site.backup, "taken-new", "--take-over", "--yes")
    site.kho("collection", "rename", "unsaved", "unsaved-new")
    for name in "dropped-new", "unsaved-new":
        site.kho("collection", "drop", name, "--yes")
    assert site.alarms_after_a_point() == {("dropped-new", "gone"), ("unsaved", "gone")}

    run(KHO, "backup", "prune", *site.backup, "--own-clock", "--retention", "30d")
    assert os.path.exists(path("backup", "taken.000001.full"))
    assert site.prune() & {*names, "dropped-new"} == {"unsaved", "dropped-new"}


def test_a_reused_name_raises_no_alarm_and_both_collections_stay_guarded(site):
    for name in "cases", "claims":
        site.create(name)
    assert site.alarms_after_a_point() == set()

    for name in "cases", "claims":
        site.kho("collection", "rename", name, name + "-2026")
        site.kho("collection", "create", name, "--copy-of", name + "-2026")
        site.grant(name, "list")
        load(site, name, range(200, 300), "second")
    delete(site, "claims-2026", range(50))
    site.back_up("--accept-new")
    assert site.alarms_after_a_point() == {("claims", "vanished")}  # An alarm has the name of the points that it keeps.

    delete(site, "cases", range(200, 250))
    assert site.alarms_after_a_point() == {("claims", "vanished"), ("cases", "shrunk")}


@pytest.mark.slow
def test_no_rename_raises_a_threshold(site):
    site.job.args += ("--alarm-threshold", "people=1%,land=1%,queue-*=exempt")
    for name in "people", "orders", "queue-staging":
        site.create(name)
    assert site.alarms_after_a_point() == set()

    for renames in ({"people": "other", "orders": "queue-2", "queue-staging": "land"},
                    {"other": "queue-1", "land": "queue-staging"}):
        for old, new in renames.items():
            site.kho("collection", "rename", old, new)
        assert site.alarms_after_a_point() == set()

    say("the files of former names are removed, and the thief replaces their collection by a copy")
    for name in glob.glob(path("backup", "*people*")) + glob.glob(path("backup", "*other*")):
        os.remove(name)
    site.kho("restore", *site.backup, "queue-1", "--take-over", "--yes")
    assert site.alarms_after_a_point() == set()

    losses = {"queue-1": 2, "queue-2": 20, "queue-staging": 2}
    for name, count in losses.items():
        delete(site, name, range(count))
    assert site.alarms_after_a_point() == {(name, "shrunk") for name in losses}
    assert "queue-2 has the threshold of its former name 'orders'" in site.job.log()


@pytest.mark.slow
def test_lines_of_thresholds_add_up_and_are_reloaded(site):
    config = Path(path("job.conf"))
    site.job.args += ("--config", str(config))
    config.write_text("alarm-threshold = people=1\n")
    assert "'people=1' has no valid threshold" in run(AGENT, *site.job.args, expect=2).text

    for name in "people", "pending":
        site.create(name)
    config.write_text("alarm-threshold = people=exempt, pendign=exempt\n")
    with site.after_a_round():
        assert re.findall(r"names '(\w+)', which has no backup", site.job.log()) == ["pendign"]
        config.write_text("alarm-threshold = pending=exempt\nalarm-threshold = people=1%\n")
        site.job.process.send_signal(signal.SIGHUP)
        wait_for("the new thresholds", lambda: "1%" in Path(path("backup", "thresholds")).read_text(), PATIENCE)
        delete(site, "pending", range(100))
        delete(site, "people", range(2))
        site.await_status([("people", "shrunk")])
    assert site.alarms_after_a_point() == {("people", "shrunk")}
    assert "--alarm-threshold people=exempt" in site.job.log()


@pytest.mark.slow
@pytest.mark.unsanitized
def test_each_further_alarm_is_news(site):
    names = ["office-%d" % number for number in range(7)]
    for name in names:
        site.create(name)
    with site.after_a_round():
        for name in names:
            delete(site, name, range(20))
        site.await_status([(name, "shrunk") for name in names])
        text = " ".join(site.kho("status", "--no-probe", "--deadline", "20s", expect=8).text.split())
        assert all(name + " has shrunk" in text for name in names)

        before = site.findings()
        delete(site, names[0], range(20, 36))
        wait_for("a change of the status", lambda: site.findings() != before, PATIENCE)
        for subject in site.findings()[0]:
            assert ('kho_backup_alarm_info{collection="%(collection)s",kind="%(kind)s",last_point="%(last_point)d"} 1'
                    % subject) in site.scrape()

    say("a report that names nothing, or nothing valid, is still a problem")
    report = json.loads(site.kho("get", "kho.health", "backup/alarm:1").out)
    valid = report.pop("alarms")[0]
    raw = connect(site.cluster, issue("admin", "raw"))
    for members, expected in (({}, [None]), ({"alarms": [dict(valid, collection="\x1b[2J")]}, [None]),
                              ({"alarms": [valid, valid, dict(valid, kind="future")]}, [valid, None])):
        raw.put("kho.health", "backup/alarm:1", json.dumps({**report, **members}).encode())
        assert site.findings() == [expected, []]


@pytest.mark.slow
@pytest.mark.unsanitized
@pytest.mark.skipif(not shutil.which("ansible-playbook"), reason="Ansible is not installed")
def test_the_playbook_sets_the_thresholds_and_tolerates_only_alarms(site):
    books = Path(ROOT, "node/dist/ansible")

    def play(task, expect=0):
        Path(path("book.yml")).write_text(json.dumps([{"hosts": "vault", "gather_facts": False, "tasks": [task], "vars": {
            "kho": "%s --cluster %s --certs %s" % (KHO, site.cluster.cluster, issue("admin", "deployer")), "skipped": [],
            "health_retries": 1, "item": "backup", "job_defaults": {"backup": {}}, "etcd_jobs": [], "cluster_id": "0",
            "seeds": site.cluster.cluster}}]))
        return run("ansible-playbook", "-i", str(books / "example/inventory.yml"), "-c", "local", path("book.yml"),
                   environment={"HOME": path(), "LC_ALL": "C.UTF-8"}, expect=expect, within=300).text

    play({"template": {"src": str(books / "templates/kho-job.conf.j2"), "dest": path("job.conf")}})
    site.job.args += ("--config", path("job.conf"))
    for name in "people", "queue-1":
        site.create(name)

    await_health = {"import_tasks": str(books / "tasks/healthy.yml")}
    with site.after_a_round():
        delete(site, "queue-1", range(100))
        delete(site, "people", range(2))
        site.await_status([("people", "shrunk")])
        assert "DEGRADED" in play(await_health)

        site.kho("cluster", "fence", "queue-1", "--yes")
        assert "fenced" in play(await_health, expect=2)


@pytest.mark.slow
def test_load_with_a_node_away_and_a_rebalance_raises_no_alarm(clusters):
    """Records are created, overwritten and deleted while the job takes one full point after another."""
    cluster = clusters.of([clusters.member(name, "127.0.0.1:%d" % port, options=("--busy-poll-us", "0"))
                           for name, port in zip("abcd", free_ports(4))], partitions=64)
    size, step, stopping = 30000, 200, threading.Event()
    load(cluster, "records", range(size), "first")
    job = Job("job", "backup", path("backup"), "--unencrypted", "--interval", "1s", "--full-every", "1s",
              "--lanes", "3", "--cluster", cluster.cluster).start()

    def work():
        for first in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count(0, step)):
            load(cluster, "records", range(first + size - step, first + size + step), str(first))
            delete(cluster, "records", range(first, first + step))

    def await_full_points():
        pattern = path("backup", "records.*.full")
        count = len(glob.glob(pattern))
        wait_for("full points", lambda: len(glob.glob(pattern)) >= count + 3, PATIENCE)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        working = pool.submit(work)
        try:
            await_full_points()
            away = list(cluster)[2]
            away.stop()
            await_full_points()
            away.start()
            cluster.kho("node", "drain", "d", within=300)
            await_full_points()
        finally:
            stopping.set()
        working.result()
    job.stop()
    assert alarms() == set()
