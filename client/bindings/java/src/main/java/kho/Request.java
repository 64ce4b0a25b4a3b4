package kho;

import static java.util.Objects.requireNonNull;

import kho.Libkho.CItem;
import kho.Libkho.CRequest;
import kho.Libkho.Op;

/** The arguments of one call, and their encoding as a struct kho_request. */
final class Request {
    final Op op;
    /** Null if the operation has no collection. */
    final String collection;

    private final byte[] encodedCollection;

    // These are the members of the struct. Each operation sets those that apply to it.
    byte[][] keys;
    byte[][] values;
    byte[] token;
    /** The conditions and expiry times of the records, or null. */
    Item[] items;
    /** A C string, or null. */
    byte[] actor;
    byte[] cursor;
    byte[] feedCursor;
    long count;
    long scan;
    CollectionSettings settings;
    /** The flags that describe the operation. */
    int flags;
    int part;
    int parts;

    Request(Op op) {
        this.op = op;
        this.collection = null;
        this.encodedCollection = null;
    }

    Request(Op op, String collection) {
        this.op = op;
        this.collection = requireNonNull(collection, "the collection is null");
        this.encodedCollection = CMemory.encode(collection, "the collection's name");
    }

    /** Creates a request for records. One array is null if the operation has no use for it. */
    static Request records(Op op, String collection, byte[][] keys, byte[][] values) {
        Request request = new Request(op, collection);
        request.keys = checked(keys, "a key is null");
        request.values = checked(values, "a value is null");
        request.count = request.itemCount();
        return request;
    }

    /** Creates a request for a put or a delete. It keeps the array. */
    static Request items(Op op, String collection, Item... items) {
        byte[][] keys = new byte[items.length][];
        byte[][] values = new byte[items.length][];
        for (int i = 0; i < items.length; i++) {
            keys[i] = requireNonNull(items[i], "an item is null").key();
            values[i] = items[i].value();
        }
        Request request = records(op, collection, keys, op == Op.PUT ? values : null);
        request.items = items;
        return request;
    }

    private static byte[][] checked(byte[][] arrays, String message) {
        for (int i = 0; arrays != null && i < arrays.length; i++) {
            if (requireNonNull(arrays[i], message) == Client.DELETE) {
                throw new IllegalArgumentException("Client.DELETE is only for the function of update");
            }
        }
        return arrays;
    }

    /** Returns the number of items. It differs from {@code count} in the listing of a group. */
    private int itemCount() {
        return keys != null ? keys.length : values != null ? values.length : 0;
    }

    /** Copies the values, so that a write in doubt has them even if the caller reuses its arrays. */
    void copyValues() {
        for (int i = 0; values != null && i < values.length; i++) {
            values[i] = values[i].clone();
        }
    }

    /** Returns an upper bound on the bytes that {@link #encode} writes. */
    long size() {
        long size = CRequest.SIZE + Libkho.TOKEN_SIZE + Libkho.FEED_CURSOR_SIZE + 1;
        size += actor == null ? 0 : actor.length;
        size += collection == null ? 0 : encodedCollection.length;
        return size + (long) itemCount() * CItem.SIZE + length(keys) + length(values);
    }

    private static long length(byte[][] arrays) {
        long length = 0;
        for (int i = 0; arrays != null && i < arrays.length; i++) {
            length += arrays[i].length;
        }
        return length;
    }

