"""What the guides promise about two sites and one backup directory, as a small model without I/O.

The model follows the runbook and the guides to backups, restores, mirrors, the trash, holds, erasure and policy in
node/doc. If it disagrees with the product, either the product or a guide is wrong.

Each public method of Model is one kind of step. Its arguments are words, and it returns the expected
outcome: an exit code, or the name of a call's error. The only windows are those that the guides
state. A copy lacks what has happened since it was taken, and a withdrawal exits with 8 while a node
is down. No collection is renamed, so a name also identifies its data set. The time "t5" is just
before step 5.
"""

import dataclasses
from copy import deepcopy
from dataclasses import dataclass, field

NAMES = "people", "orders"
OBJECTS = "orders"  # This collection holds objects, for which the guides promise the same as for records.
KEYS = "1/a", "1/b", "2/a", "2/b"
GROUPS = "1", "2"
SERVICES = "registry", "tax", "dpo"
JOBS = "backup", "mirror"  # Each is a service whose grants have its name as their purpose.
ADMIN, OTHER_ADMIN = "lan", "minh"
SETTINGS = {"retention": "off", "quota": "off", "keep-deletes": "1d", "expiry": "off", "audit": "on",
            "compression": "lz4"}
GRANTS = {"registry": "list,write", "tax": "read", "dpo": "erase", "backup": "list", "mirror": "list"}
SHORT_RETENTION = "1s"  # The step `expire` waits until it has passed for all records.
NOT_FOUND, USAGE, PARTIAL = 1, 2, 8  # exit codes


def covers(subject, key):
    """A subject is a key, a group, or "all"."""
    return subject in ("all", key, key.partition("/")[0])


def implied(rights):
    """Returns the set of rights that a grant such as "list,write" gives."""
    given = set(rights.split(",")) - {""}
    return given | {"read"} if given & {"list", "write"} else given


@dataclass(frozen=True)
class Record:
    value: str
    written: int  # the number of the step, which stands for the version


@dataclass(frozen=True)
class State:
    """What a key has had since a step."""

    step: int
    record: Record = None  # None after a deletion
    writer: str = field(default=None, compare=False)
    undone: tuple = field(default=(None, 0), compare=False)  # the writer and the start that an undo has selected


@dataclass
class Collection:
    """An ordinary collection, or the copy of a hold."""

    name: str  # for a hold, that of its source
    records: dict
    settings: dict = field(default_factory=dict)
    grants: dict = field(default_factory=dict)  # the rights of each service
    mirrored: bool = False
    identity: int = 0  # the step that has created this collection
    source: tuple = None  # for a mirror's copy, the identities of its source's site and collection
    trusted: set = None  # for a backup point, the entries of the ledger that were saved by then
    log: list = field(default_factory=list)  # a (key, State) for each change since its creation
    # For a backup point: its site's identity, its step, and the State of each key in its file.
    site: int = None
    saved_at: int = None
    changes: dict = None
    turn: int = None  # for a backup point, how many times its name had got another collection

    def states(self):
        return {key: State(record.written, record) for key, record in self.records.items()}

    def repeat_withdrawals(self, before, now):
        """Narrows each grant that the source of this copy has removed or narrowed."""
        for service, rights in list(before.grants.items()):
            if implied(rights) - implied(now.grants.get(service, "")):
                self.restrict(service, now.grants.get(service, ""))

    def restrict(self, service, bound):
        """Leaves a service only the rights that `bound` gives too."""
        own = self.grants.get(service, "")
        if implied(own) - implied(bound):
            common = implied(own) & implied(bound) & {*own.split(","), *bound.split(",")}
            common |= implied(own) & implied(bound) - implied(",".join(common))
            self.grants[service] = ",".join(right for right in ("read", "list", "write", "erase") if right in common)
            if not common:
                del self.grants[service]

    def common_grants(self, source):
        """Returns the grants that both this copy and its source give."""
        common = dataclasses.replace(source, grants=dict(source.grants))
        for service in source.grants:
            common.restrict(service, self.grants.get(service, ""))
        return common.grants


