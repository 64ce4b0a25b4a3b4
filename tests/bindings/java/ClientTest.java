// Tests what the conformance suite cannot express about the Java client: misuse, closing, garbage
// collection, cancellation, backpressure and loading. Calls are held in flight by stopping the nodes.

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.File;
import java.lang.management.BufferPoolMXBean;
import java.lang.management.ManagementFactory;
import java.lang.ref.WeakReference;
import java.lang.reflect.Field;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import kho.BatchException;
import kho.Call;
import kho.Client;
import kho.CollectionSettings;
import kho.Feed;
import kho.InDoubtException;
import kho.InDoubtWrite;
import kho.Item;
import kho.KhoException;
import kho.Listing;
import kho.ObjectInfo;
import kho.ObjectOptions;
import kho.ObjectWriter;
import kho.Page;
import kho.Result;
import kho.Scan;

final class ClientTest {
    private interface Action {
        void run() throws Exception;
    }

    private static final String COLLECTION = "java-" + System.currentTimeMillis();
    private static final String CAS = COLLECTION + ".cas";
    private static final byte[] KEY = bytes("key");
    private static final byte[] VALUE = bytes("value");
    private static final Logger LOGGER = Logger.getLogger("kho");

    private static String cluster;
    private static Client client;

    public static void main(String[] args) throws Exception {
        cluster = args[0];
        LOGGER.setUseParentHandlers(false);
        client = open(Map.of());
        if (args.length > 1) { // This is the child process of a test below.
            client.putAsync(args[1], KEY, VALUE);
            return;
        }
        client.createCollection(COLLECTION, CollectionSettings.DEFAULT);
        client.createCollection(CAS, CollectionSettings.DEFAULT.withExpiry(true));
        run("the offsets match the headers", ClientTest::layout);
        run("wrong arguments are rejected", ClientTest::wrongArguments);
        run("deadlines are rounded, capped or already over", ClientTest::deadlines);
        run("a failed record cannot be mistaken for data", ClientTest::failedRecords);
        run("a cancelled future keeps its true outcome", ClientTest::cancelledFuture);
        run("the timeout of a future cancels its call", ClientTest::timedOutFuture);
        run("an interrupt cancels a blocking call", ClientTest::interruptedCall);
        run("listings and scans continue where they stopped", ClientTest::iterators);
        run("a collection reports its quota", ClientTest::quota);
        run("a collection reports auditing and its hold", ClientTest::auditAndCompression);
        run("concurrent updates are each applied once", ClientTest::concurrentUpdates);
        run("an update starts again only after a conflict", ClientTest::updateAttempts);
        run("an update can end in doubt", ClientTest::updateInDoubt);
        run("a feed continues after an interrupt", ClientTest::feed);
        run("a feed scans only in disk order", ClientTest::feedInDiskOrder);
        run("objects are streamed, and only a commit exposes one", ClientTest::objects);
        run("a full client makes its callers wait", ClientTest::backpressure);
        run("a thread keeps no buffer after its calls", ClientTest::manyThreads);
        run("a waiting virtual thread releases its carrier", ClientTest::virtualThreads);
        run("a virtual thread that waits for an object releases its carrier", ClientTest::virtualThreadsOnObjects);
        run("a callback may block and close", ClientTest::callbacks);
        run("closing races with calls", ClientTest::closeWhileCalling);
        run("an unreachable client finishes its calls and closes", ClientTest::garbageCollection);
        run("events reach the logger", ClientTest::events);
        run("a process exits without closing", ClientTest::exitWithoutClose);
        run("a missing library is explained", ClientTest::missingLibrary);
        client.close();
    }

