"""Says which steps are possible in a state of the model, and how likely each is.

A step is a tuple of words, of which the first is its kind. A sequence is written as
"write registry people 1/a; back_up; lose". To add a kind, give it a line in choices(), a method in
model.Model and a method in world.World.
"""

import random
from itertools import combinations, product

from recovery import is_time
from state import ADMIN, GROUPS, KEYS, OBJECTS, OTHER_ADMIN, SERVICES, SHORT_RETENTION, covers, has_objects, original, related

VALUES = {"retention": (SHORT_RETENTION, "5y", "off"), "quota": ("20G", "off"), "keep-deletes": ("9d", "1d"),
          "expiry": ("on", "off"), "audit": ("off", "on"), "compression": ("zstd", "lz4")}
RIGHTS = "read", "list", "write", "erase", "list,write"
# Node a is the map authority, without which the policy cannot change.
STOPPABLE = "b", "c"
DATASETS_MAX = 5

# Most bugs need several particular steps, which would rarely meet if all kinds were possible in every sequence.
# Each sequence therefore has the basic kinds and a few themes.
BASIC_KINDS = "write", "delete", "erase", "drop", "undrop", "back_up", "restore", "take_over", "restore_keys", "restore_cluster", "lose"
THEMES = {
    "policy": ("grant", "revoke_grant", "revoke_certificate", "set", "expire", "sweep"),
    "holds": ("hold", "release", "copy"),
    "theft": ("forge", "distrust", "reopen"),
    "names": ("rename", "create", "replace", "copy"),
    "files": ("import_file", "export"),
    "audit": ("get", "audit", "create", "replace"),
    "undo": ("undo",),
    "failover": ("mirror", "promote", "write_copy", "restore_in_spare"),
    "faults": ("stop", "start"),
}
THEME_CHANCES = {**dict.fromkeys(THEMES, 0.4), "names": 0.6, "failover": 0.5, "theft": 0.25, "faults": 0.25}
KINDS = tuple(dict.fromkeys(sum(THEMES.values(), BASIC_KINDS)))


def parse(text):
    return [tuple(step.split()) for step in text.split(";")]


def unparse(steps):
    return "; ".join(" ".join(step) for step in steps)


# --- Arguments ------------------------------------------------------------------------------------

def callers(site, collection, right):
    """Prefers the services that have the right, so that most calls succeed."""
    allowed = [service for service in SERVICES if right in site.rights(service, collection)]
    return (allowed or [ADMIN]) * 4 + ["tax"]


def subjects(model, dataset):
    """Returns the keys and groups that one command can name."""
    keys = [*KEYS, *KEYS, *map(",".join, combinations(KEYS, 2))]
    return keys if original(dataset) in model.ungrouped else [*keys, *GROUPS * 6, ",".join(GROUPS)]


def erasures(model, known):
    """Prefers the data sets with a hold, and copies. While a node is down, the erasure of a group may take a minute."""
    main = model.main
    for dataset, ruler in known.items():
        is_preferred = dataset != original(dataset) or any(related(dataset, hold.dataset) for hold in main.holds.values())
        named = [subject for subject in subjects(model, dataset) if not main.down or subject.split(",")[0] in KEYS]
        yield from product(callers(main, ruler, "erase") * (3 if is_preferred else 1), [dataset], named)


def erasable_keys(site, dataset):
    """Returns the keys that have a record in one of the data set's collections, and no hold in its family."""
    keys = {key for one in (*site.collections.values(), *site.trash) if one.dataset == dataset for key in one.records}
    return sorted(key for key in keys if not site.is_held(original(dataset), key))


def holds(model):
    """Prefers copies. A hold needs a record for each of its subjects."""
    for dataset, collection in model.main.collections.items():
        named = [subject for subject in (*subjects(model, dataset), *["all"] * 12)
                 if all(any(covers(one, key) for key in collection.records) for one in subject.split(",")) and
                 not any(of == dataset and covers(subject, key) for of, key in model.forged)]
        yield from product(["case-%d" % (model.now + 1)], [dataset], named * (1 if dataset == original(dataset) else 5))


