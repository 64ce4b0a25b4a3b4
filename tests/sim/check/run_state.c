/* run_state.c: queries about the state of a run. Nodes are matched to map entries by name. */
#include "tests/sim/check/run_state.h"

#include <internal/proto/map.h>

const char *run_security_name(enum run_security security)
{
    static const char *const names[RUN_SECURITY_COUNT] = {"any", "off", "on"};
    return names[security];
}

enum run_security run_security_by_name(const char *name)
{
    for (enum run_security s = RUN_SECURITY_OFF; s < RUN_SECURITY_COUNT; s++)
        if (strcmp(name, run_security_name(s)) == 0)
            return s;
    return RUN_SECURITY_OF_SEED;
}

uint64_t workload_round_ns(const struct workload *w)
{
    return w->plan.think_ns * w->plan.calls /
           ((uint64_t)w->plan.clients * w->plan.calls_per_client);
}

const struct tracked_key *workload_tracked_key(const struct workload *w, const void *key,
                                               size_t len)
{
    for (size_t i = 0; i < w->tracked_count; i++)
        if (w->tracked_keys[i].len == len && memcmp(w->tracked_keys[i].bytes, key, len) == 0)
            return &w->tracked_keys[i];
    return NULL;
}

const struct map *workload_newest_map(const struct workload *w)
{
    const struct map *newest = NULL;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        for (uint32_t s = 0; node->up && s < node->shard_count; s++) {
            const struct map *map = shard_map(node->shards[s].shard);
            if (map != NULL && (newest == NULL || map->epoch > newest->epoch))
                newest = map;
        }
    }
    return newest;
}

bool workload_maybe_purged(const struct workload *w, uint32_t key, struct version newest)
{
    const struct map *map = workload_newest_map(w);
    return map != NULL && history_maybe_deleted(&w->history, key, newest, map->watermark);
}

int workload_map_index(const struct workload *w, const struct map *map, const struct node *machine)
{
    if (map == NULL)
        return machine->index < w->cluster->options.nodes - w->cluster->options.standbys
                   ? (int)machine->index
                   : -1;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        if (strcmp(node.name, machine->name) == 0)
            return (int)i;
    }
    return -1;
}

struct node *workload_node_at(const struct workload *w, const struct map *map, uint32_t index)
{
    struct map_node node;
    map_node(map, index, &node);
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++)
        if (strcmp(w->cluster->nodes[n].name, node.name) == 0)
            return &w->cluster->nodes[n];
    sim_fail(w->sim, "the map names the unknown node %s", node.name);
    return &w->cluster->nodes[0];
}

struct node *workload_replica(const struct workload *w, uint32_t partition, uint32_t k)
{
    const struct cluster_options *o = &w->cluster->options;
    const struct map *map = workload_newest_map(w);
    return map != NULL ? workload_node_at(w, map, map_replica(map, partition, k))
                       : &w->cluster->nodes[cluster_map_replica(o, partition, k)];
}

uint32_t workload_replica_count(const struct workload *w)
{
    const struct map *map = workload_newest_map(w);
    return map != NULL ? map->replicas : w->cluster->options.replicas;
}

bool node_is_weak(const struct workload *w, const struct node *node)
{
    return (int32_t)node->index == w->weak_node || (int32_t)node->index == w->second_weak_node;
}

bool workload_exempts(struct workload *w, enum exemption exemption, bool applies)
{
    w->exempted[exemption] |= applies;
    return applies;
}
