"""Runs the example registry on a model of kho, and visits every interleaving of a scenario's actors.
Usage: registry_model.py REGISTRY_SOURCE small|large|mutations

A step reads or writes one key, or lists the keys of a group. Listings with values and erasures take several steps.
An actor is real code, which is run again with the responses that it has had so far, up to its next step. A crash is
an actor that takes no more steps, so the checks of every state also cover every combination of crashes.
With `faults`, one write fails, or is in doubt and is then applied at any later time or never.
"""

import functools
import itertools
import json
import sys
import types
from pathlib import Path
from typing import NamedTuple

import kho
from kho import _native as native

VALUES = "x", "y"
RECEIPTS = types.SimpleNamespace(mkdir=lambda mode, exist_ok: None)
registry = types.ModuleType("registry")


class Stop(BaseException):
    """Ends the run of an actor. The argument is its next request, or None."""


def perform(store, operation, collection, key=None, value=None, condition=None):
    """Returns the response to a step. `store` maps a collection and a key to a version and a value or None."""
    if operation == "keys":
        return tuple(sorted(name for name in live(store, collection) if name.partition("/")[0] == key))
    if operation == "records":
        return tuple((name, *store[collection, name]) for name in sorted(live(store, collection)))
    version, old = store.get((collection, key), (0, None))
    if operation == "read":
        return None if old is None else (version, old)
    if condition not in (None, 0 if old is None else version):
        return "changed"
    if value is None:
        store[collection, key] = version, None
        return 0
    store[collection, key] = version + 1, value
    return version + 1


def live(store, collection):
    return {key: value for (name, key), (_, value) in store.items() if name == collection and value is not None}


def text(data):
    return data.decode() if isinstance(data, bytes) else data


def to_record(key, version, value):
    return kho.Record(key.encode(), value.encode(), len(value), kho.Version(version, 0), b"")


class Client:
    """The calls of kho.Client that the registry uses. Creating one also replaces the module's other inputs."""

    def __init__(self, number, step, attempts=1):
        self.step, self.attempts = step, attempts
        nonces = itertools.count(number << 16)
        registry.secrets = types.SimpleNamespace(token_hex=lambda size: f"{next(nonces):032x}")
        registry.time = types.SimpleNamespace(monotonic=lambda: 0, time=lambda: 1, sleep=self.sleep)
        registry._store_receipt, registry._erased_claims = self.store_receipt, self.erased_claims
        self.registry = registry.Registry(self, bytes(32), indexed=["phone"], unique=["email"])

    def sleep(self, seconds):
        self.attempts -= 1
        if self.attempts == 0:
            raise Stop(None)

    def store_receipt(self, directory, citizen, collection, keys):
        for key in keys if collection == "index" else ():
            self.put("receipts", f"{citizen}/{text(key)}", "")

    def erased_claims(self, directory, citizen):
        return {key.partition("/")[2].encode() for key in self.step("keys", "receipts", citizen)}

    def get_record(self, collection, key):
        found = self.step("read", collection, key)
        return found and to_record(key, *found)

    stat = get_record

    def get(self, collection, key):
        return b"1 00"  # No actor changes the state of the index, so this needs no step.

    def get_batch(self, collection, keys):
        return [self.get_record(collection, key) for key in keys]

    stat_batch = get_batch

    def put_batch(self, collection, items):
        items = itertools.starmap(kho.Item, items.items()) if isinstance(items, dict) else items
        return [to_record(item.key, self.put(collection, item.key, item.value, if_absent=item.if_absent,
                                             if_version=isinstance(item.if_version, kho.Version) and item.if_version or None)
                          .version.counter, text(item.value)) for item in items]

    def put(self, collection, key, value, if_version=None, if_absent=False, expires=None):
        condition = 0 if if_absent else if_version and if_version.counter
        return self.outcome(self.step("write", collection, text(key), text(value), condition))

    def delete(self, collection, key, **condition):
        self.put(collection, key, None, **condition)

    def resolve(self, write):
        return self.outcome(self.step("resolve"))

    @staticmethod
    def outcome(response):
        match response:
            case "changed":
                raise kho.ChangedError(kho.Version(0, 0))
            case "doubt":
                raise kho.InDoubtError("put", "", "", "", bytes(64))
            case "failed":
                raise kho.Error(native.ECLOSED)
            case "not applied":
                raise kho.Error(native.ENOTAPPLIED)
        return kho.Record(b"", None, 0, kho.Version(response, 0), b"")

    def list(self, collection, group=None, values=False, reverse=False, end="", unordered=False):
        if group is None:
            yield itertools.starmap(to_record, self.step("records", collection))
            return
        for key in sorted(self.step("keys", collection, group), reverse=reverse):
            if not values:
                yield [types.SimpleNamespace(key=key.encode())]
            elif (not end or key < end) and (record := self.get_record(collection, key)):
                yield [record]

    def erase(self, collection, keys, accept_absent):
        for key in keys:
            self.delete(collection, key)
        return keys

    def erase_groups(self, collection, groups, part, parts, accept_absent):
        return self.erase(collection, self.step("keys", collection, *groups), accept_absent)


