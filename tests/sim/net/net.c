/* net.c: implements each connection as two byte flows, and performs the cores' operations on
 * them. */
#include "tests/sim/net/net_internal.h"

#include <errno.h>

static void deliver_next(void *owner, uint64_t side);

static bool link_blocked(const struct vconn *c, int side)
{
    return c->net->blocked[c->raw ? VNET_CLIENTS_MAX : c->client][c->node][side];
}

uint64_t vnet_delay(struct vnet *net)
{
    return rng_delay(&net->timing_rng, net->options.delay_ns) + net->options.distance_ns;
}

uint64_t vconn_delay(struct vconn *c)
{
    uint64_t lag = c->net->sim->now_ns < c->lag_until ? c->lag_ns : 0;
    lag += c->client != 0 ? c->net->options.far_clients_ns : 0;
    return rng_delay(&c->timing_rng, c->net->options.delay_ns) + c->net->options.distance_ns + lag;
}

static void flow_free(struct flow *flow)
{
    free(flow->bytes);
    flow->bytes = NULL;
    flow->start = flow->len = flow->capacity = 0;
}

void vconn_push(struct flow *flow, const uint8_t *bytes, size_t len, uint64_t now_ns)
{
    if (flow->start + flow->len + len > flow->capacity) {
        if (flow->len > 0)
            memmove(flow->bytes, flow->bytes + flow->start, flow->len);
        flow->start = 0;
        if (flow->len + len > flow->capacity) {
            flow->capacity = (flow->len + len) * 2;
            flow->bytes = realloc(flow->bytes, flow->capacity);
            KHO_ASSERT(flow->bytes != NULL);
        }
    }
    if (flow->len == 0)
        flow->pushed_ns = now_ns;
    if (len > 0)
        memcpy(flow->bytes + flow->start + flow->len, bytes, len);
    flow->len += len;
    flow->sent += len;
}

/* Returns how many of the flow's bytes can be delivered. */
static size_t flow_arrived(const struct flow *flow)
{
    return flow->len - (size_t)kho_min(flow->on_uplink, flow->len);
}

void vconn_schedule_delivery(struct vconn *c, int side, uint64_t delay_ns)
{
    struct flow *flow = &c->flow[side];
    if (flow->delivery_scheduled || c->dead)
        return;
    flow->delivery_scheduled = true;
    sim_after(c->net->sim, delay_ns, deliver_next, c, (uint64_t)side);
}

/* --- The clients' uplink ---------------------------------------------------------------------- */

static void uplink_passed(void *owner, uint64_t len)
{
    struct vconn *c = owner;
    c->flow[CLIENT].on_uplink -= (size_t)len;
    vconn_schedule_delivery(c, CLIENT, 1);
}

/* Delays the bytes that a client has just sent, until the link has carried them. */
static void uplink_enter(struct vconn *c, size_t len)
{
    struct vnet *net = c->net;
    net->uplink_bytes += len;
    net->uplink_busy_until_ns = kho_max(net->uplink_busy_until_ns, net->sim->now_ns) +
                                len * SIM_S / net->options.uplink_bytes_per_s;

    c->flow[CLIENT].on_uplink += len;
    uint64_t lag_ns = c->client == 0 && c->node == 0 ? net->options.uplink_lag_ns : 0;
    sim_at(net->sim, net->uplink_busy_until_ns + net->options.distance_ns + lag_ns, uplink_passed,
           c, len);
}

uint64_t vnet_uplink_bytes(const struct vnet *net)
{
    return net->uplink_bytes;
}

/* --- Completions ------------------------------------------------------------------------------ */

static void complete(struct vconn *c, int side, void *op, int32_t result)
{
    struct vnet *net = c->net;
    if (side == CLIENT) {
        struct client_op *client_op = op;
        client_op->result = result;
        net->callbacks.client_completed(net->owner, c->client, client_op);
    } else {
        struct op *node_op = op;
        node_op->result = result;
        net->callbacks.node_completed(net->owner, c->node, node_op);
    }
}

/* Checks that the core has changed neither the send operation nor its buffer. */
static void send_check(struct vconn *c, int side, const struct send *send)
{
    const uint8_t *bytes;
    size_t len;
    if (side == CLIENT) {
        const struct client_op *op = send->op;
        bytes = op->data;
        len = op->len;
    } else {
        const struct op *op = send->op;
        bytes = op->data;
        len = op->len;
    }
    if (bytes != send->bytes || len != send->len || XXH3_64bits(bytes, len) != send->hash)
        sim_fail(c->net->sim, "connection %u: the %s changed a send while it was in flight", c->id,
                 side == CLIENT ? "client" : "node");
}

