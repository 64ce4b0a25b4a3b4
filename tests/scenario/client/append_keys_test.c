/* append_keys_test.c: a busy client's consecutive appends share a partition, without harm to the
 * uniqueness of the keys, the balance of the partitions or the client's availability. */
#include "tests/scenario/lib/story.h"

#include "client/lib/kv/append_keys.h"

#include <malloc.h>

enum { NODES = 6, SHARDS = 3, PARTITIONS = 64, BATCH = 64, APPENDS_MAX = 40000 };

static struct story *s;
static const struct kho_item event = {.value = "event", .value_len = 5};

/* The appends since the last call of forget(). */
static struct {
    unsigned count, failed;
    unsigned runs; /* the appends that had another partition than the one before */
    uint32_t last_partition;
    struct kho_version last_version;
    unsigned per_partition[KHO_PARTITIONS_MAX];
    struct kho_id keys[APPENDS_MAX];
} seen;

static void forget(void)
{
    memset(&seen, 0, sizeof seen);
}

static void begin(void)
{
    struct cluster_options options = story_options();
    options.nodes = NODES;
    options.shards = SHARDS;
    options.partitions = PARTITIONS;
    options.has_separator = true;
    s = story_begin(&options, 1);
    story_put(s, "k", "v");
    forget();
}

static void note_append(const char *collection, const struct kho_result *result)
{
    struct key_scheme scheme =
        map_key_scheme(client_map(s->client->client), strcmp(collection, "records") == 0 ? 1 : 2);
    struct key_hash hash;
    uint32_t partition = key_locate(&scheme, result->key, result->key_len, &hash);
    assert_int_equal(key_placement_len(scheme.separator, result->key, result->key_len), 16);

    assert_true(seen.count < APPENDS_MAX);
    memcpy(seen.keys[seen.count++].bytes, result->key, sizeof(struct kho_id));
    seen.failed += result->status != 0;
    seen.runs += partition != seen.last_partition;
    seen.last_partition = partition;
    seen.last_version = result->version;
    seen.per_partition[partition]++;
}

/* Makes `calls` calls of `count` appends each, one after the other. */
static void append(const char *collection, unsigned calls, unsigned count)
{
    struct kho_item items[BATCH];
    for (unsigned i = 0; i < count; i++)
        items[i] = event;

    while (calls-- > 0) {
        struct call_result call = {0};
        story_await(s, &call,
                    submit_records(&call, s->client, CLIENT_APPEND, collection, items, count, 0));
        for (unsigned i = 0; i < count; i++)
            note_append(collection, &call.results[i]);
        call_result_fini(&call);
    }
}

/* Returns the first key op of the call that was submitted last. */
static const struct key_op *newest_key_op(void)
{
    struct call *call = KHO_CONTAINER_OF(s->client->client->calls.prev, struct call, link);
    return KHO_CONTAINER_OF(call, struct kv_call, call)->key_ops;
}

static int compare_keys(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct kho_id));
}

/* The runs are long, all keys differ, every partition gets its share, and the records exist. */
static void test_runs_are_long_and_even(void **state)
{
    (void)state;
    begin();
    append("records", 16, BATCH);
    forget();
    append("records", 512, BATCH);

    assert_int_equal(seen.failed, 0);
    assert_in_range(seen.count / seen.runs, 100, 140);
    for (unsigned i = 0; i < PARTITIONS; i++)
        assert_in_range(seen.per_partition[i], 512 - 160, 512 + 160);

    qsort(seen.keys, seen.count, sizeof seen.keys[0], compare_keys);
    for (unsigned i = 1; i < seen.count; i++)
        assert_false(kho_id_equal(&seen.keys[i - 1], &seen.keys[i]));

    struct call_result get = {0};
    struct kho_item item = {.key = seen.keys[0].bytes, .key_len = sizeof seen.keys[0]};
    story_await(s, &get, submit_records(&get, s->client, CLIENT_GET, "records", &item, 1, 0));
    assert_int_equal(get.results[0].status, 0);
    call_result_fini(&get);
    story_end(s);
}

/* Appends to a second collection do not interrupt the runs of the first. */
static void test_collections_have_their_own_runs(void **state)
{
    (void)state;
    begin();
    append("records", 16, BATCH);
    append("events", 16, BATCH);

    forget();
    for (unsigned i = 0; i < 20; i++)
        append(i % 2 == 0 ? "records" : "events", 1, 32);
    assert_in_range(seen.runs, 10, 35);
    story_end(s);
}

/* A client that appends little or nothing has no pool, also after a burst. */
static void test_quiet_client_has_no_pool(void **state)
{
    (void)state;
    begin();
    for (unsigned i = 0; i < 300; i++) {
        append("records", 1, 1);
        story_run_ms(s, 20);
        assert_null(s->client->client->appends.pools);
    }

    append("records", 16, BATCH);
    assert_non_null(s->client->client->appends.pools);
    for (unsigned i = 0; i < 15; i++) {
        story_run_ms(s, 1000);
        append("records", 1, 1);
    }
    assert_null(s->client->client->appends.pools);

    append("records", 16, BATCH);
    assert_non_null(s->client->client->appends.pools);
    story_run_ms(s, 11000);
    assert_null(s->client->client->appends.pools);
    story_end(s);
}

