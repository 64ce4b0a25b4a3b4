/* map_loss.c: checks the promise of R5 that losing one node fails no read or write, whichever map
 * change was missed or interrupted, and without a repair.
 *
 * An admin changes the map of a healthy cluster. A node may be down meanwhile, and the admin may be
 * killed at any point. Then all nodes run again, one of them dies, and a client must be able to
 * write and read every key. That client is new, or it has been running since before the loss.
 *
 * This requires clients to relay maps, so the check also makes sure that they do not relay too
 * much. A forced map, which replaces the authority node without its consent, is committed only once
 * a majority of the nodes holds it. While all nodes are up, a client must not spread a forced map
 * that only one node holds. */
#include "tests/sim/workload/map_loss.h"

#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/verdict.h"

enum map_loss_change { LOSS_COLLECTION, LOSS_AUTHORITY, LOSS_FORCED_AUTHORITY };

struct map_loss {
    struct workload *w;
    struct kho_random rng;
    struct node *members[VNET_NODES_MAX];
    uint32_t count, authority;
    uint64_t epoch; /* before the change */
};

/* Returns how many running members hold a map whose epoch is higher than the epoch before the
 * change. */
static uint32_t members_ahead(const struct map_loss *loss)
{
    uint32_t ahead = 0;
    for (uint32_t i = 0; i < loss->count; i++) {
        const struct node *node = loss->members[i];
        const struct map *map = node->up ? shard_map(node->shards[0].shard) : NULL;
        ahead += map != NULL && map->epoch > loss->epoch;
    }
    return ahead;
}

static uint32_t member_other_than(struct map_loss *loss, uint32_t index)
{
    return (index + 1 + (uint32_t)rng_below(&loss->rng, loss->count - 1)) % loss->count;
}

/* Makes a new admin client submit a map change of this kind, and waits until the call ends. With
 * `killed`, it instead kills that client early: after a short random time, or as soon as one or two
 * nodes have the new map. */
static void change_run(struct map_loss *loss, enum map_loss_change kind, bool killed)
{
    struct workload *w = loss->w;
    struct sim_client *admin = &w->cluster->clients[cluster_client_add(w->cluster)];
    struct kho_node_change change = {
        .verb = KHO_NODE_SET_AUTHORITY,
        .name = loss->members[member_other_than(loss, loss->authority)]->name,
        .force = kind == LOSS_FORCED_AUTHORITY};
    struct call_result result = {0};
    uint32_t holders = (uint32_t)rng_between(&loss->rng, 0, 2);
    uint64_t until_ns =
        w->sim->now_ns + (holders > 0 ? 20 * SIM_S : rng_below(&loss->rng, 20 * SIM_MS));
    sim_trace(w->sim, "map loss: change %d, the admin is %s", (int)kind,
              killed ? "killed" : "not killed");
    int rc = kind == LOSS_COLLECTION ? submit_collection_create(&result, admin, "last", 10000)
                                     : submit_node_change(&result, admin, &change, 10000);
    if (rc != 0)
        sim_fail(w->sim, "map loss: the change does not start: %d", rc);
    if (rc == 0 && !killed)
        (void)call_result_wait(&result, admin, 60 * SIM_S);
    while (!result.done && !w->sim->failed && w->sim->now_ns < until_ns &&
           (holders == 0 || members_ahead(loss) < holders) && sim_step(w->sim))
        continue;
    sim_client_crash(admin);
    call_result_fini(&result);
}

/* Lets a client write while all nodes are up, and checks that it does not relay an uncommitted
 * forced map. */
static void work_before_loss(struct map_loss *loss, struct sim_client *sim_client)
{
    struct workload *w = loss->w;
    const struct map *map = workload_newest_map(w);
    const struct map *at_authority =
        shard_map(workload_node_at(w, map, map->authority)->shards[0].shard);
    bool uncommitted =
        map_is_forced(map) && members_ahead(loss) == 1 && at_authority->epoch < map->epoch;
    workload_put_all(w, sim_client);
    cluster_run(w->cluster, 2 * SIM_S);
    w->checked.uncommitted += uncommitted;
    if (uncommitted && members_ahead(loss) != 1 && !w->sim->failed)
        sim_fail(w->sim, "a client relayed the uncommitted map of epoch %llu",
                 (unsigned long long)loss->epoch + 1);
}

