/* restore.c: `kho restore` rebuilds a collection from the chain of a backup point.
 *
 * It first verifies all files of the chain. It then creates a collection with a temporary name, and
 * copies the points into it from the oldest to the newest, with several blocks in flight. Finally
 * it renames the collection, so services see either all records or none.
 *
 * Failure: a bad chain or an existing collection is refused before anything is written. After a
 * later error, SIGINT or SIGTERM, the temporary collection is dropped. After a crash it remains. */
#include <errno.h>
#include <signal.h>

#include <internal/base/base.h>

#include "client/agent/common/key_options.h"
#include "client/cli/backup/backup.h"
#include "client/cli/health/health_store.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/backup/catalog.h"
#include "client/ops/copy/copy.h"
#include "client/ops/erasure/erased.h"

enum { BLOCKS_IN_FLIGHT = 8 };

struct slot {
    struct point_block block;
    struct copy copy;
};

struct restore {
    const char *name; /* the name that the collection gets */
    bool take_over;
    struct keyring keyring;
    struct chain chain;
    struct erased erased;
    uint64_t erased_count; /* records that were left out */
    struct kho_collection_info settings;
    struct remote remote;
    uint32_t replaced_id; /* of the collection that has the name now, or 0 */
    char staging[COLLECTION_NAME_SIZE];
    struct slot slots[BLOCKS_IN_FLIGHT]; /* a ring */
    uint64_t blocks, records, bytes;     /* sent so far */
    struct progress progress;
};

static volatile sig_atomic_t interrupted;

static void on_interrupt(int number)
{
    (void)number;
    interrupted = 1;
}

/* Prints the error, and returns it. */
static int explain_failure(struct restore *restore, int status)
{
    progress_clear(&restore->progress);
    if (status == KHO_ECOLLECTIONEXISTS)
        report_error(status,
                     "a collection named %s already exists, so nothing was restored; choose "
                     "another name with --as, or add --take-over to rename it out of the way",
                     restore->name);
    else
        report_error(status, "%s was not restored: %s", restore->name, kho_strerror(status));
    return status;
}

/* Prints the error, and returns it. */
static int refuse_unencrypted(const struct catalog_entry *entry)
{
    report_error(KHO_ECHECKSUM,
                 "the chain of %s is not encrypted, so it could be forged; if you trust it, repeat "
                 "the command without a key",
                 entry->path);
    return KHO_ECHECKSUM;
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Waits until the slot's block has been written, and repeats the write if necessary. */
static int slot_finish(struct restore *restore, struct slot *slot)
{
    unsigned failures = 0;
    int rc;
    while ((rc = copy_wait(&slot->copy)) != 0 && !interrupted && copy_retry(rc, &failures))
        copy_start(&slot->copy);
    rc = interrupted ? KHO_ECANCELED : rc;
    return rc == 0 ? 0 : explain_failure(restore, rc);
}

static void slot_start(struct restore *restore, struct slot *slot)
{
    slot->copy = (struct copy){.remote = &restore->remote,
                               .collection = restore->staging,
                               .records = slot->block.records,
                               .count = slot->block.count,
                               .read_s = copy_now_s()};
    copy_start(&slot->copy);
    restore->blocks++;
    restore->records += slot->block.count;
    restore->bytes += slot->block.raw.len;
    progress_draw(&restore->progress, restore->records, restore->bytes, restore->records);
}

static void leave_out_erased(struct restore *restore, struct point_block *block)
{
    size_t kept = 0;
    for (size_t i = 0; i < block->count; i++) {
        const struct kho_result *record = &block->records[i];
        if (!erased_contains(&restore->erased, record->key, record->key_len, record->version))
            block->records[kept++] = *record;
    }
    restore->erased_count += block->count - kept;
    block->count = kept;
}

static int copy_point(struct restore *restore, const struct catalog_entry *entry)
{
    struct catalog_file file;
    int rc = catalog_file_open(&file, entry);
    /* The file may have been replaced since the chain was checked. */
    if (rc == 0 && restore->keyring.count > 0 && !file.reader.point.encrypted)
        rc = refuse_unencrypted(entry);
    while (rc == 0) {
        struct slot *slot = &restore->slots[restore->blocks % BLOCKS_IN_FLIGHT];
        rc = slot_finish(restore, slot);
        if (rc != 0 || (rc = catalog_file_next(&file, &slot->block)) <= 0)
            break;
        leave_out_erased(restore, &slot->block);
        slot_start(restore, slot);
        rc = 0;
    }
    catalog_file_close(&file);
    return rc;
}

/* The order matters although the records have versions. If a restore took longer than a day, the
 * collection could purge a deletion before the older record of the same key arrived. */
static int copy_chain(struct restore *restore)
{
    const struct chain *chain = &restore->chain;
    int rc = 0;
    progress_init(&restore->progress, "restore", chain->records);
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last; entry++)
        rc = copy_point(restore, entry);
    for (size_t i = 0; i < BLOCKS_IN_FLIGHT; i++) {
        if (rc == 0)
            rc = slot_finish(restore, &restore->slots[i]);
        (void)copy_wait(&restore->slots[i].copy);
        point_block_fini(&restore->slots[i].block);
    }
    progress_clear(&restore->progress);
    return rc;
}

