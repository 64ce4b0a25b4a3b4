/* faults_snapshot.c: see faults_snapshot.h. One admin's client stands for the repair daemon. Once
 * it has seen longer logs, the node returns to the snapshot, one or more times. To stay outside the
 * windows of node/doc/limits.md, the daemon does not crash meanwhile, and the other clients
 * reach the node only once the daemon has reconnected. They may then be new, and know nothing.
 *
 * The node's audit log has forked, which the checks can excuse only for a lost data directory. The
 * fault therefore ends like a wipe. */
#include "tests/sim/workload/actions/faults_snapshot.h"

#include "client/lib/rpc/routing.h"
#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/faults_node.h"

static struct node *weak_node(struct workload *w)
{
    return &w->cluster->nodes[w->weak_node];
}

/* Returns the client's session if it is connected to the present run of the shard, else NULL. */
static const struct session *session_to(const struct sim_client *from, const struct node *node,
                                        uint32_t shard)
{
    const struct map *map = from->client != NULL ? client_map(from->client) : NULL;
    int index = map != NULL ? map_node_by_incarnation(map, &node->incarnation) : -1;
    if (index < 0 || !node_serving(node))
        return NULL;
    const struct session *session = from->client->endpoints[index]->sessions[shard];
    struct wire_hello_node hello;
    shard_hello(node->shards[shard].shard, node_now(node), &hello);
    bool connected = session != NULL && session->state == SESSION_UP &&
                     kho_id_equal(&session->hello.boot, &hello.boot);
    return connected ? session : NULL;
}

/* Makes the client contact each shard, like the daemon's health check. */
static void poll_node(struct sim_client *from, const struct node *node)
{
    const struct map *map = from->client != NULL ? client_map(from->client) : NULL;
    int index = map != NULL ? map_node_by_incarnation(map, &node->incarnation) : -1;
    for (uint32_t i = 0; index >= 0 && i < node->shard_count; i++) {
        struct kho_now now = sim_client_now(from);
        struct session *session = routing_session(from->client, (uint32_t)index, i, now);
        if (session != NULL && session->state == SESSION_UP)
            session_query_epoch(from->client, session, now);
        sim_client_step_soon(from);
    }
}

static void return_to_snapshot(struct workload *w)
{
    struct node *node = weak_node(w);
    struct kho_random *rng = &w->injectors[SIM_FAULT_wipe].rng;
    sim_trace(w->sim, "fault: %s returns to a recent snapshot", node->name);
    sim_fault(w->sim, SIM_FAULT_rollback);
    node_dir_replace(node, &w->recent.copy);
    datadir_copy_take(node, &w->recent.copy);
    node_start(node);
    w->cloned_node = w->weak_node;
    w->recent.until_ns = w->sim->now_ns + rng_between(rng, 100 * SIM_MS, 2 * SIM_S);
    vnet_block(w->cluster->net, UINT32_MAX, node->index, true, true);
    vnet_block(w->cluster->net, w->recent.daemon->index, node->index, true, false);
    for (uint32_t i = 0; i < w->cluster->options.clients; i++) {
        struct sim_client *other = &w->cluster->clients[i];
        if (other != w->recent.daemon && other->client != NULL && rng_below(rng, 2) == 0)
            sim_client_restart_as(other, other->crypto);
    }
}

/* Returns true if the daemon has reconnected, and all shards have their markers. Fails the run if
 * it uses a shard that neither a marker nor the witness stops. The history would rarely show that,
 * because the other replicas usually outvote the node. */
static bool check_marked(struct workload *w)
{
    const struct node *node = weak_node(w);
    uint32_t marked = 0;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        const struct session *session = session_to(w->recent.daemon, node, i);
        if (session == NULL)
            continue;
        const struct map *map = client_map(w->recent.daemon->client);
        if ((session->hello.flags & KHO_HELLO_DAMAGED) != 0)
            marked++;
        else if (map_node_witness(map, session->endpoint->node) <= w->recent.epochs[i])
            sim_fail(w->sim, "%s.%u runs on a snapshot unnoticed", node->name, i);
    }
    return marked == node->shard_count;
}

static void watch(void *owner, uint64_t round)
{
    struct workload *w = owner;
    struct node *node = weak_node(w);
    if (w->faults_stopped || w->sim->failed || w->round != round)
        return;
    poll_node(w->recent.daemon, node);
    if (check_marked(w))
        vnet_block(w->cluster->net, UINT32_MAX, node->index, true, false);
    if (w->sim->now_ns >= w->recent.until_ns) {
        if (rng_below(&w->injectors[SIM_FAULT_wipe].rng, 3) == 0) {
            datadirs_restore(w);
            node_fault_begin(w, node, 0);
            admin_readmit_soon(w);
            return;
        }
        node_kill(node);
        node_dir_restore(node);
        return_to_snapshot(w);
    }
    sim_after(w->sim, 10 * SIM_MS, watch, w, round);
}

/* Falls back to a plain wipe if the logs do not grow. `number` is that of the node's fault. */
static void await_longer_logs(void *owner, uint64_t number)
{
    struct workload *w = owner;
    struct node *node = weak_node(w);
    if (w->faults_stopped || w->sim->failed || w->node_fault_count != number)
        return;
    w->faulty_node = -1;
    if (w->sim->now_ns >= w->recent.until_ns) {
        admin_wipe_weak_node(w);
        return;
    }
    struct sim_client *daemon = &w->cluster->clients[w->plan.first_admin];
    bool ready =
        admin_may_wipe(w) && kho_id_equal(&node->incarnation, &w->recent.copy.identity.incarnation);
    for (uint32_t i = 0; ready && i < node->shard_count; i++) {
        const struct session *session = session_to(daemon, node, i);
        ready = session != NULL && session->durable_sequence > w->recent.sequences[i];
    }
    w->faulty_node = w->weak_node;
    if (!ready) {
        poll_node(daemon, node);
        sim_after(w->sim, 10 * SIM_MS, await_longer_logs, w, number);
        return;
    }
    node_kill(node);
    node_wipe(node); /* its own directory, to which it returns in the end */
    sim_fault(w->sim, SIM_FAULT_wipe);
    w->wipe_count++;
    w->recent.daemon = daemon;
    return_to_snapshot(w);
    watch(w, w->round);
}

void inject_recent_snapshot(struct workload *w)
{
    const struct node *node = weak_node(w);
    if (!admin_may_wipe(w) || node_stat(node, STAT_damage_markers) > 0) {
        admin_wipe_weak_node(w);
        return;
    }
    datadir_copy_fini(&w->recent.copy);
    datadir_copy_take(node, &w->recent.copy);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct shard *shard = node->shards[i].shard;
        /* The snapshot may also have the commits in flight. */
        w->recent.sequences[i] =
            shard_stat(shard, STAT_durable_sequence) + w->cluster->options.commits_max;
        w->recent.epochs[i] = shard_stat(shard, STAT_epoch);
    }
    w->recent.until_ns = w->sim->now_ns + SIM_S;
    await_longer_logs(w, ++w->node_fault_count);
}
