"""The keys of the CA and of people can have a passphrase, for which only the command line asks."""

import os
import pty
import subprocess
import termios
from pathlib import Path

import pytest

from guide import Site, blocks
from harness import AGENT, KHO, ROOT, path, run, start_subprocess, wait_for
from system_python import SYSTEM_PYTHON, need_cryptography

CA, OWN = {"KHO_CA_PASSPHRASE": "of the CA"}, {"KHO_PASSPHRASE": "mật khẩu"}
pytestmark = pytest.mark.unsanitized


def encrypted():
    return sorted(str(file.relative_to(path("pki"))) for file in Path(path("pki")).rglob("*.pem")
                  if "BEGIN ENCRYPTED" in file.read_text())


def on_terminal(*args, answers=()):
    """Returns a program's exit code and output. It fails if the program asks more questions than there are answers."""
    ours, theirs = pty.openpty()
    process = start_subprocess(["setsid", "--ctty", "--wait", *args], stdin=theirs, stdout=subprocess.DEVNULL, stderr=theirs)
    os.close(theirs)
    output, answers = b"", list(answers)
    with open(ours, "r+b", buffering=0) as terminal, pytest.raises(OSError):  # The end of a terminal is an error.
        while True:
            output += terminal.read(4096)
            if output.endswith(b"key.pem: ") and b"assphrase for" in output.splitlines()[-1]:
                wait_for("the echo is off", lambda: not termios.tcgetattr(ours)[3] & termios.ECHO)
                terminal.write(answers.pop(0).encode() + b"\n")
    return process.wait(), output.decode()


@pytest.mark.slow
def test_keys_keep_their_passphrases_and_only_the_command_line_asks(clusters):
    create = KHO, "ca", "create", "pki", "--admin", "lan", "--node", "a", "--passphrase"
    assert "set KHO_CA_PASSPHRASE" in run(*create, expect=2).text
    assert on_terminal(*create, answers=["one", "another"])[0] == 2 and os.listdir(path("pki")) == []
    code, output = on_terminal(*create, answers=[*CA.values()] * 2 + [*OWN.values()] * 2)
    assert code == 0 and "of the CA" not in output
    assert encrypted() == ["admin/lan/key.pem", "ca-key.pem"]

    node = clusters.member("a", certs=path("pki/node/a")).start()
    admin = "--cluster", node.address, "--certs", "pki/admin/lan"
    run(KHO, "cluster", "init", node.address, "--partitions", "16", *admin, environment=OWN)
    assert on_terminal(KHO, "backup", "create", "saved", "--unencrypted", *admin, answers=OWN.values())[0] == 0
    assert "passphrase is wrong" in on_terminal(KHO, "status", *admin, answers=["guess"])[1]
    assert "set KHO_PASSPHRASE" in run(KHO, "collection", "ls", *admin, expect=None).text
    code, output = on_terminal(AGENT, "repair", *admin)
    assert code == 2 and "only the command line asks" in output

    run(KHO, "ca", "rotate", "pki", environment=CA)
    renew = KHO, "cert", "issue", "admin", "lan", "--ca", "pki", "--renew"
    assert "passphrase is wrong" in run(*renew, environment={**CA, "KHO_PASSPHRASE": "of a colleague"}, expect=None).text
    run(*renew, environment=CA | OWN)
    assert encrypted() == ["admin/lan/key.pem", "ca-key.old.pem", "ca-key.pem"]
    run("openssl", "pkey", "-in", "pki/admin/lan/key.pem", "-passin", "env:KHO_PASSPHRASE", environment=OWN)


def test_the_guide_encrypts_an_existing_ca(clusters):
    run(KHO, "ca", "create", "pki", "--admin", "lan")
    os.environ.update(CA | OWN)
    Site(clusters).follow("".join(blocks("security.md", "Add or change a passphrase")))
    assert encrypted() == ["admin/lan/key.pem", "ca-key.pem"]


@pytest.mark.slow
def test_the_playbook_gives_the_ca_of_etcd_the_same_passphrase():
    need_cryptography()
    issue = SYSTEM_PYTHON, ROOT + "/node/dist/ansible/etcd_ca.py", "pki/etcd", "holders.json", "issue", "ops jobs"
    request = run("openssl", "req", "-new", "-newkey", "ed25519", "-noenc", "-subj", "/CN=any", "-keyout", "key").out
    assert "BEGIN CERTIFICATE" in run(*issue, stdin=request, environment=CA).text
    assert encrypted() == ["etcd/ca-key.pem"]
    assert "Set KHO_CA_PASSPHRASE" in run(*issue, stdin=request, expect=1).text
