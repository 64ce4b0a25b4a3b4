"""One node that hangs (SIGSTOP) makes no call miss its deadline. If two nodes hang or die, calls
fail in time. Nothing is lost when the nodes return."""

import signal
import time

import pytest

from harness import EXIT_UNAVAILABLE, STATUS, await_replicas, use_endless_deadline


def put(cluster, key, value, **options):
    return cluster.kho("put", "records", key, value, within=30, **options)


def get(cluster, key, **options):
    return cluster.kho("get", "records", key, within=30, **options)


@pytest.fixture
def cluster(cluster):
    for number in range(5):
        put(cluster, "before-%d" % number, "value %d" % number)
    return cluster


def check_nothing_is_lost(cluster):
    for number in range(5):
        assert get(cluster, "before-%d" % number).out == b"value %d" % number, "the records are there"
    cluster.kho("repair", within=60)
    cluster.kho("verify")
    cluster.kho(*STATUS)


@pytest.mark.slow
def test_calls_do_not_wait_while_each_node_hangs_in_turn(cluster):
    use_endless_deadline()
    for name in cluster.names:
        cluster.signal(name, signal.SIGSTOP)
        put(cluster, "during-" + name, "stopped " + name)
        for number in range(5):
            assert get(cluster, "before-%d" % number).out == b"value %d" % number, "a get succeeds without node " + name
        assert get(cluster, "during-" + name).out == b"stopped " + name.encode(), \
            "a get returns the new record"
        cluster.signal(name, signal.SIGCONT)
    check_nothing_is_lost(cluster)


@pytest.mark.parametrize("options", [("--deadline", "2s"), pytest.param((), marks=pytest.mark.slow)],
                         ids=["own_deadline", "default_deadline"])
def test_calls_end_by_their_deadline_while_two_nodes_hang(cluster, options):
    if options:
        use_endless_deadline()
    cluster.pause("a", "b")
    cluster.kho("get", "records", "before-0", *options, expect=3)
    result = cluster.kho("put", "records", "doubt", "value", *options, expect=None)
    assert result.code in (3, 4), "a put ends: %s" % result
    cluster.signal("a", signal.SIGCONT)
    cluster.signal("b", signal.SIGCONT)
    check_nothing_is_lost(cluster)


def test_commands_that_need_all_nodes_wait_for_a_slow_one(cluster):
    auditor = cluster.issue("auditor", "main")
    cluster.kho("auditor", "add", "main")
    await_replicas(cluster)
    commands = (("verify",), ("verify", "--deep"), ("repair",),
                ("audit", "collect", "archive", "--certs", auditor), ("status", "--no-probe", "--json"))

    cluster.pause("c")
    programs = [cluster.kho_background(*command, "--deadline", "60s") for command in commands]
    time.sleep(4)  # Other clients give up on the node after 3 s at the latest.
    assert [program.args for program in programs if not program.running()] == []
    cluster.signal("c", signal.SIGCONT)

    # The commands may see each other's writes in flight, so only the nodes' reachability is certain.
    results = [program.wait(expect=None) for program in programs]
    assert [str(result) for result in results if result.code == EXIT_UNAVAILABLE] == []
    assert all(node["reachable"] for node in results[-1].json()["nodes"])


@pytest.mark.slow
def test_calls_fail_before_their_deadline_while_two_nodes_are_dead(cluster):
    use_endless_deadline()
    cluster.kill("a", "b")
    get(cluster, "before-0", expect=3)
    put(cluster, "never", "value", expect=3)
    cluster.kho("local", "status", expect=3)
    cluster.start("a", "b")
    check_nothing_is_lost(cluster)
