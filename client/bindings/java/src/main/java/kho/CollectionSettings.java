package kho;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.OptionalInt;

/**
 * The settings of a collection. Start from {@link #DEFAULT}.
 *
 * @param separator the byte value that ends a key's group, if there is one
 * @param replicas the number of copies of each record, or 0 for the cluster's default
 * @param hasExpiry whether items may have an expiry time
 * @param retention how long after a write its record expires, or zero for never
 * @param keepDeletes how long a feed's cursor stays valid, or zero for the minimum
 * @param quotaBytes the quota as an unsigned number, or 0 if there is none
 * @param isAudited whether a secured cluster logs each access to a record
 * @param compression the compression of cold data
 * @param hasObjects whether the collection holds objects instead of records
 * @param lockedFor how long after a write its record cannot change, or zero for no lock
 */
public record CollectionSettings(OptionalInt separator, int replicas, boolean hasExpiry, Duration retention,
        Duration keepDeletes, long quotaBytes, boolean isAudited, Compression compression, boolean hasObjects,
        Duration lockedFor) {
    /** How the nodes compress small records in the background, in the order of enum kho_compression. */
    public enum Compression {
        /** Has the fastest reads from disk. */
        LZ4,
        /** Takes less disk space and more CPU time. */
        ZSTD,
        /** Stands for a method of a later libkho. No collection can be created with it. */
        UNKNOWN;

        static Compression of(int code) {
            return code >= 0 && code < UNKNOWN.ordinal() ? values()[code] : UNKNOWN;
        }

        int code() {
            return this == UNKNOWN ? -1 : ordinal();
        }
    }

    /** The default number of replicas, LZ4, audited, with no separator, expiry or quota. */
    public static final CollectionSettings DEFAULT = new CollectionSettings(
            OptionalInt.empty(), 0, false, Duration.ZERO, Duration.ZERO, 0, true, Compression.LZ4, false);

    /**
     * Checks the settings, and rounds the periods up to seconds.
     *
     * @throws IllegalArgumentException if a setting is out of range
     */
    public CollectionSettings {
        if (separator.orElse(0) < 0 || separator.orElse(0) > 255) {
            throw new IllegalArgumentException("a separator is from 0 to 255, not " + separator.getAsInt());
        }
        if (replicas < 0) {
            throw new IllegalArgumentException("replicas must not be negative, but is " + replicas);
        }
        retention = wholeSeconds(retention);
        keepDeletes = wholeSeconds(keepDeletes);
        lockedFor = wholeSeconds(lockedFor);
        requireNonNull(compression, "the compression is null");
    }

    /** Creates settings without a lock. */
    public CollectionSettings(OptionalInt separator, int replicas, boolean hasExpiry, Duration retention,
            Duration keepDeletes, long quotaBytes, boolean isAudited, Compression compression, boolean hasObjects) {
        this(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited, compression, hasObjects,
                Duration.ZERO);
    }

    /**
     * Returns settings in which keys that are equal up to the separator share a partition.
     *
     * @param separator a byte value, such as {@code '/'}
     * @throws IllegalArgumentException if the value is not from 0 to 255
     */
    public CollectionSettings withSeparator(int separator) {
        return new CollectionSettings(OptionalInt.of(separator), replicas, hasExpiry, retention, keepDeletes,
                quotaBytes, isAudited, compression, hasObjects, lockedFor);
    }

    /**
     * Returns settings with this number of copies of each record. 0 selects the cluster's default.
     *
     * @throws IllegalArgumentException if the number is negative
     */
    public CollectionSettings withReplicas(int replicas) {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /**
     * Returns settings in which puts fail with {@code EQUOTA} once the records take about this many
     * bytes. 0 means no quota.
     *
     * @throws IllegalArgumentException if the size is negative
     */
    public CollectionSettings withQuotaBytes(long quotaBytes) {
        if (quotaBytes < 0) {
            throw new IllegalArgumentException("a quota must not be negative, but is " + quotaBytes);
        }
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /** Returns settings in which a secured cluster logs each access to a record, or does not. */
    public CollectionSettings withAudit(boolean audit) {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, audit,
                compression, hasObjects, lockedFor);
    }

    /** Returns settings with this compression of cold data. */
    public CollectionSettings withCompression(Compression compression) {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /** Returns settings of a collection that holds objects (see {@link Client#createObject}). */
    public CollectionSettings withObjects() {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, true, lockedFor);
    }

    /** Returns settings that allow or forbid {@link Item#expiringAt}. */
    public CollectionSettings withExpiry(boolean expiry) {
        return new CollectionSettings(separator, replicas, expiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /**
     * Returns settings in which records expire this long after they were written. Zero is never.
     * Creating a collection with less than a day fails with {@code EINVAL}.
     *
     * @throws IllegalArgumentException if the period is negative or longer than 136 years
     */
    public CollectionSettings withRetention(Duration period) {
        return new CollectionSettings(separator, replicas, hasExpiry, period, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /**
     * Returns settings in which a feed's cursor stays valid this long. Zero is the minimum, one day.
     *
     * @throws IllegalArgumentException if the period is negative or longer than 136 years
     */
    public CollectionSettings withKeepDeletes(Duration period) {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, period, quotaBytes, isAudited,
                compression, hasObjects, lockedFor);
    }

    /**
     * Returns settings in which a record can be neither replaced, deleted nor erased for this long
     * after its write. Such a call fails with {@code ELOCKED}, but a put of the same value succeeds.
     * The time can never be shortened. Zero means no lock.
     *
     * @throws IllegalArgumentException if the period is negative or longer than 136 years
     */
    public CollectionSettings withLockedFor(Duration period) {
        return new CollectionSettings(separator, replicas, hasExpiry, retention, keepDeletes, quotaBytes, isAudited,
                compression, hasObjects, period);
    }

    private static Duration wholeSeconds(Duration period) {
        if (period.isNegative() || period.compareTo(Duration.ofSeconds(Libkho.UINT32_MAX)) > 0) {
            throw new IllegalArgumentException("a period is from 0 to 136 years, not " + period);
        }
        return Duration.ofSeconds(period.getSeconds() + Integer.signum(period.getNano()));
    }
}
