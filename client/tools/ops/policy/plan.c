/* plan.c: merges a policy into a copy of the cluster's, and compares the two (plan.h).
 *
 * The commit is a compare-and-swap on the map from which the plan was made. Repair and other admins
 * also change the map, so a lost race is normal, and leads to a new plan. */
#include "client/tools/ops/policy/plan.h"

#include <stdlib.h>
#include <time.h>

#include <internal/proto/map_signature.h>

#include <internal/base/family.h>

#include <internal/base/period.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/names.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/policy/fit.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/ops/policy/revocation.h"

/* --- Merging ---------------------------------------------------------------------------------- */

static int refuse_setting(struct policy_plan *plan, const char *collection, const char *word)
{
    plan->refused = (struct policy_entry){.subject = POLICY_SETTING, .word = word};
    snprintf(plan->refused.collection, sizeof plan->refused.collection, "%s", collection);
    return OPS_EUSAGE;
}

static int merge_collection(struct policy_plan *plan, struct kho_collection_info wanted,
                            const struct connection *connection, const struct kho_map *map,
                            struct ops_error *error)
{
    const unsigned default_replicas = map->replicas;
    struct kho_collection_info *existing = policy_collection(&plan->result, wanted.name);

    /* A plan copies no records, so it can create neither a complete hold nor an entry of the
     * trash. */
    bool has_records = wanted.kind == KHO_COLLECTION_HOLD && wanted.state != KHO_COLLECTION_FILLING;
    if (wanted.state == KHO_COLLECTION_TRASHED || (existing == NULL && has_records))
        return 0;

    if (wanted.replicas > default_replicas)
        return ops_fail(error, refuse_setting(plan, wanted.name, "replicas"),
                        "%s: %u replicas exceed the cluster's %u; lower the number", wanted.name,
                        wanted.replicas, default_replicas);

    /* The policy of a backup or of a mirror's source may be from before a lock was lengthened. */
    const bool is_saved = (plan->flags & (POLICY_SET_STATES | POLICY_SET_TRASH_GRANTS)) != 0;
    if (is_saved && existing != NULL && existing->state == KHO_COLLECTION_LIVE &&
        period_ms(wanted.locked_for_s) < period_ms(existing->locked_for_s)) {
        wanted.locked_for_s = existing->locked_for_s;
        wanted.retention_s = existing->retention_s;
    }
    if (lock_rules_check(map, existing, &wanted, error) != 0) {
        (void)refuse_setting(plan, wanted.name, "locked-for");
        return KHO_ELOCKED;
    }

    /* policy_from_map() gives the cluster's count as 0, so any other spelling would look like a
     * change. */
    if (wanted.replicas == default_replicas)
        wanted.replicas = 0;

    /* A new collection that is no copy needs a main name, or an unused one (R14.13). */
    if (existing == NULL && wanted.dataset == 0 && !name_is_internal(wanted.name)) {
        const struct name_owner owner = kho_map_name(map, wanted.name);
        if (!owner.is_vacant || !family_is_root(owner.row.dataset))
            return names_refuse_creation(connection, wanted.name, &owner, error);
    }

    /* Zones must not delay a restore, whose records exist already. */
    if (existing == NULL && wanted.state != KHO_COLLECTION_FILLING &&
        topology_check_replicas(map, wanted.name, wanted.replicas, error) != 0)
        return refuse_setting(plan, wanted.name, "replicas");
    if (existing == NULL) {
        policy_add_collection(&plan->result, &wanted);
        return 0;
    }
    if (existing->kind != wanted.kind)
        return ops_fail(error, refuse_setting(plan, wanted.name, "kind"),
                        "%s: the cluster uses this name for another kind of collection",
                        wanted.name);

    /* An existing collection keeps its identity. A complete hold also keeps its state, because a
     * plan never lifts a hold. */
    bool sealed = existing->kind == KHO_COLLECTION_HOLD && existing->state == KHO_COLLECTION_LIVE;
    if ((plan->flags & POLICY_SET_STATES) == 0 || sealed)
        wanted.state = existing->state;
    wanted.name = existing->name;
    wanted.id = existing->id;
    wanted.dataset = existing->dataset;

    /* kho chooses the settings of a reserved collection, so only its state may change. */
    if (collection_is_reserved(wanted.name))
        existing->state = wanted.state;
    else
        *existing = wanted;
    return 0;
}

static void remove_grants(struct kho_policy *policy, const char *name)
{
    size_t kept = 0;
    for (size_t i = 0; i < policy->grant_count; i++)
        if (strcmp(policy->grants[i].collection, name) != 0)
            policy->grants[kept++] = policy->grants[i];
    policy->grant_count = kept;
}

