/* value_test.c: values are compressed once for all replicas, alone or in write blocks. Those that
 * exceed a frame disturb no other call. */
#include "tests/scenario/client/client_story.h"

enum { LARGE = 3000000, COUNT = 120, VALUE = 300, ITEMS_MAX = 900 };

static struct kho_item items[ITEMS_MAX];

/* Makes the first `count` items records with `len` bytes of `value`. */
static void make_items(unsigned count, const char *value, size_t len)
{
    static uint32_t keys[ITEMS_MAX];
    for (uint32_t i = 0; i < count; i++) {
        keys[i] = i;
        items[i] =
            (struct kho_item){.key = &keys[i], .key_len = 4, .value = value, .value_len = len};
    }
}

static int put_begin(struct call_result *call, const char *collection, unsigned count)
{
    *call = (struct call_result){0};
    forget_traffic();
    return submit_records(call, s->client, CLIENT_PUT, collection, items, count, 0);
}

/* Waits for a call on the items, which must all succeed. A get must return their values. */
static void expect_items(struct call_result *call, int submitted)
{
    story_await(s, call, submitted);
    for (size_t i = 0; i < call->count; i++) {
        assert_int_equal(call->results[i].status, 0);
        assert_int_equal(call->results[i].value_len, items[i].value_len);
        if (call->verb == CLIENT_GET && items[i].value_len > 0)
            assert_int_equal(memcmp(call->results[i].value, items[i].value, items[i].value_len), 0);
    }
    call_result_fini(call);
}

static void read_items(enum client_verb verb, unsigned count)
{
    struct call_result call = {0};
    expect_items(&call, submit_records(&call, s->client, verb, "records", items, count, 0));
}

/* Puts the items and reads them back. All nodes must receive the same blocks and as many bytes. */
static struct observed_traffic round_trip(unsigned count)
{
    struct call_result call;
    expect_items(&call, put_begin(&call, "records", count));
    story_flush(s);
    FOR_NODES (node, N1 | N2) {
        assert_int_equal(traffic[node].block_hash, traffic[0].block_hash);
        assert_int_equal(traffic[node].write_bytes, traffic[0].write_bytes);
    }
    read_items(CLIENT_GET, count);
    read_items(CLIENT_STAT, count);
    return traffic[0];
}

/* Returns true if a value is compressed by itself, which saves at least an eighth. */
static bool is_compressed(size_t len, bool compressible)
{
    make_items(1, text(len, compressible), len);
    struct observed_traffic sent = round_trip(1);
    return sent.blocks == 0 && sent.write_bytes <= len - len / 8;
}

static void restart_with(uint32_t compress_min)
{
    s->compress_min = compress_min;
    story_restart_client(s);
}

/* A value is compressed if it is compressible, and has at least compress_min bytes. */
static void test_compression(void **state)
{
    (void)state;
    static const size_t lens[] = {0, 1, 7999, 8000, 9000, 65535, 65536, 65537, 300000, LARGE};
    begin();
    for (size_t i = 0; i < KHO_COUNT_OF(lens); i++)
        assert_int_equal(is_compressed(lens[i], true), lens[i] >= 8000);
    assert_true(traffic[0].write_bytes > KHO_FRAME_MAX);
    assert_false(is_compressed(LARGE, false));
    restart_with(1000);
    assert_false(is_compressed(999, true));
    assert_true(is_compressed(1000, true));
    restart_with(UINT32_MAX);
    read_items(CLIENT_GET, 1);
    assert_false(is_compressed(300000, true));
    story_end(s);
}

/* A get or a stat rewrites the bytes that it has read, even if its client never compresses. */
static void test_rewrite_stays_compressed(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 4; run++) {
        struct call_result call;
        size_t len = run < 2 ? 9000 : LARGE / 3;
        begin();
        make_items(1, text(len, true), len);
        kill_nodes(N2);
        expect_items(&call, put_begin(&call, "records", 1));
        uint64_t bytes = traffic[0].write_bytes;
        restart_with(UINT32_MAX);
        start_nodes(N2);
        story_run_ms(s, 3000); /* a late connection to the seed would displace the observed one */
        kill_nodes(N1);
        read_items(run % 2 == 0 ? CLIENT_GET : CLIENT_STAT, 1);
        assert_int_equal(traffic[2].write_bytes, bytes);
        story_end(s);
    }
}

/* However well values compress, no frame decompresses to more than the nodes accept. */
static void test_frame_raw_limit(void **state)
{
    (void)state;
    static char zeros[LARGE];
    struct call_result call;
    begin();
    make_items(KHO_FRAME_VALUES_MAX / LARGE + 1, zeros, LARGE);
    expect_items(&call, put_begin(&call, "records", KHO_FRAME_VALUES_MAX / LARGE + 1));
    story_flush(s);
    assert_int_equal(traffic[0].frames[WIRE_WRITE], 2);
    story_end(s);
}

