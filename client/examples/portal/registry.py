"""A registry of citizens, with indexed fields, unique fields, history and erasure.

client/doc/recipes.md shows how to use it, and explains the order of its writes. It has four collections:

    citizens    CITIZEN                  the fields as a JSON object, or nothing while a registration is unfinished
    history     CITIZEN/VERSION/NONCE    the fields that the record had at that version
                CITIZEN/VERSION/until-TIME/NONCE
                                         nothing; a note of the expiry time, or 0, that an update of that version gave
    index       HASH/NONCE               a claim, "CITIZEN/VERSION": an update of that version has asked for a value
                "settings"               a keyed hash of the indexed fields' names, or nothing during a rebuild
    backlinks   CITIZEN/HASH/NONCE       nothing; the key leads an erasure to the claim

HASH is a keyed hash of a field and its value. NONCE is random, so no two attempts ever share a key.
An update takes effect with one conditional write of the record, so a process may stop anywhere, for any time.
"""

import hmac
import itertools
import json
import os
import random
import re
import secrets
import time
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import kho

Fields = dict[str, Any]
Hashes = dict[str, str]  # Maps the HASH of a value to its field.

CLAIM_KEY = re.compile(rb"[0-9a-f]{32}/[0-9a-f]{32}")
ERASE_KEYS_MAX = 256  # A receipt has room for thousands, but lists a key again for each restored copy.
NOTE_KEY = re.compile(rb"[^/]+/(?P<version>[^/]+)/until-(?P<time>[0-9]+)/[^/]+")
RETRY_SECONDS = 30
SETTINGS_KEY = b"settings"


class TakenError(ValueError):
    """Another citizen has the value of a unique field."""


class RemovedError(ValueError):
    """The citizen's record was erased, or has expired, during an update."""


class SetupError(RuntimeError):
    """The index is not built, or does not match this process's secret and fields."""


class _Retry(Exception):
    """An attempt has not changed the citizen's fields, and never will."""


