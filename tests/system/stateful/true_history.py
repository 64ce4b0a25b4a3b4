"""What has really happened to each data set, by which the model judges a restore to a time.

The history knows which collection the services used at each step, what that was called, and which states of its
keys a backup has seen. It knows nothing of chains, or of the product's choice among them.
"""

from dataclasses import dataclass, field

from state import KEYS, Collection


@dataclass(eq=False)
class Turn:
    """A period in which the services have used one collection under one name. It lasts until the next one."""

    step: int
    site: int
    collection: Collection  # the model's own, which goes on changing
    name: str
    saves: list = field(default_factory=list)  # a (step, State per key) for each backup in this turn


class History:
    def __init__(self):
        self.turns = {}  # a list for each data set that has ever existed

    def note(self, now, site):
        """Notes which collections the services use."""
        for dataset, collection in site.collections.items():
            turns = self.turns.setdefault(dataset, [])
            if not turns or turns[-1].collection is not collection or turns[-1].name != collection.name:
                turns.append(Turn(now, site.identity, collection, collection.name))

    def note_saved(self, now, collection):
        self.turns[collection.dataset][-1].saves.append((now, {key: collection.state_of(key) for key in KEYS}))

    def turn_at(self, dataset, time):
        return [turn for turn in self.turns[dataset] if turn.step < time][-1]

    def has_name_changed(self, dataset, since):
        """Tells whether the data set has had another name since a step."""
        turns = self.turns[dataset]
        first = turns.index(self.turn_at(dataset, since + 1))
        return any(turn.name != turns[-1].name for turn in turns[first:])

    def has_left_a_trace(self, turn, site):
        """Tells whether a restore in this site can know of a turn. A lost site's map survives only in its backups."""
        return turn.site == site.identity or any(
            step >= turn.step for turns in self.turns.values() for other in turns if other.site == turn.site
            for step, _ in other.saves)

    def records_at(self, dataset, time, site):
        """Returns each key's last saved state before a time, in the collection that the services used then.
        Returns None if the backups lack such a state, so that any restore would be wrong."""
        turns = self.turns[dataset]
        known = [turn for turn in turns if turn.step < time and self.has_left_a_trace(turn, site)]
        for collection in reversed([turn.collection for turn in known]):
            saves = [states for turn in turns if turn.collection is collection for _, states in turn.saves]

            # If a collection was never saved and is no longer in use, nothing may show that it has existed.
            if not saves and collection is not site.collections.get(dataset):
                continue

            earlier = {key: [states[key] for states in saves if states[key].step < time] for key in KEYS}
            if not all(earlier.values()):
                return None
            return {key: states[-1].record for key, states in earlier.items() if states[-1].record}
        return None

    def is_evident(self, dataset, time):
        """Tells whether no take-over, failover or rename lies between the backups before and after a time."""
        turn = self.turn_at(dataset, time)
        steps = [step for step, _ in turn.saves]
        return bool(steps) and steps[0] < time and (steps[-1] >= time or turn is self.turns[dataset][-1])
