package kho;

import java.lang.invoke.VarHandle;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.function.Consumer;
import kho.Libkho.CRequest;
import kho.Libkho.Op;

/**
 * The pages of a collection in hash order, or of a group in key order. A listing is immutable and
 * holds no resources. The deadline applies to each page.
 *
 * <pre>{@code
 * for (Page page : client.list("notes").withValues()) {
 *     page.records().forEach(this::process);
 *     save(page.cursor());
 * }
 * }</pre>
 *
 * <p>A record that was stored before the listing began, and is not deleted, appears exactly once. A
 * listing is not a snapshot. The methods for a group throw an {@link IllegalStateException} unless
 * the listing is in key order.
 */
public final class Listing implements Iterable<Page> {
    private static final int PAGE_SIZE_DEFAULT = 1000;
    /** The indexes in {@link #keys}. */
    private static final int START = 1, END = 2, AFTER = 3;

    private final Client client;
    private final String collection;

    // These fields change only in a copy that has not been returned yet.
    /** Null for a whole collection. Otherwise the group's key and, in key order, the bounds. */
    private byte[][] keys;
    private int flags;
    private int pageSize = PAGE_SIZE_DEFAULT;
    private long limit = Long.MAX_VALUE;
    private byte[] cursor;

    Listing(Client client, String collection, byte[] group) {
        this.client = client;
        this.collection = collection;
        if (group != null) {
            keys = new byte[][] {group, {}, {}, {}};
            flags = CRequest.FLAG_ORDERED;
        }
    }

    private Listing with(Consumer<Listing> change) {
        Listing copy = new Listing(client, collection, null);
        copy.keys = keys == null ? null : keys.clone();
        copy.flags = flags;
        copy.pageSize = pageSize;
        copy.limit = limit;
        copy.cursor = cursor;
        change.accept(copy);
        VarHandle.releaseFence(); // Other threads must see the fields as if they were final.
        return copy;
    }

    /** Returns a listing with about this many records per page: 1 to 65,536, by default 1,000. */
    public Listing withPageSize(int pageSize) {
        return with(copy -> copy.pageSize = pageSize);
    }

    /** Returns a listing that also reads the values. */
    public Listing withValues() {
        return with(copy -> copy.flags |= CRequest.FLAG_WITH_VALUES);
    }

    /** Returns a listing whose iterator ends after this many records, which must be at least 1. */
    public Listing withLimit(long limit) {
        if (limit < 1) {
            throw new IllegalArgumentException("invalid limit " + limit + ": use at least 1");
        }
        return with(copy -> copy.limit = limit);
    }

    /** Returns a listing of a group's keys from this one on. An empty key does not apply. */
    public Listing withStart(byte[] key) {
        return withBound(START, key);
    }

    /** Returns a listing of a group's keys below this one. An empty key does not apply. */
    public Listing withEnd(byte[] key) {
        return withBound(END, key);
    }

    /** Returns a listing of a group that continues behind the last key of an earlier page. */
    public Listing after(byte[] key) {
        return withBound(AFTER, key);
    }

    /** Returns a listing of a group in descending order. */
    public Listing reversed() {
        requireOrdered();
        return with(copy -> copy.flags |= CRequest.FLAG_REVERSE);
    }

    /**
     * Returns a listing of a whole group in hash order. In key order, the nodes read the whole group
     * for the first page.
     */
    public Listing unordered() {
        requireOrdered();
        return with(copy -> {
            copy.keys = new byte[][] {keys[0]};
            copy.flags &= CRequest.FLAG_WITH_VALUES;
        });
    }

    private Listing withBound(int index, byte[] key) {
        requireOrdered();
        return with(copy -> copy.keys[index] = key.clone());
    }

    private boolean isOrdered() {
        return (flags & CRequest.FLAG_ORDERED) != 0;
    }

    private void requireOrdered() {
        if (!isOrdered()) {
            throw new IllegalStateException("this method needs the listing of a group in key order");
        }
    }

    /**
     * Returns a listing that starts at a {@link Page#cursor}, which may come from another process.
     *
     * @throws IllegalArgumentException if the cursor does not have 16 bytes
     * @throws IllegalStateException in key order, where {@link #after} continues a listing
     */
    public Listing from(byte[] cursor) {
        if (isOrdered()) {
            throw new IllegalStateException("continue a group with after(), not with a cursor");
        }
        if (cursor.length != Libkho.CURSOR_SIZE) {
            throw new IllegalArgumentException("a cursor has 16 bytes, not " + cursor.length);
        }
        return with(copy -> copy.cursor = cursor.clone());
    }

    /** Fetches the first page of this listing. Continue with {@link #from} or {@link #after}. */
    public Call<Page> firstPageAsync() {
        return client.start(request(), Completion::page);
    }

    /**
     * Returns an iterator whose {@code next} fetches a page, and blocks until it arrives. If that
     * throws a {@link KhoException}, calling {@code next} again retries the same page.
     */
    @Override
    public Iterator<Page> iterator() {
        return new Iterator<>() {
            private Listing rest = Listing.this;

            @Override
            public boolean hasNext() {
                return rest != null;
            }

            @Override
            public Page next() {
                if (rest == null) {
                    throw new NoSuchElementException("the listing has ended");
                }
                Page page = client.run(rest.request(), Completion::page);
                rest = rest.behind(page);
                return page;
            }
        };
    }

    /** Returns the listing that follows its first page, or null if nothing is left. */
    private Listing behind(Page page) {
        int count = page.records().size();
        if (page.isLast() || count >= limit) {
            return null;
        }
        return (isOrdered() ? after(page.records().get(count - 1).key()) : this).with(copy -> {
            copy.cursor = page.cursor().clone();
            copy.limit -= count;
        });
    }

    private Request request() {
        Request request = keys == null
                ? new Request(Op.LIST, collection)
                : Request.records(Op.LIST_GROUP, collection, keys, null);
        request.count = Math.min(pageSize, limit);
        request.flags = flags;
        request.cursor = cursor;
        return request;
    }
}
