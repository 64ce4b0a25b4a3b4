/* append_keys_test.c: a busy client's consecutive appends share a partition, without harm to the
 * uniqueness of the keys, the balance of the partitions or the client's availability. */
#include "tests/scenario/lib/story.h"

#include "client/lib/kv/append_keys.h"

#include <malloc.h>

enum { NODES = 6, PARTITIONS = 64, BATCH = 64, APPENDS_MAX = 40000 };

static struct story *s;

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
        items[i] = (struct kho_item){.value = "event", .value_len = 5};

    while (calls-- > 0) {
        struct call_result call = {0};
        story_await(s, &call,
                    submit_records(&call, s->client, CLIENT_APPEND, collection, items, count, 0));
        for (unsigned i = 0; i < count; i++)
            note_append(collection, &call.results[i]);
        call_result_fini(&call);
    }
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
    for (unsigned i = 0; i < NODES; i++)
        vdisk_faults(s->nodes[i].disk)->space_max =
            vdisk_space_used(s->nodes[i].disk) + s->cluster->options.reserve_bytes * 3 / 4;
    story_run_ms(s, 10000);
    append("records", 16, BATCH);
    assert_non_null(s->client->client->appends.pools);

    forget();
    append("records", 10, 1);
    assert_int_equal(seen.failed, 10);
    assert_in_range(seen.runs, 9, 10);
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

/* Runs a busy client up to the point of its snapshot. Every such run is the same. */
static void begin_at_snapshot(void)
{
    begin();
    append("records", 64, BATCH);
    story_flush(s);
    forget();
}

/* A process resumes from a recent or an old snapshot, and gets a key that it has used since. It
 * does not replace that record, whether or not it loses its connections meanwhile. */
static void test_resumed_process_replaces_no_record(void **state)
{
    (void)state;
    begin_at_snapshot();
    append("records", 1, 1);
    struct kho_id used = seen.keys[0];
    story_end(s);

    for (unsigned variant = 0; variant < 4; variant++) {
        bool is_old = (variant & 1) != 0, disconnects = (variant & 2) != 0;
        struct call_result put = {0}, repeated = {0}, get = {0};
        struct kho_item key = {.key = used.bytes, .key_len = sizeof used}, record = key;
        struct kho_item event = {.value = "event", .value_len = 5};
        record.value = "original";
        record.value_len = 8;

        begin_at_snapshot();
        story_finish(s, &put,
                     submit_records(&put, s->client, CLIENT_PUT, "records", &record, 1, 0));
        story_run_ms(s, 100);
        for (unsigned i = 0; i < NODES && is_old; i++)
            node_set_skew(&s->nodes[i], 2 * (int64_t)KHO_BALLOT_AGE_MAX_MS);

        int submitted =
            submit_records(&repeated, s->client, CLIENT_APPEND, "records", &event, 1, 0);
        for (unsigned i = 0; i < NODES && disconnects; i++)
            vnet_break_node(s->cluster->net, i);
        story_await(s, &repeated, submitted);
        assert_memory_equal(repeated.results[0].key, used.bytes, sizeof used);
        assert_int_not_equal(repeated.results[0].status, 0);
        call_result_fini(&repeated);

        append("records", 4, BATCH);
        assert_int_equal(seen.failed, 0);

        story_await(s, &get, submit_records(&get, s->client, CLIENT_GET, "records", &key, 1, 0));
        assert_int_equal(get.results[0].value_len, 8);
        call_result_fini(&get);
        story_end(s);
    }
}

/* Two copies of a process append under one key within a microsecond. Their versions differ. */
static void test_copies_draw_different_versions(void **state)
{
    (void)state;
    begin_at_snapshot();
    append("records", 1, 1);
    struct kho_id key = seen.keys[0];
    struct kho_version version = seen.last_version;
    story_end(s);

    begin_at_snapshot();
    cluster_run(s->cluster, 1000);
    append("records", 1, 1);
    assert_true(kho_id_equal(&seen.keys[0], &key));
    assert_int_not_equal(seen.last_version.counter, version.counter);
    story_end(s);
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
        cmocka_unit_test(test_pools_share_one_limit),
        cmocka_unit_test(test_unavailable_partitions_are_skipped),
        cmocka_unit_test(test_failure_ends_the_run),
        cmocka_unit_test(test_lost_connection_discards_the_keys),
        cmocka_unit_test(test_resumed_process_replaces_no_record),
        cmocka_unit_test(test_copies_draw_different_versions),
        cmocka_unit_test(test_no_memory_for_a_pool),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
