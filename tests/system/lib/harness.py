"""Shared code of the system tests: sandboxes, processes with timeouts, nodes and local clusters.

Everything that a test starts belongs to the innermost open Sandbox, which cleans it up. Only
processes that were started here are signalled, by pid. The description given to check() or
wait_for() states what is expected. The environment variable KHO_BIN names the directory of the
programs under test.
"""

import contextlib
import ctypes
import fcntl
import json
import os
import re
import resource
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import time

ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
BIN = os.path.abspath(os.environ.get("KHO_BIN", os.path.join(ROOT, "build-release", "bin")))
KHO = os.path.join(BIN, "kho")
AGENT = os.path.join(BIN, "kho-agent")
NODE = os.path.join(BIN, "kho-node")
# `kho status` for tests that only observe: it writes nothing, and waits for a slow node.
STATUS = ("status", "--no-probe", "--deadline", "10s")
# The same with the test records, for which an admin's first run creates kho.health.
PROBE = ("status", "--deadline", "10s")
EXIT_UNAVAILABLE, EXIT_DAMAGED = 3, 5

# The configuration of this machine must never lead a test to a real cluster.
os.environ["KHO_CONFIG"] = os.devnull
os.environ.pop("KHO_CLUSTER", None)
os.environ.pop("KHO_ETCD", None)
os.environ.pop("KHO_CERTS", None)
os.environ.pop("KHO_ACTOR", None)
os.environ.pop("KHO_RELAY", None)
# Nor may it lead an HTTP client to a proxy, or an S3 client to a real account.
for _name in list(os.environ):
    if _name.lower().endswith("_proxy") or _name.startswith("AWS_"):
        del os.environ[_name]
os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)

sandboxes = []  # those that are open, with the innermost last


class Sandbox:
    """A context that owns a directory on a real disk, and the processes that are started while it is
    the innermost one. Leaving it also restores the environment variables."""

    def __enter__(self):
        self.dir = tempfile.mkdtemp(prefix="kho-test-", dir=os.environ.get("KHO_TEST_DIR", "/var/tmp"))
        self.environment = dict(os.environ)
        os.environ["CACHE_DIRECTORY"] = os.path.join(self.dir, "cache")  # for the indexes of ledgers
        self.programs, self.nodes, self.clusters, self.jobs, self.histories = [], [], [], [], []
        self.ca = sandboxes[-1].ca if sandboxes else None  # of the nodes from Clusters.member()
        self.before_processes, self.after_processes = contextlib.ExitStack(), contextlib.ExitStack()
        sandboxes.append(self)
        return self

    def __exit__(self, *exception):
        # The steps run in reverse order, and a step that fails does not prevent the others.
        with contextlib.ExitStack() as steps:
            steps.callback(sandboxes.remove, self)
            steps.callback(os.environ.update, self.environment)
            steps.callback(os.environ.clear)
            steps.callback(shutil.rmtree, self.dir, ignore_errors=True)
            steps.push(self.after_processes)
            for process in self.nodes + self.clusters + self.programs:
                steps.callback(process.end)
            steps.push(self.before_processes)

    def logs(self):
        """Returns the log of each node, keyed by its data directory."""
        logs = {cluster.data(name): cluster.log(name)
                for cluster in self.clusters for name in cluster.names}
        return {**logs, **{node.data: node.log() for node in self.nodes}}

    def keep_histories(self):
        """Copies the files of history_path() to build-logs, and returns the paths of the copies."""
        kept = os.path.join(ROOT, "build-logs", "histories", os.path.basename(self.dir))
        files = list(filter(os.path.exists, self.histories))
        if files:
            os.makedirs(kept, exist_ok=True)
        return [shutil.copy(file, kept) for file in files]

    def shut_down(self):
        """Stops all nodes cleanly, because LeakSanitizer reports only then, and checks their logs."""
        for cluster in self.clusters:
            if os.path.isdir(cluster.dir):
                cluster.kho("local", "down", expect=None)
        for node in self.nodes:
            if node.process is not None and node.process.poll() is None:
                node.signal(signal.SIGTERM)
                check(node.wait() == 0,
                      "the node in %s shuts down cleanly:\n%s" % (node.data, node.log()[-6000:]))
        for data, log in self.logs().items():
            check(not has_sanitizer_report(log),
                  "a sanitizer reported an error in %s:\n%s" % (data, log[-6000:]))