    private static void layout() throws Exception {
        Map<String, String> members =
                Map.of("counter", "version.counter", "writer", "version.writer", "array", "records", "length", "size");
        StringBuilder source = new StringBuilder("#include <kho/object.h>\n");
        for (Class<?> type : Class.forName("kho.Libkho").getDeclaredClasses()) {
            String struct = "struct kho" + type.getSimpleName().substring(1)
                    .replaceAll("[A-Z]", "_$0").toLowerCase(Locale.ROOT);
            for (Field field : type.isEnum() ? new Field[0] : type.getDeclaredFields()) {
                String name = field.getName().toLowerCase(Locale.ROOT);
                if (!name.matches("(flag|level|hash|kind|state)_.*")) {
                    String fact = name.equals("size")
                            ? "sizeof(" + struct + ")"
                            : "offsetof(" + struct + ", " + members.getOrDefault(name, name) + ")";
                    field.setAccessible(true);
                    source.append("_Static_assert(" + fact + " == " + field.get(null) + ", \"\");\n");
                }
            }
        }
        for (Field limit : kho.Limits.class.getFields()) {
            source.append("_Static_assert(KHO_" + limit.getName() + " == " + limit.get(null) + ", \"\");\n");
        }
        for (kho.ErrorClass known : kho.ErrorClass.values()) {
            source.append("_Static_assert(KHO_CLASS_" + known + " == 1 + " + known.ordinal() + ", \"\");\n");
        }
        check(source.indexOf("kho_item, expires_s") > 0, "the offsets were found");
        String include = System.getProperty("kho.include");
        shell("cc -fsyntax-only -I'" + include + "' -xc - <<END\n" + source + "END");
    }

    private static long directBytes() {
        return ManagementFactory.getPlatformMXBeans(BufferPoolMXBean.class).stream()
                .mapToLong(BufferPoolMXBean::getMemoryUsed)
                .sum();
    }

    private static void manyThreads() throws Exception {
        int threads = 50;
        CountDownLatch called = new CountDownLatch(threads), measured = new CountDownLatch(1);
        long before = directBytes();

        // The threads stay alive, so that the garbage collector cannot hide what they keep.
        List<CompletableFuture<Object>> ends = new ArrayList<>();
        for (int i = 0; i < threads; i++) {
            ends.add(inThread(() -> {
                try {
                    client.get(COLLECTION, KEY);
                    client.getAsync(COLLECTION, KEY).join();
                } finally {
                    called.countDown();
                }
                measured.await();
                return null;
            }));
        }

        called.await();
        long grown = directBytes() - before;
        measured.countDown();
        ends.forEach(CompletableFuture::join);
        check(grown <= 0, "the direct buffers do not grow, but they grew by " + grown + " bytes");
    }

    private static void virtualThreads() throws Exception {
        List<FutureTask<Result>> puts = new ArrayList<>();
        for (int i = 0; i < Runtime.getRuntime().availableProcessors() + 20; i++) {
            byte[] key = bytes("virtual" + i);
            puts.add(new FutureTask<>(() -> client.put(CAS, key, VALUE)));
        }
        var get = new FutureTask<>(() -> fails("ECANCELED", () -> client.get(CAS, KEY)));

        withNodesStopped(() -> {
            List<Thread> threads = puts.stream().map(Thread::startVirtualThread).toList();
            eventually("more calls wait than there are carriers",
                    () -> threads.stream().allMatch(thread -> isIn(thread, "await")));

            Thread getter = Thread.startVirtualThread(get);
            eventually("the get waits", () -> isIn(getter, "await"));
            getter.interrupt();
            eventually("an interrupt cancels the get", get::isDone);
        });
        get.get();
        for (FutureTask<Result> put : puts) {
            put.get();
        }
    }

    private static void virtualThreadsOnObjects() throws Exception {
        String objects = COLLECTION + ".objects";
        byte[] data = new byte[200_000];
        Arrays.fill(data, (byte) 7);
        List<FutureTask<byte[]>> copies = new ArrayList<>();
        for (int i = 0; i < Runtime.getRuntime().availableProcessors() + 4; i++) {
            String name = "virtual/" + i;
            copies.add(new FutureTask<>(() -> {
                client.writeObject(objects, name, ObjectOptions.DEFAULT, stream -> stream.write(data));
                try (var reader = client.openObject(objects, name)) {
                    return reader.readAllBytes();
                } finally {
                    client.deleteObject(objects, name, ObjectOptions.DEFAULT);
                }
            }));
        }
        var stat = new FutureTask<>(() -> fails("ECANCELED", () -> client.statObject(objects, "virtual/0")));

        withNodesStopped(() -> {
            List<Thread> threads = copies.stream().map(Thread::startVirtualThread).toList();
            eventually("more commits wait than there are carriers",
                    () -> threads.stream().allMatch(thread -> isIn(thread, "commit")));

            Thread examiner = Thread.startVirtualThread(stat);
            eventually("the stat waits", () -> isIn(examiner, "await"));
            examiner.interrupt();
            eventually("an interrupt cancels the stat", stat::isDone);
        });
        stat.get();
        for (FutureTask<byte[]> copy : copies) {
            check(Arrays.equals(copy.get(), data), "the object has all its data");
        }
    }

