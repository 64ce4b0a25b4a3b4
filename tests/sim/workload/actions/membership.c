/* membership.c: tracks which nodes belong to the cluster, and makes an admin change that.
 *
 * Nodes are identified by name: "n3" is simulated node 3, whatever its index in a map. Some nodes
 * are not in the first map (cluster_options.standbys) and others have left; nothing is required of
 * those. A node that has left is reinitialised before it may join again, because a removed
 * incarnation cannot return. During faults a change may fail. It must only complete and preserve
 * all guarantees about records. */
#include "tests/sim/workload/actions/membership.h"

#include <internal/proto/map.h>

#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/faults_node.h"

bool membership_fail_together(const struct workload *w, const struct map_node *a,
                              const struct map_node *b)
{
    if (w->cluster->options.machines)
        return a->machine == b->machine;
    return a->zone[0] != '\0' && strcmp(a->zone, b->zone) == 0;
}

/* Counts the zones, or the machines, of the nodes that are not draining. */
static uint32_t zones_count(const struct workload *w, const struct map *map)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node, other;
        bool known = false;
        map_node(map, i, &node);
        for (uint32_t j = 0; j < i; j++) {
            map_node(map, j, &other);
            known |= other.state != MAP_NODE_DRAINING && membership_fail_together(w, &node, &other);
        }
        count += node.state != MAP_NODE_DRAINING && !known;
    }
    return count;
}

/* Returns a partition with two replicas in one zone, or on one machine, although there are enough
 * of them. Returns -1 if there is none. */
static int find_partition_with_shared_zone(const struct workload *w)
{
    const struct map *map = workload_newest_map(w);
    if (map == NULL || zones_count(w, map) < map->width)
        return -1;
    for (uint32_t entry_index = 0; entry_index < map->partitions * map->width; entry_index++) {
        uint32_t partition = entry_index / map->width, k = entry_index % map->width;
        struct map_node node, other;
        map_node(map, map_replica(map, partition, k), &node);
        for (uint32_t j = 0; j < k; j++) {
            map_node(map, map_replica(map, partition, j), &other);
            if (membership_fail_together(w, &node, &other))
                return (int)partition;
        }
    }
    return -1;
}

bool membership_rebalance_if_needed(struct workload *w, struct sim_client *sim_client)
{
    const struct kho_node_change next = {.verb = KHO_NODE_REBALANCE};
    struct call_result result = {0};
    /* A replacement takes over the partitions of the old node, whichever machine it is on. */
    bool due =
        (w->rolled_back || w->cluster->options.machines) && find_partition_with_shared_zone(w) >= 0;
    w->rolled_back = false;
    if (!due)
        return false;
    int rc = submit_node_change(&result, sim_client, &next, 30000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.status != 0)
        sim_fail(w->sim,
                 "after the faults ended: the next rebalance does not start (submit returned %d, "
                 "status %d)",
                 rc, result.status);
    call_result_fini(&result);
    return true;
}

void membership_zones_check(struct workload *w)
{
    int partition = find_partition_with_shared_zone(w);
    if (partition >= 0)
        sim_fail(w->sim, "partition %d has two replicas in one zone or machine", partition);
}

/* --- Nodes that have left --------------------------------------------------------------------- */

void membership_update(struct workload *w)
{
    const struct map *map = workload_newest_map(w);
    /* Do nothing if `map` may be outdated: all nodes with a newer one may be down, or only etcd may
     * have the newer one. */
    if (map == NULL || map->epoch < w->member_mask_epoch || authority_change_pending(w))
        return;
    w->member_mask_epoch = map->epoch;
    /* A bit per node in the map. The set is collected before any node is killed, because `map` may
     * be owned by a node that has left and would be freed with it. */
    uint32_t listed_mask = 0;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++)
        if (workload_map_index(w, map, &w->cluster->nodes[n]) >= 0)
            listed_mask |= 1u << n;
    w->member_mask |= listed_mask;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        struct node *node = &w->cluster->nodes[n];
        if ((listed_mask >> n & 1) != 0)
            continue;
        if (w->readmit_pending && (int32_t)n == w->weak_node)
            w->readmit_pending = false;
        /* Do not wipe the node while data directories are swapped or cloned, because it may be
         * running on another node's directory. */
        bool misplaced =
            w->swapped_nodes[0] >= 0 || w->cloned_node >= 0 || authority_change_pending(w);
        if ((w->member_mask >> n & 1) == 0 || w->faults_stopped || w->admin_calls > 0 ||
            misplaced || w->faulty_node == (int32_t)n || !node_serving(node))
            continue;
        node_kill(node);
        node_wipe(node);
        node_start(node);
        w->member_mask &= ~(1u << n);
        if (w->plan.rebalancing)
            w->joining_node = (int32_t)n;
        sim_trace(w->sim, "%s has left the cluster and is reinitialised", node->name);
    }
}