def times(model, dataset):
    """Returns the latest times just before and after a change, to which the backups of a data set can go back."""
    points, turns = model.backups.points[dataset], model.history.turns[dataset]
    changes = [state.step for point in points for _, state in point.log] + [turn.step for turn in turns]
    steps = {step + after for step in changes for after in (0, 1)} | {model.now + 1}

    # The model does not know the tombstones of erasures, which matter once their entries are distrusted.
    return ["t%d" % step for step in sorted(steps) if step > max(points[0].saved_at, model.distrusted_at)][-4:]


def can_back_up(model):
    """Tells whether a command can take a point without the admin's consent."""
    return not model.backup_is_refused() and not model.backup_looks_foreign()


def restores(model):
    """Yields each data set with the states to which it can be restored."""
    main = model.main
    for dataset, points in model.backups.points.items():
        name = model.name_of(dataset)

        # Without a collection that has the name, --as would make a copy.
        has_name = main.has_had(dataset) or dataset in model.backups.policies[dataset].collections
        for point in "latest", *map(str, range(1, len(points))), *times(model, dataset):
            if dataset in main.collections and model.points_taken(dataset, point, True) and not can_back_up(model):
                continue
            if has_name or point == "latest" or model.name_at(dataset, point) == name:
                yield dataset, point


def cluster_restores(model):
    common = set.intersection(*({*times(model, dataset)} for dataset in model.backups.points))
    return [(), *((time,) for time in sorted(common))]


def distrusts(model):
    """The option excludes --as, so the point must have the present name. The model does not cover copies."""
    for dataset, point in restores(model):
        is_plain = not any(original(other) == original(dataset) != other for other in model.history.turns)
        if is_plain and not is_time(point) and model.point_of(dataset, point).name == model.name_of(dataset):
            yield dataset, str(len(model.backups.points[dataset])) if point == "latest" else point


def undos(model):
    """Yields periods that begin with a change. A writer is named only if the archive can have no gap."""
    for dataset, collection in model.main.collections.items():
        for _, state in collection.log:
            points = model.undo_points(dataset, state.step)
            if points and points[0].saved_at > model.distrusted_at and can_back_up(model):
                logged = state.writer != ADMIN and points[0].saved_at > model.main.unlogged and not model.main.down
                for until in state.step + 1, model.now + 1, model.now + 1:
                    for writer in "all", *[state.writer] * 2 * (logged and collection.settings["audit"] == "on"):
                        yield dataset, "t%d" % state.step, "t%d" % until, writer


def renames(model):
    """An original can return to a former name."""
    for dataset, collection in model.main.collections.items():
        yield from [(dataset, "name-%d" % (model.now + 1))] * 2
        if dataset == original(dataset):
            yield from ((dataset, turn.name) for turn in model.history.turns[dataset] if turn.name != collection.name)


def creations(model):
    main = model.main
    if len(model.history.turns) < DATASETS_MAX:
        yield from product(["set-%d" % (model.now + 1)], ["name-%d" % (model.now + 1)], ("slash", "none"))
    for dataset in model.history.turns:
        if main.trashed(dataset) and dataset == original(dataset) and dataset not in {*main.collections, *main.quarantined}:
            yield dataset, model.name_of(dataset), "slash"


def imports(model):
    for dataset, collection in model.main.collections.items():
        for keys in () if has_objects(dataset) else (*combinations(KEYS, 3), *combinations(KEYS, 4)):
            stored = model.main.never_erased(dataset, keys)
            stops = bool(stored) and all(key in collection.records for key in stored)
            yield from product([dataset], [",".join(keys)], ("replace", "replace", "keep", *["stop"] * stops))


