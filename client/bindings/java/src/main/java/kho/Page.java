package kho;

import java.util.List;

/** One page of a {@link Listing}. */
public final class Page {
    private final List<Result> records;
    private final byte[] cursor;
    private final boolean last;

    Page(List<Result> records, byte[] cursor, boolean last) {
        this.records = records;
        this.cursor = cursor;
        this.last = last;
    }

    /** Returns the records. There may be none, even if this is not the last page. */
    public List<Result> records() {
        return records;
    }

    /** Returns the 16 bytes with which {@link Listing#from} continues after this page. */
    public byte[] cursor() {
        return cursor.clone();
    }

    /** Returns whether the listing ends with this page. */
    public boolean isLast() {
        return last;
    }
}
