/* footer.h: a footer lists the index entries of a range of a segment, so that startup need not read
 * the data in that range.
 *
 * The log writes a footer between two commits when enough records or bytes have accumulated since
 * the previous footer (footer_due()), when the map's epoch changes, and at the end of a segment. A
 * footer covers the commits from its field `from` up to its own offset. The footers of a cleanly
 * sealed segment together cover the whole segment. A range without a footer (the tail after a
 * crash, or the range of a damaged footer) is read block by block. A footer is therefore only an
 * optimisation: no record depends on it.
 *
 * A footer is not a commit. It has no sequence, no commit refers to it as its predecessor, and no
 * acknowledgement waits for it. A torn or corrupt footer therefore loses no record (R3).
 *
 * A footer lists exactly what a scan of the blocks would find, including versions that a later
 * record in the range replaces.
 *
 * Header (192 bytes)
 *    off len field
 *      0   4 magic "khoF"
 *      4   2 format       3
 *      6   2 encrypted    1 in an encrypted segment (encryption.h), else 0
 *      8   8 segment      id
 *     16  16 cluster
 *     32  16 incarnation
 *     48   4 shard
 *     52   4 length       of header, body and the zero padding up to segment_padded_end()
 *     56   8 offset       of this header in the segment
 *     64   8 from         offset of the first commit that it covers; less than `offset`
 *     72   8 first        sequence of that commit
 *     80   8 last         sequence of the last commit that it covers; at least `first`
 *     88   8 epoch        of the map under which all of these commits were accepted
 *     96   4 entries      at most FOOTER_ENTRIES_MAX
 *    100   4 runs         at most `entries`
 *    104   4 footers      number of earlier footers in the segment, at most FOOTERS_MAX - 1
 *    108   4 body         length of the body
 *    112   1 width of the counter column in bytes, 0 to 8
 *    113   1 width of the writer column, 0 to 4
 *    114   1 width of the size column, 0 to 4
 *    115   1 width of the location column, 0 to 4
 *    116   4 base of the writers
 *    120   8 base of the counters
 *    128   4 base of the sizes
 *    132   4 base of the locations
 *    136  16 predecessor  header checksum of commit `last`, which the next commit refers to
 *    152   4 stored       bytes that the covered blocks occupy (usage.h); 0 if not recorded
 *    156   4 reserved, 0
 *    160  16 body_hash    XXH3-128, canonical byte order, of the body as stored
 *    176  16 checksum     XXH3-128, canonical byte order, of the preceding 176 bytes
 *
 * The body has three parts. The first lists the earlier footers of the segment in ascending order,
 * 16 bytes each. None extends beyond `from`.
 *      0   4 offset
 *      4   4 length
 *      8   4 from
 *     12   4 entries
 *
 * The second lists the runs, 8 bytes each, sorted by (partition, collection). A run is the entries
 * of one index table.
 *      0   4 collection
 *      4   2 partition
 *      6   2 entries      at least 1; the sum over all runs is the header's `entries`
 *
 * The third holds six columns with one value per entry (n entries, w bytes wide). Each column is
 * followed by 8 zero bytes, so that any value can be loaded as 8 bytes. Within a run, entries are
 * sorted by fingerprint, then by position in the log.
 *      8 × n  high part of the fingerprint
 *      1 × n  low part of the fingerprint
 *      w × n  version counter (1 to KHO_COUNTER_MAX), minus its base
 *      w × n  version writer, minus its base
 *      w × n  2 × the value's uncompressed length, plus 1 for a tombstone (whose length is 0),
 *             minus its base
 *      w × n  location (location.h) without the segment, minus its base; its offset lies
 *             between `from` and `offset`
 *
 * Fingerprints do not compress, but the other columns are narrow once the base is subtracted. An
 * entry takes about 20 bytes with one writer, and 24 with many.
 *
 * In an encrypted segment, the three parts are encrypted, because a key with few possible values
 * can be found from its fingerprint by trying them all. The body then ends with an authenticator,
 * which covers the three parts and the first 160 bytes of the header. */