    private static ObjectWriter begin(Client writing, byte[] data, ObjectOptions options) throws Exception {
        ObjectWriter writer = writing.createObject(COLLECTION + ".objects", "1/a", options);
        writer.write(data[0]);
        writer.write(data, 1, data.length - 1);
        return writer;
    }

    private static void objects() throws Exception {
        String scans = COLLECTION + ".objects";
        byte[] data = bytes("\u00e9123456789".repeat(250_000));
        Map<String, String> metadata = Map.of("content-type", "image/png", "case", "17");
        Instant expires = Instant.ofEpochSecond(4_000_000_000L);
        ObjectOptions plain = ObjectOptions.DEFAULT, fresh = plain.ifAbsent().withMetadata(metadata).expiringAt(expires);
        client.createCollection(scans, CollectionSettings.DEFAULT.withObjects().withSeparator('/').withExpiry(true));
        check(client.collections().get(scans).hasObjects(), "the collection reports its objects");

        thrown(java.io.IOException.class, begin(client, data, plain)::close);
        Client other = open(Map.of());
        ObjectWriter orphan = begin(other, data, plain), interrupted = begin(client, data, plain);
        other.close();
        fails("ECLOSED", orphan::commit);
        Thread.currentThread().interrupt();
        fails("ECANCELED", interrupted::commit);
        check(Thread.interrupted() && client.statObject(scans, "1/a").isEmpty(), "nothing is exposed");

        ObjectInfo info = begin(client.withActor("Lan"), data, fresh).commit();
        check(info.size() == data.length && info.metadata().equals(metadata) && info.expires().get().equals(expires),
                "the commit describes the object");
        thrown(kho.ChangedException.class, begin(client, VALUE, fresh)::commit);
        try (var reader = client.openObject(scans, "1/a", 5, 2 << 20);
                var all = client.listObjects(scans);
                var group = client.listObjects(scans, "1")) {
            check(reader.info().equals(info) && reader.skip(6) == 6 && reader.read() == 0xc3, "a byte is unsigned");
            check(Arrays.equals(reader.readAllBytes(), Arrays.copyOfRange(data, 12, 5 + (2 << 20))), "the range");
            check(all.toList().equals(List.of(info)) && group.toList().equals(List.of(info)), "the listings");
        }
        fails("EINVAL", () -> client.withActor("\n").statObject(scans, "1/a"));
        fails("ECHANGED", () -> client.deleteObject(scans, "1/a", plain.ifEtag("other")));
        client.deleteObject(scans, "1/a", plain.ifEtag(info.etag()));
        fails("ENOTFOUND", () -> client.openObject(scans, "1/a"));
    }

    private static void wrongArguments() {
        thrown(NullPointerException.class, () -> client.put(null, KEY, VALUE));
        thrown(NullPointerException.class, () -> client.putAsync(COLLECTION, KEY, null));
        thrown(NullPointerException.class, () -> client.getBatch(COLLECTION, Arrays.asList(KEY, null)));
        thrown(IllegalArgumentException.class, () -> client.get(COLLECTION + "\0x", KEY));
        thrown(IllegalArgumentException.class, () -> Client.open(cluster + "\0x"));
        thrown(IllegalArgumentException.class, () -> client.list(COLLECTION).from(new byte[17]));
        thrown(IllegalArgumentException.class, () ->
                new InDoubtWrite(InDoubtWrite.Operation.PUT, COLLECTION, KEY, VALUE, new byte[65]));
        fails("EINVAL", () -> client.list(COLLECTION).withPageSize(-1).iterator().next());
        thrown(IllegalArgumentException.class, () -> client.feed(CAS, new byte[16]));
        thrown(IllegalArgumentException.class, () -> Item.of(KEY, VALUE).expiringAt(Instant.EPOCH));
        for (String text : List.of("", "12", "12.255", "12-ff", "9223372036854775808-000000ff")) {
            thrown(IllegalArgumentException.class, () -> kho.Version.parse(text));
        }
        fails("EKEYSIZE", client.putAsync(COLLECTION, new byte[0], VALUE)::join);
        String message = fails("EINVAL", () -> open(Map.of("colour", "red"))).getMessage();
        check(message.contains("colour"), "the error names the option: " + message);
    }

