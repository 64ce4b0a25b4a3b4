/* restart_test.c: a restart forgets nothing. A late write of a killed node destroys no record (R1),
 * and a node that has returned to a copy does not outvote a slow replica (R16.8). */
#include "client/lib/feed/cursor.h"
#include "node/base/blank_manifest.h"
#include "tests/scenario/cas/cas_story.h"

/* The node KEEPER has the latest write, FORGETFUL has lost it, and ABSENT has missed it. */
enum { KEEPER = 0, FORGETFUL = 1, ABSENT = 2, NODES = 3, SLOW_MS = 700, QUICK_MS = 300 };

static struct story *begin(void)
{
    return cas_begin(NODES, 1);
}

/* New clients know nothing about the nodes' logs, and retain no writes. */
static void restart_clients(struct story *s)
{
    for (uint32_t i = 0; i < s->cluster->client_count; i++) {
        sim_client_crash(client_of(s, i));
        sim_client_start(client_of(s, i));
    }
}

static void restart(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    story_start(s, node);
}

static uint64_t count_unconfirmed(struct story *s)
{
    uint64_t count = 0;
    for (unsigned node = 0; node < NODES; node++)
        count += node_stat(&s->nodes[node], STAT_unconfirmed);
    return count;
}

static void slow_down(struct story *s, unsigned node)
{
    vnet_options(s->cluster->net)->node_delay_ns[node] = SLOW_MS * SIM_MS;
}

/* Updates the key "k" from `old`, which may be NULL, to "new", and leaves that on a slow KEEPER
 * alone. Returns the version of `old`. */
static struct kho_version lose_update(struct story *s, const char *old)
{
    struct datadir_copy copy;
    struct kho_version version = {0};
    if (old != NULL)
        version = story_call(s, CLIENT_PUT, "k", old).version;
    story_flush(s);
    datadir_copy_take(&s->nodes[FORGETFUL], &copy);

    node_kill(&s->nodes[ABSENT]);
    story_put(s, "k", "new");
    node_kill(&s->nodes[FORGETFUL]);
    node_dir_replace(&s->nodes[FORGETFUL], &copy);
    restart_clients(s);
    story_start(s, FORGETFUL);
    story_start(s, ABSENT);

    /* The client connects to all nodes, and waits until the restarted ones promise again. */
    story_run_ms(s, 15000);
    story_put(s, "other", "value");
    story_flush(s);
    slow_down(s, KEEPER);
    return version;
}

/* A get returns the update, and stores it again. */
static void test_get_waits(void **state)
{
    (void)state;
    for (int existed = 0; existed < 2; existed++) {
        struct story *s = begin();
        lose_update(s, existed ? "old" : NULL);
        story_expect(s, "k", "new");
        node_kill(&s->nodes[KEEPER]);
        story_expect(s, "k", "new");
        story_end(s);
    }
}

/* A write on condition of the old state fails. */
static void test_condition_waits(void **state)
{
    (void)state;
    for (int existed = 0; existed < 2; existed++) {
        struct story *s = begin();
        struct kho_version old = lose_update(s, existed ? "old" : NULL);
        struct kho_item item = item_if("wrong", existed ? KHO_IF_VERSION : KHO_IF_ABSENT, old);
        expect_result(write_item(s, 0, item), KHO_ECHANGED, KHO_NOT_APPLIED);
        story_expect(s, "k", "new");
        story_end(s);
    }
}

/* Returns true if the results of a successful call have the key "k", whose value must be "new". */
static bool has_update(struct story *s, struct call_result *call, int submitted)
{
    bool found = false;
    story_await(s, call, submitted);
    assert_int_equal(call->status, 0);
    for (size_t i = 0; i < call->count; i++) {
        if (call->results[i].key_len != 1)
            continue;
        assert_memory_equal(call->results[i].value, "new", 3);
        found = true;
    }
    return found;
}

/* A listing has the update. */
static void test_listing_waits(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_cursor cursor = {0};
    unsigned found = 0;
    lose_update(s, "old");
    for (bool done = false; !done;) {
        struct call_result call = {0};
        found += has_update(
            s, &call,
            submit_list(&call, s->client, "records", &cursor, 100, KHO_LIST_WITH_VALUES, 60000));
        cursor = call.next_cursor;
        done = call.list_done != 0;
        call_result_fini(&call);
    }
    assert_int_equal(found, 1);
    story_end(s);
}

