import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/** A log that makes up its entries, for compare_logs_test.py. "--fault" selects what it does wrong. */
record FaultyLog(Records records, String fault, int batch, AtomicLong size) implements Log {
    public static void main(String[] args) throws Exception {
        Records records = new Records(Path.of(args[0]));
        LogLoad.serve(records, options ->
                new FaultyLog(records, options.get("fault"), LogLoad.batch(options), new AtomicLong()));
    }

    @Override
    public void append(long first, Callback callback) {
        LockSupport.parkNanos(100_000);
        callback.appended(size.getAndIncrement(), null);
    }

    @Override
    public long seal() {
        return size.get() - (fault.equals("truncated") ? 1 : 0);
    }

    @Override
    public Map<Long, byte[]> readFrom(long position) {
        byte[] entry = records.fill(new byte[batch * Records.BYTES], position * batch);
        if (fault.equals("corrupt")) {
            entry[entry.length - 1] ^= 1;
        }
        return fault.equals("missing") ? Map.of() : Map.of(position, entry);
    }

    @Override
    public void delete() {}
}