def path(*names):
    """Returns a path in the directory of the innermost sandbox."""
    return os.path.join(sandboxes[-1].dir, *names)


def history_path(number):
    """Returns the path for an input of a checker. If the test fails, that file is kept, because no run can be repeated."""
    file = path("history-%d" % number)
    sandboxes[-1].histories.append(file)
    return file


def add_cleanup(function, before_processes=False):
    """Calls the function when the innermost sandbox closes, by default after its processes have ended."""
    sandbox = sandboxes[-1]
    (sandbox.before_processes if before_processes else sandbox.after_processes).callback(function)


def raise_file_limit():
    """Allows as many open files as possible until the sandbox closes, and returns their number."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    add_cleanup(lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard)))
    return hard


def has_sanitizer_report(text):
    return "Sanitizer" in text or "runtime error:" in text


def enter_network_namespace():
    """Moves the test and its children to a new network namespace, so that ports of other programs
    cannot interfere. Returns False if that is not allowed (it needs root); the test then uses the
    machine's loopback interface."""
    libc = ctypes.CDLL(None, use_errno=True)
    clone_newnet = 0x40000000
    if libc.unshare(clone_newnet) != 0:
        return False
    siocgifflags, siocsifflags, iff_up = 0x8913, 0x8914, 1
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        request = bytearray(struct.pack("16sh14x", b"lo", 0))
        fcntl.ioctl(control, siocgifflags, request)
        flags = struct.unpack_from("h", request, 16)[0]
        struct.pack_into("h", request, 16, flags | iff_up)
        fcntl.ioctl(control, siocsifflags, request)
    return True


def fail(text):
    __tracebackhide__ = True
    raise AssertionError(text)


def check(condition, text):
    """An assertion for shared code. Tests use `assert`."""
    __tracebackhide__ = True
    if not condition:
        fail(text)


def say(text):
    print(text, flush=True)


class Result:
    """The output, exit code and run time of a program that has exited."""

    def __init__(self, args, code, out, err, seconds):
        self.args, self.code, self.out, self.err, self.seconds = args, code, out, err, seconds
        self.text = out.decode(errors="replace") + err.decode(errors="replace")

    def __str__(self):
        return "%s exited with code %d after %.1f s:\n%s" % (
            " ".join(self.args), self.code, self.seconds, self.text)

    def json(self):
        return json.loads(self.out)


# A shell's background job ignores SIGINT, and the programs that the tests interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


class Program:
    """A background process that does not outlive the test. Its output is not read before wait(), so
    it must fit in a pipe buffer until then."""

    def __init__(self, *args, environment=None):
        self.args, self.started = args, time.monotonic()
        self.process = subprocess.Popen(
            args, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            cwd=path(), env=dict(os.environ, **(environment or {})))
        self.sandbox = sandboxes[-1]
        self.sandbox.programs.append(self)

    def running(self):
        return self.process.poll() is None

    def wait(self, expect=0, within=60, stdin=b""):
        """Waits for the exit and returns a Result. If `expect` is None, any exit code passes."""
        try:
            out, err = self.process.communicate(stdin, timeout=within)
        except subprocess.TimeoutExpired:
            out, err = self.end()
            fail("%s did not exit within %d s:\n%s" % (
                " ".join(self.args), within, (out + err).decode(errors="replace")))
        self.sandbox.programs.remove(self)
        result = Result(self.args, self.process.returncode, out, err,
                        time.monotonic() - self.started)
        check(not has_sanitizer_report(result.text), "a sanitizer reported an error: %s" % result)
        if expect is not None and result.code != expect:
            fail("expected exit code %s, but %s" % (expect, result))
        return result

    def stop(self, **options):
        self.process.send_signal(signal.SIGTERM)
        return self.wait(**options)

    def end(self):
        """Sends SIGTERM before SIGKILL, because the program may have nodes of its own to stop."""
        self.process.terminate()
        try:
            return self.process.communicate(timeout=5)
        except subprocess.TimeoutExpired:
            self.process.kill()
        try:
            return self.process.communicate(timeout=5)
        except subprocess.TimeoutExpired as error:  # A child process still holds the pipes.
            return error.stdout or b"", error.stderr or b""


