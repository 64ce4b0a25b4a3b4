"""An admin keeps the policy in a file, and learns which nodes have missed a withdrawal of access."""

import os
import re
import subprocess
import time

import pytest

from clusters import issue
from harness import AGENT, KHO, Program, path, run, wait_for

GRANT = "grant = application purpose=test rights=list,write until=2090-12-31\n"
LONG_NAME = "n" * 64
PEOPLE = "[collection people]\nseparator = /\nretention = 5y\n" + GRANT
POLICY = """[cluster]
auditor = main
limit = tax ops=5000 bytes=20M

[collection kho.health]
grant = backup purpose=backup rights=write until=2090-01-01T12:00:00Z

[collection %s]

%s[end]
""" % (LONG_NAME, PEOPLE)


@pytest.fixture
def cluster(clusters):
    """A secured cluster in which a service may use the collection `records`."""
    return clusters.loopback()


def apply(cluster, text, *options, **expectations):
    with open(path("policy.conf"), "w") as file:
        file.write(text)
    return cluster.kho("policy", "apply", "policy.conf", *options, **expectations)


def export(cluster):
    return cluster.kho("policy", "export").out.decode()


def epoch(cluster):
    return cluster.kho("policy", "export", "--json").json()["epoch"]


def ids(cluster):
    return {one["name"]: one["id"] for one in cluster.kho("collection", "ls", "--json").json()["collections"]}


def as_service(cluster, *args, **expectations):
    return cluster.kho(*args, "--certs", cluster.service, **expectations)


def test_file_takes_effect_in_one_change_and_a_second_run_changes_nothing(cluster):
    before = epoch(cluster)
    old_grant = export(cluster).split("grant = ")[1].split("\n")[0]
    plan = [
        "add    auditor main",
        "add    limit tax ops=5000 bytes=20M",
        "add    collection kho.health",
        "add    kho.health: grant backup purpose=backup rights=write until=2090-01-01T12:00:00Z",
        "add    collection " + LONG_NAME,
        "add    collection people",
        "add    people: retention 5y",
        "add    people: separator /",
        "add    people: grant application purpose=test rights=list,write until=2090-12-31",
        "remove records: grant " + old_grant,
        "leave  collection records: the policy lacks it, but only 'kho collection drop' drops a collection"]
    assert apply(cluster, POLICY, "--plan").text.splitlines() == plan + ["would apply 10 changes"]
    apply(cluster, POLICY, "--certs", cluster.service, expect=10)
    assert epoch(cluster) == before, "neither a plan nor a service changes the map"
    assert apply(cluster, POLICY).text.splitlines() == plan + ["applied 10 changes"]
    as_service(cluster, "put", "people", "1/name", "Lan")
    as_service(cluster, "put", "records", "key", "value", expect=10)
    for text in POLICY, export(cluster):
        result = apply(cluster, text, "--json").json()
        assert (result["changed"], result["changes"], result["epoch"]) == (False, 0, before + 1)

    highest = ids(cluster)["people"]
    assert highest == before + 3, "the ids have run ahead of the epoch"
    cluster.kho("collection", "drop", "people", "--permanent", "--yes")
    cluster.kho("collection", "create", "later")
    assert ids(cluster)["later"] == highest + 1, "the id of a dropped collection is not used again"


def test_example_of_the_guide_applies(cluster):
    with open(os.path.join(os.path.dirname(__file__), "../../../node/doc/security.md")) as guide:
        example = guide.read().split("```ini")[1].split("```")[0]
    assert apply(cluster, example, "--json").json()["changes"] == 10


