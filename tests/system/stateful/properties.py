"""Four properties of erasures, which must hold in the real clusters after every step:

1. No erased record is readable in any relative.
2. No other record is lost.
3. No person who has a hold is erased.
4. An officer can erase every person who has no hold.

The oracle shares none of the model's rules, so it also finds a fault on which the model and the product agree. It knows
only what the admin knows: the steps, which erasures have succeeded, and which data set each collection belongs to. It
reads all records from the clusters, and dates each by its value, which names the step that has written it.
"""

from dataclasses import dataclass, field

from cluster import REAL
from comparison import last_points
from harness import check
from recovery import is_time
from state import ADMIN, OFFICER, covers, original, reaches, related

RESTORING_KINDS = "restore", "take_over", "copy", "distrust", "restore_cluster"
REWRITING_KINDS = "restore_keys", "undo", "replace", "import_file"  # These store old values as new records.


@dataclass(frozen=True)
class Seen:
    """A real collection, hold or entry of the trash."""

    name: str  # in the cluster's map
    dataset: str
    records: dict

    @property
    def is_hold(self):
        return self.name.startswith("kho.hold.")

    @property
    def is_in_use(self):
        return not self.name.startswith("kho.")


@dataclass(eq=False)
class Erasure:
    dataset: str  # an original, or a copy in which release 0.4.0 has erased alone
    subjects: str
    step: int
    rewritten: set = field(default_factory=set)  # each (key, value) that a site has stored again before it knew of this


def changed_keys(step, dataset):
    """Returns the subjects that a step is meant to change or delete in the data set's collection in use."""
    kind, *words = step
    if kind == "delete" and words[1] == dataset or kind == "restore_keys" and words[0] == dataset:
        return words[2]
    if kind == "import_file" and words[0] == dataset:
        return words[1]
    return "all" if kind == "expire" or kind == "undo" and words[0] == dataset else ""


class Oracle:
    def __init__(self):
        self.now = 0
        self.seen = {}  # per cluster, a Seen for each id
        self.erasures = []  # all that have succeeded, in any cluster
        self.binding = {}  # the erasures that bind a cluster, and those that bind only one (cluster, id)
        self.saved = set()  # the erasures that a backup has saved
        self.points = {}  # the records of each (name, number)
        self.imports, self.forged, self.distrusted = set(), set(), set()  # of values, (dataset, key) and data sets
        self.written = set()  # each (dataset, key) that the current step has written

    # --- What has happened ------------------------------------------------------------------------

    def note_erasure(self, cluster, dataset, subjects, is_old):
        held = [key for one in self.seen[cluster].values() if one.is_hold and reaches(dataset, one.dataset)
                for key in one.records if covers(subjects, key)]
        check(not held, "no held person is erased, but a hold has %s" % held)

        self.erasures.append(Erasure(dataset if is_old else original(dataset), subjects, self.now + 1))
        self.binding.setdefault(cluster, set()).add(self.erasures[-1])

    def note_backup(self, cluster):
        self.saved |= self.binding.get(cluster, set())

    def _trusted(self, erasures):
        return {erasure for erasure in erasures if erasure.dataset not in self.distrusted}

    def _note_step(self, step, main, spare, before):
        """A failover can lose an erasure, so only a mirror and a restore carry it to another cluster."""
        kind, binding, now = step[0], self.binding.setdefault(main, set()), self.seen[main]
        if kind == "forge":
            self.forged.add(step[2:])
        elif kind == "import_file":
            self.imports.add("step-%d" % self.now)
        elif kind == "distrust":
            self.distrusted.add(step[1])
            binding -= {erasure for erasure in binding if erasure.dataset == step[1]}
        elif kind == "mirror":
            self.binding[spare] = self._trusted(self.binding.get(spare, ())) | binding

        # The backups' erasures bind what a restore creates. They bind the whole family if that is new to the cluster.
        for id_ in now.keys() - before.keys() if kind in RESTORING_KINDS else ():
            self.binding[main, id_] = self._trusted(self.saved)
            if not any(related(one.dataset, now[id_].dataset) for one in before.values()):
                binding |= {erasure for erasure in self.binding[main, id_] if erasure.dataset == now[id_].dataset}

        for id_, one in now.items() if kind in REWRITING_KINDS else ():
            if one.is_in_use and one.dataset == step[1]:
                for erasure in set(self.erasures) - self._binding(main, id_):
                    erasure.rewritten |= one.records.items()

    def _note_points(self, main, before):
        """A step that takes several points of a collection takes the last one after its changes."""
        earlier, later = ({one.name: one.records for one in seen.values()} for seen in (before, self.seen[main]))
        for name, last in last_points().items():
            for number in range(1, last + 1):
                self.points.setdefault((name, number), (later if number == last else earlier).get(name))

    def _binding(self, cluster, id_):
        return self.binding.get(cluster, set()) | self.binding.get((cluster, id_), set())

    def _erases(self, erasure, dataset, key, value):
        """A file is older than every erasure, as far as anybody knows."""
        written = 0 if value == "first" or value in self.imports else int(value.removeprefix("step-"))
        return reaches(erasure.dataset, dataset) and covers(erasure.subjects, key) and written < erasure.step

    # --- The properties ---------------------------------------------------------------------------

    def look(self, cluster):
        """Takes over what the comparison has just read from a cluster."""
        self.seen[cluster] = {cluster.names[name]: Seen(name, dataset, cluster.contents[name])
                              for name, dataset in cluster.datasets.items()}

    def check(self, step, main, spare, source_of):
        """Checks the first two properties after a step. `source_of` returns the (name, number) of the point that
        the admin has asked for, given the data set of a restored collection."""
        self.now += 1
        before = dict(self.seen)
        clusters = [cluster for cluster in (main, spare) if cluster]
        for cluster in clusters:
            self.look(cluster)
        self._note_step(step, main, spare, before.get(main, {}))
        self._note_points(main, before.get(main, {}))

        for cluster in clusters:
            self._check_nothing_is_revived(cluster)
            self._check_nothing_has_vanished(step, cluster, before.get(cluster, {}), cluster is main)
        self._check_copies_are_whole(step, main, spare, before.get(main, {}), source_of)
        self.written.clear()

    def _check_nothing_is_revived(self, cluster):
        for id_, one in self.seen[cluster].items():
            revived = [key for key, value in one.records.items() for erasure in self._binding(cluster, id_)
                       if self._erases(erasure, one.dataset, key, value) and (key, value) not in erasure.rewritten]
            check(one.is_hold or not revived, "no erased record is readable, but '%s' has %s" % (one.name, revived))

    def _check_has(self, one, records):
        """Only an erasure in its family, or a thief's forgery, excuses the lack of a record. Nothing does in a hold."""
        def is_excused(key, value):
            return (one.dataset, key) in self.forged or any(self._erases(erasure, one.dataset, key, value) for erasure in self.erasures)

        lost = [key for key, value in records.items()
                if one.records.get(key) != value and (one.is_hold or not is_excused(key, value))]
        check(not lost, "only erased records are lost, but '%s' (%s) lacks %s" % (one.name, one.dataset, lost))

    def _check_nothing_has_vanished(self, step, cluster, before, is_main):
        for id_, old in before.items():
            check(id_ in self.seen[cluster], "'%s' is still in the cluster or in its trash" % old.name)
            one = self.seen[cluster][id_]
            if not (one.is_in_use and step[0] == "mirror" and not is_main):
                changed = changed_keys(step, one.dataset) if one.is_in_use and (is_main or step[0] == "expire") else ""
                self._check_has(one, {key: value for key, value in old.records.items() if not covers(changed, key) and
                                      not (one.is_in_use and (one.dataset, key) in self.written)})

    def _check_copies_are_whole(self, step, main, spare, before, source_of):
        """true_history.py judges a restore to a time."""
        in_use = {id_: one for id_, one in self.seen[main].items() if one.is_in_use}
        for id_, one in in_use.items():
            if step[0] == "mirror":
                self._check_has(next(copy for copy in self.seen[spare].values() if copy.name == one.name), one.records)
            elif step[0] == "replace" and id_ not in before:
                self._check_has(one, next(old for old in before.values() if old.name == one.name).records)
            elif step[0] in RESTORING_KINDS and id_ not in before and (source := source_of(one.dataset)):
                self._check_has(one, self.points[source])


