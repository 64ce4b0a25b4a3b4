/* cas_repair_test.c: listings and repairs of a collection. They return and copy only chosen
 * versions, pass on the promises, and record what makes a feed cursor invalid (R8, R9). */
#include "tests/scenario/cas/cas_story.h"

#include "client/admin/repair/repair_state.h"

#include <errno.h>
#include <internal/base/quantities.h>
#include <internal/proto/wire_codec.h>

static struct cluster_options cas_options(uint32_t nodes)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    return options;
}

static struct story *begin(uint32_t nodes, uint64_t seed)
{
    struct cluster_options options = cas_options(nodes);
    return story_begin(&options, seed);
}

/* Gives a node an empty directory, and readmits it. */
static void wipe(struct story *s, unsigned node)
{
    story_wipe(s, node);
    assert_int_equal(story_readmit(s, s->nodes[node].name), 0);
    story_run_ms(s, 3000); /* the client reconnects to the node */
}

static void change_node(struct story *s, enum kho_node_verb verb, const char *address)
{
    struct kho_node_change change = {.verb = verb, .name = "n3", .address = address};
    assert_int_equal(story_change(s, change), 0);
}

static int repair_accepting_loss(struct story *s)
{
    const struct kho_repair_options options = {.accept_loss = 1};
    struct call_result a = {0};
    return story_finish(s, &a, submit_repair_with(&a, s->admin, &options));
}

/* Starts a repair, and runs until it has just entered the phase. */
static void repair_until(struct story *s, struct call_result *a, enum repair_phase phase)
{
    assert_int_equal(submit_repair(a, s->admin, NULL), 0);
    const struct repair *repair =
        KHO_CONTAINER_OF(s->admin->client->calls.prev, struct repair, call.link);
    while (repair->phase != phase) {
        cluster_run(s->cluster, 5 * SIM_US);
        assert_false(a->done);
    }
}

static uint64_t counter_on(struct story *s, unsigned node, const char *key)
{
    return story_probe(s, node, key).version.counter;
}

/* Plays a writer that dies after its write has reached only node 0. Returns the write's counter. */
static uint64_t write_to_one(struct story *s, const char *key, const char *value)
{
    uint64_t counter = counter_in(s, 100);
    assert_int_equal(raw_write(&s->nodes[0], key, value, counter, false), 0);
    return counter;
}

/* Makes a node promise to refuse the key's writes below `counter`. */
static void promise(struct story *s, unsigned node, const char *key, uint64_t counter)
{
    uint8_t body[WIRE_PREPARE_REQUEST];
    uint32_t partition = raw_partition(s->cluster, key);
    const struct wire_prepare_request request = {
        .key = {1, partition, key_hash(1, key, strlen(key), s->cluster->map_seed)},
        .ballot = {counter, 1},
        .bound = KHO_COUNTER_MAX};
    wire_prepare_request_encode(&request, body);
    assert_int_equal(raw_request(&s->nodes[node], partition, WIRE_PREPARE, 0, body, sizeof body),
                     0);
    assert_int_equal(raw_write(&s->nodes[node], key, "late", counter - 1, false), KHO_EPROMISED);
}

static uint32_t loss_epoch(struct story *s, uint32_t index)
{
    struct map_collection collection;
    map_collection(client_map(s->admin->client), index, &collection);
    return collection.loss_epoch;
}

/* --- Listings --------------------------------------------------------------------------------- */

/* Checks the result for the key "a" or "b" of test_listing(). */
static void expect_listed(const struct kho_result *result, uint64_t a_origin)
{
    bool is_a = *(const char *)result->key == 'a';
    assert_int_equal(result->status, 0);
    assert_int_equal(result->value_len, 3);
    assert_memory_equal(result->value, is_a ? "new" : "old", 3);
    assert_int_equal(result->expires_s, is_a ? 0 : UINT32_MAX);
    if (is_a)
        assert_int_equal(result->version.counter, a_origin);
}

/* A listing finds a put and a delete that only one replica has. It rewrites both before it relies
 * on them. Its results, and those of a scan, show the origin and the expiry time. */
