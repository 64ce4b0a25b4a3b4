package kho;

import static java.util.Objects.requireNonNull;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import kho.Libkho.Op;

/**
 * A connection to a kho cluster. Any number of threads may share a client, and one per process is
 * usually enough.
 *
 * <pre>{@code
 * try (Client client = Client.open("10.0.0.1:7700,10.0.0.2:7700")) {
 *     client.put("notes", key, value);
 *     Optional<Result> note = client.get("notes", key);
 * }
 * }</pre>
 *
 * <p>A write that succeeds is on stable storage on a majority of its replicas. Every read that
 * begins later returns that write or a newer one. These rules apply to all calls:
 *
 * <ul>
 *   <li><b>Limits.</b> A key has 1 to 1,024 bytes, a value at most 16 MiB, and a batch at most
 *       65,536 records. A batch is not atomic. Its results are in the order of its arguments. The
 *       caller may reuse its arrays as soon as a method returns.
 *   <li><b>Errors.</b> A failure is a {@link KhoException}, such as {@code ENOCOLLECTION}, {@code
 *       EUNAVAILABLE}, {@code EDEADLINE} or {@code ECLOSED}. Even an asynchronous call throws at
 *       once for a null argument, or for a name that contains a zero byte.
 *   <li><b>Deadlines.</b> Each call ends by the client's default deadline, which is 10 seconds
 *       unless an option changes it, or by that of {@link #withDeadline}.
 *   <li><b>Interruption.</b> Interrupting a blocking call cancels it within about 50 ms. The call
 *       reports its actual outcome: {@code ECANCELED}, an {@link InDoubtException}, or its result
 *       if it had already succeeded. The thread stays interrupted.
 *   <li><b>Backpressure.</b> If the client's limit on bytes in flight is reached, calls wait in
 *       order for room. An asynchronous call then blocks its caller too, until there is room, its
 *       deadline passes or the client closes. An interrupt does not end that wait.
 * </ul>
 *
 * <p>Events such as the loss of a node go to the {@link System.Logger} named {@code kho}.
 */
public final class Client implements AutoCloseable {
    static final Cleaner CLEANER = Cleaner.create();

    private static final int RESOLVE_DEADLINE_DEFAULT_MS = 10_000;
    private static final int RESOLVE_PAUSE_MIN_MS = 20;
    private static final int RESOLVE_PAUSE_MAX_MS = 1000;

    private final NativeQueue queue;
    /** A client and its views share this object. The queue closes if it becomes unreachable. */
    private final Object lifetime;

    private final int deadlineMs;

    private Client(NativeQueue queue, Object lifetime, int deadlineMs) {
        this.queue = queue;
        this.lifetime = lifetime;
        this.deadlineMs = deadlineMs;
    }

    /** Works like {@link #open(String, Map)} with the default options. */
    public static Client open(String cluster) {
        return open(cluster, Map.of());
    }

    /**
     * Connects to a cluster, and waits for its map until the default deadline.
     *
     * @param cluster the addresses of some nodes, as {@code "HOST:PORT,HOST:PORT"}
     * @param options the options in {@code kho/options.h}, such as {@code Map.of("zone", "north")}
     * @throws KhoException if an option is invalid ({@code EINVAL}), or if no node responds
     * @throws UnsatisfiedLinkError if libkho is missing or too old
     */
    public static Client open(String cluster, Map<String, String> options) {
        Map<String, String> all = new LinkedHashMap<>(options);
        all.put("cluster", requireNonNull(cluster, "the cluster is null"));
        NativeQueue queue = NativeQueue.open(all);
        Client client = new Client(queue, new Object(), NativeQueue.DEADLINE_DEFAULT);
        CLEANER.register(client.lifetime, queue::shutdown);
        try {
            client.run(new Request(Op.CONNECT), Completion::nothing);
        } catch (KhoException e) {
            client.close();
            throw e;
        }
        return client;
    }

