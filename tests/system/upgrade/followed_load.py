"""A service for from_release.py. It overwrites large records until SIGTERM, while a consumer follows them. Any failed
write ends it, and so does a consumer that sees a key go backwards. Each write adds a byte to the file PROGRESS.

    followed_load.py CLUSTER CERTS PROGRESS
"""

import concurrent.futures
import itertools
import os
import signal
import sys
import threading
import time

import kho

KEYS, VALUE_BYTES = 100, 1 << 20

cluster, certs, progress_path = sys.argv[1:]
stopping, writes_ended = threading.Event(), threading.Event()
signal.signal(signal.SIGTERM, lambda number, frame: stopping.set())


def consume():
    """Returns the number of the last write of each key, once a whole round has begun after the writes."""
    seen, last_rounds = {}, 0
    with kho.connect(cluster, certs=certs, deadline_ms=60000) as client:
        for page in client.feed("people"):
            for record in page.records:
                number = int.from_bytes(record.value[:8], "big")
                assert number >= seen.get(record.key, 0)
                seen[record.key] = number

            last_rounds += page.caught_up and writes_ended.is_set()
            if last_rounds == 2:
                return seen


consumer = concurrent.futures.ThreadPoolExecutor().submit(consume)
written, noise = {}, os.urandom(VALUE_BYTES)
try:
    with kho.connect(cluster, certs=certs, deadline_ms=60000) as client, open(progress_path, "ab", buffering=0) as progress:
        for number in itertools.takewhile(lambda _: not stopping.is_set() and not consumer.done(), itertools.count()):
            # Some keys last longer than others, so that compaction has live records to copy.
            key = b"scan/%d" % (number if number < KEYS else number * number % KEYS)
            client.put("people", key, number.to_bytes(8, "big") + noise)
            written[key] = number
            progress.write(b".")
            time.sleep(0.02)
finally:
    writes_ended.set()
assert consumer.result() == written
