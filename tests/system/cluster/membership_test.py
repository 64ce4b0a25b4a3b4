"""Reads stay linearizable and no acknowledged record is lost while the cluster grows, shrinks and
permanently loses a node.

Nodes are added, drained, removed and replaced under load. Admin commands are killed midway and are
resumed by others. Every operation of every client is checked, and every record is read back.

    membership_test.py BIN [--rounds 10] [--seed N] [--rate N] [--shards N] [--json FILE]
"""

import random
import subprocess
import time

from harness import KHO, check, done, options, say
from history import Story
from members import Member, free_ports, loopback

opts = options(rounds=1, seed=1, rate=2000, shards=2, json="")
random.seed(opts.seed)
members = loopback(shards=opts.shards, mode="register")
story = Story("member", members, opts.seed, opts.json)
story.expect_faults("add", "drain", "remove", "replace_dead", "reweight", "kill_admin",
                    "two_admins")
fresh = 0


def new_node():
    """Starts and returns a node that belongs to no cluster."""
    global fresh
    fresh += 1
    member = Member("new%d" % fresh, "127.0.0.1:%d" % free_ports(1)[0], shards=opts.shards)
    member.start()
    return member


def admin(*args):
    return subprocess.Popen([KHO, "--cluster", members.cluster, *args],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def run_until_success(*args):
    """Retries a command until it succeeds. The command also completes any earlier change."""
    for _ in range(20):
        result = members.kho(*args, expect=None, within=120)
        if result.code == 0:
            return result
        time.sleep(0.2)
    check(False, "%s succeeds: %s" % (args, result))


def interrupted(*args):
    """Kills a command at a random moment, then runs it again until it succeeds."""
    process = admin(*args)
    time.sleep(random.random() * 1.5)
    if process.poll() is None:
        process.kill()
        story.fired("kill_admin")
    process.communicate()
    run_until_success(*args)


def update_seeds():
    """Sets the seed addresses to the current nodes, because the original ones may be gone."""
    members.cluster = story.cluster = ",".join(member.address for member in members)


def names():
    return set(members.status())


say("two admins race for one name")
for race in range(10):
    both = [admin("collection", "create", "race-%d" % race) for _ in range(2)]
    texts = [one.communicate(timeout=60)[0] for one in both]
    codes = sorted(one.returncode for one in both)
    check(codes == [0, 6] and any(b"already" in text for text in texts),
          "exactly one wins: %s %s" % (codes, texts))

load = story.load(rate=opts.rate)
story.wait_for_progress(load)
for round in range(opts.rounds):
    say("grow")
    d, e = new_node(), new_node()
    plan = members.kho("node", "add", d.name, d.address, "--plan", "--json").json()
    check(plan["partitions"] > 0 and plan["replicas"] > 0 and plan["records"] > 0 and
          plan["bytes"] > 0 and abs(plan["seconds"] - plan["bytes"] / (64 << 20)) < 0.01 and
          plan["at_risk"] == 0,
          "the plan estimates the work: %s" % plan)
    check(d.name not in names(), "a plan changes nothing")
    interrupted("node", "add", d.name, d.address)
    members.members.append(d)
    story.fired("add")
    story.wait_for_progress(load, 50)
    # Two admins make different changes at the same time. Both changes complete eventually.
    other = admin("node", "add", e.name, e.address)
    run_until_success("node", "reweight", d.name, "50")
    other.communicate()
    run_until_success("node", "add", e.name, e.address)
    members.members.append(e)
    story.fired("add")
    story.fired("reweight")
    story.fired("two_admins")
    check({d.name, e.name} <= names(), "both nodes are in the map: %s" % names())
    update_seeds()
    story.wait_for_progress(load, 50)

    members.kho("node", "drain", e.name, within=120)
    check(members.status()[e.name]["stats"]["records"] == 0, "the drained node holds no records")
    members.kho("node", "undrain", e.name, within=120)
    check(members.status()[e.name]["stats"]["records"] > 0,
          "the undrained node holds records again")

    say("lose a node permanently")
    dead = random.choice([m for m in members.members if m.name != "a"])
    dead.kill()
    story.wait_for_progress(load, 50)
    f = new_node()
    plan = members.kho("node", "replace", dead.name, f.name, f.address, "--plan", "--json").json()
    check(plan["at_risk"] > 0, "the plan reports unreachable replicas: %s" % plan)
    interrupted("node", "replace", dead.name, f.name, f.address)
    members.members.remove(dead)
    members.members.append(f)
    story.fired("replace_dead")
    check(dead.name not in names() and f.name in names(),
          "the new node has replaced the dead one: %s" % names())
    story.wait_for_progress(load, 50)

    say("shrink")
    update_seeds()
    for _ in range(2):
        leaving = random.choice([m for m in members.members if m.name != "a"])
        before = {name: node["stats"]["records"] for name, node in members.status().items()}
        result = members.kho("node", "remove", leaving.name, expect=None)
        check(result.code != 0 and "drain" in result.text,
              "a node that holds data cannot be removed: %s" % result)
        interrupted("node", "drain", leaving.name)
        story.fired("drain")
        check(members.status()[leaving.name]["stats"]["records"] == 0,
              "the drained node holds no records; before the drain: %s" % before)
        planned = members.kho("node", "remove", leaving.name, "--plan")
        check("nothing would be moved" in planned.text and leaving.name in names(),
              "a plan changes nothing: %s" % planned)
        result = run_until_success("node", "remove", leaving.name)
        check("export KHO_CLUSTER=" in result.text and leaving.address not in result.text,
              "the removed node was a seed, so a new seed list is printed: %s" % result)
        story.fired("remove")
        members.members.remove(leaving)
        update_seeds()
        leaving.kill()
        story.wait_for_progress(load, 50)
    check(names() == {member.name for member in members},
          "the map has the expected nodes: %s" % names())
load.stop()
story.verify()
done()
