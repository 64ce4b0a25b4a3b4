package kho;

import static java.util.Objects.requireNonNull;

/** One record of {@link Client#putBatch}. It refers to the caller's arrays without copying them. */
public final class Item {
    private final byte[] key;
    private final byte[] value;

    private Item(byte[] key, byte[] value) {
        this.key = requireNonNull(key, "the key is null");
        this.value = requireNonNull(value, "the value is null");
    }

    /** Returns an item with this key and value. */
    public static Item of(byte[] key, byte[] value) {
        return new Item(key, value);
    }

    /** Returns the key. */
    public byte[] key() {
        return key;
    }

    /** Returns the value. */
    public byte[] value() {
        return value;
    }
}
