/* membership.c: tracks which nodes belong to the cluster, and makes an admin change that.
 *
 * Nodes are identified by name: "n3" is simulated node 3, whatever its index in a map. Some nodes
 * are not in the first map (cluster_options.standbys) and others have left; nothing is required of
 * those. A node that has left is reinitialised before it may join again, because a removed
 * incarnation cannot return. During faults a change may fail. It must only complete and preserve
 * all guarantees about records. */
#include "tests/sim/workload/actions/membership.h"

#include <proto/map.h>

#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/faults_node.h"

/* Counts the zones of the nodes that are not draining. A node without a zone counts as its own
 * zone. */
static uint32_t zones_count(const struct map *map)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node, other;
        bool known = false;
        map_node(map, i, &node);
        for (uint32_t j = 0; j < i && node.zone[0] != '\0'; j++) {
            map_node(map, j, &other);
            known |= other.state != MAP_NODE_DRAINING && strcmp(other.zone, node.zone) == 0;
        }
        count += node.state != MAP_NODE_DRAINING && !known;
    }
    return count;
}

/* Returns a partition with two replicas in one zone although there are enough zones, or -1. */
static int zone_shared(const struct workload *w)
{
    const struct map *map = workload_map(w);
    if (map == NULL || w->cluster->options.zones == 0 || zones_count(map) < map->width)
        return -1;
    for (uint32_t cell = 0; cell < map->partitions * map->width; cell++) {
        uint32_t partition = cell / map->width, k = cell % map->width;
        struct map_node node, other;
        map_node(map, map_replica(map, partition, k), &node);
        for (uint32_t j = 0; j < k && node.zone[0] != '\0'; j++) {
            map_node(map, map_replica(map, partition, j), &other);
            if (strcmp(node.zone, other.zone) == 0)
                return (int)partition;
        }
    }
    return -1;
}

bool membership_balance(struct workload *w, struct sim_client *sim_client)
{
    const struct kho_node_change next = {.struct_size = sizeof next, .verb = KHO_NODE_REBALANCE};
    struct call_result a = {0};
    bool due = w->rolled_back && zone_shared(w) >= 0;
    w->rolled_back = false;
    if (!due)
        return false;
    int rc = submit_node_change(&a, sim_client, &next, 30000);
    if (rc != 0 || !call_result_wait(&a, sim_client, 60 * SIM_S) || a.status != 0)
        sim_fail(w->sim, "healed: the next rebalance does not start (%d, %d)", rc, a.status);
    call_result_fini(&a);
    return true;
}

void membership_zones_check(struct workload *w)
{
    int partition = zone_shared(w);
    if (partition >= 0)
        sim_fail(w->sim, "partition %d has two replicas in one zone", partition);
}

/* --- Nodes that have left --------------------------------------------------------------------- */

void membership_update(struct workload *w)
{
    const struct map *map = workload_map(w);
    /* The map may be outdated: all nodes with a newer one may be down, or only etcd may have it. */
    if (map == NULL || map->epoch < w->epoch_seen || authority_unsettled(w))
        return;
    w->epoch_seen = map->epoch;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        struct node *node = &w->cluster->nodes[n];
        if (workload_member(w, map, node) >= 0) {
            w->members |= 1u << n;
            continue;
        }
        if (w->readmit && (int32_t)n == w->weak)
            w->readmit = false;
        /* The node may be running on another node's data directory. */
        bool misplaced = w->swapped[0] >= 0 || w->cloned >= 0 || authority_unsettled(w);
        if ((w->members >> n & 1) == 0 || w->faults_stopped || w->admin_calls > 0 || misplaced ||
            w->faulty_node == (int32_t)n || !node_serving(node))
            continue;
        node_kill(node);
        node_wipe(node);
        node_start(node);
        w->members &= ~(1u << n);
        if (w->plan.rebalancing)
            w->joiner = (int32_t)n;
        sim_trace(w->sim, "%s has left the cluster and is reinitialised", node->name);
    }
}

void membership_begin(struct workload *w, bool weak_moves)
{
    uint32_t nodes = w->cluster->options.nodes, standbys = 0;
    struct kho_random rng;
    bool damaging = damaging_fault_enabled(w);
    membership_update(w);
    sim_rng(w->sim, "joiner", w->round, &rng);
    w->joiner = -1;
    for (uint32_t n = 0; n < nodes; n++) {
        bool standby = workload_member(w, workload_map(w), &w->cluster->nodes[n]) < 0;
        if (standby && (!damaging || weak_moves || (int32_t)n == w->weak) &&
            rng_below(&rng, ++standbys) == 0)
            w->joiner = (int32_t)n;
    }
    if (damaging && w->joiner >= 0 && w->joiner != w->weak) {
        if (rng_below(&rng, 2) == 0)
            w->weak = w->joiner;
        else
            w->joiner = -1;
    }
}

/* --- Changes ---------------------------------------------------------------------------------- */

struct drawn {
    const struct node *some, *draining, *standby;
    uint32_t up;
};