/* --- The collection --------------------------------------------------------------------------- */

/* Gives the complete collection its settings and its name. */
static int publish(struct restore *restore)
{
    struct remote *remote = &restore->remote;
    struct kho_collection_info staged, named;
    int rc = remote_enable_expiry(remote, restore->staging, &restore->settings);
    if (rc == 0)
        rc = remote_find(remote, restore->staging, &staged);
    if (rc != 0)
        return explain_failure(restore, rc);
    rc = remote_rename(remote, restore->staging, restore->name, restore->take_over);
    if (rc == 0 ||
        (remote_find(remote, restore->name, &named) == 0 && named.id != 0 && named.id == staged.id))
        return 0;
    if (!kho_error_is_retryable(rc))
        return explain_failure(restore, rc);
    report_error(rc,
                 "all records were restored to %s, but it may not have been renamed to %s: %s; "
                 "finish with 'kho collection rename'",
                 restore->staging, restore->name, kho_strerror(rc));
    restore->staging[0] = '\0';
    return rc;
}

static void discard_staging(struct restore *restore)
{
    int rc = restore->staging[0] != '\0' ? remote_drop(&restore->remote, restore->staging) : 0;
    if (rc != 0 && rc != KHO_ENOCOLLECTION)
        report_message("the incomplete copy may remain; remove it with 'kho collection drop %s'",
                       restore->staging);
}

static int build_collection(struct restore *restore)
{
    /* A second signal ends the process at once. */
    const struct sigaction action = {.sa_handler = on_interrupt,
                                     .sa_flags = (int)SA_RESETHAND | SA_RESTART};
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    struct kho_collection_info staged;
    remote_staging_name(restore->name, "restoring", restore->staging);
    int rc = remote_create_copy(&restore->remote, restore->staging, &restore->settings);
    if (rc == 0) /* This tells the queue's client about the new collection. */
        rc = remote_find(&restore->remote, restore->staging, &staged);
    rc = rc == 0 ? copy_chain(restore) : explain_failure(restore, rc);
    if (rc == 0)
        rc = publish(restore);
    if (rc != 0)
        discard_staging(restore);
    return rc;
}

/* Refuses an existing collection, and then a damaged file, which takes longer to find. */
static int check_before_writing(struct restore *restore)
{
    const struct chain *chain = &restore->chain;
    struct kho_collection_info existing;
    struct point point;
    int rc = remote_find(&restore->remote, restore->name, &existing);
    if (rc == 0 && existing.id != 0 && !restore->take_over)
        rc = KHO_ECOLLECTIONEXISTS;
    if (rc == 0 && existing.id != 0 && existing.held)
        rc = KHO_EHELD;
    if (rc != 0)
        return explain_failure(restore, rc);
    restore->replaced_id = existing.id;
    if (existing.id != 0 &&
        snprintf(NULL, 0, "%s.%u", restore->name, existing.id) >= COLLECTION_NAME_SIZE) {
        report_error(KHO_ECOLLECTIONNAME,
                     "--take-over cannot rename the existing collection, because %s.%u is too long "
                     "for a name; rename it yourself first",
                     restore->name, existing.id);
        return KHO_ECOLLECTIONNAME;
    }
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last; entry++)
        rc = catalog_verify(entry, &point);
    return rc;
}

/* --- The command ------------------------------------------------------------------------------ */

