"""The command that an error message or `kho status` suggests solves the problem, and `kho node replace`
may keep the node's name. Each step takes the suggested command from the output and runs it."""

import os
import re
import shlex
import shutil

import pytest

from advice import findings, follow_status, snapshot
from clusters import issue
from harness import BIN, KHO, await_replicas, path, run, say, wait_for
from members import free_ports

LINES = [b"line %d" % number for number in range(300)]


@pytest.fixture
def members(clusters):
    members = clusters.loopback()
    with open(path("lines.txt"), "wb") as file:
        file.write(b"\n".join(LINES) + b"\n")
    members.kho("import", "records", "lines.txt", "--format", "lines")
    await_replicas(members)
    return members


@pytest.fixture
def nodes(members):
    return {member.name: member for member in members}


def fails(members, *args):
    result = members.kho(*args, expect=None)
    assert result.code != 0, "the command fails: %s" % result
    return result


def suggested(result):
    """Returns the commands that the output quotes, in order and without repetitions."""
    commands = re.findall(r"'kho ([^']+)'", result.err.decode())
    return [shlex.split(command) for command in dict.fromkeys(commands)]


def follow(members, result, *first):
    """Runs all suggested commands. The first must begin with the given words."""
    commands = suggested(result)
    assert commands and commands[0][:len(first)] == list(first), \
        "the output suggests 'kho %s': %s" % (" ".join(first), result)
    for command in commands:
        members.kho(*command, within=120)


def wipe(node):
    node.kill()
    shutil.rmtree(node.data)
    node.init_data_dir()
    node.start()


def spare(clusters, members, name):
    node = clusters.member(name + "2", certs=issue("node", name)).start()
    members.cluster += "," + node.address
    return node


def check_restored(members, name):
    result = members.kho("verify", "--deep", "records", "--json")
    assert ({row["node"]: row["records"] for row in result.json()["replicas"]} ==
            dict.fromkeys("abc", len(LINES))), "%s holds all records again: %s" % (name, result)


def test_every_command_that_misses_a_wiped_node_names_the_same_remedy(members, nodes):
    wipe(nodes["b"])
    for args in (("verify",), ("verify", "--deep"), ("cluster", "accept-loss")):
        result = fails(members, *args)
        assert suggested(result)[0] == ["node", "readmit", "b"], "it names the node: %s" % result
    result = fails(members, "repair", "--json")
    assert "kho node readmit b" in result.json()["message"], "so does the JSON error: %s" % result
    follow(members, result, "node", "readmit", "b")
    check_restored(members, "b")


@pytest.mark.slow
def test_the_remedy_for_a_moved_node_has_its_new_address(members, nodes):
    nodes["c"].stop()
    nodes["c"].address = "127.0.0.1:%d" % free_ports(1)[0]
    members.cluster += "," + nodes["c"].start().address
    moved = [command for command in suggested(fails(members, "verify")) if command[0] == "node"]
    assert moved == [["node", "set-address", "c", nodes["c"].address]], "it is found: %s" % moved
    members.kho(*moved[0])
    check_restored(members, "c")


@pytest.mark.slow
def test_the_remedy_for_an_empty_readmitted_node_is_a_repair(members, nodes):
    wipe(nodes["c"])
    members.kho("node", "readmit", "c")
    follow(members, fails(members, "verify"), "repair")
    check_restored(members, "c")


