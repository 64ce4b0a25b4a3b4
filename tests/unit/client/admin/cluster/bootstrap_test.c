/* bootstrap_test.c: tests the creation of a cluster from nodes that have no map. An error must name
 * the node and the cause. The test reads the client's ops and responds in place of the nodes. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/calls.h"
#include "client/admin/cluster/bootstrap_spec.h"
#include "client/lib/client.h"

#include <internal/proto/wire_codec.h>

enum { NODES = 3, OPS = 16 };

/* The scripted behaviour of one node, and what the node has received. */
struct scripted_node {
    int connect; /* result of CONNECT */
    struct wire_hello_node hello;
    bool mute;
    int push; /* status of its response to MAP_PUSH */
    uint8_t *map;
    size_t map_len;
    uint8_t commit;
    unsigned pushes;
    bool closed;
};

struct fixture {
    struct scripted_node nodes[NODES];
    struct client *client;
    struct kho_now now;
    size_t chunk; /* bytes per delivery, or 0 for all at once */
    unsigned pushed_before_authority;
};

static void fixture_init(struct fixture *s)
{
    memset(s, 0, sizeof *s);
    s->now = (struct kho_now){.mono_ns = 5000000000u, .wall_ms = 1700000000000u};
    for (uint8_t i = 0; i < NODES; i++) {
        struct wire_hello_node *hello = &s->nodes[i].hello;
        *hello = (struct wire_hello_node){WIRE_HELLO_NODE_OWN};
        hello->shard_count = i + 1u;
        memset(hello->incarnation.bytes, 0x10 + i, 16);
    }
}

static void fixture_fini(struct fixture *s)
{
    client_destroy(s->client);
    for (int i = 0; i < NODES; i++)
        free(s->nodes[i].map);
}

static void deliver(struct fixture *s, int32_t conn, const uint8_t *bytes, size_t len)
{
    size_t chunk = s->chunk != 0 ? s->chunk : len;
    for (size_t at = 0; at < len; at += chunk)
        client_received(s->client, conn, bytes + at, kho_min(chunk, len - at), s->now);
}

static void respond_to_hello(struct fixture *s, const struct client_op *op)
{
    struct scripted_node *scripted_node = &s->nodes[op->conn];
    struct wire_hello_client hello;
    uint8_t response[KHO_HELLO_NODE_SIZE];
    assert_int_equal(op->len, KHO_HELLO_CLIENT_SIZE);
    assert_int_equal(wire_hello_client_decode(op->data, &hello), 0);
    assert_true(kho_id_is_zero(&hello.cluster));
    wire_hello_node_encode(&scripted_node->hello, response);
    deliver(s, op->conn, response, sizeof response);
}

static void respond_to_push(struct fixture *s, const struct client_op *op)
{
    struct scripted_node *scripted_node = &s->nodes[op->conn];
    struct wire_header header = {0};
    uint8_t response[KHO_FRAME_HEADER];
    assert_int_equal(wire_frame_length(op->data, op->len), op->len);
    assert_int_equal(wire_frame_decode(op->data, &header), 0);
    assert_int_equal(header.type, WIRE_MAP_PUSH);
    assert_int_equal(header.epoch, 1);
    assert_false(kho_id_is_zero(&header.cluster));
    const uint8_t *body = op->data + KHO_FRAME_HEADER;
    assert_int_equal(kho_load64(body), 0); /* the push expects a node without a map */
    assert_int_equal(kho_load64(body + 8), 0);
    if (op->conn != 0 && s->nodes[0].pushes == 0)
        s->pushed_before_authority++;
    scripted_node->pushes++;
    scripted_node->commit = body[16];
    scripted_node->map_len = op->len - KHO_FRAME_HEADER - WIRE_MAP_PUSH_HEADER;
    scripted_node->map = malloc(scripted_node->map_len);
    assert_non_null(scripted_node->map);
    memcpy(scripted_node->map, body + WIRE_MAP_PUSH_HEADER, scripted_node->map_len);
    struct wire_header response_header = {.length = KHO_FRAME_HEADER,
                                          .type = WIRE_MAP_PUSH,
                                          .request = header.request,
                                          .status = scripted_node->push};
    wire_frame_seal(response, &response_header, true);
    deliver(s, op->conn, response, sizeof response);
}

