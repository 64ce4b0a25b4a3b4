package kho;

import java.time.Instant;
import java.util.Map;
import java.util.Optional;

/**
 * The properties of an object.
 *
 * @param size the length of its data in bytes
 * @param etag as in S3, without quotes
 * @param modified when it was written, by the writer's clock
 */
public record ObjectInfo(String name, long size, String etag, Instant modified, Optional<Instant> expires,
        Map<String, String> metadata) {}