/* A feed does not pass a record that only the slow replica has. */
static void test_feed_waits(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_feed_cursor cursor;
    struct kho_feed *feed = NULL;
    bool found = false;
    lose_update(s, NULL);
    cursor_encode(&(struct cursor){.parts = 1}, &cursor);
    assert_int_equal(client_feed_open(s->client->client, "records", &cursor,
                                      (struct kho_feed_options){0}, &feed),
                     0);
    for (bool done = false; !done;) {
        struct call_result call = {0};
        found |= has_update(s, &call, submit_feed(&call, s->client, feed, 60000));
        done = call.list_done != 0;
        call_result_fini(&call);
    }
    assert_true(found);
    story_end(s);
}

/* A directory from before the node's first start is a copy like any other. */
static void test_blank_copy(void **state)
{
    (void)state;
    struct story *s = begin();
    struct node *node = &s->nodes[FORGETFUL];
    uint8_t manifest[BLANK_MANIFEST_SIZE];
    assert_int_equal(story_create(s, "later"), 0);
    assert_int_equal(count_unconfirmed(s), 0);

    node_kill(node);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct vdisk *disk = node->shards[i].disk;
        vdisk_wipe(disk);
        blank_manifest_encode(&node->incarnation, i, manifest);
        vdisk_put_file(disk, (struct file_name){.kind = FILE_MANIFEST}, manifest, sizeof manifest);
    }
    story_start(s, FORGETFUL);
    const struct map *map = client_map(s->admin->client);
    assert_int_equal(raw_map_push(node, map->bytes, map->length), 0);
    assert_int_equal(count_unconfirmed(s), node->shard_count);
    story_end(s);
}

/* After a site's power cut, two nodes serve. They wait for the third only if it may be slow, and
 * only once. */
static void test_quorum_serves(void **state)
{
    (void)state;
    enum { STOPPED, POWERLESS, HUNG, STATES };
    for (int third = STOPPED; third < STATES; third++) {
        struct story *s = begin();
        story_put(s, "k", "value");
        for (unsigned node = 0; node < NODES; node++) {
            node_power_cut(&s->nodes[node]);
            story_start(s, node);
        }
        story_run_ms(s, 15000);
        if (third == STOPPED)
            node_kill(&s->nodes[2]);
        else if (third == POWERLESS)
            node_power_cut(&s->nodes[2]);
        else
            node_pause(&s->nodes[2], 100 * SIM_S);
        restart_clients(s);

        struct outcome first = story_call(s, CLIENT_GET, "k", NULL);
        struct outcome second = story_call(s, CLIENT_PUT, "k", "next");
        assert_int_equal(first.status, 0);
        assert_int_equal(second.status, 0);
        assert_in_range(first.took_ms, 0, third == STOPPED ? QUICK_MS : 2000 + QUICK_MS);
        assert_in_range(second.took_ms, 0, QUICK_MS);
        story_end(s);
    }
}

/* A replica that is connected but never responds delays a call by two seconds at most. A repair
 * ends the waiting. */
static void test_wait_is_limited(void **state)
{
    (void)state;
    struct story *s = begin();
    story_put(s, "k", "value");
    restart(s, 1);
    story_run_ms(s, 15000);
    story_put(s, "k", "value");
    story_flush(s);

    reach(s, 0, N0 | N1);
    struct outcome got = story_call(s, CLIENT_GET, "k", NULL);
    assert_int_equal(got.status, 0);
    assert_in_range(got.took_ms, 2000 - QUICK_MS, 2000 + QUICK_MS);

    reach(s, 0, ALL_NODES);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(count_unconfirmed(s), 0);
    story_run_ms(s, 15000);
    story_expect(s, "k", "value");
    reach(s, 0, N0 | N1);
    assert_in_range(story_call(s, CLIENT_GET, "k", NULL).took_ms, 0, QUICK_MS);
    story_end(s);
}

/* Returns a cluster with the record "k", in which only node 1 is unconfirmed. */
static struct story *begin_restarted(void)
{
    struct story *s = begin();
    restart(s, 1);
    story_run_ms(s, 15000);
    story_put(s, "k", "value");
    story_flush(s);
    return s;
}

