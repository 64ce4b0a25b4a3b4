/* erase.c: see erase.h.
 *
 * It checks the receipts' directory before it deletes anything. It then erases as many keys per
 * call as fit into a receipt, and stores each receipt before it goes on, even if the call has
 * failed in the end. The first error stops it. */
#include "client/tools/ops/erasure/erase.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/family.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/key_form.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/cluster/trash.h"
#include "client/tools/ops/erasure/absence.h"
#include "client/tools/ops/erasure/walk.h"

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
 * (`separator` >= 0), bytes with the separator would select another group, and go to `strays`. */
static void add_binary_uuids(struct erase *erase, int separator, struct erase *strays)
{
    for (size_t i = 0, count = erase->count; i < count; i++) {
        const struct kho_item item = erase->items[i];
        uint8_t uuid[UUID_SIZE];
        if (key_binary_form(item.key, item.key_len, separator, uuid))
            erase_add_key(erase, uuid, sizeof uuid);
        else if (key_stray_form(item.key, item.key_len, separator, uuid))
            erase_add_key(strays, uuid, sizeof uuid);
    }
}

struct look_up {
    bool *found; /* the element of the next result */
    struct waited_status waited;
};

static void stat_cb(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct look_up *look_up = arg;
    int status = 0;
    for (size_t i = 0; i < count; i++) {
        const bool absent = results[i].status == KHO_ENOTFOUND;
        *look_up->found++ = results[i].status == 0 || (absent && results[i].version.counter != 0);
        status = status != 0 || absent ? status : results[i].status;
    }
    waited_status_cb(client, status, &look_up->waited);
}

static void member_cb(void *found, const struct kho_result *record)
{
    (void)record;
    *(bool *)found = true;
}

int erase_look_up(const struct erase *erase, bool groups, const struct kho_item *keys, size_t count,
                  bool *ret_found)
{
    struct connection *connection = erase->connection;
    struct look_up look_up = {0};
    look_up.found = ret_found;
    int rc = 0;
    for (size_t i = 0; groups && rc == 0 && i < count; i++) {
        struct walk walk = {.visit = member_cb,
                            .arg = &ret_found[i],
                            .group = &keys[i],
                            .as_eraser = true,
                            .records_max = 1};
        rc = walk_list(&walk, connection, erase->collection);
    }

    for (size_t at = 0; !groups && rc == 0 && at < count; at += KHO_RECEIPT_KEYS_MAX) {
        rc = kho_stat(connection->client, erase->collection, keys + at,
                      kho_min(count - at, KHO_RECEIPT_KEYS_MAX), 0, stat_cb, &look_up, NULL);
        rc = connection_await(connection, rc, &look_up.waited);
    }
    return rc;
}

/* --- Erasing ---------------------------------------------------------------------------------- */

/* Returns the collection with the erasure's name, or the last one in the trash, or NULL. */
static const struct kho_collection_info *collection_meant(const struct erase *erase)
{
    const struct kho_collection_info *found =
        connection_collection(erase->connection, erase->collection);
    struct kho_map_collection dropped;
    if (found == NULL && trash_find(erase->connection, erase->collection, &dropped))
        return connection_collection(erase->connection, dropped.name);
    return found;
}

/* Adds to a failure the commands that remove the relatives in its way: the unfinished ones for
 * -EBUSY, and otherwise those with another separator. Returns the failure's status. */
static int name_obstacles(const struct erase *erase)
{
    const struct kho_collection_info *own = collection_meant(erase);
    const bool is_busy = erase->error->status == -EBUSY;
    struct kho_cluster_info info = {0};
    (void)kho_cluster(erase->connection->client, &info);
    for (size_t i = 0; own != NULL && i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        const bool is_trashed = one->state == KHO_COLLECTION_TRASHED;
        const char *dashes = shell_dashes(one->name);
        if (!family_same(one->dataset, own->dataset) ||
            (one->kind != KHO_COLLECTION_ORDINARY && !is_trashed))
            continue;

        if (is_busy && one->state == KHO_COLLECTION_FILLING)
            ops_detail(
                erase->error,
                "if nobody continues that restore, ask an admin to run 'kho collection drop %s%s'",
                dashes, one->name);
        else if (!is_busy && one->separator != own->separator)
            ops_detail(erase->error, "to delete that copy, an admin runs 'kho %s %s%s'",
                       is_trashed ? "trash empty" : "collection drop --permanent", dashes,
                       one->name);
    }
    return erase->error->status;
}

