"""Auditors, legal holds and lost data directories can be set from the command line, and `kho status`
reports them with their next steps."""

import resource
import shutil

from harness import NODE, Cluster, check, done, run, say, wait_for

cluster = Cluster(secure=True)
kho = cluster.kho


def status(expect=0):
    return kho("status", "--json", "--deadline", "20s", expect=expect).json()


def code(*args, expect):
    return kho(*args, "--json", expect=expect).json()["code"]


say("a secured cluster without an auditor is healthy, but has a warning")
check(status()["next"]["command"] == "kho auditor add NAME", "the next step is to add one")
kho("auditor", "add", "inspectorate")
check(not kho("auditor", "add", "inspectorate", "--json").json()["changed"], "it can be repeated")
check(kho("auditor", "ls", "--json").json()["auditors"] == ["inspectorate"], "the auditor is listed")
kho("auditor", "rm", "inspectorat", expect=1)
kho("auditor", "add", "Thanh tra", expect=2)
check(status()["warnings"] == [], "the warning has ended")

say("a legal hold preserves the records, and only kho.health is unaudited by default")
kho("put", "records", "k", "evidence")
kho("collection", "create", "readings", "--audit", "off")
kho("collection", "set", "records", "--hold", "on", "--retention", "1s")
settings = {row["name"]: (row["audit"], row["hold"])
            for row in kho("cluster", "map", "--json").json()["collections"]}
check(settings == {"kho.health": (False, False), "records": (True, True), "readings": (False, False)},
      "the map has the settings: %s" % settings)
check(kho("collection", "ls").text.count("AUDIT  HOLD") == 1, "the list shows them")
for command in ("put records k forged", "del records k", "expire records", "collection drop records",
                "collection rename readings records --take-over"):
    check(code(*command.split(), expect=6) == "EHELD", command + " is refused")
check(kho("expire", "--json").json()["collections"] == 0, "an expiry pass skips the collection")
check(kho("get", "records", "k").out == b"evidence", "the record is unchanged")

say("the compression can be set and listed")
kho("collection", "set", "readings", "--compression", "gzip", expect=2)
kho("collection", "set", "readings", "--compression", "zstd")
check({row["name"]: row["compression"] for row in kho("collection", "ls", "--json").json()["collections"]}
      == {"records": "lz4", "readings": "zstd"}, "the list has the setting")
check("COMPRESSION" in kho("collection", "ls").text, "the table has a column for it")

say("the old data directory of a readmitted node is lost until it is declared destroyed")
old = cluster.status()["c"]["incarnation"]
cluster.kill("c")
shutil.rmtree(cluster.data("c"))
run(NODE, "init", "--data", cluster.data("c"), "--shards", "1")
cluster.start("c")
kho("node", "readmit", "c")
kho("repair")
snapshot = status()
check([lost["incarnation"] for lost in snapshot["security"]["erasure"]["lost_directories"]] == [old] and
      snapshot["next"]["command"] == "kho node destroyed " + old[:8], "status names it: %s" % snapshot)
text = kho("status", "--details", "--deadline", "20s").text
for phrase in ("1 auditor;", "1 collection not audited", "legal hold on records", "AUDIT LOG"):
    check(phrase in text, "the text has '%s': %s" % (phrase, text))
kho("node", "destroyed", "c", expect=2)
kho("node", "destroyed", "b", "--yes", expect=7)
kho("node", "destroyed", old[:8], "--yes")
check(status()["warnings"] == [], "the warning has ended")

say("a node that cannot write its audit log does not count as serving")


def fail_audit_log(name):
    resource.prlimit(cluster.pid(name), resource.RLIMIT_FSIZE, (0, 0))
    wait_for("the condition", lambda: kho("verify", "--deep", "records", expect=None) and
             "audit_full" in cluster.status()[name]["conditions"])


fail_audit_log("c")
check(not cluster.status(expect=8)["c"]["can_read"], "the node has no vote")
check(kho("get", "records", "k").out == b"evidence", "the other two serve")
fail_audit_log("b")
check(code("stat", "records", "k", expect=3) == "EAUDIT", "the cause is named")
cluster.status(expect=3)
done()
