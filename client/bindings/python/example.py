"""Stores and reads records. Usage: python3 example.py HOST:PORT"""

import asyncio
import sys

import kho


def store(cluster: str) -> None:
    with kho.connect(cluster) as client:
        client.create_collection("notes", exist_ok=True)
        try:
            client.put("notes", "greeting", "xin chào", timeout=2)
        except kho.InDoubtError as write:
            client.resolve(write)  # This raises an error unless the write is applied.
        client.put_batch("notes", {"north": "Hà Nội", "centre": "Huế"})
        for page in client.list("notes"):
            for record in page:
                print(f"{record.key!r} has {record.length} bytes")


async def read(cluster: str) -> None:
    async with await kho.connect_async(cluster) as client:
        keys = ["greeting", "north", "absent"]
        values = await asyncio.gather(*(client.get("notes", k) for k in keys))
        for key, value in zip(keys, values):
            print(key, "is", "not stored" if value is None else value.decode())


if __name__ == "__main__":
    store(sys.argv[1])
    asyncio.run(read(sys.argv[1]))
