import java.util.Map;

/**
 * A new, empty log or table with three replicas. It holds entries of one or more records. Each peer
 * has an implementation, whose constructor takes the Records and the Options of a run.
 */
interface Store {
    /** Receives the outcome of a request, on any thread. */
    interface Callback {
        /** The request has succeeded, unless `error` is not null. A written entry is durable at `position`. */
        void completed(long position, Throwable error);
    }

    /** Starts to write an entry whose first record has the number `first`. */
    void write(long first, Callback callback);

    /** Starts to read and check a batch of random records among the first `count`. A log cannot do this. */
    default void readRandom(long count, Callback callback) {
        throw new UnsupportedOperationException("this store cannot read by key");
    }

    /**
     * Ends the writes and returns the number of entries in the store. A log throws if a replica
     * dropped out, because that would have made the writes cheaper.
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

    /** Deletes the store, and closes its connections. */
    void delete() throws Exception;
}
