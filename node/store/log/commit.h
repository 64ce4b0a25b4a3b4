/* commit.h: one commit in memory: its blocks, and the index entries that they will become.
 *
 * The log (log.h) and the writer of cold segments (cold.h) both fill commits. They decide when and
 * where a commit is written, and this module produces its bytes (segment.h):
 *
 *      commit_begin() -> add blocks -> commit_place() -> commit_encode() -> write -> apply */
#ifndef KHO_NODE_STORE_LOG_COMMIT_H
#define KHO_NODE_STORE_LOG_COMMIT_H

#include "node/store/log/packer.h"
#include "node/store/state/state.h"

enum { COMMIT_RECORDS_MAX = 4096, COMMIT_BLOCKS_MAX = 1024 };

/* A link in a hash chain of the records in flight (log_inflight.c). `filter` is 0 at its end. */
struct pending_link {
    uint32_t sequence; /* the low bits of the sequence of the record's commit */
    uint32_t slot : 5;
    uint32_t entry : 12;
    uint32_t filter : 15; /* a Bloom filter of the keys in the rest of the chain */
};

/* A record of a commit that is not applied yet, with the fields of its future index entry. If
 * `copy` is set, compaction is relocating a record that is already in the index. log_lookup() does
 * not see such copies, because they bring no new version. */
struct pending_record {
    struct pending_link older; /* the next record in the hash chain */
    uint32_t collection, partition;
    struct key_fingerprint fingerprint;
    struct version version;
    union {
        struct kho_id hash;    /* for a write: record_identity() (R6) */
        uint64_t old_location; /* for a copy: the old location */
    };
    uint32_t value_bytes;
    uint16_t block;
    bool copy;
    bool tombstone;
    bool reserved; /* memory for an index entry was reserved */
    /* Its partition or collection has since been discarded, so it must not be applied. */
    bool dead;
};

/* Returns true if a record is in that collection and partition. Either may be KHO_ALL. */
static inline bool commit_entry_is_of(const struct pending_record *record, uint32_t collection,
                                      uint32_t partition)
{
    return (collection == KHO_ALL || record->collection == collection) &&
           (partition == KHO_ALL || record->partition == partition);
}

struct commit_block {
    uint32_t offset; /* offset of the block's header within the commit */
    uint32_t collection, raw_len, stored_len, records;
    uint8_t codec;
    bool copy;          /* compaction wrote it */
    bool zstd;          /* zstd was requested, even if the block did not compress */
    struct kho_id hash; /* hash of the body; unused if the shard encrypts */
};

enum commit_state { COMMIT_FREE, COMMIT_FILLING, COMMIT_READY, COMMIT_IN_FLIGHT, COMMIT_DONE };

struct commit {
    struct store_state *shared;
    struct queue link;
    uint8_t state;
    uint32_t slot; /* its number among the log's commits */
    uint64_t sequence, epoch;
    uint8_t *buffer; /* `permanent_buffer`, or a temporary larger buffer for a large record */
    uint32_t buffer_bytes;
    uint32_t used; /* bytes of the header and the closed blocks */
    uint8_t *permanent_buffer;
    uint32_t permanent_bytes;
    struct commit_block *blocks;
    struct pending_record *entries;
    uint32_t block_count, entry_count;
    /* The number of entries applied so far. If applying stopped early, the rest are waiting for
     * index memory. */
    uint32_t applied;
    uint64_t logical_bytes; /* total logical size of its records (usage.h) */
    uint32_t copied_bytes;  /* bytes of the blocks that compaction wrote */
    uint32_t segment;       /* slot of the segment that the commit is written to */
    uint64_t offset;
    uint32_t length;
    uint64_t started_ns; /* when its write began */
    struct op op;
};

/* A record that compaction relocates. */
struct record_copy {
    uint32_t partition;
    struct key_fingerprint fingerprint;
    struct version version;
    uint32_t value_bytes;
    bool tombstone;
    uint64_t old_location; /* its current location in the index */
};

/* A block of such records, all of one collection. The pointers are borrowed for one call. */
struct copy_block {
    uint32_t collection;
    const uint8_t *raw; /* small records, or one large record */
    uint32_t raw_len;
    const struct record_copy *copies;
    uint32_t count;
    struct zstd_encoder *zstd; /* NULL selects LZ4 */
    uint64_t origin_sequence;  /* segment_origin_sequence() of the segment that they come from */
};

/* Returns the memory that commit_init() allocates. */
uint64_t commit_memory(uint32_t buffer_bytes);
/* Returns 0 or -ENOMEM. Call commit_fini() in either case; it also accepts a zeroed struct. */
int commit_init(struct commit *commit, struct store_state *shared, uint32_t buffer_bytes);
void commit_fini(struct commit *commit);

/* Empties a free commit, for the records of the current epoch. */
void commit_begin(struct commit *commit, uint64_t sequence);
/* Ensures that the buffer has space for `bytes` more bytes, and for the commit's padding. Returns 0
 * or -ENOMEM. */
int commit_grow(struct commit *commit, uint64_t bytes);
/* Returns where the body of the next block must be put. */
static inline uint8_t *commit_next_body(const struct commit *commit)
{
    return commit->buffer + commit->used + BLOCK_HEADER;
}
/* Adds the block whose body is at commit_next_body(). */
void commit_add_block(struct commit *commit, uint32_t collection, uint32_t raw_len,
                      uint32_t stored_len, uint32_t records, uint8_t codec);
/* Packs and adds a block of copies, for which the buffer must have space. If `packer` is NULL,
 * compression is always tried. */
void commit_add_copies(struct commit *commit, struct packer *packer,
                       const struct copy_block *block);

/* Assigns a complete commit to `offset` in the segment in `slot`, and adds it to that segment's
 * totals and summary. Returns the offset of its end. */
uint64_t commit_place(struct commit *commit, uint32_t slot, uint64_t offset, struct kho_now now);
/* Encodes the headers of a placed commit, and prepares `commit->op` to write it without a sync.
 * `*chain` is the checksum of the previous commit, and becomes that of this one (R3). In an
 * encrypted segment, the records cannot be read from the buffer afterwards. */
void commit_encode(struct commit *commit, uint64_t durable, struct kho_id *chain,
                   struct kho_now now);
/* Adds the records of a placed commit to its segment's next footer. */
void commit_add_to_footer(const struct commit *commit, struct footer_builder *footer);

/* Returns the location of a record of a placed commit. */
uint64_t commit_location(const struct commit *commit, const struct pending_record *record);
/* Points the index at a copy that has been written, and returns true. That happens only if the
 * key's entry still has the copy's version, and points to the old location or has lost its value.
 */
bool commit_apply_copy(const struct commit *commit, const struct pending_record *copy);
/* Prefetches what applying the next few entries will touch, from `commit->applied` on. Returns the
 * position of the first entry that was not prefetched. */
uint32_t commit_prefetch(const struct commit *commit);
/* Makes the commit free, and releases its temporary buffer, if it has one. */
void commit_end(struct commit *commit);

#endif