def alone(store, number=9):
    """Returns a client that nobody interrupts."""
    return Client(number, functools.partial(perform, store))


class Actor(NamedTuple):
    """Each update appends the actor's number to the field `log`, from which the checks derive the history."""
    kind: str
    citizen: str
    fields: dict = {}

    def run(self, client, number):
        def change(old):
            if old is None and self.kind == "update":
                raise LookupError
            return (old or {}) | self.fields | {"log": (old or {}).get("log", []) + [number]}

        try:
            match self.kind:
                case "erase":
                    registry.erase(client, self.citizen, RECEIPTS)
                case "clean up":
                    registry.clean_up(client, RECEIPTS)
                case "expire":
                    client.delete("citizens", self.citizen)
                case "find":
                    assert self.citizen in client.registry.find(*self.fields.values()), "a look-up misses a citizen"
                case "restore" | "index":
                    if self.kind == "restore":
                        client.put("citizens", self.citizen, json.dumps(self.fields | {"log": [number]}))
                    client.registry._index(list(filter(None, [client.get_record("citizens", self.citizen)])))
                case _:
                    client.registry.update(self.citizen, change)
        except kho.InDoubtError:
            return "doubt"
        except (registry.TakenError, registry.RemovedError, LookupError, kho.Error):
            return "refused"
        return "done"


def register(citizen, **fields):
    return Actor("register", citizen, fields)


def update(citizen, **fields):
    return Actor("update", citizen, fields)


def records(store):
    return {citizen: json.loads(value) for citizen, value in live(store, "citizens").items() if value}


def traces(store, citizen):
    """Returns the values of all records that name a citizen."""
    return [value for (collection, key), (_, value) in store.items()
            if value is not None and collection != "receipts" and citizen in key + value]


def check_store(store):
    """Checks the look-ups, and what others can do if all actors crash now."""
    citizens, client = records(store), alone(store)
    for field, value in itertools.product(("phone", "email"), VALUES):
        holders = sorted(citizen for citizen, fields in citizens.items() if fields.get(field) == value)
        assert field == "phone" or len(holders) <= 1, "a unique value is duplicated"
        assert client.registry.find(field, value) == holders, "a look-up is wrong"
    taken = any(fields.get("email") == "x" for fields in citizens.values())
    assert register("NEW", email="x").run(alone(dict(store)), 9) == ("refused" if taken else "done"), "a claim blocks"
    client = alone(store := dict(store))
    for citizen in "AN", "BINH", "CHI":
        registry.erase(client, citizen, RECEIPTS)
        assert not traces(store, citizen), "a repeated erasure leaves a trace"
    assert not live(store, "index"), "a repeated erasure leaves a claim"
    erased = {key.partition("/")[2] for key in live(store, "receipts")}
    filled = {key for (collection, key), (version, _) in store.items() if collection == "index" and version > 1}
    assert filled <= erased, "a backup could bring back a claim"


def check_clean_up(store):
    """Checks what a clean-up without earlier receipts leaves if all actors crash now."""
    citizens, store = records(store), {place: store[place] for place in store if place[0] != "receipts"}
    history = {key: value for key, value in live(store, "history").items() if value}
    missing = registry.clean_up(alone(store), RECEIPTS)
    # No record of the model has an expiry time, so each missing one may have been lost.
    assert history.items() <= live(store, "history").items(), "a clean-up erases a history"
    assert set(missing) == {key.partition("/")[0] for key in history} - citizens.keys(), "a clean-up's report is wrong"
    for citizen in missing:
        registry.erase(alone(store), citizen, RECEIPTS)
    assert records(store) == citizens, "a clean-up changes a citizen"
    assert all(live(store, "index").values()), "a clean-up leaves an empty claim"
    for citizen in {"AN", "BINH", "CHI"} - citizens.keys():
        assert not traces(store, citizen), "a clean-up leaves a trace"


