"""The model's steps that write or read the backups (model.py).

A step selects a state as "latest", as a time, or by its position among the data set's points, from 1.
The true history says which records belong to a time (true_history.py).
"""

from copy import deepcopy

from state import (ADMIN, KEYS, NOT_FOUND, PARTIAL, SHORT_RETENTION, USAGE, Collection, Record, Site, State, covers,
                   original, related)


def is_time(point):
    return point[0] == "t"


def saving_first(restore):
    """Lets a restore take the points that it needs. That saves only its own collection, so a backup follows it."""
    def step(model, dataset, point, *arguments):
        if model.saved(dataset, point) is None:
            return USAGE
        count = model.points_taken(dataset, point, restore.__name__ == "take_over")
        if count == 0:
            return restore(model, dataset, point, *arguments)
        for _ in range(count):
            model._add_point(dataset)
            model._save_ledger(dataset)
        outcome = restore(model, dataset, point, *arguments)
        model.back_up()
        return outcome
    return step


class Recovery:
    """A part of Model."""

    # --- Backups ----------------------------------------------------------------------------------

    def _is_point_of(self, point, collection):
        return (point.site, point.dataset, point.identity) == (self.main.identity, collection.dataset, collection.identity)

    def backup_is_refused(self):
        """Tells whether an undrop has brought back a collection that the other site's backups have replaced."""
        return any(self._is_point_of(point, collection) and point.name == collection.name and
                   self.backups.last_named[point.name].site != self.main.identity
                   for dataset, collection in self.main.collections.items()
                   for point in self.backups.points.get(dataset, ()))

    def backup_looks_foreign(self):
        """Tells whether the names do not show that this site continues the backups. The admin then says so."""
        live, named = self.main.collections.values(), self.backups.last_named
        if any(one.is_new and one.name in named and not self._is_point_of(named[one.name], one) for one in live):
            return True
        has_written = any(point.site == self.main.identity for points in self.backups.points.values() for point in points)
        return bool(named) and not has_written and not any(one.name in named for one in live)

    def _add_point(self, dataset):
        collection = self.main.collections[dataset]
        point, last = deepcopy(collection), self.backups.last_named.get(collection.name)
        point.site, point.saved_at, point.number = self.main.identity, self.now, last.number + 1 if last else 1
        is_incremental = last and self._is_point_of(last, collection)
        point.changes = dict(point.log[len(last.log):]) if is_incremental else point.states()

        self.backups.points.setdefault(dataset, []).append(point)
        self.backups.last_named[point.name] = point
        self.history.note(self.now, self.main)
        self.history.note_saved(self.now, collection)

    def back_up(self):
        for dataset in self.main.collections:
            self._add_point(dataset)
        self.backups.policy = self.backups.sites[self.main.identity] = deepcopy(self.main)
        for dataset in self.history.turns:
            holds = *self.main.holds.values(), *self.main.released.values()
            if self.main.has_had(dataset) or any(hold.dataset == dataset for hold in holds):
                self.backups.policies[dataset] = self.backups.policy
        for dataset in self.history.turns:
            self._save_ledger(dataset)
        self.backups.revoked |= self.main.revoked
        return 0

    def _save_ledger(self, dataset):
        backups, generation = self.backups, self.main.generation(dataset)
        if generation is not None:
            backups.generations[dataset] = generation
            backups.ledgers.setdefault((dataset, generation), set()).update(self.main.entries(dataset))
        if dataset in self.main.collections:
            backups.points[dataset][-1].trusted = backups.entries(dataset, generation)

    # --- What a request means ---------------------------------------------------------------------

    def point_of(self, dataset, point):
        """Returns the point that is selected, or the last one before a time."""
        points = self.backups.points[dataset]
        if is_time(point):
            return [one for one in points if one.saved_at < int(point[1:])][-1]
        return points[-1 if point == "latest" else int(point) - 1]

    def name_at(self, dataset, point):
        """Returns the name that the data set had at a time, or at a point."""
        return (self.history.turn_at(dataset, int(point[1:])) if is_time(point) else self.point_of(dataset, point)).name

    def saved(self, dataset, point):
        """Returns the records that a restore must bring back, or None if it cannot."""
        if is_time(point):
            return self.history.records_at(dataset, int(point[1:]), self.main)
        return self.point_of(dataset, point).records

    def _is_ambiguous(self, dataset, point):
        return is_time(point) and not self.history.is_evident(dataset, int(point[1:]))

    def may_refuse(self, kind, *words):
        """Tells whether the guides let a command refuse, because a time may be ambiguous."""
        if kind in ("restore", "take_over", "restore_keys", "copy"):
            return self._is_ambiguous(*words[:2])
        if kind == "restore_cluster":
            return bool(words) and any(self._is_ambiguous(dataset, words[0]) for dataset in self.lacking())
        if kind == "undo":
            return self.history.has_name_changed(words[0], self.undo_points(words[0], int(words[1][1:]))[0].saved_at)
        return False

    # --- Restores ---------------------------------------------------------------------------------

    def _adopt_generation(self, dataset):
        if self.main.generation(dataset) is None:
            self.main.generations[dataset] = self.backups.generations.get(dataset, 0)
        return self.main.generations.get(dataset, 0)

    def _adopt_erasures(self, dataset):
        self._adopt_generation(dataset)
        self.main.learn(self.backups.entries(dataset, self._adopt_generation(original(dataset))))

    def _adopt_revocations(self):
        """Returns whether that has withdrawn access."""
        is_new = not self.backups.revoked <= self.main.revoked
        self.main.revoked |= self.backups.revoked
        return is_new

    def _saver(self, dataset):
        """Returns the policy of the site that has saved the data set's latest point."""
        return self.backups.sites[self.backups.points[dataset][-1].site]

    def _is_foreign(self, dataset):
        return self.backups.points[dataset][-1].site != self.main.identity

    def _adopt_holds(self, dataset, policy):
        """Adopts the holds of the whole family. One is omitted if it has a record that only this site has erased."""
        saved = Site(ledger=self.backups.entries(dataset, self._adopt_generation(dataset)))
        for case, hold in policy.holds.items():
            if not related(hold.dataset, dataset) or case in self.main.holds or case in self.main.released:
                continue
            unerased = saved.without_erased(dataset, hold.records)
            if self.main.without_erased(dataset, unerased) == unerased:
                self.main.holds[case] = deepcopy(hold)
            else:
                self.hold_omitted_at = self.now

    def _load(self, dataset, point):
        """Returns a new collection with the saved records. A dropped one has the settings of the site that saved it last."""
        saved = self.point_of(dataset, point)
        decider = self.main if self.main.has_had(dataset) else self.backups.policies[dataset]
        named = ruler = decider.ruler(dataset) or saved
        if dataset not in decider.collections and self.backups.points[dataset][-1].site != decider.identity:
            ruler = self._saver(dataset).ruler(dataset)
        return Collection(dataset, named.name, dict(self.saved(dataset, point)), dict(ruler.settings), identity=self.now,
                          has_groups=ruler.has_groups, has_header=saved.has_header)

    def _restore(self, dataset, point, generation=None):
        site, policy, incoming = self.main, self.backups.policies[dataset], self._load(dataset, point)
        dropped = None if dataset in site.collections else site.ruler(dataset)
        if not site.has_had(dataset):
            incoming.grants = dict(policy.collections[dataset].grants) if dataset in policy.collections else {}
            site.quarantined |= policy.quarantined & {dataset}
            self._adopt_holds(dataset, policy)
        elif self._is_foreign(dataset):
            self._adopt_holds(dataset, self._saver(dataset))
            if dropped:
                dropped.repeat_withdrawals(dropped, self._saver(dataset).ruler(dataset))
                incoming.grants = dict(dropped.grants)
                site.quarantined |= self._saver(dataset).quarantined & {dataset}
        elif dropped:
            incoming.grants, dropped.grants = dropped.grants, {}
        if generation:
            site.generations[dataset] = generation
        else:
            self._adopt_erasures(dataset)
        site.install(incoming)
        site.apply_ledger(dataset)

    def restore(self, dataset, point):
        """Restores a collection that the cluster lacks."""
        if self.saved(dataset, point) is None:
            return USAGE
        self._restore(dataset, point)
        return self.main.withdrawal() if self._adopt_revocations() else 0

    def copy(self, dataset, point, name):
        """Restores a copy under a new name, without grants."""
        if self.saved(dataset, point) is None:
            return USAGE
        copy = self._load(dataset, point)
        copy.dataset, copy.name = "%s~%d" % (original(dataset), self.now), name
        if not self.main.has_had(dataset):
            self._adopt_holds(dataset, self.backups.policies[dataset])
        elif self._is_foreign(dataset):
            self._adopt_holds(dataset, self._saver(dataset))
        self._adopt_erasures(copy.dataset)
        self.main.install(copy)
        return self.main.withdrawal() if self._adopt_revocations() else 0

    def points_taken(self, dataset, point, takes_over):
        """A restore by time that replaces records takes a point if the last is too old, and one before a take-over."""
        collection, last = self.main.collections[dataset], self.backups.points[dataset][-1]
        if not is_time(point) or self.saved(dataset, point) is None or not self._is_point_of(last, collection):
            return 0
        return (last.saved_at < int(point[1:])) + (takes_over and last.name == collection.name)

    @saving_first
    def take_over(self, dataset, point):
        """Restores a collection in place of the present one."""
        self._restore(dataset, point)
        self._adopt_revocations()
        return self.main.withdrawal()

    def distrust(self, dataset, point):
        """Restores a point, and keeps only the erasures that were saved by then."""
        site, takes_over = self.main, dataset in self.main.collections
        generation = 1 + max(site.generations.get(dataset, 0), *(number for of, number in self.backups.ledgers if of == dataset))
        site.receipts -= site.entries(dataset)
        site.ledger = site.ledger - site.entries(dataset) | self.point_of(dataset, point).trusted
        self._restore(dataset, point, generation)
        site.quarantined.add(dataset)
        self.distrusted.add(dataset)
        self.distrusted_at = self.now
        return site.withdrawal() if self._adopt_revocations() or takes_over else 0

    def reopen(self, dataset):
        self.main.quarantined.remove(dataset)
        return 0

    @saving_first
    def restore_keys(self, dataset, point, subjects):
        self._adopt_erasures(dataset)
        withdraws = self._adopt_revocations()
        named = {key: record for key, record in self.saved(dataset, point).items() if covers(subjects, key)}
        restored, records = self.main.without_erased(dataset, named), self.main.collections[dataset].records
        if self.main.collections[dataset].settings["retention"] == SHORT_RETENTION:
            restored = {}
        for key, record in restored.items():
            if key not in records or records[key].value != record.value:
                records[key] = Record(record.value, self.now)
        if restored != named or not all(any(covers(subject, key) for key in named) for subject in subjects.split(",")):
            return NOT_FOUND
        return self.main.withdrawal() if withdraws else 0

    def _dropped_since(self):
        """Returns the data sets that the newest backup has, but that the site has dropped."""
        return [dataset for dataset in self.backups.policy.collections
                if self.main.has_had(dataset) and dataset not in self.main.collections]

    def _has_created_again(self):
        """Tells whether a new collection without points has the name and the data set of one in the newest backup."""
        saved = self.backups.policy.collections
        return any(one.is_new and dataset in saved and saved[dataset].name == one.name and
                   not any(self._is_point_of(point, one) for point in self.backups.points[dataset])
                   for dataset, one in self.main.collections.items())

    def _has_inactive(self):
        """Tells whether the site has only a mirror's copy of a collection that another site has saved."""
        return any(one.mirrored and dataset in self.backups.points and self._is_foreign(dataset) and
                   dataset in self._saver(dataset).collections for dataset, one in self.main.collections.items())

    def lacking(self):
        """Returns the data sets that a restore of the cluster brings back. Another site's backup also brings the dropped ones."""
        main, newest = self.main, self.backups.policy
        return [*(dataset for dataset, policy in self.backups.policies.items()
                  if dataset in policy.collections and not main.has_had(dataset)),
                *(dataset for dataset in self._dropped_since()
                  if self._is_foreign(dataset) and main.ruler(dataset).name == newest.collections[dataset].name)]

    def restore_cluster(self, time="latest"):
        lacking = self.lacking()
        if any(self.saved(dataset, time) is None for dataset in lacking):
            return USAGE
        if lacking:
            self.main.restored_to = time
        elif time != self.main.restored_to:
            return USAGE

        for dataset in self.backups.policies:
            if dataset in lacking:
                self._restore(dataset, time)
            elif not self.main.has_had(dataset) or dataset in self.backups.policy.collections and self._is_foreign(dataset):
                self._adopt_holds(dataset, self.backups.policies[dataset])
        for dataset in self.history.turns:
            if dataset in self.backups.generations:
                self._adopt_erasures(dataset)
        code = self.main.withdrawal() if self._adopt_revocations() else 0
        return PARTIAL if self._dropped_since() or self._has_created_again() or self._has_inactive() else code

    # --- Undo -------------------------------------------------------------------------------------

    def undo_points(self, dataset, since):
        """Returns the collection's own points, from the last one before the step `since`. There may be none."""
        own = [point for point in self.backups.points.get(dataset, ())
               if self._is_point_of(point, self.main.collections[dataset])]
        earlier = sum(point.saved_at < since for point in own)
        return own[earlier - 1:] if earlier else []

    def undo(self, dataset, since, until, writer):
        """The writer "all" needs no archive. An undo saves only its own collection, so a backup follows it."""
        period = range(int(since[1:]), int(until[1:]))
        self._add_point(dataset)
        self._save_ledger(dataset)
        points = self.undo_points(dataset, period.start)
        code = max(self._undo_key(dataset, key, period, writer, *points) for key in KEYS)
        self.main.collections[dataset].log += [
            (key, State(self.now, record, ADMIN, (writer, period.start))) for key in KEYS
            if (record := self.main.collections[dataset].records.get(key)) != points[-1].records.get(key)]
        self.back_up()
        return PARTIAL if self.main.down else code

    def _undo_key(self, dataset, key, period, writer, base, *later):
        collection = self.main.collections[dataset]
        erasures = Site(ledger=self.main.ledger | self.backups.entries(dataset, self.main.generation(dataset)))

        def is_selected(state):
            return state.step in period and writer in ("all", state.writer)

        def is_erased(record):
            return record and not erasures.without_erased(dataset, {key: record})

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
