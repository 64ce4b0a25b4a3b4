/* intake.h: what a change of the membership would add to each node. It is private, like admin.h. */
#ifndef KHO_INTERNAL_API_INTAKE_H
#define KHO_INTERNAL_API_INTAKE_H

#include <internal/api/admin.h>
#include <internal/base/stats.h>

/* What one node must receive in all rounds. It keeps its old replicas until a round has ended, so
 * nothing is subtracted for those. */
struct kho_intake {
    const char *name;
    uint64_t shard_keys; /* the keys for the shard that receives the most */
    uint64_t bytes;      /* the records for all shards, before compression */
    /* For a data directory that the map does not list yet: the statistics of its first shard, which
     * are zero if it has sent none. Otherwise NULL, because kho_status has them. */
    const uint64_t *stats;
};

/* `intake` is valid during the callback, which must not call the client. */
typedef void (*kho_intake_cb)(const struct kho_intake *intake, void *arg);
/* Works like kho_node_change with `plan`. Before `cb`, it calls `intake_cb` at least once for each
 * node that would receive records. Both get `arg`. */
KHO_API int kho_node_intake(struct kho *client, const struct kho_node_change *change,
                            uint32_t deadline_ms, kho_intake_cb intake_cb, kho_node_change_cb cb,
                            void *arg);

#endif