static struct client_op *next_op(struct fixture *s)
{
    client_step_end(s->client, s->now);
    return client_next_op(s->client);
}

/* Performs the client's ops until none is left. */
static void run_ops(struct fixture *s)
{
    struct client_op *op;
    while ((op = next_op(s)) != NULL) {
        struct scripted_node *scripted_node = &s->nodes[op->conn];
        bool is_hello = op->kind == CLIENT_OP_SEND && op->len == KHO_HELLO_CLIENT_SIZE;
        op->result = op->kind == CLIENT_OP_CONNECT ? scripted_node->connect : 0;
        if (op->kind == CLIENT_OP_CLOSE)
            scripted_node->closed = true;
        struct client_op copy = *op;
        client_completed(s->client, op, s->now);
        if (copy.kind == CLIENT_OP_SEND && is_hello && !scripted_node->mute)
            respond_to_hello(s, &copy);
        else if (copy.kind == CLIENT_OP_SEND && !is_hello)
            respond_to_push(s, &copy);
    }
}

static void submit(struct fixture *s, const struct kho_cluster_plan *plan)
{
    struct client_options options = {0};
    assert_int_equal(client_create_unseeded(&options, 42, s->now, &s->client), 0);
    assert_int_equal(client_cluster_init(s->client, plan, 3000, NULL, s->now, NULL), 0);
    client_tick(s->client, s->now);
    run_ops(s);
}

/* Advances the time until the call ends. Asserts that the call ends at its deadline if it fails
 * with KHO_EDEADLINE, and earlier otherwise. */
static struct client_done await(struct fixture *s)
{
    struct client_done done;
    uint64_t deadline_ns = s->now.mono_ns + 3000000000u;
    while (!client_next_done(s->client, &done)) {
        s->now.mono_ns = kho_max(s->now.mono_ns, client_deadline(s->client));
        assert_true(s->now.mono_ns <= deadline_ns);
        client_tick(s->client, s->now);
        run_ops(s);
    }
    assert_int_equal(s->now.mono_ns == deadline_ns, done.status == KHO_EDEADLINE);
    assert_int_equal(client_deadline(s->client), UINT64_MAX);
    return done;
}

static int run(struct fixture *s, const struct kho_cluster_plan *plan, const char **ret_message,
               struct map *ret_map)
{
    submit(s, plan);
    struct client_done done = await(s);
    *ret_message = done.init.message;
    if (ret_map != NULL)
        assert_int_equal(map_decode(done.init.map, done.init.map_len, ret_map), 0);
    else
        assert_null(done.init.map);
    return done.status;
}

static const struct kho_cluster_plan plan_of_three = {
    .addresses = "10.0.0.1:7001,host-b:7002,[fd00::3]:7003",
    .partitions = 64,
};

/* Three new nodes become a cluster. The first node commits the map, and all nodes receive it. */
static void test_three_nodes(void **state)
{
    (void)state;
    for (size_t chunk = 0; chunk < 8; chunk++) {
        struct fixture s;
        struct map map;
        struct map_node node;
        const char *message;
        fixture_init(&s);
        s.chunk = chunk;
        assert_int_equal(run(&s, &plan_of_three, &message, &map), 0);
        assert_int_equal(map.epoch, 1);
        assert_int_equal(map.authority, 0);
        assert_int_equal(map.replicas, 3);
        assert_int_equal(map.partitions, 64);
        assert_int_equal(map.changed_ms, s.now.wall_ms);
        map_node(&map, 2, &node);
        assert_string_equal(node.name, "c");
        assert_string_equal(node.address, "fd00::3");
        assert_int_equal(node.port, 7003);
        assert_int_equal(node.shards, 3);
        assert_memory_equal(node.incarnation.bytes, s.nodes[2].hello.incarnation.bytes, 16);
        assert_int_equal(s.pushed_before_authority, 0);
        for (int i = 0; i < NODES; i++) {
            assert_int_equal(s.nodes[i].commit, i == 0);
            assert_int_equal(s.nodes[i].pushes, 1);
            assert_int_equal(s.nodes[i].map_len, map.length);
            assert_memory_equal(s.nodes[i].map, map.bytes, map.length);
            assert_true(s.nodes[i].closed);
        }
        fixture_fini(&s);
    }
}