static void test_listing(void **state)
{
    (void)state;
    struct story *s = begin(3, 1);
    struct call_result a = {0};
    const struct kho_item item = {"b", 1, "old", 3, .expires_s = UINT32_MAX};
    assert_int_equal(
        story_finish(s, &a, submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0)), 0);
    story_put(s, "a", "old");
    story_put(s, "c", "old");
    story_flush(s);
    uint64_t put = write_to_one(s, "a", "new"), del = write_to_one(s, "c", NULL);
    node_kill(&s->nodes[2]);
    story_await(s, &a, submit_list(&a, s->client, "records", NULL, 10, KHO_LIST_WITH_VALUES, 0));
    assert_int_equal(a.status, 0);
    assert_int_equal(a.count, 2);
    for (size_t i = 0; i < a.count; i++)
        expect_listed(&a.results[i], put);
    call_result_fini(&a);
    assert_true(counter_on(s, 1, "a") > put);
    assert_true(counter_on(s, 1, "c") > del);

    struct kho_scan *scan;
    size_t count = 0;
    story_fill(s, "filler", 30); /* a source streams only records that compress */
    assert_int_equal(client_scan_open(s->client->client, "records", 0, &scan), 0);
    for (bool done = false; !done; call_result_fini(&a)) {
        story_await(s, &a, submit_scan(&a, s->client, scan, 0));
        assert_int_equal(a.status, 0);
        for (size_t i = 0; i < a.count; i++)
            if (a.results[i].key_len == 1)
                expect_listed(&a.results[i], put);
        count += a.count;
        done = a.list_done != 0;
    }
    assert_int_equal(count, 32);
    story_end(s);
}

/* --- Copies ----------------------------------------------------------------------------------- */

/* A repair copies a version that two replicas have, also a tombstone, and rewrites a version that
 * only one has. */
static void test_only_chosen_versions_are_copied(void **state)
{
    (void)state;
    struct story *s = begin(3, 2);
    story_put(s, "deleted", "old");
    story_put(s, "overruled", "old");
    story_flush(s);
    uint64_t chosen = write_to_one(s, "deleted", NULL);
    assert_int_equal(raw_write(&s->nodes[1], "deleted", NULL, chosen, false), 0);
    uint64_t overruled = write_to_one(s, "overruled", "new");
    promise(s, 1, "overruled", overruled + 1);
    promise(s, 2, "overruled", overruled + 1);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    assert_int_equal(counter_on(s, 2, "deleted"), chosen);
    assert_true(counter_on(s, 2, "overruled") > overruled);
    story_end(s);
}

/* Whichever replica has missed a write, a repair copies the version of the other two to it. It
 * needs no quorum read for that, because the version is chosen. */
static void test_highest_version_is_copied(void **state)
{
    (void)state;
    for (unsigned stale = 0; stale < 3; stale++) {
        struct call_result repair = {0};
        struct story *s = begin(3, 20);
        story_put(s, "k", "old");
        story_flush(s);
        uint64_t counter = counter_in(s, 100);
        for (unsigned node = 0; node < 3; node++)
            if (node != stale)
                assert_int_equal(raw_write(&s->nodes[node], "k", "new", counter, false), 0);
        assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
        while (!repair.done && sim_step(&s->sim))
            assert_true(queue_empty(&s->admin->client->internal_calls));
        assert_int_equal(repair.repair.records_copied, 1);
        assert_int_equal(story_finish(s, &repair, 0), 0);
        assert_int_equal(counter_on(s, stale, "k"), counter);
        story_end(s);
    }
}

/* One of the two replicas that acknowledged a write is wiped. The write no longer looks chosen, but
 * the wiped replica must not vote again without it. */
static void test_acknowledged_write_survives(void **state)
{
    (void)state;
    struct story *s = begin(3, 3);
    story_put(s, "a", "old");
    story_flush(s);
    uint64_t counter = write_to_one(s, "a", "new");
    assert_int_equal(raw_write(&s->nodes[2], "a", "new", counter, false), 0);
    wipe(s, 2);
    assert_int_equal(story_repair(s, NULL), 0);
    node_kill(&s->nodes[0]);
    story_expect(s, "a", "new");
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "a", 0).version.counter, counter);
    story_end(s);
}

/* A backfill loads the partitions on which two replicas agree. It leaves out the one in which its
 * source has a version of its own. */
