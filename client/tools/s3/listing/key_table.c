/* key_table.c: owns the files and the SQL of a key table.
 *
 * The feed delivers keys in the order of their hashes, and inserting them in that order would
 * write a page per key. The first round therefore goes to an unsorted temporary database, and is
 * sorted into the table when it ends.
 *
 * Keys are personal data. Only the owner can read the files, deleted rows are overwritten, and the
 * journal is truncated after each transaction. An unnamed table needs no journal, because it does
 * not outlive a failure. */
#include "client/tools/s3/listing/key_table.h"

#include <fcntl.h>
#include <sqlite3.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "client/lib/object/store.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/s3/listing/table_memory.h"

enum {
    TABLE_PAGE_BYTES = 4096,
    TABLE_PAGES_MAX = (1 << 25) - 1, /* 128 GiB; page_write() relies on it */
    /* While a table is filled, it needs its size three times. It may take this fraction of the free
     * space, so that it does not exhaust the file system. */
    TABLE_SPACE_DIVISOR = 4,
    CURSOR_AGE_MAX_MS = 60000 /* a newer cursor alone is not worth a write */
};

/* The name of the second table has the version of this format. A file with another version lacks
 * that table, and therefore counts as damaged. */
static const char SCHEMA[] =
    "PRAGMA page_size = 4096;"
    "CREATE TABLE keys (key BLOB PRIMARY KEY, length, time, hash) WITHOUT ROWID;"
    "CREATE TABLE cursor_2 (bytes);";

struct key_table {
    char *path; /* NULL if the file has no name */
    int fd;
    sqlite3 *db;
    sqlite3_io_methods methods; /* those of the file, with page_write() in place of `write` */
    int (*write)(sqlite3_file *file, const void *bytes, int len, sqlite3_int64 offset);
    sqlite3_stmt *insert, *delete, *scan, *store_cursor;
    uint64_t cursor_ms; /* the time of the stored cursor, or 0 if there is none */
};

static int status_of(int code)
{
    if (code == SQLITE_OK || code == SQLITE_ROW || code == SQLITE_DONE)
        return 0;
    if (code == SQLITE_NOMEM)
        return -ENOMEM;
    return code == SQLITE_FULL ? -ENOSPC : KEY_TABLE_EDAMAGED;
}

static int execute(struct key_table *table, const char *sql)
{
    return status_of(sqlite3_exec(table->db, sql, NULL, NULL, NULL));
}

/* Replaces *statement. */
static int prepare(struct key_table *table, const char *sql, sqlite3_stmt **statement)
{
    sqlite3_finalize(*statement);
    return status_of(sqlite3_prepare_v2(table->db, sql, -1, statement, NULL));
}

/* Runs a statement that returns no rows, in the current transaction or a new one. */
static int run(struct key_table *table, sqlite3_stmt *statement)
{
    int error = sqlite3_get_autocommit(table->db) ? execute(table, "BEGIN") : 0;
    if (error == 0)
        error = status_of(sqlite3_step(statement));
    sqlite3_reset(statement);
    return error;
}

/* Clears the unused middle of a page of rows, and writes the page. When SQLite moves rows between
 * pages, it leaves copies there, which secure_delete misses. In SQLite's file format, such a page
 * has its type at offset 0, the number of its rows at 3, and the offset of the lowest row at 5. An
 * array with 2 bytes per row follows the header. Other pages begin with 'S' or a page number. */
static int page_write(sqlite3_file *file, const void *bytes, int len, sqlite3_int64 offset)
{
    enum { INTERIOR = 2, LEAF = 10, INTERIOR_HEADER = 12, LEAF_HEADER = 8 };
    const struct key_table *table =
        KHO_CONTAINER_OF((sqlite3_io_methods *)file->pMethods, struct key_table, methods);
    uint8_t page[TABLE_PAGE_BYTES];
    if (len != sizeof page)
        return SQLITE_CORRUPT;
    memcpy(page, bytes, sizeof page);

    size_t from =
        (page[0] == LEAF ? LEAF_HEADER : INTERIOR_HEADER) + 2 * (page[3] * 256u + page[4]);
    size_t to = page[5] * 256u + page[6];
    if ((page[0] == LEAF || page[0] == INTERIOR) && from < to && to <= sizeof page)
        memset(page + from, 0, to - from);
    return table->write(file, page, len, offset);
}

static void page_write_install(struct key_table *table)
{
    sqlite3_file *file = NULL;
    sqlite3_file_control(table->db, "main", SQLITE_FCNTL_FILE_POINTER, &file);
    KHO_ASSERT(file != NULL && file->pMethods != NULL);
    table->methods = *file->pMethods;
    table->write = table->methods.xWrite;
    table->methods.xWrite = page_write;
    file->pMethods = &table->methods;
}

