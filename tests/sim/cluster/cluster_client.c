/* cluster_client.c: the simulated driver for clients: steps, network callbacks, start and crash. */
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster_internal.h"
#include "tests/sim/cluster/step_check.h"

struct kho_now sim_client_now(const struct sim_client *sim_client)
{
    return (struct kho_now){
        .mono_ns = sim_client->cluster->sim->now_ns + UINT64_C(77) * sim_client->index * SIM_S,
        .wall_ms = cluster_wall_clock_ms(sim_client->cluster, sim_client->skew_ms)};
}

/* --- Invariant: the outcome counters equal the results that were delivered -------------------- */

static const char *const outcome_counters[CLIENT_STAT + 1][3] = {
    [CLIENT_PUT] = {"put.applied", "put.not_applied", "put.in_doubt"},
    [CLIENT_DEL] = {"delete.applied", "delete.not_applied", "delete.in_doubt"},
    [CLIENT_APPEND] = {"append.applied", "append.not_applied", "append.in_doubt"},
    [CLIENT_GET] = {"get.found", "get.not_found", "get.failed"},
    [CLIENT_STAT] = {"stat.found", "stat.not_found", "stat.failed"}};

static void count_delivered(struct sim_client *sim_client, const struct client_done *done)
{
    for (size_t i = 0; done->verb <= CLIENT_STAT && i < done->records.count; i++) {
        const struct kho_result *result = &done->records.results[i];
        int read = result->status == 0 ? 0 : result->status == KHO_ENOTFOUND ? 1 : 2;
        sim_client->delivered[done->verb][done->verb >= CLIENT_GET ? read : (int)result->outcome]++;
    }
}

static void check_counter(struct sim_client *sim_client, const struct kho_counter *counters,
                          size_t count, const char *name, uint64_t delivered)
{
    size_t at = 0;
    while (at < count && strcmp(counters[at].name, name) != 0)
        at++;
    if (at == count || counters[at].value != delivered)
        sim_fail(sim_client->cluster->sim,
                 "client %u: the counter %s differs from the %llu results that were delivered",
                 sim_client->index, name, (unsigned long long)delivered);
}

/* Runs after a step has delivered all its results. A difference would persist, so it is enough to
 * check every 16th such step. */
