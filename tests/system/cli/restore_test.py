"""A restore brings back the rules with the records: the newest policy, all revocations, the holds and
the erasures. The clusters are secured and share a CA, and a service takes the backups."""

import contextlib
import fcntl
import glob
import json
import os
import pty
import re
import shlex
import shutil
import signal
import subprocess
import time

import pytest

from certs import CA
from copies import check_equal, collections, fenced, load, promote, records, refused
from guide import Site, blocks
from harness import AGENT, BIN, KHO, PROBE, STATUS, Program, moment, path, run, say, wait_for
from passing_time import DAY, Clock, Job
from preloading import clock_ahead, preloaded

DIR, KEY = "backup", ("--key-file", "backup.keys")  # in the directory of the test


class Single:
    """A cluster of one node. Its commands run as the admin, unless `who` names another party."""

    def __init__(self, clusters, name, ca):
        self.ca = ca
        self.node = clusters.member(name, secure=ca is not None, certs=ca and ca.issue("node", name)).start()
        run(KHO, "cluster", "init", self.node.address, "--names", name, "--partitions", "64",
            "--out", path(name + ".map"), *self.certs("admin/lan"))

    def certs(self, who):
        return ("--certs", os.path.join(self.ca.dir, who)) if self.ca else ()

    def words(self, *args, who="admin/lan"):
        return *args, "--cluster", self.node.address, *self.certs(who)

    def kho(self, *args, who="admin/lan", **options):
        return run(KHO, *self.words(*args, who=who), **options)

    def grant(self, service, collection, rights, purpose="work"):
        self.kho("grant", "add", service, collection, rights, "--purpose", purpose, "--until", "2090-01-01")

    def create(self, name, *settings, count=10, expect=0):
        self.kho("collection", "create", name, *settings)
        self.grant("backup", name, "list", "backup")
        self.grant("tax", name, "read")
        load(self, name, range(count), "first", expect=expect)

    def back_up(self, *args, **options):
        return self.kho("backup", "create", DIR, *KEY, "--json", *args, who="service/backup", **options)

    def restore(self, *args, **options):
        """Returns the action for each collection or key."""
        result = self.kho("restore", DIR, *KEY, "--json", "--yes", *args, **options).json()
        return ({row["key"]: row["action"] for row in result["keys"]} or
                {row["collection"]: row["action"] for row in result["collections"]})

    def policy(self):
        return self.kho("policy", "export").out.decode()

    def reads(self, collection, key="k/1", who="service/tax"):
        return self.kho("get", collection, key, who=who, expect=None).code


@pytest.fixture
def ca():
    authority = CA()
    for role, name in ("admin", "lan"), ("admin", "minh"), ("service", "tax"), ("service", "backup"):
        authority.issue(role, name)
    run(KHO, "key", "add", KEY[1])
    return authority


@pytest.fixture
def new(clusters, ca):
    names = iter("abcdef")
    return lambda authority=ca: Single(clusters, next(names), authority)


@pytest.fixture
def old(new):
    cluster = new()
    cluster.kho(*PROBE, expect=None)
    cluster.grant("backup", "kho.health", "write", "backup")
    cluster.create("people")
    return cluster


def points():
    return {name for name in os.listdir(path(DIR)) if name.endswith((".full", ".incremental"))}


def revoke_minh(cluster):
    cluster.kho("cert", "revoke", *glob.glob(path("pki/issued/admin.minh.*.pem")))


def erase(cluster, *keys):
    cluster.kho("erase", "people", *keys, "--receipt", "receipts")


def holds(cluster):
    return [row["name"] for row in cluster.kho("cluster", "map", "--json").json()["collections"]
            if row["name"].startswith("kho.hold.")]


@contextlib.contextmanager
def agreeing():
    """Yields a line for the shell, after which a terminal answers one question with yes."""
    master, terminal = pty.openpty()
    os.write(master, b"y\n")
    try:
        yield "exec <%s\n" % os.ttyname(terminal)
    finally:
        os.close(master)
        os.close(terminal)


def test_the_guides_restore_records_a_collection_and_a_lost_cluster(clusters):
    def follow(page, heading):
        commands, = blocks(page, heading)
        assert len(commands.splitlines()) <= 5
        with agreeing() as answer:
            return site.follow(answer + commands.replace("/srv/backup", DIR).replace("14:05", "'%s'" % mistake)).text

    def read(key):
        return site.kho("get", "people", key, certs="pki/service/tax").out

    site = Site(clusters)
    site.follow("kho ca create pki --admin lan --node a,b,c; kho key add backup.keys\n"
                "kho cert issue service tax --ca pki; kho cert issue service backup --ca pki", certs=None)
    site.start_secured()
    site.follow("""kho cluster init 10.0.0.1:7700 10.0.0.2:7700 10.0.0.3:7700 --out first.map
        kho status --deadline 10s
        kho collection create people --separator /
        kho grant add tax people write --purpose assessment --until 1y
        kho grant add backup people list --purpose backup --until 1y
        kho grant add backup kho.health write --purpose backup --until 1y
        kho put people 001099012345/name Lan; kho put people 2/name Minh""")
    backup = "backup", "create", DIR, *KEY
    site.kho(*backup, certs="pki/service/backup")

    mistake = moment()
    site.follow("kho put people 001099012345/name wrong; kho del people 2/name")
    site.kho(*backup, certs="pki/service/backup")
    assert "overwrite 001099012345/name: 3 bytes" in follow("restore.md", "Restore some records")
    assert read("001099012345/name") == b"Lan"
    follow("restore.md", "Restore a collection")
    assert read("2/name") == b"Minh", "the service keeps its grant"
    site.kho(*backup, certs="pki/service/backup")

    for node in site.nodes:
        node.kill()
        shutil.rmtree(node.data)
        node.init_data_dir()
    site.start_secured()
    assert "The admin lan signed" in follow("runbook.md", "The whole cluster is lost")
    assert read("001099012345/name") == b"Lan"
    site.kho("put", "people", "3/name", "Hoa", certs="pki/service/tax")
    assert "will not show" not in site.kho(*backup, certs="pki/service/backup").text
    assert "people.000004.full" in points(), "the backups continue in the same directory"


