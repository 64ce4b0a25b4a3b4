"""Gives and withdraws access for the playbooks, so that no run undoes a revocation. It runs on the admin's
machine:

    access.py SETTINGS review|retire|apply|issue [ARGUMENT...]

SETTINGS is the JSON of `access_settings` in group_vars/all.yml. A *holder* is "HOST ROLE NAME", because several
machines can have certificates with one name. review and retire read the inventory's holders from stdin.

access.json, beside the inventory, lists each holder's certificates, and the grants after the last run. The CA's
directory revoked/ has a copy of each revoked certificate. It outlasts the map's entries, and both sites share it.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

from cryptography import x509  # Ansible depends on this package.
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

settings = json.loads(sys.argv[1])
pki, state_file = pathlib.Path(settings["pki"]), pathlib.Path(settings["cluster_dir"], "access.json")
issued, revoked = pki / "issued", pki / "revoked"


class Refusal(Exception):
    """Ends the command with its message."""


def kho(*args, cluster=settings["seeds"]):
    connection = ["--cluster", cluster, "--certs", pki / "admin" / settings["admin"]] if cluster else []
    result = subprocess.run(["kho", *connection, *args], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                            check=False)
    if result.returncode != 0:
        raise Refusal(result.stdout + result.stderr)
    return result.stdout


def save():
    with open(state_file.with_suffix(".new"), "w", encoding="utf-8") as file:
        json.dump(state, file, indent=1)
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, state_file)


# --- Certificates. Each is known by its file in issued/, which is ROLE.NAME.EXPIRY.KEY.pem. ---

def fingerprint(signed):
    return hashlib.sha256(signed.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


def key_of(path):
    return fingerprint(x509.load_pem_x509_certificate(path.read_bytes()))


def note_revoked(path):
    revoked.mkdir(exist_ok=True)
    shutil.copy(path, revoked)


def read_map(cluster=settings["seeds"]):
    """Returns the cluster's map and the keys that it revokes, and notes their certificates."""
    cluster_map = json.loads(kho("cluster", "map", "--json", cluster=cluster))
    keys = {entry["fingerprint"] for entry in cluster_map["security"]["revocations"]}
    for path in issued.glob("*.pem"):
        if not (revoked / path.name).exists() and key_of(path) in keys:
            note_revoked(path)
    return cluster_map, keys


def revoked_key(holder):
    """Returns the start of the key of a holder's latest certificate if that is revoked, and otherwise None."""
    files = state["holders"].get(holder)
    if not files:  # The admin may have issued it by hand.
        taken = {file for files in state["holders"].values() for file in files}
        paths = sorted(issued.glob("{1}.{2}.*.pem".format(*holder.split())), key=os.path.getmtime)
        files = [path.name for path in paths if path.name not in taken]
    return files[-1].split(".")[3] if files and (revoked / files[-1]).exists() else None


def check_holders(holders):
    """Refuses revoked holders, unless the admin has named their keys. Returns those that need a new certificate."""
    keys = {holder: key for holder in holders if (key := revoked_key(holder))}
    if not set(keys.values()) <= set(settings["reissue"].split(",")):
        raise Refusal("".join("The certificate of {1} {2} on {0} was revoked. ".format(*one.split()) for one in keys)
                      + "Remove each from the inventory. Only if you trust its machine again, add -e reissue="
                      + ",".join(keys.values()))
    return list(keys)


def review(cluster="absent"):
    """Prints the result of check_holders(). `cluster` is "absent", "required" or "optional"."""
    try:
        if cluster != "absent":
            read_map()
    except Refusal as cause:
        if "ECERTREVOKED" in str(cause):
            raise
        if cluster == "required":
            raise Refusal(f"{cause}The revocations cannot be read. If the certificates have expired, make sure that "
                          "the inventory has no revoked machine, and add -e expired=true.") from cause
    for target in settings["targets"]:
        with contextlib.suppress(Refusal):  # The loss of the other site must not let this one's certificates expire.
            read_map(target)
    print("\n".join(check_holders(json.load(sys.stdin) + ["localhost admin " + settings["admin"]])))


