"""Tests what the conformance suite cannot express: misuse, lifetimes,
interruption and backpressure.

Usage: client_test.py CLUSTER [unittest's arguments]. KHO_NODE_PIDS lists the
nodes, which some tests pause. An append needs no version query, so an append
to paused nodes is in doubt, whereas a put to them is never sent.
"""

import array
import asyncio
import contextlib
import ctypes
import gc
import inspect
import logging
import os
import pickle
import select
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import kho
from kho import _calls, _native, _retries

CLUSTER = sys.argv.pop(1)
CERTS = os.environ["KHO_CERTS"]
NOTES = f"python.{os.getpid()}"
PAGED = f"{NOTES}.paged"
CAS = f"{NOTES}.cas"
FED = f"{NOTES}.fed"
# A feed scans only if there are more records than partitions.
FED_RECORDS = {b"key %d" % i: b"value %d" % i for i in range(5000)}
PAGED_KEYS = sorted(b"%d" % i for i in range(200))
# With these options, only the test ends a call on paused nodes.
PATIENT = {"deadline_ms": 60_000, "unavailable_after_ms": 60_000}


def connect(certs=CERTS, **options):
    return kho.connect(CLUSTER, certs=certs, **options)


def connect_async(**options):
    return kho.connect_async(CLUSTER, certs=CERTS, **options)


def setUpModule():
    logging.getLogger("kho").addHandler(logging.NullHandler())
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    with connect() as client:
        client.create_collection(NOTES)
        client.create_collection(CAS, expiry=True)
        client.create_collection(PAGED)
        client.put_batch(PAGED, {key: key for key in PAGED_KEYS})
        client.create_collection(FED)
        client.put_batch(FED, FED_RECORDS)


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition stays false"
        time.sleep(0.005)


@contextlib.contextmanager
def paused_nodes(count=None):
    pids = os.environ["KHO_NODE_PIDS"].split()[:count]
    stats = [p for pid in pids for p in Path("/proc", pid).glob("task/*/stat")]
    try:
        for pid in pids:
            os.kill(int(pid), signal.SIGSTOP)
        wait_until(lambda: not any(map(is_running, stats)))
        yield
    finally:
        for pid in pids:
            os.kill(int(pid), signal.SIGCONT)


def is_running(stat):
    with contextlib.suppress(OSError):  # An io_uring worker may have ended.
        return stat.read_text().rpartition(")")[2].split()[0] == "R"


@contextlib.contextmanager
def ctrl_c_after(seconds):
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def interruptions_in_decoding(count):
    """Act like a signal handler that raises while results are copied."""
    errors, record = [SystemExit] * count, _calls._record

    def interrupted(*arguments):
        if errors:
            raise errors.pop()
        return record(*arguments)

    return mock.patch.object(_calls, "_record", interrupted)


def resources():
    return {kind: set(os.listdir(f"/proc/self/{kind}"))
            for kind in ("fd", "task")}


def are_released(before):
    return all(now <= before[kind] for kind, now in resources().items())


def keys_of(pages):
    return sorted(record.key for page in pages for record in page)


def increment(value):
    return str(int(value or 0) + 1)


def run_python(program, **environment):
    return subprocess.run(
        [sys.executable, "-c", inspect.cleandoc(program)]
        + [CLUSTER, NOTES, CERTS],
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=60,
    )


class Checks:
    def check_first_round(self, pages, disk_order):
        """A scan's cursor has the kind 5 and a stride (feed/cursor.c)."""
        scanned = any(p.cursor[25] == 5 and p.cursor[18] != 0 for p in pages)
        self.assertEqual(scanned, disk_order)
        found = {r.key: r.value for page in pages for r in page.records}
        self.assertEqual(found, FED_RECORDS)

    @contextlib.contextmanager
    def assert_fails(self, name, kind=kho.Error):
        with self.assertRaises(kho.Error) as caught:
            yield caught
        error = caught.exception
        self.assertEqual((type(error), error.name), (kind, name))

    def assert_not_written(self, interruption):
        (result,) = kho.interrupted_results(interruption)
        self.assertEqual((type(result), result.name), (kho.Error, "ECANCELED"))


