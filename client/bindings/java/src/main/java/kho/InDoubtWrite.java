package kho;

import static java.util.Objects.requireNonNull;

import java.io.Serializable;
import java.util.Arrays;
import java.util.Objects;

/**
 * A write that may or may not be stored, with everything that {@link Client#resolve} needs. Its
 * parts may be saved, and put together again in another process or language within one day. The
 * constructor and the accessors copy the arrays.
 *
 * @param operation the kind of write
 * @param collection the name of the collection
 * @param key the record's key; for an append, the key that was generated
 * @param value the record's value; empty for a delete
 * @param token the 64 bytes that identify the write
 */
public record InDoubtWrite(
        Operation operation, String collection, byte[] key, byte[] value, byte[] token)
        implements Serializable {

    /** The kinds of write. */
    public enum Operation {
        /** {@link Client#put(String, byte[], byte[])}. */
        PUT,
        /** {@link Client#delete(String, byte[])}. */
        DELETE,
        /** {@link Client#append}. */
        APPEND
    }

    /**
     * Builds a write from its parts.
     *
     * @throws IllegalArgumentException if the token does not have 64 bytes
     */
    public InDoubtWrite {
        requireNonNull(operation, "the operation is null");
        requireNonNull(collection, "the collection is null");
        if (token.length != Libkho.TOKEN_SIZE) {
            throw new IllegalArgumentException("a token has 64 bytes, not " + token.length);
        }
        key = key.clone();
        value = value.clone();
        token = token.clone();
    }

    @Override
    public byte[] key() {
        return key.clone();
    }

    @Override
    public byte[] value() {
        return value.clone();
    }

    @Override
    public byte[] token() {
        return token.clone();
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof InDoubtWrite that
                && operation == that.operation
                && collection.equals(that.collection)
                && Arrays.equals(key, that.key)
                && Arrays.equals(value, that.value)
                && Arrays.equals(token, that.token);
    }

    @Override
    public int hashCode() {
        return Objects.hash(operation, collection, Arrays.hashCode(token));
    }

    /** Describes the write without its key and value, which do not belong in a log. */
    @Override
    public String toString() {
        return operation + " in doubt in collection '" + collection + "'";
    }
}
