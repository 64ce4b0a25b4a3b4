/* index.h: the index of a volume, which says where the entries about one partition are.
 *
 * An index depends only on its volume. It can therefore be rebuilt, and it is verified by building
 * it again. It only selects entries, and everything that a search reports comes from the blocks.
 * A compressed volume has a smaller index instead (part_index.h).
 *
 * Header (40 bytes)
 *   off len field
 *     0   4 magic "khoI"
 *     4   2 format       2
 *     6   2 reserved
 *     8   4 volume       its number
 *    12   4 length       of the volume
 *    16   8 from_ms      the earliest time of an entry or a gap
 *    24   8 until_ms     the latest one
 *    32   8 checksum     XXH3-64 of the bytes above
 *
 * Buckets (INDEX_BUCKETS entries of 12 bytes): one per partition, and those of enum index_bucket
 *     0   4 first        the number of its first row
 *     4   4 count
 *     8   4 checksum     the low half of the XXH3-64 of its rows, seeded with `count`
 *
 * Rows (16 bytes), by bucket and then in the order of the volume
 *     0   4 key          For a key: the low half of its fingerprint's `high`. For a range: its
 *                        first and last position, with the first in the high half. A position is a
 *                        partition in BUCKET_WIDE, and else the first 16 bits of a fingerprint
 *     4   4 owner        index_owner() of the entry, or 0 for an event that is not a note
 *     8   8 place        bits 0 to 25: the item's offset in the volume
 *                        bits 26 to 43: the entry's offset in the block, or 0 in BUCKET_GAPS
 *                        bits 44 to 61: the offset of its CLIENT entry, or 0 if it has none
 *                        bit 62: the entry is a range */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_INDEX_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_INDEX_H

#include "client/tools/ops/audit/archive/format.h"

enum index_bucket {
    BUCKET_WIDE = KHO_PARTITIONS_MAX, /* the ranges that span partitions */
    BUCKET_EVENTS,
    BUCKET_GAPS, /* the items with flaws */
    INDEX_BUCKETS
};

enum { INDEX_HEADER = 40, INDEX_BUCKET = 12, INDEX_ROW = 16 };

struct index_row {
    uint32_t key, owner;
    uint32_t item, entry, client;
    uint16_t bucket;
    bool is_range;
    /* An index does not store the rest, so only a scan sets it. */
    bool is_feed;    /* it is a page of a feed with a call id and a client */
    uint16_t prefix; /* the first 16 bits of the first fingerprint, which a group shares */
};

/* A period of time. Both ends are inclusive. */
struct period {
    uint64_t from_ms, until_ms;
};

static inline bool periods_overlap(struct period a, struct period b)
{
    return a.from_ms <= b.until_ms && b.from_ms <= a.until_ms;
}

/* What decides whether a search needs one or several volumes. */
struct summary {
    struct period period;
    bool has_notes; /* about a collection; they matter for all later periods too */
};

static inline bool row_is_note(const struct index_row *row)
{
    return row->bucket == BUCKET_EVENTS && row->owner != 0;
}

/* Returns the value for a row's `owner` field: an odd number derived from `group` (a hash from
 * audit_group_tag()), or an even number derived from `collection` if `group` is 0. */
static inline uint32_t index_owner(uint32_t collection, uint32_t group)
{
    return group != 0 ? group | 1 : collection << 1;
}

typedef void (*index_row_fn)(const struct index_row *row, void *arg);

/* Passes each row of the items from `offset` on to `fn`, without an index. `items` is a volume or a
 * part of one. Returns false if its end cannot be decoded. `ret_summary` may be NULL. */
bool items_scan(struct crypto_bytes items, size_t offset, index_row_fn fn, void *arg,
                struct summary *ret_summary);
/* Returns the index of a volume, which the caller frees. */
uint8_t *index_build(struct crypto_bytes volume, uint32_t number, size_t *ret_len);

/* Returns false unless the index belongs to this volume, and its header and its bucket of events
 * are intact. */
bool index_open(struct crypto_bytes index, uint32_t number, size_t *ret_volume_len,
                struct summary *ret_summary);
/* Passes the rows of a bucket to `fn`. Returns false, without any row, if the bucket is damaged.
 * index_open() must have accepted the index. */
bool index_lookup(struct crypto_bytes index, uint16_t bucket, index_row_fn fn, void *arg);

#endif
