"""A node that missed a map change counts for quorums again without a repair, and admin commands use
the committed map."""

from harness import KHO, check, done, path, run, say, wait_for
from members import loopback

members = loopback()
a, b, c = members
members.kho("put", "records", "k", "v")


def miss(*args):
    """Node c is down during a change."""
    c.kill()
    members.kho(*args)
    c.start()


say("a seed that missed a change does not mislead an admin")
miss("collection", "create", "young")
result = run(KHO, "--cluster", c.address, "collection", "rename", "young", "older")
check("nothing to do" not in result.text, "the collection is renamed: %s" % result)
miss("collection", "drop", "older", "--yes")
run(KHO, "--cluster", c.address, "collection", "create", "older")
run(KHO, "--cluster", c.address, "collection", "create", "older", expect=6)

say("a change whose result is in the map says so")
epoch = members.status()["a"]["epoch"]
for args in (("node", "remove", "x"), ("node", "undrain", "b"), ("node", "reweight", "b", "100"),
             ("cluster", "set-authority", "a"), ("node", "set-address", "b", b.address),
             ("cluster", "rebalance"), ("node", "add", "c", c.address),
             ("node", "replace", "x", "c", c.address),
             ("collection", "drop", "x", "--yes"), ("collection", "rename", "x", "older")):
    result = members.kho(*args)
    check("nothing to do" in result.text, "%s: %s" % (args, result))
# With --etcd, the command counts as the repetition of a move from etcd to the node.
result = members.kho("cluster", "set-authority", "a", "--etcd", "http://127.0.0.1:1")
check("nothing to do" in result.text, "node a is already the map authority: %s" % result)
members.kho("node", "add", "c", c.address, "--weight", "100")

say("a change whose result is not in the map fails and names the difference")
for args, code, text in (
        (("node", "add", "c", c.address, "--zone", "other"), 6, "its zone is 'c', not 'other'"),
        (("node", "add", "c", c.address, "--weight", "7"), 6, "its weight is 100, not 7"),
        (("node", "replace", "x", "a", c.address), 7, "at %s, not %s" % (a.address, c.address)),
        (("collection", "rename", "x", "older", "--take-over"), 7, "no such collection"),
        (("cluster", "set-authority", "etcd"), 6, "needs the address of etcd"),
        (("cluster", "set-authority", "x"), 7, "no node x")):
    result = members.kho(*args, expect=code)
    check(text in result.text and "nothing to do" not in result.text, "%s: %s" % (args, result))
check(members.status()["a"]["epoch"] == epoch, "no map was committed")
members.kho("node", "drain", "x", expect=7)

say("a take-over can be repeated")
members.kho("collection", "create", "newer")
for repeated in (False, True):
    result = members.kho("collection", "rename", "newer", "older", "--take-over")
    check(("nothing to do" in result.text) == repeated, str(result))

say("a map authority that responds hands over without force")
epoch = members.status()["a"]["epoch"]
for step, name in enumerate("ba", 1):
    result = members.kho("cluster", "set-authority", name, "--force")
    check("--force is ignored" in result.text and "epoch %d" % (epoch + step) in result.text,
          str(result))

say("a minority's map does not prove that a collection exists")
c.kill()
members.kho("collection", "drop", "older", "--yes")
a.kill()
b.kill()
c.start()
for option in ((), ("--if-missing",)):
    result = run(KHO, "--cluster", c.address, "collection", "create", "older", *option, expect=3)
    check("the authority node" in result.text, str(result))
a.start()
b.start()
epoch = members.status()["a"]["epoch"]

say("c misses a change, and then the map authority dies")
miss("collection", "create", "last")
a.kill()
check(members.kho("get", "records", "k").out == b"v", "reads still succeed")
members.kho("put", "records", "k", "w")
wait_for("c has the map", lambda: members.status()["c"]["epoch"] == epoch + 1)

say("without the authority a command does not claim that a node is unknown")
result = members.kho("node", "remove", "x", expect=3)
check("not in the cluster map" not in result.text, "%s" % result)

say("a majority's map does prove that a collection exists")
members.kho("collection", "create", "records", "--if-missing")
with open(path("lines.txt"), "w") as lines:
    lines.write("one\n")
members.kho("import", "records", path("lines.txt"), "--format", "lines", "--create")
result = members.kho("cluster", "set-authority", "b", "--force")
check("must be permanently lost" in result.text,
      "a lost map authority is still replaced: %s" % result)
done()