/* The map has the names, zones and quorums that the plan specifies. */
static void test_names_zones_numbers(void **state)
{
    (void)state;
    struct fixture s;
    struct map map;
    struct map_node node;
    const char *message;
    struct kho_cluster_plan plan = plan_of_three;
    plan.names = "north,mid,south";
    plan.zones = "z1,z1,z2";
    plan.replicas = 2;
    fixture_init(&s);
    assert_int_equal(run(&s, &plan, &message, &map), 0);
    assert_int_equal(map.replicas, 2);
    map_node(&map, 0, &node);
    assert_string_equal(node.name, "north");
    for (uint32_t p = 0; p < map.partitions; p++) /* every partition uses both zones */
        assert_true(map_replica(&map, p, 0) == 2 || map_replica(&map, p, 1) == 2);
    fixture_fini(&s);
}

/* The same random seed produces the same map. */
static void test_same_seed_same_map(void **state)
{
    (void)state;
    struct fixture a, b;
    struct map map_a, map_b;
    const char *message;
    fixture_init(&a);
    fixture_init(&b);
    assert_int_equal(run(&a, &plan_of_three, &message, &map_a), 0);
    assert_int_equal(run(&b, &plan_of_three, &message, &map_b), 0);
    assert_int_equal(map_a.hash, map_b.hash);
    fixture_fini(&a);
    fixture_fini(&b);
}

static void expect_refusal(struct fixture *s, int status, const char *node, const char *cause)
{
    const char *message;
    assert_int_equal(run(s, &plan_of_three, &message, NULL), status);
    if (strstr(message, node) == NULL || strstr(message, cause) == NULL)
        fail_msg("message '%s' does not contain both '%s' and '%s'", message, node, cause);
    for (int i = 0; i < NODES; i++) {
        assert_int_equal(s->nodes[i].pushes, 0);
        assert_true(s->nodes[i].closed);
    }
    fixture_fini(s);
}

/* If a node is unsuitable, no map is pushed, all connections are closed, and the message names the
 * node and the cause. */
static void test_refusals(void **state)
{
    (void)state;
    struct fixture s;
    fixture_init(&s);
    s.nodes[1].hello.epoch = 7;
    memset(s.nodes[1].hello.cluster.bytes, 9, 16);
    expect_refusal(&s, -EEXIST, "the node at host-b:7002", "epoch 7");
    fixture_init(&s);
    s.nodes[2].connect = -ECONNREFUSED;
    expect_refusal(&s, -ECONNREFUSED, "c ([fd00::3]:7003)", "cannot be reached");
    fixture_init(&s);
    s.nodes[2].hello.incarnation = s.nodes[0].hello.incarnation;
    expect_refusal(&s, -EEXIST, "a (10.0.0.1:7001)", "same node");
    fixture_init(&s);
    s.nodes[1].mute = true;
    expect_refusal(&s, KHO_EDEADLINE, "b (host-b:7002)", "3000 ms");
    fixture_init(&s);
    s.nodes[0].hello.status = KHO_EVERSION;
    expect_refusal(&s, KHO_EVERSION, "a (10.0.0.1:7001)", "refused the connection handshake");
    fixture_init(&s);
    s.nodes[0].hello.shard_count = 0;
    expect_refusal(&s, KHO_EMALFORMED, "a (10.0.0.1:7001)", "invalid shard count");
}

/* If the map authority refuses the map, no cluster is created and no other node receives the
 * map. */
static void test_authority_refuses(void **state)
{
    (void)state;
    struct fixture s;
    const char *message;
    fixture_init(&s);
    s.nodes[0].push = KHO_EEPOCHOLD;
    assert_int_equal(run(&s, &plan_of_three, &message, NULL), KHO_EEPOCHOLD);
    assert_int_equal(s.nodes[1].pushes + s.nodes[2].pushes, 0);
    assert_non_null(strstr(message, "a (10.0.0.1:7001)"));
    fixture_fini(&s);
}

