"""An etcd cluster on loopback whose members can be started and killed individually, optionally with
TLS. Tests read and write keys and create users through its JSON gateway."""

import base64
import json
import os
import shutil
import signal
import socketserver
import ssl
import subprocess
import threading
import urllib.error
import urllib.request

from harness import add_cleanup, check, path, run, wait_for
from members import free_ports


def missing():
    return shutil.which("etcd") is None


def b64(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


class Etcd:
    """One etcd member. `cluster` is the value of etcd's --initial-cluster. If `tls` names a
    certificate, the member presents it and requires client certificates that are signed by it."""

    def __init__(self, name, ports, cluster, tls=None):
        self.name, self.ports, self.cluster, self.tls = name, ports, cluster, tls
        self.url = "%s://127.0.0.1:%d" % ("https" if tls else "http", ports[0])
        self.process = None
        add_cleanup(self.kill)

    def start(self, *options):
        peer = "http://127.0.0.1:%d" % self.ports[1]
        args = ["etcd", "--name", self.name, "--data-dir", path("etcd-" + self.name),
                "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                "--initial-cluster", self.cluster, "--initial-cluster-token", "kho-test", *options]
        if self.tls:
            args += ["--cert-file", self.tls + ".pem", "--key-file", self.tls + ".key",
                     "--client-cert-auth", "--trusted-ca-file", self.tls + ".pem"]
        with open(path("etcd-%s.log" % self.name), "ab") as log:
            self.process = subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()

    def call(self, endpoint, token=None, **body):
        """Calls the JSON gateway. Returns None if etcd is unreachable or rejects the request."""
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = token
        request = urllib.request.Request(self.url + "/v3/" + endpoint, json.dumps(body).encode(),
                                         headers)
        context = ssl._create_unverified_context() if self.tls else None
        if self.tls:
            context.load_cert_chain(self.tls + ".pem", self.tls + ".key")
        try:
            with urllib.request.urlopen(request, timeout=5, context=context) as response:
                return json.loads(response.read())
        except (OSError, urllib.error.HTTPError):
            return None

    def ready(self):
        """Returns True if the member responds and has a leader."""
        return self.call("kv/range", key=b64("?")) is not None

    def get(self, key):
        """Returns (value, modification revision), or None if the key does not exist."""
        kvs = self.call("kv/range", key=b64(key)).get("kvs", [])
        return (base64.b64decode(kvs[0]["value"]), int(kvs[0]["mod_revision"])) if kvs else None

    def put(self, key, value):
        return int(self.call("kv/put", key=b64(key), value=b64(value))["header"]["revision"])


class EtcdCluster:
    def __init__(self, names="xyz", tls=None):
        ports = free_ports(2 * len(names))
        pairs = list(zip(ports[::2], ports[1::2]))
        cluster = ",".join("%s=http://127.0.0.1:%d" % (name, peer)
                           for name, (_, peer) in zip(names, pairs))
        self.members = [Etcd(name, pair, cluster, tls) for name, pair in zip(names, pairs)]
        self.urls = ",".join(member.url for member in self.members)
        self.start()

    def start(self):
        for member in self.members:
            if member.process is None or member.process.poll() is not None:
                member.start()
        wait_for("etcd responds", lambda: all(member.ready() for member in self.members))

    def kill(self):
        for member in self.members:
            member.kill()


def start_server(handler):
    """Returns the URL of a new local port, whose connections go to a handler of socketserver."""
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    add_cleanup(server.server_close)
    add_cleanup(server.shutdown)
    return "https://127.0.0.1:%d" % server.server_address[1]


def certificate(name):
    """Creates a self-signed certificate for 127.0.0.1 in NAME.pem and NAME.key. It has no common
    name, because etcd's gateway rejects such clients once authentication is enabled."""
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
        "-nodes", "-keyout", name + ".key", "-out", name + ".pem", "-days", "2", "-subj",
        "/O=kho", "-addext", "subjectAltName=IP:127.0.0.1")
    check(os.path.exists(name + ".pem"), "openssl created a certificate")
    return name
