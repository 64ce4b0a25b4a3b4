/* plan.h: reads a kho_cluster_plan: texts and zeroes become a list of nodes and numbers that a map
 * allows. */
#ifndef KHO_CLIENT_PLAN_H
#define KHO_CLIENT_PLAN_H

#include <kho/admin.h>
#include <proto/map.h>

struct plan {
    struct map_node *nodes; /* node_count; incarnation and shards are left for the nodes to tell */
    uint16_t node_count;
    uint32_t partitions;
    uint8_t replicas, write_quorum, read_quorum;
};

/* Fills *ret_plan, whose nodes the caller frees with plan_fini(). -EINVAL, KHO_EADDRESS,
 * KHO_ETOOLARGE, -ENOMEM, with a sentence in `message` that names the offending part. */
int plan_read(const struct kho_cluster_plan *from, struct plan *ret_plan, char *message,
              size_t message_size);
/* Takes a zeroed struct. */
void plan_fini(struct plan *plan);

/* The node at index `routable` is known not to be on loopback. Returns 0 if no node of the plan has
 * a loopback address, else KHO_EADDRESS with a sentence in `message`. */
int plan_check_loopback(const struct plan *plan, uint32_t routable, char *message, size_t size);

#endif
