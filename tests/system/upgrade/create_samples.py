"""Lets the programs of a release write its samples. `tests/upgrade --freeze VERSION` runs this file once.

The keys in the samples protect nothing but the samples.
"""

import json
import os
import random
import shutil
import struct
import time
from pathlib import Path

import copies
import names
from certs import CA
from harness import BIN, KHO, STATUS, Sandbox, moment, path, run, say, wait_for
from passing_time import DAY, Clock, Job
from released import MODEST, PASSPHRASES, SAMPLES, digest
from tour import Tour
from wire import Proxy

SOURCE = Path(BIN).parent / "source"
GRANT = "--purpose", "test", "--until", "20y"
ROWS = {"%d/name" % number: "citizen %d " % number * 30 for number in range(100)}


def kho(*args, **options):
    return run(KHO, *args, **options)


def create_archives(clusters, target):
    """The certificates expire within minutes, which shows that no archive depends on their validity."""
    ca = CA(lifetime="3min")
    node, auditor, service, os.environ["KHO_CERTS"] = (ca.issue(*who, lifetime="2min") for who in (
        ("node", "a"), ("auditor", "main"), ("service", "registry"), ("admin", "lan")))
    cluster = clusters.of([clusters.member("a", certs=node)], "people", partitions=16)
    kho = cluster.kho
    os.mkdir(path("sample"))
    shutil.copy(ca.roots, path("sample"))
    kho("key", "add", "sample/backup.keys")
    back_up = ("backup", "create", "sample/backup", "--key-file", "sample/backup.keys")

    kho("auditor", "add", "main")
    cluster.grant("registry", "people", "list,write")
    kho("collection", "create", "scans", "--objects")
    kho("put", "scans", "passport", "-", stdin=b"page" * 10000)
    for key in "kept", "changed", "deleted", "erased":
        kho("put", "people", key, "first", "--certs", service)
    kho("get", "people", "kept", "--certs", service, "--actor", "clerk-7")
    kho("hold", "add", "case-1", "people", "kept")
    kho(*back_up)
    kho("put", "people", "changed", "second")
    kho("del", "people", "deleted")
    kho("erase", "people", "erased", "--receipt", "sample/receipts", "--now")
    wait_for("a complete receipt", lambda: kho("receipt", "advance", "sample/receipts", expect=None).code == 0, 60)
    kho(*back_up)
    kho("audit", "collect", "sample/audit", "--certs", auditor)
    shutil.copytree(path("sample"), target, dirs_exist_ok=True)


def create_pki():
    ca = CA(lifetime="30y")
    for principal in "node/a", "node/b", "node/c", "admin/lan", "auditor/main", "service/registry":
        ca.issue(*principal.split("/"), lifetime="20y")
    os.environ["KHO_CERTS"] = path("pki/admin/lan")


def start_node(clusters, name, secured=True):
    certs = path("pki/node", name) if secured else None
    return clusters.member(name, secure=secured, certs=certs, shards=2, options=(*MODEST, "--machine", name)).start()


def keep_node(node):
    """Copies the files of a stopped node. Its preallocated space becomes holes, which keeps the archive small."""
    os.makedirs(path("kept"), exist_ok=True)
    run("cp", "-a", "--sparse=always", node.data, "kept/data")
    if node.security:
        run("cp", "-a", node.key_file, "pki", "kept")


def pack(archive, **facts):
    """An archive keeps the holes and the modes of files, which git would lose."""
    Path(path("kept/facts.json")).write_text(json.dumps(facts, indent=1))
    run("tar", "--create", "--xz", "--sparse", "--owner=0", "--group=0", "--file", str(archive), "-C", "kept",
        *sorted(os.listdir(path("kept"))))


def write_rows():
    Path(path("rows.csv")).write_text("id,name\n" + "".join("%s,%s\n" % row for row in ROWS.items()))


