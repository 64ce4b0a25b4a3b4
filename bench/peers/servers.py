"""Starts and stops the servers of the compared systems, on loopback and in private directories.
Every process started here is stopped at exit, also after an error."""

import atexit
import ctypes
import json
import os
import signal
import socket
import subprocess
import time
import urllib.request

READY_SECONDS = 60
_running = []


def _exit_with_parent():
    pr_set_pdeathsig = 1
    ctypes.CDLL(None).prctl(pr_set_pdeathsig, signal.SIGKILL)


def start(argv, log, pipes=False):
    """Starts a server, which is killed if this process dies. With `pipes`, its standard input and
    output are unbuffered pipes, and only its errors go to `log`."""
    with open(log, "ab") as out:
        stdin, stdout = (subprocess.PIPE, subprocess.PIPE) if pipes else (subprocess.DEVNULL, out)
        process = subprocess.Popen(argv, bufsize=0, stdin=stdin, stdout=stdout, stderr=out,
                                   preexec_fn=_exit_with_parent, start_new_session=True)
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
                raise RuntimeError("%s: a server exited with code %s" % (what, process.returncode))
        try:
            result = ready()
            if result:
                return result
        except (OSError, ValueError):
            pass
        time.sleep(0.05)
    raise RuntimeError("%s: not ready within %d s" % (what, READY_SECONDS))


def written_bytes(directory):
    """Returns the bytes written to the files in `directory`, excluding holes and preallocated space."""
    total = 0
    for at, _, names in os.walk(directory):
        for name in names:
            with open(os.path.join(at, name), "rb") as file:
                total += _written_in(file.fileno())
    return total


def _written_in(fd):
    total, at = 0, 0
    while True:
        try:
            begin = os.lseek(fd, at, os.SEEK_DATA)
        except OSError:  # ENXIO: only a hole is left
            return total
        at = os.lseek(fd, begin, os.SEEK_HOLE)
        total += at - begin


class Servers:
    """The servers of one system. Subclasses set `at`, the generator's --at option."""

    def __init__(self, directory):
        self.directory = directory
        self.processes = []

    def close(self):
        stop(self.processes)
        self.processes = []

    def finish(self):
        """Stops the servers and returns the disk space that their records use."""
        self.close()
        return written_bytes(self.directory)


# --- Redis ----------------------------------------------------------------------------------------


def _redis_query(port, command):
    with socket.create_connection(("127.0.0.1", port), timeout=2) as one:
        one.sendall(command.encode() + b"\r\n")
        header = b""
        while b"\r\n" not in header:
            header += one.recv(65536) or b"\r\n"
        line, _, body = header.partition(b"\r\n")
        length = int(line[1:]) if line[:1] == b"$" else 0
        while len(body) < length:
            more = one.recv(65536)
            if not more:
                raise OSError("connection closed")
            body += more
        return body.decode()


class Redis(Servers):
    """A primary and two replicas, each of which flushes its log before it responds."""

    def __init__(self, directory):
        super().__init__(directory)
        ports = free_ports(3)
        self.at = "127.0.0.1:%d" % ports[0]
        for i, port in enumerate(ports):
            data_dir = os.path.join(directory, "redis%d" % i)
            os.makedirs(data_dir)
            argv = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", data_dir,
                    "--appendonly", "yes", "--appendfsync", "always", "--save", "",
                    "--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0"]
            if i > 0:
                argv += ["--replicaof", "127.0.0.1", str(ports[0])]
            self.processes.append(start(argv, os.path.join(directory, "log")))
        wait_until(lambda: _redis_query(ports[0], "INFO replication").count("state=online") == 2,
                   "redis", self.processes)


# --- etcd -----------------------------------------------------------------------------------------


def _etcd_status(port):
    request = urllib.request.Request("http://127.0.0.1:%d/v3/maintenance/status" % port, b"{}")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=2) as it:
        return json.load(it)


class Etcd(Servers):
    """Three members; `at` is the leader."""

    def __init__(self, directory):
        super().__init__(directory)
        ports = free_ports(6)
        clients, peers = ports[:3], ports[3:]
        cluster = ",".join("m%d=http://127.0.0.1:%d" % (i, peers[i]) for i in range(3))
        for i in range(3):
            client, peer = ("http://127.0.0.1:%d" % ports[i] for ports in (clients, peers))
            argv = ["etcd", "--name", "m%d" % i, "--data-dir", os.path.join(directory, "etcd%d" % i),
                    "--listen-client-urls", client, "--advertise-client-urls", client,
                    "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                    "--initial-cluster", cluster, "--initial-cluster-state", "new",
                    "--initial-cluster-token", "kho-%d" % peers[0],
                    "--quota-backend-bytes", str(8 << 30), "--logger", "zap",
                    "--log-level", "error"]
            self.processes.append(start(argv, os.path.join(directory, "log")))
        self.at = wait_until(lambda: self._leader(clients), "etcd", self.processes)

    @staticmethod
    def _leader(ports):
        """Returns the leader's address if all three members name the same one."""
        found, leaders = None, set()
        for port in ports:
            status = _etcd_status(port)
            leader = status.get("leader", "0")
            leaders.add(leader)
            if status["header"]["member_id"] == leader:
                found = "127.0.0.1:%d" % port
        return found if len(leaders) == 1 else None
