import com.datastax.oss.driver.api.core.ConsistencyLevel;
import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.DriverException;
import com.datastax.oss.driver.api.core.config.DriverConfigLoader;
import com.datastax.oss.driver.api.core.cql.AsyncResultSet;
import com.datastax.oss.driver.api.core.cql.BatchStatement;
import com.datastax.oss.driver.api.core.cql.BatchType;
import com.datastax.oss.driver.api.core.cql.BatchableStatement;
import com.datastax.oss.driver.api.core.cql.PreparedStatement;
import com.datastax.oss.driver.api.core.cql.SimpleStatement;
import com.datastax.oss.driver.api.core.metadata.Node;
import com.datastax.oss.protocol.internal.util.Bytes;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * A table in Cassandra, which is written and read with QUORUM and prepared statements. A conditional
 * put is a lightweight transaction. A batch of puts is an unlogged batch.
 */
final class CassandraStore extends Table {
    private static final int NODES = 3;
    /** The driver needs no token map, because every node has every record. It sends no heartbeat while suspended. */
    private static final String SETTINGS = """
            datastax-java-driver {
              basic.contact-points = ["%s"]
              basic.load-balancing-policy.local-datacenter = datacenter1
              basic.request { consistency = QUORUM, timeout = 60 s, default-idempotence = true }
              advanced.connection { init-query-timeout = 60 s, max-requests-per-connection = 4096 }
              advanced.control-connection.schema-agreement { interval = 20 ms, timeout = 60 s }
              advanced.metadata { schema.enabled = false, token-map.enabled = false }
              advanced.reconnection-policy { base-delay = 100 ms, max-delay = 1 s }
              advanced.heartbeat.interval = 1 day
              advanced.request.log-warnings = false
              advanced.netty.io-group { size = 1, shutdown.quiet-period = 0 }
              advanced.netty.admin-group.shutdown.quiet-period = 0
            }""";

    private final CqlSession session;
    /** The name is new, so that a run cannot see the Paxos state of an earlier one. */
    private final String table = "bench.records" + System.nanoTime();
    private final PreparedStatement insert;
    private final PreparedStatement select;
    private final boolean losesNode;

    CassandraStore(Records records, Options options) throws InterruptedException {
        super(records, options);
        losesNode = options.is("retry");
        session = CqlSession.builder()
                .withConfigLoader(DriverConfigLoader.fromString(SETTINGS.formatted(options.text("at")))).build();
        session.execute("CREATE KEYSPACE IF NOT EXISTS bench"
                + " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
        // Until a new table has statistics, a get would wait for a lost node instead of asking the third one.
        session.execute("CREATE TABLE " + table + " (key blob PRIMARY KEY, value blob)"
                + (losesNode ? " WITH speculative_retry = 'ALWAYS'" : ""));
        while (!isReady()) {
            Thread.sleep(100);
        }
        insert = session.prepare(
                "INSERT INTO " + table + " (key, value) VALUES (?, ?)" + (conditional ? " IF NOT EXISTS" : ""));
        select = session.prepare("SELECT value FROM " + table + " WHERE key = ?");
    }

    /** Returns true if every node has the table and reaches the other two. */
    private boolean isReady() {
        Collection<Node> nodes = session.getMetadata().getNodes().values();
        SimpleStatement probe = SimpleStatement.newInstance("SELECT key FROM " + table + " WHERE key = 0x00");
        try {
            nodes.forEach(node -> session.execute(probe.setNode(node).setConsistencyLevel(ConsistencyLevel.ALL)));
            return nodes.size() == NODES;
        } catch (DriverException notYet) {
            return false;
        }
    }

    @Override
    CompletableFuture<?> put(byte[][] keys, byte[][] values) {
        List<BatchableStatement<?>> puts = new ArrayList<>();
        for (int i = 0; i < keys.length; i++) {
            puts.add(insert.bind(ByteBuffer.wrap(keys[i]), ByteBuffer.wrap(values[i])));
        }
        return session.executeAsync(puts.size() == 1 ? puts.get(0) : BatchStatement.newInstance(BatchType.UNLOGGED, puts))
                .toCompletableFuture();
    }

    @Override
    CompletableFuture<List<byte[]>> get(byte[][] keys) {
        return all(Arrays.stream(keys)
                .map(key -> session.executeAsync(select.bind(ByteBuffer.wrap(key))).toCompletableFuture()
                        .thenApply(AsyncResultSet::one)
                        .thenApply(row -> row == null ? null : Bytes.getArray(row.getByteBuffer(0))))
                .toList());
    }

    /** This reads the keys page by page, because count(*) times out on a large table. */
    @Override
    long count() {
        return session.execute("SELECT key FROM " + table).all().size();
    }

    /** The nodes flush a table and take a snapshot before they drop it. A schema change would wait for a lost node. */
    @Override
    public void delete() {
        if (!losesNode) {
            session.execute("DROP TABLE " + table);
        }
        session.close();
    }
}
