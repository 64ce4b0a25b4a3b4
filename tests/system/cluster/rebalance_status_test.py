"""Does `kho status --why` say how far a change of the nodes has come, and what holds it up? It goes on
slowly; the node that decides is away; another, too; one is damaged; the value of a record is lost on all of them."""

import os
import random
import signal
import subprocess

from harness import KHO, Program, check, done, flip_bit, path, say, wait_for
from members import loopback

random.seed(5)
members = loopback("abcd")
a, b, c, d = members.members


def noise(size):
    return random.randbytes(size).replace(b"\n", b" ").replace(b"\r", b" ")


# The first will be lost: several, since where their partitions move is drawn with the cluster. Each is
# too large to share a block, in which the mark would be found once for all.
LOST, MARK = 10, noise(64)
with open(path("lines.txt"), "wb") as file:
    for _ in range(LOST):
        file.write(noise(10000) + MARK + noise(10000) + b"\n")
    for _ in range(2000):
        file.write(random.randbytes(500).hex().encode() + b"\n")
members.kho("import", "records", "lines.txt", "--encoding", "binary")


def why():
    """What it says to people and to programs, asked at once: it looks twice, a second apart."""
    words = (KHO, "--cluster", members.cluster, "status", "--why", "--deadline", "1s")
    both = Program(*words), Program(*words, "--json")
    text, told = [program.wait(expect=None) for program in both]
    return text.text, told.json().get("moving", {})


def slowly(verb, pace):
    return subprocess.Popen([KHO, "--cluster", members.cluster, "node", verb, "d", "--pace", pace],
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def copying():
    text, told = why()
    return (text, told) if " a second are copied" in text and "bytes_per_second" in told else None


say("it goes on")
process = slowly("drain", "256K")
text, told = wait_for("something is copied", copying)
check(0 < told["bytes_per_second"] < 3 << 18, "at its pace: %s" % told)
check(0 < told["seconds_left"] < 600 and "why" not in told, "and it ends some time: %s" % told)
check(0 < told["bytes_left"] < told["bytes"], "a part is left: %s" % told)
check("nothing holds it up: " in text, text)
process.kill()
process.wait()
# What was under way may still land.
wait_for("nothing is copied", lambda: "nothing is copied: run 'kho repair'" in why()[0])

say("the node that decides is away")
a.kill()
text, told = why()
check("it can't end before node a answers, which decides it" in text, text)
check(told["decider_away"] == "a", "as JSON, too: %s" % told)

say("and another one")
d.kill()
_, told = why()
check(told["held_node"] in "ad" and told["partitions_held"] > 0, "who holds it up: %s" % told)
check(told["why"].startswith("doesn't answer, and too few others hold"), "and why: %s" % told)

say("and one is damaged")
segment = a.segments()[0]
os.truncate(segment, os.path.getsize(segment) // 2 + 512)
a.start()
text, _ = why()
check("partitions are held up, the first is " in text and
      ": node a is damaged there, and too few others hold what is to be copied" in text, text)
d.start()
members.kho("repair", "--pace", "none", within=120)
check("moving" not in members.kho("status", "--json", expect=0).json(), "the change is at its end")

say("the values of some records are lost")
process = slowly("undrain", "100K")
wait_for("it has begun", lambda: members.kho(
    "cluster", "map", "--json").json()["partitions_moving"] > 0)
process.kill()
process.wait()
for member in members:
    member.signal(signal.SIGTERM)
for member in members:
    check(member.wait() == 0, "node %s leaves in order" % member.name)
    member.start(serving=False)  # with an empty cache
for member in members:
    member.wait_serving()
holders = [member.name for member in members if flip_bit(member.segments(), MARK) > 0]
check(len(holders) >= 3, "they lie on their replicas: %s" % holders)
for number in range(LOST):
    members.kho("get", "records", "lines.txt:%d" % (number + 1), expect=5)
_, told = why()
check(told["held_node"] in holders, "who has it: %s" % told)
check("has a record of records, written 20" in told["why"] and
      "whose value nobody in reach can give" in told["why"], "which one it is: %s" % told)
done()
