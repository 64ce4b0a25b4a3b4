"""The completion queue and the blocking API keep their promises against real nodes. lib/queue.c
makes the calls and the checks. Under ThreadSanitizer this test detects data races."""

import os

from harness import BIN, Cluster, done, run, say

STORIES = {
    "scan": "a scan continues after failed pages, and returns every record once",
    "backpressure": "a flood of puts succeeds within bounded memory",
    "cancel": "writes that other threads cancel report their true outcomes",
}

cluster = Cluster()
seeds = ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)
pids = [str(cluster.pid(name)) for name in cluster.names]

for story, intent in STORIES.items():
    say(intent)
    say(run(os.path.join(BIN, "system_queue"), seeds, story, *pids, within=120).text)
done()
