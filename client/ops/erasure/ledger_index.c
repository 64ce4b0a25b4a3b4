/* ledger_index.c: see ledger_index.h.
 *
 * The file is an SQLite database with one table of ids, bodies and checksums. An entry's id is its
 * subject and separator, and its body is a `struct row`. The summary has the empty id, and
 * this machine's byte order. A checksum binds its body to these ledgers and this format.
 *
 * Failure: a lost row would let an erased record return, and SQLite has no checksums. Each row
 * therefore names the next id, from a first row with the id zero. The row before an
 * absent id thus proves that absence, and every answer is verified. Entries and the summary's time
 * are committed together. */
#include "client/ops/erasure/ledger_index.h"

#include <sqlite3.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/lineage.h>

#include "client/ops/base/directory.h"
#include "client/ops/base/memory.h"
#include "client/ops/policy/policy.h"

enum { FORMAT = 1, ID_SIZE = SHA256_DIGEST_LENGTH + 2, BUSY_MS = 10000 };

struct row {
    uint8_t entry[LEDGER_ENTRY_SIZE]; /* it begins with the id */
    uint8_t next[ID_SIZE];            /* zero in the last row */
};

static const struct row first_row;

/* --- Rows ------------------------------------------------------------------------------------- */

static void expect(struct ledger_index *index, int result, int expected)
{
    index->failed |= result != expected;
    index->busy |= result == SQLITE_BUSY;
}

static void execute(struct ledger_index *index, const char *sql)
{
    if (!index->failed)
        expect(index, sqlite3_exec(index->db, sql, NULL, NULL, NULL), SQLITE_OK);
}

static int64_t checksum_of(const struct ledger_index *index, const void *body, int len)
{
    return (int64_t)XXH3_64bits_withSeed(body, (size_t)len, index->identity + FORMAT);
}

/* Reads the body with the highest id up to `id`. Returns false if there is none or it has failed.
 */
static bool body_read(struct ledger_index *index, const void *id, int id_len, void *ret_body,
                      int len)
{
    if (index->failed)
        return false;
    sqlite3_bind_blob(index->select, 1, id, id_len, SQLITE_STATIC);
    int result = sqlite3_step(index->select);
    const void *body = result == SQLITE_ROW ? sqlite3_column_blob(index->select, 0) : NULL;
    bool intact = body != NULL && sqlite3_column_bytes(index->select, 0) == len &&
                  sqlite3_column_int64(index->select, 1) == checksum_of(index, body, len);
    if (intact)
        memcpy(ret_body, body, (size_t)len);
    else
        expect(index, result, SQLITE_DONE);
    sqlite3_reset(index->select);
    return intact;
}

/* Stores a body, whose first `id_len` bytes are its id. */
static void body_write(struct ledger_index *index, const void *body, int id_len, int len)
{
    if (index->failed)
        return;
    sqlite3_bind_blob(index->replace, 1, body, id_len, SQLITE_STATIC);
    sqlite3_bind_blob(index->replace, 2, body, len, SQLITE_STATIC);
    sqlite3_bind_int64(index->replace, 3, checksum_of(index, body, len));
    expect(index, sqlite3_step(index->replace), SQLITE_DONE);
    sqlite3_reset(index->replace);
}

/* Returns true if the id has a row. *ret_row is that row, or else the one before it. */
static bool row_find(struct ledger_index *index, const uint8_t *id, struct row *ret_row)
{
    *ret_row = first_row;
    bool read = body_read(index, id, ID_SIZE, ret_row, sizeof *ret_row);
    bool is_last = memcmp(ret_row->next, first_row.next, ID_SIZE) == 0;
    int order = memcmp(ret_row->entry, id, ID_SIZE);
    index->failed |= !read || order > 0 || (!is_last && memcmp(id, ret_row->next, ID_SIZE) >= 0);
    return !index->failed && order == 0;
}

void ledger_index_fetch(struct ledger_index *index, const void *key, size_t key_len,
                        struct ledger *ledger)
{
    for (size_t i = 0; i < index->summary.separator_count; i++) {
        struct ledger_entry entry =
            ledger_entry_of(index->summary.separators[i], key, key_len, (struct version){0});
        uint8_t id[LEDGER_ENTRY_SIZE];
        struct row row;
        ledger_entry_encode(&entry, id);
        if (row_find(index, id, &row) && ledger_entry_decode(row.entry, sizeof row.entry, &entry))
            ledger_add_entry(ledger, entry);
    }
}

/* --- The file --------------------------------------------------------------------------------- */

/* Returns the directory for the caller to free, or NULL. Only this user may have access to it. */
static char *directory_prepare(void)
{
    static const char *const places[][2] = {
        {"CACHE_DIRECTORY", ""}, {"XDG_CACHE_HOME", ""}, {"HOME", "/.cache"}};
    for (size_t i = 0; i < KHO_COUNT_OF(places); i++) {
        const char *base = getenv(places[i][0]);
        struct stat status;
        if (base == NULL || base[0] != '/' ||
            (stat(base, &status) == 0 && status.st_uid != geteuid()))
            continue;
        char *parent = ops_format("%s%s", base, places[i][1]), *dir = ops_format("%s/kho", parent);
        bool usable = directory_create(parent) == 0 && directory_create(dir) == 0 &&
                      stat(dir, &status) == 0 && status.st_uid == geteuid() &&
                      (status.st_mode & 077) == 0;
        free(parent);
        if (usable)
            return dir;
        free(dir);
    }
    return NULL;
}

