"""Tests the example registry on the cluster of ../registry_test.py. Only the checks use the admin's certificate."""

import contextlib
import dataclasses
import itertools
import json
import multiprocessing
import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import unicodedata
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from pathlib import Path
from unittest import mock

import kho
from registry import LAG_SECONDS_MAX, Registry, RemovedError, SetupError, TakenError, clean_up, erase

COLLECTIONS = "citizens", "history", "index", "backlinks"
processes = multiprocessing.get_context("fork")


def connect(service):
    client = kho.connect(certs=Path(os.environ["SERVICES"], service))
    return Registry(client, Path(os.environ["SECRET"]).read_bytes(), ["phone", "household", "registered"], ["email"])


def command(*arguments):
    subprocess.run(["kho", *arguments], check=True, stdout=subprocess.DEVNULL)


def merge(old, **fields):
    if old is None:
        raise LookupError
    return old | fields


class Case(unittest.TestCase):
    def start_services(self):
        self.admin = self.enterContext(kho.connect())
        services = [connect(call) for call in ("get", "find", "history", "update", "erase", "catch-up")]
        for service in services:
            self.enterContext(service.client)
        reader, self.finder, historian, self.writer, self.eraser, self.indexer = services
        self.get, self.find, self.history = reader.get, self.finder.find, historian.history

    def setUp(self):
        self.start_services()
        self.receipts = Path(tempfile.mkdtemp(dir="."))
        for collection in COLLECTIONS:
            for page in self.admin.list(collection):
                self.admin.delete_batch(collection, [record.key for record in page])
        self.enterContext(mock.patch("registry.LAG_SECONDS_MAX", 9999))  # No indexer runs in the background.
        self.indexer.catch_up()

    def set(self, citizen, expires=None, **fields):
        self.writer.update(citizen, lambda old: (old or {}) | fields, expires)

    def erase(self, citizen):
        erase(self.eraser.client, citizen, self.receipts)

    def clean_up(self, missing=()):
        with connect("clean-up").client as client:
            receipts = Path(tempfile.mkdtemp(dir="."), "new")
            self.assertEqual(clean_up(client, receipts), list(missing))
        self.assertEqual({file.stat().st_mode & 0o077 for file in (receipts, *receipts.iterdir())}, {0})

    @contextlib.contextmanager
    def before(self, target, method, event):
        """Lets an event happen before the next call of a method."""
        original = getattr(target, method)

        def delayed(*arguments, **options):
            setattr(target, method, original)
            event()
            return original(*arguments, **options)

        with mock.patch.object(target, method, delayed):
            yield

    def stored(self, text=""):
        """Returns the collection, the key and the value of each record that contains a text."""
        return sorted((name, record.key, record.value) for name in COLLECTIONS for page in self.admin.scan(name)
                      for record in page if not record.key.startswith(b"state/") and text.encode() in record.key + record.value)


