/* distrust.c: see distrust.h.
 *
 * The later points are read only to inform the admin. Nothing in them is verified or adopted.
 *
 * Failure: the trusted entries are stored before the map changes, so no interruption loses them. */
#include "client/tools/ops/backup/restore/distrust.h"

#include <internal/base/family.h>

#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/policy/document.h"

/* Returns the policy in a point. It is empty if `entry` is NULL or cannot be read. A point that
 * cannot be opened causes a warning. */
static struct kho_policy policy_in(const struct restore_plan *plan,
                                   const struct catalog_entry *entry)
{
    struct kho_policy policy = {0};
    struct catalog_file file = {.entry = NULL};
    struct ops_error error;
    if (entry == NULL)
        return policy;

    if (catalog_file_open(&file, entry, &error) != 0)
        ops_warn(plan->options->observer, "warning: the plan may omit revocations or erasures: %s",
                 error.message);
    else
        (void)policy_from_map(file.reader.map.bytes, file.reader.map.len, &policy);
    catalog_file_close(&file);
    return policy;
}

/* --- Planning --------------------------------------------------------------------------------- */

/* Fails for a copy of a copy if no map shows the root of its family. A later restore of a relative
 * could not find the superseding data set, so erasures would not reach both (R14.13). */
static int check_root_is_known(const struct restore_plan *plan, const struct restore_item *item,
                               struct ops_error *error)
{
    const uint64_t dataset = item->settings.dataset;
    if (!family_is_indirect_copy(dataset))
        return 0;

    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    bool is_known = ledger_root_of(target, dataset) != family_default_root(dataset);
    for (size_t h = 0; h < plan->inventory.head_count; h++) {
        const struct kho_map map = restore_head_map(plan, &plan->inventory.heads[h]);
        const struct name_list names = names_list(&map, dataset, 0);
        for (size_t i = 0; i < names.count; i++)
            is_known |= family_is_root(names.rows[i].dataset) &&
                        family_has_original(dataset, names.rows[i].dataset);
        free(names.rows);
    }

    if (is_known)
        return 0;
    return ops_fail(error, OPS_EUSAGE,
                    "%s is a copy of a copy, and would leave its family, because neither the "
                    "cluster nor the backup knows its original; restore the original instead",
                    item->name);
}

/* A cluster that has had a data set keeps its own policy for it, which may be the thief's. */
static int plan_cluster(struct restore_plan *plan, struct ops_error *error)
{
    const struct inventory *inventory = &plan->inventory;
    for (struct restore_item *item = plan->items; item < plan->items + plan->item_count; item++) {
        uint64_t dataset = item->settings.dataset;
        const struct catalog_entry *last = inventory_latest(inventory, dataset);
        last = last != NULL ? last : item->chain.last; /* it may have joined the data set since */
        if (last == NULL || item->settings.kind != KHO_COLLECTION_ORDINARY)
            continue;
        if (inventory_decider(inventory, dataset) == &inventory->heads[0] &&
            !family_supersedes(dataset, inventory_point(inventory, last)->header.dataset))
            return ops_fail(error, OPS_EUSAGE,
                            "this cluster has had %s, so it would keep the thief's changes; "
                            "restore into a new cluster, or name one collection",
                            item->name);
        item->trusted = restore_creates(item) ? last : NULL;
        if (item->trusted != NULL && check_root_is_known(plan, item, error) != 0)
            return error->status;
    }
    return 0;
}

/* Only a data set and its own copies move to the superseding one. Fails if a relative would stay
 * behind, because erasures could no longer reach both, or if a hold on a relative would (R14.13).
 */
static int check_family_stays_whole(const struct kho_policy *target,
                                    const struct restore_item *item, struct ops_error *error)
{
    const uint64_t dataset = item->settings.dataset;
    const struct kho_collection_info *behind = NULL;
    for (size_t i = 0; i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        bool is_held = one->kind == KHO_COLLECTION_HOLD && one->state != KHO_COLLECTION_TRASHED;
        if ((one->kind != KHO_COLLECTION_ORDINARY && !is_held) ||
            !family_same(one->dataset, dataset) || family_reaches(dataset, one->dataset))
            continue;

        if (!is_held && family_is_copy(dataset, one->dataset))
            return ops_fail(error, OPS_EUSAGE,
                            "%s is a copy of %s, whose erasures must still reach it; restore the "
                            "original instead, or, to distrust the copy's own erasures, restore it "
                            "in another cluster",
                            item->name, one->name);
        behind = one;
    }
    if (behind == NULL)
        return 0;

    const char *remedy = behind->kind == KHO_COLLECTION_HOLD ? "wait until that hold is released"
                         : behind->state == KHO_COLLECTION_TRASHED
                             ? "delete that one with 'kho trash empty'"
                             : "drop that one with --permanent";
    return ops_fail(error, OPS_EUSAGE,
                    "%s would leave its family, so its erasures would no longer concern %s; %s, or "
                    "restore into another cluster",
                    item->name, behind->name, remedy);
}