@pytest.mark.slow
def test_every_setting_and_rule_survives(clusters, ca):
    """The source has three nodes, so that a collection can have fewer replicas than the default."""
    source = clusters.local(collection=None, service=False)
    source.kho("collection", "create", "plain")
    source.kho("collection", "create", "people", "--objects", "--separator", "/", "--replicas", "2")
    source.kho("collection", "set", "people", "--audit", "off", "--compression", "zstd", "--expiry", "on",
               "--keep-deletes", "7d", "--quota", "1G", "--retention", "5y")
    source.grant("tax", "people", "read")
    source.kho(*PROBE, expect=None)
    source.grant("backup", "kho.health", "write")
    source.kho("limit", "set", "tax", "--ops", "500")
    source.kho("auditor", "add", "main")
    exported = source.kho("policy", "export").out.decode()
    sections = {block.splitlines()[0]: dict(line.split(" = ") for line in block.splitlines()[1:] if " = " in line)
                for block in exported.split("\n\n")}
    plain, people = sections["[collection plain]"], sections["[collection people]"]
    assert len(plain) >= 8 and all(people[word] != plain[word] for word in plain), \
        "the test changes every setting that the policy has"
    source.kho("backup", "create", DIR, *KEY)

    nodes = [clusters.member(name, certs=source.issue("node", name)).start() for name in "def"]
    admin = "--certs", source.admin
    run(KHO, "cluster", "init", *(node.address for node in nodes), "--names", "d,e,f", *admin)
    run(KHO, "restore", DIR, *KEY, "--yes", "--cluster", nodes[0].address, *admin)
    assert run(KHO, "policy", "export", "--cluster", nodes[0].address, *admin).out.decode() == exported


def test_old_point_gets_the_newest_policy_and_all_erasures(old, new):
    old.grant("police", "people", "read")
    old.back_up()
    old.kho("grant", "rm", "police", "people")
    revoke_minh(old)
    erase(old, "k/2")
    old.back_up()
    expected, policy = records(old, "people"), old.policy()

    target = new()
    result = target.kho("restore", DIR, "people", "--point", "1", *KEY, expect=2)
    assert "The admin lan signed" in result.text and "--yes" in result.text and not collections(target)
    assert target.restore("people", "--point", "1") == {"people": "copy"}
    check_equal(records(target, "people"), expected, "the erased record is left out")
    assert target.policy() == policy
    assert (target.reads("people"), target.reads("people", who="admin/minh")) == (0, 10)

    say("the target has stored the ledger, and its own policy is now the newest")
    for file in glob.glob(path(DIR, "kho.erased.*")):
        os.remove(file)
    target.kho("grant", "rm", "tax", "people")
    policy = target.policy()
    target.restore("people", "--point", "1", "--take-over", expect=8)  # It leaves out the saved grant.
    check_equal(records(target, "people"), expected, "the erased record is still left out")
    assert target.restore() == {"people": "exists"}
    assert target.policy() == policy and target.reads("people") == 10


@pytest.mark.slow
def test_holds_are_restored_untouched_and_released_ones_stay_released(old, new):
    old.kho("hold", "add", "case-1", "people", "k/1", "k/2")
    first, = holds(old)
    old.kho("hold", "add", "case-2", "people", "k/3")
    preserved = records(old, first)
    assert len(old.back_up("people").json()["points"]) == 3, "naming the collection includes its holds"
    old.kho("hold", "release", "case-2", "--yes")
    old.kho("del", "people", "k/1")
    old.restore("people", "--take-over")
    assert holds(old) == [first], "the cluster's own policy is newer than the backup"
    old.back_up()

    for words in (), ("people",):
        target = new()
        assert target.restore(*words) == {"people": "copy", first: "copy"}
        check_equal(records(target, first), preserved, "the hold is restored")
        refused(target.kho("erase", "people", "k/2", "--receipt", "receipts", "--json", expect=None), "EHELD", "case-1")

    say("a hold that is released after a take-over in another cluster stays released")
    target = new()
    target.create("people")
    assert target.restore("people", "--take-over", "--same-people") == {"people": "copy", first: "copy"}
    target.kho("hold", "release", "case-1", "--yes")
    assert target.restore("people", "--take-over") == {"people": "copy"} and holds(target) == []

    say("a hold that the service cannot read fails the backup")
    old.kho("grant", "rm", "backup", "people")
    old.grant("backup", "people", "list", "other")
    refused(old.back_up(expect=10), "EDENIED", first, "legal hold")


@pytest.mark.slow
def test_dropped_renamed_and_unsaved_collections(old, new):
    for name in "drafts", "orders":
        old.create(name)
    old.back_up()
    old.kho("collection", "drop", "drafts", "--yes")
    old.kho("collection", "rename", "orders", "sales")
    old.create("cache")
    old.back_up("people")

    target = new()
    assert target.restore(expect=8) == {"people": "copy", "sales": "copy", "drafts": "dropped", "cache": "missing"}
    assert collections(target).keys() - {"kho.health"} == {"people", "sales"} and target.reads("sales") == 0
    assert target.restore("--accept-empty")["cache"] == "empty" and target.reads("cache") == 1
    target.restore("drafts", expect=8)
    assert len(records(target, "drafts")) == 10 and target.reads("drafts") == 10, "its grants were dropped"


@pytest.mark.slow
def test_collection_that_a_later_cluster_dropped_before_its_first_backup_stays_dropped(old, new):
    old.create("drafts")
    old.back_up()
    second = new()
    second.restore()
    second.kho("collection", "drop", "drafts", "--yes")
    with fenced(old):
        second.back_up()
    second.kho("trash", "empty", "drafts", "--yes")
    second.back_up()

    third = new()
    assert third.restore() == {"people": "copy", "drafts": "dropped"}
    third.restore("drafts", expect=8)
    assert len(records(third, "drafts")) == 10 and third.reads("drafts") == 10, "its grants were dropped"


def test_killed_restore_resumes_and_nothing_expires_or_is_backed_up_meanwhile(old, new):
    old.kho("collection", "set", "people", "--retention", "1s", "--yes")
    old.create("second", count=1)
    old.kho("put", "second", "large", "-", stdin=os.urandom(4 << 20))
    old.back_up()
    saved = points()

    target = new()
    restore = Program(KHO, *target.words("restore", DIR, *KEY, "--yes", "--max-rate", "256K"))
    wait_for("the first collection", lambda: target.kho("get", "kho.restore", "people", expect=None).code == 0)
    restore.process.kill()
    assert "deletes its records that are older than 1s" in restore.wait(expect=-signal.SIGKILL).text
    target.kho("expire")
    assert target.reads("people") == 10
    refused(target.back_up(expect=6), "EFOREIGN", "not finished")
    assert points() == saved
    assert json.loads(target.kho("status", "--json", "--deadline", "20s", expect=8).out)["next"]["code"] == \
        "restore_incomplete"

    assert target.restore() == {"people": "finished", "second": "copy"}
    for name in "people", "second":
        check_equal(records(target, name), records(old, name), name + " is complete")
    assert target.policy() == old.policy()
    with fenced(old):
        target.back_up()


def interrupt(cluster, words, journal, how=signal.SIGKILL):
    """Signals a slow restore once it has a record in the journal. Returns the process."""
    restore = Program(KHO, *cluster.words("restore", DIR, *KEY, *words, "--yes", "--max-rate", "1M"))
    wait_for("a checkpoint", lambda: cluster.kho("get", *journal, expect=None).code == 0, within=60)
    restore.process.send_signal(how)
    return restore


def add_bulk(cluster, tag):
    """Writes 7 MB of records that do not compress, and returns their number."""
    lines = "".join(json.dumps({"id": "k/%d" % number, tag: os.urandom(256).hex()}) + "\n" for number in range(24576))
    cluster.kho("import", "people", "-", "--format", "jsonl", "--key", "id", "--no-compare", "--yes", stdin=lines.encode())
    return 24576


