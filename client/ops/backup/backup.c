/* backup.c: see backup.h.
 *
 * A backup takes one copy of the map, which decides what is backed up, and goes into every point.
 * It first copies the rules, which are the policy and the ledgers, and then the other collections.
 * The policy of each point is therefore also in a point of POLICY_POINTS.
 *
 * A backup point holds one round of the collection's feed. An incremental point starts at the
 * previous point's cursor, and a full one at the beginning. The point is written to a temporary
 * file, which is synced and renamed. Then a report in kho.health tells `kho status` about it.
 *
 * With `resume`, the file becomes a piece (point.h) after an hour, and if the backup is stopped or
 * loses the cluster. The next attempt continues at the cursor of the last piece.
 *
 * Failure: a point that is not complete never gets its name, so no failure can damage a chain. If
 * one collection fails, its report says so, and the others are still backed up. */
#include "client/ops/backup/backup.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/lineage.h>

#include "client/ops/backup/succession.h"
#include "client/ops/base/atomic_file.h"
#include "client/ops/base/directory.h"
#include "client/ops/base/memory.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/cluster/trash.h"
#include "client/ops/copy/copy.h"
#include "client/ops/copy/pages.h"
#include "client/ops/policy/entries.h"
#include "client/ops/watch/directory_watch.h"

/* A ledger can get a point per minute, so its chains are limited in length too. */
enum { POLL_MS = 250, CHAIN_POINTS_MAX = 1000 };
enum { PIECE_MS = 3600 * 1000 };

struct backup {
    const struct backup_options *options;
    struct remote remote;
    struct point_buffer encoded_map;
    struct kho_policy policy;      /* the policy of `encoded_map`, in the same order */
    struct kho_map map;            /* a view of `encoded_map` */
    const struct catalog *catalog; /* the catalog whose lock covers the points being written */
    int failures[KHO_COLLECTION_LEDGER + 1]; /* the latest failure of each kind, or 0 */
};

/* --- Selecting the collections ---------------------------------------------------------------- */

/* Returns the data set of the collection in use that has this name, or 0. */
static uint64_t dataset_of(const struct backup *backup, const char *name)
{
    const struct kho_collection_info *found = policy_collection(&backup->policy, name);
    return found != NULL && collection_in_use(found) ? found->dataset : 0;
}

static bool is_selected(const struct backup *backup, const struct kho_collection_info *collection)
{
    const struct backup_options *options = backup->options;
    bool ordinary = collection->kind == KHO_COLLECTION_ORDINARY;
    bool selected =
        options->names[0] == NULL && !(ordinary && collection_is_reserved(collection->name));
    for (size_t i = 0; !selected && options->names[i] != NULL; i++) {
        uint64_t dataset = dataset_of(backup, options->names[i]);
        selected = collection->kind == KHO_COLLECTION_LEDGER
                       ? lineage_reaches(collection->dataset, dataset)
                       : collection->dataset == dataset;
    }
    return selected && collection_in_use(collection);
}

/* --- Reports ---------------------------------------------------------------------------------- */

/* Returns the age at which a backup is overdue. Its minimum suits a daily backup. */
static uint64_t valid_ms_of(uint64_t every_ms)
{
    return kho_max(2 * every_ms, 26ull * 3600 * 1000);
}

static int report(struct remote *remote, const char *prefix, const char *name,
                  struct run_record record)
{
    int rc = remote_prepare(remote, HEALTH_COLLECTION);
    return rc != 0 ? rc : remote_report(remote, prefix, name, run_record_encode(&record), true);
}

/* Reports the point of an ordinary collection. Holds and ledgers are reported together. */
static void report_point(struct backup *backup, const struct point *point)
{
    const struct run_record record = {.point = point->number,
                                      .started_at_ms = point->started_ms,
                                      .valid_ms = valid_ms_of(backup->options->every_ms)};
    int rc = point->kind == KHO_COLLECTION_ORDINARY
                 ? report(&backup->remote, HEALTH_PREFIX_BACKUP, point->collection, record)
                 : 0;
    if (rc != 0)
        ops_warn(backup->options->observer,
                 "%s was backed up, but 'kho status' will not show that: %s: %s", point->collection,
                 HEALTH_COLLECTION,
                 rc == KHO_EDENIED
                     ? "ask an admin to run 'kho status' once, and to grant write on it"
                     : kho_strerror(rc));
    if (copy_is_transient(rc) && backup->options->unreported != NULL)
        backup->options->unreported(backup->options->arg);
}

