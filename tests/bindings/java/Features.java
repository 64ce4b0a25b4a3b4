// Uses each feature of the Java client. bench/interfaces.py describes the input and the output.

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.function.IntConsumer;
import java.util.function.IntFunction;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import kho.Client;
import kho.Feed;
import kho.Item;
import kho.Listing;
import kho.ObjectOptions;
import kho.Page;

record Features(Client client, String collection, int count, byte[][] values) {
    private static final Logger LOG = Logger.getLogger("kho");
    private static final int GROUP_KEYS = 100;
    private static final int BATCH = 256;
    private static final int VALUES = 256;
    private static final int VALUE_STEP = 300;
    private static final String[] NAMES = IntStream.range(0, 100_000)
            .mapToObj(i -> String.format(Locale.ROOT, "%04d/%02d", i / GROUP_KEYS, i % GROUP_KEYS))
            .toArray(String[]::new);
    private static final byte[][] KEYS = Arrays.stream(NAMES)
            .map(name -> name.getBytes(StandardCharsets.UTF_8))
            .toArray(byte[][]::new);

    public static void main(String[] args) throws IOException {
        byte[] data = Files.readAllBytes(Path.of(args[0]));
        Map<Integer, byte[][]> valuesBySize = new HashMap<>();
        LOG.setLevel(Level.WARNING);
        try (Client client = Client.open()) {
            for (String line; (line = IO.readln()) != null; ) {
                String[] words = line.split(" ");
                byte[][] values = valuesBySize.computeIfAbsent(Integer.valueOf(words[3]),
                        size -> IntStream.range(0, VALUES)
                                .mapToObj(i -> Arrays.copyOfRange(data, i * VALUE_STEP, i * VALUE_STEP + size))
                                .toArray(byte[][]::new));
                IO.println(new Features(client, words[1], Integer.parseInt(words[2]), values).run(words[0]));
            }
        }
    }

    private long run(String feature) {
        return switch (feature) {
            case "put" -> each(i -> client.put(collection, KEYS[i], value(i)));
            case "get" -> each(i -> client.get(collection, KEYS[i]).orElseThrow());
            case "stat" -> each(i -> client.stat(collection, KEYS[i]).orElseThrow());
            case "append" -> each(i -> client.append(collection, value(i)));
            case "delete" -> each(i -> client.delete(collection, KEYS[i]));
            case "update" -> each(i -> client.update(collection, KEYS[i], _ -> value(i)));
            case "put-batch" -> inBatches(i -> Item.of(KEYS[i], value(i)), client::putBatch);
            case "get-batch" -> inBatches(i -> KEYS[i], client::getBatch);
            case "stat-batch" -> inBatches(i -> KEYS[i], client::statBatch);
            case "append-batch" -> inBatches(this::value, client::appendBatch);
            case "delete-batch" -> inBatches(i -> KEYS[i], client::deleteBatch);
            case "erase" -> inBatches(i -> KEYS[i], client::erase);
            case "list" -> drain(client.list(collection));
            case "group" -> IntStream.iterate(0, i -> i < count, i -> i + GROUP_KEYS)
                    .mapToLong(i -> drain(client.listGroup(collection, KEYS[i]).withValues()))
                    .sum();
            case "scan" -> scan();
            case "feed" -> feed();
            case "object-write" -> writeObject(0, count);
            case "object-read" -> readObject(0);
            case "object-put" -> each(i -> writeObject(i, 1));
            case "object-get" -> IntStream.range(0, count).mapToLong(this::readObject).sum();
            case "object-stat" -> each(i -> client.statObject(collection, NAMES[i]).orElseThrow());
            case "object-delete" -> each(i -> client.deleteObject(collection, NAMES[i], ObjectOptions.DEFAULT));
            case "object-list" -> {
                try (var objects = client.listObjects(collection)) {
                    yield objects.count();
                }
            }
            default -> throw new IllegalArgumentException("unknown feature " + feature);
        };
    }

    private byte[] value(int number) {
        return values[number % VALUES];
    }

    private long each(IntConsumer call) {
        IntStream.range(0, count).forEach(call);
        return count;
    }

    private <T> long inBatches(IntFunction<T> entry, BiConsumer<String, List<T>> call) {
        for (int first = 0; first < count; first += BATCH) {
            call.accept(collection, IntStream.range(first, Math.min(first + BATCH, count)).mapToObj(entry).toList());
        }
        return count;
    }

    private static long drain(Listing listing) {
        long seen = 0;
        for (Page page : listing) {
            seen += page.records().size();
        }
        return seen;
    }

    private long scan() {
        long seen = 0;
        try (var scan = client.scan(collection)) {
            for (var _ : scan) {
                seen++;
            }
        }
        return seen;
    }

    private long feed() {
        try (Feed feed = client.feedInDiskOrder(collection, Feed.cursorFromStart(0, 1))) {
            for (long seen = 0; ; ) {
                Feed.Page page = feed.next();
                seen += page.records().size();
                if (page.isCaughtUp()) {
                    return seen;
                }
            }
        }
    }

    private long writeObject(int number, int pieces) {
        try (var writer = client.createObject(collection, NAMES[number], ObjectOptions.DEFAULT)) {
            for (int i = 0; i < pieces; i++) {
                writer.write(value(number + i));
            }
            writer.commit();
            return pieces;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Returns the object's length in pieces. */
    private long readObject(int number) {
        byte[] piece = new byte[values[0].length];
        try (var reader = client.openObject(collection, NAMES[number])) {
            long pieces = 0;
            while (reader.readNBytes(piece, 0, piece.length) > 0) {
                pieces++;
            }
            return pieces;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
