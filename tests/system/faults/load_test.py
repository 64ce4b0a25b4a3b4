"""Under mixed load, each node in turn is killed, stopped cleanly or paused, and then returns. No
operation fails or returns a wrong result; some are only slower."""

import os
import signal
import time

import pytest

from harness import BIN, Program, say, wait_for

SLOWEST = 9.5  # every call has the default deadline of ten seconds


def kill(cluster, name):
    cluster.kill(name)
    time.sleep(0.4)
    cluster.start(name)


def restart(cluster, name):
    cluster.stop(name)
    cluster.start(name)


def hang(cluster, name):
    cluster.pause(name)
    time.sleep(1)
    cluster.signal(name, signal.SIGCONT)


@pytest.fixture(scope="module", params=[(kill, 3), (restart, 3), (hang, 3), *(
    pytest.param((fault, 12), marks=pytest.mark.slow) for fault in (kill, restart, hang))],
    ids=lambda param: "%s-%d" % (param[0].__name__, param[1]))
def result(request, clusters):
    """The report of a load during which a fault struck each node in turn."""
    fault, rounds = request.param
    cluster = clusters.local(directory="%s-%d" % (fault.__name__, rounds))
    load = Program(os.path.join(BIN, "system_load"), "--cluster", cluster.seeds(),
                   "--collection", "records", environment=cluster.as_service())
    wait_for("the load has written a record", lambda: cluster.kho("ls", "records", "--keys").out)
    for number in range(rounds):
        fault(cluster, cluster.names[number % 3])
        time.sleep(0.3)
    result = load.stop(within=90).json()
    say("  %s, %d rounds" % (result, rounds))
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    cluster.kho("local", "down")
    return result


@pytest.mark.quick
@pytest.mark.lengthy
def test_no_operation_fails(result):
    assert result["operations"] > 0 and result["failures"] == 0


@pytest.mark.slow
def test_the_load_keeps_its_pace(result):
    assert result["operations"] > 100, "the load made progress during the faults: %s" % result
    assert result["slowest"] < SLOWEST, "all calls completed before their deadline: %s" % result