static void print_restored(const struct restore *restore, bool json)
{
    const struct point *point = &restore->chain.point;
    char replaced[COLLECTION_NAME_SIZE + 16];
    struct small_text time, records;
    snprintf(replaced, sizeof replaced, "%s.%u", restore->name, restore->replaced_id);
    if (json) {
        json_t *result =
            exit_if_null(json_pack("{s:s, s:s?}", "collection", restore->name, "replaced",
                                   restore->replaced_id != 0 ? replaced : NULL));
        member_set_count(result, "point", point->number);
        member_set_count(result, "started_at_ms", point->started_ms);
        member_set_count(result, "records", restore->records);
        member_set_count(result, "erased", restore->erased_count);
        print_json_result(result, false);
        return;
    }
    printf("restored %s to point %u of %s; %s record%s applied\n", restore->name, point->number,
           clock_time(point->started_ms, true, &time), human_count(restore->records, &records),
           plural(restore->records));
    if (restore->erased_count > 0)
        printf("left out %s erased record%s\n", human_count(restore->erased_count, &records),
               plural(restore->erased_count));
    if (restore->replaced_id != 0)
        printf("the previous collection is now named %s\n", replaced);
}

/* Finds the chain and the settings that the arguments ask for. Returns an exit code. */
static int select_chain(struct restore *restore, const struct catalog *catalog,
                        const struct args *args)
{
    const char *collection = args->words[1];
    uint64_t number = 0;
    if (!args_number(args, "point", 1, UINT32_MAX, &number))
        return EXIT_USAGE;
    const struct catalog_entry *last = catalog_find(catalog, collection, (uint32_t)number);
    if (last == NULL)
        return report_error(
            KHO_ENOCOLLECTION, "%s holds no %s of %s; 'kho backup %s --check' lists its points",
            catalog->dir, number != 0 ? "such point" : "backup", collection, catalog->dir);
    int rc = catalog_chain(catalog, last, &restore->chain);
    if (rc == 0 && restore->keyring.count > 0 && !restore->chain.encrypted)
        rc = refuse_unencrypted(last);
    restore->settings = restore->chain.point.settings;
    if (rc != 0 || !args_flag(args, "erased"))
        return exit_code_for_status(rc);
    const struct erased_collection source = {collection, restore->chain.point.cluster,
                                             restore->settings.id, .has_versions = true};
    struct ops_error error;
    if (erased_load(&restore->erased, args_text(args, "erased"), &source, &terminal_observer,
                    &error) != 0)
        return report_failure(&error);
    return EXIT_OK;
}

static int restore_run(const struct args *args)
{
    const char *name = args_flag(args, "as") ? args_text(args, "as") : args->words[1];
    struct catalog catalog;
    if (refuse_reserved_collection(name))
        return EXIT_USAGE;
    if (!collection_name_valid(name, strlen(name)))
        return report_error(KHO_ECOLLECTIONNAME, "%s: %s", name, kho_strerror(KHO_ECOLLECTIONNAME));
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    struct restore *restore = exit_if_null(calloc(1, sizeof *restore));
    restore->name = name;
    restore->take_over = args_flag(args, "take-over");
    int code = exit_code_for_status(catalog_init(&catalog, args->words[0], &restore->keyring));
    if (code == EXIT_OK)
        code = key_options_load(args, &restore->keyring);
    if (code == EXIT_OK)
        code = select_chain(restore, &catalog, args);
    if (code == EXIT_OK)
        code = remote_open(&restore->remote, args);
    if (code == EXIT_OK)
        code = exit_code_for_status(check_before_writing(restore));
    if (code == EXIT_OK)
        code = exit_code_for_status(build_collection(restore));
    if (code == EXIT_OK)
        print_restored(restore, args_flag(args, "json"));
    remote_fini(&restore->remote);
    erased_fini(&restore->erased);
    catalog_fini(&catalog);
    free(restore);
    return code;
}

static const struct option_spec restore_options[] = {
    {"point", "N", "The backup point to restore (default: the latest)."},
    {"as", "NEW", "Give the restored collection this name instead of NAME."},
    {"take-over", NULL,
     "If a collection has the name, rename that one to NAME.ID at the moment when the restored one "
     "is complete."},
    {"erased", "DIR", "Leave out the records that the receipts in DIR have erased."},
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_restore = {
    .words = "restore",
    .arguments = "DIR NAME",
    .summary = "Restore a collection from a backup.",
    .details = "Verifies the backup, and fills a new collection that gets its name only when it is "
               "complete. It never writes to an existing collection. The new collection has the "
               "settings of the original, except that it is audited and compressed with LZ4. Its "
               "records keep their versions and expiry times.\n\n"
               "If the command crashes, it leaves a collection named NAME.restoring-..., which you "
               "can drop.",
    .examples = "kho restore /srv/backup people\n"
                "kho restore /srv/backup people --point 12 --as people-monday\n"
                "kho restore /srv/backup people --take-over",
    .options = restore_options,
    .words_min = 2,
    .words_max = 2,
    .run = restore_run,
};