@pytest.mark.slow
def test_every_node_in_turn_is_replaced_under_its_name(clusters, members, nodes):
    say("the map authority is replaced under its name and at its address")
    wipe(nodes["a"])
    assert suggested(fails(members, "node", "set-weight", "b", "50"))[0] == ["node", "readmit", "a"], \
        "another change names the authority as its obstacle"
    replace = ("node", "replace", "a", "a", nodes["a"].address)
    plan = members.kho(*replace, "--plan", "--json").json()
    assert plan["records"] >= len(LINES) and plan["at_risk"] == 0, \
        "the plan counts the data: %s" % plan
    members.kho("verify", expect=3)
    members.kho(*replace, "--zone", "other", expect=2)
    assert members.kho(*replace, "--json").json()["records_copied"] >= len(LINES), \
        "the data is copied"
    check_restored(members, "a")
    assert not members.kho(*replace, "--json").json()["changed"], "a repetition changes nothing"

    say("a running node is not replaced, nor one that may have the only copy")
    new = spare(clusters, members, "c")
    replace = ("node", "replace", "c", "c", new.address)
    assert fails(members, *replace, "--json").json()["code"] == "EBUSY", "c still responds"
    nodes["c"].kill()
    nodes["a"].kill()
    plan = fails(members, *replace, "--plan", "--json").json()
    assert plan["at_risk"] > 0 and plan["code"] == "EOVERLAP", "the plan shows the risk, and is refused too"
    result = fails(members, *replace, "--json")
    assert result.json()["code"] == "EOVERLAP", "the replacement is refused: %s" % result
    nodes["a"].start()

    say("a replacement resumes after its commit, and the new node does not vote before")
    members.kho("node", "set-address", "c", new.address)  # This commits the same map.
    nodes["a"].kill()
    result = fails(members, "--deadline", "1s", "get", "records", "lines.txt:1")
    assert result.code != 1, "the empty node neither votes nor reports 'not found': %s" % result
    nodes["a"].start()
    members.kho(*replace)
    check_restored(members, "c")

    say("the old node comes back, and stays refused")
    nodes["c"].start()
    nodes["c"], old = new, nodes["c"]
    result = fails(members, "node", "replace", "c", "c", old.address, "--json")
    assert result.json()["code"] == "EINCARNATION", "its directory is outdated: %s" % result
    check_restored(members, "c")
    old.stop()

    say("the map authority is lost, and is replaced under its name at a new address")
    nodes["b"].kill()
    replace = ("node", "replace", "b", "b", spare(clusters, members, "b").address)
    assert "does not respond" in fails(members, *replace, "--plan").text, \
        "the plan names the lost authority"
    follow(members, fails(members, *replace), "cluster", "set-authority")
    members.kho(*replace)
    check_restored(members, "b")
    nodes["a"].kill()
    members.kho("export", "records", path("out.txt"))
    with open(path("out.txt"), "rb") as file:
        assert sorted(file.read().splitlines()) == sorted(LINES), \
            "the two new nodes serve all records"


def check_healthy(cluster):
    report = snapshot(cluster)
    assert (report["health"], report["problems"]) == ("healthy", []), "the remedy has worked"
    return findings(report, "warnings")


def test_status_starts_a_local_node_and_repairs_what_it_has_missed(clusters):
    cluster = clusters.local()
    check_healthy(cluster)
    cluster.kill("b")
    cluster.kho("put", "records", "k", "missed")
    follow_status(cluster, "start_local")
    follow_status(cluster, "repair_differences")
    assert check_healthy(cluster) == []


@pytest.mark.slow
def test_status_replaces_a_lost_node_and_forgets_its_disk(members, nodes):
    nodes["c"].kill()
    command = snapshot(members)["next"]["last_resort"]["command"]
    wipe(nodes["c"])
    run(KHO, *shlex.split(command)[1:])
    check_restored(members, "c")
    follow_status(members, "destroy_directory", "--yes")
    assert check_healthy(members) == ["no_auditor"]


@pytest.mark.parametrize("name, first", [("b", "readmit"), ("a", "force_authority")])
@pytest.mark.slow
def test_status_brings_back_a_wiped_node(members, nodes, name, first):
    wipe(nodes[name])
    follow_status(members, first)
    if snapshot(members)["next"]["advice"] == "readmit":
        follow_status(members, "readmit")
    follow_status(members, "repair_node")
    check_restored(members, name)
    check_healthy(members)


@pytest.mark.slow
def test_a_failed_revocation_prints_the_way_out(members, nodes):
    revoke = "cert", "revoke", issue("service", "thief")
    nodes["a"].kill()
    text = members.kho(*revoke, "--deadline", "2s", expect=3).text
    run(KHO, *shlex.split(re.search(r"^  kho (cluster set-authority .*)", text, re.M)[1]))
    assert "revoked the key" in members.kho(*revoke, expect=8).text
    nodes["a"].start()
    members.repair()
    assert "already revokes" in members.kho(*revoke).text, "the old authority has the revocation too"


@pytest.mark.slow
def test_a_command_within_the_advice_works_as_pasted(members):
    members.kho("cluster", "fence", "records", "--yes")
    text = members.kho("status", "--deadline", "20s", expect=8).text
    run(KHO, *shlex.split(re.search(r"run\s+'kho (.*)'", text)[1]), "--yes")
    check_healthy(members)


@pytest.mark.slow
def test_status_records_a_new_address_but_warns_of_forwarded_ports(members, nodes):
    nodes["c"].stop()
    nodes["c"].address = "127.0.0.1:%d" % free_ports(1)[0]
    members.cluster += "," + nodes["c"].start().address
    assert snapshot(members)["next"]["message"].startswith(
        "If this machine reaches node c through NAT, a forwarded port or a tunnel, change nothing")
    assert "behind NAT" in fails(members, "verify").text, "other commands give the same warning"
    follow_status(members, "set_address")
    check_healthy(members)


