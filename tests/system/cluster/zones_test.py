"""Do reads stay linearizable, and does every change of the nodes come to its end, whatever happens to
zones and admins? Five nodes in three zones, two machines of clients that write and read all the time,
two of admins, each in a network namespace of its own. A whole zone is lost and comes back, or is lost
for good and replaced; an admin is cut off in the middle of a change; two admins work at once; a sixth
node comes, changes its zone, and goes. Two daemons of repairs run all the time. They, `kho repair` and
the admin's tool are killed at random points of each change. Every operation is judged.

    zones_test.py BIN [--rounds 10] [--long 1] [--seed N] [--rate N] [--json FILE]

With --long 1 nothing is left out: changes that are otherwise just made are interrupted, too.
"""

import random
import subprocess
import time

from harness import KHO, check, cleanups, done, options, path, say
from history import Load, Story
from members import Member, Members
import network

given = options(rounds=1, long=0, seed=1, rate=700, json="")
random.seed(given.seed)
network.need()

ZONES = {"a": "x", "b": "x", "c": "y", "d": "y", "e": "z"}
machines = {name: network.Machine(name) for name in (*ZONES, "f", "clients1", "clients2", "m", "n")}
zone_of = dict(ZONES)  # by node, as the map should have it
made = 0


def node_on(machine, name):
    """A new folder on that machine, served at a port that nobody had."""
    global made
    made += 1
    member = Member(name, "%s:%d" % (machine.host, 7700 + made), prefix=machine.prefix,
                    options=("--insecure",))
    member.machine = machine
    return member


members = Members([node_on(machines[name], name) for name in ZONES], zones=ZONES.values())
story = Story("zones", members, given.seed, given.json)
story.expect_faults("zone_back", "zone_replaced", "admin_cut", "kill_admin", "kill_repair",
                    "kill_daemon", "two_admins", "sixth")


