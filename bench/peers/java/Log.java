import java.util.Map;

/** A new, empty log of entries with three replicas. An entry holds one or more records. */
interface Log {
    /** Receives the outcome of an append, on any thread. */
    interface Callback {
        /** The entry is durable at `position`, unless `error` is not null. */
        void appended(long position, Exception error);
    }

    /** Starts to append an entry whose first record has the number `first`. */
    void append(long first, Callback callback);

    /**
     * Ends the appends and returns the number of entries in the log. Throws if a replica dropped
     * out, because that would have made the appends cheaper.
     */
    long seal() throws Exception;

    /**
     * Returns the entry at `position` and possibly later ones, by position and in the format of
     * {@link Records#fill}. A missing entry is left out.
     */
    Map<Long, byte[]> readFrom(long position) throws Exception;

    /** Returns the size that a replica's data files will reach, if it writes them with a delay. */
    default long deferredBytes() {
        return 0;
    }

    void delete() throws Exception;
}
