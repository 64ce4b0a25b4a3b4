"""The certificates of a cluster are renewed and its CA is rotated, with the
commands of the guide. A writer and a read-only client work throughout, and no operation fails."""

import contextlib
import shutil
import threading

import pytest

from guide import Client, Site, blocks, hexed, install, install_roots, installed
from harness import AGENT, KHO, Program, add_cleanup, path, run, say, wait_for

pytestmark = pytest.mark.unsanitized

KEYS = [("people", "key-%d" % number) for number in range(8)]


class Service(threading.Thread):
    """Repeats operate() with `client`, without a pause, until that is None. `acknowledged` has the
    number that the writer has last stored under each key."""

    def __init__(self, seeds, name, acknowledged):
        super().__init__(daemon=True)
        self.seeds, self.acknowledged, self.failures = seeds, acknowledged, []
        self.client, self.count = Client(seeds, installed("service", name)), 0
        add_cleanup(lambda: setattr(self, "client", None), before_processes=True)
        self.start()

    def run(self):
        while client := self.client:
            self.operate(client, self.count)
            self.count += 1

    def await_progress(self):
        goal = self.count + len(KEYS)
        wait_for("an operation on every key", lambda: self.count > goal or self.failures)
        assert not self.failures, "no operation fails: %s" % self.failures[:3]


class Writer(Service):
    def operate(self, client, count):
        key = KEYS[count % len(KEYS)]
        response = client.call("put " + hexed(*key, str(count)))
        if response[-1] == "ok":
            self.acknowledged[key] = count
        else:
            self.failures.append("put %s: %s" % (key, response))


class Reader(Service):
    def operate(self, client, count):
        key = KEYS[count % len(KEYS)]
        least = self.acknowledged[key]
        value = client.get(*key)
        if not value.isdigit() or int(value) < least:
            self.failures.append("get %s after %d was stored: %s" % (key, least, value))


def install_all():
    install("node", *"abc")
    install("service", "registry", "tax")
    install("admin", "repair")


def test_certificates_are_renewed_and_the_ca_is_rotated_without_a_failed_operation(clusters):
    site = Site(clusters)
    run(KHO, "ca", "create", "pki", "--admin", "lan,repair", "--node", "a,b,c")
    site.start_secured()
    run(KHO, "cluster", "init", *site.addresses, "--partitions", "16", "--certs", "pki/admin/lan")
    site.follow(blocks("security.md", "Give a service access")[0])
    install("service", "registry", "tax")
    install("admin", "repair")
    daemon = Program(AGENT, "repair", "--cluster", site.seeds, "--certs", installed("admin", "repair"))
    registry = Writer(site.seeds, "registry", {})
    registry.await_progress()
    tax = Reader(site.seeds, "tax", registry.acknowledged)

    def await_load():
        registry.await_progress()
        tax.await_progress()

    def follow(commands, **options):
        site.follow(commands, **options)
        await_load()

    @contextlib.contextmanager
    def renewing():
        """Waits until the nodes and the services use the files that the block replaces."""
        before = [(service.client, service.client.connections()) for service in (registry, tax)]
        with site.reloading():
            yield
        for client, connections in before:
            wait_for("new connections", lambda: not connections & client.connections())
        await_load()

    say("the certificates are renewed")
    renew, renew_admin = blocks("security.md", "Renew certificates")
    follow(renew)
    with renewing():
        install_all()
    follow(renew_admin)

    say("the CA is rotated")
    add_root, renew, sign, drop_root = blocks("security.md", "Rotate the CA")
    follow(add_root)
    with renewing():
        install_roots()
    old = shutil.copytree(installed("service", "tax"), path("old-tax"))
    follow(renew)
    with renewing():
        install_all()
    follow(sign)
    site.kho("get", *KEYS[0], certs=old)
    follow(drop_root)
    with renewing():
        install_roots()
    site.check_refused("ECERTISSUER", "get", *KEYS[0], certs=old)

    for service in registry, tax:
        client, service.client = service.client, None
        service.join()
        client.close()
        assert not service.failures
    daemon.stop()
    for key in KEYS:
        assert (int(site.kho("get", *key, certs=installed("service", "tax")).out) ==
                registry.acknowledged[key]), "a new client reads the last value of %s %s" % key
    say("%d puts and %d gets succeeded" % (registry.count, tax.count))
