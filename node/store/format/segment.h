/* segment.h: a segment is one append-only file of a shard's log, and consists of commits.
 *
 * A segment is created under a temporary name at its full size and filled with zeros before it is
 * used. Its first 4,096 bytes are the header. Commits follow from segment_start(), each at the next
 * multiple of the alignment. After the last commit, the file contains zeros.
 *
 * Segment header (4,096 bytes)
 *    off len field
 *      0   4 magic "khoS"
 *      4   2 format       3
 *      6   2 encrypted    1 in an encrypted segment (encryption.h), else 0
 *      8   8 segment      id, never reused within a data directory
 *     16  16 cluster
 *     32  16 incarnation
 *     48   4 shard
 *     52   4 alignment    of its commits: a power of two, 512 to 65,536
 *     56   8 size         of the file: a multiple of 1 MiB, at most 256 MiB
 *     64   8 created_ms   wall time, informational only
 *     72  …  reserved, 0
 *   4080  16 checksum     XXH3-128, canonical byte order, of the preceding 4,080 bytes
 *
 * A commit is one aligned write, and is the unit of durability. It consists of a header (192
 * bytes), blocks at multiples of 64, and zeros up to a multiple of the alignment. Large commits,
 * like footers, are padded to a multiple of SEGMENT_PAGE. An empty commit, without blocks, proves
 * that the preceding commits are durable (R3).
 *    off len field
 *      0   4 magic "khoC"
 *      4   2 format       3
 *      6   2 encrypted    1 in an encrypted segment (encryption.h), else 0
 *      8   8 sequence     increases by one per commit, across all segments of the log; lost and
 *                         dropped commits leave a gap that the manifest records. In a cold segment
 *                         (cold.h), it starts at 1, and `durable` is 0
 *     16  16 cluster
 *     32  16 incarnation
 *     48   4 shard
 *     52   4 blocks
 *     56   8 segment
 *     64   8 offset       of this header in the segment
 *     72   8 durable      the highest sequence that was durable when this commit was written
 *     80   8 epoch        of the map under which its records were accepted
 *     88   4 length       header, blocks and padding: a multiple of the alignment
 *     92   4 zero_sectors number of 512-byte sectors within `length` that were written as zeros
 *     96  16 predecessor  header checksum of the previous commit, which may be in another
 *                         segment; zero for the first commit of the log or of a cold segment
 *    112  16 headers_hash chained hash of the block headers: starts as zero; for each block, the
 *                         XXH3-128 (canonical) of the hash so far (16) and the header (192)
 *    128   8 written_ms   wall time, informational only
 *    136   4 records      in all blocks
 *    140  24 authenticator  of the preceding 140 bytes; 0 if not encrypted. Without it, somebody
 *                         could drop blocks from a commit, or change its epoch
 *    164  12 reserved, 0
 *    176  16 checksum     XXH3-128, canonical byte order, of the preceding 176 bytes
 *
 * zero_sectors distinguishes a torn write from corruption. The file held zeros before the commit
 * was written, so if a commit has more zero sectors than it was written with, some sectors never
 * reached the disk.
 *
 * Footers (footer.h) lie between commits and after the last one. Startup reads them instead of the
 * commits that they cover. A segment is full when it cannot hold the next commit plus the footer
 * for all commits that have none yet. */
#ifndef KHO_NODE_STORE_FORMAT_SEGMENT_H
#define KHO_NODE_STORE_FORMAT_SEGMENT_H

#include "node/store/format/block.h"

enum {
    SEGMENT_HEADER = 4096,
    SEGMENT_UNIT = 1 << 20,
    SEGMENT_PAGE = 4096,
    /* Commits of at least this size are padded to a multiple of SEGMENT_PAGE. For them, filling the
     * file with zeros in advance costs more than it saves (prealloc.h). */
    LARGE_COMMIT_BYTES = 32 << 10,
    SECTOR = 512,
    COMMIT_HEADER = 192,
    COMMIT_BYTES_MAX = 20 << 20 /* 1 MiB of blocks, plus one more record of any size */
};
#define SEGMENT_BYTES_MAX (256u << 20)
/* Monotonic counters (sequences, ids, generations, epochs) never come near this limit. A higher
 * value on disk is invalid, and is rejected because incrementing it could overflow. */
