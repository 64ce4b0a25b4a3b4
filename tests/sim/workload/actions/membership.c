/* membership.c: which machines belong to the cluster, and an admin who changes that.
 *
 * Machines are told by their names: "n3" is the machine 3 wherever it stands in a map. Some belong
 * to no map at first (cluster_options.spares), others have left it; those are asked for nothing.
 * One that has left gets a new folder before it may come again: its incarnation would be one that
 * the map once let go. Nothing is demanded of a change while faults go on but that it ends, and
 * that no promise of the records breaks. */
#include "tests/sim/workload/actions/membership.h"

#include <proto/map.h>

#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/faults_node.h"

/* Zones of nodes that may hold something; one without a name is a zone of its own. */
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

/* A partition that has two replicas in a zone though there are zones enough; -1: none. */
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

bool membership_balance(struct workload *w, struct client_end *end)
{
    const struct kho_node_change next = {.struct_size = sizeof next, .verb = KHO_NODE_BALANCE};
    struct answer a = {0};
    bool due = w->taken_back && zone_shared(w) >= 0;
    w->taken_back = false;
    if (!due)
        return false;
    int rc = answer_member(&a, end, &next, 30000);
    if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S) || a.status != 0)
        sim_fail(w->sim, "healed: no next round begins (%d, %d)", rc, a.status);
    answer_fini(&a);
    return true;
}

void membership_zones_check(struct workload *w)
{
    int partition = zone_shared(w);
    if (partition >= 0)
        sim_fail(w->sim, "partition %d has two replicas in one zone", partition);
}

/* --- Machines that have left ------------------------------------------------------------------ */

void membership_look(struct workload *w)
{
    const struct map *map = workload_map(w);
    /* Those that hold a newer one may all be without power, or etcd alone has it. */
    if (map == NULL || map->epoch < w->epoch_seen || decider_unsettled(w))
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
        /* What it has may be another's folder. */
        bool misplaced = w->swapped[0] >= 0 || w->cloned >= 0 || decider_unsettled(w);
        if ((w->members >> n & 1) == 0 || w->quiet || w->admin_calls > 0 || misplaced ||
            w->troubled == (int32_t)n || !node_serving(node))
            continue;
        node_kill(node);
        node_wipe(node);
        node_start(node);
        w->members &= ~(1u << n);
        if (w->plan.moving)
            w->joiner = (int32_t)n;
        sim_trace(w->sim, "%s has left, and gets a new folder", node->name);
    }
}

void membership_begin(struct workload *w, bool weak_moves)
{
    uint32_t nodes = w->cluster->options.nodes, spares = 0;
    struct kho_random dice;
    bool damaging = trouble_damages(w);
    membership_look(w);
    sim_dice(w->sim, "joiner", w->round, &dice);
    w->joiner = -1;
    for (uint32_t n = 0; n < nodes; n++) {
        bool spare = workload_member(w, workload_map(w), &w->cluster->nodes[n]) < 0;
        if (spare && (!damaging || weak_moves || (int32_t)n == w->weak) &&
            dice_below(&dice, ++spares) == 0)
            w->joiner = (int32_t)n;
    }
    if (damaging && w->joiner >= 0 && w->joiner != w->weak) {
        if (dice_below(&dice, 2) == 0)
            w->weak = w->joiner;
        else
            w->joiner = -1;
    }
}

/* --- Changes ---------------------------------------------------------------------------------- */

struct drawn {
    const struct node *some, *draining, *spare;
    uint32_t up;
};

/* A member, one that drains, a machine that belongs to nothing: NULL where there is none. */
static struct drawn machines_draw(struct workload *w, const struct map *map)
{
    struct drawn drawn = {0};
    uint32_t nodes = w->cluster->options.nodes;
    uint32_t first = (uint32_t)dice_below(&w->admin_dice, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        const struct node *node = &w->cluster->nodes[(first + i) % nodes];
        int index = workload_member(w, map, node);
        struct map_node told;
        if (index < 0 && (w->members >> node->index & 1) == 0 && (int32_t)node->index == w->joiner)
            drawn.spare = node;
        if (index < 0)
            continue;
        map_node(map, (uint32_t)index, &told);
        drawn.up += told.state == MAP_NODE_UP;
        if (told.state == MAP_NODE_DRAINING && drawn.draining == NULL)
            drawn.draining = node;
        if (drawn.some == NULL)
            drawn.some = node;
    }
    return drawn;
}

