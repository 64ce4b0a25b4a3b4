/* point.h: writes and reads the file of one backup point. A point holds either all records of a
 * collection (a full point), or the changes since the previous point (an incremental point).
 *
 * Numbers are little-endian. The file is a header, followed by blocks up to its end. The first
 * block holds the cluster map with its signature, which is the policy and has the collection's
 * settings. The other blocks hold records. If the backup has a master key, all of this is the
 * contents of an encrypted file (encrypted_file.h).
 *
 *   off len header
 *     0   4 magic           "khoB"
 *     4   4 format          5, or 6 if the collection is locked, so that no release restores it
 *                           without its lock. A reader refuses any other format. Later formats keep
 *                           the size of the header and the place of its checksum
 *     8   8 id              random; never zero
 *    16   8 parent          the id of the previous point, or zero in a full point
 *    24   4 number          counts the collection's points in the directory, from 1
 *    28   4 collection_id   0 in a point that has only the policy
 *    32  16 cluster         the id of the cluster
 *    48  64 collection      the name, NUL-padded
 *   112   1 kind            enum kho_collection_kind
 *   113   1 lanes           in a piece: how many lanes continue its cursor, or 0
 *   114   2 pieces          how many pieces precede this file
 *   116   4 took_ms         from `started_ms` until the last record was read, by the clock of the
 *                           backup's machine or of the nodes, whichever is later
 *   120   8 dataset         the id of the collection's data set
 *   128   8 started_ms      when the backup began, by the clock of its machine
 *   136   8 records         including deletions
 *   144   8 size            of the whole file
 *   152  48 from            the feed cursor since which this point has all changes. In a full
 *                           point, it is zero unless the previous chain could be continued
 *   200  48 to              the feed cursor after it
 *   248   8 checksum        XXH3-64 of the preceding bytes
 *
 *   off len block
 *     0   8 checksum        XXH3-64 of the rest of the block. The seed is point_file_id() plus the
 *                           block's offset, so a block is valid only in its own place
 *     8   4 stored_len
 *    12   4 raw_len
 *    16     stored_len bytes: the map, or 1 to 1,024 records, compressed together with LZ4
 *
 *   off len record
 *     0   2 key_len         1 to 1,024
 *     2   2 deleted         1 for a deletion, which has no value and no expiry time; otherwise 0
 *     4   4 value_len       0 to 16 MiB
 *     8   8 counter         the version that applications see
 *    16   4 writer
 *    20   4 expires_s
 *    24     the key, then the value
 *
 * A point that takes long is written in several files of this format, so that it can be continued
 * after an interruption. All but the last are *pieces*. They share the point's header, except for
 * `pieces`, `took_ms`, `records`, `size` and `to`, which describe each file.
 *
 * If piece K - 1 has N `lanes`, then lane I (lane.h) writes the pieces K + I, K + I + N, and so on.
 * Their `to` covers only that lane, and their `parent` is K. A release without lanes therefore
 * reads them as part of a finished point, but never continues at their cursor.
 *
 * A key can appear more than once in a point. Its record with the highest version counts. Each
 * head of an object comes after all of its chunks, which have the head's version (follower.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_H

#include <stdbool.h>
#include <stdio.h>

#include <kho/feed.h>

#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/identity/identity.h"

enum { POINT_HEADER = 256, POINT_BLOCK_HEADER = 16, POINT_BLOCK_RECORDS = 1024 };

/* The header of a point. */
struct point {
    uint64_t id, parent;
    uint32_t number, pieces;
    uint8_t cluster[16];
    char collection[COLLECTION_NAME_SIZE];
    uint32_t collection_id;
    uint8_t kind; /* enum kho_collection_kind */
    uint8_t lanes;
    bool locked; /* the collection has a lock (R20) */
    uint64_t dataset;
    uint64_t started_ms, ended_ms, records, size;
    struct kho_feed_cursor from, to;
    /* These two are not in the point's header. `key_id` is the short id of the master key. */
    bool encrypted;
    uint32_t key_id;
};

/* Returns the identity of the point's collection. */
struct identity point_identity(const struct point *point);
/* Returns true if both points are from one collection of one cluster, under whichever names. */
bool point_same_collection(const struct point *a, const struct point *b);
/* Returns a number that distinguishes the file with this header from all others. */
static inline uint64_t point_file_id(const struct point *point)
{
    return point->id + ((uint64_t)point->pieces << 48);
}
/* Returns the checksum that a file with this header has in it. */
uint64_t point_header_checksum(const struct point *point);
/* Returns true if `point` holds the changes since `previous`. */
bool point_follows(const struct point *point, const struct point *previous);

struct point_buffer {
    uint8_t *bytes;
    size_t len, capacity;
};

/* Appends the encoding of a record. Returns 0 or -ENOMEM. */
int point_record_append(struct point_buffer *buffer, const struct kho_result *record);
/* Returns the length of the record that starts the `len` bytes, or 0 if it is invalid. */
size_t point_record_parse(const uint8_t *from, size_t len, struct kho_result *record);

struct point_writer {
    FILE *out;
    struct point point; /* the caller sets `to` and `ended_ms` before point_writer_end() */
    struct point_buffer raw, stored;
    uint32_t pending; /* the number of records in `raw` */
};

/* These three return 0, -ENOMEM, or the -errno of a failed write. `out` is borrowed, and must be an
 * empty file. `map` is the encoded map, which is not empty. Call point_writer_fini() in any case.
 */
int point_writer_init(struct point_writer *writer, FILE *out, const struct point *point,
                      const struct point_buffer *map);
int point_writer_add(struct point_writer *writer, const struct kho_result *record);
/* Writes the last block and the header. Until then, a reader refuses the file. */
int point_writer_end(struct point_writer *writer);
void point_writer_fini(struct point_writer *writer);

/* The records of one block, which point into `raw`. Zero that before its first use. */
struct point_block {
    struct kho_result records[POINT_BLOCK_RECORDS];
    size_t count;
    struct point_buffer raw;
};
/* Removes the states that were not written before `before_ms` from a block of `point`. The time 0
 * removes nothing. A version dates its state, unless the whole point is older: versions can be
 * ahead of the clocks (R15). A rewrite keeps the version, and so keeps the date. */
void point_block_keep_before(struct point_block *block, const struct point *point,
                             uint64_t before_ms);
void point_block_fini(struct point_block *block);

struct point_reader {
    FILE *in;
    struct point point;
    uint64_t offset, records; /* the next block's offset, and the number of records before it */
    struct point_buffer stored;
    struct point_buffer
        map;             /* the encoded map; nothing has checked its contents or its signature */
    const char *problem; /* after KHO_ECHECKSUM or KHO_EVERSION: what is wrong at `offset` */
};

/* Reads the header and the map, and checks the file's `size`. `in` is borrowed. Returns 0,
 * KHO_EVERSION (another format), KHO_ECHECKSUM (any damage) or -errno. Call point_reader_fini() in
 * any case. */
int point_reader_init(struct point_reader *reader, FILE *in, uint64_t size);
/* Reads and verifies the next block. Returns 1, 0 at the end, KHO_ECHECKSUM or -errno. */
int point_reader_next(struct point_reader *reader, struct point_block *block);
/* Does the same for the block at `offset`, in a seekable file. Do not mix the two functions. */
int point_reader_at(struct point_reader *reader, uint64_t offset, struct point_block *block);
void point_reader_fini(struct point_reader *reader);

#endif
