package kho;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.Collections;
import java.util.Iterator;
import java.util.NoSuchElementException;
import kho.Libkho.Op;

/**
 * One pass over all records of a collection, with their values and in any order. A scan is many
 * times faster than a {@link Listing}, but another client cannot resume it.
 *
 * <pre>{@code
 * try (Scan scan = client.scan("notes")) {
 *     for (Result record : scan) {
 *         process(record.key(), record.value());
 *     }
 * }
 * }</pre>
 *
 * <p>A record that was stored before the scan began, and is not deleted, appears exactly once. The
 * scan fetches pages as it needs them, and the deadline applies to each page. After a {@link
 * KhoException} or an interrupt, iterating again continues without skipping or repeating a record.
 * One thread at a time may iterate, and any thread may close the scan.
 */
public final class Scan implements Iterator<Result>, Iterable<Result>, AutoCloseable {
    private final Client client;
    private final NativeQueue queue;
    private final Request request;
    private final Cleaner.Cleanable cleanable;

    private Iterator<Result> records = Collections.emptyIterator();
    private boolean onLastPage;
    private volatile boolean closed;

    Scan(Client client, NativeQueue queue, String collection, long memoryMax) {
        long number = queue.nextId();
        this.client = client;
        this.queue = queue;
        this.request = new Request(Op.SCAN, collection);
        this.request.scan = number;
        this.request.count = memoryMax;
        this.cleanable = Client.CLEANER.register(this, () -> queue.closeScan(number));
    }

    /**
     * Returns whether there is another record, and blocks if that needs another page.
     *
     * @throws KhoException if the page fails
     * @throws IllegalStateException if the scan is closed
     */
    @Override
    public synchronized boolean hasNext() {
        while (true) {
            if (closed) {
                throw new IllegalStateException("the scan is closed; start a new one");
            }
            if (records.hasNext() || onLastPage) {
                return records.hasNext();
            }
            fetch();
        }
    }

    private void fetch() {
        try {
            Page page = client.run(request, Completion::page);
            records = page.records().iterator();
            onLastPage = page.isLast();
        } finally {
            // If another thread closed the scan just before the request, the request reopened it.
            if (closed || onLastPage) {
                queue.closeScan(request.scan);
            }
            Reference.reachabilityFence(this);
        }
    }

    /** Returns the next record. It blocks and fails like {@link #hasNext}. */
    @Override
    public synchronized Result next() {
        if (!hasNext()) {
            throw new NoSuchElementException("the scan has ended");
        }
        return records.next();
    }

    /** Returns this scan, so that a {@code for} loop continues at its current position. */
    @Override
    public Iterator<Result> iterator() {
        return this;
    }

    /** Frees the scan's memory, and cancels its page in flight. It may be called again. */
    @Override
    public void close() {
        closed = true;
        cleanable.clean();
    }
}