def run(*args, environment=None, **options):
    """Runs a program until it exits, and returns its Result. If a command has --erase-again or --reinstate but no --listed, the
    test agrees to whatever keys it lists, and so repeats it with the --listed that it prints."""
    if "--listed" in args or not {"--erase-again", "--reinstate"} & set(args):
        return Program(*args, environment=environment).wait(**options)

    result = Program(*args, environment=environment).wait(**options | {"expect": None})
    if listed := re.findall(r"--listed\s+(\w+)", result.text):
        end = args.index("--") if "--" in args else len(args)
        return run(*args[:end], "--listed", ",".join(sorted(set(listed))), *args[end:], environment=environment, **options)
    check(options.get("expect", 0) in (None, result.code), "expected exit code %s, but %s" % (options.get("expect", 0), result))
    return result


def start_subprocess(args, **options):
    """Returns a subprocess.Popen that is killed when the sandbox closes. Unlike a Program, it leaves
    the standard streams to the caller."""
    process = subprocess.Popen(args, **{"cwd": path(), **options})
    add_cleanup(process.wait)
    add_cleanup(process.kill)
    return process


def wait_for(what, condition, within=30):
    """Returns the first true result of `condition`. A condition that runs a program is costly, so
    the pause after it is as long as the call, up to half a second."""
    end = time.monotonic() + within
    while (began := time.monotonic()) < end:
        result = condition()
        if result:
            return result
        time.sleep(min(max(time.monotonic() - began, 0.02), 0.5))
    fail("timed out after %d s waiting for: %s" % (within, what))


def await_replicas(cluster, *collection, repair=True, within=120):
    """The barrier between writes, which return at a quorum, and a step that needs them on every replica.
    `cluster` is anything whose kho() runs a command as an admin. All its nodes must be running.

    A client that has exited may have left a slow replica behind, so the barrier copies the missing
    records, and the map. With repair=False, it only waits until `kho verify` finds the replicas equal.
    Use that if the test shows that a running client or job reaches every replica."""
    command, transient = ("repair", {EXIT_UNAVAILABLE}) if repair else ("verify", {EXIT_UNAVAILABLE, EXIT_DAMAGED})
    end = time.monotonic() + within

    while (result := cluster.kho(command, *collection, expect=None, within=within)).code != 0:
        check(result.code in transient and time.monotonic() < end, "all replicas become equal, but %s" % result)
        time.sleep(0.2)


def pause(*pids):
    """Stops processes until SIGCONT. Their threads still run until one of them has taken the signal."""
    def has_stopped(pid):
        with open("/proc/%d/stat" % pid, encoding="ascii") as stat:
            return ") T " in stat.read()

    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_for("the processes have stopped", lambda: all(map(has_stopped, pids)))


def use_endless_deadline():
    """Makes an hour the default deadline. A command that waits for that deadline then fails the test, however fast the machine is."""
    os.environ["KHO_CONFIG"] = path("patient.conf")
    with open(path("patient.conf"), "w", encoding="ascii") as file:
        file.write("deadline = 1h\n")


def moment():
    """Returns a time for --at or --since. The pauses keep it apart from the versions of the writes before and
    after it, and from the cursor of a later backup."""
    time.sleep(0.05)
    seconds, ms = divmod(int(time.time() * 1000), 1000)
    time.sleep(0.3)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + ".%03dZ" % ms


class Manager:
    """Receives the notifications of a service, as systemd does."""

    def __init__(self, name):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        add_cleanup(self.socket.close)
        self.socket.bind(path(name))
        self.socket.setblocking(False)
        self.environment = {"NOTIFY_SOCKET": path(name), "WATCHDOG_USEC": "1000000"}
        self.received = []

    def count(self, state):
        try:
            while True:
                self.received.append(self.socket.recv(200))
        except BlockingIOError:
            return sum(state in one for one in self.received)

    def await_watchdog(self, times):
        goal = self.count(b"WATCHDOG=1") + times
        wait_for("watchdog notifications", lambda: self.count(b"WATCHDOG=1") >= goal, 90)


def with_listen(options):
    """Lets a node's options select a free port, unless they name an address."""
    return options if "--listen" in options else ("--listen", "127.0.0.1:0", *options)


