/* rebuild_test.c: a rebuild or a move keeps its progress across unrelated changes of the map, and
 * across no others (R2). */
#include "tests/scenario/lib/story.h"

#include "client/admin/repair/repair_state.h"

enum { TARGET = 1, BATCH = 100, CHANGES = 10, VALUE_MAX = 5000 };

/* The story's admin changes the map, while another one repairs. */
struct rebuild {
    struct story *s;
    struct sim_client *daemon;
    struct call_result call;
    const struct repair *repair;
};

static void fill(struct story *s, const char *collection, unsigned records, size_t value_len)
{
    static uint8_t values[BATCH][VALUE_MAX];
    struct kho_random rng;
    sim_rng(&s->sim, "values", 0, &rng);
    for (size_t i = 0; i < BATCH * value_len; i++)
        values[i % BATCH][i / BATCH] = (uint8_t)rng_below(&rng, 256);
    for (unsigned first = 0; first < records; first += BATCH) {
        char keys[BATCH][32];
        struct kho_item items[BATCH];
        struct call_result put = {0};
        for (unsigned i = 0; i < BATCH; i++) {
            snprintf(keys[i], sizeof keys[i], "citizen-%u", first + i);
            items[i] = (struct kho_item){.key = keys[i],
                                         .key_len = strlen(keys[i]),
                                         .value = values[i],
                                         .value_len = value_len};
        }
        int submitted = submit_records(&put, s->client, CLIENT_PUT, collection, items, BATCH, 0);
        assert_int_equal(story_finish(s, &put, submitted), 0);
    }
    story_flush(s);
}

static struct rebuild begin(uint32_t nodes, unsigned records, size_t value_len)
{
    struct cluster_options options = story_options();
    options.nodes = 4;
    options.standbys = options.nodes - nodes;
    options.footer_entries = 10000;
    struct story *s = story_begin(&options, 75);
    fill(s, "records", records, value_len);
    assert_int_equal(story_repair(s, NULL), 0);
    return (struct rebuild){.s = s, .daemon = story_add_admin(s)};
}

static void wipe_target(struct story *s)
{
    story_wipe(s, TARGET);
    assert_int_equal(story_readmit(s, "n1"), 0);
}

static void start_repair(struct rebuild *r, uint64_t bytes_per_second)
{
    const struct kho_repair_options options = {.bytes_per_second = bytes_per_second};
    assert_int_equal(submit_repair_with(&r->call, r->daemon, &options), 0);
    r->repair = KHO_CONTAINER_OF(r->daemon->client->calls.prev, struct repair, call.link);
}

static void step(struct rebuild *r)
{
    cluster_run(r->s->cluster, 50 * SIM_US);
    assert_false(r->call.done);
}

static void run_until(struct rebuild *r, enum repair_phase phase)
{
    while (r->repair->phase != phase)
        step(r);
}

/* Adds a grant or a collection, and waits until the repair has met the new map. */
static void change_map(struct rebuild *r, unsigned number)
{
    char name[32];
    snprintf(name, sizeof name, "other-%u", number);
    if (number % 3 == 2)
        assert_int_equal(story_create(r->s, name), 0);
    else
        story_grant(r->s, name, 1, KHO_RIGHT_READ);
    while (client_map(r->daemon->client)->epoch < client_map(r->s->admin->client)->epoch)
        step(r);
}

static struct kho_repair_result end(struct rebuild *r)
{
    assert_true(call_result_wait(&r->call, r->daemon, 600 * SIM_S));
    assert_int_equal(r->call.status, 0);
    struct kho_repair_result result = r->call.repair;
    call_result_fini(&r->call);
    story_expect_verified(r->s);
    story_end(r->s);
    return result;
}

/* Ten changes during the backfill, and ten during the proof, repeat at most a few pages each. */
static void test_backfill_and_proof_continue(void **state)
{
    (void)state;
    const uint64_t records = 60000;
    struct rebuild r = begin(3, (unsigned)records, 100);
    story_run_ms(r.s, 60000); /* a backfill would miss the records that compaction moves */
    wipe_target(r.s);
    start_repair(&r, 256 << 10);
    const struct kho_repair_result *so_far = &r.repair->result;
    for (unsigned i = 1; i <= 2 * CHANGES; i++) {
        while (so_far->records_copied + so_far->records_compared < records * i / (CHANGES + 2))
            step(&r);
        change_map(&r, i);
    }
    struct kho_repair_result result = end(&r);
    assert_int_equal(result.records_backfilled, result.records_copied);
    assert_in_range(result.records_backfilled, records, records * 12 / 10);
    assert_in_range(result.records_compared, records, records * 12 / 10);
}