@pytest.mark.parametrize("words, journal, how", [
    ((), ("kho.restore", "people"), signal.SIGKILL),
    (("people", "--as", "copy"), ("kho.health", "restore/copy"), signal.SIGINT)], ids=["cluster", "collection"])
@pytest.mark.slow
def test_interrupted_restore_continues_within_a_collection(old, new, words, journal, how):
    count = add_bulk(old, "first")
    time.sleep(0.5)  # The next point would repeat the writes that are within the feed lag.
    old.back_up()
    target, name = new(), words[-1] if words else "people"
    interrupt(target, words, journal, how).wait(expect=None)
    blocks_done = int(target.kho("get", *journal).out.split()[-1])

    say("the next run also gets the later point, and the erasures of records that are already copied")
    erase(old, *("k/%d" % number for number in range(200)))
    old.kho("put", "people", "later", "value")
    old.back_up()
    result, = target.kho("restore", DIR, *KEY, *words, "--yes", "--json").json()["collections"]
    assert blocks_done > 0 and result["records"] <= count - 256 * blocks_done, "a block has over 256 records"
    check_equal(records(target, name), records(old, "people"), "the copy is complete")
    target.kho("get", *journal, expect=None if not words else 1)
    assert set(collections(target)) == {name}


@pytest.mark.slow
def test_copy_with_records_of_a_later_point_is_not_continued(old):
    old.back_up()
    expected = records(old, "people")
    add_bulk(old, "second")
    old.back_up()
    interrupt(old, ("people", "--as", "copy"), ("kho.health", "restore/copy")).wait(expect=-signal.SIGKILL)
    assert "restore_incomplete" not in old.kho(*PROBE, "--json", expect=None).text, "no service waits for a trial"
    old.restore("people", "--as", "copy", "--point", "1")
    check_equal(records(old, "copy"), expected, "the copy has only point 1")


def test_repeated_restore_ignores_no_changed_option(old, new):
    def refusal(cluster, *words):
        policy = cluster.policy()
        text = cluster.kho("restore", DIR, *KEY, "--yes", *words, expect=2).text
        assert cluster.policy() == policy
        return text

    old.back_up()
    early = moment()
    old.grant("thief", "people", "read")
    old.back_up()
    late = moment()

    say("the theft turns out to have begun earlier")
    target = new()
    target.restore("people", "--trust-until", late)
    assert target.restore("--trust-until", late) == {"people": "exists"}
    for words in (), ("people", "--take-over"):
        assert "restore into a new cluster" in refusal(target, *words, "--trust-until", early)
    assert "--no-rules cannot remove" in refusal(target, "--trust-until", late, "--no-rules")

    say("the other options cannot change either")
    target = new()
    for action in "copy", "exists":
        assert target.restore("--at", late, "--no-rules", expect=8 if action == "copy" else 0) == {"people": action}
    for words in (), ("--at", early):
        assert "--take-over" in refusal(target, *words, "--no-rules")
    assert "kho policy export" in refusal(target, "--at", late)
    assert "restore into a new cluster" in refusal(target, "--trust-until", early)

    old.create("younger")
    old.back_up()
    assert "the options do not apply to people" in target.kho("restore", DIR, *KEY, "--yes", expect=8).text


@pytest.mark.slow
@pytest.mark.parametrize("detour", ("later", "latest", "tampered"))
def test_the_same_trust_does_not_vouch_for_other_records(old, new, detour):
    old.back_up()
    shutil.copytree(path(DIR), path("offsite"))
    early = moment()
    old.kho("put", "people", "k/1", "forged")
    old.back_up()
    late, target = moment(), new()

    trust = "--trust-until", late if detour == "tampered" else early
    target.restore(*trust)
    if detour != "tampered":
        target.restore("people", "--take-over", *(("--trust-until", late) if detour == "later" else ()))
    assert target.kho("get", "people", "k/1").out == b"forged"
    assert "restore into a new cluster" in target.kho("restore", "offsite", *KEY, "--yes", *trust, expect=2).text


def test_trusting_restore_of_a_collection_warns_of_rules_that_came_without_trust(old, new):
    old.create("orders")
    old.back_up()
    early = moment()
    old.kho("auditor", "add", "thief")
    old.back_up()

    target = new()
    target.restore("orders")
    assert "restore into a new cluster" in target.kho("restore", DIR, "people", *KEY, "--yes", "--trust-until", early).text


@pytest.mark.slow
def test_interrupted_restore_continues_only_with_the_same_trust(old, new):
    add_bulk(old, "first")
    old.back_up()
    early, late, target = moment(), moment(), new()
    interrupt(target, ("--trust-until", late), ("kho.restore", "people")).wait(expect=-signal.SIGKILL)

    for words in (), ("--trust-until", early):
        assert "repeat its options" in target.kho("restore", DIR, *KEY, "--yes", *words, expect=2).text
    target.kho("restore", DIR, *KEY, "--yes", "--trust-until", late, "--no-rules", expect=2)
    target.restore("--trust-until", late)
    check_equal(records(target, "people"), records(old, "people"), "the restore is complete")


@pytest.mark.slow
def test_interrupted_restore_of_an_older_release_is_not_advised_to_drop_its_options(old, new):
    add_bulk(old, "first")
    old.back_up()
    trust, target = ("--trust-until", moment()), new()

    # This restore leaves no record of its options.
    interrupt(target, (), ("kho.restore", "people")).wait(expect=-signal.SIGKILL)

    for words in trust, ("--no-rules",):
        refusal = target.kho("restore", DIR, *KEY, "--yes", *words, expect=2).text
        assert "began with " + words[0] in refusal and "restore into a new cluster" in refusal


def test_job_and_status_say_how_a_recreated_collection_gets_its_backup(old):
    def lapses():
        problems = old.kho(*PROBE, "--json", expect=None).json()["problems"]
        return [one for one in problems if one["code"] == "backup_lapsed"]

    old.back_up()
    old.kho("collection", "drop", "people", "--yes")
    old.create("people", count=1)
    job = Job("job", *old.words("backup", path(DIR), "--key-file", path(KEY[1]), "--interval", "1s", who="service/backup"))
    job.start()
    wait_for("the refusal", lambda: any("EFOREIGN" in one["message"] for one in lapses()), 120)
    assert "--accept-new" in old.kho(*PROBE, "--details", expect=None).text

    command = re.search(r"'kho (backup create .* people --accept-new)'", job.log())[1]
    old.kho(*shlex.split(command), *KEY)
    wait_for("the job's next backup", lambda: not lapses(), 120)
    job.stop()
    assert old.restore("people", "--as", "copy") == {"copy": "copy"}
    assert records(old, "copy").keys() == {"k/0"}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ((), ("--objects",)), ids=("records", "objects"))