/* Returns true if the cluster's grants on the collection give way to those of the policy. */
static bool grants_give_way(const struct policy_plan *plan, const struct kho_collection_info *one)
{
    bool replaces_all = (plan->flags & POLICY_REPLACE_GRANTS) != 0;
    if (policy_collection(plan->wanted, one->name) == NULL)
        return replaces_all && one->state != KHO_COLLECTION_FILLING;
    if (one->state == KHO_COLLECTION_TRASHED)
        return replaces_all || (plan->flags & POLICY_SET_TRASH_GRANTS) != 0;
    return true;
}

static void merge_grants(struct policy_plan *plan)
{
    const struct kho_policy *wanted = plan->wanted;
    struct kho_policy *result = &plan->result;
    bool replaces = (plan->flags & POLICY_REPLACE_GRANTS) != 0;
    bool sets_trash = (plan->flags & POLICY_SET_TRASH_GRANTS) != 0;

    for (size_t i = 0; i < result->collection_count; i++) {
        const struct kho_collection_info *one = &result->collections[i];
        if (grants_give_way(plan, one))
            remove_grants(result, one->name);
    }

    for (size_t i = 0; i < wanted->grant_count; i++) {
        struct kho_policy_grant grant = wanted->grants[i];
        const struct kho_collection_info *one = policy_collection(result, grant.collection);
        if (one == NULL)
            continue;

        /* A name in the trash may stand for other records in another cluster, so it gains nothing.
         * With `replaces`, it gets back only what both the cluster and the policy grant. Otherwise
         * its grants have not been removed above. */
        if (one->state == KHO_COLLECTION_TRASHED && !sets_trash) {
            const struct kho_grant *own = policy_grant(&plan->current, one->name, &grant.grant);
            if (!replaces || !policy_grant_restrict(&grant.grant, own))
                continue;
        }
        *ARRAY_PUSH(result->grants, result->grant_count) = grant;
    }
}

static void merge_cluster_wide(struct policy_plan *plan)
{
    const struct kho_policy *wanted = plan->wanted;
    struct kho_policy *result = &plan->result;
    if ((plan->flags & POLICY_REPLACE_CLUSTER_WIDE) != 0)
        result->limit_count = result->auditor_count = 0;

    /* A policy has no entry twice, so only the cluster's own entries need to be searched. */
    const size_t own_limits = result->limit_count, own_revocations = result->revocation_count;
    for (size_t i = 0; i < wanted->limit_count; i++) {
        size_t at = 0;
        while (at < own_limits &&
               strcmp(result->limits[at].service, wanted->limits[i].service) != 0)
            at++;
        if (at < own_limits)
            result->limits[at] = wanted->limits[i];
        else
            *ARRAY_PUSH(result->limits, result->limit_count) = wanted->limits[i];
    }

    for (size_t i = 0; i < wanted->auditor_count; i++) {
        size_t at = 0;
        while (at < result->auditor_count &&
               strcmp(result->auditors[at].name, wanted->auditors[i].name) != 0)
            at++;
        if (at == result->auditor_count)
            *ARRAY_PUSH(result->auditors, result->auditor_count) = wanted->auditors[i];
    }

    /* A full list loses its expired revocations, so every run would add them again. */
    bool full = result->revocation_count >= MAP_REVOCATIONS_KEPT;
    for (size_t i = 0; i < wanted->revocation_count; i++) {
        const struct kho_revocation *one = &wanted->revocations[i];
        if (full && map_time_outlives((uint64_t)time(NULL) * 1000, one->until_s))
            continue;

        const struct kho_policy own = {.revocations = result->revocations,
                                       .revocation_count = own_revocations};
        struct kho_revocation *known = policy_revocation(&own, one->fingerprint);
        if (known != NULL)
            known->until_s = kho_max(known->until_s, one->until_s);
        else
            *ARRAY_PUSH(result->revocations, result->revocation_count) = *one;
    }
}

/* --- Comparing -------------------------------------------------------------------------------- */

struct entries {
    struct policy_entry *items;
    size_t count;
};

static const struct policy_entry *entries_find(struct entries list,
                                               const struct policy_entry *entry)
{
    return list.count == 0
               ? NULL
               : bsearch(entry, list.items, list.count, sizeof *entry, policy_entry_compare);
}

static struct policy_change *step_add(struct policy_plan *plan, enum policy_action action,
                                      const struct policy_entry *entry)
{
    struct policy_change *step = ARRAY_PUSH(plan->steps, plan->step_count);
    *step = (struct policy_change){.action = action, .entry = *entry};
    return step;
}

