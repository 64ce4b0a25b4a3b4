/* ledger_index.c: see ledger_index.h.
 *
 * The file is an SQLite database with one table of ids, bodies and checksums, in this machine's
 * byte order. An entry's body is a `struct row`, and its id is a salted hash of its subject and
 * separator. Integer ids keep the tree so flat that a lookup reads about one page. A checksum binds
 * its body to these ledgers and this format.
 *
 * Failure: a lost row would let an erased record return, and SQLite has no checksums. Each row
 * therefore names the next id, from a first row with the id zero. The row before an
 * absent id thus proves that absence, and every answer is verified. Entries and the summary's time
 * are committed together. If two ids collide, the index fails, and is rebuilt with a new salt. */
#include "client/tools/ops/erasure/ledger_index.h"

#include <sqlite3.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/family.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/policy/policy.h"

enum { FORMAT = 2, SUMMARY_ID = -1, BUSY_S = 10, BUSY_POLLS_PER_S = 50 };
enum { NAME_SIZE = SHA256_DIGEST_LENGTH + 2 }; /* the subject and the separator begin an entry */

struct row {
    int64_t id, next;                     /* `next` is zero in the last row */
    uint8_t entry[LEDGER_ENTRY_SIZE + 2]; /* the extra bytes leave no padding */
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
static bool body_read(struct ledger_index *index, int64_t id, void *ret_body, int len)
{
    if (index->failed)
        return false;
    sqlite3_bind_int64(index->select, 1, id);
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

static void body_write(struct ledger_index *index, int64_t id, const void *body, int len)
{
    if (index->failed)
        return;
    sqlite3_bind_int64(index->replace, 1, id);
    sqlite3_bind_blob(index->replace, 2, body, len, SQLITE_STATIC);
    sqlite3_bind_int64(index->replace, 3, checksum_of(index, body, len));
    expect(index, sqlite3_step(index->replace), SQLITE_DONE);
    sqlite3_reset(index->replace);
}

/* Returns the id for an encoded entry, which is not negative. */
static int64_t id_of(const struct ledger_index *index, const uint8_t *entry)
{
    uint8_t salted[sizeof index->summary.salt + NAME_SIZE], hash[SHA256_DIGEST_LENGTH];
    kho_store64(salted, index->summary.salt);
    memcpy(salted + sizeof index->summary.salt, entry, NAME_SIZE);
    kho_sha256(salted, sizeof salted, hash);
    return (int64_t)(kho_load64(hash) >> 1);
}

/* Returns true if the entry's subject has a row. *ret_row is that row, or the one before it. */
static bool row_find(struct ledger_index *index, const uint8_t *entry, struct row *ret_row)
{
    int64_t id = id_of(index, entry);
    *ret_row = first_row;
    bool read = body_read(index, id, ret_row, sizeof *ret_row);
    bool found = ret_row->id == id && memcmp(ret_row->entry, entry, NAME_SIZE) == 0;
    bool absent = ret_row->id < id && (ret_row->next == 0 || id < ret_row->next);
    index->failed |= !read || !(found || absent);
    return !index->failed && found;
}

void ledger_index_fetch(struct ledger_index *index, const void *key, size_t key_len,
                        struct ledger *ledger)
{
    for (size_t i = 0; i < index->summary.separator_count; i++) {
        struct ledger_entry entry =
            ledger_entry_of(index->summary.separators[i], key, key_len, (struct version){0});
        uint8_t wanted[LEDGER_ENTRY_SIZE];
        struct row row;
        ledger_entry_encode(&entry, wanted);
        if (row_find(index, wanted, &row) &&
            ledger_entry_decode(row.entry, LEDGER_ENTRY_SIZE, &entry))
            ledger_add_entry(ledger, entry);
    }
}

/* --- The file --------------------------------------------------------------------------------- */

/* Returns true if no other user can replace what this user has in the directory. */
static bool is_safe_parent(const char *dir)
{
    struct stat status;
    return stat(dir, &status) == 0 && status.st_uid == geteuid() &&
           ((status.st_mode & (S_IWGRP | S_IWOTH)) == 0 || (status.st_mode & S_ISVTX) != 0);
}

char *ledger_cache_directory(void)
{
    static const char *const places[][2] = {
        {"CACHE_DIRECTORY", ""}, {"XDG_CACHE_HOME", ""}, {"HOME", "/.cache"}};
    for (size_t i = 0; i < KHO_COUNT_OF(places); i++) {
        const char *base = getenv(places[i][0]);
        struct stat status;

        /* The variable may name another user's directory, as HOME can under sudo. Nothing must be
         * created there. */
        if (base == NULL || base[0] != '/' ||
            (stat(base, &status) == 0 && status.st_uid != geteuid()))
            continue;

        /* Whoever can change the index can hide an erasure, so the directory must be private. */
        char *parent = ops_format("%s%s", base, places[i][1]), *dir = ops_format("%s/kho", parent);
        bool usable = directory_create(parent) == 0 && is_safe_parent(parent) &&
                      directory_create(dir) == 0 && lstat(dir, &status) == 0 &&
                      status.st_uid == geteuid() && (status.st_mode & 077) == 0;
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

    /* The data sets of one line share a prefix, so that a successor removes the earlier indexes. */
    unsigned long long owner =
        XXH3_64bits_withSeed(map.cluster, sizeof map.cluster, family_line(dataset));
    struct path_list files = {0};
    char *dir = ledger_cache_directory();
    if (dir == NULL)
        return NULL;

    /* A clone of the cluster has the same ids and other entries, so an address tells them apart. */
    struct kho_map_node node;
    kho_map_node(&map, 0, &node);
    unsigned long long source =
        XXH3_64bits_withSeed(node.address, strlen(node.address), identity + node.port);
    char *path = ops_format("%s/ledger-%016llx-%016llx", dir, owner, source);

    /* Comparing only the start of each name keeps SQLite's journal of the current index. */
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

/* Waits for another process for as long as that keeps writing. Otherwise, all tasks of a parallel
 * load would read the ledger into memory while the first one builds the index. */
static int busy_cb(void *path, int polls)
{
    struct stat status;
    sqlite3_sleep(1000 / BUSY_POLLS_PER_S);
    return polls < BUSY_S * BUSY_POLLS_PER_S ||
           (stat(path, &status) == 0 && llabs(time(NULL) - status.st_mtime) < BUSY_S);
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

    sqlite3_busy_handler(index->db, busy_cb, index->path);

    /* Nearly every lookup is in another page, so small pages mean less to read. */
    execute(index, "PRAGMA page_size = 2048");
    execute(index,
            "CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, body BLOB, checksum "
            "INTEGER)");
    if (index->failed)
        return;

    expect(index, sqlite3_prepare_v2(index->db, SELECT, -1, &index->select, NULL), SQLITE_OK);
    expect(index, sqlite3_prepare_v2(index->db, REPLACE, -1, &index->replace, NULL), SQLITE_OK);
}

bool ledger_index_implies(struct ledger_index *index, const struct ledger_entry *entry)
{
    uint8_t wanted[LEDGER_ENTRY_SIZE];
    struct ledger_entry found;
    struct row row;
    ledger_entry_encode(entry, wanted);
    return index->summary.count > 0 && row_find(index, wanted, &row) &&
           ledger_entry_decode(row.entry, LEDGER_ENTRY_SIZE, &found) &&
           version_compare(found.version, entry->version) >= 0;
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
    uint64_t count = index->summary.count;
    bool found = body_read(index, SUMMARY_ID, &index->summary, sizeof index->summary);
    index->failed |= (found ? index->summary.count : 0) < count; /* it has been reverted */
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

    /* SQLite is in autocommit mode as long as no transaction is open. Another process may have
     * updated the file, so the summary is read again within the transaction. Without a valid one,
     * the index starts empty. */
    if (sqlite3_get_autocommit(index->db)) {
        execute(index, "BEGIN IMMEDIATE");
        if (!summary_read(index)) {
            execute(index, "DELETE FROM entries");
            sqlite3_randomness(sizeof index->summary.salt, &index->summary.salt);
            body_write(index, first_row.id, &first_row, sizeof first_row);
        }
    }

    /* A new row is linked between its neighbours, because the links prove which ids are absent. */
    if (!row_find(index, record->key, &row)) {
        struct row previous = row;
        previous.next = row.id = id_of(index, record->key);
        body_write(index, previous.id, &previous, sizeof previous);
    } else if (ledger_entry_decode(row.entry, LEDGER_ENTRY_SIZE, &known) &&
               version_compare(known.version, entry.version) >= 0) {
        return;
    }

    memcpy(row.entry, record->key, LEDGER_ENTRY_SIZE);
    body_write(index, row.id, &row, sizeof row);
    summary_add(&index->summary, &entry);
}

int ledger_index_update(struct ledger_index *index, const struct ledger *owner,
                        struct connection *connection, uint64_t dataset, struct ops_error *error)
{
    const struct walk walk = {
        .visit = entry_visit, .arg = index, .proceed = owner->proceed, .proceed_arg = owner->arg};

    /* An index is valid for one set of ledgers. The identity 0 means that there is no ledger or, in
     * `index`, that it is closed. */
    uint64_t identity = ledger_identity(connection, dataset);
    if (identity != index->identity)
        ledger_index_close(index);
    if (identity == 0)
        return 0;

    if (index->identity == 0)
        index_open(index, connection, dataset);

    /* Another process may have brought the shared file further than this one's mark. */
    (void)summary_read(index);
    index->mark.until_ms = kho_max(index->mark.until_ms, index->summary.until_ms);

    int rc = index->failed ? 0 : ledger_walk_since(walk, connection, dataset, &index->mark, error);
    index->failed |= index->mark.identity != identity; /* the ledgers have changed meanwhile */

    /* A transaction is open only if the walk has visited an entry. The time is committed with the
     * entries, so it never claims more than the file has. */
    if (!index->failed && !sqlite3_get_autocommit(index->db)) {
        index->summary.until_ms = kho_max(index->summary.until_ms, index->mark.until_ms);
        body_write(index, SUMMARY_ID, &index->summary, sizeof index->summary);
        execute(index, "COMMIT");
    }
    return rc;
}