class PackageTest(unittest.TestCase):
    def test_the_repr_of_an_error_names_its_cause_but_no_record(self):
        error = kho.InDoubtError(
            "put", NOTES, "secret", "secret", bytes(64), detail="node b"
        )
        self.assertRegex(repr(error), r"^<InDoubtError EINDOUBT: .*node b")
        self.assertNotIn("secret", repr(error))

    def test_declarations_match_the_headers(self):
        ffi = _native.ffi
        facts = [
            f"KHO_{name} == {value}"
            for name, value in vars(_native).items()
            if isinstance(value, int) and not name.endswith("_SIZE")
        ]
        facts += [f"KHO_CLASS_{c.name} == {c.value}" for c in kho.ErrorClass]
        for name in ffi.list_types()[1]:
            struct = f"struct {name}"
            if fields := ffi.typeof(struct).fields:
                facts.append(f"sizeof({struct}) == {ffi.sizeof(struct)}")
                facts += [f"offsetof({struct}, {member}) == {field.offset}"
                          for member, field in fields]
        source = "#include <kho/object.h>\n" + "".join(
            f'_Static_assert({fact}, "{fact}");\n' for fact in facts
        )
        include = Path(__file__).resolve().parents[3] / "include"
        command = ["cc", "-fsyntax-only", f"-I{include}", "-xc", "-"]
        subprocess.run(command, input=source, text=True, check=True)

    def test_both_clients_have_the_same_calls(self):
        def calls(client):
            return {name: inspect.signature(method).parameters
                    for name, method in vars(client).items() if name[0] != "_"}

        self.assertEqual(calls(kho.Client), calls(kho.AsyncClient))

    def test_an_option_may_be_a_path_or_none(self):
        connect(certs=Path(CERTS), purpose=None).close()
        with self.assertRaisesRegex(kho.Error, "/nonexistent/cert.pem"):
            connect(certs=Path("/nonexistent"))

    def test_missing_or_old_library_names_the_variable(self):
        program = "import kho; print('imported'); kho.connect('localhost')"
        for path in "/nonexistent/libkho.so.1", "libm.so.6":
            result = run_python(program, KHO_LIBRARY=path)
            self.assertEqual(result.stdout, "imported\n")
            self.assertRegex(result.stderr, f"OSError: .*{path}.*or unset")

    def test_exit_with_open_clients_and_calls_in_flight(self):
        result = run_python("""
            import asyncio, kho, sys, threading
            _, cluster, notes, certs = sys.argv
            client, busy = kho.connect(cluster, certs=certs), threading.Event()
            def write():
                while client.put(notes, "exit", "value"):
                    busy.set()
            threading.Thread(target=write, daemon=True).start()
            async def main():
                global other, task
                other = await kho.connect_async(cluster, certs=certs)
                task = asyncio.create_task(other.put(notes, "exit", "value"))
                await asyncio.sleep(0)
            asyncio.run(main())
            busy.wait()
        """)
        # The end of asyncio.run() cancels the put, which may have been proposed by then.
        in_doubt = "some writes may or may not be stored; retry them with their tokens\n"
        self.assertEqual((result.returncode, result.stderr.replace(in_doubt, "")), (0, ""))

    def test_unusual_descriptors_do_not_abort_the_process(self):
        result = run_python("""
            import contextlib, kho, os, resource, sys
            kho._native.library()
            _, cluster, _, certs = sys.argv
            def status_of_child(prepare):
                if os.fork() == 0:
                    prepare()
                    with contextlib.suppress(kho.Error):
                        kho.connect(cluster, certs=certs, timeout=0.1).close()
                    os._exit(0)
                return os.wait()[1]
            print({status_of_child(lambda: os.closerange(0, 3))} | {
                status_of_child(
                    lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (n, n))
                )
                for n in range(3, 12)
            })
        """)
        self.assertEqual(result.stdout, "{0}\n")

    def test_a_signal_in_the_event_loop_loses_no_completion(self):
        async def start():
            client = await connect_async()
            return client, asyncio.gather(
                *(client.put(NOTES, "signal", "value") for _ in range(20))
            )

        with contextlib.closing(asyncio.new_event_loop()) as loop:
            with interruptions_in_decoding(2), self.assertRaises(SystemExit):
                client, puts = loop.run_until_complete(start())
                loop.run_until_complete(puts)
            done, _ = loop.run_until_complete(asyncio.wait([puts], timeout=30))
            self.assertTrue(done)
            self.assertEqual(len(puts.result()), 20)
            loop.run_until_complete(client.close())