def check_outcomes(store, actors, outcomes, faulty):
    """Checks what the actors' results promise. An actor that has not returned has the outcome None."""
    for citizen in {actor.citizen for actor in actors}:
        own = [(number, actor.kind, outcomes[number]) for number, actor in enumerate(actors)
               if actor.citizen == citizen]
        kinds = {kind for _, kind, _ in own}
        erasures = [outcome for _, kind, outcome in own if kind == "erase"]
        removed = kinds & {"erase", "expire"}
        log = records(store).get(citizen, {}).get("log", [])
        for number, kind, outcome in own:
            assert log.count(number) <= (outcome != "refused"), "an update is applied too often"
            assert removed or kind in ("find", "clean up", "index") or outcome != "done" or number in log, "an update is lost"
        if log and "expire" not in kinds and set(erasures) <= {"done"}:
            history = [fields["log"] for fields in alone(store).registry.history(citizen)]
            assert history == [log[:length] for length in range(len(log) - 1, 0, -1)], "the history is wrong"
        if "done" in erasures:
            assert not any("setup" in value for value in traces(store, citizen)), "a value survives its erasure"
        if "done" in erasures and "register" not in kinds:
            assert not any(traces(store, citizen)), "a claim survives its erasure"
            assert faulty or None in outcomes or not traces(store, citizen), "a key survives without a crash"


def moves(store, request, fault):
    """Yields each possible store, response and fault after a step.
    A fault is "possible", a write that is in doubt, the verdict on that write, or None."""
    if request[0] == "resolve":
        yield store, "doubt", fault
        yield store, 1 if fault == "applied" else "not applied", None
        return
    changed = dict(store)
    response = perform(changed, *request)
    yield frozenset(changed.items()) if request[0] == "write" else store, response, fault
    if request[0] == "write" and fault == "possible":
        yield store, "failed", None
        yield store, "doubt", request


def explore(setup, actors, attempts=2, faults=False):
    """Checks every reachable state, and returns their number. An update crashes once it has lost its attempts."""
    @functools.cache
    def resume(number, responses):
        """Returns an actor's next request and its outcome."""
        remaining = iter(responses)

        def step(*request):
            for response in remaining:
                return response
            raise Stop(request)

        try:
            return None, actors[number].run(Client(number, step, attempts), number)
        except Stop as stop:
            return stop.args[0], None

    check_once = functools.cache(lambda check, store, *more: check(dict(store), *more))

    def check_actors(store, outcomes, faulty):
        check_outcomes(store, actors, outcomes, faulty)

    client = alone(initial := {}, 8)
    for actor in setup:
        assert actor.run(client, "setup") == "done"
    stack = [(frozenset(initial.items()), ((),) * len(actors), "possible" if faults else None)]
    parents, finished = {stack[0]: None}, set()
    while stack:
        store, logs, fault = state = stack.pop()
        try:
            requests, outcomes = zip(*itertools.starmap(resume, enumerate(logs)))
            restores = [outcome for actor, outcome in zip(actors, outcomes) if actor.kind == "restore"]
            if set(restores) <= {"done"}:  # The index lacks a restored record until the indexer is done.
                check_once(check_store, store)
            if not restores:  # A restore undoes updates.
                check_once(check_actors, store, outcomes, faults and fault != "possible")
                check_once(check_clean_up, store)
        except AssertionError as error:
            error.add_note("The steps, from the last to the first:")
            while parents[state]:
                state, step = parents[state]
                error.add_note(str(step))
            raise
        finished.update(number for number, outcome in enumerate(outcomes) if outcome == "done")
        successors = {}
        for number, request in enumerate(requests):
            for changed, response, next_fault in moves(store, request, fault) if request else ():
                longer = logs[:number] + (logs[number] + (response,),) + logs[number + 1:]
                successors[changed, longer, next_fault] = number, request, response
        if isinstance(fault, tuple):
            (changed, response, _), = moves(store, fault, None)
            successors[changed, logs, None if response == "changed" else "applied"] = "late", fault, response
        for successor, step in successors.items():
            if successor not in parents:
                parents[successor] = state, step
                stack.append(successor)
    assert len(finished) == len(actors), "an actor can never succeed"
    return len(parents)


