/* restore_mirror.c: see restore_mirror.h. No map says which key a mirror uses, so any new
 * revocation may be of that key. */
#include "client/ops/backup/restore/restore_mirror.h"

#include "client/ops/mirror/mirror_state.h"

static bool adds_revocation(const struct policy_plan *policy)
{
    for (size_t i = 0; i < policy->change_count; i++)
        if (policy->steps[i].action == POLICY_ADD &&
            policy->steps[i].entry.subject == POLICY_REVOCATION)
            return true;
    return false;
}

static bool is_mirrored_to(const struct kho_policy *target, const struct kho_collection_info *one)
{
    char staging[COLLECTION_NAME_SIZE];
    const struct kho_collection_info *copy = policy_current(target, one->dataset);
    if (copy != NULL)
        return copy->state == KHO_COLLECTION_MIRRORED;
    return policy_collection(target, mirror_staging_name(one->dataset, staging)) != NULL;
}

/* Returns a collection of the backup's other clusters that is mirrored to this one, or NULL. */
static const struct kho_collection_info *find_mirrored(const struct restore_plan *plan)
{
    /* The first head is the cluster into which the backup is restored. */
    for (size_t head = 1; head < plan->inventory.head_count; head++) {
        const struct kho_policy *saved = &plan->inventory.heads[head].policy;
        for (size_t i = 0; i < saved->collection_count; i++) {
            const struct kho_collection_info *one = &saved->collections[i];
            if (one->kind == KHO_COLLECTION_ORDINARY && one->state == KHO_COLLECTION_LIVE &&
                is_mirrored_to(&plan->policy.current, one))
                return one;
        }
    }
    return NULL;
}

int restore_mirror_check(const struct restore_plan *plan, struct ops_error *error)
{
    if (!adds_revocation(&plan->policy) ||
        policy_collection(&plan->policy.current, MIRROR_COLLECTION) == NULL)
        return 0;

    /* Without a copy, the mirror may have been retired, and the restore may be a recovery. */
    const struct kho_collection_info *mirrored = find_mirrored(plan);
    if (mirrored == NULL) {
        ops_warn(plan->options->observer,
                 "warning: a mirror has written to this cluster, and needs a new key for it if "
                 "the restore revokes its present one");
        return 0;
    }

    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because %s is mirrored to this cluster, and the backup's "
             "revocations could lock the mirror out",
             mirrored->name);
    ops_detail(error, "try the restore in the source, or in another cluster");
    ops_detail(error, "if the mirror has ended, first promote or drop each copy that "
                      "'kho collection ls --all' shows as mirrored or filling");
    return OPS_EUSAGE;
}
