"""A node that missed a map change counts for quorums again without a repair, and admin commands use
the committed map."""

import pytest

from harness import KHO, path, pause, run, say, wait_for

pytestmark = pytest.mark.quick


@pytest.fixture
def members(clusters):
    members = clusters.loopback()
    members.kho("put", "records", "k", "v")
    return members


def miss(members, *args, expect=0):
    """Makes a change while node c is down."""
    _, _, c = members
    c.kill()
    members.kho(*args, expect=expect)
    c.start()


@pytest.mark.lengthy
def test_a_change_waits_for_a_node_that_is_only_slow(members):
    _, _, c = members
    pause(c.process.pid)
    assert members.kho("collection", "create", "late").seconds > 1.5
    c.kill()


@pytest.mark.lengthy
def test_a_seed_that_missed_a_change_does_not_mislead_an_admin(members):
    _, _, c = members
    miss(members, "collection", "create", "young")
    result = run(KHO, "--cluster", c.address, "collection", "rename", "young", "older")
    assert "nothing to do" not in result.text, "the collection is renamed: %s" % result
    miss(members, "collection", "drop", "older", "--yes", expect=8)
    run(KHO, "--cluster", c.address, "collection", "create", "older")
    run(KHO, "--cluster", c.address, "collection", "create", "older", expect=6)


@pytest.mark.lengthy
def test_a_change_whose_result_is_in_the_map_says_so(members):
    _, b, c = members
    members.kho("collection", "create", "x")
    members.kho("collection", "drop", "x", "--yes")
    epoch = members.status()["a"]["epoch"]
    for args in (("node", "undrain", "b"), ("node", "set-weight", "b", "100"),
                 ("cluster", "set-authority", "a"), ("node", "set-address", "b", b.address),
                 ("cluster", "rebalance"), ("node", "add", "c", c.address),
                 ("collection", "drop", "x", "--yes")):
        result = members.kho(*args)
        assert "nothing to do" in result.text, "%s: %s" % (args, result)
    # With --etcd, the command counts as the repetition of a move from etcd to the node.
    result = members.kho("cluster", "set-authority", "a", "--etcd", "http://127.0.0.1:1")
    assert "nothing to do" in result.text, "node a is already the map authority: %s" % result
    members.kho("node", "add", "c", c.address, "--weight", "100")
    assert members.status()["a"]["epoch"] == epoch, "no map was committed"


@pytest.mark.lengthy
def test_a_change_whose_result_is_not_in_the_map_names_the_difference(members):
    a, _, c = members
    members.kho("collection", "create", "older")
    epoch = members.status()["a"]["epoch"]
    for args, code, text in (
            (("node", "add", "c", c.address, "--zone", "other"), 6, "its zone is 'c', not 'other'"),
            (("node", "add", "c", c.address, "--weight", "7"), 6, "its weight is 100, not 7"),
            (("node", "replace", "x", "a", c.address), 7, "at %s, not %s" % (a.address, c.address)),
            (("node", "replace", "x", "c", c.address), 7, "no removal of such a node is known"),
            (("node", "rm", "x"), 7, "no removal of such a node is known"),
            (("collection", "rename", "x", "older"), 7, "is not known to have had that name"),
            (("collection", "rename", "x", "older", "--take-over"), 7, "no such collection"),
            (("cluster", "set-authority", "etcd"), 6, "needs the address of etcd"),
            (("cluster", "set-authority", "x"), 7, "no node x")):
        result = members.kho(*args, expect=code)
        assert text in result.text and "nothing to do" not in result.text, "%s: %s" % (args, result)
    assert members.status()["a"]["epoch"] == epoch, "no map was committed"
    members.kho("node", "drain", "x", expect=7)


def test_a_takeover_can_be_repeated(members):
    members.kho("collection", "create", "older")
    members.kho("collection", "create", "newer", "--copy-of", "older")
    for repeated in (False, True):
        result = members.kho("collection", "rename", "newer", "older", "--take-over")
        assert ("nothing to do" in result.text) == repeated, str(result)


def test_a_map_authority_that_responds_hands_over_without_force(members):
    epoch = members.status()["a"]["epoch"]
    for step, name in enumerate("ba", 1):
        result = members.kho("cluster", "set-authority", name, "--force")
        assert "--force is ignored" in result.text and "epoch %d" % (epoch + step) in result.text, \
            str(result)


@pytest.mark.lengthy
def test_the_map_of_a_minority_does_not_prove_that_a_collection_exists(members):
    a, b, c = members
    members.kho("collection", "create", "older")
    epoch = members.status()["a"]["epoch"]
    wait_for("c has the map", lambda: members.status()["c"]["epoch"] == epoch)
    c.kill()
    members.kho("collection", "drop", "older", "--yes", expect=8)
    a.kill()
    b.kill()
    c.start()
    for option in ((), ("--if-missing",)):
        result = run(KHO, "--cluster", c.address, "collection", "create", "older", *option, expect=3)
        assert "the authority node" in result.text, str(result)


@pytest.mark.lengthy
def test_a_node_that_missed_a_change_serves_after_the_map_authority_dies(members):
    a, _, _ = members
    epoch = members.status()["a"]["epoch"]
    miss(members, "collection", "create", "last")
    a.kill()
    assert members.kho("get", "records", "k").out == b"v", "reads still succeed"
    members.kho("put", "records", "k", "w")
    wait_for("c has the map", lambda: members.status()["c"]["epoch"] == epoch + 1)

    say("without the authority a command does not claim that a node is unknown")
    result = members.kho("node", "rm", "x", expect=3)
    assert "no node" not in result.text, "%s" % result

    say("a majority's map does prove that a collection exists")
    members.kho("collection", "create", "records", "--if-missing")
    with open(path("lines.txt"), "w") as lines:
        lines.write("one\n")
    members.kho("import", "records", path("lines.txt"), "--format", "lines", "--create")
    result = members.kho("cluster", "set-authority", "b", "--force")
    assert "must be permanently lost" in result.text, \
        "a lost map authority is still replaced: %s" % result
