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

    @Override
    public int compareTo(Version other) {
        int order = Long.compareUnsigned(counter, other.counter);
        return order != 0 ? order : Long.compare(writer, other.writer);
    }

    /** Returns {@code COUNTER.WRITER} in decimal. */
    @Override
    public String toString() {
        return Long.toUnsignedString(counter) + "." + writer;
    }
}