    /**
     * Returns a view of this client whose calls have this deadline. A view is cheap, and
     * shares the connection, so closing it closes this client.
     *
     * @param deadline the time from the start of each call. It is rounded up to milliseconds and
     *     capped at a day. If it is zero or negative, calls fail with {@code EDEADLINE}.
     */
    public Client withDeadline(Duration deadline) {
        int ms;
        if (deadline.isZero() || deadline.isNegative()) {
            ms = NativeQueue.DEADLINE_PASSED;
        } else if (deadline.compareTo(Duration.ofMillis(Libkho.DEADLINE_MAX_MS)) >= 0) {
            ms = Libkho.DEADLINE_MAX_MS;
        } else {
            ms = (int) deadline.plusNanos(999_999).toMillis();
        }
        return new Client(queue, lifetime, ms);
    }

    /**
     * Stores a record, and returns its version in the result.
     *
     * @throws InDoubtException if the write may or may not be stored
     */
    public Result put(String collection, byte[] key, byte[] value) {
        return run(Request.records(Op.PUT, collection, one(key), one(value)), Completion::written);
    }

    /** Starts {@link #put}. */
    public Call<Result> putAsync(String collection, byte[] key, byte[] value) {
        return start(Request.records(Op.PUT, collection, one(key), one(value)), Completion::written);
    }

    /**
     * Stores a value under a new 16-byte key, which the result contains. This takes one round trip,
     * whereas a put takes two.
     *
     * @throws InDoubtException if the write may or may not be stored
     */
    public Result append(String collection, byte[] value) {
        return run(Request.records(Op.APPEND, collection, null, one(value)), Completion::written);
    }

    /** Starts {@link #append}. */
    public Call<Result> appendAsync(String collection, byte[] value) {
        return start(Request.records(Op.APPEND, collection, null, one(value)), Completion::written);
    }

    /**
     * Deletes a record. Deleting an absent key succeeds.
     *
     * @throws InDoubtException if the record may or may not be deleted
     */
    public Result delete(String collection, byte[] key) {
        return run(Request.records(Op.DELETE, collection, one(key), null), Completion::written);
    }

    /** Starts {@link #delete}. */
    public Call<Result> deleteAsync(String collection, byte[] key) {
        return start(Request.records(Op.DELETE, collection, one(key), null), Completion::written);
    }

    /** Returns the newest value of a key, or nothing if no record has this key. */
    public Optional<Result> get(String collection, byte[] key) {
        return run(Request.records(Op.GET, collection, one(key), null), Completion::found);
    }

    /** Starts {@link #get}. */
    public Call<Optional<Result>> getAsync(String collection, byte[] key) {
        return start(Request.records(Op.GET, collection, one(key), null), Completion::found);
    }

    /** Works like {@link #get}, but reads only the value's version, length and hash. */
    public Optional<Result> stat(String collection, byte[] key) {
        return run(Request.records(Op.STAT, collection, one(key), null), Completion::found);
    }

    /** Starts {@link #stat}. */
    public Call<Optional<Result>> statAsync(String collection, byte[] key) {
        return start(Request.records(Op.STAT, collection, one(key), null), Completion::found);
    }

    /**
     * Stores several records. Items with equal keys are applied in order.
     *
     * @throws BatchException if any record failed
     */
    public List<Result> putBatch(String collection, List<Item> items) {
        return runBatch(puts(collection, items), Completion::batch);
    }

    /** Starts {@link #putBatch}. */
    public Call<List<Result>> putBatchAsync(String collection, List<Item> items) {
        return startBatch(puts(collection, items), Completion::batch);
    }

    /**
     * Stores each value under a new key.
     *
     * @throws BatchException if any record failed
     */
    public List<Result> appendBatch(String collection, List<byte[]> values) {
        return runBatch(appends(collection, values), Completion::batch);
    }

    /** Starts {@link #appendBatch}. */
    public Call<List<Result>> appendBatchAsync(String collection, List<byte[]> values) {
        return startBatch(appends(collection, values), Completion::batch);
    }

    /**
     * Deletes several records.
     *
     * @throws BatchException if any record failed
     */
    public List<Result> deleteBatch(String collection, List<byte[]> keys) {
        return runBatch(byKeys(Op.DELETE, collection, keys), Completion::batch);
    }

