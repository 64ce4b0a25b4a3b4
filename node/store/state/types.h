/* types.h: the types that the store's interface shares with the modules below it. Code outside
 * the store gets them through store.h, which describes the functions that use them. */
#ifndef KHO_NODE_TYPES_H
#define KHO_NODE_TYPES_H

#include <proto/wire.h>

/* So many keys are looked up together, so that they wait for memory together (index.h). */
enum { STORE_GROUP = 32 };

/* A record of a block, with the place of its key. */
struct store_entry {
    struct record record;
    struct key_hash hash;
    uint32_t partition;
    int status;       /* not 0: the caller has refused it, and it is in no block */
    uint64_t drops;   /* the caller's own */
    uint8_t replicas; /* the caller's own */
    bool new_key;     /* the store's own */
};

/* One read. The caller zeroes it and fills the first part, which it keeps in place until the read
 * is done, and `key` (lent: kept in place, too) unless the read is by tag (key_len 0). */
struct store_read {
    uint32_t collection;
    uint32_t partition;
    struct key_hash hash;
    const uint8_t *key;
    uint16_t key_len;
    bool sweep;  /* one of many that go through everything: no sign that it will be read again */
    void *owner; /* the caller's own */

    /* Result. status 0: `state` (ABSENT, PRESENT, TOMBSTONE); for the latter two `record`, whose
     * key and value point into memory pinned until store_read_end(). KHO_EUNKNOWN (an episode; or
     * the version is known, the value damaged: state VALUE_UNKNOWN and record.version),
     * KHO_EDAMAGED (found damaged by this read), KHO_ECOLLISION, -EIO. */
    int status;
    uint8_t state;
    struct record record;

    uint32_t record_len; /* by store_look(): of the record without its key; 0: none is read */

    /* The store's own. */
    bool looked; /* by store_look() */
    struct queue link;
    void *pin;
    uint64_t place;
    uint32_t bytes; /* upper bound of the stored block */
    bool paged;     /* `pin` is a page, else a cached block */
    uint8_t part;   /* what is read of its block, and with it: enum fetch_part */
};

/* The result of store_pull_next(). */
enum store_pulled {
    STORE_PULLED_BLOCK,
    STORE_PULLED_WAITS,  /* STORE_DONE_PULL says when to go on */
    STORE_PULLED_PAUSES, /* no units are left */
    STORE_PULLED_END,    /* of the page */
    STORE_PULLED_FAILED  /* no memory, or the disk doesn't answer: begin again later */
};

struct store_pulled_block {
    const uint8_t *stored; /* LZ4, lent until the next call */
    uint32_t stored_len, raw_len;
    uint32_t records;
};

#endif
