/* membership_internal.h: the state of a call that changes the membership. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTERNAL_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTERNAL_H

#include <internal/api/intake.h>

#include "client/lib/control/admin_call.h"
#include "client/lib/reconcile/digests.h"

/* A node that the change is about. */
struct member_subject {
    /* A copy of the caller's arguments (struct kho_node_change). */
    char name[33], address[KHO_HOST_MAX + 1], zone[33];
    uint16_t port;
    bool has_zone;
    uint32_t weight;
    /* `identified` is set once the HELLO of the node at the new address is in `hello`. */
    bool identified;
    bool loopback; /* the address resolves to loopback */
    struct wire_hello_node hello;
    struct principal peer;      /* the certificate of the node at the new address */
    uint64_t stats[STAT_COUNT]; /* that node's statistics, if the call reports the intake */
};

struct member {
    struct admin_call base;
    /* A copy of the caller's arguments (struct kho_node_change). `partitions_max` limits the
     * partitions that one round of rebalancing moves; 0 means no limit. */
    enum kho_node_verb verb;
    char replacement[33];
    bool force, dry_run, stays_drained;
    uint32_t partitions_max;
    uint32_t replicas; /* 0 unless the verb is KHO_NODE_SET_REPLICAS */
    /* Set for a replacement that keeps the name. `verb` is then KHO_NODE_SET_ADDRESS, and
     * `rebuild_plan` describes what a repair must copy to the node (membership_rebuild.h). */
    bool rebuilds;
    struct kho_node_change_result rebuild_plan;
    /* The ad hoc connection to the new address. If the node there is the map authority, the
     * connection stays open until the call ends. */
    struct endpoint *adhoc;
    struct request request;

    struct digest_set digest_set;
    bool has_digests;
    kho_intake_cb intake_cb; /* may be NULL */
    void *intake_arg;
    struct kho_id
        lost_authority_id; /* incarnation of the map authority that `force` declares lost */
    char lost_nodes[2048]; /* comma-separated names of other nodes that are also lost */
    struct map_update change;
    struct kho_node_change_result result;
    /* The subject that is being contacted or edited. If the call fails, the error is about it. */
    struct member_subject *subject;
    uint32_t subject_count; /* 1, except for an add, a drain or an undrain of several nodes */
    struct member_subject subjects[];
};

#endif
