"""Reads stay linearizable and every membership change completes, whatever happens to zones and
admins.

The test has five nodes in three zones, two client machines that read and write continuously, and
two admin machines, each in its own network namespace. A whole zone is lost and returns, or is
permanently lost and replaced. An admin is partitioned during a change. Two admins work at once. A
sixth node joins, changes its zone, and leaves. Two repair daemons run throughout. The daemons, `kho
repair` and the admin command are killed at random points of each change. Every operation is
checked.

    zones_test.py BIN [--rounds 10] [--long 1] [--seed N] [--rate N] [--json FILE]

With --long 1, the test also interrupts the changes that otherwise run undisturbed.
"""

import random
import subprocess
import time

from harness import KHO, STATUS, check, cleanups, done, options, path, say
from history import Load, Story
from members import Member, Members
import network

opts = options(rounds=1, long=0, seed=1, rate=700, json="")
random.seed(opts.seed)
network.need()

ZONES = {"a": "x", "b": "x", "c": "y", "d": "y", "e": "z"}
machines = {name: network.Machine(name) for name in (*ZONES, "f", "clients1", "clients2", "m", "n")}
zone_of = dict(ZONES)  # the zone that the map should have for each node
node_count = 0


def node_on(machine, name):
    """Creates a node on the machine, with a new data directory and an unused port."""
    global node_count
    node_count += 1
    member = Member(name, "%s:%d" % (machine.host, 7700 + node_count), prefix=machine.prefix,
                    options=("--insecure",))
    member.machine = machine
    return member


members = Members([node_on(machines[name], name) for name in ZONES], zones=ZONES.values(), mode="register")
story = Story("zones", members, opts.seed, opts.json)
story.expect_faults("zone_back", "zone_replaced", "admin_cut", "kill_admin", "kill_repair",
                    "kill_daemon", "two_admins", "sixth")


