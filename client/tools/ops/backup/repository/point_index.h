/* point_index.h: finds the blocks of a point's file that may have certain keys.
 *
 * The writer collects records into *runs*, and sorts each run by *bucket*, which is the top 12 bits
 * of the XXH3-64 of a key's group. A group thus lies in about one block per run, and its records
 * keep their order. A Bloom filter per block rules out most of those blocks too.
 *
 * The index is a file beside the point's. It has a filter for each block of records, and then the
 * table. Each of these is an envelope (cipher.h). If the point is not encrypted, the envelope's
 * header has only the XXH3-64 of the contents, seeded with that of the associated data.
 *
 *   filter: 1,280 bytes. Its associated data is { salt 8, the block's offset 8 }. The XXH3-64 of
 *   each key and each group sets 4 bits. The chunks of an object count as the key of its head.
 *
 *   table: its associated data is { point_file_id() 8, the checksum of the file's header 8 }
 *     0   8 salt        random
 *     8   4 separator   that of the groups, or -1
 *    12     per block { offset 8, highest version counter 8, lowest bucket 2, highest bucket 2 }
 *
 * So an index fits only the file for which it was written, and is as authentic as that file. It is
 * optional: whoever cannot use it reads all blocks.
 *
 * The indexes add 1 to 3 % to a backup. A restore of keys reads about 200 KB per file of the chain,
 * and for each key another 200 KB and about 0.02 % of the backup. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_INDEX_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_POINT_INDEX_H

#include "client/tools/ops/backup/repository/point.h"

struct keyring;

/* --- Writing ---------------------------------------------------------------------------------- */

struct point_indexer;

/* Creates an indexer, through which all records must reach `writer`. Its temporary file is named
 * after `path`. The pointers are borrowed until point_indexer_destroy(). Returns 0 or -errno. */
int point_indexer_create(struct point_writer *writer, const struct keyring *keyring, int separator,
                         const char *path, struct point_indexer **ret_indexer);
/* Copies a record, which may reach the writer only with point_indexer_flush(). Both return like
 * point_writer_add(). */
int point_indexer_add(struct point_indexer *indexer, const struct kho_result *record);
int point_indexer_flush(struct point_indexer *indexer);
/* Frees the indexer; NULL is allowed. If `error` is 0, the writer must have ended, and the index
 * gets the name `path`, unless the file is too small to need one. Returns 0 or the first error. */
int point_indexer_destroy(struct point_indexer *indexer, const char *path, int error);

/* --- Reading ---------------------------------------------------------------------------------- */

/* The records that a reader wants. */
struct point_selection {
    /* The caller sets these members, and zeroes the rest. */
    int separator;     /* the collection's, or -1 */
    bool groups;       /* a key stands for its whole group */
    uint64_t since_ms; /* versions from before this time are not wanted */

    struct point_bucket *buckets; /* NULL selects all keys */
};
/* Restricts the selection to the keys that are added. An object's name includes its chunks. */
void point_selection_add(struct point_selection *selection, const void *key, size_t key_len);
void point_selection_fini(struct point_selection *selection);

struct point_offsets {
    uint64_t *items;
    size_t count;
};
/* Lists the blocks that may have wanted records, in the file with the header `point`. If `wanted`
 * is NULL, it verifies the whole index. The caller frees ret_offsets->items. Returns 0, -ENOENT if
 * there is no index, KHO_ECHECKSUM or KHO_EWRONGKEY if it is damaged or foreign, or -errno. */
int point_index_search(const char *path, const struct keyring *keyring, const struct point *point,
                       const struct point_selection *wanted, struct point_offsets *ret_offsets);

#endif