    /** Writes the struct at an address, followed by its items and the bytes that they point to. */
    void encode(long struct, long tag, int flags, int deadlineMs) {
        CMemory.zero(struct, CRequest.SIZE);
        CMemory.putLong(struct + CRequest.TAG, tag);
        CMemory.putInt(struct + CRequest.OPERATION, op.code);
        CMemory.putInt(struct + CRequest.FLAGS, flags | this.flags);
        CMemory.putShort(struct + CRequest.PART, part);
        CMemory.putShort(struct + CRequest.PARTS, parts);
        CMemory.putInt(struct + CRequest.DEADLINE_MS, deadlineMs);
        CMemory.putLong(struct + CRequest.COUNT, count);
        CMemory.putLong(struct + CRequest.SCAN, scan);
        if (cursor != null) {
            CMemory.putBytes(struct + CRequest.CURSOR, cursor);
        }

        // The data that the struct points to follows it in the same buffer.
        long free = struct + CRequest.SIZE;
        if (itemCount() > 0) {
            CMemory.putLong(struct + CRequest.ITEMS, free);
            free = encodeItems(free);
        }
        if (collection != null) {
            free = attach(struct + CRequest.COLLECTION, free, encodedCollection);
        }
        if (actor != null) {
            free = attach(struct + CRequest.ACTOR, free, actor);
        }
        if (feedCursor != null) {
            free = attach(struct + CRequest.FEED_CURSOR, free, feedCursor);
        }
        if (settings != null) {
            encodeSettings(struct, free);
        }
    }

    private void encodeSettings(long struct, long free) {
        CMemory.putInt(struct + CRequest.REPLICAS, settings.replicas());
        CMemory.putInt(struct + CRequest.EXPIRY, settings.hasExpiry() ? 1 : 0);
        CMemory.putInt(struct + CRequest.RETENTION_S, (int) settings.retention().getSeconds());
        CMemory.putInt(struct + CRequest.KEEP_DELETES_S, (int) settings.keepDeletes().getSeconds());
        CMemory.putLong(struct + CRequest.QUOTA_BYTES, settings.quotaBytes());
        CMemory.putLong(struct + CRequest.LOCKED_FOR_S, settings.lockedFor().getSeconds());
        CMemory.putInt(struct + CRequest.UNAUDITED, settings.isAudited() ? 0 : 1);
        CMemory.putInt(struct + CRequest.COMPRESSION, settings.compression().code());
        settings.separator().ifPresent(
                separator -> attach(struct + CRequest.SEPARATOR, free, new byte[] {(byte) separator}));
    }

    private long encodeItems(long array) {
        int itemCount = itemCount();
        long free = array + (long) itemCount * CItem.SIZE;
        for (int i = 0; i < itemCount; i++) {
            long item = array + (long) i * CItem.SIZE;
            CMemory.zero(item, CItem.SIZE);
            if (items != null) {
                encodeOptions(item, items[i]);
            }
            if (keys != null) {
                CMemory.putLong(item + CItem.KEY_LEN, keys[i].length);
                free = attach(item + CItem.KEY, free, keys[i]);
            }
            if (values != null) {
                CMemory.putLong(item + CItem.VALUE_LEN, values[i].length);
                free = attach(item + CItem.VALUE, free, values[i]);
            }
        }

        // A request with a token has only one item.
        return token == null ? free : attach(array + CItem.TOKEN, free, token);
    }

    private static void encodeOptions(long struct, Item item) {
        CMemory.putInt(struct + CItem.EXPIRES_S, item.expiresS);
        if (item.ifVersion != null) {
            boolean absent = item.ifVersion.equals(Version.ABSENT);
            CMemory.putInt(struct + CItem.CONDITION, absent ? Libkho.IF_ABSENT : Libkho.IF_VERSION);
            CMemory.putLong(struct + CItem.COUNTER, item.ifVersion.counter());
            CMemory.putInt(struct + CItem.WRITER, (int) item.ifVersion.writer());
        }
    }

    /** Copies bytes to the free space, points a member at them, and returns the new free space. */
    private static long attach(long member, long free, byte[] bytes) {
        CMemory.putLong(member, free);
        return CMemory.putBytes(free, bytes);
    }

    /** Returns the error for a failure of this request. The detail may be null. */
    KhoException error(int code, String detail) {
        return code == Libkho.EDENIED
                ? new DeniedException(toString(), detail)
                : new KhoException(code, toString(), detail);
    }

    @Override
    public String toString() {
        return collection == null ? op.verb : op.verb + " (collection '" + collection + "')";
    }
}
