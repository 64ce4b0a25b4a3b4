/* fake_cluster.h: connects a client core to the nodes of fake_node.h. It provides the connections,
 * the heap, helpers that submit calls, and a virtual clock that jumps to the next deadline. */
#ifndef KHO_TESTS_LIB_CLIENT_FAKE_CLUSTER_H
#define KHO_TESTS_LIB_CLIENT_FAKE_CLUSTER_H

#include <internal/base/quantities.h>

#include "client/admin/calls.h"
#include "tests/lib/client/fake_node.h"

/* --- Heap ------------------------------------------------------------------------------------- */

static void *fake_allocate(size_t size, void *arg)
{
    struct fake_cluster *cluster = (struct fake_cluster *)arg;
    cluster->allocations++;
    if (cluster->fail_at != 0 && (cluster->allocations == cluster->fail_at ||
                                  (cluster->fail_on && cluster->allocations > cluster->fail_at)))
        return NULL;
    cluster->live++;
    return malloc(size);
}

static void fake_release(void *memory, void *arg)
{
    struct fake_cluster *cluster = (struct fake_cluster *)arg;
    if (memory == NULL)
        return;
    cluster->live--;
    free(memory);
}

/* --- Network and clock ------------------------------------------------------------------------ */

static void fake_conn_reset(struct fake_conn *conn)
{
    free(conn->in);
    free(conn->out);
    free(conn->large_value);
    memset(conn, 0, sizeof *conn);
    conn->node = -1;
}

/* Returns the node that listens on the port, or -1 if there is none. */
static int fake_listener(const struct fake_cluster *cluster, uint16_t port)
{
    for (int i = 0; i < FAKE_NODES; i++) {
        const struct fake_node *node = &cluster->nodes[i];
        if (!node->down && port == (node->port != 0 ? node->port : 7000 + i))
            return i;
    }
    return -1;
}

static void fake_op(struct fake_cluster *cluster, struct client_op *op)
{
    struct fake_conn *conn = &cluster->conns[op->conn];
    op->result = 0;
    if (op->kind == CLIENT_OP_CONNECT) {
        fake_conn_reset(conn);
        int node = fake_listener(cluster, op->port);
        if (node < 0) {
            op->result = -ECONNREFUSED;
        } else {
            conn->open = true;
            conn->node = node;
        }
    } else if (op->kind == CLIENT_OP_SEND && !conn->open) {
        op->result = -EPIPE;
    } else if (op->kind == CLIENT_OP_SEND) {
        conn->in = (uint8_t *)realloc(conn->in, conn->in_len + op->len);
        memcpy(conn->in + conn->in_len, op->data, op->len);
        conn->in_len += op->len;
        fake_arrive(cluster, conn, op->len);
    } else {
        fake_conn_reset(conn);
    }
    client_completed(cluster->client, op, cluster->now);
}

/* Delivers a node's pending bytes to the client in chunks of irregular sizes. Returns true if there
 * were any. */
static bool fake_deliver(struct fake_cluster *cluster, int at)
{
    struct fake_conn *conn = &cluster->conns[at];
    if (!conn->open || conn->out_len == 0)
        return false;
    uint8_t *bytes = conn->out;
    size_t len = conn->out_len, used = 0, chunk = 61;
    conn->out = NULL;
    conn->out_len = 0;
    while (used < len && conn->open) {
        size_t take = (size_t)kho_min(chunk, len - used);
        client_received(cluster->client, at, bytes + used, take, cluster->now);
        used += take;
        chunk = chunk * 3 + 1;
    }
    free(bytes);
    return true;
}

static void fake_disconnect(struct fake_cluster *cluster, int node)
{
    for (int i = 0; i < FAKE_CONNS; i++) {
        struct fake_conn *conn = &cluster->conns[i];
        if (!conn->open || conn->node != node)
            continue;
        fake_conn_reset(conn);
        client_disconnected(cluster->client, i, -ECONNRESET, cluster->now);
    }
}

static inline void fake_node_down(struct fake_cluster *cluster, int node)
{
    cluster->nodes[node].down = true;
    fake_disconnect(cluster, node);
}

/* Copies the result of a status call. Names, addresses and zones are borrowed, so the copy sets
 * them to NULL. */
static void fake_keep_nodes(struct fake_done *to)
{
    to->node_count = to->done.node_status.count;
    assert_true(to->node_count <= FAKE_NODES);
    for (size_t i = 0; i < to->node_count; i++) {
        to->nodes[i] = to->done.node_status.nodes[i];
        memcpy(to->stats[i], to->nodes[i].stats, to->nodes[i].stat_count * sizeof to->stats[i][0]);
        to->nodes[i].stats = to->stats[i];
        to->nodes[i].name = to->nodes[i].address = to->nodes[i].zone = NULL;
    }
}