/* Returns how often the first client has sent something to the node. */
static uint64_t count_sends(struct story *s, unsigned node)
{
    const struct endpoint *endpoint = s->client->client->endpoints[node];
    uint64_t count = 0;
    for (uint32_t shard = 0; shard < endpoint->shards; shard++)
        count += endpoint->sessions[shard] != NULL ? endpoint->sessions[shard]->send_serial : 0;
    return count;
}

/* Gets ask only the two confirmed replicas, and return to the third after its confirmation. */
static void test_confirmed_quorum_suffices(void **state)
{
    (void)state;
    enum { GETS = 200 };
    struct story *s = begin_restarted();
    uint64_t before = count_sends(s, 1);
    for (unsigned i = 0; i < GETS; i++)
        story_expect(s, "k", "value");
    assert_in_range(count_sends(s, 1) - before, 0, GETS / 10);

    assert_int_equal(story_repair(s, NULL), 0);
    story_run_ms(s, 6000);
    before = count_sends(s, 1);
    for (unsigned i = 0; i < GETS; i++)
        story_expect(s, "k", "value");
    assert_in_range(count_sends(s, 1) - before, GETS / 4, GETS);
    story_end(s);
}

/* Lists all records in calls with this deadline, and returns their number. */
static size_t count_listed(struct story *s, uint32_t deadline_ms)
{
    struct kho_cursor cursor = {0};
    size_t count = 0;
    for (bool done = false; !done;) {
        struct call_result call = {0};
        story_await(s, &call,
                    submit_list(&call, s->client, "records", &cursor, 100, KHO_LIST_WITH_VALUES,
                                deadline_ms));
        assert_int_equal(call.status, 0);
        count += call.count;
        cursor = call.next_cursor;
        done = call.list_done != 0;
        call_result_fini(&call);
    }
    return count;
}

/* A replica that stalls makes no get, put or listing miss a short deadline. */
static void test_short_deadline_is_met(void **state)
{
    (void)state;
    enum { GET, PUT, LIST, VERBS };
    for (int verb = GET; verb < VERBS; verb++) {
        struct story *s = begin_restarted();
        size_t records = count_listed(s, 0);
        node_pause(&s->nodes[2], 100 * SIM_S);
        if (verb == GET)
            assert_int_equal(story_read(s, s->client, CLIENT_GET, "k", QUICK_MS).status, 0);
        else if (verb == PUT)
            assert_int_equal(
                story_write(s, s->client, CLIENT_PUT, "k", "next", NULL, QUICK_MS).status, 0);
        else
            assert_int_equal(count_listed(s, QUICK_MS), records);
        story_end(s);
    }
}

/* A conditional write rather misses its deadline than replaces a write that it has not seen. */
static void test_short_deadline_loses_nothing(void **state)
{
    (void)state;
    struct story *s = begin();
    struct call_result call;
    struct kho_version old = lose_update(s, "old");
    write_begin(s, 0, item_if("wrong", KHO_IF_VERSION, old), QUICK_MS, &call);
    expect_result(result_of(s, 0, &call), KHO_EDEADLINE, KHO_NOT_APPLIED);
    story_expect(s, "k", "new");
    story_end(s);
}

/* A client that has found a node silent does not wait for it again, however long it stays away. */
static void test_silent_node_is_awaited_once(void **state)
{
    (void)state;
    for (int hung = 0; hung < 2; hung++) {
        struct story *s = begin_restarted();
        if (hung)
            node_pause(&s->nodes[2], 1000 * SIM_S);
        else
            node_power_cut(&s->nodes[2]);
        story_expect(s, "k", "value");
        for (unsigned i = 0; i < 200; i++) {
            struct outcome got = story_call(s, i % 2 == 0 ? CLIENT_GET : CLIENT_PUT, "k",
                                            i % 2 == 0 ? NULL : "value");
            assert_int_equal(got.status, 0);
            assert_in_range(got.took_ms, 0, QUICK_MS);
            story_run_ms(s, 700);
        }
        story_end(s);
    }
}

