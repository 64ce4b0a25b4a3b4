"""The state of the model: records, collections, sites and the backup directory.

A *data set* is what an admin means by "the people", whatever its name is and whichever collection has
its records at present. The model refers to it by a label that never changes. The first two have their
initial names as labels, and "people~7" is the copy of "people" that step 7 has restored.

Here a name is only ever used for one data set. slips.py has the admin who mixes names up.

Keys, groups and values are symbols too. cluster.py has their real bytes.
"""

import dataclasses
from dataclasses import dataclass, field

FIRST_DATASETS = "people", "orders"
OBJECTS = "orders"  # This data set holds objects, for which the guides promise the same as for records.
FIRST_KEYS = "1/a", "1/b", "2/a", "2/b"
KEYS = *FIRST_KEYS, "3"
GROUPS = "1", "2"
SERVICES = "registry", "tax", "dpo"
JOBS = "backup", "mirror"  # Each is a service whose grants have its name as their purpose.
ADMIN, OTHER_ADMIN = "lan", "minh"
OFFICER = "officer"  # a service that only ever gets the right `erase`, and only in a clone of a cluster
SETTINGS = {"retention": "off", "quota": "off", "keep-deletes": "1d", "expiry": "off", "audit": "on",
            "compression": "lz4"}
GRANTS = {"registry": "list,write", "tax": "read", "dpo": "erase", "backup": "list", "mirror": "list"}
SHORT_RETENTION = "1s"  # The step `expire` waits until it has passed for all records.
NOT_FOUND, USAGE, FAILED, NO_COLLECTION, PARTIAL = 1, 2, 6, 7, 8  # exit codes


def covers(subjects, key):
    """A subject is a key, a group, or "all". Commas separate several of them."""
    return any(subject in ("all", key, key.partition("/")[0]) for subject in subjects.split(","))


def original(dataset):
    """Returns the data set of which this one is a copy, or else this one."""
    return dataset.partition("~")[0]


def reaches(erased, dataset):
    """Tells whether the erasures of one data set apply to another."""
    return erased in (dataset, original(dataset))


def related(one, other):
    return original(one) == original(other)


def has_objects(dataset):
    return original(dataset) == OBJECTS


def implied(rights):
    """Returns the set of rights that a grant such as "list,write" gives."""
    given = set(rights.split(",")) - {""}
    return given | {"read"} if given & {"list", "write"} else given


