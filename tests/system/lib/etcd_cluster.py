"""Members of etcd on loopback, as the tests want them: each started and killed alone, with users, with
TLS; and its JSON gateway, for what a test wants to look at or to put there itself."""

import base64
import json
import os
import shutil
import signal
import ssl
import subprocess
import urllib.error
import urllib.request

from harness import check, cleanups, path, run, wait_for
from members import free_ports


def missing():
    return shutil.which("etcd") is None


def b64(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


class Etcd:
    """One member; `cluster` names all of them, as etcd's --initial-cluster does. With `tls` it has that
    certificate, and asks for one that is signed by it."""

    def __init__(self, name, ports, cluster, tls=None):
        self.name, self.ports, self.cluster, self.tls = name, ports, cluster, tls
        self.url = "%s://127.0.0.1:%d" % ("https" if tls else "http", ports[0])
        self.process = None
        cleanups.append(self.kill)

    def start(self):
        peer = "http://127.0.0.1:%d" % self.ports[1]
        words = ["etcd", "--name", self.name, "--data-dir", path("etcd-" + self.name),
                 "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                 "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                 "--initial-cluster", self.cluster, "--initial-cluster-token", "kho-test"]
        if self.tls:
            words += ["--cert-file", self.tls + ".pem", "--key-file", self.tls + ".key",
                      "--client-cert-auth", "--trusted-ca-file", self.tls + ".pem"]
        with open(path("etcd-%s.log" % self.name), "ab") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()

    def call(self, where, token=None, **body):
        """A call of the gateway; None: nobody answers, or etcd says no."""
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = token
        request = urllib.request.Request(self.url + "/v3/" + where, json.dumps(body).encode(), headers)
        context = ssl._create_unverified_context() if self.tls else None
        if self.tls:
            context.load_cert_chain(self.tls + ".pem", self.tls + ".key")
        try:
            with urllib.request.urlopen(request, timeout=5, context=context) as answer:
                return json.loads(answer.read())
        except (OSError, urllib.error.HTTPError):
            return None

    def ready(self):
        """It answers, and has a leader."""
        return self.call("kv/range", key=b64("?")) is not None

    def get(self, key):
        """(value, mod revision) or None."""
        kvs = self.call("kv/range", key=b64(key)).get("kvs", [])
        return (base64.b64decode(kvs[0]["value"]), int(kvs[0]["mod_revision"])) if kvs else None

    def put(self, key, value):
        return int(self.call("kv/put", key=b64(key), value=b64(value))["header"]["revision"])


class Etcds:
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
        wait_for("etcd answers", lambda: all(member.ready() for member in self.members))

    def kill(self):
        for member in self.members:
            member.kill()


def certificate(name):
    """A certificate for 127.0.0.1 that signs itself: NAME.pem and NAME.key. It has no common name: etcd's
    gateway refuses clients with one as soon as users are asked for."""
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
        "-nodes", "-keyout", name + ".key", "-out", name + ".pem", "-days", "2", "-subj",
        "/O=kho", "-addext", "subjectAltName=IP:127.0.0.1")
    check(os.path.exists(name + ".pem"), "openssl made a certificate")
    return name
