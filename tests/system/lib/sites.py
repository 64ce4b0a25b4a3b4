"""Clusters that the Ansible playbooks deploy on the containers of machines.py, for tests/deployment, tests/archive and
tests/rollout. One admin's machine reaches all others over ssh, and has a directory for each site."""

import atexit
import glob
import http.client
import json
import os
import re
import shutil
import ssl
import sys
import tempfile
import textwrap
import time
import zipfile
from pathlib import Path

from guide import blocks
from machines import ROOT, Machine, check, host, isolate, prepare_root, read, say, wait_for

PLAYBOOK = "ansible-playbook /usr/share/kho/ansible/"
TOOLS = os.environ.get("KHO_TOOLS", ROOT + "/build-tools")
MINIO = TOOLS + "/minio/bin"
DEBIAN_PACKAGES = "ansible-core", "openssl", "e2fsprogs", "etcd-server", "s3cmd", "rclone", "ca-certificates"

# A container has no udev, and its systemd ignores the devices in /etc/fstab. This unit stands in for both.
DISKS_UNIT = """[Unit]
DefaultDependencies=no
Before=local-fs.target
[Service]
Type=oneshot
ExecStart=sh -ec 'cp -a /srv/disk1 {0}; cp -a /srv/disk2 {1}; ln -s {0} /dev/sdb; ln -s {1} /dev/sdc; mount -a'
"""

BUCKET_POLICY = """[collection scans]
objects = on
grant = tax purpose=assessment rights=list,write until=2040-12-31
grant = registry purpose=registration rights=list,write until=2040-12-31

"""

# One client writes and reads until the file "stop" exists, and then reads all that it has written.
LOAD = """
import os, time, kho
with kho.connect("10.0.0.1:7701,10.0.0.2:7701,10.0.0.3:7701", certs="pki/service/registry") as client:
    count = 0
    while not os.path.exists("stop"):
        client.put("people", f"{count}/name", f"name {count}")
        assert client.get("people", f"{count // 2}/name") == b"name %d" % (count // 2)
        if count % 20 == 0:
            data = os.urandom(20000)
            with client.create_object("scans", f"load/{count}") as writer:
                writer.write(data)
            with client.open_object("scans", f"load/{count}") as reader:
                assert reader.read() == data
        count += 1
        time.sleep(0.2)
    for i in range(count):
        assert client.get("people", f"{i}/name") == b"name %d" % i
    print(count)
"""


def packages_of_this_tree():
    """Returns the directory that the command line names, or else builds the packages."""
    if len(sys.argv) > 2 or sys.argv[1:] and not os.path.isdir(sys.argv[1]):
        sys.exit("usage: %s [DIRECTORY]" % sys.argv[0])
    if os.geteuid() != 0:
        sys.exit(sys.argv[0] + " boots containers, so it must run as root")
    host(ROOT + "/tests/lib/install-deps", "--test-packages")
    if sys.argv[1:]:
        return os.path.abspath(sys.argv[1])
    say("building the packages, which takes a few minutes")
    host(ROOT + "/node/dist/build-packages")
    return ROOT + "/build-packages"


def packages_in(directory):
    return [glob.glob("%s/%s_*.deb" % (directory, name))[0] for name in ("kho-node", "kho-tools")]


def write(machine, path, text):
    Path(machine.root + path).write_text(text, encoding="utf-8")


def changes(output):
    return [int(count) for count in re.findall(r" changed=(\d+) ", output)]


