/* domain.h: finds the failure domains of the nodes, which are their machines and their zones. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_DOMAIN_H
#define KHO_CLIENT_ADMIN_PLACEMENT_DOMAIN_H

#include <internal/proto/map.h>

/* A machine or a zone is identified by the index of its first node. */
struct domain {
    uint32_t machine, zone;
    const char *zone_name; /* borrowed from one of the nodes; empty if the zone has no name */
};

/* Fills ret_domains[count] by these rules:
 * - Nodes share a machine if they report the same one. If a node reports none, or if all nodes
 *   report the same, as clones of one image do, a common host address other than loopback decides.
 * - If that puts all nodes on one machine, each counts as a machine of its own, so that the zones
 *   still apply.
 * - A machine lies in one zone, which is that of its first node with a zone name. A machine without
 *   such a node is a zone of its own.
 *
 * Returns true if all nodes report the same machine, or if the first rule puts them on one. */
bool domains_find(const struct map_node *nodes, uint32_t count, struct domain *ret_domains);

#endif
