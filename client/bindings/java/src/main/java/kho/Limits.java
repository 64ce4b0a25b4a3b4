package kho;

/** The limits on keys, values and batches. They are the same in every cluster. */
public final class Limits {
    /** The most bytes in a key. A key must not be empty. */
    public static final int KEY_MAX = 1024;
    /** The most bytes in a value. */
    public static final int VALUE_MAX = 16 << 20;
    /** The most records in a batch. */
    public static final int BATCH_MAX = 65_536;

    private Limits() {}
}
