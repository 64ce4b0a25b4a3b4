/* backup.c: `kho backup` adds a point per collection to a directory, or checks the points there.
 *
 * A point is one round of its feed: from the previous point's cursor if that chain can continue,
 * and otherwise from the start. The point is written to a temporary file, which is synced and
 * renamed. Then a report in kho.health tells `kho status` about it.
 *
 * Failure: a point that is not complete never gets its name, so no failure can damage a chain. If
 * one collection fails, the others are still backed up. */
#include "client/cli/backup/backup.h"

#include <errno.h>
#include <signal.h>

#include <internal/base/base.h>

#include "client/agent/common/key_options.h"
#include "client/cli/health/health_store.h"
#include "client/cli/util/daemon_config.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/backup/catalog.h"
#include "client/ops/base/atomic_file.h"
#include "client/ops/copy/copy.h"
#include "client/ops/copy/pages.h"

struct backup {
    struct catalog catalog;
    struct remote remote;
    struct keyring keyring;   /* if it is not empty, new points are encrypted */
    const char *const *names; /* the collections that the user has named */
    size_t name_count;
    bool full;
    uint64_t full_every_ms; /* 0 for never */
    json_t *points;         /* the points written or checked, for the output */
};

/* --- The output ------------------------------------------------------------------------------- */

static json_t *point_json(const struct point *point)
{
    json_t *json = exit_if_null(
        json_pack("{s:s, s:b}", "collection", point->collection, "full", point->parent == 0));
    member_set_count(json, "point", point->number);
    member_set_count(json, "started_at_ms", point->started_ms);
    member_set_count(json, "records", point->records);
    member_set_count(json, "bytes", point->size);
    json_object_set_new(json, "key",
                        point->encrypted ? json_sprintf("%08x", point->key_id) : json_null());
    return json;
}

static void print_points(const json_t *points)
{
    static const char *const titles[] = {"COLLECTION", ">POINT", "KIND", "STARTED",
                                         ">RECORDS",   ">SIZE",  "KEY"};
    const json_t *point;
    struct small_text text;
    struct table table;
    size_t i;
    table_init(&table, titles, KHO_COUNT_OF(titles));
    json_array_foreach (points, i, point) {
        table_add(&table, member_text(point, "collection"));
        table_addf(&table, "%u", (unsigned)member_count(point, "point"));
        table_add(&table, member_flag(point, "full") ? "full" : "incremental");
        table_add(&table, clock_time(member_count(point, "started_at_ms"), true, &text));
        table_add(&table, human_count(member_count(point, "records"), &text));
        table_add(&table, human_bytes(member_count(point, "bytes"), &text));
        table_add(&table,
                  json_is_string(json_object_get(point, "key")) ? member_text(point, "key") : "-");
    }
    if (table.count > 0)
        table_print(&table);
    table_fini(&table);
}

/* --- Writing a point -------------------------------------------------------------------------- */

/* Adds one round of the feed, or a scan, to the file. Returns 0 or an error. If the error is the
 * file's and not the cluster's, it also sets *ret_unwritable. */
static int write_records(struct backup *backup, struct point_writer *writer, bool *ret_unwritable)
{
    struct point *point = &writer->point;
    struct progress progress;
    struct pages pages;
    unsigned failures = 0;
    int rc = 0;
    progress_init(&progress, point->collection, 0);
    pages_init(&pages, &backup->remote, point->collection, &point->from);
    for (bool done = false; rc == 0 && !done;) {
        struct page page;
        rc = pages_next(&pages, -1, &page);
        if (rc <= 0) {
            rc = copy_retry(rc, &failures) ? 0 : rc;
            continue;
        }
        failures = 0;
        rc = 0;
        for (size_t i = 0; rc == 0 && i < page.completion.count; i++)
            rc = point_writer_add(writer, &page.completion.records[i]);
        *ret_unwritable = rc != 0;
        done = page.completion.done != 0;
        kho_completions_release(&page.completion, 1);
        progress_draw(&progress, point->records, point->size, 0);
    }
    point->to = pages.cursor;
    pages_fini(&pages);
    progress_clear(&progress);
    return rc;
}

/* Returns KHO_ECOLLECTIONGONE if the name has passed to another collection, whose records the point
 * may then hold. */
static int check_same_collection(struct backup *backup, const struct point *point)
{
    struct kho_collection_info now;
    int rc = remote_find(&backup->remote, point->collection, &now);
    return rc == 0 && now.id != point->settings.id ? KHO_ECOLLECTIONGONE : rc;
}

/* Writes the point to `out`, and completes *point. Returns like write_records(). */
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