@dataclass
class Site:
    """One cluster. Its deep copy also stands for a signed policy."""

    identity: int = 0  # the step that has created this cluster
    collections: dict = field(default_factory=dict)  # by name
    trash: list = field(default_factory=list)  # with the latest entry last
    holds: dict = field(default_factory=dict)  # by case
    released: dict = field(default_factory=dict)  # the holds in the trash, by case
    ledger: set = field(default_factory=set)  # of (name, subject, step)
    revoked: set = field(default_factory=set)
    generations: dict = field(default_factory=dict)  # per name, how many data sets its own has superseded
    quarantined: set = field(default_factory=set)  # of names
    restored_to: str = "latest"  # the time of the last restore of the cluster that has created a collection
    down: str = None  # the node that is stopped
    unlogged: int = 0  # the latest step in which its audit logs may have had a gap
    followed: dict = field(default_factory=dict)  # per name, the source of its latest copy
    offered: "Site" = None  # the source's policy, which waits for the promotion
    shared: "Site" = None  # the policy from which this site was last promoted

    def trashed(self, name):
        return [entry for entry in self.trash if entry.name == name]

    def ruler(self, name):
        """Returns the collection that has the name's rules, which may be in the trash, or None."""
        return self.collections.get(name) or next(reversed(self.trashed(name)), None)

    def has_had(self, name):
        return self.ruler(name) is not None

    def generation(self, name):
        """Returns None if the site has nothing of the name's data set."""
        holds = *self.holds.values(), *self.released.values()
        known = self.has_had(name) or self.entries(name) or any(hold.name == name for hold in holds)
        return self.generations.get(name, 0) if known else None

    def entries(self, name):
        return {entry for entry in self.ledger if entry[0] == name}

    def at_stake(self, name):
        """Tells whether the ledger suppresses a record that no erasure has deleted."""
        return any(self.without_erased(name, collection.records) != collection.records
                   for collection in (*self.collections.values(), *self.trash) if collection.name == name)

    def rights(self, party, collection):
        """Returns what a party may do with a collection or a hold."""
        if party in self.revoked:
            return set()
        is_hold = any(collection is hold for hold in self.holds.values())
        if party in (ADMIN, OTHER_ADMIN):
            return {"read", "list"} if is_hold else {"read", "list", "write", "erase"}
        rights = implied(collection.grants.get(party, ""))
        if collection.name in self.quarantined and not is_hold:
            rights &= {"erase"}
        return rights & {"read", "list"} if is_hold or collection.mirrored else rights

    def serves(self, job):
        """Tells whether a job's own certificate can read all that the job copies."""
        names = ({*self.collections} | {hold.name for hold in self.holds.values()} |
                 {name for name, _, _ in self.ledger})
        return bool(names) and all(self.has_had(name) and job in self.ruler(name).grants for name in names)

    def without_erased(self, name, records):
        return {key: record for key, record in records.items()
                if not any(erased == name and covers(subject, key) and record.written < step
                           for erased, subject, step in self.ledger)}

    def apply_ledger(self, name, subject="all"):
        """Erases from every copy that is not a hold."""
        for collection in *self.collections.values(), *self.trash, *self.released.values():
            if collection.name == name:
                collection.records = self.without_erased(name, collection.records) | {
                    key: record for key, record in collection.records.items() if not covers(subject, key)}

    def install(self, incoming):
        """Gives a collection its name. A collection that has the name goes to the trash, and the name
        keeps its grants and settings."""
        replaced = self.collections.get(incoming.name)
        if replaced:
            incoming.grants, replaced.grants = replaced.grants, {}
            incoming.settings = dict(replaced.settings)
            self.trash.append(replaced)
        incoming.records = self.without_erased(incoming.name, incoming.records)
        self.collections[incoming.name] = incoming

    def withdrawal(self):
        """Returns the exit code of a command that withdraws access."""
        return PARTIAL if self.down else 0


@dataclass
class Backups:
    points: dict = field(default_factory=dict)  # a list of collections per name, with point 1 first
    writers: dict = field(default_factory=dict)  # per name, the identity of the site that wrote the latest point
    policy: Site = None  # the newest, with the records of its holds
    policies: dict = field(default_factory=dict)  # per name, the newest whose cluster has had it or its holds
    ledgers: dict = field(default_factory=dict)  # the entries per name and generation
    generations: dict = field(default_factory=dict)  # per name, that of the newest policy
    revoked: set = field(default_factory=set)

    def entries(self, name, generation):
        """Returns the entries that this generation of the data set has not distrusted."""
        return {entry for (of, number), entries in self.ledgers.items() if of == name and number >= generation
                for entry in entries}