/* Says how to reach the backups of a collection that the cluster lacks. */
static int explain_missing(const struct erase *erase)
{
    const char *name = erase->collection;
    struct kho_map map;
    struct kho_map_collection relative;
    ops_fail(erase->error, KHO_ENOCOLLECTION, "%s: %s", name, ops_strerror(KHO_ENOCOLLECTION));
    if (topology_map(erase->connection->client, &map) && names_find_relative(&map, name, &relative))
        ops_detail(erase->error, "erase in its relative '%s', which reaches the backups of both",
                   relative.state == KHO_COLLECTION_TRASHED ? relative.former_name : relative.name);
    else
        ops_detail(erase->error,
                   "if only backups have it, ask an admin to run 'kho collection create %s%s' with "
                   "its former "
                   "--separator, and then erase in that with --accept-absent",
                   shell_dashes(name), name);
    return KHO_ENOCOLLECTION;
}

static int explain_failure(const struct erase *erase, int status, bool has_receipt)
{
    const char *name = erase->collection;
    if (has_receipt)
        return ops_fail(erase->error, status,
                        "the keys are deleted, but some statements are missing: %s; continue "
                        "with 'kho receipt advance %s'",
                        kho_strerror(status), shell_path(erase->directory).text);

    switch (status) {
    case KHO_EUNSIGNED:
        return ops_fail(erase->error, status,
                        "nothing was deleted, because only the nodes of a secured "
                        "cluster can sign a receipt; see 'kho help cluster init'");
    case -EXDEV:
        ops_fail(erase->error, OPS_EFAILED,
                 "nothing was deleted, because '%s' has a copy with another separator, in "
                 "which its groups cannot be found; name each key without --group, or ask "
                 "an admin to drop that copy and remove it from the trash",
                 name);
        return name_obstacles(erase);
    case KHO_EHELD:
    case KHO_ELOCKED:
        return ops_fail(erase->error, status, "cannot erase in '%s': %s", name,
                        kho_denial(erase->connection->client));
    case -EBUSY:
        ops_fail(erase->error, status,
                 "%s: the records are deleted without a receipt, because a restore is "
                 "unfinished; run the same command after it",
                 name);
        return name_obstacles(erase);
    case KHO_EQUOTA:
        return ops_fail(erase->error, status,
                        "%s: records may have been deleted without a receipt, because erasures "
                        "have used up their share of the nodes' memory; ask an admin to run this "
                        "command, or to raise the nodes' --memory",
                        name);
    case KHO_EDENIED:
        /* The cause need not be a missing right. The caller adds it from kho_denial(). */
        return ops_fail(erase->error, status, "cannot erase in '%s': access denied", name);
    case KHO_ENOCOLLECTION:
        return explain_missing(erase);
    default:
        /* An erasure can simply be repeated, so a write in doubt needs no advice of its own. */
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

/* Erases the items, which are keys or groups. */
static int erase_items(struct erase *erase, bool groups, bool accept_absent)
{
    size_t limit = groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX;
    struct kho_erasure erasure = {.collection = erase->collection,
                                  .flags = (groups ? KHO_ERASE_GROUPS : 0u) |
                                           (erase->now ? KHO_ERASE_NOW : 0u) |
                                           (accept_absent ? KHO_ERASE_ACCEPT_ABSENT : 0u)};

    int rc = 0;
    for (size_t at = 0; at < erase->count && rc == 0; at += limit) {
        erasure.items = erase->items + at;
        erasure.count = erase->count - at < limit ? erase->count - at : limit;
        rc = receipt_call_erase_parts(erase->connection, erasure, part_cb, erase);
        if (rc != 0 && at > 0)
            ops_detail(erase->error, "the first %zu %s are already erased, and have their receipts",
                       at, groups ? "groups" : "keys");
    }
    return rc;
}

/* Creates the directory for receipts, and looks up the collection (all zero if it is unknown). */
static int prepare(struct erase *erase, struct kho_collection_info *ret_collection,
                   struct ops_error *error)
{
    erase->error = error;
    connection_refresh_if_missing(erase->connection, erase->collection);
    const struct kho_collection_info *found = collection_meant(erase);
    *ret_collection = found != NULL ? *found : (struct kho_collection_info){0};

    /* Check the directory first, because a deletion cannot be taken back if its receipt is lost. */
    int status = directory_create(erase->directory);
    if (status == 0 && access(erase->directory, R_OK | W_OK | X_OK) != 0)
        status = -errno;
    if (status != 0)
        ops_fail(error, status, "nothing was deleted, because no receipt can be stored in %s: %s",
                 erase->directory, strerror(-status));
    return status;
}

/* Refuses groups that would erase less or more than the user expects. Objects with the default
 * separator have no groups, and a key such as a folder's name would select its whole group. */
static int check_groups(const struct erase *erase, const struct kho_collection_info *collection)
{
    if (collection->separator < 0 || (collection->objects && collection->separator == 0))
        return ops_fail(erase->error, OPS_EUSAGE,
                        "the collection '%s' has no separator, so it has no groups; name each key "
                        "without --group, or see 'Replace a whole collection' in records.md",
                        erase->collection);

    for (size_t i = 0; i < erase->count; i++) {
        const char *key = erase->items[i].key;
        size_t len = erase->items[i].key_len;
        const char *separator = memchr(key, collection->separator, len);
        if (separator != NULL && separator + 1 < key + len)
            return ops_fail(erase->error, OPS_EUSAGE,
                            "nothing was deleted, because '%.*s' is only a part of the group "
                            "'%.*s'; name that group, or name each key without --group",
                            (int)len, key, (int)(separator - key), key);
    }
    return 0;
}

/* Returns true if a key looks like the name of a group, which check_groups() would accept. */
static bool may_name_group(const struct erase *erase, int separator)
{
    for (size_t i = 0; i < erase->count; i++)
        if (memchr(erase->items[i].key, separator, kho_max(erase->items[i].key_len, 1) - 1) == NULL)
            return true;
    return false;
}

int erase_keys(struct erase *erase, bool groups, bool uuids, struct ops_error *error)
{
    struct kho_collection_info collection;
    KHO_ASSERT(erase->count > 0);
    int status = reserved_check(erase->collection, error);
    if (status == 0)
        status = prepare(erase, &collection, error);

    /* The id is 0 if the map lacks the collection. The erasure itself then reports that. */
    if (status == 0 && groups && collection.id != 0)
        status = check_groups(erase, &collection);
    if (status != 0)
        return status;

    /* A single call checks its own keys. Its refusal is examined below, to name all of them. */
    const size_t limit = groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX;
    const bool may_mean_groups = collection.id != 0 && !groups && collection.separator > 0 &&
                                 may_name_group(erase, collection.separator);
    if (!erase->accept_absent && !uuids && erase->count <= limit && !may_mean_groups) {
        status = erase_items(erase, groups, false);
        if (status != KHO_ENOTFOUND)
            return status;
    }

    const int separator = groups ? collection.separator : -1;
    const struct absence_search search = {.erase = erase,
                                          .dataset = collection.dataset,
                                          .groups = groups,
                                          .uuids = uuids,
                                          .separator = separator};
    status = erase->accept_absent ? 0 : absence_check(&search, error);
    if (status == KHO_ENOTFOUND && may_mean_groups)
        ops_detail(error, "to erase all records of a group, add --group");
    if (status != 0)
        return status == KHO_ENOTFOUND ? status : explain_failure(erase, status, false);

    if (may_mean_groups)
        ops_warn(erase->observer,
                 "only the given keys are erased; add --group to erase their groups too");

    struct erase strays = *erase;
    strays.items = NULL;
    strays.count = 0;
    if (uuids)
        add_binary_uuids(erase, separator, &strays);

    status = erase_items(erase, groups, true);
    if (status == 0 && (status = erase_items(&strays, false, true)) != 0)
        ops_detail(error, "this concerns only the keys that are the 16 bytes of a UUID; the groups "
                          "are already erased, and have their receipts");
    erase_fini(&strays);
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
        return "--now needs an admin's certificate; with the right 'erase', omit --now";
    if (status == KHO_ERECEIPT)
        return "too few of the current nodes have signed it, or the ledger lacks its erasure, so "
               "it may be forged or distrusted; if it is genuine, run the original 'kho erase' "
               "again, and remove this receipt";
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
