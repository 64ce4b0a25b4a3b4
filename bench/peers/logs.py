"""Runs the replicated logs Kafka and BookKeeper."""

import os

import servers
from cluster import HOST, SUSPENSION_MS_MAX, Cluster
from script import run

MIB = 1 << 20


class Kafka(Cluster):
    """Three brokers. The first is also the only controller, which takes no part in a write."""

    profile, artifact, store = "kafka", "kafka-clients", "KafkaStore"
    data_files = "broker?/records-*/*.log"
    CLUSTER_ID = "kho-bench-compare-0000"
    PROTOCOL = "PLAINTEXT"

    def _start_servers(self):
        controller, *ports = servers.free_ports(4)
        for number, port in enumerate(ports, 1):
            name = f"broker{number}"
            path = self._settings_file(name, self._settings(number, port, controller))
            run(*self._java("kafka.tools.StorageTool", "format", "--cluster-id", self.CLUSTER_ID, "--config", path))
            self.replicas.append(self._start(name, self._java("kafka.Kafka", path)))
        self._wait_for_ports(ports)
        self.at = f"{HOST}:{ports[0]}"

    def _settings(self, number, port, controller):
        listener = f"{self.PROTOCOL}://{HOST}:{port}"
        return {
            "node.id": number,
            "process.roles": "broker,controller" if number == 1 else "broker",
            "listeners": f"{listener},CONTROLLER://{HOST}:{controller}" if number == 1 else listener,
            "advertised.listeners": listener,
            "inter.broker.listener.name": self.PROTOCOL,
            "listener.security.protocol.map": f"CONTROLLER:PLAINTEXT,{self.PROTOCOL}:{self.PROTOCOL}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{HOST}:{controller}",
            "log.dirs": self.data / f"broker{number}",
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

    def _measure_and_delete(self, old_sizes, deferred_bytes):
        growth = super()._measure_and_delete(old_sizes, deferred_bytes)
        self._wait_until(lambda: not self._file_sizes())
        return growth


class SecuredKafka(Kafka):
    """The client and the followers use the JVM's TLS. Unlike kho, the brokers neither authenticate their clients, nor audit,
    nor encrypt their files."""

    PROTOCOL = "SSL"

    def _start_servers(self):
        key, certificate = self.data / "broker.key", self.data / "broker.crt"
        servers.create_certificate(key, certificate)
        (self.data / "broker.pem").write_bytes(key.read_bytes() + certificate.read_bytes())
        super()._start_servers()
        self.at += f" --trust {certificate}"

    def _settings(self, number, port, controller):
        return {
            **super()._settings(number, port, controller),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.data / "broker.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.data / "broker.crt",
        }


class BookKeeper(Cluster):
    """Three bookies, and one ZooKeeper server, which takes no part in a write and is not measured."""

    profile, artifact, store = "bookkeeper", "bookkeeper-server", "BookKeeperStore"
    data_files = "ledgers?/current/*.log"

    def _start_servers(self):
        zookeeper, *ports = servers.free_ports(4)
        self._start("zookeeper", self._java("org.apache.zookeeper.server.ZooKeeperServerMain", self._settings_file(
            "zookeeper", {"dataDir": self.data / "zookeeper", "clientPortAddress": HOST,
                          "clientPort": zookeeper, "maxSessionTimeout": SUSPENSION_MS_MAX})))
        self._wait_for_ports([zookeeper])
        uri = f"zk+hierarchical://{HOST}:{zookeeper}/ledgers"
        paths = [self._settings_file(f"bookie{number}", self._settings(number, port, uri))
                 for number, port in enumerate(ports, 1)]
        run(*self._java("org.apache.bookkeeper.bookie.BookieShell", "-conf", paths[0], "initnewcluster"))
        self.replicas = [self._start(path.stem, self._java("org.apache.bookkeeper.server.Main", "--conf", path))
                         for path in paths]
        # A bookie listens before it has registered itself.
        self._wait_until(lambda: all("Started component" in path.with_suffix(".out").read_text() for path in paths))
        self.at = f"{uri} --session-timeout-ms {SUSPENSION_MS_MAX}"

    def _settings(self, number, port, uri):
        return {
            "metadataServiceUri": uri,
            "zkTimeout": SUSPENSION_MS_MAX,
            "bookiePort": port,
            "listeningInterface": "lo",
            "advertisedAddress": HOST,
            "allowLoopback": "true",
            "autoRecoveryDaemonEnabled": "false",
            "journalDirectories": self.data / f"journal{number}",
            "ledgerDirectories": self.data / f"ledgers{number}",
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


class SecuredBookKeeper(BookKeeper):
    """The bookies accept only clients that use TLS, through Netty's native library. Unlike kho, they neither
    authenticate their clients, nor audit, nor encrypt their files."""

    def _start_servers(self):
        servers.create_certificate(self.data / "bookie.key", self.data / "bookie.crt")
        super()._start_servers()
        self.at += f" --trust {self.data / 'bookie.crt'}"

    def _settings(self, number, port, uri):
        return {
            **super()._settings(number, port, uri),
            "tlsProviderFactoryClass": "org.apache.bookkeeper.tls.TLSContextFactory",
            "tlsProvider": "OpenSSL",
            "onlySecureClientsAllowed": "true",
            "tlsKeyStoreType": "PEM",
            "tlsKeyStore": self.data / "bookie.key",
            "tlsCertificatePath": self.data / "bookie.crt",
        }
