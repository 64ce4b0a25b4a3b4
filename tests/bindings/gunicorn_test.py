"""The example portal runs in gunicorn's worker processes, which share one host relay per agency.
The relays outlive a graceful reload, and no request fails if they are killed, or if a package upgrade
replaces their program."""

import concurrent.futures
import importlib.util
import json
import os
import shutil
import signal
import socket
import sys
import urllib.request
from pathlib import Path

import pytest

from harness import BIN, ROOT, add_cleanup, path, start_subprocess, wait_for
from relay_workers import install_other_release

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]

EXAMPLE = f"{ROOT}/client/examples/portal"
WORKERS, AGENCIES = 4, 3

# The portal's handler behind WSGI. Each worker imports this after its fork.
APPLICATION = """
import io, os, types
from pathlib import Path
import kho, portal, trial

home = Path(os.environ["PORTAL_HOME"])
clients = {agency: kho.connect(certs=home / "cluster/pki/service" / agency, purpose=trial.GRANTS[agency][0])
           for agency in ("registry", "tax", "privacy")}
server = types.SimpleNamespace(portal=portal.Portal(home, clients, bytes(32), "", "unused"))
Path(f"{home}/worker-{os.getpid()}").touch()

def application(request, start_response):
    handler = portal.Handler.__new__(portal.Handler)
    handler.server, handler.wfile = server, io.BytesIO()
    handler.command, handler.path = request["REQUEST_METHOD"], request["RAW_URI"]
    handler.begin = lambda status, kind, size: start_response(f"{status} -", [("Content-Type", kind)])
    handler.do_GET()
    return [handler.wfile.getvalue()]
"""


# The master imports this, and thereby loads libkho. Each worker connects at its first request.
PRELOADED = """
import functools, kho

kho.connect(relay="off").close()
connect = functools.cache(kho.connect)

def application(request, start_response):
    client, key = connect(), request["PATH_INFO"]
    client.put("records", key, key)
    start_response("200 OK", [])
    return [b"%s %d" % (client.get("records", key), client.counters()["relay.not_shared"])]
"""


def start_gunicorn(python, *args, **environment):
    """Returns the master, and a function that makes a request and returns the body of a successful response."""
    if importlib.util.find_spec("gunicorn") is None:
        pytest.skip("gunicorn is missing; run tests/lib/install-deps --full")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = "http://127.0.0.1:%d" % listener.getsockname()[1]
        gunicorn = start_subprocess(
            [*python, "-m", "gunicorn", f"--workers={WORKERS}", f"--bind=fd://{listener.fileno()}", "--timeout=120", *args],
            pass_fds=[listener.fileno()], env={**os.environ, "HOME": path(), **environment})
    add_cleanup(lambda: (gunicorn.terminate(), gunicorn.wait(60)), before_processes=True)

    def request(method, target):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(address + target, method=method), timeout=120) as response:
            return response.read()
    return gunicorn, request


def test_package_upgrade_beneath_a_preloading_master_fails_no_request(host_relays, python, cluster):
    """The workers are replaced after every few requests. The old relay serves them until it has gone."""
    files = {name: Path(path("lib", name)) for name in ("libkho.so.1", "kho/kho-relay")}
    files["kho/kho-relay"].parent.mkdir(parents=True)
    for name, file in files.items():
        shutil.copy(f"{BIN}/../lib/{name}", file)
    Path(path("wsgi.py")).write_text(PRELOADED, encoding="ascii")
    _, request = start_gunicorn(python, "--preload", "--max-requests=5", "wsgi", KHO_CLUSTER=cluster.seeds(),
                                KHO_LIBRARY=str(files["libkho.so.1"]), **cluster.as_service())

    def own_clients(phase):
        """Returns the values of the counter relay.not_shared, in requests that outlast every worker."""
        keys = [f"/{phase}/{number}" for number in range(60)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            responses = [body.decode().split() for body in pool.map(lambda key: request("GET", key), keys)]
        assert [value for value, _ in responses] == keys
        return {int(counter) for _, counter in responses}

    assert own_clients("before") == {0}
    for file in files.values():
        install_other_release(file, file)
    assert own_clients("upgraded") == {0}

    assert host_relays.signal(signal.SIGTERM) == 1
    assert 1 in own_clients("relay-retired")
    wait_for("the old relay exits", lambda: own_clients("relay-gone") == {1} and not host_relays.pids())


def test_portal_under_gunicorn(host_relays, python, monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLE)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    os.environ["PATH"] = f"{BIN}:{os.environ['PATH']}"
    home, cluster = Path(path()), importlib.import_module("trial").cluster(Path(path()))
    nodes = cluster.__enter__()
    add_cleanup(lambda: cluster.__exit__(None, None, None))
    (home / "wsgi.py").write_text(APPLICATION, encoding="ascii")

    gunicorn, request = start_gunicorn(python, f"--pythonpath={EXAMPLE}", "wsgi", KHO_CLUSTER=nodes, PORTAL_HOME=path())

    def register(number):
        request("POST", f"/register?citizen={number:012}&name=An{number}&actor=Lan")
        return json.loads(request("GET", f"/dossier?citizen={number:012}&actor=Hung"))["name"]

    def await_workers(count):
        wait_for("the workers have connected", lambda: len(list(home.glob("worker-*"))) == count, 120)

    await_workers(WORKERS)
    relays = wait_for("one relay per agency", lambda: len(pids := host_relays.pids()) == AGENCIES and pids)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        names = pool.map(register, range(60))
        gunicorn.send_signal(signal.SIGHUP)
        assert list(names) == [f"An{number}" for number in range(60)]
        await_workers(2 * WORKERS)
        assert host_relays.pids() == relays

        names = pool.map(register, range(60, 120))
        assert next(names) == "An60"
        host_relays.kill()
        assert list(names) == [f"An{number}" for number in range(61, 120)]

    receipts = json.loads(request("POST", f"/erase?citizen={7:012}&actor=Hoa"))
    assert sorted(name.split(".")[1] for name in receipts) == ["citizens", "history", "scans"]
