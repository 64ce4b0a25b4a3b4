"""Simulates machines as network namespaces on a bridge. nftables rules partition them in one
direction or in both.

Everything is inside the test's own network namespace (see harness.py), so it always disappears with
the test. If the kernel features or the privileges are missing, the test is skipped.
"""

import os
import shutil
import subprocess
import time

from pytest import skip

import harness
from harness import check, run

BRIDGE = "kho0"


def need():
    """Creates the bridge, or skips the test with the reason if that is not possible."""
    for program in ("ip", "nft", "nsenter", "unshare"):
        if not shutil.which(program):
            skip("'%s' is not installed; run tests/lib/install-deps --ci" % program)
    if not harness.enter_network_namespace():
        skip("creating a network namespace requires CAP_SYS_ADMIN")
    for args in (("ip", "link", "add", BRIDGE, "type", "bridge"),
                 ("ip", "address", "add", "10.77.0.254/24", "dev", BRIDGE),
                 ("ip", "link", "set", BRIDGE, "up"),
                 ("nft", "add", "table", "inet", "kho_probe"),
                 ("unshare", "--net", "true")):
        result = run(*args, expect=None)
        if result.code != 0:
            skip("'%s' failed: %s" % (" ".join(args), result.text.strip()))


class Machine:
    """A network namespace with an address on the bridge. A command that starts with `prefix` runs
    in it."""

    count = 0

    def __init__(self, name):
        Machine.count += 1
        self.name, self.host = name, "10.77.0.%d" % Machine.count
        self.holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"],
                                       stdin=subprocess.DEVNULL)
        harness.add_cleanup(self.end)
        self.prefix = ["nsenter", "--net=/proc/%d/ns/net" % self.holder.pid]
        end = time.monotonic() + 20
        ours = os.readlink("/proc/thread-self/ns/net")
        while os.readlink("/proc/%d/ns/net" % self.holder.pid) == ours:
            check(time.monotonic() < end, "%s has a namespace of its own" % name)
            time.sleep(0.005)
        outside = "kho-" + name
        run("ip", "link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns",
            str(self.holder.pid))
        run("ip", "link", "set", outside, "master", BRIDGE, "up")
        for args in (("ip", "address", "add", self.host + "/24", "dev", "eth0"),
                     ("ip", "link", "set", "eth0", "up"), ("ip", "link", "set", "lo", "up"),
                     ("nft", "add", "table", "inet", "cut"),
                     ("nft", "add", "chain", "inet", "cut", "in",
                      "{ type filter hook input priority 0; }"),
                     ("nft", "add", "chain", "inet", "cut", "out",
                      "{ type filter hook output priority 0; }")):
            self.run(*args)

    def run(self, *args, **options):
        return run(*self.prefix, *args, **options)

    def cut(self, direction, other=None, percent=100):
        """Drops packets that come from `other` (direction "in") or go to it ("out"). If `other` is
        None, the rule applies to all TCP packets."""
        args = ["nft", "add", "rule", "inet", "cut", direction]
        if other is not None:
            args += ["ip", "saddr" if direction == "in" else "daddr", other.host]
        else:
            args += ["ip", "protocol", "tcp"]
        if percent < 100:
            args += ["numgen", "random", "mod", "100", "<", str(percent)]
        self.run(*args, "counter", "drop")

    def heal(self):
        """Removes the machine's drop rules. Returns the number of packets that they dropped."""
        listed = self.run("nft", "--json", "list", "table", "inet", "cut").json()["nftables"]
        dropped = sum(expression["counter"]["packets"]
                      for entry in listed for expression in entry.get("rule", {}).get("expr", ())
                      if isinstance(expression.get("counter"), dict))
        for chain in ("in", "out"):
            self.run("nft", "flush", "chain", "inet", "cut", chain)
        return dropped

    def end(self):
        self.holder.kill()
        self.holder.wait()
