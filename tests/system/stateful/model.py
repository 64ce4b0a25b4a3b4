"""What the guides promise about two sites and one backup directory, as a small model without I/O.

The model follows the runbook and the guides in node/doc and client/doc. If it disagrees with the
product, either the product or a guide is wrong. This file has the steps within one cluster.
recovery.py adds the backups, and failover.py the mirror.

Each kind of step is a method of Model. Its arguments are words, and it returns the expected outcome:
an exit code, the name of a call's error, a value or an Answer. A step says what the admin means, so
it has data sets (state.py) instead of names. The time "t5" is just before step 5.

The only windows are those that the guides state. A copy lacks what has happened since it was taken,
and a withdrawal exits with 8 while a node is down. A command must succeed unless may_refuse() finds
it ambiguous. Even then it must not succeed with another result than the model's.
"""

from failover import Failover
from recovery import Recovery
from state import (ADMIN, FIRST_DATASETS, FIRST_KEYS, GRANTS, KEYS, NOT_FOUND, PARTIAL, SETTINGS, SHORT_RETENTION, USAGE,
                   Answer, Backups, Collection, Record, Site, State, covers, implied, original, reaches)
from true_history import History

HEADER = "id,value,note"  # of every imported file


class Model(Recovery, Failover):
    """The services use the site `main`, and the mirror writes to `spare`. A promotion swaps them."""

    def __init__(self):
        self.now = self.distrusted_at = self.hold_omitted_at = 0
        self.held, self.forged = set(), set()  # each (dataset, key) that has ever had a hold, or a forged entry
        self.distrusted = set()  # the data sets whose erasures an admin has ever distrusted
        self.ungrouped = set()  # the data sets that have ever had a collection without a separator
        self.main, self.spare, self.backups, self.history = Site(), Site(identity=-1), Backups(), History()
        for dataset in FIRST_DATASETS:
            records = {key: Record("first", 0) for key in FIRST_KEYS}
            self.main.collections[dataset] = Collection(dataset, dataset, records, dict(SETTINGS), dict(GRANTS))
        self.history.note(self.now, self.main)

    def take(self, step):
        self.now += 1
        sites = self.main, self.spare
        before = [(one, dict(one.records)) for site in sites for one in (*site.collections.values(), *site.trash)]
        for site in sites:
            if site.down or any(one.settings["audit"] == "off" for one in site.collections.values()):
                site.unlogged = self.now

        outcome = getattr(self, step[0])(*step[1:])
        if self.hold_omitted_at == self.now:
            outcome = PARTIAL

        self.history.note(self.now, self.main)
        writer = step[1] if step[0] in ("write", "delete", "erase") else ADMIN
        for one, records in before if step[0] != "undo" else ():
            one.log += [(key, State(self.now, one.records.get(key), writer)) for key in KEYS
                        if one.records.get(key) != records.get(key)]
        return outcome

    def refused(self):
        """Stands for a step that the product has refused, as may_refuse() allows."""
        return None

    def name_of(self, dataset):
        """Returns the data set's name in the main site, or else the one that the backups know."""
        policy = self.backups.policies.get(dataset, Site())
        return (self.main.ruler(dataset) or policy.ruler(dataset) or self.backups.points[dataset][-1]).name

    def _refusal(self, party, collection, *rights):
        if party in self.main.revoked:
            return "ECERTREVOKED"
        return None if self.main.rights(party, collection) & set(rights) else "EDENIED"

    # --- Records ----------------------------------------------------------------------------------

    def write(self, party, dataset, key):
        collection = self.main.collections[dataset]
        if refusal := self._refusal(party, collection, "write"):
            return refusal
        self._store(party, collection, [key])
        return "OK"

    def _store(self, party, collection, keys):
        for key in keys:
            collection.records[key] = Record("step-%d" % self.now, self.now)
            self.main.accesses.append((self.now, party, collection.dataset, key))

    def get(self, party, dataset, key):
        """The party has the right to read."""
        self.main.accesses.append((self.now, party, dataset, key))
        record = self.main.collections[dataset].records.get(key)
        return record.value if record else NOT_FOUND

    def delete(self, party, dataset, key):
        collection = self.main.collections[dataset]
        if refusal := self._refusal(party, collection, "write", "erase"):
            return refusal
        if not collection.records.pop(key, None):  # It writes a tombstone nevertheless.
            collection.log.append((key, State(self.now, None, party)))
        return "OK"

    def erase(self, party, dataset, subjects):
        """The right on an original, or on a copy in which an erasure may begin, extends to the family."""
        main = self.main
        givers = [dataset, *(other for other in self.history.turns if main.has_had(other) and self.gives_erase(other, dataset))]
        refusals = [self._refusal(party, main.ruler(giver), "erase") for giver in givers]
        if all(refusals):
            return refusals[0]
        if main.refuses_erasure(dataset):
            return "EDENIED"

        recorded = original(dataset)
        if main.is_held(recorded, subjects):
            return "EHELD"
        entries = {(recorded, subject, self.now) for subject in subjects.split(",")}
        main.ledger |= entries
        main.receipts |= entries
        main.apply_ledger(recorded, subjects)
        return "OK"

    def gives_erase(self, giver, dataset):
        if reaches(giver, dataset):
            return True
        return original(giver) == original(dataset) and not self.main.refuses_erasure(giver)

    def forge(self, party, dataset, key):
        """A stolen key writes an entry that is dated just after the record, and deletes nothing."""
        self.main.ledger.add((dataset, key, self.main.collections[dataset].records[key].written + 0.5))
        self.forged.add((dataset, key))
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
        """The target is a data set or a case."""
        grants = (self.main.holds.get(target) or self.main.collections[target]).grants
        narrows = implied(grants.get(service, "")) - implied(rights)
        self._withdraw_from_trash(service, target)
        grants[service] = rights
        return self.main.withdrawal() if narrows else 0

    def revoke_grant(self, service, target):
        del (self.main.holds.get(target) or self.main.ruler(target)).grants[service]
        self._withdraw_from_trash(service, target)
        return self.main.withdrawal()

    def _withdraw_from_trash(self, service, target):
        """An undrop does not bring back a grant that was removed or replaced since the drop."""
        for entry in self.main.trashed(target):
            entry.grants.pop(service, None)

    def revoke_certificate(self, party):
        self.main.revoked.add(party)
        return self.main.withdrawal()

    def set(self, dataset, setting, value):
        self.main.collections[dataset].settings[setting] = value
        return 0

    def hold(self, case, dataset, subjects):
        records = self.main.collections[dataset].records
        self.main.holds[case] = Collection(dataset, case, {key: records[key] for key in records if covers(subjects, key)})
        self.held |= {(dataset, key) for key in self.main.holds[case].records}
        return 0

    def release(self, case):
        self.main.released[case] = self.main.holds.pop(case)
        return self.main.withdrawal()

    # --- Names and the trash ----------------------------------------------------------------------

    def create(self, dataset, name, separator):
        """Creates a collection with records. Under the name of a dropped one, it continues that data set."""
        collection = Collection(dataset, name, {}, dict(SETTINGS), identity=self.now, is_new=True,
                                has_groups=separator != "none")
        self.main.collections[dataset] = collection
        self._store(ADMIN, collection, FIRST_KEYS)
        if not collection.has_groups:
            self.ungrouped.add(dataset)
        return 0

    def rename(self, dataset, name):
        self.main.collections[dataset].name = name
        return 0

    def replace(self, dataset):
        """Copies the records to a new relative with a separator, which takes over the name."""
        records = {key: Record(record.value, self.now) for key, record in self.main.collections[dataset].records.items()}
        self.main.install(Collection(dataset, None, records, identity=self.now))
        return self.main.withdrawal()

    def drop(self, dataset):
        self.main.trash.append(self.main.collections.pop(dataset))
        return self.main.withdrawal()

    def undrop(self, dataset):
        """Takes over if the data set has a collection in use."""
        takes_over = dataset in self.main.collections
        entry = self.main.trashed(dataset)[-1]
        self.main.trash = [other for other in self.main.trash if other is not entry]
        entry.mirrored, entry.source = False, None
        erased = entry.records.keys() - self.main.without_erased(dataset, entry.records).keys()
        for other in self.main.trashed(dataset):
            other.records = self.main.without_erased(dataset, other.records) | {
                key: record for key, record in other.records.items() if key not in erased}
        self.main.install(entry)
        return self.main.withdrawal() if takes_over else 0

    # --- Files and searches -----------------------------------------------------------------------

    def import_file(self, dataset, keys, mode):
        """The mode says what happens to existing records: "replace", "keep", or "stop" if all keys have one."""
        collection = self.main.collections[dataset]
        if mode == "stop":
            return USAGE

        # A file has no versions, so each key that was ever erased is left out.
        admitted = self.main.never_erased(dataset, keys.split(","))
        stored = [key for key in admitted if mode == "replace" or key not in collection.records]
        self._store(ADMIN, collection, stored)
        collection.has_header |= bool(stored)
        return 0 if len(admitted) == len(keys.split(",")) else PARTIAL

    def export(self, dataset):
        """The answer has the header, and a (key, value) for each row."""
        collection = self.main.collections[dataset]
        rows = {(key, record.value) for key, record in collection.records.items()}
        return Answer(rows | {HEADER} if collection.has_header else rows, rows | {HEADER})

    def audit(self, dataset, subject, since):
        """The answer has a (step, party) for each access."""
        accesses = {(step, party) for step, party, accessed, key in self.main.accesses
                    if covers(subject, key) and step >= int(since[1:]) and reaches(dataset, accessed)}
        return Answer({access for access in accesses if access[0] > self.main.unlogged}, accesses)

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
