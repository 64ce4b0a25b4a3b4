"""Starts and stops the servers of the compared systems, on loopback and in private directories.
Every process started here is stopped at exit, also after an error."""

import atexit
import ctypes
import contextlib
import json
import os
import signal
import socket
import subprocess
import time
import urllib.request
from pathlib import Path

from script import run

READY_SECONDS = 120
_running = []


def _exit_with_parent():
    pr_set_pdeathsig = 1
    ctypes.CDLL(None).prctl(pr_set_pdeathsig, signal.SIGKILL)


def start(argv, log, pipes=False, **options):
    """Starts a server, which is killed if this process dies. With `pipes`, its standard input and
    output are unbuffered pipes, and only its errors go to `log`. The `options` are for Popen."""
    with open(log, "ab") as out:
        stdin, stdout = (subprocess.PIPE, subprocess.PIPE) if pipes else (subprocess.DEVNULL, out)
        process = subprocess.Popen([str(arg) for arg in argv], bufsize=0, stdin=stdin, stdout=stdout, stderr=out,
                                   preexec_fn=_exit_with_parent, start_new_session=True, **options)
    process.log = log
    _running.append(process)
    return process


def stop(processes):
    for process in processes:
        if process.poll() is None:
            process.terminate()
    for process in processes:
        try:
            process.wait(timeout=10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        _running.remove(process)


atexit.register(lambda: stop(list(_running)))


def free_ports(count):
    """Returns free loopback ports. They are bound at the same time so that they are distinct."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for one in sockets:
            one.bind(("127.0.0.1", 0))
        return [one.getsockname()[1] for one in sockets]
    finally:
        for one in sockets:
            one.close()


def wait_until(ready, what, processes):
    """Polls `ready` until it returns a true value, and returns that value."""
    end = time.monotonic() + READY_SECONDS
    while time.monotonic() < end:
        for process in processes:
            if process.poll() is not None:
                raise RuntimeError(f"{what}: a server exited with code {process.returncode}:\n"
                                   + Path(process.log).read_text(errors="replace")[-4000:])
        try:
            result = ready()
            if result:
                return result
        except (OSError, ValueError):
            pass
        time.sleep(0.05)
    raise RuntimeError("%s: not ready within %d s" % (what, READY_SECONDS))


def create_certificate(key, certificate, host="127.0.0.1"):
    """Writes a new key, and a certificate for the host that is signed with it."""
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-subj", "/CN=bench",
        "-addext", f"subjectAltName=IP:{host}", "-keyout", key, "-out", certificate)


def written_bytes(path):
    """Returns the size of a file without its holes and its preallocated space."""
    total, at = 0, 0
    with open(path, "rb") as file, contextlib.suppress(OSError):  # ENXIO means that only a hole is left.
        while True:
            begin = os.lseek(file.fileno(), at, os.SEEK_DATA)
            at = os.lseek(file.fileno(), begin, os.SEEK_HOLE)
            total += at - begin
    return total


def _etcd_status(port):
    request = urllib.request.Request("http://127.0.0.1:%d/v3/maintenance/status" % port, b"{}")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=2) as it:
        return json.load(it)


def _etcd_leader(ports):
    """Returns the leader's port if all three members name the same one."""
    statuses = {port: _etcd_status(port) for port in ports}
    leaders = {status.get("leader") for status in statuses.values()}
    return next((port for port, status in statuses.items() if leaders == {status["header"]["member_id"]}), None)


def start_etcd(directory, processes):
    """Starts three members, and adds them to `processes`. Returns them by address, with the leader first."""
    ports, members = free_ports(6), {}
    clients, peers = ports[:3], ports[3:]
    cluster = ",".join("m%d=http://127.0.0.1:%d" % (i, peers[i]) for i in range(3))
    for i, port in enumerate(clients):
        client, peer = ("http://127.0.0.1:%d" % ports[i] for ports in (clients, peers))
        members[port] = start([
            "etcd", "--name", "m%d" % i, "--data-dir", os.path.join(directory, "etcd%d" % i),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", cluster, "--initial-cluster-state", "new",
            "--initial-cluster-token", "kho-%d" % peers[0], "--quota-backend-bytes", 8 << 30,
            "--logger", "zap", "--log-level", "error"], os.path.join(directory, "log"))
        processes.append(members[port])
    leader = wait_until(lambda: _etcd_leader(clients), "etcd", processes)
    return {f"127.0.0.1:{port}": members[port] for port in sorted(members, key=lambda port: port != leader)}