static void test_backfill(void **state)
{
    (void)state;
    struct story *s = begin(3, 4);
    struct kho_repair_result result;
    story_fill(s, "r", 400);
    story_flush(s);
    uint64_t unchosen = write_to_one(s, "r7", "new");
    story_fill(s, "q", 20); /* a source streams only records that compress */
    story_flush(s);
    wipe(s, 1);
    assert_int_equal(story_repair(s, &result), 0);
    assert_in_range(result.records_backfilled, 300, 419);
    assert_true(counter_on(s, 1, "r7") > unchosen);
    story_expect_verified(s);
    story_end(s);
}

/* A version reaches the source of a backfill after the digests. The backfill does not copy it. */
static void test_write_during_backfill(void **state)
{
    (void)state;
    struct story *s = begin(3, 13);
    struct call_result a = {0};
    story_fill(s, "r", 100);
    story_flush(s);
    wipe(s, 1);
    repair_until(s, &a, REPAIR_BACKFILL);
    reach(s, s->admin->index, N1 | N2);
    uint64_t unchosen = write_to_one(s, "r7", "new");
    reach(s, s->admin->index, ALL_NODES);
    story_await(s, &a, 0);
    assert_int_equal(a.status, 0);
    assert_true(a.repair.records_backfilled > 50);
    call_result_fini(&a);
    assert_true(counter_on(s, 1, "r7") > unchosen);
    story_end(s);
}

/* A writer that overwrites the same keys without a pause. */
struct writer {
    struct sim_client *client;
    struct call_result call;
    bool stopped;
    unsigned batches;
};

static void writer_next(struct call_result *call, void *arg)
{
    static const char keys[] = "0123456789abcdef";
    struct writer *writer = arg;
    struct kho_item items[sizeof keys - 1];
    for (size_t i = 0; i < call->count; i++)
        assert_int_equal(call->results[i].status, 0);
    call_result_fini(call);
    if (writer->stopped)
        return;
    for (size_t i = 0; i < KHO_COUNT_OF(items); i++)
        items[i] =
            (struct kho_item){.key = &keys[i], .key_len = 1, .value = "value", .value_len = 5};
    *call = (struct call_result){.on_done = writer_next, .arg = writer};
    writer->batches++;
    assert_int_equal(
        submit_records(call, writer->client, CLIENT_PUT, "records", items, KHO_COUNT_OF(items), 0),
        0);
}

/* Repairs see writes in flight all the time, and rewrite none of them. */
static void test_writes_in_flight_are_not_rewritten(void **state)
{
    (void)state;
    struct story *s = begin(3, 5);
    struct kho_repair_result result;
    struct writer writer = {.client = &s->cluster->clients[cluster_client_add(s->cluster)]};
    uint64_t compared = 0;
    wipe(s, 2);
    writer_next(&writer.call, &writer);
    for (unsigned i = 0; i < 30 || (i < 1000 && writer.batches < 100); i++) {
        assert_int_equal(story_repair(s, &result), 0);
        compared += result.records_compared;
    }
    writer.stopped = true;
    assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
    assert_true(writer.batches > 10 && compared > 50);
    assert_int_equal(observed(s, s->admin->index)->cas_rewrites, 0);
    assert_int_equal(node_stat(&s->nodes[2], STAT_damage_markers), 0);
    story_end(s);
}

/* The new placement has too few votes to rewrite a key, because the joining replica and another one
 * both began with an empty directory. The repair lets the joining one vote first. */
static void test_rewrite_needs_joining_replica(void **state)
{
    (void)state;
    struct cluster_options options = cas_options(4);
    char key[8], address[32];
    options.standbys = 1;
    options.partitions = 16;
    struct story *s = story_begin(&options, 6);
    for (unsigned i = 0; i < 40; i++) {
        snprintf(key, sizeof key, "k%u", i);
        assert_int_equal(raw_write(&s->nodes[1], key, "new", write_to_one(s, key, "new"), false),
                         0);
    }
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    change_node(s, KHO_NODE_ADD, address);
    wipe(s, 3);
    wipe(s, 1);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(client_map(s->admin->client)->previous_count, 0);
    for (unsigned i = 0; i < 40; i++) {
        snprintf(key, sizeof key, "k%u", i);
        story_expect(s, key, "new");
    }
    story_end(s);
}

