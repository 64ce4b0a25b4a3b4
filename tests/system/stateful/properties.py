"""Three properties of erasures, which must hold after every step, whatever the rules of the model are.

They are checked on the model, because the clusters have just been found equal to it. They use only the erasures that
have succeeded, and not the ledgers by which the model and the product carry those out.
"""

from copy import deepcopy
from dataclasses import dataclass

from harness import check
from state import ADMIN, covers, original, reaches, related

DELETING_KINDS = "delete", "expire", "undo"
RESTORING_KINDS = "restore", "take_over", "copy"


@dataclass
class Before:
    step: tuple
    records: list  # a (collection, its records) for each collection but a mirror's copy
    saved: dict  # the records that a restore of a collection reads


def collections(site):
    return [*site.collections.values(), *site.trash]


def remember(model, step):
    """Call this before the model takes the step."""
    records = [(one, dict(one.records)) for site in (model.main, model.spare) for one in collections(site) if not one.mirrored]
    is_plain_restore = step[0] in RESTORING_KINDS and step[2][0] != "t"
    return Before(step, records, dict(model.saved(*step[1:3])) if is_plain_restore else {})


def is_erased(erasures, dataset, key, record):
    return any(reaches(erased, dataset) and covers(subject, key) and record.written < step for erased, subject, step in erasures)


def erasable_keys(site, dataset):
    """Returns the keys that have a record in one of the data set's collections, and no hold in its family."""
    keys = {key for one in collections(site) if one.dataset == dataset for key in one.records}
    return sorted(key for key in keys if not site.is_held(original(dataset), key))


def check_nothing_is_revived(model):
    for site in model.main, model.spare:
        for one in collections(site):
            revived = [key for key, record in one.records.items() if is_erased(site.receipts, one.dataset, key, record)]
            check(not revived, "no erased record is readable, but '%s' has %s" % (one.name, revived))


def check_nothing_else_is_lost(model, before):
    pairs = [] if before.step[0] in DELETING_KINDS else list(before.records)
    pairs += [(one, before.saved) for one in model.main.collections.values() if one.identity == model.now]
    for one, records in pairs:
        lost = [key for key, record in records.items() if key not in one.records and
                (one.dataset, key) not in model.forged and not is_erased(model.erasures, one.dataset, key, record)]
        check(not lost, "only erased records are lost, but '%s' lacks %s" % (one.name, lost))


def check_everybody_can_be_erased(model):
    """Tries the erasures on a copy of the model. The end of a random sequence repeats them in the cluster."""
    trial = deepcopy(model)
    trial.now += 1
    for dataset in model.history.turns:
        if keys := erasable_keys(trial.main, dataset):
            relatives = [other for other in model.history.turns if related(other, dataset) and model.main.has_had(other)]
            for relative in relatives:
                trial.erase(ADMIN, relative, ",".join(keys))
            left = erasable_keys(trial.main, dataset)
            check(not left, "every record without a hold can be erased, but not %s of '%s'" % (left, dataset))


def check_all(model, before):
    check_nothing_is_revived(model)
    check_nothing_else_is_lost(model, before)
    check_everybody_can_be_erased(model)
