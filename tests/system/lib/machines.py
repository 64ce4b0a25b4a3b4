"""Debian 12 machines for tests/packages and tests/deployment: containers that boot systemd from a cached root.

Each machine sees the root through an overlay of its own, has its own disks, and has the address 10.0.0.N
on a bridge. The calling process moves to its own mount and network namespaces, so the mounts and the
bridge end with it, and the machines reach nothing but each other. All this needs root.
"""

import atexit
import ctypes
import os
import re
import shutil
import signal
import stat
import subprocess
import sys
import textwrap
import time

ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "../../.."))
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8",
               "DEBIAN_FRONTEND": "noninteractive"}
machines = []


def say(text):
    print(text, flush=True)


def read(name):
    with open(os.path.join(ROOT, name), encoding="utf-8") as file:
        return file.read()


def commands_of(page):
    """Returns the indented blocks of a page, joined per heading."""
    parts = re.split(r"^#+ (.*)\n", read(page), flags=re.M)
    blocks = {heading: "".join(map(textwrap.dedent, re.findall(r"(?<=\n\n)(?: {4,}.*\n)+", "\n" + text)))
              for heading, text in zip(parts[1::2], parts[2::2])}
    return {heading: commands for heading, commands in blocks.items() if commands}


def fail(text):
    for machine in machines:
        if machine.init:
            print("--- journal of %s\n%s" % (
                machine.address, machine.run("journalctl -n 30 -u 'kho-*'", expect=None).stdout))
    sys.exit("FAILED: " + text)


def check(condition, text):
    if not condition:
        fail(text)


def wait_for(what, condition, within=180):
    end = time.monotonic() + within
    while not (result := condition()):
        check(time.monotonic() < end, "timed out after %d s waiting for: %s" % (within, what))
        time.sleep(0.3)
    return result


def host(*args, expect=0, **options):
    """Runs a program. The result's stdout includes the standard error."""
    result = subprocess.run(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, text=True, errors="replace", timeout=1800,
                            check=False, **options)
    check(expect is None or result.returncode == expect, "expected exit code %s, but got %d from\n%s\n%s"
          % (expect, result.returncode, " ".join(args), result.stdout[-6000:]))
    return result


def prepare_root(cache, packages, installed=()):
    """Creates the root in `cache` with the packages `installed` unless it exists, and returns its path. The
    machines have no network, so apt downloads `packages` (names or files) and their dependencies here."""
    root = os.path.join(cache, "root")
    if not os.path.isdir(root):
        print("creating a Debian 12 root in " + root, flush=True)
        mirrors = host("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").stdout
        os.makedirs(cache, exist_ok=True)
        include = ",".join(["systemd", "systemd-sysv", "dbus", *installed])
        host("debootstrap", "--variant=minbase", "--include=" + include, "bookworm", root + ".part",
             *mirrors.split()[:1])
        os.rename(root + ".part", root)
    shutil.copy("/etc/resolv.conf", root + "/etc")
    shutil.rmtree(root + "/srv/packages", ignore_errors=True)
    os.mkdir(root + "/srv/packages")
    wanted = [shutil.copy(package, root + "/srv/packages")[len(root):] if "/" in package else package
              for package in packages]
    with open(root + "/etc/apt/apt.conf.d/90test", "w", encoding="ascii") as file:
        file.write('APT::Get::Assume-Yes "true";\nDPkg::Options:: "--force-unsafe-io";\n')
    apt = ("chroot", root, "apt-get", "-q")
    download = (*apt, "install", "--download-only", *wanted)
    if host(*download, expect=None, env=dict(os.environ, **ENVIRONMENT)).returncode != 0:
        host(*apt, "update", env=dict(os.environ, **ENVIRONMENT))
        host(*download, env=dict(os.environ, **ENVIRONMENT))
    return root


def create_https_certificate(directory, address):
    """Writes a self-signed https.pem for an IP address, and its https.key."""
    os.makedirs(directory, exist_ok=True)
    host("openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=gateway", "-addext",
         "subjectAltName=IP:" + address, "-keyout", "https.key", "-out", "https.pem", cwd=directory)


def check_gateway(client, address, access_key, certificate):
    """Stores, lists and fetches a file with s3cmd on the machine `client`. `access_key` is the output of
    `kho-s3 add-key`."""
    s3 = "s3cmd --config=/dev/null --host=%s:7790 --host-bucket= --ca-certs=%s" % (address, certificate)
    client.run(f"""{access_key}
        head -c 2000000 /dev/urandom >/tmp/scan
        {s3} put /tmp/scan s3://scans/1/scan
        {s3} ls s3://scans/1/ | grep ' 2000000 .*/1/scan$'
        {s3} get --force s3://scans/1/scan /tmp/fetched
        cmp /tmp/scan /tmp/fetched""")


def isolate():
    clone_newns, clone_newnet = 0x20000, 0x40000000
    check(ctypes.CDLL(None).unshare(clone_newns | clone_newnet) == 0, "namespaces can be created")
    host("sh", "-ec", "mount --make-rprivate /; ip link add bridge0 type bridge; "
         "ip address add 10.0.0.254/24 dev bridge0; ip link set bridge0 up")
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(1))


