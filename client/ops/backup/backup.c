/* backup.c: see backup.h.
 *
 * A backup point holds one round of the collection's feed. An incremental point starts at the
 * previous point's cursor, and a full one at the beginning. The point is written to a temporary
 * file, which is synced and renamed. Then a report in kho.health tells `kho status` about it.
 *
 * Failure: a point that is not complete never gets its name, so no failure can damage a chain. If
 * one collection fails, the others are still backed up. */
#include "client/ops/backup/backup.h"

#include <internal/base/clock.h>

#include "client/ops/base/atomic_file.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/copy/copy.h"
#include "client/ops/copy/pages.h"
#include "client/ops/health/job_record.h"

enum { POLL_MS = 250 };

struct backup {
    const struct backup_options *options;
    struct catalog catalog;
    struct remote remote;
};

/* Returns true for the temporary collection that a restore or a mirror fills. */
static bool is_staging(const char *collection)
{
    char name[COLLECTION_NAME_SIZE];
    const char *dot = strrchr(collection, '.');
    snprintf(name, sizeof name, "%.*s", dot != NULL ? (int)(dot - collection) : 0, collection);
    return remote_is_staging_name(collection, name, RESTORE_STAGING) ||
           remote_is_staging_name(collection, name, MIRROR_STAGING);
}

static bool is_selected(const struct backup_options *options, const char *collection)
{
    for (size_t i = 0; i < options->name_count; i++)
        if (strcmp(options->names[i], collection) == 0)
            return true;
    return options->name_count == 0 && !collection_is_reserved(collection) &&
           !is_staging(collection);
}

/* --- Writing a point -------------------------------------------------------------------------- */

/* Writes the collection's feed to the backup file, up to the end of one round. Returns 0 or an
 * error. Sets *ret_unwritable if the error came from writing the file. */
static int write_records(struct backup *backup, struct point_writer *writer, bool *ret_unwritable)
{
    struct point *point = &writer->point;
    const struct backup_options *options = backup->options;
    struct pages pages;
    unsigned failures = 0;
    int rc = 0;
    pages_init(&pages, &backup->remote, point->collection, &point->from);
    for (bool done = false; rc == 0 && !done;) {
        struct page page;
        bool proceed = options->proceed == NULL || options->proceed(options->arg);
        rc = proceed ? pages_next(&pages, POLL_MS, &page) : KHO_ECANCELED;
        if (rc <= 0) {
            rc = rc < 0 && proceed && copy_retry(rc, &failures) ? 0 : rc;
            continue;
        }
        failures = 0;
        rc = 0;
        for (size_t i = 0; rc == 0 && i < page.completion.count; i++)
            rc = point_writer_add(writer, &page.completion.records[i]);
        *ret_unwritable = rc != 0;
        done = page.completion.done != 0;
        kho_completions_release(&page.completion, 1);
        const struct ops_progress progress = {
            .what = point->collection, .records = point->records, .bytes = point->size};
        ops_progress(options->observer, &progress);
    }
    point->to = pages.cursor;
    pages_fini(&pages);
    ops_progress(options->observer, NULL);
    return rc;
}

/* Returns KHO_ECOLLECTIONGONE if another collection has taken the name during the backup. The point
 * could then hold records of the wrong collection. */
static int check_same_collection(struct backup *backup, const struct point *point)
{
    struct kho_collection_info now;
    int rc = remote_find(&backup->remote, point->collection, &now);
    return rc == 0 && now.id != point->settings.id ? KHO_ECOLLECTIONGONE : rc;
}

/* Writes the backup point to `out`, and updates *point. Reports errors as write_records() does. */
static int write_contents(struct backup *backup, FILE *out, struct point *point,
                          bool *ret_unwritable)
{
    struct point_writer writer;
    int rc = point_writer_init(&writer, out, point);
    if (rc == 0) {
        *ret_unwritable = false;
        rc = write_records(backup, &writer, ret_unwritable);
    }
    if (rc == 0)
        rc = check_same_collection(backup, point);
    if (rc == 0) {
        *ret_unwritable = true;
        rc = point_writer_end(&writer);
    }
    *point = writer.point;
    point_writer_fini(&writer);
    return rc;
}