    /** Starts {@link #deleteBatch}. */
    public Call<List<Result>> deleteBatchAsync(String collection, List<byte[]> keys) {
        return startBatch(byKeys(Op.DELETE, collection, keys), Completion::batch);
    }

    /**
     * Reads several records. An absent key has a result that says so.
     *
     * @throws BatchException if any record could not be read
     */
    public List<Result> getBatch(String collection, List<byte[]> keys) {
        return runBatch(byKeys(Op.GET, collection, keys), Completion::batch);
    }

    /** Starts {@link #getBatch}. */
    public Call<List<Result>> getBatchAsync(String collection, List<byte[]> keys) {
        return startBatch(byKeys(Op.GET, collection, keys), Completion::batch);
    }

    /** Works like {@link #getBatch}, but reads only each value's version, length and hash. */
    public List<Result> statBatch(String collection, List<byte[]> keys) {
        return runBatch(byKeys(Op.STAT, collection, keys), Completion::batch);
    }

    /** Starts {@link #statBatch}. */
    public Call<List<Result>> statBatchAsync(String collection, List<byte[]> keys) {
        return startBatch(byKeys(Op.STAT, collection, keys), Completion::batch);
    }

    /**
     * Retries a write with its token until it is stored. The write takes effect only once, and does
     * not overwrite a newer one. All attempts together may take the time that {@link #withDeadline}
     * sets, or else 10 seconds.
     *
     * @throws InDoubtException if the write is still in doubt, because the deadline passed, the
     *     thread was interrupted, the client closed, or the token is too old ({@code ESTALE})
     * @throws KhoException if the retry is rejected permanently, for example with {@code ETOKEN}.
     *     This says nothing about the original write.
     */
    public Result resolve(InDoubtWrite write) {
        Op op = Op.valueOf(write.operation().name());
        Request request = Request.records(op, write.collection(), one(write.key()),
                op == Op.DELETE ? null : one(write.value()));
        request.token = write.token();
        int totalMs =
                deadlineMs == NativeQueue.DEADLINE_DEFAULT ? RESOLVE_DEADLINE_DEFAULT_MS : deadlineMs;
        long startNs = System.nanoTime();
        int pauseMs = RESOLVE_PAUSE_MIN_MS;
        while (true) {
            try {
                return new Client(queue, lifetime, NativeQueue.remaining(totalMs, startNs))
                        .run(request, Completion::written);
            } catch (KhoException e) {
                boolean stopped = e.code() == Libkho.ECANCELED || e.code() == Libkho.ECLOSED;
                if (!stopped && !e.isRetryable()) {
                    throw e;
                }
                if (stopped || NativeQueue.remaining(totalMs, startNs) <= pauseMs || !sleep(pauseMs)) {
                    throw e instanceof InDoubtException
                            ? e
                            : new InDoubtException(Libkho.EINDOUBT, "resolve", e.getMessage(), write);
                }
                pauseMs = Math.min(2 * pauseMs, RESOLVE_PAUSE_MAX_MS);
            }
        }
    }

    /** Returns a listing of a collection's keys. Nothing is read until it is iterated. */
    public Listing list(String collection) {
        return new Listing(this, requireNonNull(collection, "the collection is null"));
    }

    /** Works like {@link #scan(String, long)} with a limit of 512 MiB. */
    public Scan scan(String collection) {
        return scan(collection, 0);
    }

    /**
     * Returns a scan of a collection, which the caller closes. Nothing is read until it is iterated.
     *
     * @param memoryMax the bytes of native memory that the scan may use besides its pages, or 0 for
     *     the default. It needs 30 bytes per record of a shard, and is slower with less.
     * @throws IllegalArgumentException if {@code memoryMax} is negative
     */
    public Scan scan(String collection, long memoryMax) {
        if (memoryMax < 0) {
            throw new IllegalArgumentException("memoryMax must not be negative, but is " + memoryMax);
        }
        return new Scan(this, queue, collection, memoryMax);
    }

    /**
     * Waits until all earlier writes are on all of their replicas, not only on a majority.
     *
     * @throws KhoException {@code EUNAVAILABLE} if a replica missed a write; {@code kho repair}
     *     copies such writes
     */
    public void flush() {
        run(new Request(Op.FLUSH), Completion::nothing);
    }