static void fake_collect_completions(struct fake_cluster *cluster)
{
    struct client_done done;
    struct kho_event event;
    while (client_next_event(cluster->client, &event))
        if (cluster->event_count++ < FAKE_EVENTS)
            cluster->events[cluster->event_count - 1] = event;
    while (client_next_done(cluster->client, &done)) {
        struct fake_done *to = (struct fake_done *)done.context;
        cluster->dones++;
        if (to == NULL)
            continue;
        assert_false(to->completed);
        to->done = done;
        to->completed = true;
        if (done.verb == CLIENT_STATUS)
            fake_keep_nodes(to);
        if (to->listed != NULL)
            to->listed(to);
        if (done.verb > CLIENT_STAT)
            continue;
        to->first = done.records.results[0];
        if (to->first.detail != NULL)
            snprintf(to->first_detail, sizeof to->first_detail, "%s", to->first.detail);
        if (to->first.value != NULL && to->first.value_len < sizeof to->first_value)
            memcpy(to->first_value, to->first.value, to->first.value_len);
    }
}

/* Runs one step: the nodes handle requests, their responses arrive, and the client's ops are
 * performed. Returns true if there was any progress. */
static bool fake_step(struct fake_cluster *cluster)
{
    bool moved = false;
    struct client_op *op;
    for (int i = 0; i < FAKE_CONNS; i++) {
        if (cluster->conns[i].open)
            fake_work(cluster, &cluster->conns[i]);
        moved |= fake_deliver(cluster, i);
    }
    if (client_deadline(cluster->client) <= cluster->now.mono_ns)
        client_tick(cluster->client, cluster->now);
    client_step_end(cluster->client, cluster->now);
    while ((op = client_next_op(cluster->client)) != NULL) {
        fake_op(cluster, op);
        moved = true;
    }
    if (cluster->run_etcd_ops != NULL)
        moved |= cluster->run_etcd_ops(cluster);
    fake_collect_completions(cluster);
    return moved;
}

/* Runs for `ms` milliseconds of virtual time. If `until` is not NULL, it stops as soon as the call
 * that reports to `until` has completed. */
static void fake_run(struct fake_cluster *cluster, uint64_t ms, const struct fake_done *until)
{
    uint64_t end = cluster->now.mono_ns + ms * MS_NS;
    uint32_t idle_steps = 0;
    for (;;) {
        if (until != NULL && until->completed)
            return;
        if (fake_step(cluster)) {
            idle_steps = 0;
            continue;
        }
        if (until != NULL && until->completed)
            return;
        uint64_t at = kho_min(client_deadline(cluster->client), fake_due(cluster));
        if (at <= cluster->now.mono_ns) {
            /* Detect a timer that keeps firing without any effect. */
            assert_true(++idle_steps < 50);
            continue;
        }
        idle_steps = 0;
        at = kho_min(at, end);
        uint64_t passed = at - cluster->now.mono_ns;
        cluster->now.mono_ns = at;
        cluster->now.wall_ms += passed / MS_NS;
        for (int i = 0; i < FAKE_NODES; i++)
            cluster->nodes[i].wall_ms += passed / MS_NS;
        if (at == end) {
            fake_step(cluster);
            return;
        }
    }
}

static struct client_options fake_options(struct fake_cluster *cluster)
{
    return (struct client_options){
        .cluster = "node-a:7000,node-b:7001,node-c:7002",
        .heap = {.allocate = fake_allocate, .release = fake_release, .arg = cluster},
    };
}

static struct fake_cluster *fake_create(void)
{
    struct fake_cluster *cluster = (struct fake_cluster *)calloc(1, sizeof *cluster);
    cluster->now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000000000};
    cluster->shards = 1;
    for (int i = 0; i < FAKE_NODES; i++) {
        memset(cluster->nodes[i].incarnation.bytes, i + 1, 16);
        cluster->nodes[i].wall_ms = cluster->now.wall_ms + (uint64_t)i * 1000;
        cluster->nodes[i].durable = 10;
    }
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 1);
    for (int i = 0; i < FAKE_CONNS; i++)
        cluster->conns[i].node = -1;
    return cluster;
}

/* Creates the nodes and a client with the default options. fake_create() creates only the nodes. */
static inline struct fake_cluster *fake_open(void)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    return cluster;
}

