package kho;

import java.util.OptionalInt;

/** The immutable settings of a collection. Start from {@link #DEFAULT}. */
public final class CollectionSettings {
    /** No separator, and the cluster's default number of replicas. */
    public static final CollectionSettings DEFAULT = new CollectionSettings(-1, 0);

    private final int separator;
    private final int replicas;

    CollectionSettings(int separator, int replicas) {
        this.separator = separator;
        this.replicas = replicas;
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
        return new CollectionSettings(separator, replicas);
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
        return new CollectionSettings(separator, replicas);
    }

    /** Returns the separator's byte value, from 0 to 255, if there is one. */
    public OptionalInt separator() {
        return separator < 0 ? OptionalInt.empty() : OptionalInt.of(separator);
    }

    /** Returns the number of copies of each record, or 0 for the cluster's default. */
    public int replicas() {
        return replicas;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof CollectionSettings that
                && separator == that.separator
                && replicas == that.replicas;
    }

    @Override
    public int hashCode() {
        return 31 * separator + replicas;
    }

    @Override
    public String toString() {
        return "CollectionSettings[separator=" + separator + ", replicas=" + replicas + "]";
    }
}