def test_one_citizens_recovery_costs_no_read_per_earlier_erasure(old, kind):
    def cost(*words):
        def reads():
            return old.kho(*STATUS, "--json", expect=None).json()["nodes"][0]["stats"]["reads"]

        since = moment()
        old.kho("del", "citizens", "7/name")
        before = reads()
        old.kho(*words, since, *(("--until", moment()) if "undo" in words else ()), *KEY, "--yes")
        spent = reads() - before
        assert old.kho("get", "citizens", "7/name").out == b"An"
        old.kho("backup", "create", DIR, *KEY)
        return spent

    erasures = 300
    old.kho("collection", "create", "citizens", "--separator", "/", *kind)
    old.kho("put", "citizens", "7/name", "An")
    old.kho("erase", "citizens", *("gone/%d" % number for number in range(erasures)), "--accept-absent",
            "--receipt", "receipts", within=120)
    moment()
    old.kho("backup", "create", DIR, *KEY)

    restore = "restore", DIR, "citizens", "--group", "7", "--at"
    cost(*restore)  # The first one builds this machine's index of the ledger.
    assert cost(*restore) < erasures
    assert cost("undo", DIR, "citizens", "--since") < erasures


@pytest.mark.slow
@pytest.mark.parametrize("kind", ((), ("--objects",)), ids=("records", "objects"))
def test_an_erasure_that_only_the_backup_knows_keeps_a_citizen_out(old, new, kind):
    keys = "7/name", "8/name", "8/home"
    old.kho("collection", "create", "citizens", "--separator", "/", *kind)
    for key in keys:
        old.kho("put", "citizens", key, "-", stdin=bytes(300000))
    moment()
    old.kho("backup", "create", DIR, *KEY)

    other = new()
    other.restore()
    other.kho("erase", "citizens", "--group", "7", "--receipt", "receipts")
    other.kho("erase", "citizens", "8/name", "--receipt", "receipts")
    other.kho("backup", "create", "other", *KEY)
    for file in glob.glob(path("other", "kho.erased.*")):
        shutil.copy(file, path(DIR))

    for undoes in True, False:
        since = moment()
        old.kho("del", "citizens", *keys)
        words = ("undo", DIR, "citizens", "--since", since, "--until", moment()) if undoes else (
            "restore", DIR, "citizens", "--group", "7", "8", "--point", "1")
        old.kho(*words, *KEY, "--yes", expect=None)
        assert [old.reads("citizens", key, "admin/lan") for key in keys] == [1, 1, 0]


@pytest.mark.slow
def test_new_cluster_and_new_collection_do_not_become_the_latest_backup(old, new):
    old.back_up()
    saved, expected = points(), records(old, "people")

    target = new()
    target.create("people", count=1)
    refused(target.back_up(expect=6), "EFOREIGN", "another cluster", "--accept-new")
    assert points() == saved
    assert target.restore(expect=8) == {"people": "taken"}
    target.restore("people", "--take-over", "--same-people")
    check_equal(records(target, "people"), expected, "the records are back")
    with fenced(old):
        target.back_up()

    old.kho("collection", "drop", "people", "--yes")
    old.create("people", count=1)
    target.kho("cluster", "fence", "--yes")
    refused(old.back_up(expect=6), "EFOREIGN", "people", "created anew")
    report = json.loads(old.kho("get", "kho.health", "backup/people").out)
    assert (report["point"], report["code"]) == (1, "EFOREIGN"), "the report keeps the last point"
    assert [point["point"] for point in old.back_up("--accept-new").json()["points"]] == [3]
    old.back_up()
    assert json.loads(old.kho("get", "kho.health", "backup/people").out)["failed_at_ms"] == 0


@pytest.mark.slow
def test_backups_continue_after_a_failover_and_keep_what_was_not_mirrored(old, new):
    old.create("logs")
    old.back_up()
    spare = new()
    old.kho("mirror", "sync", "people", "--to", spare.node.address, "--to-certs", path("pki/admin/lan"))
    refused(spare.back_up(expect=6), "EFOREIGN", "another cluster")
    promote(spare, old, "people", "--accept-grants", "--yes")
    spare.kho("put", "people", "later", "value")
    spare.kho("grant", "rm", "tax", "people")
    with fenced(old):
        assert [point["point"] for point in spare.back_up().json()["points"]] == [2]

    target = new()
    assert target.restore() == {"people": "copy", "logs": "copy"}
    check_equal(records(target, "people"), records(spare, "people"), "the spare's point is restored")
    assert (target.reads("people"), target.reads("logs")) == (10, 0)


@pytest.mark.slow
def test_site_that_returns_after_a_failover_does_not_become_the_latest_backup(old, new):
    def mirror(source, target):
        source.kho("mirror", "sync", "--to", target.node.address, "--to-certs", path("pki/admin/lan"), "--take-over")

    old.back_up()
    spare = new()
    mirror(old, spare)
    promote(spare, old, "--accept-grants", "--yes")
    with fenced(old):
        spare.back_up()
    saved = points()
    old.grant("police", "people", "read")
    refused(old.back_up(expect=6), "EFOREIGN", "people", "another cluster", "--accept-new")
    old.kho("cluster", "fence", "--yes")
    mirror(spare, old)
    refused(old.back_up(expect=6), "EFOREIGN", "people", "another cluster")
    assert points() == saved

    say("after failing back, the roles are exchanged")
    promote(old, spare, "--yes")
    with fenced(spare):
        assert [point["point"] for point in old.back_up().json()["points"]] == [3]
    refused(spare.back_up(expect=6), "EFOREIGN", "people", "another cluster")


def test_erasure_reaches_the_points_from_before_a_collection_took_over_a_name(old, new):
    def check_left_out(cluster, name):
        cluster.restore("next", "--as", name)
        assert records(cluster, name).keys() == {"k/0", "k/1"}

    old.create("next", "--copy-of", "people", count=3)
    old.back_up()
    old.kho("collection", "rename", "next", "people", "--take-over")
    erase(old, "k/2")
    check_left_out(old, "here")
    old.back_up("people")
    check_left_out(new(), "elsewhere")