def requested_point(model, step):
    """Returns the `source_of` of Oracle.check(). Call this before the model takes the step."""
    def identify(dataset, point):
        return None if is_time(point) else (model.point_of(dataset, point).name, model.point_of(dataset, point).number)

    if step[0] == "restore_cluster":
        return {dataset: identify(dataset, "latest") for dataset in model.backups.points if len(step) == 1}.get
    source = identify(*step[1:3]) if step[0] in RESTORING_KINDS else None
    return lambda dataset: source


def erase_family(cluster, relatives, keys):
    """Lets the officer try one relative after another, of which a dropped one can get no new grant."""
    for one in sorted(relatives, key=lambda one: (not one.is_in_use, one.dataset)):
        if one.is_in_use:
            cluster.kho("grant", "add", OFFICER, one.name, "erase", "--purpose", "work", "--until", "1y")
        party = OFFICER if any(other.is_in_use for other in relatives) else ADMIN
        cluster.disconnect(party)

        # The clone has just restarted, so a successful erasure would wait 10 s for the clocks, unless its deadline comes first.
        for timeout in 1, 30:
            if cluster.call(party, lambda client: client.erase(one.name, [REAL[key] for key in keys], timeout=timeout)) == "OK":
                return


def check_everybody_can_be_erased(cluster, seen):
    """Erases all persons without a hold, one family at a time. `cluster` is a clone, and `seen` has its collections."""
    expected = {one.name: one.records for one in seen}
    for family in sorted({original(one.dataset) for one in seen}):
        members = [one for one in seen if related(one.dataset, family)]
        relatives = [one for one in members if not one.is_hold]
        keys = {key for one in relatives for key in one.records} - {key for one in members if one.is_hold for key in one.records}
        if not keys:
            continue

        erase_family(cluster, relatives, sorted(keys))
        expected |= {one.name: {key: value for key, value in one.records.items() if key not in keys} for one in relatives}
        for name, records in expected.items():
            found = cluster.records(name)
            check(found == records, "after the officer's erasure of %s in the family of '%s', '%s' must have %s, but has %s" % (
                sorted(keys), family, name, sorted(records), sorted(found)))
