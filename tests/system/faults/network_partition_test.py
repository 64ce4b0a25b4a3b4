"""Clients find an acknowledged record even if they can reach a different part of the cluster than
its writer.

Three nodes and two client processes run in separate network namespaces. The test partitions some of
them, mostly in one direction, so that either requests or responses are lost. It also drops random
packets. Both client processes write the same keys. Every operation is checked.

Settings for --set: cuts=200, longest=20, seed=N, json=FILE.
"""

import random
import time

import pytest

from harness import say
from history import Load, Story
import network

pytestmark = pytest.mark.unsanitized


def requests_lost(node, client):
    node.cut("in", client)


def responses_lost(node, client):
    node.cut("out", client)


def cuts_between(nodes, clients):
    """Returns a function for each kind of network partition, keyed by its name."""
    # Each of these functions chooses (node, client) pairs at random and applies `drop` to them.
    def one_pair(drop):
        drop(random.choice(nodes), random.choice(clients))

    def two_nodes(drop):
        client = random.choice(clients)
        for node in random.sample(nodes, 2):
            drop(node, client)

    def crossed(drop):
        """Gives each client a different majority."""
        first, second = random.sample(nodes, 2)
        drop(first, clients[0])
        drop(second, clients[1])

    return {
        "requests_lost": lambda: one_pair(requests_lost),
        "responses_lost": lambda: one_pair(responses_lost),
        "requests_lost_of_two": lambda: two_nodes(requests_lost),
        "responses_lost_of_two": lambda: two_nodes(responses_lost),
        "requests_lost_crossed": lambda: crossed(requests_lost),
        "responses_lost_crossed": lambda: crossed(responses_lost),
        "node_cannot_receive": lambda: random.choice(nodes).cut("in"),
        "node_cannot_send": lambda: random.choice(nodes).cut("out"),
        "client_cannot_receive": lambda: random.choice(clients).cut("in"),
        "client_cannot_send": lambda: random.choice(clients).cut("out"),
        "all_responses_lost": lambda: [node.cut("out") for node in nodes],
        "packets_lost": lambda: [machine.cut("in", percent=20) for machine in nodes],
    }


@pytest.mark.slow
def test_acknowledged_records_are_found_across_partitions(clusters, settings):
    opts = settings(cuts=12, longest=2, seed=1, json="")
    random.seed(opts.seed)
    network.need()

    machines = {name: network.Machine(name) for name in ("a", "b", "c", "x", "y")}
    nodes, clients = [machines[name] for name in "abc"], [machines[name] for name in "xy"]
    members = clusters.of([
        clusters.member(machine.name, machine.host + ":7700", prefix=machine.prefix, shards=2)
        for machine in nodes])
    story = Story("cut", members, opts.seed, opts.json)
    loads = [Load(story, prefix=machine.prefix, rate=700, deadline=2500) for machine in clients]
    cuts = cuts_between(nodes, clients)
    story.expect_faults("packets", *cuts)

    for number in range(opts.cuts):
        for load in loads:
            story.wait_for_progress(load, 100)
        name = list(cuts)[number % len(cuts)]
        cuts[name]()
        time.sleep(0.3 + random.random() * (opts.longest - 0.3))
        if random.random() < 0.3:  # a node restarts during the partition
            dying = random.choice(members.members)
            dying.kill()
            dying.start()
            story.fired("kill_behind_cut")
        dropped = sum(machine.heal() for machine in machines.values())
        story.fired("packets", dropped)
        if dropped > 0:
            story.fired(name)
        if number % 50 == 49:
            say("%d network partitions" % (number + 1))
    story.verify()
