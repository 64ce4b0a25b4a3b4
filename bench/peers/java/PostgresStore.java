import java.nio.ByteBuffer;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * A table in PostgreSQL, on whichever server in --at is the primary. All statements are prepared. A
 * batch of puts is one transaction: the driver merges them into statements of up to 128 rows, and
 * pipelines those. A batch of gets is one query.
 */
final class PostgresStore extends Table {
    private static final String SETTINGS = "?targetServerType=primary&hostRecheckSeconds=0"
            + "&prepareThreshold=1&reWriteBatchedInserts=true&sslmode=" + System.getenv("PGSSLMODE");
    private static final int PRELOAD_BATCH = 1024;

    private final Connections<Connection> connections;
    private final String insert = "INSERT INTO records VALUES (?, ?) ON CONFLICT (key) DO "
            + (conditional ? "NOTHING" : "UPDATE SET value = excluded.value");

    PostgresStore(Records records, Options options) throws Exception {
        super(records, options);
        String url = "jdbc:postgresql://" + options.text("at") + "/postgres" + SETTINGS;
        connections = new Connections<>(options.inflight(),
                () -> DriverManager.getConnection(url, System.getenv("PGUSER"), System.getenv("PGPASSWORD")));
        execute("CREATE TABLE records (key bytea PRIMARY KEY, value bytea NOT NULL)");
    }

    private void execute(String sql) {
        connections.submit(connection -> connection.createStatement().execute(sql)).join();
    }

    /** Also does the work that the first reads would otherwise do: it sets hint bits and writes dirty pages. */
    @Override
    public long preload(long count) {
        for (long first = 0; first < count; first += PRELOAD_BATCH) {
            putRange(first, Math.min(first + PRELOAD_BATCH, count)).join();
        }
        execute("VACUUM records");
        execute("CHECKPOINT");
        return count;
    }

    @Override
    CompletableFuture<?> put(byte[][] keys, byte[][] values) {
        return connections.submit(connection -> {
            // The connection caches the prepared statement.
            try (PreparedStatement statement = connection.prepareStatement(insert)) {
                for (int i = 0; i < keys.length; i++) {
                    statement.setBytes(1, keys[i]);
                    statement.setBytes(2, values[i]);
                    statement.addBatch();
                }
                return statement.executeBatch();
            }
        });
    }

    @Override
    CompletableFuture<List<byte[]>> get(byte[][] keys) {
        return connections.submit(connection -> {
            try (PreparedStatement query = connection.prepareStatement("SELECT * FROM records WHERE key = ANY (?)")) {
                query.setObject(1, keys);
                Map<ByteBuffer, byte[]> found = new HashMap<>();
                for (ResultSet rows = query.executeQuery(); rows.next(); ) {
                    found.put(ByteBuffer.wrap(rows.getBytes(1)), rows.getBytes(2));
                }
                return Arrays.stream(keys).map(key -> found.get(ByteBuffer.wrap(key))).toList();
            }
        });
    }

    @Override
    long count() {
        return connections.submit(connection -> {
            ResultSet rows = connection.createStatement().executeQuery("SELECT count(*) FROM records");
            rows.next();
            return rows.getLong(1);
        }).join();
    }

    @Override
    public void delete() throws Exception {
        execute("DROP TABLE records");
        connections.close();
    }
}
