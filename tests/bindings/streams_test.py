"""An object behaves like a file of its language, also under that language's libraries."""

import asyncio
import bz2
import gc
import gzip
import inspect
import io
import itertools
import lzma
import os
import random
import signal
import socket
import sys
import tarfile
import threading
import wsgiref.handlers
import zipfile
import zlib
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest

from gateway import Gateway
from harness import BIN, ROOT, path, run
from raw_objects import CHUNK, binding, connect

kho = binding()
from compression import zstd  # Only a Python that can run the binding has it.
from kho import _async_objects

pytestmark = pytest.mark.unsanitized

DATA = random.Random(1).randbytes(2 * CHUNK + 5)
WARNING = "an object for collection 'scans' was written but not committed"
VENV = Path(os.environ.get("KHO_TOOLS") or f"{ROOT}/build-tools", "python")


@pytest.fixture(scope="module")
def site(clusters):
    site = clusters.local(None)
    site.kho("collection", "create", "scans", "--objects", "--separator", "/")
    site.admit("scans")
    site.client = connect(site, site.service, refuse_objects=None)
    site.variables = {"KHO_CLUSTER": site.seeds(), "KHO_CERTS": site.service,
                      "KHO_LIBRARY": f"{BIN}/../lib/libkho.so.1",
                      "PYTHONPATH": f"{ROOT}/client/bindings/python/src"}
    return site


def create(site):
    return site.client.create_object("scans", "1/a")


def reopen(site, **bounds):
    return site.client.open_object("scans", "1/a", **bounds)


def store(site, data):
    with create(site) as file:
        file.write(data)


def in_asyncio(site, main, **options):
    async def connected():
        async with await kho.connect_async(site.seeds(), certs=site.service, **options) as client:
            await main(client)

    asyncio.run(connected())


@pytest.mark.timeout(1200)  # The test may have to build its language.
@pytest.mark.parametrize("language", ["go", "java"])
def test_streams_of(site, bindings, language):
    script = bindings.script(language) if language == "go" else bindings.build(language)  # `go test` builds itself.
    text = run(script, "streams", environment=site.variables, within=600).text
    assert text.count(WARNING) == (language == "java"), "only Java's test exits with an open writer"


async def outcome(file, method, *arguments):
    """Returns the result or the exception of a blocking or an asynchronous call."""
    try:
        result = getattr(file, method)(*arguments)
        return await result if inspect.isawaitable(result) else result
    except (OSError, ValueError, TypeError) as error:
        return error


async def compare(file, twin, calls, base=0):
    """Makes the calls on an object, whose first byte has the position `base`, and on a local file."""
    for step, (method, *arguments) in enumerate(calls):
        if isinstance(file, kho.AsyncObject) and not hasattr(file, method):
            continue
        own = [bytearray(argument) if isinstance(argument, bytearray) else argument for argument in arguments]
        if method == "seek" and own[1] == io.SEEK_SET:
            own[0] += base
        got, expected = await outcome(file, method, *own), await outcome(twin, method, *arguments)
        if isinstance(expected, Exception):
            agree = isinstance(got, type(expected)) and (type(expected) is not OSError or got.errno == expected.errno)
        elif method in ("seek", "tell"):
            agree = got == expected + base
        else:
            agree = got == expected and own == arguments
        assert agree and file.closed == twin.closed, f"step {step}: {method} gave {got!r:.80}, not {expected!r:.80}"


def random_reads(draw, size):
    yield "read", "1"
    for step in range(200):
        count = draw.randrange(draw.choice([2, 100, 70000, CHUNK + 9]))
        seek = "seek", draw.randint(-size - 2, size + 2), draw.randrange(3)
        yield ("close",) if step in (160, 190) else draw.choice([
            seek, seek, seek, ("seek", 0, 7), ("tell",), ("read", count), ("read", draw.choice([-2, -1, None])),
            ("readinto", bytearray(count)), ("readline", count - 1), ("readlines", 500), ("readable",), ("seekable",),
            ("isatty",), ("write", b"x")])


