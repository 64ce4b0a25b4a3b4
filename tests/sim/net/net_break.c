/* net_break.c: broken connections, crashed peers, blocked links, and the raw connections that tests
 * drive. */
#include "tests/sim/net/net_internal.h"

#include <errno.h>

/* --- Breaks ----------------------------------------------------------------------------------- */

/* One end learns that the connection has broken, and its sends fail. */
static void on_break_noticed(void *owner, uint64_t side)
{
    struct vconn *c = owner;
    if (!c->open[side] || c->notified[side])
        return;
    uint64_t paused_until =
        side == NODE ? c->net->callbacks.node_paused_until(c->net->owner, c->node) : 0;
    if (paused_until > 0) {
        sim_at(c->net->sim, paused_until, on_break_noticed, c, side);
        return;
    }
    if (c->raw && side == CLIENT)
        c->open[CLIENT] = false;
    vconn_complete_sends(c, (int)side, -ECONNRESET);
    vconn_notify_end(c, (int)side, -ECONNRESET);
    vconn_free_if_closed(c);
}

void vconn_reset_soon(struct vconn *c, uint64_t delay_ns)
{
    if (c->open[CLIENT] && !c->notified[CLIENT])
        sim_after(c->net->sim, delay_ns, on_break_noticed, c, CLIENT);
}

static void conn_break(struct vconn *c, uint64_t client_after, uint64_t node_after)
{
    c->dead = true;
    sim_after(c->net->sim, client_after, on_break_noticed, c, CLIENT);
    sim_after(c->net->sim, node_after, on_break_noticed, c, NODE);
}

/* Handles the crash of the process at one end. */
static void side_crashed(struct vconn *c, int side, bool silent)
{
    c->open[side] = false;
    c->flow[side].send_count = 0;
    if (side == NODE) {
        vconn_handle_free(c);
        c->close_node = NULL;
    } else {
        c->connect = NULL;
        c->close_client = NULL;
    }
    if (c->open[!side] && c->established) {
        uint64_t after =
            silent ? rng_between(&c->net->rng, SIM_MS, 20 * SIM_S) : vnet_delay(c->net);
        /* Bytes that were sent earlier may still arrive. */
        if (!silent && rng_below(&c->net->rng, 2) == 0) {
            c->flow[side].fin = true;
            vconn_schedule_delivery(c, side, after);
        } else {
            conn_break(c, after, after);
        }
    }
    if (!c->established)
        c->dead = true;
    vconn_free_if_closed(c);
}

void vnet_node_crashed(struct vnet *net, uint32_t node, bool silent)
{
    for (size_t i = net->first_live; i < net->conn_count; i++)
        if (net->conns[i]->node == node && net->conns[i]->established && net->conns[i]->open[NODE])
            side_crashed(net->conns[i], NODE, silent);
}

void vnet_node_restarted(struct vnet *net, uint32_t node)
{
    for (size_t i = net->first_live; i < net->conn_count; i++) {
        struct vconn *c = net->conns[i];
        bool unread = c->flow[CLIENT].sent > c->flow[CLIENT].delivered;
        if (c->node == node && c->dead && c->established && !c->raw && unread)
            vconn_reset_soon(c, rng_below(&net->rng, SIM_S));
    }
}

void vnet_node_resume(struct vnet *net, uint32_t node)
{
    for (size_t i = net->first_live; i < net->conn_count; i++) {
        struct vconn *c = net->conns[i];
        if (c->node != node || !c->open[NODE])
            continue;
        c->flow[CLIENT].delivery_scheduled = false;
        vconn_schedule_delivery(c, CLIENT, 1);
        sim_after(net->sim, 1, vconn_wake, c, 0);
    }
}

void vnet_client_crashed(struct vnet *net, uint32_t client, bool silent)
{
    for (size_t i = net->first_live; i < net->conn_count; i++)
        if (!net->conns[i]->raw && net->conns[i]->client == client && net->conns[i]->open[CLIENT])
            side_crashed(net->conns[i], CLIENT, silent);
}

/* Returns a random established connection, or NULL. */
static struct vconn *pick_connection(struct vnet *net, struct kho_random *rng)
{
    struct vconn *chosen = NULL;
    uint64_t count = 0;
    for (size_t i = net->first_live; i < net->conn_count; i++) {
        struct vconn *c = net->conns[i];
        if (c->established && !c->dead && !c->raw && c->open[CLIENT] && c->open[NODE] &&
            rng_below(rng, ++count) == 0)
            chosen = c;
    }
    return chosen;
}

bool vnet_break_connection(struct vnet *net, struct kho_random *rng, bool half_open)
{
    struct vconn *c = pick_connection(net, rng);
    if (c == NULL)
        return false;
    uint64_t soon = vnet_delay(net), late = rng_between(rng, SIM_S, 30 * SIM_S);
    bool client_late = half_open && rng_below(rng, 2) == 0;
    bool node_late = half_open && !client_late;
    sim_trace(net->sim, "fault: connection %u (client %u, node %u) breaks%s", c->id, c->client,
              c->node,
              client_late ? ", the client learns late"
              : node_late ? ", the node learns late"
                          : "");
    sim_fault(net->sim, half_open ? SIM_FAULT_half_drop : SIM_FAULT_drop);
    conn_break(c, client_late ? late : soon, node_late ? late : soon);
    return true;
}