/* Appends that follow one another, or that have few shards to go to, keep their one round trip. */
static void test_no_pool_without_a_gain(void **state)
{
    (void)state;
    begin();
    append("records", 200, 7);
    assert_null(s->client->client->appends.pools);
    assert_int_equal(seen.last_version.writer, KHO_WRITER_UNPREPARED);
    story_end(s);

    s = story_begin(NULL, 1);
    append("records", 200, 8);
    assert_null(s->client->client->appends.pools);
    assert_int_equal(seen.last_version.writer, KHO_WRITER_UNPREPARED);
    story_end(s);
}

static struct kho_heap measured_heap;
static size_t released_bytes;

static void measure_release(void *memory, void *arg)
{
    released_bytes += malloc_usable_size(memory);
    measured_heap.release(memory, arg);
}

/* With the most partitions, two pools would like 24 MiB. Together they stay within the limit. */
static void test_pools_share_one_limit(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = NODES;
    options.shards = SHARDS;
    options.partitions = KHO_PARTITIONS_MAX;
    s = story_begin(&options, 1);

    for (unsigned i = 0; i < 2; i++) {
        forget();
        append(i == 0 ? "records" : "events", 250, BATCH);
        assert_int_equal(seen.failed, 0);
    }

    struct client *client = s->client->client;
    measured_heap = client->heap;
    client->heap.release = measure_release;
    append_keys_free(client);
    client->heap = measured_heap;
    assert_in_range(released_bytes, 7 << 20, 9 << 20);
    story_end(s);
}

/* Two nodes die, so some partitions have no quorum. The appends avoid those. */
static void test_unavailable_partitions_are_skipped(void **state)
{
    (void)state;
    begin();
    append("records", 16, BATCH);

    struct map_placement lost = map_current_placement(client_map(s->client->client), 0, 3);
    node_kill(&s->nodes[map_placement_node(lost, 0)]);
    node_kill(&s->nodes[map_placement_node(lost, 1)]);
    story_run_ms(s, 10);

    forget();
    append("records", 200, BATCH);
    assert_int_equal(seen.failed, 0);
    assert_int_equal(seen.per_partition[0], 0);
    story_end(s);
}

/* The nodes respond, but refuse every write. Each retry goes to another partition. */
static void test_failure_ends_the_run(void **state)
{
    (void)state;
    begin();
    for (unsigned i = 0; i < NODES * SHARDS; i++) {
        struct vdisk *disk = s->nodes[i / SHARDS].shards[i % SHARDS].disk;
        vdisk_faults(disk)->space_max =
            vdisk_space_used(disk) + s->cluster->options.reserve_bytes * 3 / 4;
    }
    story_run_ms(s, 10000);
    append("records", 16, BATCH);
    assert_non_null(s->client->client->appends.pools);

    /* A failed append's result has another key, so the submitted call shows the partition. */
    uint32_t previous = UINT32_MAX;
    for (unsigned i = 0; i < 10; i++) {
        struct call_result call = {0};
        int submitted = submit_records(&call, s->client, CLIENT_APPEND, "records", &event, 1, 0);
        assert_true(newest_key_op()->pooled_key);
        assert_int_not_equal(newest_key_op()->partition, previous);
        previous = newest_key_op()->partition;

        story_await(s, &call, submitted);
        assert_int_not_equal(call.results[0].status, 0);
        call_result_fini(&call);
    }
    story_end(s);
}

/* A copy of a process loses its connections. It must not go on with the original's keys. */
static void test_lost_connection_discards_the_keys(void **state)
{
    (void)state;
    begin();
    append("records", 16, BATCH);
    vnet_break_node(s->cluster->net, 0);
    story_run_ms(s, 100);

    /* Only a new pool has such short runs. */
    forget();
    append("records", 1, 8);
    assert_in_range(seen.runs, 4, 8);
    story_end(s);
}

/* The kernel's generator, which differs between the copies of a process. */
static struct kho_random kernel;

static void kernel_entropy(void *to, size_t len)
{
    for (size_t i = 0; i < len; i++)
        ((uint8_t *)to)[i] = (uint8_t)kho_random_next(&kernel);
}

/* Runs a client up to its snapshot, always alike, and resumes as the copy with this number. */
static void resume_snapshot(bool is_busy, uint64_t copy)
{
    begin();
    kho_random_init(&kernel, 0);
    s->client->client->entropy.fill = kernel_entropy;
    append("records", is_busy ? 64 : 1, BATCH - 1);
    story_flush(s);

    kho_random_init(&kernel, copy);
    forget();
}

