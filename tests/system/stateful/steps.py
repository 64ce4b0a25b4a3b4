"""Says which steps are possible in a state of the model, and how likely each is.

A step is a tuple of words, of which the first is its kind. A sequence is written as
"write registry people 1/a; back_up; lose". To add a kind, give it a line in choices(), a method in
model.Model and a method in world.World.
"""

from itertools import product

from model import ADMIN, GROUPS, KEYS, NAMES, OBJECTS, OTHER_ADMIN, SERVICES, SHORT_RETENTION, Model, covers

VALUES = {"retention": (SHORT_RETENTION, "5y", "off"), "quota": ("20G", "off"), "keep-deletes": ("9d", "1d"),
          "expiry": ("on", "off"), "audit": ("off", "on"), "compression": ("zstd", "lz4")}
RIGHTS = "read", "list", "write", "erase", "list,write"
# Node a is the map authority, without which the policy cannot change.
STOPPABLE = "b", "c"


def parse(text):
    return [tuple(step.split()) for step in text.split(";")]


def unparse(steps):
    return "; ".join(" ".join(step) for step in steps)


def callers(site, collection, right):
    """Prefers the services that have the right, so that most calls succeed."""
    allowed = [service for service in SERVICES if right in site.rights(service, collection)]
    return (allowed or [ADMIN]) * 4 + ["tax"]


def times(model, name):
    """Returns the latest times just before and after a change that the backups of a name can go back to."""
    points = model.backups.points[name]
    steps = {state.step + after for point in points for _, state in point.log for after in (0, 1)} | {model.now + 1}
    # The model does not know the tombstones of erasures, which matter once their entries are distrusted.
    return ["t%d" % step for step in sorted(steps)
            if step > max(points[0].saved_at, model.distrusted_at) and model.is_evident(name, step)][-4:]


def undos(model):
    """Yields periods that begin with a change. A writer is named only if the archive can have no gap."""
    for name, collection in model.main.collections.items():
        for _, state in collection.log:
            points = model.undo_points(name, state.step)
            if points and points[0].saved_at > model.distrusted_at and not model.backup_is_refused():
                logged = state.writer != ADMIN and points[0].saved_at > model.main.unlogged and not model.main.down
                for until in state.step + 1, model.now + 1, model.now + 1:
                    for writer in "all", *[state.writer] * 2 * (logged and collection.settings["audit"] == "on"):
                        yield name, "t%d" % state.step, "t%d" % until, writer


def choices(model):
    """Returns the weight and the possible arguments of each kind of step."""
    main, spare, backups = model.main, model.spare, model.backups
    live, sites = main.collections, {"main": main, "spare": spare}
    known = {entry.name: main.ruler(entry.name) for entry in (*live.values(), *main.trash)}
    points = [(name, point) for name, saved in backups.points.items()
              for point in ("latest", *map(str, range(1, len(saved))), *times(model, name))
              if not (name in live and model.points_taken(name, point, True) and model.backup_is_refused())]
    writes = [(party, name, key) for name in live for party in callers(main, live[name], "write") for key in KEYS]
    # While a node is down, the erasure of a group may take a minute.
    subjects = KEYS if main.down else KEYS + GROUPS * 2
    # A policy that changes, copies that are taken and their use are all needed for a telling sequence.
    # So a copy becomes likely once it is outdated, and a loss once there is something to recover.
    is_lost = not known
    unsaved = not backups.policy or rules(backups.policy) != rules(main)
    unmirrored = not spare.offered or rules(spare.offered) != rules(main)
    can_promote = bool(spare.offered and spare.collections)
    can_restore = bool(backups.policy and backups.policy.collections)
    has_history = any(site.ledger or site.holds or site.revoked for site in (backups.policy, spare.offered) if site)
    is_short = any(collection.settings["retention"] == SHORT_RETENTION
                   for site in sites.values() for collection in site.collections.values())
    return {
        # An undo must tell the writers of one key apart.
        "write": (9, writes + [(party, name, key) for name in live for key, _ in live[name].log[-1:]
                               for party in ("registry", ADMIN)] * 6),
        "delete": (2, writes),
        "erase": (7, [(party, name, subject) for name in known for party in callers(main, known[name], "erase")
                      for subject in subjects]),
        # The model does not cover forged entries for the records of a released hold.
        "forge": (3, [(party, name, key) for name in live for party in SERVICES for key in live[name].records
                      if "erase" in main.rights(party, live[name]) and (name, key) not in model.held]),
        "distrust": (5 if model.forged else 1, [(name, str(number + 1)) for name, saved in backups.points.items()
                                                for number in range(len(saved))]),
        "reopen": (12, [(name,) for name in live if name in main.quarantined]),
        "expire": (5 if is_short else 1, [()] if live else []),
        "sweep": (3, [()] if OBJECTS in live else []),
        "grant": (3, [*product(SERVICES, live, RIGHTS), *product(SERVICES, main.holds, ("read", "list", "write"))]),
        "revoke_grant": (3, [(service, target) for target, collection in {**known, **main.holds}.items()
                             for service in SERVICES if service in collection.grants]),
        "revoke_certificate": (2, [(party,) for party in (OTHER_ADMIN, "tax", "dpo")
                                   if party not in main.revoked and live]),
        "set": (4, [(name, setting, value) for name in live for setting, values in VALUES.items()
                    for value in values * (3 if setting == "retention" else 1)
                    if value != live[name].settings[setting]]),
        "hold": (4, [("case-%d" % (model.now + 1), name, subject) for name in live
                     for subject in (*KEYS, *GROUPS, "all")
                     if any(covers(subject, key) for key in live[name].records) and
                     not any(of == name and covers(subject, key) for of, key in model.forged)]),
        "release": (3, [(case,) for case in main.holds]),
        "drop": (2, [(name,) for name in live if name not in main.quarantined]),
        "undrop": (4, [(name,) for name in known if main.trashed(name)]),
        "back_up": (9 if unsaved else 3, [()] if live else []),
        "restore": (6, [(name, point) for name, point in points if name not in live]),
        "take_over": (5, [(name, point) for name, point in points if name in live]),
        "restore_keys": (4, [(name, point, subject) for name, point in points if name in live
                             for subject in KEYS + GROUPS * 2]),
        "restore_cluster": (14 if is_lost else 1, [(), *(
            (time,) for time in sorted(set.intersection(*({*times(model, name)} for name in backups.points))))]
            if can_restore else []),
        "undo": (10, list(undos(model))),
        "mirror": (7 if unmirrored else 2, [()] if live and all(map(model.can_mirror, NAMES)) else []),
        "promote": (10 if is_lost else 4, [()] if can_promote else []),
        "stop": (2, [(role, node) for role in ("main", "main", "spare") for node in STOPPABLE
                     if sites[role].collections and not sites[role].down]),
        "start": (3, [(role,) for role in sites if sites[role].down]),
        "lose": (5 if has_history else 1, [()] if live and (can_restore or can_promote) else []),
    }


def rules(site):
    return (site.ledger, site.revoked, site.holds.keys(),
            {name: (collection.grants, collection.settings) for name, collection in site.collections.items()})


KINDS = tuple(choices(Model()))


def draw_sequence(pick, length):
    """Returns a sequence of steps. `pick` chooses one item of a list."""
    model, steps = Model(), []
    for _ in range(length):
        possible = choices(model)
        kind = pick([kind for kind, (weight, arguments) in possible.items() if arguments for _ in range(weight)])
        steps.append((kind, *pick(possible[kind][1])))
        model.take(steps[-1])
    return steps