AN, AN_X, BINH = register("AN"), register("AN", email="x"), register("BINH")
ERASE, EXPIRE, CLEAN_UP, INDEX = (Actor(kind, "AN") for kind in ("erase", "expire", "clean up", "index"))
RESTORE = Actor("restore", "AN", {"phone": "x"})
# A scenario has the arguments of explore().
SMALL = {
    "two updates want one value": ([AN, BINH], [update("AN", email="x"), update("BINH", email="x")], 1),
    "two registrations want one value": ([], [AN_X, register("BINH", email="x")], 1),
    "two registrations of one citizen": ([], [AN_X, register("AN", phone="x")]),
    "a value leaves and returns": ([AN_X], [update("AN", email=None), update("AN", email="x")]),
    "a value changes hands": ([AN_X], [update("AN", email="y"), register("BINH", email="x")]),
    "an update during an erasure": ([AN_X], [update("AN", phone="y"), ERASE]),
    "a registration during an erasure": ([AN_X], [AN_X, ERASE], 1),
    "an erased value is reused": ([AN_X], [register("BINH", email="x"), ERASE]),
    "an update during the expiry": ([AN_X], [register("AN", email="y"), EXPIRE]),
    "a registration during a clean-up": ([AN_X, EXPIRE], [register("AN", phone="x"), CLEAN_UP], 1),
    "a look-up during an update": ([AN_X], [update("AN", phone="y"),
                                            Actor("find", "AN", {"field": "email", "value": "x"})]),
    "the indexer during an erasure": ([register("AN", phone="x")], [INDEX, ERASE]),
    "the indexer during an update": ([RESTORE], [INDEX, update("AN", phone="y")], 1),
    "a restore during an update": ([RESTORE], [update("AN", phone=None), RESTORE], 1),
    "an update with a fault": ([AN_X], [update("AN", email="y")], 2, True),
    "an erasure with a fault": ([AN_X, update("AN", email="y")], [ERASE], 1, True),
}
LARGE = {
    "an update and an erasure with a fault": ([AN], [update("AN", email="x"), ERASE], 1, True),
    "an erasure and a new history": ([], [ERASE, AN, update("AN")], 1),
    "rivals with a fault": ([], [AN_X, register("BINH", email="x")], 1, True),
    "rivals and an erasure": ([AN], [update("AN", email="x"), register("BINH", email="x"), ERASE], 1),
    "two erasures and a registration": ([], [ERASE, ERASE, register("AN", phone="x")], 1),
    "a registration that tries again after an erasure": ([AN_X], [AN_X, ERASE]),
    "rivals that try again": ([AN], [update("AN", email="x"), register("BINH", email="x")]),
}
# A scenario, a piece of the registry, a bug in its place, and the violation that must follow.
MUTATIONS = [
    ("two registrations want one value", "self._require_allowed(citizen, added)\n", "pass\n", "duplicated"),
    ("two registrations want one value", "if record and claim.value", "if False and claim.value", "look-up"),
    ("an update during an erasure", "if_version=reserved[place].version, ", "", "survives|leaves a trace"),
    ("an update during an erasure", "not current or current.version != old.version", "False", "erasure|backup|trace"),
    ("an update during an erasure", "undo.extend(backlinks)", "pass", "without a crash"),
    ("an update during an erasure", "if not current:\n            undo", "if True:\n            undo", "backup"),
    ("an update during an erasure", ".union(more_claims)", "", "leaves a claim"),
    ("an update during an erasure", 'not (backlinks := eraser.keys("backlinks")) and ', "", "survives"),
    ("a registration during an erasure", "[citizen.encode()])",
     '[citizen.encode()]); backlinks = eraser.keys("backlinks")', "look-up|trace"),
    ("a registration during a clean-up", 'if client.stat("citizens", citizen):', "if False:", "look-up|trace"),
    ("a registration during a clean-up", "record.key, if_version=record.version", "record.key", "look-up|lost|trace"),
    ("the indexer during an erasure", "if current and current.version == record.version", "if True", "erasure|backup|trace"),
    ("the indexer during an erasure", "record), if_version=claims[key].version", "record)", "erasure|backup|trace"),
    ("a restore during an update", "claim.key, if_version=claim.version", "claim.key", "look-up"),
    ("an update with a fault", "raise  # The record", "[self.client.delete(*place) for place in undo]; raise  #",
     "look-up|history"),
    ("an update with a fault", 'verdict.name == "ENOTAPPLIED"', "True", "look-up|history|too often"),
    ("an update with a fault", " if older != newer", " if False", "history"),
]


def main(source, which):
    for name, piece, bug, violations in MUTATIONS if which == "mutations" else ():
        assert source.count(piece) == 1, piece
        exec(source.replace(piece, bug), vars(registry))
        try:
            explore(*SMALL[name])
        except AssertionError as error:
            assert any(violation in str(error) for violation in violations.split("|")), piece
        else:
            sys.exit(f"no check notices the change of {piece!r}")
    exec(source, vars(registry))
    for name, scenario in {"small": SMALL, "large": LARGE, "mutations": {}}[which].items():
        print(f"{name}: {explore(*scenario)} states", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).read_text(), sys.argv[2])
