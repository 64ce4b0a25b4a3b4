"""A node that has lost all files of its shard must not get an outdated map from a relay. It would
vote without its records, and as the map authority it would commit a second map of the same
epoch."""

import glob
import os

import pytest

from harness import KHO, run


@pytest.mark.guard
def test_an_emptied_node_gets_no_outdated_map(clusters):
    members = clusters.loopback()
    a, b, c = members
    assert "cluster map updated" in a.log(), "a node logs the maps that it receives"
    c.kill()
    members.kho("collection", "create", "young")
    members.kho("put", "young", "k", "v")
    a.kill()
    b.kill()
    for file in glob.glob(os.path.join(a.data, "shard-000", "*")):
        os.unlink(file)
    a.start()
    c.start()

    alone = (KHO, "--cluster", c.address, "--deadline", "2s")
    run(*alone, "get", "records", "k", expect=3)
    assert "cluster map updated" not in a.log().split("serving on")[-1], "node a has received no map"
    run(*alone, "collection", "create", "rival", expect=3)

    b.start()
    members.kho("repair")
    b.kill()
    assert members.kho("get", "young", "k").out.rstrip() == b"v", "the record has survived"