    private static void deadlines() {
        byte[] key = bytes("late");
        fails("EDEADLINE", () -> client.withDeadline(Duration.ZERO).put(COLLECTION, key, VALUE));
        fails("EDEADLINE", client.withDeadline(Duration.ofDays(-1)).putAsync(COLLECTION, key, VALUE)::join);
        Client patient = client.withDeadline(Duration.ofSeconds(Long.MAX_VALUE));
        check(patient.get(COLLECTION, key).isEmpty(), "a call after its deadline writes nothing");
        withNodesStopped(() ->
                fails("EDEADLINE", () -> client.withDeadline(Duration.ofNanos(1)).get(COLLECTION, key)));
    }

    private static void failedRecords() {
        thrown(BatchException.class, () -> client.getBatch("no-such-collection", List.of(KEY)));
        Result absent = client.getBatch(COLLECTION, List.of(bytes("absent"))).get(0);
        check(absent.isAbsent(), "the key is absent");
        fails("ENOTFOUND", absent::value);
        client.put(COLLECTION, KEY, VALUE);
        thrown(IllegalStateException.class, client.stat(COLLECTION, KEY).orElseThrow()::value);
        BatchException batch =
                thrown(BatchException.class, () -> client.appendBatch("nowhere", List.of(KEY, VALUE)));
        check(batch.results().size() == 2 && batch.inDoubt().isEmpty(), "each record has a result");
        fails("ENOCOLLECTION", batch.results().get(1)::version);
    }

    private static byte[] increment(byte[] value) {
        return new byte[] {(byte) (value == null ? 1 : value[0] + 1)};
    }

    private static void concurrentUpdates() {
        Client patient = client.withDeadline(Duration.ofMinutes(1));
        int[] attempts = {0};
        Callable<List<Byte>> tenUpdates = () -> IntStream.range(0, 10)
                .mapToObj(i -> patient.update(CAS, bytes("counter"), value -> {
                    attempts[0]++;
                    return increment(value);
                }).value()[0])
                .toList();
        Set<Byte> values = new HashSet<>();
        IntStream.range(0, 4).mapToObj(i -> inThread(tenUpdates)).toList()
                .forEach(thread -> values.addAll(thread.join()));
        check(attempts[0] == 40, "the updates of one client do not compete");
        check(values.size() == 40, "each update has its own result");
        check(client.get(CAS, bytes("counter")).orElseThrow().value()[0] == 40, "the counter is 40");
    }

    /** Searches for the deadline that ends an update while its write is in flight. */
    private static void updateInDoubt() {
        byte[] large = new byte[1 << 20];
        new Random(1).nextBytes(large);
        long deadlineMs = 10;
        for (int attempt = 0; attempt < 200; attempt++) {
            byte[] key = bytes("doubt" + attempt);
            int[] calls = {0};
            KhoException failure = null;
            try {
                client.withDeadline(Duration.ofMillis(deadlineMs)).update(CAS, key, value -> {
                    calls[0]++;
                    return large;
                });
            } catch (KhoException e) {
                failure = e;
            }
            if (failure instanceof InDoubtException doubt) {
                check(calls[0] == 1, "the update does not start again");
                boolean applied = true;
                try {
                    client.resolve(doubt.write());
                } catch (KhoException e) {
                    fails("ENOTAPPLIED", () -> {
                        throw e;
                    });
                    applied = false;
                }
                check(client.get(CAS, key).isPresent() == applied, "the verdict is true");
                return;
            }
            check(client.get(CAS, key).isPresent() == (failure == null), "the outcome is true");
            deadlineMs = failure == null ? deadlineMs / 2 : deadlineMs * 3 / 2 + 1;
        }
        check(false, "an update ends in doubt");
    }