void vconn_complete_sends(struct vconn *c, int side, int32_t error)
{
    struct flow *flow = &c->flow[side];
    uint64_t read = flow->delivered + c->net->options.window_bytes;
    while (flow->send_count > 0 && (error != 0 || flow->sends[0].end <= read)) {
        struct send first = flow->sends[0];
        flow->send_count--;
        memmove(flow->sends, flow->sends + 1, flow->send_count * sizeof *flow->sends);
        send_check(c, side, &first);
        complete(c, side, first.op, error);
    }
}

static void complete_sends_event(void *owner, uint64_t side)
{
    struct vconn *c = owner;
    uint64_t paused_until =
        side == NODE ? c->net->callbacks.node_paused_until(c->net->owner, c->node) : 0;
    if (paused_until > 0) {
        sim_at(c->net->sim, paused_until, complete_sends_event, c, side);
        return;
    }
    if (c->open[side])
        vconn_complete_sends(c, (int)side, c->notified[side] ? -ECONNRESET : 0);
}

static void send_start(struct vconn *c, int side, void *op, const uint8_t *bytes, size_t len)
{
    struct flow *flow = &c->flow[side];
    if (flow->send_count == flow->send_capacity) {
        flow->send_capacity = flow->send_capacity * 2 + 16;
        flow->sends = realloc(flow->sends, flow->send_capacity * sizeof *flow->sends);
        KHO_ASSERT(flow->sends != NULL);
    }
    for (size_t i = 0; i < flow->send_count; i++)
        if (flow->sends[i].op == op)
            sim_fail(c->net->sim, "connection %u: a send is submitted again while it is in flight",
                     c->id);
    if (!c->dead && !flow->fin && c->open[!side])
        vconn_push(flow, bytes, len, c->net->sim->now_ns);
    else
        flow->sent += len;
    uint64_t hash = XXH3_64bits(bytes, len);
    sim_hash_add(c->net->sim, hash);
    flow->sends[flow->send_count++] =
        (struct send){.op = op, .end = flow->sent, .bytes = bytes, .len = len, .hash = hash};
    if (side == CLIENT && c->dead && c->net->callbacks.node_listening(c->net->owner, c->node) >= 0)
        vconn_reset_soon(c, vnet_delay(c->net));
    uint64_t node_delay_ns = side == CLIENT ? c->net->options.node_delay_ns[c->node] : 0;
    if (side == CLIENT && c->net->options.uplink_bytes_per_s != 0)
        uplink_enter(c, len);
    else
        vconn_schedule_delivery(c, side, vconn_delay(c) + node_delay_ns);
    sim_after(c->net->sim, 1 + rng_below(&c->timing_rng, 20 * SIM_US), complete_sends_event, c,
              (uint64_t)side);
}

/* --- The node's side -------------------------------------------------------------------------- */

void vconn_free_if_closed(struct vconn *c)
{
    if (c->open[CLIENT] || c->open[NODE])
        return;
    c->dead = true;
    flow_free(&c->flow[CLIENT]);
    flow_free(&c->flow[NODE]);
}

static bool handle_allocate(struct vconn *c)
{
    struct vconn **table = c->net->by_handle[c->node];
    for (uint32_t i = 0; i < c->net->options.connections_max; i++)
        if (table[i] == NULL) {
            table[i] = c;
            c->handle[NODE] = (int32_t)i;
            return true;
        }
    return false;
}

void vconn_handle_free(struct vconn *c)
{
    if (c->handle[NODE] >= 0)
        c->net->by_handle[c->node][c->handle[NODE]] = NULL;
    c->handle[NODE] = -1;
}

/* Closes a connection before the core has seen it, as the driver does. Unless `hello` is NULL, it
 * is sent first, to tell the client the reason. */
static void node_reject(struct vconn *c, const struct wire_hello_node *hello)
{
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    if (hello != NULL) {
        wire_hello_node_encode(hello, bytes);
        vconn_push(&c->flow[NODE], bytes, sizeof bytes, c->net->sim->now_ns);
    }
    c->open[NODE] = false;
    c->flow[NODE].fin = true;
    vconn_schedule_delivery(c, NODE, vnet_delay(c->net));
    vconn_free_if_closed(c);
}

