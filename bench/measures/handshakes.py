"""The cost of many clients that connect at once. They come from system_crowd, which is built with the tests."""

import os
import resource
import subprocess
import time
from pathlib import Path

from measures import Row, admin_certs, thread_seconds

NODES, SHARDS = 3, 4
DEADLINE_MS = 600_000
PORTAL_WORKERS, PORTAL_SHARDS = 2000, 16
PORTAL_THREADS = PORTAL_SHARDS // 2  # on a node with a core per shard


def handshake_seconds(nodes):
    """Returns the CPU time of the handshake threads of all nodes."""
    pids = [int(file.read_text()) for file in Path(nodes.scratch).glob("nodes/*/pid")]
    return sum(used for pid in pids for thread, used in thread_seconds(pid).items()
               if is_handshake_thread(pid, thread))


def is_handshake_thread(pid, thread):
    try:
        return Path(f"/proc/{pid}/task/{thread}/comm").read_text() == "kho handshake\n"
    except (FileNotFoundError, ProcessLookupError):  # The thread has just ended.
        return False


def measure_handshakes(bench):
    """500 new clients put and get a record each. The nodes' CPU time per handshake predicts how long a restarted
    node with 16 shards and 16 cores needs for 2,000 workers. The clients share one thread, which limits the crowd."""
    clients = bench.scaled(500)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    with bench.cluster("--shards", str(SHARDS)) as nodes:
        nodes.kho("collection", "create", "people")
        command = [f"{bench.programs}/system_crowd", nodes.cluster, "people", str(clients), "300", str(DEADLINE_MS)]
        used, began = handshake_seconds(nodes), time.monotonic()
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                              env={**os.environ, "KHO_CERTS": admin_certs(nodes)}) as crowd:
            outcome = crowd.stdout.readline().strip()
            seconds, used = time.monotonic() - began, handshake_seconds(nodes) - used
        if crowd.returncode != 0:
            raise RuntimeError(f"system_crowd exited with code {crowd.returncode}: {outcome}")

    # A client connects to each node as a seed, and then to the shard that has its key.
    handshake_s = used / (clients * NODES * 2)
    yield Row("handshakes.crowd", seconds, "s")
    yield Row("handshakes.node_cpu", handshake_s * 1000, "ms")
    yield Row("handshakes.portal_restart", handshake_s * PORTAL_WORKERS * PORTAL_SHARDS / PORTAL_THREADS, "s", at_most=10)