@dataclass(frozen=True)
class Answer:
    """The outcome of a search or an export: a set that has all required items, and only permitted ones."""

    required: set
    permitted: set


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
    """An ordinary collection, the copy of a hold, or a backup point."""

    dataset: str  # for a hold, that of its source
    name: str  # in the trash, the name that it had before
    records: dict
    settings: dict = field(default_factory=dict)
    grants: dict = field(default_factory=dict)  # the rights of each service
    mirrored: bool = False
    identity: int = 0  # the step that has created this collection
    source: tuple = None  # for a mirror's copy, the identities of its source's site and collection
    is_new: bool = False  # it was created empty, and has not taken over from another collection
    has_groups: bool = True  # it has a separator
    has_header: bool = False  # an export must have the header of an imported file
    log: list = field(default_factory=list)  # a (key, State) for each change since its creation

    # The rest is for a backup point.
    site: int = None  # the identity of its site
    saved_at: int = None
    number: int = None  # among the points with its name
    changes: dict = None  # the State of each key in its file
    trusted: set = None  # the entries of the ledger that were saved by then

    def states(self):
        return {key: State(record.written, record) for key, record in self.records.items()}

    def state_of(self, key):
        """Returns what this collection has had for the key since its last change, or since its creation."""
        return dict(self.log).get(key) or State(self.identity, self.records.get(key))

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
    collections: dict = field(default_factory=dict)  # those in use, by data set
    trash: list = field(default_factory=list)  # with the latest entry last
    holds: dict = field(default_factory=dict)  # by case
    released: dict = field(default_factory=dict)  # the holds in the trash, by case
    ledger: set = field(default_factory=set)  # of (dataset, subject, step)
    receipts: set = field(default_factory=set)  # the same, for the genuine erasures of this site and its mirror's source
    revoked: set = field(default_factory=set)
    generations: dict = field(default_factory=dict)  # per data set, how often its erasures were distrusted
    quarantined: set = field(default_factory=set)  # of data sets
    restored_to: str = "latest"  # the time of the last restore of the cluster that has created a collection
    down: str = None  # the node that is stopped
    unlogged: int = 0  # the latest step in which its audit logs may have had a gap
    accesses: list = field(default_factory=list)  # a (step, party, dataset, key) for each read and write
    followed: dict = field(default_factory=dict)  # per data set, the source of its latest copy
    offered: "Site" = None  # the source's policy, which waits for the promotion
    shared: "Site" = None  # the policy from which this site was last promoted

    def trashed(self, dataset):
        return [entry for entry in self.trash if entry.dataset == dataset]

    def ruler(self, dataset):
        """Returns the collection that has the data set's name and rules, which may be in the trash, or None."""
        return self.collections.get(dataset) or next(reversed(self.trashed(dataset)), None)

    def has_had(self, dataset):
        return self.ruler(dataset) is not None

    def refuses_erasure(self, dataset):
        """Tells whether the data set is a copy whose original is in use, or a dropped copy with any relative in use."""
        return self.way_to_erase(dataset) != dataset

    def way_to_erase(self, dataset):
        """Returns the data set in which an officer erases the records of this one."""
        if dataset == original(dataset):
            return dataset
        ways = original(dataset), dataset, *self.collections
        return next((way for way in ways if way in self.collections and related(way, dataset)), dataset)

    def is_held(self, dataset, subjects):
        """Tells whether an erasure that is recorded for the data set would concern a hold."""
        return any(reaches(dataset, hold.dataset) and covers(subjects, key)
                   for hold in self.holds.values() for key in hold.records)

    def generation(self, dataset):
        """Returns None if the site has nothing of the data set."""
        holds = *self.holds.values(), *self.released.values()
        known = self.has_had(dataset) or self.entries(dataset) or any(hold.dataset == dataset for hold in holds)
        return self.generations.get(dataset, 0) if known else None

    def entries(self, dataset):
        return {entry for entry in self.ledger if entry[0] == dataset}

    def at_stake(self, dataset):
        """Tells whether the ledger suppresses a record that no erasure has deleted."""
        return any(self.without_erased(one.dataset, one.records) != one.records
                   for one in (*self.collections.values(), *self.trash) if reaches(dataset, one.dataset))

    def rights(self, party, collection):
        """Returns what a party may do with a collection or a hold."""
        if party in self.revoked:
            return set()
        is_hold = any(collection is hold for hold in self.holds.values())
        if party in (ADMIN, OTHER_ADMIN):
            return {"read", "list"} if is_hold else {"read", "list", "write", "erase"}
        rights = implied(collection.grants.get(party, ""))
        if collection.dataset in self.quarantined and not is_hold:
            rights &= {"erase"}
        return rights & {"read", "list"} if is_hold or collection.mirrored else rights

    def serves(self, job):
        """Tells whether a job's own certificate can read all that the job copies."""
        datasets = ({*self.collections} | {hold.dataset for hold in self.holds.values()} |
                 {dataset for dataset, _, _ in self.ledger})
        return bool(datasets) and all(self.has_had(dataset) and job in self.ruler(dataset).grants for dataset in datasets)

    def without_erased(self, dataset, records):
        return {key: record for key, record in records.items()
                if not any(reaches(erased, dataset) and covers(subject, key) and record.written < step
                           for erased, subject, step in self.ledger)}

    def never_erased(self, dataset, keys):
        return list(self.without_erased(dataset, dict.fromkeys(keys, Record("older than every erasure", -1))))

    def learn(self, entries):
        """Stores the entries that this site has missed, and erases their records."""
        missed = Site(ledger=entries - self.ledger)
        self.ledger |= entries
        for collection in *self.collections.values(), *self.trash:
            collection.records = missed.without_erased(collection.dataset, collection.records)

    def apply_ledger(self, dataset, subject="all"):
        """Erases from every copy that is not a hold."""
        for collection in *self.collections.values(), *self.trash, *self.released.values():
            if reaches(dataset, collection.dataset):
                collection.records = self.without_erased(collection.dataset, collection.records) | {
                    key: record for key, record in collection.records.items() if not covers(subject, key)}

    def install(self, incoming):
        """Gives a collection its name. A collection that has the name goes to the trash, and the name
        keeps its grants and settings."""
        replaced = self.collections.get(incoming.dataset)
        if replaced:
            incoming.grants, replaced.grants = replaced.grants, {}
            incoming.name, incoming.settings, incoming.is_new = replaced.name, dict(replaced.settings), False
            incoming.has_header |= replaced.has_header
            self.trash.append(replaced)
        incoming.records = self.without_erased(incoming.dataset, incoming.records)
        self.collections[incoming.dataset] = incoming

    def withdrawal(self):
        """Returns the exit code of a command that withdraws access."""
        return PARTIAL if self.down else 0


@dataclass
class Backups:
    points: dict = field(default_factory=dict)  # a list of collections per data set, with the earliest first
    last_named: dict = field(default_factory=dict)  # the latest point of each name
    policy: Site = None  # the newest, with the records of its holds
    policies: dict = field(default_factory=dict)  # per data set, the newest whose cluster has had it or its holds
    sites: dict = field(default_factory=dict)  # the newest policy of each site's identity
    ledgers: dict = field(default_factory=dict)  # the entries per data set and generation
    generations: dict = field(default_factory=dict)  # per data set, that of the newest policy
    revoked: set = field(default_factory=set)

    def entries(self, dataset, generation):
        """Returns the entries of the data set's family that this generation has not distrusted."""
        return {entry for (of, number), entries in self.ledgers.items() if of == original(dataset) and number >= generation
                for entry in entries}
