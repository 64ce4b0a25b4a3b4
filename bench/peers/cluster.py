"""What all peers share: building the load generator, running it, and measuring the servers.

A JVM needs minutes of load to reach its full speed. The generator and most servers are therefore
started once, and are suspended between their runs so that they cost the other systems nothing.
This is why their failure detectors have timeouts of hours. java/Load.java describes the exchange
with the generator. Any failure raises RuntimeError.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import time
from pathlib import Path

import servers
from script import run

SOURCES = Path(__file__).resolve().parent / "java"
HOST = "127.0.0.1"
COPIES = 3  # of each record, unless a system runs on one node alone
SUSPENSION_MS_MAX = 24 * 3600 * 1000

# The peers prefer Debian's JVM, on which the published figures were measured. Cassandra 5.0 cannot start on Java 25.
JVM = shutil.which("java", path="/usr/lib/jvm/default-java/bin") or "java"

# The throughput collector needs the least CPU time. Netty and BookKeeper use the opened packages
# for direct buffers and native checksums. The compilers keep their queue while the JVM is idle.
JAVA = [JVM, "-Xms1g", "-Xmx1g", "-XX:MaxDirectMemorySize=2g", "-XX:+UseParallelGC",
        "-XX:-UsePerfData", "-XX:-UseDynamicNumberOfCompilerThreads", f"-XX:TieredCompileTaskTimeout={SUSPENSION_MS_MAX}",
        "-Dio.netty.leakDetection.level=disabled", "-Dio.netty.tryReflectionSetAccessible=true",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", f"-Dlogback.configurationFile={SOURCES}/logback.xml",
        "-Dzookeeper.admin.enableServer=false", "-Djava.net.preferIPv4Stack=true",
        *(f"--add-opens=java.base/{package}=ALL-UNNAMED"
          for package in ("java.io", "java.nio", "java.util.zip", "jdk.internal.misc", "sun.nio.ch"))]


def _tasks(pattern):
    """Yields the id, the name, the parent and the CPU seconds of each task whose stat file in /proc
    matches the pattern. The time includes that of its children that have exited."""
    for path in Path("/proc").glob(pattern):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The task has ended.
            name, _, rest = path.read_text(errors="replace").rpartition(")")
            fields = rest.split()
            yield int(path.parent.name), name, int(fields[1]), sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def _family(processes):
    """Returns the CPU seconds of the running processes and of their children, by process id."""
    ids = {process.pid for process in processes if process.poll() is None}
    return {pid: seconds for pid, _, parent, seconds in _tasks("[0-9]*/stat") if pid in ids or parent in ids}


def _signal(processes, number):
    for pid in _family(processes):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Cluster:
    """The replicas of a system, and its load generator. A subclass implements _start_servers(), and sets these members."""

    profile = ""  # the name in messages, and in java/pom.xml
    copies = COPIES
    store = ""  # the class for this system in the Java generator, or
    generator = ""  # the generator that CMake builds
    generator_tools = ("javac", "mvn")  # the programs without which there is no generator
    program = ""  # the server from Debian or conda-forge, or
    artifact = ""  # the server from Maven
    data_files = ""  # a glob pattern
    single_use = False  # Each run gets new servers.

    def __init__(self, directory, bin_dir):
        self.directory, self.bin_dir = Path(directory), Path(bin_dir)
        self.data = self.directory / "data"
        self.target = self.bin_dir.parent / "peers" / self.profile
        self.class_path = f"{self.target}:{self.target}/dependency/*"
        self.processes, self.replicas = [], []  # all servers, and those that hold records
        self.client = None
        self.at = ""  # the generator's option --at

    def build(self):
        """Builds and starts the system's generator. Returns the system's version."""
        self.client = servers.start(self._build_generator(), self.directory / "client.out", pipes=True)
        text = (run(self.program, "--version").decode() if self.program
                else next(self.target.glob(f"dependency/{self.artifact}-*.jar")).name)
        return re.search(r"\d+(\.\d+)+", text)[0]

    def close(self):
        self._stop(self._everything())
        self.client = None

    def measure(self, options, kill, compile_seconds):
        """Does one run of the generator with these options, and returns its rows by name. If `kill` is
        "replica" or "leader", such a server is killed when the measurement begins. Afterwards, the JVMs
        get up to `compile_seconds` to compile."""
        _signal(self._everything(), signal.SIGCONT)
        if len(self.replicas) < self.copies:
            self.data.mkdir(exist_ok=True)
            self._start_servers()
        victim = kill and self._choose_victim(kill)
        sizes = self._file_sizes()
        self._exchange(" ".join([*options, "--at", self.at, "--retry", "yes" if kill else "no"]))
        if kill:
            self._kill(victim)
        before = self._cpu_usage()
        self._exchange()
        cpu = {name: seconds - before[name] for name, seconds in self._cpu_usage().items()}
        rows = json.loads(self._exchange())
        if any(process.poll() is not None for process in self.processes):
            raise RuntimeError("a server has exited during the run")
        rows.update({
            "cpu.nodes": cpu["nodes"] * 1e6 / rows["records"],
            "cpu.client": cpu["client"] * 1e6 / rows["records"],
            "compiler.cores": cpu["compilers"] * rows["rate"] / rows["records"],
            "disk": self._measure_and_delete(sizes, rows["deferred"]) / rows["stored"]})
        if kill or self.single_use:
            self._discard_servers()
        self._await_compilers(time.monotonic() + compile_seconds)
        _signal(self._everything(), signal.SIGSTOP)
        return rows

    # --- For subclasses to override ---------------------------------------------------------------

    def _build_generator(self):
        """Downloads the system's libraries, and compiles its generator. Returns the command that runs it."""
        if self.generator:
            if not (self.bin_dir / self.generator).exists():
                raise RuntimeError(f"{self.bin_dir / self.generator} was not built, because its client library is missing; "
                                   "run tests/lib/install-deps --compare")
            return [self.bin_dir / self.generator]

        shutil.rmtree(self.target, ignore_errors=True)
        run("mvn", "--batch-mode", "--quiet", "--file", SOURCES / "pom.xml", "--activate-profiles", self.profile,
            f"-Dkho.target={self.target}", "dependency:copy-dependencies")
        run("javac", "--release", "17", "-proc:none", "-d", self.target, "-cp", self.class_path, "-sourcepath", SOURCES,
            SOURCES / "Load.java", SOURCES / f"{self.store}.java")
        records = self.directory / "records"
        records.write_bytes(run(self.bin_dir / "dump_records"))
        return self._java("Load", records, self.store)

    def _start_servers(self):
        """Starts the servers in the directory `data`, and sets `replicas` and `at`."""
        raise NotImplementedError

    def _choose_victim(self, _role):
        return self.replicas[-1]

    def _kill(self, victim):
        self._stop([victim])

    def _measure_and_delete(self, old_sizes, deferred_bytes):
        """Deletes the store of a run. Returns the bytes that it has taken per replica."""
        self._wait_until(lambda: self._growth(old_sizes) >= deferred_bytes)
        growth = self._growth(old_sizes)
        self._exchange("delete")
        return growth

    def _discard_servers(self):
        self._stop(self.processes)
        shutil.rmtree(self.data)

    # --- Processes --------------------------------------------------------------------------------

    def _everything(self):
        return self.processes + ([self.client] if self.client else [])

    def _java(self, *arguments):
        return [*JAVA, f"-Djava.io.tmpdir={self.directory}", "-cp", self.class_path, *arguments]

    def _start(self, name, argv, **options):
        self.processes.append(servers.start(argv, self.data / f"{name}.out", **options))
        return self.processes[-1]

    def _stop(self, processes):
        _signal(processes, signal.SIGKILL)  # A suspended process would not handle SIGTERM.
        servers.stop(processes)
        self.replicas = [process for process in self.replicas if process not in processes]
        self.processes = [process for process in self.processes if process not in processes]

    def _wait_until(self, ready):
        return servers.wait_until(ready, self.profile, self.processes)

    def _wait_for_ports(self, ports):
        def is_listening(port):
            with socket.create_connection((HOST, port), timeout=2):
                return True

        for port in ports:
            self._wait_until(lambda: is_listening(port))

    def _exchange(self, line=None):
        """Sends a line to the generator, if one is given, and returns its next line."""
        with contextlib.suppress(BrokenPipeError):
            if line is not None:
                self.client.stdin.write(f"{line}\n".encode())
        response = self.client.stdout.readline()
        if not response:
            raise RuntimeError(f"the load generator has failed: {(self.directory / 'client.out').read_text()[-4000:]}")
        return response

    def _compiler_seconds(self):
        threads = (task for process in self._everything() for task in _tasks(f"{process.pid}/task/*/stat"))
        return sum(seconds for _, name, _, seconds in threads if "CompilerThre" in name)

    def _await_compilers(self, end):
        """Under load, the compilers compete with hundreds of threads. They finish far sooner in an idle JVM."""
        before = -1
        while time.monotonic() < end and (now := self._compiler_seconds()) > before + 0.03:
            before = now
            time.sleep(0.1)

    def _cpu_usage(self):
        return {"nodes": sum(_family(self.replicas).values()), "client": sum(_family([self.client]).values()),
                "compilers": self._compiler_seconds()}

    # --- Files ------------------------------------------------------------------------------------

    def _settings_file(self, name, settings):
        path = self.data / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def _file_sizes(self):
        sizes = {}
        for path in self.data.glob(self.data_files):
            with contextlib.suppress(FileNotFoundError):  # The file belonged to a deleted store.
                sizes[path] = servers.written_bytes(path)
        return sizes

    def _growth(self, old_sizes):
        """Returns the bytes that were added to the data files, per replica. A file that has shrunk belongs to the
        store that an earlier run had kept."""
        return sum(max(0, size - old_sizes.get(path, 0)) for path, size in self._file_sizes().items()) / self.copies