static void on_hello(struct vconn *c)
{
    struct vnet *net = c->net;
    struct wire_hello_client hello;
    struct wire_hello_node response;
    int rc = wire_hello_client_decode(c->hello, &hello);
    sim_trace(net->sim, "net: %u hello to node %u: %d", c->id, c->node, rc);
    if (rc == 0 && !handle_allocate(c))
        rc = KHO_ECONNLIMIT;
    if (rc == KHO_EMALFORMED) {
        node_reject(c, NULL);
        return;
    }
    if (rc != 0) {
        net->callbacks.node_refused(net->owner, c->node, rc, &response);
        node_reject(c, &response);
        return;
    }
    c->flow[CLIENT].receiving = false; /* until the core starts receiving */
    net->callbacks.node_accepted(net->owner, c->node, c->raw ? UINT32_MAX : c->client, c->peer,
                                 c->handle[NODE], &hello);
}

/* Delivers bytes to the node: to the driver until HELLO is complete, then to the core. Returns the
 * number of bytes consumed. */
static size_t deliver_to_node(struct vconn *c, const uint8_t *bytes, size_t len)
{
    if (c->handle[NODE] < 0) {
        size_t part = (size_t)kho_min(len, sizeof c->hello - c->hello_len);
        memcpy(c->hello + c->hello_len, bytes, part);
        c->hello_len += part;
        if (c->hello_len == sizeof c->hello)
            on_hello(c);
        return part;
    }
    if (c->net->callbacks.node_receive_max != NULL)
        len = kho_min(len,
                      c->net->callbacks.node_receive_max(c->net->owner, c->node, c->handle[NODE]));
    c->net->callbacks.node_received(c->net->owner, c->node, c->handle[NODE], bytes, len);
    return len;
}

static void deliver_to_raw(struct vconn *c, const uint8_t *bytes, size_t len)
{
    if (c->inbox_len + len > c->inbox_capacity) {
        c->inbox_capacity = (c->inbox_len + len) * 2;
        c->inbox = realloc(c->inbox, c->inbox_capacity);
        KHO_ASSERT(c->inbox != NULL);
    }
    memcpy(c->inbox + c->inbox_len, bytes, len);
    c->inbox_len += len;
}

static size_t deliver_to_side(struct vconn *c, int side, const uint8_t *bytes, size_t len)
{
    if (side == NODE)
        return deliver_to_node(c, bytes, len);
    if (c->raw)
        deliver_to_raw(c, bytes, len);
    else
        c->net->callbacks.client_received(c->net->owner, c->client, c->handle[CLIENT], bytes, len);
    return len;
}

void vconn_notify_end(struct vconn *c, int side, int error)
{
    if (!c->open[side] || c->notified[side])
        return;
    c->notified[side] = true;
    sim_trace(c->net->sim, "net: %u ended for the %s: %d", c->id, side == NODE ? "node" : "client",
              error);
    if (side == NODE && c->handle[NODE] < 0) {
        c->open[NODE] = false; /* HELLO was incomplete */
        vconn_free_if_closed(c);
    } else if (side == NODE) {
        c->net->callbacks.node_disconnected(c->net->owner, c->node, c->handle[NODE], error);
    } else if (!c->raw) {
        c->net->callbacks.client_disconnected(c->net->owner, c->client, c->handle[CLIENT], error);
    }
}

/* --- Delivery --------------------------------------------------------------------------------- */

/* Returns the header of the first frame that has not had the CPU. A client sends only whole frames,
 * so it is complete. */
static const uint8_t *unworked_header(const struct flow *flow)
{
    return flow->bytes + flow->start + (flow->worked - flow->delivered);
}

/* Returns how many bytes the node may receive now. If its CPU has a finite rate, the frames of a
 * client arrive one by one, each after the work for it, and the backlog stays in the sockets. If
 * the result is 0, the delivery continues by itself or with vnet_take_turn(). */