/* Adds a failure to a report, which keeps its latest point. The caller reports the failure itself
 * in any case, so errors are ignored here. */
static void report_failure(struct backup *backup, const char *prefix, const char *name, int status)
{
    struct run_record record;
    if (remote_read_report(&backup->remote, prefix, name, &record) != 0)
        return;
    record.failed_at_ms = wall_clock_ms();
    snprintf(record.code, sizeof record.code, "%s", status_code_name(status));
    (void)report(&backup->remote, prefix, name, record);
}

/* Reports the result of the backup's ledgers or holds. A failure keeps the last success, or the
 * waiver of an earlier failure would apply. */
static void report_part(struct backup *backup, const char *key, int status, uint64_t valid_ms)
{
    if (status != 0)
        report_failure(backup, key, "", status);
    else
        (void)report(&backup->remote, key, "", run_record_of(0, valid_ms));
}

/* Reports about the job that works in `dir`. */
static void report_target(struct remote *remote, const char *prefix, const char *dir,
                          struct run_record record)
{
    char *target = directory_name(dir);
    remote_report_target(remote, prefix, target, record);
    free(target);
}

bool backup_report_check(const struct target *target, const char *dir, int status,
                         uint64_t every_ms)
{
    struct remote remote = {.connection = NULL};
    struct ops_error ignored;
    struct run_record record = run_record_of(status, valid_ms_of(every_ms));
    record.started_at_ms = wall_clock_ms(); /* each check ends the waiver of the previous one */
    int rc = remote_init(&remote, target, &ignored);
    if (rc == 0 && (rc = report(&remote, HEALTH_KEY_CHECK, "", record)) == 0)
        report_target(&remote, HEALTH_TARGET_CHECK, dir, record);
    remote_fini(&remote);
    return rc == 0 || rc == KHO_EDENIED;
}

/* --- Writing a point -------------------------------------------------------------------------- */

/* One attempt at a point, which writes one or more files. */
struct attempt {
    struct point *point; /* its counts and its cursor `to` cover the finished files */
    struct pages pages;
    bool in_pieces;
    bool complete;    /* the current file is the last */
    int interruption; /* the error for which the current file has become a piece, or 0 */
    bool unwritable;  /* the latest error came from writing a file */
};

/* Writes the collection's feed to a file, up to the end of one round or of a piece. */
static int write_records(struct backup *backup, struct attempt *attempt,
                         struct point_writer *writer)
{
    struct point *point = &writer->point;
    const struct backup_options *options = backup->options;
    const uint64_t piece_due_ms = clock_ms() + PIECE_MS;
    unsigned failures = 0;
    bool may_end = false; /* a piece that ended here would save the next attempt some work */
    int rc = 0;
    while (rc == 0 && !attempt->complete && !(may_end && clock_ms() >= piece_due_ms)) {
        struct page page;
        bool proceed = options->proceed == NULL || options->proceed(options->arg);
        rc = proceed ? pages_next(&attempt->pages, POLL_MS, &page) : KHO_ECANCELED;
        if (rc <= 0) {
            rc = rc < 0 && proceed && copy_retry(rc, &failures) ? 0 : rc;
            continue;
        }
        failures = 0;
        rc = 0;
        for (size_t i = 0; rc == 0 && i < page.completion.count; i++)
            rc = point_writer_add(writer, &page.completion.records[i]);
        attempt->unwritable = rc != 0;
        attempt->complete = page.completion.done != 0;
        kho_completions_release(&page.completion, 1);
        point->to = attempt->pages.cursor;
        may_end = attempt->in_pieces && point->pieces < UINT16_MAX &&
                  memcmp(&point->to, &attempt->point->to, sizeof point->to) != 0;
        const struct ops_progress progress = {
            .what = point->collection, .records = point->records, .bytes = point->size};
        ops_progress(options->observer, &progress);
    }
    ops_progress(options->observer, NULL);
    if (!may_end || attempt->unwritable || (rc != KHO_ECANCELED && !copy_is_transient(rc)))
        return rc;
    attempt->interruption = rc;
    return 0;
}

/* Returns KHO_ECOLLECTIONGONE if another collection has taken the name during the backup. The point
 * could then hold records of the wrong collection. */
static int check_same_collection(struct backup *backup, const struct point *point)
{
    struct kho_collection_info now;
    int rc = remote_find(&backup->remote, point->collection, &now);
    return rc == 0 && now.id != point->collection_id ? KHO_ECOLLECTIONGONE : rc;
}

