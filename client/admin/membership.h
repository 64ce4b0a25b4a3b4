/* member.h: a change of the nodes: what its call (member.c) and its edit of the map (member_edit.c)
 * share. */
#ifndef KHO_CLIENT_MEMBER_H
#define KHO_CLIENT_MEMBER_H

#include "client/admin/admin_call.h"
#include "client/reconcile/digests.h"

struct member {
    struct admin_call base;
    /* What is wanted, copied. */
    enum kho_node_verb verb;
    char name[33], by[33], address[KHO_HOST_MAX + 1], zone[33];
    uint16_t port;
    bool has_zone, force, plan;
    uint32_t weight, rows_max;
    /* Who is at the address; the map's home is asked there until the end. */
    struct remote *visit;
    struct request request;
    bool asked, met;
    bool loopback; /* the address resolves to loopback */
    struct wire_hello_node hello;

    struct survey survey;
    bool surveyed;
    struct kho_id passed; /* the lost home that an admin's word is about */
    char lost[512];       /* names of further nodes that are lost, too */
    struct change change;
    struct kho_node_change_result result;
};

/* The edit of a change whose owner is a member (change.h); it fills the member's result. -EALREADY:
 * the map says it already; KHO_EUNAVAILABLE: it isn't known yet who answers; else 0, or why the
 * change is refused. */
int member_edit(struct client *client, struct change *change, struct change_parts *parts);

/* Checks the address that an add, replace or move is about to record (member_address.c). Returns 0,
 * KHO_EADDRESS, -EADDRINUSE, -EOPNOTSUPP, -ENOMEM, or KHO_EUNAVAILABLE if the result depends on a
 * connection that is still being opened. */
int member_address_check(struct client *client, const struct member *member, struct kho_now now);

#endif
