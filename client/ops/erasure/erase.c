/* erase.c: see erase.h.
 *
 * It checks the receipts' directory before it deletes anything. It then erases as many keys per
 * call as fit into a receipt, and stores each receipt before it goes on, even if the call has
 * failed in the end. The first error stops it. */
#include "client/ops/erasure/erase.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/ops/base/directory.h"
#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"

/* --- The keys --------------------------------------------------------------------------------- */

void erase_add_key(struct erase *erase, const void *key, size_t key_len)
{
    *ARRAY_PUSH(erase->items, erase->count) = (struct kho_item){
        .key = memcpy(abort_if_null(malloc(key_len)), key, key_len), .key_len = key_len};
}

void erase_fini(struct erase *erase)
{
    while (erase->count > 0)
        free((void *)erase->items[--erase->count].key);
    free(erase->items);
    erase->items = NULL;
}

/* For each key that is a UUID text, adds its 16 bytes as another key. If groups are erased
 * (`separator` >= 0), it skips bytes with the separator, which would select another group. */
static void add_binary_uuids(struct erase *erase, int separator)
{
    for (size_t i = 0, count = erase->count; i < count; i++) {
        char *text = abort_if_null(strndup(erase->items[i].key, erase->items[i].key_len));
        uint8_t uuid[UUID_SIZE];
        bool is_uuid = uuid_parse(text, uuid);
        if (is_uuid && separator >= 0 && memchr(uuid, separator, sizeof uuid) != NULL)
            ops_warn(erase->observer,
                     "%s is erased only as text, because its 16 bytes contain the separator "
                     "and so are not a group",
                     text);
        else if (is_uuid)
            erase_add_key(erase, uuid, sizeof uuid);
        free(text);
    }
}

/* --- Erasing ---------------------------------------------------------------------------------- */

static int explain_failure(const struct erase *erase, int status, bool has_receipt)
{
    const char *name = erase->collection;
    if (has_receipt)
        return ops_fail(erase->error, status,
                        "the keys are deleted, but some statements are missing: %s; continue "
                        "with 'kho receipt check %s --online'",
                        kho_strerror(status), erase->directory);
    switch (status) {
    case KHO_EUNSIGNED:
        return ops_fail(erase->error, status,
                        "nothing was deleted, because only the nodes of a secured "
                        "cluster can sign a receipt; see 'kho help cluster init'");
    case KHO_ENOCOLLECTION:
    case KHO_EDENIED:
        return ops_fail(erase->error, status, "%s: %s", name, ops_strerror(status));
    default:
        return ops_fail(erase->error, status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status,
                        "%s: %s; some records may have been deleted without a receipt, so run "
                        "the same command again",
                        name, ops_strerror(status == KHO_EINDOUBT ? KHO_EUNAVAILABLE : status));
    }
}

static int store_receipt(struct erase *erase, const struct kho_receipt *receipt)
{
    char *path = receipt_file_path(erase->directory, receipt);
    int status = receipt_file_write(path, receipt);
    if (status == 0)
        erase->stored(path, receipt, erase->arg);
    else
        ops_fail(erase->error, status,
                 "the keys are deleted, but %s cannot be written: %s; run the same "
                 "command again to get a receipt",
                 path, strerror(-status));
    free(path);
    return status;
}

static int part_cb(int status, const struct kho_receipt *receipt, void *arg)
{
    struct erase *erase = arg;
    int rc = receipt != NULL ? store_receipt(erase, receipt) : 0;
    return rc == 0 && status != 0 ? explain_failure(erase, status, receipt != NULL) : rc;
}

/* Erases the items, which are keys or groups. If `repeated` is not NULL, the erasure gets the
 * `part` and `parts` of that receipt (see struct kho_erasure). */
static int erase_items(struct erase *erase, bool groups, const struct kho_receipt *repeated)
{
    size_t limit = groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX;
    struct kho_erasure erasure = {.collection = erase->collection,
                                  .part = repeated != NULL ? repeated->part : 0,
                                  .parts = repeated != NULL ? repeated->parts : 1,
                                  .flags = (groups ? KHO_ERASE_GROUPS : 0u) |
                                           (erase->now ? KHO_ERASE_NOW : 0u)};
    int rc = 0;
    for (size_t at = 0; at < erase->count && rc == 0; at += limit) {
        erasure.items = erase->items + at;
        erasure.count = erase->count - at < limit ? erase->count - at : limit;
        rc = receipt_call_erase_parts(erase->connection, erasure, part_cb, erase);
    }
    return rc;
}