void vnet_break_node(struct vnet *net, uint32_t node)
{
    for (size_t i = net->first_live; i < net->conn_count; i++) {
        struct vconn *c = net->conns[i];
        if (c->node == node && c->established && !c->dead && !c->raw)
            conn_break(c, 0, 0);
    }
}

bool vnet_slow_reader(struct vnet *net, struct kho_random *rng, uint64_t ns)
{
    struct vconn *c = pick_connection(net, rng);
    if (c == NULL)
        return false;
    int from = rng_below(rng, 2) == 0 ? CLIENT : NODE;
    sim_trace(net->sim, "fault: the %s doesn't read connection %u (client %u, node %u) for %llu ms",
              from == CLIENT ? "node" : "client", c->id, c->client, c->node,
              (unsigned long long)(ns / SIM_MS));
    sim_fault(net->sim, SIM_FAULT_slow_reader);
    c->flow[from].slow_until = net->sim->now_ns + ns;
    return true;
}

bool vnet_lag(struct vnet *net, struct kho_random *rng, uint64_t lag_ns, uint64_t ns)
{
    struct vconn *c = pick_connection(net, rng);
    if (c == NULL)
        return false;
    sim_trace(net->sim, "fault: connection %u (client %u, node %u) is delayed by %llu ms", c->id,
              c->client, c->node, (unsigned long long)(lag_ns / SIM_MS));
    sim_fault(net->sim, SIM_FAULT_delay);
    c->lag_ns = lag_ns;
    c->lag_until = net->sim->now_ns + ns;
    return true;
}

void vnet_block(struct vnet *net, uint32_t client, uint32_t node, bool to_node, bool blocked)
{
    for (uint32_t i = 0; i < VNET_CLIENTS_MAX; i++)
        if (client == UINT32_MAX || client == i)
            net->blocked[i][node][to_node ? CLIENT : NODE] = blocked;
}

void vnet_heal(struct vnet *net)
{
    memset(net->blocked, 0, sizeof net->blocked);
    for (size_t i = net->first_live; i < net->conn_count; i++) {
        net->conns[i]->lag_until = 0;
        net->conns[i]->flow[CLIENT].slow_until = net->conns[i]->flow[NODE].slow_until = 0;
    }
}

/* --- Raw connections -------------------------------------------------------------------------- */

struct vconn *vnet_raw_connect(struct vnet *net, uint32_t node)
{
    if (net->callbacks.node_listening(net->owner, node) != 1)
        return NULL;
    struct vconn *c = vconn_make(net, 0, node);
    c->raw = true;
    c->established = true;
    c->open[NODE] = true;
    return c;
}

void vnet_raw_set_peer(struct vconn *conn, const struct principal *peer)
{
    conn->peer = peer;
}

void vnet_raw_send(struct vnet *net, struct vconn *conn, const void *bytes, size_t len)
{
    if (conn->dead || !conn->open[NODE])
        return;
    vconn_push(&conn->flow[CLIENT], bytes, len, net->sim->now_ns);
    vconn_schedule_delivery(conn, CLIENT, vnet_delay(net));
}

size_t vnet_raw_received(const struct vconn *conn, const uint8_t **ret_bytes, bool *ret_closed)
{
    *ret_bytes = conn->inbox;
    *ret_closed = conn->dead || conn->notified[CLIENT];
    return conn->inbox_len;
}

void vnet_raw_consume(struct vconn *conn, size_t len)
{
    KHO_ASSERT(len > 0 && len <= conn->inbox_len);
    conn->inbox_len -= len;
    memmove(conn->inbox, conn->inbox + len, conn->inbox_len);
}

void vnet_raw_close(struct vnet *net, struct vconn *conn)
{
    if (!conn->open[CLIENT])
        return;
    conn->open[CLIENT] = false;
    conn->flow[CLIENT].fin = true;
    vconn_schedule_delivery(conn, CLIENT, vnet_delay(net));
    vconn_free_if_closed(conn);
}

static void close_idle_connection(void *owner, uint64_t arg)
{
    struct vconn *c = owner;
    (void)arg;
    vnet_raw_close(c->net, c);
}

void vnet_open_idle_connections(struct vnet *net, uint32_t node, uint32_t shard, uint32_t count,
                                uint64_t ns)
{
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE];
    struct wire_hello_client hello = {WIRE_HELLO_CLIENT_OWN, .shard = shard};
    if (net->callbacks.node_listening(net->owner, node) != 1)
        return;
    sim_trace(net->sim, "fault: %u idle clients connect to shard %u of node %u", count, shard,
              node);
    sim_fault(net->sim, SIM_FAULT_crowd);
    wire_hello_client_encode(&hello, bytes);
    for (uint32_t i = 0; i < count; i++) {
        struct vconn *c = vnet_raw_connect(net, node);
        vnet_raw_send(net, c, bytes, sizeof bytes);
        sim_after(net->sim, ns, close_idle_connection, c, 0);
    }
}