    private static void updateAttempts() {
        Instant expires = Instant.ofEpochSecond(4_000_000_000L);
        List<byte[]> seen = new ArrayList<>();
        client.update(CAS, KEY, value -> {
            if (seen.isEmpty()) {
                client.put(CAS, Item.of(KEY, new byte[] {7}).expiringAt(expires));
            }
            seen.add(value);
            return increment(value);
        });
        Result record = client.get(CAS, KEY).orElseThrow();
        check(seen.size() == 2 && record.value()[0] == 8, "the second attempt is applied");
        check(record.expires().orElseThrow().equals(expires), "the record keeps its expiry time");
        fails("EDEADLINE", () -> client.update(CAS, KEY, value -> {
            seen.add(value);
            return client.withDeadline(Duration.ZERO).get(CAS, KEY).orElseThrow().value();
        }));
        check(seen.size() == 3, "an error of the function is not retried");
        thrown(NullPointerException.class, () -> client.update(CAS, KEY, value -> null));
        thrown(NullPointerException.class, () -> client.put(CAS, Item.of(KEY)));
        thrown(IllegalArgumentException.class, () -> client.put(CAS, KEY, Client.DELETE));
        check(client.get(CAS, KEY).orElseThrow().version().equals(record.version()), "a slip changes nothing");
        check(client.update(CAS, KEY, value -> Client.DELETE).isDeleted(), "the result is a deletion");
        check(client.get(CAS, KEY).isEmpty(), "null deletes the record");
    }

    private static void feed() {
        client.put(CAS, bytes("fed"), VALUE);
        Feed feed = client.feed(CAS);
        withNodesStopped(() -> {
            Thread reader = Thread.currentThread();
            inThread(() -> {
                eventually("the reader waits for a page", () -> isIn(reader, "await"));
                reader.interrupt();
                return null;
            });
            fails("ECANCELED", feed::next);
            Thread.interrupted();
        });
        Set<String> keys = new HashSet<>();
        for (Feed.Page page : feed) {
            page.records().forEach(record -> keys.add(new String(record.key(), UTF_8)));
            if (page.isCaughtUp()) {
                feed.close();
            }
        }
        check(keys.contains("fed"), "no change is skipped");
        fails("ECLOSED", feed::next);
    }

    // A feed scans only if there are more records than partitions. Its cursor then has the kind 5 and
    // a stride (client/lib/feed/cursor.c).
    private static void feedInDiskOrder() {
        String collection = COLLECTION + ".fed";
        Map<String, String> expected = new HashMap<>();
        IntStream.range(0, 5000).forEach(i -> expected.put("key " + i, "value " + i));
        client.createCollection(collection);
        client.putBatch(collection, expected.entrySet().stream()
                .map(entry -> Item.of(bytes(entry.getKey()), bytes(entry.getValue()))).toList());
        for (boolean diskOrder : List.of(false, true)) {
            byte[] start = Feed.cursorFromStart(0, 1);
            Feed feed = diskOrder ? client.feedInDiskOrder(collection, start) : client.feed(collection, start);
            Map<String, String> found = new HashMap<>();
            boolean scanned = false;
            for (Feed.Page page : feed) {
                scanned |= page.cursor()[25] == 5 && page.cursor()[18] != 0;
                for (Result record : page.records()) {
                    found.put(new String(record.key(), UTF_8), new String(record.value(), UTF_8));
                }
                if (page.isCaughtUp()) {
                    feed.close();
                }
            }
            check(scanned == diskOrder, "the option decides whether the feed scans");
            check(found.equals(expected), "all records arrive");
        }
    }

    private static void cancelledFuture() {
        byte[] value = bytes("original");
        List<InDoubtWrite> writes = new ArrayList<>();
        withNodesStopped(() -> {
            // An append has one round trip, so it is in doubt as soon as it has been sent.
            eventually("a cancelled append is in doubt", () -> {
                byte[] reused = value.clone();
                Call<Result> call = client.appendAsync(COLLECTION, reused);
                Arrays.fill(reused, (byte) 0);
                client.counters();
                check(call.cancel(true) && call.isDone(), "the future is cancelled at once");
                thrown(CancellationException.class, call::join);
                return thrown(KhoException.class, call.outcome()::join) instanceof InDoubtException e
                        && writes.add(e.write());
            });
            Client hasty = client.withDeadline(Duration.ofMillis(50));
            check(thrown(InDoubtException.class, () -> hasty.resolve(writes.get(0)))
                    .write().equals(writes.get(0)), "the write stays in doubt after the deadline");

            Call<?> get = client.getAsync(COLLECTION, KEY);
            get.cancel(false);
            fails("ECANCELED", get.outcome()::join);
        });
        Result stored = client.get(COLLECTION, client.resolve(writes.get(0)).key()).orElseThrow();
        check(Arrays.equals(stored.value(), value), "the write has the value that was submitted");

        Call<Result> ended = client.putAsync(COLLECTION, KEY, VALUE);
        check(ended.join() == ended.outcome().join() && !ended.cancel(true), "an ended call stays so");
    }

