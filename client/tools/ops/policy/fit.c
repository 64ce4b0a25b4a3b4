/* fit.c: computes the size of the map that a plan would commit, and applies the limits of
 * proto/map_grants.h to it (fit.h). It contacts no node. */
#include "client/tools/ops/policy/fit.h"

#include <time.h>

#include <internal/proto/map_grants.h>
#include <internal/proto/map_signature.h>

#include "client/tools/ops/policy/policy.h"

static bool has_eraser(const struct kho_policy *policy, const struct kho_collection_info *one)
{
    for (size_t i = 0; one->kind == KHO_COLLECTION_ORDINARY && i < policy->grant_count; i++)
        if ((policy->grants[i].grant.rights & KHO_RIGHT_ERASE) != 0 &&
            strcmp(policy->grants[i].collection, one->name) == 0)
            return true;
    return false;
}

/* Returns true if the commit adds a ledger for this collection of the policy. A data set gets one
 * with its first grant of `erase`. A new collection's `dataset` may be 0, for a new data set. */
static bool gets_ledger(const struct kho_policy *policy, const struct kho_collection_info *one)
{
    for (size_t i = 0; one->dataset != 0 && i < policy->collection_count; i++) {
        const struct kho_collection_info *other = &policy->collections[i];
        if (other->dataset == one->dataset &&
            (other->kind == KHO_COLLECTION_LEDGER || (other < one && has_eraser(policy, other))))
            return false;
    }
    return has_eraser(policy, one);
}

/* Returns the usage of `map` once it has the policy, and this number of collections. */
static struct map_usage usage_after(const struct map *map, const struct kho_policy *policy,
                                    size_t collection_count)
{
    struct map_usage usage = map_usage_of(map);
    usage.rules = policy->grant_count * MAP_GRANT + policy->limit_count * MAP_LIMIT;
    usage.revocations = policy->revocation_count * MAP_REVOCATION;
    usage.other += (collection_count - map->collection_count) * KHO_MAP_COLLECTION;
    usage.other += policy->auditor_count * MAP_AUDITOR;
    usage.other -= (size_t)map->security.auditor_count * MAP_AUDITOR;

    /* The commit removes the revocations of expired certificates if there are too many. */
    size_t rest = usage.rules + usage.rebalance + usage.signer + usage.other + MAP_RESERVE_BYTES;
    for (size_t i = 0; i < policy->revocation_count; i++)
        if ((usage.revocations / MAP_REVOCATION > MAP_REVOCATIONS_KEPT ||
             rest + usage.revocations > KHO_MAP_SIZE_MAX) &&
            map_time_outlives((uint64_t)time(NULL) * 1000, policy->revocations[i].until_s))
            usage.revocations -= MAP_REVOCATION;
    return usage;
}

static int check_room(const struct policy_plan *plan, const struct map *map,
                      struct ops_error *error)
{
    const struct kho_policy *policy = &plan->result;
    size_t collection_count = policy->collection_count;
    for (size_t i = 0; i < policy->collection_count; i++)
        collection_count += gets_ledger(policy, &policy->collections[i]);
    if (collection_count > KHO_MAP_COLLECTIONS_MAX)
        return ops_fail(error, KHO_ETOOLARGE,
                        "the policy needs %zu collections with the ledgers, holds and trash, but "
                        "the limit is 1,024; remove some, or empty the trash",
                        collection_count);
    if (policy->auditor_count > KHO_AUDITORS_MAX)
        return ops_fail(error, KHO_ETOOLARGE,
                        "the policy has %zu auditors, but the limit is %d; remove some",
                        policy->auditor_count, KHO_AUDITORS_MAX);

    struct map_usage before = map_usage_of(map), after = usage_after(map, policy, collection_count);
    bool recovers = (plan->flags & POLICY_RECOVER) != 0;

    /* The rules of a lost cluster do not count as growth, so the limit on rules cannot refuse them.
     * They may also use the space that a signed map reserves for revocations and rebalances. */
    if (recovers)
        before.rules = after.rules;
    size_t excess =
        map_excess(before, after, map_is_signed(map) && !recovers ? MAP_RESERVE_BYTES : 0);
    if (excess == 0)
        return 0;

    const char *advice = policy_room_advice(map->previous_count > 0);
    /* Nobody can remove a grant from a cluster that is lost. */
    if (recovers)
        advice = "the cluster map is full; remove this cluster's unused grants, or use --no-rules "
                 "and then apply a smaller policy that has all revocations and auditors";
    return ops_fail(error, KHO_ETOOLARGE,
                    "the policy is too large by %zu bytes, or %zu of its %zu grants: %s", excess,
                    (excess + MAP_GRANT - 1) / MAP_GRANT, policy->grant_count, advice);
}

int fit_check(const struct policy_plan *plan, const struct connection *connection,
              struct ops_error *error)
{
    const void *bytes;
    size_t len;
    struct map map;
    int rc = kho_map_export(connection->client, &bytes, &len);
    if (rc == 0)
        rc = map_decode(bytes, len, &map);
    KHO_ASSERT(rc == 0);

    return check_room(plan, &map, error);
}