/* Finds the trusted point of a single collection, and refuses what could not be restored safely. */
static int plan_collection(struct restore_plan *plan, struct ops_error *error)
{
    const struct restore_options *options = plan->options;
    const struct inventory *inventory = &plan->inventory;
    const struct kho_policy *target = &inventory->heads[0].policy;
    struct restore_item *item = &plan->items[0];
    if (options->trusted_point != 0)
        item->trusted =
            catalog_find(&inventory->catalog, options->collection, options->trusted_point);
    else if ((item->trusted = inventory_latest(inventory, item->settings.dataset)) == NULL)
        item->trusted = inventory_latest(inventory, item->chain.point.dataset);

    if (item->trusted == NULL || inventory_point(inventory, item->trusted)->header.id == 0)
        return ops_fail(error, KHO_ENOCOLLECTION,
                        "%s holds no readable point %u of %s; see 'kho backup ls'", options->dir,
                        item->trusted != NULL ? item->trusted->number : options->trusted_point,
                        options->collection);

    /* The numbers of a name continue when it passes to an unrelated collection. The review would
     * then count that one's erasures. */
    const struct timeline *timeline = &inventory->timeline;
    uint64_t trusted = timeline_last_successor(
        timeline, inventory_point(inventory, item->trusted)->header.dataset);
    uint64_t restored = timeline_last_successor(timeline, item->chain.point.dataset);
    if (options->trusted_point != 0 && !family_same_line(trusted, restored) &&
        !family_same(trusted, restored))
        return ops_fail(error, OPS_EUSAGE,
                        "point %u of %s is of another collection than point %u, which you restore; "
                        "give --distrust-erasures-after a point of the same collection",
                        options->trusted_point, options->collection, item->chain.point.number);

    if (check_family_stays_whole(target, item, error) != 0 ||
        check_root_is_known(plan, item, error) != 0)
        return error->status;

    /* The rest applies if the target keeps its own settings, which the thief may have changed. */
    if (options->trust_until_ms == 0 ||
        inventory_decider(inventory, item->settings.dataset) != &inventory->heads[0])
        return 0;
    uint32_t now_s = item->settings.retention_s, saved_s = item->saved.retention_s;
    if (now_s != 0 && (saved_s == 0 || now_s < saved_s))
        return ops_fail(error, OPS_EUSAGE,
                        "the retention of %s is shorter than in its backup, and would delete "
                        "restored records; undrop it if necessary, and correct that with 'kho "
                        "collection set'",
                        item->name);

    ops_warn(options->observer,
             "warning: this cluster keeps its own grants, settings and holds; if an admin's key "
             "was stolen, restore into a new cluster");
    return 0;
}

int distrust_plan(struct restore_plan *plan, struct ops_error *error)
{
    KHO_ASSERT(restore_distrusts(plan) && !plan->options->keys_only);
    plan->trusted_ms = plan->options->trust_until_ms;
    return (plan->options->collection == NULL ? plan_cluster : plan_collection)(plan, error);
}

static struct inventory_moment trusted_moment(const struct restore_plan *plan,
                                              const struct restore_item *item)
{
    const struct point *point = &inventory_point(&plan->inventory, item->trusted)->header;
    uint64_t until_ms = plan->options->trust_until_ms;
    return until_ms != 0 ? (struct inventory_moment){point->cluster, until_ms, UINT64_MAX}
                         : inventory_moment_of(point);
}

int distrust_load_ledger(struct restore_plan *plan, struct restore_item *item, uint64_t dataset,
                         struct ledger *ledger, struct ops_error *error)
{
    return inventory_load_ledger_until(&plan->inventory, dataset, trusted_moment(plan, item),
                                       ledger, &plan->trusted_ms, error);
}

/* --- What the admin must review --------------------------------------------------------------- */

/* Lowers plan->trusted_ms to the time until which all of the item's ledgers were saved. */
static void limit_trusted_time(struct restore_plan *plan, const struct restore_item *item)
{
    const struct inventory *inventory = &plan->inventory;
    const struct point *trusted = &inventory_point(inventory, item->trusted)->header;
    const uint64_t until_ms = trusted_moment(plan, item).machine_ms;
    struct kho_policy policy = policy_in(plan, item->trusted);
    plan->trusted_ms = kho_min(plan->trusted_ms, trusted->started_ms);

    /* Each ledger in the point's policy is known up to its last trusted point, so the earliest of
     * those times counts. A ledger without such a point makes it 0. */
    for (size_t c = 0; c < policy.collection_count; c++) {
        const struct kho_collection_info *one = &policy.collections[c];
        uint64_t saved_ms = 0;
        if (one->kind != KHO_COLLECTION_LEDGER || !family_reaches(one->dataset, trusted->dataset))
            continue;
        for (size_t i = 0; i < inventory->catalog.count; i++) {
            const struct point *point = &inventory->points[i].header;
            if (strcmp(point->collection, one->name) == 0 && point->started_ms <= until_ms)
                saved_ms = kho_max(saved_ms, point->started_ms);
        }
        plan->trusted_ms = kho_min(plan->trusted_ms, saved_ms);
    }
    policy_fini(&policy);
}

/* Counts the erasures that the restore will ignore: those in the target and in the distrusted
 * points, as far as the item's ledger lacks them. */
