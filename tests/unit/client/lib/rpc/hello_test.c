/* hello_test.c: tests how the client checks a node's HELLO against the map, and how it handles
 * invalid bytes. A node that fails the check is not used until it passes, and the other nodes form
 * the majority. */
#include "client/lib/rpc/receive.h"
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/base/quantities.h>

enum lie {
    TRUTH,
    REFUSES,
    OTHER_CLUSTER,
    OTHER_SHARDS,
    OTHER_PROTOCOL,
    EARLIER_SERIES,
    BAD_CHECKSUM,
    ROLLED_BACK,
    ROLLED_BACK_AND_SAYS_SO,
    NO_FRAME,
    HALF_AND_NO_FRAME,
    LIES,
    /* Valid refusals, as nodes send them when they are overloaded. */
    NO_CONNECTION,
    BUSY
};

/* Modifies the HELLO at the start of a connection's pending bytes. */
static void lie_in(struct fake_conn *conn, enum lie lie)
{
    static const uint8_t noise[KHO_FRAME_HEADER] = {0xFF, 0xFF, 0xFF, 0xFF, 1};
    struct wire_hello_node hello = {0};
    if (conn->out_len < KHO_HELLO_NODE_SIZE || kho_load32(conn->out) != KHO_HELLO_MAGIC)
        return;
    assert_int_equal(wire_hello_node_decode(conn->out, &hello), 0);
    switch (lie) {
    case REFUSES:
        hello.status = KHO_ESTOPPING;
        break;
    case NO_CONNECTION:
        hello.status = KHO_ECONNLIMIT;
        break;
    case BUSY:
        hello.status = KHO_ENODEBUSY;
        break;
    case OTHER_CLUSTER:
        hello.cluster.bytes[0] ^= 1;
        break;
    case OTHER_SHARDS:
        hello.shard_count++;
        break;
    case OTHER_PROTOCOL:
        hello.protocol++;
        break;
    case EARLIER_SERIES:
        hello.series--;
        break;
    case ROLLED_BACK_AND_SAYS_SO:
        hello.flags |= KHO_HELLO_DAMAGED;
        hello.durable = 1;
        break;
    case ROLLED_BACK:
        hello.durable = 1;
        break;
    default:
        break;
    }
    wire_hello_node_encode(&hello, conn->out);
    if (lie == BAD_CHECKSUM)
        conn->out[20] ^= 1;
    if (lie == NO_FRAME)
        fake_out(conn, noise, sizeof noise);
    if (lie == HALF_AND_NO_FRAME)
        fake_out(conn, noise, 4);
}

/* Works like fake_run(), but modifies every HELLO of the node. */
static void run_lying(struct fake_cluster *cluster, int node, enum lie lie, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += 5) {
        for (int i = 0; i < FAKE_CONNS; i++) {
            struct fake_conn *conn = &cluster->conns[i];
            if (!conn->open || conn->node != node)
                continue;
            fake_work(cluster, conn);
            lie_in(conn, lie);
        }
        fake_step(cluster);
        cluster->now.mono_ns += 5 * MS_NS;
    }
}

static struct session *session_of(struct fake_cluster *cluster, int node)
{
    return cluster->client->endpoints[node]->sessions[0];
}

/* Each kind of invalid HELLO after a reconnect excludes that node, while the others serve reads and
 * writes. */
