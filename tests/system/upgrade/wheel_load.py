"""A service for upgrade.py. It writes, reads and lists until SIGTERM, and retries nothing, so any failed
call ends it. Each round adds a byte to the file PROGRESS.

    wheel_load.py CLUSTER CERTS PROGRESS
"""

import signal
import sys
import time

import kho

cluster, certs, progress_path = sys.argv[1:]
signals, written = [], {}
signal.signal(signal.SIGTERM, lambda number, frame: signals.append(number))
with kho.connect(cluster, certs=certs) as client, open(progress_path, "ab", buffering=0) as progress:
    while not signals:
        key = "wheel/%d" % len(written)
        written[key] = b"%d" % time.time_ns()
        client.put("people", key, written[key])
        assert client.get("people", key) == written[key]
        if len(written) % 20 == 0:
            assert sum(map(len, client.scan("people"))) >= len(written)
        progress.write(b".")
        time.sleep(0.02)
    assert all(client.get("people", key) == value for key, value in written.items())