/* Returns the present time. If this machine's clock is slow, a restore must not take a point for
 * older than its records. */
static uint64_t end_time_ms(const struct backup *backup, const struct point *point)
{
    uint64_t nodes_ms;
    if (kho_cluster_date(backup->remote.connection->client, &nodes_ms) != 0)
        nodes_ms = kho_feed_cursor_time_ms(&point->to);
    return kho_max(wall_clock_ms(), nodes_ms);
}

/* Writes the contents of one file to `out`, and adds them to the attempt's point. */
static int write_contents(struct backup *backup, struct attempt *attempt, FILE *out)
{
    struct point *point = attempt->point;
    struct point_writer writer;
    int rc = point_writer_init(&writer, out, point, &backup->encoded_map);
    if (rc == 0 && point->collection_id != 0) {
        attempt->unwritable = false;
        rc = write_records(backup, attempt, &writer);
        if (rc == 0 && attempt->complete)
            rc = check_same_collection(backup, point);
    }
    if (rc == 0) {
        attempt->unwritable = true;
        point->ended_ms = writer.point.ended_ms = end_time_ms(backup, &writer.point);
        rc = point_writer_end(&writer);
    }
    point->records += writer.point.records;
    point->size += writer.point.size;
    point->to = writer.point.to;
    point_writer_fini(&writer);
    return rc;
}

/* Writes the next file of the point whose last file is `path`. */
static int write_file(struct backup *backup, struct attempt *attempt, const char *path)
{
    struct encrypted_writer *encrypter = NULL;
    struct atomic_file file;
    int rc = atomic_file_open_for_job(&file, path);
    if (rc != 0)
        return rc;
    if (attempt->point->encrypted)
        rc = encrypted_writer_create(&backup->options->keyring, file.out, ENCRYPTED_HEADER_LAST,
                                     &encrypter);
    if (rc == 0)
        rc = write_contents(backup, attempt,
                            encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out);
    if (rc == 0 && !attempt->complete) {
        free(file.file);
        file.file = catalog_piece_path(path, attempt->point->pieces++);
    }
    rc = atomic_file_close(&file, encrypted_writer_destroy(encrypter, rc));
    return rc == 0 ? directory_sync(backup->catalog->dir) : rc;
}

static const char *const DENIED[] = {
    [KHO_COLLECTION_ORDINARY] = "access denied; ask an admin to grant list on it, or to drop it if "
                                "it is a temporary copy, or name only the other collections",
    [KHO_COLLECTION_HOLD] = "access to this legal hold is denied; ask an admin to grant list with "
                            "the purpose 'backup' on its collection, or on the hold itself",
    [KHO_COLLECTION_LEDGER] = "access to this erasure ledger is denied; ask an admin to grant list "
                              "on its collection"};

/* Writes the remaining files of a point, and stores its size, record count and end cursor in
 * *point. */
static int write_point(struct backup *backup, struct point *point, struct ops_error *error)
{
    char *path = catalog_path(backup->catalog, point);
    bool has_records = point->collection_id != 0;
    struct attempt attempt = {.point = point,
                              .in_pieces =
                                  backup->options->resume && point->kind != KHO_COLLECTION_LEDGER,
                              .complete = !has_records,
                              .unwritable = true};
    int rc;
    if (point->pieces == 0) {
        catalog_remove_pieces(path);
        point->to = point->from;
    }
    if (has_records)
        pages_init(&attempt.pages, &backup->remote,
                   policy_collection(&backup->policy, point->collection), &point->to);
    attempt.pages.follower.observer = backup->options->observer;
    do
        rc = write_file(backup, &attempt, path);
    while (rc == 0 && !attempt.complete && attempt.interruption == 0);
    if (has_records)
        pages_fini(&attempt.pages);
    bool unwritable = rc != 0 && attempt.unwritable;
    rc = rc != 0 ? rc : attempt.interruption;
    if (unwritable)
        ops_fail(error, rc, "cannot write %s: %s; the earlier points are intact", path,
                 kho_strerror(rc));
    else if (rc != 0)
        ops_fail(error, rc, "%s was not backed up: %s", point->collection,
                 rc == KHO_EDENIED ? DENIED[point->kind] : ops_strerror(rc));
    free(path);
    return rc;
}

