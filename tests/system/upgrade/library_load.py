"""A service for two_versions.py. It writes, reads and lists until SIGTERM, and retries nothing, so any failed
call ends it. Each round adds a byte to the file PROGRESS.

    library_load.py CLUSTER CERTS PROGRESS
"""

import signal
import sys
import time

import kho

cluster, certs, progress_path = sys.argv[1:]
signals, written = [], {}
signal.signal(signal.SIGTERM, lambda number, frame: signals.append(number))
client = kho.connect(cluster, certs=certs, deadline_ms=60000)
with client, open(progress_path, "ab", buffering=0) as progress:
    while not signals:
        key = "library/%d" % len(written)
        written[key] = b"%d" % time.time_ns()
        client.put("people", key, written[key])
        assert client.get("people", key) == written[key]
        if len(written) % 20 == 0:
            assert sum(map(len, client.scan("people"))) >= len(written)
        progress.write(b".")
        time.sleep(0.1)
    assert all(client.get("people", key) == value for key, value in written.items())
