/* key_tables.h: keeps a key table for each bucket that is listed, and brings it up to date with the
 * change feed. Any thread may call these functions. */
#ifndef KHO_CLIENT_TOOLS_S3_LISTING_KEY_TABLES_H
#define KHO_CLIENT_TOOLS_S3_LISTING_KEY_TABLES_H

#include <kho/blocking.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/s3/listing/key_table.h"

/* The table of a bucket of objects also has a row for each unfinished multipart upload. Its key is
 * this byte, the name, the byte 0 and the upload's id, so these rows follow all others. */
enum { KEY_TABLE_UPLOAD = 0xFF };

struct key_tables;
struct key_slot; /* the place of one bucket's table */

/* Keeps the tables in the directory `dir`, and resumes those that an earlier process has left
 * there. If `dir` is NULL, they are unnamed files in /dev/shm, which end with the process. Both
 * arguments are borrowed. The tables stay within `memory_bytes`. A process has one set of tables.
 * Returns 0, or a negative status with `error` filled in. */
int key_tables_create(struct kho_blocking *client, const char *dir, uint64_t memory_bytes,
                      struct key_tables **ret_tables, struct ops_error *error);
/* Waits for the feeds' pages in flight. No slot may be acquired. NULL is allowed. */
void key_tables_destroy(struct key_tables *tables);

/* Deletes the tables that an earlier process has left in `dir`, unless another gateway is using
 * them. It is for a gateway that cannot bring them up to date. `dir` may be NULL. */
void key_tables_delete(const char *dir);
/* A table that cannot be brought up to date is deleted after this time, or at once if the cause is
 * of KHO_CLASS_DENIED. */
enum { KEY_TABLES_OUTDATED_MS = 3600 * 1000 };

/* Waits until the bucket's table has every write that was acknowledged before this call. After
 * success, the caller may scan *ret_slot, and then calls key_slot_release().
 *
 * Returns 0, -ETIMEDOUT after a few seconds, -EBUSY if too many buckets are being listed, an error
 * of the feed, or an error of key_table.h. After -ETIMEDOUT, the catch-up continues. */
int key_tables_acquire(struct key_tables *tables, const struct kho_collection_info *bucket,
                       struct key_slot **ret_slot);
/* Works like key_table_scan(), and `visit` must not block. The table may have caught up further
 * since the previous scan. After an error, the table is replaced. Scans return -ETIMEDOUT
 * until the new one is filled. */
int key_slot_scan(struct key_slot *slot, const uint8_t *from, size_t from_len,
                  bool (*visit)(const struct key_row *row, void *arg), void *arg);
void key_slot_release(struct key_slot *slot);

/* metrics.c describes these. */
struct key_tables_stats {
    uint64_t count, bytes, fills, catch_ups, failures, not_utf8;
};
struct key_tables_stats key_tables_stats(struct key_tables *tables);

#endif