/* Returns the header of the full point that would follow the latest point of this name. */
static struct point point_begin(const struct backup *backup, const char *name)
{
    const struct catalog_entry *last = catalog_find(backup->catalog, name, 0);
    struct point point = {.id = remote_random_id() | 1,
                          .number = last != NULL ? last->number + 1 : 1,
                          .started_ms = wall_clock_ms(),
                          .encrypted = backup->options->keyring.count > 0};
    if (point.encrypted)
        point.key_id = key_id_short(&backup->options->keyring.keys[0].id);
    memcpy(point.cluster, backup->map.cluster, sizeof point.cluster);
    snprintf(point.collection, sizeof point.collection, "%s", name);
    return point;
}

/* --- Backing up a collection ------------------------------------------------------------------ */

/* Returns false if the feed has nothing after `last`. After an error, the backup itself finds out.
 */
static bool has_changed(struct backup *backup, const struct point *last)
{
    struct pages pages;
    struct page page;
    pages_init(&pages, &backup->remote, policy_collection(&backup->policy, last->collection),
               &last->to);
    int rc = pages_next(&pages, -1, &page);
    bool changed = rc <= 0 || page.completion.count > 0 || !page.completion.done;
    if (rc > 0)
        kho_completions_release(&page.completion, 1);
    pages_fini(&pages);
    return changed;
}

/* Returns false if the latest point is recent enough. One from the future never is. */
static bool is_due(struct backup *backup, const struct point *latest, const struct point *point)
{
    return !point_same_collection(latest, point) || latest->dataset != point->dataset ||
           latest->started_ms > point->started_ms ||
           point->started_ms - latest->started_ms >= backup->options->every_ms ||
           (point->kind == KHO_COLLECTION_LEDGER && has_changed(backup, latest));
}

/* Makes `point` incremental if the chain that ends with `last` can be continued. */
static int continue_chain(const struct backup *backup, const struct catalog_entry *last,
                          struct point *point, struct ops_error *error)
{
    struct point_chain chain;
    int rc = catalog_chain(backup->catalog, last, &chain, error);
    if (rc != 0) {
        ops_detail(error, "%s was not backed up; %s", point->collection,
                   rc == KHO_EWRONGKEY ? "give the key of its chain, or start a new chain with "
                                         "--full, which is encrypted only if you give a key"
                                       : "repair its chain, or start a new one with --full");
        return rc;
    }
    bool due = chain.last - chain.first + 1 >= CHAIN_POINTS_MAX ||
               (backup->options->full_every_ms != 0 &&
                point->started_ms >= chain.full_started_ms + backup->options->full_every_ms);
    /* A chain has one master key, so that an old key can be removed together with its chains. */
    bool same_key = chain.encrypted == point->encrypted && chain.point.key_id == point->key_id;
    if (point_same_collection(&chain.point, point) && same_key && !due) {
        point->parent = chain.point.id;
        point->from = chain.point.to;
    }
    return 0;
}

/* Replaces `point` with an interrupted attempt at it, if one can be continued. */
static void resume_point(const struct backup *backup, struct point *point)
{
    struct point piece;
    if (catalog_last_piece(backup->catalog, point, &piece) &&
        point_same_collection(&piece, point) && piece.dataset == point->dataset &&
        piece.number == point->number && strcmp(piece.collection, point->collection) == 0 &&
        piece.encrypted == point->encrypted && piece.key_id == point->key_id &&
        piece.started_ms <= point->started_ms &&
        (piece.parent == 0 || piece.parent == point->parent)) {
        *point = piece;
        point->pieces++;
    }
}