/* --- Opening and closing ---------------------------------------------------------------------- */

void key_table_set_directory(const char *dir)
{
    sqlite3_temp_directory = (char *)dir;
}

static int file_open(struct key_table *table, const char *name)
{
    char *path = ops_format("%s/%s", sqlite3_temp_directory, name != NULL ? name : "kho-s3.XXXXXX");
    table->fd =
        name != NULL ? directory_open_file(path, O_RDWR | O_CREAT) : mkostemp(path, O_CLOEXEC);

    /* A file that already existed may have a wider mode, and keys are personal data. */
    int error = table->fd < 0 || fchmod(table->fd, 0600) != 0 ? -errno : 0;

    if (error == 0)
        error = status_of(sqlite3_open_v2(
            path, &table->db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, table_memory_vfs()));
    if (error == 0)
        page_write_install(table);

    if (name != NULL) {
        table->path = path;
        return error;
    }

    /* An unnamed table needed its path only to be opened, and now disappears with the process. */
    if (table->fd >= 0)
        unlink(path);
    free(path);
    return error;
}

/* Configures the database `schema`, which is the table itself or the temporary one. */
static int configure(struct key_table *table, const char *schema, bool journal)
{
    struct statvfs space;
    if (fstatvfs(table->fd, &space) != 0)
        return -errno;
    uint64_t bytes = key_table_bytes(table) + space.f_bavail * space.f_frsize / TABLE_SPACE_DIVISOR;
    char *sql =
        ops_format("PRAGMA %s.locking_mode = EXCLUSIVE; PRAGMA %s.journal_mode = %s;"
                   "PRAGMA %s.cache_size = -512; PRAGMA %s.max_page_count = %llu;"
                   "PRAGMA secure_delete = ON;",
                   schema, schema, journal ? "TRUNCATE" : "OFF", schema, schema,
                   (unsigned long long)kho_min(bytes / TABLE_PAGE_BYTES + 1, TABLE_PAGES_MAX));
    int error = execute(table, sql);
    free(sql);
    return error;
}

static int cursor_load(struct key_table *table, struct kho_feed_cursor *ret_cursor)
{
    sqlite3_stmt *select = NULL;
    int error = prepare(table, "SELECT bytes FROM cursor_2", &select);
    int code = error == 0 ? sqlite3_step(select) : SQLITE_OK;
    *ret_cursor = (struct kho_feed_cursor){{0}};
    if (code == SQLITE_ROW && sqlite3_column_bytes(select, 0) == sizeof *ret_cursor)
        memcpy(ret_cursor, sqlite3_column_blob(select, 0), sizeof *ret_cursor);
    sqlite3_finalize(select);
    table->cursor_ms = kho_feed_cursor_time_ms(ret_cursor);
    if (code == SQLITE_ROW && table->cursor_ms == 0)
        return KEY_TABLE_EDAMAGED;
    return error != 0 ? error : status_of(code);
}

/* Directs the changes to the temporary database. */
static int fill_begin(struct key_table *table)
{
    int error = execute(table, "DELETE FROM keys; ATTACH '' AS fill");
    if (error == 0)
        error = configure(table, "fill", false);
    if (error == 0)
        error = execute(table, "CREATE TABLE fill.unsorted (key, length, time, hash)");
    return error != 0 ? error
                      : prepare(table, "INSERT INTO unsorted VALUES (?, ?, ?, ?)", &table->insert);
}

static int updates_begin(struct key_table *table)
{
    return prepare(table, "REPLACE INTO keys VALUES (?, ?, ?, ?)", &table->insert);
}

int key_table_open(const char *name, struct key_table **ret_table,
                   struct kho_feed_cursor *ret_cursor)
{
    struct key_table *table = abort_if_null(calloc(1, sizeof *table));
    int error = file_open(table, name);
    bool is_new = key_table_bytes(table) == 0;
    if (error == 0)
        error = configure(table, "main", name != NULL);
    if (error == 0 && is_new)
        error = execute(table, SCHEMA);

    if (error == 0)
        error = cursor_load(table, ret_cursor);

    /* A table without a stored cursor still needs the feed's first round. */
    if (error == 0)
        error = key_table_filled(table) ? updates_begin(table) : fill_begin(table);

    if (error == 0)
        error = prepare(table, "DELETE FROM keys WHERE key = ?", &table->delete);
    if (error == 0)
        error = prepare(table, "SELECT * FROM keys WHERE key >= ? ORDER BY key", &table->scan);
    if (error == 0)
        error = prepare(table, "REPLACE INTO cursor_2 (rowid, bytes) VALUES (1, ?)",
                        &table->store_cursor);

