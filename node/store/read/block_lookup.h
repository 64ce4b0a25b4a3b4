/* block_lookup.h: a decompressed block together with a hash table that finds its records by
 * version. A lookup neither decodes the preceding records nor hashes a key.
 *
 * The caller provides one contiguous buffer. It holds this struct, then `mask` + 1 slots of 4
 * bytes, then the block's records. A slot has 16 bits of the version's hash in its upper half and
 * the record's offset in its lower half. An unused slot is all ones, which is not a valid offset.
 * The table uses linear probing, with at least twice as many slots as records. */
#ifndef KHO_NODE_STORE_READ_BLOCK_LOOKUP_H
#define KHO_NODE_STORE_READ_BLOCK_LOOKUP_H

#include "node/store/format/block.h"

struct block_lookup {
    uint32_t raw_len;
    uint32_t records; /* record count from the block header */
    uint32_t mask;    /* number of slots minus one */
    uint32_t slots[];
};
#define BLOCK_LOOKUP_UNUSED UINT32_MAX

/* Returns the buffer size needed for a block. Both arguments must be within the limits of
 * block.h. */
size_t block_lookup_bytes(uint32_t records, uint32_t raw_len);
/* Initialises an empty table in `memory`. The caller then decompresses the records into
 * block_lookup_raw(). */
struct block_lookup *block_lookup_init(void *memory, uint32_t records, uint32_t raw_len);
static inline uint8_t *block_lookup_raw(const struct block_lookup *lookup)
{
    /* The buffer belongs to the caller, so casting away const is safe. */
    union {
        const void *view;
        uint8_t *own;
    } end = {.view = lookup->slots + lookup->mask + 1};
    return end.own;
}
/* Indexes the decompressed records. Records after one that cannot be decoded, or beyond the
 * header's count, are not indexed. */
void block_lookup_fill(struct block_lookup *lookup);

/* The state of a search for one collection and version. */
struct block_lookup_search {
    uint32_t collection;
    struct version version;
    uint32_t slot, slots_left, check_bits;
};
struct block_lookup_search block_lookup_search(const struct block_lookup *lookup,
                                               uint32_t collection, struct version version);
/* Finds the next record with the collection and version, or returns false. Records with different
 * keys can have the same version. */
bool block_lookup_next(const struct block_lookup *lookup, struct block_lookup_search *search,
                       struct record *ret_record);

/* These functions prefetch what a search for `version` will read. Prefetch the slot first. Once it
 * has arrived, prefetch the first candidate record, whose approximate size is `bytes`. */
void block_lookup_prefetch_slot(const struct block_lookup *lookup, struct version version);
void block_lookup_prefetch_record(const struct block_lookup *lookup, struct version version,
                                  uint32_t bytes);

#endif