/* --- Promises --------------------------------------------------------------------------------- */

/* A wiped replica gets its promise back from the others, although the partition is empty. */
static void test_wiped_replica_is_fenced(void **state)
{
    (void)state;
    struct story *s = begin(3, 7);
    uint64_t counter = counter_in(s, HOUR_MS);
    promise(s, 1, "a", counter);
    promise(s, 2, "a", counter);
    wipe(s, 2);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(raw_write(&s->nodes[2], "a", "late", counter - 1, false), KHO_EPROMISED);
    story_end(s);
}

/* A replica fails after it was listed, but before it has reported its promises. The marker stays
 * until a later repair has got them. */
static void test_source_fails_before_fence(void **state)
{
    (void)state;
    struct story *s = begin(3, 14);
    struct call_result a = {0};
    uint64_t counter = counter_in(s, HOUR_MS);
    promise(s, 1, "a", counter);
    wipe(s, 2);
    repair_until(s, &a, REPAIR_FENCE);
    node_kill(&s->nodes[1]);
    assert_int_equal(story_finish(s, &a, 0), KHO_EUNAVAILABLE);
    assert_int_equal(story_probe(s, 2, "a").state, WIRE_UNKNOWN);
    story_start(s, 1);
    story_run_ms(s, 3000); /* the client reconnects to the node */
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(raw_write(&s->nodes[2], "a", "late", counter - 1, false), KHO_EPROMISED);
    story_end(s);
}

/* The new placement keeps a promise of a drained node, although the digests alone prove the move.
 */
static void test_new_placement_is_fenced(void **state)
{
    (void)state;
    struct story *s = begin(4, 8);
    char key[] = "a";
    while (cluster_map_replica(&s->cluster->options, raw_partition(s->cluster, key), 0) != 3)
        key[0]++;
    uint64_t counter = counter_in(s, HOUR_MS);
    promise(s, 3, key, counter);
    change_node(s, KHO_NODE_DRAIN, NULL);
    assert_int_equal(story_repair(s, NULL), 0);
    for (unsigned node = 0; node < 3; node++)
        assert_int_equal(raw_write(&s->nodes[node], key, "late", counter - 1, false),
                         KHO_EPROMISED);
    story_end(s);
}

/* --- Losses and purges ------------------------------------------------------------------------ */

/* A value is corrupt on both replicas that have it. Accepting the loss is recorded for that
 * collection alone, and not before there is a loss to accept. */
static void test_lost_value(void **state)
{
    (void)state;
    static const char value[] = "Zq8#kLp0@wXv";
    struct story *s = begin(3, 9);
    story_put(s, "a", "old");
    story_flush(s);
    wipe(s, 2);
    assert_int_equal(repair_accepting_loss(s), 0);
    assert_int_equal(loss_epoch(s, 0), 0);
    uint64_t counter = write_to_one(s, "a", value);
    assert_int_equal(raw_write(&s->nodes[1], "a", value, counter, false), 0);
    story_run_ms(s, 300);
    for (unsigned node = 0; node < 2; node++)
        assert_true(story_corrupt(s, s->nodes[node].disk, value, sizeof value - 1));
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "a", 5000).status, KHO_EDAMAGED);
    assert_int_equal(story_repair(s, NULL), KHO_EDAMAGED);
    assert_int_equal(loss_epoch(s, 0), 0);
    uint64_t epoch = client_map(s->admin->client)->epoch;
    assert_int_equal(repair_accepting_loss(s), 0);
    assert_true(loss_epoch(s, 0) > epoch);
    story_expect(s, "a", "old");
    story_expect_verified(s);
    story_end(s);
}

/* Two replicas are wiped, so nothing can be rewritten. What the third has is copied only once an
 * admin accepts the loss. */
static void test_two_replicas_wiped(void **state)
{
    (void)state;
    struct story *s = begin(3, 10);
    story_fill(s, "r", 20);
    story_flush(s);
    wipe(s, 1);
    wipe(s, 2);
    struct kho_repair_result result;
    assert_int_equal(story_repair(s, &result), KHO_EOVERLAP);
    assert_int_equal(result.records_copied, 0);
    assert_int_equal(repair_accepting_loss(s), 0);
    assert_true(loss_epoch(s, 0) > 0 && loss_epoch(s, 1) > 0);
    story_expect_filled(s, s->client, "r", 20);
    story_expect_verified(s);
    story_end(s);
}