@pytest.mark.parametrize("size", [0, 1, 16385, len(DATA)])
def test_a_reader_agrees_with_a_file(site, size):
    async def main(client):
        for start, length in (0, None), (size // 3, size // 2), (size // 2, 0), (size // 2, size + 9), (size, 1):
            Path(path("twin")).write_bytes(content := DATA[start:size][:length])
            bounds = {"offset": start, "length": length}
            for file in reopen(site, **bounds), await client.open_object("scans", "1/a", **bounds):
                with open(path("twin"), "rb") as twin:
                    await compare(file, twin, random_reads(random.Random(size + start), len(content)), start)

    store(site, DATA[:size])
    in_asyncio(site, main)
    with reopen(site, offset=size + 5) as file:
        assert (file.read(), file.seek(0, io.SEEK_END), file.read()) == (b"", size, b"")


@pytest.mark.parametrize("limit", [1, 3, 2000, 300000])
def test_a_writer_agrees_with_a_file(site, limit):
    def calls():
        for step in range(40):
            piece = DATA[step:step + draw.randrange(limit)]
            yield draw.choice([("write", piece), ("write", memoryview(piece * 2).cast("H") if piece else bytearray()),
                               ("writelines", [piece, b""]), ("tell",), ("flush",), ("writable",), ("read", 1)])

    async def main(client):
        for file in create(site), await client.create_object("scans", "1/a"):
            with open(path("twin"), "wb") as twin:
                await compare(file, twin, calls())
            info = await outcome(file, "commit")
            await compare(file, twin, [call for call in calls() if call[0] != "read"] + [("close",)])
            assert (reopen(site).info, reopen(site).read()) == (info, Path(path("twin")).read_bytes())

    draw = random.Random(limit)
    in_asyncio(site, main)


def test_seeks_cross_the_uneven_parts_of_an_upload(site):
    s3, parts = Gateway(site).s3, [DATA * 3, DATA[7:] * 3, b"end"]
    target = {"Bucket": "scans", "Key": "1/a"}
    target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": [
        {"PartNumber": number, "ETag": s3.upload_part(**target, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)]})
    whole = b"".join(parts)
    with reopen(site) as file:
        for at in len(whole) - 5, len(parts[0]) - 20, 0, len(parts[0]), len(parts[0]) + CHUNK - 1:
            assert file.seek(at) == at and zlib.crc32(file.read()) == zlib.crc32(whole[at:])


def test_zip_and_gzip(site):
    with create(site) as file:
        file.write(b"prefix")
        with zipfile.ZipFile(file, "w") as archive:
            archive.writestr("scan", DATA)
    assert zipfile.ZipFile(reopen(site, offset=6)).read("scan") == DATA
    with create(site) as file:
        zipfile.ZipFile(file, "w").close()
    assert zipfile.ZipFile(reopen(site)).namelist() == [], "zipfile seeks to before the start of a tiny file"

    with create(site) as file:
        for member in DATA[:500], DATA[500:]:
            with gzip.open(file, "wb", compresslevel=1) as compressor:
                compressor.write(member)
    with gzip.open(reopen(site)) as file:
        assert file.read() == DATA and file.seek(499) == 499 and file.read(2) == DATA[499:501]


def flushed(wrapper):
    wrapper.flush()
    return wrapper


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # The wrappers' finalizers fail.
@pytest.mark.parametrize("slip", [lambda file: None, lambda file: file.flush(), lambda file: file.close()])
@pytest.mark.parametrize("wrap", [
    lambda file: written(io.TextIOWrapper(file), "end"),
    lambda file: written(flushed(written(io.TextIOWrapper(file), "start")), "end"),
    lambda file: written(written(io.TextIOWrapper(file), "x" * 100_000), "end"),
    lambda file: written(io.BufferedWriter(file)),
    lambda file: written(io.TextIOWrapper(io.BufferedWriter(file)), "end")])
def test_a_buffer_with_data_fails_the_commit(site, wrap, slip):
    """Flushing or closing the file itself does not empty its wrapper."""
    store(site, b"previous")
    with pytest.raises(kho.Error, match="ECANCELED.*is still open.*close it"), create(site) as file:
        wrapper = wrap(file)
        slip(file)
    assert reopen(site).read() == b"previous"
    del wrapper
    gc.collect()


