package kho;

import static java.util.Objects.requireNonNull;

import java.io.IOException;
import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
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
 *   <li><b>Limits.</b> A key has 1 to {@value Limits#KEY_MAX} bytes, a value at most {@value
 *       Limits#VALUE_MAX} bytes, and a batch at most {@value Limits#BATCH_MAX} records. A batch is not atomic. Its results are in the order of its arguments. The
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
    /** The function of {@link #update} returns this very array to delete the record. */
    public static final byte[] DELETE = new byte[0];

    static final Cleaner CLEANER = Cleaner.create();

    private static final int UPDATE_PAUSE_MIN_MS = 4;
    private static final int UPDATE_PAUSE_MAX_MS = 250;

    private final NativeQueue queue;
    /** A client and its views share this object. The queue closes if it becomes unreachable. */
    private final Object lifetime;

    private final Turns turns;
    private final int deadlineMs;
    /** A C string, or null. */
    private final byte[] actor;

    private Client(NativeQueue queue, Object lifetime, Turns turns, int deadlineMs, byte[] actor) {
        this.queue = queue;
        this.lifetime = lifetime;
        this.turns = turns;
        this.deadlineMs = deadlineMs;
        this.actor = actor;
    }

    /** Connects to the cluster that {@code KHO_CLUSTER} names, with the default options. */
    public static Client open() {
        return open("");
    }

    /** Works like {@link #open(String, Map)} with the default options. */
    public static Client open(String cluster) {
        return open(cluster, Map.of());
    }

    /**
     * Connects to a cluster, and waits for its map until the default deadline.
     *
     * @param cluster the addresses of some nodes, as {@code "HOST:PORT,HOST:PORT"}. If it is empty,
     *     {@code KHO_CLUSTER} applies. {@code KHO_CERTS} and {@code KHO_RELAY} are the defaults of
     *     the options {@code certs} and {@code relay}.
     * @param options the options in {@code kho/options.h}, such as {@code Map.of("zone", "north")}
     * @throws KhoException if an option is invalid ({@code EINVAL}), or if no node responds
     * @throws UnsatisfiedLinkError if libkho or JNA cannot be loaded
     */
    public static Client open(String cluster, Map<String, String> options) {
        Map<String, String> all = new LinkedHashMap<>(options);
        if (!requireNonNull(cluster, "the cluster is null").isEmpty()) {
            all.put("cluster", cluster);
        }

        NativeQueue queue = NativeQueue.open(all);
        Client client = new Client(queue, new Object(), new Turns(), NativeQueue.DEADLINE_DEFAULT, null);
        CLEANER.register(client.lifetime, queue::shutdown);

        // Opening the queue does not wait for the cluster. This call reports a wrong address early.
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
        return new Client(queue, lifetime, turns, ms, actor);
    }

    /**
     * Returns a view like {@link #withDeadline}, whose calls name an actor in the audit log.
     *
     * @param actor the official and the case, in at most 255 bytes without control characters
     */
    public Client withActor(String actor) {
        return new Client(queue, lifetime, turns, deadlineMs, CMemory.encode(actor, "the actor"));
    }

    /**
     * Stores a record, and returns its version in the result.
     *
     * @throws InDoubtException if the write may or may not be stored
     */
    public Result put(String collection, byte[] key, byte[] value) {
        return run(Request.records(Op.PUT, collection, one(key), one(value)), Completion::written);
    }

    /** Starts {@link #put(String, byte[], byte[])}. */
    public Call<Result> putAsync(String collection, byte[] key, byte[] value) {
        return start(Request.records(Op.PUT, collection, one(key), one(value)), Completion::written);
    }

    /**
     * Stores a record with the item's condition and expiry time.
     *
     * @throws ChangedException if the condition is false
     * @throws InDoubtException if the write may or may not be stored
     */
    public Result put(String collection, Item item) {
        return run(Request.items(Op.PUT, collection, item), Completion::written);
    }

    /** Starts {@link #put(String, Item)}. */
    public Call<Result> putAsync(String collection, Item item) {
        return start(Request.items(Op.PUT, collection, item), Completion::written);
    }

    /**
     * Stores a value under a new 16-byte key, which the result contains. This normally takes one
     * round trip, whereas a put takes two.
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

    /** Starts {@link #delete(String, byte[])}. */
    public Call<Result> deleteAsync(String collection, byte[] key) {
        return start(Request.records(Op.DELETE, collection, one(key), null), Completion::written);
    }

    /**
     * Deletes a record if the item's condition is true.
     *
     * @throws ChangedException if the condition is false
     * @throws InDoubtException if the record may or may not be deleted
     */
    public Result delete(String collection, Item item) {
        return run(Request.items(Op.DELETE, collection, item), Completion::written);
    }

    /** Starts {@link #delete(String, Item)}. */
    public Call<Result> deleteAsync(String collection, Item item) {
        return start(Request.items(Op.DELETE, collection, item), Completion::written);
    }

    /**
     * Replaces a value by the result of a function, without losing other writes. This reads the key,
     * calls the function, and writes its result if the record has not changed. After a conflict or a
     * retryable error, it pauses and starts again. So the function may run several times, but at most
     * one of its results is applied. All attempts together may take the time that {@link
     * #withDeadline} sets, or else 10 seconds. One client's updates of a key take turns.
     *
     * @param function receives the value, or null if the key is absent. It returns the new value, or
     *     {@link #DELETE} to delete the record, but never null. If it throws an exception, the update
     *     ends with that exception.
     * @return the record with its new value. It keeps its expiry time.
     * @throws InDoubtException if the last result may be applied, and its token has not
     *     decided it. Do not simply repeat the update then.
     * @throws KhoException if no result was applied. If the time is up or the thread is interrupted,
     *     this is the error of the last attempt, which may be a {@link ChangedException}.
     */
    public Result update(String collection, byte[] key, UnaryOperator<byte[]> function) {
        requireNonNull(function, "the function is null");
        Backoff backoff = new Backoff(deadlineMs, UPDATE_PAUSE_MIN_MS, UPDATE_PAUSE_MAX_MS);
        return turns.run(collection, requireNonNull(key, "the key is null"), backoff.remainingMs(),
                () -> updateInTurn(collection, key, function, backoff));
    }

    private Result updateInTurn(String collection, byte[] key, UnaryOperator<byte[]> function, Backoff backoff) {
        while (true) {
            Optional<Result> old;
            try {
                old = within(backoff).get(collection, key);
            } catch (KhoException e) {
                pauseOrThrow(backoff, e);
                continue;
            }

            // This is outside of `try`, so that a KhoException from the function causes no retry.
            byte[] value = requireNonNull(function.apply(old.map(Result::value).orElse(null)),
                    "the function returned null; return the new value, or Client.DELETE");

            try {
                return replace(collection, key, old, value == DELETE ? null : value, backoff);
            } catch (KhoException e) {
                pauseOrThrow(backoff, e);
            }
        }
    }

    /** Writes or deletes a key if it still has the old record, and resolves any doubt. */
    private Result replace(
            String collection, byte[] key, Optional<Result> old, byte[] value, Backoff backoff) {
        Item item = value == null ? Item.of(key) : Item.of(key, value);
        if (value != null) {
            item = old.flatMap(Result::expires).map(item::expiringAt).orElse(item);
        }
        item = item.ifVersion(old.map(Result::version).orElse(Version.ABSENT));
        Request request = Request.items(value == null ? Op.DELETE : Op.PUT, collection, item);
        request.flags = Libkho.CRequest.FLAG_KEPT_EXPIRY | Libkho.CRequest.FLAG_RESOLVE;
        return within(backoff).run(request, Completion::written).withContent(value, item.expiresS);
    }

    private static void pauseOrThrow(Backoff backoff, KhoException e) {
        boolean overtaken = e.code() == Libkho.ECHANGED || e.code() == Libkho.ENOTAPPLIED;
        if (e instanceof InDoubtException || !(overtaken || e.isRetryable()) || !backoff.pause()) {
            throw e;
        }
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
        return runBatch(byItems(Op.PUT, collection, items), Completion::batch);
    }

    /** Starts {@link #putBatch}. */
    public Call<List<Result>> putBatchAsync(String collection, List<Item> items) {
        return startBatch(byItems(Op.PUT, collection, items), Completion::batch);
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

    /** Works like {@link #deleteBatch}, with each item's condition. */
    public List<Result> deleteItems(String collection, List<Item> items) {
        return runBatch(byItems(Op.DELETE, collection, items), Completion::batch);
    }

    /** Starts {@link #deleteItems}. */
    public Call<List<Result>> deleteItemsAsync(String collection, List<Item> items) {
        return startBatch(byItems(Op.DELETE, collection, items), Completion::batch);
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
     * Finds out what became of a write that is in doubt. This presents the write's token, with
     * pauses, and returns if the write is applied. It only asks for a verdict. The deadline
     * covers all attempts together.
     *
     * @throws InDoubtException if the write is still in doubt, because the deadline passed, the
     *     thread was interrupted, the client closed, or later
     *     writes hide the verdict ({@code EUNDECIDABLE})
     * @throws KhoException {@code ENOTAPPLIED} if the write was not applied and never will be, so
     *     that the original call may be repeated. Any other name, such as {@code ETOKEN}, means that
     *     the token was rejected, and says nothing about the original write.
     */
    public Result resolve(InDoubtWrite write) {
        Op op = Op.valueOf(write.operation().name());
        Request request = Request.records(op, write.collection(), one(write.key()),
                op == Op.DELETE ? null : one(write.value()));
        request.token = write.token();
        request.flags = Libkho.CRequest.FLAG_RESOLVE;

        try {
            return run(request, Completion::written);
        } catch (KhoException e) {
            boolean presented = e instanceof InDoubtException || e.code() == Libkho.ENOTAPPLIED;
            if (presented || e.errorClass() == ErrorClass.INVALID) {
                throw e;
            }

            // The call has failed without a verdict, so the write is still in doubt.
            throw new InDoubtException(Libkho.EINDOUBT, "resolve", e.getMessage(), write);
        }
    }

    /**
     * Deletes 1 to 4,096 keys, and has the nodes erase them from disk. This needs a secured cluster
     * and the right {@code erase}. Store the receipt, and pass it to {@link #advanceReceipt} daily
     * until it is complete. In a collection of objects, a key stands for the object with all of its
     * uploads. After {@code E2BIG}, erase it in parts.
     *
     * @throws KhoException with {@code ENOTFOUND} if the cluster has no record or tombstone of a key.
     *     Nothing was deleted then. Otherwise records may have been deleted without a receipt, so
     *     repeat the call. The message of {@code EHELD} names the legal hold's case.
     */
    public Receipt erase(String collection, List<byte[]> keys) {
        return erase(collection, keys, 0, 1);
    }

    /** Works like {@link #erase(String, List)}, with parts as for groups. */
    public Receipt erase(String collection, List<byte[]> keys, int part, int parts) {
        return erase(collection, keys, part, parts, false);
    }

    /**
     * Works like {@link #erase(String, List, int, int)}.
     *
     * @param acceptAbsent whether to erase keys without a record too, because backups may have one
     */
    public Receipt erase(
            String collection, List<byte[]> keys, int part, int parts, boolean acceptAbsent) {
        return erasePart(byKeys(Op.ERASE, collection, keys), part, parts, acceptAbsent);
    }

    /**
     * Works like {@link #erase} for 1 to 256 groups, such as "42" for "42/name". The default deadline
     * is a minute longer than usual. It fails with {@code E2BIG} if they have more than 4,096 keys.
     */
    public Receipt eraseGroups(String collection, List<byte[]> groups) {
        return eraseGroups(collection, groups, 0, 1);
    }

    /**
     * Works like {@link #eraseGroups(String, List)}, but erases only one part of the groups' keys.
     *
     * @param part which of the parts to erase, counted from 0
     * @param parts a power of two up to 32,768
     * @throws IllegalArgumentException if a number is out of range
     */
    public Receipt eraseGroups(String collection, List<byte[]> groups, int part, int parts) {
        return eraseGroups(collection, groups, part, parts, false);
    }

    /**
     * Works like {@link #eraseGroups(String, List, int, int)}.
     *
     * @param acceptAbsent whether to erase empty groups too, because backups may have records
     */
    public Receipt eraseGroups(
            String collection, List<byte[]> groups, int part, int parts, boolean acceptAbsent) {
        return erasePart(byKeys(Op.ERASE_GROUPS, collection, groups), part, parts, acceptAbsent);
    }

    private Receipt erasePart(Request request, int part, int parts, boolean acceptAbsent) {
        if (part < 0 || part >= parts || parts > 32_768) {
            throw new IllegalArgumentException("invalid part " + part + " of " + parts
                    + ": use up to 32,768 parts, and count them from 0");
        }
        request.part = part;
        request.parts = parts;
        request.flags |= acceptAbsent ? Libkho.CRequest.FLAG_ACCEPT_ABSENT : 0;
        return run(request, Completion::receipt);
    }

    /** Returns a newer receipt in place of the one with these {@link Receipt#bytes}. */
    public Receipt advanceReceipt(byte[] receipt) {
        Request request = new Request(Op.RECEIPT_ADVANCE);
        request.values = one(requireNonNull(receipt, "the receipt is null"));
        return run(request, Completion::receipt);
    }

    /** Returns a listing of a collection's keys. Nothing is read until it is iterated. */
    public Listing list(String collection) {
        return new Listing(this, requireNonNull(collection, "the collection is null"), null);
    }

    /**
     * Works like {@link #list}, but has only the keys that equal this key up to the collection's
     * separator. With the separator {@code '/'}, the key "42" selects "42" and "42/name", but not
     * "421/name". The records are in key order, and a page fails with EDAMAGED if a record that may
     * belong to it is lost.
     */
    public Listing listGroup(String collection, byte[] key) {
        return new Listing(this, requireNonNull(collection, "the collection is null"),
                requireNonNull(key, "the key is null").clone());
    }

    /** Works like {@link #feed(String, byte[])}, and delivers all records before the changes. */
    public Feed feed(String collection) {
        return feed(collection, Feed.cursorFromStart(0, 1));
    }

    /**
     * Returns the change feed of a collection, which the caller closes. Nothing is read until it is
     * iterated.
     *
     * @param cursor a {@link Feed.Page#cursor}, {@link Feed#cursorFromStart} or {@link
     *     Feed#cursorFromNow}
     * @throws IllegalArgumentException if the cursor does not have 48 bytes
     */
    public Feed feed(String collection, byte[] cursor) {
        return new Feed(this, queue, collection, cursor, false);
    }

    /**
     * Works like {@link #feed(String, byte[])}, but reads a first round of many small values with the
     * speed and memory of {@link #scan(String)}. A resume then repeats more, and needs this method
     * again. A feed of several parts keeps the usual order.
     */
    public Feed feedInDiskOrder(String collection, byte[] cursor) {
        return new Feed(this, queue, collection, cursor, true);
    }

    /** Works like {@link #scan(String, long)} with a limit of 1 GiB. */
    public Scan scan(String collection) {
        return scan(collection, 0);
    }

    /**
     * Returns a scan of a collection, which the caller closes. Nothing is read until it is iterated.
     *
     * @param memoryMax the bytes of native memory that the scan may use besides its pages, or 0 for
     *     the default. It needs 10 bytes per record of a shard, and is slower with less.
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
     * Begins to write an object of up to 64 GiB. In all calls on objects, the deadline applies to
     * each request to the nodes, and an interrupt takes effect in the stream's next call.
     */
    public ObjectWriter createObject(String collection, String name, ObjectOptions options) {
        return new ObjectWriter(object(Op.PUT, collection, name, options), collection);
    }

    /**
     * Lends a stream to {@code content}, which may close it, and commits the object when that returns.
     * If {@code content} throws or a write has failed, nothing is stored.
     *
     * @throws IOException if {@code content} throws it
     * @throws KhoException if the {@linkplain ObjectWriter#commit commit} fails
     */
    public ObjectInfo writeObject(String collection, String name, ObjectOptions options,
            ObjectWriter.Content content) throws IOException {
        ObjectWriter writer = createObject(collection, name, options);
        try {
            content.writeTo(writer.stream());
            return writer.commit();
        } finally {
            writer.abort();
        }
    }

    /** Begins to read an object, or fails with {@code ENOTFOUND}. */
    public ObjectReader openObject(String collection, String name) {
        return openObject(collection, name, 0, Long.MAX_VALUE);
    }

    /** Begins to read at most {@code length} bytes of an object, from {@code offset}. */
    public ObjectReader openObject(String collection, String name, long offset, long length) {
        if (offset < 0 || length < 0) {
            throw new IllegalArgumentException("a range's offset and length must not be negative");
        }
        return new ObjectReader(object(Op.GET, collection, name, ObjectOptions.DEFAULT), offset, length);
    }

    /** Describes an object, if it exists. The audit log shows a look-up. */
    public Optional<ObjectInfo> statObject(String collection, String name) {
        try (NativeObject object = object(Op.STAT, collection, name, ObjectOptions.DEFAULT)) {
            return Optional.of(object.describe(Libkho::kho_object_stat));
        } catch (KhoException e) {
            if (e.code() != Libkho.ENOTFOUND) {
                throw e;
            }
            return Optional.empty();
        }
    }

    /** Deletes an object on the options' condition. It can fail like {@link ObjectWriter#commit}. */
    public void deleteObject(String collection, String name, ObjectOptions options) {
        try (NativeObject object = object(Op.DELETE, collection, name, options)) {
            object.call(Libkho::kho_object_delete);
        }
    }

    /** Lists all objects of a collection, in any order. Close the stream. */
    public Stream<ObjectInfo> listObjects(String collection) {
        return listing(object(Op.LIST, collection, null, ObjectOptions.DEFAULT));
    }

    /** Lists the objects of a group, in the order of their names. Close the stream. */
    public Stream<ObjectInfo> listObjects(String collection, String group) {
        return listing(object(Op.LIST_GROUP, collection, group, ObjectOptions.DEFAULT));
    }

    private static Stream<ObjectInfo> listing(NativeObject object) {
        UnaryOperator<ObjectInfo> next = previous -> object.describe(Libkho::kho_object_list);
        return Stream.iterate(next.apply(null), info -> info != null, next).onClose(object::close);
    }

    private NativeObject object(Op op, String collection, String name, ObjectOptions options) {
        Request subject = new Request(op, collection);
        subject.actor = actor;
        if (op != Op.LIST) {
            requireNonNull(name, "the name is null");
        }
        if (deadlineMs == NativeQueue.DEADLINE_PASSED) {
            throw subject.error(Libkho.EDEADLINE, null);
        }
        return new NativeObject(this, queue, subject, name, options, deadlineMs);
    }

    /**
     * Returns the client's counters by name, such as {@code put.applied}. This contacts no node.
     * {@code client/doc/connections.md} lists the names.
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
        request.actor = actor;
        try {
            return queue.run(request, deadlineMs, decoder);
        } finally {
            Reference.reachabilityFence(lifetime);
        }
    }

    <T> Call<T> start(Request request, Function<Completion, T> decoder) {
        request.actor = actor;
        try {
            return queue.start(request, deadlineMs, decoder);
        } finally {
            Reference.reachabilityFence(lifetime);
        }
    }

    /** Returns a view for the next attempt of a call that retries. */
    private Client within(Backoff backoff) {
        return new Client(queue, lifetime, turns, backoff.remainingMs(), actor);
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

    private static Request byItems(Op op, String collection, List<Item> items) {
        return Request.items(op, collection, items.toArray(Item[]::new));
    }

    private static Request appends(String collection, List<byte[]> values) {
        return Request.records(Op.APPEND, collection, null, values.toArray(byte[][]::new));
    }

    private static Request byKeys(Op op, String collection, List<byte[]> keys) {
        return Request.records(op, collection, keys.toArray(byte[][]::new), null);
    }

    private static Request creation(String name, CollectionSettings settings) {
        Request request = new Request(Op.CREATE, name);
        request.settings = requireNonNull(settings, "the settings are null");
        request.flags = settings.hasObjects() ? Libkho.CRequest.FLAG_OBJECTS : 0;
        return request;
    }
}
