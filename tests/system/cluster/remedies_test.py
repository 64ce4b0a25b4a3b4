"""The command that an error message suggests solves the problem, and `kho node replace` may keep the
node's name. Each step takes the suggested command from the output and runs it."""

import re
import shlex
import shutil

from harness import check, done, path, say
from members import Member, free_ports, loopback

members = loopback()
nodes = {member.name: member for member in members}
LINES = [b"line %d" % number for number in range(300)]
with open(path("lines.txt"), "wb") as file:
    file.write(b"\n".join(LINES) + b"\n")
members.kho("import", "records", "lines.txt")
members.repair()


def fails(*args):
    result = members.kho(*args, expect=None)
    check(result.code != 0, "the command fails: %s" % result)
    return result


def suggested(result):
    """Returns the commands that the output quotes, in order and without repetitions."""
    commands = re.findall(r"'kho ([^']+)'", result.err.decode())
    return [shlex.split(command) for command in dict.fromkeys(commands)]


def follow(result, *first):
    """Runs all suggested commands. The first must begin with the given words."""
    commands = suggested(result)
    check(commands and commands[0][:len(first)] == list(first),
          "the output suggests 'kho %s': %s" % (" ".join(first), result))
    for command in commands:
        members.kho(*command, within=120)


def wipe(name):
    nodes[name].kill()
    shutil.rmtree(nodes[name].data)
    nodes[name].init_data_dir()
    nodes[name].start()


def spare(directory):
    node = Member(directory, "127.0.0.1:%d" % free_ports(1)[0]).start()
    members.cluster += "," + node.address
    return node


def check_restored(name):
    result = members.kho("verify", "--deep", "records", "--json")
    check({row["node"]: row["records"] for row in result.json()["replicas"]} ==
          dict.fromkeys("abc", len(LINES)), "%s holds all records again: %s" % (name, result))


say("a wiped node: every command that misses it names the same remedy")
wipe("b")
for args in (("verify",), ("verify", "--deep"), ("repair", "--accept-loss")):
    result = fails(*args)
    check(suggested(result)[0] == ["node", "readmit", "b"], "it names the node: %s" % result)
result = fails("repair", "--json")
check("kho node readmit b" in result.json()["message"], "so does the JSON error: %s" % result)
follow(result, "node", "readmit", "b")
check_restored("b")

say("a node that has moved")
nodes["c"].stop()
nodes["c"].address = "127.0.0.1:%d" % free_ports(1)[0]
members.cluster += "," + nodes["c"].start().address
moved = [command for command in suggested(fails("verify")) if command[0] == "node"]
check(moved == [["node", "set-address", "c", nodes["c"].address]], "it is found: %s" % moved)
members.kho(*moved[0])

say("a readmitted node is empty")
wipe("c")
members.kho("node", "readmit", "c")
follow(fails("verify"), "repair")
check_restored("c")

say("the map authority is replaced under its name and at its address")
wipe("a")
check(suggested(fails("node", "reweight", "b", "50"))[0] == ["node", "readmit", "a"],
      "another change names the authority as its obstacle")
replace = ("node", "replace", "a", "a", nodes["a"].address)
plan = members.kho(*replace, "--plan", "--json").json()
check(plan["records"] >= len(LINES) and plan["at_risk"] == 0, "the plan counts the data: %s" % plan)
members.kho("verify", expect=3)
members.kho(*replace, "--zone", "other", expect=2)
check(members.kho(*replace, "--json").json()["records_copied"] >= len(LINES), "the data is copied")
check_restored("a")
check(not members.kho(*replace, "--json").json()["changed"], "a repetition changes nothing")

say("a running node is not replaced, nor one that may have the only copy")
new = spare("c2")
replace = ("node", "replace", "c", "c", new.address)
check(fails(*replace, "--json").json()["code"] == "EBUSY", "c still responds")
nodes["c"].kill()
nodes["a"].kill()
check(members.kho(*replace, "--plan", "--json").json()["at_risk"] > 0, "the plan shows the risk")
result = fails(*replace, "--json")
check(result.json()["code"] == "EOVERLAP", "the replacement is refused: %s" % result)
nodes["a"].start()

say("a replacement resumes after its commit, and the new node does not vote before")
members.kho("node", "set-address", "c", new.address)  # This commits the same map.
nodes["a"].kill()
result = fails("--deadline", "1s", "get", "records", "lines.txt:1")
check(result.code != 1, "the empty node neither votes nor reports 'not found': %s" % result)
nodes["a"].start()
members.kho(*replace)
check_restored("c")

say("the old node comes back, and stays refused")
nodes["c"].start()
nodes["c"], old = new, nodes["c"]
result = fails("node", "replace", "c", "c", old.address, "--json")
check(result.json()["code"] == "EINCARNATION", "its directory is outdated: %s" % result)
check_restored("c")
old.stop()

say("the map authority is lost, and is replaced under its name at a new address")
nodes["b"].kill()
replace = ("node", "replace", "b", "b", spare("b2").address)
check("does not respond" in fails(*replace, "--plan").text, "the plan names the lost authority")
follow(fails(*replace), "cluster", "set-authority")
members.kho(*replace)
check_restored("b")
nodes["a"].kill()
members.kho("export", "records", path("out.txt"))
with open(path("out.txt"), "rb") as file:
    check(sorted(file.read().splitlines()) == sorted(LINES), "the two new nodes serve all records")
done()