class Calls(Case):
    def test_the_code_of_the_guide_runs(self):
        shutil.copy(os.environ["SECRET"], ".")
        guide, names = Path(os.environ["GUIDE"]).read_text(encoding="utf-8"), {}
        with mock.patch("registry.LAG_SECONDS_MAX", LAG_SECONDS_MAX):
            exec("\n".join(re.findall(r"^```python\n(.*?)^```$", guide, re.M | re.S)), names)
        names["client"].close()
        self.assertEqual(self.find("email", "an@example.org"), [names["binh"]])

    def test_one_update_keeps_the_index_the_unique_field_the_history_and_the_expiry(self):
        expires = int(time.time()) + 9999
        self.set("AN", expires, phone="+8490")
        self.set("AN", phone="+8491", email="an@example.org")
        self.assertEqual([self.find("phone", phone) for phone in ("+8490", "+8491")], [[], ["AN"]])
        self.assertEqual(self.history("AN"), [{"phone": "+8490"}])
        self.assertEqual(self.admin.get_record("citizens", "AN").expires, expires)
        entries = next(self.admin.list("history", values=True))
        self.assertCountEqual([(bool(entry.value), entry.expires) for entry in entries],
                              [(True, expires), (False, None), (False, None)])  # Each update notes the expiry time.
        before = self.stored()
        self.assertEqual([name for name, _, _ in before],
                         ["backlinks"] * 3 + ["citizens"] + ["history"] * 3 + ["index"] * 2)
        self.assertEqual([key for _, key, _ in before if b"+84" in key or b"example" in key], [])
        self.assertRaises(TakenError, self.set, "BINH", phone="+8491", email="an@example.org")
        self.assertEqual(self.stored(), before)
        self.set("AN", 0)
        self.assertIsNone(self.admin.get_record("citizens", "AN").expires)

    def test_values_are_compared_as_text_within_their_field(self):
        self.set("AN", household="12/3 Nguyễn Huệ", phone=["1", 2], email="")
        self.set("BINH", household="1", email="")
        self.assertEqual(self.find("household", unicodedata.normalize("NFD", "12/3 Nguyễn Huệ")), ["AN"])
        self.assertEqual([self.find("phone", phone) for phone in "12"], [["AN"], ["AN"]])
        self.assertRaises(ValueError, self.find, "name", "An")
        for call, citizen in itertools.product((self.set, self.erase, self.history), ("", "AN/1", "..")):
            self.assertRaises(ValueError, call, citizen)

    def test_other_settings_are_refused(self):
        self.set("AN", phone="1", email="x")
        before, secret, fields = self.stored(), self.writer.secret, ["household", "registered", "phone", "email"]
        for settings in (bytes(32), fields, ["email"]), (secret, ["phone"], ["email"]), (secret, fields, []):
            other = Registry(self.admin, *settings)
            self.assertRaisesRegex(SetupError, "this secret", other.find, "phone", "1")
            if other.unique:
                self.assertRaisesRegex(SetupError, "this secret", other.update, "BINH", lambda old: {"email": "x"})
        self.assertEqual(self.stored(), before)
        self.assertEqual(Registry(self.admin, secret, fields, ["email"]).find("phone", "1"), ["AN"])
        self.assertRaises(TypeError, Registry, self.admin, secret, unique="email")

    def test_unsuitable_collections_are_refused(self):
        for setting in {"separator": None}, {"retention": 86400}:
            collections = [dataclasses.replace(collection, **setting) for collection in self.admin.collections()]
            with mock.patch.object(self.indexer.client, "collections", return_value=collections):
                self.assertRaisesRegex(SetupError, *setting, self.indexer.catch_up, anew=True)

    def test_a_look_up_is_refused_while_the_index_is_incomplete_or_old(self):
        with mock.patch("registry.time", time=lambda: time.time() + 20000):
            self.assertRaises(SetupError, self.find, "phone", "1")
        with mock.patch.object(self.indexer, "_index", side_effect=InterruptedError):
            self.assertRaises(InterruptedError, self.indexer.catch_up, anew=True)
        self.assertRaises(SetupError, self.find, "phone", "1")
        self.assertRaises(SetupError, self.set, "AN", email="x")
        self.set("AN", phone="1")
        self.erase("BINH")
        self.indexer.catch_up()
        self.assertEqual(self.find("phone", "1"), ["AN"])

    def test_a_look_up_waits_for_the_indexer(self):
        self.admin.put("citizens", "AN", '{"phone": ["1", "2"]}')
        with mock.patch("registry.LAG_SECONDS_MAX", LAG_SECONDS_MAX), mock.patch("registry.RETRY_SECONDS", 9999):
            with mock.patch("registry.time", time=time.time, sleep=lambda seconds: self.indexer.catch_up()):
                self.assertEqual(self.find("phone", "1", "2"), ["AN"])

    def test_a_round_covers_a_record_that_changes_during_it(self):
        self.admin.put("citizens", "AN", '{"phone": "1"}')
        with self.before(self.indexer.client, "stat_batch", lambda: self.set("AN", name="An")):
            self.indexer.catch_up()
        self.assertEqual(self.find("phone", "1"), ["AN"])

    def test_an_indexer_does_not_undo_the_new_start_of_another(self):
        def start_anew():
            other = Registry(self.admin, self.indexer.secret, self.indexer.indexed, self.indexer.unique)
            with mock.patch.object(other, "_index", side_effect=InterruptedError):
                self.assertRaises(InterruptedError, other.catch_up, anew=True)

        self.admin.put("citizens", "AN", '{"phone": "1"}')
        time.sleep(1)  # The feed repeats the latest writes.
        self.indexer.catch_up()
        self.admin.delete_batch("index", [key for name, key, _ in self.stored() if name == "index"])
        with self.before(self.indexer, "_index", start_anew):
            self.indexer.catch_up()
        self.assertEqual(self.find("phone", "1"), ["AN"])

    def test_two_indexers_share_an_import_and_end_with_their_clients(self):
        self.admin.put_batch("citizens", {f"{number:03}": json.dumps({"phone": number}) for number in range(200)})
        indexers = [connect("catch-up") for _ in range(2)]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Registry.catch_up, indexers))
        self.assertEqual(len(self.find("phone", *range(200))), 200)
        for indexer in indexers:
            (thread := threading.Thread(target=indexer.run_indexer, daemon=True)).start()
            indexer.client.close()
            thread.join(120)
            self.assertFalse(thread.is_alive())

    def test_another_index_is_built_while_the_services_run(self):
        self.set("AN", phone="1", name="An")
        other = Registry(self.admin, bytes(32), ["name"])
        with self.before(other, "_index", lambda: self.set("BINH", phone="1", name="An")):
            other.catch_up()
        self.assertEqual(self.find("phone", "1"), ["AN", "BINH"])
        other.catch_up()
        self.assertEqual(other.find("name", "An"), ["AN", "BINH"])

    def test_an_import_is_indexed_in_batches_despite_invalid_records(self):
        rows = {f"{number:04}": json.dumps({"phone": number, "household": number // 4}) for number in range(1000)}
        self.admin.put_batch("citizens", rows | {"CSV": "1,2", "LIST": "[1]", "a/b": '{"phone": 7}'})
        with self.assertLogs() as logged, mock.patch.object(self.indexer.client, "_run", wraps=self.indexer.client._run) as run:
            self.indexer.catch_up()
        self.assertEqual(sum("is not indexed" in line for line in logged.output), 3)
        self.assertLess(run.call_count, 500)
        self.assertEqual((self.find("phone", 7), self.find("household", 249)), (["0007"], ["0996", "0997", "0998", "0999"]))

    def test_a_range_includes_both_ends(self):
        days = {"AN": "2024-03-01", "BINH": "2024-02-29", "CHI": "2023-12-31", "DUNG": "2023-12-30", "EM": "2024-03-02"}
        for citizen, day in days.items():
            self.set(citizen, registered=day)
        self.assertEqual(self.finder.between("registered", date(2023, 12, 31), date(2024, 3, 1)), ["CHI", "BINH", "AN"])

    def test_the_indexer_brings_back_nothing_of_an_erased_citizen(self):
        self.set("AN", phone="1")
        with self.before(self.indexer.client, "stat_batch", lambda: self.erase("AN")):
            self.indexer.catch_up()
        self.assertEqual(self.stored(), [])

    def test_no_update_or_registration_outlives_an_erasure(self):
        for registered, step in itertools.product((True, False), ("_prepare", "_commit")):
            if registered:
                self.set("AN", phone="1")
            with self.before(self.writer, step, lambda: self.erase("AN")):
                self.assertRaises(RemovedError, self.set, "AN", email="x")
            self.assertEqual(self.stored(), [])

    def test_a_clean_up_needs_no_earlier_receipts_and_keeps_a_new_registration(self):
        self.set("AN", phone="1")
        claim, = [key for name, key, _ in self.stored() if name == "index"]
        self.erase("AN")
        self.set("AN", phone="2")
        before = self.stored()
        for place in ("index", claim), ("citizens", "BINH"), ("history", "CHI/1/1"), ("backlinks", "DUNG/1/1"):
            self.admin.put(*place, b"")
        self.clean_up()
        self.assertEqual(self.stored(), before)

    def test_an_expired_record_is_updated_until_its_deletion_and_cleaned_up_after_it(self):
        self.set("AN", phone="0")
        self.set("AN", time.time() - 1, email="x")
        overdue, read = self.admin.get_record("citizens", "AN"), self.writer.client.get_record
        overdue.expires -= 3600
        with mock.patch.object(self.writer.client, "get_record",
                               lambda name, key: overdue if name == "citizens" else read(name, key)):
            self.set("AN", phone="1")
        time.sleep(2)  # Expiry times are whole seconds.
        command("expire")
        self.set("BINH", email="x")
        self.assertEqual((self.find("phone", "1"), self.history("AN")), ([], []))
        self.clean_up()
        self.assertEqual((self.stored("AN"), self.find("email", "x")), ([], ["BINH"]))

    def test_a_clean_up_keeps_the_history_of_a_record_that_has_not_expired(self):
        soon = time.time() + 1000
        lives = {"AN": [None], "BINH": [soon + 9999], "CHI": [soon, 0], "DUNG": [soon, soon + 9999], "EM": [soon, None]}
        for citizen, times in lives.items():
            for phone, expires in enumerate([None, *times]):
                self.set(citizen, expires, phone=phone)
            self.admin.delete("citizens", citizen)
        expired = self.stored("EM")
        kept = [record for record in self.stored() if record not in expired]
        with mock.patch("registry.time", time=lambda: soon + 2):
            self.clean_up(missing=["AN", "BINH", "CHI", "DUNG"])
        self.assertEqual(self.stored(), kept)

    def test_a_paused_writer_loses_its_claim_but_keeps_its_record(self):
        expires = int(time.time()) + 9999
        self.set("AN", expires, phone="1")
        with self.before(self.writer, "_commit", lambda: self.set("BINH", email="x")):
            self.assertRaises(TakenError, self.set, "AN", email="x")
        self.assertEqual((self.find("email", "x"), self.get("AN"), self.history("AN")), (["BINH"], {"phone": "1"}, []))
        self.assertEqual(self.admin.get_record("citizens", "AN").expires, expires)

    def test_of_many_rivals_exactly_one_gets_the_value(self):
        def register(citizen):
            while True:
                with contextlib.suppress(kho.InDoubtError, TimeoutError):
                    try:
                        self.set(citizen, email="x")
                        return citizen
                    except TakenError:
                        return None

        with ThreadPoolExecutor(8) as pool:
            winner, = filter(None, pool.map(register, "ABCDEFGH"))
        self.assertEqual([citizen for citizen in "ABCDEFGH" if self.get(citizen)], [winner])
        self.assertEqual(self.find("email", "x"), [winner])


class Kills(Case):
    rounds, steps = 1, range(1, 4)  # In these steps, an update writes its empty records.

    def start(self, function, *arguments):
        process = processes.Process(target=function, args=arguments)
        process.start()
        self.addCleanup(process.kill)
        return process

    def test_a_repeated_erasure_removes_what_a_writer_leaves_that_is_killed_after_any_step(self):
        def write(step):
            writer, steps = connect("update"), itertools.count()
            run = writer.client._run

            def interrupted(call):
                if next(steps) != step:
                    return run(call)
                erase(connect("erase").client, f"AN{step}", self.receipts)
                with contextlib.suppress(kho.ChangedError):
                    run(call)
                signal.raise_signal(signal.SIGKILL)

            writer.client._run = interrupted
            writer.update(f"AN{step}", lambda old: merge(old, phone="2"))

        left = set()
        for step in self.steps:
            self.set(f"AN{step}", phone="1")
            (writer := self.start(write, step)).join()
            if writer.exitcode == 0:
                break
            self.assertEqual(writer.exitcode, -signal.SIGKILL)
            left |= {(name, value) for name, _, value in self.stored()}
            self.erase(f"AN{step}")
            self.assertEqual(self.stored(), [])
        self.assertEqual(left, {("backlinks", b""), ("history", b""), ("index", b"")})

    def test_racing_writers_and_erasers_are_killed_at_random(self):
        citizens, erased, emails, households = list("ABCDEF"), list("AB"), "stuvwxyz", "123"

        def move(old):
            return {"email": random.choice(emails), "household": random.choice(households),
                    "moves": old["moves"] + 1 if old else 0}

        def work(service, progress):
            registry = connect(service)
            while True:
                with contextlib.suppress(TakenError, RemovedError, TimeoutError, kho.Error):
                    if service == "erase":
                        erase(registry.client, random.choice(erased), self.receipts)
                    else:
                        registry.update(random.choice(citizens), move)
                    progress.release()

        for _ in range(self.rounds):
            progress = processes.Semaphore(0)
            workers = [self.start(work, service, progress) for service in ("erase", "update", "update", "update")]
            for worker in workers:
                for _ in range(random.randint(2, 10)):
                    self.assertTrue(progress.acquire(timeout=120))
                worker.kill()
                worker.join()
                self.assertEqual(worker.exitcode, -signal.SIGKILL)
            for citizen in citizens:  # This settles the writes that the kills have left in doubt.
                self.admin.update("citizens", citizen, lambda old: old or kho.DELETE)
            records = {citizen: fields for citizen in citizens if (fields := self.get(citizen))}
            self.assertEqual(len({fields["email"] for fields in records.values()}), len(records))
            for field, values in ("email", emails), ("household", households):
                for value in values:
                    self.assertEqual(self.find(field, value), [one for one in records if records[one][field] == value])
            for citizen in records.keys() - erased:
                moves = [fields["moves"] for fields in self.history(citizen)]
                self.assertEqual(moves[::-1], list(range(records[citizen]["moves"])))
        command("repair")  # The eraser has no right to finish the writes of others.
        for citizen in citizens:
            self.erase(citizen)
        self.assertEqual(self.stored(), [])


class ManyKills(Kills):
    rounds, steps = 5, itertools.count()


class Restores(Case):
    def back_up(self):
        directory = tempfile.mkdtemp(dir=".")
        command("key", "add", f"{directory}.keys")
        command("backup", "create", directory, *COLLECTIONS, "--key-file", f"{directory}.keys")
        return directory

    def restore(self, directory, *collections):
        for name in collections:
            command("restore", directory, name, "--take-over", "--yes", "--key-file", f"{directory}.keys")
        self.start_services()

    def test_a_restore_brings_back_no_former_value_of_an_erased_citizen(self):
        for citizen, phone in itertools.product(("AN", "BINH"), "12"):
            self.set(citizen, phone=phone)
        kept, backup = self.stored("BINH"), self.back_up()
        for citizen in "AN", "BINH":
            self.set(citizen, phone="3")
        self.erase("AN")
        self.restore(backup, *COLLECTIONS)
        self.assertEqual(self.stored(), kept)

    def test_a_restored_record_is_found(self):
        self.set("AN", phone="1")
        backup = self.back_up()
        self.set("AN", phone="2")
        self.indexer.catch_up()
        command("restore", backup, "citizens", "AN", "--yes", "--key-file", f"{backup}.keys")
        self.indexer.catch_up()
        self.assertEqual([self.find("phone", phone) for phone in "12"], [["AN"], []])

    def test_the_indexer_starts_again_after_a_take_over_and_reports_duplicates(self):
        self.set("CHI", email="x")
        backup = self.back_up()
        self.set("CHI", email="y")
        self.restore(backup, "citizens", "backlinks")
        self.admin.put("citizens", "DUNG", json.dumps({"email": "x", "phone": "1"}))
        with self.assertLogs() as logged:
            self.indexer.catch_up()
        self.assertIn("['CHI', 'DUNG'] have the same email", logged.output[-1])
        self.set("DUNG", email="z")
        self.indexer.catch_up()
        before = self.stored()
        self.indexer.catch_up(anew=True)
        self.assertEqual(self.stored(), before)
        self.assertEqual((self.find("email", "x"), self.find("phone", "1")), (["CHI"], ["DUNG"]))
        for citizen in "CHI", "DUNG":
            self.erase(citizen)
        self.assertEqual(self.stored(), [])

    def test_a_legal_hold_stops_an_erasure_before_it_deletes_anything(self):
        self.set("HELD", phone="1")
        before = self.stored()
        command("hold", "add", "case-1", "citizens", "HELD")
        self.assertRaisesRegex(kho.Error, "EHELD", self.erase, "HELD")
        self.assertEqual(self.stored(), before)

    def test_a_clean_up_continues_after_a_held_history(self):
        for key in "HELD/1/until-1/1", "LAN/1/until-1/1":
            self.admin.put("history", key, "{}")
        command("hold", "add", "case-2", "history", "--group", "HELD")
        self.clean_up()
        self.assertEqual(self.stored(), [("history", b"HELD/1/until-1/1", b"{}")])


class LongLife(Case):
    def test_an_erasure_covers_more_keys_than_a_receipt_holds(self):
        keys = [f"{number:032x}/{number:032x}" for number in range(4100)]
        self.admin.put_batch("index", {key: "OLD/0" for key in keys})
        for collection in "history", "backlinks":
            self.admin.put_batch(collection, {f"OLD/{key}": "" for key in keys})
        self.erase("OLD")
        self.assertEqual(self.stored(), [])


unittest.main()