class Registry:
    """Any number of threads and processes may use a registry. Call rebuild() once before the first use."""

    def __init__(self, client: kho.Client, secret: bytes, indexed: Iterable[str] = (), unique: Iterable[str] = ()):
        if len(secret) < 32:
            raise ValueError("The registry's secret is too short. Use 32 random bytes.")
        if isinstance(indexed, str) or isinstance(unique, str):
            raise TypeError("The indexed or unique fields are a string. Pass a list of names.")
        self.client, self.secret, self.unique = client, secret, set(unique)
        self.indexed = sorted(self.unique.union(indexed))
        self.settings = self._hash("", json.dumps([self.indexed, sorted(self.unique)])).encode()

    def get(self, citizen: str) -> Fields | None:
        """Return the citizen's fields, or None if the citizen is not registered."""
        return _fields(self.client.get_record("citizens", _checked(citizen)))

    def find(self, field: str, value: str) -> list[str]:
        """Return the citizens who have this value. One who gets or loses it during the call may be included."""
        if field not in self.indexed:
            raise ValueError(f"The field '{field}' has no index. Use one of {self.indexed}.")
        self._require_settings()
        return self._holders(self._hash(field, value))

    def history(self, citizen: str) -> list[Fields]:
        """Return the citizen's earlier fields, newest first."""
        record = self.client.get_record("citizens", _checked(citizen))
        if not record or not record.value:
            return []
        entries = _group(self.client, "history", citizen, values=True, reverse=True, end=_stamp(citizen, record))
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
                self._release_own(citizen, before.keys() - after.keys())
                return json.loads(value)
            except _Retry as error:
                if time.monotonic() > deadline:
                    raise TimeoutError("The record or the cluster is too busy. Repeat the update.") from error
            time.sleep(random.uniform(0, pause))
            pause = min(2 * pause, 1)
            old = self._read_again(citizen, old)

    def rebuild(self) -> list[tuple[str, list[str]]]:
        """Index all records with this registry's secret and fields, which every process must use from now on.

        Look-ups, updates and erasures raise SetupError until a rebuild has succeeded.
        Returns a field and its citizens for each unique value that several citizens have.
        """
        _require_collections(self.client)
        started = self.client.put("index", SETTINGS_KEY, b"")
        for page in self.client.scan("index"):
            claims = [claim for claim in page if claim.value and claim.key != SETTINGS_KEY]
            if backlinks := {f"{_citizen(claim.value)}/{claim.key.decode()}": b"" for claim in claims}:
                self.client.put_batch("backlinks", backlinks)
        duplicates = {}
        for record in itertools.chain.from_iterable(self.client.scan("citizens")):
            citizen = _checked(record.key.decode())
            for hashed, field in self._hashes(self._settled_fields(citizen, record)).items():
                if citizen not in (holders := self._holders(hashed)):
                    key = _new_key(hashed)
                    self.client.put("backlinks", f"{citizen}/{key}", b"")
                    self.client.put("index", key, _stamp(citizen, record))
                    holders.append(citizen)
                if field in self.unique and len(holders) > 1:
                    duplicates[hashed] = field, sorted(holders)
        self.client.put("index", SETTINGS_KEY, self.settings, if_version=started.version)
        return sorted(duplicates.values())

    def _settled_fields(self, citizen: str, record: kho.Record) -> Fields | None:
        """Return the citizen's fields, once no update that has begun before the rebuild can change them."""
        # Such an update has stored an empty record, or the history entry of this version.
        if record.value and not any(_group(self.client, "history", citizen, start=_stamp(citizen, record))):
            return _fields(record)
        with suppress(kho.ChangedError):
            self.client.put("citizens", citizen, record.value, if_version=record.version, expires=_expiry(record))
        return self.get(citizen)

    def _read_again(self, citizen: str, old: kho.Record | None) -> kho.Record | None:
        """Return the record for the next attempt, unless that attempt would bring back an erased citizen."""
        record = self.client.get_record("citizens", citizen)
        if old and (not record or (old.value and not record.value)):
            raise RemovedError("The citizen's record was removed during the update. Check whether it was erased.")
        return record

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

    def _require_settings(self) -> None:
        stored = self.client.get_record("index", SETTINGS_KEY)
        _require_built(stored)
        if stored.value != self.settings:
            raise SetupError("The index was built with another secret or other fields. Use those, or run rebuild().")

    def _require_allowed(self, citizen: str, added: Hashes) -> None:
        """Raise an error unless the settings match, and no other citizen has one of the added unique values."""
        self._require_settings()
        for hashed, field in added.items():
            if field in self.unique:
                for claimant, claim in self._claims(hashed):
                    if claimant != citizen and not self._release(claimant, hashed, claim):
                        raise TakenError(f"Another citizen has this value of '{field}'. Use another value.")

    def _release_own(self, citizen: str, hashes: Iterable[str]) -> None:
        """Give up the claims of former values. A stale claim is harmless, so errors are ignored."""
        with suppress(_Retry, kho.Error):
            for hashed in sorted(hashes):
                for claimant, claim in self._claims(hashed):
                    if claimant == citizen:
                        self._release(citizen, hashed, claim)

    def _release(self, citizen: str, hashed: str, claim: kho.Record) -> bool:
        """Give up a claim, or return False if its citizen has the value."""
        record = self.client.get_record("citizens", citizen)
        if hashed in self._hashes(_fields(record)):
            return False
        if record and claim.value.decode() == _stamp(citizen, record):
            # The claim's writer may only be slow. A new version of the record makes it start again.
            self._put("citizens", citizen, record.value, if_version=record.version, expires=_expiry(record))
        with suppress(kho.InDoubtError):
            self.client.delete("index", claim.key)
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
        claims = _group(self.client, "index", hashed, values=True, unordered=True)
        return [(_citizen(claim.value), claim) for claim in claims if claim.value]

    def _holders(self, hashed: str) -> list[str]:
        claimants = sorted({citizen for citizen, _ in self._claims(hashed)})
        return [citizen for citizen in claimants if hashed in self._hashes(self.get(citizen))]

    def _hashes(self, fields: Fields | None) -> Hashes:
        """Return the hashes of the indexed values. A list is several values."""
        hashes = {}
        for field in self.indexed:
            values = (fields or {}).get(field)
            for value in values if isinstance(values, list) else [values]:
                if value not in (None, ""):
                    hashes[self._hash(field, value)] = field
        return hashes

    def _hash(self, field: str, value: object) -> str:
        text = unicodedata.normalize("NFC", f"{field}\0{value}")
        return hmac.digest(self.secret, text.encode(), "sha256")[:16].hex()


