/* key_table.h: an SQLite file with the sorted keys of one bucket, and the feed cursor up to which
 * they are current. Only one thread may use a table at a time.
 *
 * Functions return 0, -ENOSPC if the file system has no room, -ENOMEM if the budget of
 * table_memory.h has none, KEY_TABLE_EDAMAGED, or another -errno. After an error, the table must be
 * deleted. */
#ifndef KHO_CLIENT_TOOLS_S3_LISTING_KEY_TABLE_H
#define KHO_CLIENT_TOOLS_S3_LISTING_KEY_TABLE_H

#include <errno.h>
#include <stdbool.h>

#include <kho/feed.h>

#define KEY_TABLE_EDAMAGED (-EBADMSG) /* the file is damaged or has another format */

struct key_table;

/* A key, and the properties of its record. */
struct key_row {
    const uint8_t *key;
    size_t key_len;
    uint64_t value_len;
    uint64_t time_ms; /* of the record's version */
    uint8_t hash[16];
};

/* Sets the directory of all tables and their temporary files. Call it before a table is open. `dir`
 * is borrowed while any is. */
void key_table_set_directory(const char *dir);

/* Opens the table in the file `name`, or creates an empty one, whose cursor is zero. If `name` is
 * NULL, the table has an unnamed file. A file that cannot be used is removed. */
int key_table_open(const char *name, struct key_table **ret_table,
                   struct kho_feed_cursor *ret_cursor);
/* Frees a table. If `remove` is set, it also deletes the file. NULL is allowed. */
void key_table_close(struct key_table *table, bool remove);

/* Adds a change from the feed to the current transaction. */
int key_table_update(struct key_table *table, const struct kho_result *change);
/* Stores the changes of a page and its cursor atomically. Nothing is stored before the feed's first
 * round has ended, and that round's last page takes long, because its keys are then sorted. */
int key_table_commit(struct key_table *table, const struct kho_feed_cursor *cursor);

/* Returns true if the table has the keys of the feed's first round. */
bool key_table_filled(const struct key_table *table);
uint64_t key_table_bytes(const struct key_table *table);

/* Passes the rows to `visit` in the order of memcmp(), from the first key at or above `from`, until
 * `visit` returns false. A row is valid during that call. `from` is copied. */
int key_table_scan(struct key_table *table, const uint8_t *from, size_t from_len,
                   bool (*visit)(const struct key_row *row, void *arg), void *arg);

#endif
