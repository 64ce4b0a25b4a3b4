import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.LongStream;

/**
 * A store that reads by key. An entry is a batch of consecutive records, so its position follows
 * from their numbers. With "--conditional yes", a put stores a record only if its key is absent.
 */
abstract class Table implements Store {
    private static final int READ_BACK_RECORDS = 512;

    private final Records records;
    private final int batch;
    final boolean conditional;

    Table(Records records, Options options) {
        this.records = records;
        batch = options.batch();
        conditional = options.is("conditional");
    }

    /** Starts to store the records. The future completes once they are durable on two replicas. */
    abstract CompletableFuture<?> put(byte[][] keys, byte[][] values);

    /** Starts to read the values of the keys, in their order. A missing value is null. */
    abstract CompletableFuture<List<byte[]>> get(byte[][] keys);

    /** Returns the number of stored records. */
    abstract long count() throws Exception;

    /** Combines the results of separate requests, which may be null. */
    static <T> CompletableFuture<List<T>> all(List<CompletableFuture<T>> requests) {
        return CompletableFuture.allOf(requests.toArray(CompletableFuture[]::new))
                .thenApply(done -> requests.stream().map(CompletableFuture::join).toList());
    }

    private record Batch(byte[][] keys, byte[][] values) {}

    private Batch generate(LongStream numbers) {
        long[] all = numbers.toArray();
        Batch made = new Batch(new byte[all.length][Records.KEY_BYTES], new byte[all.length][Records.VALUE_BYTES]);
        for (int i = 0; i < all.length; i++) {
            records.copy(all[i], made.keys[i], 0, made.values[i], 0);
        }
        return made;
    }

    @Override
    public void write(long first, Callback callback) {
        Batch entry = generate(LongStream.range(first, first + batch));
        put(entry.keys, entry.values).whenComplete((result, error) -> callback.completed(first / batch, error));
    }

    @Override
    public void readRandom(long count, Callback callback) {
        Batch expected = generate(ThreadLocalRandom.current().longs(batch, 0, count));
        get(expected.keys).thenAccept(values -> {
            if (!Arrays.deepEquals(values.toArray(), expected.values)) {
                throw new IllegalStateException("a record is missing or differs from what was written");
            }
        }).whenComplete((result, error) -> callback.completed(0, error));
    }

    @Override
    public long seal() throws Exception {
        return count() / batch;
    }

    @Override
    public Map<Long, byte[]> readFrom(long position) {
        long end = position + Math.max(1, READ_BACK_RECORDS / batch);
        byte[][] keys = generate(LongStream.range(position * batch, end * batch)).keys;
        List<byte[]> values = get(keys).join();
        Map<Long, byte[]> entries = new HashMap<>();
        for (int i = 0; i < keys.length; i++) {
            if (values.get(i) != null && values.get(i).length == Records.VALUE_BYTES) {
                byte[] entry = entries.computeIfAbsent(position + i / batch, at -> new byte[batch * Records.BYTES]);
                int offset = i % batch * Records.BYTES;
                System.arraycopy(keys[i], 0, entry, offset, Records.KEY_BYTES);
                System.arraycopy(values.get(i), 0, entry, offset + Records.KEY_BYTES, Records.VALUE_BYTES);
            }
        }
        return entries;
    }
}