def issue(host, role, name):
    """Certifies the key of the request on stdin, and prints the certificate."""
    holder, request = f"{host} {role} {name}", x509.load_pem_x509_csr(sys.stdin.buffer.read())
    check_holders([holder])
    own, key = state["holders"].setdefault(holder, []), fingerprint(request)
    # A later certificate would outlast the revocation of its key, or share another machine's fate.
    for path in issued.glob(f"*.{key[:8]}.pem"):
        if path.name not in own or (revoked / path.name).exists():
            raise Refusal(f"{host} has sent the key of {path} instead of a new one. Check that machine.")
    certificate = pki / role / name / "cert.pem"
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(request.public_bytes(Encoding.PEM))
        kho("cert", "issue", role, name, "--ca", pki, "--csr", file.name,
            *(["--renew"] if certificate.exists() else []), cluster=None)
    own.append(max(issued.glob(f"{role}.{name}.*.{key[:8]}.pem")).name)
    state["targets"] = sorted({*state["targets"], *settings["targets"]})
    save()
    print(certificate.read_text(encoding="ascii"))


def retire():
    """Revokes the certificates of the jobs and gateways that the inventory lacks, and those that the other site has
    revoked. The mirrors' targets trust the same CA, so they get the revocations too."""
    listed, now = json.load(sys.stdin), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    for holder, files in state["holders"].items():
        if holder not in listed and holder.split()[1] != "node":
            for file in files:
                note_revoked(issued / file)
    paths = [path for path in revoked.glob("*.pem") if path.name.split(".")[2] > now]
    known = read_map()[1] if paths else ()
    paths, failures = [str(path) for path in paths if key_of(path) not in known], []
    if not paths:
        return
    for cluster in settings["seeds"], *{*state["targets"], *settings["targets"]}:
        try:
            print(kho("cert", "revoke", *paths, cluster=cluster), end="")
        except Refusal as cause:
            failures.append(f"{cause}To repeat this, run: kho cert revoke {shlex.join(paths)} --cluster {cluster}")
    state["targets"] = settings["targets"]
    save()
    if failures:
        raise Refusal("\n".join(failures))


# --- Grants and auditors ---

def access_of(cluster_map):
    """Returns the rights and the end of each grant and auditor, under the name that a plan gives it."""
    security = cluster_map["security"]
    access = {"auditor " + name: [[], 0] for name in security["auditors"]}
    for grant in security["grants"]:
        access["{collection} grant {service} purpose={purpose}".format(**grant)] = [grant["rights"], grant["until_s"]]
    return access


def parse_grant(value):
    rights, until = (field.split("=")[1] for field in value.split(maxsplit=1))
    return rights.split(","), until + "~"  # A date alone means the end of that day, so it must sort last.


def exceeds(access, other):
    return other is None or not set(access[0]) <= set(other[0]) or access[1] > other[1]


def apply(policy):
    """Applies a policy file, unless that would give back what an admin has withdrawn since the last run."""
    cluster_map = read_map()[0]
    current, previous = access_of(cluster_map), state["access"].get(cluster_map["cluster"], {})
    undone = []
    for step in json.loads(kho("policy", "apply", policy, "--plan", "--json"))["steps"]:
        name = " ".join(step[part] for part in ("collection", "entry", "key") if part in step)
        if name not in previous or not exceeds(previous[name], current.get(name)):
            continue
        if step["action"] == "add" or (step["action"] == "change" and
                                       exceeds(parse_grant(step["value"]), parse_grant(step["before"]))):
            undone.append(name)
    if undone:
        raise Refusal(f"This access was withdrawn since the last run: {'; '.join(undone)}. Withdraw it in policy.conf "
                      "or the inventory too, or give it back with 'kho grant add' or 'kho auditor add'.")
    try:
        print(kho("policy", "apply", policy), end="")
    finally:  # The command also fails if a node has only missed the change.
        state["access"] = {cluster_map["cluster"]: access_of(read_map()[0])}
        save()


fcntl.flock(os.open(state_file.parent, os.O_RDONLY), fcntl.LOCK_EX)
state = json.loads(state_file.read_bytes()) if state_file.exists() else {"holders": {}, "targets": [], "access": {}}
try:
    {"review": review, "issue": issue, "retire": retire, "apply": apply}[sys.argv[2]](*sys.argv[3:])
except Refusal as refusal:
    sys.exit(str(refusal))