/* Writes the point's file, and completes *point. Prints any error but KHO_ECURSOR. */
static int write_point(struct backup *backup, struct point *point)
{
    char *path = catalog_path(&backup->catalog, point);
    struct encrypted_writer *encrypter = NULL;
    struct atomic_file file;
    bool unwritable = true;
    int rc = atomic_file_open(&file, path);
    if (rc == 0) {
        if (point->encrypted)
            rc = encrypted_writer_create(&backup->keyring, file.out, ENCRYPTED_HEADER_LAST,
                                         &encrypter);
        if (rc == 0)
            rc = write_contents(backup,
                                encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out,
                                point, &unwritable);
        rc = atomic_file_close(&file, encrypted_writer_destroy(encrypter, rc));
    }
    if (rc != 0 && unwritable)
        report_error(rc, "cannot write %s: %s; the earlier points are intact", path,
                     kho_strerror(rc));
    else if (rc != 0 && rc != KHO_ECURSOR)
        report_error(rc, "%s was not backed up: %s", point->collection, cli_strerror(rc));
    free(path);
    return rc == 0 ? catalog_sync(&backup->catalog) : rc;
}

/* Makes `point` an incremental one if the chain that ends with `last` can continue. */
static int continue_chain(const struct backup *backup, const struct catalog_entry *last,
                          struct point *point)
{
    struct chain chain;
    int rc = catalog_chain(&backup->catalog, last, &chain);
    if (rc != 0) {
        report_message(rc == KHO_EWRONGKEY
                           ? "%s was not backed up; give the key of its chain, or start a new "
                             "chain with --full, which is encrypted only if you give a key"
                           : "%s was not backed up; repair its chain, or start a new one with "
                             "--full",
                       point->collection);
        return rc;
    }
    bool same = chain.point.settings.id == point->settings.id &&
                memcmp(chain.point.cluster, point->cluster, sizeof point->cluster) == 0;
    bool due = backup->full_every_ms != 0 &&
               point->started_ms >= chain.full_started_ms + backup->full_every_ms;
    if (!same)
        report_message("%s: point %u is of another collection with this name, so this backup is a "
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
    json_t *report = point_json(point);
    int rc = remote_prepare_reports(&backup->remote);
    if (rc == 0)
        rc = remote_report(&backup->remote, HEALTH_PREFIX_BACKUP, point->collection, report, true);
    if (rc != 0)
        report_message("%s was backed up, but 'kho status' will not show that: %s: %s",
                       point->collection, HEALTH_COLLECTION,
                       rc == KHO_EDENIED
                           ? "ask an admin to run 'kho status' once, and to grant write on it"
                           : kho_strerror(rc));
    json_array_append_new(backup->points, report);
}

/* Returns 0, or a status after printing an error. */
static int back_up(struct backup *backup, const struct kho_collection_info *collection)
{
    const struct catalog_entry *last = catalog_find(&backup->catalog, collection->name, 0);
    struct point point = {.number = last != NULL ? last->number + 1 : 1,
                          .settings = *collection,
                          .started_ms = health_now_ms(),
                          .encrypted = backup->keyring.count > 0};
    int rc = 0;
    if (point.encrypted)
        point.key_id = key_id_short(&backup->keyring.keys[0].id);
    point.id = remote_random_id();
    point.id |= 1;
    memcpy(point.cluster, backup->remote.cluster, sizeof point.cluster);
    snprintf(point.collection, sizeof point.collection, "%s", collection->name);
    if (last != NULL && !backup->full)
        rc = continue_chain(backup, last, &point);
    if (rc == 0)
        rc = write_point(backup, &point);
    if (rc == KHO_ECURSOR && point.parent != 0) {
        report_message("%s: the changes since point %u are no longer known, so this backup is a "
                       "full one; back up more often, or raise the collection's --keep-deletes",
                       point.collection, point.number - 1);
        point.parent = 0;
        point.from = (struct kho_feed_cursor){{0}};
        rc = write_point(backup, &point);
    }
    if (rc == KHO_ECURSOR)
        report_error(rc, "%s was not backed up: %s", point.collection, kho_strerror(rc));
    if (rc == 0)
        publish(backup, &point);
    return rc;
}

/* --- The command ------------------------------------------------------------------------------ */

static bool is_selected(const struct backup *backup, const char *collection)
{
    for (size_t i = 0; i < backup->name_count; i++)
        if (strcmp(backup->names[i], collection) == 0)
            return true;
    return backup->name_count == 0 && !collection_is_reserved(collection);
}

static bool is_listed(const struct kho_completion *listed, const char *name)
{
    for (size_t i = 0; i < listed->count; i++)
        if (strcmp(listed->collections[i].name, name) == 0)
            return true;
    return false;
}

static int back_up_all(struct backup *backup)
{
    struct kho_completion listed;
    int rc = remote_collections(&backup->remote, &listed);
    int code =
        rc == 0 ? EXIT_OK : report_error(rc, "cannot list the collections: %s", kho_strerror(rc));
    for (size_t i = 0; rc == 0 && i < backup->name_count; i++)
        if (!is_listed(&listed, backup->names[i]))
            code = report_no_collection(backup->names[i]);
    for (size_t i = 0; i < listed.count; i++)
        if (is_selected(backup, listed.collections[i].name))
            code = more_serious_exit_code(
                code, exit_code_for_status(back_up(backup, &listed.collections[i])));
    kho_completions_release(&listed, 1);
    return code;
}

static int run_backup(struct backup *backup, const struct args *args, const char *dir)
{
    signal(SIGXFSZ, SIG_IGN); /* the write that raises it also returns an error */
    int code = exit_code_for_status(catalog_init_locked(&backup->catalog, dir, &backup->keyring));
    if (code == EXIT_OK)
        code = remote_open(&backup->remote, args);
    if (code == EXIT_OK)
        code = back_up_all(backup);
    remote_fini(&backup->remote);
    catalog_fini(&backup->catalog);
    return code;
}

/* Verifies every selected point, and lists those that can be restored. */
static int check_points(struct backup *backup)
{
    const struct catalog *catalog = &backup->catalog;
    bool restorable = false;
    int code = EXIT_OK;
    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point, previous;
        if (backup->name_count > 0 && !is_selected(backup, entry->collection))
            continue;
        int rc = catalog_verify(entry, &point);
        /* If the entry before has failed, it has already been reported. */
        if (rc == 0 && !entry->full && (restorable || code == EXIT_OK))
            rc = catalog_previous(catalog, entry, &point, &previous);
        restorable = rc == 0 && (entry->full || restorable);
        if (restorable)
            json_array_append_new(backup->points, point_json(&point));
        else if (rc == 0)
            report_message("%s cannot be restored, because its chain is broken", entry->path);
        code = more_serious_exit_code(code, exit_code_for_status(rc));
    }
    return code;
}