static void test_lies(void **state)
{
    static const int errors[LIES] = {
        [REFUSES] = KHO_ESTOPPING,       [OTHER_CLUSTER] = KHO_ECLUSTER,
        [OTHER_SHARDS] = KHO_ESHARD,     [OTHER_PROTOCOL] = KHO_EVERSION,
        [BAD_CHECKSUM] = KHO_EMALFORMED, [ROLLED_BACK] = KHO_EROLLEDBACK,
        [NO_FRAME] = KHO_EMALFORMED,     [HALF_AND_NO_FRAME] = KHO_EMALFORMED,
        [EARLIER_SERIES] = KHO_EVERSION,
    };
    (void)state;
    for (enum lie lie = TRUTH; lie < LIES; lie++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done put, get;
        fake_call(cluster, CLIENT_PUT, "a", "1");
        fake_run(cluster, 100, NULL);
        fake_disconnect(cluster, 1);
        run_lying(cluster, 1, lie, 3000);
        assert_int_equal(session_of(cluster, 1)->error, errors[lie]);
        fake_submit(cluster, CLIENT_PUT, "people", "b", "2", NULL, 0, &put);
        run_lying(cluster, 1, lie, 500);
        fake_assert_succeeded(&put);
        assert_int_equal(put.first.status, 0);
        bool honest = errors[lie] == 0;
        assert_int_equal(fake_holders(cluster, "b", "2"), honest ? 3 : 2);
        /* With this node excluded and another one down, there is no majority. */
        fake_node_down(cluster, 2);
        fake_submit(cluster, CLIENT_GET, "people", "a", NULL, NULL, 2500, &get);
        run_lying(cluster, 1, lie, 3000);
        assert_true(get.completed);
        /* If the HELLO is valid and only what follows it is wrong, the client retries the node
         * until the deadline. */
        bool hello_valid = lie == NO_FRAME || lie == HALF_AND_NO_FRAME;
        assert_int_equal(get.first.status, honest        ? 0
                                           : hello_valid ? KHO_EDEADLINE
                                                         : KHO_EUNAVAILABLE);
        /* The node behaves correctly again. */
        fake_run(cluster, 5000, NULL);
        assert_int_equal(session_of(cluster, 1)->error, 0);
        assert_int_equal(fake_call(cluster, CLIENT_GET, "b", NULL).first.status, 0);
        fake_destroy(cluster);
    }
}

/* The client takes no map from a seed whose HELLO is invalid. Node 0 is the only seed, and all
 * nodes are up and hold the record, so a get fails only if the client rejects the seed. */
static void test_lying_seeds(void **state)
{
    /* The client cannot check the shard count before it has a map, so it accepts OTHER_SHARDS from
     * a seed. It can check the cluster id because this test configures one. */
    static const int errors[LIES] = {
        [REFUSES] = KHO_ESTOPPING,       [OTHER_CLUSTER] = KHO_ECLUSTER,
        [OTHER_PROTOCOL] = KHO_EVERSION, [EARLIER_SERIES] = KHO_EVERSION,
        [BAD_CHECKSUM] = KHO_EMALFORMED,
    };
    (void)state;
    for (enum lie lie = TRUTH; lie <= BAD_CHECKSUM; lie++) {
        struct fake_cluster *cluster = fake_create();
        struct client_options options = fake_options(cluster);
        struct fake_done get;
        struct map map;
        assert_int_equal(map_decode(cluster->nodes[0].map, cluster->nodes[0].map_len, &map), 0);
        options.cluster = "node-a:7000";
        options.cluster_id = map.cluster.bytes;
        assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
        for (int node = 0; node < FAKE_NODES; node++)
            fake_put_on_node(cluster, node, "a", "1", 100);
        fake_submit(cluster, CLIENT_GET, "people", "a", NULL, NULL, 4000, &get);
        run_lying(cluster, 0, lie, 4500);
        assert_true(get.completed);
        if (errors[lie] == 0) {
            fake_assert_succeeded(&get);
            assert_int_equal(get.first.status, 0);
            assert_memory_equal(get.first_value, "1", 1);
        } else {
            assert_true(get.done.status < 0 || get.first.status < 0);
            assert_false(client_has_map(cluster->client));
            assert_int_equal(cluster->client->map_error, errors[lie]);
        }
        fake_destroy(cluster);
    }
}

/* If sending HELLO fails on a new connection, the client tries again. */
static void test_hello_is_not_sent(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct client_op *op;
    struct fake_done get;
    uint32_t failed = 0;
    fake_submit(cluster, CLIENT_GET, "people", "a", NULL, NULL, 0, &get);
    for (int i = 0; i < 3; i++) {
        client_tick(cluster->client, cluster->now);
        client_step_end(cluster->client, cluster->now);
        while ((op = client_next_op(cluster->client)) != NULL) {
            if (op->kind == CLIENT_OP_SEND) {
                op->result = -EPIPE;
                failed++;
                client_completed(cluster->client, op, cluster->now);
            } else {
                fake_op(cluster, op);
            }
        }
        cluster->now.mono_ns += MS_NS;
    }
    assert_true(failed >= 1);
    fake_run(cluster, 5000, &get);
    fake_assert_succeeded(&get);
    assert_int_equal(get.first.status, KHO_ENOTFOUND);
    fake_destroy(cluster);
}

/* An invalid frame length closes the connection as soon as its four bytes have arrived, however
 * they are split. */