static void fake_destroy(struct fake_cluster *cluster)
{
    client_destroy(cluster->client);
    assert_int_equal(cluster->live, 0);
    for (int i = 0; i < FAKE_CONNS; i++)
        fake_conn_reset(&cluster->conns[i]);
    for (int i = 0; i < FAKE_NODES; i++) {
        free(cluster->nodes[i].map);
        for (int k = 0; k < FAKE_RECORDS; k++)
            free(cluster->nodes[i].records[k].value);
    }
    free(cluster);
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* Fills the buffer with incompressible bytes. */
static inline void fake_random_bytes(void *bytes, size_t len, uint64_t seed)
{
    struct kho_random random;
    kho_random_init(&random, seed);
    for (size_t i = 0; i < len; i++)
        ((uint8_t *)bytes)[i] = (uint8_t)kho_random_next(&random);
}

/* Submits a call on one record without running it. Its result will be stored in `done`. */
static inline kho_call_id fake_submit(struct fake_cluster *cluster, enum client_verb verb,
                                      const char *collection, const char *key, const char *value,
                                      const struct kho_token *token, uint32_t deadline_ms,
                                      struct fake_done *done)
{
    kho_call_id call = 0;
    struct kho_item item = {.key = key,
                            .key_len = key == NULL ? 0 : strlen(key),
                            .value = value,
                            .value_len = value == NULL ? 0 : strlen(value),
                            .token = token};
    memset(done, 0, sizeof *done);
    assert_int_equal(client_records(cluster->client, verb, collection, &item, 1, deadline_ms, done,
                                    cluster->now, &call),
                     0);
    assert_true(call != 0);
    return call;
}

/* Runs one call on one record of the collection "people" until it completes. */
static inline struct fake_done fake_call(struct fake_cluster *cluster, enum client_verb verb,
                                         const char *key, const char *value)
{
    struct fake_done done;
    fake_submit(cluster, verb, "people", key, value, NULL, 0, &done);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    return done;
}

/* Returns the number of nodes that store this key with this value in the collection "people". */
static inline uint32_t fake_holders(struct fake_cluster *cluster, const char *key,
                                    const char *value)
{
    uint32_t holders = 0;
    for (int i = 0; i < FAKE_NODES; i++) {
        struct fake_record *record = fake_find(&cluster->nodes[i], 1, key, strlen(key));
        holders += record != NULL && record->value_len == strlen(value) &&
                   memcmp(record->value, value, record->value_len) == 0;
    }
    return holders;
}

/* Stores a record directly on one node. A NULL value stores a tombstone. */
static inline void fake_put_on_node(struct fake_cluster *cluster, int node, const char *key,
                                    const char *value, uint64_t counter)
{
    struct record record = {
        .collection = 1,
        .key_len = (uint16_t)strlen(key),
        .flags = value == NULL ? KHO_RECORD_TOMBSTONE : 0,
        .version = {.counter = counter, .writer = 5},
        .key = (const uint8_t *)key,
        .value = (const uint8_t *)value,
    };
    if (value != NULL) {
        record.raw_len = record.stored_len = (uint32_t)strlen(value);
        record.hash = content_hash(value, strlen(value));
    }
    assert_int_equal(fake_store(&cluster->nodes[node], &record, true), 0);
}

/* Gives node 0 an older map than the other nodes, so that a new client starts with an outdated map.
 * In that map "people" is collection 2; on the other nodes it is collection 1. */
static inline void fake_outdated_first_map(struct fake_cluster *cluster)
{
    cluster->names_swapped = true;
    fake_node_map(cluster, 0, 1);
    cluster->names_swapped = false;
    fake_node_map(cluster, 1, 2);
    fake_node_map(cluster, 2, 2);
}

/* Returns the virtual milliseconds that have passed since `since_ns`. */
static inline uint64_t fake_elapsed_ms(const struct fake_cluster *cluster, uint64_t since_ns)
{
    return (cluster->now.mono_ns - since_ns) / MS_NS;
}

/* Returns a cluster that holds the key "k", and whose client is connected to all nodes. The events
 * so far are forgotten. */
static inline struct fake_cluster *fake_open_connected(void)
{
    struct fake_cluster *cluster = fake_open();
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    fake_run(cluster, 100, NULL);
    cluster->event_count = 0;
    return cluster;
}

/* Asserts that the call has completed successfully. */
static inline void fake_assert_succeeded(const struct fake_done *end)
{
    assert_true(end->completed);
    assert_int_equal(end->done.status, 0);
}

#endif