static int back_up(struct backup *backup, const struct kho_collection_info *collection,
                   struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    const struct catalog_entry *last = catalog_find(backup->catalog, collection->name, 0);
    struct point latest, point = point_begin(backup, collection->name);
    point.collection_id = collection->id;
    point.kind = collection->kind;
    point.dataset = collection->dataset;
    if (last != NULL && catalog_header(last, &latest, error) == 0 &&
        !is_due(backup, &latest, &point)) {
        if (options->renew_reports)
            report_point(backup, &latest);
        return 0;
    }
    if (collection->fenced && !options->accept_new)
        return ops_fail(error, OPS_EFOREIGN,
                        "%s was not backed up, because it is fenced and may be outdated; back up "
                        "the site that has taken over, or add --accept-new",
                        collection->name);
    uint32_t index = (uint32_t)(collection - backup->policy.collections);
    int rc = options->accept_new
                 ? 0
                 : succession_check_collection(backup->catalog, &backup->map, index, error);
    const struct point full = point;
    if (rc == 0 && last != NULL && !options->full)
        rc = continue_chain(backup, last, &point, error);
    if (rc == 0 && options->resume)
        resume_point(backup, &point);
    if (rc == 0)
        rc = write_point(backup, &point, error);
    if (rc == KHO_ECURSOR && (point.parent != 0 || point.id != full.id)) {
        ops_warn(options->observer,
                 "%s: the changes since point %u are no longer known, so this backup is a "
                 "full one; back up more often, or raise the collection's --keep-deletes",
                 point.collection, point.number - 1);
        point = full;
        point.id = remote_random_id() | 1;
        rc = write_point(backup, &point, error);
    }
    if (rc != 0)
        return rc;
    report_point(backup, &point);
    options->done(options->arg, &point);
    return 0;
}

/* Backs up the selected collections of one kind. Returns 0 or KHO_ECANCELED. */
static int back_up_kind(struct backup *backup, enum kho_collection_kind kind,
                        struct ops_error *error)
{
    for (size_t i = 0; i < backup->policy.collection_count; i++) {
        const struct kho_collection_info *collection = &backup->policy.collections[i];
        if (collection->kind != kind || !is_selected(backup, collection))
            continue;
        /* A ledger outlives its collection, and no service can be granted access to it then. A job
         * stops trying once the collection has also left the trash. */
        bool orphaned = kind == KHO_COLLECTION_LEDGER &&
                        dataset_find(backup->policy.collections, backup->policy.collection_count,
                                     collection->dataset, false) == NULL;
        if (orphaned && backup->options->every_ms != 0 &&
            policy_trashed(&backup->policy, collection->dataset) == NULL)
            continue;
        int rc = back_up(backup, collection, error);
        if (rc == KHO_EDENIED && orphaned) {
            ops_warn(backup->options->observer,
                     "warning: only an admin can back up %s, the ledger of a dropped collection",
                     collection->name);
            continue;
        }
        if (rc == KHO_ECANCELED)
            return rc;
        if (rc == 0)
            continue;
        backup->failures[kind] = rc;
        backup->options->failed(backup->options->arg, error);
        if (kind == KHO_COLLECTION_ORDINARY)
            report_failure(backup, HEALTH_PREFIX_BACKUP, collection->name, rc);
    }
    return 0;
}

/* --- Backing up the cluster ------------------------------------------------------------------- */

/* Writes a point of the policy, unless the latest one has the same policy and master key. */
static int back_up_policy(struct backup *backup, struct ops_error *error)
{
    const struct catalog_entry *last = catalog_find(backup->catalog, POLICY_POINTS, 0);
    struct point point = point_begin(backup, POLICY_POINTS);
    struct catalog_file file = {.entry = NULL};
    const struct point *previous = &file.reader.point;
    bool unchanged = last != NULL && catalog_file_open(&file, last, error) == 0 &&
                     point_same_collection(previous, &point) &&
                     previous->encrypted == point.encrypted && previous->key_id == point.key_id &&
                     policy_is_of_map(file.reader.map.bytes, file.reader.map.len, &backup->policy);
    catalog_file_close(&file);
    int rc = unchanged ? 0 : write_point(backup, &point, error);
    if (rc == 0 && !unchanged)
        backup->options->done(backup->options->arg, &point);
    return rc;
}

static int back_up_rules(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct catalog catalog;
    unsigned failures = 0;
    int rc;
    /* Another backup holds this lock only briefly. */
    while ((rc = catalog_init_locked(&catalog, options->dir, &options->keyring, CATALOG_RULES,
                                     error)) == -EBUSY &&
           copy_retry(KHO_EBUSY, &failures))
        catalog_fini(&catalog);
    backup->catalog = &catalog;
    if (rc == 0 && !options->accept_new)
        rc = succession_check_cluster(&catalog, &backup->map, error);
    if (rc == 0)
        rc = back_up_policy(backup, error);
    if (rc == 0)
        rc = back_up_kind(backup, KHO_COLLECTION_LEDGER, error);
    backup->catalog = NULL;
    catalog_fini(&catalog);
    return rc;
}

static bool exists_cb(const void *backup, const char *name)
{
    return dataset_of(backup, name) != 0;
}

