/* namesake.c: see namesake.h. */
#include "client/ops/backup/restore/namesake.h"

#include <internal/base/family.h>

#include "client/ops/cluster/collection.h"
#include "client/ops/cluster/names.h"
#include "client/ops/cluster/rules.h"
#include "client/ops/policy/policy.h"

/* Returns true if the target has no record, tombstone or entry of the data set's family. */
static bool is_unused(const struct restore_plan *plan, uint64_t dataset)
{
    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    struct collection_size size = {.records = 0};
    for (size_t i = 0; i < target->collection_count && size.records == 0 && !size.partial; i++)
        if (family_akin(target->collections[i].dataset, dataset))
            size = collection_measure(plan->remote.connection, target->collections[i].name);
    return size.records == 0 && !size.partial;
}

bool namesake_may_arrive(const struct restore_plan *plan, const char *name, uint64_t dataset)
{
    const struct kho_map target = policy_map(plan->remote.connection);
    const enum name_verdict verdict =
        kho_map_judge_name(&target, name, dataset, NAME_ARRIVES | NAME_PLANNED);
    if (verdict != NAME_NAMESAKE)
        return verdict != NAME_REFUSED;

    bool was_renamed = kho_map_has_role(&target, dataset, NAME_FORMER);
    for (size_t h = 1; !was_renamed && h < plan->inventory.head_count; h++) {
        const struct policy_source *source = plan->inventory.heads[h].source;
        struct kho_map saved;
        was_renamed = source != NULL && kho_map_decode(source->bytes, source->len, &saved) == 0 &&
                      kho_map_has_role(&saved, dataset, NAME_FORMER);
    }

    const bool is_foreign =
        plan->inventory.signed_by == NULL && rules_counts(&target).level != KHO_SECURITY_OFF;
    return !(was_renamed || is_foreign) || is_unused(plan, kho_map_name(&target, name).row.dataset);
}

/* Searches the collections of `names`, also those in the trash, for the name that `saved` has as
 * the main name of the data set's family. Returns its root, or 0. */
static uint64_t main_name_among(const struct kho_map *names, const struct kho_map *saved,
                                uint64_t dataset, char ret_name[COLLECTION_NAME_SIZE])
{
    for (uint32_t i = 0; i < names->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(names, i, &one);
        const char *name = one.former_name[0] != '\0' ? one.former_name : one.name;
        const struct name_row row = kho_map_name(saved, name).row;
        if (!name_is_internal(name) && row.role == NAME_OWN && family_is_root(row.dataset) &&
            (row.dataset == dataset || family_has_original(dataset, row.dataset))) {
            snprintf(ret_name, COLLECTION_NAME_SIZE, "%s", name);
            return row.dataset;
        }
    }
    return 0;
}

/* Finds the main name of the data set's family. Returns its root, or 0. A map has only the hash of
 * a name that none of its collections has, but the target may have that name. */
static uint64_t main_name_find(const struct restore_plan *plan, uint64_t dataset,
                               char ret_name[COLLECTION_NAME_SIZE])
{
    const struct kho_map target = policy_map(plan->remote.connection);
    uint64_t root = 0;
    for (size_t h = 1; root == 0 && h < plan->inventory.head_count; h++) {
        const struct policy_source *source = plan->inventory.heads[h].source;
        struct kho_map saved;
        if (source == NULL || kho_map_decode(source->bytes, source->len, &saved) != 0)
            continue;
        root = main_name_among(&saved, &saved, dataset, ret_name);
        if (root == 0)
            root = main_name_among(&target, &saved, dataset, ret_name);
    }
    return root;
}

uint64_t namesake_original(const struct restore_plan *plan, const char *name, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    uint64_t root = lost_erasures_root_of(inventory, dataset);

    /* A copy that another cluster has restored has got its family then. */
    const struct sighting *own = timeline_last_of(&inventory->timeline, dataset);
    const struct sighting *original = timeline_last_of(&inventory->timeline, root);
    if (own != NULL && original != NULL &&
        memcmp(own->collection.cluster, original->collection.cluster,
               sizeof own->collection.cluster) != 0)
        return dataset;

    /* Once the backup has both, its timeline decides whether one continues the other. It has
     * already done so for an original that the admin has named. */
    const bool is_named_root = name != NULL && root == dataset;
    const uint64_t successor = timeline_last_successor(&inventory->timeline, root);
    if (!is_named_root && !family_akin(successor, dataset))
        return inventory_current(inventory, successor);

    char main_name[COLLECTION_NAME_SIZE];
    if (name == NULL || !family_is_root(dataset)) {
        root = main_name_find(plan, dataset, main_name);
        if (root == 0)
            return dataset;
        name = main_name;
    }

    const struct kho_map map = policy_map(plan->remote.connection);
    const uint64_t named = kho_map_name(&map, name).row.dataset;
    const bool joins = kho_map_judge_name(&map, name, root, NAME_ARRIVES) == NAME_NAMESAKE &&
                       inventory_latest(inventory, named) == NULL &&
                       namesake_may_arrive(plan, name, root);
    return joins ? named : dataset;
}

static bool has_records_of(const struct inventory_head *head, uint64_t dataset)
{
    const struct kho_collection_info *member = policy_member(&head->policy, dataset);
    return member != NULL && member->kind != KHO_COLLECTION_LEDGER;
}

bool namesake_strands(const struct restore_plan *plan, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    if (has_records_of(&inventory->heads[0], dataset))
        return false;

    /* A cluster that has had both families side by side is restored as it was. */
    const uint64_t original = namesake_original(plan, NULL, dataset);
    for (size_t h = 1; h < inventory->head_count; h++)
        if (has_records_of(&inventory->heads[h], dataset) &&
            has_records_of(&inventory->heads[h], original))
            return false;
    return original != dataset;
}