class ClientTest(Checks, unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(connect(**PATIENT))
        self.client.put(NOTES, "key", "value")
        self.client.flush()

    def test_bytes_like_objects_and_strings_are_stored_as_bytes(self):
        for data, expected in [
            ("Huế", b"Hu\xe1\xba\xbf"),
            (bytearray(b"a\0b"), b"a\0b"),
            (memoryview(b"abcdef")[::2], b"ace"),
            (array.array("H", [0x0101, 0x0202]), b"\1\1\2\2"),
        ]:
            self.client.put(NOTES, data, data)
            self.assertEqual(self.client.get(NOTES, expected), expected)
        self.assertIsNone(self.client.get(NOTES, "absent"))

    def test_invalid_arguments_are_rejected(self):
        client = self.client
        for expected, call in [
            (TypeError, lambda: client.put(NOTES, 5, "value")),
            (TypeError, lambda: client.put(NOTES, "key", None)),
            (TypeError, lambda: client.get(None, "key")),
            (TypeError, lambda: client.get(NOTES, "key", timeout="1")),
            (TypeError, lambda: client.delete_batch(NOTES, "key")),
            (TypeError, lambda: client.resolve(None)),
            (TypeError, lambda: connect(zone=[])),
            (ValueError, lambda: kho.connect(CLUSTER + "\0")),
            (ValueError, lambda: client.flush(timeout=float("nan"))),
            (ValueError, lambda: client.list(NOTES, cursor=b"short")),
            (ValueError, lambda: client.list(NOTES, page_size=-1)),
            (ValueError, lambda: client.create_collection("c", separator="ế")),
            (ValueError, lambda: client.put(CAS, "key", "", expires=0)),
            (ValueError, lambda: client.put(CAS, "key", "", expires=2**32)),
            (ValueError, lambda: client.feed(CAS, cursor=bytes(16))),
            (TypeError, lambda: client.update(CAS, "key", lambda _: 5)),
            (ValueError, lambda: kho.InDoubtError("put", "c", "k", "", b"")),
        ]:
            self.assertRaises(expected, call)

    def test_a_slip_leaves_the_record_unchanged(self):
        async def coroutine_function(value):
            return value

        client = self.client
        written = client.put(CAS, "k", "kept")
        for call in [
            lambda: client.update(CAS, "k", lambda value: None),
            lambda: client.update(CAS, "k", coroutine_function),
            lambda: client.put(CAS, "k", 5),
            lambda: client.put(CAS, "k", ctypes.c_int(5)),
            lambda: client.put(CAS, "k", None, if_absent=True),
            lambda: client.put(CAS, "k", "new", if_version=None),
            lambda: client.put(CAS, "k", "new", if_version=str(written.version)),
            lambda: client.delete(CAS, "k", if_version=None),
            lambda: client.delete_batch(CAS, [kho.Item("k", if_version=None)]),
            lambda: client.put_batch(CAS, [kho.Item("k")]),
            lambda: client.put_batch(CAS, ("k1", "v1")),
            lambda: client.put_batch(CAS, [{"k": 1, "v": 2}]),
            lambda: client.append_batch(CAS, {"k": "v"}),
            lambda: client.erase(CAS, "k"),
            lambda: client.erase_groups(CAS, b"k"),
            lambda: client.list(CAS, group=None),
        ]:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")  # The coroutine is never awaited.
                self.assertRaises(TypeError, call)
        self.assertEqual(client.stat(CAS, "k").version, written.version)

    def test_an_update_keeps_an_expiry_time_that_has_passed(self):
        with mock.patch.object(_native, "REQUEST_PRIVATE", _native.REQUEST_PRIVATE | _native.REQUEST_KEPT_EXPIRY):
            self.client.put(CAS, "expired", "1", expires=1000)
        self.assertEqual(self.client.update(CAS, "expired", lambda value: "2").expires, 1000)

    def test_a_listing_refuses_options_of_the_other_order(self):
        for options in [{"reverse": True}, {"start": "a"}, {"group": "a", "unordered": True, "end": "b"},
                        {"group": "a", "cursor": bytes(16)}, {"limit": 0}]:
            self.assertRaises(ValueError, self.client.list, CAS, **options)

    def test_a_large_group_is_erased_in_parts(self):
        client, name = self.client, f"{NOTES}.groups"
        client.create_collection(name, separator="/")
        client.put_batch(name, {f"42/{i}": "" for i in range(4097)}, timeout=60)
        with self.assertRaisesRegex(kho.Error, "E2BIG.* use parts"):
            client.erase_groups(name, ["42"])
        for part in range(2):
            client.erase_groups(name, ["42"], part=part, parts=2)
        self.assertEqual(list(client.list(name)), [])

    def test_a_version_has_one_text_form(self):
        self.assertEqual(str(kho.Version(12, 255)), "12-000000ff")
        self.assertEqual(kho.Version.parse("12-000000ff"), (12, 255))
        for text in "", "12", "12.255", "12-ff", "12-000000ff\n", f"{2**63}-000000ff":
            self.assertRaises(ValueError, kho.Version.parse, text)

    def test_connecting_under_gevent_warns(self):
        with mock.patch.dict(sys.modules, {"gevent.monkey": mock.Mock()}):
            with self.assertWarnsRegex(RuntimeWarning, "gevent"):
                connect().close()

    def test_a_deadline_in_the_past_sends_nothing(self):
        for timeout in 0, -1:
            with self.assert_fails("EDEADLINE"):
                self.client.put(NOTES, "key", "late", timeout=timeout)
        value = self.client.get(NOTES, "key", timeout=float("inf"))
        self.assertEqual(value, b"value")

    def test_a_tiny_deadline_does_not_select_the_default(self):
        with paused_nodes(), ctrl_c_after(30), self.assert_fails("EDEADLINE"):
            self.client.get(NOTES, "key", timeout=1e-9)

    def test_an_interrupted_put_reports_that_it_was_not_sent(self):
        with paused_nodes(), self.assertRaises(KeyboardInterrupt) as caught:
            with ctrl_c_after(0.3):
                self.client.put(NOTES, "key", "other")
        self.assert_not_written(caught.exception)
        self.assertEqual(self.client.get(NOTES, "key"), b"value")

    def test_a_batch_stores_the_same_however_it_is_packed(self):
        """Only many small records without options are joined."""
        for count, size, expires in (
            (3, 5, None), (40, 5, None), (40, 3000, None), (40, 5, 2**31),
        ):
            values = {
                b"%d\0" % i * (i % 3 + 1): os.urandom(i % 4 * size)
                for i in range(count)
            }
            first, *rest = values.items()
            entries = [kho.Item(*first, expires=expires) if expires else first]
            written = self.client.put_batch(CAS, entries + rest)
            read = self.client.get_batch(CAS, [b"absent", *values])
            self.assertIsNone(read.pop(0))
            self.assertEqual({r.key: r.value for r in read}, values)
            self.assertEqual(read[0].expires, expires)
            self.assertEqual(read[1], self.client.get_record(CAS, rest[0][0]))
            for record in read:
                record.value = record.expires = None
            self.assertEqual(written, read)

    def test_a_second_interruption_does_not_hide_a_stored_write(self):
        with interruptions_in_decoding(2):
            with self.assertRaises(SystemExit) as caught:
                self.client.put(NOTES, "key", "stored")
        (record,) = kho.interrupted_results(caught.exception)
        self.assertIsInstance(record, kho.Record)
        self.assertEqual(self.client.get(NOTES, "key"), b"stored")

    def test_an_interrupted_batch_can_be_resolved_after_pickling(self):
        with paused_nodes(), self.assertRaises(KeyboardInterrupt) as caught:
            with ctrl_c_after(0.3):
                self.client.append_batch(NOTES, ["one", "two"])
        error = kho.BatchError(kho.interrupted_results(caught.exception))
        copy = pickle.loads(pickle.dumps(error))
        self.assertEqual(str(copy), str(error))
        keys = [self.client.resolve(write).key for write in copy.results]
        records = self.client.get_batch(NOTES, keys)
        self.assertEqual([r.value for r in records], [b"one", b"two"])

    def test_a_write_stays_in_doubt_if_its_retry_cannot_start(self):
        write = kho.InDoubtError("put", NOTES, "key", "value", bytes(64))
        with self.assert_fails("EINDOUBT", kho.InDoubtError):
            self.client.resolve(write, timeout=0)
        self.client.close()
        with self.assert_fails("ECLOSED", kho.InDoubtError):
            self.client.resolve(write)

    def test_concurrent_updates_are_each_applied_once(self):
        function = mock.Mock(wraps=increment)

        def update(_):
            return self.client.update(CAS, "counter", function, timeout=60)

        with ThreadPoolExecutor(4) as threads:
            values = [int(r.value) for r in threads.map(update, range(40))]
        self.assertEqual(sorted(values), list(range(1, 41)))
        self.assertEqual(function.call_count, 40, "they do not compete")
        self.assertEqual(self.client.get(CAS, "counter"), b"40")

    def test_a_collection_reports_auditing(self):
        self.client.create_collection("unaudited", audit=False)
        self.client.create_collection("audited")
        found = {c.name: c.audit for c in self.client.collections()}
        self.assertEqual((found["unaudited"], found["audited"]), (False, True))

    def test_a_collection_reports_its_compression(self):
        self.client.create_collection("cold", compression="zstd")
        found = {c.name: c.compression for c in self.client.collections()}
        self.assertEqual((found["cold"], found[CAS]), ("zstd", "lz4"))
        with self.assertRaises(ValueError):
            self.client.create_collection("colder", compression="gzip")
        with mock.patch.dict(_calls._COMPRESSION_CODES, {"lz4": 0}, clear=True):
            found = {c.name: c.compression for c in self.client.collections()}
        self.assertIsNone(found["cold"], "an unknown method is not misreported")

    def test_a_collection_reports_its_quota(self):
        self.client.create_collection("limited", quota_bytes=20 << 30)
        quotas = {c.name: c.quota_bytes for c in self.client.collections()}
        self.assertEqual((quotas["limited"], quotas[NOTES]), (20 << 30, None))

    def test_an_update_starts_again_after_a_conflict(self):
        seen = []

        def overtaken_once(value):
            if not seen:
                self.client.put(CAS, "raced", "7", expires=4e9)
            seen.append(value)
            return increment(value)

        self.client.update(CAS, "raced", overtaken_once)
        record = self.client.get_record(CAS, "raced")
        self.assertEqual(seen, [None, b"7"])
        self.assertEqual((record.value, record.expires), (b"8", 4e9))
        with self.assert_fails("ECHANGED", kho.ChangedError) as caught:
            self.client.delete(CAS, "raced", if_version=kho.Version(0, 0))
        copy = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual(copy.version, record.version)
        self.client.update(CAS, "raced", lambda value: kho.DELETE)
        self.assertIsNone(self.client.get(CAS, "raced"))

    def test_an_update_does_not_retry_the_errors_of_its_function(self):
        function = mock.Mock(side_effect=kho.Error(_native.EDEADLINE))
        with self.assert_fails("EDEADLINE"):
            self.client.update(CAS, "failing", function)
        function.assert_called_once()

    def test_an_update_in_doubt_is_repeated_only_if_it_was_not_applied(self):
        def in_doubt(code):
            return kho.InDoubtError("put", CAS, "k", "1", bytes(64), code=code)

        def awaiting_verdict():
            steps = _retries.update(CAS, "k", increment, 60)
            next(steps)
            write = steps.send(None)  # The key is absent.
            self.assertTrue(write._flags & _native.REQUEST_RESOLVE)
            return steps

        with self.assertRaises(StopIteration):
            awaiting_verdict().send(self.client.stat(NOTES, "key"))
        with self.assert_fails("EUNDECIDABLE", kho.InDoubtError):
            awaiting_verdict().throw(in_doubt(-1075))
        steps = awaiting_verdict()
        steps.throw(kho.Error(_native.ENOTAPPLIED))
        self.assertIsInstance(next(steps), _calls.Read)

    def test_a_listing_continues_from_its_cursor(self):
        pages = self.client.list(PAGED, page_size=20)
        first = next(pages)
        self.assertLess(len(first), len(PAGED_KEYS))
        rest = self.client.list(PAGED, cursor=pages.cursor)
        self.assertEqual(keys_of([first, *rest]), PAGED_KEYS)

    def test_a_scan_continues_after_an_interruption(self):
        with self.client.scan(PAGED) as pages:
            with paused_nodes(), self.assertRaises(KeyboardInterrupt):
                with ctrl_c_after(0.3):
                    next(pages)
            self.assertEqual(keys_of(pages), PAGED_KEYS)

    def test_a_feed_scans_only_in_disk_order(self):
        for options in {}, {"disk_order": True}:
            with self.client.feed(FED, **options) as feed:
                pages = [next(feed)]
                while not pages[-1].caught_up:
                    pages.append(next(feed))
            self.check_first_round(pages, disk_order=bool(options))

    def test_threads_wait_for_room(self):
        keys = [f"thread {i}" for i in range(64)]
        with (
            connect(inflight_bytes_max=1) as client,
            ThreadPoolExecutor(8) as pool,
        ):
            list(pool.map(lambda key: client.put(NOTES, key, key), keys))
            values = pool.map(lambda key: client.get(NOTES, key), keys)
            self.assertEqual([value.decode() for value in values], keys)

    def test_close_ends_the_calls_of_other_threads(self):
        before = resources()
        client, started = connect(), threading.Barrier(5)
        pages = client.scan(PAGED)

        def write():
            started.wait()
            with self.assert_fails("ECLOSED"):
                while True:
                    client.put(NOTES, "closing", "value")

        with ThreadPoolExecutor(4) as pool:
            writers = [pool.submit(write) for _ in range(4)]
            started.wait()
            client.flush()
            client.close()
            for writer in writers:
                writer.result()
        client.close()
        with self.assert_fails("ECLOSED"):
            next(pages)
        pages.close()
        wait_until(lambda: are_released(before))

    def test_garbage_collection_closes_a_client_and_its_scan(self):
        before = resources()
        pages = connect().scan(PAGED)
        next(pages)
        self.assertFalse(are_released(before))
        del pages
        gc.collect()
        wait_until(lambda: are_released(before))

    def test_a_forked_child_needs_its_own_client(self):
        if (child := os.fork()) == 0:
            try:
                with self.assertRaisesRegex(kho.Error, "EFORKED: .* open a new"):
                    self.client.get(NOTES, "key")
                self.client.close()
                with connect() as client:
                    client.put(NOTES, "key", "child")
            finally:
                os._exit(0)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(self.client.get(NOTES, "key"), b"child")

    def test_forked_children_append_under_different_keys(self):
        keys = {self.client.append(NOTES, "parent").key}
        for _ in range(2):
            if (child := os.fork()) == 0:
                try:
                    with connect() as client:
                        client.put(NOTES, "appended", client.append(NOTES, "child").key)
                finally:
                    os._exit(0)
            os.waitpid(child, 0)
            keys |= {self.client.get(NOTES, "appended"), self.client.append(NOTES, "parent").key}
        self.assertEqual(len(keys - {None}), 5)

    def test_a_failed_connection_names_the_address_and_leaves_nothing(self):
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            address = "127.0.0.1:%d" % unused.getsockname()[1]
            before = resources()
            with self.assertRaisesRegex(kho.Error, address):
                kho.connect(address, timeout=0.3)
            wait_until(lambda: are_released(before))

    def test_the_loss_of_a_node_is_logged(self):
        with (
            connect(unavailable_after_ms=300) as client,
            self.assertLogs("kho", logging.WARNING) as logs,
        ):
            with paused_nodes(1):
                wait_until(lambda: client.put(NOTES, "k", "") and logs.records)
            client.close()
        self.assertEqual(logs.records[0].kho_event, "node_down")


class AsyncClientTest(Checks, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.client = await self.connect()

    async def connect(self, **options):
        client = await connect_async(**PATIENT, **options)
        self.addAsyncCleanup(client.close)
        await client.put(NOTES, "key", "value")
        await client.flush()
        return client

    async def start(self, call):
        """Return a task that has submitted its call."""
        task = asyncio.ensure_future(call)
        await asyncio.sleep(0)
        return task

    def block_until_completed(self):
        """Wait for a completion, without letting the event loop take it."""
        select.select([self.client._dispatcher._fd], [], [])

    async def interruption_of(self, task):
        with self.assertRaises(asyncio.CancelledError) as caught:
            await task
        return caught.exception

    async def test_a_timeout_carries_the_write_that_is_in_doubt(self):
        with paused_nodes(), self.assertRaises(TimeoutError) as caught:
            async with asyncio.timeout(0.3):
                await self.client.append(NOTES, "sent")
        (write,) = kho.interrupted_results(caught.exception)
        await self.client.resolve(write)
        self.assertEqual(await self.client.get(NOTES, write.key), b"sent")

    async def test_a_write_that_outruns_its_cancellation_is_applied(self):
        task = await self.start(self.client.put(NOTES, "key", "fast"))
        self.block_until_completed()
        task.cancel()
        (record,) = kho.interrupted_results(await self.interruption_of(task))
        stored = await self.client.stat(NOTES, "key")
        self.assertEqual(record.version, stored.version)

    async def test_repeated_cancellation_still_reports_the_outcome(self):
        with paused_nodes():
            task = await self.start(self.client.put(NOTES, "key", "other"))
            while task.cancel():
                await asyncio.sleep(0)
        self.assert_not_written(await self.interruption_of(task))

    async def test_calls_in_line_end_without_writing_and_keep_order(self):
        client = await self.connect(inflight_bytes_max=1)
        with paused_nodes():
            puts = [await self.start(client.put(NOTES, "line", str(i)))
                    for i in range(50)]
            cancelled = await self.start(client.append(NOTES, "never"))
            cancelled.cancel()
            self.assert_not_written(await self.interruption_of(cancelled))
            with self.assert_fails("EDEADLINE"):
                await client.append(NOTES, "never", timeout=0.02)
        last = client.put(NOTES, "line", "last", timeout=60)
        versions = [put.version for put in await asyncio.gather(*puts, last)]
        self.assertEqual(versions, sorted(versions))

    async def test_a_call_cancelled_at_its_turn_frees_its_room(self):
        client = await self.connect(inflight_bytes_max=1)

        async def put_and_cancel():
            await client.put(NOTES, "key", "first")
            second.cancel()

        with paused_nodes():  # The second put must find the first in flight.
            first = await self.start(put_and_cancel())
            second = await self.start(client.put(NOTES, "key", "second"))
        await first
        self.assert_not_written(await self.interruption_of(second))
        self.assertEqual(await client.get(NOTES, "key", timeout=30), b"first")

    async def resumed_together(self, *steps):
        """Start tasks that one batch of completions resumes, in order."""
        async def run(step):
            await self.client.counters()
            return await step()

        tasks = [asyncio.create_task(run(step)) for step in steps]
        await asyncio.sleep(0)
        time.sleep(0.05)  # A test still passes if the batch is split.
        return tasks

    async def test_a_call_in_a_burst_can_be_cancelled(self):
        async def cancel():
            put.cancel()

        with paused_nodes():
            put, _ = await self.resumed_together(
                lambda: self.client.put(NOTES, "key", "other"), cancel
            )
            async with asyncio.timeout(30):
                self.assert_not_written(await self.interruption_of(put))

    async def test_close_completes_the_calls_of_its_burst(self):
        put, close = await self.resumed_together(
            lambda: self.client.put(NOTES, "key", "last"), self.client.close
        )
        await close
        self.assertEqual((await put).length, 4)

    async def test_cancelled_waits_lose_no_page(self):
        for pages in (self.client.scan(PAGED),
                      self.client.list(PAGED, page_size=20)):
            found = []
            while True:
                task = await self.start(anext(pages, None))
                if not task.done():
                    self.block_until_completed()
                    task.cancel()
                    await self.interruption_of(task)
                    task = anext(pages, None)
                if (page := await task) is None:
                    break
                found.append(page)
            self.assertEqual(keys_of(found), PAGED_KEYS)

    async def test_concurrent_updates_are_each_applied_once(self):
        function = mock.Mock(wraps=increment)
        records = await asyncio.gather(*(
            self.client.update(CAS, "tasks", function, timeout=60)
            for _ in range(12)
        ))
        values = sorted(int(record.value) for record in records)
        self.assertEqual(values, list(range(1, 13)))
        self.assertEqual(function.call_count, 12, "they do not compete")

    async def test_a_cancelled_wait_loses_no_change(self):
        await self.client.put(CAS, "fed", "value")
        async with self.client.feed(CAS) as feed:
            found, caught_up = [], False
            while not caught_up:
                task = await self.start(anext(feed))
                self.block_until_completed()
                task.cancel()
                await self.interruption_of(task)
                page = await anext(feed)
                found.append(page.records)
                caught_up = page.caught_up
        self.assertIn(b"fed", keys_of(found))
        self.assertIsNone(await anext(feed, None))

    async def test_a_feed_scans_in_disk_order(self):
        async with self.client.feed(FED, disk_order=True) as feed:
            pages = [await anext(feed)]
            while not pages[-1].caught_up:
                pages.append(await anext(feed))
        self.check_first_round(pages, disk_order=True)

    async def test_close_completes_accepted_calls_and_fails_the_others(self):
        before = resources()
        client = await self.connect(inflight_bytes_max=1)
        with paused_nodes():
            accepted = await self.start(client.put(NOTES, "key", "accepted"))
            waiting = await self.start(client.put(NOTES, "key", "waiting"))
            closing = await self.start(client.close())
            with self.assert_fails("ECLOSED"):
                await waiting
        await asyncio.gather(accepted, closing, client.close())
        with self.assert_fails("ECLOSED"):
            await client.get(NOTES, "key")
        self.assertEqual(await self.client.get(NOTES, "key"), b"accepted")
        wait_until(lambda: are_released(before))

    async def test_garbage_collection_closes_a_client(self):
        before = resources()
        client = await connect_async()
        task = await self.start(client.put(NOTES, "key", "orphan"))
        del client
        gc.collect()
        await task
        async with asyncio.timeout(60):
            while not are_released(before):
                await asyncio.sleep(0.005)

    async def test_another_event_loop_is_refused(self):
        call = self.client.put(NOTES, "key", "other")
        with self.assertRaisesRegex(RuntimeError, "another event loop"):
            await asyncio.to_thread(asyncio.run, call)

    async def test_a_forked_child_leaves_the_parent_working(self):
        async def in_child():
            with self.assert_fails("EFORKED"):
                await self.client.get(NOTES, "key")
            await self.client.close()

        if (child := os.fork()) == 0:
            status = 1
            try:
                asyncio.run(in_child())
                status = 0
            finally:
                os._exit(status)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(await self.client.get(NOTES, "key"), b"value")


if __name__ == "__main__":
    unittest.main()
