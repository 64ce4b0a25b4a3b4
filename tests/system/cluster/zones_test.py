"""Reads stay linearizable and every membership change completes, whatever happens to zones and
admins.

The test has five nodes in three zones, two client machines that read and write continuously, and
two admin machines, each in its own network namespace. A whole zone is lost and returns, or is
permanently lost and replaced. An admin is partitioned during a change. Two admins work at once. A
sixth node joins, changes its zone, and leaves. Two repair daemons run throughout. The daemons, `kho
repair` and the admin command are killed at random points of each change. Every operation is
checked.

Settings for --set: rounds=10, long=1, seed=N, rate=N, json=FILE.

With long=1, the test also interrupts the changes that otherwise run undisturbed.
"""

import random
import subprocess
import time

import pytest

from harness import AGENT, KHO, STATUS, path, say, start_subprocess
from history import Load, Story
import network

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]

ZONES = {"a": "x", "b": "x", "c": "y", "d": "y", "e": "z"}


class Site:
    """The machines, nodes and repair daemons of the test, and the events that happen to them."""

    def __init__(self, clusters, opts):
        self.clusters, self.long = clusters, opts.long
        self.machines = {name: network.Machine(name)
                         for name in (*ZONES, "f", "clients1", "clients2", "m", "n")}
        self.zone_of = dict(ZONES)  # the zone that the map should have for each node
        self.node_count = 0
        self.daemons = {}
        self.members = clusters.of([self.node_on(self.machines[name], name) for name in ZONES],
                                   zones=ZONES.values())
        self.story = Story("zones", self.members, opts.seed, opts.json)

    def node_on(self, machine, name):
        """Creates a node on the machine, with a new data directory and an unused port."""
        self.node_count += 1
        member = self.clusters.member(name, "%s:%d" % (machine.host, 7700 + self.node_count),
                                      prefix=machine.prefix)
        member.machine = machine
        return member

    def admin(self, machine, *args):
        """Starts a command on an admin machine. Copying is not throttled, because on a busy machine the
        throttle would keep yielding to the clients."""
        copies = args[0] == "repair" or args[:2] in [("node", verb) for verb in (
            "drain", "undrain", "replace", "set-weight")]
        if copies and "--max-rate" not in args:
            args += ("--max-rate", "unlimited")
        return start_subprocess([*self.machines[machine].prefix, KHO, "--cluster", self.members.cluster,
                                 "--deadline", "5s", *args],
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def restart_daemon(self, machine):
        """Starts a repair daemon on an admin machine, and kills the previous one there."""
        old = self.daemons.get(machine)
        if old is not None:
            assert old.poll() is None, "the daemon on %s still runs: %s" % (machine, old.returncode)
            old.kill()
            old.wait()
            self.story.fired("kill_daemon")
        with open(path("daemon-" + machine), "ab") as log:
            self.daemons[machine] = start_subprocess(
                [*self.machines[machine].prefix, AGENT, "--cluster", self.members.cluster, "repair",
                 "--interval", "1s", "--max-rate", "unlimited"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def run_until_success(self, machine, *args):
        """Retries a command for up to two minutes until it succeeds. The command also completes any
        earlier change."""
        end = time.monotonic() + 120
        while True:
            process = self.admin(machine, *args)
            text = process.communicate(timeout=60)[0].decode()
            if process.returncode == 0:
                return
            why = "" if time.monotonic() < end else self.members.kho(*STATUS, "--details", expect=None).text
            assert time.monotonic() < end, "%s succeeds: %s\n%s" % (args, text, why)
            time.sleep(0.1)

    def interrupted(self, *args):
        """Kills the command, a daemon and another admin's repair at random moments. Then runs the
        command again until it succeeds."""
        for name, process in (("kill_admin", self.admin("m", *args)),
                              ("kill_repair", self.admin("n", "repair"))):
            time.sleep(random.random() ** 2 * 0.8)
            if process.poll() is None:
                process.kill()
                self.story.fired(name)
            process.communicate()
            if name == "kill_admin":
                time.sleep(random.random() ** 2 * 0.4)
                self.restart_daemon(random.choice("mn"))
        self.run_until_success(random.choice("mn"), *args)

    def make_change(self, *args):
        """Runs a command until it succeeds, and interrupts it first only with long=1."""
        if self.long:
            self.interrupted(*args)
        else:
            self.run_until_success(random.choice("mn"), *args)

    def update_seeds(self):
        """Sets the seed addresses to the current nodes, because some nodes are gone."""
        self.members.cluster = self.story.cluster = ",".join(member.address for member in self.members)

    def nodes_in(self, zone):
        return [member for member in self.members if self.zone_of[member.name] == zone]

    def wait_for_loads(self):
        for load in self.story.loads:
            self.story.wait_for_progress(load, 60)

    def repair_all(self):
        """Repairs all replicas, so that the next story may take a zone down."""
        for member in self.members:
            assert member.running(), "%s runs" % member.name
        self.run_until_success("m", "repair")
        report = self.members.kho(*STATUS, "--json", expect=0).json()
        assert "rebalancing" not in report, \
            "no rebalance is in progress: %s" % report.get("rebalancing")

    def zone_back(self):
        zone = random.choice("xyz")
        say("zone %s is lost and comes back" % zone)
        for member in self.nodes_in(zone):
            member.kill()
        self.wait_for_loads()
        for member in self.nodes_in(zone):
            member.start()
        self.story.fired("zone_back")

    def zone_replaced(self):
        zone = random.choice("xyz")
        say("zone %s is permanently lost and replaced" % zone)
        lost = self.nodes_in(zone)
        for member in lost:
            member.kill()
        self.wait_for_loads()
        authority = self.members.kho("cluster", "map", "--json").json()["authority"]
        if authority in [member.name for member in lost]:
            self.run_until_success("m", "cluster", "set-authority",
                                   next(m.name for m in self.members if m not in lost), "--force")
        for old in lost:
            new = self.node_on(old.machine, "%s%d" % (old.name[0], self.node_count + 1))
            new.start()
            self.interrupted("node", "replace", old.name, new.name, new.address)
            self.members.members[self.members.members.index(old)] = new
            self.zone_of[new.name] = self.zone_of.pop(old.name)
            self.update_seeds()
            self.wait_for_loads()
        self.story.fired("zone_replaced")

    def admin_cut(self):
        member = random.choice(self.members.members)
        say("an admin is cut off while %s is drained" % member.name)
        process = self.admin("m", "node", "drain", member.name, "--max-rate", "2M")
        time.sleep(random.random())
        self.machines["m"].cut(random.choice(("in", "out")))
        self.wait_for_loads()
        # The other admin completes the drain or reverts it.
        self.run_until_success("n", "node", random.choice(("drain", "undrain")), member.name)
        self.machines["m"].heal()
        process.communicate(timeout=60)
        self.story.fired("admin_cut")
        self.interrupted("node", "undrain", member.name)

    def two_admins(self):
        first, second = random.sample(self.members.members, 2)
        say("two admins work on %s and %s at once" % (first.name, second.name))
        changes = [("node", "set-weight", first.name, str(random.randrange(50, 200))),
                   random.choice((("node", "drain", second.name),
                                  ("collection", "create", "t%d" % self.node_count)))]
        both = [self.admin(machine, *args) for machine, args in zip("mn", changes)]
        for process in both:
            process.communicate(timeout=120)
        for process, machine, args in zip(both, "nm", changes):
            if process.returncode != 0:
                self.run_until_success(machine, *args)
        self.interrupted("node", "set-weight", first.name, "100")
        self.interrupted("node", "undrain", second.name)
        self.make_change("collection", "drop", "t%d" % self.node_count, "--yes")
        self.story.fired("two_admins")

    def check_zones(self):
        """Checks that no two replicas of a partition share a zone. There are as many zones as
        replicas."""
        report = self.members.kho("cluster", "map", "--json").json()
        assert {node["name"]: node["zone"] for node in report["nodes"]} == self.zone_of, \
            "the map has the expected zones: %s" % self.zone_of
        for number, row in enumerate(report["partitions"]):
            zones = {report["nodes"][index]["zone"] for index in row}
            assert len(row) == 3 and len(zones) == 3, \
                "partition %d has one replica per zone: %s" % (number, row)

    def sixth(self):
        say("a sixth node joins, changes its zone, and leaves")
        new = self.node_on(self.machines["f"], "f%d" % (self.node_count + 1))
        new.start()
        self.interrupted("node", "add", new.name, new.address, "--zone", "z")
        self.members.members.append(new)
        self.zone_of[new.name] = "z"
        self.update_seeds()
        self.wait_for_loads()
        self.make_change("node", "set-zone", new.name, "y")
        self.zone_of[new.name] = "y"
        self.check_zones()
        self.make_change("cluster", "set-authority", new.name)
        self.make_change("collection", "create", "s%d" % self.node_count, "--if-missing")
        self.make_change("cluster", "set-authority", self.members.members[0].name)
        self.make_change("collection", "drop", "s%d" % self.node_count, "--yes")
        self.interrupted("node", "drain", new.name)
        self.make_change("node", "rm", new.name)
        self.members.members.remove(new)
        del self.zone_of[new.name]
        self.update_seeds()
        self.check_zones()
        new.kill()
        self.story.fired("sixth")


def test_every_change_completes_whatever_happens_to_zones_and_admins(clusters, settings):
    opts = settings(rounds=1, long=0, seed=1, rate=700, json="")
    random.seed(opts.seed)
    network.need()
    site = Site(clusters, opts)
    site.story.expect_faults("zone_back", "zone_replaced", "admin_cut", "kill_admin", "kill_repair",
                             "kill_daemon", "two_admins", "sixth")
    for machine in ("clients1", "clients2"):
        Load(site.story, prefix=site.machines[machine].prefix, rate=opts.rate, deadline=5000)
    for machine in "mn":
        site.restart_daemon(machine)
    site.wait_for_loads()
    for _ in range(opts.rounds):
        stories = [site.zone_back, site.zone_replaced, site.admin_cut, site.two_admins, site.sixth]
        random.shuffle(stories)
        for play in stories:
            play()
            site.repair_all()
            site.wait_for_loads()
    for machine, daemon in site.daemons.items():
        daemon.terminate()
        assert daemon.wait(20) == 0, "the daemon on %s shuts down cleanly" % machine
    site.story.verify()
