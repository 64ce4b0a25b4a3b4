"""The exit code 0 means that a command has done all that was asked, or that this state held before.
A plan is refused wherever the command itself would be."""

import shutil
from pathlib import Path

import pytest

from clusters import issue
from copies import collections, confined, refused
from harness import KHO, PROBE, await_replicas, flip_bit, path, run

USAGE, UNAVAILABLE, DAMAGED, OTHER, MISSING, ATTENTION, DENIED = 2, 3, 5, 6, 7, 8, 10
KEY = "--key-file", "keys"


def one_node(clusters, name):
    cluster = clusters.of([clusters.member(name)], partitions=16)
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    return cluster


@pytest.fixture
def cluster(clusters):
    return one_node(clusters, "a")


def refused_alike(cluster, exit_code, code, *args):
    """Checks that a command and its plan fail in the same way. Returns the result of the plan."""
    plan = cluster.kho(*args, "--plan", "--json", expect=exit_code)
    refused(plan, code)
    refused(cluster.kho(*args, "--json", expect=exit_code), code)
    return plan


def test_an_existing_collection_must_have_the_given_settings(cluster):
    create, given = ("collection", "create", "permits", "--if-missing"), ("--separator", "/", "--retention", "5y")
    for options in given, given, (), ("--replicas", "1", "--audit", "on", "--keep-deletes", "24h"):
        cluster.kho(*create, *options)
    for option, value, found in (("separator", ":", "/"), ("retention", "1y", "5y"), ("quota", "1G", "off"),
                                 ("expiry", "on", "off"), ("audit", "off", "on"), ("compression", "zstd", "lz4"),
                                 ("keep-deletes", "7d", "1d")):
        assert f"has --{option} {found} instead of {value}" in cluster.kho(*create, "--" + option, value, expect=OTHER).text

    cluster.kho("collection", "create", "scans", "--objects")
    assert "holds objects" in cluster.kho("collection", "create", "scans", "--if-missing", expect=OTHER).text


def test_only_the_same_rename_or_drop_counts_as_done(cluster):
    rename = "collection", "rename"
    cluster.kho(*rename, "people", "records", expect=MISSING)  # The arguments are swapped.
    assert [cluster.kho(*rename, "records", "people", "--json").json()["changed"] for _ in range(2)] == [True, False]

    cluster.kho("collection", "create", "next", "--copy-of", "people")
    cluster.kho(*rename, "next", "people", "--take-over", "--yes")
    cluster.kho(*rename, "next", "people", "--take-over", "--yes")
    for mistaken in "nxet", "records":
        cluster.kho(*rename, mistaken, "people", "--take-over", "--yes", expect=MISSING)

    cluster.kho("collection", "create", "next", "--copy-of", "people")
    assert "nothing was replaced" in cluster.kho(*rename, "next", "poeple", "--take-over").text

    drop = "collection", "drop", "people", "--yes"
    for _ in range(2):
        cluster.kho(*drop)
    assert "kho trash empty people" in refused_alike(cluster, MISSING, "ENOCOLLECTION", *drop, "--permanent").text
    cluster.kho("trash", "empty", "people", "--yes")
    cluster.kho(*drop, "--permanent", expect=MISSING)

    # Only the trash shows that a drop is a repetition.
    cluster.kho("collection", "drop", "poeple", "--yes")
    assert "already in the trash" in cluster.kho("collection", "drop", "poeple").text
    for options in (), ("--permanent",):
        refused_alike(cluster, MISSING, "ENOCOLLECTION", "collection", "drop", "recrods", *options)
        assert "check the name" in cluster.kho("collection", "drop", "recrods", "--yes", *options, expect=MISSING).text


def test_a_command_that_skips_its_collection_fails(cluster):
    cluster.kho("mirror", "forget", "recrods", expect=MISSING)
    for names in (), ("records",):
        refused(cluster.kho("mirror", "forget", *names, "--json", expect=1), "ENOTFOUND", "names the source")

    cluster.kho("backup", "create", "backup", "recrods", "--unencrypted", expect=MISSING)
    assert not Path(path("backup")).exists()

    cluster.kho("collection", "set", "records", "--retention", "5y")
    cluster.kho("collection", "create", "scans", "--objects")
    cluster.kho("put", "records", "lan", "value")
    cluster.kho("backup", "create", "backup", "--unencrypted")
    cluster.kho("cluster", "fence", "--yes")
    refused_alike(cluster, DENIED, "EDENIED", "restore", "backup", "records", "lan", "--yes")
    assert "scans was skipped" in refused_alike(cluster, ATTENTION, "EUNHEALTHY", "sweep").text
    for name in (), ("records",):
        assert "records was skipped" in refused_alike(cluster, ATTENTION, "EUNHEALTHY", "expire", *name).text


