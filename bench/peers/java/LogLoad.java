import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The common part of the load generators for Kafka and BookKeeper. It appends to a new log in a
 * closed loop, and then reads back a sample. One process does many runs, so that its code stays
 * compiled. For each run, logs.py and this program exchange these lines:
 *
 * <pre>
 *   in:  --NAME VALUE ...   seconds, warmup, inflight (entries), batch (records per entry), ...
 *   out: begin              the measurement window starts
 *   out: end                it ends
 *   out: {"rate": ...}      the result
 *   in:  delete             the log's files have been measured
 *   out: deleted
 * </pre>
 *
 * With "--chained yes", the callback of an append starts the next one, which saves a thread switch.
 * Otherwise a separate thread starts them, so that compressing and sending overlap.
 *
 * <p>A failed append or a missing or wrong record ends the program with exit code 1.
 */
final class LogLoad {
    interface LogFactory {
        Log create(Map<String, String> options) throws Exception;
    }

    /** The sample has between this many records and twice as many, if that many were written. */
    private static final int SAMPLE_RECORDS = 10_000;
    /** The sample consists of ranges of 2^9 records, because a log reads whole batches. */
    private static final int RANGE_BITS = 9;

    private final Records records;
    private final Log log;
    private final int inflight;
    private final int batch;
    private final boolean chained;
    private final Semaphore idleSlots;
    private final AtomicLong nextNumber = new AtomicLong();
    private volatile boolean measuring;
    private volatile boolean stopping;

    // The lock of this object protects the remaining fields.
    private int[] latenciesUs = new int[1 << 22];
    private int measured;
    /** The sampled entries: the number of the first record, by the entry's position. */
    private final TreeMap<Long, Long> sample = new TreeMap<>();
    /** A range is sampled if none of these bits is set in its index. */
    private long skipMask;

    private LogLoad(Records records, Log log, Map<String, String> options) {
        this.records = records;
        this.log = log;
        inflight = Integer.parseInt(options.get("inflight"));
        batch = batch(options);
        chained = "yes".equals(options.get("chained"));
        idleSlots = new Semaphore(inflight);
    }

    static int batch(Map<String, String> options) {
        return Integer.parseInt(options.getOrDefault("batch", "1"));
    }

    /** Does the runs that standard input asks for, and never returns. */
    static void serve(Records records, LogFactory factory) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> die(error));
        PrintStream out = System.out;
        System.setOut(System.err); // Libraries log to standard output.
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            Map<String, String> options = parse(line);
            Log log = factory.create(options);
            new LogLoad(records, log, options).run(options, out);
            in.readLine();
            log.delete();
            out.println("deleted");
        }
        System.exit(0);
    }

    private static void die(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private static Map<String, String> parse(String line) {
        Map<String, String> options = new HashMap<>();
        String[] words = line.split(" ");
        for (int i = 0; i < words.length; i += 2) {
            options.put(words[i].substring("--".length()), words[i + 1]);
        }
        return options;
    }

    private void run(Map<String, String> options, PrintStream out) throws Exception {
        Thread feeder = new Thread(this::feed);
        feeder.start();
        sleep(options.get("warmup"));
        out.println("begin");
        long beginNs = System.nanoTime();
        measuring = true;
        sleep(options.get("seconds"));
        measuring = false;
        double seconds = (System.nanoTime() - beginNs) / 1e9;
        out.println("end");
        stopping = true;
        feeder.join();
        idleSlots.acquire(inflight);
        readBack();
        out.println(result(seconds));
    }

    private static void sleep(String seconds) throws InterruptedException {
        Thread.sleep(Math.round(Double.parseDouble(seconds) * 1000));
    }

    private void feed() {
        do {
            idleSlots.acquireUninterruptibly();
            for (int idle = 1 + idleSlots.drainPermits(); idle > 0; idle--) {
                append();
            }
        } while (!chained && !stopping);
    }

    private void append() {
        long first = nextNumber.getAndAdd(batch);
        long beganNs = System.nanoTime();
        log.append(first, (position, error) -> {
            if (error != null) {
                die(error);
            }
            count(first, position, beganNs);
            if (chained && !stopping) {
                append();
            } else {
                idleSlots.release();
            }
        });
    }

    private synchronized void count(long first, long position, long beganNs) {
        if (measuring) {
            if (measured == latenciesUs.length) {
                latenciesUs = Arrays.copyOf(latenciesUs, 2 * measured);
            }
            latenciesUs[measured++] = (int) ((System.nanoTime() - beganNs) / 1000);
        }
        if (!isSampled(first)) {
            return;
        }
        sample.put(position, first);
        if (sample.size() * batch > 2 * SAMPLE_RECORDS) {
            skipMask = 2 * skipMask + 1;
            sample.values().removeIf(number -> !isSampled(number));
        }
    }

    private boolean isSampled(long number) {
        return (number >> RANGE_BITS & skipMask) == 0;
    }

    private synchronized void readBack() throws Exception {
        long acknowledged = nextNumber.get() / batch;
        long stored = log.seal();
        if (stored != acknowledged) {
            throw new IllegalStateException(
                    "the log has " + stored + " entries, but " + acknowledged + " were acknowledged");
        }
        byte[] expected = new byte[batch * Records.BYTES];
        Map<Long, byte[]> entries = Map.of();
        for (Map.Entry<Long, Long> sampled : sample.entrySet()) {
            long position = sampled.getKey();
            if (!entries.containsKey(position)) {
                entries = log.readFrom(position);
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
                "{\"rate\": %f, \"records\": %d, \"p50\": %d, \"p99\": %d, \"p999\": %d,"
                        + " \"stored\": %d, \"read_back\": %d, \"deferred\": %d}",
                (double) measured * batch / seconds, (long) measured * batch, percentile(50),
                percentile(99), percentile(99.9), nextNumber.get(), sample.size() * batch,
                log.deferredBytes());
    }

    private int percentile(double percent) {
        return latenciesUs[(int) (measured * percent / 100)];
    }
}