/* The cluster exists once the authority has committed the map, so a later failure still returns the
 * map. */
static void test_another_refuses(void **state)
{
    (void)state;
    struct fixture s;
    struct map map;
    const char *message;
    fixture_init(&s);
    s.nodes[2].push = KHO_ENOSPACE;
    assert_int_equal(run(&s, &plan_of_three, &message, &map), KHO_ENOSPACE);
    assert_non_null(strstr(message, "c ([fd00::3]:7003)"));
    assert_non_null(strstr(message, "kho repair"));
    fixture_fini(&s);
}

/* Random bytes from a node fail the call with KHO_ENOTKHO. */
static void test_garbage(void **state)
{
    (void)state;
    struct kho_random random;
    kho_random_init(&random, 3);
    for (int round = 0; round < 200; round++) {
        struct fixture s;
        uint8_t bytes[400];
        fixture_init(&s);
        s.nodes[0].mute = s.nodes[1].mute = s.nodes[2].mute = true;
        submit(&s, &plan_of_three);
        for (size_t i = 0; i < sizeof bytes; i++)
            bytes[i] = (uint8_t)kho_random_next(&random);
        deliver(&s, (int32_t)(round % NODES), bytes, sizeof bytes);
        run_ops(&s);
        assert_int_equal(await(&s).status, KHO_ENOTKHO);
        fixture_fini(&s);
    }
}

/* An invalid plan is refused before any connection is opened. */
static void test_plans(void **state)
{
    (void)state;
    static const struct {
        const char *addresses, *names, *zones;
        uint32_t partitions;
        unsigned r;
        const char *says;
    } plans[] = {
        {"", NULL, NULL, 0, 0, "no addresses"},
        {"ho/st", NULL, NULL, 0, 0, "invalid address 'ho/st'"},
        {"host:1,127.0.0.1:2,10.0.0.1:3", NULL, NULL, 0, 0, "127.0.0.1:2 is a loopback address"},
        {"host:0", NULL, NULL, 0, 0, "HOST:PORT"},
        {"host:65536", NULL, NULL, 0, 0, "HOST:PORT"},
        {"h:1,,k:2", NULL, NULL, 0, 0, "HOST:PORT"},
        {"fd00::3:7003", NULL, NULL, 0, 0, "[IPV6]:PORT"},
        {"h:1,h:1", NULL, NULL, 0, 0, "twice"},
        {"h:1,k:2", "a", NULL, 0, 0, "1 names for 2 nodes"},
        {"h:1,k:2", "a,a", NULL, 0, 0, "unique"},
        {"h:1,k:2", "a,B", NULL, 0, 0, "'B'"},
        {"h:1,k:2", NULL, "z", 0, 0, "1 zones for 2 nodes"},
        {"h:1,k:2", NULL, NULL, 100, 0, "power of two"},
        {"h:1,k:2", NULL, NULL, 16384, 0, "power of two"},
        {"h:1,k:2", NULL, NULL, 0, 3, "3 replicas"},
        {"a:1,b:1,c:1,d:1,e:1,f:1,g:1", NULL, NULL, 8192, 7, "bytes, but the limit is"},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(plans); i++) {
        struct kho_cluster_plan plan = {
            .addresses = plans[i].addresses,
            .names = plans[i].names,
            .zones = plans[i].zones,
            .partitions = plans[i].partitions,
            .replicas = plans[i].r,
        };
        struct fixture s;
        const char *message;
        fixture_init(&s);
        assert_true(run(&s, &plan, &message, NULL) < 0);
        if (strstr(message, plans[i].says) == NULL)
            fail_msg("message '%s' does not contain '%s'", message, plans[i].says);
        assert_null(client_next_op(s.client));
        fixture_fini(&s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_three_nodes),
        cmocka_unit_test(test_names_zones_numbers),
        cmocka_unit_test(test_same_seed_same_map),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_authority_refuses),
        cmocka_unit_test(test_another_refuses),
        cmocka_unit_test(test_garbage),
        cmocka_unit_test(test_plans),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
