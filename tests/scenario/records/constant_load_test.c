/* A cluster is never idle. Rebuilding, catching up, moving, the scrub, compaction and erasures
 * finish although a service writes without a pause. */
#include "tests/scenario/lib/story.h"

enum { BATCH = 50, VALUE_BYTES = 1000, CALLS_MAX = 600, LARGE_BYTES = 12000 };

static struct story *s;
static uint8_t noise[BATCH * VALUE_BYTES];

/* Each call of the load overwrites its own key in "events", and starts again when it has ended. */
static struct load {
    struct call_result calls[CALLS_MAX];
    size_t value_len;
    uint64_t completed;
    bool stopping;
} load;

static void load_submit(void *owner, uint64_t index);

static void load_completed(struct call_result *call, void *arg)
{
    assert_int_equal(call->results[0].status, 0);
    call_result_fini(call);
    load.completed++;
    sim_after(&s->sim, SIM_MS, load_submit, arg, (uint64_t)(call - load.calls));
}

static void load_submit(void *owner, uint64_t index)
{
    const struct kho_item item = {
        .key = &index, .key_len = sizeof index, .value = noise, .value_len = load.value_len};
    struct call_result *call = &load.calls[index];
    *call = (struct call_result){.on_done = load_completed, .arg = owner};
    struct sim_client *client = &s->cluster->clients[index % s->cluster->options.clients];
    if (!load.stopping)
        assert_int_equal(submit_records(call, client, CLIENT_PUT, "events", &item, 1, 60000), 0);
}

