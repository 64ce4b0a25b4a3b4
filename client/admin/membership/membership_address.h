/* membership_address.h: decides whether a change of membership may record an address. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_ADDRESS_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_ADDRESS_H

#include "client/admin/membership/membership_internal.h"

/* Checks the address that an add, replace or set-address is about to record. Returns 0,
 * KHO_EADDRESS, -EADDRINUSE, -ENOMEM, or KHO_EUNAVAILABLE if the result depends on a
 * connection that is still being opened. */
int member_address_check(struct client *client, const struct member *member, struct kho_now now);
/* Checks the certificate and the key of the node at the new address. Returns 0, KHO_ENODENAME, or
 * an error of signing_check_node(). */
int member_certificate_check(const struct client *client, const struct member *member);

#endif
