/* types.h: the types that the store's interface shares with the modules below it. Code outside
 * the store gets them through store.h, which describes the functions that use them. */
#ifndef KHO_NODE_STORE_STATE_TYPES_H
#define KHO_NODE_STORE_STATE_TYPES_H

#include <internal/proto/wire.h>

/* This many keys are looked up together, so that their cache misses overlap (index.h). */
enum { STORE_LOOKUP_BATCH = 32 };

/* A record that is to be written (store_write_block()), with its key's hash and partition. */
struct store_entry {
    struct record record;
    struct key_hash hash;
    uint32_t partition;
    int status; /* non-zero if the caller has refused the record, which is then not written */
    uint64_t purge_generation; /* set by the caller: the purge generation that the client saw */
    uint8_t replicas;          /* the collection's replica count; used only by handle_write.c */
    bool reserved;             /* it gets STORE_WRITE_RESERVED; used only by handle_write.c */
    bool new_key;              /* set by the store: memory for a new index entry is needed */
};

/* A compressed block as the client sent it. */
struct received_block {
    const uint8_t *stored; /* `stored_len` bytes of LZ4 data, which unpack to `raw_len` bytes */
    uint32_t stored_len, raw_len;
    uint32_t records;
};

/* How much is read around a block. A block is first read together with its neighbours. Each I/O
 * error narrows the range, so that a bad sector affects only the data in it. */
enum fetch_part : uint8_t {
    FETCH_SHARED, /* the block together with nearby blocks that other reads need */
    FETCH_ALONE,  /* only this block, up to the size bound from its index entry */
    FETCH_HEADER, /* only its header, which gives the exact length */
    FETCH_EXACT   /* only this block, with the length from its header */
};

/* The `needs_value` of a read that wants only the record's header, key and lineage. */
static inline bool store_needs_no_value(const struct record *record)
{
    (void)record;
    return false;
}

/* One read. The caller zeroes the struct and fills in the fields from `collection` to `owner`. The
 * struct and `key` must stay valid until the read is done. If key_len is 0, the record is read by
 * fingerprint and `key` is not used. */
struct store_read {
    uint32_t collection;
    uint32_t partition;
    struct key_hash hash;
    const uint8_t *key;
    uint16_t key_len;
    bool sequential; /* part of a full scan, so the record is unlikely to be read again soon */
    /* NULL reads the whole record. Otherwise the key of a large record is read first, and its value
     * only if this returns true for the record without the value. */
    bool (*needs_value)(const struct record *record);
    void *owner; /* identifies the caller; store_next_done() returns it unchanged */

    /* The result. `status` is one of:
     * - 0: `state` is ABSENT, PRESENT or TOMBSTONE. For the last two, `record` is set, and its key
     *   and value stay valid until store_read_end(). A value that is not needed may be NULL.
     * - KHO_EUNKNOWN: the partition has a damage marker, or the value is damaged. In the second
     *   case, `state` is VALUE_UNKNOWN and record.version is set.
     * - KHO_EDAMAGED (this read found the damage), KHO_ECOLLISION or -EIO. */
    int status;
    uint8_t state;
    struct record record;

    /* Set by store_lookup(): the length of the header and value; 0 if nothing will be read. */
    uint32_t record_len;
    bool has_value; /* set by store_lookup(): a record will be read, and it is not a tombstone */

    /* Private to the store. */
    bool looked_up; /* store_lookup() was called */
    struct queue link;
    void *pin;
    uint64_t location;
    uint32_t bytes; /* how much of the block to read: its key part, or a bound on its length */
    bool key_only;  /* a large block's key part is being read, and may complete the read */
    bool paged;     /* true if `pin` is a struct page (reader.h), false if it is a cached block */
    enum fetch_part part; /* which part of the block is read */
};

/* The result of store_stream_next(). */
enum store_stream_result {
    STORE_STREAM_BLOCK,
    STORE_STREAM_WAIT,  /* continue after STORE_DONE_STREAM */
    STORE_STREAM_YIELD, /* the work budget of this step is used up */
    STORE_STREAM_END,   /* the page (one response of the stream) is complete */
    STORE_STREAM_FAILED /* no memory, or a disk read failed; start again later */
};

struct store_stream_block {
    const uint8_t *stored; /* LZ4 data, borrowed until the next call */
    uint32_t stored_len, raw_len;
    uint32_t records;
};

#endif
