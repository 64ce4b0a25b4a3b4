"""Three secured nodes with small disks, and the phases of the load of bench/sustained/ on them.

The nodes are scaled down: their segments and their reserve have an eighth of the default sizes. `kho local up` can set
neither the reserve nor a node's own variables, so this module starts the nodes itself.
"""

import contextlib
import dataclasses
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

from measures import proc_number
from script import Nodes, run, scratch_directory

MIB = 1 << 20
NAMES = "a", "b", "c"
SHARDS = 4
SEGMENT_BYTES, RESERVE_BYTES, AUDIT_BYTES = 32 * MIB, 128 * MIB, 16 * MIB
COLLECTION = "people"  # as in bench/sustained/run.h
ANY_EXIT_CODE = range(256)  # Nodes that are short of room are a result of the measure, and must not end it.
PATIENCE_S = 120  # for a node's start, and for a phase in which no call succeeds


@dataclasses.dataclass
class Phase:
    """What one phase of the load has done. bench/sustained/main.c describes the first two members."""
    totals: list  # one for each second
    summary: dict
    fullest_bytes: int  # the most that the files of any node have taken

    def failures(self):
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


class SmallNodes(Nodes):
    """start_nodes() creates them. `tools` is the directory of sustained_load."""

    def __init__(self, programs, tools, scratch, records):
        super().__init__(programs, scratch)
        self.tools, self.records, self.processes = tools, records, []

    def kho(self, *args, **options):
        return run(f"{self.programs}/kho", "--cluster", self.cluster, "--certs", f"{self.scratch}/pki/admin/bench",
                   *args, cwd=self.scratch, **options)

    def status(self):
        return self.kho("status", "--json", "--no-probe", "--deadline", "60s", codes=ANY_EXIT_CODE)["nodes"]

    def repair(self):
        """Makes one attempt to repair all records, and returns the name of its result, such as "OK"."""
        return self.kho("repair", "--json", "--max-rate", "unlimited", codes=ANY_EXIT_CODE)["code"]

    def disk_bytes(self, direction):
        return [proc_number(process.pid, "io", f"\n{direction}_bytes") for process in self.processes]

    def start_node(self, name, shards, memory_bytes, disk_bytes, reserve_bytes):
        """Returns the address of the new node, once it serves."""
        data, log, key = f"{self.scratch}/{name}", Path(self.scratch, f"{name}.log"), f"{self.scratch}/key"
        run(f"{self.programs}/kho-node", "init", data, "--shards", shards, "--segment-size", SEGMENT_BYTES, "--key-file", key)

        # LD_PRELOAD cannot have a path with a space.
        small_disk = {"LD_PRELOAD": "libsmall_disk.so", "LD_LIBRARY_PATH": f"{self.tools}/../lib",
                      "KHO_DISK_DIR": data, "KHO_DISK_BYTES": str(disk_bytes)}
        command = [f"{self.programs}/kho-node", "run", data, "--listen", "127.0.0.1:0", "--machine", name,
                   "--certs", f"{self.scratch}/pki/node/{name}", "--key-file", key, "--memory", memory_bytes,
                   "--reserve", reserve_bytes, "--audit-max", AUDIT_BYTES]
        with log.open("wb") as output:
            self.processes.append(subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL,
                                                   stdout=output, stderr=output, env={**os.environ, **small_disk}))

        deadline = time.monotonic() + PATIENCE_S
        while not (serving := re.search(r"serving on (127\.0\.0\.1:\d+):", log.read_text(errors="replace"))):
            if self.processes[-1].poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"node {name} has not started:\n{log.read_text(errors='replace')[-4000:]}")
            time.sleep(0.05)
        return serving[1]

    def check_running(self):
        for name, process in zip(NAMES, self.processes):
            if process.poll() is not None:
                log = Path(self.scratch, f"{name}.log").read_text(errors="replace")
                raise RuntimeError(f"node {name} has exited with code {process.returncode}:\n{log[-4000:]}")

    def start_load(self, phase):
        """Returns the Popen of a phase, which uses the library of the nodes' build."""
        variables = {"KHO_CLUSTER": self.cluster, "KHO_CERTS": f"{self.scratch}/pki/service/portal",
                     "LD_LIBRARY_PATH": f"{self.programs}/../lib"}
        return subprocess.Popen([f"{self.tools}/sustained_load", phase, f"{self.scratch}/revisions", str(self.records)],
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, **variables})

    def run_phase(self, phase, label, seconds=None):
        """Runs a phase to its end, or stops it after `seconds`, and returns the Phase. `label` names it for people."""
        result = Phase([], None, 0)
        with self.start_load(phase) as load:
            try:
                for line in map(json.loads, load.stdout):
                    result.fullest_bytes = max(result.fullest_bytes, *(files_bytes(f"{self.scratch}/{name}") for name in NAMES))
                    result.summary = line.get("summary")
                    if result.summary:
                        continue

                    result.totals.append(line)
                    self.watch(result.totals, label, seconds)
                    if seconds and line["seconds"] >= seconds:
                        load.stdin.close()
            except BaseException:
                load.kill()
                raise
            finally:
                show_progress("")

        if load.returncode != 0:
            raise RuntimeError(f"{label}: sustained_load exited with code {load.returncode}")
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


@contextlib.contextmanager
def start_nodes(programs, tools, records, memory_bytes, disk_bytes, names=NAMES, shards=SHARDS, reserve_bytes=RESERVE_BYTES):
    """Yields SmallNodes with an empty, audited collection and a service that may use it, and then destroys them.
    `programs` and `tools` are the directories bin/ of two builds. The sizes are those of one node."""
    with scratch_directory() as scratch:
        nodes, pki = SmallNodes(programs, tools, scratch, records), f"{scratch}/pki"
        run(f"{programs}/kho", "ca", "create", pki, "--admin", "bench", "--node", ",".join(names))
        run(f"{programs}/kho", "cert", "issue", "service", "portal", "--ca", pki)
        run(f"{programs}/kho", "key", "add", f"{scratch}/key")

        try:
            addresses = [nodes.start_node(name, shards, memory_bytes, disk_bytes, reserve_bytes) for name in names]
            nodes.cluster = ",".join(addresses)

            # This command saves a copy of the map in its working directory.
            run(f"{programs}/kho", "cluster", "init", *addresses, "--certs", f"{pki}/admin/bench", cwd=scratch)
            nodes.kho("collection", "create", COLLECTION)
            nodes.kho("grant", "add", "portal", COLLECTION, "read,list,write", "--purpose", "bench", "--until", "30d")
            yield nodes
        finally:
            for process in nodes.processes:
                process.kill()
                process.wait()
