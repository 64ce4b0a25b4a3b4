/* namesake.c: see namesake.h. */
#include "client/tools/ops/backup/restore/namesake.h"

#include <internal/base/family.h>

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/policy/policy.h"

/* Decodes the map of a cluster in the backup. Returns false if it has none. */
static bool saved_map(const struct inventory_head *head, struct kho_map *ret_map)
{
    return head->source != NULL &&
           kho_map_decode(head->source->bytes, head->source->len, ret_map) == 0;
}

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
        struct kho_map saved;
        was_renamed = saved_map(&plan->inventory.heads[h], &saved) &&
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
 * a name that none of its collections has, but another cluster may have that name. */
static uint64_t main_name_find(const struct restore_plan *plan, uint64_t dataset,
                               char ret_name[COLLECTION_NAME_SIZE])
{
    const struct inventory *inventory = &plan->inventory;
    const struct kho_map target = policy_map(plan->remote.connection);
    struct kho_map saved, other;
    uint64_t root = 0;
    for (size_t h = 1; root == 0 && h < inventory->head_count; h++) {
        if (!saved_map(&inventory->heads[h], &saved))
            continue;
        root = main_name_among(&target, &saved, dataset, ret_name);
        for (size_t k = 1; root == 0 && k < inventory->head_count; k++)
            if (saved_map(&inventory->heads[k], &other))
                root = main_name_among(&other, &saved, dataset, ret_name);
    }
    return root;
}

static bool has_records_of(const struct inventory_head *head, uint64_t dataset)
{
    const struct kho_collection_info *member = policy_member(&head->policy, dataset);
    return member != NULL && member->kind != KHO_COLLECTION_LEDGER;
}

/* Returns true if the target or a cluster in the backup has both data sets side by side. */
static bool have_coexisted(const struct inventory *inventory, uint64_t one, uint64_t other)
{
    for (size_t h = 0; h < inventory->head_count; h++)
        if (has_records_of(&inventory->heads[h], one) &&
            has_records_of(&inventory->heads[h], other))
            return true;
    return false;
}

/* Returns the root that continues the data set's family in the backup, or else `dataset`. */
static uint64_t heir_in_backup(const struct restore_plan *plan, const struct timeline *timeline,
                               uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    uint64_t root = lost_erasures_root_of(inventory, dataset);
    if (policy_current(&inventory->heads[0].policy, root) != NULL)
        return dataset;

    const struct sighting *own = timeline_last_of(timeline, dataset);
    const struct sighting *original = timeline_last_of(timeline, root);
    uint64_t heir = inventory_current(inventory, timeline_last_successor(timeline, root));

    /* The timeline lacks an original that was gone before the first backup. */
    char name[COLLECTION_NAME_SIZE];
    root = original == NULL ? main_name_find(plan, dataset, name) : 0;
    for (size_t h = inventory->head_count - 1; root != 0 && h > 0; h--) {
        struct kho_map saved;
        if (saved_map(&inventory->heads[h], &saved) &&
            kho_map_judge_name(&saved, name, root, NAME_ARRIVES) == NAME_NAMESAKE)
            heir = kho_map_name(&saved, name).row.dataset;
    }

    /* An admin may have restored the copy beside the heir, and have declared them unrelated. */
    const bool has_moved = own != NULL && original != NULL &&
                           memcmp(own->collection.cluster, original->collection.cluster,
                                  sizeof own->collection.cluster) != 0;
    return family_akin(heir, dataset) || (has_moved && have_coexisted(inventory, dataset, heir))
               ? dataset
               : heir;
}

/* Returns the target's namesake of the data set's original, or else `dataset`. `name` is the
 * original's name, or NULL. */
static uint64_t heir_in_target(const struct restore_plan *plan, const char *name, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    char main_name[COLLECTION_NAME_SIZE];
    const uint64_t root = name != NULL ? dataset : main_name_find(plan, dataset, main_name);
    if (root == 0)
        return dataset;
    name = name != NULL ? name : main_name;

    /* Once the backup has both, its timeline decides whether one continues the other. */
    const struct kho_map map = policy_map(plan->remote.connection);
    const uint64_t named = kho_map_name(&map, name).row.dataset;
    const bool is_decided = inventory_latest(inventory, named) != NULL &&
                            timeline_last_of(&inventory->timeline, root) != NULL;
    const bool joins = !is_decided &&
                       kho_map_judge_name(&map, name, root, NAME_ARRIVES) == NAME_NAMESAKE &&
                       namesake_may_arrive(plan, name, root);
    return joins ? named : dataset;
}

uint64_t namesake_original(const struct restore_plan *plan, const char *name, uint64_t dataset)
{
    /* For an original, selection_dataset() has already followed the timeline. */
    if (family_is_root(dataset))
        return heir_in_target(plan, name, dataset);
    return heir_in_target(plan, NULL, heir_in_backup(plan, &plan->inventory.timeline, dataset));
}

bool namesake_strands(const struct restore_plan *plan, uint64_t dataset)
{
    const struct inventory *inventory = &plan->inventory;
    if (has_records_of(&inventory->heads[0], dataset))
        return false;

    /* An admin declares two collections unrelated only for a copy under a new name. */
    struct timeline timeline = inventory->timeline;
    timeline.parts_lost = false;
    const uint64_t heir = heir_in_target(plan, NULL, heir_in_backup(plan, &timeline, dataset));

    /* A cluster that has had both families side by side is restored as it was. */
    return heir != dataset && !have_coexisted(inventory, dataset, heir);
}
