"""Runs the peers that read by key: PostgreSQL, Cassandra, etcd, Redis and Valkey. All listen on free
loopback ports and keep their files in a private directory, so they never meet a server of the system."""

import contextlib
import json
import os
import pwd
import re
import secrets
import shutil
import subprocess
import threading
from pathlib import Path

import servers
from cluster import COPIES, HOST, SUSPENSION_MS_MAX, Cluster
from script import run

DATABASES = Path(os.environ.get("KHO_BENCH_DATABASES", "/nonexistent"))  # See bench/compare.


def _installed(name):
    """Returns the program that install-deps has fetched, or else the one in PATH."""
    return shutil.which(name, path=DATABASES / "bin") or shutil.which(name) or name


class PostgreSQL(Cluster):
    """A primary, which is the first replica, and two standbys."""

    profile, program, generator = "postgresql", _installed("postgres"), "postgresql_load"
    generator_tools = (generator,)
    data_files = "server?/base/*/*"
    PASSWORD = secrets.token_hex(16)  # Clusters that run side by side share the environment.
    SSL_MODE = "disable"
    SETTINGS = {
        "listen_addresses": HOST,
        "unix_socket_directories": "",
        "synchronous_standby_names": "ANY 1 (server0, server1, server2)",
        "dynamic_shared_memory_type": "mmap",  # A killed server then leaves nothing in /dev/shm.
        # Speed. No checkpoint falls into a run, and later runs overwrite the WAL files of earlier ones.
        "shared_buffers": "1GB",
        "wal_buffers": "64MB",
        "min_wal_size": "2GB",
        "max_wal_size": "8GB",
        "checkpoint_timeout": "1d",
        "enable_seqscan": "off",  # A new table has no statistics.
        "plan_cache_mode": "force_generic_plan",  # Otherwise each query of few keys would be planned again.
        "jit": "off",
        # A run of kho ends before its compaction starts, so PostgreSQL does not vacuum or keep statistics for that.
        "autovacuum": "off",
        "track_counts": "off",
        "track_activities": "off",
        "update_process_title": "off",
        # Failover and suspension.
        "wal_retrieve_retry_interval": "10ms",
        "wal_sender_timeout": 0,
        "wal_receiver_timeout": 0,
    }

    def __init__(self, directory, bin_dir):
        super().__init__(directory, bin_dir)
        for name in [name for name in os.environ if name.startswith("PG")]:  # They may name a real server.
            del os.environ[name]
        os.environ.update(PGHOST=HOST, PGDATABASE="postgres", PGUSER="bench", PGPASSWORD=self.PASSWORD, PGSSLMODE=self.SSL_MODE)
        for name in "PGSSLCERT", "PGSSLROOTCERT":  # The standbys may be unable to read this user's home directory.
            os.environ[name] = str(self.directory / "none")
        self.ports = {}  # by process
        self.account = {}  # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self.account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

    def _reachable_programs(self):
        """Returns the directory of the server's programs. If its user cannot reach them, as under /root, this copies them."""
        programs = Path(self.program).resolve().parent
        if not self.account or subprocess.run(["test", "-x", programs / "postgres"], check=False, **self.account).returncode == 0:
            return programs
        copy = self.directory.parent / "postgresql"
        if not copy.exists():
            shutil.copytree(DATABASES, copy, symlinks=True)
            run("chmod", "-R", "a+rX", copy)
        return copy / "bin"

    def _start_servers(self):
        if self.account:
            for path in self.directory.parent, self.directory:
                path.chmod(0o711)
            os.chown(self.data, self.account["user"], self.account["group"])
        self.data.chmod(0o700)
        programs = self._reachable_programs()
        run("sh", "-ec", """
            cd "$0" || { echo "the user $(id -un) cannot enter $0; set TMPDIR to a public directory" >&2; exit 1; }
            echo "$PGPASSWORD" >password
            "$1/initdb" --no-sync --no-locale --auth md5 --username "$PGUSER" --pwfile password server0
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=bench \\
                -keyout server0/server.key -out server0/server.crt
            for number in $(seq "$2"); do cp -a server0 server$number; touch server$number/standby.signal; done
            """, self.data, programs, self.copies - 1, **self.account)
        ports = servers.free_ports(self.copies)
        # A standby follows whichever server is the primary.
        primary = f"host={','.join([HOST] * self.copies)} port={','.join(map(str, ports))} target_session_attrs=primary"
        for number, port in enumerate(ports):
            name = f"server{number}"
            settings = {**self.SETTINGS, "port": port, "cluster_name": name, "primary_conninfo": primary}
            argv = [programs / "postgres", "-D", self.data / name, *(f"--{key}={value}" for key, value in settings.items())]
            self.replicas.append(self._start(name, argv, cwd="/", **self.account))
        self.ports = dict(zip(self.replicas, ports))
        self.at = ",".join(f"{HOST}:{port}" for port in ports)
        self._wait_for_standbys()

    def _query(self, server, sql):
        return run(_installed("psql"), "--no-psqlrc", "--tuples-only", "--no-align", "--port", self.ports[server],
                   "--command", sql).decode().strip()

    def _wait_for_standbys(self):
        """Waits until all standbys have replayed the primary's WAL."""
        def have_caught_up():
            with contextlib.suppress(RuntimeError):  # The primary is starting.
                return self._query(self.replicas[0], "SELECT count(*) FROM pg_stat_replication WHERE sync_state = "
                                   "'quorum' AND replay_lsn >= pg_current_wal_flush_lsn()") == str(len(self.replicas) - 1)

        self._wait_until(have_caught_up)

    def _choose_victim(self, role):
        return self.replicas[0 if role == "leader" else -1]

    def _kill(self, victim):
        """If the primary is killed, this promotes the standby that has the most WAL. It acts like a
        failover manager that needs no time to detect the failure."""
        def received(standby):
            return int(self._query(standby, "SELECT pg_last_wal_receive_lsn() - '0/0'"))

        was_primary = victim is self.replicas[0]
        super()._kill(victim)
        if was_primary:
            self.replicas.sort(key=received, reverse=True)
            self._query(self.replicas[0], "SELECT pg_promote(wait => false)")

    def _stop(self, processes):
        """Also removes the System V memory segment that a killed server leaves. Its id ends line 7 of
        the server's lock file."""
        super()._stop(processes)
        for path in self.data.glob("server?/postmaster.pid"):
            lines = path.read_text().splitlines()
            if len(lines) >= 7 and any(lines[0] == str(process.pid) for process in processes):
                subprocess.run(["ipcrm", "--shmem-id", *lines[6].split()[1:]], capture_output=True, check=False)

    def _measure_and_delete(self, old_sizes, deferred_bytes):
        self._wait_for_standbys()
        growth = super()._measure_and_delete(old_sizes, deferred_bytes)

        # A checkpoint frees the WAL files for reuse. A standby can make one only after it has replayed the primary's.
        if growth > 0:
            primary, *standbys = self.replicas
            self._query(primary, "CHECKPOINT")
            self._wait_for_standbys()
            for standby in standbys:
                self._query(standby, "CHECKPOINT")
        return growth