/* The connections stay usable if a put or a get of a large value is cancelled midway, or if the
 * value is refused at its first frame. */
static void test_large_value_cut_short(void **state)
{
    (void)state;
    const char *value = text(LARGE / 3, false);
    struct call_result call;
    begin();
    story_put(s, "large", value);
    for (uint64_t run = 0; run < 16; run++) {
        story_submit(s, &call, run % 2 == 0 ? CLIENT_PUT : CLIENT_GET, "large", value, 0);
        cluster_run(s->cluster, run * 5 * SIM_US);
        story_cancel(s, &call);
        story_outcome(s, &call);
        story_run_ms(s, 500);
    }
    assert_memory_equal(story_call(s, CLIENT_GET, "large", NULL).hash.bytes,
                        content_hash(value, LARGE / 3).bytes, 16);
    fill_disks(N0);
    story_put(s, "large", value);
    kill_nodes(N1);
    story_expect(s, "k", "v");
    assert_int_equal(traffic[0].connections, 0);
    story_end(s);
}

/* A large write that cannot be sent again for lack of memory does not wait for its deadline. */
static void test_resend_without_memory(void **state)
{
    (void)state;
    struct call_result call;
    begin();
    losing_acks = ALL_NODES;
    story_submit(s, &call, CLIENT_PUT, "large", text(KHO_FRAME_MAX, false), 60000);
    story_run_ms(s, 100);
    s->heaps[0].fail_in = 1;
    s->heaps[0].stays_full = true;
    disconnect(ALL_NODES);
    heal();
    story_run_ms(s, 10);
    s->heaps[0] = (struct story_heap){.live = s->heaps[0].live};
    assert_true(call.done);
    assert_int_equal(story_outcome(s, &call).status, KHO_EINDOUBT);
    story_end(s);
}

/* Records that are submitted while a value of the maximum size is being sent complete before it. */
static void test_beside_a_large_value(void **state)
{
    (void)state;
    static const size_t lens[] = {1, 60000, 200000, 250000};
    const char *value = text(KHO_VALUE_MAX, false);
    struct call_result large, small;
    begin();
    story_submit(s, &large, CLIENT_PUT, "large", value, 0);
    while (traffic[0].frames[WIRE_DATA] == 0)
        assert_true(sim_step(&s->sim));
    make_items(KHO_COUNT_OF(lens), value, 0);
    for (size_t i = 0; i < KHO_COUNT_OF(lens); i++)
        items[i].value_len = lens[i];
    expect_items(&small, put_begin(&small, "records", KHO_COUNT_OF(lens)));
    assert_false(large.done);
    assert_int_equal(story_outcome(s, &large).status, 0);
    story_end(s);
}

/* --- Write blocks ----------------------------------------------------------------------------- */

/* Small records that wait together are compressed into blocks of similar size, also behind a large
 * value. Records that are incompressible, or too few for a block, are sent individually. */
static void test_blocks(void **state)
{
    (void)state;
    const char *noise = text((size_t)COUNT * 3000, false);
    begin();
    make_items(12, noise, 5000);
    assert_int_equal(round_trip(12).blocks, 4);
    make_items(COUNT, noise, VALUE);
    assert_int_equal(round_trip(COUNT).blocks, 3);
    assert_int_equal(round_trip(1).blocks, 0);
    items[0].value_len = CLIENT_COMPRESS_MIN;
    assert_int_equal(round_trip(COUNT).blocks, 3);
    make_items(COUNT, noise, 3000);
    for (size_t i = 0; i < COUNT; i++)
        items[i].value = noise + i * 3000;
    assert_int_equal(round_trip(COUNT).blocks, 0);
    story_end(s);
}

/* Records of many sizes, some of them incompressible, need more than one frame of blocks. */
static void test_more_than_a_frame(void **state)
{
    (void)state;
    const char *noise = text(LARGE, false);
    begin();
    make_items(ITEMS_MAX, noise, 0);
    for (size_t i = 0; i < ITEMS_MAX; i++) {
        items[i].value_len = i % 7 == 6 ? 3000 : i;
        items[i].value = i % 14 == 6 ? noise + i * 3000 : noise;
    }
    assert_true(round_trip(ITEMS_MAX).frames[WIRE_WRITE_BLOCKS] > 1);
    story_end(s);
}

/* Blocks are sent again if a connection breaks at any moment, and to a node that was down. */
static void test_blocks_after_a_break(void **state)
{
    (void)state;
    struct call_result call;
    begin();
    make_items(COUNT, text(VALUE, true), VALUE);
    for (uint64_t run = 0; run < 12; run++) {
        kill_nodes(N2);
        assert_int_equal(put_begin(&call, "records", COUNT), 0);
        cluster_run(s->cluster, run * 4 * SIM_US);
        disconnect(run % 2 == 0 ? N0 : N1);
        expect_items(&call, 0);
        start_nodes(N2);
        story_flush(s);
        story_run_ms(s, 3000);
        story_expect_verified(s);
        assert_true(traffic[2].blocks > 0);
    }
    story_end(s);
}