def erase(client: kho.Client, citizen: str, receipts: Path, also: Sequence[str] = ()) -> None:
    """Erase the citizen from the registry, and the citizen's group from the collections `also`.

    The receipts are stored in the given directory, as CITIZEN.COLLECTION.NONCE.receipt. After a kho.Error or a
    crash, repeat the call. It reads no value, and does not need the secret.
    """
    receipts.mkdir(mode=0o700, exist_ok=True)
    eraser = _Eraser(client, _checked(citizen), receipts)
    # A slow writer may have reserved a claim after an earlier erasure had removed its backlink.
    earlier, backlinks = _erased_claims(receipts, citizen), eraser.keys("backlinks")
    while True:
        _require_built(client.stat("index", SETTINGS_KEY))
        # The backlinks were listed before the record goes, so none of them belongs to a later registration.
        eraser.erase_keys("citizens", [citizen.encode()])
        eraser.erase_claims(backlinks, earlier)
        for collection in "history", *also:
            eraser.erase_group(collection)
        _require_built(client.stat("index", SETTINGS_KEY))  # A rebuild may have read the record just before.
        if not (backlinks := eraser.keys("backlinks")) and not client.stat("citizens", citizen):
            return


def clean_up(client: kho.Client, receipts: Path) -> list[str]:
    """Remove what expired records and unfinished updates have left. Run it daily, while the registry is in use.

    It lists the keys of all four collections, and stores receipts as erase() does. It keeps every registered citizen.
    Returns the citizens whose history it has kept because their record is missing, but is not known to have expired.
    """
    def listed(collection: str) -> Iterator[kho.Record]:
        return itertools.chain.from_iterable(client.list(collection))

    receipts.mkdir(mode=0o700, exist_ok=True)
    _require_built(client.stat("index", SETTINGS_KEY))
    empty = [("index", claim) for claim in listed("index") if not claim.length and claim.key != SETTINGS_KEY]
    empty += [("citizens", record) for record in listed("citizens") if not record.length]
    unregistered = {_citizen(entry.key) for collection in ("history", "backlinks") for entry in listed(collection)}
    unregistered.difference_update(record.key.decode() for record in listed("citizens") if record.length)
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
        return [entry.key for entry in _group(self.client, collection, self.citizen, unordered=True)]

    def erase_claims(self, backlinks: list[bytes], more_claims: Iterable[bytes] = ()) -> None:
        """Erase the claims before their backlinks, so that a repetition finds what a crash has left."""
        self.erase_keys("index", sorted({key.partition(b"/")[2] for key in backlinks}.union(more_claims)))
        self.erase_keys("backlinks", backlinks)

    def erase_keys(self, collection: str, keys: list[bytes]) -> None:
        for start in range(0, len(keys), ERASE_KEYS_MAX):
            receipt = self.client.erase(collection, keys[start:start + ERASE_KEYS_MAX])
            _store_receipt(self.receipts, self.citizen, collection, receipt)

    def erase_group(self, collection: str, parts: int = 1) -> None:
        try:
            for part in range(parts):
                receipt = self.client.erase_groups(collection, [self.citizen], part=part, parts=parts)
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


def _require_collections(client: kho.Client) -> None:
    collections = {collection.name: collection for collection in client.collections()}
    for name in "history", "index", "backlinks":
        if name not in collections or collections[name].separator != b"/":
            raise SetupError(f"There is no collection '{name}' with the separator '/'. Create it.")
        if name != "history" and collections[name].retention:
            raise SetupError(f"The collection '{name}' has a retention, which would delete entries in use. Remove it.")


def _require_built(settings: kho.Record | None) -> None:
    if not settings or not settings.length:
        raise SetupError("The index is not built. Run rebuild(), or wait for its end, and repeat the call.")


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


def _group(client: kho.Client, collection: str, group: str, **options: Any) -> Iterator[kho.Record]:
    return itertools.chain.from_iterable(client.list(collection, group=group, **options))