def admin(machine, *words):
    """Under way on a machine of the admins. Where it copies it does so as fast as it goes: a busy
    machine would keep it waiting for its services."""
    copies = words[0] == "repair" or words[:2] in [("node", verb) for verb in (
        "drain", "undrain", "replace", "reweight")]
    if copies and "--pace" not in words:
        words += ("--pace", "none")
    return subprocess.Popen([*machines[machine].prefix, KHO, "--cluster", members.cluster, "--deadline",
                             "5s", *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


daemons = {}


def watch(machine):
    """A daemon of repairs on a machine of the admins, in the place of the one that was there."""
    old = daemons.get(machine)
    if old is not None:
        check(old.poll() is None, "the daemon on %s still runs: %s" % (machine, old.returncode))
        old.kill()
        old.wait()
        story.fired("kill_daemon")
    with open(path("daemon-" + machine), "ab") as log:
        daemons[machine] = subprocess.Popen(
            [*machines[machine].prefix, KHO, "--cluster", members.cluster, "repair", "--watch",
             "--every", "1s", "--pace", "none"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def end_daemons():
    for daemon in daemons.values():
        daemon.kill()
        daemon.wait()


def through(machine, *words):
    """Until it is done, in two minutes at most: what is under way from before is brought to its end on
    the way."""
    end = time.monotonic() + 120
    while True:
        process = admin(machine, *words)
        text = process.communicate(timeout=60)[0].decode()
        if process.returncode == 0:
            return
        why = "" if time.monotonic() < end else members.kho("status", "--why", expect=None).text
        check(time.monotonic() < end, "%s goes through: %s\n%s" % (words, text, why))
        time.sleep(0.1)


def interrupted(*words):
    """One admin's tool, a daemon and another's repair are killed at random moments; then it is run
    again."""
    for name, process in (("kill_admin", admin("m", *words)), ("kill_repair", admin("n", "repair"))):
        time.sleep(random.random() ** 2 * 0.8)
        if process.poll() is None:
            process.kill()
            story.fired(name)
        process.communicate()
        if name == "kill_admin":
            time.sleep(random.random() ** 2 * 0.4)
            watch(random.choice("mn"))
    through(random.choice("mn"), *words)


def changed(*words):
    """Interrupted only where there is time for all of it."""
    if given.long:
        interrupted(*words)
    else:
        through(random.choice("mn"), *words)


def seeds():
    """Where clients and admins begin from now on: some nodes are gone."""
    members.cluster = story.cluster = ",".join(member.address for member in members)


def nodes_in(zone):
    return [member for member in members if zone_of[member.name] == zone]


def go_on():
    for load in story.loads:
        story.under_load(load, 60)


def whole():
    """Nobody lacks anything: the next story may take a zone away."""
    for member in members:
        check(member.running(), "%s runs" % member.name)
    through("m", "repair")
    told = members.kho("status", "--json", expect=0).json()
    check("moving" not in told, "no change is left over: %s" % told.get("moving"))


def zone_back():
    zone = random.choice("xyz")
    say("zone %s is lost and comes back" % zone)
    for member in nodes_in(zone):
        member.kill()
    go_on()
    for member in nodes_in(zone):
        member.start()
    story.fired("zone_back")


def zone_replaced():
    zone = random.choice("xyz")
    say("zone %s is lost for good and replaced" % zone)
    lost = nodes_in(zone)
    for member in lost:
        member.kill()
    go_on()
    home = members.kho("cluster", "map", "--json").json()["home"]
    if home in [member.name for member in lost]:
        through("m", "node", "home", next(m.name for m in members if m not in lost), "--force")
    for old in lost:
        new = node_on(old.machine, "%s%d" % (old.name[0], made + 1))
        new.start()
        interrupted("node", "replace", old.name, new.name, new.address)
        members.members[members.members.index(old)] = new
        zone_of[new.name] = zone_of.pop(old.name)
        seeds()
        go_on()
    story.fired("zone_replaced")


def admin_cut():
    member = random.choice(members.members)
    say("an admin is cut off while %s is drained" % member.name)
    process = admin("m", "node", "drain", member.name, "--pace", "2M")
    time.sleep(random.random())
    machines["m"].cut(random.choice(("in", "out")))
    go_on()
    # The other one goes on with it, or takes it back.
    through("n", "node", random.choice(("drain", "undrain")), member.name)
    machines["m"].heal()
    process.communicate(timeout=60)
    story.fired("admin_cut")
    interrupted("node", "undrain", member.name)


def two_admins():
    first, second = random.sample(members.members, 2)
    say("two admins work on %s and %s at once" % (first.name, second.name))
    changes = [("node", "reweight", first.name, str(random.randrange(50, 200))),
               random.choice((("node", "drain", second.name), ("collection", "create", "t%d" % made)))]
    both = [admin(machine, *words) for machine, words in zip("mn", changes)]
    for process in both:
        process.communicate(timeout=120)
    for process, machine, words in zip(both, "nm", changes):
        if process.returncode != 0:
            through(machine, *words)
    interrupted("node", "reweight", first.name, "100")
    interrupted("node", "undrain", second.name)
    changed("collection", "drop", "t%d" % made, "--yes", "--if-there")
    story.fired("two_admins")


def keep_to_zones():
    """No two replicas of a partition share a zone: there are as many zones as replicas."""
    told = members.kho("cluster", "map", "--json").json()
    check({node["name"]: node["zone"] for node in told["nodes"]} == zone_of,
          "the map has their zones: %s" % zone_of)
    for number, row in enumerate(told["partitions"]):
        zones = {told["nodes"][place]["zone"] for place in row}
        check(len(row) == 3 and len(zones) == 3, "partition %d keeps to the zones: %s" % (number, row))


def sixth():
    say("a sixth node comes, changes its zone, and goes")
    new = node_on(machines["f"], "f%d" % (made + 1))
    new.start()
    interrupted("node", "add", new.name, new.address, "--zone", "z")
    members.members.append(new)
    zone_of[new.name] = "z"
    seeds()
    go_on()
    changed("node", "zone", new.name, "y")
    zone_of[new.name] = "y"
    keep_to_zones()
    changed("node", "home", new.name)
    changed("collection", "create", "s%d" % made, "--if-missing")
    changed("node", "home", members.members[0].name)
    changed("collection", "drop", "s%d" % made, "--yes", "--if-there")
    interrupted("node", "drain", new.name)
    changed("node", "remove", new.name)
    members.members.remove(new)
    del zone_of[new.name]
    seeds()
    keep_to_zones()
    new.kill()
    story.fired("sixth")


for machine in ("clients1", "clients2"):
    Load(story, prefix=machines[machine].prefix, rate=given.rate, deadline=5000)
cleanups.append(end_daemons)
for machine in "mn":
    watch(machine)
go_on()
for number in range(given.rounds):
    stories = [zone_back, zone_replaced, admin_cut, two_admins, sixth]
    random.shuffle(stories)
    for tell in stories:
        tell()
        whole()
        go_on()
for machine, daemon in daemons.items():
    daemon.terminate()
    check(daemon.wait(20) == 0, "the daemon on %s leaves in order" % machine)
story.verdict()
done()
