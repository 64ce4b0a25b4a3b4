"""A node with the default options serves 2,000 clients at once. A node with the least memory and
few connections serves a burst of large values from more clients than it has connections."""

import os
import resource

from harness import BIN, KHO, STATUS, Node, Program, check, done, options, run, say, skip

opts = options(clients=2000, large_clients=12, large_bytes=4 << 20)
hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
if hard < opts.clients + 8192:
    skip("the limit of open files is only %d" % hard)
resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def crowd(node, clients, size):
    """Returns the node's statistics while all clients are still there."""
    seed = "127.0.0.1:%d" % node.port
    run(KHO, "--cluster", seed, "cluster", "init", seed)
    run(KHO, "--cluster", seed, "collection", "create", "records")
    program = Program(os.path.join(BIN, "system_crowd"), seed, "records", str(clients), str(size))
    if program.process.stdout.readline() != b"0 failures\n":
        program.wait()
    status = run(KHO, "--cluster", seed, *STATUS, "--json", expect=None).json()["nodes"][0]
    program.wait()
    return status.get("stats", status)


say("%d clients" % opts.clients)
node = Node("default").start()
stats = crowd(node, opts.clients, 300)
check(stats["records"] == opts.clients, "each client stored its record: %s" % stats)
check(stats["connections"] > opts.clients, "all are connected, and so is the admin: %s" % stats)
check("connections are in use" not in node.log(), "no client was evicted or refused")
node.end()

say("the default limit leaves memory for records on a small node")
node = Node("least", "--memory", "72M").start()
check(crowd(node, 3, 300)["records"] == 3, "each client stored its record")
node.end()

say("%d large values on a small node" % opts.large_clients)
node = Node("small", "--memory", "72M", "--connections", str(opts.large_clients * 2 // 3)).start()
stats = crowd(node, opts.large_clients, opts.large_bytes)
check(stats["records"] == opts.large_clients, "each client stored its record: %s" % stats)
done()
