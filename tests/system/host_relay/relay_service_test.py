"""A host relay belongs to one service, and gives up its name once it should get no new workers."""

import os
import signal
from pathlib import Path
from unittest import mock

import pytest

import raw_objects
from cgroups import CpuQuota
from harness import BIN, path, run, wait_for
from relay_workers import error_of, has_fallen_back, is_free, program, relay_of, socket_name, start_worker

pytestmark = [pytest.mark.unsanitized, pytest.mark.usefixtures("no_stalls")]

kho = raw_objects.binding()


def replace(clusters, old):
    """Creates another cluster at the same addresses."""
    for member in old:
        member.kill()
    clusters.of([clusters.member(member.name, member.address, data=member.data + ".new") for member in old])


# --- One service ---

@pytest.mark.slow
def test_job_with_other_limits_shares_no_relay_with_a_service(connect):
    jobs = ["os.nice(1)",
            "os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))",
            "import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (300, 300))",
            "open('/proc/self/oom_score_adj', 'w').write('999')"]
    if len(os.sched_getaffinity(0)) > 1:
        jobs.append("os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})")
    relays = [start_worker(job) for job in jobs] + [relay := relay_of(connect())]
    assert len(set(relays)) == len(relays)
    assert (os.getpriority(os.PRIO_PROCESS, relay), os.sched_getaffinity(relay)) == (os.nice(0), os.sched_getaffinity(0))


def test_stopped_service_leaves_no_process_in_its_cgroup(connect):
    groups = CpuQuota(2), CpuQuota(2)
    relays = [start_worker(wrapper=group.wrapper) for group in groups]
    members = [group.dir / "cgroup.procs" for group in groups]
    assert [str(relay) in file.read_text().split() for relay, file in zip(relays, members)] == [True, True]

    for file in members:
        assert len(file.read_text().split()) == 2
        for pid in file.read_text().split():
            os.kill(int(pid), signal.SIGTERM)
        wait_for("the cgroup is empty", lambda: not file.read_text())


def test_no_signal_for_a_service_ends_its_relay(connect):
    """The relay keeps its name too. It only stops waiting for further workers after the last."""
    client = connect()
    relay = relay_of(client)
    spared = {signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM, signal.SIGINT, signal.SIGQUIT,
              signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT}
    for number in signal.valid_signals() - spared:
        os.kill(relay, number)
        assert relay_of(client) == relay
    assert relay_of(connect()) == relay


# --- Giving up the name ---

@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT])
def test_relay_that_must_stop_serves_only_the_workers_that_it_has(connect, host_relays, number):
    client = connect()
    relay = relay_of(client)
    name = socket_name(relay)
    os.kill(relay, number)
    wait_for("the relay frees its name", lambda: is_free(name))

    successor = relay_of(connect())
    client.put("records", "key", "value")
    assert relay_of(client) == relay != successor
    client.close()
    wait_for("the relay exits", lambda: host_relays.pids() == [successor])


def test_full_relay_leaves_further_workers_to_another(connect):
    """With 256 descriptors, a relay takes 64 workers. Each process opens 33 clients, and keeps them."""
    code = "clients = [client] + [kho.connect(deadline_ms=60000) for _ in range(32)]\n"
    second = program(code + "print(*(each.counters()['relay.workers'] for each in clients))")
    result = run("prlimit", "--nofile=256", *program(code + f"import subprocess; subprocess.run({second!r}, check=True)"))
    assert result.text.split() == ["64"] * 31 + ["2"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("has_noticed", [False, True])
def test_only_new_workers_use_a_cluster_that_has_replaced_the_old_one(connect, clusters, has_noticed):
    del os.environ["KHO_CERTS"], os.environ["KHO_CLUSTER"]
    old = clusters.loopback()
    options = {"cluster": old.seeds(), "certs": old.service}
    veteran, unused = connect(**options), connect(**options)
    veteran.put("records", "key", "old")
    relay = relay_of(veteran)
    name = socket_name(relay)

    replace(clusters, old)

    def is_refused(call, *args):
        return "belongs to another cluster" in str(error_of(call, "records", *args))

    if has_noticed:
        wait_for("the relay meets the cluster", lambda: is_refused(veteran.get, "key"))
        wait_for("the relay frees its name", lambda: is_free(name))
        unused.put("records", "other", "new")
        assert relay_of(unused) != relay

    restarted = connect(**options)
    assert restarted.get("records", "key") is None and relay_of(restarted) != relay
    wait_for("the old worker fails", lambda: is_refused(veteran.put, "key", "old"))
    assert restarted.get("records", "key") is None


# --- A new relay ---

@pytest.mark.slow
@pytest.mark.parametrize("falls_back", [False, True])
def test_worker_stays_with_its_cluster_after_its_relay_has_died(connect, clusters, host_relays, falls_back):
    del os.environ["KHO_CERTS"], os.environ["KHO_CLUSTER"]
    old, link = clusters.loopback(), Path(path("kho-relay"))
    link.symlink_to(f"{BIN}/../lib/kho/kho-relay")
    options = {"cluster": old.seeds(), "certs": old.service}
    veteran = connect(**options, relay=str(link))
    veteran.put("records", "key", "old")

    replace(clusters, old)
    if falls_back:
        link.unlink()
    host_relays.kill()
    restarted = connect(**options)
    for call, *args in (veteran.get, "key"), (veteran.put, "key", "old"):
        assert "another cluster" in str(error_of(call, "records", *args))
    assert has_fallen_back(veteran) == falls_back
    assert restarted.get("records", "key") is None


@pytest.mark.parametrize("falls_back", [False, True])
def test_upload_continues_although_the_next_client_has_no_map_yet(connect, host_relays, cluster, falls_back):
    """A commit first looks its collection up in the map, without asking the nodes."""
    name, link = f"files{falls_back:d}", Path(path("kho-relay"))
    link.symlink_to(f"{BIN}/../lib/kho/kho-relay")
    with mock.patch.dict(os.environ, KHO_CERTS=cluster.admin):
        cluster.kho("collection", "create", name, "--objects")
        cluster.admit(name)

    client = connect(relay=str(link))
    with client.create_object(name, "scan") as file:
        file.write(b"content")
        if falls_back:
            link.unlink()
        assert host_relays.kill() == 1
    with client.open_object(name, "scan") as file:
        assert file.read() == b"content" and has_fallen_back(client) == falls_back
