/* hostile_node_test.c: a compromised node can forge the records that it holds, but it cannot make a
 * repair write any others. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/block_codec.h>

#include "client/lib/rpc/routing.h"

enum { RECORDS = 600, RECORDS_ID = 1, TARGET = 4 };

/* Runs the simulation until the admin waits for a page of a node's log. */
static struct session *await_stream(struct story *s, uint64_t *ret_request)
{
    while (sim_step(&s->sim) && !queue_empty(&s->admin->calls)) {
        QUEUE_FOREACH (link, &s->admin->client->sessions) {
            struct session *session = KHO_CONTAINER_OF(link, struct session, link);
            for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX && session->partial_input == NULL; i++) {
                if (!session->inflights[i].used || session->inflights[i].type != WIRE_STREAM)
                    continue;
                *ret_request = session->inflights[i].id;
                return session;
            }
        }
    }
    fail_msg("the repair has ended without a backfill");
    return NULL;
}

/* Finds a key of story_fill() that the target holds and the source does not. */
static void find_foreign_key(const struct map *map, uint32_t source, char ret_key[16])
{
    struct key_scheme scheme = map_key_scheme(map, RECORDS_ID);
    for (unsigned i = 0; i < RECORDS; i++) {
        struct key_hash hash;
        int len = snprintf(ret_key, 16, "r%u", i);
        uint32_t partition = key_locate(&scheme, (const uint8_t *)ret_key, (size_t)len, &hash);
        if (map_is_replica(map, partition, map->replicas, TARGET) &&
            !map_is_replica(map, partition, map->replicas, source))
            return;
    }
    fail_msg("the source holds everything that the target holds");
}

/* Makes the node of `session` add a newer version of `key` to its response to a STREAM. */
static void forge_block(struct story *s, struct session *session, uint64_t request, const char *key)
{
    static const uint8_t value[200];
    uint8_t raw[512], frame[1024] = {0};
    uint8_t *block = frame + KHO_FRAME_HEADER + WIRE_STREAM_HEADER;
    const struct map *map = client_map(s->admin->client);
    struct kho_now now = sim_client_now(s->admin);
    const struct record record = {.collection = RECORDS_ID,
                                  .key = (const uint8_t *)key,
                                  .key_len = (uint16_t)strlen(key),
                                  .version = {version_counter_at(now.wall_ms + 1000), 1},
                                  .value = value,
                                  .raw_len = sizeof value,
                                  .stored_len = sizeof value,
                                  .hash = content_hash(value, sizeof value)};
    struct wire_block_header lengths = {.raw_len = (uint32_t)record_encode(&record, raw),
                                        .records = 1};
    lengths.stored_len = compress_block(raw, lengths.raw_len, block + WIRE_BLOCK_HEADER, 512);
    wire_block_header_encode(&lengths, block);
    const struct wire_header header = {.length = (uint32_t)(block - frame) + WIRE_BLOCK_HEADER +
                                                 lengths.stored_len,
                                       .type = WIRE_STREAM,
                                       .flags = KHO_FRAME_MORE,
                                       .count = 1,
                                       .request = request,
                                       .epoch = map->epoch,
                                       .map_hash = map->hash,
                                       .wall_ms = now.wall_ms};
    wire_frame_seal(frame, &header, true);
    client_received(s->admin->client, session->conn, frame, header.length, now);
    sim_client_step_soon(s->admin);
}

static void expect_success(struct story *s, struct call_result *result)
{
    story_await(s, result, 0);
    assert_int_equal(result->status, 0);
    call_result_fini(result);
}

static void test_backfill_of_foreign_partition(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = TARGET + 1;
    options.shards = 1;
    struct story *s = story_begin(&options, 1);
    struct call_result readmit = {0}, repair = {0};
    story_fill(s, "r", RECORDS);
    story_flush(s);
    node_kill(&s->nodes[TARGET]);
    node_wipe(&s->nodes[TARGET]);
    node_start(&s->nodes[TARGET]);
    story_run_ms(s, 3000);
    assert_int_equal(submit_readmit(&readmit, s->admin, s->nodes[TARGET].name, 10000), 0);
    expect_success(s, &readmit);

    uint64_t request;
    char key[16];
    assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
    struct session *source = await_stream(s, &request);
    find_foreign_key(client_map(s->client->client), source->endpoint->node, key);
    uint64_t forged_after = version_counter_at(sim_client_now(s->client).wall_ms);
    forge_block(s, source, request, key);
    story_await(s, &repair, 0);
    assert_true(repair.repair.records_backfilled > 0); /* the honest sources are still used */
    expect_success(s, &repair);
    /* A later rewrite could hide the forged version, but not that its counter was stored. */
    assert_in_range(story_probe(s, TARGET, key).version.counter, 1, forged_after);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_backfill_of_foreign_partition),
    };
    return cmocka_run_group_tests_name("hostile_node", tests, NULL, NULL);
}