    private static void timedOutFuture() {
        withNodesStopped(() -> {
            Call<?> failed = client.getAsync(COLLECTION, KEY);
            thrown(TimeoutException.class, failed.orTimeout(1, MILLISECONDS)::join);
            fails("ECANCELED", failed.outcome()::join);

            Call<Optional<Result>> replaced = client.getAsync(COLLECTION, KEY);
            check(replaced.completeOnTimeout(Optional.empty(), 1, MILLISECONDS).join().isEmpty(),
                    "the future has the substitute");
            fails("ECANCELED", replaced.outcome()::join);
        });
    }

    private static void interruptedCall() {
        withNodesStopped(() -> eventually("an interrupted append is in doubt", () -> {
            Thread caller = Thread.currentThread();
            CompletableFuture<?> interrupter = inThread(() -> {
                eventually("the call waits", () -> isIn(caller, "kho_queue_wait"));
                caller.interrupt();
                return null;
            });
            KhoException e = thrown(KhoException.class, () -> client.append(COLLECTION, VALUE));
            fails("ECANCELED", () -> client.get(COLLECTION, KEY));
            interrupter.join();
            check(Thread.interrupted(), "the thread stays interrupted");
            return e instanceof InDoubtException;
        }));
    }

    private static void quota() {
        String collection = COLLECTION + ".quota";
        client.createCollection(collection, CollectionSettings.DEFAULT.withQuotaBytes(20L << 30));
        check(client.collections().get(collection).quotaBytes() == 20L << 30, "the quota is reported");
    }

    private static void auditAndCompression() throws Exception {
        client.createCollection(COLLECTION + ".u", CollectionSettings.DEFAULT.withAudit(false));
        client.createCollection(COLLECTION + ".z", CollectionSettings.DEFAULT
                .withCompression(CollectionSettings.Compression.ZSTD));
        CollectionSettings unaudited = client.collections().get(COLLECTION + ".u");
        CollectionSettings zstd = client.collections().get(COLLECTION + ".z");
        check(!unaudited.isAudited(), "auditing is off: " + unaudited);
        check(zstd.isAudited(), "auditing is on: " + zstd);
        check(unaudited.compression() == CollectionSettings.Compression.LZ4
                && zstd.compression() == CollectionSettings.Compression.ZSTD, "the compression is reported");
        var decode = CollectionSettings.Compression.class.getDeclaredMethod("of", int.class);
        decode.setAccessible(true);
        check(decode.invoke(null, 7) == CollectionSettings.Compression.UNKNOWN, "a later method is unknown");
    }

    private static void iterators() {
        String collection = COLLECTION + ".pages";
        int count = 300;
        client.createCollection(collection);
        client.putBatch(collection,
                IntStream.range(0, count).mapToObj(i -> Item.of(bytes("k" + i), VALUE)).toList());

        Listing listing = client.list(collection).withPageSize(50);
        Page first = listing.firstPageAsync().join();
        check(!first.isLast(), "the listing has several pages");
        List<Result> listed = new ArrayList<>(first.records());
        listing.from(first.cursor()).forEach(page -> listed.addAll(page.records()));
        checkDistinct(listed, count);

        List<Result> scanned = new ArrayList<>();
        Scan scan = client.withDeadline(Duration.ofSeconds(30)).scan(collection);
        withNodesStopped(() -> {
            CompletableFuture<Thread> reader = new CompletableFuture<>();
            CompletableFuture<Boolean> page = inThread(() -> {
                reader.complete(Thread.currentThread());
                return scan.hasNext();
            });
            eventually("the scan waits", () -> isIn(reader.join(), "kho_queue_wait"));
            reader.join().interrupt();
            fails("ECANCELED", page::join);
        });
        scan.forEach(scanned::add);
        checkDistinct(scanned, count);
        scan.close();
        scan.close();
        thrown(IllegalStateException.class, scan::hasNext);
    }