@pytest.mark.slow
def test_planted_erasures_need_confirmation(old, new):
    def at_stake(cluster, *words, otherwise=0):
        plan = cluster.kho("restore", DIR, *KEY, *words, "--plan", "--json", expect=None)
        counts = [row["records_at_stake"] for row in plan.json()["collections"]]
        assert plan.code == (2 if any(counts) else otherwise), "the plan is refused like the restore: %s" % plan
        return counts

    def check_refused(*words):
        before = old.kho("cluster", "map", "--json").json()["epoch"]
        text = old.kho("restore", DIR, *KEY, *words, "--yes", expect=2).text
        for part in "2 records in people", "another cluster", "tampered", "k/2", "k/3", "--erase-again":
            assert part in text
        assert old.kho("cluster", "map", "--json").json()["epoch"] == before
        assert at_stake(old, *words) == [2], "the entries were not stored"

    erase(old, "k/1")
    old.back_up()
    assert "tampered" not in old.kho("restore", DIR, "people", "--take-over", *KEY, "--yes").text
    old.kho("trash", "empty", "people", "--yes")
    expected = records(old, "people")

    say("the backup service plants the entries that a cluster of its own has made")
    forger = new()
    forger.restore()
    erase(forger, "k/2", "k/3", "k/unused", "--accept-absent")
    forger.kho("backup", "create", "forged", *KEY)
    for file in glob.glob(path(DIR, "kho.erased.*")):
        os.remove(file)
    for file in glob.glob(path("forged", "kho.erased.*")):
        shutil.copy(file, path(DIR))
    for words in ("people", "--take-over"), (), ("people", "--as", "copy"), ("people", "k/2", "k/4"):
        check_refused(*words)
    old.kho("verify", "--deep")
    assert at_stake(new(), otherwise=8) == [0], "an empty cluster has nothing to lose, but sees no point of the forger's"

    say("the trash counts too")
    old.kho("collection", "drop", "people", "--yes")
    check_refused("people")
    old.kho("collection", "undrop", "people")
    check_equal(records(old, "people"), expected, "nothing was erased")

    say("once confirmed, the erasures reach the trash, and the repair daemon is told of the recompaction")
    old.kho("stat", "kho.health", "recompaction", expect=1)
    result, = old.kho("restore", DIR, "people", "--point", "1", "--take-over", *KEY, "--yes", "--erase-again",
                      "--json").json()["collections"]
    assert records(old, result["replaced"]).keys() == expected.keys() - {"k/2", "k/3"}
    old.kho("stat", "kho.health", "recompaction")
    assert at_stake(old, "people", "--point", "1", "--take-over") == [0]


def test_take_over_states_its_effect_and_asks(old):
    old.back_up()
    old.kho("put", "people", "later", "value")
    text = " ".join(old.kho("restore", DIR, "people", "--take-over", *KEY, expect=2).text.split())
    for part in "lose all later writes", "its 11 records", "deleted in 7 days", "--yes":
        assert part in text
    assert old.reads("people", "later") == 0
    old.kho("restore", DIR, "people", "--take-over", "--as", "unused", *KEY)


def test_a_long_reply_does_not_answer_the_next_question(old):
    """A restore that distrusts erasures and replaces a collection raises two questions."""
    old.back_up()
    before = collections(old)

    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"y" * 200 + b"\nno\n")
    words = old.words("restore", DIR, "people", *KEY, "--take-over", "--distrust-erasures-after", "1")
    result = subprocess.run([KHO, *words], cwd=path(), stdin=terminal, capture_output=True, text=True)
    os.close(keyboard)
    os.close(terminal)

    assert result.stderr.count("Proceed?") == 2, result
    assert result.returncode == 2 and collections(old) == before, result


def test_copy_does_not_escape_its_originals_erasures_under_an_unrelated_name(old):
    old.back_up()
    old.create("drafts")
    old.kho("collection", "drop", "drafts", "--yes")
    old.restore("people", "--as", "copy")
    for words in ("restore", DIR, "people", "--as", "drafts", *KEY), ("collection", "rename", "copy", "drafts"):
        assert "cannot get the name 'drafts'" in old.kho(*words, "--yes", expect=2).text
    old.kho("collection", "drop", "copy", "--yes")
    assert "cannot get the name 'drafts'" in old.kho("collection", "undrop", "copy", "--as", "drafts", expect=2).text
    assert "drafts" not in collections(old)

    say("a take-over of an unrelated collection is refused too")
    old.kho("collection", "undrop", "drafts")
    before = collections(old)
    for words in ("restore", DIR, "people", *KEY), ("collection", "undrop", "copy"):
        assert "is unrelated to 'drafts'" in old.kho(*words, "--as", "drafts", "--take-over", "--yes", expect=2).text
    assert collections(old) == before


@pytest.mark.parametrize("comes_back", ["restore", "create"])
@pytest.mark.slow
def test_collection_that_leaves_the_trash_under_a_new_name_is_the_copy(old, comes_back):
    erase(old, "k/0")
    old.back_up()
    old.kho("collection", "drop", "people", "--yes")
    old.kho("collection", "undrop", "people", "--as", "old")
    if comes_back == "restore":
        old.restore("people", expect=8)  # The grants stay with the earlier collection.
    else:
        old.create("people", expect=8)  # The import leaves out k/0.
    erase(old, "k/1")
    assert "is a copy of 'people'" in old.kho("erase", "old", "k/2", "--receipt", "receipts", expect=10).text
    assert set(records(old, "people")) == set(records(old, "old")) == {"k/%d" % number for number in range(2, 10)}


@pytest.mark.parametrize("history", ["backed_up", "never_backed_up", "deleted_before_the_first_backup"])
@pytest.mark.slow
def test_restored_ledger_of_a_dropped_collection_checks_an_import_under_its_name(old, new, history):
    old.create("orders")
    erase(old, "k/1")
    if history == "backed_up":
        old.back_up()
    old.kho("collection", "drop", "people", "--yes", *["--permanent"] * history.startswith("deleted"))
    old.kho("backup", "create", DIR, *KEY)
    target = new()
    target.restore()
    target.create("people", count=3, expect=8)
    assert set(records(target, "people")) == {"k/0", "k/2"}


@pytest.mark.slow
def test_erasure_reaches_a_restored_copy_and_its_backups(old, new):
    def keys(cluster, name):
        return {int(key[2:]) for key in records(cluster, name)}

    old.ca.issue("service", "dpo")
    old.grant("dpo", "people", "erase")
    old.back_up()
    old.restore("people", "--as", "monday")
    old.grant("tax", "monday", "read")
    assert "drop it if it is a temporary copy" in old.back_up(expect=10).text
    old.grant("backup", "monday", "list", "backup")
    old.back_up()
    old.restore("monday", "--as", "second")
    for name in "monday", "second":
        assert "erase in 'people'" in old.kho("erase", name, "k/2", "--receipt", "receipts", expect=10).text
    old.kho("erase", "people", "k/0", "k/1", "--receipt", "receipts", who="service/dpo")
    assert [keys(old, name) for name in ("people", "monday", "second")] == [set(range(2, 10))] * 3
    assert old.reads("monday", "k/2", who="service/dpo") == 10
    old.kho("ls", "monday", who="service/dpo", expect=10)
    old.restore("monday", "--point", "1", "--take-over")
    assert keys(old, "monday") == set(range(2, 10))

    say("the copy's own backup carries the original's ledger")
    old.back_up("monday")
    alone = new()
    alone.restore("monday", "--point", "1")
    assert keys(alone, "monday") == set(range(2, 10))

    say("a copy in the trash fails no backup, and the relation survives the loss of the cluster")
    old.kho("collection", "drop", "second", "--yes")
    old.back_up()
    restored = new()
    restored.restore()
    restored.kho("erase", "people", "k/2", "--receipt", "receipts-restored", who="service/dpo")
    assert keys(restored, "monday") == set(range(3, 10))


