"""A registry of citizens, with indexed fields, unique fields, history and erasure.

client/doc/recipes.md shows how to use it, and explains the order of its writes. It has four collections:

    citizens    CITIZEN                  the fields as a JSON object, or nothing while a registration is unfinished
    history     CITIZEN/VERSION/NONCE    the fields that the record had at that version
    index       HASH/NONCE               a claim, "CITIZEN/VERSION": an update of that version has asked for a value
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
from pathlib import Path
from typing import Any

import kho

Fields = dict[str, Any]

CLAIM_KEY = re.compile(rb"[0-9a-f]{32}/[0-9a-f]{32}")
ERASE_KEYS_MAX = 256  # A receipt has room for thousands, but lists a key again for each restored copy.
RETRY_SECONDS = 30


class TakenError(ValueError):
    """Another citizen has the value of a unique field."""


class _Retry(Exception):
    """An attempt has not changed the citizen's fields, and never will."""


class Registry:
    """Any number of threads and processes may use a registry. All need the same secret and the same fields."""

    def __init__(self, client: kho.Client, secret: bytes, indexed: Iterable[str] = (), unique: Iterable[str] = ()):
        if len(secret) < 32:
            raise ValueError("The registry's secret is too short. Use 32 random bytes.")
        self.client, self.secret, self.unique = client, secret, set(unique)
        self.indexed = sorted(self.unique.union(indexed))

    def get(self, citizen: str) -> Fields | None:
        """Return the citizen's fields, or None if the citizen is not registered."""
        return _fields(self.client.get_record("citizens", _checked(citizen)))

    def find(self, field: str, value: str) -> list[str]:
        """Return the citizens who have this value. One who gets or loses it during the call may be included."""
        if field not in self.indexed:
            raise ValueError(f"The field '{field}' has no index. Use one of {self.indexed}.")
        return self._holders(self._hash(field, value))

    def history(self, citizen: str) -> list[Fields]:
        """Return the citizen's earlier fields, newest first."""
        record = self.client.get_record("citizens", _checked(citizen))
        entries = _group(self.client, "history", citizen, values=True, reverse=True,
                         end=_stamp(citizen, record) if record else "")
        values = [record.value if record else None] + [entry.value for entry in entries if entry.value]
        # An attempt that has crashed may have stored the same fields once more.
        return [json.loads(older) for newer, older in itertools.pairwise(values) if older != newer]

    def update(self, citizen: str, change: Callable[[Fields | None], Fields], expires: float | None = None) -> Fields:
        """Replace the citizen's fields by `change(fields)`, and return the new ones.

        `change` receives None if the citizen is not registered. It may run several times, and may raise an
        exception to refuse. `expires` is in seconds since 1970, or 0 for never. None keeps the expiry time.

        After kho.InDoubtError, the update may be applied, with its claims and its history. After TakenError,
        TimeoutError or any other kho.Error, it is not applied.
        """
        deadline, pause = time.monotonic() + RETRY_SECONDS, 0.02
        while True:
            old = self.client.get_record("citizens", _checked(citizen))
            value = json.dumps({**change(_fields(old))}, ensure_ascii=False, allow_nan=False).encode()
            try:
                self._attempt(citizen, old, value, _expiry(old) if expires is None else expires or None)
                return json.loads(value)
            except _Retry as error:
                if time.monotonic() > deadline:
                    raise TimeoutError("The record or the cluster is too busy. Repeat the update.") from error
            time.sleep(random.uniform(0, pause))
            pause = min(2 * pause, 1)

    def rebuild(self) -> list[tuple[str, list[str]]]:
        """Add the backlinks and claims that a restore or an import lacks. No update or erasure may run meanwhile.

        Returns a field and its citizens for each unique value that several citizens have.
        """
        for page in self.client.scan("index"):
            if backlinks := {claim.value.partition(b"/")[0] + b"/" + claim.key: b"" for claim in page if claim.value}:
                self.client.put_batch("backlinks", backlinks)
        duplicates = {}
        for record in itertools.chain.from_iterable(self.client.scan("citizens")):
            citizen = _checked(record.key.decode())
            for hashed, field in self._hashes(_fields(record)).items():
                if citizen not in (holders := self._holders(hashed)):
                    key = _new_key(hashed)
                    self.client.put("backlinks", f"{citizen}/{key}", b"")
                    self.client.put("index", key, _stamp(citizen, record))
                    holders.append(citizen)
                if field in self.unique and len(holders) > 1:
                    duplicates[hashed] = field, sorted(holders)
        return sorted(duplicates.values())

    def _attempt(self, citizen: str, old: kho.Record | None, value: bytes, expires: float | None) -> None:
        """Replace the record `old` by `value`, or raise _Retry or an error of update()."""
        before, after = self._hashes(_fields(old)), self._hashes(json.loads(value))
        added = [hashed for hashed in after if hashed not in before]
        unique = {hashed: after[hashed] for hashed in added if after[hashed] in self.unique}
        undo: list[tuple[str, str]] = []
        try:
            self._require_free(citizen, unique)  # This only keeps the usual refusal from writing anything.
            # Others stop an update by changing the record's version, so a registration needs one too.
            old = old or self._put("citizens", citizen, b"", if_absent=True)
            self._prepare(citizen, old, [_new_key(hashed) for hashed in added], undo)
            self._require_free(citizen, unique)
            self._commit(citizen, old, value, expires)
        except kho.InDoubtError:
            raise  # The record may need what was prepared.
        except (_Retry, TakenError, kho.Error) as error:
            with suppress(kho.Error):
                for collection, key in undo:
                    self.client.delete(collection, key)
                if old and not old.value and not isinstance(error, _Retry):
                    self.client.delete("citizens", citizen, if_version=old.version)
            raise
        with suppress(_Retry, kho.Error):  # The update is applied, and a stale claim is harmless.
            for hashed in sorted(before.keys() - after.keys()):
                for claimant, claim in self._claims(hashed):
                    if claimant == citizen:
                        self._release(citizen, hashed, claim)

    def _prepare(self, citizen: str, old: kho.Record, claims: list[str], undo: list[tuple[str, str]]) -> None:
        """Store the claims and the history. `undo` receives the keys to delete if the attempt fails."""
        entries = {("index", key): (_stamp(citizen, old), None) for key in claims}
        if old.value:
            entries["history", _new_key(_stamp(citizen, old))] = old.value, _expiry(old)
        undo.extend(entries)
        backlinks = [("backlinks", f"{citizen}/{key}") for key in claims]
        # An erasure either fails the check of the record, or finds these empty keys and fails the writes to them.
        reserved = {place: self._put(*place, b"") for place in [*backlinks, *entries]}
        current = self.client.stat("citizens", citizen)
        if not current:
            undo.extend(backlinks)  # Otherwise they stay, because a deleted claim remains on disks and in backups.
        if not current or current.version != old.version:
            raise _Retry
        for place, (value, expires) in entries.items():
            self._put(*place, value, if_version=reserved[place].version, expires=expires)

    def _require_free(self, citizen: str, unique: dict[str, str]) -> None:
        for hashed, field in unique.items():
            for claimant, claim in self._claims(hashed):
                if claimant != citizen and not self._release(claimant, hashed, claim):
                    raise TakenError(f"Another citizen has this value of '{field}'. Use another value.")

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
        return [(claim.value.decode().partition("/")[0], claim) for claim in claims if claim.value]

    def _holders(self, hashed: str) -> list[str]:
        claimants = sorted({citizen for citizen, _ in self._claims(hashed)})
        return [citizen for citizen in claimants if hashed in self._hashes(self.get(citizen))]

    def _hashes(self, fields: Fields | None) -> dict[str, str]:
        """Map the hash of each indexed value to its field. A list is several values."""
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

    The receipts are stored in an existing directory, as CITIZEN.COLLECTION.NONCE.receipt. After a kho.Error or a
    crash, repeat the call with the same directory. It reads no value, and does not need the secret.
    """
    def list_backlinks() -> list[bytes]:
        return [link.key for link in _group(client, "backlinks", citizen, unordered=True)]

    def erase_keys(collection: str, keys: list[bytes]) -> None:
        for start in range(0, len(keys), ERASE_KEYS_MAX):
            _store_receipt(receipts, citizen, collection, client.erase(collection, keys[start:start + ERASE_KEYS_MAX]))

    def erase_group(collection: str, parts: int = 1) -> None:
        try:
            for part in range(parts):
                receipt = client.erase_groups(collection, [citizen], part=part, parts=parts)
                _store_receipt(receipts, citizen, collection, receipt)
        except kho.Error as error:
            if error.name != "E2BIG":
                raise
            erase_group(collection, 2 * parts)

    # A slow writer may have reserved a claim after an earlier erasure had removed its backlink.
    earlier, backlinks = _erased_claims(receipts, _checked(citizen)), list_backlinks()
    while True:
        # The backlinks were listed before the record goes, so none of them belongs to a later registration.
        erase_keys("citizens", [citizen.encode()])
        erase_keys("index", sorted(earlier | {key.partition(b"/")[2] for key in backlinks}))
        erase_keys("backlinks", backlinks)
        for collection in "history", *also:
            erase_group(collection)
        if not (backlinks := list_backlinks()) and not client.stat("citizens", citizen):
            return


def _store_receipt(directory: Path, citizen: str, collection: str, receipt: kho.Receipt) -> None:
    draft = directory / f"{citizen}.{collection}.{secrets.token_hex(8)}.draft"
    with draft.open("xb") as file:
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
