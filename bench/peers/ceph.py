"""A private Ceph cluster on loopback: a monitor, three OSDs with BlueStore in files, and the pool
"records" with three copies. It ignores any Ceph configuration of the machine."""

import json
import os
import subprocess
import uuid

import servers

OSDS = 3
OSD_MIB = 1024  # about 200,000 records, or a minute of writes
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
keyring = {directory}/keyring
run dir = {directory}
crash dir = {directory}
admin socket = {directory}/$name.asok
log file = {directory}/$name.log
mon cluster log file = {directory}/cluster.log
mon data = {directory}/$name
osd data = {directory}/$name
osd crush chooseleaf type = 0
osd pool default size = 3
osd pool default pg autoscale mode = off
bluestore block size = {bytes}
objecter inflight ops = 4096
"""


class Ceph(servers.Servers):
    """A running cluster. `at` is the path of its configuration file."""

    def __init__(self, directory):
        super().__init__(directory)
        self.at = os.path.join(directory, "ceph.conf")
        fsid, port = str(uuid.uuid4()), servers.free_ports(1)[0]
        with open(self.at, "w") as file:
            file.write(_CONFIGURATION.format(fsid=fsid, port=port, directory=directory, bytes=OSD_MIB << 20))
        try:
            self._start_all(fsid, port)
        except BaseException:
            self.close()
            raise

    def _start_all(self, fsid, port):
        self._start_monitor(fsid, port)
        for _ in range(OSDS):
            self._start_osd()
        servers.wait_until(lambda: self._query("osd", "stat")["num_up_osds"] == OSDS, "ceph", self.processes)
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

    def _query(self, *words):
        return json.loads(self._run("ceph", "--format", "json", *words))

    def _start(self, program, name):
        argv = [program, "-c", self.at, "-f", "-i", name]
        self.processes.append(servers.start(argv, os.path.join(self.directory, "log")))

    def _start_monitor(self, fsid, port):
        monmap = os.path.join(self.directory, "monmap")
        self._run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", "[v2:127.0.0.1:%d]" % port, monmap)
        self._run("ceph-mon", "--mkfs", "-i", "a", "--monmap", monmap)
        self._start("ceph-mon", "a")

    def _start_osd(self):
        identity = str(uuid.uuid4())
        name = str(self._query("osd", "new", identity)["osdid"])
        data_dir = os.path.join(self.directory, "osd." + name)
        os.makedirs(data_dir)
        # Prewrite the file so that, as with a real disk, no file system allocation is measured.
        with open(os.path.join(data_dir, "block"), "wb") as file:
            for _ in range(OSD_MIB):
                file.write(bytes(1 << 20))
            os.fsync(file.fileno())
        self._run("ceph-osd", "--mkfs", "-i", name, "--osd-uuid", identity)
        self._start("ceph-osd", name)

    def finish(self):
        """Stops the cluster. Returns the bytes allocated for objects, without BlueStore's database."""
        counters = [self._query("tell", "osd.%d" % i, "perf", "dump")["bluestore"] for i in range(OSDS)]
        self.close()
        return sum(one["bluestore_allocated"] for one in counters)
