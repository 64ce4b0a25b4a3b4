"""A cluster that is upgraded as node/doc/upgrade.md describes fails no operation.

The old programs create the cluster. A client of each version and the old repair daemon run throughout.
The clients check the result of every operation. Meanwhile `kho status` must show each node's version.

pytest runs this file only if it is named. tests/upgrade builds both versions, and passes the old one
with --set old=DIRECTORY.
"""

import os

from harness import BIN, KHO, NODE, Program, fail, path, run, say, wait_for


def test_a_rolling_upgrade_fails_no_operation(clusters, settings):
    old_bin = settings(old="").old
    for directory in old_bin, BIN:
        for name in "kho", "kho-node", "system_load":
            assert os.access(os.path.join(directory, name), os.X_OK), \
                "'%s' has %s" % (directory, name)
    formats = {run(os.path.join(directory, "kho-node"), "--version").text.split(maxsplit=2)[2]
               for directory in (old_bin, BIN)}
    assert len(formats) == 1, "a rolling upgrade needs equal formats; see node/doc/upgrade.md"
    old_kho = os.path.join(old_bin, "kho")

    # The programs of both versions connect without certificates.
    nodes = [clusters.member(name, shards=2, program=os.path.join(old_bin, "kho-node"), secure=False).start()
             for name in "abc"]
    cluster = ",".join(node.address for node in nodes)

    def kho(*args, program=KHO, **run_options):
        return run(program, "--cluster", cluster, *args, within=300, **run_options)

    def wait_for_load():
        """Waits until both clients have appended more records."""
        def count(collection):
            def measure():
                status = kho("status", "--json", "--no-probe", expect=None).json()
                return [row["records"] for row in status.get("collection_stats") or ()
                        if row["name"] == collection and row["records"]]

            return wait_for("records in the collection " + collection, measure, 300)[0]

        for collection, load in loads.items():
            target = count(collection) + 30
            wait_for("progress of the %s client" % collection,
                     lambda: not load.running() or count(collection) >= target, 300)
            if not load.running():
                fail("the %s client keeps running, but %s" % (collection, load.wait(None)))

    def check_versions():
        expected = {node.name: new_version if node.program == NODE else old_version for node in nodes}
        status = kho("status", "--json").json()
        versions = {node["name"]: node["version"] for node in status["nodes"]}
        assert versions == expected, "the versions are %s: %s" % (expected, versions)
        mixed = len(set(expected.values())) > 1
        assert any(warning["code"] == "versions_mixed" for warning in status["warnings"]) == mixed, \
            "kho status warns exactly if the versions are mixed: %s" % status["warnings"]
        text = kho("status").text
        rows = [line.split() for line in text.splitlines()]
        for name, version in expected.items():
            assert any(name in row[:2] and version in row for row in rows), \
                "the table shows node %s as %s:\n%s" % (name, version, text)
        say("versions: " + ", ".join("%s %s" % (name, version)
                                     for name, version in versions.items()))
        kho("status", program=old_kho)

    run(old_kho, "cluster", "init", "--out", path("map"), *cluster.split(","))
    old_version = kho("status", "--json", program=old_kho).json()["nodes"][0]["version"]
    new_version = run(KHO, "version", "--json").json()["version"]
    loads = {}
    for collection, directory in ("old", old_bin), ("new", BIN):
        kho("collection", "create", collection, program=old_kho)
        loads[collection] = Program(os.path.join(directory, "system_load"), "--cluster", cluster,
                                    "--collection", collection, "--threads", "2")
    daemon = Program(old_kho + "-agent", "--cluster", cluster, "repair")
    wait_for_load()
    check_versions()

    for node in nodes:
        say("upgrading node " + node.name)
        kho("node", "ok-to-stop", node.name)
        node.stop()
        for other in nodes:
            if other is not node:
                assert kho("node", "ok-to-stop", other.name, expect=None).code != 0, \
                    "node %s may not stop while node %s is down" % (other.name, node.name)
        wait_for_load()
        node.program = NODE
        node.start()
        wait_for("a repair", lambda: kho("repair", expect=None).code == 0, 300)
        check_versions()
        if node is nodes[0]:
            say("the new tool creates a collection that the old programs can use")
            kho("collection", "create", "mixed")
            kho("put", "mixed", "key", "value", program=old_kho)

    wait_for_load()
    assert daemon.running(), "the old repair daemon keeps running"
    daemon.stop()
    for collection, load in loads.items():
        counts = load.stop().json()
        assert counts["failures"] == 0, "the %s client has no failures: %s" % (collection, counts)
        say("%s client: %d operations, none failed, the slowest took %.1f s" % (
            collection, counts["operations"], counts["slowest"]))
    kho("repair")
    kho("verify")