static size_t bytes_within_cpu_rate(struct vconn *c)
{
    struct vnet *net = c->net;
    struct flow *flow = &c->flow[CLIENT];
    uint64_t now_ns = net->sim->now_ns;
    if (c->raw || net->callbacks.node_readable == NULL)
        return flow_arrived(flow);

    if (flow->worked == 0) {
        flow->worked = KHO_HELLO_CLIENT_SIZE;
        flow->worked_ns = now_ns + net->callbacks.node_hello_ns(net->owner, c->node);
    }
    if (now_ns < flow->worked_ns) {
        vconn_schedule_delivery(c, CLIENT, flow->worked_ns - now_ns);
        return 0;
    }

    /* An infinitely fast CPU takes all frames at once. */
    if (flow->worked == flow->delivered &&
        !net->callbacks.node_readable(net->owner, c->node, c->handle[NODE])) {
        while (flow->worked < flow->delivered + flow_arrived(flow))
            flow->worked += kho_load32(unworked_header(flow));
    }
    return (size_t)kho_min(flow->worked - flow->delivered, flow->len);
}

uint64_t vnet_take_turn(struct vnet *net, uint32_t node, int32_t conn, uint64_t entry_ns)
{
    struct vconn *c = net->by_handle[node][conn];
    struct flow *flow = c != NULL ? &c->flow[CLIENT] : NULL;
    if (flow == NULL || !flow->receiving || flow_arrived(flow) == 0 ||
        flow->worked > flow->delivered)
        return 0;

    const uint8_t *header = unworked_header(flow);
    uint64_t work_ns = entry_ns * kho_max(kho_load16(header + 6), 1);
    flow->worked += kho_load32(header);
    flow->worked_ns = net->sim->now_ns + work_ns;
    vconn_schedule_delivery(c, CLIENT, work_ns);
    return work_ns;
}

/* Delivers the next bytes of a flow to its receiver. */
static void deliver_next(void *owner, uint64_t from)
{
    struct vconn *c = owner;
    struct vnet *net = c->net;
    int side = (int)from, to = !side;
    struct flow *flow = &c->flow[side];
    flow->delivery_scheduled = false;
    if (c->dead || !c->open[to] || c->notified[to] || !c->established)
        return;
    uint64_t paused_until = to == NODE ? net->callbacks.node_paused_until(net->owner, c->node) : 0;
    if (paused_until > 0) {
        vconn_schedule_delivery(c, side, paused_until - net->sim->now_ns);
        return;
    }
    if (link_blocked(c, side)) {
        vconn_schedule_delivery(c, side, 20 * SIM_MS + vnet_delay(net));
        return;
    }
    if (flow->len == 0) {
        if (flow->fin)
            vconn_notify_end(c, to, 0);
        return;
    }
    if (!flow->receiving || flow_arrived(flow) == 0)
        return; /* OP_RECEIVE or the uplink restarts the delivery */
    if (flow->slow_until > net->sim->now_ns) {
        vconn_schedule_delivery(c, side, flow->slow_until - net->sim->now_ns);
        return;
    }
    size_t len = (size_t)kho_min(to == NODE ? bytes_within_cpu_rate(c) : flow->len, 256 << 10);
    if (len == 0)
        return;
    if (net->options.chunk_bytes_max > 0)
        len = (size_t)kho_min(len, rng_between(&c->timing_rng, 1, net->options.chunk_bytes_max));
    if (rng_chance(&c->timing_rng, net->options.short_delivery_ppm)) {
        len = (size_t)rng_between(&c->timing_rng, 1, kho_min(len, 64));
        sim_fault(net->sim, SIM_FAULT_cut);
    }
    uint64_t *newest = &net->newest_ns[c->raw ? VNET_CLIENTS_MAX : c->client][c->node][side];
    if (flow->pushed_ns < *newest)
        sim_fault(net->sim, SIM_FAULT_reorder);
    *newest = kho_max(*newest, flow->pushed_ns);
    /* Deliver a private copy and poison it afterwards, to expose a core that keeps the pointer. */
    uint8_t *copy = malloc(len);
    KHO_ASSERT(copy != NULL);
    memcpy(copy, flow->bytes + flow->start, len);
    size_t taken = deliver_to_side(c, to, copy, len);
    sim_free_poisoned(copy, len);
    /* The receiver may have closed the connection during the delivery, which frees the flow's
     * bytes. */
    if (flow->bytes != NULL) {
        flow->start += taken;
        flow->len -= taken;
    }
    flow->delivered += taken;
    /* The send time of the remaining bytes is not tracked, so use the present as an upper bound. */
    flow->pushed_ns = net->sim->now_ns;
    sim_after(net->sim, 1, complete_sends_event, c, (uint64_t)side);
    if (flow->len > 0 || flow->fin)
        vconn_schedule_delivery(c, side, rng_below(&c->timing_rng, net->options.delay_ns / 4 + 1));
}

