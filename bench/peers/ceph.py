"""A Ceph cluster of its own on loopback: a monitor and three OSDs, each with BlueStore in a file, and the
pool "records" with three copies. It reads nothing of a Ceph that the machine may belong to."""

import json
import os
import subprocess
import uuid

import servers

OSDS = 3
OSD_MIB = 1024  # some 200,000 records: a minute of writes
PLACEMENT_GROUPS = 32

_CONFIGURATION = """[global]
fsid = {fsid}
mon host = v2:127.0.0.1:{port}
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
auth cluster required = none
auth service required = none
auth client required = none
keyring = {folder}/keyring
run dir = {folder}
crash dir = {folder}
admin socket = {folder}/$name.asok
log file = {folder}/$name.log
mon cluster log file = {folder}/cluster.log
mon data = {folder}/$name
osd data = {folder}/$name
osd crush chooseleaf type = 0
osd pool default size = 3
osd pool default pg autoscale mode = off
bluestore block size = {bytes}
objecter inflight ops = 4096
"""


class Ceph(servers.Servers):
    """`at` is its configuration."""

    def __init__(self, folder):
        super().__init__(folder)
        self.at = os.path.join(folder, "ceph.conf")
        fsid, port = str(uuid.uuid4()), servers.free_ports(1)[0]
        with open(self.at, "w") as file:
            file.write(_CONFIGURATION.format(fsid=fsid, port=port, folder=folder, bytes=OSD_MIB << 20))
        try:
            self._start_all(fsid, port)
        except BaseException:
            self.close()
            raise

    def _start_all(self, fsid, port):
        self._start_monitor(fsid, port)
        for _ in range(OSDS):
            self._start_osd()
        servers.wait_until(lambda: self._ask("osd", "stat")["num_up_osds"] == OSDS, "ceph", self.processes)
        self._run("ceph", "osd", "pool", "create", "records", str(PLACEMENT_GROUPS))

    def _run(self, program, *words):
        try:
            done = subprocess.run([program, "-c", self.at, *words], stdin=subprocess.DEVNULL,
                                  capture_output=True, text=True, timeout=servers.READY_SECONDS, check=False)
        except subprocess.TimeoutExpired as error:
            raise RuntimeError(str(error)) from None
        if done.returncode != 0:
            raise RuntimeError("%s %s: %s" % (program, " ".join(words), done.stderr.strip()))
        return done.stdout

    def _ask(self, *words):
        return json.loads(self._run("ceph", "--format", "json", *words))

    def _start(self, program, name):
        argv = [program, "-c", self.at, "-f", "-i", name]
        self.processes.append(servers.start(argv, os.path.join(self.folder, "log")))

    def _start_monitor(self, fsid, port):
        monmap = os.path.join(self.folder, "monmap")
        self._run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", "[v2:127.0.0.1:%d]" % port, monmap)
        self._run("ceph-mon", "--mkfs", "-i", "a", "--monmap", monmap)
        self._start("ceph-mon", "a")

    def _start_osd(self):
        identity = str(uuid.uuid4())
        name = str(self._ask("osd", "new", identity)["osdid"])
        home = os.path.join(self.folder, "osd." + name)
        os.makedirs(home)
        # Written beforehand, like the disk that it stands for: the file system has nothing to allocate.
        with open(os.path.join(home, "block"), "wb") as file:
            for _ in range(OSD_MIB):
                file.write(bytes(1 << 20))
            os.fsync(file.fileno())
        self._run("ceph-osd", "--mkfs", "-i", name, "--osd-uuid", identity)
        self._start("ceph-osd", name)

    def finish(self):
        """What BlueStore has allocated for objects, without its database: the files don't tell."""
        counters = [self._ask("tell", "osd.%d" % i, "perf", "dump")["bluestore"] for i in range(OSDS)]
        self.close()
        return sum(one["bluestore_allocated"] for one in counters)