def test_a_second_buffer_does_not_hide_the_first(site):
    def write_document(prepare):
        with create(site) as file:
            prolog = prepare(written(io.TextIOWrapper(file), "<!-- -->"))
            ElementTree.ElementTree(ElementTree.Element("a")).write(file)
        return prolog

    write_document(flushed)
    with pytest.raises(kho.Error, match="ECANCELED.*flush the first"):
        write_document(lambda text: text)
    assert reopen(site).read() == b"<!-- --><a />"


def test_an_emptied_buffer_commits(site):
    for end in "flush", "detach", "close":
        with create(site) as file:
            text = written(io.TextIOWrapper(file), end)
            getattr(text, end)()
            assert file.closed == (end == "close")
        assert reopen(site).read() == end.encode()

    with create(site) as file:
        ElementTree.ElementTree(ElementTree.Element("a")).write(file)
        file.writelines([b"b", b"c"])
    assert reopen(site).read() == b"<a />bc"

    with create(site) as file, io.TextIOWrapper(io.BufferedWriter(file)) as text:
        text.write("nested")
    assert reopen(site).read() == b"nested"


def test_a_commit_does_not_search_the_heap(site):
    program = """if True:
        import io, sys, tarfile, kho
        sys.addaudithook(lambda event, _: event.startswith("gc.") and print(event))
        with kho.connect() as client:
            with client.create_object("scans", "1/empty"):
                pass
            with client.create_object("scans", "1/text") as file:
                text = io.TextIOWrapper(file)
                print("text", file=text, flush=True)
            print(client.stat_object("scans", "1/empty").size, file.info.size)"""
    assert run(sys.executable, "-c", program, environment=site.variables).text == "0 5\n"


def test_a_write_after_the_commit_is_reported(site, caplog):
    with create(site) as file:
        file.write(b"all")
    with pytest.raises(ValueError):
        file.write(b"late")
    assert caplog.text.count("after its commit") == 1


def written(wrapper, data=b"data"):
    wrapper.write(data)
    return wrapper


def with_member(archive):
    archive.writestr("a", "data") if isinstance(archive, zipfile.ZipFile) else archive.addfile(tarfile.TarInfo("a"))
    return archive


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # The wrappers' finalizers fail.
@pytest.mark.parametrize("wrap", [
    lambda file: gzip.open(file, "wb"), lambda file: written(gzip.open(file, "wt"), "text"),
    lambda file: written(gzip.open(io.BufferedWriter(file), "wb")), lambda file: bz2.open(file, "wb"),
    lambda file: written(bz2.open(file, "wb")), lambda file: written(lzma.open(file, "wb")),
    lambda file: zstd.open(file, "wb"), lambda file: written(zstd.open(file, "wb")), lambda file: zstd.open(file, "wt"),
    lambda file: zipfile.ZipFile(file, "w"), lambda file: with_member(zipfile.ZipFile(file, "w")),
    *(lambda file, mode=mode: with_member(tarfile.open(fileobj=file, mode=mode))
      for mode in ("w", "w|", "w:gz", "w|gz", "w:zst", "w|zst"))])
def test_an_open_compressor_or_archive_fails_the_commit(site, wrap):
    store(site, b"previous")
    with pytest.raises(kho.Error, match="ECANCELED.*is still open"), create(site) as file:
        wrapper = wrap(file)
    assert reopen(site).read() == b"previous"
    del wrapper
    gc.collect()

    with create(site) as file:
        wrapper = wrap(file)
        wrapper.close()
    assert reopen(site).read() != b"previous"


def test_an_open_tar_stream_is_told_from_a_closed_compressor_whatever_the_size(site):
    with create(site) as file, zstd.open(file, "wb"):
        pass
    assert reopen(site).read() == b""

    with pytest.raises(kho.Error, match="ECANCELED.*tarfile.*is still open"), create(site) as file:
        file.write(b"header")
        archive = with_member(tarfile.open(fileobj=file, mode="w|"))
    with pytest.raises(ValueError):
        archive.close()
    assert reopen(site).read() == b""