/* --- Operations of the client ----------------------------------------------------------------- */

struct vconn *vconn_make(struct vnet *net, uint32_t client, uint32_t node)
{
    if (net->conn_count == net->conn_capacity) {
        net->conn_capacity = net->conn_capacity * 2 + 64;
        net->conns = realloc(net->conns, net->conn_capacity * sizeof(struct vconn *));
        KHO_ASSERT(net->conns != NULL);
    }
    struct vconn *c = calloc(1, sizeof *c);
    KHO_ASSERT(c != NULL);
    *c = (struct vconn){.net = net, .client = client, .node = node, .handle = {-1, -1}};
    c->id = (uint32_t)net->conn_count;
    sim_rng(net->sim, "connection", c->id, &c->timing_rng);
    c->open[CLIENT] = true;
    c->flow[CLIENT].receiving = c->flow[NODE].receiving = true;
    net->conns[net->conn_count++] = c;
    return c;
}

static struct vconn *client_conn(struct vnet *net, uint32_t client, int32_t handle)
{
    for (size_t i = net->conn_count; i-- > net->first_live;) {
        struct vconn *c = net->conns[i];
        if (!c->raw && c->client == client && c->handle[CLIENT] == handle && c->open[CLIENT])
            return c;
    }
    return NULL;
}

static void on_connect_attempt(void *owner, uint64_t tries)
{
    struct vconn *c = owner;
    struct vnet *net = c->net;
    struct client_op *op = c->connect;
    if (op == NULL)
        return; /* the client has closed the connection or crashed */
    int listening = net->callbacks.node_listening(net->owner, c->node);
    if (link_blocked(c, CLIENT) || link_blocked(c, NODE) || listening < 0) {
        if (tries == 20) {
            c->connect = NULL;
            complete(c, CLIENT, op, -ETIMEDOUT);
            return;
        }
        sim_after(net->sim, SIM_S, on_connect_attempt, c, tries + 1);
        return;
    }
    c->connect = NULL;
    if (listening == 0) {
        complete(c, CLIENT, op, -ECONNREFUSED);
        return;
    }
    c->established = true;
    c->open[NODE] = true;
    sim_trace(net->sim, "net: %u client %u to node %u connected", c->id, c->client, c->node);
    complete(c, CLIENT, op, 0);
}

static void client_connect(struct vnet *net, uint32_t client, struct client_op *op)
{
    uint32_t node = (uint32_t)(op->port - VNET_PORT);
    char host[16];
    snprintf(host, sizeof host, "n%u", node);
    if (node >= VNET_NODES_MAX || strcmp(host, op->host) != 0) {
        sim_fail(net->sim, "client %u connects to %s:%u, which is not a node's address", client,
                 op->host, op->port);
        return;
    }
    while (net->first_live < net->conn_count && net->conns[net->first_live]->dead &&
           !net->conns[net->first_live]->open[CLIENT] && !net->conns[net->first_live]->open[NODE])
        net->first_live++;
    if (client_conn(net, client, op->conn) != NULL) {
        sim_fail(net->sim, "client %u uses connection handle %d twice", client, op->conn);
        return;
    }
    struct vconn *c = vconn_make(net, client, node);
    c->handle[CLIENT] = op->conn;
    c->connect = op;
    sim_after(net->sim, vnet_delay(net) * 2, on_connect_attempt, c, 0);
}

static void complete_client_close(void *owner, uint64_t arg)
{
    struct vconn *c = owner;
    struct client_op *op = c->close_client;
    (void)arg;
    if (op == NULL)
        return;
    c->close_client = NULL;
    if (c->connect != NULL) {
        struct client_op *connect = c->connect;
        c->connect = NULL;
        complete(c, CLIENT, connect, -ECANCELED);
    }
    vconn_complete_sends(c, CLIENT, -ECANCELED);
    c->open[CLIENT] = false;
    c->flow[CLIENT].fin = true;
    if (!c->established)
        c->dead = true;
    vconn_schedule_delivery(c, CLIENT, vnet_delay(c->net));
    vconn_free_if_closed(c);
    complete(c, CLIENT, op, 0);
}

