/* restore.c: see restore.h.
 *
 * A restore first verifies all files of the chain. It then creates a collection with a temporary
 * name, and copies the points into it from the oldest to the newest, with several blocks in flight.
 * Finally it renames the collection, so services see either all records or none.
 *
 * Failure: a bad chain or an existing collection is refused before anything is written. After a
 * later error or a cancellation, the temporary collection is dropped. After a crash it remains. */
#include "client/ops/backup/restore.h"

#include "client/ops/base/memory.h"
#include "client/ops/copy/copy.h"

enum { BLOCKS_IN_FLIGHT = 8 };

struct slot {
    struct point_block block;
    struct copy copy;
};

struct restore {
    const struct restore_options *options;
    struct ops_error *error;
    struct restore_result result;
    struct remote remote;
    char staging[COLLECTION_NAME_SIZE];
    struct slot slots[BLOCKS_IN_FLIGHT]; /* a ring buffer of the blocks in flight */
    uint64_t blocks;                     /* the number of blocks sent so far */
    struct ops_progress progress;
};

static int fail(struct restore *restore, int status)
{
    if (status == KHO_ECOLLECTIONEXISTS)
        return ops_fail(restore->error, status,
                        "a collection named %s already exists, so nothing was restored; choose "
                        "another name with --as, or add --take-over to rename it out of the way",
                        restore->options->name);
    return ops_fail(restore->error, status, "%s was not restored: %s", restore->options->name,
                    kho_strerror(status));
}

/* Refuses unencrypted files if the user has given a master key, because they could be forged. */
static int check_encrypted(const struct catalog_entry *entry, bool encrypted,
                           struct ops_error *error)
{
    if (encrypted || entry->keyring->count == 0)
        return 0;
    return ops_fail(error, KHO_ECHECKSUM,
                    "the chain of %s is not encrypted, so it could be forged; if you trust it, "
                    "repeat the command without a key",
                    entry->path);
}

static bool canceled(const struct restore *restore)
{
    return !restore->options->proceed(restore->options->arg);
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Waits until the slot's block has been written, and repeats the write if necessary. */
static int slot_finish(struct restore *restore, struct slot *slot)
{
    unsigned failures = 0;
    int rc;
    while ((rc = copy_wait(&slot->copy)) != 0 && !canceled(restore) && copy_retry(rc, &failures))
        copy_start(&slot->copy);
    rc = canceled(restore) ? KHO_ECANCELED : rc;
    return rc == 0 ? 0 : fail(restore, rc);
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
    restore->result.records += slot->block.count;
    restore->progress.records = restore->progress.done = restore->result.records;
    restore->progress.bytes += slot->block.raw.len;
    ops_progress(restore->options->observer, &restore->progress);
}

static void leave_out_erased(struct restore *restore, struct point_block *block)
{
    size_t kept = 0;
    for (size_t i = 0; i < block->count; i++) {
        const struct kho_result *record = &block->records[i];
        if (!restore->options->is_erased(restore->options->arg, record))
            block->records[kept++] = *record;
    }
    restore->result.erased += block->count - kept;
    block->count = kept;
}

static int copy_point(struct restore *restore, const struct catalog_entry *entry)
{
    struct catalog_file file;
    int rc = catalog_file_open(&file, entry, restore->error);
    /* The file may have been replaced since the chain was checked. */
    if (rc == 0)
        rc = check_encrypted(entry, file.reader.point.encrypted, restore->error);
    while (rc == 0) {
        struct slot *slot = &restore->slots[restore->blocks % BLOCKS_IN_FLIGHT];
        rc = slot_finish(restore, slot);
        if (rc != 0 || (rc = catalog_file_next(&file, &slot->block, restore->error)) <= 0)
            break;
        leave_out_erased(restore, &slot->block);
        slot_start(restore, slot);
        rc = 0;
    }
    catalog_file_close(&file);
    return rc;
}

/* Copies the points, oldest first. In another order, a restore that takes over a day could purge a
 * tombstone before the key's older record arrives, and the deleted record would reappear. */
static int copy_chain(struct restore *restore)
{
    const struct point_chain *chain = &restore->options->chain;
    int rc = 0;
    restore->progress = (struct ops_progress){.what = "restore", .total = chain->records};
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last; entry++)
        rc = copy_point(restore, entry);
    for (size_t i = 0; i < BLOCKS_IN_FLIGHT; i++) {
        if (rc == 0)
            rc = slot_finish(restore, &restore->slots[i]);
        (void)copy_wait(&restore->slots[i].copy);
        point_block_fini(&restore->slots[i].block);
    }
    ops_progress(restore->options->observer, NULL);
    return rc;
}

