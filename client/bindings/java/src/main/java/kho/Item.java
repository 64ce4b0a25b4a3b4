package kho;

import static java.util.Objects.requireNonNull;

import java.time.Instant;

/**
 * One record of a put or a delete. An item is immutable, but refers to the caller's arrays without
 * copying them.
 *
 * <p>A write whose condition is false fails with a {@link ChangedException}.
 */
public final class Item {
    private final byte[] key;
    private final byte[] value;
    /** Null if the write has no condition. */
    final Version ifVersion;
    /** Unsigned seconds since 1970, or 0 for never. */
    final int expiresS;

    private Item(byte[] key, byte[] value, Version ifVersion, int expiresS) {
        this.key = requireNonNull(key, "the key is null");
        this.value = value;
        this.ifVersion = ifVersion;
        this.expiresS = expiresS;
    }

    /** Returns an item with this key and value. */
    public static Item of(byte[] key, byte[] value) {
        return new Item(key, requireNonNull(value, "the value is null"), null, 0);
    }

    /** Returns an item for a delete, which needs no value. A put refuses it. */
    public static Item of(byte[] key) {
        return new Item(key, null, null, 0);
    }

    /** Returns an item that is written only if the key's record has this version. */
    public Item ifVersion(Version version) {
        return new Item(key, value, requireNonNull(version, "the version is null"), expiresS);
    }

    /** Returns an item that is written only if the key has no record. */
    public Item ifAbsent() {
        return ifVersion(Version.ABSENT);
    }

    /**
     * Returns an item for a put whose record expires. The record stays readable until the repair
     * daemon has deleted it. The put fails with {@code ENOEXPIRY} unless the collection allows it.
     *
     * @param time is rounded up to seconds. If it is in the past, the put fails with {@code EINVAL}.
     * @throws IllegalArgumentException if the time is not between 1970 and 2106
     */
    public Item expiringAt(Instant time) {
        return new Item(key, value, ifVersion, expirySeconds(time));
    }

    static int expirySeconds(Instant time) {
        long seconds = time.getEpochSecond() + Integer.signum(time.getNano());
        if (seconds <= 0 || seconds > Libkho.UINT32_MAX) {
            throw new IllegalArgumentException("an expiry time is between 1970 and 2106, not " + time);
        }
        return (int) seconds;
    }

    /** Returns the key. */
    public byte[] key() {
        return key;
    }

    /** Returns the value, or null if the item is for a delete. */
    public byte[] value() {
        return value;
    }
}