static int run_check(struct backup *backup, const char *dir)
{
    int code = exit_code_for_status(catalog_init(&backup->catalog, dir, &backup->keyring));
    if (code == EXIT_OK && backup->catalog.count == 0)
        code = report_error(KHO_ENOCOLLECTION, "%s holds no backup", dir);
    for (size_t i = 0; code == EXIT_OK && i < backup->name_count; i++)
        if (catalog_find(&backup->catalog, backup->names[i], 0) == NULL)
            code =
                report_error(KHO_ENOCOLLECTION, "%s holds no backup of %s", dir, backup->names[i]);
    if (code == EXIT_OK)
        code = check_points(backup);
    catalog_fini(&backup->catalog);
    return code;
}

/* `words` has the directory and the collections. */
static int run_with(const struct args *args, const struct args *words)
{
    if (words->word_count == 0)
        return report_error(CLI_EUSAGE, "too few arguments: kho backup DIR [NAME...]");
    struct backup backup = {.names = words->words + 1,
                            .name_count = words->word_count - 1,
                            .full = args_flag(args, "full")};
    if (!args_long_duration(args, "full-every", &backup.full_every_ms))
        return EXIT_USAGE;
    int code = key_options_load(args, &backup.keyring);
    if (code != EXIT_OK)
        return code;
    backup.points = exit_if_null(json_array());
    code = args_flag(args, "check") ? run_check(&backup, words->words[0])
                                    : run_backup(&backup, args, words->words[0]);
    if (args_flag(args, "json")) {
        print_set_json_stream(stdout); /* the option may come from the file */
        print_json_result(json_pack("{s:O}", "points", backup.points), true);
    } else {
        print_points(backup.points);
    }
    json_decref(backup.points);
    return code;
}

static int backup_run(const struct args *command_line)
{
    struct daemon_config config;
    int code = EXIT_USAGE;
    if (daemon_config_read(command_line, &config))
        code = run_with(&config.args, command_line->word_count > 0 ? command_line : &config.args);
    daemon_config_fini(&config);
    return code;
}

static const struct option_spec backup_options[] = {
    {"check", NULL, "Verify the files and list the points. This needs no cluster."},
    {"full", NULL, "Take a full backup, which starts a new chain."},
    {"full-every", "TIME", "Take a full backup if the last full one is older than this."},
    KEY_OPTIONS("Encrypt new points, and read older ones, with"),
    {"config", "FILE", "Read KHO_CLUSTER, KHO_ETCD and KHO_BACKUP (further arguments) from FILE."},
    {NULL, NULL, NULL},
};

const struct command command_backup = {
    .words = "backup",
    .arguments = "DIR [NAME...]",
    .summary = "Back up collections to a directory.",
    .details =
        "Adds one backup point to DIR for each named collection, or for all collections. The "
        "first point is a full one. Later points hold only the changes, unless they "
        "are no longer known.\n\n"
        "A point has every write that was acknowledged before its backup began. It may have later "
        "ones, so it is not a snapshot. A backup that fails or is killed leaves the earlier points "
        "intact. The files are compressed. With a master key, they are also encrypted.",
    .examples = "kho backup /srv/backup\n"
                "kho backup /srv/backup people orders --full-every 7d\n"
                "kho backup /srv/backup --check",
    .options = backup_options,
    .words_min = 0, /* DIR may come from --config */
    .words_max = -1,
    .run = backup_run,
};
