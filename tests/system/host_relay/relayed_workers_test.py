"""Workers share a host relay that needs no admin, admits no stranger, and hides its own failures.

The workers are clients of the Python binding, mostly in the test's own process.
"""

import asyncio
import concurrent.futures
import contextlib
import ctypes
import os
import re
import signal
import socket
import subprocess
from pathlib import Path
from unittest import mock

import pytest

import raw_objects
from harness import BIN, add_cleanup, path, pause, run, start_subprocess, wait_for
from relay_workers import error_of, has_fallen_back, is_free, program, relay_of, socket_name

pytestmark = [pytest.mark.unsanitized, pytest.mark.usefixtures("no_stalls")]

kho = raw_objects.binding()
GREETING_SIZE = 100
HOUR_MS = 3600000


@contextlib.contextmanager
def as_nobody():
    """Unlike the C library's, this system call changes the user of only the calling thread."""
    def set_user(uid):
        number = {"x86_64": 117, "aarch64": 147}[os.uname().machine]
        assert ctypes.CDLL(None).syscall(number, -1, uid, -1) == 0

    if os.geteuid() != 0:
        pytest.skip("acting as another user needs root")
    set_user(65534)
    try:
        yield
    finally:
        set_user(0)


def new_socket():
    result = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    add_cleanup(result.close)
    result.settimeout(30)
    return result


# --- Starting and ending ---

def test_relay_outlives_its_first_worker_and_keeps_none_of_its_files(connect):
    """run() returns only once nobody holds the worker's pipes."""
    first = int(run(*program("print(client.counters()['relay.pid'])")).text)
    assert os.getpgid(first) == first and os.readlink(f"/proc/{first}/cwd") == "/"
    assert relay_of(connect()) == first


def test_workers_that_start_together_and_forked_children_share_one_relay(connect):
    result = run(*program("""
for number in range(6):
    if os.fork() == 0:
        with kho.connect(zone='forked') as own:
            own.put('records', f'child {number}', 'value')
            os.write(1, b'%d\\n' % own.counters()['relay.pid'])
        os._exit(0)
assert [os.wait()[1] for _ in range(6)] == [0] * 6"""))
    assert len(result.out.split()) == 6 and len(set(result.out.split())) == 1


@pytest.mark.slow
def test_idle_relay_exits(connect, host_relays):
    connect().close()
    assert len(host_relays.pids()) == 1
    wait_for("the relay exits", lambda: not host_relays.pids(), 60)


def test_option_is_checked_and_wins_over_the_environment(connect):
    assert "absolute path" in error_of(connect, relay="yes").detail
    assert not {"relay.pid", "relay.not_shared"} & connect(relay="off").counters().keys()


# --- Isolation ---

def test_each_identity_has_its_own_relay(connect, cluster):
    variants = [{}, {"purpose": "test"}, {"certs": cluster.admin}, {"hedge_ms": 70}]
    first, second = ([relay_of(connect(**options)) for options in variants] for _ in range(2))
    assert first == second and len(set(first)) == len(variants)
    assert error_of(connect(purpose="other").get, "records", "key").name == "EDENIED"


def test_relay_gives_no_channel_to_a_process_without_the_key(connect):
    client = connect()
    stranger = new_socket()
    stranger.connect(socket_name(relay_of(client)))
    stranger.send(stranger.recv(GREETING_SIZE))
    assert socket.recv_fds(stranger, GREETING_SIZE, 3)[:2] == (b"", [])
    client.put("records", "key", "value")


def test_relay_does_not_greet_another_user(connect):
    name = socket_name(relay_of(connect()))
    with as_nobody():
        stranger = new_socket()
        stranger.connect(name)
    assert stranger.recv(GREETING_SIZE) == b""


@pytest.mark.parametrize("user", [contextlib.nullcontext, as_nobody])
def test_worker_sends_no_call_to_a_process_that_poses_as_its_relay(connect, host_relays, user):
    client = connect()
    name = socket_name(relay_of(client))
    host_relays.kill()

    def takes_name():
        with contextlib.suppress(OSError):
            impostor.bind(name)
            return True

    with user():
        impostor = new_socket()
        wait_for("the name is free", takes_name)
        impostor.listen()

    with concurrent.futures.ThreadPoolExecutor() as pool, open(path("channel"), "w+b") as channel:
        put = pool.submit(client.put, "records", "key", "a secret")
        connection = impostor.accept()[0]
        with connection, contextlib.suppress(ConnectionError):
            connection.send(bytes(GREETING_SIZE))
            if proof := connection.recv(GREETING_SIZE):
                assert user is not as_nobody, "another user gets no proof"
                socket.send_fds(connection, [proof], [channel.fileno()] * 3)
                assert connection.recv(GREETING_SIZE) == b""
        put.result()
    assert has_fallen_back(client)