/* Nothing leaks if the client is destroyed at any moment of a batch. Whichever allocation fails,
 * alone or with all later ones, the call ends. */
static void test_blocks_without_memory(void **state)
{
    (void)state;
    struct call_result call;
    begin();
    make_items(COUNT, text(VALUE, true), VALUE);
    for (uint64_t run = 0, unused = 0; unused == 0 || run < 25; run++) {
        s->heaps[0].fail_in = 1 + run / 2;
        s->heaps[0].stays_full = run % 2 == 1;
        int submitted = put_begin(&call, "records", COUNT);
        if (submitted != -ENOMEM)
            story_finish(s, &call, submitted);
        unused = s->heaps[0].fail_in;
        s->heaps[0] = (struct story_heap){.live = s->heaps[0].live};
        assert_int_equal(put_begin(&call, "records", COUNT), 0);
        cluster_run(s->cluster, run * 2 * SIM_US);
        story_restart_client(s);
        call_result_fini(&call);
        story_run_ms(s, 30000);
        expect(CLIENT_PUT, 0);
    }
    story_end(s);
}

/* Begins a story with the collection "pairs", which has two replicas instead of three. */
static void begin_with_pairs(void)
{
    const struct kho_collection_info pairs = {.name = "pairs", .replicas = 2, .separator = -1};
    struct call_result call = {0};
    begin();
    assert_int_equal(
        story_finish(s, &call, submit_collection_create_with(&call, s->admin, &pairs, 0)), 0);
    story_admit(s, "pairs");
    expect(CLIENT_PUT, 0);
    story_run_ms(s, 1000);
    make_items(COUNT, text(VALUE, true), VALUE);
}

/* While a slow node delays some PREPAREs of a call, the call's other writes wait. They are sent
 * when the node responds, when another call has finished its queries, or after 10 ms. */
static void test_writes_wait_for_their_call(void **state)
{
    (void)state;
    enum { RESPONSE, OTHER_CALL, TIMEOUT, CAUSES };
    for (int cause = 0; cause < CAUSES; cause++) {
        struct call_result call;
        begin_with_pairs();
        delay(N2, cause == RESPONSE ? 6 : 100);
        assert_int_equal(put_begin(&call, "pairs", COUNT), 0);
        story_run_ms(s, 5);
        assert_int_equal(traffic[0].write_bytes, 0);
        if (cause == OTHER_CALL)
            expect(CLIENT_PUT, 0);
        story_run_ms(s, cause == TIMEOUT ? 6 : 2);
        assert_true(traffic[0].blocks > 0);
        expect_items(&call, 0);
        story_end(s);
    }
}

/* Records with different replica sets never share a block, so each node receives only its own. With
 * two replicas, both a write and a read need both. They wait for a silent one, even if calls on
 * another collection have given up on it. */
static void test_other_replicas(void **state)
{
    (void)state;
    struct call_result records, pairs, get = {0};
    unsigned failed = 0;
    begin_with_pairs();
    assert_int_equal(put_begin(&records, "records", COUNT), 0);
    expect_items(&pairs, put_begin(&pairs, "pairs", COUNT));
    expect_items(&records, 0);
    story_flush(s);
    assert_int_equal(received(ALL_NODES, WIRE_WRITE_BLOCKS) + received(ALL_NODES, WIRE_WRITE),
                     (3 + 2) * COUNT);
    for (uint64_t silent_ms = 0; silent_ms <= 4000; silent_ms += 4000) {
        mute(N1);
        expect(CLIENT_PUT, 0);
        story_run_ms(s, silent_ms);
        assert_int_equal(put_begin(&pairs, "pairs", 12), 0);
        story_run_ms(s, 5000);
        heal();
        expect_items(&pairs, 0);
    }
    kill_nodes(N1);
    story_await(s, &get, submit_records(&get, s->client, CLIENT_GET, "pairs", items, 12, 0));
    story_await(s, &pairs, put_begin(&pairs, "pairs", 12));
    for (int i = 0; i < 12; i++) {
        assert_int_equal(pairs.results[i].status, get.results[i].status);
        failed += get.results[i].status != 0;
    }
    assert_in_range(failed, 1, 11);
    call_result_fini(&get);
    call_result_fini(&pairs);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_compression),
        cmocka_unit_test(test_rewrite_stays_compressed),
        cmocka_unit_test(test_frame_raw_limit),
        cmocka_unit_test(test_large_value_cut_short),
        cmocka_unit_test(test_beside_a_large_value),
        cmocka_unit_test(test_blocks),
        cmocka_unit_test(test_more_than_a_frame),
        cmocka_unit_test(test_blocks_after_a_break),
        cmocka_unit_test(test_resend_without_memory),
        cmocka_unit_test(test_blocks_without_memory),
        cmocka_unit_test(test_writes_wait_for_their_call),
        cmocka_unit_test(test_other_replicas),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