class Node:
    """A standalone kho-node process that is not part of a local cluster."""

    def __init__(self, name, *options, init=True, environment=None, shards=1):
        self.data = path(name)
        self.options = options
        self.environment = dict(os.environ, **(environment or {}))
        self.log_path = path(name + ".log")
        self.process = None
        self.port = 0
        if init:
            run(NODE, "init", self.data, "--segment-size", "32M", "--shards", str(shards))
        sandboxes[-1].nodes.append(self)

    def start(self, serving=True):
        log_offset = len(self.log())
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                [NODE, "run", self.data, *with_listen(self.options)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)
        if serving:
            wait_for("'serving on' in the log of " + self.data,
                     lambda: "serving on " in self.log()[log_offset:] or
                     self.process.poll() is not None)
            found = re.search(r"serving on 127\.0\.0\.1:(\d+)", self.log()[log_offset:])
            check(found, "the node exited before it started serving")
            self.port = int(found.group(1))
        return self

    def log(self):
        try:
            with open(self.log_path, errors="replace") as log:
                return log.read()
        except FileNotFoundError:
            return ""

    def signal(self, number):
        self.process.send_signal(number)

    def wait(self, within=20):
        try:
            return self.process.wait(within)
        except subprocess.TimeoutExpired:
            fail("node %s did not exit within %d s" % (self.data, within))

    def end(self):
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()


class Access:
    """Decides who runs a command in a cluster. Data calls on the collections that were passed to
    admit() use a service's certificate. Other commands use the admin's, and --certs overrides both."""

    SERVICE = "application"
    DATA_CALLS = {"put", "get", "stat", "del", "ls"}
    service, admitted = None, frozenset()  # the service's certificate directory, and its collections

    def grant(self, service, collection, rights, until="1y"):
        self.kho("grant", "add", service, collection, rights, "--purpose", "test", "--until", until)

    def admit(self, collection):
        """Lets the service use a collection, if the cluster has one."""
        if self.service:
            self.grant(self.SERVICE, collection, "list,write")
            self.admitted |= {collection}

    def as_service(self):
        """Returns the environment variables with which a program connects as the service."""
        return {"KHO_CERTS": self.service} if self.service else {}

    def environment_for(self, args):
        is_data_call = any(command in self.DATA_CALLS and collection in self.admitted
                           for command, collection in zip(args, args[1:]))
        return self.as_service() if is_data_call else {}


_reserved_ranges = set()


def reserve_ports(directory):
    """Waits until no parallel test uses the range of ports that `kho local up` derives from a directory
    (first_port() in local_dir.c), and holds it until the sandbox closes. Without a network namespace,
    one test could otherwise take the port of another test's stopped node."""
    digest = 2166136261
    for byte in os.fsencode(os.path.realpath(directory)):
        digest = (digest ^ byte) * 16777619 % 2 ** 32
    name = "\0kho-test-ports-%d" % (digest % 2000)  # Like a port, an abstract address belongs to a namespace.
    if name in _reserved_ranges:
        return
    lock = socket.socket(socket.AF_UNIX)
    add_cleanup(lock.close)

    def acquire():
        with contextlib.suppress(OSError):
            lock.bind(name)
        return lock.getsockname()

    wait_for("another test releases the ports of " + directory, acquire, within=300)
    _reserved_ranges.add(name)
    add_cleanup(lambda: _reserved_ranges.remove(name))


