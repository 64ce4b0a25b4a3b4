package kho;

import java.util.List;

/**
 * One page of a {@link Listing}.
 *
 * @param records the records. There may be none, even if this is not the last page.
 * @param cursor the 16 bytes with which {@link Listing#from} continues after this page
 * @param isLast whether the listing ends with this page
 */
public record Page(List<Result> records, byte[] cursor, boolean isLast) {}