def saving_first(restore):
    """Lets a restore take the points that it needs. That saves only its own collection, so a backup follows it."""
    def step(model, name, point, *arguments):
        if model.is_unsaved(name, point):
            return USAGE
        count = model.points_taken(name, point, restore.__name__ == "take_over")
        if count == 0:
            return restore(model, name, point, *arguments)
        for _ in range(count):
            model._add_point(name)
            model._save_ledger(name)
        outcome = restore(model, name, point, *arguments)
        model.back_up()
        return outcome
    return step


class Model:
    """The services use the site `main`, and the mirror writes to `spare`. A promotion swaps them."""

    def __init__(self):
        self.now = self.distrusted_at = 0
        self.held, self.forged = set(), set()  # each (name, key) that has ever had a hold, or a forged entry
        self.main, self.spare, self.backups = Site(), Site(identity=-1), Backups()
        for name in NAMES:
            records = {key: Record("first", 0) for key in KEYS}
            self.main.collections[name] = Collection(name, records, dict(SETTINGS), dict(GRANTS))
        self.turns = {name: [] for name in NAMES}  # the step and the identity of each collection that has served it
        self._note_turns()

    def _note_turns(self):
        for name, collection in self.main.collections.items():
            identity = self.main.identity, collection.identity
            if not self.turns[name] or self.turns[name][-1][1] != identity:
                self.turns[name].append((self.now, identity))

    def take(self, step):
        self.now += 1
        sites = self.main, self.spare
        before = [(one, dict(one.records)) for site in sites for one in (*site.collections.values(), *site.trash)]
        for site in sites:
            if site.down or any(one.settings["audit"] == "off" for one in site.collections.values()):
                site.unlogged = self.now
        outcome = getattr(self, step[0])(*step[1:])
        self._note_turns()
        writer = step[1] if step[0] in ("write", "delete", "erase") else ADMIN
        for one, records in before if step[0] != "undo" else ():
            one.log += [(key, State(self.now, one.records.get(key), writer)) for key in KEYS
                        if one.records.get(key) != records.get(key)]
        return outcome

    def _refusal(self, party, collection, *rights):
        if party in self.main.revoked:
            return "ECERTREVOKED"
        return None if self.main.rights(party, collection) & set(rights) else "EDENIED"

    # --- Records ----------------------------------------------------------------------------------

    def write(self, party, name, key):
        collection = self.main.collections[name]
        if refusal := self._refusal(party, collection, "write"):
            return refusal
        collection.records[key] = Record("step-%d" % self.now, self.now)
        return "OK"

    def delete(self, party, name, key):
        collection = self.main.collections[name]
        if refusal := self._refusal(party, collection, "write", "erase"):
            return refusal
        if not collection.records.pop(key, None):  # It writes a tombstone nevertheless.
            collection.log.append((key, State(self.now, None, party)))
        return "OK"

    def erase(self, party, name, subject):
        if refusal := self._refusal(party, self.main.ruler(name), "erase"):
            return refusal
        if any(hold.name == name and covers(subject, key)
               for hold in self.main.holds.values() for key in hold.records):
            return "EHELD"
        self.main.ledger.add((name, subject, self.now))
        self.main.apply_ledger(name, subject)
        return "OK"

    def forge(self, party, name, key):
        """A stolen key writes an entry that is dated just after the record, and deletes nothing."""
        self.main.ledger.add((name, key, self.main.collections[name].records[key].written + 0.5))
        self.forged.add((name, key))
        return "OK"

    def expire(self):
        """Runs in both sites. Holds, the trash and a mirror's copies are exempt."""
        for site in self.main, self.spare:
            for collection in site.collections.values():
                if collection.settings["retention"] == SHORT_RETENTION and not collection.mirrored:
                    collection.records = {}
        return 0

    def sweep(self):
        """Runs in both sites, and changes no object."""
        return 0

    # --- The policy -------------------------------------------------------------------------------

    def grant(self, service, target, rights):
        """The target is a name or a case."""
        grants = (self.main.holds.get(target) or self.main.collections[target]).grants
        narrows = implied(grants.get(service, "")) - implied(rights)
        grants[service] = rights
        return self.main.withdrawal() if narrows else 0

    def revoke_grant(self, service, target):
        del (self.main.holds.get(target) or self.main.ruler(target)).grants[service]
        return self.main.withdrawal()

    def revoke_certificate(self, party):
        self.main.revoked.add(party)
        return self.main.withdrawal()

    def set(self, name, setting, value):
        self.main.collections[name].settings[setting] = value
        return 0

    def hold(self, case, name, subject):
        records = self.main.collections[name].records
        self.main.holds[case] = Collection(name, {key: records[key] for key in records if covers(subject, key)})
        self.held |= {(name, key) for key in self.main.holds[case].records}
        return 0

    def release(self, case):
        self.main.released[case] = self.main.holds.pop(case)
        return self.main.withdrawal()

    # --- The trash --------------------------------------------------------------------------------

    def drop(self, name):
        self.main.trash.append(self.main.collections.pop(name))
        return self.main.withdrawal()

    def undrop(self, name):
        """Takes over if a collection has the name."""
        takes_over = name in self.main.collections
        entry = self.main.trashed(name)[-1]
        self.main.trash = [other for other in self.main.trash if other is not entry]
        entry.mirrored, entry.source = False, None
        erased = entry.records.keys() - self.main.without_erased(name, entry.records).keys()
        for other in self.main.trashed(name):
            other.records = self.main.without_erased(name, other.records) | {
                key: record for key, record in other.records.items() if key not in erased}
        self.main.install(entry)
        return self.main.withdrawal() if takes_over else 0

    # --- Backups ----------------------------------------------------------------------------------

    def backup_is_refused(self):
        """Tells whether an undrop has brought back a collection that the other site's backups have replaced."""
        return any(point.identity == collection.identity and self.backups.writers[name] != self.main.identity
                   for name, collection in self.main.collections.items()
                   for point in self.backups.points.get(name, ()))

    def _add_point(self, name):
        points, point = self.backups.points.setdefault(name, []), deepcopy(self.main.collections[name])
        self._note_turns()
        point.site, point.saved_at, point.turn = self.main.identity, self.now, len(self.turns[name])
        is_incremental = points and (points[-1].site, points[-1].identity) == (point.site, point.identity)
        point.changes = dict(point.log[len(points[-1].log):]) if is_incremental else point.states()
        points.append(point)
        self.backups.writers[name] = self.main.identity

    def _turns_around(self, name, time):
        """Returns the turns of the name at the last point before a time, at that time, and at the next point or now."""
        points, turns = self.backups.points[name], self.turns[name]
        base, *later = points[sum(one.saved_at < time for one in points) - 1:]
        return base.turn, sum(step < time for step, _ in turns), later[0].turn if later else len(turns)

    def is_unsaved(self, name, point):
        """Tells whether the collection that the services used at a time has not been saved between getting its name
        and that time. An earlier point has the records of another collection, so the restore must be refused."""
        if point[0] != "t":
            return False
        saved, then, _ = self._turns_around(name, int(point[1:]))
        return saved != then

    def is_evident(self, name, time):
        """Tells whether the backups and the cluster show which collection had the name at a time. Otherwise a
        restore may be refused although it could be right, or may lack any trace of a collection."""
        saved, then, after = self._turns_around(name, time)
        has_trace = name in self.main.collections or self.backups.points[name][-1].saved_at >= time
        return saved == after or (saved + 1 == then == after and has_trace)

    def _saved(self, name, point):
        """Returns the collection at a point, at the latest one, or with the last saved states before a time. Those
        are of the collection that the services used then, from all of its points since it got the name."""
        points = self.backups.points[name]
        if point[0] != "t":
            return points[-1 if point == "latest" else int(point) - 1]

        time = int(point[1:])
        own = [one for one in points if one.turn == self._turns_around(name, time)[1]]
        base = [one for one in own if one.saved_at < time][-1]
        states = base.states()
        for later in own:
            if later.saved_at >= time:
                states |= {key: state for key, state in later.changes.items() if state.step < time}
        return dataclasses.replace(base, records={key: state.record for key, state in states.items() if state.record})

    def back_up(self):
        for name in self.main.collections:
            self._add_point(name)
        self.backups.policy = deepcopy(self.main)
        for name in NAMES:
            holds = *self.main.holds.values(), *self.main.released.values()
            if self.main.has_had(name) or any(hold.name == name for hold in holds):
                self.backups.policies[name] = self.backups.policy
        for name in NAMES:
            self._save_ledger(name)
        self.backups.revoked |= self.main.revoked
        return 0

    def _save_ledger(self, name):
        backups, generation = self.backups, self.main.generation(name)
        if generation is not None:
            backups.generations[name] = generation
            backups.ledgers.setdefault((name, generation), set()).update(self.main.entries(name))
        if name in self.main.collections:
            backups.points[name][-1].trusted = backups.entries(name, generation)

    def _adopt_generation(self, name):
        if self.main.generation(name) is None:
            self.main.generations[name] = self.backups.generations.get(name, 0)
        return self.main.generations.get(name, 0)

    def _adopt_erasures(self, name):
        """Stores the backup's ledger. The runbook says to repeat an erasure that a collection in use
        has missed, so that collection keeps its records until it is replaced."""
        self.main.ledger |= self.backups.entries(name, self._adopt_generation(name))

    def _adopt_revocations(self):
        """Returns whether that has withdrawn access."""
        is_new = not self.backups.revoked <= self.main.revoked
        self.main.revoked |= self.backups.revoked
        return is_new

    def _adopt_holds(self, name):
        self._adopt_generation(name)
        for case, hold in self.backups.policies[name].holds.items():
            if hold.name == name and case not in self.main.holds and case not in self.main.released:
                self.main.holds[case] = deepcopy(hold)

    def _restore(self, name, point, generation=None):
        site, policy = self.main, self.backups.policies[name]
        saved = self._saved(name, point)
        incoming = Collection(name, dict(saved.records), identity=self.now)
        if not site.has_had(name):
            incoming.settings = dict((policy.ruler(name) or saved).settings)
            incoming.grants = dict(policy.collections[name].grants) if name in policy.collections else {}
            site.quarantined |= policy.quarantined & {name}
            self._adopt_holds(name)
        elif name not in site.collections:
            dropped = site.ruler(name)
            incoming.settings, incoming.grants, dropped.grants = dict(dropped.settings), dropped.grants, {}
        if generation:
            site.generations[name] = generation
        else:
            self._adopt_erasures(name)
        site.install(incoming)
        site.apply_ledger(name)

    def restore(self, name, point):
        """Restores a collection that the cluster lacks."""
        if self.is_unsaved(name, point):
            return USAGE
        self._restore(name, point)
        return self.main.withdrawal() if self._adopt_revocations() else 0

    def points_taken(self, name, point, takes_over):
        """A restore by time that replaces records takes a point if the last is too old, and one before a take-over."""
        last = self.backups.points[name][-1]
        if self.is_unsaved(name, point):
            return 0
        if point[0] != "t" or (last.site, last.identity) != (self.main.identity, self.main.collections[name].identity):
            return 0
        return (last.saved_at < int(point[1:])) + takes_over

    @saving_first
    def take_over(self, name, point):
        """Restores a collection in place of the present one."""
        self._restore(name, point)
        self._adopt_revocations()
        return self.main.withdrawal()

    def distrust(self, name, point):
        """Restores a point, and keeps only the erasures that were saved by then."""
        site, takes_over = self.main, name in self.main.collections
        generation = 1 + max(site.generations.get(name, 0), *(number for of, number in self.backups.ledgers if of == name))
        site.ledger = site.ledger - site.entries(name) | self.backups.points[name][int(point) - 1].trusted
        self._restore(name, point, generation)
        site.quarantined.add(name)
        self.distrusted_at = self.now
        return site.withdrawal() if self._adopt_revocations() or takes_over else 0

    def reopen(self, name):
        self.main.quarantined.remove(name)
        return 0

    @saving_first
    def restore_keys(self, name, point, subject):
        erasures = Site(ledger=self.main.ledger | self.backups.entries(name, self.main.generation(name)))
        withdraws = self._adopt_revocations()
        saved = self._saved(name, point).records
        named = {key: record for key, record in saved.items() if covers(subject, key)}
        restored, records = erasures.without_erased(name, named), self.main.collections[name].records
        if self.main.collections[name].settings["retention"] == SHORT_RETENTION:
            restored = {}
        for key, record in restored.items():
            if key not in records or records[key].value != record.value:
                records[key] = Record(record.value, self.now)
        if not named or restored != named:
            return NOT_FOUND
        return self.main.withdrawal() if withdraws else 0

    def restore_cluster(self, time="latest"):
        lacking = [name for name, policy in self.backups.policies.items()
                   if name in policy.collections and not self.main.has_had(name)]
        if any(self.is_unsaved(name, time) for name in lacking):
            return USAGE
        if lacking:
            self.main.restored_to = time
        elif time != self.main.restored_to:
            return USAGE

        for name, policy in self.backups.policies.items():
            if self.main.has_had(name):
                continue
            if name in policy.collections:
                self._restore(name, time)
            else:
                self._adopt_holds(name)
        for name in NAMES:
            self._adopt_erasures(name)
        return self.main.withdrawal() if self._adopt_revocations() else 0

    # --- Undo -------------------------------------------------------------------------------------

    def undo_points(self, name, since):
        """Returns the collection's own points, from the last one before the step `since`. There may be none."""
        own = [point for point in self.backups.points.get(name, ())
               if (point.site, point.identity) == (self.main.identity, self.main.collections[name].identity)]
        earlier = sum(point.saved_at < since for point in own)
        return own[earlier - 1:] if earlier else []

    def undo(self, name, since, until, writer):
        """The writer "all" needs no archive. An undo saves only its own collection, so a backup follows it."""
        period = range(int(since[1:]), int(until[1:]))
        self._add_point(name)
        self._save_ledger(name)
        points = self.undo_points(name, period.start)
        code = max(self._undo_key(name, key, period, writer, *points) for key in KEYS)
        self.main.collections[name].log += [
            (key, State(self.now, record, ADMIN, (writer, period.start))) for key in KEYS
            if (record := self.main.collections[name].records.get(key)) != points[-1].records.get(key)]
        self.back_up()
        return PARTIAL if self.main.down else code

    def _undo_key(self, name, key, period, writer, base, *later):
        collection = self.main.collections[name]
        erasures = Site(ledger=self.backups.entries(name, self.main.generation(name)))

        def is_selected(state):
            return state.step in period and writer in ("all", state.writer)

        def is_erased(record):
            return record and not erasures.without_erased(name, {key: record})

        written = [state for of, state in collection.log[len(base.log):] if of == key]
        saved = [state for state in written if any(point.changes.get(key) == state for point in later)]
        written = [state for state in written
                   if writer == "all" or state.undone[0] != writer or state.undone[1] <= period.start]
        if not any(map(is_selected, saved + written[-1:] if writer == "all" else written)):
            return 0
        # Only the archive knows of the writes that were never saved.
        good = [base.states().get(key, State(0))] + [
            state for state in written[:-1]
            if (state in saved and state.step < period.start if writer == "all" else not is_selected(state))]
        earlier = [good[0], *(state for state in saved if state.step <= good[-1].step)][-1]
        present, gone = collection.records.get(key), is_erased(earlier.record) or is_erased(good[-1].record)
        wanted = None if gone or collection.settings["retention"] == SHORT_RETENTION else earlier.record
        is_same = present and earlier.record and present.value == earlier.record.value
        if not is_selected(written[-1]):
            return PARTIAL if gone and is_same else 0
        if earlier != good[-1] and (not is_erased(good[-1].record) if good[-1].record else wanted) or is_erased(present):
            return PARTIAL
        if not wanted:
            collection.records.pop(key, None)
        elif not is_same:
            collection.records[key] = Record(wanted.value, self.now)
        return 0

    # --- The mirror -------------------------------------------------------------------------------

    def outdated(self):
        """Returns the spare site's own collections that an admin must drop before it becomes a mirror.
        The main site either lacks them, or has undropped the collection that their promotion replaced."""
        sources = {name: (self.main.identity, original.identity) for name, original in self.main.collections.items()}
        return [name for name, collection in self.spare.collections.items() if not self._follows(collection) and
                (name not in sources or sources[name] == self.spare.followed.get(name))]

    def _follows(self, collection):
        return collection.mirrored and collection.source[0] == self.main.identity

    def mirror_takes_over(self):
        return not all(self._follows(collection) for collection in self.spare.collections.values())

    def can_mirror(self, name):
        """A superseded source is refused. The model does not cover a recovery that only the trash shows."""
        ours, theirs = self.main.generation(name), self.spare.generation(name)
        if None in (ours, theirs):
            return True
        if name in self.main.collections:
            return ours >= theirs
        return ours == theirs and name not in self.spare.quarantined

    def _mirror_generation(self, name):
        main, spare = self.main, self.spare
        if main.generation(name) is None:
            return
        if spare.generation(name) != main.generation(name):
            spare.ledger -= spare.entries(name)
            if name in spare.collections and self._follows(spare.collections[name]):
                spare.collections[name].source = main.identity, None  # The copy starts again.
        spare.generations[name] = main.generation(name)
        spare.quarantined = spare.quarantined - {name} | main.quarantined & {name}

    def mirror(self):
        main, spare = self.main, self.spare
        for name in NAMES:
            self._mirror_generation(name)
        # The site's own forged entries delete nothing if the mirror brings neither a copy nor further entries.
        spared = ({name for name, _ in self.forged} - main.collections.keys()
                  - {entry[0] for entry in main.ledger - spare.ledger})
        spare.ledger |= main.ledger
        for name in [name for name in spare.collections if name not in main.collections or name in self.outdated()]:
            spare.trash.append(spare.collections.pop(name))
        for entry in spare.trash:
            if entry.name in main.collections or spare.followed.get(entry.name, [None])[0] == main.identity:
                entry.repeat_withdrawals(entry, main.ruler(entry.name))
        taken_over = {name for name, own in spare.collections.items() if not self._follows(own)}
        for name, original in main.collections.items():
            source = spare.followed[name] = main.identity, original.identity
            if name not in spare.collections or spare.collections[name].source != source:
                spare.install(Collection(name, {}, mirrored=True, identity=self.now, source=source))
            copy = spare.collections[name]
            for entry in spare.trashed(name):
                entry.grants = {}
            if name in taken_over:
                copy.repeat_withdrawals(copy, original)
            copy.records, copy.settings = dict(original.records), dict(original.settings)
            if spare.offered and name in spare.offered.collections:
                copy.repeat_withdrawals(spare.offered.collections[name], original)
        # A hold is not replaced, so the policy from before the spare site's own promotion still counts for it.
        previous = spare.offered or (spare.shared if spare.shared and spare.shared.identity == main.identity else None)
        for case, hold in main.holds.items():
            if case not in spare.holds:
                spare.holds[case] = dataclasses.replace(hold, grants={})
            elif previous and case in previous.holds:
                spare.holds[case].repeat_withdrawals(previous.holds[case], hold)
            if hold.name in taken_over:
                spare.holds[case].repeat_withdrawals(spare.holds[case], hold)
        for case in (main.released.keys() - main.holds.keys()) & spare.holds.keys():
            spare.released[case] = spare.holds.pop(case)
        for name in set(NAMES) - spared:
            spare.apply_ledger(name)
        spare.offered = deepcopy(dataclasses.replace(main, shared=None))
        return 0

    def _promoted(self):
        """Returns each copy and hold of the spare site, with its source in the offered policy."""
        spare, policy = self.spare, self.spare.offered
        return ([(copy, policy.collections[name]) for name, copy in spare.collections.items()] +
                [(spare.holds[case], hold) for case, hold in policy.holds.items()])

    def promotion_is_refused(self):
        """Tells whether no grant would remain, so that the admin accepts the source's."""
        return (any(source.grants for _, source in self._promoted()) and
                not any(copy.common_grants(source) for copy, source in self._promoted()))

    def promote(self):
        spare, policy, accepts = self.spare, self.spare.offered, self.promotion_is_refused()
        for copy, source in self._promoted():
            copy.mirrored, copy.source = False, None
            copy.grants = dict(source.grants) if accepts else copy.common_grants(source)
        spare.revoked |= policy.revoked
        spare.offered, spare.shared = None, policy
        self.main, self.spare = spare, self.main
        return self.main.withdrawal()

    # --- Faults -----------------------------------------------------------------------------------

    def stop(self, role, node):
        getattr(self, role).down = node
        return 0

    def start(self, role):
        getattr(self, role).down = None
        return 0

    def lose(self):
        """An empty cluster with the same CA replaces the main site."""
        self.main = Site(identity=self.now)
        return 0