@pytest.mark.slow
def test_a_verification_covers_holds_ledgers_and_the_trash(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abc"], partitions=16)
    cluster.kho("collection", "create", "drafts")
    cluster.kho("put", "records", "lan", "value")
    await_replicas(cluster)

    cluster.members[2].stop()
    cluster.kho("hold", "add", "case", "records")
    cluster.kho("put", "drafts", "key", "value")
    cluster.kho("collection", "drop", "drafts", "--yes", expect=ATTENTION)
    cluster.kho("collection", "create", "erasable")
    cluster.kho("erase", "erasable", "minh", "--accept-absent", "--receipt", "receipts", expect=None)
    cluster.members[2].start()
    cluster.kho("repair", "records")  # This gives the node the map.
    cluster.kho("repair", "erasable")

    for options in (), ("--deep",):
        rows = cluster.kho("verify", *options, "--json", expect=DAMAGED).json()["collections"]
        assert sorted(row["collection"].split(".")[1] for row in rows if row["differing"]) == ["erased", "hold", "trash"]
    assert "replicas_differ" in cluster.kho("status", "--no-probe", "--deadline", "20s", "--json", expect=None).text
    await_replicas(cluster)
    cluster.kho("verify")


def test_the_verification_of_one_backup_covers_what_its_restore_needs(cluster):
    run(KHO, "key", "add", KEY[1])
    cluster.kho("collection", "create", "other")
    for name in "records", "other":
        cluster.kho("put", name, "lan", "value")
        cluster.kho("hold", "add", name, name)
    cluster.kho("erase", "records", "minh", "--accept-absent", "--receipt", "receipts")
    cluster.kho("backup", "create", "backup", *KEY)

    for prefix, exit_code in ("kho.policy", DAMAGED), ("kho.erased", DAMAGED), ("kho.hold.records", DAMAGED), ("other", 0):
        shutil.copytree(path("backup"), path(prefix))
        point, = Path(path(prefix)).glob(prefix + "*.full")
        flip_bit([str(point)], point.read_bytes()[-40:-24])
        run(KHO, "backup", "verify", prefix, "records", *KEY, expect=exit_code)


def test_the_plan_of_an_import_meets_the_collection(cluster):
    Path(path("new.csv")).write_text("id,name\n1,An\n2,Binh\n")
    Path(path("changed.csv")).write_text("id,name\n1,An\n2,Chi\n3,Dung\n")
    cluster.kho("collection", "create", "scans", "--objects")
    refused_alike(cluster, MISSING, "ENOCOLLECTION", "import", "people", "new.csv")
    refused_alike(cluster, USAGE, "EUSAGE", "import", "scans", "new.csv")
    refused_alike(cluster, DENIED, "EDENIED", "import", "people", "new.csv", "--create", "--certs", cluster.service)

    cluster.kho("import", "records", "new.csv")
    for option in "--yes", "--no-compare", "--if-absent":
        plan = cluster.kho("import", "records", "changed.csv", option, "--plan", "--json").json()
        assert (plan["keys"], plan["records"], plan["stored"]) == (["1", "2", "3"], 3, 0)
    assert cluster.kho("export", "records", "-", "--format", "csv").out.count(b"\n") == 3, "a plan writes nothing"
    assert "changed.csv:3: 2: " in refused_alike(cluster, USAGE, "EUSAGE", "import", "records", "changed.csv").text
    assert cluster.kho("get", "records", "2").out == b"2,Binh"


def test_the_plan_of_an_import_fails_beyond_the_share_of_a_shard(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abc"], partitions=16)
    cluster.kho("collection", "create", "files", "--replicas", "1", "--separator", "/", "--quota", "4M")

    # Each file takes about 60 % of the quota, but a single group must fit into a third of it.
    for name, key in ("spread.csv", "%d/file"), ("group.csv", "one/%d"):
        Path(path(name)).write_text("id,name\n" + "".join("%s,%s\n" % (key % n, 70 * "x") for n in range(20000)))
    assert "share" not in cluster.kho("import", "files", "spread.csv", "--plan").text
    plan = cluster.kho("import", "files", "group.csv", "--plan", "--json", expect=OTHER)
    assert plan.json()["code"] == "EQUOTA" and plan.err.count(b"a shard's share") == 1
    refused(cluster.kho("import", "files", "group.csv", "--json", expect=OTHER), "EQUOTA")

    # A shard does not count the writes in flight, so it accepts a single batch that exceeds its share.
    cluster.kho("collection", "create", "notes", "--replicas", "1", "--separator", "/", "--quota", "2K")
    Path(path("few.csv")).write_text("id,name\n" + "".join("one/%d,%s\n" % (n, 70 * "x") for n in range(10)))
    for options in ("--plan",), ():
        cluster.kho("import", "notes", "few.csv", *options)


def test_the_plan_of_an_import_checks_the_grant_the_quota_and_the_expiry(cluster):
    Path(path("rows.csv")).write_text("id,name\n" + "".join("k%d,%s\n" % (n, 100 * "x") for n in range(10)))
    rows, reader = ("import", "records", "rows.csv"), ("--certs", issue("service", "reader"))
    cluster.grant("reader", "records", "list")
    refused_alike(cluster, DENIED, "EDENIED", *rows, *reader)

    cluster.kho("grant", "add", "reader", "records", "write", "--purpose", "load", "--until", "1d")
    refused_alike(cluster, DENIED, "EDENIED", *rows, *reader, "--purpose", "test")
    cluster.kho(*rows, *reader, "--plan")

    # The records count as 1,510 bytes, and replacing them takes no more.
    cluster.kho("collection", "set", "records", "--quota", "1K")
    refused(cluster.kho(*rows, "--plan", "--json", expect=OTHER), "EQUOTA")
    cluster.kho("collection", "set", "records", "--quota", "off")
    cluster.kho(*rows)
    cluster.kho("collection", "set", "records", "--quota", "1511B")
    cluster.kho(*rows, "--no-compare", "--plan")
    cluster.kho("collection", "set", "records", "--quota", "1K", "--yes")
    cluster.kho(*rows, "--plan")
    refused_alike(cluster, OTHER, "EQUOTA", *rows, "--no-compare")

    cluster.kho("collection", "create", "sessions", "--expiry", "on")
    cluster.kho("put", "sessions", "lan", "x", "--expires", "1d")
    cluster.kho("export", "sessions", "sessions.kho")
    cluster.kho("import", "copy", "sessions.kho", "--create", "--no-expiry", "--plan")
    refused_alike(cluster, USAGE, "ENOEXPIRY", "import", "copy", "sessions.kho", "--create")


@pytest.mark.slow
def test_plans_fail_without_an_admin_a_collector_a_node_or_the_authority(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abcd"], partitions=16)
    a, _, _, d = cluster
    run(KHO, "key", "add", KEY[1])
    cluster.kho("backup", "create", "backup", *KEY)
    Path(path("policy")).write_bytes(cluster.kho("policy", "export").out)
    changes = ("policy", "apply", "policy"), ("collection", "drop", "records", "--yes"), ("node", "drain", "d")

    monitor = issue("monitor", "watch")
    for change in changes:
        refused_alike(cluster, DENIED, "EDENIED", *change, "--certs", monitor)

    refused_alike(cluster, DENIED, "EDENIED", "cluster", "init", d.address, "--certs", monitor)

    # A refused change leaves the authority where it is.
    refused_alike(cluster, MISSING, "ENONODE", "node", "drain", "typo", "a", "--force")
    refused_alike(cluster, OTHER, "EFAILED", "node", "drain", "a", "b", "--force")
    cluster.kho("cluster", "set-authority", "b", "--force", "--lost", "b", expect=USAGE)
    assert cluster.kho("cluster", "map", "--json").json()["authority"] == "a"

    cluster.kho("node", "drain", "d")
    cluster.kho("auditor", "add", "main")
    assert "would not be removed" in cluster.kho("node", "rm", "d", "--plan", expect=UNAVAILABLE).text
    refused(cluster.kho("node", "replace", "c", "d", d.address, "--plan", "--json", expect=UNAVAILABLE), "EAUDIT")
    cluster.kho("audit", "collect", "archive", "--certs", issue("auditor", "main"))
    cluster.kho("node", "rm", "d", "--plan")
    assert "d" in cluster.status()

    cluster.kho("node", "undrain", "d")
    d.kill()
    refused_alike(cluster, UNAVAILABLE, "EUNAVAILABLE", "cluster", "set-replicas", "4", "--deadline", "2s")

    d.start()
    a.kill()
    for change in ("node", "drain", "d", "--force"), ("restore", "backup", "records", "--as", "copy", *KEY):
        refused(cluster.kho(*change, "--plan", "--json", "--deadline", "2s", expect=UNAVAILABLE), "EAUTHORITYUNREACHABLE")


def test_only_the_removal_of_a_former_node_counts_as_done(clusters):
    cluster = clusters.of([clusters.member("a")], partitions=16)
    b, c, d = (clusters.member(name, options=("--machine", "srv-" + name)).start() for name in "bcd")
    refused_alike(cluster, MISSING, "ENONODE", "node", "rm", "x")
    cluster.kho("node", "add", "b", b.address, "d", d.address)
    cluster.kho("node", "drain", "d")
    for mistaken in ("x",), ("d", "x"), ("--machine", "x"):
        refused_alike(cluster, MISSING, "ENONODE", "node", "rm", *mistaken)
    assert "d" in cluster.status()

    for change in ("node", "rm", "d"), ("node", "replace", "b", "c", c.address):
        assert [cluster.kho(*change, "--json").json()["changed"] for _ in range(2)] == [True, False]
    assert "nothing to do" in cluster.kho("node", "rm", "--machine", "srv-d").text
    refused_alike(cluster, MISSING, "ENONODE", "node", "replace", "x", "c", c.address)
    assert "a machine of that name" in cluster.kho("node", "rm", "127.0.0.1", expect=MISSING).text

    # The repetition must not be taken for a removal of the last node.
    cluster.kho("node", "drain", "c")
    assert [cluster.kho("node", "rm", "c", "--json").json()["changed"] for _ in range(2)] == [True, False]


def test_a_sync_in_the_wrong_direction_is_refused(clusters):
    def sync(source, target, *options, expect=0):
        return source.kho("mirror", "sync", "--to", target.cluster, *options, expect=expect).text

    main, spare = one_node(clusters, "a"), one_node(clusters, "b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    assert "has no live collection" in sync(spare, main, expect=MISSING)

    sync(main, spare)
    assert "may be swapped" in sync(spare, main, expect=USAGE)
    assert "may be swapped" in run(KHO + "-agent", "mirror", "--cluster", spare.cluster, "--to", main.cluster, *confined(spare),
                                   expect=USAGE).text
    assert refused_alike(spare, USAGE, "EUSAGE", "mirror", "promote", "--yes").json()["collections"][0]["name"] == "records"

    assert "in the source" in spare.kho("collection", "set", "records", "--retention", "5y", expect=USAGE).text

    for names in (), ("records",):
        assert "name the source" in spare.kho("mirror", "forget", *names, expect=USAGE).text
    forgotten = [main.kho("mirror", "forget", *names, "--json").json()["changed"] for names in (["records"], ["records"], [])]
    assert forgotten == [True, False, False]

    # A collection of the spare site's own must not hide the mistake.
    spare.kho("collection", "create", "own")
    assert "may be swapped" in sync(spare, main, expect=USAGE)
    assert "own" not in collections(main)

    # Two sites may mirror to each other, until one of them is fenced.
    sync(spare, main, "own")
    sync(spare, main)
    main.kho("cluster", "fence", "--yes")
    assert "may be swapped" in sync(spare, main, expect=USAGE)
    sync(main, spare)


def test_a_promotion_names_what_the_mirror_has_not_finished(clusters):
    main, spare = one_node(clusters, "a"), one_node(clusters, "b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    main.kho("collection", "create", "secret")
    main.kho("put", "records", "lan", "value")
    main.kho("mirror", "sync", "records", "--to", spare.cluster)
    hold = main.kho("hold", "add", "case", "records", "--json").json()["copy"]
    main.kho("grant", "add", "copier", "records", "list", "--purpose", "other", "--until", "1d")
    main.kho("mirror", "sync", "--to", spare.cluster, "--certs", issue("service", "copier"),
             "--to-certs", issue("admin", "target"), expect=DENIED)

    # That purpose does not reach the hold, and the service cannot read the other collection.
    main.kho("cluster", "fence", "--yes")
    for rules in "--accept-grants", "--no-rules":
        text = spare.kho("mirror", "promote", rules, "--plan", expect=ATTENTION).text
        assert "secret has no complete copy" in text and f"the hold {hold} was not copied" in text, rules
