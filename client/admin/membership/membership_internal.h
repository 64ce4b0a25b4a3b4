/* membership_internal.h: the state of a call that changes the membership. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTERNAL_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTERNAL_H

#include "client/admin/admin_call.h"
#include "client/reconcile/digests.h"

struct member {
    struct admin_call base;
    /* A copy of the caller's arguments (struct kho_node_change). `by` names the replacement node,
     * `plan` means a dry run, and `rows_max` limits the partitions per round (0: no limit). */
    enum kho_node_verb verb;
    char name[33], by[33], address[KHO_HOST_MAX + 1], zone[33];
    uint16_t port;
    bool has_zone, force, plan;
    uint32_t weight, rows_max;
    /* The ad hoc connection to the new address. If the node there is the map authority, the
     * connection stays open until the call ends. `met` is set once that node's HELLO is in
     * `hello`. */
    struct endpoint *adhoc;
    struct request request;
    bool requested, met;
    bool loopback; /* the address resolves to loopback */
    struct wire_hello_node hello;

    struct digest_set digest_set;
    bool has_digests;
    struct kho_id passed; /* incarnation of the lost map authority to which `force` applies */
    char lost[512];       /* comma-separated names of other nodes that are also lost */
    struct map_update change;
    struct kho_node_change_result result;
};

#endif
