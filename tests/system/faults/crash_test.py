"""No acknowledged record is lost when nodes are killed with SIGKILL under load, first one node and
then all three at once."""

import threading
import time

from harness import KHO, Cluster, check, done, path, run, say, wait_for

cluster = Cluster(collection=None)
LINES = 20000


def importing_into(collection):
    """Starts an import that takes several seconds. Returns once it has stored a record."""
    cluster.kho("collection", "create", collection)
    program = cluster.kho_background("import", collection, "lines.txt", "--rate", "7000")
    wait_for("a record of the import is there", lambda: cluster.kho(
        "get", collection, "lines.txt:1", expect=None).code == 0)
    return program


say("an import succeeds although one node dies during it")
with open(path("lines.txt"), "w") as file:
    for number in range(LINES):
        file.write("record %d of the import, with %s\n" % (number, "x" * (number % 300)))
importing = importing_into("imported")
cluster.kill("b")
check(importing.running(), "the node died during the import")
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

say("one node is stopped during an import")
importing = importing_into("again")
started = time.monotonic()
cluster.stop("a")
check(time.monotonic() - started < 5, "the node stops quickly despite requests in flight")
check(importing.running(), "the node stopped during the import")
importing.wait(within=120)
check(cluster.log("a").rstrip().endswith("stopped"), "the node shut down cleanly")
cluster.start("a")
cluster.kho("repair", within=120)
cluster.kho("verify")

say("all nodes die at once under single puts")
cluster.kho("collection", "create", "single")
acknowledged, unacknowledged, unexpected = {}, {}, []
stop = threading.Event()


def writer(name):
    threading.current_thread().ended_well = False
    number = 0
    while not stop.is_set():
        key, value = "%s-%d" % (name, number), "value of %s-%d" % (name, number)
        result = run(KHO, "--dir", cluster.dir, "--deadline", "4s", "put", "single", key, value,
                     expect=None, within=30)
        if result.code == 0:
            acknowledged[key] = value
        elif result.code in (3, 4):
            unacknowledged[key] = value  # unavailable or in doubt: it may be stored
        else:
            unexpected.append(result)
        number += 1
    threading.current_thread().ended_well = True


def check_all_records(keys):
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
    # A concurrent import keeps commits in flight all the time.
    wait_for("the writers make progress", lambda: len(acknowledged) > before + 10)
    importing = cluster.kho_background("--deadline", "4s", "import", "imported", "lines.txt",
                                       "--all", "--rate", "5000")
    time.sleep(2)
    cluster.kill("a", "b", "c")
    stop.set()
    result = importing.wait(expect=None)
    check(result.code in (3, 4), "the import was running when the nodes died: %s" % result)
    for thread in writers:
        thread.join()
    check(all(thread.ended_well for thread in writers), "the writers ran to completion")
    check(not unexpected, "a put ended unexpectedly: %s" % "".join(map(str, unexpected)))
    cluster.kho("local", "up", within=60)
    check_all_records(acknowledged)
    for key, value in unacknowledged.items():
        got = cluster.kho("get", "single", key, expect=None, within=30)
        check(got.code == 1 or (got.code == 0 and got.out == value.encode()),
              "an unacknowledged write is stored completely or not at all: %s" % got)
say("%d acknowledged, %d not" % (len(acknowledged), len(unacknowledged)))
cluster.kho("repair", within=120)
cluster.kho("verify")
done()