def test_listing_a_tar_fetches_each_chunk_once(site):
    with create(site) as file, tarfile.open(fileobj=file, mode="w") as archive:
        for number in range(60):
            member = tarfile.TarInfo(str(number))
            member.size = 160000
            archive.addfile(member, io.BytesIO(DATA[number:]))
    before = site.client.counters()["get.calls"]
    with reopen(site) as file, tarfile.open(fileobj=file) as archive:
        assert len(archive.getnames()) == 60 and archive.extractfile("40").read() == DATA[40:160040]
    assert site.client.counters()["get.calls"] - before == 1 + 10, "the head and the chunks"


def test_http_code_serves_a_range(site):
    def application(environ, start_response):
        start_response("200 OK", [])
        return environ["wsgi.file_wrapper"](file)

    store(site, DATA)
    file, response = reopen(site, offset=7, length=CHUNK), io.BytesIO()
    wsgiref.handlers.SimpleHandler(io.BytesIO(), response, sys.stderr, {"SERVER_PROTOCOL": "HTTP/1.0"}).run(application)
    assert response.getvalue().partition(b"\r\n\r\n")[2] == DATA[7:7 + CHUNK] and file.closed
    sender, receiver = socket.socketpair()
    with sender, receiver:
        assert sender.sendfile(reopen(site), CHUNK - 3, 9) == 9 and receiver.recv(99) == DATA[CHUNK - 3:CHUNK + 6]


def test_parquet(site):
    if not any(VENV.glob("lib/*/site-packages/pyarrow")):
        pytest.skip("pyarrow is missing; run tests/lib/install-deps --s3-tools")
    run(str(VENV / "bin/python"), "-c", inspect.cleandoc("""
        import os, kho, pyarrow, pyarrow.parquet as parquet
        table = pyarrow.table({"id": range(3000), "scan": [os.urandom(1000) for _ in range(3000)]})
        with kho.connect() as client:
            with client.create_object("scans", "1/a") as file:
                parquet.write_table(table, file, row_group_size=500)
            with client.open_object("scans", "1/a") as file:
                stored = parquet.ParquetFile(file)
                assert stored.read() == table
                assert stored.read_row_group(4, ["id"]) == table.select(["id"]).slice(2000, 500)
        """), environment=site.variables)


@pytest.mark.parametrize("warnings, program", [
    (0, "new(); new().write(b''); f = begun(); f.commit(); f = begun(); f.abort()\n"
        "with contextlib.suppress(KeyError), begun(): raise KeyError"),
    (0, "f = begun(); os.fork() or sys.exit(); os.wait(); f.commit()"),
    (3, "begun(); begun().__enter__(); f = begun(); f.cycle = f; del f; gc.collect(); os._exit(0)"),
    (1, "f = begun(); client.close()"),
    (2, "io.TextIOWrapper(new()).write('x'); text = io.TextIOWrapper(new()); text.write('x')"),
    (1, "async def main():\n"
        "    async with await kho.connect_async() as aio:\n"
        "        await (await aio.create_object('scans', '1/a')).write(b'x')\n"
        "asyncio.run(main())"),
], ids=["intended", "forked", "collected", "exit", "wrapped", "asyncio"])
def test_a_forgotten_writer_is_reported(site, warnings, program):
    prelude = ("import asyncio, contextlib, gc, io, os, sys, kho\nclient = kho.connect()\n"
               "def new(): return client.create_object('scans', '1/a')\n"
               "def begun(): f = new(); f.write(b'x'); return f\n")
    text = run(sys.executable, "-c", prelude + program, environment=site.variables).text
    assert text.count(WARNING) == warnings and "1/a" not in text


@contextmanager
def hanging_quorum(site):
    try:
        site.pause("a", "b")
        yield
    finally:
        for node in "ab":
            site.signal(node, signal.SIGCONT)


