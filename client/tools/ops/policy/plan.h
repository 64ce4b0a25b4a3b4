/* plan.h: computes what a policy would change in a cluster, and commits that in one map.
 *
 * A collection of the policy is created with its kind, state and data set, or gets its settings if
 * the name exists. The policy's grants on it replace those of the cluster. Limits and auditors are
 * added or changed, and revocations are added. A plan never drops a collection, lifts a hold or
 * undoes a revocation. It creates a hold only as FILLING, and adds nothing to the trash. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_PLAN_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_PLAN_H

#include "client/tools/ops/policy/entries.h"

enum policy_plan_flag {
    /* Remove the limits and auditors that the policy lacks. */
    POLICY_REPLACE_CLUSTER_WIDE = 1,
    /* Remove the grants on the collections that the policy lacks, unless those are FILLING. The
     * plan then also lists the collections, holds and revocations that stay. */
    POLICY_REPLACE_GRANTS = 2,
    /* Give existing collections the state that they have in the policy. */
    POLICY_SET_STATES = 4,
    /* Treat the grants in the trash like others. The policy must come from this cluster's map. */
    POLICY_SET_TRASH_GRANTS = 8,
    /* The policy comes from a cluster that this one replaces. It may use the space that is kept
     * free for revocations and rebalances, because that cluster may have used it. */
    POLICY_RECOVER = 16
};

enum policy_action { POLICY_ADD, POLICY_CHANGE, POLICY_REMOVE, POLICY_LEAVE };
struct policy_change {
    enum policy_action action;
    struct policy_entry entry;     /* with its new value, unless it is removed or left */
    char before[POLICY_TEXT_SIZE]; /* the old value of a changed entry; otherwise empty */
    const char *reason;            /* for POLICY_LEAVE: why the cluster will differ; static */
};

struct policy_plan {
    struct policy_change *steps; /* the changes in the order of their entries, then what is left */
    size_t step_count;
    size_t change_count;               /* the steps other than POLICY_LEAVE */
    struct kho_policy current, result; /* the cluster's policy before and after */
    struct policy_entry refused; /* after OPS_EUSAGE: the entry at fault; else `word` is NULL */
    unsigned flags;
    /* Private. */
    const struct kho_policy *wanted;
    uint64_t map_hash;
};

/* Plans to apply `wanted`, which is borrowed until policy_plan_fini(). The caller has called
 * connection_refresh(), and calls policy_plan_fini() even after an error. Returns 0, or:
 * - OPS_EUSAGE: a collection cannot get its replicas, separator or kind.
 * - KHO_EUNSIGNED: the cluster is insecure, but the policy has more than collections.
 * - KHO_ETOOLARGE: the cluster cannot take the policy (fit.h).
 * - -EPERM: the policy revokes this admin's key, or one that a node uses. */
int policy_plan_init(struct policy_plan *plan, struct connection *connection,
                     const struct kho_policy *wanted, unsigned flags, struct ops_error *error);
void policy_plan_fini(struct policy_plan *plan);
/* Commits the plan, unless it has no changes. If the map has changed meanwhile, it plans again, and
 * continues only if that needs no change which `plan` lacks. Returns 0, KHO_ECHANGED, or an error
 * of policy_plan_init() or policy_commit(). */
int policy_plan_apply(const struct policy_plan *plan, struct connection *connection,
                      struct ops_error *error);
/* Plans and applies a policy, for a caller that shows no plan. It plans again after any change of
 * the map, so it does not fail with KHO_ECHANGED. */
int policy_apply(struct connection *connection, const struct kho_policy *wanted, unsigned flags,
                 struct ops_error *error);

#endif
