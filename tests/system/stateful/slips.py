"""Sequences in which an admin gets names, files and directories wrong, and failovers lose erasures and renames.

Nothing predicts the outcome of these steps. kho may refuse any of them, but the properties must hold (properties.py).
The admin follows the advice of a refusal, and answers truthfully whether a person has been erased.

A step has real names. Each collection has the record MARK, which no step erases, and whose value shows which people the
collection is about. A name that is created again after a drop means the same people. One that two sites create may mean
the same people or others, and the admin says which if kho asks. A third cluster serves for trials.
"""

import random
import re
import shutil
from collections import defaultdict
from dataclasses import replace
from datetime import UTC, datetime
from itertools import product

from cluster import REAL, Cluster, put
from comparison import last_points
from harness import check, path, say
from properties import Oracle, Seen
from state import ADMIN, FAILED, FIRST_KEYS, GROUPS, PARTIAL, Collection, covers, has_objects

NAMES, MARK = ("people", "cars", "orders", "old", "new"), "3"
OLD_STEPS = 6  # A random sequence that begins on the last release takes this many steps before the upgrade.
REFUSALS = 1, 2, 3, 4, 6, 7, 10  # exit codes
SLIP_KINDS = ("write", "erase", "hold", "release", "export", "load", "create", "create_other", "create_copy", "rename", "forget",
              "drop", "purge", "undrop", "back_up", "copy_directory", "restore", "restore_all", "rehearse", "distrust", "disaster",
              "mirror", "mirror_one", "failover", "lock", "tamper")
NEW_KINDS = "create_other", "forget", "rehearse", "mirror_one", "lock"  # The last release lacks these, or does not survive them.
TAMPERINGS = "delete", "shorten", "retention", "policy", "undo", "restore_keys"
TRIED = set()  # the sequences after which the officer has erased everybody


def now():
    return datetime.now(UTC).isoformat(timespec="milliseconds")