void membership_begin(struct workload *w, bool weak_node_may_change)
{
    uint32_t nodes = w->cluster->options.nodes, standbys = 0;
    struct kho_random rng;
    bool damaging = damaging_fault_enabled(w);
    membership_update(w);
    sim_rng(w->sim, "joiner", w->round, &rng);
    w->joining_node = -1;
    for (uint32_t n = 0; n < nodes; n++) {
        bool standby = workload_map_index(w, workload_newest_map(w), &w->cluster->nodes[n]) < 0;
        if (standby && (!damaging || weak_node_may_change || (int32_t)n == w->weak_node) &&
            rng_below(&rng, ++standbys) == 0)
            w->joining_node = (int32_t)n;
    }
    if (damaging && w->joining_node >= 0 && w->joining_node != w->weak_node) {
        if (rng_below(&rng, 2) == 0)
            w->weak_node = w->joining_node;
        else
            w->joining_node = -1;
    }
}

/* --- Changes ---------------------------------------------------------------------------------- */

struct candidates {
    const struct node *member, *draining, *standby;
    uint32_t active_count;
};

/* Chooses any member, a draining member and a standby. Each is NULL if there is none. */
static struct candidates pick_candidates(struct workload *w, const struct map *map)
{
    struct candidates candidates = {0};
    uint32_t nodes = w->cluster->options.nodes;
    uint32_t first = (uint32_t)rng_below(&w->admin_rng, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        const struct node *node = &w->cluster->nodes[(first + i) % nodes];
        int index = workload_map_index(w, map, node);
        struct map_node entry;
        if (index < 0 && (w->member_mask >> node->index & 1) == 0 &&
            (int32_t)node->index == w->joining_node)
            candidates.standby = node;
        if (index < 0)
            continue;
        map_node(map, (uint32_t)index, &entry);
        candidates.active_count += entry.state == MAP_NODE_UP;
        if (entry.state == MAP_NODE_DRAINING && candidates.draining == NULL)
            candidates.draining = node;
        if (candidates.member == NULL)
            candidates.member = node;
    }
    return candidates;
}

/* Chooses the kind of change. In a run with constant rebalancing, it mostly chooses the next stage
 * of adding, draining and removing a node. */
static enum kho_node_verb pick_verb(struct workload *w, const struct candidates *candidates,
                                    bool drainable)
{
    static const enum kho_node_verb any[] = {
        KHO_NODE_DRAIN,     KHO_NODE_DRAIN,  KHO_NODE_UNDRAIN, KHO_NODE_SET_AUTHORITY,
        KHO_NODE_REBALANCE, KHO_NODE_ADD,    KHO_NODE_ADD,     KHO_NODE_ADD,
        KHO_NODE_REMOVE,    KHO_NODE_REMOVE, KHO_NODE_REPLACE, KHO_NODE_SET};
    uint64_t n = rng_below(&w->admin_rng, KHO_COUNT_OF(any));
    if (!w->plan.rebalancing || n < 2)
        return any[n];
    if (candidates->draining != NULL)
        return n == 2 ? KHO_NODE_REBALANCE : KHO_NODE_REMOVE;
    return candidates->standby != NULL ? KHO_NODE_ADD : drainable ? KHO_NODE_DRAIN : KHO_NODE_SET;
}

/* Chooses a change. It never leaves fewer active nodes than replicas, because that would be
 * refused. */
static struct kho_node_change pick_change(struct workload *w, const struct map *map)
{
    struct candidates candidates = pick_candidates(w, map);
    struct kho_node_change change = {.verb = KHO_NODE_SET,
                                     .name = candidates.member->name,
                                     .weight = (unsigned)rng_between(&w->admin_rng, 1, 3)};
    bool drainable = candidates.active_count > kho_max(map->width, w->plan.replicas_goal);
    enum kho_node_verb verb = pick_verb(w, &candidates, drainable);
    switch (verb) {
    case KHO_NODE_DRAIN:
        change.verb = drainable ? KHO_NODE_DRAIN : KHO_NODE_UNDRAIN;
        break;
    case KHO_NODE_ADD:
        if (candidates.standby != NULL) {
            change.verb = KHO_NODE_ADD;
            change.name = candidates.standby->name;
        }
        break;
    case KHO_NODE_REMOVE:
        if (candidates.draining != NULL) {
            change.verb = KHO_NODE_REMOVE;
            change.name = candidates.draining->name;
        }
        break;
    case KHO_NODE_REPLACE:
        if (candidates.standby != NULL) {
            change.verb = KHO_NODE_REPLACE;
            change.replacement = candidates.standby->name;
        }
        break;
    default:
        change.verb = verb;
    }
    return change;
}