def _own_cgroups():
    """Returns the directories of this process in the cgroup hierarchies that systemd manages."""
    with open("/proc/self/cgroup", encoding="utf-8") as file:
        paths = dict(line.rstrip("\n").split(":", 2)[1:] for line in file)
    hierarchies = {"systemd": "name=systemd", "unified": ""} if "name=systemd" in paths else {"": ""}
    return ["/sys/fs/cgroup/" + name + paths[key] for name, key in hierarchies.items()
            if os.path.isdir("/sys/fs/cgroup/" + name)]


class Machine:
    """The blank disks are the block devices /srv/disk1, /srv/disk2 and so on."""

    def __init__(self, number, root, directory, disks=1):
        self.address, self.number = "10.0.0.%d" % number, number
        self.directory = os.path.join(directory, str(number))
        self.root = self.directory + "/root"
        self.process = self.init = None
        self.loops = []
        self.cgroups = [os.path.join(parent, "kho-test-%d-%d" % (os.getpid(), number))
                        for parent in _own_cgroups()]
        for name in "root", "upper", "work":
            os.makedirs(os.path.join(self.directory, name))
        machines.append(self)
        atexit.register(self.end)
        host("mount", "-t", "overlay", "overlay", "-o", "lowerdir=%s,upperdir=%s/upper,workdir=%s/work"
             % (root, self.directory, self.directory), self.root)
        for _ in range(disks):
            self.add_disk()
        with open(self.root + "/etc/machine-id", "w", encoding="ascii") as file:
            file.write(os.urandom(16).hex() + "\n")

    def add_disk(self):
        name = "disk%d" % (len(self.loops) + 1)
        image = os.path.join(self.directory, name)
        host("truncate", "--size", "2G", image)  # It is small, so that the node chooses small segments.
        self.loops.append(host("losetup", "--find", "--show", image).stdout.strip())
        os.mknod(self.root + "/srv/" + name, stat.S_IFBLK | 0o600, os.stat(self.loops[-1]).st_rdev)

    def boot(self):
        def enter_cgroups():
            for cgroup in self.cgroups:
                os.makedirs(cgroup, exist_ok=True)
                with open(cgroup + "/cgroup.procs", "w", encoding="ascii") as file:
                    file.write("0")

        def find_init():
            if self.process.poll() is not None:
                fail("the machine boots: " + host("cat", self.directory + "/console").stdout)
            with open("/proc/%d/task/%d/children" % (self.process.pid, self.process.pid),
                      encoding="ascii") as file:
                return next((pid for pid in file.read().split()
                             if os.path.exists("/proc/%s/root/run/systemd/private" % pid)
                             and os.path.exists("/proc/%s/root/srv/packages" % pid)), None)

        with open(self.directory + "/console", "ab") as console:
            self.process = subprocess.Popen(
                ["systemd-nspawn", "--boot", "--register=no", "--keep-unit", "--private-network",
                 "--console=passive", "--link-journal=no", "--directory", self.root,
                 "--machine", "kho-test-%d-%d" % (os.getpid(), self.number)],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console, preexec_fn=enter_cgroups)
        self.init = wait_for("systemd on " + self.address, find_init)
        link = "veth" + self.init
        # The MAC address survives a reboot, so that the other machines' ARP caches stay valid.
        host("sh", "-ec", f"ip link add {link} type veth peer eth0 "
             f"address 02:00:00:00:00:{self.number:02x} netns {self.init}; "
             f"ip link set {link} master bridge0 up; nsenter -t {self.init} -n sh -ec "
             f"'ip address add {self.address}/24 dev eth0; ip link set eth0 up'")
        self.run("systemctl is-system-running --wait", expect=None)
        return self

    def run(self, script, expect=0):
        """Runs shell commands as root, in the directory that has the packages. The first command that
        fails ends the script."""
        return host("nsenter", "--target", self.init, "--mount", "--uts", "--ipc", "--net", "--pid",
                    "--root", "--wd", "bash", "-ec", "cd /srv/packages\n" + script, expect=expect,
                    env=ENVIRONMENT)

    def property(self, unit, name):
        return self.run("systemctl show --value -p %s %s" % (name, unit)).stdout.strip()

    def swap_disk(self, number):
        """Makes a disk fail every request, and returns the name of a new, blank device inside the machine."""
        host("truncate", "--size", "0", "%s/disk%d" % (self.directory, number))
        host("losetup", "--set-capacity", self.loops[number - 1])
        self.add_disk()
        self.run("cp -a /srv/disk%d %s" % (len(self.loops), self.loops[-1]))
        return self.loops[-1]

    def lose(self):
        """Cuts the network and the power, so that no peer is told."""
        host("ip", "link", "set", "veth" + self.init, "down")
        os.kill(int(self.init), signal.SIGKILL)
        self.halt()

    def halt(self):
        init, self.init = self.init, None
        if self.process is not None:
            self.process.terminate()  # systemd-nspawn shuts the machine down in order
            try:
                self.process.wait(90)
            except subprocess.TimeoutExpired:
                os.kill(int(init or self.process.pid), signal.SIGKILL)
                self.process.wait()
        for cgroup in self.cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(directory)

    def end(self):
        self.halt()
        host("umount", self.root, expect=None)
        for loop in self.loops:
            host("losetup", "--detach", loop)
