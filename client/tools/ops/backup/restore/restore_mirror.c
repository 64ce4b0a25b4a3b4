/* restore_mirror.c: see restore_mirror.h. A key that no mirror has used yet is not marked, so
 * beside a copy, any new revocation may be of a mirror's key. */
#include "client/tools/ops/backup/restore/restore_mirror.h"

#include <time.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/mirror/mirror_state.h"
#include "client/tools/ops/mirror/revocations.h"

/* Returns true if a mirror maintains the collection, or is filling it. */
static bool is_copy(const struct kho_collection_info *one)
{
    char staging[COLLECTION_NAME_SIZE];
    return one->state == KHO_COLLECTION_MIRRORED ||
           strcmp(one->name, mirror_staging_name(one->dataset, staging)) == 0;
}

/* Returns true if the backup has a policy of this cluster. The first head is not from the backup.
 */
static bool is_saved(const struct inventory *inventory, const uint8_t cluster[16])
{
    for (size_t i = 1; i < inventory->head_count; i++)
        if (memcmp(inventory->heads[i].cluster, cluster, 16) == 0)
            return true;
    return false;
}

static int refuse(const char *name, struct ops_error *error)
{
    return ops_fail(
        error, OPS_EUSAGE,
        "nothing was restored, because %s is mirrored to this cluster, and the "
        "backup's revocations could lock the mirror out; try backups in the source or "
        "in another cluster; if the source is lost, first run 'kho mirror promote', and "
        "drop any kho.mirror.* that 'kho collection ls --all' then shows",
        name);
}

/* Fails if the plan revokes a key that is still valid, and with which a mirror has worked here. */
static int check_keys(struct restore_plan *plan, struct ops_error *error)
{
    const struct kho_policy *result = &plan->policy.result;
    for (size_t i = 0; i < result->revocation_count; i++) {
        const struct kho_revocation *one = &result->revocations[i];
        if (one->until_s < (uint64_t)time(NULL) ||
            policy_revocation(&plan->policy.current, one->fingerprint) != NULL)
            continue;

        int rc = revocations_find_mark(&plan->remote, MIRROR_COLLECTION, one->fingerprint);
        if (rc < 0)
            return ops_fail(error, rc, "cannot read " MIRROR_COLLECTION ": %s", ops_strerror(rc));
        if (rc == 0)
            continue;

        char key[2 * KHO_FINGERPRINT_SIZE + 1];
        hex_encode(one->fingerprint, KHO_FINGERPRINT_SIZE, key);
        return ops_fail(
            error, OPS_EUSAGE,
            "nothing was restored, because the backup revokes the key %.16s, which would lock the "
            "mirror out of this cluster; try backups in the source or in another cluster; if the "
            "mirror has ended, first revoke its admin certificates here with 'kho cert revoke'",
            key);
    }
    return 0;
}

int restore_mirror_check(struct restore_plan *plan, struct ops_error *error)
{
    const struct kho_policy *target = &plan->policy.current;
    if (!restore_revokes(plan) || policy_collection(target, MIRROR_COLLECTION) == NULL)
        return 0;

    /* The backup may be older than a copy's collection, so only the state names the source. */
    struct mirror_holder holder;
    mirror_holder_init(&holder, &plan->remote);
    for (size_t i = 0; i < target->collection_count; i++) {
        const struct kho_collection_info *one = &target->collections[i];
        if (!is_copy(one))
            continue;

        struct mirror_claim claim = {.holder = &holder, .dataset = one->dataset};
        int rc = mirror_claim_load(&claim);
        if (rc != 0)
            return mirror_claim_fail(&claim, rc, error);
        if (is_saved(&plan->inventory, claim.state.source))
            return refuse(claim.state.name, error);
    }
    return check_keys(plan, error);
}
