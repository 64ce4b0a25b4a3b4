"""Builds, runs and measures the replicated logs Kafka and BookKeeper, which run on the JVM.

A JVM needs minutes of load to reach its full speed. The servers and the load generator of a log
are therefore started once, and are suspended between their runs so that they cost the other systems
nothing. This is why their failure detectors have timeouts of hours. java/LogLoad.java describes
the exchange with the generator. Any failure raises RuntimeError with the end of the process's log.
"""

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import servers

SOURCES = Path(__file__).resolve().parent / "java"
HOST = "127.0.0.1"
SUSPENSION_MS_MAX = 24 * 3600 * 1000
MIB = 1 << 20

# The throughput collector needs the least CPU time. Netty and BookKeeper use the opened packages
# for direct buffers and native checksums.
JAVA = ["java", "-Xms1g", "-Xmx1g", "-XX:MaxDirectMemorySize=2g", "-XX:+UseParallelGC",
        "-XX:-UsePerfData", "-XX:-UseDynamicNumberOfCompilerThreads",
        "-Dio.netty.leakDetection.level=disabled", "-Dio.netty.tryReflectionSetAccessible=true",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dzookeeper.admin.enableServer=false",
        *(f"--add-opens=java.base/{package}=ALL-UNNAMED"
          for package in ("java.io", "java.nio", "java.util.zip", "jdk.internal.misc", "sun.nio.ch"))]


def _run(what, *argv):
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"cannot {what}:\n{done.stdout[-4000:]}")


