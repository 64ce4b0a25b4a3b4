package kho;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.Objects;
import java.util.OptionalInt;

/** The immutable settings of a collection. Start from {@link #DEFAULT}. */
public final class CollectionSettings {
    /** How the nodes compress small records in the background, in the order of enum kho_compression. */
    public enum Compression {
        /** Has the fastest reads from disk. */
        LZ4,
        /** Takes less disk space and more CPU time. */
        ZSTD
    }

    /** The default number of replicas, LZ4, audited, with no separator, expiry or quota. */
    public static final CollectionSettings DEFAULT =
            new CollectionSettings(-1, 0, false, 0, 0, 0, true, Compression.LZ4);

    private final int separator;
    private final int replicas;
    private final boolean expiry;
    private final long retentionS;
    private final long keepDeletesS;
    private final long quotaBytes;
    private final boolean audit;
    private final Compression compression;

    CollectionSettings(int separator, int replicas, boolean expiry, long retentionS,
            long keepDeletesS, long quotaBytes, boolean audit, Compression compression) {
        this.separator = separator;
        this.replicas = replicas;
        this.expiry = expiry;
        this.retentionS = retentionS;
        this.keepDeletesS = keepDeletesS;
        this.quotaBytes = quotaBytes;
        this.audit = audit;
        this.compression = requireNonNull(compression, "the compression is null");
    }

    /**
     * Returns settings in which keys that are equal up to the separator share a partition.
     *
     * @param separator a byte value, such as {@code '/'}
     * @throws IllegalArgumentException if the value is not from 0 to 255
     */
    public CollectionSettings withSeparator(int separator) {
        if (separator < 0 || separator > 255) {
            throw new IllegalArgumentException("a separator is from 0 to 255, not " + separator);
        }
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    /**
     * Returns settings with this number of copies of each record. 0 selects the cluster's default.
     *
     * @throws IllegalArgumentException if the number is negative
     */
    public CollectionSettings withReplicas(int replicas) {
        if (replicas < 0) {
            throw new IllegalArgumentException("replicas must not be negative, but is " + replicas);
        }
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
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
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    /** Returns settings in which a secured cluster logs each access to a record, or does not. */
    public CollectionSettings withAudit(boolean audit) {
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    /** Returns settings with this compression of cold data. */
    public CollectionSettings withCompression(Compression compression) {
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    /** Returns settings that allow or forbid {@link Item#expiringAt}. */
    public CollectionSettings withExpiry(boolean expiry) {
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    /**
     * Returns settings in which records expire this long after they were written. Zero is never.
     * Creating a collection with less than a day fails with {@code EINVAL}.
     *
     * @throws IllegalArgumentException if the period is negative or longer than 136 years
     */
    public CollectionSettings withRetention(Duration period) {
        return new CollectionSettings(
                separator, replicas, expiry, seconds(period), keepDeletesS, quotaBytes, audit, compression);
    }

    /**
     * Returns settings in which a feed's cursor stays valid this long. Zero is the minimum, one day.
     *
     * @throws IllegalArgumentException if the period is negative or longer than 136 years
     */
    public CollectionSettings withKeepDeletes(Duration period) {
        return new CollectionSettings(
                separator, replicas, expiry, retentionS, seconds(period), quotaBytes, audit, compression);
    }

    private static long seconds(Duration period) {
        if (period.isNegative() || period.getSeconds() >= Libkho.UINT32_MAX) {
            throw new IllegalArgumentException("a period is from 0 to 136 years, not " + period);
        }
        return period.getSeconds() + Integer.signum(period.getNano());
    }

    /** Returns the separator's byte value, from 0 to 255, if there is one. */
    public OptionalInt separator() {
        return separator < 0 ? OptionalInt.empty() : OptionalInt.of(separator);
    }

    /** Returns the number of copies of each record, or 0 for the cluster's default. */
    public int replicas() {
        return replicas;
    }

    /** Returns whether items may have an expiry time. */
    public boolean hasExpiry() {
        return expiry;
    }

    /** Returns how long after a write its record expires, or zero for never. */
    public Duration retention() {
        return Duration.ofSeconds(retentionS);
    }

    /** Returns how long a feed's cursor stays valid, or zero for the minimum. */
    public Duration keepDeletes() {
        return Duration.ofSeconds(keepDeletesS);
    }

    /** Returns the quota in bytes as an unsigned number, or 0 if there is none. */
    public long quotaBytes() {
        return quotaBytes;
    }

    /** Returns whether a secured cluster logs each access to a record. */
    public boolean isAudited() {
        return audit;
    }

    /** Returns the compression of cold data. */
    public Compression compression() {
        return compression;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof CollectionSettings that
                && separator == that.separator
                && replicas == that.replicas
                && expiry == that.expiry
                && retentionS == that.retentionS
                && keepDeletesS == that.keepDeletesS
                && quotaBytes == that.quotaBytes
                && audit == that.audit
                && compression == that.compression;
    }

    @Override
    public int hashCode() {
        return Objects.hash(
                separator, replicas, expiry, retentionS, keepDeletesS, quotaBytes, audit, compression);
    }

    @Override
    public String toString() {
        return "CollectionSettings[separator=" + separator + ", replicas=" + replicas
                + ", expiry=" + expiry + ", retention=" + retention() + ", keepDeletes=" + keepDeletes()
                + ", quotaBytes=" + Long.toUnsignedString(quotaBytes) + ", audit=" + audit
                + ", compression=" + compression + "]";
    }
}
