package kho;

import static java.util.Objects.requireNonNull;

import java.time.Instant;
import java.util.Map;

/** The options of an object's write. A false condition causes a {@link ChangedException} without a version. */
public final class ObjectOptions {
    /** No metadata, condition or expiry time. */
    public static final ObjectOptions DEFAULT = new ObjectOptions(Map.of(), null, false, 0);

    final Map<String, String> metadata;
    final String ifEtag;
    final boolean ifAbsent;
    final int expiresS;

    private ObjectOptions(Map<String, String> metadata, String ifEtag, boolean ifAbsent, int expiresS) {
        this.metadata = metadata;
        this.ifEtag = ifEtag;
        this.ifAbsent = ifAbsent;
        this.expiresS = expiresS;
    }

    /**
     * Returns options with up to 8 KiB of metadata. Its names are stored in lower case. S3 shows standard
     * headers such as {@code content-type} under their names, and the others as user metadata.
     */
    public ObjectOptions withMetadata(Map<String, String> metadata) {
        return new ObjectOptions(Map.copyOf(metadata), ifEtag, ifAbsent, expiresS);
    }

    /** Returns options that require the current object to have this ETag. */
    public ObjectOptions ifEtag(String etag) {
        return new ObjectOptions(metadata, requireNonNull(etag, "the ETag is null"), ifAbsent, expiresS);
    }

    /** Returns options that require the name to be free. */
    public ObjectOptions ifAbsent() {
        return new ObjectOptions(metadata, ifEtag, true, expiresS);
    }

    /** Returns options with an expiry time, as {@link Item#expiringAt} does. */
    public ObjectOptions expiringAt(Instant time) {
        return new ObjectOptions(metadata, ifEtag, ifAbsent, Item.expirySeconds(time));
    }
}
