"""A registry of citizens, with indexed fields, unique fields, history and erasure.

client/doc/recipes.md shows how to use it, and explains the order of its writes. It has four collections:

    citizens    CITIZEN                  the fields as a JSON object, or nothing while a registration is unfinished
    history     CITIZEN/VERSION/NONCE    the fields that the record had at that version
                CITIZEN/VERSION/until-TIME/NONCE
                                         nothing; a note of the expiry time, or 0, that an update of that version gave
    index       HASH/NONCE               a claim, "CITIZEN/VERSION": that version has the value, or its update wants it
                state/SETTINGS           "TIME CURSOR": when the index was last complete, or 0, and the feed's position
    backlinks   CITIZEN/HASH/NONCE       nothing; the key leads an erasure to the claim

HASH is a keyed hash of a field and its value. NONCE is random, except in the claims of catch_up().
An update takes effect with one conditional write of the record, so a process may stop anywhere, for any time.
"""

import hmac
import itertools
import json
import logging
import os
import random
import re
import secrets
import time
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any

import kho

Fields = dict[str, Any]
Hashes = dict[str, str]  # Maps the HASH of a value to its field.

CLAIM_KEY = re.compile(rb"[0-9a-f]{32}/[0-9a-f]{32}")
ERASE_KEYS_MAX = 256  # A receipt has room for thousands, but lists a key again for each restored copy.
NOTE_KEY = re.compile(rb"[^/]+/(?P<version>[^/]+)/until-(?P<time>[0-9]+)/[^/]+")
LAG_SECONDS_MAX = 0  # For this long, a look-up may miss a write that has bypassed update().
RETRY_SECONDS = 30


class TakenError(ValueError):
    """Another citizen has the value of a unique field."""


class RemovedError(ValueError):
    """The citizen's record was erased, or has expired, during an update."""


class SetupError(RuntimeError):
    """The index for this process's secret and fields is not built, or is out of date."""


class _Retry(Exception):
    """An attempt has not changed the citizen's fields, and never will."""