/* A tombstone is kept for the longest time that any collection asks for, and is purged then. */
static void test_keep_deletes(void **state)
{
    (void)state;
    struct cluster_options options = cas_options(3);
    struct kho_repair_result result;
    struct call_result a = {0};
    const struct kho_collection_info settings = {.name = "events", .keep_deletes_s = 60};
    options.tombstone_ms = 1000;
    options.scrub_ms = 2000;
    options.segment_bytes = 1 << 20;
    struct story *s = story_begin(&options, 11);
    assert_int_equal(
        story_finish(s, &a,
                     submit_collection_set(&a, s->admin, &settings, KHO_SET_KEEP_DELETES, 0)),
        0);
    story_put(s, "a", "old");
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "a", NULL, NULL, 0).status, 0);
    for (unsigned expected = 0; expected <= 1; expected++) {
        story_run_ms(s, 40000);
        assert_int_equal(story_repair(s, &result), 0);
        assert_int_equal(result.tombstones_purged, expected);
    }
    story_expect(s, "a", NULL);
    story_end(s);
}

/* Each allocation of a repair that rewrites and fences fails in turn. The repair then ends, and a
 * later one completes the work. */
static void test_out_of_memory(void **state)
{
    (void)state;
    struct cluster_options options = cas_options(3);
    options.partitions = 1;
    struct story *s = story_begin(&options, 12);
    struct story_heap *heap = &s->heaps[s->admin->index];
    unsigned n = 0;
    for (bool failed = true; failed;) {
        struct call_result a = {0};
        uint64_t counter = write_to_one(s, "a", "new");
        wipe(s, 2);
        heap->fail_in = ++n;
        int status = submit_repair(&a, s->admin, NULL);
        status = status != 0 ? status : story_finish(s, &a, 0);
        failed = heap->fail_in == 0;
        heap->fail_in = 0;
        assert_true(status == 0 || status == -ENOMEM || status == KHO_EUNAVAILABLE);
        assert_int_equal(story_repair(s, NULL), 0);
        assert_true(counter_on(s, 2, "a") > counter);
    }
    assert_true(n > 20);
    story_end(s);
}

/* One replica is wiped and another is suspect, so no ballot can get enough promises to rewrite a
 * write in doubt. An admin can still accept the loss. */
static void test_loss_with_suspect(void **state)
{
    (void)state;
    struct story *s = begin(3, 35);
    story_put(s, "other", "chosen");
    story_flush(s);
    write_to_one(s, "k", "in doubt");
    wipe(s, 2);
    node_kill(&s->nodes[1]);
    assert_true(damage_garbage_after_log(&s->sim, s->nodes[1].disk, 0, 6000));
    story_start(s, 1);
    assert_int_equal(node_stat(&s->nodes[1], STAT_suspect), 1);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), KHO_EOVERLAP);
    assert_int_equal(repair_accepting_loss(s), 0);
    story_expect_verified(s);
    story_expect(s, "k", "in doubt");
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_listing),
        cmocka_unit_test(test_only_chosen_versions_are_copied),
        cmocka_unit_test(test_highest_version_is_copied),
        cmocka_unit_test(test_acknowledged_write_survives),
        cmocka_unit_test(test_backfill),
        cmocka_unit_test(test_write_during_backfill),
        cmocka_unit_test(test_writes_in_flight_are_not_rewritten),
        cmocka_unit_test(test_rewrite_needs_joining_replica),
        cmocka_unit_test(test_wiped_replica_is_fenced),
        cmocka_unit_test(test_source_fails_before_fence),
        cmocka_unit_test(test_new_placement_is_fenced),
        cmocka_unit_test(test_lost_value),
        cmocka_unit_test(test_two_replicas_wiped),
        cmocka_unit_test(test_keep_deletes),
        cmocka_unit_test(test_out_of_memory),
        cmocka_unit_test(test_loss_with_suspect),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