/* Stops all clients and records the members of the newest map in `loss`. Returns false if the check
 * must be skipped: there is no map, R is below 3, or the run is one at the memory limit. */
static bool map_loss_begin(struct map_loss *loss)
{
    struct workload *w = loss->w;
    for (uint32_t i = 0; i < w->cluster->client_count; i++)
        sim_client_crash(&w->cluster->clients[i]);
    /* A node whose clock is a day behind refuses signed maps, which would be a second failure. */
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        if (w->plan.security != RUN_SECURITY_OFF && w->cluster->nodes[i].skew_ms < 0)
            node_set_skew(&w->cluster->nodes[i], 0);
    cluster_run(w->cluster, SIM_S);
    const struct map *map = workload_newest_map(w);
    if (map == NULL || map->replicas < 3 || w->plan.at_memory_limit)
        return false;
    loss->count = map->node_count;
    loss->authority = map->authority;
    loss->epoch = map->epoch;
    for (uint32_t i = 0; i < loss->count; i++)
        loss->members[i] = workload_node_at(w, map, i);
    return true;
}

/* Returns the node to lose. If a node's disk was ever damaged, it must be that node: it may have
 * damage that nobody has found yet, and losing another node would then be a second failure. */
static struct node *pick_victim(struct map_loss *loss)
{
    for (uint32_t i = 0; i < loss->count; i++)
        for (uint32_t k = 0; k < loss->members[i]->shard_count; k++)
            if (vdisk_ever_damaged(loss->members[i]->shards[k].disk))
                return loss->members[i];
    return loss->members[rng_below(&loss->rng, loss->count)];
}

void map_loss_check(struct workload *w)
{
    struct map_loss loss = {.w = w};
    sim_rng(w->sim, "map loss", 0, &loss.rng);
    if (workload_exempts(w, EXEMPT_node_loss_skipped, !map_loss_begin(&loss)))
        return;
    enum map_loss_change kind = map_in_etcd(workload_newest_map(w))
                                    ? LOSS_COLLECTION
                                    : (enum map_loss_change)rng_below(&loss.rng, 3);
    bool killed = rng_below(&loss.rng, 3) != 0;
    struct node *absent = NULL;
    if (!killed || rng_below(&loss.rng, 2) == 0)
        absent = loss.members[member_other_than(&loss, loss.authority)];
    if (absent != NULL)
        node_kill(absent);
    change_run(&loss, kind, killed);
    if (absent != NULL) {
        node_start(absent);
        /* If the start finds damage, losing a node would be a second failure, so skip the check. */
        if (workload_exempts(w, EXEMPT_node_loss_skipped,
                             !node_wait_serving(absent, 900 * SIM_S) ||
                                 node_stat(absent, STAT_damage_markers) > 0))
            return;
    }
    cluster_run(w->cluster, 2 * SIM_S); /* the nodes store the maps that are still in flight */

    struct sim_client *sim_client = NULL;
    if (rng_below(&loss.rng, 2) == 0 && !w->sim->failed) {
        sim_client = &w->cluster->clients[cluster_client_add(w->cluster)];
        work_before_loss(&loss, sim_client);
    }
    struct node *victim = pick_victim(&loss);
    uint32_t ahead = members_ahead(&loss);
    w->checked.map_losses += ahead > 0 && ahead < loss.count;
    sim_trace(w->sim, "map loss: %u of %u nodes have the change, and %s dies", ahead, loss.count,
              victim->name);
    if (rng_below(&loss.rng, 2) == 0)
        node_kill(victim);
    else
        node_power_cut(victim);
    if (sim_client == NULL)
        sim_client = &w->cluster->clients[cluster_client_add(w->cluster)];
    workload_put_all(w, sim_client);
    if (!w->sim->failed)
        verdict_read_all(w, sim_client, true);
    if (!w->sim->failed)
        check_history(&w->history);
}