/* Writes the backup point's file, and stores its size, record count and end cursor in *point. */
static int write_point(struct backup *backup, struct point *point, struct ops_error *error)
{
    char *path = catalog_path(&backup->catalog, point);
    struct encrypted_writer *encrypter = NULL;
    struct atomic_file file;
    bool unwritable = true;
    int rc = atomic_file_open(&file, path);
    if (rc == 0) {
        if (point->encrypted)
            rc = encrypted_writer_create(&backup->options->keyring, file.out, ENCRYPTED_HEADER_LAST,
                                         &encrypter);
        if (rc == 0)
            rc = write_contents(backup,
                                encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out,
                                point, &unwritable);
        rc = atomic_file_close(&file, encrypted_writer_destroy(encrypter, rc));
    }
    if (rc != 0 && unwritable)
        ops_fail(error, rc, "cannot write %s: %s; the earlier points are intact", path,
                 kho_strerror(rc));
    else if (rc != 0)
        ops_fail(error, rc, "%s was not backed up: %s", point->collection,
                 rc == KHO_EDENIED ? "access denied; ask an admin to grant list on it"
                                   : ops_strerror(rc));
    free(path);
    return rc == 0 ? catalog_sync(&backup->catalog, error) : rc;
}

/* Makes `point` incremental if the chain that ends with `last` can be continued. Returns 0 if a
 * backup is due, 1 if none is due yet, or an error. */
static int continue_chain(const struct backup *backup, const struct catalog_entry *last,
                          struct point *point, struct ops_error *error)
{
    struct point_chain chain;
    int rc = catalog_chain(&backup->catalog, last, &chain, error);
    if (rc != 0) {
        ops_detail(error, "%s was not backed up; %s", point->collection,
                   rc == KHO_EWRONGKEY ? "give the key of its chain, or start a new chain with "
                                         "--full, which is encrypted only if you give a key"
                                       : "repair its chain, or start a new one with --full");
        return rc;
    }
    bool same = chain.point.settings.id == point->settings.id &&
                memcmp(chain.point.cluster, point->cluster, sizeof point->cluster) == 0;
    /* Skip the backup if the latest point is recent, but not if its time is in the future. */
    if (same && chain.point.started_ms <= point->started_ms &&
        point->started_ms - chain.point.started_ms < backup->options->every_ms)
        return 1;
    bool due = backup->options->full_every_ms != 0 &&
               point->started_ms >= chain.full_started_ms + backup->options->full_every_ms;
    if (!same)
        ops_warn(backup->options->observer,
                 "%s: point %u is of another collection with this name, so this backup is a "
                 "full one",
                 point->collection, last->number);
    /* A chain has one master key, so that an old key can be removed together with its chains. */
    bool same_key = chain.encrypted == point->encrypted && chain.point.key_id == point->key_id;
    if (same && same_key && !due) {
        point->parent = chain.point.id;
        point->from = chain.point.to;
    }
    return 0;
}

static void publish(struct backup *backup, const struct point *point)
{
    const struct backup_record record = {.point = point->number,
                                         .started_at_ms = point->started_ms};
    int rc = remote_prepare_reports(&backup->remote);
    if (rc == 0)
        rc = remote_report(&backup->remote, HEALTH_PREFIX_BACKUP, point->collection,
                           backup_record_encode(&record), true);
    if (rc != 0)
        ops_warn(backup->options->observer,
                 "%s was backed up, but 'kho status' will not show that: %s: %s", point->collection,
                 HEALTH_COLLECTION,
                 rc == KHO_EDENIED
                     ? "ask an admin to run 'kho status' once, and to grant write on it"
                     : kho_strerror(rc));
    backup->options->done(backup->options->arg, point);
}