/* Creates the directory for receipts, and looks up the collection (all zero if it is unknown). */
static int prepare(struct erase *erase, struct kho_collection_info *ret_collection,
                   struct ops_error *error)
{
    erase->error = error;
    connection_refresh_if_missing(erase->connection, erase->collection);
    const struct kho_collection_info *found =
        connection_collection(erase->connection, erase->collection);
    *ret_collection = found != NULL ? *found : (struct kho_collection_info){0};
    int status = directory_create(erase->directory);
    if (status == 0 && access(erase->directory, R_OK | W_OK | X_OK) != 0)
        status = -errno;
    if (status != 0)
        ops_fail(error, status, "nothing was deleted, because no receipt can be stored in %s: %s",
                 erase->directory, strerror(-status));
    return status;
}

/* Refuses --group for a collection without groups, and warns if --group seems to be missing. Both
 * mistakes would erase less than the user expects. */
int erase_keys(struct erase *erase, bool groups, bool uuids, struct ops_error *error)
{
    struct kho_collection_info collection;
    KHO_ASSERT(erase->count > 0);
    int status = prepare(erase, &collection, error);
    if (status != 0)
        return status;
    bool has_groups = collection.separator >= 0;
    if (collection.id != 0 && groups && !has_groups)
        return ops_fail(erase->error, OPS_EUSAGE,
                        "the collection '%s' has no separator, so it has no groups; name each key "
                        "without --group, or see 'Replace a whole collection' in backup.md",
                        erase->collection);
    const struct kho_item *first = &erase->items[0];
    if (collection.id != 0 && !groups && has_groups &&
        memchr(first->key, collection.separator, first->key_len) == NULL)
        ops_warn(erase->observer,
                 "only the given keys are erased; add --group to erase their groups too");
    if (uuids)
        add_binary_uuids(erase, groups ? collection.separator : -1);
    return erase_items(erase, groups, NULL);
}

/* --- Repeating an erasure --------------------------------------------------------------------- */

static void add_conditional(struct erase *erase, const void *key, size_t len,
                            struct kho_version version)
{
    erase_add_key(erase, key, len);
    struct kho_item *item = &erase->items[erase->count - 1];
    item->condition = KHO_IF_NEWER;
    item->version = version;
}

/* Repeats an erasure in a copy of the collection. A record is erased if it is older than the
 * tombstone that the receipt lists for its key. Any other record in one of the receipt's groups is
 * erased if it is older than the receipt. */
static int repeat_receipt(struct erase *erase, const struct receipt_file *file, int separator)
{
    enum { COUNTER_TIME_SHIFT = 20 }; /* see struct kho_version */
    const struct kho_receipt *receipt = file->receipt;
    const struct kho_version time = {.counter = receipt->time_ms << COUNTER_TIME_SHIFT};
    const char empty_group = (char)separator;
    if (receipt->group_count > 0 && receipt->separator != separator)
        return ops_fail(erase->error, OPS_EUSAGE,
                        "%s erases groups, but the separator of '%s' differs from the original "
                        "collection's; erase the keys with --keys",
                        file->path, erase->collection);
    for (const struct kho_receipt_key *key = receipt->keys;
         key < receipt->keys + receipt->key_count; key++)
        if (!key->superseded && !key->conditional)
            add_conditional(erase, key->key, key->key_len, key->version);
    if (erase->count < receipt->key_count && receipt->group_count == 0)
        ops_warn(
            erase->observer,
            "warning: %s is skipped, because it repeats another erasure; use the original receipt",
            file->path);
    int rc = erase_items(erase, false, NULL);
    erase_fini(erase);
    for (size_t i = 0; i < receipt->group_count; i++) {
        const struct kho_receipt_key *group = &receipt->groups[i];
        if (group->key_len > 0)
            add_conditional(erase, group->key, group->key_len, time);
        else
            add_conditional(erase, &empty_group, 1, time);
    }
    if (rc == 0)
        rc = erase_items(erase, true, receipt);
    erase_fini(erase);
    return rc;
}

/* Returns true if the receipt is for the collection `source`. The signed map proves the names of
 * existing collections only. For a dropped one, the user must confirm the id (`dropped_id`). */
static bool is_of_source(const struct erase *erase, const struct receipt_file *file,
                         const char *source, uint64_t dropped_id)
{
    const struct kho_receipt *receipt = file->receipt;
    if (receipt->current_name[0] != '\0')
        return strcmp(receipt->current_name, source) == 0;
    if (strcmp(receipt->collection, source) != 0)
        return false;
    if (dropped_id != 0 && receipt->collection_id == dropped_id)
        return true;
    ops_warn(erase->observer,
             "warning: %s is skipped, because its collection has been dropped, and nothing "
             "proves that it was named '%s'; if that collection had the id %u, add "
             "--dropped %u",
             file->path, source, receipt->collection_id, receipt->collection_id);
    return false;
}