/* --- The collection --------------------------------------------------------------------------- */

/* Applies the final settings to the restored collection, and renames it to its final name. */
static int publish(struct restore *restore)
{
    struct remote *remote = &restore->remote;
    struct kho_collection_info staged, named;
    int rc =
        remote_enable_expiry(remote, restore->staging, &restore->options->chain.point.settings);
    if (rc == 0)
        rc = remote_find(remote, restore->staging, &staged);
    if (rc != 0)
        return fail(restore, rc);
    rc = remote_rename(remote, restore->staging, restore->options->name,
                       restore->options->take_over);
    if (rc == 0 || (remote_find(remote, restore->options->name, &named) == 0 && named.id != 0 &&
                    named.id == staged.id))
        return 0;
    if (!kho_error_is_retryable(rc))
        return fail(restore, rc);
    ops_fail(restore->error, rc,
             "all records were restored to %s, but it may not have been renamed to %s: %s; "
             "finish with 'kho collection rename'",
             restore->staging, restore->options->name, kho_strerror(rc));
    restore->staging[0] = '\0';
    return rc;
}

static int build_collection(struct restore *restore)
{
    struct kho_collection_info staged;
    remote_staging_name(restore->options->name, RESTORE_STAGING, restore->staging);
    int rc = remote_create_copy(&restore->remote, restore->staging,
                                &restore->options->chain.point.settings);
    if (rc == 0) /* The lookup makes the completion queue fetch the map with the new collection. */
        rc = remote_find(&restore->remote, restore->staging, &staged);
    rc = rc == 0 ? copy_chain(restore) : fail(restore, rc);
    if (rc == 0)
        rc = publish(restore);
    if (rc != 0 && remote_drop(&restore->remote, restore->staging) != 0)
        ops_detail(restore->error,
                   "the incomplete copy may remain; remove it with 'kho collection drop %s'",
                   restore->staging);
    return rc;
}

/* Checks that the collection's name can be used, and then verifies the files, which is slower. */
static int check_before_writing(struct restore *restore)
{
    const struct point_chain *chain = &restore->options->chain;
    struct kho_collection_info existing;
    struct point point;
    int rc = remote_find(&restore->remote, restore->options->name, &existing);
    if (rc == 0 && existing.id != 0 && !restore->options->take_over)
        rc = KHO_ECOLLECTIONEXISTS;
    if (rc != 0)
        return fail(restore, rc);
    if (existing.id != 0 && snprintf(restore->result.replaced, COLLECTION_NAME_SIZE, "%s.%u",
                                     restore->options->name, existing.id) >= COLLECTION_NAME_SIZE)
        return ops_fail(
            restore->error, KHO_ECOLLECTIONNAME,
            "--take-over cannot rename the existing collection, because %s.%u is too long "
            "for a name; rename it yourself first",
            restore->options->name, existing.id);
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last; entry++)
        rc = catalog_verify(entry, restore->options->observer, &point, restore->error);
    return rc;
}

int restore_find_chain(const struct catalog *catalog, const char *collection, uint32_t number,
                       struct point_chain *ret_chain, struct ops_error *error)
{
    const struct catalog_entry *last = catalog_find(catalog, collection, number);
    if (last == NULL)
        return ops_fail(error, KHO_ENOCOLLECTION,
                        "%s holds no %s of %s; 'kho backup %s --check' lists its points",
                        catalog->dir, number != 0 ? "such point" : "backup", collection,
                        catalog->dir);
    int rc = catalog_chain(catalog, last, ret_chain, error);
    return rc == 0 ? check_encrypted(last, ret_chain->encrypted, error) : rc;
}

int restore_run(const struct target *target, const struct restore_options *options,
                struct restore_result *ret_result, struct ops_error *error)
{
    struct restore *restore = abort_if_null(calloc(1, sizeof *restore));
    restore->options = options;
    restore->error = error;
    int rc = remote_init(&restore->remote, target, error);
    if (rc == 0)
        rc = check_before_writing(restore);
    if (rc == 0)
        rc = canceled(restore) ? fail(restore, KHO_ECANCELED) : build_collection(restore);
    if (rc == 0)
        *ret_result = restore->result;
    remote_fini(&restore->remote);
    free(restore);
    return rc;
}