static int back_up(struct backup *backup, const struct kho_collection_info *collection,
                   struct ops_error *error)
{
    const struct catalog_entry *last = catalog_find(&backup->catalog, collection->name, 0);
    struct point point = {.number = last != NULL ? last->number + 1 : 1,
                          .settings = *collection,
                          .started_ms = wall_clock_ms(),
                          .encrypted = backup->options->keyring.count > 0};
    int rc = 0;
    if (point.encrypted)
        point.key_id = key_id_short(&backup->options->keyring.keys[0].id);
    point.id = remote_random_id();
    point.id |= 1;
    memcpy(point.cluster, backup->remote.cluster, sizeof point.cluster);
    snprintf(point.collection, sizeof point.collection, "%s", collection->name);
    if (last != NULL && !backup->options->full)
        rc = continue_chain(backup, last, &point, error);
    if (rc > 0)
        return 0;
    if (rc == 0)
        rc = write_point(backup, &point, error);
    if (rc == KHO_ECURSOR && point.parent != 0) {
        ops_warn(backup->options->observer,
                 "%s: the changes since point %u are no longer known, so this backup is a "
                 "full one; back up more often, or raise the collection's --keep-deletes",
                 point.collection, point.number - 1);
        point.parent = 0;
        point.from = (struct kho_feed_cursor){{0}};
        rc = write_point(backup, &point, error);
    }
    if (rc == 0)
        publish(backup, &point);
    return rc;
}

static bool is_listed(const struct kho_completion *listed, const char *name)
{
    for (size_t i = 0; i < listed->count; i++)
        if (strcmp(listed->collections[i].name, name) == 0)
            return true;
    return false;
}

static int back_up_all(struct backup *backup, struct ops_error *error)
{
    const struct backup_options *options = backup->options;
    struct kho_completion listed;
    int rc = remote_collections(&backup->remote, &listed);
    if (rc != 0)
        ops_fail(error, rc, "cannot list the collections: %s",
                 remote_strerror(&backup->remote, rc));
    for (size_t i = 0; rc == 0 && i < options->name_count; i++) {
        if (is_listed(&listed, options->names[i]))
            continue;
        ops_no_collection(error, options->names[i]);
        options->failed(options->arg, error);
    }
    for (size_t i = 0; rc == 0 && i < listed.count; i++) {
        if (!is_selected(options, listed.collections[i].name))
            continue;
        int status = back_up(backup, &listed.collections[i], error);
        if (status == KHO_ECANCELED)
            rc = status;
        else if (status != 0)
            options->failed(options->arg, error);
    }
    kho_completions_release(&listed, 1);
    return rc;
}

int backup_run(const struct target *target, const struct backup_options *options,
               struct ops_error *error)
{
    struct backup backup = {.options = options};
    int rc = catalog_init_locked(&backup.catalog, options->dir, &options->keyring, error);
    if (rc == 0)
        rc = remote_init(&backup.remote, target, error);
    if (rc == 0)
        rc = back_up_all(&backup, error);
    remote_fini(&backup.remote);
    catalog_fini(&backup.catalog);
    return rc;
}

/* --- Checking the points ---------------------------------------------------------------------- */

static void check_points(const struct catalog *catalog, const struct backup_options *options)
{
    struct ops_error failure;
    bool restorable = false, any_failed = false;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point, previous;
        if (options->name_count > 0 && !is_selected(options, entry->collection))
            continue;
        int rc = catalog_verify(entry, options->observer, &point, &failure);
        /* Do not check the link to a previous point that has already been reported as failed. */
        if (rc == 0 && !entry->full && (restorable || !any_failed))
            rc = catalog_previous(catalog, entry, &point, &previous, &failure);
        restorable = rc == 0 && (entry->full || restorable);
        any_failed |= rc != 0;
        if (restorable)
            options->done(options->arg, &point);
        else if (rc != 0)
            options->failed(options->arg, &failure);
        else
            ops_warn(options->observer, "%s cannot be restored, because its chain is broken",
                     entry->path);
    }
}

int backup_check(const struct backup_options *options, struct ops_error *error)
{
    struct catalog catalog;
    int rc = catalog_init(&catalog, options->dir, &options->keyring, error);
    if (rc == 0 && catalog.count == 0)
        rc = ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup", options->dir);
    for (size_t i = 0; rc == 0 && i < options->name_count; i++)
        if (catalog_find(&catalog, options->names[i], 0) == NULL)
            rc = ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup of %s", options->dir,
                          options->names[i]);
    if (rc == 0)
        check_points(&catalog, options);
    catalog_fini(&catalog);
    return rc;
}
