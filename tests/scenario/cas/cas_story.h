/* cas_story.h: helpers for stories about ballots. Most of these stories are about the key "k". */
#ifndef KHO_TESTS_SCENARIO_CAS_CAS_STORY_H
#define KHO_TESTS_SCENARIO_CAS_CAS_STORY_H

#include "client/lib/kv/state/proposer.h"
#include "tests/scenario/lib/story.h"

static inline struct sim_client *client_of(struct story *s, unsigned client)
{
    return &s->cluster->clients[client];
}

static inline const struct client_observations *observed(struct story *s, unsigned client)
{
    return &client_of(s, client)->client->observed;
}

/* Creates a cluster whose clients are all connected. */
static inline struct story *cas_begin(unsigned nodes, unsigned clients)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.clients = clients;
    options.net.connections_max = 128;
    struct story *s = story_begin(&options, 7);
    for (unsigned i = 0; i < clients; i++) {
        char key[16];
        snprintf(key, sizeof key, "warm%u", i);
        assert_int_equal(story_write(s, client_of(s, i), CLIENT_PUT, key, "up", NULL, 0).status, 0);
    }
    story_run_ms(s, 50);
    return s;
}

/* Lets the client's requests reach only these nodes. The others get them when they are included. */
static inline void reach(struct story *s, unsigned client, unsigned nodes)
{
    for (unsigned node = 0; node < s->cluster->options.nodes; node++)
        vnet_block(s->cluster->net, client, node, true, (nodes >> node & 1) == 0);
}

/* Returns an item for the key "k". A NULL value stands for a delete. */
static inline struct kho_item item_if(const char *value, enum kho_condition condition,
                                      struct kho_version version)
{
    return (struct kho_item){.key = "k",
                             .key_len = 1,
                             .value = value,
                             .value_len = value != NULL ? strlen(value) : 0,
                             .condition = condition,
                             .version = version};
}

static inline struct kho_item item_of(const char *value)
{
    return item_if(value, KHO_ALWAYS, (struct kho_version){0});
}

static inline struct kho_item item_if_absent(const char *value)
{
    return item_if(value, KHO_IF_ABSENT, (struct kho_version){0});
}

static inline void write_begin(struct story *s, unsigned client, struct kho_item item,
                               uint32_t deadline_ms, struct call_result *ret_call)
{
    *ret_call = (struct call_result){0};
    assert_int_equal(submit_records(ret_call, client_of(s, client),
                                    item.value != NULL ? CLIENT_PUT : CLIENT_DEL, "records", &item,
                                    1, deadline_ms),
                     0);
}

/* Waits for a call on one record. The pointers of the result are not valid. */
static inline struct kho_result result_of(struct story *s, unsigned client,
                                          struct call_result *call)
{
    assert_true(call_result_wait(call, client_of(s, client), 60 * SIM_S));
    struct kho_result result = call->results[0];
    call_result_fini(call);
    return result;
}

static inline struct kho_result write_item(struct story *s, unsigned client, struct kho_item item)
{
    struct call_result call;
    write_begin(s, client, item, 0, &call);
    return result_of(s, client, &call);
}

/* Runs until the first key op of the oldest call in a client's list is in this state. */
static inline const struct key_op *run_to_state(struct story *s, const struct queue *calls,
                                                enum key_op_state state)
{
    for (unsigned tries = 0; tries < 20000; tries++) {
        assert_false(queue_empty(calls));
        const struct key_op *key_op =
            KHO_CONTAINER_OF(calls->next, struct kv_call, call.link)->key_ops;
        if (key_op->state == state)
            return key_op;
        cluster_run(s->cluster, 5 * SIM_US);
    }
    fail_msg("the key op did not reach state %d", state);
    return NULL;
}

/* Starts a write whose proposal reaches only `nodes`, and returns its ballot. */
static inline struct version propose_to(struct story *s, unsigned client, struct kho_item item,
                                        unsigned nodes, uint32_t deadline_ms,
                                        struct call_result *ret_call)
{
    write_begin(s, client, item, deadline_ms, ret_call);
    const struct queue *calls = &client_of(s, client)->client->calls;
    struct version ballot = run_to_state(s, calls, KEY_OP_PROPOSING)->record.version;
    reach(s, client, nodes);
    return ballot;
}

/* Leaves a write in doubt that only `nodes` have stored. The client is of no use afterwards. */
static inline struct kho_result leave_in_doubt(struct story *s, unsigned client,
                                               struct kho_item item, unsigned nodes)
{
    struct call_result call;
    propose_to(s, client, item, nodes, 200, &call);
    for (unsigned node = 0; node < s->cluster->options.nodes; node++)
        vnet_block(s->cluster->net, client, node, false, true);
    struct kho_result result = result_of(s, client, &call);
    assert_int_equal(result.status, KHO_EINDOUBT);
    assert_int_equal(result.outcome, KHO_IN_DOUBT);
    return result;
}

static inline void expect_version(struct kho_version found, struct kho_version expected)
{
    assert_int_equal(found.counter, expected.counter);
    assert_int_equal(found.writer, expected.writer);
}

static inline void expect_result(struct kho_result result, int status, enum kho_outcome outcome)
{
    assert_int_equal(result.status, status);
    assert_int_equal(result.outcome, outcome);
}

/* Gets the key "k" from these nodes, and compares its value. Returns its version. */
static inline struct kho_version expect_get(struct story *s, unsigned client, unsigned nodes,
                                            const char *value)
{
    reach(s, client, nodes);
    struct outcome got = story_read(s, client_of(s, client), CLIENT_GET, "k", 0);
    assert_int_equal(got.status, value != NULL ? 0 : KHO_ENOTFOUND);
    if (value != NULL)
        assert_string_equal((const char *)got.value, value);
    return got.version;
}

/* Gives all nodes and one client the next epoch, with a purge watermark unless that is 0. */
static inline void next_epoch(struct story *s, unsigned client, uint64_t watermark)
{
    struct sim_client *sim_client = client_of(s, client);
    const struct map *map = client_map(sim_client->client);
    size_t len = map->length;
    uint8_t *bytes = story_forge_map(s, map, map->epoch + 1, watermark);
    for (unsigned node = 0; node < s->cluster->options.nodes; node++)
        assert_int_equal(raw_map_push(&s->nodes[node], bytes, len), 0);
    assert_true(routing_map_install(sim_client->client, bytes, len, sim_client_now(sim_client)) >=
                0);
    sim_client_step_soon(sim_client);
    free(bytes);
}

/* Returns the counter of the nodes' time, `ahead_ms` from now. */
static inline uint64_t counter_in(struct story *s, uint64_t ahead_ms)
{
    return version_counter_at(node_now(&s->nodes[0]).wall_ms + ahead_ms);
}

/* Makes a node refuse all ballots below `counter`, as a promise for a colliding key does. */
static inline void fence(struct story *s, unsigned node, uint64_t counter)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    uint8_t body[WIRE_FENCE_BODY];
    kho_store64(body, counter);
    assert_int_equal(raw_open(&raw, &s->nodes[node], &s->cluster->id, 0), 0);
    raw_send(&raw, WIRE_FENCE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, sizeof body);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    raw_close(&raw);
}

#endif
