package kho;

import java.time.Instant;
import java.util.Optional;
import java.util.function.Supplier;

/**
 * What a call read or wrote for one record. Its arrays belong to the caller, and are not copied.
 *
 * <p>In a batch, a listing or a scan, a record can fail on its own. Its value, length, version and
 * hash then throw its {@link #error}, so a failure cannot be mistaken for data.
 */
public final class Result {
    private final byte[] key;
    private final byte[] value;
    private final int length;
    private final Version version;
    private final byte[] hash;
    private final int expiresS;
    private final boolean deleted;
    private final int status;
    private final Supplier<KhoException> failure;

    Result(byte[] key, byte[] value, int length, Version version, byte[] hash, int expiresS,
            boolean deleted) {
        this.key = key;
        this.value = value;
        this.length = length;
        this.version = version;
        this.hash = hash;
        this.expiresS = expiresS;
        this.deleted = deleted;
        this.status = 0;
        this.failure = null;
    }

    Result(byte[] key, int status, Supplier<KhoException> failure) {
        this.key = key;
        this.value = null;
        this.length = 0;
        this.version = null;
        this.hash = null;
        this.expiresS = 0;
        this.deleted = false;
        this.status = status;
        this.failure = failure;
    }

    /** Returns whether the record was found or written. */
    public boolean isOk() {
        return status == 0;
    }

    /** Returns whether a read found that no record has this key. */
    public boolean isAbsent() {
        return status == Libkho.ENOTFOUND;
    }

    /** Returns the error unless {@link #isOk} is true. An absent key has {@code ENOTFOUND}. */
    public Optional<KhoException> error() {
        return isOk() ? Optional.empty() : Optional.of(failure.get());
    }

    /** Returns the key. It is empty for a damaged record in a listing or a scan. */
    public byte[] key() {
        return key;
    }

    /**
     * Returns the value that a get, a scan, a feed or a listing with values has read.
     *
     * @throws IllegalStateException if the call does not read values, or the record is deleted
     */
    public byte[] value() {
        if (checked().value == null) {
            throw new IllegalStateException(deleted
                    ? "a deletion has no value; check isDeleted first"
                    : "the call did not read the value; use get, scan or Listing.withValues");
        }
        return value;
    }

    /** Returns the value's length in bytes. Every read reports it, even without the value. */
    public int length() {
        return checked().length;
    }

    /** Returns the version that was read or written. */
    public Version version() {
        return checked().version;
    }

    /** Returns the 16 bytes of the value's XXH3-128 hash. A delete does not set them. */
    public byte[] hash() {
        return checked().hash;
    }

    /** Returns when a record that was read expires, if it does. */
    public Optional<Instant> expires() {
        return checked().expiresS == 0
                ? Optional.empty()
                : Optional.of(Instant.ofEpochSecond(Integer.toUnsignedLong(expiresS)));
    }

    /** Returns whether a feed reports a deletion, or {@link Client#update} has made one. */
    public boolean isDeleted() {
        return deleted;
    }

    /** Returns the result of a write together with what it wrote. A null value is a deletion. */
    Result withContent(byte[] value, int expiresS) {
        return new Result(key, value, value == null ? 0 : value.length, version, hash, expiresS,
                value == null);
    }

    /** Returns this result, or throws its error. */
    Result checked() {
        if (!isOk()) {
            throw failure.get();
        }
        return this;
    }

    /** Describes the result without its key and value, which do not belong in a log. */
    @Override
    public String toString() {
        return "Result[" + (isOk() ? "version " + version : Libkho.kho_strerror_name(status)) + "]";
    }
}
