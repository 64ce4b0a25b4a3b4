"""Three secured nodes with small disks, and the phases of the load of bench/sustained/ on them.

`kho local up` can set neither the reserve nor a node's own variables, so this module starts the nodes itself.
"""

import abc
import contextlib
import dataclasses
import json
import os
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

from measures import proc_number
from measures.sustained_plan import AUDIT_BYTES, RESERVE_BYTES, SEGMENT_BYTES, SHARDS, Load
from script import Nodes, run, scratch_directory

NAMES = "a", "b", "c"
COLLECTION = "people"  # as in bench/sustained/run.h
ANY_EXIT_CODE = range(256)  # Nodes that are short of room are a result of the measure, and must not end it.
PATIENCE_S = 120  # for a node's start, and for a phase in which no call succeeds
START_POLL_S = 0.002


@dataclasses.dataclass
class Phase:
    """What one phase of the load has done. bench/sustained/main.c describes the first two members."""
    # One for each second, with the files_bytes of the fullest node. Until a timed phase is stopped, they also have the
    # store's written_bytes and cpu_s.
    totals: list
    summary: dict
    fullest_bytes: int  # the most that the files of any node have taken

    def failures(self) -> dict[str, int]:
        """Returns the number of failed calls by their kind and code, such as "put.ENOSPACE"."""
        return {f"{kind}.{code}": calls for kind in ("put", "get", "page")
                for code, calls in self.summary[kind]["failures"].items()}


def show_progress(text):
    """Replaces the last line of a terminal."""
    if sys.stderr.isatty():
        print(f"\r{text}\033[K", end="", file=sys.stderr, flush=True)


def files_bytes(directory):
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # The node has just removed or renamed the file.
                total += os.stat(f"{parent}/{name}").st_blocks * 512
    return total


def cpu_seconds(pids):
    # These are the ids of clock_getcpuclockid().
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Target(abc.ABC):
    """A store on which the phases of a load run. It keeps its files in the directories NAMES under `scratch`."""
    scratch: str
    records: int

    @abc.abstractmethod
    def start_load(self, phase):
        """Returns the Popen of a phase."""

    @abc.abstractmethod
    def store_pids(self, load):
        """Returns the processes that do the store's work while the Popen `load` runs."""

    def check_running(self):
        """Raises RuntimeError if a server of the store has exited."""

    def run_phase(self, phase: str, label: str, seconds: int | None = None) -> Phase:
        """Runs a phase to its end, or stops it after `seconds`, and returns the Phase. `label` names it for people."""
        result = Phase([], None, 0)
        with self.start_load(phase) as load:
            try:
                for line in map(json.loads, load.stdout):
                    line["files_bytes"] = max(files_bytes(f"{self.scratch}/{name}") for name in NAMES)
                    result.fullest_bytes = max(result.fullest_bytes, line["files_bytes"])
                    result.summary = line.get("summary")
                    if result.summary:
                        continue

                    result.totals.append(line)
                    self.watch(result.totals, label, seconds)
                    if seconds and not load.stdin.closed:
                        pids = self.store_pids(load)
                        line["written_bytes"] = sum(proc_number(pid, "io", "\nwrite_bytes") for pid in pids)
                        line["cpu_s"] = cpu_seconds(pids)
                        if line["seconds"] >= seconds:
                            load.stdin.close()
            except BaseException:
                load.kill()
                raise
            finally:
                show_progress("")

        if load.returncode != 0:
            raise RuntimeError(f"{label}: {load.args[0]} exited with code {load.returncode}")
        return result

    def watch(self, totals, label, seconds):
        """Shows the progress of a phase, and raises RuntimeError if it cannot end."""
        def records(total):
            return total["put"] + total["get"] + total["page"]

        now = totals[-1]
        share = now["seconds"] / seconds if seconds else records(now) / self.records
        show_progress(f"{label}: {min(share, 1):.0%}, {records(now) / now['seconds']:,.0f} records/s, "
                      f"{now['failed']:,} failed calls")

        self.check_running()
        if len(totals) > PATIENCE_S and records(totals[-1 - PATIENCE_S]) == records(now):
            raise RuntimeError(f"{label}: no record has been written or read for {PATIENCE_S} s, "
                               f"and {now['failed']:,} calls have failed")