def test_hanging_calls_hold_up_neither_the_loop_nor_other_timeouts(site):
    """The hanging calls have a deadline of an hour, so the test never ends if anything waits for them."""
    async def main(client):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        hasty = await client.create_object("scans", "2/a", timeout=0.05)
        failing, forgotten = [await client.create_object("scans", "2/a") for _ in range(2)]
        await asyncio.gather(failing.write(DATA), forgotten.write(DATA))
        with hanging_quorum(site):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05), failing:
                    await failing.write(DATA * 4)
            del forgotten
            hanging = asyncio.gather(*(client.stat_object("scans", "2/a") for _ in range(200)))
            await asyncio.sleep(0)
            await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 80)
            calls = [call("scans", "2/a", timeout=0.05)
                     for call in (client.stat_object, client.open_object, client.delete_object)]
            calls += hasty.write(b"x"), anext(client.list_objects("scans", timeout=0.05))
            assert [error.name for error in await asyncio.gather(*calls, return_exceptions=True)] == ["EDEADLINE"] * 5
            assert threading.active_count() < 100 and not hanging.done()
        assert await hanging == [None] * 200
        with pytest.raises(kho.Error, match="ECANCELED"):
            await hasty.commit()

    in_asyncio(site, main, deadline_ms=3600000, unavailable_after_ms=3600000)
    assert [record.key for page in connect(site).list("scans", group="2") for record in page] == []


@pytest.mark.parametrize("method", ["stat_object", "open_object", "delete_object"])
def test_a_call_that_begins_late_gets_no_second_timeout(site, monkeypatch, method):
    """The call's hour is over when it gets its thread, so the test never ends if it gets another."""
    async def expire_once_begun(threads, _outcome, _timeout):
        while not any(job.running() for job in threads._jobs.copy()):
            await asyncio.sleep(0.001)
        return False

    async def main(client):
        monkeypatch.setattr(_async_objects, "_THREADS_MAX", 0)
        monkeypatch.setattr(_async_objects.ObjectThreads, "_wait", expire_once_begun)
        with hanging_quorum(site), pytest.raises(kho.Error, match="EDEADLINE"):
            await getattr(client, method)("scans", "2/a", timeout=3600)

    in_asyncio(site, main, unavailable_after_ms=3600000)


def test_the_default_deadline_counts_from_the_last_progress_of_any_call(site, monkeypatch):
    """A long transfer receives a piece one second into each of the first two waits, and then stalls."""
    async def main(client):
        file, waits = await client.open_object("scans", "1/a"), []

        async def wait(_outcomes, timeout):
            waits.append(timeout)
            clock.now += 1
            if len(waits) <= 2:
                file._file.read(CHUNK)
            clock.now += timeout - 1

        with monkeypatch.context() as patch:
            patch.setattr(asyncio, "wait", wait)
            assert not await client._threads._wait(asyncio.Future(), None) and waits == [10, 1, 10]
            waits.clear()
            assert not await client._threads._wait(asyncio.Future(), 5) and waits == [5]

    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr(_async_objects, "time", clock)
    store(site, DATA)
    in_asyncio(site, main)


def test_asyncio_iterates_over_lines(site):
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            assert [line async for line in file] == [b"one\n", b"two"] and await file.tell() == 7

    store(site, b"one\ntwo")
    in_asyncio(site, main)


@pytest.fixture
def trips(monkeypatch):
    """Grows by one entry whenever an asyncio client passes a call to a thread."""
    submit, calls = _async_objects.ObjectThreads._submit, []
    monkeypatch.setattr(_async_objects.ObjectThreads, "_submit", lambda *both: calls.append(1) or submit(*both))
    return calls


@pytest.mark.parametrize("method, size", [("read", 8000), ("readline", -1), ("readline", 200)])
def test_small_reads_of_asyncio_rarely_need_a_thread(site, trips, method, size):
    """They need one now and then even within the buffer, so that the other tasks run."""
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            twin, calls = io.BytesIO(DATA), 0
            while expected := getattr(twin, method)(size):
                assert await getattr(file, method)(size) == expected
                calls += 1
            assert calls / 130 <= len(trips) <= 10 + calls / 100

    store(site, DATA)
    in_asyncio(site, main)


def test_concurrent_reads_of_asyncio_get_whole_pieces(site):
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            first = await file.read(1)
            pieces = await asyncio.gather(*(file.read(30000) for _ in range(80)))
        assert first + b"".join(sorted(filter(None, pieces), key=DATA.index)) == DATA
        with pytest.raises(ValueError, match="closed"):
            await file.read(0)

    store(site, DATA)
    in_asyncio(site, main)