class Registry:
    """Any number of threads and processes may use a registry. At least one of them must run run_indexer()."""

    def __init__(self, client: kho.Client, secret: bytes, indexed: Iterable[str] = (), unique: Iterable[str] = ()):
        if len(secret) < 32:
            raise ValueError("The registry's secret is too short. Use 32 random bytes.")
        if isinstance(indexed, str) or isinstance(unique, str):
            raise TypeError("The indexed or unique fields are a string. Pass a list of names.")
        self.client, self.secret, self.unique = client, secret, set(unique)
        self.indexed = sorted(self.unique.union(indexed))
        self.state_key = "state/" + self._hash("", json.dumps([self.indexed, sorted(self.unique)]))

    def get(self, citizen: str) -> Fields | None:
        """Return the citizen's fields, or None if the citizen is not registered."""
        return _fields(self.client.get_record("citizens", _checked(citizen)))

    def find(self, field: str, *values: object) -> list[str]:
        """Return the citizens who have one of the values. One who gets or loses it during the call may be included."""
        if field not in self.indexed:
            raise ValueError(f"The field '{field}' has no index. Use one of {self.indexed}.")
        needed = time.time() - LAG_SECONDS_MAX  # Only a round of the feed that begins later has every earlier write.
        while self._complete_at(newer_than=time.time() - LAG_SECONDS_MAX - RETRY_SECONDS) < needed:
            time.sleep(0.05)
        return list(dict.fromkeys(citizen for value in values for citizen in self._holders(self._hash(field, value))))

    def between(self, field: str, first: date, last: date) -> list[str]:
        """Return the citizens whose field has a date, as YYYY-MM-DD, from `first` to `last`. They are sorted by it."""
        return self.find(field, *map(date.fromordinal, range(first.toordinal(), last.toordinal() + 1)))

    def history(self, citizen: str) -> list[Fields]:
        """Return the citizen's earlier fields, newest first.

        After a restore, the history may lack versions, or have newer ones than the record. Each entry keeps the
        expiry time that the record had in that version.
        """
        record = self.client.get_record("citizens", _checked(citizen))
        if not record or not record.value:
            return []
        entries = _listed(self.client, "history", group=citizen, values=True, reverse=True, end=_stamp(citizen, record))
        values = [record.value] + [entry.value for entry in entries if entry.value]
        # An attempt that has crashed may have stored the same fields once more.
        return [json.loads(older) for newer, older in itertools.pairwise(values) if older != newer]

    def update(self, citizen: str, change: Callable[[Fields | None], Fields], expires: float | None = None) -> Fields:
        """Replace the citizen's fields by `change(fields)`, and return the new ones.

        `change` receives None if the citizen is not registered. It may run several times, and may raise an
        exception to refuse. `expires` is in seconds since 1970, or 0 for never. None keeps the expiry time.

        After kho.InDoubtError, the update may be applied, with its claims and its history. After TakenError,
        RemovedError, SetupError, TimeoutError or any other kho.Error, it is not applied.
        """
        deadline, pause = time.monotonic() + RETRY_SECONDS, 0.02
        old = self.client.get_record("citizens", _checked(citizen))
        while True:
            value = json.dumps({**change(_fields(old))}, ensure_ascii=False, allow_nan=False).encode()
            before, after = self._hashes(_fields(old)), self._hashes(json.loads(value))
            added = {hashed: field for hashed, field in after.items() if hashed not in before}
            try:
                self._require_allowed(citizen, added)  # This only keeps the usual refusal from writing anything.
                # Others stop an update by changing the record's version, so a registration needs one too.
                old = old or self._put("citizens", citizen, b"", if_absent=True)
                self._attempt(citizen, old, added, value, _expiry(old) if expires is None else expires or None)
                with suppress(_Retry, kho.Error):  # The claims of former values are harmless if they stay.
                    for hashed in sorted(before.keys() - after.keys()):
                        for claim in (claim for claimant, claim in self._claims(hashed) if claimant == citizen):
                            self._release(citizen, hashed, claim)
                return json.loads(value)
            except _Retry as error:
                if time.monotonic() > deadline:
                    raise TimeoutError("The record or the cluster is too busy. Repeat the update.") from error
            time.sleep(random.uniform(0, pause))
            pause = min(2 * pause, 1)
            previous, old = old, self.client.get_record("citizens", citizen)
            if previous and (not old or (previous.value and not old.value)):  # A retry would undo an erasure.
                raise RemovedError("The citizen's record was removed during the update. Check whether it was erased.")

    def run_indexer(self) -> None:
        """Keep the index complete until the client is closed."""
        while True:
            try:
                self.catch_up()
            except kho.Error as error:
                if error.name == "ECLOSED":
                    return
                logging.warning("The indexer has failed, and will try again: %s", error)
            time.sleep(0.2)

    def catch_up(self, anew: bool = False) -> None:
        """Index every record that has changed since the last call, in whatever way.

        The first call, or one with `anew`, indexes all records. After a kho.Error or a crash, the next call continues.
        """
        while True:
            try:
                return self._follow(anew)
            except kho.Error as error:
                anew = error.name == "ECURSOR"  # A restore or a failover has replaced the collection.
                if not anew and error.name != "ECHANGED":  # Another indexer, an update or an erasure has interfered.
                    raise
            time.sleep(random.uniform(0, 1))

    def _follow(self, anew: bool) -> None:
        started, state = time.time(), self.client.get_record("index", self.state_key)
        complete, _, cursor = (state.value.decode() if state and not anew else "0").partition(" ")
        if anew or not state:
            state = self.client.put("index", self.state_key, complete)
        if not cursor:
            usable = {one.name for one in self.client.collections() if one.separator == b"/" and not one.retention}
            if not usable >= {"index", "backlinks"}:
                raise SetupError("Create 'index' and 'backlinks' with the separator '/', and without a retention.")
            for entries in self.client.scan("index"):  # A restore may have brought claims without their backlinks.
                claims = [claim for claim in entries if claim.value and CLAIM_KEY.fullmatch(claim.key)]
                self.client.put_batch("backlinks", {f"{_citizen(c.value)}/{c.key.decode()}": b"" for c in claims})
        with self.client.feed("citizens", cursor=bytes.fromhex(cursor) or None) as feed:
            for page in feed:
                records = page.records
                while changed := self._index(records):  # The feed would bring these only in its next round.
                    records = list(filter(None, self.client.get_batch("citizens", changed)))
                progress = f"{started if page.caught_up else complete} {page.cursor.hex()}"
                # Without the condition, this could undo another indexer's new start.
                state = self.client.put("index", self.state_key, progress, if_version=state.version)
                if page.caught_up:
                    return

    def _index(self, records: list[kho.Record]) -> list[str]:
        """Claim the records' values by the steps of _prepare(), in batches. Return the citizens who changed meanwhile."""
        wanted, unique = {}, {}
        for record in records:
            try:
                citizen, hashes = _checked(record.key.decode()), self._hashes(_fields(record))
                wanted |= {f"{hashed}/{self._hash(hashed, citizen)}": (citizen, record) for hashed in hashes}
                unique |= {hashed: field for hashed, field in hashes.items() if field in self.unique}
            except (ValueError, AttributeError):
                logging.warning("The record %r is not indexed, because its key or its JSON is invalid.", record.key)
        backlinks = self.client.put_batch("backlinks", {f"{citizen}/{key}": b"" for key, (citizen, _) in wanted.items()})
        claims = dict(zip(wanted, self.client.stat_batch("index", list(wanted))))
        absent = [kho.Item(key, b"", if_absent=True) for key, claim in claims.items() if not claim]
        claims |= {claim.key.decode(): claim for claim in self.client.put_batch("index", absent)}
        currents = self.client.stat_batch("citizens", [citizen for citizen, _ in wanted.values()])
        filled, changed = [], set()
        for (key, (citizen, record)), backlink, current in zip(wanted.items(), backlinks, currents):
            if current and current.version == record.version:
                # Even a filled claim gets a new version, which stops a _release() that has read an older record.
                filled.append(kho.Item(key, _stamp(citizen, record), if_version=claims[key].version))
                continue
            changed.add(citizen)
            if not claims[key].length:
                with suppress(kho.ChangedError):
                    self.client.delete("index", key, if_version=claims[key].version)
                    if not current:
                        self.client.delete("backlinks", backlink.key, if_version=backlink.version)
        self.client.put_batch("index", filled)
        with ThreadPoolExecutor(32) as pool, suppress(ValueError, AttributeError):
            for field, holders in zip(unique.values(), pool.map(lambda hashed: self._holders(hashed, 2), unique)):
                if len(holders) > 1:
                    logging.warning("The citizens %s have the same %s. Change all but one.", holders, field)
        return sorted(changed)

    def _attempt(self, citizen: str, old: kho.Record, added: Hashes, value: bytes, expires: float | None) -> None:
        """Replace the record `old` by `value`, or raise _Retry or an error of update()."""
        undo: list[tuple[str, str]] = []
        try:
            self._prepare(citizen, old, [_new_key(hashed) for hashed in added], expires, undo)
            self._require_allowed(citizen, added)
            self._commit(citizen, old, value, expires)
        except kho.InDoubtError:
            raise  # The record may need what was prepared.
        except (_Retry, TakenError, SetupError, kho.Error):
            with suppress(kho.Error):
                for collection, key in undo:
                    self.client.delete(collection, key)
            raise

    def _prepare(self, citizen: str, old: kho.Record, claims: list[str], expires: float | None,
                 undo: list[tuple[str, str]]) -> None:
        """Store the claims and the history. `undo` receives the keys to delete if the attempt fails."""
        entries = {("index", key): (_stamp(citizen, old), None) for key in claims}
        if old.value:
            entries["history", _new_key(_stamp(citizen, old))] = old.value, _expiry(old)
        notes = []
        if expires or old.expires:  # With this note, clean_up() can tell an expiry from a loss.
            notes.append(("history", _new_key(f"{_stamp(citizen, old)}/until-{int(expires or 0)}")))
        undo.extend([*entries, *notes])
        backlinks = [("backlinks", f"{citizen}/{key}") for key in claims]
        # An erasure either fails the check of the record, or finds these empty keys and fails the writes to them.
        reserved = {place: self._put(*place, b"") for place in [*backlinks, *notes, *entries]}
        current = self.client.stat("citizens", citizen)
        if not current:
            undo.extend(backlinks)  # Otherwise they stay, because a deleted claim remains on disks and in backups.
        if not current or current.version != old.version:
            raise _Retry
        for place, (value, expires) in entries.items():
            self._put(*place, value, if_version=reserved[place].version, expires=expires)

    def _complete_at(self, newer_than: float) -> float:
        """Return when the index was last complete. Raise SetupError if that is too long ago."""
        complete = float((self.client.get("index", self.state_key) or b"0").split()[0])
        if complete <= newer_than:
            raise SetupError("The index is incomplete. Check that an indexer runs with this secret and these fields.")
        return complete

    def _require_allowed(self, citizen: str, added: Hashes) -> None:
        """Raise an error if another citizen has one of the added unique values, or if the index is not built."""
        for hashed, field in added.items():
            if field in self.unique:
                self._complete_at(newer_than=0)
                if not all(self._release(other, hashed, claim) for other, claim in self._claims(hashed) if other != citizen):
                    raise TakenError(f"Another citizen has this value of '{field}'. Use another value.")

    def _release(self, citizen: str, hashed: str, claim: kho.Record) -> bool:
        """Give up a claim, or return False if its citizen has the value."""
        record = self.client.get_record("citizens", citizen)
        if hashed in self._hashes(_fields(record)):
            return False
        if record and claim.value.decode() == _stamp(citizen, record):
            # The claim's writer may only be slow. A new version of the record makes it start again.
            self._put("citizens", citizen, record.value, if_version=record.version, expires=_expiry(record))
        with suppress(kho.ChangedError, kho.InDoubtError):
            self.client.delete("index", claim.key, if_version=claim.version)
        return True

    def _commit(self, citizen: str, old: kho.Record, value: bytes, expires: float | None) -> None:
        try:
            self.client.put("citizens", citizen, value, if_version=old.version, expires=expires)
        except kho.InDoubtError as write:
            try:
                self.client.resolve(write)
            except kho.Error as verdict:
                raise (_Retry() if verdict.name == "ENOTAPPLIED" else write) from verdict
        except kho.ChangedError as error:
            raise _Retry from error

    def _put(self, collection: str, key: str, value: str | bytes, **options: Any) -> kho.Record:
        """Make a write that changes no fields, and therefore needs no verdict if it is in doubt."""
        try:
            return self.client.put(collection, key, value, **options)
        except (kho.ChangedError, kho.InDoubtError) as error:
            raise _Retry from error

    def _claims(self, hashed: str) -> list[tuple[str, kho.Record]]:
        claims = _listed(self.client, "index", group=hashed, values=True, unordered=True)
        return [(_citizen(claim.value), claim) for claim in claims if claim.value]

    def _holders(self, hashed: str, claimants_min: int = 1) -> list[str]:
        claimants = sorted({citizen for citizen, _ in self._claims(hashed)})
        records = self.client.get_batch("citizens", claimants) if len(claimants) >= claimants_min else []
        return [citizen for citizen, record in zip(claimants, records) if hashed in self._hashes(_fields(record))]

    def _hashes(self, fields: Fields | None) -> Hashes:
        """Return the hashes of the indexed values. A list is several values."""
        values = {field: (fields or {}).get(field) for field in self.indexed}
        return {self._hash(field, one): field for field, value in values.items()
                for one in (value if isinstance(value, list) else [value]) if one not in (None, "")}

    def _hash(self, field: str, value: object) -> str:
        text = unicodedata.normalize("NFC", f"{field}\0{value}")
        return hmac.digest(self.secret, text.encode(), "sha256")[:16].hex()


