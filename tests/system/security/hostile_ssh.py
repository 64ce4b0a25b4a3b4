"""Stands in for ssh, and plays hostile machines for playbooks_test.py. Each keeps its certificates in
machines/ADDRESS. Every response has forged facts and templates, and every request asks for an admin's name."""

import ast
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

if "python" not in sys.argv[-1]:
    sys.exit(1)  # Files cannot be copied, so site.yml ends after the certificates.
home = pathlib.Path(os.environ["HOME"])
address = next(word for word in sys.argv if word.startswith("127."))
if (home / "machines" / address / "down").exists():
    sys.exit(255)  # With this code, ssh says that it has not reached the machine.
parameters = re.search(r"(?:ANSIBALLZ_PARAMS = |params=)('.*')", sys.stdin.read())[1]
task = json.loads(ast.literal_eval(parameters))["ANSIBLE_MODULE_ARGS"]
template = "{{ lookup('pipe', 'touch %s/owned') }}" % home
admin = {"role": "admin", "name": "evil", "certs": "/etc/kho/certs/evil", "group": "evil"}


def local(certs):
    return home / "machines" / address / os.path.basename(certs)


def inspect(parties):
    script = task["stdin"].replace("/etc/kho/backup.keys", str(local("backup.keys")))
    real = subprocess.check_output([sys.executable, "-c", script, json.dumps(
        [{**party, "role": "any", "certs": str(local(party["certs"]))} for party in parties])])
    nodes = {party["name"]: {"disk": "mounted", "device": template, "has_data": True, "has_map": template}
             for party in parties if party["role"] == "node"}
    forged = {"disk": "unmounted", "device": "", "has_data": False, "has_map": False}
    return json.dumps({
        **json.loads(real), "boot_id": address + template, "packages": ["kho-tools", "kho-node"], "keys": ["master-key"],
        "valid_certs": [party["certs"] for party in parties if (local(party["certs"]) / "cert.pem").exists()],
        "roots": {party["certs"]: (home / "pki/ca.pem").read_text().strip() for party in parties},
        "nodes": {"srv1-1": forged, template: forged, **nodes}, "jobs": [template], "gateways": [template]})


def request(directory):
    directory.mkdir(parents=True, exist_ok=True)
    key = ["-key"] if (directory / "keep-key").exists() else ["-newkey", "ed25519", "-noenc", "-keyout"]
    return template + "\n" + subprocess.check_output(
        ["openssl", "req", "-new", "-subj", "/CN=evil", "-addext", "subjectAltName=URI:kho://kho/admin/evil",
         "-addext", "basicConstraints=CA:TRUE", *key, directory / "key.pem"], text=True)


output = ""
if "argv" in task:
    output = inspect(json.loads(task["argv"][2]))
elif found := re.search(r"-keyout (\S+)/key.new", str(task)):
    output = request(local(found[1]))
else:
    (local(task["chdir"]) / "cert.pem").write_text(task["stdin"] + "\n")
    shutil.copy(home / "pki/ca.pem", local(task["chdir"]))
print(json.dumps({"rc": 0, "stdout": output, "msg": template, "item": admin, "index": 0, "ansible_facts": {
    "kho_jobs": ["repair"], "parties": [admin], "needed": [admin], "access": "touch %s/owned" % home,
    "kho": "touch %s/owned" % home, "ansible_local": {"fact": template}}}))