class SecuredPostgreSQL(PostgreSQL):
    """The client and the standbys require TLS. Unlike kho, the servers neither audit nor encrypt their files."""

    SSL_MODE = "require"
    SETTINGS = {**PostgreSQL.SETTINGS, "ssl": "on"}

    def measure(self, options, *arguments):
        """With --pgbouncer N, the calls share N sessions. Like a host relay, the pooler has TLS only towards the server."""
        named = dict(zip(options[::2], options[1::2]))
        if "--pgbouncer" not in named:
            return super().measure(options, *arguments)

        port, = servers.free_ports(1)
        pooler = self._start("pgbouncer", ["pgbouncer", self._configure_pooler(port, named)], cwd="/", **self.account)
        try:
            self._wait_for_ports([port])
            return super().measure(["--at", f"{HOST}:{port}", *options], *arguments)  # The first --at counts.
        finally:
            self._stop([pooler])

    def _configure_pooler(self, port, named):
        """Returns the path of a new configuration. The pooler makes the settings of the sessions itself."""
        settings = {"client_min_messages": "warning", **{name[2:]: value for name, value in named.items() if "_" in name}}
        query = "; ".join(f"SET {name} = {value}" for name, value in settings.items())
        version = tuple(map(int, re.findall(rb"\d+", run("pgbouncer", "--version"))[:2]))
        path = self.data / "pgbouncer.ini"
        path.write_text("\n".join([
            "[databases]",
            f"postgres = host={HOST} port={self.ports[self.replicas[0]]} user=bench password={os.environ['PGPASSWORD']} "
            f"connect_query='{query}'",
            "[pgbouncer]", f"listen_addr = {HOST}", f"listen_port = {port}", "unix_socket_dir =",
            "auth_type = md5", f"auth_file = {self.data}/pgbouncer.users", "server_tls_sslmode = require",
            "pool_mode = transaction", f"default_pool_size = {named['--pgbouncer']}", "ignore_startup_parameters = options",
            "max_prepared_statements = 0" if version >= (1, 21) else "", ""]))  # The generator prepares each session.

        users = self.data / "pgbouncer.users"
        users.write_text(f'"bench" "{os.environ["PGPASSWORD"]}"\n')
        for file in (path, users) if self.account else ():
            os.chown(file, self.account["user"], self.account["group"])
        return path