/* In a run that raises the replica count, often asks for that count, and sometimes cancels a rise
 * that is in progress. Returns true if it has submitted a change. */
static bool change_replica_count(struct workload *w, struct sim_client *sim_client,
                                 const struct map *map)
{
    bool cancels = map_is_widening(map);
    if (!cancels && map->replicas >= w->plan.replicas_goal)
        return false;
    if (rng_below(&w->admin_rng, cancels ? 4 : 2) != 0)
        return false;
    const struct kho_node_change change = {.verb = KHO_NODE_SET_REPLICAS,
                                           .replicas = cancels ? map->previous_width
                                                               : w->plan.replicas_goal};
    sim_trace(w->sim, "admin: client %u sets %u replicas", sim_client->index, change.replicas);
    sim_fault(w->sim, cancels ? SIM_FAULT_replicas_cancelled : SIM_FAULT_more_replicas);
    admin_submit_node_change(w, sim_client, &change);
    return true;
}

/* Returns a second node for an add, a drain or an undrain, or NULL. A node to add must be in the
 * map already, because only one standby may join at a time. */
static const struct node *pick_second(struct workload *w, const struct map *map,
                                      const struct kho_node_change *change)
{
    if (change->verb > KHO_NODE_UNDRAIN || rng_below(&w->admin_rng, 2) == 0)
        return NULL;
    struct candidates candidates = pick_candidates(w, map);
    if (change->verb == KHO_NODE_DRAIN)
        return candidates.active_count > map->width + 1u ? candidates.member : candidates.draining;
    return candidates.draining != NULL ? candidates.draining : candidates.member;
}

void admin_random_membership_change(struct workload *w)
{
    struct sim_client *sim_client = admin_pick_client(w);
    const struct cluster_options *o = &w->cluster->options;
    char address[32] = "";
    membership_update(w);
    const struct map *map = workload_newest_map(w);
    if (sim_client == NULL || map == NULL || w->admin_calls >= w->plan.admin_calls_max ||
        w->plan.unsurvivable || o->nodes <= o->replicas || o->filler_collections > 0)
        return;
    if (change_replica_count(w, sim_client, map))
        return;
    if (map->partitions_rebalancing > 0 && rng_below(&w->admin_rng, 4) > 0) {
        /* Usually run a repair instead of a change. A repair advances the rebalance in progress,
         * which must finish before the next change. */
        admin_repair(w);
        return;
    }
    struct kho_node_change change = pick_change(w, map);
    /* `kho node rm` refuses to remove a node whose audit log a listed auditor lacks. */
    if (change.verb == KHO_NODE_REMOVE && w->plan.lists_auditor &&
        w->sim->now_ns < w->auditor_back_ns)
        return;
    struct cluster_zone zone = cluster_zone(o, (uint64_t)atoi(change.name + 1));
    if (o->zones > 0 && change.verb == KHO_NODE_SET && rng_below(&w->admin_rng, 2) == 0)
        zone = cluster_zone(o, rng_below(&w->admin_rng, o->zones));
    if (o->zones > 0 && (change.verb == KHO_NODE_ADD || change.verb == KHO_NODE_SET))
        change.zone = zone.name;
    const char *joining = change.verb == KHO_NODE_ADD ? change.name : change.replacement;
    if (joining != NULL) {
        snprintf(address, sizeof address, "%s:%u", joining,
                 VNET_PORT + (unsigned)atoi(joining + 1));
        change.address = address;
    }
    const struct node *other = pick_second(w, map, &change);
    char other_address[32];
    struct kho_node_change second = {.verb = change.verb, .address = other_address};
    if (other != NULL) {
        snprintf(other_address, sizeof other_address, "%s:%u", other->name,
                 VNET_PORT + other->index);
        struct map_node entry;
        map_node(map, (uint32_t)workload_map_index(w, map, other), &entry);
        second.name = other->name;
        second.weight = entry.weight; /* an add does not change the weight of a member */
        change.next = &second;
    }
    sim_trace(w->sim, "admin: client %u changes node %s%s%s: verb %d %s", sim_client->index,
              change.name, other != NULL ? " and " : "", other != NULL ? other->name : "",
              (int)change.verb, address);
    sim_fault(w->sim, SIM_FAULT_member);
    admin_submit_node_change(w, sim_client, &change);
}

void membership_changed(struct workload *w, enum kho_node_verb verb, int status)
{
    if (status == 0 && (verb == KHO_NODE_ADD || verb == KHO_NODE_REPLACE))
        sim_fault(w->sim, SIM_FAULT_join);
    if (status == 0 && verb == KHO_NODE_REMOVE)
        sim_fault(w->sim, SIM_FAULT_leave);
    membership_update(w);
}
