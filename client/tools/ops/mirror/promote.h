/* promote.h: the commands that retire a mirror, in its target cluster or in its source cluster.
 *
 * A promotion changes only the target. It is one change of the map, which the target's admin signs:
 * the copies become LIVE, and get the settings of the source's policy. The source's revocations are
 * added. Its limits apply to the services that use no other collection of the target.
 *
 * *Access* means the auditors, and the grants on the copies, their holds and kho.health. No record
 * can prove that the target has never withdrawn some access. A promotion therefore keeps only the
 * access that both clusters give, unless the admin accepts the source's. The target's own
 * auditors and grants on kho.health stay in that case, and also if it has LIVE collections. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_PROMOTE_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_PROMOTE_H

#include "client/tools/ops/mirror/mirror_state.h"
#include "client/tools/ops/policy/plan.h"

struct promotion_options {
    const char *const *names; /* ended by NULL; an empty list selects every MIRRORED collection */
    bool without_rules;       /* ignore the source's policy, and keep the target's grants */
    bool accept_grants;       /* adopt the source's access, even if the target lacks it */
    bool source_is_lost;      /* go on if the source does not respond (source_check.h) */
    const char *cluster_options; /* the end of each command in a warning; it selects the target */
    const struct ops_observer *observer;
};

struct promotion_copy {
    char name[COLLECTION_NAME_SIZE];
    struct mirror_claim claim; /* its state says up to when the copy has the source's writes */
    bool source_is_lost; /* its source has not responded, and the admin has declared it lost */
};

struct promotion {
    struct promotion_copy *copies;
    size_t copy_count;
    struct policy_source origin; /* the map that the policy comes from; zero with `without_rules` */
    struct policy_plan plan;
    /* Unless its status is 0, why the plan may only be shown: -EBUSY if a mirror is running, or
     * OPS_EUSAGE if the copies would get none of the source's grants, or if the source may still
     * take writes. */
    struct ops_error refusal;
    /* Private. */
    const struct promotion_options *options;
    struct mirror_holder holder;
    struct kho_policy wanted;
    bool left_out;  /* a grant of the source is not adopted in full */
    bool keeps_own; /* the target's own auditors and grants on kho.health stay */
};

/* Plans a promotion, and changes nothing. It warns of what the mirror has not copied, and of
 * the access in which the clusters will differ. `target` and
 * `options` are borrowed until promotion_fini(), which the caller calls in any case.
 *
 * Returns 0, KHO_ENOCOLLECTION if there is no complete copy, OPS_EUSAGE if the copies have several
 * sources, or an error of policy_choose(), policy_plan_init() or the cluster. */
int promotion_init(struct promotion *promotion, struct remote *target,
                   const struct promotion_options *options, struct ops_error *error);
/* Applies the ledgers if the mirror has not finished that, and commits a plan that has no refusal.
 * After an error, the promotion may be repeated. */
int promotion_commit(struct promotion *promotion, struct ops_error *error);
void promotion_fini(struct promotion *promotion);

/* Deletes the reports about the mirrors of these collections, which would otherwise show an ever
 * growing lag. An empty list selects every LIVE collection and every target. An unknown name gives
 * KHO_ENOCOLLECTION. It fails with OPS_EUSAGE if the cluster seems to be the target: if a name is
 * that of a copy, or if a former target has no such report. Any other cluster without one gives
 * KHO_ENOTFOUND, unless a tombstone shows that it was deleted. *ret_changed says if there was one.
 */
int mirror_forget(struct remote *remote, const char *const *names, bool *ret_changed,
                  struct ops_error *error);

#endif
