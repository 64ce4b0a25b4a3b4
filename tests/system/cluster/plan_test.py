"""`kho cluster init --plan` predicts the cluster without creating it, and every command that shows or
changes the zones warns if they overload a node."""

import os

import pytest

from clusters import issue
from harness import KHO, STATUS, path, run


def plan(zones, *options):
    addresses = ["127.0.0.1:%d" % (1 + i) for i in range(len(zones))]  # Nothing listens there.
    return run(KHO, "cluster", "init", *addresses, "--zones", ",".join(zones), "--plan", "--no-probe", "--json",
               *options).json()


def overloaded(result):
    return [warning["node"] for warning in result["warnings"] if warning["code"] == "zones_unequal"]


@pytest.mark.parametrize("zones, options, tolerated, nodes", [
    ("x", (), (0, 0), []), ("xyz", (), (1, 1), []), ("xxx", (), (1, 0), []),
    ("xxyy", (), (1, 0), []), ("xxyyz", (), (1, 1), ["e"]), ("xxxxy", (), (1, 0), ["e"]),
    ("xxyzw", (), (1, 1), []), ("xxxxxyyyyyzzzz", (), (1, 1), []),
    ("xxxxyyyyzzz", (), (1, 1), ["i"]), ("xyz", ("--replicas", "2"), (0, 0), []),
    ("vwxyz", ("--replicas", "5"), (2, 2), []), ("xxyyz", ("--replicas", "5"), (2, 1), [])])
def test_a_plan_predicts_fault_tolerance_and_overloaded_nodes(zones, options, tolerated, nodes):
    """`zones` has one letter per node, and `tolerated` counts the failures of nodes and of zones."""
    result = plan(zones, *options)
    assert ((result["node_failures_tolerated"], result["zone_failures_tolerated"]) == tolerated and
            overloaded(result) == nodes and result["zones"] == len(set(zones))), \
        "the plan for %s %s: %s" % (zones, options, result)


def test_a_plan_says_if_the_certificates_will_give_other_names():
    secured = "--certs", issue("admin", "lan")
    assert plan("xy", *secured)["placeholder_names"]
    assert not plan("xy", *secured, "--names", "p,q")["placeholder_names"]
    assert "names are placeholders" in run(KHO, "cluster", "init", "127.0.0.1:1", "--plan", "--no-probe", *secured).text


def test_a_plan_is_checked_like_the_real_command():
    result = run(KHO, "cluster", "init", "127.0.0.1:1", "--zones", "x,y", "--plan", expect=2)
    assert "one zone per node" in result.text

    for mode in (), ("--plan",):
        result = run(KHO, "cluster", "init", "127.0.0.1:1", "--etcd", "127.0.0.1:2", "--etcd-ca", "missing", *mode, expect=2)
        assert "cannot read missing" in result.text

    # This map fits only without a signature.
    large = KHO, "cluster", "init", *["127.0.0.1:%d" % (1 + i) for i in range(110)], "--partitions", "8192", "--replicas", "5"
    for mode in (), ("--plan",):
        assert "the signed map" in run(*large, "--certs", issue("admin", "lan"), *mode, expect=None).text


@pytest.fixture
def members(clusters):
    """Five running nodes without a map."""
    return [clusters.member(name).start() for name in "abcde"]


@pytest.fixture
def init(members):
    """The command that forms a cluster with unequal zones."""
    return ("cluster", "init", *[member.address for member in members], "--zones", "x,x,y,y,z",
            "--partitions", "16")


def kho(members, *args):
    return run(KHO, "--cluster", members[0].address, "--deadline", "60s", "--json", *args,
               within=120).json()


def test_a_plan_changes_nothing_and_matches_the_real_cluster(members, init):
    result = run(KHO, *init, "--plan")
    assert b"100 %" in result.out and b"any one zone" in result.out, str(result)
    assert ("node e holds 100 % of the records instead of 60 % and fills up first. "
            "Add nodes to zone z" in " ".join(result.err.decode().split())), str(result)
    assert max(map(len, result.text.splitlines())) <= 80, "the plan fits 80 columns: %s" % result
    planned = run(KHO, *init, "--plan", "--json").json()
    assert [node["share"] for node in planned["nodes"]] == [0.5, 0.5, 0.5, 0.5, 1], str(planned)
    assert not os.path.exists(path("kho.map")), "a plan saves no map"
    # This would be refused if a plan had given the nodes a map.
    assert overloaded(run(KHO, *init, "--json").json()) == ["e"], "cluster init warns"
    assert ([node["partitions"] for node in kho(members, "cluster", "map")["nodes"]] ==
            [node["partitions"] for node in planned["nodes"]]), "the cluster is placed as planned"
    assert overloaded(kho(members, *STATUS)) == ["e"], "kho status warns, and stays healthy"


def test_a_plan_fails_like_the_command_if_a_node_is_unusable(clusters):
    used, empty = (clusters.member(name).start().address for name in "ab")
    run(KHO, "cluster", "init", used, "--partitions", "16")
    for addresses, cause in ((empty, used), "already belongs to a cluster"), ((empty, "127.0.0.1:1"), "cannot be reached"):
        planned, real = (run(KHO, "cluster", "init", *addresses, *mode, expect=None) for mode in (["--plan"], []))
        assert planned.code == real.code != 0 and cause in " ".join(planned.text.split()), str(planned)
    run(KHO, "cluster", "init", empty, "--no-probe", expect=2)
    run(KHO, "cluster", "init", empty, "--partitions", "16")


@pytest.mark.slow
def test_every_change_warns_if_it_leaves_a_node_overloaded(clusters, members, init):
    run(KHO, *init)
    new = clusters.member("f").start().address
    for change, nodes in ((("node", "add", "f", new, "--zone", "z"), []),
                          (("node", "add", "f", new, "--zone", "x"), ["e"]),
                          (("node", "replace", "e", "f", new), ["f"]),
                          (("node", "set-weight", "e", "200"), []),
                          (("node", "set-zone", "a", "z"), ["b"]),
                          (("node", "drain", "e"), []), (("cluster", "rebalance"), ["e"])):
        assert overloaded(kho(members, *change, "--plan")) == nodes, \
            "the plan of %s names %s" % (change, nodes)

    assert overloaded(kho(members, "node", "add", "f", new, "--zone", "z")) == [], "the remedy works"
    assert overloaded(kho(members, *STATUS)) == [], "kho status no longer warns"
    assert overloaded(kho(members, "node", "drain", "a")) == ["b"], \
        "a change that overloads a node warns"