/* What an admin thinks of doing; where machines come and go all the time, the next step of that. */
static enum kho_node_verb verb_draw(struct workload *w, const struct drawn *drawn, bool drainable)
{
    static const enum kho_node_verb any[] = {KHO_NODE_DRAIN,  KHO_NODE_DRAIN,   KHO_NODE_UNDRAIN,
                                             KHO_NODE_HOME,   KHO_NODE_BALANCE, KHO_NODE_ADD,
                                             KHO_NODE_ADD,    KHO_NODE_ADD,     KHO_NODE_REMOVE,
                                             KHO_NODE_REMOVE, KHO_NODE_REPLACE, KHO_NODE_SET};
    uint64_t n = dice_below(&w->admin_dice, KHO_COUNT_OF(any));
    if (!w->plan.moving || n < 2)
        return any[n];
    if (drawn->draining != NULL)
        return n == 2 ? KHO_NODE_BALANCE : KHO_NODE_REMOVE;
    return drawn->spare != NULL ? KHO_NODE_ADD : drainable ? KHO_NODE_DRAIN : KHO_NODE_SET;
}

/* Never fewer nodes that hold something than replicas: the change would be refused. */
static struct kho_node_change change_draw(struct workload *w, const struct map *map)
{
    struct drawn drawn = machines_draw(w, map);
    struct kho_node_change change = {.struct_size = sizeof change,
                                     .verb = KHO_NODE_SET,
                                     .name = drawn.some->name,
                                     .weight = (unsigned)dice_between(&w->admin_dice, 1, 3)};
    bool drainable = drawn.up > map->width;
    enum kho_node_verb verb = verb_draw(w, &drawn, drainable);
    switch (verb) {
    case KHO_NODE_DRAIN:
        change.verb = drainable ? KHO_NODE_DRAIN : KHO_NODE_UNDRAIN;
        break;
    case KHO_NODE_ADD:
        if (drawn.spare != NULL) {
            change.verb = KHO_NODE_ADD;
            change.name = drawn.spare->name;
        }
        break;
    case KHO_NODE_REMOVE:
        if (drawn.draining != NULL) {
            change.verb = KHO_NODE_REMOVE;
            change.name = drawn.draining->name;
        }
        break;
    case KHO_NODE_REPLACE:
        if (drawn.spare != NULL) {
            change.verb = KHO_NODE_REPLACE;
            change.by = drawn.spare->name;
        }
        break;
    default:
        change.verb = verb;
    }
    return change;
}

void admin_member(struct workload *w)
{
    struct client_end *end = admin_client_draw(w);
    const struct map *map = workload_map(w);
    const struct cluster_options *o = &w->cluster->options;
    char address[32] = "";
    membership_look(w);
    if (end == NULL || map == NULL || w->admin_calls >= w->plan.admins || w->plan.beyond ||
        o->nodes <= o->replicas || o->ballast > 0)
        return;
    if (map->previous_count > 0 && dice_below(&w->admin_dice, 4) > 0) {
        admin_repair(w); /* another change waits for the end of this one */
        return;
    }
    struct kho_node_change change = change_draw(w, map);
    struct cluster_zone zone = cluster_zone(o, (uint64_t)atoi(change.name + 1));
    if (o->zones > 0 && change.verb == KHO_NODE_SET && dice_below(&w->admin_dice, 2) == 0)
        zone = cluster_zone(o, dice_below(&w->admin_dice, o->zones));
    if (o->zones > 0 && (change.verb == KHO_NODE_ADD || change.verb == KHO_NODE_SET))
        change.zone = zone.name;
    const char *comes = change.verb == KHO_NODE_ADD ? change.name : change.by;
    if (comes != NULL) {
        snprintf(address, sizeof address, "%s:%u", comes, VNET_PORT + (unsigned)atoi(comes + 1));
        change.address = address;
    }
    sim_trace(w->sim, "admin: client %u changes node %s: %d %s", end->index, change.name,
              (int)change.verb, address);
    sim_fault(w->sim, SIM_FAULT_member);
    admin_change(w, end, &change);
}

void membership_changed(struct workload *w, enum kho_node_verb verb, int status)
{
    if (status == 0 && (verb == KHO_NODE_ADD || verb == KHO_NODE_REPLACE))
        sim_fault(w->sim, SIM_FAULT_join);
    if (status == 0 && verb == KHO_NODE_REMOVE)
        sim_fault(w->sim, SIM_FAULT_leave);
    membership_look(w);
}