static void count_later_erasures(struct restore_plan *plan, struct restore_item *item)
{
    const struct catalog *later = &plan->inventory.later;
    uint64_t dataset = inventory_point(&plan->inventory, item->trusted)->header.dataset;
    struct ledger all = {.date_ms = item->ledger.date_ms};
    struct ops_error error;
    bool failed = ledger_load(&all, plan->remote.connection, item->settings.dataset, &error) != 0;

    /* A trusted time moves the distrusted points to `later`, but a trusted point leaves them in the
     * catalog. */
    if (plan->options->trusted_point != 0)
        failed |= inventory_load_ledger(&plan->inventory, dataset, &all, &error) != 0;

    for (size_t i = 0; i < later->count; i++) {
        struct point point;
        if (catalog_header(&later->entries[i], &point, &error) != 0)
            failed = true;
        else if (point.kind == KHO_COLLECTION_LEDGER && (family_reaches(point.dataset, dataset) ||
                                                         family_same_line(point.dataset, dataset)))
            failed |= catalog_add_to_ledger(&later->entries[i], &all, &error) < 0;
    }

    if (failed)
        ops_warn(plan->options->observer,
                 "warning: the plan may omit later revocations, or erasures of %s: %s", item->name,
                 error.message);
    item->later_erasures = ledger_count_beyond(&all, &item->ledger);
    ledger_fini(&all);
}

static void find_later_revocations(struct restore_plan *plan)
{
    const struct inventory *inventory = &plan->inventory;
    const struct kho_policy *target = &inventory->heads[0].policy;
    struct kho_policy known = policy_in(plan, catalog_find(&inventory->catalog, POLICY_POINTS, 0));
    policy_add_revocations(&known, target->revocations, target->revocation_count);
    for (size_t i = 0; i < inventory->later.count; i++) {
        if (strcmp(inventory->later.entries[i].collection, POLICY_POINTS) != 0)
            continue;
        struct kho_policy policy = policy_in(plan, &inventory->later.entries[i]);
        for (size_t r = 0; r < policy.revocation_count; r++)
            if (policy_revocation(&known, policy.revocations[r].fingerprint) == NULL)
                policy_add_revocations(&plan->later, &policy.revocations[r], 1);
        policy_fini(&policy);
    }
    policy_fini(&known);
}

static bool has_new_revocation(const struct restore_plan *plan)
{
    const struct kho_policy *target = &plan->inventory.heads[0].policy;
    const struct catalog_entry *last = catalog_find(&plan->inventory.catalog, POLICY_POINTS, 0);
    struct kho_policy trusted =
        policy_in(plan, plan->options->trusted_point != 0 ? plan->items[0].trusted : last);
    bool found = false;
    for (size_t i = 0; i < target->revocation_count; i++)
        found |= policy_revocation(&trusted, target->revocations[i].fingerprint) == NULL;
    policy_fini(&trusted);
    return found;
}

void distrust_review(struct restore_plan *plan)
{
    for (size_t i = 0; i < plan->item_count; i++) {
        if (plan->items[i].trusted == NULL)
            continue;
        limit_trusted_time(plan, &plan->items[i]);
        count_later_erasures(plan, &plan->items[i]);
    }
    find_later_revocations(plan);
    plan->has_new_revocation = has_new_revocation(plan);
}

/* --- The new data set ------------------------------------------------------------------------- */

/* Stores the trusted entries of a copy's root, whose ledger the map's change replaces too. */
static int store_for_root(struct restore_plan *plan, struct restore_item *item, uint64_t successor,
                          struct ops_error *error)
{
    struct kho_policy policy = policy_of_cluster(plan->remote.connection);
    const uint64_t root = ledger_root_of(&policy, item->settings.dataset);
    policy_fini(&policy);

    struct ledger trusted = {.date_ms = item->ledger.date_ms};
    uint64_t saved_ms = 0;
    int rc = inventory_load_ledger_until(&plan->inventory, root, trusted_moment(plan, item),
                                         &trusted, &saved_ms, error);
    if (rc == 0)
        rc = ledger_store(&trusted, plan->remote.connection, family_beside(root, successor), error);
    ledger_fini(&trusted);
    return rc;
}

int distrust_supersede(struct restore_plan *plan, struct restore_item *item,
                       struct ops_error *error)
{
    if (item->trusted == NULL)
        return 0;
    for (size_t i = 0; i < plan->item_count; i++)
        if (plan->items[i].trusted != NULL &&
            family_is_copy(item->settings.dataset, plan->items[i].settings.dataset))
            return 0; /* a copy moves with its original */

    const struct kho_collection_info successor = {
        .name = item->filled,
        .dataset = inventory_last_of_line(&plan->inventory, item->settings.dataset) + FAMILY_STEP};
    int rc = family_is_root(successor.dataset)
                 ? 0
                 : store_for_root(plan, item, successor.dataset, error);
    if (rc == 0)
        rc = ledger_store(&item->ledger, plan->remote.connection, successor.dataset, error);
    return rc == 0 ? collection_set(plan->remote.connection, &successor, KHO_SET_SUCCESSOR, error)
                   : rc;
}
