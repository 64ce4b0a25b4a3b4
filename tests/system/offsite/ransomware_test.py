"""The ransomware drill. A thief with an admin's key and root on the backup machine destroys the records, the backups
and their copies. The runbook's commands then bring everything back from the locked bucket, into a cluster with a new CA."""

import datetime
import hashlib
import json
import os
import random
import re
import shutil
import struct
import urllib.request
from pathlib import Path

import pytest

import locked_bucket
from copies import jobs, load, records, size
from guide import GUIDES, Site, blocks
from harness import AGENT, KHO, ROOT, STATUS, Program, await_replicas, moment, path, run, say, wait_for
from locked_bucket import BUCKET, offsite
from members import free_ports
from preloading import clock_ahead
from raw_maps import RELAYED, push, xxh64, xxh128

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(900)]
HEADING = "Ransomware has destroyed the cluster and its backups"
SAVED = "vault/backup", "--key-file", "backup.keys"
OLD_KEY = "--key-file", "old-backup.keys"
COLLECTIONS = "people", "aged", "dropped", "scans"
SCAN = random.Random(1).randbytes(2_500_000)
PATIENCE = 180


def create_office(clusters):
    """Returns a cluster with records, objects, a hold, an auditor and the grants of the backup job."""
    cluster = clusters.local(collection=None, service=False)
    until = " until=2099-12-31\n"
    grants = f"grant = backup purpose=backup rights=list{until}grant = registry purpose=work rights=list,write{until}"
    Path(path("first.conf")).write_text(
        "[cluster]\nauditor = vault\nlimit = registry ops=5000 bytes=0\n"
        + "".join(f"[collection {name}]\nobjects = {'on' if name == 'scans' else 'off'}\n{grants}" for name in COLLECTIONS)
        + f"[collection kho.health]\ngrant = backup purpose=backup rights=write{until}[end]\n")
    cluster.kho("policy", "apply", "first.conf")
    for name in "people", "aged", "dropped":
        load(cluster, name, range(100), "genuine")
    for number in range(10):
        cluster.kho("put", "scans", f"scan-{number}", "-", stdin=SCAN)
    cluster.kho("hold", "add", "case", "people", "k/1")
    cluster.grant("court", hold_of(cluster), "list")

    # An earlier crash leaves a gap in the audit log.
    cluster.kill("c")
    cluster.kho("local", "start", "c", expect=None, within=PATIENCE)
    await_replicas(cluster, within=PATIENCE)
    return cluster


def policy(cluster):
    return [line for line in cluster.kho("policy", "export").out.decode().splitlines() if not line.startswith("#")]


def hold_of(cluster):
    return re.search(r"kho\.hold\.case\.\w+", cluster.kho("hold", "ls", "--json").text)[0]


def contents(cluster):
    found = {name: records(cluster, name) for name in ("people", "aged", "dropped", hold_of(cluster))}
    scans = sorted(json.loads(line)["key"] for line in cluster.kho("ls", "scans", "--json").out.splitlines())
    return {**found, "scans": [name for name in scans if cluster.kho("get", "scans", name).out == SCAN]}


def saved(pattern):
    return list(Path(path("vault/backup")).glob(pattern))


def copy_both():
    for directory in "vault/backup", "vault/audit":
        offsite("copy", directory, f"{BUCKET}/{directory}", "90")


def metrics(address):
    try:
        with urllib.request.urlopen(f"http://{address}/metrics") as response:
            return response.read().decode()
    except OSError:
        return ""


