package kho;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.util.Iterator;
import java.util.List;
import kho.Libkho.Op;

/**
 * The endless sequence of a collection's changes, in pages.
 *
 * <pre>{@code
 * try (Feed feed = client.feed("accounts", load())) {
 *     for (Feed.Page page : feed) {
 *         page.records().forEach(this::process);
 *         save(page.cursor());
 *     }
 * }
 * }</pre>
 *
 * <p>A feed delivers the current state of each key that has changed, and not every version in
 * between. Every acknowledged write appears at least once, at that version or a newer one, and a
 * key never goes backwards. While nothing changes, empty pages arrive about 20 times per second.
 *
 * <p>The deadline applies to each page. After a {@link KhoException} or an interrupt, iterating
 * again continues without skipping a change. One thread at a time may iterate, and any thread may
 * close the feed.
 */
public final class Feed implements Iterator<Feed.Page>, Iterable<Feed.Page>, AutoCloseable {
    /**
     * One page of a feed.
     *
     * @param records the changes, of which there may be none. Each has a value or is a deletion.
     * @param cursor the 48 bytes with which {@link Client#feed(String, byte[])} resumes after this
     *     page, in any process or language. Store them once the records have been processed.
     * @param isCaughtUp whether this page ends a round. A round delivers everything that was
     *     acknowledged before it began.
     */
    public record Page(List<Result> records, byte[] cursor, boolean isCaughtUp) {}

    private final Client client;
    private final NativeQueue queue;
    private final Request request;
    private final Cleaner.Cleanable cleanable;

    private volatile boolean closed;

    Feed(Client client, NativeQueue queue, String collection, byte[] cursor, boolean diskOrder) {
        if (cursor.length != Libkho.FEED_CURSOR_SIZE) {
            throw new IllegalArgumentException("a feed's cursor has 48 bytes, not " + cursor.length);
        }
        long number = queue.nextId();
        this.client = client;
        this.queue = queue;
        this.request = new Request(Op.FEED, collection);
        this.request.scan = number;
        this.request.flags = diskOrder ? Libkho.CRequest.FLAG_DISK_ORDER : 0;
        this.request.feedCursor = cursor.clone();
        this.cleanable = Client.CLEANER.register(this, () -> queue.closeScan(number));
    }

    /**
     * Returns the first cursor of a consumer that receives all records, and then the changes.
     *
     * @param part which of the parts the consumer follows, counted from 0
     * @param parts the number of consumers that divide the collection, from 1 to 1,024
     * @throws IllegalArgumentException if a number is out of range
     */
    public static byte[] cursorFromStart(int part, int parts) {
        return firstCursor(Libkho.FEED_FROM_START, part, parts);
    }

    /**
     * Works like {@link #cursorFromStart}, but skips the existing records, except possibly the latest
     * ones. Every write that begins after the first page has arrived is delivered.
     */
    public static byte[] cursorFromNow(int part, int parts) {
        return firstCursor(Libkho.FEED_FROM_NOW, part, parts);
    }

    private static byte[] firstCursor(int start, int part, int parts) {
        Libkho.load();
        byte[] cursor = new byte[Libkho.FEED_CURSOR_SIZE];
        if (Libkho.kho_feed_cursor_init(start, part, parts, cursor) != 0) {
            throw new IllegalArgumentException("invalid part " + part + " of " + parts
                    + ": use 1 to 1,024 parts, and count them from 0");
        }
        return cursor;
    }

    /** Returns true until the feed is closed. */
    @Override
    public boolean hasNext() {
        return !closed;
    }

    /**
     * Blocks until the next page arrives.
     *
     * @throws KhoException if the page fails. After {@code ECURSOR}, start a new feed from the
     *     beginning. If the feed is closed, the name is {@code ECLOSED} or {@code ECANCELED}.
     */
    @Override
    public synchronized Page next() {
        if (closed) {
            throw request.error(Libkho.ECLOSED, "the feed is closed");
        }
        try {
            Page page = client.run(request, Completion::feedPage);
            request.feedCursor = page.cursor().clone();
            return page;
        } finally {
            // If another thread closed the feed just before the request, the request reopened it.
            if (closed) {
                queue.closeScan(request.scan);
            }
            Reference.reachabilityFence(this);
        }
    }

    /** Returns this feed, so that a {@code for} loop continues at its current position. */
    @Override
    public Iterator<Page> iterator() {
        return this;
    }

    /** Frees the feed's memory, and cancels its page in flight. It may be called again. */
    @Override
    public void close() {
        closed = true;
        cleanable.clean();
    }
}
