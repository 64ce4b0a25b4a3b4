"""A node with the default options serves 2,000 clients at once. A node with the least memory and
few connections serves a burst of large values from more clients than it has connections.
Secured nodes serve a burst of new clients, even on a busy machine, and ok-to-stop waits for that."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import time

import pytest

from harness import BIN, KHO, NODE, Program, raise_file_limit, run, wait_for


@pytest.fixture
def opts(settings):
    return settings(clients=2000, large_clients=12, large_bytes=4 << 20)


def start_crowd(members, clients, size, deadline_ms):
    return Program(os.path.join(BIN, "system_crowd"), members.cluster, "records", str(clients), str(size),
                   str(deadline_ms), environment=members.as_service())


def crowd(members, clients, size, bursts=1):
    """Returns the node's statistics while all clients are still there. Each burst uses the same keys."""
    programs = []
    for _ in range(bursts):
        programs.append(start_crowd(members, clients // bursts, size, 200000))
        if programs[-1].process.stdout.readline() != b"0 failures\n":
            programs[-1].wait()
    status = members.status()["a"]
    for program in programs:
        program.wait()
    return status.get("stats", status)


@pytest.mark.parametrize("secure, bursts", [(True, 4), (False, 1)])
@pytest.mark.slow
def test_default_options_serve_thousands_of_clients(clusters, opts, secure, bursts):
    """The setting `clients` is their number. Only an insecure node takes them in one burst, because the
    queue of TLS handshakes is limited to a sixteenth of the open files."""
    limit = raise_file_limit()
    if limit < opts.clients + 8192:
        pytest.skip("the limit of open files is only %d" % limit)
    node = clusters.member("a", secure=secure)
    stats = crowd(clusters.of([node]), opts.clients, 300, bursts)
    assert stats["records"] == opts.clients // bursts, "each client stored its record: %s" % stats
    assert stats["connections"] > opts.clients, "all are connected, and so is the admin: %s" % stats
    assert "connections are in use" not in node.log(), "no client was evicted or refused"


@pytest.mark.unsanitized
@pytest.mark.slow
def test_500_secured_clients_connect_at_once(clusters):
    """Every client is served in the end. `bench/jobs handshakes` measures how long that takes."""
    limit = raise_file_limit()
    if limit < 8192:
        pytest.skip("the limit of open files is only %d" % limit)
    start_crowd(clusters.loopback(), 500, 300, 200000).wait(within=480)


@pytest.mark.slow
def test_ok_to_stop_waits_until_clients_have_reconnected(clusters):
    members = clusters.loopback()
    a, b, _ = members
    a.stop()
    a.start()
    assert members.kho("node", "ok-to-stop", "b", "--json").json()["handshakes_behind"] is None
    assert members.status()["a"]["stats"]["uptime_ms"] >= 3000, "the clients' longest pause has passed"

    def check_during_backlog(*args, program=KHO):
        """These clients never continue their handshakes. There are more than the node starts at a time."""
        with contextlib.ExitStack() as clients:
            def add_clients():
                for _ in range(40):
                    client = socket.create_connection(("127.0.0.1", a.port), 20, ("127.0.0.2", 0))
                    clients.enter_context(client).sendall(b"\x16")

            add_clients()
            wait_for("the backlog", lambda: members.status()["a"]["stats"]["handshakes_behind"] == 1)
            check = Program(program, "--cluster", members.cluster, "node", "ok-to-stop", *args, "--deadline", "5s", "--json",
                            environment={"KHO_MUTATION": "handshakes_not_awaited"})

            # The node drops a client after 10 s.
            for _ in range(15):
                with contextlib.suppress(subprocess.TimeoutExpired):
                    check.process.wait(4)
                    break
                add_clients()
            return check.wait(expect=None)

    refusal = check_during_backlog("b")
    assert (refusal.code, refusal.json()["handshakes_behind"]) == (3, "a")
    assert b"clients are still connecting to a" in refusal.err
    assert check_during_backlog("a").code == 0, "the quorums do not need the node that stops"
    assert check_during_backlog("b", "--no-probe").code == 0
    assert check_during_backlog("b", program=f"{BIN}/kho-mutated").code == 0, "nothing else has caused the refusal"

    b.stop()
    assert check_during_backlog("b").code == 0, "no client depends on a node that is down"


@pytest.mark.unsanitized
@pytest.mark.slow
def test_new_clients_wait_for_nodes_on_a_busy_machine(clusters):
    """The nodes get no CPU time for 4 s, and then share one core with two busy loops."""
    members = clusters.loopback()
    core = {max(os.sched_getaffinity(0))}
    for member in members:
        for thread in os.listdir("/proc/%d/task" % member.process.pid):
            with contextlib.suppress(OSError):  # The kernel's I/O threads come and go.
                os.sched_setaffinity(int(thread), core)
        member.signal(signal.SIGSTOP)
    clients = start_crowd(members, 64, 300, 30000)
    time.sleep(4)
    loops = [Program("sh", "-c", "while :; do :; done") for _ in range(2)]
    for loop in loops:
        os.sched_setaffinity(loop.process.pid, core)
    for member in members:
        member.signal(signal.SIGCONT)
    clients.wait()
    for loop in loops:
        loop.stop(expect=None)


def least_memory(clusters, *options):
    """Returns the --memory that a secured node asks for if it has too little."""
    node = clusters.member("refused")
    result = run(NODE, "run", node.data, *node.security, "--memory", "72M", *options, expect=2)
    return re.search(r"use at least (\d+) MiB", result.text)[1] + "M"


def test_secured_node_does_not_start_without_memory_for_records(clusters):
    assert least_memory(clusters) == "109M"


@pytest.mark.parametrize("secure, memory", [(True, "109M"), (False, "80M")])  # Each has its own minimum.
def test_default_connection_limit_leaves_memory_for_records_on_a_small_node(clusters, secure, memory):
    members = clusters.loopback("a", options=("--memory", memory), secure=secure)
    assert crowd(members, 3, 300)["records"] == 3


@pytest.mark.slow
def test_small_node_serves_a_burst_of_large_values(clusters, opts):
    """The settings are `large_clients` and `large_bytes`."""
    limit = "--connections", str(opts.large_clients * 2 // 3)
    members = clusters.loopback("a", options=("--memory", least_memory(clusters, *limit), *limit))
    stats = crowd(members, opts.large_clients, opts.large_bytes)
    assert stats["records"] == opts.large_clients, "each client stored its record: %s" % stats
