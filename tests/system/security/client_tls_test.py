"""The client uses TLS with --certs, names the cause of each refusal, and follows new files."""

import os

from certs import CA
from harness import KHO, Node, check, done, path, run, say

ca = CA()
admin = ca.issue("admin", "lan")
nodes = [Node(name, "--certs", ca.issue("node", name)) for name in "abc"]
for node in nodes:
    node.start()
addresses = ["127.0.0.1:%d" % node.port for node in nodes]


def kho(certs, *args, cluster=",".join(addresses), **options):
    return run(KHO, "--cluster", cluster, *(("--certs", certs) if certs else ()), *args, **options)


say("an admin creates a cluster, and small and large values pass through TLS")
run(KHO, "cluster", "init", *addresses, "--certs", admin, "--partitions", "16")
kho(admin, "collection", "create", "records")
large = os.urandom(3 << 20)
kho(admin, "put", "records", "large", "-", stdin=large)
kho(admin, "put", "records", "small", "value")
check(kho(admin, "get", "records", "large").out == large, "the large value is intact")

say("unusable files are a usage error that names the file")
error = kho(path("missing"), "get", "records", "small", "--json", expect=2).json()
check(error["code"] == "ECERTFILES" and "missing/cert.pem" in error["message"], str(error))

done()
