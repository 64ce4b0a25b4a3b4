// The load generator of the Java client. Each completed call starts the next one, so the number of
// calls in flight is constant. It prints the throughput and samples of the process's resources.

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import kho.Client;
import kho.Item;
import kho.Result;

final class Load {
    private static final int KEY_SIZE = 12;
    private static final int VALUE_SIZE = 300;
    private static final int SAMPLES = 5;

    private final Client client;
    private final String collection;
    private final boolean put;
    private final int inFlight;
    private final int batch;
    private final byte[][] values;

    private Load(Client client, String[] args) throws IOException {
        this.client = client;
        this.collection = args[1];
        this.put = args[2].equals("put");
        this.inFlight = Integer.parseInt(args[3]);
        this.batch = Integer.parseInt(args[4]);
        byte[] file = Files.readAllBytes(Path.of(args[6]));
        this.values = new byte[file.length / VALUE_SIZE][];
        Arrays.setAll(values, i -> Arrays.copyOfRange(file, i * VALUE_SIZE, (i + 1) * VALUE_SIZE));
    }

    public static void main(String[] args) throws IOException {
        long calls = Long.parseLong(args[5]);
        long warmUp = calls / 4;
        Map<String, String> options = new HashMap<>();
        options.put("certs", System.getenv("KHO_CERTS"));
        options.put("retained_bytes_max", System.getenv("LOAD_RETAINED_MAX"));
        options.values().removeIf(value -> value == null);
        try (Client client = Client.open(args[0], options)) {
            Load load = new Load(client, args);
            load.new Phase(0, warmUp).run();
            List<String> samples = new ArrayList<>(List.of(sample(0)));
            long elapsedNs = 0;
            for (int i = 0; i < SAMPLES; i++) {
                long end = calls * (i + 1) / SAMPLES;
                long startNs = System.nanoTime();
                load.new Phase(warmUp + calls * i / SAMPLES, warmUp + end).run();
                elapsedNs += System.nanoTime() - startNs;
                samples.add(sample(end));
            }
            System.out.printf(Locale.ROOT, "{\"records_per_second\": %.0f, \"samples\": %s}%n",
                    calls * load.batch * 1e9 / elapsedNs, samples);
        }
    }

    /** Runs the calls with the numbers from {@code first} up to {@code end}. */
    private final class Phase implements BiConsumer<Object, Throwable> {
        private final AtomicLong next;
        private final long end;
        private final AtomicLong idle = new AtomicLong();
        private final CompletableFuture<Void> done = new CompletableFuture<>();

        Phase(long first, long end) {
            this.next = new AtomicLong(first);
            this.end = end;
        }

        void run() {
            for (int i = 0; i < inFlight; i++) {
                accept(null, null);
            }
            done.join();
        }

        @Override
        public void accept(Object result, Throwable failure) {
            if (failure != null) {
                done.completeExceptionally(failure);
                return;
            }
            long call = next.getAndIncrement();
            if (call < end) {
                start(call * batch).whenComplete(this);
            } else if (idle.incrementAndGet() == inFlight) {
                done.complete(null);
            }
        }
    }

    private CompletableFuture<?> start(long first) {
        if (batch == 1) {
            return put
                    ? client.putAsync(collection, key(first), value(first))
                    : client.getAsync(collection, key(first))
                            .thenAccept(found -> check(found.orElseThrow()));
        }
        if (put) {
            Item[] items = new Item[batch];
            Arrays.setAll(items, i -> Item.of(key(first + i), value(first + i)));
            return client.putBatchAsync(collection, Arrays.asList(items));
        }
        byte[][] keys = new byte[batch][];
        Arrays.setAll(keys, i -> key(first + i));
        return client.getBatchAsync(collection, Arrays.asList(keys))
                .thenAccept(results -> results.forEach(Load::check));
    }

    private static void check(Result result) {
        if (result.value().length != VALUE_SIZE) {
            throw new IllegalStateException("a value has " + result.value().length + " bytes");
        }
    }

    private static byte[] key(long record) {
        byte[] key = new byte[KEY_SIZE];
        for (int i = KEY_SIZE - 1; i >= 0; i--, record /= 10) {
            key[i] = (byte) ('0' + record % 10);
        }
        return key;
    }

    private byte[] value(long record) {
        return values[(int) (record % values.length)];
    }

    private static String sample(long calls) throws IOException {
        String rss = Files.readAllLines(Path.of("/proc/self/status")).stream()
                .filter(line -> line.startsWith("VmRSS:"))
                .findFirst()
                .orElseThrow();
        return String.format(Locale.ROOT,
                "{\"calls\": %d, \"rss_bytes\": %d, \"fds\": %d, \"threads\": %d}",
                calls,
                1024 * Long.parseLong(rss.replaceAll("\\D", "")),
                new File("/proc/self/fd").list().length,
                new File("/proc/self/task").list().length);
    }
}