def searches(model):
    """Yields the keys and groups that somebody has accessed, in a data set or in a copy of it."""
    for step, _, accessed, key in () if model.main.down else model.main.accesses:
        for dataset in sorted({accessed, original(accessed)} & model.main.collections.keys()):
            is_grouped = "/" in key and model.main.collections[dataset].has_groups
            yield from product([dataset], (key, *[key[0]] * 2 * is_grouped), ("t0", "t0", "t%d" % step, "t%d" % (step + 1)))


# --- Choices --------------------------------------------------------------------------------------

def choices(model):
    """Returns the weight of each kind of step, and a function that lists its possible arguments."""
    main, spare, backups = model.main, model.spare, model.backups
    live, sites = main.collections, {"main": main, "spare": spare}
    known = {entry.dataset: main.ruler(entry.dataset) for entry in (*live.values(), *main.trash)}
    tables = [dataset for dataset in live if not has_objects(dataset)]
    copied = {original(dataset) for dataset in model.history.turns if dataset != original(dataset)}
    robbed = {dataset for dataset, _ in model.forged} | model.distrusted
    writes = [(party, dataset, key) for dataset in live for party in callers(main, live[dataset], "write") for key in KEYS]

    # A policy that changes, copies that are taken and their use are all needed for a telling sequence.
    # So a copy becomes likely once it is outdated, and a loss once there is something to recover.
    is_lost = not known
    unsaved = not backups.policy or rules(backups.policy) != rules(main)
    unmirrored = not spare.offered or rules(spare.offered) != rules(main)
    can_mirror = live and all(map(model.can_mirror, model.history.turns))
    can_promote = bool(spare.offered and spare.collections)
    can_restore = bool(backups.policy and backups.policy.collections)
    has_history = any(site.ledger or site.holds or site.revoked for site in (backups.policy, spare.offered) if site)
    is_short = any(collection.settings["retention"] == SHORT_RETENTION
                   for site in sites.values() for collection in site.collections.values())
    return {
        # An undo must tell the writers of one key apart.
        "write": (8, lambda: writes + [(party, dataset, key) for dataset in live for key, _ in live[dataset].log[-1:]
                                       for party in ("registry", ADMIN)] * 6),
        "delete": (2, lambda: writes),
        "get": (3, lambda: [(party, dataset, key) for dataset in live for party in (*SERVICES, ADMIN) for key in KEYS
                            if "read" in main.rights(party, live[dataset])]),
        "erase": (10 if main.holds else 6, lambda: erasures(model, known)),
        # The model does not cover forged entries for the records of a released hold or of a copy.
        "forge": (4, lambda: [(party, dataset, key) for dataset in live for party in SERVICES for key in live[dataset].records
                              if "erase" in main.rights(party, live[dataset]) and (dataset, key) not in model.held and
                              original(dataset) not in copied]),
        "distrust": (6 if model.forged else 2, lambda: distrusts(model)),
        "reopen": (12, lambda: [(dataset,) for dataset in live if dataset in main.quarantined]),
        "expire": (5 if is_short else 1, lambda: [()] if live else []),
        "sweep": (2, lambda: [()] if OBJECTS in live else []),
        "grant": (3, lambda: [*product(SERVICES, live, RIGHTS), *product(SERVICES, main.holds, ("read", "list", "write"))]),
        "revoke_grant": (3, lambda: [(service, target) for target, collection in {**known, **main.holds}.items()
                                     for service in SERVICES if service in collection.grants]),
        "revoke_certificate": (2, lambda: [(party,) for party in (OTHER_ADMIN, "tax", "dpo")
                                           if party not in main.revoked and live]),
        "set": (4, lambda: [(dataset, setting, value) for dataset in live for setting, values in VALUES.items()
                            for value in values * (3 if setting == "retention" else 1)
                            if value != live[dataset].settings[setting]]),
        "hold": (9 if copied else 4, lambda: holds(model)),
        "release": (2, lambda: [(case,) for case in main.holds]),
        "create": (3, lambda: creations(model) if known else []),
        "rename": (5, lambda: renames(model)),
        "replace": (2 + 5 * any(not live[dataset].has_groups for dataset in tables),
                    lambda: [(dataset,) for dataset in tables for _ in range(1 if live[dataset].has_groups else 6)
                             if not main.at_stake(dataset) and dataset not in main.quarantined]),
        "drop": (2, lambda: [(dataset,) for dataset in live if dataset not in main.quarantined]),
        "undrop": (3, lambda: [(dataset,) for dataset in known if main.trashed(dataset)]),
        "import_file": (5, lambda: imports(model)),
        "export": (2 + 4 * any(live[dataset].has_header for dataset in tables),
                   lambda: [(dataset,) for dataset in tables for _ in range(4 if live[dataset].has_header else 1)]),
        "audit": (6, lambda: searches(model)),
        "back_up": (10 if unsaved else 3, lambda: [()] if live else []),
        "restore": (6, lambda: [(dataset, point) for dataset, point in restores(model) if dataset not in live]),
        "take_over": (5, lambda: [(dataset, point) for dataset, point in restores(model) if dataset in live]),
        "copy": (3 if copied else 7,
                 lambda: [(dataset, point, "copy-%d" % (model.now + 1)) for dataset, point in restores(model)
                          if dataset in live and dataset == original(dataset) and dataset not in robbed and
                          len(model.history.turns) < DATASETS_MAX]),
        "restore_keys": (4, lambda: [(dataset, point, named) for dataset, point in restores(model) if dataset in live
                                     for named in subjects(model, dataset)]),
        "restore_cluster": (20 if is_lost else 1, lambda: cluster_restores(model) if can_restore else []),
        "undo": (10, lambda: undos(model)),
        "mirror": (8 if unmirrored else 3, lambda: [(), *[("fence",)] * bool(model.left_fenced())] if can_mirror else []),
        "promote": (10 if is_lost else 5, lambda: [()] if can_promote else []),
        "write_copy": (2, lambda: list(product(("put", "delete", "erase"),
                                               [dataset for dataset, one in spare.collections.items() if one.mirrored], KEYS))),
        "restore_in_spare": (3, lambda: [()] if model.spare_has_the_backup() else []),
        "stop": (3, lambda: [(role, node) for role in ("main", "main", "spare") for node in STOPPABLE
                             if sites[role].collections and not sites[role].down]),
        "start": (3, lambda: [(role,) for role in sites if sites[role].down]),
        "lose": (4 if has_history else 1, lambda: [()] if live and (can_restore or can_promote) else []),
    }