def test_a_restore_is_no_success_if_the_ledger_cannot_be_applied_after_its_switch(clusters):
    cluster = clusters.local(collection=None, service=False)
    cluster.kho("collection", "create", "people", "--replicas", "1")
    cluster.kho("collection", "drop", "people", "--yes")
    cluster.kho("collection", "create", "people")
    load(cluster, "people", range(3), "first")
    erase(cluster, "k/2")
    cluster.kho("backup", "create", DIR, "--unencrypted")
    cluster.kho("collection", "drop", "people", "--permanent", "--yes")

    cluster.kill("c")  # A part of the first collection in the trash is now out of reach.
    text = cluster.kho("restore", DIR, "people", "--yes", "--deadline", "3s", expect=8).text
    assert "restored people" in text and "may have erased records" in " ".join(text.split())
    assert cluster.kho("get", "people", "k/1").code == 0
    assert collections(cluster)["people"]["replicas"] == 3, "the older entry of the trash does not decide the settings"


def test_a_restore_is_refused_if_the_files_of_a_ledger_are_missing(old, new):
    erase(old, "k/2")
    old.back_up()
    plan = new().words("restore", DIR, *KEY, "--plan")
    assert "may return" not in run(KHO, *plan).text
    for file in glob.glob(path(DIR, "kho.erased.*")):
        os.remove(file)
    assert "a ledger is incomplete" in run(KHO, *plan, expect=2).text
    assert "a ledger is incomplete" in run(KHO, *("--yes" if word == "--plan" else word for word in plan), expect=2).text
    assert "erased records may return" in run(KHO, *plan, "--accept-lost-files").text
    os.remove(path(DIR, "kho.policy.000001.full"))
    refused(run(KHO, "backup", "verify", DIR, *KEY, "--json", expect=5), "EDAMAGED", "kho.erased.", "kho.policy.")
    old.back_up()
    run(KHO, "backup", "verify", DIR, *KEY)


def test_policy_that_was_forged_with_a_revoked_key_is_ignored(old, new):
    revoke_minh(old)
    old.back_up()
    forger = new()
    for command in (("collection", "create", "people"), ("auditor", "add", "thief"),
                    ("grant", "add", "thief", "people", "list", "--purpose", "theft", "--until", "1y"),
                    ("backup", "create", DIR, *KEY, "--accept-new")):  # The revoked key cannot ask the owner.
        forger.kho(*command, who="admin/minh")

    target = new()
    text = target.kho("restore", DIR, *KEY, "--yes").text
    assert "is ignored: its signer is revoked" in text and "The admin lan signed" in text
    assert target.policy() == old.policy()
    check_equal(records(target, "people"), records(old, "people"), "the genuine point is restored")


@pytest.mark.slow
def test_older_policy_with_a_higher_epoch_does_not_prevail(old, new):
    """A key that has expired can still sign a policy with an old date, and with any epoch."""
    old.node.stop()
    shutil.copytree(old.node.data, path("genuine"))
    old.node.start()
    for right in "read", "write", "list":
        old.kho("grant", "add", "thief", "people", right, "--purpose", right, "--until", "1y", who="admin/minh")
    old.back_up()
    old.node.stop()
    shutil.rmtree(old.node.data)
    os.rename(path("genuine"), old.node.data)
    old.node.start()
    old.grant("police", "people", "read")
    old.back_up("--full")

    target = new()
    assert "The admin lan signed" in target.kho("restore", DIR, *KEY, "--yes").text
    assert target.policy() == old.policy()


@pytest.mark.slow
def test_plan_names_the_signer_of_an_earlier_clusters_policy(old, new):
    old.kho("grant", "add", "thief", "people", "list", "--purpose", "theft", "--until", "1y", who="admin/minh")
    old.back_up()
    later = new()
    later.create("orders")
    with fenced(old):
        later.back_up("--accept-new")
    text = new().kho("restore", DIR, *KEY, "--plan").text
    assert "thief" in text and "The admin minh signed" in text and "The admin lan signed" in text


def test_rules_are_not_dropped_silently(old, new):
    old.kho("collection", "set", "people", "--audit", "off", "--retention", "5y")
    old.back_up()
    other = CA("other-pki")
    other.issue("admin", "lan")
    for target, cause in (new(other), "signed under another CA"), (new(None), "this cluster is insecure"):
        for words in (), ("people",), ("people", "--as", "copy"):
            refused(target.kho("restore", DIR, *words, *KEY, "--yes", "--json", expect=None), "EUNSIGNED",
                    cause, "--no-rules")
        assert not collections(target)
        assert target.restore("--no-rules") == {"people": "copy"}
        policy = target.policy()
        assert "retention = 5y" in policy and "grant =" not in policy
        assert ("audit = on" in policy) == (target.ca is not None), "an unverified policy cannot turn the log off"


def test_a_backup_under_another_ca_joins_no_collection_that_has_records(old, new):
    old.kho("put", "people", "1/name", "saved")
    old.back_up()
    other = CA("other-pki")
    other.issue("admin", "lan")
    target = new(other)
    target.kho("collection", "create", "people", "--separator", "/")
    target.kho("put", "people", "1/name", "own")
    words = "restore", DIR, "people", *KEY, "--yes", "--no-rules"
    assert "is unrelated to another collection" in target.kho(*words, "--take-over", expect=2).text

    target.kho(*words, "--as", "theirs", "--unrelated")
    target.kho("erase", "people", "1/name", "--receipt", "receipts")
    assert target.kho("get", "theirs", "1/name").text.strip() == "saved"


def test_single_records_are_restored_and_nothing_else_changes(old):
    old.kho("collection", "drop", "people", "--yes", "--permanent")
    old.kho("collection", "create", "people", "--separator", "/")
    old.grant("backup", "people", "list", "backup")
    for key in "1/name", "1/home", "1/job", "1/secret", "12/name", "2/name":
        old.kho("put", "people", key, "saved")
    old.back_up()
    for key in "1/name", "1/born", "12/name", "3/name":
        old.kho("put", "people", key, "later")
    old.kho("del", "people", "1/home")
    erase(old, "1/secret")
    before = records(old, "people")

    result = old.kho("restore", DIR, "people", "--group", "1", *KEY, expect=2)
    assert "overwrites 1 record;" in result.text and records(old, "people") == before
    assert old.restore("people", "--group", "1", expect=1) == {
        "1/name": "overwrite", "1/home": "add", "1/job": "same", "1/secret": "erased", "1/born": "kept"}
    assert "kept 1 record that the backup lacks" in old.kho("restore", DIR, "people", "--group", "1", *KEY,
                                                            expect=1).text
    assert "add --group" in old.kho("restore", DIR, "people", "1", *KEY, expect=1).text
    assert old.restore("people", "2/name", "3/name", expect=1) == {"2/name": "same", "3/name": "absent"}
    assert {key: old.kho("get", "people", key).out for key in records(old, "people")} == {
        "1/name": b"saved", "1/home": b"saved", "1/job": b"saved", "1/born": b"later", "12/name": b"later",
        "2/name": b"saved", "3/name": b"later"}

    say("a write or an erasure after the plan prevails")
    old.kho("del", "people", "2/name")
    master, terminal = pty.openpty()
    restore = Program("sh", "-c", 'exec "$@" <%s >plan' % os.ttyname(terminal), "sh", KHO,
                      *old.words("restore", DIR, "people", "12/name", "2/name", *KEY))
    wait_for("the plan", lambda: os.path.exists(path("plan")) and os.path.getsize(path("plan")) > 0)
    old.kho("put", "people", "12/name", "meanwhile")
    erase(old, "2/name")
    os.write(master, b"y\n")
    restore.wait(expect=9)
    os.close(master)
    os.close(terminal)
    assert old.kho("get", "people", "12/name").out == b"meanwhile"
    old.kho("get", "people", "2/name", expect=1)


