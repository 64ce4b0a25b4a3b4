/* group_keys.h: reads the sorted keys of one group from the nodes, in place of a key table. A table
 * follows the change feed, which a gateway with only the right `group` may not do. */
#ifndef KHO_CLIENT_TOOLS_S3_LISTING_GROUP_KEYS_H
#define KHO_CLIENT_TOOLS_S3_LISTING_GROUP_KEYS_H

#include "client/lib/object/store.h"
#include "client/tools/s3/listing/key_tables.h"

/* The number of keys that are fetched at once. It exceeds a page of S3, which must know whether
 * another key follows. */
enum { GROUP_KEYS_BATCH = 1024 };
/* The memory of a scan. libkho holds each key twice while the previous batch still exists. */
enum { GROUP_KEYS_BYTES = 3 * GROUP_KEYS_BATCH * KHO_KEY_MAX };

/* The caller sets the first three members, whose pointers are borrowed, and zeroes the others. */
struct group_keys {
    struct object_store *store;
    struct object_name prefix;
    bool all_records; /* scans also show the markers, parts and chunks of objects */

    struct kho_completion batch;
    size_t taken; /* records of the batch */
};

/* Works like key_tables_acquire(), but sets *ret_slot to NULL if the caller must scan `keys`
 * instead. That is so if all keys with the prefix are in one group, and the gateway may list that
 * group but not the bucket. With `list`, a table serves all groups. */
int group_keys_or_table(const struct group_keys *keys, struct key_tables *tables,
                        const struct kho_collection_info *bucket, struct key_slot **ret_slot);
/* Works like key_table_scan() for the keys that have the prefix. `from` must be above the rows of
 * all earlier scans, and is borrowed until `visit` returns false. Returns 0 or an error of
 * kho_list_group(). */
int group_keys_scan(struct group_keys *keys, const uint8_t *from, size_t from_len,
                    bool (*visit)(const struct key_row *row, void *arg), void *arg);
void group_keys_fini(struct group_keys *keys);

#endif