/* A replica stalls at any moment of a listing that must settle a record. The wait stays limited. */
static void test_listing_survives_stall(void **state)
{
    (void)state;
    for (uint64_t after_us = 0; after_us < 3000; after_us += 100) {
        struct story *s = begin();
        struct call_result call = {0};
        node_kill(&s->nodes[1]);
        story_put(s, "k", "value");
        restart_clients(s);
        story_start(s, 1);
        story_run_ms(s, 15000);
        story_put(s, "other", "value");
        story_flush(s);

        int submitted = submit_list(&call, s->client, "records", &(struct kho_cursor){0}, 100,
                                    KHO_LIST_WITH_VALUES, 2900);
        cluster_run(s->cluster, after_us * SIM_US);
        node_pause(&s->nodes[2], 100 * SIM_S);
        assert_int_equal(story_finish(s, &call, submitted), 0);
        story_end(s);
    }
}

/* Only a repair that reaches every node, and covers every collection, confirms a shard. */
static void test_partial_repair_confirms_nothing(void **state)
{
    (void)state;
    struct story *s = begin();
    struct call_result call = {0};
    restart(s, 1);
    uint64_t unconfirmed = count_unconfirmed(s);
    assert_true(unconfirmed > 0);
    assert_int_equal(story_finish(s, &call, submit_repair(&call, s->admin, "records")), 0);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_int_equal(node_stat(&s->nodes[1], STAT_unconfirmed), unconfirmed);
    story_end(s);
}

/* A confirmation holds only for the start that the repair has compared. */
static void test_restart_voids_confirmation(void **state)
{
    (void)state;
    struct story *s = begin();
    struct call_result call = {0};
    uint8_t body[WIRE_MARKER_CLEAR_REQUEST] = {0};
    struct raw raw;
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(raw_open(&raw, &s->nodes[1], &s->cluster->id, 0), 0);
    memcpy(body, raw.hello.boot.bytes, 8);
    kho_store32(body + 8, KHO_ALL);
    raw_close(&raw);
    restart(s, 1);
    assert_int_equal(raw_request(&s->nodes[1], 0, WIRE_MARKER_CLEAR, 0, body, sizeof body),
                     -ENOENT);

    /* The replicas differ, so the repair pauses between its comparisons. */
    story_put(s, "k", "value");
    story_flush(s);
    node_kill(&s->nodes[2]);
    story_put(s, "k", "next");
    restart_clients(s);
    story_start(s, 2);
    const struct kho_repair_options options = {.settle_ms = 5000};
    assert_int_equal(submit_repair_with(&call, s->admin, &options), 0);
    story_run_ms(s, 2000);
    restart(s, 1);
    assert_int_equal(story_finish(s, &call, 0), 0);
    assert_int_equal(node_stat(&s->nodes[2], STAT_unconfirmed), 0);
    assert_true(node_stat(&s->nodes[1], STAT_unconfirmed) > 0);

    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(count_unconfirmed(s), 0);
    story_end(s);
}

/* A node is killed while its disk hangs. The records of its successor survive the old write. */
static void test_late_write(void **state)
{
    (void)state;
    struct story *s = begin();
    struct node *node = &s->nodes[0];
    for (unsigned late = 0; late < 3;) {
        story_fill(s, "old", 2);
        story_flush(s);
        story_run_ms(s, 2000);
        vdisk_faults(node->disk)->hung_until_ns = s->sim.now_ns + 100 * SIM_S;
        story_fill(s, "slow", 20);
        node_kill(node);
        vdisk_faults(node->disk)->hung_until_ns = 0;
        late += vdisk_has_late_write(node->disk);

        restart_clients(s);
        story_start(s, 0);
        story_fill(s, "new", 20);
        story_flush(s);
        story_run_ms(s, VDISK_LATE_MAX_NS / SIM_MS);
        restart(s, 0);
        assert_int_equal(node_stat(node, STAT_damage_markers), 0);
    }
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_get_waits),
        cmocka_unit_test(test_condition_waits),
        cmocka_unit_test(test_listing_waits),
        cmocka_unit_test(test_feed_waits),
        cmocka_unit_test(test_blank_copy),
        cmocka_unit_test(test_quorum_serves),
        cmocka_unit_test(test_wait_is_limited),
        cmocka_unit_test(test_confirmed_quorum_suffices),
        cmocka_unit_test(test_short_deadline_is_met),
        cmocka_unit_test(test_short_deadline_loses_nothing),
        cmocka_unit_test(test_silent_node_is_awaited_once),
        cmocka_unit_test(test_listing_survives_stall),
        cmocka_unit_test(test_partial_repair_confirms_nothing),
        cmocka_unit_test(test_restart_voids_confirmation),
        cmocka_unit_test(test_late_write),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
