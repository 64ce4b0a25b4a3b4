/* handover.c: see handover.h.
 *
 * Failure: a directory in which no policy can be read has no known owner, and succession.h decides
 * alone. A check of the erasures that fails stays due. */
#include "client/tools/ops/backup/create/handover.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "client/tools/ops/backup/repository/inventory.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/state_file.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/other_site.h"
#include "client/tools/ops/policy/policy.h"

/* This state file exists while the check is due. It has the time of the handover. */
#define DUE_FILE "handover"

/* --- The owner -------------------------------------------------------------------------------- */

/* Returns the owner's newest point, which has its latest addresses. Returns NULL if the directory
 * has no known owner, or belongs to `cluster`. */
static const struct catalog_entry *find_other_owner(const struct catalog *catalog,
                                                    const uint8_t cluster[16])
{
    const struct catalog_entry *newest = nullptr;
    struct point owner;
    for (size_t i = catalog->count; newest == nullptr && i-- > 0;)
        if (strcmp(catalog->entries[i].collection, POLICY_POINTS) == 0 &&
            catalog_header(&catalog->entries[i], &owner, nullptr) == 0)
            newest = &catalog->entries[i];
    if (newest == nullptr || memcmp(owner.cluster, cluster, sizeof owner.cluster) == 0)
        return nullptr;

    for (size_t i = 0; i < catalog->count; i++) {
        const struct catalog_entry *entry = &catalog->entries[i];
        struct point point;
        if (entry == catalog_find(catalog, entry->collection, 0) &&
            catalog_header(entry, &point, nullptr) == 0 && point.started_ms > owner.started_ms &&
            memcmp(point.cluster, owner.cluster, sizeof point.cluster) == 0) {
            owner = point;
            newest = entry;
        }
    }
    return newest;
}

static bool is_users_collection(const struct kho_collection_info *one)
{
    return one->kind == KHO_COLLECTION_ORDINARY && collection_in_use(one) &&
           !collection_is_reserved(one->name);
}

/* Returns a collection of the directory that keeps the owner in service, or NULL. A failover fences
 * only the mirrored collections, so the others do not count after one. */
static const char *find_in_service(const struct catalog *catalog, const struct kho_policy *owner,
                                   const struct kho_policy *successor)
{
    const char *unshared = nullptr;
    bool has_failed_over = false;
    for (size_t i = 0; i < owner->collection_count; i++) {
        const struct kho_collection_info *one = &owner->collections[i];
        if (!is_users_collection(one) || catalog_find(catalog, one->name, 0) == nullptr)
            continue;

        if (one->fenced || one->state == KHO_COLLECTION_MIRRORED)
            has_failed_over = true;
        else if (policy_collection(successor, one->name) != nullptr ||
                 policy_current(successor, one->dataset) != nullptr)
            return one->name;
        else
            unshared = one->name;
    }
    return has_failed_over ? nullptr : unshared;
}

/* Returns true if the owner has a collection that is fenced or a mirror's copy. */
static bool has_stepped_down(const struct kho_policy *owner)
{
    for (size_t i = 0; i < owner->collection_count; i++)
        if (owner->collections[i].fenced || owner->collections[i].state == KHO_COLLECTION_MIRRORED)
            return true;
    return false;
}

static int judge_owner(const struct catalog *catalog, const struct connection *connection,
                       const struct kho_policy *policy, const struct kho_map *saved, bool is_lost,
                       struct ops_error *error)
{
    char *seeds = other_site_seeds(saved);
    struct kho_policy owner = {0};
    struct ops_error failure;
    const int status = other_site_ask(connection, saved->cluster, seeds, &owner, &failure);
    const char *in_service = find_in_service(catalog, &owner, policy);

    int rc = 0;
    if (in_service != nullptr) {
        rc = ops_fail(error, OPS_EFOREIGN,
                      "nothing was backed up, because %s belongs to another cluster, which has %s "
                      "in service",
                      catalog->dir, in_service);
        ops_detail(error, "if this is a test cluster, back it up to another directory");
        ops_detail(error, "if it replaces that cluster, first run 'kho cluster fence --cluster %s'",
                   shell_word(seeds).text);
    } else if (!is_lost && !has_stepped_down(&owner)) {
        /* An owner that has dropped its collections may be about to restore them. */
        rc = ops_fail(error, OPS_EFOREIGN,
                      "nothing was backed up, because %s belongs to another cluster, which %s",
                      catalog->dir,
                      status != 0 ? "cannot be asked whether it is in service" : "is not fenced");
        if (status != 0)
            ops_detail(error, "%s", failure.message);
        ops_detail(error, "if this is a test cluster, back it up to another directory");
        ops_detail(error,
                   "if that cluster is lost, run 'kho backup create %s --accept-new' once, with "
                   "the backup's key",
                   shell_path(catalog->dir).text);
    }