/* Returns the path of the file, or NULL. It removes those of the data set's former ledgers. */
static char *path_prepare(const struct connection *connection, uint64_t dataset, uint64_t identity)
{
    const struct kho_map map = policy_map(connection);
    unsigned long long owner =
        XXH3_64bits_withSeed(map.cluster, sizeof map.cluster, lineage_line(dataset));
    struct path_list files = {0};
    char *dir = directory_prepare();
    if (dir == NULL)
        return NULL;
    char *path = ops_format("%s/ledger-%016llx-%016llx", dir, owner, (unsigned long long)identity);
    char *pattern = ops_format("ledger-%016llx-*", owner);
    (void)directory_list(dir, pattern, &files);
    for (size_t i = 0; i < files.count; i++)
        if (strncmp(files.paths[i], path, strlen(path)) != 0)
            (void)unlink(files.paths[i]);
    path_list_fini(&files);
    free(pattern);
    free(dir);
    return path;
}

static void index_open(struct ledger_index *index, const struct connection *connection,
                       uint64_t dataset)
{
    static const char SELECT[] =
        "SELECT body, checksum FROM entries WHERE id <= ? ORDER BY id DESC LIMIT 1";
    static const char REPLACE[] = "REPLACE INTO entries VALUES (?, ?, ?)";
    index->mark.identity = index->identity = ledger_identity(connection, dataset);
    index->path = path_prepare(connection, dataset, index->identity);
    index->failed = index->path == NULL || sqlite3_open(index->path, &index->db) != SQLITE_OK;
    if (index->failed)
        return;
    sqlite3_busy_timeout(index->db, BUSY_MS);
    execute(index, "CREATE TABLE IF NOT EXISTS entries (id BLOB PRIMARY KEY, body BLOB, checksum "
                   "INTEGER) WITHOUT ROWID");
    if (index->failed)
        return;
    expect(index, sqlite3_prepare_v2(index->db, SELECT, -1, &index->select, NULL), SQLITE_OK);
    expect(index, sqlite3_prepare_v2(index->db, REPLACE, -1, &index->replace, NULL), SQLITE_OK);
}

void ledger_index_close(struct ledger_index *index)
{
    sqlite3_finalize(index->select);
    sqlite3_finalize(index->replace);
    sqlite3_close(index->db);
    if (index->failed && !index->busy && index->path != NULL)
        (void)unlink(index->path);
    free(index->path);
    *index = (struct ledger_index){0};
}

/* --- Updating --------------------------------------------------------------------------------- */

/* Reads the summary, which another process may have changed. Returns false if the file is new. */
static bool summary_read(struct ledger_index *index)
{
    bool found = body_read(index, "", 0, &index->summary, sizeof index->summary);
    index->failed |= !found && index->summary.count > 0;
    return found;
}

static void summary_add(struct ledger_index_summary *summary, const struct ledger_entry *entry)
{
    summary->count++;
    summary->newest = kho_max(summary->newest, entry->version.counter);
    for (size_t i = 0; i < summary->separator_count; i++)
        if (summary->separators[i] == entry->separator)
            return;
    KHO_ASSERT(summary->separator_count < KHO_COUNT_OF(summary->separators));
    summary->separators[summary->separator_count++] = entry->separator;
}

/* Adds an entry. The first one begins the transaction, so an update without any writes nothing. */
static void entry_visit(void *arg, const struct kho_result *record)
{
    struct ledger_index *index = arg;
    struct ledger_entry entry, known;
    struct row row;
    if (index->failed || !ledger_entry_decode(record->key, record->key_len, &entry))
        return;
    if (sqlite3_get_autocommit(index->db)) {
        execute(index, "BEGIN IMMEDIATE");
        if (!summary_read(index)) {
            execute(index, "DELETE FROM entries");
            body_write(index, &first_row, ID_SIZE, sizeof first_row);
        }
    }
    if (!row_find(index, record->key, &row)) {
        struct row previous = row;
        memcpy(previous.next, record->key, ID_SIZE);
        body_write(index, &previous, ID_SIZE, sizeof previous);
    } else if (ledger_entry_decode(row.entry, sizeof row.entry, &known) &&
               version_compare(known.version, entry.version) >= 0) {
        return;
    }
    memcpy(row.entry, record->key, sizeof row.entry);
    body_write(index, &row, ID_SIZE, sizeof row);
    summary_add(&index->summary, &entry);
}

int ledger_index_update(struct ledger_index *index, const struct ledger *owner,
                        struct connection *connection, uint64_t dataset, struct ops_error *error)
{
    const struct walk walk = {
        .visit = entry_visit, .arg = index, .proceed = owner->proceed, .proceed_arg = owner->arg};
    uint64_t identity = ledger_identity(connection, dataset);
    if (identity != index->identity)
        ledger_index_close(index);
    if (identity == 0)
        return 0;
    if (index->identity == 0)
        index_open(index, connection, dataset);
    (void)summary_read(index);
    index->mark.until_ms = kho_max(index->mark.until_ms, index->summary.until_ms);
    int rc = index->failed ? 0 : ledger_walk_since(walk, connection, dataset, &index->mark, error);
    index->failed |= index->mark.identity != identity; /* the ledgers have changed meanwhile */
    if (!index->failed && !sqlite3_get_autocommit(index->db)) {
        index->summary.until_ms = kho_max(index->summary.until_ms, index->mark.until_ms);
        body_write(index, &index->summary, 0, sizeof index->summary);
        execute(index, "COMMIT");
    }
    return rc;
}