def fill():
    """Stores records in blocks, single ones, compressed ones, a tombstone and an object."""
    write_rows()
    kho("collection", "create", "people", "--separator", "/", "--expiry", "on", "--keep-deletes", "20y",
        "--compression", "zstd", "--quota", "1G")
    kho("collection", "create", "scans", "--objects")
    kho("import", "people", "rows.csv", "--key", "id")
    kho("put", "people", "1/photo", "pixel" * 20000, "--expires", "30y")
    kho("put", "people", "2/name", "changed")
    kho("del", "people", "3/name")
    kho("put", "scans", "passport", "-", stdin=b"page" * 10000)


def erase():
    kho("erase", "people", "4", "--group", "--receipt", "receipts", "--now")


def create_directory(clusters, archive, secured):
    """A node's directory after a restart and a crash, with the certificates, a cursor and the tokens for it."""
    if secured:
        create_pki()
    node = start_node(clusters, "a", secured)
    proxy = Proxy(node)
    kho("cluster", "init", proxy.address, "--names", "a", "--partitions", "8", "--out", "map")
    os.environ["KHO_CLUSTER"] = proxy.address
    if secured:
        kho("auditor", "add", "main")
    fill()
    if secured:
        kho("grant", "add", "registry", "people", "list,write", *GRANT)
        kho("get", "people", "1/name", "--actor", "clerk-7")
        erase()  # Compaction rewrites the records.
        wait_for("a complete receipt", lambda: kho("receipt", "advance", "receipts", expect=None).code == 0, 60)
    kho("collection", "create", "more")  # After a change of the map, the shards write footers.
    for number in range(8):
        kho("put", "more", str(number), "value")
    node.stop()
    assert any(b"khoF" in Path(segment).read_bytes() for segment in node.segments())
    node.start()
    os.mkdir(path("kept"))
    time.sleep(3)  # A feed may repeat the changes of the last moments.
    kho("feed", "people", "--cursor", "kept/cursor")
    kho("del", "people", "5/name")
    tokens = {}
    for key, lost in ("applied", "response"), ("unsent", "request"):
        with proxy.losing(lost):
            tokens[key] = kho("put", "people", key, "value", "--json", "--deadline", "3s", expect=4).json()["token"]
    moment()
    records = list(map(json.loads, kho("feed", "people").out.splitlines()))
    node.kill()
    keep_node(node)
    pack(archive, time=time.time(), tokens=tokens, records=records)


def create_plain(clusters, target):
    create_directory(clusters, target / "plain.tar.xz", secured=False)


def create_secured(clusters, target):
    create_directory(clusters, target / "secured.tar.xz", secured=True)


def create_large(clusters, target):
    """The formats that need size, time or an option: a point in lanes with its indexes, an alarm, a map with the
    feature `grants` in use, a compressed audit volume, and keys with passphrases."""
    clock = Clock()
    create_pki()
    node = start_node(clusters, "a")
    kho("cluster", "init", node.address, "--names", "a", "--partitions", "8", "--out", "map")
    os.environ["KHO_CLUSTER"] = node.address
    grants = "".join(f"grant = {name} purpose=test rights=group until={time.gmtime().tm_year + 20}-01-01\n"
                     for name in ("registry", *(f"agency-{number}" for number in range(700))))
    Path(path("policy")).write_text(
        f"[cluster]\nauditor = main\n[collection people]\nseparator = /\n{grants}[collection drafts]\n[end]\n")
    kho("policy", "apply", "policy", "--yes")
    for number in range(80):
        kho("put", "people", f"{number}/photo", "pixel" * 20000)
    kho("ls", "people", "--group", "1", "--certs", "pki/service/registry", "--actor", "clerk-7")

    os.mkdir(path("kept"))
    kho("key", "add", "kept/backup.keys")
    backup = path("kept/backup"), "--key-file", path("kept/backup.keys")
    kho("backup", "create", *backup, "--lanes", "2")
    kho("collection", "drop", "drafts", "--permanent", "--yes")
    job = Job("backup", "backup", *backup).start()
    wait_for("the alarm", lambda: job.events("backup_alarm"))
    job.stop()
    assert any(Path(backup[0]).glob("people.000001.index.*"))

    collect = "audit", "collect", "kept/audit", "--certs", "pki/auditor/main"
    kho(*collect)
    clock.step(DAY)  # A volume ends with its day.
    kho(*collect)
    assert Path(path("kept/audit/0000000001.log")).read_bytes().startswith(bytes.fromhex("5b2a4d18"))

    kho("ca", "create", "kept/locked-pki", "--lifetime", "30y", "--passphrase", environment=PASSPHRASES)
    kho("cert", "issue", "admin", "minh", "--ca", "pki", "--lifetime", "20y", "--passphrase", environment=PASSPHRASES)
    node.stop()
    keep_node(node)
    pack(target / "large.tar.xz", time=clock.now())


