/* membership_internal.h: the state of a call that changes the membership. */
#ifndef KHO_CLIENT_MEMBERSHIP_INTERNAL_H
#define KHO_CLIENT_MEMBERSHIP_INTERNAL_H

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

#endif