@pytest.mark.slow
def test_job_copies_rules_at_once_and_writes_nothing_while_idle(old, new):
    erase(old, "k/1")
    job = Program(AGENT, *old.words("backup", DIR, *KEY, "--json", who="service/backup"))

    def next_round(pattern):
        job.process.send_signal(signal.SIGHUP)
        wait_for(pattern, lambda: glob.glob(path(DIR, pattern)))

    wait_for("the first round", lambda: os.path.exists(path(DIR, "checked")))
    erase(old, "k/2")
    revoke_minh(old)
    next_round("kho.erased.*.000002.incremental")
    time.sleep(1)  # A point may repeat the writes that are within the feed's lag.
    old.create("marker")
    next_round("marker.000001.full")
    idle = points()
    os.remove(path(DIR, "checked"))
    next_round("checked")
    job.stop()
    assert points() == idle and "people.000002.incremental" not in idle

    target = new()
    target.restore()
    assert [target.reads("people", key) for key in ("k/1", "k/2", "k/3")] == [1, 1, 0]
    assert target.reads("people", "k/3", who="admin/minh") == 10


@pytest.mark.slow
def test_job_copies_an_erasure_during_a_long_backup(old):
    erase(old, "k/1")
    old.kho("put", "people", "large", "-", stdin=os.urandom(8 << 20))
    job = Program(AGENT, *old.words("backup", DIR, *KEY, "--interval", "12s", "--max-rate", "128K",
                                    who="service/backup"))
    wait_for("the backup to begin", lambda: os.path.exists(path(DIR, "people.000001.full.part")))
    erase(old, "k/2")
    wait_for("the ledger's next point", lambda: glob.glob(path(DIR, "kho.erased.*.000002.incremental")))
    job.stop()
    assert "people.000001.full" not in points()


@pytest.mark.slow
def test_dropped_collection_returns_with_its_grants_and_its_ledger_fails_no_backup(old):
    erase(old, "k/2")
    old.back_up()
    old.kho("collection", "drop", "people", "--yes")
    assert old.restore(expect=8) == {"people": "dropped"}
    old.restore("people")
    assert (old.reads("people"), old.reads("people", "k/2")) == (0, 1)
    old.back_up()
    old.kho("collection", "drop", "people", "--yes", "--permanent")
    old.back_up()


@pytest.mark.slow
def test_job_clears_a_reported_failure_that_is_over(old):
    def code():
        return json.loads(old.kho("get", "kho.health", "backup/people").out)["code"]

    old.back_up()
    old.kho("backup", "create", "/proc/nowhere", *KEY, who="service/backup", expect=6)
    assert code() == "ENOENT"
    job = Program(AGENT, *old.words("backup", DIR, *KEY, who="service/backup"))
    wait_for("the report", lambda: code() == "")
    job.stop()


def test_a_slow_clock_restores_no_erased_record(old, new):
    old.back_up()
    erase(old, "k/1")
    old.back_up()
    target = new()
    target.restore("people", "--point", "1", "--no-rules", environment=clock_ahead(seconds=-1800))
    assert [target.reads("people", key, who="admin/lan") for key in ("k/1", "k/2")] == [1, 0]


def test_a_trial_restore_degrades_nothing_until_the_copy_is_needed(old, new):
    def check(code):
        old.back_up(expect=code)
        old.kho("mirror", "sync", "--to", spare.node.address, "--to-certs", spare.certs("admin/lan")[1],
                who="service/backup", expect=code)
        old.kho(*PROBE, expect=8 if code else 0)

    spare = new()
    erase(old, "k/1")
    check(0)
    old.restore("people", "--as", "trial")
    warning = "backup of trial is missing; a copy that is only a trial needs none"
    assert warning in old.kho(*PROBE, "--json").text, "it is healthy, with a warning"
    check(0)
    target = new()
    assert target.restore()["trial"] == "unused" and target.reads("people", "k/2") == 0
    old.back_up("trial", expect=10)
    old.kho("backup", "create", "by-admin", *KEY)
    assert os.path.exists(path("by-admin", "trial.000001.full"))
    old.kho(*PROBE)
    old.back_up("trial", expect=10)
    assert "backup of trial has failed" in old.kho(*PROBE, "--json", expect=8).text, "it has had a backup"
    old.grant("tax", "trial", "read")
    check(10)
    assert target.restore(expect=8)["trial"] == "missing"
    old.kho("grant", "rm", "tax", "trial")
    old.back_up()
    old.kho("collection", "drop", "people", "--yes")
    old.back_up(expect=10)


def test_a_copy_without_a_backup_is_missed_if_no_grants_show_that_it_is_unused(new):
    insecure = new(None)
    insecure.kho("collection", "create", "people")
    insecure.kho("put", "people", "key", "value")
    insecure.back_up()
    insecure.restore("people", "--as", "copy")
    insecure.back_up("people")
    assert new(None).restore(expect=8)["copy"] == "missing"


def test_a_restore_of_keys_corrects_a_wrong_expiry_time(old):
    old.kho("collection", "set", "people", "--expiry", "on", "--yes")
    old.kho("put", "people", "permit", "valid")
    old.back_up()
    expected = records(old, "people", versions=False)
    old.kho("put", "people", "permit", "valid", "--expires", "1h")
    assert [old.restore("people", "permit")["permit"] for _ in range(2)] == ["overwrite", "same"]
    assert records(old, "people", versions=False) == expected


def test_one_wrong_clock_prunes_no_recent_point(old):
    old.back_up()
    old.back_up("--full", environment=clock_ahead(seconds=-1800))
    before = points()
    run(KHO, "backup", "prune", DIR, *KEY, "--own-clock", "--retention", "1d", environment=clock_ahead(seconds=86400 - 900))
    assert points() == before, "a slow clock has dated the second chain"
    old.kho("backup", "prune", DIR, *KEY, "--retention", "1d", who="service/backup", environment=clock_ahead(days=3))
    assert points() == before, "the command's clock is fast"

    job = Program(AGENT, *old.words("backup", DIR, *KEY, "--retention", "1d", who="service/backup"),
                  environment=dict(os.environ, **clock_ahead(days=3)))
    wait_for("the check", lambda: os.path.exists(path(DIR, "checked")))
    job.stop()
    assert points() >= before, "the job's clock is fast"