def test_worker_maps_only_its_own_channel_and_no_value_stays_there(connect):
    def shared():
        return [line.split()[:2] for line in Path("/proc/self/maps").read_text().splitlines() if "memfd:kho-relay" in line]

    run(*program("client.put('records', 'other', b'of another worker')"))
    client, value = connect(), os.urandom(32)
    client.put("records", "own", value)
    assert client.get("records", "own") == value
    assert sorted(rights for _, rights in shared()) == ["r--s", "rw-s"]

    with open("/proc/self/mem", "rb") as memory:
        for span, _ in shared():
            start, end = (int(address, 16) for address in span.split("-"))
            content = os.pread(memory.fileno(), min(end - start, 1 << 20), start)
            assert value not in content and b"of another worker" not in content


# --- Failures ---

def test_stopped_relay_keeps_no_call_beyond_its_deadline_and_applies_none_later(connect, host_relays, collection):
    client = connect(deadline_ms=HOUR_MS)  # A call that waits for this default fails the test.
    pause(relay_of(client))
    late = error_of(client.put, collection, "key", bytes(1 << 20), timeout=0.1)
    assert late.name == "EDEADLINE" and "host relay" in late.detail
    assert error_of(client.get, collection, "key", timeout=0.1).name == "EDEADLINE"

    host_relays.signal(signal.SIGCONT)
    client.flush()
    assert client.get(collection, "key") is None


