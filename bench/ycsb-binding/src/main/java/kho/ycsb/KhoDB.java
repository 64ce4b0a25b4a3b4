package kho.ycsb;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.Vector;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Supplier;
import kho.Client;
import kho.KhoException;
import kho.Result;
import site.ycsb.ByteArrayByteIterator;
import site.ycsb.ByteIterator;
import site.ycsb.DB;
import site.ycsb.DBException;
import site.ycsb.Status;

/**
 * Connects YCSB to kho. A table is a collection, which must exist. The property {@code kho.cluster}
 * lists the nodes, and any other property {@code kho.NAME} sets the client's option NAME. A secured
 * cluster needs {@code kho.certs}, and a grant of {@code write} on the collection.
 *
 * <p>One value holds all fields of a record. It is a sequence of strings that alternate between a
 * field's name and its contents. Each string is prefixed with its length (32 bits, big-endian).
 *
 * <p>Nothing is retried here. A failure's status is kho's name for the error, such as EINDOUBT.
 */
public final class KhoDB extends DB {
    private static final String PREFIX = "kho.";
    private static final Status MALFORMED = new Status("MALFORMED", "The value is not a record.");
    private static final Map<String, Status> FAILURES = new ConcurrentHashMap<>();

    // YCSB creates a KhoDB per thread. They share one client, as the threads of a service would.
    private static Client shared;
    private static int users;

    private Client client;

    @Override
    public void init() throws DBException {
        Map<String, String> options = new HashMap<>();
        for (String name : getProperties().stringPropertyNames()) {
            if (name.startsWith(PREFIX)) {
                options.put(name.substring(PREFIX.length()), getProperties().getProperty(name));
            }
        }
        if (!options.containsKey("cluster")) {
            throw new DBException("the property kho.cluster is not set; set it to HOST:PORT");
        }
        synchronized (KhoDB.class) {
            try {
                client = shared = users > 0 ? shared : Client.open(options.get("cluster"), options);
            } catch (KhoException e) {
                throw new DBException(e.getMessage(), e);
            }
            users++;
        }
    }

    @Override
    public void cleanup() {
        synchronized (KhoDB.class) {
            if (--users == 0) {
                shared.close();
            }
        }
    }

    @Override
    public Status read(String table, String key, Set<String> fields, Map<String, ByteIterator> result) {
        return withRecord(table, key, record -> {
            if (fields != null) {
                // YCSB verifies only the fields that it receives, so it would overlook a lost one.
                if (!record.keySet().containsAll(fields)) {
                    return Status.UNEXPECTED_STATE;
                }
                record.keySet().retainAll(fields);
            }
            result.putAll(record);
            return Status.OK;
        });
    }

    @Override
    public Status insert(String table, String key, Map<String, ByteIterator> values) {
        return attempt(() -> {
            client.put(table, key.getBytes(UTF_8), encode(values));
            return Status.OK;
        });
    }

    /**
     * Reads the record, replaces the fields, and writes the whole record back. This is not atomic,
     * because kho has no conditional write. Of two concurrent updates, one can undo the other.
     */
    @Override
    public Status update(String table, String key, Map<String, ByteIterator> values) {
        return withRecord(table, key, record -> {
            record.putAll(values);
            return insert(table, key, record);
        });
    }

    @Override
    public Status delete(String table, String key) {
        return attempt(() -> {
            client.delete(table, key.getBytes(UTF_8));
            return Status.OK;
        });
    }

    /** Always fails. kho places records by the hash of their keys, so it has no ordered scan. */
    @Override
    public Status scan(String table, String startKey, int count, Set<String> fields,
            Vector<HashMap<String, ByteIterator>> result) {
        return Status.NOT_IMPLEMENTED;
    }

    private Status withRecord(
            String table, String key, Function<Map<String, ByteIterator>, Status> action) {
        return attempt(() -> {
            Optional<Result> found = client.get(table, key.getBytes(UTF_8));
            return found.isEmpty()
                    ? Status.NOT_FOUND
                    : decode(found.get().value()).map(action).orElse(MALFORMED);
        });
    }

    /** Turns an exception into a status, and prints the first exception with each name. */
    private static Status attempt(Supplier<Status> operation) {
        try {
            return operation.get();
        } catch (KhoException e) {
            return FAILURES.computeIfAbsent(e.name(), name -> {
                System.err.println(e.getMessage());
                return new Status(name, e.getMessage());
            });
        }
    }

    private static byte[] encode(Map<String, ByteIterator> record) {
        List<byte[]> strings = new ArrayList<>();
        record.forEach((name, contents) -> {
            strings.add(name.getBytes(UTF_8));
            strings.add(contents.toArray());
        });
        ByteBuffer value = ByteBuffer.allocate(
                strings.stream().mapToInt(string -> Integer.BYTES + string.length).sum());
        strings.forEach(string -> value.putInt(string.length).put(string));
        return value.array();
    }

    /** Returns the fields, or nothing if the value does not have the format of a record. */
    private static Optional<Map<String, ByteIterator>> decode(byte[] bytes) {
        Map<String, ByteIterator> record = new HashMap<>();
        for (ByteBuffer value = ByteBuffer.wrap(bytes); value.hasRemaining(); ) {
            byte[] name = nextString(value);
            byte[] contents = nextString(value);
            if (name == null || contents == null) {
                return Optional.empty();
            }
            record.put(new String(name, UTF_8), new ByteArrayByteIterator(contents));
        }
        return Optional.of(record);
    }

    /** Returns null if the value ends before the string does. */
    private static byte[] nextString(ByteBuffer value) {
        int length = value.remaining() < Integer.BYTES ? -1 : value.getInt();
        if (length < 0 || length > value.remaining()) {
            return null;
        }
        byte[] string = new byte[length];
        value.get(string);
        return string;
    }
}