class Cluster(Access):
    """A three-node cluster that `kho local up` creates in its own directory. Tests get one from
    clusters.py."""

    names = ("a", "b", "c")

    def __init__(self, collection, directory, shards, secure, service):
        self.dir = path(directory)
        self.ca = os.path.join(self.dir, "pki")
        self.admin = os.path.join(self.ca, "admin", "local")
        sandboxes[-1].clusters.append(self)
        reserve_ports(self.dir)
        self.kho("local", "up", "--shards", str(shards), *(["--secure"] if secure else []))
        if secure and service:
            self.service = self.issue("service", self.SERVICE)
        if collection:
            self.kho("collection", "create", collection)
            self.admit(collection)

    def kho(self, *args, **options):
        return run(KHO, "--dir", self.dir, *args, environment=self.environment_for(args), **options)

    def kho_background(self, *args):
        return Program(KHO, "--dir", self.dir, *args)

    def agent(self, *args):
        return Program(AGENT, "--dir", self.dir, *args)

    def issue(self, role, name, lifetime="1y"):
        """Issues or renews a certificate of a secured cluster, and returns its directory."""
        run(KHO, "cert", "issue", role, name, "--ca", self.ca, "--lifetime", lifetime,
            *(["--renew"] if os.path.exists(os.path.join(self.ca, role, name)) else []))
        return os.path.join(self.ca, role, name)

    def security(self, name):
        """Returns the options with which a test can run a secured node itself."""
        return "--certs", os.path.join(self.ca, "node", name), "--key-file", self.key_file(name)

    def data(self, name):
        return os.path.join(self.dir, name, "data")

    def key_file(self, name):
        return os.path.join(self.dir, name, "master-key")

    def log(self, name):
        try:
            with open(os.path.join(self.dir, name, "log"), errors="replace") as log:
                return log.read()
        except FileNotFoundError:
            return ""

    def local_status(self):
        return {node["name"]: node
                for node in self.kho("local", "status", "--json", expect=None).json()["nodes"]}

    def status(self, expect=None):
        """Returns the rows of `kho status`, keyed by node name."""
        result = self.kho(*STATUS, "--json", expect=expect)
        return {node["name"]: node for node in result.json()["nodes"]}

    def pid(self, name):
        return self.local_status()[name]["pid"]

    def port(self, name):
        return self.local_status()[name]["port"]

    def seeds(self):
        return ",".join("127.0.0.1:%d" % node["port"] for node in self.local_status().values())

    def signal(self, name, number):
        os.kill(self.pid(name), number)

    def pause(self, *names):
        pause(*map(self.pid, names))

    def kill(self, *names):
        for name in names:
            self.kho("local", "kill", name)

    def stop(self, *names):
        for name in names:
            self.kho("local", "stop", name)

    def start(self, *names):
        for name in names:
            self.kho("local", "start", name)

    def segments(self, name):
        directory = os.path.join(self.data(name), "shard-000")
        return [os.path.join(directory, file) for file in sorted(os.listdir(directory))
                if re.fullmatch(r"segment-[0-9a-f]{16}", file)]

    def end(self):
        """Terminates all nodes, including those that are paused by SIGSTOP."""
        try:
            subprocess.run([KHO, "--dir", self.dir, "local", "down", "--destroy", "--yes"], timeout=60,
                           stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        except subprocess.TimeoutExpired:
            print("timed out while stopping the cluster in %s" % self.dir)


def flip_bit(files, needle):
    """Flips one bit in the middle of each occurrence of `needle` in the files. Returns the number
    of occurrences."""
    count = 0
    for file in files:
        with open(file, "r+b") as segment:
            content = segment.read()
            at = content.find(needle)
            while at >= 0:
                offset = at + len(needle) // 2
                segment.seek(offset)
                segment.write(bytes([content[offset] ^ 0x10]))
                count += 1
                at = content.find(needle, at + 1)
            segment.flush()
            os.fsync(segment.fileno())
    return count


_xxhash = None


def hello(shard=0, protocol=9, release=(255, 0, 0), level=0xFFFF):
    """Returns the 64 bytes of a client's HELLO (include/internal/proto/wire.h)."""
    global _xxhash
    if _xxhash is None:
        _xxhash = ctypes.CDLL("libxxhash.so.0")
        _xxhash.XXH3_64bits.restype = ctypes.c_uint64
        _xxhash.XXH3_64bits.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
    header = struct.pack("<IHH16sIx3BQ16s", 0x486F686B, protocol, level, bytes(16), shard, *release[::-1], 0, bytes(16))
    return header + struct.pack("<Q", _xxhash.XXH3_64bits(header, len(header)))


def connect(port):
    connection = socket.create_connection(("127.0.0.1", port), timeout=20)
    connection.settimeout(20)
    return connection


def receive(connection, count):
    """Returns `count` bytes, fewer if the peer closes the connection, or None if it resets it."""
    data = b""
    try:
        while len(data) < count:
            more = connection.recv(count - len(data))
            if not more:
                break
            data += more
    except ConnectionResetError:
        return None
    return data