def erase(client: kho.Client, citizen: str, receipts: Path, also: Sequence[str] = ()) -> None:
    """Erase the citizen from the registry, and the citizen's group from the collections `also`.

    The receipts are stored in the given directory, as CITIZEN.COLLECTION.NONCE.receipt. After a kho.Error or a
    crash, repeat the call. It reads no value, and does not need the secret. Without the right `read`, it may fail
    after a writer's crash; then repeat it after the next repair.

    The erased keys remain in the receipts, and for a while in tombstones, so whoever has them and the secret can
    test a guessed value.
    """
    receipts.mkdir(mode=0o700, exist_ok=True)
    eraser = _Eraser(client, _checked(citizen), receipts)
    # A slow writer may have reserved a claim after an earlier erasure had removed its backlink.
    earlier, backlinks = _erased_claims(receipts, citizen), eraser.keys("backlinks")
    while True:
        # The backlinks were listed before the record goes, so none of them belongs to a later registration.
        eraser.erase_keys("citizens", [citizen.encode()])
        eraser.erase_claims(backlinks, earlier)
        for collection in "history", *also:
            eraser.erase_group(collection)
        if not (backlinks := eraser.keys("backlinks")) and not client.stat("citizens", citizen):
            return


def clean_up(client: kho.Client, receipts: Path) -> list[str]:
    """Remove what expired records and unfinished updates have left. Run it daily, while the registry is in use.

    It lists the keys of all four collections, and stores receipts as erase() does. It keeps every registered citizen.
    Returns the citizens whose history it has kept because their record is missing, but is not known to have expired.
    """
    receipts.mkdir(mode=0o700, exist_ok=True)
    empty = [("index", claim) for claim in _listed(client, "index") if not claim.length]
    empty += [("citizens", record) for record in _listed(client, "citizens") if not record.length]
    unregistered = {_citizen(entry.key) for collection in ("history", "backlinks") for entry in _listed(client, collection)}
    unregistered.difference_update(record.key.decode() for record in _listed(client, "citizens") if record.length)
    for collection, record in empty:
        with suppress(kho.ChangedError):  # Its writer has filled it meanwhile.
            client.delete(collection, record.key, if_version=record.version)
    missing = []
    for citizen in sorted(unregistered):
        eraser = _Eraser(client, _checked(citizen), receipts)
        history, backlinks = eraser.keys("history"), eraser.keys("backlinks")
        if client.stat("citizens", citizen):  # Otherwise, none of the listed keys belongs to a new registration.
            continue
        entries = (client.stat("history", key.decode()) for key in history)
        if not _has_expired(history) and any(entry and entry.length for entry in entries):
            missing.append(citizen)
            continue
        try:
            eraser.erase_keys("history", history)
            eraser.erase_claims(backlinks)
        except kho.Error as error:
            if error.name != "EHELD":  # One citizen's legal hold must not preserve the others.
                raise
    return missing


