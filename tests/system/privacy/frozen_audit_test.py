"""`kho status` does not wait for its deadline while a node cannot write its audit log."""

import os
import time

from disks import disk, enter_mount_namespace, freeze
from harness import KHO, check, done, path, run, skip
from members import Member, Members, free_ports

AUDIT_WINDOW = 0.1

enter_mount_namespace()
DISK = disk("a", 200 << 20)
run(KHO, "cert", "ca", "pki", "--admin", "lan", "--nodes", "a,b,c")
nodes = [Member(name, "127.0.0.1:%d" % port, options=("--certs", path("pki", "node", name), "--reserve", "0"),
                data=os.path.join(DISK, "data") if name == "a" else None)
         for name, port in zip("abc", free_ports(3))]
cluster = Members(nodes, prefix=("env", "KHO_CERTS=pki/admin/lan"), partitions=16)
cluster.kho("status", "--deadline", "10s")  # It creates the probe's collection.

thaw = freeze(DISK)
cluster.kho("put", "records", "key", "value")
time.sleep(2 * AUDIT_WINDOW)
if not cluster.status()["a"]["reachable"]:
    skip("this kernel blocks the node's thread in a frozen file system")
status = cluster.kho("status", "--json", "--deadline", "10m", expect=None, within=60).json()
check(status["quality"]["live"]["ok"] and status["collection_stats"] and status["security"]["principals"],
      "the probe and the queries have succeeded: %s" % status)
thaw()
done()