def restore_after_theft(clusters, key):
    """Returns the node of a cluster that is restored from kept/robbed, and the time up to which that was trusted."""
    node, robbed = (start_node(clusters, name) for name in "ab")
    for name, one in ("a", node), ("b", robbed):
        kho("cluster", "init", one.address, "--names", name, "--partitions", "8", "--out", name + ".map")

    os.environ["KHO_CLUSTER"] = robbed.address
    kho("collection", "create", "land")
    kho("put", "land", "plot", "Lan")
    kho("backup", "create", "kept/robbed", *key)
    theft = moment()
    robbed.stop()

    os.environ["KHO_CLUSTER"] = node.address
    kho("restore", "kept/robbed", *key, "--trust-until", theft, "--yes")
    return node, theft


def run_whole_check(job, directory):
    (directory / "checked").unlink(missing_ok=True)
    job.start()
    wait_for("the end of the check", (directory / "checked").exists, 120)
    job.stop()


def interrupt_check(job, point):
    """Kills the job in its check, which a pipe in place of an old point blocks."""
    point.with_name("checked").unlink()
    point.rename(path("aside"))
    os.mkfifo(point)

    job.start()
    wait_for("a part of the check", lambda: copies.size(point.with_name("checking")) > 0, 120)
    job.kill()
    os.rename(path("aside"), point)


def create_guarded(clusters, target):
    """The state that guards against losses. The backup directory has thresholds, a former name, alarms, a finding and
    an unfinished check. The cluster remembers those alarms, the options of its restore, and its auditor's directory."""
    create_pki()
    os.mkdir(path("kept"))
    kho("key", "add", "kept/backup.keys")
    directory, key = Path(path("kept/backup")), ("--key-file", path("kept/backup.keys"))
    node, theft = restore_after_theft(clusters, key)
    kho("auditor", "add", "main")
    kho("audit", "collect", "kept/audit", "--certs", "pki/auditor/main")

    def back_up():
        moment()
        kho("backup", "create", str(directory), *key, "--full")

    write_rows()
    for name in "people", "orders":
        kho("collection", "create", name, "--keep-deletes", "20y")
        kho("import", name, "rows.csv", "--key", "id")
    for _ in range(2):
        back_up()
    job = Job("backup", "backup", str(directory), *key, "--alarm-threshold", "people=1%,queue-*=exempt")
    run_whole_check(job, directory)

    # Once another collection has the former name, only the file "names" links queue-1 to it. An empty collection then
    # takes over from that one, which raises the alarm `vanished`.
    kho("collection", "rename", "people", "queue-1", "--yes")
    for name in "people", "empty":
        kho("collection", "create", name, "--copy-of", "queue-1")
    kho("import", "people", "rows.csv", "--key", "id")
    kho("backup", "create", str(directory), "people", *key, "--accept-new")
    kho("collection", "rename", "empty", "people", "--take-over", "--yes")

    kho("del", "orders", *list(ROWS)[:50])
    back_up()
    job.start()
    for kind in "shrunk", "vanished":
        wait_for("the alarm's report", lambda: kind in kho(*STATUS, "--json", expect=None).text, 120)
    job.stop()

    damaged = directory / "land.000001.full"
    os.truncate(damaged, copies.size(damaged) - 8)
    run_whole_check(job, directory)

    interrupt_check(job, directory / "orders.000001.full")
    node.stop()
    keep_node(node)
    pack(target / "guarded.tar.xz", time=time.time(), theft=theft)