class SmallNodes(Nodes, Target):
    """start_nodes() creates them. `tools` is the directory of sustained_load."""

    def __init__(self, programs, tools, scratch, records, load):
        super().__init__(programs, scratch)
        self.tools, self.records, self.load = tools, records, load
        self.processes, self.commands = {}, {}  # by the node's name

    def kho(self, *args, **options):
        return run(f"{self.programs}/kho", "--cluster", self.cluster, "--certs", f"{self.scratch}/pki/admin/bench",
                   *args, cwd=self.scratch, **options)

    def status(self):
        return self.kho("status", "--json", "--no-probe", "--deadline", "60s", codes=ANY_EXIT_CODE)["nodes"]

    def repair(self):
        """Makes one attempt to repair all records. Returns the name of its result, such as "OK", and the records that
        it has copied."""
        result = self.kho("repair", "--json", "--max-rate", "unlimited", codes=ANY_EXIT_CODE)
        return result["code"], result["records_copied"] if result["code"] == "OK" else result.get("records_copied", 0)

    def disk_bytes(self, direction):
        return [proc_number(process.pid, "io", f"\n{direction}_bytes") for process in self.processes.values()]

    def cpu_seconds(self):
        return cpu_seconds(process.pid for process in self.processes.values())

    def create_node(self, name, shards, memory_bytes, disk_bytes, reserve_bytes):
        """Returns the address of the new node, once it serves."""
        data, key = f"{self.scratch}/{name}", f"{self.scratch}/key"
        run(f"{self.programs}/kho-node", "init", data, "--shards", shards, "--segment-size", SEGMENT_BYTES, "--key-file", key)

        # LD_PRELOAD cannot have a path with a space.
        small_disk = {"LD_PRELOAD": "libsmall_disk.so", "LD_LIBRARY_PATH": f"{self.tools}/../lib",
                      "KHO_DISK_DIR": data, "KHO_DISK_BYTES": str(disk_bytes)}
        command = [f"{self.programs}/kho-node", "run", data, "--listen", "127.0.0.1:0", "--machine", name,
                   "--certs", f"{self.scratch}/pki/node/{name}", "--key-file", key, "--memory", memory_bytes,
                   "--reserve", reserve_bytes, "--audit-max", AUDIT_BYTES]
        self.commands[name] = [str(word) for word in command], {**os.environ, **small_disk}
        return self.start_node(name)

    def start_node(self, name):
        """Returns the node's address, once it serves. Each start chooses another port."""
        log, (command, variables) = Path(self.scratch, f"{name}.log"), self.commands[name]
        with log.open("wb") as output:
            self.processes[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=variables)

        deadline = time.monotonic() + PATIENCE_S
        while not (serving := re.search(r"serving on (127\.0\.0\.1:\d+):", log.read_text(errors="replace"))):
            if self.processes[name].poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"node {name} has not started:\n{log.read_text(errors='replace')[-4000:]}")
            time.sleep(START_POLL_S)
        return serving[1]

    def kill(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def start_up_seconds(self):
        """Kills all nodes, and starts each one alone. Returns the median time until it serves. This ends the cluster."""
        self.check_running()
        seconds = []
        for name in self.commands:
            self.kill()
            began = time.monotonic()
            self.start_node(name)
            seconds.append(time.monotonic() - began)
        return statistics.median(seconds)

    def check_running(self):
        for name, process in self.processes.items():
            if process.poll() is not None:
                log = Path(self.scratch, f"{name}.log").read_text(errors="replace")
                raise RuntimeError(f"node {name} has exited with code {process.returncode}:\n{log[-4000:]}")

    def start_load(self, phase):
        """Returns the Popen of a phase, which uses the library of the nodes' build."""
        variables = {"KHO_CLUSTER": self.cluster, "KHO_CERTS": f"{self.scratch}/pki/service/portal",
                     "LD_LIBRARY_PATH": f"{self.programs}/../lib"}
        return subprocess.Popen([f"{self.tools}/sustained_load", phase, *self.load.arguments(self.scratch, self.records)],
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, **variables})

    def store_pids(self, load):
        return [process.pid for process in self.processes.values()]


@contextlib.contextmanager
def start_nodes(programs, tools, records, memory_bytes, disk_bytes, names=NAMES, shards=SHARDS, reserve_bytes=RESERVE_BYTES,
                load=Load()):
    """Yields SmallNodes with an empty, audited collection and a service that may use it, and then destroys them.
    `programs` and `tools` are the directories bin/ of two builds. The sizes are those of one node."""
    with scratch_directory() as scratch:
        nodes, pki = SmallNodes(programs, tools, scratch, records, load), f"{scratch}/pki"
        run(f"{programs}/kho", "ca", "create", pki, "--admin", "bench", "--node", ",".join(names))
        run(f"{programs}/kho", "cert", "issue", "service", "portal", "--ca", pki)
        run(f"{programs}/kho", "key", "add", f"{scratch}/key")

        try:
            addresses = [nodes.create_node(name, shards, memory_bytes, disk_bytes, reserve_bytes) for name in names]
            nodes.cluster = ",".join(addresses)

            # This command saves a copy of the map in its working directory.
            run(f"{programs}/kho", "cluster", "init", *addresses, "--certs", f"{pki}/admin/bench", cwd=scratch)
            nodes.kho("collection", "create", COLLECTION)
            nodes.kho("grant", "add", "portal", COLLECTION, "read,list,write", "--purpose", "bench", "--until", "30d")
            yield nodes
        finally:
            nodes.kill()
