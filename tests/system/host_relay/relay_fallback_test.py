"""A worker that cannot get a working host relay runs its own client, says so once, and fails no call for that reason."""

import asyncio
import os
import shutil
import signal
import time
from pathlib import Path

import pytest

import raw_objects
from harness import BIN, moment, path, pause, run, wait_for
from relay_workers import error_of, has_fallen_back, install_other_release, program, relay_of

pytestmark = [pytest.mark.unsanitized, pytest.mark.usefixtures("no_stalls")]

kho = raw_objects.binding()


def reports(caplog):
    return [message for message in caplog.messages if "client of its own" in message]


def stop_relay_for(client):
    """Stops the client's relay, and returns its pid once the client has fallen back."""
    relay = relay_of(client)
    pause(relay)
    assert client.counters(timeout=10)["relay.not_shared"] == 1
    return relay


# --- No relay can be had ---

@pytest.mark.parametrize("relay, cause", [("/dev/null/absent", "/dev/null/absent: Not a directory; set the option relay"),
                                          ("/bin/true", "it exits at once")])
def test_worker_serves_although_no_relay_starts(connect, caplog, relay, cause):
    client = connect(relay=relay)
    client.put("records", "key", relay)
    assert client.get("records", "key") == relay.encode() and has_fallen_back(client)
    client.close()
    assert [cause in message for message in reports(caplog)] == [True]


def test_worker_serves_after_an_upgrade_of_its_package(connect, host_relays):
    """The master has loaded the library, and forks a worker after the upgrade."""
    library, relay = Path(path("lib/libkho.so.1")), Path(path("lib/kho/kho-relay"))
    relay.parent.mkdir(parents=True)
    shutil.copy(os.environ["KHO_LIBRARY"], library)
    install_other_release(f"{BIN}/../lib/kho/kho-relay", relay)

    result = run(*program("""
if os.fork() == 0:
    with kho.connect() as own:
        own.put('records', 'key', 'upgraded')
        print(own.get('records', 'key').decode(), own.counters()['relay.not_shared'], flush=True)
    os._exit(0)
assert os.wait()[1] == 0""", before="import logging; logging.basicConfig()"), environment={"KHO_LIBRARY": str(library)})
    assert result.out.decode().split() == ["upgraded", "1"]
    assert result.text.count("restart the program after an upgrade") == 2 and not host_relays.pids()


@pytest.mark.parametrize("limit, cause", [("--cpu=600", "CPU time"), ("--as=8000000000", "address space"),
                                          ("--data=8000000000", "data"), ("--fsize=1000000", "file size"),
                                          ("--nofile=64", "open files")])
def test_worker_uses_no_relay_that_its_own_limits_could_fail(connect, host_relays, limit, cause):
    result = run("prlimit", limit, *program("client.put('records', 'key', 'value'); client.close()",
                                            before="import logging; logging.basicConfig()"))
    assert result.text.count(f"limit on {cause} (") == 1 and not host_relays.pids()


def test_worker_serves_with_the_certificate_that_it_has_loaded(connect, host_relays, certs):
    client = connect(certs=str(certs))
    (certs / "key.pem").unlink()
    host_relays.kill()
    assert client.get("records", "absent") is None and has_fallen_back(client)


def test_new_worker_does_not_wait_for_a_stopped_relay(connect, caplog):
    relay = relay_of(connect())
    pause(relay)
    client = connect(timeout=10)
    client.put("records", "key", "value")
    client.close()
    assert [f"pid {relay} does not respond" in message for message in reports(caplog)] == [True]


# --- The change-over ---

def test_worker_keeps_a_relay_that_only_waits_for_the_nodes(connect, cluster):
    client = connect()
    pids = [node["pid"] for node in cluster.local_status().values()]
    pause(*pids)
    try:
        assert error_of(client.get, "records", "absent", timeout=1.8).name == "EDEADLINE"
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    assert not has_fallen_back(client)


def test_writes_keep_their_order_and_the_relay_applies_none_later(connect, host_relays, collection):
    """The first writes lie in the stopped relay's channel, and the later ones arrive until the fallback is over."""
    async def story():
        async with await kho.connect_async(deadline_ms=60000) as client:
            relay = (await client.counters())["relay.pid"]
            pause(relay)
            first = asyncio.ensure_future(client.put(collection, "key", "first", timeout=10))
            puts = [first]
            while not first.done():
                await asyncio.sleep(0.005)
                puts.append(asyncio.ensure_future(client.put(collection, "key", str(len(puts)))))
            await asyncio.gather(*puts)
            assert (await client.counters())["put.applied"] == len(puts)

            os.kill(relay, signal.SIGCONT)
            return len(puts) - 1

    observer = connect()
    last = asyncio.run(story())
    wait_for("the relay forgets the worker", lambda: observer.counters()["relay.workers"] == 1)
    assert observer.get(collection, "key") == b"%d" % last
    assert observer.counters()["put.applied"] == 0