void vnet_client_op(struct vnet *net, uint32_t client, struct client_op *op)
{
    if (op->kind == CLIENT_OP_CONNECT) {
        client_connect(net, client, op);
        return;
    }
    struct vconn *c = client_conn(net, client, op->conn);
    if (c == NULL || c->close_client != NULL) {
        sim_fail(net->sim, "client %u uses connection handle %d, which isn't open", client,
                 op->conn);
        return;
    }
    if (op->kind == CLIENT_OP_SEND) {
        send_start(c, CLIENT, op, op->data, op->len);
        return;
    }
    KHO_ASSERT(op->kind == CLIENT_OP_CLOSE);
    c->close_client = op;
    sim_after(net->sim, rng_below(&net->rng, 50 * SIM_US), complete_client_close, c, 0);
}

/* --- Operations of the node ------------------------------------------------------------------- */

static void complete_node_close(void *owner, uint64_t arg)
{
    struct vconn *c = owner;
    struct vnet *net = c->net;
    struct op *op = c->close_node;
    (void)arg;
    if (op == NULL)
        return;
    uint64_t paused_until = net->callbacks.node_paused_until(net->owner, c->node);
    if (paused_until > 0) {
        sim_at(net->sim, paused_until, complete_node_close, c, 0);
        return;
    }
    c->close_node = NULL;
    vconn_complete_sends(c, NODE, -ECANCELED);
    c->open[NODE] = false;
    vconn_handle_free(c);
    c->flow[NODE].fin = true;
    /* Closing a socket with unread bytes resets the connection, so bytes in flight may be lost. */
    if (c->flow[CLIENT].len > 0 && rng_below(&net->rng, 3) == 0)
        c->flow[NODE].len = 0;
    vconn_schedule_delivery(c, NODE, vnet_delay(net));
    vconn_free_if_closed(c);
    complete(c, NODE, op, 0);
}

void vnet_node_op(struct vnet *net, uint32_t node, struct op *op)
{
    struct vconn *c = NULL;
    if (op->conn >= 0 && (uint32_t)op->conn < net->options.connections_max)
        c = net->by_handle[node][op->conn];
    if (c == NULL || c->close_node != NULL) {
        sim_fail(net->sim, "node %u: op %u of connection %d, which isn't open", node, op->kind,
                 op->conn);
        return;
    }
    switch (op->kind) {
    case OP_SEND:
        send_start(c, NODE, op, op->data, op->len);
        break;
    case OP_RECEIVE:
        c->flow[CLIENT].receiving = op->len != 0;
        if (op->len != 0)
            vconn_schedule_delivery(c, CLIENT, 1);
        complete(c, NODE, op, 0);
        break;
    default:
        KHO_ASSERT(op->kind == OP_CLOSE);
        c->close_node = op;
        sim_after(net->sim, rng_below(&net->rng, 50 * SIM_US), complete_node_close, c, 0);
    }
}

void vconn_wake(void *owner, uint64_t arg)
{
    (void)arg;
    complete_sends_event(owner, NODE);
    complete_node_close(owner, 0);
}

/* --- Creation and destruction ----------------------------------------------------------------- */

struct vnet *vnet_create(struct sim *sim, const struct vnet_options *options,
                         const struct vnet_callbacks *callbacks, void *owner)
{
    struct vnet *net = calloc(1, sizeof *net);
    KHO_ASSERT(net != NULL);
    net->sim = sim;
    net->options = *options;
    net->callbacks = *callbacks;
    net->owner = owner;
    sim_rng(sim, "net", 0, &net->timing_rng);
    sim_rng(sim, "net", 1, &net->rng);
    for (uint32_t i = 0; i < VNET_NODES_MAX; i++) {
        net->by_handle[i] = calloc(options->connections_max, sizeof(struct vconn *));
        KHO_ASSERT(net->by_handle[i] != NULL);
    }
    return net;
}

void vnet_destroy(struct vnet *net)
{
    if (net == NULL)
        return;
    for (size_t i = 0; i < net->conn_count; i++) {
        struct vconn *c = net->conns[i];
        for (int side = 0; side < 2; side++) {
            flow_free(&c->flow[side]);
            free(c->flow[side].sends);
        }
        free(c->inbox);
        free(c);
    }
    for (uint32_t i = 0; i < VNET_NODES_MAX; i++)
        free(net->by_handle[i]);
    free(net->conns);
    free(net);
}

struct vnet_options *vnet_options(struct vnet *net)
{
    return &net->options;
}