    private static void backpressure() {
        byte[] value = new byte[40_000];
        try (Client small = open(Map.of("inflight_bytes_max", "64K"))) {
            List<CompletableFuture<?>> calls = new ArrayList<>();
            withNodesStopped(() -> {
                calls.add(small.putAsync(COLLECTION, KEY, value));
                Client hasty = small.withDeadline(Duration.ofMillis(20));
                Call<Result> refused = hasty.appendAsync(COLLECTION, value);
                check(refused.isDone(), "an asynchronous call blocks while there is no room");
                fails("EDEADLINE", refused::join);
                fails("EDEADLINE", () -> hasty.append(COLLECTION, value));
                for (int i = 0; i < 8; i++) {
                    calls.add(inThread(() -> small.append(COLLECTION, value)));
                    calls.add(inThread(() -> small.appendAsync(COLLECTION, value).join()));
                }
            });
            calls.forEach(CompletableFuture::join);
        }
    }

    private static void callbacks() {
        Client own = open(Map.of("inflight_bytes_max", "1K"));
        List<CompletableFuture<Result>> calls = new ArrayList<>();
        withNodesStopped(() -> calls.add(own.putAsync(COLLECTION, KEY, VALUE).thenApply(put -> {
            check(Thread.currentThread().getName().equals("kho-completions"), "this is a callback");
            for (int i = 0; i < 4; i++) {
                own.appendAsync(COLLECTION, new byte[1000]);
            }
            Result found = own.get(COLLECTION, KEY).orElseThrow();
            own.close();
            return found;
        })));
        check(Arrays.equals(calls.get(0).join().value(), VALUE), "the callback read the record");
        own.close();
        fails("ECLOSED", () -> own.get(COLLECTION, KEY));
        fails("ECLOSED", own.flushAsync()::join);
        fails("ECLOSED", own.scan(COLLECTION)::hasNext);
    }

    private static void closeWhileCalling() throws InterruptedException {
        int descriptors = new File("/proc/self/fd").list().length;
        for (int round = 0; round < 5; round++) {
            Client own = open(Map.of());
            var futures = new ConcurrentLinkedQueue<Call<Result>>();
            var busy = new CountDownLatch(20);
            List<CompletableFuture<?>> callers = new ArrayList<>();
            for (int i = 0; i < 4; i++) {
                callers.add(inThread(() -> {
                    while (true) {
                        futures.add(own.appendAsync(COLLECTION, VALUE));
                        own.getAsync(COLLECTION, KEY).cancel(true);
                        own.get(COLLECTION, KEY);
                        busy.countDown();
                    }
                }));
            }
            busy.await();
            own.close();
            callers.forEach(caller -> fails("ECLOSED", caller::join));
            for (Call<Result> future : futures) {
                check(future.isDone(), "every future is complete after close");
                if (future.isCompletedExceptionally()) {
                    fails("ECLOSED", future::join);
                }
            }
        }
        thrown(KhoException.class, () -> Client.open("127.0.0.1:1", Map.of("deadline_ms", "50")));
        check(completionThreads() == 1, "only the shared client has a thread");
        check(new File("/proc/self/fd").list().length <= descriptors, "no descriptor is left");
    }

    private static void garbageCollection() {
        Client[] own = {open(Map.of())};
        WeakReference<Client> reference = new WeakReference<>(own[0]);
        Client[] view = {own[0].withDeadline(Duration.ofSeconds(30))};
        own[0] = null;
        eventually("the client is collected", () -> collected(reference));
        view[0].scan(COLLECTION).next(); // The view keeps the connection open.

        List<Call<Result>> calls = new ArrayList<>();
        withNodesStopped(() -> {
            calls.add(view[0].putAsync(COLLECTION, KEY, VALUE));
            WeakReference<Client> last = new WeakReference<>(view[0]);
            view[0] = null;
            eventually("the view is collected", () -> collected(last));
        });
        calls.get(0).join();
        eventually("the thread ends", () -> completionThreads() == 1);
    }

    private static void events() {
        var records = new ConcurrentLinkedQueue<LogRecord>();
        LOGGER.setFilter(records::add);
        // With the same options, it could share a host relay that has already reported this event.
        try (Client own = open(Map.of("actor", "events"))) {
            own.put(COLLECTION, KEY, VALUE);
            Client hasty = own.withDeadline(Duration.ofMillis(100));
            withNodesStopped(() -> eventually("a write in doubt is logged as an error", () -> {
                thrown(KhoException.class, () -> hasty.append(COLLECTION, VALUE));
                return records.stream().anyMatch(record -> record.getLevel() == Level.SEVERE
                        && record.getMessage().startsWith("writes_in_doubt: some writes"));
            }));
        }
    }

