"""The example services, including the blocking API with several threads, work against a cluster
even while a node is down. Under ThreadSanitizer this test detects data races."""

import os

from harness import BIN, Cluster, check, done, run, say

EXAMPLES = ("example_service_uv", "example_service_blocking", "example_service_epoll")

cluster = Cluster()
seeds = ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)

for program in EXAMPLES:
    say(program)
    result = run(os.path.join(BIN, program), "--cluster", seeds, within=120)
    check(result.code == 0, "the service succeeded: %s" % result)

say("with one node dead")
cluster.kill("c")
for program in EXAMPLES:
    run(os.path.join(BIN, program), "--cluster", seeds, within=120)

say("with two nodes dead, the services report the cause")
cluster.kill("b")
for program in EXAMPLES:
    result = run(os.path.join(BIN, program), "--cluster", seeds, within=120, expect=1)
    check("replicas is unreachable" in result.text or "deadline" in result.text,
          "the error names the cause: %s" % result)
done()
