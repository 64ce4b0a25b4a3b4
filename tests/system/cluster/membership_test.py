"""Reads stay linearizable and no acknowledged record is lost while the cluster grows, shrinks and
permanently loses a node.

Nodes are added, drained, removed and replaced under load. Admin commands are killed midway and are
resumed by others. Every operation of every client is checked, and every record is read back.

Settings for --set: rounds=10, seed=N, rate=N, shards=N, json=FILE.
"""

import itertools
import random
import subprocess
import time

import pytest

from harness import KHO, fail, say, start_subprocess
from history import Story

pytestmark = pytest.mark.unsanitized


def admin(members, *args):
    return start_subprocess([KHO, "--cluster", members.cluster, *args],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def run_until_success(members, *args):
    """Retries a command until it succeeds. The command also completes any earlier change."""
    for _ in range(20):
        result = members.kho(*args, expect=None, within=120)
        if result.code == 0:
            return result
        time.sleep(0.2)
    fail("%s succeeds: %s" % (args, result))


def interrupted(members, story, *args):
    """Kills a command at a random moment, then runs it again until it succeeds."""
    process = admin(members, *args)
    time.sleep(random.random() * 1.5)
    if process.poll() is None:
        process.kill()
        story.fired("kill_admin")
    process.communicate()
    run_until_success(members, *args)


def update_seeds(members, story):
    """Sets the seed addresses to the current nodes, because the original ones may be gone."""
    members.cluster = story.cluster = ",".join(member.address for member in members)


def names(members):
    return set(members.status())


def test_one_of_two_admins_that_race_for_a_name_wins(clusters):
    members = clusters.loopback(shards=2)
    for race in range(10):
        both = [admin(members, "collection", "create", "race-%d" % race) for _ in range(2)]
        texts = [one.communicate(timeout=60)[0] for one in both]
        codes = sorted(one.returncode for one in both)
        assert codes == [0, 6] and any(b"already" in text for text in texts), \
            "exactly one wins: %s %s" % (codes, texts)


@pytest.mark.slow
def test_no_record_is_lost_while_the_membership_changes(clusters, settings):
    opts = settings(rounds=1, seed=1, rate=2000, shards=2, json="")
    random.seed(opts.seed)
    members = clusters.loopback(shards=opts.shards)
    story = Story("member", members, opts.seed, opts.json)
    story.expect_faults("add", "drain", "remove", "replace_dead", "reweight", "kill_admin",
                        "two_admins")
    numbers = itertools.count(1)

    def new_node():
        return clusters.member("new%d" % next(numbers), shards=opts.shards).start()

    load = story.load(rate=opts.rate)
    story.wait_for_progress(load)
    for _ in range(opts.rounds):
        say("grow")
        d, e = new_node(), new_node()
        plan = members.kho("node", "add", d.name, d.address, "--plan", "--json").json()
        assert (plan["partitions"] > 0 and plan["replicas"] > 0 and plan["records"] > 0 and
                plan["bytes"] > 0 and abs(plan["seconds"] - plan["bytes"] / (opts.shards << 20)) < 0.01 and
                plan["at_risk"] == 0), "the plan estimates the work: %s" % plan
        assert d.name not in names(members), "a plan changes nothing"
        interrupted(members, story, "node", "add", d.name, d.address)
        members.members.append(d)
        story.fired("add")
        story.wait_for_progress(load, 50)
        # Two admins make different changes at the same time. Both changes complete eventually.
        other = admin(members, "node", "add", e.name, e.address)
        run_until_success(members, "node", "set-weight", d.name, "50")
        other.communicate()
        run_until_success(members, "node", "add", e.name, e.address)
        members.members.append(e)
        story.fired("add")
        story.fired("reweight")
        story.fired("two_admins")
        assert {d.name, e.name} <= names(members), "both nodes are in the map: %s" % names(members)
        update_seeds(members, story)
        story.wait_for_progress(load, 50)

        members.kho("node", "drain", e.name, within=120)
        assert members.status()[e.name]["stats"]["records"] == 0, "the drained node holds no records"
        members.kho("node", "undrain", e.name, within=120)
        assert members.status()[e.name]["stats"]["records"] > 0, \
            "the undrained node holds records again"

        say("lose a node permanently")
        dead = random.choice([m for m in members.members if m.name != "a"])
        dead.kill()
        story.wait_for_progress(load, 50)
        f = new_node()
        plan = members.kho("node", "replace", dead.name, f.name, f.address, "--plan", "--json").json()
        assert plan["at_risk"] > 0, "the plan reports unreachable replicas: %s" % plan
        interrupted(members, story, "node", "replace", dead.name, f.name, f.address)
        members.members.remove(dead)
        members.members.append(f)
        story.fired("replace_dead")
        assert dead.name not in names(members) and f.name in names(members), \
            "the new node has replaced the dead one: %s" % names(members)
        story.wait_for_progress(load, 50)

        say("shrink")
        update_seeds(members, story)
        for _ in range(2):
            leaving = random.choice([m for m in members.members if m.name != "a"])
            before = {name: node["stats"]["records"] for name, node in members.status().items()}
            result = members.kho("node", "rm", leaving.name, expect=None)
            assert result.code != 0 and "drain" in result.text, \
                "a node that holds data cannot be removed: %s" % result
            interrupted(members, story, "node", "drain", leaving.name)
            story.fired("drain")
            assert members.status()[leaving.name]["stats"]["records"] == 0, \
                "the drained node holds no records; before the drain: %s" % before
            planned = members.kho("node", "rm", leaving.name, "--plan")
            assert "nothing would be moved" in planned.text and leaving.name in names(members), \
                "a plan changes nothing: %s" % planned
            result = run_until_success(members, "node", "rm", leaving.name)
            assert "export KHO_CLUSTER=" in result.text and leaving.address not in result.text, \
                "the removed node was a seed, so a new seed list is printed: %s" % result
            story.fired("remove")
            members.members.remove(leaving)
            update_seeds(members, story)
            leaving.kill()
            story.wait_for_progress(load, 50)
        assert names(members) == {member.name for member in members}, \
            "the map has the expected nodes: %s" % names(members)
    load.stop()
    story.verify()