static void test_split_garbage(void **state)
{
    static const uint8_t garbage[8] = {1, 0, 0, 0, 1};
    (void)state;
    for (size_t first = 1; first < 8; first++) {
        struct fake_cluster *cluster = fake_open();
        fake_call(cluster, CLIENT_PUT, "a", "1");
        fake_run(cluster, 100, NULL);
        struct session *session = session_of(cluster, 1);
        receive_bytes(cluster->client, session, garbage, first, cluster->now);
        assert_int_equal(session->state, first < 4 ? SESSION_UP : SESSION_CLOSING);
        receive_bytes(cluster->client, session, garbage + first, 8 - first, cluster->now);
        assert_int_equal(session->state, SESSION_CLOSING);
        assert_int_equal(session->error, KHO_EMALFORMED);
        fake_run(cluster, 1000, NULL);
        assert_int_equal(session->state, SESSION_UP);
        fake_destroy(cluster);
    }
}

/* If a node reports that it no longer has a map, the client keeps its own. */
static void test_map_is_gone(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "a", "1");
    fake_run(cluster, 100, NULL);
    free(cluster->nodes[1].map);
    cluster->nodes[1].map = NULL;
    session_fetch_map(cluster->client, session_of(cluster, 1), cluster->now);
    /* The second fetch shares the request of the first. */
    session_fetch_map(cluster->client, session_of(cluster, 1), cluster->now);
    fake_run(cluster, 100, NULL);
    assert_int_equal(session_of(cluster, 1)->error, KHO_ENOMAP);
    assert_int_equal(client_map(cluster->client)->epoch, 1);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "a", NULL).first.status, 0);
    fake_destroy(cluster);
}

/* With eight shards per node, the table of connection handles grows beyond its initial size. */
static void test_many_shards(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    char key[8];
    cluster->shards = FAKE_PARTITIONS;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 1);
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    for (int i = 0; i < 60; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(fake_call(cluster, CLIENT_PUT, key, "v").first.status, 0);
    }
    uint32_t open = 0;
    for (int i = 0; i < FAKE_CONNS; i++)
        open += cluster->conns[i].open;
    assert_true(open > 16);
    for (int i = 0; i < 60; i++) {
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(fake_call(cluster, CLIENT_GET, key, NULL).first.status, 0);
    }
    fake_destroy(cluster);
}

static void store_status(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    (void)client, (void)now;
    *(int *)request->owner = status;
}

/* A request that waits for an overloaded node fails at its deadline with the overload as its cause.
 */
static void test_overload(void **state)
{
    (void)state;
    for (enum lie lie = NO_CONNECTION; lie <= BUSY; lie++) {
        struct fake_cluster *cluster = fake_open();
        int status = 1, expected = lie == NO_CONNECTION ? KHO_ECONNLIMIT : KHO_ENODEBUSY;
        fake_call(cluster, CLIENT_PUT, "a", "1");
        fake_run(cluster, 100, NULL);
        fake_disconnect(cluster, 1);
        struct request request = {.type = WIRE_STATUS,
                                  .deadline_ns = cluster->now.mono_ns + 1000 * MS_NS,
                                  .end = store_status,
                                  .owner = &status};
        assert_int_equal(request_send(cluster->client, &request, 1, 0, cluster->now), 0);
        run_lying(cluster, 1, lie, 900);
        assert_int_equal(session_of(cluster, 1)->error, expected);
        assert_int_equal(status, 1);
        run_lying(cluster, 1, lie, 200);
        assert_int_equal(status, expected);
        fake_destroy(cluster);
    }
}

/* A client that is destroyed in the middle of a response frees the part that has arrived. */
static void test_destroyed_within_a_response(void **state)
{
    static const uint8_t start[2] = {KHO_FRAME_HEADER, 0};
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "a", "1");
    fake_run(cluster, 100, NULL);
    receive_bytes(cluster->client, session_of(cluster, 1), start, sizeof start, cluster->now);
    assert_non_null(session_of(cluster, 1)->partial_input);
    fake_destroy(cluster); /* asserts that no allocation is left */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lies),
        cmocka_unit_test(test_lying_seeds),
        cmocka_unit_test(test_hello_is_not_sent),
        cmocka_unit_test(test_split_garbage),
        cmocka_unit_test(test_map_is_gone),
        cmocka_unit_test(test_many_shards),
        cmocka_unit_test(test_overload),
        cmocka_unit_test(test_destroyed_within_a_response),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
