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
    uint64_t replaced;   /* the one whose place the collection would take, or 0 */
    bool is_used;        /* that one may have records or erasures */
};

static void main_name_cb(struct name_row row, bool, void *ret_hash)
{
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
    struct namesakes found = {};
    struct kho_map map = policy_map(plan->remote.connection);
    if (name != NULL &&
        kho_map_judge_name(&map, name, dataset, NAME_ARRIVES | NAME_PLANNED) == NAME_NAMESAKE) {
        found.replaced = kho_map_name(&map, name).row.dataset;
        const struct collection_size size =
            names_measure_family(plan->remote.connection, found.replaced);
        found.is_used = size.records > 0 || size.partial;
        dataset_note(&found.all, found.replaced);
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
            family_is_root(owner.row.dataset))
            dataset_note(&found.all, owner.row.dataset);
        if (memcmp(head->cluster, saved->cluster, sizeof head->cluster) == 0)
            break;
    }
    return found;
}

static bool needs_decision(const struct namesakes *found)
{
    return found->is_used || found->all.count > (found->replaced != 0 ? 1 : 0);
}

bool namesake_blocks(const struct restore_plan *plan, const struct policy_source *saved,
                     const struct kho_collection_info *listed)
{
    const char *name = listed->kind == KHO_COLLECTION_ORDINARY ? listed->name : NULL;
    const struct namesakes found = namesakes_find(plan, saved, name, listed->dataset);
    free(found.all.ids);
    return needs_decision(&found);
}

int namesake_settle(struct restore_plan *plan, uint64_t dataset, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct point_chain *chain = &plan->items[0].chain;
    const size_t source = inventory_point(&plan->inventory, chain->last)->source;
    const char *name = strcmp(options->name, options->collection) == 0 ? options->name : NULL;
    const struct namesakes found =
        namesakes_find(plan, &plan->inventory.sources[source], name, dataset);

    plan->namesakes = found.all;
    if (options->unrelated && !found.is_used)
        plan->namesakes.count = 0;
    if (options->same_people || plan->namesakes.count == 0 || !needs_decision(&found))
        return 0;

    /* A namesake that this cluster lacks is not empty if the backup has its records. */
    const uint64_t other = found.is_used ? found.replaced : found.all.ids[found.all.count - 1];
    const struct catalog_entry *last = inventory_latest(&plan->inventory, other);
    struct point_chain its = {.records =
                                  names_measure_family(plan->remote.connection, other).records};
    const bool is_saved = its.records == 0 && last != NULL &&
                          catalog_chain(&plan->inventory.catalog, last, &its, error) == 0;
    struct small_text ours, theirs;
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because point %u of %s (%s record%s) is unrelated to another "
             "collection that has had its %sname (%s record%s in %s); both counts include "
             "deletions",
             chain->point.number, chain->point.collection, human_count(chain->records, &ours),
             plural(chain->records), family_is_root(chain->point.dataset) ? "" : "original's ",
             human_count(its.records, &theirs), plural(its.records),
             is_saved ? "the backup" : "this cluster");
    ops_detail(error, "if both are about the same people, add --same-people, so that they share "
                      "their erasures");
    if (found.replaced == 0)
        ops_detail(error, "if they are not, add --unrelated");
    else
        ops_detail(error,
                   "if they are not, add --unrelated and --as with a new name, or first rename "
                   "this cluster's, and run 'kho trash forget %s%s'",
                   shell_dashes(name), name);
    return OPS_EUSAGE;
}