int erase_repeat(struct erase *erase, const struct erase_source *source, struct ops_error *error)
{
    const struct receipt_files *files = &source->files;
    const char *name = source->collection != NULL ? source->collection : erase->collection;
    struct kho_collection_info target;
    struct kho_cluster_info info = {0};
    KHO_ASSERT(erase->count == 0);
    int rc = prepare(erase, &target, error);
    if (rc != 0)
        return rc;
    if (target.id == 0)
        return ops_no_collection(error, erase->collection);
    kho_cluster(erase->connection->client, &info);
    size_t used = 0;
    for (size_t i = 0; i < files->count && rc == 0; i++) {
        const struct kho_receipt *receipt = files->files[i].receipt;
        bool done_here = receipt->collection_id == target.id &&
                         memcmp(receipt->cluster, info.cluster, sizeof info.cluster) == 0 &&
                         receipt->state == KHO_RECEIPT_COMPLETE;
        if (done_here || !is_of_source(erase, &files->files[i], name, source->dropped_id))
            continue;
        used++;
        rc = repeat_receipt(erase, &files->files[i], target.separator);
    }
    if (used == 0)
        return ops_fail(
            erase->error, OPS_EUSAGE,
            "%s has no receipt to repeat for a collection named '%s'; either they are complete in "
            "this cluster, or the original collection needs to be named with --source",
            source->path, name);
    return rc;
}

/* Returns true if a majority of the nodes has signed. One signer alone could be compromised. */
static bool majority_has_signed(const struct kho_receipt *receipt)
{
    size_t nodes = 0, signers = 0;
    for (size_t i = 0; i < receipt->node_count; i++) {
        nodes += receipt->nodes[i].wait != KHO_WAIT_LOST_DIRECTORY;
        signers += receipt->nodes[i].time_ms != 0;
    }
    return signers > nodes / 2;
}

int erase_source_load(struct erase_source *source, const char *ca_file, struct ops_error *error)
{
    int status = receipt_files_require(&source->files, source->path, ca_file, error);
    for (size_t i = 0; i < source->files.count && status == 0; i++) {
        const struct receipt_file *file = &source->files.files[i];
        status = receipt_file_check(file, error);
        if (status == 0 && file->receipt->collection[0] != '\0' &&
            !majority_has_signed(file->receipt))
            return ops_fail(error, KHO_ERECEIPT,
                            "too few nodes have signed %s, so it may be forged; if it is genuine, "
                            "repeat the original 'kho erase', which also deletes newer records",
                            file->path);
    }
    return status;
}

/* --- Advancing a receipt ---------------------------------------------------------------------- */

bool receipt_collection_is_dropped(const struct kho_receipt *receipt)
{
    return receipt != NULL && receipt->collection[0] != '\0' && receipt->current_name[0] == '\0';
}

static const char *advance_strerror(int status, unsigned flags, const struct kho_receipt *receipt)
{
    if (status == KHO_ECLUSTER)
        return "it is from another cluster; give that cluster's address with --cluster";
    if (status == KHO_EDENIED && receipt_collection_is_dropped(receipt))
        return "its collection has been dropped, so no grant applies any more; ask an admin to "
               "run this command";
    if (status == KHO_EDENIED && (flags & KHO_ERASE_NOW) != 0)
        return "--now needs an admin's certificate; with the right 'erase', use --online";
    if (status == KHO_ERECEIPT)
        return "too few of the current nodes have signed it, so it may be forged; if it is "
               "genuine, "
               "repeat it with 'kho erase --from-receipt'";
    if (status == -E2BIG)
        return "its groups have more keys than fit into it; run 'kho erase' again";
    return kho_strerror(status);
}

int erase_advance(struct connection *connection, const struct receipt_file *file, unsigned flags,
                  struct receipt_call *call, struct ops_error *error)
{
    int status = receipt_call_advance(connection, file->receipt, flags, call);
    int written = call->updated ? receipt_file_write(file->path, call->receipt) : 0;
    if (written != 0) {
        call->updated = false;
        return ops_fail(error, written, "cannot write %s: %s", file->path, strerror(-written));
    }
    if (status != 0)
        ops_fail(error, status, "cannot advance %s: %s", file->path,
                 advance_strerror(status, flags, call->receipt));
    return status;
}