class Network:
    """The admin's machine starts with the packages of the directory `built`. Those of `later` can be installed too."""

    def __init__(self, built, *later):
        test_dir = os.environ.get("KHO_TEST_DIR", "/var/tmp")
        for directory in *later, built:
            self.root = prepare_root(os.path.join(test_dir, "kho-deployment"), [*packages_in(directory), *DEBIAN_PACKAGES],
                                     installed=["python3", "openssh-server"])
        isolate()
        self.work = tempfile.mkdtemp(prefix="kho-test-", dir=test_dir)
        atexit.register(shutil.rmtree, self.work)
        self.admin = Machine(9, self.root, self.work, disks=0).boot()
        self.admin.run("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")

    def boot(self, number, has_disks=False):
        machine = Machine(number, self.root, self.work, disks=2 if has_disks else 0)
        if has_disks:
            write(machine, "/etc/systemd/system/disks.service", DISKS_UNIT.format(*machine.loops))
            host("systemctl", "--root", machine.root, "add-wants", "sysinit.target", "disks.service")
        os.makedirs(machine.root + "/root/.ssh", exist_ok=True)
        shutil.copy(self.admin.root + "/root/.ssh/id_ed25519.pub", machine.root + "/root/.ssh/authorized_keys")
        machine.boot().run("rm /srv/packages/*")
        self.admin.run("ssh -o StrictHostKeyChecking=accept-new %s true" % machine.address)
        return machine

    def ask_etcd(self, server, certs, verb, expect=200, **request):
        """Returns a member's response to a request for an unused key, or "" if it refuses the certificate.
        Another HTTP status than `expect` fails the test, unless that is None. `certs` may be relative to ~/cluster."""
        directory = Path(self.admin.root, "root/cluster")
        context = ssl.create_default_context(cafile=directory / "pki/etcd/ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Unlike Python, etcd and libcurl demand no key identifiers.
        context.load_cert_chain(directory / certs / "cert.pem", directory / certs / "key.pem")
        connection = http.client.HTTPSConnection("10.0.0.%d" % server, 2379, timeout=30, context=context)
        try:
            connection.request("POST", "/v3/kv/" + verb, json.dumps({"key": "dGVzdA==", **request}))
            response = connection.getresponse()
            body = response.read().decode()
            check(expect in (None, response.status), "etcd responds with %d: %s" % (response.status, body))
            return body
        except ConnectionRefusedError:
            raise  # A member that is down has refused no certificate.
        except (ssl.SSLError, ConnectionError):
            return ""


class Site:
    """Three blank servers, and their directory on the admin's machine. The admin exports `variables`."""

    def __init__(self, network, name="cluster", numbers=(1, 2, 3), variables=""):
        self.network, self.admin, self.directory, self.variables = network, network.admin, "/root/" + name, variables
        self.servers, self.disks = {}, (1, 2)
        for number in numbers:
            self.new_server(number)

    def new_server(self, number):
        self.servers[number] = self.network.boot(number, has_disks=True)

    def run(self, script, expect=0):
        return self.admin.run(f"cd {self.directory}; export KHO_CONFIG=$PWD/kho.conf {self.variables}\n{script}", expect).stdout

    def file(self, name):
        return Path(self.admin.root + self.directory, name)

    def edit(self, name, old, new):
        """Replaces a regular expression in a file of the site's directory, and returns the previous text."""
        text = self.file(name).read_text(encoding="utf-8")
        check(re.search(old, text), "%s contains %s" % (name, old))
        self.file(name).write_text(re.sub(old, new, text), encoding="utf-8")
        return text

    def setting(self, name):
        return re.search(r"^%s = (.*)" % name, self.file("kho.conf").read_text(encoding="utf-8"), re.M)[1]

    def shrink(self):
        """Makes the example's nodes small enough to share one machine."""
        self.edit("inventory.yml", "kho_memory: 4G", "kho_memory: 256M")
        self.edit("inventory.yml", "kho_shards: 1", "kho_shards: 1\n    kho_init_options: --partitions 64\n"
                  "    kho_node_options: {reserve: 64M, audit-max: 64M, busy-poll-us: 0}")

    def refused(self, messages, playbook="site.yml"):
        """Checks that a playbook fails with these messages, and changes nothing."""
        output = self.run(PLAYBOOK + playbook, expect=2)
        for message in messages:
            check(message in " ".join(output.split()), "the playbook says '%s':\n%s" % (message, output))
        check(set(changes(output)) == {0}, "a refused run changes nothing:\n" + output)

    def create_locked_bucket(self):
        """Follows backup.md up to the run of the playbook. The admin's machine stands in for the other team's."""
        for program in "minio", "mc":
            shutil.copy(os.path.join(MINIO, program), self.admin.root + "/usr/bin")
        self.admin.run("apt install rclone; systemd-run -p User=root -E MINIO_ROOT_USER=ACCESS_KEY -E MINIO_ROOT_PASSWORD=SECRET_KEY "
                       "-E MINIO_UPDATE=off -E MINIO_BROWSER=off minio server /srv/minio")
        endpoint, page = "http://%s:9000" % self.admin.address, read("node/doc/backup.md")
        wait_for("MinIO",
                 lambda: self.admin.run("mc alias set store %s ACCESS_KEY SECRET_KEY; mc ls store" % endpoint, None).returncode == 0)
        self.admin.run(blocks("backup.md", "Ask for a bucket")[0])
        password = self.run(blocks("backup.md", "Start the copies")[0]).split()[-1]
        settings = textwrap.dedent(re.search(r"```ini\n(.*?)```", page, re.S)[1])
        write(self.admin, self.directory + "/offsite.conf", re.sub("https://.*", endpoint, settings).replace("PASSWORD", password))
        self.edit("inventory.yml", "vault: .*", re.search("vault: {.*", page)[0])

    def check_offsite_copies(self, vault):
        """Makes new copies, and then fetches and verifies them as the runbook does."""
        vault.run("systemctl start kho-offsite-backup kho-offsite-audit")
        fetch, verify = blocks("runbook.md", "Ransomware has destroyed the cluster and its backups")[:2]
        self.run("export RCLONE_CONFIG=$PWD/offsite.conf; cp pki/ca.pem old-ca.pem; cp backup.keys old-backup.keys\n"
                 "BEFORE=$(date -d '1 minute' '+%F %T')\n" + fetch + verify)
        self.run("ls backup/people.*.full; rm -r backup audit")

    def check_healthy(self):
        status = json.loads(self.run("kho status --json --deadline 10s"))
        check(sorted(node["name"] for node in status["nodes"] if node["partitions"] > 0)
              == ["srv%d-%d" % (number, disk) for number in sorted(self.servers) for disk in self.disks],
              "each disk has a node with data: %s" % [node["name"] for node in status["nodes"]])
        check(status["authority"] == "etcd", "etcd is the map authority")
        return status

    def of_nodes(self, name):
        return [server.property("kho-node@srv%d-%d" % (number, disk), name)
                for number, server in self.servers.items() for disk in self.disks]

    def check_alarms_are_served(self):
        scrape = "import urllib.request; print(urllib.request.urlopen('http://10.0.0.7:7781/metrics').read().decode())"
        metrics = self.run('python3 -c "%s"' % scrape)
        check(re.search(r"^kho_backup_alarms\S* 0$", metrics, re.M), "monitoring can read that there is no alarm:\n" + metrics)


class Target(Site):
    """Follows "Add a mirror" in deploy.md, except for the last step. The mirror's machine is `link`."""

    def __init__(self, source):
        super().__init__(source.network, "spare", (11, 12, 13), source.variables)
        self.source, self.disks = source, (1,)
        self.ops, self.link = self.network.boot(16), self.network.boot(15)
        self.admin.run("cp -r /usr/share/kho/ansible/example ~/spare; echo '[end]' >~/spare/policy.conf")
        self.shrink()
        self.edit("inventory.yml", r"(srv|10\.0\.0\.)(\d)", r"\g<1>1\2")
        self.edit("inventory.yml", ", 2: /dev/sdc", "")
        self.edit("inventory.yml", "  vars:\n", "  vars:\n    kho_pki: ../cluster/pki\n")
        self.edit("inventory.yml", r"(?s)ops: .*", "ops2: {ansible_host: 10.0.0.16, kho_jobs: [repair]}\n")
        self.run(PLAYBOOK + "site.yml")
        source.edit("inventory.yml", r"(agents:\n(?: .*\n)*?  hosts:\n)", r"\1    link: {ansible_host: 10.0.0.15, kho_jobs: [mirror], "
                    "kho_job_options: {mirror: {to: '%s', to-etcd: '10.0.0.11,10.0.0.12'}}}\n" % self.setting("cluster"))

    def check_mirror_works(self):
        value = os.urandom(8).hex()
        self.source.run("kho put people mirrored/name %s --certs pki/service/registry" % value)
        wait_for("the mirror's copy", lambda: time.sleep(2) or self.run("kho get people mirrored/name", None) == value)

    def check_mirror_is_admin(self, of_source, of_target):
        for site, expected in (self.source, of_source), (self, of_target):
            result = self.link.run("kho collection ls --json --certs /etc/kho/certs/mirror-target --cluster "
                                   + site.setting("cluster"), 0 if expected else 10)
            check(expected or "ECERTREVOKED" in result.stdout, "the mirror's key is revoked: " + result.stdout)
            for number in site.servers:
                check(bool(self.network.ask_etcd(number, self.link.root + "/etc/kho/etcd", "range")) == expected,
                      "etcd on srv%d %s the mirror" % (number, "admits" if expected else "refuses"))


def install_python(root):
    """Debian's Python is too old for the wheel, so a machine gets a copy of the tests' Python, with cffi, in /srv/python."""
    interpreter, target = Path(TOOLS, "python/bin/python").resolve(strict=True), Path(root, "srv/python")
    if target.exists():
        return
    shutil.copytree(interpreter.parents[1] / "lib", target / "lib", symlinks=True,
                    ignore=shutil.ignore_patterns("site-packages", "node_modules"))
    (target / "bin").mkdir()
    shutil.copy(interpreter, target / "bin/python")
    packages = Path(TOOLS, "python/lib", interpreter.name, "site-packages")
    shutil.copytree(packages, target / "lib" / packages.parent.name / "site-packages", ignore=lambda directory, names: [
        name for name in names if Path(directory) == packages and not name.startswith(("cffi", "_cffi", "pycparser"))])


class Load:
    """A service that uses the wheel in the directory `built`, and retries nothing."""

    def __init__(self, site, built):
        self.site = site
        install_python(site.admin.root)
        with zipfile.ZipFile(glob.glob(built + "/*.whl")[0]) as wheel:
            wheel.extractall(site.admin.root + "/srv/load")
        write(site.admin, "/srv/load/load.py", LOAD)
        site.run("systemd-run --unit load --same-dir -p StandardOutput=truncate:/srv/load/output /srv/python/bin/python /srv/load/load.py")

    def runs(self):
        return self.site.admin.property("load", "ActiveState") == "active"

    def check(self):
        check(self.runs(), "no call fails: " + self.site.run("cat /srv/load/output"))

    def stop(self):
        self.site.run("touch stop")
        wait_for("the last reads", lambda: not self.runs())
        output = self.site.run("cat /srv/load/output")
        count = output.strip().split("\n")[-1]
        check(count.isdigit() and int(count) > 100, "no call fails: " + output)
        say(count + " writes and their reads have succeeded")