def admin(machine, *args):
    """Starts a command on an admin machine. Copying is not throttled, because on a busy machine the
    throttle would keep yielding to the clients."""
    copies = args[0] == "repair" or args[:2] in [("node", verb) for verb in (
        "drain", "undrain", "replace", "reweight")]
    if copies and "--max-rate" not in args:
        args += ("--max-rate", "unlimited")
    return subprocess.Popen([*machines[machine].prefix, KHO, "--cluster", members.cluster,
                             "--deadline", "5s", *args],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


daemons = {}


def restart_daemon(machine):
    """Starts a repair daemon on an admin machine, and kills the previous one there."""
    old = daemons.get(machine)
    if old is not None:
        check(old.poll() is None, "the daemon on %s still runs: %s" % (machine, old.returncode))
        old.kill()
        old.wait()
        story.fired("kill_daemon")
    with open(path("daemon-" + machine), "ab") as log:
        daemons[machine] = subprocess.Popen(
            [*machines[machine].prefix, KHO, "--cluster", members.cluster, "repair", "--watch",
             "--interval", "1s", "--max-rate", "unlimited"],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def end_daemons():
    for daemon in daemons.values():
        daemon.kill()
        daemon.wait()


def run_until_success(machine, *args):
    """Retries a command for up to two minutes until it succeeds. The command also completes any
    earlier change."""
    end = time.monotonic() + 120
    while True:
        process = admin(machine, *args)
        text = process.communicate(timeout=60)[0].decode()
        if process.returncode == 0:
            return
        why = "" if time.monotonic() < end else members.kho(*STATUS, "--why", expect=None).text
        check(time.monotonic() < end, "%s succeeds: %s\n%s" % (args, text, why))
        time.sleep(0.1)


def interrupted(*args):
    """Kills the command, a daemon and another admin's repair at random moments. Then runs the
    command again until it succeeds."""
    for name, process in (("kill_admin", admin("m", *args)), ("kill_repair", admin("n", "repair"))):
        time.sleep(random.random() ** 2 * 0.8)
        if process.poll() is None:
            process.kill()
            story.fired(name)
        process.communicate()
        if name == "kill_admin":
            time.sleep(random.random() ** 2 * 0.4)
            restart_daemon(random.choice("mn"))
    run_until_success(random.choice("mn"), *args)


def make_change(*args):
    """Runs a command until it succeeds, and interrupts it first only with --long 1."""
    if opts.long:
        interrupted(*args)
    else:
        run_until_success(random.choice("mn"), *args)


def update_seeds():
    """Sets the seed addresses to the current nodes, because some nodes are gone."""
    members.cluster = story.cluster = ",".join(member.address for member in members)


def nodes_in(zone):
    return [member for member in members if zone_of[member.name] == zone]


def wait_for_loads():
    for load in story.loads:
        story.wait_for_progress(load, 60)


def repair_all():
    """Repairs all replicas, so that the next story may take a zone down."""
    for member in members:
        check(member.running(), "%s runs" % member.name)
    run_until_success("m", "repair")
    report = members.kho(*STATUS, "--json", expect=0).json()
    check("rebalancing" not in report,
          "no rebalance is in progress: %s" % report.get("rebalancing"))


def zone_back():
    zone = random.choice("xyz")
    say("zone %s is lost and comes back" % zone)
    for member in nodes_in(zone):
        member.kill()
    wait_for_loads()
    for member in nodes_in(zone):
        member.start()
    story.fired("zone_back")


def zone_replaced():
    zone = random.choice("xyz")
    say("zone %s is permanently lost and replaced" % zone)
    lost = nodes_in(zone)
    for member in lost:
        member.kill()
    wait_for_loads()
    authority = members.kho("cluster", "map", "--json").json()["authority"]
    if authority in [member.name for member in lost]:
        run_until_success("m", "cluster", "set-authority",
                          next(m.name for m in members if m not in lost), "--force")
    for old in lost:
        new = node_on(old.machine, "%s%d" % (old.name[0], node_count + 1))
        new.start()
        interrupted("node", "replace", old.name, new.name, new.address)
        members.members[members.members.index(old)] = new
        zone_of[new.name] = zone_of.pop(old.name)
        update_seeds()
        wait_for_loads()
    story.fired("zone_replaced")


def admin_cut():
    member = random.choice(members.members)
    say("an admin is cut off while %s is drained" % member.name)
    process = admin("m", "node", "drain", member.name, "--max-rate", "2M")
    time.sleep(random.random())
    machines["m"].cut(random.choice(("in", "out")))
    wait_for_loads()
    # The other admin completes the drain or reverts it.
    run_until_success("n", "node", random.choice(("drain", "undrain")), member.name)
    machines["m"].heal()
    process.communicate(timeout=60)
    story.fired("admin_cut")
    interrupted("node", "undrain", member.name)


def two_admins():
    first, second = random.sample(members.members, 2)
    say("two admins work on %s and %s at once" % (first.name, second.name))
    changes = [("node", "reweight", first.name, str(random.randrange(50, 200))),
               random.choice((("node", "drain", second.name),
                              ("collection", "create", "t%d" % node_count)))]
    both = [admin(machine, *args) for machine, args in zip("mn", changes)]
    for process in both:
        process.communicate(timeout=120)
    for process, machine, args in zip(both, "nm", changes):
        if process.returncode != 0:
            run_until_success(machine, *args)
    interrupted("node", "reweight", first.name, "100")
    interrupted("node", "undrain", second.name)
    make_change("collection", "drop", "t%d" % node_count, "--yes", "--if-exists")
    story.fired("two_admins")


def check_zones():
    """Checks that no two replicas of a partition share a zone. There are as many zones as
    replicas."""
    report = members.kho("cluster", "map", "--json").json()
    check({node["name"]: node["zone"] for node in report["nodes"]} == zone_of,
          "the map has the expected zones: %s" % zone_of)
    for number, row in enumerate(report["partitions"]):
        zones = {report["nodes"][index]["zone"] for index in row}
        check(len(row) == 3 and len(zones) == 3,
              "partition %d has one replica per zone: %s" % (number, row))


def sixth():
    say("a sixth node joins, changes its zone, and leaves")
    new = node_on(machines["f"], "f%d" % (node_count + 1))
    new.start()
    interrupted("node", "add", new.name, new.address, "--zone", "z")
    members.members.append(new)
    zone_of[new.name] = "z"
    update_seeds()
    wait_for_loads()
    make_change("node", "set-zone", new.name, "y")
    zone_of[new.name] = "y"
    check_zones()
    make_change("cluster", "set-authority", new.name)
    make_change("collection", "create", "s%d" % node_count, "--if-missing")
    make_change("cluster", "set-authority", members.members[0].name)
    make_change("collection", "drop", "s%d" % node_count, "--yes", "--if-exists")
    interrupted("node", "drain", new.name)
    make_change("node", "remove", new.name)
    members.members.remove(new)
    del zone_of[new.name]
    update_seeds()
    check_zones()
    new.kill()
    story.fired("sixth")


for machine in ("clients1", "clients2"):
    Load(story, prefix=machines[machine].prefix, rate=opts.rate, deadline=5000)
cleanups.append(end_daemons)
for machine in "mn":
    restart_daemon(machine)
wait_for_loads()
for number in range(opts.rounds):
    stories = [zone_back, zone_replaced, admin_cut, two_admins, sixth]
    random.shuffle(stories)
    for play in stories:
        play()
        repair_all()
        wait_for_loads()
for machine, daemon in daemons.items():
    daemon.terminate()
    check(daemon.wait(20) == 0, "the daemon on %s shuts down cleanly" % machine)
story.verify()
done()