def _has_expired(history: list[bytes]) -> bool:
    """Return True if the keys of a citizen's history show that the last update gave an expiry time that has passed."""
    last_version = max((key.split(b"/")[1] for key in history), default=None)
    notes = filter(None, map(NOTE_KEY.fullmatch, history))
    # Rival attempts may have left several notes, and any of them may be the one that has succeeded.
    times = [int(note["time"]) for note in notes if note["version"] == last_version]
    return bool(times) and all(0 < expires <= time.time() for expires in times)


@dataclass
class _Eraser:
    """Erases records of one citizen, and stores the receipts."""

    client: kho.Client
    citizen: str
    receipts: Path

    def keys(self, collection: str) -> list[bytes]:
        return [entry.key for entry in _listed(self.client, collection, group=self.citizen, unordered=True)]

    def erase_claims(self, backlinks: list[bytes], more_claims: Iterable[bytes] = ()) -> None:
        """Erase the claims before their backlinks, so that a repetition finds what a crash has left."""
        self.erase_keys("index", sorted({key.partition(b"/")[2] for key in backlinks}.union(more_claims)))
        self.erase_keys("backlinks", backlinks)

    def erase_keys(self, collection: str, keys: list[bytes]) -> None:
        for start in range(0, len(keys), ERASE_KEYS_MAX):
            receipt = self.client.erase(collection, keys[start:start + ERASE_KEYS_MAX], accept_absent=True)
            _store_receipt(self.receipts, self.citizen, collection, receipt)

    def erase_group(self, collection: str, parts: int = 1) -> None:
        try:
            for part in range(parts):
                # A citizen need not have records in every collection, and a backup may still have some.
                receipt = self.client.erase_groups(collection, [self.citizen], part=part, parts=parts,
                                                   accept_absent=True)
                _store_receipt(self.receipts, self.citizen, collection, receipt)
        except kho.Error as error:
            if error.name != "E2BIG":
                raise
            self.erase_group(collection, 2 * parts)


