/* crash_window.c: compares the operations of a window with the other replicas' disks
 * (crash_window.h). */
#include "tests/sim/check/crash_window.h"

#include "tests/sim/check/medium_check.h"

struct loss {
    struct workload *w;
    const struct node_shard *shard;
    struct medium_scan scans[VNET_NODES_MAX]; /* of each node's shard with the same number */
};

/* Returns true if the node will keep what its disk shows. A recovery may still discard a tail. */
static bool is_reliable(const struct loss *loss, const struct node *node)
{
    return node != loss->shard->node && !node_is_weak(loss->w, node) &&
           vdisk_ledger(node->shards[loss->shard->number].disk)->serving;
}

static const struct medium_record *newest_on(const struct loss *loss, uint32_t node,
                                             const struct tracked_key *key)
{
    return medium_scan_newest(&loss->scans[node], key->in_events ? 2 : 1, key->bytes, key->len);
}

/* Returns true if reliable nodes form a quorum of the placement, and have the ballot or a higher.
 */
static bool quorum_holds(const struct loss *loss, const struct map *map,
                         struct map_placement placement, const struct tracked_key *key,
                         struct version ballot)
{
    uint32_t holders = 0;
    for (uint32_t k = 0; k < placement.count; k++) {
        const struct node *node = workload_node_at(loss->w, map, map_placement_node(placement, k));
        const struct medium_record *record = newest_on(loss, node->index, key);
        holders += is_reliable(loss, node) && record != NULL &&
                   version_compare(record->version, ballot) >= 0;
    }
    return 2 * holders > placement.count;
}

static bool all_quorums_hold(const struct loss *loss, const struct map *map,
                             const struct tracked_key *key, struct version ballot)
{
    uint32_t p = medium_partition(loss->w, key);
    return quorum_holds(loss, map, map_current_placement(map, p, map->replicas), key, ballot) &&
           (!map_is_rebalancing(map, p) ||
            quorum_holds(loss, map, map_previous_placement(map, p, map->replicas), key, ballot));
}

/* Returns true if the result of a successful operation stands without the shard. That is so if
 * quorums hold the highest ballot under which any node has its value. If no node has that value any
 * more, or its version is unknown, they must hold the key's highest ballot. */
static bool stands(const struct loss *loss, const struct tracked_key *key,
                   const struct history_op *op)
{
    struct medium_record highest = {0};
    struct version ballot = {0};
    for (uint32_t n = 0; n < loss->w->cluster->options.nodes; n++) {
        const struct medium_record *record = newest_on(loss, n, key);
        if (record != NULL && version_compare(record->version, highest.version) > 0)
            highest = *record;
        if (record != NULL && version_compare(record->origin, op->version) == 0)
            ballot = version_max(ballot, record->version);
    }
    /* Two weak nodes may have lost every trace of a write. */
    if (version_compare(highest.origin, op->version) < 0 ||
        (version_is_zero(op->version) && loss->w->second_weak_node >= 0))
        return false;
    if (version_is_zero(ballot) || version_is_zero(op->version))
        ballot = highest.version;
    return version_is_zero(ballot) ||
           (all_quorums_hold(loss, shard_map(loss->shard->shard), key, ballot) &&
            all_quorums_hold(loss, workload_newest_map(loss->w), key, ballot));
}

/* Returns true if the operation may depend on the shard. One that has no outcome yet may still
 * count the shard's response. The key of an append is unknown until the append ends. */
static bool depends(const struct loss *loss, const struct history_op *op)
{
    const struct workload *w = loss->w;
    for (const struct tracked_key *key = w->tracked_keys; key < w->tracked_keys + w->tracked_count;
         key++)
        if (key->history_key == op->key)
            return medium_partition(w, key) % loss->shard->node->shard_count ==
                       loss->shard->number &&
                   (op->result != HISTORY_OK || !stands(loss, key, op));
    return true;
}

/* Returns true if the shard is suspect, or if its recovery has marked damage within a log that
 * is otherwise complete. It then does not vote (R2, R3). An earlier marker shows nothing, and
 * neither does the sequence number alone, which includes that of a discarded commit. */
static bool has_noticed(const struct node_shard *s)
{
    bool complete =
        shard_stat(s->shard, STAT_durable_sequence) >= vdisk_ledger(s->disk)->acknowledged_sequence;
    return shard_stat(s->shard, STAT_suspect) != 0 ||
           (complete && s->damage_logged && shard_stat(s->shard, STAT_damage_markers) != 0);
}

void crash_window_exempt(void *workload, const struct node_shard *s, uint64_t since_ns,
                         uint64_t until_ns)
{
    struct workload *w = workload;
    struct loss loss = {.w = w, .shard = s};
    if (has_noticed(s) && w->second_weak_node < 0)
        return;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        const struct medium_owner owner = {.cluster = w->cluster->id,
                                           .incarnation = node->incarnation,
                                           .shard = s->number,
                                           .keyring = &node->keyring};
        (void)medium_scan_disk(&loss.scans[n], node->shards[s->number].disk, &owner);
    }
    w->checked.window_hits++;
    w->history.exempt_until_ns = kho_max(w->history.exempt_until_ns, until_ns + 1);
    for (size_t i = 0; i < w->history.count; i++) {
        const struct history_op *op = &w->history.ops[i];
        if (op->exempt || op->result == HISTORY_NO_EFFECT || op->begun_ns > until_ns ||
            op->ended_ns < since_ns || !depends(&loss, op))
            continue;
        w->checked.excused += op->result == HISTORY_OK || op->result == HISTORY_IN_FLIGHT;
        history_exempt(&w->history, i);
    }
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++)
        medium_scan_fini(&loss.scans[n]);
}