/* Large records are copied from listings. A drain copies each of them once, and never restarts. */
static void test_move_continues(void **state)
{
    (void)state;
    struct rebuild r = begin(4, 2000, VALUE_MAX);
    uint64_t records = node_stat(&r.s->nodes[TARGET], STAT_records);
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = "n1"};
    assert_int_equal(story_change(r.s, drain), 0);
    start_repair(&r, 256 << 10);
    run_until(&r, REPAIR_WORK);
    uint32_t restarts = r.repair->restarts;
    for (unsigned i = 0; i < CHANGES; i++) {
        story_run_ms(r.s, 1000);
        change_map(&r, i);
    }
    assert_int_equal(r.repair->restarts, restarts);
    struct kho_repair_result result = end(&r);
    assert_int_equal(result.rebalances_finished, 1);
    assert_in_range(result.records_copied, records, records * 12 / 10);
}

/* If a collection is deleted during or after its listing, the pass skips none of the others. */
static void test_collection_is_deleted(void **state)
{
    (void)state;
    for (uint32_t listed = 0; listed < 2; listed++) {
        struct rebuild r = begin(3, 400, VALUE_MAX);
        for (char name[] = "a"; name[0] <= 'b'; name[0]++) {
            assert_int_equal(story_create(r.s, name), 0);
            story_admit(r.s, name);
            fill(r.s, name, 400, VALUE_MAX);
        }
        wipe_target(r.s);
        start_repair(&r, 256 << 10);
        run_until(&r, REPAIR_WORK);
        while (r.repair->units[0].collection < listed)
            step(&r);
        struct call_result drop = {0};
        assert_int_equal(
            story_finish(r.s, &drop, submit_collection_delete(&drop, r.s->admin, "records", 0)), 0);
        run_until(&r, REPAIR_SUSPENDED);
        run_until(&r, REPAIR_FENCE);
        assert_int_equal(node_stat(&r.s->nodes[TARGET], STAT_records), 800);
        (void)end(&r);
    }
}

/* A shard that restarts during a suspension keeps its marker until another pass has proved it. */
static void test_restart_voids_the_proof(void **state)
{
    (void)state;
    for (unsigned restarts = 0; restarts < 2; restarts++) {
        struct rebuild r = begin(3, 400, VALUE_MAX);
        wipe_target(r.s);
        start_repair(&r, 256 << 10);
        run_until(&r, REPAIR_WORK);
        change_map(&r, 0);
        if (restarts > 0) {
            node_kill(&r.s->nodes[TARGET]);
            node_start(&r.s->nodes[TARGET]);
        }
        run_until(&r, REPAIR_PUSH);
        assert_int_equal(r.repair->skip_reasons[TARGET], 0);
        assert_int_equal(r.repair->result.markers_cleared, restarts > 0 ? 0 : 8);
        (void)end(&r);
    }
}

/* If a drain is cancelled and repeated, the receivers have discarded their copies. */
static void test_repeated_drain_is_related(void **state)
{
    (void)state;
    struct rebuild r = begin(4, BATCH, 100);
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = "n1"};
    const struct kho_node_change undrain = {.verb = KHO_NODE_UNDRAIN, .name = "n1"};
    assert_int_equal(story_change(r.s, drain), 0);
    uint64_t hash = repair_placement_hash(r.s->admin->client);
    assert_int_equal(story_change(r.s, undrain), 0);
    assert_int_equal(story_change(r.s, drain), 0);
    assert_int_not_equal(repair_placement_hash(r.s->admin->client), hash);
    story_end(r.s);
}

/* A move counts whole records, with a backfill and without one, and its plan comes close. */
static void test_move_copies_what_it_has_planned(void **state)
{
    (void)state;
    for (size_t value_len = 100; value_len <= VALUE_MAX; value_len *= 50) {
        struct rebuild r = begin(3, 400, value_len);
        char address[32];
        snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
        struct kho_node_change move = {.verb = KHO_NODE_REPLACE,
                                       .name = "n1",
                                       .replacement = "n3",
                                       .address = address,
                                       .plan = 1};
        struct call_result plan = {0};
        story_await(r.s, &plan, submit_node_change(&plan, r.s->admin, &move, 0));
        move.plan = 0;
        assert_int_equal(story_change(r.s, move), 0);
        start_repair(&r, 0);
        struct kho_node_change_result planned = plan.node_change;
        call_result_fini(&plan);
        struct kho_repair_result result = end(&r);
        assert_int_equal(result.records_backfilled > 0, value_len < VALUE_MAX);
        assert_int_equal(result.records_copied, planned.records);
        uint64_t keyless =
            result.records_copied * (KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + value_len);
        assert_true(result.bytes_copied >= keyless + result.records_copied * strlen("citizen-0"));
        assert_in_range(planned.bytes, result.bytes_copied, result.bytes_copied * 104 / 100);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_backfill_and_proof_continue),
        cmocka_unit_test(test_move_continues),
        cmocka_unit_test(test_collection_is_deleted),
        cmocka_unit_test(test_restart_voids_the_proof),
        cmocka_unit_test(test_repeated_drain_is_related),
        cmocka_unit_test(test_move_copies_what_it_has_planned),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
