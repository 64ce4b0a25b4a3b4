"""Uses each feature of the blocking client, or with --asyncio of the other one.
bench/interfaces.py describes the input and the output."""

import asyncio
import functools
import sys
from pathlib import Path

import kho

BATCH, GROUP_KEYS, VALUES, VALUE_STEP = 256, 100, 256, 300
NAMES = ["%04d/%02d" % divmod(i, GROUP_KEYS) for i in range(100_000)]
KEYS = [name.encode() for name in NAMES]


@functools.cache
def values_of(size):
    data = Path(sys.argv[1]).read_bytes()
    pieces = [data[i * VALUE_STEP:][:size] for i in range(VALUES)]
    return pieces * (len(KEYS) // VALUES + 1)


def plain_calls(feature, count, values):
    """Returns the method of a feature that only makes calls, and their arguments."""
    keys, values = KEYS[:count], values[:count]
    if feature in ("object-stat", "object-delete"):
        return feature.removeprefix("object-") + "_object", zip(NAMES[:count])
    if feature == "update":
        return feature, ((key, lambda _, value=value: value) for key, value in zip(keys, values))
    if feature == "put":
        return feature, zip(keys, values)
    entries = values if feature.startswith("append") else keys
    if feature in ("get", "stat", "append", "delete"):
        return feature, zip(entries)
    parts = (slice(first, first + BATCH) for first in range(0, count, BATCH))
    if feature == "put-batch":
        return "put_batch", ((zip(keys[part], values[part]),) for part in parts)
    return feature.replace("-", "_"), ((entries[part],) for part in parts)


def pagers(client, feature, collection, count):
    if feature == "group":
        return (client.list(collection, group=key, values=True) for key in KEYS[:count:GROUP_KEYS])
    return [client.scan(collection) if feature == "scan" else client.list(collection, values=False)]


def objects(feature, count, values):
    """Returns the name and the pieces of each object to write or to read."""
    if feature in ("object-write", "object-read"):
        return [(NAMES[0], values[:count])]
    return ((NAMES[i], [values[i]]) for i in range(count))


def run(client, feature, collection, count, size):
    values, seen = values_of(size), 0
    if feature in ("list", "group", "scan"):
        return sum(len(page) for pager in pagers(client, feature, collection, count) for page in pager)
    if feature == "feed":
        with client.feed(collection, disk_order=True) as feed:
            for page in feed:
                seen += len(page.records)
                if page.caught_up:
                    return seen
    if feature == "object-list":
        return sum(1 for _ in client.list_objects(collection))
    if feature in ("object-read", "object-get"):
        for name, _ in objects(feature, count, values):
            with client.open_object(collection, name) as file:
                while file.read(size):
                    seen += 1
        return seen
    if feature in ("object-write", "object-put"):
        for name, pieces in objects(feature, count, values):
            with client.create_object(collection, name) as file:
                for piece in pieces:
                    file.write(piece)
        return count

    name, calls = plain_calls(feature, count, values)
    method = getattr(client, name)
    for arguments in calls:
        method(collection, *arguments)
    return count


async def run_async(client, feature, collection, count, size):
    values, seen = values_of(size), 0
    if feature in ("list", "group", "scan"):
        return sum([len(page) for pager in pagers(client, feature, collection, count) async for page in pager])
    if feature == "feed":
        async with client.feed(collection, disk_order=True) as feed:
            async for page in feed:
                seen += len(page.records)
                if page.caught_up:
                    return seen
    if feature == "object-list":
        return sum([1 async for _ in client.list_objects(collection)])
    if feature in ("object-read", "object-get"):
        for name, _ in objects(feature, count, values):
            async with await client.open_object(collection, name) as file:
                while await file.read(size):
                    seen += 1
        return seen
    if feature in ("object-write", "object-put"):
        for name, pieces in objects(feature, count, values):
            async with await client.create_object(collection, name) as file:
                for piece in pieces:
                    await file.write(piece)
        return count

    name, calls = plain_calls(feature, count, values)
    method = getattr(client, name)
    for arguments in calls:
        await method(collection, *arguments)
    return count


def commands():
    for line in sys.stdin:
        feature, collection, count, size = line.split()
        yield feature, collection, int(count), int(size)


async def main_async():
    async with await kho.connect_async() as client:
        for command in commands():
            print(await run_async(client, *command), flush=True)


def main():
    with kho.connect() as client:
        for command in commands():
            print(run(client, *command), flush=True)


if __name__ == "__main__":
    asyncio.run(main_async()) if "--asyncio" in sys.argv else main()