    policy_fini(&owner);
    free(seeds);
    return rc;
}

int handover_check(const struct catalog *catalog, struct remote *remote,
                   const struct kho_policy *policy, bool is_lost, struct ops_error *error)
{
    const struct kho_map own = policy_map(remote->connection);
    const struct catalog_entry *newest = find_other_owner(catalog, own.cluster);
    if (newest == nullptr)
        return 0;

    struct catalog_file file;
    struct kho_map saved;
    int rc = catalog_file_open(&file, newest, error);
    if (rc == 0) {
        rc = kho_map_decode(file.reader.map.bytes, file.reader.map.len, &saved);
        if (rc != 0)
            ops_fail(error, rc, "cannot read the map in %s: %s", newest->path, ops_strerror(rc));
    }

    /* An owner that has written a point since the declaration has returned. */
    if (rc == 0 && !is_lost)
        is_lost = remote_declared_lost_ms(remote, saved.cluster) > file.reader.point.started_ms;
    if (rc == 0)
        rc = judge_owner(catalog, remote->connection, policy, &saved, is_lost, error);
    catalog_file_close(&file);
    return rc;
}

/* --- The erasures ----------------------------------------------------------------------------- */

int handover_begin(const struct catalog *catalog, const uint8_t cluster[16],
                   struct ops_error *error)
{
    if (find_other_owner(catalog, cluster) == nullptr)
        return 0;

    char *path = ops_format("%s/" DUE_FILE, catalog->dir);
    const int rc = state_file_write(path, &(uint64_t){wall_clock_ms()}, 1);
    if (rc != 0)
        ops_fail(error, rc, "cannot write %s: %s", path, kho_strerror(rc));
    free(path);
    return rc;
}

/* Returns 1 if the directory has an erasure of the data set that the cluster lacks, 0 if it has
 * none, or an error. */
static int lacks_erasures(const struct inventory *inventory, struct connection *connection,
                          uint64_t dataset, struct ops_error *error)
{
    struct ledger saved = {.date_ms = connection_date_ms(connection)};
    int rc = inventory_load_ledger(inventory, dataset, &saved, error);
    if (rc == 0 && saved.count > 0)
        rc = ledger_adds_to(&saved, connection, dataset, error);
    ledger_fini(&saved);

    /* A service backs up nothing of a collection whose ledger it may not read. */
    return rc == KHO_EDENIED ? 0 : rc;
}

const char *handover_check_erasures(const char *dir, const struct keyring *keyring,
                                    struct connection *connection,
                                    const struct ops_observer *observer)
{
    char *path = ops_format("%s/" DUE_FILE, dir);
    if (access(path, F_OK) != 0 && errno == ENOENT) {
        free(path);
        return "";
    }

    struct inventory inventory;
    struct ops_error error;
    int rc = inventory_init(&inventory, dir, keyring, false, nullptr, &error);
    if (rc == 0)
        rc = inventory_judge(&inventory, connection, true, &error);

    /* What no point has saved cannot be compared. A restore refuses such a ledger. */
    inventory.accepts_lost_files = true;
    for (size_t i = 0; rc == 0 && i < inventory.heads[0].policy.collection_count; i++) {
        const struct kho_collection_info *one = &inventory.heads[0].policy.collections[i];
        if (is_users_collection(one))
            rc = lacks_erasures(&inventory, connection, one->dataset, &error);
        if (rc > 0)
            ops_incomplete(observer,
                           "warning: %s has erasures of %s that this cluster lacks, so it may "
                           "serve erased records; to apply them, run 'kho restore %s'",
                           dir, one->name, shell_path(dir).text);
    }

    if (rc < 0)
        ops_incomplete(observer, "warning: this cluster may lack erasures that %s has: %s", dir,
                       error.message);
    else if (rc == 0)
        (void)unlink(path); /* otherwise the next backup repeats the check */

    inventory_fini(&inventory);
    free(path);
    if (rc < 0)
        return "its erasures could not be compared with the cluster's";
    return rc > 0 ? "the cluster lacks saved erasures; run 'kho restore DIR'" : "";
}
