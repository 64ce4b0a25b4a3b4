"""The conformance driver of the blocking client, or with --asyncio of the
asyncio client. tests/README.md describes the protocol."""

import asyncio
import contextlib
import errno
import inspect
import shutil
import signal
import sys

import kho

ENOTFOUND = -1001
ECANCELED = -1031
WRITES = ("put", "append", "delete", "put_if", "delete_if")


def decode(field):
    return b"" if field == "-" else bytes.fromhex(field)


def encode(data):
    return data.hex() if data else "-"


def decode_item(key, value, condition, expires):
    item = kho.Item(decode(key), decode(value), expires=int(expires) or None)
    if condition == "absent":
        item.if_absent = True
    elif condition != "-":
        item.if_version = kho.Version.parse(condition)
    return item


def print_record(result, key=b"", written=False):
    """Print a Record, an Error, or None for an absent key."""
    outcome, value, version, token, length, expires = "-", b"", "-", b"", 0, 0
    if isinstance(result, kho.Record):
        status, key, value = "OK", result.key, result.value
        outcome = "deleted" if result.deleted else "-"
        if not written:
            length, expires = result.length, result.expires or 0
    else:
        status = "ENOTFOUND" if result is None else result.name
    if isinstance(result, kho.InDoubtError):
        outcome, key, token = "in_doubt", result.key, result.token
    if isinstance(result, (kho.Record, kho.ChangedError)):
        version = str(result.version)
    data = encode(key), encode(value), length
    print("record", status, outcome, *data, version, encode(token), expires)


def print_receipt(receipt):
    state = "complete" if receipt.complete else "open"
    print("receipt", state, encode(receipt.data))


async def settle(result):
    """Return the result of a call of either client."""
    return await result if inspect.isawaitable(result) else result