def test_status_advises_no_deletes_if_tombstones_use_up_a_quota(members):
    members.kho("collection", "set", "records", "--quota", "1M", "--yes")
    for first in 0, 10500:
        members.kho("del", "records", *map(str, range(first, first + 10500)), "--deadline", "60s", within=120)
    assert "delete records" not in members.kho("status", "--deadline", "20s", expect=None).text
    assert "delete records" in run(BIN + "/kho-mutated", "--cluster", members.cluster, "status", "--deadline", "20s", expect=None,
                                   environment={"KHO_MUTATION": "deletes_always_advised"}).text
    follow_status(members, "outlast_tombstones", SIZE="1G")
    assert "quota_filling" not in [warning["code"] for warning in snapshot(members)["warnings"]]


def test_status_does_not_add_the_tombstones_to_the_records_of_a_quota(clusters):
    members = clusters.loopback("a", shards=1)
    members.kho("collection", "set", "records", "--quota", "1M", "--yes")
    members.kho("put", "records", "k", "-", stdin=b"x" * 600000)
    members.kho("collection", "create", "fuller", "--quota", "1M")
    members.kho("put", "fuller", "k", "-", "--certs", os.environ["KHO_CERTS"], stdin=b"x" * 900000)
    members.kho("del", "records", *map(str, range(10500)), "--deadline", "60s", within=120)
    status = snapshot(members)
    assert "quota_filling" not in [warning["code"] for warning in status["warnings"]]
    quota, = [one for one in status["security"]["quotas"] if one["collection"] == "records"]
    assert (quota["percent"], quota["used_bytes"]) == (57, 600048)
    assert members.kho("import", "records", "-", "--format", "lines", "--plan", "--json", stdin=b"x\n").code == 0


@pytest.mark.slow
def test_status_raises_a_quota_and_adds_an_auditor(members):
    size = snapshot(members)["collection_stats"][0]["bytes"]
    members.kho("collection", "set", "records", "--quota", "%dB" % size, "--yes")
    follow_status(members, "raise_quota", SIZE="1G")
    follow_status(members, "add_auditor", NAME="main")
    assert check_healthy(members) == []


@pytest.mark.slow
def test_status_gives_the_backup_its_missing_grants(clusters):
    members = clusters.loopback("a")
    backup = ("backup", "create", path("backup"), "--unencrypted", "--certs", issue("service", "copier"))
    members.kho("put", "records", "k", "v")
    members.kho("grant", "add", "copier", "records", "list", "--purpose", "backup", "--until", "1y")
    members.kho(*backup)
    assert findings(snapshot(members)) == ["backup_lapsed backup/records"], "it could not report"
    follow_status(members, "grant_report", SERVICE="copier")
    members.kho(*backup)
    check_healthy(members)
    members.kho("collection", "create", "permits")
    members.kho(*backup, expect=10)
    assert [problem["message"] for problem in snapshot(members)["problems"]] == \
        ["The backup of permits has failed with EDENIED."]
    follow_status(members, "grant_list", SERVICE="copier")
    members.kho(*backup)
    check_healthy(members)


@pytest.mark.slow
def test_status_names_a_removed_auditor_and_frees_its_entries(clusters):
    members = clusters.loopback("a", options=("--audit-max", "1M"))
    keys = ["%012d" % number for number in range(2000)]

    def collect(name):
        members.kho("audit", "collect", path(name), "--certs", issue("auditor", name))

    def missing_auditor():
        return next(one["message"] for one in snapshot(members)["warnings"] if one["code"] == "no_auditor")

    members.kho("auditor", "add", "main")
    members.kho("auditor", "add", "mian")
    wait_for("a full log", lambda: "audit" in members.kho("stat", "records", *keys, expect=None).err.decode(),
             120)
    collect("main")
    assert "audit_lapsed audit/mian" in findings(snapshot(members)), "the mistyped name is reported"
    members.kho("auditor", "rm", "mian")
    collect("main")
    assert [problem["subject"]["name"] for problem in snapshot(members)["problems"]
            if problem["code"] == "auditor_removed"] == ["mian"]
    follow_status(members, "collect_removed")
    collect("mian")
    members.kho("auditor", "rm", "mian")
    collect("main")
    wait_for("room in the log", lambda: not snapshot(members)["problems"])
    members.kho("put", "records", "k", "v")

    assert "a full log stops your services" in members.kho("auditor", "rm", "main", "--yes").text
    assert "drop" not in missing_auditor()
    wait_for("a full log", lambda: "audit" in members.kho("stat", "records", *keys, expect=None).err.decode(), 120)
    assert "main" in [problem["subject"]["name"] for problem in snapshot(members)["problems"]
                      if problem["code"] == "auditor_removed"], "the last auditor also holds back the later entries"
    assert "the nodes keep all audit entries" in missing_auditor()
    members.kho("auditor", "add", "successor")
    collect("successor")
    wait_for("room in the log", lambda: members.kho("put", "records", "k", "v", expect=None).code == 0)