static int step_compare(const void *a, const void *b)
{
    return policy_entry_compare(&((const struct policy_change *)a)->entry,
                                &((const struct policy_change *)b)->entry);
}

static int list_changes(struct policy_plan *plan, struct entries before, struct entries after,
                        struct ops_error *error)
{
    for (size_t i = 0; i < after.count; i++) {
        const struct policy_entry *entry = &after.items[i], *old = entries_find(before, entry);

        /* A new collection has an entry for every setting, but its defaults are not worth a
         * step. */
        if (old == NULL && !entry->is_default)
            step_add(plan, POLICY_ADD, entry);
        if (old == NULL || strcmp(old->value, entry->value) == 0)
            continue;

        /* A setting without a flag is fixed when its collection is created. */
        if (entry->subject == POLICY_SETTING && entry->flag == 0)
            return ops_fail(error, refuse_setting(plan, entry->collection, entry->word),
                            "%s has '%s = %s', which cannot be changed to '%s'; see 'kho help "
                            "collection rename'",
                            entry->collection, entry->word, old->value, entry->value);
        memcpy(step_add(plan, POLICY_CHANGE, entry)->before, old->value, sizeof old->value);
    }

    for (size_t i = 0; i < before.count; i++)
        if (entries_find(after, &before.items[i]) == NULL)
            step_add(plan, POLICY_REMOVE, &before.items[i]);

    plan->change_count = plan->step_count;
    if (plan->step_count > 0)
        qsort(plan->steps, plan->step_count, sizeof *plan->steps, step_compare);
    return 0;
}

/* Returns why an entry of the cluster stays although the policy lacks it. Returns NULL for the
 * entries that are kho's own bookkeeping. */
static const char *reason_to_stay(const struct policy_entry *entry)
{
    if (entry->subject == POLICY_REVOCATION)
        return "a revocation cannot be undone";
    if (entry->subject != POLICY_COLLECTION || strcmp(entry->value, "filling") == 0)
        return NULL;
    if (strcmp(entry->word, "hold") == 0)
        return "the policy lacks it, but only 'kho hold release' lifts a hold";
    if (collection_is_reserved(entry->collection))
        return NULL;
    return "the policy lacks it, but only 'kho collection drop' drops a collection";
}

static void list_left(struct policy_plan *plan, struct entries after)
{
    struct entries wanted;
    wanted.items = policy_entries(plan->wanted, &wanted.count);

    /* First list what stays in the cluster although the policy lacks it. */
    for (size_t i = 0; (plan->flags & POLICY_REPLACE_GRANTS) != 0 && i < after.count; i++) {
        const struct policy_entry *entry = &after.items[i];
        if (reason_to_stay(entry) != NULL && entries_find(wanted, entry) == NULL)
            step_add(plan, POLICY_LEAVE, entry)->reason = reason_to_stay(entry);
    }

    /* Then list what the policy has, but the cluster will not get. */
    for (size_t i = 0; i < wanted.count; i++) {
        const struct policy_entry *entry = &wanted.items[i], *result = entries_find(after, entry);
        const struct kho_collection_info *one = policy_collection(&plan->result, entry->collection);
        if (entry->subject == POLICY_GRANT && one != NULL && one->state == KHO_COLLECTION_TRASHED &&
            (result == NULL || strcmp(result->value, entry->value) != 0))
            step_add(plan, POLICY_LEAVE, entry)->reason =
                "a collection in the trash gains no access; undrop it first";
        if (strcmp(entry->word, "hold") == 0 && result == NULL)
            step_add(plan, POLICY_LEAVE, entry)->reason =
                "the cluster lacks it, and only 'kho hold add' or a restore copies its records";
    }

    free(wanted.items);
}

