/* reader.h: reads records through the index, the cache and the disk.
 *
 * A read that misses the cache waits for the end of the step. All waiting reads are then sorted by
 * location and grouped into fetches. A fetch is one aligned disk read that covers the blocks of one
 * or more reads (block_fetch.c). Blocks of small records are decompressed into the cache. A large
 * record stays in the buffer that it was read into. That buffer is called a page, and is reference
 * counted. A full cache also keeps the single records that gets have read (block_cache.h). A read
 * that needs no value fetches only the key part of a large record's block (block.h).
 *
 * The fetches and their buffers are allocated at startup. If the memory limit leaves nothing for a
 * page or a cache block, one fetch at a time uses a reserved page. Reads therefore continue,
 * slowly, when memory is full. */
#ifndef KHO_NODE_STORE_READ_READER_H
#define KHO_NODE_STORE_READ_READER_H

#include "node/store/read/block_cache.h"
#include "node/store/state/damage.h"

enum {
    READER_FETCHES = 64,          /* fetches whose buffer holds one block */
    READER_WIDE_FETCHES = 16,     /* wide fetches, which hold several nearby blocks */
    READER_WIDE_BYTES = 128 << 10 /* buffer size of a wide fetch */
};

/* A buffer for one large block, shared by the reads of that block. */
struct page {
    struct queue link; /* in reader.pages, unless this is the reserved page */
    uint32_t refs;
    size_t bytes;
    uint8_t *memory;
    bool reserved; /* this is reader.reserved_page, which page_release() does not free */
};

struct fetch {
    struct queue link; /* in a free list or in reader.active */
    uint8_t part;
    uint32_t slot;      /* the segment's slot */
    uint64_t first;     /* offset of the first requested block */
    uint64_t last;      /* offset of the last requested block; later bytes may not be written yet */
    struct queue reads; /* linked by store_read.link */
    uint8_t *buffer;    /* for blocks of small records */
    bool wide;
    struct page *page; /* for a large block; otherwise NULL */
    struct op op;
};

struct reader {
    struct store_state *shared;
    struct index *index; /* NULL until there is a map */
    struct cache *cache;
    uint64_t seed; /* seed of the key hash */
    struct fetch *fetches;
    size_t fetch_buffer_bytes; /* buffer size of a fetch that is not wide */
    struct page reserved_page; /* used if there is no memory for a page or a cache block */
    struct queue pages;        /* pages allocated from the heap */
    /* `out_of_memory` means that reads are waiting for the reserved page or for other memory. */
    bool reserved_page_in_use, out_of_memory;
    /* The shard's memory use when `out_of_memory` was set. The flag is cleared when the use falls
     * below this value, or when the reserved page is released. */
    uint64_t out_of_memory_bytes;
    struct queue free, free_wide; /* idle fetches */
    struct queue active;          /* fetches in flight */
    struct queue new_reads;       /* reads started in this step that have no fetch yet */
    struct queue waiting;         /* reads from earlier steps that have no fetch yet */
    struct queue *done;           /* receives the completed reads */
    struct damage_list damaged;   /* damage found by the fetches of this step */
    uint32_t pending;             /* reads that have started but not completed */
    uint64_t reads, disk_reads, cache_hits;
    uint64_t record_hits; /* the cache hits that a single record has served */
    uint64_t collisions;  /* reads that found another key with the same fingerprint */
};

int reader_init(struct reader *reader, struct store_state *shared, struct queue *done);
void reader_fini(struct reader *reader);
/* Looks up the reads in the index without reading blocks. See store.h. */
void reader_lookup(struct reader *reader, struct store_read *reads, uint32_t count);
/* Starts a read. Returns true if it completed immediately; otherwise it appears in `done` later. */
bool reader_read(struct reader *reader, struct store_read *read);
/* Completes the reads that need no disk access. `count` is at most STORE_LOOKUP_BATCH. Bit i of the
 * result is set if reads[i] has completed. */
uint32_t reader_read_cached(struct reader *reader, struct store_read *reads, uint32_t count);
/* Evicts the block of the key's record from the cache, if it was cached at or before `mono_ns`. */
void reader_evict(struct reader *reader, struct index_key key, uint64_t mono_ns);
void reader_release_read(struct reader *reader, struct store_read *read);
/* Returns an additional reference to the read's page, or NULL if that is the reserved page. */
void *reader_retain_page(struct reader *reader, const struct store_read *read);
/* Returns true if a pending read refers to a block of the segment in `slot`. */
bool reader_uses_segment(const struct reader *reader, uint32_t slot);
/* Finds the stored record in the block at `location` that has this fingerprint and the collection
 * and version of `record`, and gets its record_identity(). The caller uses it to check that a
 * version names only one value (R6). Returns false if the stored record is not in the cache. */
bool reader_cached_hash(struct reader *reader, uint64_t location,
                        struct key_fingerprint fingerprint, const struct record *record,
                        struct kho_id *ret_hash);

/* --- For block_fetch.c ------------------------------------------------------------------------ */

struct block_lookup;

/* Fills in a read's result from the cache, and pins its bytes. Returns false on a miss. */
bool read_cached(struct reader *reader, struct store_read *read);
/* Offers the result of a read from the disk to the cache, as a single record. */
void read_offer_record(struct reader *reader, const struct store_read *read);
/* These functions fill in the read's result from a decompressed block or from a stored large
 * record, or from its key part if the read has `key_only`. The caller must keep those
 * bytes pinned in memory. */
void read_resolve_packed(struct reader *reader, struct store_read *read,
                         const struct block_lookup *lookup);
void read_resolve_large(struct reader *reader, struct store_read *read, const uint8_t *raw,
                        uint32_t raw_len);
/* Moves a pending read to the `done` queue. */
void read_finish(struct reader *reader, struct store_read *read);

#endif