def test_proposed_append_is_in_doubt_and_its_resolution_survives_a_fallback(connect, cluster, collection):
    """The stopped nodes keep the append in flight. A call for counters follows it through the channel."""
    async def stop_relay(client):
        await asyncio.sleep(0)
        await client.counters()
        pause((await client.counters())["relay.pid"])
        assert (await client.counters(timeout=10))["relay.not_shared"] == 1

    async def story():
        async with await kho.connect_async(deadline_ms=60000) as client, await kho.connect_async(zone="other") as second:
            await client.append_batch(collection, [b"first"] * 20)
            pause(*pids)
            try:
                with pytest.raises(kho.InDoubtError) as doubt:
                    await asyncio.gather(client.append(collection, b"once"), stop_relay(client))

                resolution = asyncio.ensure_future(second.resolve(doubt.value, timeout=60))
                await stop_relay(second)
            finally:
                for pid in pids:
                    os.kill(pid, signal.SIGCONT)
            try:
                return bool(await resolution)
            except kho.Error as error:
                assert error.name == "ENOTAPPLIED"
                return False

    pids = [node["pid"] for node in cluster.local_status().values()]
    is_stored = asyncio.run(story())
    assert [record.value for page in connect(relay="off").scan(collection) for record in page].count(b"once") == is_stored


def test_feed_continues_a_scan_ends_and_a_flush_fails_once(connect, collection):
    client = connect()
    client.put_batch(collection, {b"%d" % number: bytes(1000) for number in range(12000)})
    moment()
    scan, feed = client.scan(collection), client.feed(collection)
    next(scan)
    keys = set()
    while not ((page := next(feed)).caught_up and len(keys) == 12000):
        keys.update(change.key for change in page.records)
    client.put(collection, "unflushed", "value")

    stop_relay_for(client)
    lost = error_of(list, scan)
    assert lost.name == "ESTALE" and "begin a new one" in lost.detail
    assert error_of(client.flush).name == "EUNAVAILABLE"
    client.flush()

    client.put(collection, "after", "value")
    changes = set()
    while not (page.caught_up and b"after" in changes):
        page = next(feed)
        changes.update(change.key for change in page.records)
    # A feed repeats a record that was rewritten for a late replica.
    assert changes - keys == {b"unflushed", b"after"} and len(changes) < len(keys) / 10


def test_erasure_that_a_stopped_relay_has_not_begun_is_repeated(connect, cluster, collection):
    client, observer = connect(certs=cluster.admin), connect(certs=cluster.admin)
    client.put(collection, "key", "old")
    relay = relay_of(client)
    pause(relay)
    client.erase(collection, ["key"], timeout=16)
    assert has_fallen_back(client) and client.get(collection, "key") is None
    client.put(collection, "key", "new")

    os.kill(relay, signal.SIGCONT)
    wait_for("the relay forgets the worker", lambda: observer.counters()["relay.workers"] == 1)
    assert observer.get(collection, "key") == b"new"


def test_stopped_relay_erases_no_write_that_follows_the_fallback(connect, cluster, collection):
    """The worker must wait for the erasure's deadline, although it finds the relay stopped much earlier.

    The stopped nodes keep the erasure in flight. A call for counters follows it through the channel.
    """
    async def story():
        async with await kho.connect_async(certs=cluster.admin, deadline_ms=60000) as client:
            await client.put(collection, "key", "old")
            pause(*pids)
            try:
                began = time.monotonic()
                erasure = asyncio.ensure_future(client.erase(collection, ["key"], timeout=2.5))
                await asyncio.sleep(0)
                pause((await client.counters())["relay.pid"])
            finally:
                for pid in pids:
                    os.kill(pid, signal.SIGCONT)
            with pytest.raises(kho.Error, match="EDEADLINE|EUNAVAILABLE"):
                await erasure
            assert time.monotonic() - began >= 2.5
            await client.put(collection, "key", "new", timeout=10)
            assert (await client.counters())["relay.not_shared"] == 1

    pids = [node["pid"] for node in cluster.local_status().values()]
    observer = connect(certs=cluster.admin)
    relay = relay_of(observer)
    asyncio.run(story())
    os.kill(relay, signal.SIGCONT)
    wait_for("the relay forgets the worker", lambda: observer.counters()["relay.workers"] == 1)
    assert observer.get(collection, "key") == b"new"