class Driver:
    """Has one method per command, which prints the item lines."""

    def __init__(self, use_asyncio):
        self.use_asyncio = use_asyncio
        self.client = None
        self.options = {}
        self.named_actor = ""

    async def call(self, method, *args, **options):
        function = getattr(self.client, method)
        actor = self.named_actor
        with kho.acting_as(actor) if actor else contextlib.nullcontext():
            return await settle(function(*args, **options, **self.options))

    async def execute(self, command, *fields):
        if command in ("put_if", "delete_if"):
            await self.single_if(command.removesuffix("_if"), *fields)
        elif command in (*WRITES, "get", "stat"):
            await self.single(command, *fields)
        elif command.endswith("_batch"):
            await self.batch(command, *fields)
        else:
            await getattr(self, command)(*fields)

    async def open(self, cluster, *options):
        await self.close()
        connect = kho.connect_async if self.use_asyncio else kho.connect
        cluster = None if cluster == "-" else cluster
        named = dict(option.split("=", 1) for option in options)
        self.client = await settle(connect(cluster, **named, **self.options))

    async def close(self):
        if self.client is not None:
            await settle(self.client.close())

    async def copy_object(self, *fields):
        collection, source, target = (decode(f).decode() for f in fields)
        with (self.client.open_object(collection, source) as reader,
              self.client.create_object(collection, target) as writer):
            shutil.copyfileobj(reader, writer)

    async def flush(self):
        await self.call("flush")

    async def deadline(self, ms):
        self.options = {"timeout": int(ms) / 1000} if int(ms) else {}

    async def actor(self, actor):
        self.named_actor = decode(actor).decode()

    async def create(self, collection, separator, replicas, *rest):
        expiry, retention, keep_deletes, locked_for = map(int, rest)
        await self.call(
            "create_collection",
            decode(collection).decode(),
            separator=None if separator == "-1" else bytes([int(separator)]),
            replicas=int(replicas),
            expiry=bool(expiry),
            retention=retention or None,
            keep_deletes=keep_deletes or None,
            locked_for=locked_for or None,
        )

    async def single(self, command, collection, *fields):
        method = "get_record" if command == "get" else command
        name = decode(collection).decode()
        record = await self.call(method, name, *map(decode, fields))
        if record is None:
            raise kho.Error(ENOTFOUND)
        print_record(record, written=command in WRITES)

    async def single_if(self, method, collection, *fields):
        item = decode_item(*fields)
        options = {"if_version": item.if_version, "if_absent": item.if_absent}
        if method == "put":
            options |= {"value": item.value, "expires": item.expires}
        name = decode(collection).decode()
        try:
            record = await self.call(method, name, item.key, **options)
        except kho.ChangedError as error:
            print_record(error, item.key)
            raise
        print_record(record, written=True)

    async def batch(self, command, collection, *fields):
        if "_if" in command:
            command = command.replace("_if", "")
            items = [decode_item(*fields[i:i + 4])
                     for i in range(0, len(fields), 4)]
            keys = [item.key for item in items]
        else:
            keys = items = [decode(field) for field in fields]
            if command == "put_batch":
                keys, items = items[::2], zip(items[::2], items[1::2])
            elif command == "append_batch":
                keys = [b""] * len(items)
        name = decode(collection).decode()
        try:
            results = await self.call(command, name, items)
        except kho.BatchError as error:
            results = error.results
        for result, key in zip(results, keys, strict=True):
            print_record(result, key, written=command.startswith(WRITES))

    async def list(self, collection, page_size, content, group=None, *rest):
        options = {"page_size": int(page_size), "values": content == "values"}
        if group is not None:
            order, *bounds, limit = rest
            options |= dict(zip(("start", "end", "after"), map(decode, bounds)), group=decode(group),
                            reverse=order == "descending", unordered=order == "hash", limit=int(limit) or None)
        await self.pages("list", collection, **options)

    async def scan(self, collection):
        await self.pages("scan", collection)

    async def pages(self, method, collection, **options):
        pages = await self.call(method, decode(collection).decode(), **options)
        step = anext if self.use_asyncio else next
        while page := await settle(step(pages, None)):
            for record in page:
                print_record(record)

    async def feed(self, collection, start, *numbers):
        if numbers:
            part, parts = map(int, numbers)
            how = {"from_now": start == "now", "part": part, "parts": parts}
        else:
            how = {"cursor": decode(start)}
        feed = await self.call("feed", decode(collection).decode(), **how)
        step = anext if self.use_asyncio else next
        while page := await settle(step(feed)):
            for record in page.records:
                print_record(record)
            if page.caught_up:
                print("cursor", encode(page.cursor))
                break

    async def resolve(self, operation, collection, *parts):
        name = decode(collection).decode()
        write = kho.InDoubtError(operation, name, *map(decode, parts))
        print_record(await self.call("resolve", write), written=True)

    async def cancel(self, ms, *command):
        seconds = int(ms) / 1000
        try:
            if self.use_asyncio:
                async with asyncio.timeout(seconds):
                    await self.single(*command)
            else:
                signal.signal(signal.SIGALRM, signal.default_int_handler)
                signal.setitimer(signal.ITIMER_REAL, seconds)
                await self.single(*command)
        except (TimeoutError, KeyboardInterrupt) as interruption:
            (result,) = kho.interrupted_results(interruption) or [None]
            if not isinstance(result, kho.Record):
                raise result or kho.Error(ECANCELED)
            print_record(result, written=True)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)

    async def erase(self, collection, *keys):
        name = decode(collection).decode()
        print_receipt(await self.call("erase", name, map(decode, keys)))

    async def erase_groups(self, collection, part, parts, *groups):
        args = decode(collection).decode(), map(decode, groups)
        how = {"part": int(part), "parts": int(parts)}
        print_receipt(await self.call("erase_groups", *args, **how))

    async def advance(self, data):
        print_receipt(await self.call("advance_receipt", decode(data)))

    async def collections(self):
        for found in await self.call("collections"):
            separator = found.separator[0] if found.separator else -1
            name = encode(found.name.encode())
            print("collection", name, separator, found.replicas,
                  int(found.expiry), found.retention or 0,
                  found.keep_deletes or 0, found.locked_for or 0)

    async def counters(self):
        for name, value in (await self.call("counters")).items():
            print("counter", name, value)


async def main():
    driver = Driver("--asyncio" in sys.argv)
    for line in sys.stdin:
        try:
            await driver.execute(*line.split())
            print("ok", flush=True)
        except (kho.Error, TypeError, ValueError) as error:
            if isinstance(error, kho.InDoubtError):
                print_record(error)
            elif not isinstance(error, kho.Error):
                error = kho.Error(-errno.EINVAL, str(error))
            assert isinstance(error, kho.DeniedError) == (error.name == "EDENIED")
            print("error", error.name, int(error.retryable),
                  error.error_class.value, error, flush=True)
    await driver.close()


if __name__ == "__main__":
    asyncio.run(main())