/* Lets another client store the original's record, which the node `missed` does not get. */
static void store_original(const struct kho_id *key, unsigned missed)
{
    struct call_result put = {0};
    struct kho_item record = {
        .key = key->bytes, .key_len = sizeof *key, .value = "original", .value_len = 8};
    vnet_block(s->cluster->net, s->admin->index, missed, true, true);
    story_finish(s, &put, submit_records(&put, s->admin, CLIENT_PUT, "records", &record, 1, 0));
}

/* A copy gets a pooled key that its original has used. It does not replace that record, although
 * one replica lacks it. Neither does a retry with the key of its result. */
static void test_resumed_process_replaces_no_record(void **state)
{
    (void)state;
    resume_snapshot(true, 1);
    append("records", 1, 1);
    struct kho_id used = seen.keys[0];
    struct map_placement replicas =
        map_current_placement(client_map(s->client->client), seen.last_partition, 3);
    unsigned missed = map_placement_node(replicas, 0);
    story_end(s);

    for (unsigned variant = 0; variant < 4; variant++) {
        bool is_old = (variant & 1) != 0, disconnects = (variant & 2) != 0;
        resume_snapshot(true, 2);
        store_original(&used, missed);
        for (unsigned i = 0; i < NODES && is_old; i++)
            node_set_skew(&s->nodes[i], 2 * (int64_t)KHO_BALLOT_AGE_MAX_MS);

        struct call_result first = {0}, retry = {0}, get = {0};
        int submitted = submit_records(&first, s->client, CLIENT_APPEND, "records", &event, 1, 0);
        assert_memory_equal(newest_key_op()->record.key, used.bytes, sizeof used);
        for (unsigned i = 0; i < NODES && disconnects; i++)
            vnet_break_node(s->cluster->net, i);
        story_await(s, &first, submitted);
        assert_int_equal(first.results[0].status, KHO_ECHANGED);

        struct kho_item again = event;
        again.key = first.results[0].key;
        again.key_len = first.results[0].key_len;
        story_finish(s, &retry,
                     submit_records(&retry, s->client, CLIENT_APPEND, "records", &again, 1, 0));
        call_result_fini(&first);

        struct kho_item key = {.key = used.bytes, .key_len = sizeof used};
        story_await(s, &get, submit_records(&get, s->client, CLIENT_GET, "records", &key, 1, 0));
        assert_int_equal(get.results[0].value_len, 8);
        call_result_fini(&get);
        story_end(s);
    }
}

/* A copy does not use a key whose record was deleted, because others may still refer to that. */
static void test_resumed_process_reuses_no_deleted_key(void **state)
{
    (void)state;
    resume_snapshot(true, 1);
    append("records", 1, 1);
    struct kho_id used = seen.keys[0];
    story_end(s);

    resume_snapshot(true, 2);
    struct call_result del = {0};
    struct kho_item key = {.key = used.bytes, .key_len = sizeof used};
    story_finish(s, &del, submit_records(&del, s->admin, CLIENT_DEL, "records", &key, 1, 0));
    append("records", 1, 1);
    assert_int_equal(seen.failed, 1);
    story_end(s);
}

/* Two copies append at the same instant. They share a key only if it is pooled, and their ballots
 * differ then. */
static void test_copies_differ_in_key_or_ballot(void **state)
{
    (void)state;
    for (unsigned is_busy = 0; is_busy < 2; is_busy++) {
        resume_snapshot(is_busy, 1);
        append("records", 1, 1);
        struct kho_id key = seen.keys[0];
        struct kho_version version = seen.last_version;
        story_end(s);

        resume_snapshot(is_busy, 2);
        append("records", 1, 1);
        assert_int_equal(kho_id_equal(&seen.keys[0], &key), is_busy);
        if (is_busy)
            assert_int_not_equal(seen.last_version.writer, version.writer);
        story_end(s);
    }
}

/* Each allocation of a call that creates a pool fails in turn. Nothing leaks. */
static void test_no_memory_for_a_pool(void **state)
{
    (void)state;
    for (uint64_t nth = 1; nth <= 6; nth++) {
        begin();
        append("records", 4, BATCH);
        story_flush(s);

        s->heaps[0].fail_in = nth;
        append("records", 2, BATCH);
        assert_int_equal(s->heaps[0].fail_in, 0);
        assert_int_equal(seen.failed, 0);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_runs_are_long_and_even),
        cmocka_unit_test(test_collections_have_their_own_runs),
        cmocka_unit_test(test_quiet_client_has_no_pool),
        cmocka_unit_test(test_no_pool_without_a_gain),
        cmocka_unit_test(test_pools_share_one_limit),
        cmocka_unit_test(test_unavailable_partitions_are_skipped),
        cmocka_unit_test(test_failure_ends_the_run),
        cmocka_unit_test(test_lost_connection_discards_the_keys),
        cmocka_unit_test(test_resumed_process_replaces_no_record),
        cmocka_unit_test(test_resumed_process_reuses_no_deleted_key),
        cmocka_unit_test(test_copies_differ_in_key_or_ballot),
        cmocka_unit_test(test_no_memory_for_a_pool),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
