"""The model's steps for a mirror and its promotion (model.py)."""

import dataclasses
from copy import deepcopy

from state import ADMIN, PARTIAL, Collection, Site, covers, original, related


class Failover:
    """A part of Model."""

    def outdated(self):
        """Returns the spare site's own collections that an admin must drop before it becomes a mirror.
        The main site lacks them, or has undropped the collection that their promotion replaced."""
        sources = {dataset: (self.main.identity, origin.identity) for dataset, origin in self.main.collections.items()}
        return [dataset for dataset, collection in self.spare.collections.items() if not self._follows(collection) and
                (dataset not in sources or sources[dataset] == self.spare.followed.get(dataset))]

    def drop_in_spare(self, name):
        dataset, = (dataset for dataset, one in self.spare.collections.items() if one.name == name)
        self.spare.trash.append(self.spare.collections.pop(dataset))

    def left_fenced(self):
        """Returns the outdated collections that the main site has dropped, for which a fence suffices. The model does
        not cover those with forged entries."""
        return [dataset for dataset in self.outdated() if dataset not in self.main.collections and self.main.has_had(dataset) and
                not any(related(dataset, robbed) for robbed, _ in self.forged)]

    def needs_fence(self):
        """Returns the names of the spare site's collections that a take-over replaces only if they are fenced."""
        return [one.name for dataset, one in self.spare.collections.items() if not one.mirrored and dataset not in self.outdated()]

    def _follows(self, collection):
        return collection.mirrored and collection.source[0] == self.main.identity

    def mirror_takes_over(self):
        return not all(self._follows(collection) for collection in self.spare.collections.values())

    def direction_is_evident(self):
        """Tells whether the spare site has only copies, or keeps a collection. Otherwise a mirror in the opposite
        direction could be meant."""
        return not self.mirror_takes_over() or any(dataset not in self.outdated() for dataset in self.spare.collections)

    def unshared(self, one):
        """Returns the keys of a collection or an entry of the trash that only the spare site has erased, if those
        keep a new copy in its family from beginning."""
        main, spare, root = self.main, self.spare, original(one.dataset)
        if spare.generation(root) not in (None, main.generation(root)):
            return []  # After a distrust, the mirror first supersedes the spare site's ledger.
        if not any(related(root, dataset) for dataset in self._new_copies()):
            return []
        return sorted(one.records.keys() - Site(ledger=spare.ledger - main.ledger).without_erased(root, one.records).keys())

    def _new_copies(self):
        return [dataset for dataset, origin in self.main.collections.items() if dataset not in self.spare.collections or
                self.spare.collections[dataset].source != (self.main.identity, origin.identity)]

    def _is_repeated(self, dataset, key):
        is_real = any(erased == original(dataset) and covers(subject, key) for erased, subject, _ in self.spare.receipts)
        return is_real and not self.main.is_held(original(dataset), key)

    def repairs(self):
        """Returns the steps that the mirror's refusal advises. A record is written again if a hold forbids its erasure,
        or if a thief has forged that."""
        def way(dataset):
            return next(self.main.way_to_erase(other) for other in self.main.collections if related(other, dataset))

        return list(dict.fromkeys(
            ("erase", ADMIN, way(one.dataset), key) if self._is_repeated(one.dataset, key) else ("write", ADMIN, one.dataset, key)
            for one in (*self.main.collections.values(), *self.main.trash) for key in self.unshared(one)))

    def lost_releases(self):
        """Returns the cases of the main site's holds that only the spare site has released."""
        return self.main.holds.keys() & self.spare.released.keys() - self.spare.holds.keys()

    def write_copy(self, verb, dataset, key):
        """Not even an admin changes a mirror's copy."""
        return "EDENIED"

    def spare_has_the_backup(self):
        """Tells whether the spare site has a mirror's copy of all that a restore of the cluster would bring."""
        backups, spare = self.backups, self.spare
        saved = {dataset for dataset, policy in backups.policies.items() if dataset in policy.collections}
        return (bool(saved) and saved == backups.policy.collections.keys() == spare.collections.keys() and
                backups.policy.identity == self.main.identity and not self.mirror_takes_over() and
                all(policy.holds.keys() <= spare.holds.keys() for policy in backups.policies.values()) and
                all(entries <= spare.ledger for entries in backups.ledgers.values()) and backups.revoked <= spare.revoked)

    def restore_in_spare(self):
        """A restore of the cluster does not count a mirror's copies as restored, and leaves them as they are."""
        self.main, self.spare = self.spare, self.main
        code = self.restore_cluster()
        self.main, self.spare = self.spare, self.main
        return code

    def can_mirror(self, dataset):
        """A superseded source is refused. The model does not cover a recovery that only the trash shows, nor an entry
        of the trash that the admin must drop permanently."""
        if not all(self._is_repeated(dataset, key) for entry in self.main.trashed(dataset) for key in self.unshared(entry)):
            return False
        ours, theirs = self.main.generation(dataset), self.spare.generation(dataset)
        if None in (ours, theirs):
            return True
        if dataset in self.main.collections:
            return ours >= theirs
        return ours == theirs and dataset not in self.spare.quarantined

    def _mirror_generation(self, dataset):
        main, spare = self.main, self.spare
        if main.generation(dataset) is None:
            return
        if spare.generation(dataset) != main.generation(dataset):
            spare.receipts -= spare.entries(dataset)
            spare.ledger -= spare.entries(dataset)
            if dataset in spare.collections and self._follows(spare.collections[dataset]):
                spare.collections[dataset].source = main.identity, None  # The copy starts again.
        spare.generations[dataset] = main.generation(dataset)
        spare.quarantined = spare.quarantined - {dataset} | main.quarantined & {dataset}

    def mirror(self, way="drop"):
        """With "fence", the admin drops the collections of left_fenced() only after a first sync. The result is the same."""
        main, spare = self.main, self.spare
        for kind, *words in self.repairs():
            getattr(self, kind)(*words)
        for case in self.lost_releases():
            self.release(case)

        for dataset in self.history.turns:
            self._mirror_generation(dataset)
        for dataset in self._new_copies():  # Each gives its source the entries that it has missed.
            main.ledger |= spare.entries(original(dataset))
        spare.receipts |= main.receipts
        spare.revoked |= main.revoked
        # The site's own forged entries delete nothing if the mirror brings neither a copy nor further entries.
        spared = ({dataset for dataset, _ in self.forged} - main.collections.keys()
                  - {entry[0] for entry in main.ledger - spare.ledger})
        spare.ledger |= main.ledger
        for dataset in [dataset for dataset in spare.collections if dataset not in main.collections or dataset in self.outdated()]:
            dropped = spare.collections.pop(dataset)
            dropped.name = main.ruler(dataset).name if self._follows(dropped) else dropped.name
            spare.trash.append(dropped)
        for entry in spare.trash:
            if entry.dataset in main.collections or spare.followed.get(entry.dataset, [None])[0] == main.identity:
                entry.repeat_withdrawals(entry, main.ruler(entry.dataset))
        taken_over = {dataset for dataset, own in spare.collections.items() if not self._follows(own)}
        for dataset, origin in main.collections.items():
            source = spare.followed[dataset] = main.identity, origin.identity
            if dataset not in spare.collections or spare.collections[dataset].source != source:
                spare.install(Collection(dataset, origin.name, {}, mirrored=True, identity=self.now, source=source))
            copy = spare.collections[dataset]
            for entry in spare.trashed(dataset):
                entry.grants = {}
            if dataset in taken_over:
                copy.repeat_withdrawals(copy, origin)
            copy.name, copy.records, copy.settings = origin.name, dict(origin.records), dict(origin.settings)
            copy.has_groups, copy.has_header = origin.has_groups, origin.has_header
            if spare.offered and dataset in spare.offered.collections:
                copy.repeat_withdrawals(spare.offered.collections[dataset], origin)
        # A hold is not replaced, so the policy from before the spare site's own promotion still counts for it.
        previous = spare.offered or (spare.shared if spare.shared and spare.shared.identity == main.identity else None)
        for case, hold in main.holds.items():
            if case not in spare.holds:
                spare.holds[case] = dataclasses.replace(hold, grants={})
            elif previous and case in previous.holds:
                spare.holds[case].repeat_withdrawals(previous.holds[case], hold)
            if hold.dataset in taken_over:
                spare.holds[case].repeat_withdrawals(spare.holds[case], hold)
        for case in (main.released.keys() - main.holds.keys()) & spare.holds.keys():
            spare.released[case] = spare.holds.pop(case)
        for dataset in set(self.history.turns) - spared:
            spare.apply_ledger(dataset)
        spare.offered = deepcopy(dataclasses.replace(main, shared=None))
        return 0

    def _promoted(self):
        """Returns each copy and hold of the spare site, with its source in the offered policy."""
        spare, policy = self.spare, self.spare.offered
        return ([(copy, policy.collections[dataset]) for dataset, copy in spare.collections.items()] +
                [(spare.holds[case], hold) for case, hold in policy.holds.items()])

    def promotion_is_refused(self):
        """Tells whether no grant would remain, so that the admin accepts the source's."""
        return (any(source.grants for _, source in self._promoted()) and
                not any(copy.common_grants(source) for copy, source in self._promoted()))

    def promote(self):
        """No mirror runs after the source's fence, so the result is partial unless the source is lost."""
        spare, policy, accepts = self.spare, self.spare.offered, self.promotion_is_refused()
        for copy, source in self._promoted():
            copy.mirrored, copy.source = False, None
            copy.grants = dict(source.grants) if accepts else copy.common_grants(source)
        spare.revoked |= policy.revoked
        spare.offered, spare.shared = None, policy
        self.main, self.spare = spare, self.main
        return PARTIAL if policy.identity == self.spare.identity else self.main.withdrawal()