def test_a_small_read_of_asyncio_after_a_seek_fetches_one_chunk(site):
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            await file.seek(11 * CHUNK)
            await file.read(1)
            before = (await client.counters())["get.calls"]
            await file.seek(CHUNK + 1000)
            assert await file.read(10) == DATA[CHUNK + 1000:][:10]
            assert (await client.counters())["get.calls"] - before == 1

    store(site, (DATA * 6)[:12 * CHUNK])
    in_asyncio(site, main)


def test_small_writes_of_asyncio_are_gathered_and_committed(site, trips):
    """The program reuses its buffer, and a second call races with the commit."""
    async def main(client):
        file, piece = await client.create_object("scans", "1/a"), bytearray()
        for at in range(0, len(DATA), 8000):
            piece[:] = DATA[at:at + 8000]
            assert await file.write(piece) == len(piece)
        assert len(trips) <= 6
        position, info = await asyncio.gather(file.tell(), file.commit())
        assert position == info.size == len(DATA)

    in_asyncio(site, main)
    assert reopen(site).read() == DATA


def test_gathered_writes_of_asyncio_end_with_a_failure(site):
    async def main(client):
        file = await client.create_object("scans", "1/a")
        await file.write(b"first")
        await file.write(b"gathered")
        with pytest.raises(TypeError):
            await file.write("text")
        await file.write(b"last")
        with pytest.raises(kho.Error, match="ECANCELED"):
            await file.commit()

    store(site, b"previous")
    in_asyncio(site, main)
    assert reopen(site).read() == b"previous"


@pytest.mark.parametrize("size", [100, len(DATA)])
def test_asyncio_reads_nothing_after_a_cancelled_read(site, size):
    """The read is cancelled after its thread has consumed the bytes, so a further read would leave a gap."""
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            await file.read(1)
            file._shortcuts = _async_objects._SHORTCUTS_MAX

            # If the thread were done before the task awaits it, the read would return at once.
            submit, is_awaited = client._threads._submit, threading.Event()
            client._threads._submit = lambda call: submit(lambda: is_awaited.wait() and call())
            read = asyncio.create_task(file.read(10))
            await asyncio.sleep(0)
            is_awaited.set()
            futures.wait(client._threads._jobs.copy())
            read.cancel()
            with pytest.raises(asyncio.CancelledError):
                await read
            for method in file.read, file.readline:
                with pytest.raises(kho.Error, match="ECANCELED"):
                    await method(10)

    store(site, DATA[:size])
    in_asyncio(site, main)


@pytest.mark.parametrize("size, expected", [(0, 1), (300, 1), (70000, 2)])
def test_asyncio_gets_a_small_object_with_few_threads(site, trips, size, expected):
    async def main(client):
        async with await client.open_object("scans", "1/a") as file:
            assert await file.read() == DATA[:size] and await file.read(1) == await file.readline() == b""
        assert len(trips) == expected and file.closed
        with pytest.raises(ValueError, match="closed"):
            await file.read(1)

    store(site, DATA[:size])
    in_asyncio(site, main)


def test_an_asyncio_listing_continues_after_an_error(site, trips, monkeypatch):
    """The fifth call of libkho fails, in the middle of a trip to a thread."""
    def list_next(handle):
        if next(calls) == 5:
            raise kho.Error(kho._native.EDEADLINE)
        return real_list_next(handle)

    async def main(client):
        listing, listed = client.list_objects("scans", group="3"), []
        with pytest.raises(kho.Error, match="EDEADLINE"):
            async for info in listing:
                listed.append(info.name)
        assert listed + [info.name async for info in listing] == names and len(trips) == 4

    names, calls = [f"3/{i:02}" for i in range(15)], itertools.count(1)
    real_list_next = _async_objects.Handle.list_next
    for name in names:
        site.client.create_object("scans", name).commit()
    monkeypatch.setattr(_async_objects, "_LISTED_MAX", 5)
    monkeypatch.setattr(_async_objects.Handle, "list_next", list_next)
    in_asyncio(site, main)