#ifndef KHO_NODE_STORE_FORMAT_FOOTER_H
#define KHO_NODE_STORE_FORMAT_FOOTER_H

#include <internal/proto/key.h>
#include <internal/proto/version.h>

#include "node/base/shard_options.h"
#include "node/store/format/segment.h"

struct shard_env;

enum {
    FOOTER_HEADER = 192,
    FOOTER_REF = 16,
    FOOTER_RUN = 8,
    FOOTER_ENTRY = 37, /* the most bytes that an entry takes, including a run of its own */
    FOOTER_COLUMN_PADDING = 8,
    FOOTER_COLUMNS = 6,
    FOOTERS_MAX = 1024, /* the most footers that the log writes in one segment */
    /* The most entries in one footer. A footer is normally written with fewer, but entries keep
     * accumulating if it is due while the previous footer is still being written. */
    FOOTER_ENTRIES_MAX = 24576,
    FOOTER_RANGE_BYTES = 16 << 20
};
#define FOOTER_MAGIC 0x466F686Bu /* "khoF" */

struct footer_header {
    uint64_t segment;
    uint64_t offset;
    uint64_t from;        /* offset of the first commit that the footer covers */
    uint64_t first, last; /* sequences of the first and the last commit that it covers */
    uint64_t epoch;
    uint32_t length;
    uint32_t entries, runs, footers;
    uint32_t body;   /* length of the body */
    uint32_t stored; /* bytes that the covered blocks occupy */
    struct kho_id predecessor;
    struct kho_id body_hash;
    uint8_t widths[4]; /* bytes per value in the counter, writer, size and location columns */
    uint64_t counter_base;
    uint32_t writer_base, size_base, location_base;
};

/* The index entry of a record, without the segment. */
struct footer_entry {
    struct key_fingerprint fingerprint;
    struct version version;
    uint32_t value_bytes; /* uncompressed length of the value */
    /* The low 28 bits of location_encode(): the block's offset and size class. */
    uint32_t location;
    uint32_t collection;
    uint16_t partition;
    bool tombstone;
};

/* A reference to an earlier footer of the same segment. */
struct footer_ref {
    uint32_t offset;
    uint32_t length;
    uint32_t from;
    uint32_t entries;
};

/* Returns the space to reserve for a footer that has `records` entries and lists `footers` earlier
 * footers, including its padding for the disk's `alignment`. */
static inline uint64_t footer_bytes(uint64_t records, uint32_t footers, uint32_t alignment)
{
    uint64_t fixed = FOOTER_HEADER + (uint64_t)footers * FOOTER_REF +
                     (uint64_t)FOOTER_COLUMNS * FOOTER_COLUMN_PADDING + AUTHENTICATOR;
    return kho_round_up(fixed + FOOTER_ENTRY * records, alignment) +
           segment_extra_padding(alignment);
}

/* An upper bound on the length of any footer. */
#define FOOTER_BYTES_MAX footer_bytes(FOOTER_ENTRIES_MAX, FOOTERS_MAX, 65536)

/* --- Building --------------------------------------------------------------------------------- */

/* Collects the "range", which is the commits and records written to a segment since its last
 * footer. It also keeps the list of the segment's earlier footers. */
struct footer_builder {
    struct shard_env *env;
    /* footer_due() is true at this many entries; at most FOOTER_ENTRIES. */
    uint32_t due_entries;
    struct footer_entry *entries; /* the range's entries in log order; max. FOOTER_ENTRIES_MAX */
    uint32_t count;
    bool has_commits; /* a commit was added, so the next fields are valid */
    uint64_t from;    /* offset at which the range begins */
    uint64_t first;   /* sequence of the range's first commit */
    uint64_t epoch;
    uint32_t stored;         /* bytes that the range's blocks occupy */
    struct footer_ref *refs; /* the earlier footers; capacity FOOTERS_MAX */
    uint32_t ref_count;
    uint64_t *keys[2]; /* sort keys of the entries, and scratch space of the same size */
    uint32_t *digit_counts;
};

