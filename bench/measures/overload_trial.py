"""One trial of an overload on three real, secured nodes. tests/sim/load/trial.h is its simulated counterpart.

The bottleneck is narrow and artificial, so that the machine stays mostly idle, and its speed does not matter. The
*capacity* is the rate of calls that the bottleneck allows if no work is wasted.
"""

import contextlib
import dataclasses
import importlib.util
import os
import signal
import subprocess
import sys
from pathlib import Path

from script import local_nodes

NODES = 3
NORMAL_PERCENT = 60
NORMAL_SECONDS = 5
NORMAL_CALL_S = 0.25
STALL_S, FREEZE_S = 3, 5

SMALL_BYTES, LARGE_BYTES = 100, 16 << 10
HEADER_BYTES = 300  # what a value needs beyond its own bytes, on a disk or in two responses
# The operations of a call on all nodes together. A get asks two nodes, and a put asks all three twice. A listing costs
# two nodes one operation each, and another for each of its four records.
OPERATIONS = {"get": 2, "put": 6, "update": 8, "list": 10, "s3-get": 2, "s3-put": 6}


@dataclasses.dataclass(frozen=True)
class Case:
    bottleneck: str  # "limit"; or "disk" for puts, or "cpu" for gets
    kind: str
    clients: int = 20
    deadline_s: int = 1  # for S3, the timeout of each attempt

    def __str__(self):
        return f"{self.bottleneck}.{self.kind}.{self.clients}.{self.deadline_s}s"

    @property
    def is_s3(self):
        return self.kind.startswith("s3-")

    @property
    def capacity(self):
        """In calls per second. boto3 needs milliseconds of CPU time per attempt, so it gets fewer."""
        return 15 if self.is_s3 else 60

    @property
    def retries_s(self):
        """How long the callers' own retries can last. boto3 makes four, and pauses for up to 1, 2, 4 and 8 s."""
        return 4 * self.deadline_s + 15 if self.is_s3 else 0


def python_with_boto3():
    if not importlib.util.find_spec("boto3"):
        raise RuntimeError("the overload of the S3 gateway needs boto3; run tests/lib/install-deps --tests")
    return sys.executable


class Trial:
    """Nodes under the load of one service. start_trial() creates it."""

    def __init__(self, case, nodes, load, cancelled):
        self.case, self.nodes, self.load, self.cancelled = case, nodes, load, cancelled

    def second(self):
        """Waits for the load's next second. Returns its good calls, its failed calls and the former's total time."""
        line = self.load.stdout.readline()
        if self.cancelled.is_set() or not line:
            raise RuntimeError(f"the load of {self.case} has ended early")
        return [float(word) for word in line.split()]

    def offer(self, percent, seconds):
        """Offers `percent` of the capacity, and returns the goodput as a share of the capacity."""
        self.load.stdin.write(b"%f\n" % (self.case.capacity * percent / 100))
        return sum(self.second()[0] for _ in range(seconds)) / seconds / self.case.capacity

    def skip_past_seconds(self):
        """Drops the load's reports that have accumulated while nobody was reading them."""
        os.set_blocking(self.load.stdout.fileno(), False)
        self.load.stdout.read()
        os.set_blocking(self.load.stdout.fileno(), True)

    def recover(self, seconds_max):
        """Offers 60 % of the capacity, and returns the seconds until the service is back to normal, up to
        `seconds_max`. It is normal once no call has failed for five seconds, and the calls have taken less
        than a quarter of a second on average in each of them."""
        self.load.stdin.write(b"%f\n" % (self.case.capacity * NORMAL_PERCENT / 100))
        elapsed = abnormal_until = 0
        while elapsed < abnormal_until + NORMAL_SECONDS and abnormal_until < seconds_max:
            good, failed, good_s = self.second()
            elapsed += 1
            if failed or good_s >= good * NORMAL_CALL_S:
                abnormal_until = elapsed
        return min(abnormal_until, seconds_max)

    def set_rate(self, resource, bytes_per_s):
        """Sets a rate of tests/system/lib/preload/bottleneck.c on all nodes."""
        link = Path(self.nodes.scratch, resource + ".new")
        link.symlink_to(str(bytes_per_s))
        link.replace(link.with_suffix(""))

    def narrow(self):
        case = self.case
        if case.bottleneck == "limit":
            self.nodes.kho("limit", "set", service_of(case), "--ops", case.capacity * OPERATIONS[case.kind] // NODES)
        elif case.bottleneck == "disk":
            self.set_rate("disk", case.capacity * (LARGE_BYTES + HEADER_BYTES))
        else:
            self.set_rate("cpu", case.capacity * (LARGE_BYTES + HEADER_BYTES) // NODES)

    def stall_disks(self):
        self.set_rate("disk", 0)
        try:
            self.offer(NORMAL_PERCENT, STALL_S)
        finally:
            self.narrow()

    def freeze_node(self):
        pid = int(Path(self.nodes.scratch, "nodes/b/pid").read_text())
        os.kill(pid, signal.SIGSTOP)
        try:
            self.offer(NORMAL_PERCENT, FREEZE_S)
        finally:
            os.kill(pid, signal.SIGCONT)


def service_of(case):
    return "s3" if case.is_s3 else "portal"


def load_command(case, nodes, tools, clients):
    """Admits the service. Returns the command of its load, and the variables that this needs."""
    nodes.kho("collection", "create", "people", *(["--objects"] if case.kind == "s3-put" else ["--separator", "/"]))
    nodes.kho("grant", "add", service_of(case), "people", "read,list,write", "--purpose", "bench", "--until", "30d")
    size = SMALL_BYTES if case.bottleneck == "limit" else LARGE_BYTES
    arguments = ["people", case.kind, str(case.clients), str(case.deadline_s * 1000), str(size)]

    if case.is_s3:
        variables = nodes.kho("local", "status", "--json")["s3"]
        script = Path(__file__).with_name("open_s3_load.py")
        return [python_with_boto3(), script, variables["AWS_ENDPOINT_URL"], *arguments], variables

    pki = f"{nodes.scratch}/nodes/pki"
    nodes.kho("cert", "issue", "service", "portal", "--ca", pki)
    return ([f"{tools}/system_open_load", nodes.cluster, *arguments],
            {"KHO_CERTS": f"{pki}/service/portal", "LD_LIBRARY_PATH": f"{clients}/../lib"})


@contextlib.contextmanager
def start_trial(case, tools, programs, cancelled):
    """Yields a Trial whose clients are connected, and whose bottleneck is in place. `tools` is the directory bin/ of
    the build that supplies the load, and `programs` that of the build with the nodes, the gateway and libkho. The trial
    fails within a second once the Event `cancelled` is set."""
    def node_variables(scratch):
        # LD_PRELOAD cannot have a path with a space. The programs link libkho statically, so they keep their own.
        preload = {"LD_PRELOAD": "libbottleneck.so", "LD_LIBRARY_PATH": f"{tools}/../lib", "KHO_BOTTLENECK": scratch}
        return {} if case.bottleneck == "limit" else preload

    with local_nodes(programs, "--secure", *["--s3"] * case.is_s3, variables=node_variables) as nodes:
        command, variables = load_command(case, nodes, tools, programs)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0,
                              env={**os.environ, **variables}) as load:
            trial = Trial(case, nodes, load, cancelled)
            trial.second()

            # A short load makes every client connect to every node.
            trial.offer(100, 2)
            trial.offer(NORMAL_PERCENT, 1)
            trial.narrow()
            trial.skip_past_seconds()
            yield trial
