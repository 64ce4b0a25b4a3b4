"""Keeps calls in flight with the asyncio client, and prints their rate and the
process's resources. tests/bindings/python/run describes the arguments."""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

import kho

VALUE_SIZE = 300
SAMPLES = 5


def sample(calls):
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return {
        "calls": calls,
        "rss_bytes": pages * os.sysconf("SC_PAGE_SIZE"),
        "fds": len(os.listdir("/proc/self/fd")),
        "threads": len(os.listdir("/proc/self/task")),
    }


async def load(client, collection, put, in_flight, batch, calls, values):
    warm_up = calls // 4
    numbers = iter(range(warm_up + calls))
    marks = {warm_up + calls * i // SAMPLES for i in range(SAMPLES + 1)}
    samples, times, done = [], [], 0

    def mark():
        samples.append(sample(done))
        times.append(time.perf_counter())

    def check(value):
        if value is None or len(value) != VALUE_SIZE:
            raise LookupError("a record is absent or has the wrong length")

    async def run_batch(first):
        records = range(first, first + batch)
        if put:
            pairs = [(b"%012d" % i, values[i % len(values)]) for i in records]
            await client.put_batch(collection, pairs)
        else:
            keys = [b"%012d" % i for i in records]
            for record in await client.get_batch(collection, keys):
                check(record and record.value)

    async def work():
        nonlocal done
        for i in numbers:
            if batch > 1:
                await run_batch(i * batch)
            elif put:
                value = values[i % len(values)]
                await client.put(collection, b"%012d" % i, value)
            else:
                check(await client.get(collection, b"%012d" % i))
            done += 1
            if done in marks:
                mark()

    if warm_up == 0:
        mark()
    await asyncio.gather(*(work() for _ in range(in_flight)))
    rate = calls * batch / (times[-1] - times[0])
    return {"records_per_second": rate, "samples": samples}


async def main(cluster, collection, operation, in_flight, batch, calls, path):
    data = Path(path).read_bytes()
    starts = range(0, len(data) - VALUE_SIZE + 1, VALUE_SIZE)
    values = [data[start:start + VALUE_SIZE] for start in starts]
    put = {"put": True, "get": False}[operation]
    counts = int(in_flight), int(batch), int(calls)
    options = {
        "certs": os.environ.get("KHO_CERTS"),
        "retained_bytes_max": os.environ.get("LOAD_RETAINED_MAX"),
    }
    async with await kho.connect_async(cluster, **options) as client:
        print(json.dumps(await load(client, collection, put, *counts, values)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