#define MONOTONIC_MAX (UINT64_C(1) << 62)
#define SEGMENT_MAGIC 0x536F686Bu /* "khoS" */
#define COMMIT_MAGIC  0x436F686Bu /* "khoC" */

struct segment_header {
    uint64_t segment;
    uint64_t size;
    uint64_t created_ms;
    uint32_t alignment;
};

struct commit_header {
    uint64_t sequence;
    uint64_t segment;
    uint64_t offset;
    uint64_t durable;
    uint64_t epoch;
    uint64_t written_ms;
    uint32_t blocks;
    uint32_t length;
    uint32_t zero_sectors;
    uint32_t records;
    struct kho_id predecessor;
    struct kho_id headers_hash;
};

/* Returns the offset of the first commit. */
static inline uint64_t segment_start(uint32_t alignment)
{
    return kho_max(SEGMENT_HEADER, alignment);
}

/* Returns the padded end of a commit or footer of `bytes` bytes that begins at `offset`. If `large`
 * is true, it is padded to a file system page (SEGMENT_PAGE), because file systems allocate whole
 * pages: on ext4, a direct write to part of an unwritten page is serialised with all other writes
 * to the file. A small commit is padded only to `alignment`, because most small commits go to pages
 * that are already written. */
static inline uint64_t segment_padded_end(uint64_t offset, uint64_t bytes, uint32_t alignment,
                                          bool large)
{
    return kho_round_up(offset + bytes, large ? kho_max(SEGMENT_PAGE, alignment) : alignment);
}
/* Returns the most padding that segment_padded_end() adds to a length that is already aligned. */
static inline uint32_t segment_extra_padding(uint32_t alignment)
{
    return alignment < SEGMENT_PAGE ? SEGMENT_PAGE - alignment : 0;
}

/* Writes SEGMENT_HEADER bytes to `to`. */
void segment_header_encode(const struct segment_header *header, const struct identity *identity,
                           uint8_t *to);
/* Decodes SEGMENT_HEADER bytes. Returns the same codes as block_header_decode(). */
int segment_header_decode(const uint8_t *from, const struct identity *identity,
                          struct segment_header *ret_header);

/* Writes COMMIT_HEADER bytes to `to`. *ret_checksum is the next commit's `predecessor`. */
void commit_header_encode(const struct commit_header *header, const struct identity *identity,
                          uint8_t *to, struct kho_id *ret_checksum);
/* Adds a block's header to `headers_hash`, which starts as zeros. */
void commit_hash_block_header(struct kho_id *headers_hash, const uint8_t *block_header);
/* Decodes a commit header. Errors are as for block_header_decode(); a wrong tag is
 * KHO_ECHECKSUM. */
int commit_header_decode(const uint8_t *from, const struct identity *identity,
                         struct commit_header *ret_header, struct kho_id *ret_checksum);

/* Counts the all-zero sectors in `len` bytes. `len` is a multiple of 512. */
uint32_t zero_sectors(const uint8_t *bytes, size_t len);
bool all_zero(const uint8_t *bytes, size_t len);

/* The result of commit_check(). */
struct commit_check {
    bool intact;          /* all headers, bodies and padding are valid */
    bool headers_valid;   /* all block headers are valid, so any damage is in the bodies */
    bool padding_valid;   /* the padding between and after the blocks is zero */
    bool torn;            /* not intact, and unwritten sectors explain all of the damage */
    uint32_t bad_blocks;  /* blocks found to have a damaged body */
    uint32_t checked_end; /* offset in the commit up to which block headers could be followed */
};
/* Verifies all `header->length` bytes of a commit. `header` was decoded from the start of `commit`.
 * No block is decrypted, so authentication tags are not checked. */
void commit_check(const uint8_t *commit, const struct commit_header *header,
                  const struct identity *identity, struct commit_check *ret_check);
/* Decodes the header of the block at *offset of the commit, and advances *offset to the next block.
 * The body is not verified. Returns 1, or KHO_EMALFORMED or another error if there is no valid
 * block header at *offset. */
int commit_next_block(const uint8_t *commit, const struct commit_header *header,
                      const struct identity *identity, uint32_t *offset,
                      struct block_header *ret_block);

#endif
