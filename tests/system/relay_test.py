"""A node that missed a map change counts again without a repair, and admin commands go by the
committed map."""

from harness import KHO, check, done, run, say, wait_for
from members import loopback

members = loopback()
a, b, c = members
members.kho("put", "records", "k", "v")


def miss(*words):
    """Node c is down during a change."""
    c.kill()
    members.kho(*words)
    c.start()


say("a seed that missed a change does not mislead an admin")
miss("collection", "create", "young")
ended = run(KHO, "--cluster", c.address, "collection", "set", "young", "--name", "older")
check("nothing to do" not in ended.text, "the collection is renamed: %s" % ended)
miss("collection", "drop", "older", "--yes")
run(KHO, "--cluster", c.address, "collection", "create", "older")
run(KHO, "--cluster", c.address, "collection", "create", "older", expect=6)

say("a change whose result is in the map says so")
epoch = members.status()["a"]["epoch"]
for words in (("node", "remove", "x"), ("node", "undrain", "b"), ("node", "reweight", "b", "100"),
              ("node", "home", "a"), ("node", "move", "b", b.address), ("node", "balance"),
              ("node", "add", "c", c.address), ("node", "replace", "x", "c", c.address),
              ("collection", "drop", "x", "--yes"), ("collection", "set", "x", "--name", "older")):
    ended = members.kho(*words)
    check("nothing to do" in ended.text, "%s: %s" % (words, ended))
check(members.status()["a"]["epoch"] == epoch, "no map was committed")
members.kho("node", "drain", "x", expect=1)

say("c misses a change, and then the home node dies")
miss("collection", "create", "last")
a.kill()
check(members.kho("get", "records", "k").out == b"v", "reads go on")
members.kho("put", "records", "k", "w")
wait_for("c has the map", lambda: members.status()["c"]["epoch"] == epoch + 1)

say("without the authority a command does not claim that a node is unknown")
ended = members.kho("node", "remove", "x", expect=3)
check("not in the cluster map" not in ended.text, "%s" % ended)
done()