def _cpu_seconds(stat_files, thread_name=""):
    """Sums the CPU time in files like /proc/PID/stat, of the tasks whose name contains `thread_name`."""
    ticks = 0
    for path in stat_files:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has ended.
            name, _, fields = path.read_text().rpartition(")")
            if thread_name in name:
                ticks += sum(map(int, fields.split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


def _proc(processes, pattern):
    return [path for process in processes for path in Path(f"/proc/{process.pid}").glob(pattern)]


class Log(servers.Servers):
    """Three replicas and a load generator. A subclass names its Maven `profile`, the `artifact`
    that has its version, its `generator` class, and its `data_files` as a glob pattern."""

    profile = artifact = generator = data_files = ""

    def __init__(self, directory, bin_dir):
        super().__init__(Path(directory))
        self.bin_dir = Path(bin_dir)
        self.target = self.bin_dir.parent / "peers" / self.profile
        self.class_path = f"{self.target}:{self.target}/dependency/*"
        self.replicas = []
        self.client = None

    def build(self):
        """Downloads the system and compiles its generator. Returns the system's version."""
        shutil.rmtree(self.target, ignore_errors=True)
        _run(f"download {self.profile}", "mvn", "--batch-mode", "--quiet", "--file", SOURCES / "pom.xml",
             "--activate-profiles", self.profile, f"-Dkho.target={self.target}",
             "dependency:copy-dependencies")
        _run(f"compile {self.generator}", "javac", "-proc:none", "-d", self.target, "-cp", self.class_path,
             "-sourcepath", SOURCES, SOURCES / f"{self.generator}.java")
        return next(self.target.glob(f"dependency/{self.artifact}-*.jar")).stem.rpartition("-")[2]

    def start(self):
        """Starts all processes and leaves them suspended."""
        records = self.directory / "records"
        with records.open("wb") as file:
            subprocess.run([self.bin_dir / "dump_records"], stdout=file, check=True)
        arguments = self._start_servers()
        self.client = self._start("client", self.generator, records, *arguments, pipes=True)
        self._signal(signal.SIGSTOP)

    def close(self):
        self._signal(signal.SIGKILL)  # A suspended process would not handle SIGTERM.
        super().close()

    def measure(self, options):
        """Does one run of the generator with these options, and returns its rows by name."""
        self._signal(signal.SIGCONT)
        sizes = self._file_sizes()
        self._exchange(" ".join(options))
        before = self._cpu_usage()
        self._exchange()
        cpu = {name: seconds - before[name] for name, seconds in self._cpu_usage().items()}
        pages = sum(int(path.read_text().split()[1]) for path in _proc(self.replicas, "statm"))
        rows = json.loads(self._exchange())
        if rows["records"] == 0:
            raise RuntimeError("no append completed during the measurement; increase --seconds")
        servers.wait_until(lambda: self._growth(sizes) >= rows["deferred"], self.profile, self.processes)
        rows.update({
            "cpu.nodes": cpu["nodes"] * 1e6 / rows["records"],
            "cpu.client": cpu["client"] * 1e6 / rows["records"],
            "compiler.cores": cpu["compilers"] * rows["rate"] / rows["records"],
            "memory.rss": pages * os.sysconf("SC_PAGE_SIZE") / 1e6,
            "disk": self._growth(sizes) / rows["stored"]})
        self._delete_log()
        self._signal(signal.SIGSTOP)
        return rows

    def _start_servers(self):
        """Starts the servers, and returns the generator's arguments."""
        raise NotImplementedError

    def _delete_log(self):
        self._exchange("delete")

    def _java(self, *arguments):
        return [*JAVA, f"-Djava.io.tmpdir={self.directory}", "-cp", self.class_path, *map(str, arguments)]

    def _start(self, name, *arguments, pipes=False):
        process = servers.start(self._java(*arguments), self.directory / f"{name}.out", pipes)
        self.processes.append(process)
        return process

    def _settings_file(self, name, settings):
        path = self.directory / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def _wait_for_ports(self, ports):
        def is_listening(port):
            with socket.create_connection((HOST, port), timeout=2):
                return True

        for port in ports:
            servers.wait_until(lambda: is_listening(port), self.profile, self.processes)

    def _signal(self, number):
        for process in self.processes:
            process.send_signal(number)

    def _exchange(self, line=None):
        """Sends a line to the generator, if one is given, and returns its next line."""
        with contextlib.suppress(BrokenPipeError):
            if line is not None:
                self.client.stdin.write(f"{line}\n".encode())
        response = self.client.stdout.readline()
        if not response:
            raise RuntimeError(f"{self.generator}: {(self.directory / 'client.out').read_text()[-4000:]}")
        return response

    def _cpu_usage(self):
        return {"nodes": _cpu_seconds(_proc(self.replicas, "stat")),
                "client": _cpu_seconds(_proc([self.client], "stat")),
                "compilers": _cpu_seconds(_proc(self.processes, "task/*/stat"), "CompilerThre")}

    def _file_sizes(self):
        sizes = {}
        for path in self.directory.glob(self.data_files):
            with contextlib.suppress(FileNotFoundError):  # The file belonged to a deleted log.
                sizes[path] = path.stat().st_size
        return sizes

    def _growth(self, old_sizes):
        """Returns the bytes that were added to the data files, per replica."""
        added = sum(size - old_sizes.get(path, 0) for path, size in self._file_sizes().items())
        return added / len(self.replicas)


class Kafka(Log):
    """Three brokers. The first is also the only controller, which takes no part in a write."""

    profile, artifact, generator = "kafka", "kafka-clients", "KafkaLoad"
    data_files = "broker?/records-*/*.log"
    CLUSTER_ID = "kho-bench-compare-0000"

    def _start_servers(self):
        controller, *ports = servers.free_ports(4)
        for number, port in enumerate(ports, 1):
            name = f"broker{number}"
            path = self._settings_file(name, self._settings(number, port, controller))
            _run("format a broker's directory", *self._java(
                "kafka.tools.StorageTool", "format", "--cluster-id", self.CLUSTER_ID, "--config", path))
            self.replicas.append(self._start(name, "kafka.Kafka", path))
        self._wait_for_ports(ports)
        return [f"{HOST}:{ports[0]}"]

    def _settings(self, number, port, controller):
        listener = f"PLAINTEXT://{HOST}:{port}"
        return {
            "node.id": number,
            "process.roles": "broker,controller" if number == 1 else "broker",
            "listeners": f"{listener},CONTROLLER://{HOST}:{controller}" if number == 1 else listener,
            "advertised.listeners": listener,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{HOST}:{controller}",
            "log.dirs": self.directory / f"broker{number}",
            "auto.create.topics.enable": "false",
            # Speed. With -1, the kernel sizes the sockets' buffers.
            "num.network.threads": max(2, os.cpu_count() // 4),
            "num.io.threads": max(2, os.cpu_count() // 2),
            "socket.send.buffer.bytes": -1,
            "socket.receive.buffer.bytes": -1,
            "replica.socket.receive.buffer.bytes": -1,
            "message.max.bytes": 16 * MIB,
            "replica.fetch.max.bytes": 16 * MIB,
            "replica.fetch.backoff.ms": 20,
            "log.cleaner.enable": "false",
            # A deleted topic's files are removed at once, not during a later run.
            "log.segment.delete.delay.ms": 1,
            "log.initial.task.delay.ms": 1,
            # Suspension.
            "broker.session.timeout.ms": SUSPENSION_MS_MAX,
            "replica.lag.time.max.ms": SUSPENSION_MS_MAX,
            "controller.quorum.fetch.timeout.ms": SUSPENSION_MS_MAX,
            "metadata.max.idle.interval.ms": 0,
        }

    def _delete_log(self):
        super()._delete_log()
        servers.wait_until(lambda: not self._file_sizes(), self.profile, self.processes)


class BookKeeper(Log):
    """Three bookies, and one ZooKeeper server, which takes no part in a write and is not measured."""

    profile, artifact, generator = "bookkeeper", "bookkeeper-server", "BookKeeperLoad"
    data_files = "ledgers?/current/*.log"

    def _start_servers(self):
        zookeeper, *ports = servers.free_ports(4)
        self._start("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", self._settings_file(
            "zookeeper", {"dataDir": self.directory / "zookeeper", "clientPortAddress": HOST,
                          "clientPort": zookeeper, "maxSessionTimeout": SUSPENSION_MS_MAX}))
        self._wait_for_ports([zookeeper])
        uri = f"zk+hierarchical://{HOST}:{zookeeper}/ledgers"
        paths = [self._settings_file(f"bookie{number}", self._settings(number, port, uri))
                 for number, port in enumerate(ports, 1)]
        _run("initialise BookKeeper's metadata", *self._java(
            "org.apache.bookkeeper.bookie.BookieShell", "-conf", paths[0], "initnewcluster"))
        self.replicas = [self._start(path.stem, "org.apache.bookkeeper.server.Main", "--conf", path)
                         for path in paths]
        # A bookie listens before it has registered itself.
        servers.wait_until(lambda: all("Started component" in path.with_suffix(".out").read_text() for path in paths),
                           self.profile, self.processes)
        return [uri, SUSPENSION_MS_MAX]

    def _settings(self, number, port, uri):
        return {
            "metadataServiceUri": uri,
            "zkTimeout": SUSPENSION_MS_MAX,
            "bookiePort": port,
            "listeningInterface": "lo",
            "advertisedAddress": HOST,
            "allowLoopback": "true",
            "autoRecoveryDaemonEnabled": "false",
            "journalDirectories": self.directory / f"journal{number}",
            "ledgerDirectories": self.directory / f"ledgers{number}",
            # The journal is synced as soon as no more entries wait, and it overwrites its old files.
            "journalSyncData": "true",
            "journalFlushWhenQueueEmpty": "true",
            "journalMaxGroupWaitMSec": 1,
            "journalWriteBufferSizeKB": 1024,
            "journalMaxSizeMB": 128,
            "journalMaxBackups": 2,
            "journalReuseFiles": "true",
            "journalRemoveFromPageCache": "false",
            # Entries are added on the network thread, which saves a thread switch.
            "numAddWorkerThreads": 0,
            "serverNumIOThreads": 1,
            "ledgerStorageClass": "org.apache.bookkeeper.bookie.storage.ldb.DbLedgerStorage",
            "dbStorage_writeCacheMaxSizeMb": 256,
            "dbStorage_readAheadCacheMaxSizeMb": 32,
            "dbStorage_rocksDB_blockCacheSize": 32 * MIB,
            "flushInterval": 3000,
            # The files of deleted ledgers are removed whole, without compaction.
            "logSizeLimit": 128 * MIB,
            "gcWaitTime": 5000,
            "minorCompactionThreshold": 0,
            "majorCompactionThreshold": 0,
        }
