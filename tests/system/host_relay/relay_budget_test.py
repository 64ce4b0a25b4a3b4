"""No batch exceeds its worker's budget in the host relay. A large one runs in parts, which its caller cannot tell."""

import asyncio
import os
import re
import signal
from pathlib import Path

import pytest

import raw_objects
from harness import pause, start_subprocess, wait_for
from relay_workers import program, relay_of

pytestmark = [pytest.mark.unsanitized, pytest.mark.usefixtures("no_stalls")]

kho = raw_objects.binding()
MIB = 1 << 20


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def values(records):
    return [record and record.value for record in records]


def value_of(number, size):
    """It compresses well, which spares the nodes but not the relay."""
    return b"%08d" % number * (size // 8)


def test_large_batches_take_a_bounded_part_of_the_relay(connect, collection):
    """The reader has seen only small values before, so it expects none of these."""
    client = connect()
    records = {b"%d" % number: value_of(number, 16 * MIB) for number in range(14)}
    client.put_batch(collection, records)
    assert client.get_batch(collection, ["absent"] * 1000) == [None] * 1000
    assert values(client.get_batch(collection, list(records))) == list(records.values())

    counters = client.counters()
    assert peak_mib(counters["relay.pid"]) < 200
    assert [counters[name] for name in ("put.calls", "put.applied", "get.calls", "get.found", "get.failed")] == [1, 14, 2, 14, 0]


def test_results_of_a_mixed_batch_keep_their_places(connect, collection):
    client = connect()
    records = {b"%d" % number: value_of(number, 8 if number % 700 else MIB + number) for number in range(5000)}
    client.put_batch(collection, records)
    keys = [b"%d" % number for number in range(5100)] + [b"700"]
    assert values(client.get_batch(collection, keys)) == [records.get(key) for key in keys]


@pytest.mark.parametrize("falls_back", [False, True])
def test_later_delete_passes_no_part_of_a_put(connect, collection, falls_back):
    """The put needs three parts, and the last has the key of the delete."""
    async def story():
        async with await kho.connect_async(deadline_ms=60000) as client:
            if falls_back:
                pause((await client.counters())["relay.pid"])
            put = asyncio.ensure_future(client.put_batch(collection, records))
            await asyncio.sleep(0)
            await asyncio.gather(put, client.delete(collection, "6"), client.counters(timeout=10))
            assert (await client.counters())["relay.not_shared"] == falls_back
            assert values(await client.get_batch(collection, list(records))) == [*list(records.values())[:6], None]

    records = {b"%d" % number: value_of(number, 10 * MIB) for number in range(7)}
    asyncio.run(story())


def test_later_part_that_a_stopped_relay_has_not_proposed_is_repeated(connect, cluster, collection):
    """The worker is stopped while the first part ends, so it sends the second one to a stopped relay."""
    observer = connect()
    pids = [node["pid"] for node in cluster.local_status().values()]
    pause(*pids)
    try:
        worker = start_subprocess(program(
            f"client.put_batch('{collection}', {{str(number): bytes(10 << 20) for number in range(4)}})"))
        wait_for("the relay has the first part", lambda: observer.counters()["inflight_bytes"] > 0)
        pause(worker.pid)
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    wait_for("the first part has ended", lambda: observer.counters()["put.applied"] == 3)

    pause(relay_of(observer))
    worker.send_signal(signal.SIGCONT)
    assert worker.wait() == 0
    assert connect(relay="off").get(collection, "3") == bytes(10 * MIB)


def test_failure_of_a_later_part_hides_no_earlier_result(connect, collection):
    client = connect()
    records = {b"%d" % number: value_of(number, 10 * MIB) for number in range(4)}
    client.put(collection, "3", "exists")
    with pytest.raises(kho.Error) as raised:
        client.put_batch(collection, [kho.Item(key, value, if_absent=True) for key, value in records.items()])
    assert [isinstance(result, kho.Error) and result.name for result in raised.value.results] == [False] * 3 + ["ECHANGED"]
