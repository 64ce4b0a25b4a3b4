/* fetch.h: reads records by fingerprint from one replica and verifies them. Listing and repair both
 * use it. A fetch is one READ request. Its records arrive in any order, and their values may have
 * any size. */
#ifndef KHO_CLIENT_LIB_RECONCILE_FETCH_H
#define KHO_CLIENT_LIB_RECONCILE_FETCH_H

#include "client/lib/rpc/routing.h"

#define FETCH_MAX 256u /* maximum number of keys per fetch */

struct fetch;

struct fetch_key {
    uint32_t partition;
    struct key_fingerprint fingerprint;
    /* NULL, or the key that has this fingerprint, which fetch_start() copies. A request that names
     * the key needs no right to list. */
    const uint8_t *key;
    uint16_t key_len;
    bool header_only; /* read the record without its value */
    uint32_t tag;     /* chosen by the owner to identify the key, and passed to the callback */
};

/* Delivers the result for one key. If `status` is 0, `state` is ABSENT (`record` is then NULL),
 * PRESENT or TOMBSTONE, and the record has passed fetch_check(). The value is NULL if only the
 * header was requested. Any other status means that the replica cannot supply the record; a hash
 * mismatch gives KHO_EDAMAGED. The record is borrowed for the duration of the callback, which may
 * call fetch_stop(). */
typedef void (*fetch_record_fn)(struct client *client, struct fetch *fetch, uint32_t tag,
                                int status, uint8_t state, const struct record *record,
                                struct kho_now now);
/* Called once when the fetch ends, unless it was stopped. `status` is 0 if every key got a result,
 * and otherwise KHO_EMALFORMED, -ENOMEM or the status of the request (rpc/types.h). The callback
 * may start the fetch again. */
typedef void (*fetch_end_fn)(struct client *client, struct fetch *fetch, int status,
                             struct kho_now now);

struct fetch {
    uint32_t node; /* the owner sets the fields from here to `owner` */
    uint32_t collection;
    uint64_t deadline_ns;
    uint64_t stall_ns; /* how long the response may make no progress (struct request) */
    bool strict;       /* as in struct request */
    bool looks_up;     /* with a header, also read the summary of an object's head */
    fetch_record_fn record;
    fetch_end_fn end;
    const struct label *label; /* borrowed; NULL for none */
    void *owner;

    const uint8_t *summary; /* while `record` runs: the summary of its record, or NULL */

    /* Private state. */
    bool active;
    uint32_t start_count; /* incremented by every fetch_start() */
    struct request request;
    uint8_t *body;
    struct fetch_key keys[FETCH_MAX];
    bool responded[FETCH_MAX];
    uint32_t count;
    uint32_t unanswered;
    /* The large record whose value is arriving in DATA frames. */
    uint8_t *large;
    size_t large_len, large_size;
    uint32_t large_index;
    uint8_t large_state;
};

/* Requests `count` keys (1 to FETCH_MAX), which must all belong to one shard of the node, and fit
 * into one frame. Returns 0, or -ENOMEM with no request in flight. */
int fetch_start(struct client *client, struct fetch *fetch, const struct fetch_key *keys,
                uint32_t count, struct kho_now now);
/* Cancels the request in flight and frees its memory. A zeroed struct is allowed. */
void fetch_stop(struct client *client, struct fetch *fetch);

/* Checks that the record belongs to this collection, partition and fingerprint, and that its value,
 * if included, matches its content hash. Returns 0, or the reason why the record cannot be used. */
int fetch_check(const struct client *client, uint32_t collection, uint32_t partition,
                struct key_fingerprint fingerprint, const struct record *record);

#endif
