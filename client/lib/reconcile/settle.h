/* settle.h: reads keys for the client's own use, and makes sure that each has a chosen version
 * (R8).
 *
 * Listing, repair and the feed find keys by fingerprint. If too few replicas have a key's highest
 * version, they must not copy or return it. They read the key from one of its records, and settle
 * it. That is a get which rewrites the highest record under a new ballot if necessary. */
#ifndef KHO_CLIENT_LIB_RECONCILE_SETTLE_H
#define KHO_CLIENT_LIB_RECONCILE_SETTLE_H

#include <internal/proto/record.h>

#include "client/lib/base/context.h"

struct settle_key {
    /* The owner sets these members. The key is copied. */
    const uint8_t *key;
    uint16_t key_len;
    struct version at_least; /* the lowest version that is acceptable as the result */

    /* The result: 0, or an error of a get other than KHO_ENOTFOUND. */
    int status;
    /* The record that a quorum has, possibly a tombstone, with its value still compressed. Its
     * version is zero if the key has no record. It is valid only during the `end` callback. */
    struct record record;
    const uint8_t *summary; /* with `looks_up`: the summary of that record, or NULL */
};

struct settle;
/* Called once when all keys have a result, unless stopped. settle_start() itself never calls it. */
typedef void (*settle_end_fn)(struct client *client, struct settle *settle, struct kho_now now);

struct settle {
    /* The owner zeroes the struct and sets these members. */
    uint32_t collection;     /* the id of a collection in the current map */
    struct settle_key *keys; /* keys of any partitions; borrowed until `end` runs */
    uint32_t count;
    uint64_t deadline_ns;
    bool headers_only; /* read a value only if its record must be rewritten */
    bool looks_up;     /* as in struct fetch */
    settle_end_fn end;
    const struct label *label; /* borrowed; NULL for none */
    void *owner;

    struct call *call; /* private; NULL unless the reads are in flight */
};

/* Starts to read the keys from a quorum. The reads continue if the map changes or the client is
 * closing. They count neither towards inflight_bytes_max nor in the statistics of gets. Returns 0,
 * or -ENOMEM with nothing in flight. */
int settle_start(struct client *client, struct settle *settle, struct kho_now now);
/* Abandons the reads without calling `end`. A zeroed or finished struct is allowed. */
void settle_stop(struct client *client, struct settle *settle);

#endif
