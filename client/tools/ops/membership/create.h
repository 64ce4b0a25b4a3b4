/* create.h: creates a cluster from running, empty nodes, or shows what that would create. */
#ifndef KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_CREATE_H
#define KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_CREATE_H

#include <internal/api/admin.h>

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/target.h"

struct preview_node {
    struct kho_map_node node;
    uint32_t zone; /* the index of the first node in the same zone */
    uint32_t partitions;
};

struct preview {
    struct kho_map map;         /* valid until the next call of cluster_preview() */
    struct preview_node *nodes; /* in the order of the map; the owner of the struct frees them */
    unsigned zones;
    /* How many nodes, or how many zones, may fail with every record still readable and writable. */
    unsigned node_failures, zone_failures;
};

/* The next two functions take the addresses and options from `target`, the rest from `plan`. */

/* Computes the first map without contacting a node. It may block while it resolves host names.
 * Returns 0 or an error of kho_cluster_preview(). */
int cluster_preview(const struct target *target, struct kho_cluster_plan plan,
                    struct preview *ret_preview, struct ops_error *error);
/* Creates the cluster, and writes a copy of its map to `map_file`. Returns 1, or an error of
 * kho_cluster_init(). If only the copy cannot be written, it warns and returns 0, because the nodes
 * have the map. With `plan.check_only`, it creates nothing, and returns 0 or such an error. */
int cluster_initialise(const struct target *target, struct kho_cluster_plan plan,
                       const char *map_file, const struct ops_observer *observer,
                       struct ops_error *error);

#endif
