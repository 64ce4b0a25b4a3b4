/* bootstrap_spec.h: validates a kho_cluster_plan, and converts it into the nodes and settings of a
 * cluster map. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_BOOTSTRAP_SPEC_H
#define KHO_CLIENT_ADMIN_CLUSTER_BOOTSTRAP_SPEC_H

#include <internal/api/admin.h>
#include <internal/proto/map.h>

struct crypto;

struct plan {
    /* node_count entries; each node's HELLO supplies its incarnation and shard count later. */
    struct map_node *nodes;
    uint16_t node_count;
    uint32_t partitions;
    uint8_t replicas;
};

/* Validates `from` and fills *ret_plan, which the caller frees with bootstrap_spec_fini(). Returns
 * 0, or -EINVAL, KHO_EADDRESS, KHO_ETOOLARGE or -ENOMEM with a `message` that names the invalid
 * part. */
int bootstrap_spec_read(const struct kho_cluster_plan *from, struct plan *ret_plan, char *message,
                        size_t message_size);
/* Frees the nodes of the plan. A zeroed struct is allowed. */
void bootstrap_spec_fini(struct plan *plan);

/* Checks that loopback addresses are not mixed with others. `routable` is the index of a node that
 * is known not to be on loopback. Returns 0 if no node has a loopback address. Otherwise returns
 * KHO_EADDRESS and writes an explanation to `message`, a buffer of `size` bytes. */
int bootstrap_spec_check_loopback(const struct plan *plan, uint32_t routable, char *message,
                                  size_t size);

/* Checks that `signer`, which is NULL for an insecure cluster, can sign the plan's map. Returns 0,
 * or KHO_EDENIED or KHO_ETOOLARGE with a `message`. */
int bootstrap_spec_check_signer(const struct plan *plan, const struct crypto *signer, char *message,
                                size_t size);

/* Fills the first map's assignment table, and the epoch in which each entry was assigned. Both
 * arrays have partitions * replicas elements. Returns 0 or -ENOMEM. */
int bootstrap_spec_place(const struct plan *plan, uint16_t *ret_table, uint32_t *ret_since);
/* Returns the parts of the first map, which borrow from the arguments. The caller adds the cluster
 * id, the seed and the time. */
struct map_parts bootstrap_spec_parts(const struct plan *plan, const uint16_t *table,
                                      const uint32_t *since);

#endif