def test_invalid_file_names_its_line_and_changes_nothing(cluster):
    before = epoch(cluster)
    for text, line, cause in (
            ("", 1, "may be truncated"),
            (PEOPLE, 5, "may be truncated"),
            ("[end]\n" + PEOPLE, 2, "follows [end]"),
            (PEOPLE + "retension = 1y\n[end]", 5, "unknown setting 'retension'"),
            (PEOPLE + "retention = 1y\n[end]", 5, "repeats line 3"),
            (PEOPLE + GRANT.replace("list,", "") + "[end]", 5, "repeats line 4"),
            (PEOPLE + PEOPLE + "[end]", 5, "repeats line 1"),
            (PEOPLE + "audit\n[end]", 5, "invalid syntax"),
            (PEOPLE + "audit = \0off\n[end]", 5, "not a line of text"),
            (PEOPLE.replace("5y", "6m") + "[end]", 3, "minutes or months"),
            (PEOPLE + "quota = 20\n[end]", 5, "at least 1K"),
            (PEOPLE.replace("5y", "0s") + "[end]", 3, "retention takes off or"),
            (PEOPLE.replace("2090-12-31", "1y") + "[end]", 4, "no duration"),
            (PEOPLE.replace("2090-12-31", "2090-02-30") + "[end]", 4, "until=DATE"),
            (GRANT + "[end]", 1, "auditor, limit or revoke"),
            ("[collection People]\n[end]", 1, "invalid section"),
            ("[collection %sn]\n[end]" % LONG_NAME, 1, "invalid section"),
            ("[collection kho.mine]\n[end]", 1, "reserved"),
            ("[collection kho.health]\nretention = 1d\n[end]", 2, "only grants"),
            (PEOPLE + "replicas = 4\n[end]", 5, "exceed the cluster's 3"),
            (PEOPLE + "[collection records]\nseparator = /\n[end]", 6, "cannot be changed")):
        message = apply(cluster, text, "--json", expect=2).json()["message"]
        assert message.startswith("policy.conf, line %d: " % line) and cause in message, message
    assert epoch(cluster) == before


def test_destructive_file_needs_confirmation(cluster):
    cluster.kho("put", "records", "key", "value")
    time.sleep(2.5)
    before, exported = epoch(cluster), export(cluster)
    expiring = exported.replace("retention = off", "retention = 1s")
    for options, code in (("--plan",), 0), ((), 2):
        assert "delete 1 of the 1 records" in apply(cluster, expiring, *options, expect=code).text
    assert "every service would lose its access" in apply(cluster, "[end]\n", expect=2).text
    assert epoch(cluster) == before
    assert "change records: retention off -> 1s" in apply(cluster, expiring, "--yes").text


def test_removing_the_last_auditor_needs_confirmation(cluster):
    without = export(cluster)
    cluster.kho("auditor", "add", "main")
    assert "nobody would collect the audit log" in apply(cluster, without, expect=2).text
    assert "main is the last auditor" in cluster.kho("auditor", "rm", "main", expect=2).text
    keyboard, terminal = os.openpty()
    os.write(keyboard, b"n\n")
    declined = subprocess.run([KHO, "--cluster", cluster.cluster, "auditor", "rm", "main"],
                              stdin=terminal, capture_output=True)
    os.close(keyboard)
    os.close(terminal)
    assert declined.returncode == 2 and b"main is the last auditor" in declined.stderr
    assert "give it a new certificate" in cluster.kho("cert", "revoke", issue("auditor", "main")).text
    without = export(cluster).replace("auditor = main\n", "")  # It now has the revocation.
    assert "auditor = main" in export(cluster)
    apply(cluster, without, "--yes")
    assert export(cluster) == without


def test_job_loses_a_grant_only_after_a_confirmation(cluster):
    report = "[collection kho.health]\ngrant = saver purpose=backup rights=write until=2090-12-31\n"
    records = "[collection records]\n" + GRANT
    listing = "grant = saver purpose=backup rights=list until=2090-12-31\n"
    apply(cluster, report + records + listing + "[collection old]\n" + listing + "[end]")
    before = epoch(cluster)
    for text, name in (records + listing, "kho.health"), (report + records, "records"):
        refusal = apply(cluster, text + "[end]", expect=2).text
        assert "the job of the service saver would lose its grant on '%s'" % name in refusal
    assert epoch(cluster) == before
    assert "remove old: grant saver" in apply(cluster, report + records + listing + "[end]").text
    apply(cluster, records + "[end]", "--yes")
    assert "saver" not in export(cluster)


