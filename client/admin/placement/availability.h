/* availability.h: determines which partitions can be read and written, from the map and from what
 * each shard can do. It applies the rules of client/lib/kv/, does no I/O and allocates nothing. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_AVAILABILITY_H
#define KHO_CLIENT_ADMIN_PLACEMENT_AVAILABILITY_H

#include <internal/api/admin.h>
#include <internal/proto/map.h>

/* What a replica can do. An unreachable replica has none of these bits. */
enum ability {
    ABILITY_RESPOND = 1 << 0, /* it reports versions, instead of "unknown" (R2) */
    ABILITY_VOTE = 1 << 1,    /* its reports are votes, because it is not suspect (R3) */
    ABILITY_SUPPLY = 1 << 2,  /* it can read values from its disk */
    ABILITY_WRITE = 1 << 3,   /* it stores new keys from applications */
    ABILITY_PROMISE = 1 << 4, /* it can promise ballots (R8), if it also has ABILITY_RESPOND */
    ABILITY_INTACT = 1 << 5,  /* it has no damage marker */
    ABILITY_RESTART = 1 << 6, /* it has all its files, so its records would survive a restart */
    ABILITY_ALL = (1 << 7) - 1
};

struct availability_shard {
    uint8_t abilities;
    bool full; /* it stores rewrites, but stops the puts of all replicas (R4) */
    /* Bitmaps with one bit per partition of the cluster, or NULL if no bit is set. In a `marked`
     * partition the shard lacks ABILITY_INTACT, and in an `unknown` one ABILITY_RESPOND. */
    const uint8_t *marked, *unknown;
};

struct availability_node {
    const struct availability_shard *shards;
    uint32_t shard_count;
    uint32_t machine, zone; /* as in struct domain */
    bool stopping;          /* the caller asks what would be lost if this node were stopped */
};

/* In the two functions below, `nodes` has one entry per node of the map. They check the cluster's
 * default replica count, and the replica count of every collection. */

/* Returns true if every partition can be read and written. */
bool availability_complete(const struct map *map, const struct availability_node *nodes);
/* Sets the members of `ret_report` that describe partitions and failures, and zeroes the
 * others. `ret_nodes` receives one entry per node, and `ret_unavailable` a bit per partition. */
void availability_compute(const struct map *map, const struct availability_node *nodes,
                          struct kho_health_report *ret_report, struct kho_node_health *ret_nodes,
                          uint8_t ret_unavailable[KHO_PARTITIONS_MAX / 8]);

#endif
