"""Two of three folders are lost at once: no repair can say whether all that was acknowledged is still
there. It says so, and goes on only by an admin's word: `yes` on a terminal, --yes elsewhere."""

import os
import pty
import shutil
import subprocess

from harness import KHO, NODE, Cluster, check, done, path, run, say

cluster = Cluster(collection=None)
with open(path("lines.txt"), "w") as file:
    for number in range(3000):
        file.write("line %d of what is left\n" % number)
cluster.kho("import", "records", "lines.txt", "--create")
cluster.kho("repair")


def asked(answer):
    """`kho repair --accept-loss` on a terminal, where a person answers."""
    ours, theirs = pty.openpty()
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "repair", "--accept-loss"], stdin=theirs,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    os.write(ours, answer.encode() + b"\n")
    out, _ = process.communicate(timeout=200)
    os.close(ours)
    os.close(theirs)
    return process.returncode, out.decode()


say("nothing is lost, nothing is asked")
ended = cluster.kho("repair", "--accept-loss", "--json")
check("accepted" not in ended.json(), "there is nothing to accept: %s" % ended)

say("b and c are made anew")
for name in "bc":
    cluster.stop(name)
    shutil.rmtree(cluster.data(name))
    run(NODE, "init", cluster.data(name), "--segment-size", "32M")
    cluster.kho("local", "start", name, expect=None)
    cluster.kho("node", "readmit", name)
ended = cluster.kho("repair", expect=5, within=200)
check("--accept-loss" in ended.text, "it names the remedy: %s" % ended)

say("not without a word")
ended = cluster.kho("repair", "--accept-loss", "--json", expect=5, within=200)
told = ended.json()
check(not told["accepted"] and len(told["losses"]) == 4096, "it lists them: %s" % told["status"])
check(sum(loss["records"] for loss in told["losses"]) == 3000, "and what is left")
check([node["node"] for node in told["damaged_nodes"]] == ["b", "c"], "and who is damaged")
code, text = asked("no")
check(code == 5 and "nothing was accepted" in text, text)
cluster.kho("status", expect=5)  # the episodes are open still

say("yes")
code, text = asked("yes")
check(code == 0 and "accepted: " in text, text)
cluster.kho("verify")
cluster.kho("status", expect=0)
check("an admin accepted" in cluster.log("b"), "the node's log keeps it")
cluster.kill("a")
cluster.kho("export", "records", path("out.txt"), within=60)
with open(path("lines.txt"), "rb") as before, open(path("out.txt"), "rb") as after:
    check(sorted(before.read().splitlines()) == sorted(after.read().splitlines()),
          "what was left is on all")
done()