def test_proposed_writes_survive_the_relay_exactly_once(connect, host_relays, cluster, collection):
    """An append is proposed at once. The stopped nodes keep it in flight until the relay has died."""
    client = connect()
    pids, ports = ([node[name] for node in cluster.local_status().values()] for name in ("pid", "port"))
    client.append_batch(collection, [b"first"] * 20)
    client.flush()

    def most_unread_bytes():
        rows = (line.split() for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:])
        return max(int(row[4].split(":")[1], 16) for row in rows if int(row[1].split(":")[1], 16) in ports)

    values = [os.urandom(2000) for _ in range(3)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pause(*pids)
        try:
            batch = pool.submit(client.append_batch, collection, values)
            read = pool.submit(client.get, collection, "absent")
            wait_for("all proposals have left", lambda: most_unread_bytes() >= 3 * 2000)
            host_relays.kill()
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        assert read.result() is None

    stored = []
    for doubt, value in zip(batch.exception().results, values):
        assert isinstance(doubt, kho.InDoubtError)
        try:
            assert client.get(collection, client.resolve(doubt, timeout=60).key) == value
            stored.append(value)
        except kho.Error as error:
            assert error.name == "ENOTAPPLIED"

    found = [record.value for page in client.scan(collection) for record in page if record.value != b"first"]
    assert sorted(found) == sorted(stored)


def test_after_a_crash_a_flush_fails_once_and_a_feed_continues(connect, host_relays, collection):
    client, idle = connect(), connect()
    feed = client.feed(collection)
    client.put(collection, "before", "value")
    keys = set()
    while b"before" not in keys:
        keys.update(change.key for change in next(feed).records)
    while not next(feed).caught_up:
        pass

    host_relays.kill()
    idle.flush()
    assert error_of(client.flush).name == "EUNAVAILABLE"
    client.flush()

    client.put(collection, "after", "value")
    while not (changes := next(feed).records):
        pass
    assert b"after" in {change.key for change in changes}


def test_scan_skips_nothing_in_a_stopped_relay_and_ends_with_a_dead_one(connect, host_relays, collection):
    client = connect()
    records = {b"%d" % number: os.urandom(1000) for number in range(12000)}
    client.put_batch(collection, records)

    def retrying(scan):
        while True:
            try:
                return next(scan, None)
            except kho.Error as error:
                assert error.name == "EDEADLINE"

    scan, keys = client.scan(collection, timeout=0.5), []
    keys += [record.key for record in retrying(scan)]
    pause(relay_of(client))
    assert error_of(next, scan).name == "EDEADLINE"
    host_relays.signal(signal.SIGCONT)
    while page := retrying(scan):
        keys += [record.key for record in page]
    assert sorted(keys) == sorted(records)

    scan = client.scan(collection)
    next(scan)
    host_relays.kill()
    assert error_of(list, scan).name == "ESTALE"


def test_flush_reports_a_lost_replica_to_each_worker_that_has_written(connect, clusters):
    del os.environ["KHO_CERTS"], os.environ["KHO_CLUSTER"]
    cluster = clusters.local()
    first, second, idle = (connect(cluster=cluster.seeds(), certs=cluster.service) for _ in range(3))
    cluster.kill("c")
    for client in first, second:
        client.put("records", "key", "value", timeout=3)
    assert [error_of(client.flush).name for client in (first, second)] == ["EUNAVAILABLE"] * 2
    idle.flush()
    first.flush()


def test_stopped_and_dead_workers_hold_up_nobody(connect, collection):
    client = connect()
    client.put(collection, "large", os.urandom(4 << 20))
    greedy = start_subprocess(program(f"""
import asyncio
async def main():
    async with await kho.connect_async(deadline_ms=60000) as own:
        gets = [asyncio.ensure_future(own.get('{collection}', 'large')) for _ in range(8)]
        await asyncio.sleep(0)
        os.kill(os.getpid(), signal.SIGSTOP)
asyncio.run(main())"""), stderr=subprocess.STDOUT)
    assert os.WIFSTOPPED(os.waitpid(greedy.pid, os.WUNTRACED)[1])

    wait_for("the relay has its responses", lambda: client.counters()["get.found"] >= 1)
    client.put(collection, "key", "value")
    assert client.counters()["relay.workers"] == 3
    greedy.kill()
    wait_for("the relay forgets the worker", lambda: client.counters()["relay.workers"] == 1)
    assert client.get(collection, "key") == b"value"


def test_call_that_outlives_four_relays_ends_in_a_client_of_its_own(connect, host_relays, cluster):
    """The stopped nodes keep the get in flight. A call for counters follows it through the channel."""
    async def story():
        async with await kho.connect_async(deadline_ms=60000) as client:
            pause(*pids)
            try:
                get = asyncio.ensure_future(client.get("records", "absent"))
                await asyncio.sleep(0)
                for _ in range(4):
                    assert (await client.counters())["relay.not_shared"] == 0
                    assert not get.done()
                    host_relays.kill()
                assert (await client.counters())["relay.not_shared"] == 1
            finally:
                for pid in pids:
                    os.kill(pid, signal.SIGCONT)
            assert await get is None

    pids = [node["pid"] for node in cluster.local_status().values()]
    asyncio.run(story())


def test_stopped_reader_gets_no_more_than_its_budget(connect, collection):
    """Each first part has two keys, whose values might have 16 MiB. The budget allows two such parts."""
    client = connect()
    relay = relay_of(client)
    client.put_batch(collection, {b"%d" % number: os.urandom(1 << 20) for number in range(2)})
    greedy = start_subprocess(program(f"""
import asyncio
async def main():
    async with await kho.connect_async(deadline_ms=60000) as own:
        os.kill({relay}, signal.SIGSTOP)
        keys = [str(number) for number in range(100)]
        gets = [asyncio.ensure_future(own.get_batch('{collection}', keys)) for _ in range(4)]
        await asyncio.sleep(0)
        os.kill(os.getpid(), signal.SIGSTOP)
        await asyncio.gather(*gets)
asyncio.run(main())"""), stderr=subprocess.STDOUT)
    assert os.WIFSTOPPED(os.waitpid(greedy.pid, os.WUNTRACED)[1])
    os.kill(relay, signal.SIGCONT)

    wait_for("the relay has a response", lambda: client.counters()["get.found"] >= 4)
    assert client.get(collection, "absent") is None
    assert client.counters()["get.found"] == 4
    greedy.send_signal(signal.SIGCONT)
    assert greedy.wait() == 0
    assert client.counters()["get.found"] == 8


def test_slow_start_fails_no_call_and_leaves_no_child(connect):
    script = Path(path("slow"))
    script.write_text("#!/bin/sh\nexec sleep 100\n")  # This outlasts the patience of run().
    script.chmod(0o755)
    run(*program(f"""
with kho.connect(relay={str(script)!r}) as own:
    assert own.counters()['relay.not_shared'] == 1
client.close()
try:
    raise AssertionError(os.waitpid(-1, os.WNOHANG))
except ChildProcessError:
    pass"""))


def test_relay_keeps_no_secret_of_its_first_worker_and_dumps_no_memory(connect):
    with mock.patch.dict(os.environ, DATABASE_PASSWORD="a secret", KHO_PASSPHRASE="a secret", RES_OPTIONS="ndots:1"):
        process = Path(f"/proc/{relay_of(connect())}")
    environment = (process / "environ").read_bytes()
    assert b"a secret" not in environment and b"RES_OPTIONS=ndots:1" in environment
    assert re.search(r"core file size +0 +0 ", (process / "limits").read_text())
    assert int((process / "coredump_filter").read_text(), 16) == 0


def test_forked_child_does_not_hide_the_death_of_its_parent(connect):
    """The child lives until its standard input ends."""
    client = connect()
    with subprocess.Popen(program("""
if os.fork() == 0:
    os.read(0, 1)
    os._exit(0)
os.kill(os.getpid(), signal.SIGKILL)"""), stdin=subprocess.PIPE) as parent:
        assert parent.wait() == -signal.SIGKILL
        wait_for("the relay forgets the worker", lambda: client.counters()["relay.workers"] == 1)


# --- Renewals ---

def test_relay_admits_nobody_after_it_has_reloaded_its_certificate(connect, certs):
    client = connect(certs=str(certs))
    relay = relay_of(client)
    name = socket_name(relay)
    with open(certs / "key.pem", "a") as key:
        key.write("\n")

    def is_closed():
        client.put("records", "key", "value")
        return is_free(name)

    wait_for("the relay frees its name", is_closed)
    assert relay_of(connect(certs=str(certs))) != relay == relay_of(client)


def test_key_that_changes_while_the_relay_starts_does_not_end_the_sharing(connect, certs):
    script = Path(path("renew"))
    script.write_text(f"""#!/bin/sh
mkdir '{path("renewed")}' 2>/dev/null && echo >>'{certs}/key.pem'
exec '{BIN}/../lib/kho/kho-relay'
""")
    script.chmod(0o755)
    assert relay_of(connect(certs=str(certs), relay=str(script))) == relay_of(connect(certs=str(certs)))