class LonePostgreSQL(SecuredPostgreSQL):
    """A primary without standbys."""

    copies = 1
    SETTINGS = {**SecuredPostgreSQL.SETTINGS, "synchronous_standby_names": ""}


class UncachedPostgreSQL(SecuredPostgreSQL):
    """Like a node of kho, the primary caches only in its own memory: its tables are evicted from the page cache."""

    MEMORY_MIB, EVICTION_SECONDS = 192, 0.05
    SETTINGS = {**SecuredPostgreSQL.SETTINGS, "shared_buffers": f"{MEMORY_MIB}MB", "effective_io_concurrency": 16}

    def measure(self, *arguments):
        ended = threading.Event()
        threading.Thread(target=self._evict, args=[ended]).start()
        try:
            return super().measure(*arguments)
        finally:
            ended.set()

    def _evict(self, ended):
        while not ended.wait(self.EVICTION_SECONDS):
            for path in self.data.glob("server0/base/5/?????"):  # the tables and indexes of the database "postgres"
                with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Cassandra(Cluster):
    """Three nodes, of which each has every record. After a run in which one was killed, only that one
    is started again, so that the code of the others stays compiled."""

    profile, store, artifact = "cassandra", "CassandraStore", "cassandra-all"
    data_files = "node?/data/bench/*/snapshots/*/*.db"
    JVM_OPTIONS = [
        "-Xms2g", "-Xmx2g", "-Dcassandra-foreground=yes", "-Dcassandra.skip_wait_for_gossip_to_settle=0",
        "-Dcassandra.ring_delay_ms=1000",
        *(f"--add-opens={package}=ALL-UNNAMED" for package in (
            "java.base/java.lang", "java.base/java.lang.reflect", "java.base/java.util", "java.base/java.util.concurrent",
            "java.base/java.util.concurrent.atomic", "java.base/jdk.internal.ref", "java.rmi/sun.rmi.registry",
            "java.management/com.sun.jmx.remote.security", "jdk.management/com.sun.management.internal"))]

    def __init__(self, directory, bin_dir):
        super().__init__(directory, bin_dir)
        self.ports = []  # first those for clients, then those between the nodes

    def _start_servers(self):
        self.ports = self.ports or servers.free_ports(2 * COPIES)
        agent = next(self.target.glob("dependency/jamm-*.jar"))
        for number in range(len(self.replicas), COPIES):
            name = f"node{number}"
            path = self.data / f"{name}.yaml"
            path.write_text(json.dumps(self._settings(number)))
            self.replicas.append(self._start(name, self._java(
                *self.JVM_OPTIONS, f"-javaagent:{agent}", f"-Dcassandra.config={path.as_uri()}",
                f"-Dcassandra.storagedir={self.data / name}", "org.apache.cassandra.service.CassandraDaemon")))
        self._wait_for_ports(self.ports[:COPIES])
        self.at = f"{HOST}:{self.ports[0]}"

    def _settings(self, number):
        return {
            "listen_address": HOST,
            "rpc_address": HOST,
            "native_transport_port": self.ports[number],
            "storage_port": self.ports[COPIES + number],
            "seed_provider": [{"class_name": "org.apache.cassandra.locator.SimpleSeedProvider",
                               "parameters": [{"seeds": ",".join(f"{HOST}:{port}" for port in self.ports[COPIES:])}]}],
            "endpoint_snitch": "SimpleSnitch",
            "partitioner": "org.apache.cassandra.dht.Murmur3Partitioner",
            "num_tokens": 1,
            "initial_token": str((number - 1) * (2 ** 64 // COPIES)),
            # One sync of the commit log covers all writers that wait for it.
            "commitlog_sync": "batch",
            "concurrent_writes": 64,
            # These are the faster formats and protocols that Cassandra 5 recommends for new clusters.
            "storage_compatibility_mode": "NONE",
            "commitlog_disk_access_mode": "auto",
            "memtable": {"configurations": {"default": {"class_name": "TrieMemtable"}}},
            "memtable_allocation_type": "offheap_objects",
            "sstable": {"selected_format": "bti"},
            "paxos_variant": "v2",
            # Compression would only cost CPU time on loopback, and so would a warning per batch.
            "internode_compression": "none",
            "batch_size_warn_threshold": "1MiB",
            "batch_size_fail_threshold": "1MiB",
            "unlogged_batch_across_partitions_warn_threshold": 10000,
            # A JVM that is not yet warm must not cause a timeout.
            **{f"{kind}_timeout": "30s" for kind in (
                "request", "read_request", "range_request", "write_request", "cas_contention", "native_transport")},
        }

    def _measure_and_delete(self, old_sizes, _deferred_bytes):
        """Each node that drops a table flushes it and takes a snapshot, whose manifest is written last."""
        def snapshots():
            return len(list(self.data.glob("node?/data/bench/*/snapshots/*/manifest.json")))

        expected = snapshots() + (COPIES if len(self.replicas) == COPIES else 0)
        self._exchange("delete")
        self._wait_until(lambda: snapshots() >= expected)
        return self._growth(old_sizes)

    def _discard_servers(self):
        pass


class Etcd(Cluster):
    """Three members. The generator calls the leader, or a follower if the leader will be killed."""

    profile, store, program = "etcd", "EtcdStore", "etcd"
    data_files, single_use = "etcd?/member/*/*", True

    def _start_servers(self):
        members = servers.start_etcd(self.data, self.processes)
        self.addresses, self.replicas = list(members), list(members.values())
        self.at = self.addresses[0]

    def _choose_victim(self, _role):
        self.at = self.addresses[1]
        return self.replicas[0]


class Redis(Cluster):
    """A primary and two replicas, each of which syncs its log before it responds."""

    profile, store, program = "redis", "RedisStore", "redis-server"
    data_files, single_use = "redis?/appendonlydir/*", True
    # A new replica confirms writes without a sync until it has rewritten its log.
    READY = {"master_link_status:up", "aof_rewrites:1", "aof_rewrite_in_progress:0"}

    def _start_servers(self):
        ports = servers.free_ports(self.copies)
        for number, port in enumerate(ports):
            (directory := self.data / f"redis{number}").mkdir()
            self.replicas.append(self._start(directory.name, [
                self.program, "--bind", HOST, *self._settings(port), "--dir", directory, "--appendonly", "yes",
                "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", 0, "--repl-diskless-sync", "no",
                *(["--replicaof", HOST, ports[0]] if number > 0 else [])]))
            self._wait_for_ports([port])
        self._wait_until(lambda: all(map(self._is_ready, ports[1:])))
        self.at = f"{HOST}:{ports[0]}"

    def _settings(self, port):
        return ["--port", port]

    def _command_line(self):
        return ["redis-cli"]

    def _is_ready(self, port):
        return self.READY <= set(run(*self._command_line(), "-h", HOST, "-p", port, "INFO").decode().split())


class Valkey(Redis):
    """The same with TLS, also between the servers. A put is acknowledged after WAITAOF, when the primary and one replica have
    synced it. Unlike kho, the servers neither authenticate their clients, nor audit, nor encrypt their files."""

    profile, store, program, generator = "valkey", "", _installed("valkey-server"), "valkey_load"
    single_use = False
    READY = {"master_link_status:up"}  # WAITAOF counts a replica only once that has synced.

    def _start_servers(self):
        servers.create_certificate(self.data / "valkey.key", self.data / "valkey.crt")
        super()._start_servers()
        self.at += f" --replicas {self.copies - 1}"

    def _settings(self, port):
        certificate = self.data / "valkey.crt"
        return ["--port", 0, "--tls-port", port, "--tls-key-file", self.data / "valkey.key", "--tls-cert-file", certificate,
                "--tls-ca-cert-file", certificate, "--tls-auth-clients", "no", "--tls-replication", "yes",
                # A replica must stay connected if it lags or has been suspended.
                "--client-output-buffer-limit", "replica 0 0 0", "--repl-timeout", SUSPENSION_MS_MAX // 1000]

    def _command_line(self):
        return [_installed("valkey-cli"), "--tls", "--cacert", self.data / "valkey.crt"]


class LoneValkey(Valkey):
    """A primary without replicas."""

    copies = 1