    private static void exitWithoutClose() throws Exception {
        child(System.getenv("KHO_LIBRARY"), 0);
    }

    private static void missingLibrary() throws Exception {
        for (String library : List.of("/nowhere/libkho.so.1", "libm.so.6")) {
            String output = child(library, 1);
            check(output.contains("cannot load " + library) && output.contains("or unset"),
                    "the error names the variable: " + output);
        }
    }

    /** Runs a JVM that starts a put and does not close its client. Returns its output. */
    private static String child(String library, int exitCode) throws Exception {
        ProcessBuilder builder = new ProcessBuilder(System.getProperty("java.home") + "/bin/java",
                "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                "ClientTest", cluster, COLLECTION);
        builder.environment().compute("KHO_LIBRARY", (name, inherited) -> library);
        Process process = builder.redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        check(process.waitFor() == exitCode, "the child exits with " + exitCode + ": " + output);
        return output;
    }

    private static void run(String name, Action test) throws Exception {
        System.out.println(name);
        test.run();
    }

    /** Opens a client that keeps waiting for stopped nodes, however slow this machine is. */
    private static Client open(Map<String, String> options) {
        Map<String, String> all = new HashMap<>(options);
        all.put("certs", System.getenv("KHO_CERTS"));
        all.put("deadline_ms", "60000");
        all.put("unavailable_after_ms", "60000");
        return Client.open(cluster, all);
    }

    private static void withNodesStopped(Runnable action) {
        String pids = System.getenv("KHO_NODE_PIDS").replace(',', ' ');
        try {
            // A signal is asynchronous, so wait until every thread of every node has stopped.
            shell("kill -STOP " + pids + "; for p in " + pids + "; do"
                    + " while grep -h ^State /proc/$p/task/*/status | grep -qv stopped; do"
                    + " sleep 0.01; done; done");
            action.run();
        } finally {
            shell("kill -CONT " + pids);
        }
    }

    private static void shell(String command) {
        Callable<Integer> process = () -> new ProcessBuilder("sh", "-ec", command).start().waitFor();
        check(inThread(process).join() == 0, command);
    }

    private static <T> CompletableFuture<T> inThread(Callable<T> task) {
        CompletableFuture<T> future = new CompletableFuture<>();
        Thread thread = new Thread(() -> {
            try {
                future.complete(task.call());
            } catch (Exception | AssertionError e) {
                future.completeExceptionally(e);
            }
        });
        thread.setDaemon(true);
        thread.start();
        return future;
    }

    private static boolean isIn(Thread thread, String method) {
        return Arrays.stream(thread.getStackTrace()).anyMatch(f -> f.getMethodName().equals(method));
    }

    private static long completionThreads() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().equals("kho-completions"))
                .count();
    }

    private static boolean collected(WeakReference<?> reference) {
        System.gc();
        return reference.refersTo(null);
    }

    private static void eventually(String what, Supplier<Boolean> condition) {
        for (int attempt = 0; !condition.get(); attempt++) {
            check(attempt < 2000, what);
            LockSupport.parkNanos(10_000_000);
        }
    }

    private static void checkDistinct(List<Result> results, int count) {
        Set<String> keys = new HashSet<>();
        results.forEach(result -> keys.add(new String(result.key(), UTF_8)));
        check(results.size() == count && keys.size() == count, "each record appears once");
    }

    private static KhoException fails(String name, Action action) {
        KhoException e = thrown(KhoException.class, action);
        check(e.name().equals(name), "the call fails with " + name + ", not with " + e);
        return e;
    }

    private static <T extends Throwable> T thrown(Class<T> type, Action action) {
        try {
            action.run();
        } catch (Exception e) {
            Throwable cause = e instanceof CompletionException ? e.getCause() : e;
            if (type.isInstance(cause)) {
                return type.cast(cause);
            }
            throw new AssertionError("expected " + type.getSimpleName(), cause);
        }
        throw new AssertionError("expected " + type.getSimpleName() + ", but the call succeeded");
    }

    private static void check(boolean condition, String expectation) {
        if (!condition) {
            throw new AssertionError("expected: " + expectation);
        }
    }

    private static byte[] bytes(String text) {
        return text.getBytes(UTF_8);
    }
}
