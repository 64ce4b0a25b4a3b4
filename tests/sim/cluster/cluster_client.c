/* cluster_client.c: the drivers' part for clients: turns, what the net tells them, beginning and
 * end. */
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster_internal.h"

struct kho_now client_end_now(const struct client_end *end)
{
    return (struct kho_now){.mono_ns =
                                end->cluster->sim->now_ns + UINT64_C(77) * end->index * SIM_S,
                            .wall_ms = cluster_wall(end->cluster, end->skew_ms)};
}

/* --- Turns of a client ------------------------------------------------------------------------ */

static void client_turn(void *owner, uint64_t life);

void client_end_turn_soon(struct client_end *end)
{
    if (end->turn_due || end->client == NULL)
        return;
    end->turn_due = true;
    sim_after(end->cluster->sim, dice_below(&end->dice, 10 * SIM_US), client_turn, end, end->life);
}

static void client_tick_arrives(void *owner, uint64_t life)
{
    struct client_end *end = owner;
    if (end->life == life)
        client_end_turn_soon(end);
}

static void client_report(struct client_end *end)
{
    struct queue *link;
    while ((link = queue_pop(&end->ended)) != NULL)
        client_completed(end->client, KHO_CONTAINER_OF(link, struct client_op, link),
                         client_end_now(end));
}

static void client_turn(void *owner, uint64_t life)
{
    struct client_end *end = owner;
    struct sim *sim = end->cluster->sim;
    struct client_done done;
    struct client_op *op;
    struct provider_op *asked;
    if (end->life != life || end->client == NULL)
        return;
    end->turn_due = false;
    struct kho_now now = client_end_now(end);
    client_report(end);
    if (client_deadline(end->client) <= now.mono_ns)
        client_tick(end->client, now);
    client_step_end(end->client, now);
    while ((op = client_next_op(end->client)) != NULL) {
        queue_init(&op->link);
        vnet_client_op(end->cluster->net, end->index, op);
        if (sim->failed)
            return;
    }
    while ((asked = client_next_provider_op(end->client)) != NULL)
        vetcd_ask(end->cluster->etcd, end->index, asked);
    while (end->life == life && client_next_done(end->client, &done))
        answer_take(end, &done);
    if (end->life != life)
        return; /* a callback ended this client */
    if (!queue_empty(&end->ended))
        client_end_turn_soon(end);
    uint64_t deadline = client_deadline(end->client);
    if (deadline == UINT64_MAX)
        return;
    uint64_t at = at_virtual(deadline, now, sim->now_ns);
    if (end->tick_at > sim->now_ns && end->tick_at <= at)
        return;
    end->tick_at = kho_max(at, sim->now_ns + 1);
    sim_at(sim, end->tick_at, client_tick_arrives, end, end->life);
}

static struct client_end *end_of(void *owner, uint32_t index)
{
    return &((struct cluster *)owner)->clients[index];
}

void client_end_received(void *owner, uint32_t index, int32_t conn, const uint8_t *bytes,
                         size_t len)
{
    struct client_end *end = end_of(owner, index);
    client_report(end);
    client_received(end->client, conn, bytes, len, client_end_now(end));
    client_end_turn_soon(end);
}

void client_end_disconnected(void *owner, uint32_t index, int32_t conn, int error)
{
    struct client_end *end = end_of(owner, index);
    client_report(end);
    client_disconnected(end->client, conn, error, client_end_now(end));
    client_end_turn_soon(end);
}

void client_end_completed(void *owner, uint32_t index, struct client_op *op)
{
    struct client_end *end = end_of(owner, index);
    queue_push(&end->ended, &op->link);
    client_end_turn_soon(end);
}

void client_end_provided(void *owner, uint32_t index, struct provider_op *op,
                         const struct provider_report *report)
{
    struct client_end *end = end_of(owner, index);
    client_report(end);
    client_provided(end->client, op, report, client_end_now(end));
    client_end_turn_soon(end);
}

/* --- Clients up and down ---------------------------------------------------------------------- */

void client_end_start(struct client_end *end)
{
    struct cluster *cluster = end->cluster;
    struct kho_options options;
    KHO_ASSERT(end->client == NULL);
    memset(&options, 0, sizeof options);
    options.struct_size = sizeof options;
    options.cluster = cluster->seeds;
    options.deadline_ms = cluster->options.deadline_ms;
    options.unavailable_after_ms = 2000;
    options.hedge_ms = cluster->options.hedge_ms;
    options.inflight_bytes_max = cluster->options.inflight_bytes_max;
    options.holdback_bytes_max = cluster->options.holdback_bytes_max;
    /* One after the other compresses as is usual, never, or whatever compresses: the same value may
     * go out again in other bytes. */
    static const uint32_t compress_min[] = {0, UINT32_MAX, 1};
    struct cluster_zone zone = cluster_zone(&cluster->options, end->index);
    options.zone = zone.name;
    options.compress_min = compress_min[(end->index + end->life) % 3];
    if (cluster->etcd != NULL && (cluster->options.etcd_unknown >> end->index & 1) == 0)
        options.etcd = "http://etcd:2379";
    end->life++;
    end->turn_due = false;
    end->tick_at = 0;
    queue_init(&end->ended);
    struct kho_random dice;
    sim_dice(cluster->sim, "client boot", (uint64_t)end->index << 32 | end->life, &dice);
    int rc = client_create(&options, kho_random_next(&dice), client_end_now(end), &end->client);
    if (rc != 0) {
        sim_fail(cluster->sim, "client %u: client_create says %d", end->index, rc);
        return;
    }
    client_end_turn_soon(end);
}

void client_end_crash(struct client_end *end)
{
    if (end->client == NULL)
        return;
    struct client *client = end->client;
    end->client = NULL;
    end->life++;
    end->turn_due = false;
    queue_init(&end->ended);
    vnet_client_gone(end->cluster->net, end->index, dice_below(&end->dice, 2) == 0);
    vetcd_client_gone(end->cluster->etcd, end->index);
    client_destroy(client);
    answers_lost(end);
}

uint32_t cluster_client_add(struct cluster *cluster)
{
    uint32_t index = cluster->client_count++;
    KHO_ASSERT(index < VNET_CLIENTS_MAX);
    struct client_end *end = &cluster->clients[index];
    *end = (struct client_end){.cluster = cluster, .index = index};
    sim_dice(cluster->sim, "client", index, &end->dice);
    queue_init(&end->ended);
    queue_init(&end->answers);
    client_end_start(end);
    return index;
}
