"""A node that has lost all files of its shard must not get an outdated map from a relay. It would
vote without its records, and as the map authority it would commit a second map of the same
epoch."""

import glob
import os

from harness import KHO, check, done, run
from members import loopback

members = loopback()
a, b, c = members
check("cluster map updated" in a.log(), "a node logs the maps that it receives")
c.kill()
members.kho("collection", "create", "young")
members.kho("put", "young", "k", "v")
a.kill()
b.kill()
for file in glob.glob(os.path.join(a.data, "shard-000", "*")):
    os.unlink(file)
a.start()
c.start()

ALONE = (KHO, "--cluster", c.address, "--deadline", "2s")
run(*ALONE, "get", "records", "k", expect=3)
check("cluster map updated" not in a.log().split("serving on")[-1], "node a has received no map")
run(*ALONE, "collection", "create", "rival", expect=3)

b.start()
members.kho("repair")
b.kill()
check(members.kho("get", "young", "k").out.rstrip() == b"v", "the record has survived")
done()
