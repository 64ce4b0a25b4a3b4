"""Certificates for the system tests, from `kho cert` or from the openssl command alone.

    ca = CA()
    Node("a", *secured(ca.issue("node", "a")))
"""

import glob
import os
import shutil
import ssl
import tempfile

from harness import KHO, path, run


class CA:
    """A CA that `kho ca create` creates in the test's directory."""

    def __init__(self, directory="pki", domain="kho", lifetime="10y"):
        self.dir = path(directory)
        self.roots = os.path.join(self.dir, "ca.pem")
        run(KHO, "ca", "create", self.dir, "--domain", domain, "--lifetime", lifetime)

    def issue(self, role, name, lifetime="1y", out=None):
        """Issues or renews a certificate with a new key, and returns its directory."""
        known = glob.glob("%s/issued/%s.%s.*" % (glob.escape(self.dir), role, name))
        result = run(KHO, "cert", "issue", role, name, "--ca", self.dir, "--lifetime", lifetime,
                     "--json", *(("--renew",) if known else ()),
                     *(("--out", path(out)) if out else ()))
        return result.json()["issued"][0]["directory"]

    def rotate(self):
        run(KHO, "ca", "rotate", self.dir)

    def drop_old(self):
        run(KHO, "ca", "retire", self.dir)


class ExternalCA:
    """A CA that uses only the openssl command. A `key` is an argument of `openssl req -newkey`."""

    def __init__(self, directory="external", domain="kho", key="ed25519"):
        self.dir, self.domain = path(directory), domain
        self.roots = os.path.join(self.dir, "ca.pem")
        self.key = os.path.join(self.dir, "ca-key.pem")
        os.mkdir(self.dir, 0o700)
        run("openssl", "req", "-x509", "-config", os.devnull, "-newkey", *key.split(), "-noenc",
            "-keyout", self.key, "-out", self.roots, "-days", "3650", "-subj", "/CN=" + directory,
            "-addext", "basicConstraints=critical,CA:TRUE",
            "-addext", "keyUsage=critical,keyCertSign")

    def issue(self, role, name, key="ed25519", names=None):
        """Returns a new certificate directory. `names` replaces the subject alternative names."""
        directory = os.path.join(self.dir, role + "-" + name)
        os.makedirs(directory, 0o700, exist_ok=True)
        names = names or "URI:kho://%s/%s/%s" % (self.domain, role, name)
        run("openssl", "req", "-x509", "-config", os.devnull, "-newkey", *key.split(), "-noenc",
            "-keyout", directory + "/key.pem", "-out", directory + "/cert.pem", "-days", "365",
            "-subj", "/CN=" + name, "-CA", self.roots, "-CAkey", self.key,
            "-addext", "basicConstraints=critical,CA:FALSE",
            "-addext", "keyUsage=critical,digitalSignature",
            "-addext", "extendedKeyUsage=serverAuth,clientAuth",
            "-addext", "subjectAltName=" + names)
        shutil.copy(self.roots, directory)
        return directory


def secured(directory):
    """Returns the options of a node with this certificate directory and a new master key."""
    key_file = os.path.join(tempfile.mkdtemp(prefix="key-", dir=path()), "master-key")
    run(KHO, "key", "add", key_file)
    return "--certs", directory, "--key-file", key_file


def trust(directory, ca):
    """Makes a certificate directory trust another CA as well."""
    with open(ca.roots) as roots, open(os.path.join(directory, "ca.pem"), "a") as bundle:
        bundle.write(roots.read())


def tls_context(directory):
    """Returns a context with which a test can connect to a node itself."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(os.path.join(directory, "ca.pem"))
    context.load_cert_chain(os.path.join(directory, "cert.pem"), os.path.join(directory, "key.pem"))
    return context


def web_certificate(name):
    """Installs an ordinary server certificate, and returns a context that trusts only that one."""
    run("openssl", "req", "-x509", "-config", os.devnull, "-newkey", "ec", "-pkeyopt",
        "ec_paramgen_curve:P-256", "-noenc", "-keyout", path("web.key"), "-out", path(name),
        "-subj", "/CN=" + name, "-addext", "subjectAltName=IP:127.0.0.1")
    shutil.copy(path(name), path("web.pem"))
    return ssl.create_default_context(cafile=path(name))
