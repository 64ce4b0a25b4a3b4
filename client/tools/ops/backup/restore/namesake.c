/* namesake.c: see namesake.h. */
#include "client/tools/ops/backup/restore/namesake.h"

#include <internal/base/family.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/identity/sightings.h"
#include "client/tools/ops/policy/policy.h"

struct namesakes {
    struct datasets all; /* the target's come first; the caller frees them */
    bool is_used;        /* one of them has records, tombstones or erasures */
    bool is_used_here;   /* the target has those */
    uint64_t records;    /* of the first one that is used */
    uint64_t replaced;   /* the one whose place the collection would take, or 0 */
};

/* Returns the number of changes in the points from the last full one up to `last`. */
static uint64_t saved_changes(const struct inventory *inventory, const struct catalog_entry *last)
{
    uint64_t count = inventory_point(inventory, last)->header.records;
    while (!last->full && last > inventory->catalog.entries)
        count += inventory_point(inventory, --last)->header.records;
    return count;
}

static void note(struct namesakes *found, const struct restore_plan *plan, bool is_here,
                 uint64_t dataset)
{
    /* A collection that the target lacks is not known to be empty, whatever its points have. */
    struct collection_size size = {.partial = true};
    const struct catalog_entry *latest = inventory_latest(&plan->inventory, dataset);
    if (is_here)
        size = names_measure_family(plan->remote.connection, dataset);
    else if (latest != NULL)
        size.records = saved_changes(&plan->inventory, latest);

    const bool is_used = size.records > 0 || size.partial;
    if (!found->is_used)
        found->records = size.records;
    found->is_used |= is_used;
    found->is_used_here |= is_used && is_here;
    dataset_note(&found->all, dataset);
}

static void main_name_cb(struct name_row row, bool in_use, void *ret_hash)
{
    (void)in_use;
    if (row.role == NAME_OWN && family_is_root(row.dataset))
        *(uint64_t *)ret_hash = row.hash;
}

/* Returns true if the policy has a collection or a hold of the data set's family. */
static bool has_family(const struct kho_policy *policy, uint64_t dataset)
{
    for (size_t i = 0; i < policy->collection_count; i++)
        if (policy->collections[i].kind != KHO_COLLECTION_LEDGER &&
            family_akin(policy->collections[i].dataset, dataset))
            return true;
    return false;
}

/* `name` is the one that the collection has in `saved`, or NULL if it gets another. The search ends
 * at a cluster that has the data set's family, because the question has been answered there. */
static struct namesakes namesakes_find(const struct restore_plan *plan,
                                       const struct policy_source *saved, const char *name,
                                       uint64_t dataset)
{
    struct namesakes found = {.is_used = false};
    struct kho_map map = policy_map(plan->remote.connection);
    if (name != NULL &&
        kho_map_judge_name(&map, name, dataset, NAME_ARRIVES | NAME_PLANNED) == NAME_NAMESAKE) {
        found.replaced = kho_map_name(&map, name).row.dataset;
        note(&found, plan, true, found.replaced);
    }

    uint64_t hash = 0;
    if (kho_map_decode(saved->bytes, saved->len, &map) == 0)
        kho_map_names(&map, dataset, main_name_cb, &hash);

    for (size_t h = 0; hash != 0 && h < plan->inventory.head_count; h++) {
        const struct inventory_head *head = &plan->inventory.heads[h];
        if (has_family(&head->policy, dataset))
            break;

        map = restore_head_map(plan, head);
        const struct name_owner owner = kho_map_hashed_name(&map, hash);
        if (owner.is_known && !family_akin(owner.row.dataset, dataset) &&
            family_is_root(owner.row.dataset) && owner.row.dataset != found.replaced)
            note(&found, plan, h == 0 && has_family(&head->policy, owner.row.dataset),
                 owner.row.dataset);
        if (memcmp(head->cluster, saved->cluster, sizeof head->cluster) == 0)
            break;
    }
    return found;
}

bool namesake_blocks(const struct restore_plan *plan, const struct policy_source *saved,
                     const struct kho_collection_info *listed)
{
    const bool is_original =
        listed->kind == KHO_COLLECTION_ORDINARY && family_is_root(listed->dataset);
    const struct namesakes found =
        namesakes_find(plan, saved, is_original ? listed->name : NULL, listed->dataset);
    free(found.all.ids);

    /* Only an original takes an empty namesake into its family. */
    return is_original ? found.is_used : found.all.count > 0;
}

static int refuse(const struct restore_plan *plan, const struct namesakes *found,
                  struct ops_error *error)
{
    const struct point_chain *chain = &plan->items[0].chain;
    const char *name = plan->options->name;
    const uint64_t saved = saved_changes(&plan->inventory, chain->last);
    struct small_text ours, theirs;
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because point %u of %s (%s record%s) is unrelated to another "
             "collection that has "
             "had its %sname (%s record%s%s); both counts include deletions",
             chain->point.number, chain->point.collection, human_count(saved, &ours), plural(saved),
             family_is_root(chain->point.dataset) ? "" : "original's ",
             human_count(found->records, &theirs), plural(found->records),
             found->is_used && !found->is_used_here ? " in the backup" : " in this cluster");
    ops_detail(
        error,
        "if both are about the same people, add --same-people, so that they share their erasures");
    ops_detail(error, "if they are not, add --unrelated%s",
               found->replaced != 0 ? " and --as with a new name" : "");
    if (found->replaced != 0 && !plan->options->keys_only)
        ops_detail(error,
                   "to restore it under its own name then, first rename this cluster's, and run "
                   "'kho trash forget %s%s'",
                   shell_dashes(name), name);
    return OPS_EUSAGE;
}

int namesake_settle(struct restore_plan *plan, uint64_t dataset, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct inventory *inventory = &plan->inventory;
    const size_t source = inventory_point(inventory, plan->items[0].chain.last)->source;
    const bool keeps_name = strcmp(options->name, options->collection) == 0;
    const struct namesakes found = namesakes_find(plan, &inventory->sources[source],
                                                  keeps_name ? options->name : NULL, dataset);

    /* A copy that joins another family loses its grants, so that needs a decision too. */
    const bool is_open =
        found.is_used || (found.all.count > 0 && keeps_name && !family_is_root(dataset));
    if (options->same_people || (!is_open && !options->unrelated)) {
        plan->namesakes = found.all;
        return 0;
    }

    free(found.all.ids);
    return options->unrelated && !(found.replaced != 0 && found.is_used_here)
               ? 0
               : refuse(plan, &found, error);
}