/* Chooses any member, a draining member and a standby. Each is NULL if there is none. */
static struct drawn machines_draw(struct workload *w, const struct map *map)
{
    struct drawn drawn = {0};
    uint32_t nodes = w->cluster->options.nodes;
    uint32_t first = (uint32_t)rng_below(&w->admin_rng, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        const struct node *node = &w->cluster->nodes[(first + i) % nodes];
        int index = workload_member(w, map, node);
        struct map_node entry;
        if (index < 0 && (w->members >> node->index & 1) == 0 && (int32_t)node->index == w->joiner)
            drawn.standby = node;
        if (index < 0)
            continue;
        map_node(map, (uint32_t)index, &entry);
        drawn.up += entry.state == MAP_NODE_UP;
        if (entry.state == MAP_NODE_DRAINING && drawn.draining == NULL)
            drawn.draining = node;
        if (drawn.some == NULL)
            drawn.some = node;
    }
    return drawn;
}

/* Chooses the kind of change. In a run with constant rebalancing, it mostly chooses the next stage
 * of adding, draining and removing a node. */
static enum kho_node_verb verb_draw(struct workload *w, const struct drawn *drawn, bool drainable)
{
    static const enum kho_node_verb any[] = {
        KHO_NODE_DRAIN,     KHO_NODE_DRAIN,  KHO_NODE_UNDRAIN, KHO_NODE_SET_AUTHORITY,
        KHO_NODE_REBALANCE, KHO_NODE_ADD,    KHO_NODE_ADD,     KHO_NODE_ADD,
        KHO_NODE_REMOVE,    KHO_NODE_REMOVE, KHO_NODE_REPLACE, KHO_NODE_SET};
    uint64_t n = rng_below(&w->admin_rng, KHO_COUNT_OF(any));
    if (!w->plan.rebalancing || n < 2)
        return any[n];
    if (drawn->draining != NULL)
        return n == 2 ? KHO_NODE_REBALANCE : KHO_NODE_REMOVE;
    return drawn->standby != NULL ? KHO_NODE_ADD : drainable ? KHO_NODE_DRAIN : KHO_NODE_SET;
}

/* Chooses a change. It never leaves fewer active nodes than replicas, because that would be
 * refused. */
static struct kho_node_change change_draw(struct workload *w, const struct map *map)
{
    struct drawn drawn = machines_draw(w, map);
    struct kho_node_change change = {.struct_size = sizeof change,
                                     .verb = KHO_NODE_SET,
                                     .name = drawn.some->name,
                                     .weight = (unsigned)rng_between(&w->admin_rng, 1, 3)};
    bool drainable = drawn.up > map->width;
    enum kho_node_verb verb = verb_draw(w, &drawn, drainable);
    switch (verb) {
    case KHO_NODE_DRAIN:
        change.verb = drainable ? KHO_NODE_DRAIN : KHO_NODE_UNDRAIN;
        break;
    case KHO_NODE_ADD:
        if (drawn.standby != NULL) {
            change.verb = KHO_NODE_ADD;
            change.name = drawn.standby->name;
        }
        break;
    case KHO_NODE_REMOVE:
        if (drawn.draining != NULL) {
            change.verb = KHO_NODE_REMOVE;
            change.name = drawn.draining->name;
        }
        break;
    case KHO_NODE_REPLACE:
        if (drawn.standby != NULL) {
            change.verb = KHO_NODE_REPLACE;
            change.by = drawn.standby->name;
        }
        break;
    default:
        change.verb = verb;
    }
    return change;
}

void admin_member(struct workload *w)
{
    struct sim_client *sim_client = admin_client_draw(w);
    const struct map *map = workload_map(w);
    const struct cluster_options *o = &w->cluster->options;
    char address[32] = "";
    membership_update(w);
    if (sim_client == NULL || map == NULL || w->admin_calls >= w->plan.admins ||
        w->plan.unsurvivable || o->nodes <= o->replicas || o->ballast > 0)
        return;
    if (map->previous_count > 0 && rng_below(&w->admin_rng, 4) > 0) {
        admin_repair(w); /* the next change must wait until this rebalance has finished */
        return;
    }
    struct kho_node_change change = change_draw(w, map);
    struct cluster_zone zone = cluster_zone(o, (uint64_t)atoi(change.name + 1));
    if (o->zones > 0 && change.verb == KHO_NODE_SET && rng_below(&w->admin_rng, 2) == 0)
        zone = cluster_zone(o, rng_below(&w->admin_rng, o->zones));
    if (o->zones > 0 && (change.verb == KHO_NODE_ADD || change.verb == KHO_NODE_SET))
        change.zone = zone.name;
    const char *joining = change.verb == KHO_NODE_ADD ? change.name : change.by;
    if (joining != NULL) {
        snprintf(address, sizeof address, "%s:%u", joining,
                 VNET_PORT + (unsigned)atoi(joining + 1));
        change.address = address;
    }
    sim_trace(w->sim, "admin: client %u changes node %s: %d %s", sim_client->index, change.name,
              (int)change.verb, address);
    sim_fault(w->sim, SIM_FAULT_member);
    admin_change(w, sim_client, &change);
}

void membership_changed(struct workload *w, enum kho_node_verb verb, int status)
{
    if (status == 0 && (verb == KHO_NODE_ADD || verb == KHO_NODE_REPLACE))
        sim_fault(w->sim, SIM_FAULT_join);
    if (status == 0 && verb == KHO_NODE_REMOVE)
        sim_fault(w->sim, SIM_FAULT_leave);
    membership_update(w);
}