def protect(cluster):
    """Backs up in pieces, erases a saved record, and copies both directories while their jobs run."""
    run(KHO, "key", "add", "backup.keys")
    os.mkdir(path("vault"))
    backup = *SAVED, "--certs", cluster.issue("service", "backup")
    audit = "vault/audit", "--certs", cluster.issue("auditor", "vault")
    job = cluster.agent("backup", *backup, "scans", "--max-rate", "1M")
    wait_for("a part of the objects", lambda: sum(map(size, saved("scans.*"))) > 3 * 10 ** 6, PATIENCE)
    job.stop(within=PATIENCE)
    job = cluster.agent("backup", *backup)
    wait_for("the first backup", lambda: saved("checked") and os.path.getsize(saved("checked")[0]) == 0, PATIENCE)
    job.stop(within=PATIENCE)
    assert saved("scans.000001.piece.0") and saved("scans.000001.index.*")
    cluster.kho("erase", "people", "k/2", "--receipt", "receipts")
    cluster.kho("put", "people", "k/3", "changed", "--certs", cluster.issue("service", "registry"), "--actor", "clerk-hoa")
    cluster.kho("backup", "create", *backup, within=PATIENCE)
    cluster.kho("audit", "collect", *audit, within=PATIENCE)
    tomorrow = Program(AGENT, "--dir", cluster.dir, "audit", *audit, environment=clock_ahead(days=1))
    wait_for("a compressed volume", lambda: os.path.exists(path("vault/audit/0000000001.idx")), PATIENCE)
    tomorrow.stop(within=PATIENCE)
    cluster.kho("get", "people", "k/3", "--actor", "clerk-binh")
    cluster.kho("audit", "collect", *audit, within=PATIENCE)
    addresses = ["127.0.0.1:%d" % port for port in free_ports(2)]
    running = cluster.agent("backup", *backup, "--interval", "5s", "--listen", addresses[0]), cluster.agent("audit", *audit)
    copy_both()
    assert b"clerk-binh" not in run("rclone", "cat", BUCKET + "/vault/audit", within=PATIENCE).out
    running[1].stop(within=PATIENCE)
    cluster.kho("audit", "collect", *audit, within=PATIENCE)
    wait_for("both ages", lambda: [one["key"] for one in jobs(cluster)["offsite"]] == ["volumes/vault", "directory/1"], PATIENCE)
    assert re.search(r"Off-site +the copy of", cluster.kho(*STATUS, expect=None).text)
    assert re.search(r"^kho_backup_offsite_due_timestamp_seconds [1-9]", metrics(addresses[0]), re.M)
    monitor = cluster.agent("monitor", "--listen", addresses[1])
    wait_for("the metric", lambda: metrics(addresses[1]).count("kho_offsite_age_seconds{") == 2, PATIENCE)
    monitor.stop()
    return running[0]


def sha256(data):
    return hashlib.sha256(data).digest()