def create_related(clusters, target):
    """A backup with a CSV header, and with an erasure in a copy that has outlived its original and was then renamed."""
    create_pki()
    node = start_node(clusters, "a")
    kho("cluster", "init", node.address, "--names", "a", "--partitions", "8", "--out", "map")
    os.environ["KHO_CLUSTER"] = node.address
    os.mkdir(path("kept"))
    kho("key", "add", "kept/backup.keys")
    backup = "kept/backup", "--key-file", "kept/backup.keys"

    write_rows()
    kho("import", "people", "rows.csv", "--key", "id", "--create")
    moment()
    kho("backup", "create", *backup)
    kho("restore", *backup, "people", "--as", "trial", "--yes")
    kho("collection", "drop", "people", "--permanent", "--yes")
    kho("erase", "trial", "1/name", "--receipt", "receipts")
    kho("collection", "rename", "trial", "attempt")
    kho("backup", "create", *backup)

    node.stop()
    run("cp", "-a", "pki", "kept")
    pack(target / "related.tar.xz", time=time.time())


def has_open_cold_segment(node):
    """Reads the lists of segments in the manifests (node/store/format/manifest.h)."""
    for file in Path(node.data).glob("*/manifest"):
        manifest = file.read_bytes()
        for number in range(int.from_bytes(manifest[116:120], "little")):
            sealed, _, _, flags = struct.unpack_from("4B", manifest, 256 + 160 * number + 20)
            if flags & 8 and not sealed:
                return True
    return False


def mirror_from_another_site(clusters, node):
    """Gives the node a mirror's copy, and a revocation that the mirror has copied."""
    source = start_node(clusters, "b")
    kho("cluster", "init", source.address, "--names", "b", "--partitions", "8", "--out", "b.map")
    kho("cert", "issue", "admin", "mirror", "--ca", "pki", "--lifetime", "20y")
    kho("cert", "issue", "service", "tax", "--ca", "pki", "--lifetime", "20y")
    for command in ("collection create cars", "put cars 29A-12345 Lan", "cert revoke pki/admin/mirror pki/service/tax",
                    f"mirror sync cars --to {node.address} --to-certs pki/admin/mirror"):
        kho(*command.split(), "--cluster", source.address)
    source.stop()


def create_aged(clusters, target):
    """A node that was killed with an open cold segment. It has a restored record that has kept its age, a mirror's copy,
    and a CSV file's key. Its map remembers a former name, a released hold and a withdrawn grant. The backup has the
    ledger of a dropped collection, and the export has a new registration after an erasure."""
    clock = Clock()
    create_pki()
    node = start_node(clusters, "a")
    kho("cluster", "init", node.address, "--names", "a", "--partitions", "8", "--out", "map")
    os.environ["KHO_CLUSTER"] = node.address
    os.mkdir(path("kept"))
    kho("key", "add", "kept/backup.keys")
    backup = "kept/backup", "--key-file", "kept/backup.keys"

    Path(path("kept/rows.csv")).write_text("\ufeffname,number\n" + "".join(f"{name},{key}\n" for key, name in ROWS.items()))
    for name in "people", "orders":
        kho("collection", "create", name, "--retention", "20y", "--keep-deletes", "20y")
        kho("import", name, "kept/rows.csv", "--key", "number")
    clock.step(10 * DAY)
    kho("backup", "create", *backup)
    kho("put", "people", "2/name", "wrong")
    kho("restore", *backup, "people", "2/name", "--point", "1", "--yes")

    kho("grant", "add", "registry", "people", "list", *GRANT)
    kho("grant", "rm", "registry", "people")
    kho("hold", "add", "case-1", "people", "3/name")
    kho("hold", "release", "case-1", "--yes")
    kho("collection", "rename", "people", "citizens", "--yes")
    kho("erase", "orders", "1/name", "--receipt", "order-receipts")
    kho("collection", "drop", "orders", "--permanent", "--yes")
    kho("backup", "create", *backup)
    mirror_from_another_site(clusters, node)

    kho("erase", "citizens", "1/name", "--receipt", "receipts", "--now")
    wait_for("a complete receipt", lambda: kho("receipt", "advance", "receipts", expect=None).code == 0, 60)
    kho("put", "citizens", "1/name", "again")
    kho("export", "citizens", "kept/citizens.kho")
    node.kill()
    assert has_open_cold_segment(node)
    keep_node(node)
    pack(target / "aged.tar.xz", time=clock.now())


