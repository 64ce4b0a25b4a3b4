/* cluster_internal.h: declarations shared by the files of the simulated cluster. */
#ifndef KHO_TESTS_SIM_CLUSTER_CLUSTER_INTERNAL_H
#define KHO_TESTS_SIM_CLUSTER_CLUSTER_INTERNAL_H

#include "tests/sim/cluster/cluster.h"

/* Calls a callback of the cluster's observer. Both may be NULL. */
#define CLUSTER_OBSERVE(cluster, callback, ...)                                                    \
    do {                                                                                           \
        const struct cluster_options *options_ = &(cluster)->options;                              \
        if (options_->observer != NULL && options_->observer->callback != NULL)                    \
            options_->observer->callback(options_->observer_arg, __VA_ARGS__);                     \
    } while (0)

/* cluster_check.c has the checks of a shard that the driver makes after its steps. */
void shard_check_no_damage(const struct node_shard *shard);
void shard_check_memory(const struct node_shard *shard);
/* Checks a shard that has just entered `phase`. */
void shard_check_start(const struct node_shard *shard, enum shard_phase phase);
/* Checks a shard whose store has just finished its recovery. */
void shard_check_recovery(const struct node_shard *shard);
/* Checks an operation that the shard submits to its disk. */
void shard_check_disk_op(const struct node_shard *shard, const struct op *op);
/* Returns the shard's ledger, advanced to the present. */
struct ledger *shard_ledger(const struct node_shard *shard);

/* Returns the wall clock of a machine that is `skew_ms` ahead. */
uint64_t cluster_wall_clock_ms(const struct cluster *cluster, int64_t skew_ms);
/* Converts the time `mono_ns` on a core's monotonic clock to virtual time. `now` is the present on
 * that core's clocks, and `now_ns` is the present in virtual time. */
uint64_t monotonic_to_virtual(uint64_t mono_ns, struct kho_now now, uint64_t now_ns);

/* The network's callbacks for clients. `owner` is the cluster. */
void sim_client_received(void *owner, uint32_t index, int32_t conn, const uint8_t *bytes,
                         size_t len);
void sim_client_disconnected(void *owner, uint32_t index, int32_t conn, int error);
void sim_client_completed(void *owner, uint32_t index, struct client_op *op);
/* The callback through which etcd reports to a client. */
void sim_client_etcd_reported(void *owner, uint32_t index, struct etcd_op *op,
                              const struct etcd_op_report *report);
/* Calls cluster->on_map if the hash of `map` differs from `*last_hash`, which it then updates. */
void cluster_report_map(struct cluster *cluster, const struct map *map, uint64_t *last_hash,
                        const struct node *node);

/* Gives each shard of a new data directory its blank manifest, as `kho-node init` does. */
void node_format(struct node *node);

#endif
