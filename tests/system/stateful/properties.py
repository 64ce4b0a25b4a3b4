"""Five properties of erasures and locks, which must hold in the real clusters after every step:

1. No erased record is readable in any relative.
2. No other record is lost.
3. No person who has a hold is erased, and no released hold returns.
4. An officer can erase every person who has no hold.
5. No locked record is changed or lost. This one comes before the first and the fourth.

The oracle shares none of kho's rules, so it also finds a fault on which the model and the product agree. It knows only
what the admin knows: which *people* each collection is about, which erasures have succeeded, and where those have been
copied to. It gets all records from the clusters, and dates each by its value, which names the step that has written it.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from cluster import REAL
from harness import check
from state import ADMIN, OFFICER, covers


@dataclass(frozen=True)
class Seen:
    """A real collection, hold or entry of the trash."""

    name: str  # in the cluster's map
    people: str
    records: dict
    is_locked: bool = False

    @property
    def is_hold(self):
        return self.name.startswith("kho.hold.")

    @property
    def is_in_use(self):
        return not self.name.startswith("kho.")


@dataclass(eq=False)
class Erasure:
    people: str
    subjects: str
    step: int
    kept: set = field(default_factory=set)  # each (key, value) that the admin takes for a new registration


class Oracle:
    def __init__(self):
        self.seen = defaultdict(dict)  # per cluster, a Seen for each id
        self.erasures = []  # all that have succeeded, in any cluster
        self.told = defaultdict(set)  # the erasures that have reached each cluster and each backup directory
        self.undated = {"first"}  # the values that are older than every erasure, as far as anybody knows
        self.forged = set()  # each (people, key) for which a thief has written an entry
        self.holds = set()  # each (cluster, id) that is or was a hold
        self.released = defaultdict(set)  # per cluster, the names of the holds that it has released
        self.tried = None  # the state in which the officer has last erased
        self.locked = set()  # each (cluster, id) that the admin has locked, for longer than any sequence takes

    def note_erasure(self, cluster, people, subjects, step):
        held = [key for one in self.seen[cluster].values() if one.is_hold and one.people == people
                for key in one.records if covers(subjects, key)]
        check(not held, "no held person is erased, but a hold has %s" % held)

        self.erasures.append(Erasure(people, subjects, step))
        self.told[cluster].add(self.erasures[-1])

    def tell(self, source, target, peoples=None):
        """A failover can lose an erasure, so only a backup, a restore and a mirror carry it on."""
        self.told[target] |= {erasure for erasure in self.told[source] if peoples is None or erasure.people in peoples}

    def distrust(self, people, trusted=frozenset()):
        """The admin declares that the other erasures of these people need no longer hold anywhere."""
        for told in self.told.values():
            told -= {erasure for erasure in told if erasure.people == people} - trusted

    def erasures_of(self, people, key, value):
        written = 0 if value in self.undated else int(value.removeprefix("step-"))
        return {erasure for erasure in self.erasures
                if erasure.people == people and covers(erasure.subjects, key) and written < erasure.step}

    def check_has(self, one, records):
        """Only an erasure of its own people, or a thief's forgery, excuses the lack of a record. Nothing does in a hold."""
        lost = [key for key, value in records.items() if one.records.get(key) != value and
                (one.is_hold or not ((one.people, key) in self.forged or self.erasures_of(one.people, key, value)))]
        check(not lost, "only erased records are lost, but '%s' (%s) lacks %s" % (one.name, one.people, lost))

    def check_locks(self, cluster, seen):
        """Checks the fifth property, from which no step is exempt."""
        for id_, old in self.seen[cluster].items():
            if (cluster, id_) in self.locked:
                new = seen.get(id_)
                check(new and new.is_locked, "'%s' is still in the cluster, and still locked" % old.name)
                check(old.records.items() <= new.records.items(),
                      "no locked record changes, but '%s' had %s, and has %s" % (old.name, old.records, new.records))

    def check(self, cluster, seen, changes):
        """Checks the first two properties. `seen` has the cluster's collections after a step, and `changes` has the
        subjects that the step is meant to change or delete in each name. The subject "gone" allows a permanent drop."""
        self.check_locks(cluster, seen)
        for one in seen.values():
            revived = [key for key, value in one.records.items()
                       for erasure in self.erasures_of(one.people, key, value) & self.told[cluster]
                       if (key, value) not in erasure.kept]
            check(one.is_hold or one.is_locked or not revived, "no erased record is readable, but '%s' has %s" % (one.name, revived))

        for id_, old in self.seen[cluster].items():
            if changes.get(old.name) != "gone":
                check(id_ in seen, "'%s' is still in the cluster or in its trash" % old.name)
                changed = changes.get(seen[id_].name, "")
                self.check_has(seen[id_], {key: value for key, value in old.records.items() if not covers(changed, key)})

        returned = [one.name for one in seen.values() if one.name in self.released[cluster]]
        check(not returned, "a released hold stays released, but the cluster has %s" % returned)
        self.released[cluster] |= {old.name for id_, old in self.seen[cluster].items() if old.is_hold and not seen[id_].is_hold}
        self.seen[cluster] = seen
        self.holds |= {(cluster, id_) for id_, one in seen.items() if one.is_hold}

    def try_erasures(self, cluster):
        """Checks the fourth property. It depends only on the collections in the map, and on the nodes that run."""
        state = cluster, cluster.map["collections"], [node.running() for node in cluster.nodes.values()]
        seen = self.seen[cluster].values()

        # No erasure begins in a released hold. If nothing else is left of its people, the admin must empty the trash.
        peoples = {one.people for id_, one in self.seen[cluster].items() if (cluster, id_) not in self.holds}
        peoples -= {one.people for one in seen if one.is_locked}
        if state != self.tried and any(one.records for one in seen):
            cluster.in_clone(lambda clone: check_everybody_can_be_erased(clone, seen, peoples))
            self.tried = state


def erase_family(cluster, relatives, keys):
    """Lets the officer try one relative after another, of which a dropped one can get no new grant."""
    for one in sorted(relatives, key=lambda one: not one.is_in_use):
        if one.is_in_use:
            cluster.kho("grant", "add", OFFICER, one.name, "erase", "--purpose", "work", "--until", "1y")
        party = OFFICER if any(other.is_in_use for other in relatives) else ADMIN
        cluster.disconnect(party)

        # The clone has just restarted, so a successful erasure would wait 10 s for the clocks, unless its deadline comes first.
        for timeout in 0.1, 0.3, 1, 3, 30:
            outcome = cluster.call(party, lambda client: client.erase(one.name, [REAL[key] for key in keys], timeout=timeout))
            if outcome == "OK":
                return
            if outcome == "EDENIED":
                break


def check_everybody_can_be_erased(cluster, seen, peoples):
    """Erases all persons without a hold, for one people at a time. `cluster` is a clone, and `seen` has its collections."""
    expected = {one.name: one.records for one in seen}
    for people in sorted(peoples):
        members = [one for one in seen if one.people == people]
        relatives = [one for one in members if not one.is_hold]
        keys = {key for one in relatives for key in one.records} - {key for one in members if one.is_hold for key in one.records}
        if not keys:
            continue

        erase_family(cluster, relatives, sorted(keys))
        expected |= {one.name: {key: value for key, value in one.records.items() if key not in keys} for one in relatives}
        for name, records in expected.items():
            found = cluster.records(name)
            check(found == records, "after the officer's erasure of %s of the people '%s', '%s' must have %s, but has %s" % (
                sorted(keys), people, name, sorted(records), sorted(found)))