static void load_start(unsigned calls, size_t value_len, uint64_t disk_write_ns)
{
    load = (struct load){.value_len = value_len};
    for (uint32_t i = 0; i < s->cluster->options.nodes; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = disk_write_ns;
    for (unsigned i = 0; i < calls; i++)
        load_submit(NULL, i);
    story_run_ms(s, 100);
}

static void load_stop(void)
{
    assert_true(load.completed > 10);
    load.stopping = true;
    assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
}

static void begin(struct cluster_options options)
{
    struct kho_random random;
    options.footer_entries = 2000;
    s = story_begin(&options, 1);
    sim_rng(&s->sim, "noise", 0, &random);
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (uint8_t)kho_random_next(&random);
}

/* Writes the keys "0" to "<count - 1>" of "records". */
static void fill(unsigned count)
{
    for (unsigned first = 0; first < count; first += BATCH) {
        char keys[BATCH][12];
        struct kho_item items[BATCH];
        struct call_result call = {0};
        for (unsigned i = 0; i < BATCH; i++)
            items[i] = (struct kho_item){
                .key = keys[i],
                .key_len = (size_t)snprintf(keys[i], sizeof keys[i], "%u", first + i),
                .value = noise + (size_t)i * VALUE_BYTES,
                .value_len = VALUE_BYTES};
        assert_int_equal(
            story_finish(s, &call,
                         submit_records(&call, s->client, CLIENT_PUT, "records", items, BATCH, 0)),
            0);
    }
}

/* --- Repair ----------------------------------------------------------------------------------- */

enum { RECORDS = 6000 };

/* Repairs under load, with a latency at which the share alone is too little. Returns the bytes per
 * second at which `target` has received the middle half of its `records`. */
static uint64_t repair_rate(const struct node *target, uint64_t records)
{
    struct call_result call = {0};
    uint64_t ms = 0, before = node_stat(target, STAT_records);
    vnet_options(s->cluster->net)->distance_ns = 4 * SIM_MS;
    load_start(4, 100, 500 * SIM_US);
    assert_int_equal(submit_repair(&call, s->admin, NULL), 0);
    while (!call.done) {
        story_run_ms(s, 10);
        uint64_t received = node_stat(target, STAT_records) - before;
        ms += received > records / 4 && received <= records / 4 * 3 ? 10 : 0;
        assert_true(!s->sim.failed && s->sim.now_ns - call.begun_ns < 30 * SIM_S);
    }
    assert_int_equal(call.repair.partitions_rebalancing, 0);
    assert_int_equal(call.repair.partitions_done, call.repair.partitions);
    assert_in_range(node_stat(target, STAT_records) - before, records, records + 4);
    call_result_fini(&call);
    load_stop();
    return records / 2 * VALUE_BYTES * 1000 / kho_max(ms, 1);
}

static uint64_t replacement_rate(bool is_dead)
{
    struct cluster_options options = story_options();
    char address[16];
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    options.nodes = 4;
    options.standbys = 1;
    begin(options);
    fill(RECORDS);
    story_flush(s);
    if (is_dead)
        node_kill(&s->nodes[2]);
    const struct kho_node_change change = {.verb = KHO_NODE_REPLACE,
                                           .name = s->nodes[2].name,
                                           .replacement = s->nodes[3].name,
                                           .address = address};
    assert_int_equal(story_change(s, change), 0);
    uint64_t rate = repair_rate(&s->nodes[3], RECORDS);
    story_end(s);
    return rate;
}

/* The bounds allow for the listings and the scanned log, which count towards the reservation. */
static void a_rebuild_gets_its_reservation(void **state)
{
    (void)state;
    assert_in_range(replacement_rate(true), KHO_RATE_RESTORE * 2 / 3, KHO_RATE_RESTORE * 2);
}

static void a_planned_move_is_gentler(void **state)
{
    (void)state;
    assert_in_range(replacement_rate(false), KHO_RATE_MOVE * 2 / 3, KHO_RATE_MOVE * 2);
}

static void a_node_catches_up(void **state)
{
    (void)state;
    begin(story_options());
    fill(RECORDS / 4);
    story_flush(s);
    node_kill(&s->nodes[2]);
    fill(RECORDS);
    story_restart_client(s);
    story_start(s, 2);
    assert_in_range(repair_rate(&s->nodes[2], RECORDS / 4 * 3), KHO_RATE_RESTORE / 2,
                    KHO_RATE_RESTORE * 2);
    story_flush(s);
    story_expect_verified(s);
    story_end(s);
}

/* --- The node's own work ---------------------------------------------------------------------- */

/* Starts one node with 1 MB of records. Then the load saturates its disk, so that full commits
 * always wait. If `compacts` is false, no compaction runs to free space. */
static void begin_saturated(bool compacts, uint64_t scrub_ms)
{
    struct cluster_options options = story_options();
    options.nodes = options.replicas = 1;
    options.compact_rate = compacts ? options.compact_rate : 0;
    options.clients = 7;
    options.commits_max = 1;
    options.scrub_ms = scrub_ms;
    begin(options);
    fill(1000);
    load_start(CALLS_MAX, LARGE_BYTES, 50 * SIM_MS);
    story_run_ms(s, 1000);
}

static void await_stat(enum wire_stat stat, uint64_t minimum)
{
    for (int i = 0; i < 200 && node_stat(s->nodes, stat) < minimum; i++)
        story_run_ms(s, 100);
    assert_in_range(node_stat(s->nodes, stat), minimum, UINT64_MAX);
}

static void the_scrub_finds_corruption(void **state)
{
    (void)state;
    begin_saturated(false, 4000);
    assert_true(story_corrupt(s, s->nodes->disk, noise + VALUE_BYTES, VALUE_BYTES));
    await_stat(STAT_damage_markers, 1);
    load_stop();
    story_end(s);
}

static void compaction_moves_live_records(void **state)
{
    (void)state;
    begin_saturated(true, 0);
    await_stat(STAT_compaction_copied_bytes, UINT64_C(1000) * VALUE_BYTES);
    await_stat(STAT_compacted_segments, 1);
    load_stop();
    story_end(s);
}

static void an_erasure_completes(void **state)
{
    const struct kho_item item = {.key = "7", .key_len = 1};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = KHO_ERASE_NOW};
    struct call_result call = {0};
    (void)state;
    begin_saturated(false, 0);
    story_await(s, &call, submit_erase(&call, s->admin, &erasure, 60000));
    assert_int_equal(call.status, 0);
    for (int i = 0; i < 70 && call.receipt->state != KHO_RECEIPT_COMPLETE; i++) {
        struct call_result previous = call;
        story_run_ms(s, 500);
        call = (struct call_result){0};
        story_await(
            s, &call,
            submit_receipt_advance(&call, s->admin, previous.receipt, KHO_ERASE_NOW, 60000));
        assert_int_equal(call.status, 0);
        call_result_fini(&previous);
    }
    assert_int_equal(call.receipt->state, KHO_RECEIPT_COMPLETE);
    call_result_fini(&call);
    load_stop();
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_rebuild_gets_its_reservation),
        cmocka_unit_test(a_planned_move_is_gentler),
        cmocka_unit_test(a_node_catches_up),
        cmocka_unit_test(the_scrub_finds_corruption),
        cmocka_unit_test(compaction_moves_live_records),
        cmocka_unit_test(an_erasure_completes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