def create_wire(clusters, target):
    """An empty node, and all that it then exchanges with clients as one of three."""
    create_pki()
    a, b, c = (start_node(clusters, name) for name in "abc")
    a.stop()
    keep_node(a)
    started = time.time()
    proxy = Proxy(a.start())
    kho("cluster", "init", proxy.address, "--names", "a", "--partitions", "4", "--out", "map")
    os.environ["KHO_CLUSTER"] = proxy.address
    kho("auditor", "add", "main")
    fill()
    kho("grant", "add", "registry", "people", "group", *GRANT)
    job = Job("repair", "repair").start()
    wait_for("the repair job's lease", lambda: job.events("watching"))
    job.stop()
    # The pattern is too long for LZ4, so the value needs several frames. xz stores the pattern only once.
    kho("put", "people", "large", "-", stdin=random.Random(1).randbytes(66000) * 4)
    for command in ("get people large", "get people 1/photo", "stat people 2/name", "ls people", "ls people --group 1",
                    "ls scans", "export people people.kho", f"node add b {b.address} c {c.address}",
                    "cluster set-replicas 3", "get people 2/name", "stat people " + " ".join(list(ROWS)[10:30])):
        kho(*command.split())
    proxy.is_cut = True
    for key in "missed", "repaired":
        kho("put", "people", key, "value", "--cluster", b.address)
    proxy.is_cut = False
    c.stop()
    proxy.principal = "service/registry"
    kho("get", "people", "missed", "--certs", "pki/service/registry")  # A reader needs attestations to rewrite it.
    kho("ls", "people", "--group", "1", "--certs", "pki/service/registry")
    proxy.principal = "admin/lan"
    c.start()
    kho("repair")
    kho("status", "--no-probe", expect=None)
    erase()
    kho("feed", "people")
    proxy.principal = "auditor/main"
    kho("audit", "collect", "audit", "--certs", "pki/auditor/main")
    pack(target / "wire.tar.xz", time=started, exchanges=proxy.exchanges)


def create_names(clusters, target):
    """The tour is repeated, so that a name which appears only by chance is not demanded for ever."""
    (target / "names").mkdir()
    for interface in names.INTERFACES:
        with Sandbox():
            names.save(target / "names" / interface.__name__, interface(SOURCE))
    with Sandbox():
        toured = Tour(clusters).take()
    by_chance = names.missing(toured, Tour(clusters).take())
    say("These names appeared only in the first tour: %s" % sorted(by_chance))
    toured -= by_chance
    names.save(target / "names/output", toured)
    names.save(target / "names/rare", names.rare(SOURCE, toured))


def test_create_samples(clusters):
    version, target = kho("version", "--json").json()["version"], Path(path("samples"))
    assert not (SAMPLES / version).exists(), "the samples of a release never change"
    for create in (create_archives, create_plain, create_secured, create_large, create_guarded, create_related, create_aged,
                   create_wire, create_names):
        with Sandbox():
            create(clusters, target)
    shutil.copytree(target, SAMPLES / version)
    say(f"Append {digest(version)} to the line of {version} in releases.txt.")