def test_grant_that_has_ended_is_applied_with_a_warning(cluster):
    text = "[collection records]\n%s[end]" % GRANT.replace("2090", "2009")
    for changes in 1, 0:
        result = apply(cluster, text, "--json")
        assert result.json()["changes"] == changes and "application on 'records' has ended" in result.text
    cluster.kho("get", "records", "key", expect=10)


def test_plan_that_was_shown_is_applied_or_nothing_is(cluster):
    def confirm_after(*change):
        """Changes the map while `apply` waits for a confirmation, and returns its exit code."""
        master, terminal = os.openpty()
        with subprocess.Popen([KHO, "--cluster", cluster.cluster, "policy", "apply", path("empty.conf")],
                              stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            try:
                assert process.stdout.readline().startswith(b"remove records: grant application")
                cluster.kho(*change)
            finally:
                os.write(master, b"y\n")
            process.communicate(timeout=60)
        os.close(master)
        os.close(terminal)
        return process.returncode

    def services():
        return [grant["service"] for grant in cluster.kho("grant", "ls", "--json").json()["grants"]]

    with open(path("empty.conf"), "w") as file:
        file.write("[end]\n")
    assert confirm_after("grant", "add", "tax", "records", "read", "--purpose", "test", "--until", "1d") == 9
    assert services() == ["application", "tax"], "the plan did not show the removal of the new grant"
    assert confirm_after("collection", "create", "unrelated") == 0
    assert services() == []


def test_erase_grants_get_their_ledgers_in_the_same_change(cluster):
    before = epoch(cluster)
    erase = GRANT.replace("list,write", "write,erase")
    apply(cluster, "[collection one]\n%s[collection two]\n%s[end]" % (erase, erase))
    exported = export(cluster)
    assert epoch(cluster) == before + 1 and "kho.erased" not in exported
    assert apply(cluster, exported).text == "nothing to change\n"
    for name in "one", "two":
        as_service(cluster, "put", name, "key", "value")
        as_service(cluster, "erase", name, "key", "--receipt", "receipts")
        as_service(cluster, "get", name, "key", expect=1)


def test_revocations_stay_and_nobody_is_locked_out(cluster):
    def fingerprint(certs):
        return run(KHO, "cert", "show", certs, "--json").json()["certificates"][0]["fingerprint"]

    def revoking(certs):
        return exported.replace("[cluster]\n", "[cluster]\nrevoke = %s until=2090-01-01\n" % fingerprint(certs))

    exported = export(cluster)
    assert "would lock you out" in apply(cluster, revoking(os.environ["KHO_CERTS"]), expect=6).text
    options = cluster.members[1].security
    assert "node b is using" in apply(cluster, revoking(options[options.index("--certs") + 1]), expect=6).text
    apply(cluster, revoking(cluster.service))
    assert apply(cluster, exported).text.splitlines() == [
        "leave  revoke %s: a revocation cannot be undone" % fingerprint(cluster.service), "nothing to change"]
    cluster.kho("get", "records", "key", expect=10)


def test_file_neither_lifts_nor_invents_a_hold(cluster):
    cluster.kho("put", "records", "key", "evidence")
    without = export(cluster)
    cluster.kho("hold", "add", "case-1", "records")
    hold = export(cluster).split("[hold ")[1].split("]")[0]
    readable = export(cluster).replace("[hold %s]\n" % hold, "[hold %s]\n%s" % (hold, GRANT.replace(",write", "")))
    assert apply(cluster, readable, "--json").json()["changes"] == 1
    assert export(cluster) == readable and as_service(cluster, "get", hold, "key").out == b"evidence"
    assert "leave  hold %s: the policy lacks it" % hold in apply(cluster, without).text
    as_service(cluster, "get", hold, "key", expect=10)
    assert cluster.kho("get", hold, "key").out == b"evidence"
    cluster.kho("hold", "release", "case-1", "--yes")
    skipped, summary = apply(cluster, readable).text.splitlines()
    assert skipped.startswith("leave  hold %s: the cluster lacks it" % hold) and summary == "nothing to change"


def test_grants_in_the_trash_follow_the_file(cluster):
    cluster.kho("collection", "drop", "records", "--yes")
    exported = export(cluster)
    assert "[trash kho.trash.2]\ngrant = application" in exported
    assert apply(cluster, exported).text == "nothing to change\n"
    extended = apply(cluster, re.sub(r"until=\S+", "until=2099-12-31", exported)).text
    assert "gains no access" in extended and "nothing to change" in extended
    apply(cluster, re.sub(r"rights=\S+", "rights=read", exported))
    assert re.search(r"\[trash kho.trash.2\]\ngrant = application .*rights=read ", export(cluster))
    assert apply(cluster, exported.replace("application", "intruder"), "--yes", "--json").json()["changes"] == 1
    cluster.kho("collection", "undrop", "records")
    assert cluster.kho("grant", "ls", "--json").json()["grants"] == []


def test_racing_admins_never_mix_their_files(cluster):
    files = {}
    for name in "one", "two", "three":
        files[name] = "[collection records]\n%s[end]\n" % GRANT.replace("application", name)
        with open(path(name), "w") as file:
            file.write(files[name])
    admins = [Program(KHO, "--cluster", cluster.cluster, "policy", "apply", name) for name in files]
    codes = dict(zip(files, (admin.wait(expect=None).code for admin in admins)))
    grant, = cluster.kho("grant", "ls", "--json").json()["grants"]
    assert set(codes.values()) <= {0, 9} and codes[grant["service"]] == 0, codes


def test_insecure_cluster_takes_only_collections(clusters):
    cluster = clusters.loopback("a", secure=False)  # An insecure cluster cannot enforce a grant.
    assert "not secured" in apply(cluster, POLICY, expect=10).text
    apply(cluster, PEOPLE.replace(GRANT, "") + "[end]")
    assert sorted(ids(cluster)) == ["people", "records"]


@pytest.mark.slow
def test_withdrawals_name_the_node_that_is_away_and_the_daemon_delivers_them(cluster):
    for words in ("old",), ("new", "--copy-of", "old"), ("dropped",):
        cluster.kho("collection", "create", *words)
    cluster.kho("auditor", "add", "main")
    away = cluster.members[2]
    away.stop()
    cluster.grant("tax", "records", "read,write")
    grant = "grant", "add", "tax", "records", "--purpose", "test", "--until"
    cluster.kho(*grant, "2y", "read,write,list")
    with open(path("policy.conf"), "w") as file:
        file.write(export(cluster))
    for command in (("policy", "apply", "policy.conf"), (*grant, "3y", "read"), (*grant, "1d", "read"),
                    ("grant", "rm", "tax", "records"), ("auditor", "rm", "main", "--yes"),
                    ("collection", "drop", "dropped", "--yes"), ("collection", "drop", "dropped", "--yes"),
                    ("collection", "rename", "new", "old", "--take-over"),
                    ("collection", "undrop", "old", "--take-over"), ("cert", "revoke", cluster.service)):
        result = cluster.kho(*command, "--json", expect=8).json()
        assert (result["code"], result["unreached"]) == ("EUNHEALTHY", ["c"]), command
    assert "have not received it: c;" in cluster.kho("cert", "revoke", cluster.service, expect=8).text

    away.start()
    time.sleep(1)
    away.stop()
    assert "revoked" not in away.log(), "without the daemon, the node does not get the map"
    daemon = Program(AGENT, "repair", "--cluster", cluster.cluster, "--interval", "1h")
    time.sleep(1)
    away.start()
    wait_for("the delivery of the map", lambda: "revoked" in away.log(), within=60)
    daemon.stop()
    cluster.kho("cert", "revoke", cluster.service)