    /** Starts {@link #flush}. */
    public Call<Void> flushAsync() {
        return start(new Request(Op.FLUSH), Completion::nothing);
    }

    /** Works like {@link #createCollection(String, CollectionSettings)} with the defaults. */
    public void createCollection(String name) {
        createCollection(name, CollectionSettings.DEFAULT);
    }

    /**
     * Creates a collection.
     *
     * @param name 1 to 64 of {@code a-z 0-9 . _ -}
     * @throws KhoException {@code ECOLLECTIONEXISTS} if the name is taken. After a retryable error
     *     or a cancellation, the collection may have been created.
     */
    public void createCollection(String name, CollectionSettings settings) {
        run(creation(name, settings), Completion::nothing);
    }

    /** Starts {@link #createCollection(String, CollectionSettings)}. */
    public Call<Void> createCollectionAsync(String name, CollectionSettings settings) {
        return start(creation(name, settings), Completion::nothing);
    }

    /** Returns the cluster's collections by name, from the newest map that is reachable. */
    public Map<String, CollectionSettings> collections() {
        return run(new Request(Op.COLLECTIONS), Completion::collections);
    }

    /** Starts {@link #collections}. */
    public Call<Map<String, CollectionSettings>> collectionsAsync() {
        return start(new Request(Op.COLLECTIONS), Completion::collections);
    }

    /**
     * Returns the client's counters by name, such as {@code put.applied}. This contacts no node.
     * {@code client/doc/observing.md} lists the names.
     */
    public Map<String, Long> counters() {
        return run(new Request(Op.COUNTERS), Completion::counters);
    }

    /**
     * Closes the client. New calls fail with {@code ECLOSED}, and calls in flight run to their end.
     * This method waits until their futures are complete, and until every acknowledged write has
     * reached all replicas or its deadline. In a future's callback, or if the thread is interrupted,
     * it returns without waiting. It may be called again.
     */
    @Override
    public void close() {
        queue.close();
    }

    <T> T run(Request request, Function<Completion, T> decoder) {
        try {
            return queue.run(request, deadlineMs, decoder);
        } finally {
            Reference.reachabilityFence(lifetime);
        }
    }

    <T> Call<T> start(Request request, Function<Completion, T> decoder) {
        try {
            return queue.start(request, deadlineMs, decoder);
        } finally {
            Reference.reachabilityFence(lifetime);
        }
    }

    private List<Result> runBatch(Request request, Function<Completion, List<Result>> decoder) {
        return request.count == 0 ? List.of() : run(request, decoder);
    }

    private Call<List<Result>> startBatch(
            Request request, Function<Completion, List<Result>> decoder) {
        if (request.count > 0) {
            return start(request, decoder);
        }
        Call<List<Result>> call = new Call<>(queue, queue.nextId());
        call.end(List.of(), null);
        return call;
    }

    private static byte[][] one(byte[] bytes) {
        return new byte[][] {bytes};
    }

    private static Request puts(String collection, List<Item> items) {
        Item[] array = items.toArray(Item[]::new);
        byte[][] keys = new byte[array.length][];
        byte[][] values = new byte[array.length][];
        for (int i = 0; i < array.length; i++) {
            keys[i] = requireNonNull(array[i], "an item is null").key();
            values[i] = array[i].value();
        }
        return Request.records(Op.PUT, collection, keys, values);
    }

    private static Request appends(String collection, List<byte[]> values) {
        return Request.records(Op.APPEND, collection, null, values.toArray(byte[][]::new));
    }

    private static Request byKeys(Op op, String collection, List<byte[]> keys) {
        return Request.records(op, collection, keys.toArray(byte[][]::new), null);
    }

    private static Request creation(String name, CollectionSettings settings) {
        Request request = new Request(Op.CREATE, name);
        request.separator = settings.separator().orElse(-1);
        request.replicas = settings.replicas();
        return request;
    }

    /** Returns false if the thread is interrupted, and keeps its interrupt status set. */
    private static boolean sleep(int ms) {
        try {
            Thread.sleep(ms);
            return true;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }
}