    if (error != 0)
        key_table_close(table, true);
    else
        *ret_table = table;
    return error;
}

void key_table_close(struct key_table *table, bool remove)
{
    if (table == NULL)
        return;

    sqlite3_finalize(table->insert);
    sqlite3_finalize(table->delete);
    sqlite3_finalize(table->scan);
    sqlite3_finalize(table->store_cursor);
    sqlite3_close(table->db);
    if (table->fd >= 0)
        close(table->fd);

    if (remove && table->path != NULL) {
        char *journal = ops_format("%s-journal", table->path);
        unlink(table->path);
        unlink(journal);
        free(journal);
    }
    free(table->path);
    free(table);
}

/* --- Writing ---------------------------------------------------------------------------------- */

int key_table_update(struct key_table *table, const struct kho_result *change)
{
    /* A round has each key at most once, so a deletion in the first one has nothing to delete. */
    sqlite3_stmt *statement = change->deleted ? table->delete : table->insert;
    sqlite3_bind_blob(statement, 1, change->key, (int)change->key_len, SQLITE_STATIC);
    if (!change->deleted) {
        sqlite3_bind_int64(statement, 2, (sqlite3_int64)change->value_len);
        sqlite3_bind_int64(statement, 3, (sqlite3_int64)object_version_ms(change->version));
        sqlite3_bind_blob(statement, 4, change->hash, sizeof change->hash, SQLITE_STATIC);
    }
    return run(table, statement);
}

int key_table_commit(struct key_table *table, const struct kho_feed_cursor *cursor)
{
    uint64_t cursor_ms = kho_feed_cursor_time_ms(cursor);

    /* SQLite leaves autocommit mode while a transaction is open, so that shows pending changes. */
    bool changed = !sqlite3_get_autocommit(table->db), filled = key_table_filled(table);

    /* The cursor has no time during the feed's first round. It is not stored then, because the keys
     * so far are only in the temporary database. */
    if (cursor_ms == 0)
        return changed ? execute(table, "COMMIT") : 0;

    /* Without changes, the cursor is stored only now and then, which saves writes. */
    if (!changed && filled && cursor_ms < table->cursor_ms + CURSOR_AGE_MAX_MS)
        return 0;

    table->cursor_ms = cursor_ms;
    sqlite3_bind_blob(table->store_cursor, 1, cursor, sizeof *cursor, SQLITE_STATIC);
    int error = run(table, table->store_cursor);
    if (error != 0 || filled)
        return error != 0 ? error : execute(table, "COMMIT");

    /* The feed's first round has ended. Its keys are committed together with the first cursor. */
    error = execute(table, "INSERT INTO keys SELECT * FROM unsorted ORDER BY key;"
                           "COMMIT; DETACH fill");
    return error != 0 ? error : updates_begin(table);
}

/* --- Reading ---------------------------------------------------------------------------------- */

bool key_table_filled(const struct key_table *table)
{
    return table->cursor_ms != 0;
}

uint64_t key_table_bytes(const struct key_table *table)
{
    struct stat status;
    return fstat(table->fd, &status) == 0 ? (uint64_t)status.st_size : 0;
}

/* Reads the statement's current row. Returns false if key_table_update() cannot have written it. */
static bool row_read(sqlite3_stmt *scan, struct key_row *ret_row)
{
    ret_row->key = sqlite3_column_blob(scan, 0);
    ret_row->key_len = (size_t)sqlite3_column_bytes(scan, 0);
    ret_row->value_len = (uint64_t)sqlite3_column_int64(scan, 1);
    ret_row->time_ms = (uint64_t)sqlite3_column_int64(scan, 2);
    const void *hash = sqlite3_column_blob(scan, 3);
    if (ret_row->key_len == 0 || ret_row->key_len > KHO_KEY_MAX ||
        sqlite3_column_bytes(scan, 3) != sizeof ret_row->hash)
        return false;
    memcpy(ret_row->hash, hash, sizeof ret_row->hash);
    return true;
}

int key_table_scan(struct key_table *table, const uint8_t *from, size_t from_len,
                   bool (*visit)(const struct key_row *row, void *arg), void *arg)
{
    struct key_row row;
    int code = sqlite3_bind_blob(table->scan, 1, from, (int)from_len, SQLITE_TRANSIENT);
    for (bool more = code == SQLITE_OK; more;) {
        code = sqlite3_step(table->scan);
        if (code == SQLITE_ROW && !row_read(table->scan, &row))
            code = SQLITE_CORRUPT;
        more = code == SQLITE_ROW && visit(&row, arg);
    }
    sqlite3_reset(table->scan);
    return status_of(code);
}
