"""Of several conditional writes on the same version, exactly one is applied (R8), even while nodes
are killed, restarted, added and drained.

First, separate clients increment one counter. Then they race to create keys. They resolve writes
that are in doubt with their tokens. The full size is increments=100 and races=1000.
After a conflict, a client pauses as the bindings' update helpers do; backoff_ms=0 turns that off.

Settings for --set: clients=N, increments=N, racers=N, races=N, seed=N, backoff_ms=N.
"""

import collections
import functools
import os
import random
import threading
import time

import pytest

from harness import BIN, KHO, Program, fail, say, wait_for

pytestmark = pytest.mark.unsanitized

Event = collections.namedtuple("Event", "client number version")


@pytest.fixture
def opts(settings):
    opts = settings(clients=64, increments=8, racers=8, races=200, seed=1, backoff_ms=250)
    random.seed(opts.seed)
    return opts


@pytest.fixture
def members(clusters):
    members = clusters.loopback()
    members.kho("collection", "create", "contended")
    members.admit("contended")
    return members


def kill_and_restart(members, count):
    dying = random.sample(members.members, count)
    for member in dying:
        member.process.kill()
    for member in dying:
        member.process.wait()
    time.sleep(random.random() * 0.2)
    for member in dying:
        member.start()


def change_nodes(members, *args):
    """Kills a node during a membership change, and repeats the change until it is complete."""
    first = Program(KHO, "--cluster", members.cluster, "node", *args)
    time.sleep(random.random() * 0.2)
    kill_and_restart(members, 1)
    if first.wait(expect=None, within=120).code != 0:
        wait_for("kho node %s succeeds" % " ".join(args),
                 lambda: members.kho("node", *args, expect=None, within=120).code == 0, 120)


def add(clusters, members):
    member = clusters.member("new").start()
    change_nodes(members, "add", member.name, member.address)
    members.members.append(member)


def drain(members):
    """Drains the oldest node other than the map authority, which stays first."""
    leaving = members.members[1]
    change_nodes(members, "drain", leaving.name)
    members.members.remove(leaving)


def kill_some(members):
    kill_and_restart(members, random.choice([1, 1, 2, len(members.members)]))


def kill_all(members):
    kill_and_restart(members, len(members.members))


class Contest:
    """Runs system_contend, and collects its events by name."""

    def __init__(self, clusters, members, game, clients, rounds, backoff_ms):
        self.clusters, self.members = clusters, members
        self.clients, self.rounds = clients, rounds
        self.events = collections.defaultdict(list)
        self.program = Program(os.path.join(BIN, "system_contend"), game, members.cluster,
                               "contended", str(clients), str(rounds), str(backoff_ms),
                               environment=members.as_service())
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.program.process.stdout:
            name, client, number, version = line.decode().split()
            self.events[name].append(Event(int(client), int(number), version))

    def applied(self):
        if not self.program.running():
            fail("the clients keep running: %s" % self.program.wait(expect=None))
        return len(self.events["applied"])

    def progress(self, writes, goal):
        """Waits for more writes. Returns False if `goal` writes have been applied."""
        wanted = min(self.applied() + writes, goal)
        wait_for("%d writes are applied" % wanted, lambda: self.applied() >= wanted, 60)
        return self.applied() < goal

    def run(self, writes_per_round):
        """Divides the rounds among the faults. Each fault strikes when its rounds have begun, and
        more nodes are killed until they have ended."""
        faults = {"kill_all": kill_all, "add": functools.partial(add, self.clusters),
                  "kill_some": kill_some, "drain": drain}
        writes_per_kill = max(self.rounds * writes_per_round // 40, 40)
        for number, (name, fault) in enumerate(faults.items(), 1):
            began, allowed = time.monotonic(), self.rounds * number // len(faults)
            self.program.process.stdin.write(b"%d\n" % allowed)
            self.program.process.stdin.flush()
            goal = allowed * writes_per_round
            self.progress(10, goal)
            fault(self.members)
            kills = 0
            while self.progress(writes_per_kill, goal):
                time.sleep(random.random() * 0.02)
                kill_some(self.members)
                kills += 1
            say("  %s, and %d more kills: %.1f s" % (name, kills, time.monotonic() - began))
        self.program.process.stdin.close()
        self.program.process.stdin = None
        self.reader.join(60)
        self.program.wait(stdin=None)
        applied, undecidable = len(self.events["applied"]), len(self.events["undecidable"])
        say("  %d writes applied, %d tokens presented, %d permanently in doubt (%.3f %%)" % (
            applied, len(self.events["doubt"]), undecidable, 100 * undecidable / applied))
        return self.events


@pytest.mark.slow
def test_no_increment_of_a_shared_counter_is_lost_or_applied_twice(clusters, members, opts):
    members.kho("put", "contended", "counter", "-", stdin=b"0")
    contest = Contest(clusters, members, "increment", opts.clients, opts.increments, opts.backoff_ms)
    events = contest.run(opts.clients)
    assert (collections.Counter(event.client for event in events["applied"]) ==
            dict.fromkeys(range(opts.clients), opts.increments)), "every client finishes"
    readers = collections.Counter(event.number for event in events["applied"])
    repeated = [value for value, count in readers.items() if count > 1]
    assert not repeated, "no two applied increments have read the same value: %s" % repeated
    counter = int(members.kho("get", "contended", "counter").out)
    assert max(readers) < counter, "the counter, %d, includes every applied increment" % counter
    unexplained = set(range(counter)) - set(readers) - {event.number for event in events["undecidable"]}
    assert not unexplained, \
        "every step of the counter was reported as applied or permanently in doubt: %s" % unexplained
    say("  the counter is %d" % counter)
    kill_all(members)
    assert members.kho("export", "contended", "-", "--format", "lines").out.split() == [b"%d" % counter]


@pytest.mark.slow
def test_every_race_to_create_a_key_has_exactly_one_winner(clusters, members, opts):
    contest = Contest(clusters, members, "create", opts.racers, opts.races, opts.backoff_ms)
    events = contest.run(1)
    assert sorted(event.number for event in events["applied"]) == list(range(opts.races)), \
        "every race has exactly one winner"
    winners = {event.number: event for event in events["applied"]}
    misled = [event for event in events["lost"] if event.version != winners[event.number].version]
    assert not misled, "every loser is told the winner's version: %s" % misled
    stored = members.kho("export", "contended", "-", "--format", "lines").out.split()
    assert sorted(map(int, stored)) == sorted(event.client for event in winners.values()), \
        "the collection has the winners' values"
