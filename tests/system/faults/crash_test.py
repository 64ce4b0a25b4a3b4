"""Nodes that are killed with SIGKILL under load, one and then all three at once, have every
acknowledged record when they are back."""

import threading
import time

from harness import KHO, Cluster, check, done, path, run, say, wait_for

cluster = Cluster(collection=None)
LINES = 20000


def importing_into(collection):
    """An import that takes some seconds, and has begun to store."""
    cluster.kho("collection", "create", collection)
    program = cluster.kho_beside("import", collection, "lines.txt", "--rate", "7000")
    wait_for("a record of the import is there", lambda: cluster.kho(
        "get", collection, "lines.txt:1", expect=None).code == 0)
    return program


say("one node dies in the middle of an import, and nobody notices")
with open(path("lines.txt"), "w") as file:
    for number in range(LINES):
        file.write("record %d of the import, with %s\n" % (number, "x" * (number % 300)))
importing = importing_into("imported")
cluster.kill("b")
check(importing.running(), "it died in the middle")
importing.wait(within=120)
cluster.start("b")
cluster.kho("repair", within=120)
cluster.kho("verify")
cluster.kill("c")
cluster.kho("export", "imported", path("out.txt"), within=120)
with open(path("lines.txt"), "rb") as before, open(path("out.txt"), "rb") as after:
    want, got = sorted(before.read().splitlines()), sorted(after.read().splitlines())
check(want == got, "the records of the import are there byte for byte: %d of %d" % (
    len(set(want) & set(got)), len(want)))
cluster.start("c")

say("one node is asked to leave in the middle of an import")
importing = importing_into("again")
begun = time.monotonic()
cluster.stop("a")
check(time.monotonic() - begun < 5, "it leaves soon, whatever is under way")
check(importing.running(), "it left in the middle")
importing.wait(within=120)
check(cluster.log("a").rstrip().endswith("stopped"), "it left in order")
cluster.start("a")
cluster.kho("repair", within=120)
cluster.kho("verify")

say("all nodes die at once under single puts")
cluster.kho("collection", "create", "single")
acknowledged, doubtful, odd = {}, {}, []
stop = threading.Event()


def writer(name):
    threading.current_thread().ended_well = False
    number = 0
    while not stop.is_set():
        key, value = "%s-%d" % (name, number), "value of %s-%d" % (name, number)
        ended = run(KHO, "--dir", cluster.dir, "--deadline", "4s", "put", "single", key, value,
                    expect=None, within=30)
        if ended.code == 0:
            acknowledged[key] = value
        elif ended.code in (3, 4):
            doubtful[key] = value  # unavailable, or in doubt: it may be there
        else:
            odd.append(ended)
        number += 1
    threading.current_thread().ended_well = True


def all_read(keys):
    for key, value in keys.items():
        got = cluster.kho("get", "single", key, within=30)
        check(got.out == value.encode(), "%s reads as %r, not %r" % (key, got.out, value))


for round_number in range(2):
    stop.clear()
    before = len(acknowledged)
    writers = [threading.Thread(target=writer, args=("w%d%d" % (round_number, i),), daemon=True)
               for i in range(3)]
    for thread in writers:
        thread.start()
    # An import beside them keeps commits in flight all the time.
    wait_for("the load is one", lambda: len(acknowledged) > before + 10)
    importing = cluster.kho_beside("--deadline", "4s", "import", "imported", "lines.txt",
                                   "--all", "--rate", "5000")
    time.sleep(2)
    cluster.kill("a", "b", "c")
    stop.set()
    ended = importing.wait(expect=None)
    check(ended.code in (3, 4), "it was under way when they died: %s" % ended)
    for thread in writers:
        thread.join()
    check(all(thread.ended_well for thread in writers), "the writers went on to the end")
    check(not odd, "a put ended unexpectedly: %s" % "".join(map(str, odd)))
    cluster.kho("local", "up", within=60)
    all_read(acknowledged)
    for key, value in doubtful.items():
        got = cluster.kho("get", "single", key, expect=None, within=30)
        check(got.code == 1 or (got.code == 0 and got.out == value.encode()),
              "what wasn't acknowledged is there whole or not at all: %s" % got)
say("%d acknowledged, %d not" % (len(acknowledged), len(doubtful)))
cluster.kho("repair", within=120)
cluster.kho("verify")
done()
