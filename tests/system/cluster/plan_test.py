"""`kho cluster init --plan` predicts the cluster without creating it, and every command that shows or
changes the zones warns if they overload a node."""

import os

from harness import KHO, STATUS, check, done, path, run
from members import Member, free_ports


def plan(zones, *options):
    addresses = ["127.0.0.1:%d" % (1 + i) for i in range(len(zones))]  # Nothing listens there.
    return run(KHO, "cluster", "init", *addresses, "--zones", ",".join(zones), "--plan", "--json",
               *options).json()


def overloaded(result):
    return [warning["node"] for warning in result["warnings"] if warning["code"] == "zones_unequal"]


# The zones of the nodes, options, the tolerated failures of nodes and zones, the overloaded node.
for zones, options, tolerated, nodes in (
        ("x", (), (0, 0), []), ("xyz", (), (1, 1), []), ("xxx", (), (1, 0), []),
        ("xxyy", (), (1, 0), []), ("xxyyz", (), (1, 1), ["e"]), ("xxxxy", (), (1, 0), ["e"]),
        ("xxyzw", (), (1, 1), []), ("xxxxxyyyyyzzzz", (), (1, 1), []),
        ("xxxxyyyyzzz", (), (1, 1), ["i"]), ("xyz", ("--write-quorum", "3"), (0, 0), []),
        ("vwxyz", ("--replicas", "5"), (2, 2), []), ("xxyyz", ("--replicas", "5"), (2, 1), [])):
    result = plan(zones, *options)
    check((result["node_failures_tolerated"], result["zone_failures_tolerated"]) == tolerated and
          overloaded(result) == nodes and result["zones"] == len(set(zones)),
          "the plan for %s %s: %s" % (zones, options, result))
check("one zone per node" in run(KHO, "cluster", "init", "127.0.0.1:1", "--zones", "x,y", "--plan",
                                 expect=2).text, "a plan is checked like the real command")

members = [Member(name, "127.0.0.1:%d" % port).start() for name, port in zip("abcdef", free_ports(6))]
init = ("cluster", "init", *[member.address for member in members[:5]], "--zones", "x,x,y,y,z",
        "--partitions", "16")
result = run(KHO, *init, "--plan")
check(b"100 %" in result.out and b"any one zone" in result.out, str(result))
check("node e holds 100 % of the records instead of 60 % and fills up first. Add nodes to zone z" in
      " ".join(result.err.decode().split()), str(result))
check(max(map(len, result.text.splitlines())) <= 80, "the plan fits 80 columns: %s" % result)
planned = run(KHO, *init, "--plan", "--json").json()
check([node["share"] for node in planned["nodes"]] == [0.5, 0.5, 0.5, 0.5, 1], str(planned))
check(not os.path.exists(path("kho.map")), "a plan saves no map")
# This would be refused if a plan had given the nodes a map.
check(overloaded(run(KHO, *init, "--json").json()) == ["e"], "cluster init warns")


def kho(*args):
    return run(KHO, "--cluster", members[0].address, "--deadline", "60s", "--json", *args,
               within=120).json()


check([node["partitions"] for node in kho("cluster", "map")["nodes"]] ==
      [node["partitions"] for node in planned["nodes"]], "the cluster is placed as planned")
check(overloaded(kho(*STATUS)) == ["e"], "kho status warns, and stays healthy")

new = members[5].address
for change, nodes in ((("node", "add", "f", new, "--zone", "z"), []),
                      (("node", "add", "f", new, "--zone", "x"), ["e"]),
                      (("node", "replace", "e", "f", new), ["f"]),
                      (("node", "reweight", "e", "200"), []),
                      (("node", "set-zone", "a", "z"), ["b"]),
                      (("node", "drain", "e"), []), (("cluster", "rebalance"), ["e"])):
    check(overloaded(kho(*change, "--plan")) == nodes, "the plan of %s names %s" % (change, nodes))

check(overloaded(kho("node", "add", "f", new, "--zone", "z")) == [], "the remedy works")
check(overloaded(kho(*STATUS)) == [], "kho status no longer warns")
check(overloaded(kho("node", "drain", "a")) == ["b"], "a change that overloads a node warns")
done()