class Slips:
    """Has one method per kind of step, which returns the exit code."""

    def __init__(self, clusters, authority, old):
        self.clusters, self.authority, self.old = clusters, authority, old  # `old` is None after the upgrade.
        self.key, self.oracle, self.now, self.output = ("--key-file", authority.key_file), Oracle(), 0, ""
        self.main, self.spare, self.is_mirrored = self.new_cluster(), None, False
        self.uses_locks = False
        self.backed_up_at = now()
        self.steps, self.authors = (), {}  # those taken so far, and the people of each value
        self.owners = defaultdict(dict)  # per cluster and directory, the people that each name has last meant
        self.vacated = defaultdict(set)  # per cluster and directory, the names that a rename has left free
        self.called = {}  # the name under which each (cluster, id) was last in use
        self.renamed, self.namesakes = set(), set()  # of people
        self.meanings = defaultdict(set)  # all the people that each name has meant anywhere
        self.saved_holds, self.saver = {}, None  # per directory, those of its last backup; the cluster of that
        self.points = defaultdict(dict)  # per directory, a Seen for each (name, number)
        self.saved = {}  # for each (name, number), its step and the erasures that the directory had by then
        self.files = {}  # a Seen for each exported file
        self.first_locked = set()  # the (name, people) of each collection that was locked under its first name

    def new_cluster(self, label="step-"):
        return Cluster(self.clusters, self.authority, "%s%d-" % (label, self.now), 1, self.old)

    def take(self, step):
        self.now, self.output, self.changes = self.now + 1, "", defaultdict(dict)
        code = getattr(self, step[0])(*step[1:])
        say("%2d %s -> %d" % (self.now, " ".join(step), code))
        self.check()

        # A clone costs more than a step, and many sequences begin alike.
        self.steps += step,
        if not self.old and self.steps not in TRIED:
            self.oracle.try_erasures(self.main)
            TRIED.add(self.steps)
        return code

    # --- The truth --------------------------------------------------------------------------------

    def locked_trash(self, cluster):
        if not any((cluster, id_) in self.oracle.locked for name, id_ in cluster.names.items() if name.startswith("kho.")):
            return []
        return [entry for entry in cluster.kho("trash", "ls", "--json").json()["trash"] if entry["locked"]]

    def read(self, cluster):
        cluster.read_map()
        infos = cluster.client(ADMIN).collections()  # This gives the client the newest map.
        locked = {info.name for info in infos if getattr(info, "locked_for", None)}
        locked |= {entry["entry"] for entry in self.locked_trash(cluster)}
        seen = {}
        for name, id_ in cluster.names.items():
            if not name.startswith("kho.") or name.startswith(("kho.hold.", "kho.trash.")):
                records = cluster.records(name)
                peoples = {self.authors[value] for value in records.values()}
                if not records and (cluster, id_) in self.oracle.holds:  # A hold lacks MARK, so its release lets it be emptied.
                    peoples = {self.oracle.seen[cluster][id_].people}
                check(len(peoples) == 1, "'%s' is about one people, but has %s" % (name, records))
                seen[id_] = Seen(name, peoples.pop(), records, name in locked)
        return seen

    def check(self):
        for cluster in filter(None, (self.main, self.spare)):
            self.oracle.check(cluster, self.read(cluster), self.changes[cluster])
            self.owners[cluster] |= {name: one.people for name, one in self.in_use(cluster).items()}
            self.called |= {(cluster, id_): one.name for id_, one in self.oracle.seen[cluster].items() if one.is_in_use}
            self.vacated[cluster] -= self.in_use(cluster).keys()
            for name, people in self.owners[cluster].items():
                self.meanings[name].add(people)

    def holds(self, cluster):
        return [one for one in self.oracle.seen[cluster].values() if one.is_hold]

    def check_holds(self, cluster, holds, people):
        """Whoever names a collection gets the holds of all its relatives, except for those that the cluster has released."""
        known = {one.name for one in self.holds(cluster)} | self.oracle.released[cluster]
        lacking = [one.name for one in holds if one.people == people and one.name not in known]
        check(not lacking or people in self.namesakes, "the command has brought all holds, but not %s" % lacking)

    def in_use(self, cluster=None):
        return {one.name: one for one in self.oracle.seen[cluster or self.main].values() if one.is_in_use}

    def tell(self, source, target, peoples=None):
        self.oracle.tell(source, target, peoples)
        names = {name: people for name, people in self.owners[source].items() if peoples is None or people in peoples}
        self.owners[target] = names | self.owners[target]
        self.vacated[target] |= self.vacated[source] & names.keys()

    def never_erased(self, one, step):
        """Returns `one` without the keys that anybody has erased before a step."""
        subjects = ",".join(erasure.subjects for erasure in self.oracle.erasures
                            if erasure.people == one.people and erasure.step < step)
        return replace(one, records={key: value for key, value in one.records.items() if not covers(subjects, key)})

    def check_copy(self, cluster, name, source):
        self.check()
        check(name in self.in_use(cluster), "the command has brought '%s'" % name)
        self.oracle.check_has(self.in_use(cluster)[name], source.records)

    def check_lock_arrives(self, cluster, name, source):
        check(self.in_use(cluster)[name].is_locked or not source.is_locked, "the copy of a locked collection is locked")

    def note_locks(self):
        """The admin expects the lock of an original to hold in the site that has taken over."""
        self.check()
        self.oracle.locked |= {(self.main, id_) for id_, one in self.oracle.seen[self.main].items()
                               if one.is_locked and one.name == one.people and (one.name, one.people) in self.first_locked}

    # --- Commands and their advice ----------------------------------------------------------------

    def run(self, *words, cluster=None):
        result = (cluster or self.main).kho(*words, expect=None, within=120)
        self.output += "$ kho %s\n%s(exit code %d)\n" % (" ".join(words), result.text[-1500:], result.code)
        self.advice = " ".join(result.text.split())
        check(result.code in (0, PARTIAL, *REFUSALS), "the command succeeds or is refused")
        check("unknown option" not in self.advice, "the command has these options")
        return result.code

    def missed(self):
        """Yields each (collection, key, whether it is erased) of the main site under an erasure that may not have reached it."""
        for one in self.oracle.seen[self.main].values():
            known = set() if one.people in self.namesakes else self.oracle.told[self.main]
            for erasure, key in product(set(self.oracle.erasures) - known, one.records):
                if not one.is_hold and erasure.people == one.people and covers(erasure.subjects, key):
                    yield one, key, erasure in self.oracle.erasures_of(one.people, key, one.records[key])

    def repeat_erasures(self):
        """Returns whether no erased record is left."""
        for people, key in sorted({(one.people, key) for one, key, is_erased in self.missed() if is_erased}):
            names = [name for name, owner in self.owners[self.main].items() if owner == people]
            if not any(self.erase(name, key) == 0 for name in names):
                return False
        self.check()
        return True

    def answer(self, people):
        """Returns the option that says truthfully how these people relate to all their namesakes, or None."""
        has_homonym = any(len(meant) > 1 for meant in self.meanings.values() if people in meant)
        return "--unrelated" if people not in self.namesakes else None if has_homonym else "--same-people"

    def advised(self, *words, cluster=None, people=None):
        """Runs a command until it is no longer refused, or gives no further advice. `people` are those of a restore."""
        code = self.run(*words, cluster=cluster)
        advisable = "--accept-new", "--accept-lost-source", "--erase-again", "--reinstate", people and self.answer(people)
        options = [option for option in filter(None, advisable) if code in REFUSALS and option in self.advice and option not in words]

        # The admin does not consent to a point with erased records. Only a write can have given a copy a new registration.
        if not options or "restore an earlier point" in self.advice or "to keep a new registration" in self.advice:
            return code
        if options[0] == "--erase-again" and not all(is_erased for _, _, is_erased in self.missed()):
            options = options[1:] or options
        if options[0] == "--reinstate" and not self.repeat_erasures():
            return code
        return self.advised(*words, options[0], cluster=cluster, people=people)

    # --- Records ----------------------------------------------------------------------------------

    def store(self, name, people, keys):
        value = "step-%d" % self.now
        self.authors[value], self.changes[self.main][name] = people, ",".join(keys)
        self.main.client(ADMIN).collections()
        for number, key in enumerate(keys):
            put(self.main.client(ADMIN), Collection(people, name, {}), key, value, number)

    def write(self, name, key):
        one = self.in_use()[name]
        outcome = self.main.call(ADMIN, lambda client: self.store(name, one.people, [key]))
        check(outcome == ("ELOCKED" if one.is_locked and key in one.records else "OK"), "only a lock refuses a write: " + outcome)
        return 0 if outcome == "OK" else FAILED

    def erase(self, name, subject):
        code = self.run("erase", name, "--literal", REAL[subject], "--receipt", "receipts", "--accept-absent",
                        *["--group"] * (subject in GROUPS))
        if code == 0:
            self.oracle.note_erasure(self.main, self.owners[self.main][name], subject, self.now)
        return code

    def hold(self, name, key):
        return self.run("hold", "add", "case-%d" % self.now, name, "--literal", REAL[key])

    def release(self, case):
        return self.run("hold", "release", case, "--yes")

    def export(self, name, file):
        code = self.run("export", name, file, *["--accept-ragged", "--literal"] * file.endswith(".csv"))
        if code == 0:
            self.files[file] = self.in_use()[name]
        return code

    def load(self, file, name):
        """Imports a file of the same people, however old it is."""
        self.changes[self.main][name] = ",".join(self.files[file].records)
        options = ["--header", "--key", "1", "--literal"] * file.endswith(".csv")
        code = self.run("import", name, file, "--yes", *options)
        if code in (0, PARTIAL):
            source = self.files[file]
            self.check_copy(self.main, name, source if code == 0 else self.never_erased(source, self.now))
        return code

    # --- Locks ------------------------------------------------------------------------------------

    def lock(self, name):
        one = self.in_use()[name]
        code = self.run("collection", "set", name, "--locked-for", "10y", "--yes")
        if code == 0 and not one.is_locked:
            self.oracle.locked.add((self.main, self.main.names[name]))
            self.first_locked |= {(name, name)} if name == one.people and name not in self.renamed else set()
        return code

    def tamper(self, name, how):
        """Tries to get round a lock, in a way that no other step has."""
        if how == "policy":
            with open(path("unlocked.conf"), "w") as file:
                file.write(re.sub(r"(?m)^locked-for.*\n", "", self.main.kho("policy", "export").out.decode()))
        code = self.run(*{"delete": ("del", name, "--literal", REAL[MARK]),
                          "shorten": ("collection", "set", name, "--locked-for", "1s", "--yes"),
                          "retention": ("collection", "set", name, "--retention", "1s", "--yes"),
                          "policy": ("policy", "apply", "unlocked.conf", "--yes"),
                          "undo": ("undo", "backups", name, "--since", self.backed_up_at, "--until", now(), *self.key, "--yes"),
                          "restore_keys": ("restore", "backups", name, "--literal", REAL[FIRST_KEYS[0]], *self.key, "--yes")}[how])
        check(code in REFUSALS or how in ("undo", "restore_keys"), "the lock refuses that")
        self.changes[self.main][name] = FIRST_KEYS[0] if how == "restore_keys" else ""
        return code

    # --- Names ------------------------------------------------------------------------------------

    def _create(self, name, people, keys, *options):
        code = self.run("collection", "create", name, "--separator", "/", *["--objects"] * has_objects(people), *options)
        if code == 0:
            self.store(name, people, [*keys, MARK])
        return code

    def create(self, name):
        """Under a name that a rename has left free, the admin means other people."""
        people = self.owners[self.main].get(name, name)
        if name in self.vacated[self.main]:
            people = "others-%d" % self.now
        elif name not in self.owners[self.main] and people in self.authors.values():
            self.namesakes.add(people)
        return self._create(name, people, FIRST_KEYS)

    def create_other(self, name):
        """Only another site has used the name, for other people."""
        return self._create(name, "others-%d" % self.now, FIRST_KEYS)

    def create_copy(self, name, original):
        return self._create(name, self.owners[self.main][original], [], "--copy-of", original)

    def _naming(self, name):
        return "--yes", *["--take-over"] * (name in self.in_use())

    def rename(self, name, new):
        one, code = self.in_use()[name], self.advised("collection", "rename", name, new, *self._naming(new))
        if code == 0:
            self.vacated[self.main].add(name)
            self.renamed.add(one.people)
        return code

    def forget(self, name):
        return self.run("trash", "forget", name, "--yes")

    def drop(self, name):
        return self.run("collection", "drop", name, "--yes")

    def purge(self, name):
        self.changes[self.main][name] = "gone"
        return self.run("collection", "drop", name, "--permanent", "--yes")

    def undrop(self, name, new):
        return self.advised("collection", "undrop", name, *["--as", new] * (new != name), *self._naming(new))

    # --- Backups ----------------------------------------------------------------------------------

    def back_up(self):
        code = self.advised("backup", "create", "backups", *self.key)
        if code in REFUSALS and "kho cluster fence" in self.advice and self.spare:
            self.run("cluster", "fence", "--yes", cluster=self.spare)
            code = self.advised("backup", "create", "backups", *self.key)
            self.run("cluster", "unfence", "--yes", cluster=self.spare)
        if code in (0, PARTIAL):
            self.tell(self.main, "backups")
            self.backed_up_at = now()
            self.saved_holds["backups"], self.saver = self.holds(self.main), self.main
        for name, last in last_points().items():
            for number in map(str, range(1, last + 1)):
                self.points["backups"].setdefault((name, number), self.in_use().get(name))
                self.saved.setdefault((name, number), (self.now, set(self.oracle.told["backups"])))
        return code

    def copy_directory(self):
        shutil.copytree(path("backups"), path("outdated"))
        self.points["outdated"] = dict(self.points["backups"])
        self.saved_holds["outdated"] = self.saved_holds["backups"]
        self.tell("backups", "outdated")
        return 0

    def restore(self, directory, name, number, new):
        point = self.points[directory][name, number]
        code = self.advised("restore", directory, name, "--point", number, *["--as", new] * (new != name), *self.key,
                            *self._naming(new), people=point.people)
        if code in (0, PARTIAL):
            self.tell(directory, self.main, {point.people})
        if code == 0 or "has had no backup since" in self.advice:
            self.check_copy(self.main, new, point)
        if code == 0 and not self.old:
            self.check_holds(self.main, self.saved_holds[directory], point.people)
        return code

    def rehearse(self, name, number, new):
        """Restores a point in a test cluster, and erases everybody there, which must not reach any other cluster."""
        point, test = self.points["backups"][name, number], self.new_cluster("test-")
        code = self.advised("restore", "backups", name, "--point", number, *["--as", new] * (new != name), *self.key, "--yes",
                            cluster=test, people=point.people)
        if code == 0:
            self.oracle.tell("backups", test, {point.people})
            self.oracle.check(test, self.read(test), {})
            self.oracle.check_has(self.in_use(test)[new], point.records)
            self.check_holds(test, self.saved_holds["backups"], point.people)

            for group in GROUPS:
                kept = [*self.holds(test), *(one for one in self.in_use(test).values() if one.is_locked)]
                is_held = any(covers(group, key) for one in kept for key in one.records)
                erased = self.run("erase", new, "--literal", "--group", REAL[group], "--accept-absent", "--receipt", "trial", cluster=test)
                check(bool(erased) == is_held, "only a hold or a lock prevents an erasure")
            if self.saver is self.main:
                check(self.run("backup", "create", "backups", *self.key, cluster=test) in REFUSALS, "the directory stays the site's")
        test.destroy()
        return code

    def restore_all(self, directory, *options):
        """Restores the whole directory in the main site, which may have some of its names."""
        before = self.in_use().keys()
        code = self.advised("restore", directory, *self.key, "--yes", *options)
        if code in (0, PARTIAL):
            self.main.read_map()
            self.tell(directory, self.main, {point.people for (name, _), point in self.points[directory].items()
                                             if name in self.main.names.keys() - before})
        return code

    def distrust(self, name, number):
        """The admin suspects a theft, restores a point without the later erasures, and ends the quarantine."""
        point, (step, trusted) = self.points["backups"][name, number], self.saved[name, number]
        code = self.advised("restore", "backups", name, "--point", number, "--distrust-erasures-after", number, *self.key,
                            *self._naming(name))
        if code in REFUSALS:
            return code

        self.oracle.distrust(point.people, trusted)
        self.tell("backups", self.main, {point.people})
        self.check_copy(self.main, name, point)
        check(self.never_erased(point, step).records.items() <= self.in_use()[name].records.items(),
              "the records of the distrusted erasures have returned")
        check(self.run("collection", "reopen", name, "--yes") == 0, "the quarantine ends")
        return code

    def start_anew(self):
        """The main site is lost, and an empty cluster replaces it."""
        self.main.destroy()
        self.main = self.new_cluster()
        return 0

    def disaster(self, directory):
        """The main site is lost, and a new cluster is restored."""
        self.start_anew()
        code = self.advised("restore", directory, *self.key, "--yes")
        if code in (0, PARTIAL):
            self.tell(directory, self.main)
        self.check()
        for name, one in self.in_use().items():
            last = max(int(number) for saved, number in self.points[directory] if saved == name)
            self.oracle.check_has(one, self.points[directory][name, str(last)].records)
            self.check_lock_arrives(self.main, name, self.points[directory][name, str(last)])
        self.note_locks()
        return code

    # --- The other site ---------------------------------------------------------------------------

    def sync(self, *names):
        """After a failover or a disaster, this takes over. The admin joins the namesakes that are about the same people."""
        self.spare = self.spare or self.new_cluster()
        self.changes[self.spare] = dict.fromkeys(NAMES, "all")
        words = "mirror", "sync", "--to", self.spare.seeds, "--take-over"
        code = self.advised(*words, *names)
        same = [name for name in re.findall(r"--same-people (\w+)'", self.advice)
                if code in REFUSALS and self.answer(self.in_use()[name].people) == "--same-people"]
        if same and self.advised(*words, "--same-people", *same) == 0:
            code = self.advised(*words, *names)

        if code == 0:
            copied = {name: one for name, one in self.in_use().items() if name in names or not names}
            peoples = {one.people for one in copied.values()}
            self.tell(self.main, self.spare, peoples if names else None)
            self.oracle.tell(self.spare, self.main, peoples)
            for name, one in copied.items():
                self.check_copy(self.spare, name, one)
                self.check_lock_arrives(self.spare, name, one)
                self.check_holds(self.spare, self.holds(self.main), one.people)
        return code

    def mirror(self):
        code = self.sync()
        self.is_mirrored = code == 0
        return code

    def mirror_one(self, name):
        return self.sync(name)

    def failover(self):
        """It loses whatever has happened since the last mirror."""
        self.run("cluster", "fence", "--yes")
        code = self.advised("mirror", "promote", "--yes", cluster=self.spare)
        if code not in REFUSALS:
            self.main, self.spare, self.is_mirrored = self.spare, self.main, False
        self.run("cluster", "unfence", "--yes")
        self.note_locks()
        return code

    def upgrade(self):
        self.old = None
        for cluster in filter(None, (self.main, self.spare)):
            cluster.upgrade()
            check(self.run("repair", cluster=cluster) == 0, "the repair after the upgrade succeeds")
        return 0

    # --- Random sequences -------------------------------------------------------------------------

    def choices(self):
        """Returns the weight of each kind of step, and its possible arguments."""
        live, owners, seen = self.in_use(), self.owners[self.main], self.oracle.seen[self.main].values()
        trash = sorted({self.called.get((self.main, id_)) for id_, one in self.oracle.seen[self.main].items()
                        if not one.is_in_use} - {None})
        used = {name for names in self.owners.values() for name in names}
        erased = sorted({key for erasure in self.oracle.erasures for key in FIRST_KEYS if covers(erasure.subjects, key)})

        def names(people):
            """Prefers the names of the same people."""
            return [*NAMES, *[name for name in NAMES if owners.get(name, people) == people] * 2]

        # kho takes two sites' collections with one name for unrelated once either has been renamed.
        creatable = [name for name in NAMES if name not in live and (name in owners or name not in self.renamed)]
        locked = {name for name, one in live.items() if one.is_locked}
        is_saved = len(self.points["backups"]) > 0
        kinds = {
            "write": (2, product(live, [*FIRST_KEYS, *erased * 3])),
            "erase": (7, product([*live, *live, *trash], [*FIRST_KEYS, *GROUPS])),
            "hold": (1.5, [(name, key) for name in live for key in live[name].records if key != MARK]),
            "release": (1, [(one.name.split(".")[2],) for one in seen if one.is_hold]),
            "export": (1, [(name, "%d.%s" % (self.now + 1, suffix)) for name in live for suffix in ("kho", "csv")
                           if not has_objects(live[name].people)]),
            "load": (3, [(file, name) for file, name in product(self.files, live) if self.files[file].people == live[name].people]),
            "create": (4, [(name,) for name in creatable for _ in range(4 if name in used else 1)]),
            "create_other": (5, [(name,) for name in sorted(used - owners.keys())]),
            "create_copy": (2, [(new, name) for name in live for new in names(live[name].people) if new not in live]),
            "forget": (2, product(sorted(self.vacated[self.main]))),
            "rename": (5, [(name, new) for name in live for new in names(live[name].people)
                           if new != name and live[name].people not in self.namesakes]),
            "drop": (2, product(live)),
            "purge": (0.7, product(live)),
            "undrop": (3, [(name, new) for name in trash for new in names(owners.get(name))]),
            "back_up": (4, [()] * bool(live)),
            "copy_directory": (2, [()] * (is_saved and not self.points["outdated"])),
            "restore": (6, [(directory, name, number, new) for directory, points in self.points.items()
                            for (name, number), point in points.items() for new in names(point.people)]),
            "restore_all": (2, [(directory,) for directory, points in self.points.items() if points]),
            "rehearse": (1.5, [(name, number, new) for name, number in self.points["backups"] for new in (name, name, "trial")]),
            "distrust": (1.5, [(name, number) for (name, number), point in self.points["backups"].items()
                               if any(erasure.people == point.people for erasure in self.oracle.erasures)]),
            "disaster": (1, [(directory,) for directory, points in self.points.items() if points]),
            "mirror": (2 if self.is_mirrored else 4, [()] * bool(live)),
            "mirror_one": (1.5, product(live)),
            "failover": (5, [()] * self.is_mirrored),
            "lock": (8 * self.uses_locks, product(sorted(live.keys() - locked))),
            "tamper": (6, product(sorted(locked), TAMPERINGS)),
        }
        return {kind: choice for kind, choice in kinds.items() if not (self.old and kind in NEW_KINDS)}

    def sequence(self, seed, length):
        """Yields a beginning that gives the slips something to work on, and then `length` random steps."""
        dice = random.Random("slips %d" % seed)
        self.uses_locks = seed % 4 == 1  # A lock prevents many other steps.
        first = dice.choice(("people", "people", "orders"))
        yield "create", first
        yield from (step for step in (("create", "cars"), ("export", first, "first." + dice.choice(("kho", "csv"))), ("back_up",),
                                      ("mirror",)) if dice.random() < 0.7 and step[:2] != ("export", "orders"))

        for count in range(length):
            if self.old and count == OLD_STEPS:
                yield "upgrade",
            kinds = {kind: (weight, list(arguments)) for kind, (weight, arguments) in self.choices().items()}
            kind, = dice.choices(list(kinds), [weight * bool(arguments) for weight, arguments in kinds.values()])
            yield kind, *dice.choice(kinds[kind][1])