def rules(site):
    return (site.ledger, site.revoked, site.holds.keys(),
            {dataset: (one.name, one.identity, one.grants, one.settings) for dataset, one in site.collections.items()})


class Dice:
    """Draws the steps of one sequence. Each depends on the outcomes so far, because a command may refuse."""

    def __init__(self, seed):
        self.random = random.Random("steps %d" % seed)
        self.themes = [theme for theme, chance in THEME_CHANCES.items() if self.random.random() < chance]
        self.emphasis = {kind: self.random.choice((0.4, 1)) for kind in BASIC_KINDS} | {"back_up": 1}
        self.emphasis |= {kind: 1 for theme in self.themes for kind in THEMES[theme]}

    def sequence(self, model, length):
        """Yields random steps, and then the erasures of all records without a hold."""
        while model.now < length and (step := self.draw(model)):
            yield step

        for dataset in list(model.history.turns):
            if keys := erasable_keys(model.main, dataset):
                way = model.main.way_to_erase(dataset)
                yield "erase", "dpo" if "erase" in model.main.rights("dpo", model.main.ruler(way)) else ADMIN, way, ",".join(keys)

    def draw(self, model):
        """Returns the next step, or None if all data is lost."""
        kinds = {kind: choice for kind, choice in choices(model).items() if kind in self.emphasis}
        while kinds:
            kind, = self.random.choices(list(kinds), [self.emphasis[kind] * weight for kind, (weight, _) in kinds.items()])
            if arguments := list(kinds.pop(kind)[1]()):
                return (kind, *self.random.choice(arguments))
        return None