static void check_counters(struct sim_client *sim_client, struct kho_now now)
{
    struct kho_counter counters[48]; /* the counters of the verbs come first */
    if (sim_client->delivering_steps++ % 16 != 0)
        return;
    size_t count = client_counters(sim_client->client, counters, KHO_COUNT_OF(counters), now);
    for (int verb = CLIENT_PUT; verb <= CLIENT_STAT; verb++)
        for (int outcome = 0; outcome < 3; outcome++)
            check_counter(sim_client, counters, kho_min(count, KHO_COUNT_OF(counters)),
                          outcome_counters[verb][outcome], sim_client->delivered[verb][outcome]);
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void run_client_step(void *owner, uint64_t generation);

void sim_client_step_soon(struct sim_client *sim_client)
{
    if (sim_client->step_scheduled || sim_client->client == NULL)
        return;
    sim_client->step_scheduled = true;
    sim_after(sim_client->cluster->sim, rng_below(&sim_client->rng, 10 * SIM_US), run_client_step,
              sim_client, sim_client->generation);
}

static void on_client_tick(void *owner, uint64_t generation)
{
    struct sim_client *sim_client = owner;
    if (sim_client->generation == generation)
        sim_client_step_soon(sim_client);
}

static void deliver_completions(struct sim_client *sim_client)
{
    struct queue *link;
    while ((link = queue_pop(&sim_client->completed_ops)) != NULL)
        client_completed(sim_client->client, KHO_CONTAINER_OF(link, struct client_op, link),
                         sim_client_now(sim_client));
}

static void run_client_step(void *owner, uint64_t generation)
{
    struct sim_client *sim_client = owner;
    struct sim *sim = sim_client->cluster->sim;
    struct client_done done;
    struct kho_event event;
    struct client_op *op;
    struct etcd_op *etcd_op;
    if (sim_client->generation != generation || sim_client->client == NULL)
        return;
    sim_client->step_scheduled = false;
    struct kho_now now = sim_client_now(sim_client);
    deliver_completions(sim_client);
    if (client_deadline(sim_client->client) <= now.mono_ns)
        client_tick(sim_client->client, now);
    client_step_end(sim_client->client, now);
    call_results_note_epoch(sim_client);
    cluster_report_map(sim_client->cluster, client_map(sim_client->client), &sim_client->map_hash,
                       NULL);
    while ((op = client_next_op(sim_client->client)) != NULL) {
        queue_init(&op->link);
        vnet_client_op(sim_client->cluster->net, sim_client->index, op);
        if (sim->failed)
            return;
    }
    while ((etcd_op = client_next_etcd_op(sim_client->client)) != NULL)
        vetcd_submit(sim_client->cluster->etcd, sim_client->index, etcd_op);
    while (client_next_event(sim_client->client, &event)) {
        sim_trace(sim, "client %u: %s: %s", sim_client->index, event.code, event.message);
        if (sim_client->cluster->on_client_event != NULL)
            sim_client->cluster->on_client_event(sim_client, &event);
    }

    const char *missed = step_check(sim_client->client, now);
    if (missed != NULL)
        sim_fail(sim, "client %u: a step has missed %s", sim_client->index, missed);

    bool delivered = false;
    while (sim_client->generation == generation && client_next_done(sim_client->client, &done)) {
        count_delivered(sim_client, &done);
        call_result_deliver(sim_client, &done);
        delivered = true;
    }
    if (sim_client->generation != generation)
        return; /* a callback has crashed this client */
    if (delivered)
        check_counters(sim_client, now);
    if (!queue_empty(&sim_client->completed_ops))
        sim_client_step_soon(sim_client);
    uint64_t deadline = client_deadline(sim_client->client);
    if (deadline == UINT64_MAX)
        return;
    uint64_t at = monotonic_to_virtual(deadline, now, sim->now_ns);
    if (sim_client->tick_at > sim->now_ns && sim_client->tick_at <= at)
        return;
    sim_client->tick_at = kho_max(at, sim->now_ns + 1);
    sim_at(sim, sim_client->tick_at, on_client_tick, sim_client, sim_client->generation);
}

static struct sim_client *client_at(void *owner, uint32_t index)
{
    return &((struct cluster *)owner)->clients[index];
}

void sim_client_received(void *owner, uint32_t index, int32_t conn, const uint8_t *bytes,
                         size_t len)
{
    struct sim_client *sim_client = client_at(owner, index);
    deliver_completions(sim_client);
    client_received(sim_client->client, conn, bytes, len, sim_client_now(sim_client));
    sim_client_step_soon(sim_client);
}

void sim_client_disconnected(void *owner, uint32_t index, int32_t conn, int error)
{
    struct sim_client *sim_client = client_at(owner, index);
    deliver_completions(sim_client);
    client_disconnected(sim_client->client, conn, error, sim_client_now(sim_client));
    sim_client_step_soon(sim_client);
}

void sim_client_completed(void *owner, uint32_t index, struct client_op *op)
{
    struct sim_client *sim_client = client_at(owner, index);
    if (op->kind == CLIENT_OP_CONNECT && op->result >= 0 && sim_client->crypto != NULL) {
        const struct crypto *node = sim_client->cluster->nodes[op->port - VNET_PORT].crypto;
        op->peer = node != NULL ? node->self : (struct principal){0};
    }
    queue_push(&sim_client->completed_ops, &op->link);
    sim_client_step_soon(sim_client);
}

void sim_client_etcd_reported(void *owner, uint32_t index, struct etcd_op *op,
                              const struct etcd_op_report *report)
{
    struct sim_client *sim_client = client_at(owner, index);
    deliver_completions(sim_client);
    client_etcd_reported(sim_client->client, op, report, sim_client_now(sim_client));
    sim_client_step_soon(sim_client);
}

/* --- Starting and crashing clients ------------------------------------------------------------ */

void sim_client_start(struct sim_client *sim_client)
{
    struct cluster *cluster = sim_client->cluster;
    struct client_options options;
    KHO_ASSERT(sim_client->client == NULL);
    memset(&options, 0, sizeof options);
    options.cluster = cluster->seeds;
    options.deadline_ms = cluster->options.deadline_ms;
    options.crypto = sim_client->crypto;
    options.purpose = sim_client->purpose;
    options.unavailable_after_ms = 2000;
    options.hedge_ms = cluster->options.hedge_ms;
    options.inflight_bytes_max = cluster->options.inflight_bytes_max;
    options.retained_bytes_max = cluster->options.retained_bytes_max;
    /* Clients, and successive starts of one client, alternate between default compression, none,
     * and compressing everything. A node may therefore receive the same value in different
     * encodings. */
    static const uint32_t compress_min[] = {0, UINT32_MAX, 1};
    struct cluster_zone zone = cluster_zone(&cluster->options, sim_client->index);
    options.zone = zone.name;
    options.compress_min = compress_min[(sim_client->index + sim_client->generation) % 3];
    if (cluster->etcd != NULL &&
        (sim_client->index >= 64 ||
         (cluster->options.clients_without_etcd >> sim_client->index & 1) == 0))
        options.etcd = "http://etcd:2379";
    if (cluster->options.configure_client != NULL)
        cluster->options.configure_client(sim_client, &options);
    sim_client->generation++;
    sim_client->step_scheduled = false;
    sim_client->tick_at = 0;
    memset(sim_client->delivered, 0, sizeof sim_client->delivered);
    queue_init(&sim_client->completed_ops);
    struct kho_random rng;
    sim_rng(cluster->sim, "client boot", (uint64_t)sim_client->index << 32 | sim_client->generation,
            &rng);
    int rc = client_create(&options, kho_random_next(&rng), sim_client_now(sim_client),
                           &sim_client->client);
    if (rc != 0) {
        sim_fail(cluster->sim, "client %u: client_create returned %d", sim_client->index, rc);
        return;
    }

    /* No workload appends fast enough to get a pool of keys, so some clients always have one. */
    sim_client->client->appends.always_pooled = sim_client->index % 2 == 1;

    sim_client_step_soon(sim_client);
}

void sim_client_restart_as(struct sim_client *sim_client, const struct crypto *crypto)
{
    sim_client_crash(sim_client);
    sim_client->crypto = crypto;
    sim_client_start(sim_client);
}

void sim_client_crash(struct sim_client *sim_client)
{
    if (sim_client->client == NULL)
        return;
    struct client *client = sim_client->client;
    sim_client->client = NULL;
    sim_client->generation++;
    sim_client->step_scheduled = false;
    queue_init(&sim_client->completed_ops);
    vnet_client_crashed(sim_client->cluster->net, sim_client->index,
                        rng_below(&sim_client->rng, 2) == 0);
    vetcd_client_crashed(sim_client->cluster->etcd, sim_client->index);
    client_destroy(client);
    call_results_abandon(sim_client);
}

uint32_t cluster_client_add(struct cluster *cluster)
{
    uint32_t index = cluster->client_count++;
    KHO_ASSERT(index < VNET_CLIENTS_MAX);
    struct sim_client *sim_client = &cluster->clients[index];
    *sim_client = (struct sim_client){.cluster = cluster, .index = index};
    sim_client->crypto = cluster->options.level != KHO_SECURITY_OFF ? &cluster->admin.crypto : NULL;
    if (cluster->options.has_service)
        sim_client->crypto = &cluster->service.crypto;
    sim_rng(cluster->sim, "client", index, &sim_client->rng);
    queue_init(&sim_client->completed_ops);
    queue_init(&sim_client->calls);
    sim_client_start(sim_client);
    return index;
}
