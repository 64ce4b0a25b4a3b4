import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The load generator for all peers but PostgreSQL: Load RECORDS_FILE STORE_CLASS. It writes to a new
 * store in a closed loop. Then it counts the stored records, and reads back a sample. One process
 * does many runs, so that its code stays compiled. For each run, cluster.py and this program exchange
 * these lines:
 *
 * <pre>
 *   in:  --NAME VALUE ...   at (the servers), seconds, warmup, inflight, batch, ...
 *   out: begin              the measurement window starts
 *   out: end                it ends
 *   out: {"rate": ...}      the result
 *   in:  delete             the store's files have been measured
 *   out: deleted
 * </pre>
 *
 * With "--records N", it writes that many records first, and then measures random reads of them.
 * With "--keys N", it writes the first N records again and again.
 * With "--retry yes", it repeats a failed write, whose latency counts from the first attempt. It
 * then reads back every record instead of counting them, because a scan may wait for a killed server.
 * The callback of a request starts the next one, which saves a thread switch. With "--feeder yes", a
 * separate thread starts them, so that compressing and sending overlap.
 *
 * <p>Any other failed request, or a missing or wrong record, ends the program with exit code 1.
 */
final class Load {
    /** The sample has between this many records and twice as many, if that many were written. */
    private static final int SAMPLE_RECORDS = 2048;
    /** The sample consists of ranges of 2^9 records, because a log reads whole batches. */
    private static final int RANGE_BITS = 9;
    private static final Executor RETRIES = CompletableFuture.delayedExecutor(2, TimeUnit.MILLISECONDS);

    private final Records records;
    private final Store store;
    private final int inflight;
    private final int batch;
    private final int readRecords;
    private final int keys;
    private final boolean chained;
    private final boolean retries;
    private final Semaphore idleSlots;
    private final AtomicLong nextNumber = new AtomicLong();
    private volatile boolean measuring;
    private volatile boolean stopping;

    // The lock of this object protects the remaining fields.
    private int[] latenciesUs = new int[1 << 22];
    private int measured;
    /** The longest latency of all requests that were in flight at any time in the window. */
    private long longestUs;
    /** The sampled entries: the number of the first record, by the entry's position. */
    private final TreeMap<Long, Long> sample = new TreeMap<>();
    /** A range is sampled if none of these bits is set in its index. */
    private long skipMask;

    private Load(Records records, Store store, Options options) {
        this.records = records;
        this.store = store;
        inflight = options.inflight();
        batch = options.batch();
        readRecords = options.number("records", 0);
        keys = options.number("keys", Integer.MAX_VALUE);
        chained = !options.is("feeder");
        retries = options.is("retry");
        idleSlots = new Semaphore(inflight);
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> die(error));
        PrintStream out = System.out;
        System.setOut(System.err); // Libraries log to standard output.
        Records records = new Records(Path.of(args[0]));
        var constructor = Class.forName(args[1]).getDeclaredConstructor(Records.class, Options.class);
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            Options options = Options.parse(line);
            Store store = (Store) constructor.newInstance(records, options);
            new Load(records, store, options).run(options, out);
            in.readLine();
            store.delete();
            out.println("deleted");
        }
        System.exit(0);
    }

    private static void die(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private void run(Options options, PrintStream out) throws Exception {
        while (nextNumber.get() < readRecords) {
            idleSlots.acquire();
            write(nextNumber.getAndAdd(batch), idleSlots::release);
        }
        awaitRequests();
        Thread feeder = new Thread(this::feed);
        feeder.start();
        sleep(options.text("warmup"));
        long beginNs = System.nanoTime();
        measuring = true;
        out.println("begin");
        do { // A disk that stalls must not leave the window empty.
            sleep(options.text("seconds"));
        } while (isEmpty());
        stopping = true;
        measuring = false;
        double seconds = (System.nanoTime() - beginNs) / 1e9;
        out.println("end");
        feeder.join();
        awaitRequests();
        readBack();
        out.println(result(seconds));
    }

    private void awaitRequests() throws InterruptedException {
        idleSlots.acquire(inflight);
        idleSlots.release(inflight);
    }

    private synchronized boolean isEmpty() {
        return measured == 0;
    }

    private static void sleep(String seconds) throws InterruptedException {
        Thread.sleep(Math.round(Double.parseDouble(seconds) * 1000));
    }

    private void feed() {
        do {
            idleSlots.acquireUninterruptibly();
            for (int idle = 1 + idleSlots.drainPermits(); idle > 0; idle--) {
                request();
            }
        } while (!chained && !stopping);
    }

    private void request() {
        long beganNs = System.nanoTime();
        Runnable next = () -> {
            count((System.nanoTime() - beganNs) / 1000);
            if (chained && !stopping) {
                request();
            } else {
                idleSlots.release();
            }
        };
        if (readRecords == 0) {
            write(nextNumber.getAndAdd(batch) % keys, next);
            return;
        }
        store.readRandom(readRecords, (position, error) -> {
            if (error != null) {
                die(error);
            }
            next.run();
        });
    }

    private void write(long first, Runnable next) {
        store.write(first, (position, error) -> {
            if (error == null) {
                addToSample(first, position);
                next.run();
            } else if (retries) {
                RETRIES.execute(() -> write(first, next));
            } else {
                die(error);
            }
        });
    }

    private synchronized void count(long latencyUs) {
        if (measuring || stopping) {
            longestUs = Math.max(longestUs, latencyUs);
        }
        if (measuring) {
            if (measured == latenciesUs.length) {
                latenciesUs = Arrays.copyOf(latenciesUs, 2 * measured);
            }
            latenciesUs[measured++] = (int) latencyUs;
        }
    }

    private synchronized void addToSample(long first, long position) {
        if (!isSampled(first)) {
            return;
        }
        sample.put(position, first);
        if (!retries && sample.size() * batch > 2 * SAMPLE_RECORDS) {
            skipMask = 2 * skipMask + 1;
            sample.values().removeIf(number -> !isSampled(number));
        }
    }

    private boolean isSampled(long number) {
        return (number >> RANGE_BITS & skipMask) == 0;
    }

    private synchronized void readBack() throws Exception {
        long acknowledged = Math.min(nextNumber.get(), keys) / batch;
        long stored = retries ? acknowledged : store.seal();
        if (stored != acknowledged) {
            throw new IllegalStateException(
                    "the store has " + stored + " entries, but " + acknowledged + " were acknowledged");
        }
        byte[] expected = new byte[batch * Records.BYTES];
        Map<Long, byte[]> entries = Map.of();
        for (Map.Entry<Long, Long> sampled : sample.entrySet()) {
            long position = sampled.getKey();
            if (!entries.containsKey(position)) {
                entries = store.readFrom(position);
            }
            if (!Arrays.equals(entries.get(position), records.fill(expected, sampled.getValue()))) {
                throw new IllegalStateException(
                        "entry " + position + " is missing or differs from what was written");
            }
        }
    }

    private synchronized String result(double seconds) {
        Arrays.sort(latenciesUs, 0, measured);
        return String.format(Locale.ROOT,
                "{\"rate\": %f, \"records\": %d, \"p50\": %d, \"p99\": %d, \"p999\": %d, \"max\": %d,"
                        + " \"stored\": %d, \"read_back\": %d, \"deferred\": %d}",
                (double) measured * batch / seconds, (long) measured * batch, percentile(50),
                percentile(99), percentile(99.9), longestUs, nextNumber.get(), sample.size() * batch,
                store.deferredBytes());
    }

    private int percentile(double percent) {
        return latenciesUs[(int) (measured * percent / 100)];
    }
}
