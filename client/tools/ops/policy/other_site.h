/* other_site.h: asks another cluster what it has in service, at the addresses of a stored map. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_OTHER_SITE_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_OTHER_SITE_H

#include "client/tools/ops/policy/document.h"

/* Returns the addresses of a map's nodes, as --cluster takes them. The caller frees them. */
char *other_site_seeds(const struct kho_map *map);

/* Gets the present policy of the cluster with this id, with the certificate and the deadline of
 * `own`. The caller frees the policy. Returns 0, an error of connection_create(), or
 * KHO_ECLUSTER if another cluster responds at `seeds`. */
int other_site_ask(const struct connection *own, const uint8_t cluster[16], const char *seeds,
                   struct kho_policy *ret_policy, struct ops_error *error);

#endif
