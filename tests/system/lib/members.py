"""Clusters whose nodes are started individually, each with its own command prefix (for example to
enter a network namespace), environment and options."""

import contextlib
import itertools
import os
import re
import signal
import socket
import subprocess
import time

from certs import secured
from harness import KHO, NODE, STATUS, check, fail, path, run, wait_for
import harness

# Without a network namespace, parallel tests share the ports. Each pytest worker therefore has a range
# of its own, above the ports of `kho local up` and below those that the kernel assigns.
_FIRST_PORT = 28000 + int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % 16 * 250
_ports = itertools.cycle(range(_FIRST_PORT, _FIRST_PORT + 250))


def share_ports(number, count):
    """Restricts this process to its share of the ports. `number` counts from 0 among `count` forks of one test."""
    global _ports
    _ports = itertools.cycle(range(_FIRST_PORT + number, _FIRST_PORT + 250, count))


def free_ports(count):
    """Returns ports that are free now, and that no other test will take."""
    ports = []
    for port in itertools.islice(_ports, 250):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
        if len(ports) == count:
            return ports
    fail("%d of the 250 ports from %d on are free" % (count, _FIRST_PORT))


class Member(harness.Node):
    """A node at a fixed address. The harness terminates it when the test ends."""

    def __init__(self, name, address, prefix=(), environment=None, options=(), data=None, shards=1,
                 program=NODE, certs=None):
        self.name, self.address, self.prefix = name, address, list(prefix)
        self.program = program
        self.security = secured(certs) if certs else ()
        self.key_file = self.security[-1] if certs else None
        super().__init__(name, *options, init=False, environment=environment)
        self.data = data or self.data
        self.port = int(address.rpartition(":")[2])
        self.shards = shards
        self.init_data_dir()

    def init_data_dir(self):
        """Initialises a new data directory."""
        run(self.program, "init", self.data, "--segment-size", "32M", "--shards", str(self.shards))

    def start(self, serving=True):
        log_offset = os.path.getsize(self.log_path) if os.path.exists(self.log_path) else 0
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                [*self.prefix, self.program, "run", self.data, "--listen", self.address,
                 *self.security, *self.options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)
        self.log_offset = log_offset
        if serving:
            self.wait_serving()
        return self

    def wait_serving(self, within=60):
        end = time.monotonic() + within
        while time.monotonic() < end:
            with open(self.log_path, "rb") as log:
                log.seek(self.log_offset)
                if b"serving on " in log.read():
                    return
            check(self.process.poll() is None, "node %s keeps running until it serves" % self.name)
            time.sleep(0.003)
        fail("node %s did not start serving within %d s" % (self.name, within))

    def running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.signal(signal.SIGTERM)
        check(self.wait() == 0, "node %s shuts down cleanly" % self.name)

    def end(self):
        if self.running():
            self.process.send_signal(signal.SIGCONT)
        super().end()

    def segments(self):
        found = []
        for directory, _, files in os.walk(self.data):
            found += [os.path.join(directory, file) for file in files
                      if re.fullmatch(r"segment-[0-9a-f]{16}", file)]
        return sorted(found)


class Members(harness.Access):
    """A cluster of Member nodes with one collection."""

    def __init__(self, members, collection="records", prefix=(), zones=(), partitions=None, tool=KHO, replicas=None):
        self.members, self.tool = members, tool
        self.prefix = list(prefix)
        self.cluster = ",".join(member.address for member in members)
        for member in members:
            member.start()
        run(*self.prefix, self.tool, "cluster", "init", "--names",
            ",".join(member.name for member in members), "--out", path("map"),
            *(("--zones", ",".join(zones)) if zones else ()),
            *(("--partitions", str(partitions)) if partitions else ()),
            *(("--replicas", str(replicas)) if replicas else ()),
            *[member.address for member in members])
        self.kho("collection", "create", collection)

    def seeds(self):
        return self.cluster

    def __iter__(self):
        return iter(self.members)

    def kho(self, *args, **options):
        return run(*self.prefix, self.tool, "--cluster", self.cluster, *args,
                   environment=self.environment_for(args), **options)

    def status(self, expect=None):
        return {node["name"]: node
                for node in self.kho(*STATUS, "--json", expect=expect).json()["nodes"]}

    def repair(self):
        """Retries `kho repair` until it succeeds, then verifies the cluster. Writes that clients
        still retain for lagging replicas can make an attempt fail."""
        wait_for("a repair", lambda: self.kho("repair", expect=None, within=120).code == 0, 120)
        self.kho("verify", within=60)
        self.kho(*STATUS, expect=0)
