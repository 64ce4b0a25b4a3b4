"""The example portal runs in gunicorn's worker processes, which share one host relay per agency.
The relays outlive a graceful reload, and no request fails if they are killed."""

import concurrent.futures
import importlib.util
import json
import os
import signal
import socket
import sys
import urllib.request
from pathlib import Path

import pytest

from harness import BIN, ROOT, add_cleanup, path, start_subprocess, wait_for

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


def test_portal_under_gunicorn(host_relays, python, monkeypatch):
    if importlib.util.find_spec("gunicorn") is None:
        pytest.skip("gunicorn is missing; run tests/lib/install-deps --full")
    monkeypatch.syspath_prepend(EXAMPLE)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    os.environ["PATH"] = f"{BIN}:{os.environ['PATH']}"
    home, cluster = Path(path()), importlib.import_module("trial").cluster(Path(path()))
    nodes = cluster.__enter__()
    add_cleanup(lambda: cluster.__exit__(None, None, None))
    (home / "wsgi.py").write_text(APPLICATION, encoding="ascii")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = "http://127.0.0.1:%d" % listener.getsockname()[1]
        gunicorn = start_subprocess(
            [*python, "-m", "gunicorn", f"--workers={WORKERS}", f"--bind=fd://{listener.fileno()}", "--timeout=120",
             f"--pythonpath={EXAMPLE}", "wsgi"], pass_fds=[listener.fileno()],
            env={**os.environ, "KHO_CLUSTER": nodes, "PORTAL_HOME": path(), "HOME": path()})
    add_cleanup(lambda: (gunicorn.terminate(), gunicorn.wait(60)), before_processes=True)

    def request(method, target):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(address + target, method=method), timeout=120) as response:
            return response.read()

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