int policy_plan_init(struct policy_plan *plan, struct connection *connection,
                     const struct kho_policy *wanted, unsigned flags, struct ops_error *error)
{
    struct kho_map map = policy_map(connection);
    struct kho_cluster_info info = {0};
    *plan = (struct policy_plan){.wanted = wanted,
                                 .flags = flags,
                                 .current = policy_of_cluster(connection),
                                 .result = policy_of_cluster(connection)};

    int rc = kho_cluster(connection->client, &info);
    if (rc != 0)
        return ops_fail(error, rc, "%s", ops_strerror(rc));
    plan->map_hash = info.map_hash;

    size_t rule_count = wanted->grant_count + wanted->limit_count + wanted->auditor_count +
                        wanted->revocation_count;
    if (rules_counts(&map).level == KHO_SECURITY_OFF && rule_count > 0)
        return ops_fail(
            error, KHO_EUNSIGNED,
            "the policy has grants, limits, auditors or revocations, but " POLICY_NOT_SECURED);

    for (size_t i = 0; rc == 0 && i < wanted->collection_count; i++)
        rc = merge_collection(plan, wanted->collections[i], connection, &map, error);
    if (rc != 0)
        return rc;
    merge_grants(plan);
    merge_cluster_wide(plan);

    struct entries before, after;
    before.items = policy_entries(&plan->current, &before.count);
    after.items = policy_entries(&plan->result, &after.count);
    rc = list_changes(plan, before, after, error);
    list_left(plan, after);
    free(before.items);
    free(after.items);

    if (rc == 0 && plan->change_count > 0)
        rc = fit_check(plan, connection, error);

    /* New revocations are appended, so only the end of the list needs the check. */
    size_t known = plan->current.revocation_count;
    if (rc == 0 && plan->result.revocation_count > known)
        rc = revocations_check_unused(connection, plan->result.revocations + known,
                                      plan->result.revocation_count - known, error);
    return rc;
}

void policy_plan_fini(struct policy_plan *plan)
{
    free(plan->steps);
    policy_fini(&plan->current);
    policy_fini(&plan->result);
}

/* --- Applying --------------------------------------------------------------------------------- */

static int plan_commit(const struct policy_plan *plan, struct connection *connection,
                       struct ops_error *error)
{
    struct kho_policy policy = plan->result;
    const char *previous = "";
    bool changed;

    /* An outdated map cannot show that nothing has to change. */
    if (plan->change_count == 0 && connection->refresh_error != 0)
        return ops_fail(error, connection->refresh_error, "cannot confirm the policy: %s",
                        ops_strerror(connection->refresh_error));
    if (plan->change_count == 0)
        return 0;

    /* The change lists only the collections that are new or have changed. The steps are sorted, so
     * those of one collection are adjacent. */
    policy.collections = NULL;
    policy.collection_count = 0;
    for (size_t i = 0; i < plan->change_count; i++) {
        const struct policy_entry *entry = &plan->steps[i].entry;

        /* Only POLICY_COLLECTION precedes POLICY_SETTING. The later subjects are rules, which the
         * change always has in full. */
        if (entry->subject > POLICY_SETTING || strcmp(entry->collection, previous) == 0)
            continue;
        previous = entry->collection;
        *ARRAY_PUSH(policy.collections, policy.collection_count) =
            *policy_collection(&plan->result, previous);
    }

    const struct kho_security_change change = {
        .action = KHO_SECURITY_POLICY, .policy = &policy, .map_hash = plan->map_hash};
    int rc = policy_commit(connection, change, &changed, error);
    free(policy.collections);
    return rc;
}

/* Returns true if `shown` has every change of `plan`. */
static bool plan_covers(const struct policy_plan *shown, const struct policy_plan *plan)
{
    for (size_t i = 0; i < plan->change_count; i++) {
        const struct policy_change *step = &plan->steps[i];
        const struct policy_change *same =
            bsearch(step, shown->steps, shown->change_count, sizeof *step, step_compare);
        if (same == NULL || same->action != step->action ||
            strcmp(same->before, step->before) != 0 ||
            strcmp(same->entry.value, step->entry.value) != 0)
            return false;
    }
    return true;
}

/* Plans and commits until no other change of the map comes in between. `shown` may be NULL. */
static int plan_and_commit(struct connection *connection, const struct kho_policy *wanted,
                           unsigned flags, const struct policy_plan *shown, struct ops_error *error)
{
    int rc;
    bool covered = true;
    do {
        struct policy_plan plan;
        rc = policy_plan_init(&plan, connection, wanted, flags, error);
        covered = rc != 0 || shown == NULL || plan_covers(shown, &plan);
        if (rc == 0 && covered)
            rc = plan_commit(&plan, connection, error);
        policy_plan_fini(&plan);
    } while (rc == KHO_ECHANGED);

    if (!covered)
        return ops_fail(error, KHO_ECHANGED,
                        "another admin has changed the policy meanwhile, so the plan is outdated; "
                        "run the command again");
    return rc;
}

int policy_plan_apply(const struct policy_plan *plan, struct connection *connection,
                      struct ops_error *error)
{
    int rc = plan_commit(plan, connection, error);
    return rc == KHO_ECHANGED ? plan_and_commit(connection, plan->wanted, plan->flags, plan, error)
                              : rc;
}

int policy_apply(struct connection *connection, const struct kho_policy *wanted, unsigned flags,
                 struct ops_error *error)
{
    return plan_and_commit(connection, wanted, flags, NULL, error);
}