/* Initialises a builder. footer_due() will be true once it has `due_entries` entries. Returns 0 or
 * -ENOMEM. Call footer_builder_fini() in either case. */
int footer_builder_init(struct footer_builder *builder, struct shard_env *env,
                        uint32_t due_entries);
void footer_builder_fini(struct footer_builder *builder);
/* Prepares the builder for a new segment. */
void footer_builder_reset(struct footer_builder *builder);
/* Adds an earlier footer of the segment. Footers must be added in order of offset. Those beyond
 * FOOTERS_MAX are ignored, because the log writes no further footer in such a segment. */
void footer_builder_add_ref(struct footer_builder *builder, const struct footer_ref *ref);
/* Returns true if a commit with `records` records, accepted under `epoch`, can be added to the
 * range. If not, the caller must first write a footer or call footer_builder_abandon_range(). */
bool footer_builder_accepts(const struct footer_builder *builder, uint64_t epoch, uint32_t records);
/* Adds a commit that begins at `offset`. The caller then adds the commit's records in order. */
void footer_builder_add_commit(struct footer_builder *builder, uint64_t offset, uint64_t sequence,
                               uint64_t epoch);
/* Adds the stored size of one or more blocks of the commit. */
void footer_builder_add_stored_bytes(struct footer_builder *builder, uint32_t bytes);
void footer_builder_add(struct footer_builder *builder, const struct footer_entry *entry);
/* Drops the entries collected since the last footer. Startup will read their blocks instead. */
void footer_builder_abandon_range(struct footer_builder *builder);
/* Returns true if a footer should be written now that the log has reached `position`. */
bool footer_due(const struct footer_builder *builder, uint64_t position);

/* Encodes the footer of the current range into `to` (at most footer_bytes() bytes), and begins a
 * new range. The caller sets segment, offset, last and predecessor in `header`; this function sets
 * the rest. It sorts in linear time, at about 30 ns per entry. */
void footer_encode(struct footer_builder *builder, const struct identity *identity,
                   uint32_t alignment, struct footer_header *header, uint8_t *to);

/* --- Reading ---------------------------------------------------------------------------------- */

/* Decodes FOOTER_HEADER bytes. Returns the same codes as block_header_decode(). The caller must
 * check segment and offset. */
int footer_header_decode(const uint8_t *from, const struct identity *identity,
                         struct footer_header *ret_header);

/* A view of a verified footer. The underlying bytes must stay valid while the view is used. */
struct footer {
    struct footer_header header;
    const uint8_t *refs;
    const uint8_t *runs;
    const uint8_t *columns[FOOTER_COLUMNS];
    uint64_t masks[4];
};

/* Verifies all `header->length` bytes of a footer, including every entry. `header` was decoded from
 * the start of `bytes`. An encrypted footer is decrypted in place, so it can be opened only once.
 * Returns 0, KHO_ECHECKSUM, KHO_EMALFORMED, or KHO_EDAMAGED if the hash matches but the tag does
 * not, which a torn write cannot cause. */
int footer_open(uint8_t *bytes, const struct footer_header *header, const struct identity *identity,
                struct footer *ret_footer);
struct footer_ref footer_ref_at(const struct footer *footer, uint32_t i);

/* Iterates over the entries, table by table:
 *
 *      footer_begin(&cursor, &footer);
 *      while (footer_next_run(&cursor))
 *          while (cursor.left > 0)
 *              footer_next_entry(&cursor, &entry); */
struct footer_cursor {
    const struct footer *footer;
    uint32_t run;        /* index of the next run */
    uint32_t next_entry; /* index of the next entry */
    uint32_t left;       /* entries remaining in the current run */
    uint32_t collection, partition;
};

void footer_begin(struct footer_cursor *cursor, const struct footer *footer);
/* Advances to the next run, skipping the rest of the current run. Returns false if there are no
 * more runs. */
bool footer_next_run(struct footer_cursor *cursor);
/* Returns the next entry of the current run, which must have one left. */
void footer_next_entry(struct footer_cursor *cursor, struct footer_entry *ret_entry);

#endif