static int back_up_all(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct catalog catalog;
    int rc = catalog_init_locked(&catalog, options->dir, &options->keyring, CATALOG_RECORDS, error);
    if (rc == 0)
        rc = back_up_rules(backup, error);
    for (size_t i = 0; rc == 0 && options->names[i] != NULL; i++) {
        if (dataset_of(backup, options->names[i]) != 0)
            continue;
        ops_no_collection(error, options->names[i]);
        options->failed(options->arg, error);
    }
    backup->catalog = &catalog;
    if (rc == 0) {
        catalog_remove_abandoned(&catalog, exists_cb, backup);
        rc = back_up_kind(backup, KHO_COLLECTION_HOLD, error);
    }
    if (rc == 0)
        rc = back_up_kind(backup, KHO_COLLECTION_ORDINARY, error);
    backup->catalog = NULL;
    catalog_fini(&catalog);
    return rc;
}

/* Copies the newest available map, and makes the completion queue fetch it too. */
static int fetch_map(struct backup *backup, struct ops_error *error)
{
    struct kho_completion listed = {0};
    const void *bytes;
    size_t len;
    int rc = kho_map_export(remote_refresh(&backup->remote), &bytes, &len);
    if (rc == 0) {
        backup->encoded_map = (struct point_buffer){.bytes = ops_copy(bytes, len), .len = len};
        rc = kho_map_decode(backup->encoded_map.bytes, len, &backup->map);
    }
    if (rc == 0)
        rc = policy_from_map(bytes, len, &backup->policy);
    if (rc == 0)
        rc = remote_collections(&backup->remote, &listed);
    kho_completions_release(&listed, 1);
    return rc == 0 ? 0
                   : ops_fail(error, rc, "cannot list the collections: %s",
                              remote_strerror(&backup->remote, rc));
}

int backup_check_encryption(const struct target *target, const struct backup_options *options,
                            struct ops_error *error)
{
    if (options->keyring.count > 0 || options->unencrypted || target_certs(target) == NULL)
        return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "the backup of a secured cluster needs a key; create one with 'kho key add "
                    "FILE' and give --key-file FILE, or allow readable files with --unencrypted");
}

int backup_run(const struct target *target, const struct backup_options *options,
               struct ops_error *error)
{
    struct backup backup = {.options = options};
    int rc = backup_check_encryption(target, options, error);
    if (rc == 0)
        rc = remote_init(&backup.remote, target, error);
    if (rc == 0)
        rc = fetch_map(&backup, error);
    bool watched = rc == 0 && !options->rules_only;
    if (watched)
        directory_watch(backup.remote.connection, NULL, options->dir, POINT_FILES);
    if (rc == 0)
        rc = options->rules_only ? back_up_rules(&backup, error) : back_up_all(&backup, error);
    /* These reports come last, because they may wait long for a node. Only the job promises to copy
     * the ledgers every minute. */
    if (rc == 0)
        report_part(&backup, HEALTH_KEY_LEDGERS, backup.failures[KHO_COLLECTION_LEDGER],
                    options->every_ms != 0 ? HEALTH_JOB_SILENT_MS : 0);
    if (rc == 0 && !options->rules_only)
        report_part(&backup, HEALTH_KEY_HOLDS, backup.failures[KHO_COLLECTION_HOLD], 0);
    /* A failure of the whole backup is one of each collection. */
    bool failed = rc != 0 && rc != -EBUSY && rc != KHO_ECANCELED;
    for (size_t i = 0; failed && i < backup.policy.collection_count; i++) {
        const struct kho_collection_info *collection = &backup.policy.collections[i];
        if (collection->kind == KHO_COLLECTION_ORDINARY && is_selected(&backup, collection))
            report_failure(&backup, HEALTH_PREFIX_BACKUP, collection->name, rc);
    }
    int status = rc;
    for (size_t i = 0; status == 0 && i < KHO_COUNT_OF(backup.failures); i++)
        status = backup.failures[i];
    if (options->every_ms != 0 && !options->rules_only && backup.policy.collection_count > 0 &&
        (rc == 0 || failed))
        report_target(&backup.remote, HEALTH_TARGET_BACKUP, options->dir,
                      run_record_of(status, valid_ms_of(options->every_ms)));
    if (watched && rc != KHO_ECANCELED)
        directory_watch(backup.remote.connection, NULL, options->dir, POINT_FILES);
    policy_fini(&backup.policy);
    remote_fini(&backup.remote);
    free(backup.encoded_map.bytes);
    return rc;
}