def wipe_half(cluster):
    """Commits a map that only raises the `since` of half of the partitions, so that all their replicas discard them
    (map.h and map_security.h in include/internal/proto)."""
    cluster.kho("cluster", "map", "--out", "current.map")
    current = Path(path("current.map")).read_bytes()
    additions, epoch, partitions, width, nodes, collections = struct.unpack_from("<6xH16xQ24xI3xBHH", current)
    new, replicas = bytearray(current), partitions * width
    since = 144 + 128 * (nodes + collections) + 2 * replicas
    struct.pack_into("<Q", new, 24, epoch + 1)
    new[since:since + 2 * replicas] = struct.pack("<I", epoch + 1) * (replicas // 2)
    security = since + 4 * replicas + struct.unpack_from("<I", new, 120 + 128 * nodes)[0] + additions
    header, rest = new[security:security + 16], new[security + 16:-64]
    grants, limits = struct.unpack_from("<HH", header, 2)
    rules = 96 * grants + 48 * limits
    signed = new[:32] + new[48:76] + new[80:security] + header[:2] + header[6:] + header[2:6] + sha256(rest[:rules]) + rest[rules:]
    Path(path("message")).write_bytes(b"kho map\0" + sha256(signed))
    new[-64:] = run("openssl", "pkeyutl", "-sign", "-rawin", "-inkey", cluster.admin + "/key.pem", "-in", "message").out
    digest = xxh128(bytes(new[48:]), len(new) - 48, xxh64(bytes(new[:32]), 32, 0))
    struct.pack_into(">QQ", new, 32, digest.high, digest.low)
    assert 0 in [push(cluster.port(name), cluster.admin, RELAYED, current, bytes(new)) for name in cluster.names]
    wait_for("the loss", lambda: 0 < len(records(cluster, "people") or ()) < 85, PATIENCE)


def backdate_junk(name):
    """Stores junk of the right size, which MinIO dates just after the object's present version."""
    genuine = json.loads(run("mc", "ls", "--json", "store/kho-offsite/" + name, within=PATIENCE).out)
    time = datetime.datetime.fromisoformat(genuine["lastModified"]) + datetime.timedelta(milliseconds=2)
    run("rclone", "rcat", f"{BUCKET}/{name}", "--s3-no-check-bucket", "--header", "X-Minio-Source-Mtime: " + time.isoformat(),
        stdin=bytes(genuine["size"]), within=PATIENCE)


def rob(cluster, job):
    for name in "manifest.gz", "people.000001.full":
        backdate_junk("vault/backup/" + name)
    for command in ("hold release case --yes", "erase people k/1 k/3 k/4 --receipt loot", "del scans scan-0",
                    "collection set aged --retention 1s --yes", "expire", "collection drop dropped --permanent --yes",
                    "grant add thief people list --purpose theft --until 1y", "put people k/5 forged"):
        cluster.kho(*command.split(), within=PATIENCE)
    wipe_half(cluster)
    wait_for("the backup job's alarm", lambda: run(KHO, "backup", "status", "vault/backup", expect=None).code == 8, PATIENCE)
    job.stop(within=PATIENCE)
    run(KHO, "backup", "release", "vault/backup", "--yes")
    cluster.kho("backup", "create", *SAVED, "--full", within=PATIENCE)
    copy_both()
    later = moment()
    assert "grant = thief" in run(KHO, "policy", "export", "--from", *SAVED).text
    for file in filter(Path.is_file, Path(path("vault")).rglob("*")):
        file.write_bytes(bytes(file.stat().st_size))
    Path(path("vault/backup/manifest.gz")).write_text("pay us")
    run("rclone", "copy", "vault", BUCKET + "/vault", "--no-check-dest", "--s3-no-check-bucket", within=PATIENCE)
    run("mc", "rm", "--recursive", "--force", "--versions", "store/kho-offsite", expect=1, within=PATIENCE)
    assert "Give an earlier time" in offsite("fetch", BUCKET + "/vault/backup", "junk", moment(), "90", expect=1)
    run("rclone", "delete", BUCKET, within=PATIENCE)
    shutil.rmtree(path("vault"))
    cluster.end()
    return later


@pytest.mark.slow
def test_the_runbook_recovers_from_the_locked_bucket(clusters):
    locked_bucket.start()
    old = create_office(clusters)
    job = protect(old)
    shutil.copy(old.ca + "/ca.pem", path("ca.pem"))
    expected, rules, before = contents(old), policy(old), moment()
    assert list(map(len, expected.values())) == [99, 100, 100, 1, 10]
    later = rob(old, job)

    runbook = Path(GUIDES, "runbook.md").read_text(encoding="utf-8").split("## " + HEADING)[1].split("\n## ")[0]
    for offline, renamed in re.findall(r"\| `(\S+)`.* \| `(old-\S+)` \|", runbook):
        os.rename(path(offline), path(renamed))
    os.environ["RCLONE_CONFIG"] = path(re.search(r"RCLONE_CONFIG=\$PWD/(\S+)`", runbook)[1])

    new = Site(clusters)
    os.environ.update(BEFORE=before, DIST=ROOT + "/node/dist")

    def follow(commands):
        """Runs a block at a terminal, and confirms its questions."""
        Path(path("step")).write_text(commands.replace("/usr/share/kho", '"$DIST"').replace(
            "10.0.0.1:7700 10.0.0.2:7700 10.0.0.3:7700", " ".join(new.addresses)))
        output = new.follow("script -qec 'bash -e step' /dev/null", stdin=b"y\ny\n", within=PATIENCE).text
        say(output)
        return output

    fetch, verify, create_ca, init, restore, export, apply, reopen, check = blocks("runbook.md", HEADING)
    output = follow(fetch + create_ca + verify)
    assert output.count("it is backdated") == 2
    assert "follows a crash" in output and "The archive is intact" in output
    assert list(Path(path("backup")).glob("scans.000001.index.*"))
    answer = run(KHO, "audit", "who", "audit", "people", "k/3", expect=8).text  # A node has crashed, which leaves a gap.
    assert set(re.findall(r"clerk-(\w+)", answer)) == {"hoa", "binh"}
    new.start_secured()
    follow(init + restore)
    follow(export + apply)
    run(KHO, "cert", "issue", "service", "registry", "--ca", "pki")
    new.check_refused("EDENIED", "ls", "people", certs="pki/service/registry")
    for name in COLLECTIONS:
        follow(reopen.replace("people", name))
    follow(check)
    new.kho("expire")
    assert contents(new) == expected and policy(new) == rules
    assert new.kho("get", "scans", "scan-0", certs="pki/service/registry").out == SCAN
    assert "EHELD" in new.kho("erase", "people", "k/1", "--receipt", "new", "--json", expect=None).text

    say("the receipt that was open needs a new erasure")
    assert new.kho("receipt", "advance", "receipts", expect=None).code != 0
    new.kho("erase", "people", "k/2", "--receipt", "repeated", "--now")
    await_replicas(new, within=PATIENCE)
    wait_for("a complete receipt", lambda: new.kho("receipt", "advance", "repeated", expect=None).code == 0, PATIENCE)

    say("the erased record stays out of the point that has it")
    new.kho("restore", "backup", "people", "--point", "1", "--as", "first", "--no-rules", "--yes", *OLD_KEY)
    assert records(new, "first").keys() == expected["people"].keys()

    say("a copy with the thief's points gives the same policy")
    offsite("fetch", BUCKET + "/vault/backup", "later", later, "90")
    earlier = run(KHO, "policy", "export", "--from", "later", "--trust-until", before, *OLD_KEY).out
    assert earlier == Path(path("policy.conf")).read_bytes()
