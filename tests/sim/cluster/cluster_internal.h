/* cluster_parts.h: what the files of the cluster share. */
#ifndef KHO_SIM_CLUSTER_PARTS_H
#define KHO_SIM_CLUSTER_PARTS_H

#include "tests/sim/cluster/cluster.h"

/* The wall clock of a machine that is `skew_ms` ahead. */
uint64_t cluster_wall(const struct cluster *cluster, int64_t skew_ms);
/* From a core's monotonic moment to virtual time. */
uint64_t at_virtual(uint64_t mono_ns, struct kho_now now, uint64_t now_ns);

/* What the net tells a client; `owner` is the cluster. */
void client_end_received(void *owner, uint32_t index, int32_t conn, const uint8_t *bytes,
                         size_t len);
void client_end_disconnected(void *owner, uint32_t index, int32_t conn, int error);
void client_end_completed(void *owner, uint32_t index, struct client_op *op);
/* What etcd does. */
void client_end_provided(void *owner, uint32_t index, struct provider_op *op,
                         const struct provider_report *report);

#endif
