"""One node that hangs (SIGSTOP) makes no call miss its deadline. If two nodes hang or die, calls
fail as unavailable in time. Nothing is lost when the nodes return."""

import signal

from harness import STATUS, Cluster, check, done, say

cluster = Cluster()


def put(key, value, **options):
    return cluster.kho("put", "records", key, value, within=30, **options)


def get(key, **options):
    return cluster.kho("get", "records", key, within=30, **options)


for number in range(5):
    put("before-%d" % number, "value %d" % number)

say("each node hangs in turn")
for name in cluster.names:
    cluster.signal(name, signal.SIGSTOP)
    result = put("during-" + name, "stopped " + name)
    check(result.seconds < 8, "a put succeeds in time without node %s: %s" % (name, result))
    for number in range(5):
        result = get("before-%d" % number)
        check(result.out == b"value %d" % number, "a get succeeds without node " + name)
        check(result.seconds < 8, "the get completes in time: %s" % result)
    check(get("during-" + name).out == b"stopped " + name.encode(), "a get returns the new record")
    cluster.signal(name, signal.SIGCONT)

say("two nodes hang: calls end in time, as unavailable or in doubt")
cluster.signal("a", signal.SIGSTOP)
cluster.signal("b", signal.SIGSTOP)
result = get("before-0", expect=3)
check(result.seconds < 12, "a get ends: %s" % result)
result = put("doubt", "value", expect=None)
check(result.code in (3, 4) and result.seconds < 12, "a put ends: %s" % result)
cluster.signal("a", signal.SIGCONT)
cluster.signal("b", signal.SIGCONT)

say("two nodes are dead: calls fail quickly as unavailable")
cluster.kill("a", "b")
result = get("before-0", expect=3)
check(result.seconds < 8, "a get ends before its deadline of 10 s: %s" % result)
result = put("never", "value", expect=3)
check(result.seconds < 8, "a put ends before its deadline of 10 s: %s" % result)
cluster.kho("local", "status", expect=3)
cluster.start("a", "b")

say("all nodes are back")
for number in range(5):
    check(get("before-%d" % number).out == b"value %d" % number, "the records are there")
cluster.kho("repair", within=60)
cluster.kho("verify")
cluster.kho(*STATUS)
done()
