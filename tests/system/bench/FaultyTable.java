import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/** A table in memory, for compare_load_test.py. "--fault" selects what it does wrong. */
final class FaultyTable extends Table {
    private static final int OUTAGE_PUTS = 100;

    private final Map<ByteBuffer, byte[]> stored = new ConcurrentHashMap<>();
    private final AtomicInteger puts = new AtomicInteger();
    private final Connections<AutoCloseable> connections;
    private final String fault;

    FaultyTable(Records records, Options options) throws Exception {
        super(records, options);
        fault = options.text("fault");
        connections = new Connections<>(options.inflight(), () -> () -> {});
    }

    @Override
    CompletableFuture<?> put(byte[][] keys, byte[][] values) {
        return connections.submit(connection -> {
            LockSupport.parkNanos(1_000_000);
            if (fault.equals("outage") && puts.incrementAndGet() <= OUTAGE_PUTS) {
                throw new IllegalStateException("the server is down");
            }
            for (int i = 0; i < keys.length; i++) {
                values[i][values[i].length - 1] ^= fault.equals("corrupt") ? 1 : 0;
                stored.put(ByteBuffer.wrap(keys[i]), values[i]);
            }
            return null;
        });
    }

    @Override
    CompletableFuture<List<byte[]>> get(byte[][] keys) {
        return connections.submit(connection -> Arrays.stream(keys)
                .map(key -> fault.equals("missing") ? null : stored.get(ByteBuffer.wrap(key))).toList());
    }

    @Override
    long count() {
        return stored.size() - (fault.equals("truncated") ? 1 : 0);
    }

    @Override
    public void delete() throws Exception {
        connections.close();
    }
}
