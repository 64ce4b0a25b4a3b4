package kho;

import java.util.Iterator;
import java.util.NoSuchElementException;
import kho.Libkho.Op;

/**
 * The pages of a collection, in the order of the keys' hashes. A listing is immutable and holds no
 * resources. The deadline applies to each page.
 *
 * <pre>{@code
 * for (Page page : client.list("notes").withValues()) {
 *     page.records().forEach(this::process);
 *     save(page.cursor());
 * }
 * }</pre>
 *
 * <p>A record that was stored before the listing began, and is not deleted, appears exactly once. A
 * listing is not a snapshot, is not sorted by key, and cannot filter by prefix.
 */
public final class Listing implements Iterable<Page> {
    private static final int PAGE_SIZE_DEFAULT = 1000;

    private final Client client;
    private final String collection;
    /** Null if the listing has the whole collection. */
    private final byte[] group;

    private final int pageSize;
    private final boolean withValues;
    private final byte[] cursor;

    Listing(Client client, String collection, byte[] group) {
        this(client, collection, group, PAGE_SIZE_DEFAULT, false, null);
    }

    private Listing(Client client, String collection, byte[] group, int pageSize, boolean withValues,
            byte[] cursor) {
        this.client = client;
        this.collection = collection;
        this.group = group;
        this.pageSize = pageSize;
        this.withValues = withValues;
        this.cursor = cursor;
    }

    /** Returns a listing with about this many records per page: 1 to 65,536, by default 1,000. */
    public Listing withPageSize(int pageSize) {
        return new Listing(client, collection, group, pageSize, withValues, cursor);
    }

    /** Returns a listing that also reads the values. */
    public Listing withValues() {
        return new Listing(client, collection, group, pageSize, true, cursor);
    }

    /**
     * Returns a listing that starts at a {@link Page#cursor}, which may come from another process.
     *
     * @throws IllegalArgumentException if the cursor does not have 16 bytes
     */
    public Listing from(byte[] cursor) {
        if (cursor.length != Libkho.CURSOR_SIZE) {
            throw new IllegalArgumentException("a cursor has 16 bytes, not " + cursor.length);
        }
        return new Listing(client, collection, group, pageSize, withValues, cursor.clone());
    }

    /** Fetches the first page of this listing. Continue with {@code from(page.cursor())}. */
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
                rest = page.isLast() ? null : from(page.cursor());
                return page;
            }
        };
    }

    private Request request() {
        Request request = group == null
                ? new Request(Op.LIST, collection)
                : Request.records(Op.LIST_GROUP, collection, new byte[][] {group}, null);
        request.count = pageSize;
        request.withValues = withValues;
        request.cursor = cursor;
        return request;
    }
}
