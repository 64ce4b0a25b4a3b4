package kho;

import java.io.Serializable;

/**
 * The version of a record. Writes to one key are ordered by counter, and then by writer.
 *
 * @param counter an unsigned number; usually the milliseconds since 1970 times 2<sup>20</sup>
 * @param writer the random id of the client that wrote the record, below 2<sup>32</sup>
 */
public record Version(long counter, long writer) implements Comparable<Version>, Serializable {
    /** Stands for a key without a record, in a condition or a {@link ChangedException}. */
    public static final Version ABSENT = new Version(0, 0);

    /**
     * Reverses {@link #toString}.
     *
     * @throws IllegalArgumentException for any other text
     */
    public static Version parse(String text) {
        if (!text.matches("[0-9]+-[0-9a-fA-F]{8}")) {
            throw new IllegalArgumentException("invalid version '" + text + "': use the form of 'kho stat'");
        }
        String[] parts = text.split("-");
        return new Version(Long.parseLong(parts[0]), Long.parseLong(parts[1], 16));
    }

    @Override
    public int compareTo(Version other) {
        int order = Long.compareUnsigned(counter, other.counter);
        return order != 0 ? order : Long.compare(writer, other.writer);
    }

    /** Returns the form that {@code kho stat} prints. */
    @Override
    public String toString() {
        return Long.toUnsignedString(counter) + String.format("-%08x", writer);
    }
}