@pytest.mark.slow
@pytest.mark.parametrize("lock_opens", (True, False))
def test_pruning_spares_the_points_of_a_running_restore(old, lock_opens):
    old.back_up()
    load(old, "people", [1], "second")
    old.back_up()
    expected = records(old, "people")
    load(old, "people", [1], "ruined")
    old.back_up("--full")
    prune, before = (KHO, "backup", "prune", DIR, *KEY, "--own-clock", "--retention", "30d", "--json"), points()
    if not lock_opens:
        os.remove(path(DIR, "lock-readers"))
        os.symlink("nowhere", path(DIR, "lock-readers"))
    master, terminal = pty.openpty()
    with subprocess.Popen([KHO, *old.words("restore", DIR, "people", "--point", "2", "--take-over", *KEY)],
                          cwd=path(), stdin=terminal, stdout=subprocess.PIPE) as restore:
        try:
            assert b"point 2" in restore.stdout.readline(), "it has made its plan, and waits for the admin"
            if not lock_opens:
                os.remove(path(DIR, "lock-readers"))
            refused(run(*prune, environment=clock_ahead(days=40), expect=6), "EBUSY", "a restore or an undo")
            assert points() == before
            old.back_up()
        finally:
            os.write(master, b"y\n")
            restore.communicate()
            os.close(master)
            os.close(terminal)
    check_equal(records(old, "people"), expected, "the restore is complete")
    run(*prune, environment=clock_ahead(days=40))
    assert before - points() >= {"people.000001.full", "people.000002.incremental"}


@pytest.mark.slow
def test_the_job_prunes_as_soon_as_the_readers_have_ended(new):
    clock = Clock()
    cluster = new()
    cluster.create("people")
    cluster.back_up()
    cluster.back_up("--full")
    clock.step(2 * DAY)
    job = Job("job", *cluster.words("backup", path(DIR), KEY[0], path(KEY[1]), "--retention", "1d", "--interval", "1s"))
    with open(path(DIR, "lock-readers")) as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        job.start()
        wait_for("the check", lambda: job.events("pruning_postponed"))
        assert "people.000001.full" in points() and "EBUSY" not in job.log()
        wait_for("the end of the round", lambda: job.events("backups_current"))
        clock.step(4 * DAY)
        wait_for("the report of a forgotten reader", lambda: "EBUSY" in job.log())
    clock.step(12)
    wait_for("the pruning", lambda: "people.000001.full" not in points())


def test_pruning_keeps_what_exists_nowhere_else(old, new):
    def prune(**options):
        before = points()
        run(KHO, "backup", "prune", DIR, *KEY, "--own-clock", "--retention", "30d", **options)
        return {name.split(".")[0] + name[name.index(".0000", -20):] for name in before - points()}

    erase(old, "k/1")
    revoke_minh(old)
    old.back_up()
    old.back_up()
    old.back_up("--full")
    assert prune() == set(), "the chains are recent"
    later = {"environment": clock_ahead(days=40)}

    say("a damaged full point does not replace the chain before it")
    shutil.copy(path(DIR, "people.000003.full"), path("intact"))
    os.truncate(path(DIR, "people.000003.full"), 300)
    assert prune(expect=5, **later) == {"kho.000001.full", "kho.000002.incremental"}, "only the ledger's old chain goes"
    shutil.copy(path("intact"), path(DIR, "people.000003.full"))

    say("a cluster that lacks the revocation and the erasure does not replace them")
    other = new()
    other.create("people")
    with fenced(old):
        other.back_up("--accept-new")
    assert prune(**later) == set()
    other.restore("people", "--point", "3", "--take-over", "--same-people", "--reinstate")
    other.back_up()
    assert "people.000004.full" not in (removed := prune(expect=8, **later)), "it has the last copy of k/1"
    run(KHO, "backup", "release", DIR, "people", "--yes")
    assert removed | prune(**later) == {"people.000001.full", "people.000002.incremental", "people.000003.full",
                                        "people.000004.full", "kho.000002.full", "kho.000003.full"}
    assert glob.glob(path(DIR, "kho.erased.*.000004.full")), "the restored ledger has replaced the saved one"
    assert "kho.policy.000001.full" in points(), "the last policy of each cluster stays"


@pytest.mark.slow
def test_pruning_removes_what_has_long_been_dropped_or_released(old, new):
    def prune(days):
        run(KHO, "backup", "prune", DIR, *KEY, "--own-clock", "--retention", "30d", environment=clock_ahead(days=days))
        return {name.split(".")[1 if name.startswith("kho.") else 0] for name in points()}

    for name in "drafts", "notes", "unrestored":
        old.create(name)
    old.kho("hold", "add", "case", "people", "k/1")
    old.kho("erase", "drafts", "k/1", "--receipt", "receipts")
    old.back_up()
    target = new()
    for name in "people", "drafts", "notes":
        target.restore(name)
    with fenced(old):
        target.kho("backup", "create", DIR, *KEY)
    target.kho("hold", "release", "case", "--yes")
    target.kho("collection", "drop", "drafts", "--yes")
    target.kho("trash", "empty", "--yes")
    target.kho("collection", "drop", "notes", "--yes")
    target.kho("backup", "create", DIR, *KEY)
    kept = {"policy", "erased", "people", "notes", "unrestored"}
    assert prune(20) == kept | {"drafts", "hold"}
    assert prune(40) == kept == prune(40)

    third = new()
    actions = third.restore()
    assert {name: action for name, action in actions.items() if action != "ledger"} == {
        "people": "copy", "notes": "dropped", "unrestored": "copy"}
    third.create("drafts", count=3, expect=8)
    assert set(records(third, "drafts")) == {"k/0", "k/2"} and holds(third) == []


def test_job_replaces_a_damaged_chain(old):
    old.back_up()
    with open(path(DIR, "people.000001.full"), "r+b") as file:
        file.truncate(300)
    job = Program(AGENT, *old.words("backup", DIR, *KEY, "--json", who="service/backup"))
    wait_for("a new chain", lambda: "people.000002.full" in points())
    assert "ECHECKSUM" in job.stop().text


def test_backup_to_a_share_that_cannot_sync_a_directory(old):
    source = """#include <errno.h>
        #include <sys/stat.h>
        int fsync(int fd) { struct stat s; errno = EINVAL; return fstat(fd, &s) != 0 || S_ISDIR(s.st_mode) ? -1 : 0; }"""
    run("cc", "-shared", "-fPIC", "-o", "share.so", "-x", "c", "-", stdin=source.encode())
    old.back_up(environment=preloaded(path("share.so")))
    assert points() == {"kho.policy.000001.full", "people.000001.full"}


def test_a_restore_finds_its_own_new_collection_although_the_node_stalls(clusters):
    node = Single(clusters, "a", None).node
    run(os.path.join(BIN, "system_stalled_lookup"), node.address, str(node.process.pid))