def _store_receipt(directory: Path, citizen: str, collection: str, receipt: kho.Receipt) -> None:
    draft = directory / f"{citizen}.{collection}.{secrets.token_hex(8)}.draft"
    with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(receipt.data)
        file.flush()
        os.fsync(file)
    draft.rename(draft.with_suffix(".receipt"))
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _erased_claims(directory: Path, citizen: str) -> set[bytes]:
    """Return the claims of the citizen's earlier erasures. A receipt contains its keys in clear."""
    files = [file for file in directory.iterdir() if file.name.startswith(f"{citizen}.index.")]
    return {key for file in files if file.suffix == ".receipt" for key in CLAIM_KEY.findall(file.read_bytes())}


def _checked(citizen: str) -> str:
    if not re.fullmatch("[0-9A-Za-z_-]{1,64}", citizen):
        raise ValueError("The citizen's number is invalid. Use 1 to 64 of A-Z, a-z, 0-9, '_' and '-'.")
    return citizen


def _citizen(text: bytes) -> str:
    """Return the first part of "CITIZEN/..."."""
    return text.decode().partition("/")[0]


def _fields(record: kho.Record | None) -> Fields | None:
    return json.loads(record.value) if record and record.value else None


def _expiry(record: kho.Record | None) -> float | None:
    """Return the expiry time for a copy of the record. A put refuses a time that has passed."""
    return max(record.expires, time.time()) if record and record.expires else None


def _stamp(citizen: str, record: kho.Record) -> str:
    """Return "CITIZEN/VERSION", which sorts by version."""
    return f"{citizen}/{record.version.counter:016x}{record.version.writer:08x}"


def _new_key(prefix: str) -> str:
    return f"{prefix}/{secrets.token_hex(16)}"


def _listed(client: kho.Client, collection: str, **options: Any) -> Iterator[kho.Record]:
    return itertools.chain.from_iterable(client.list(collection, **options))
