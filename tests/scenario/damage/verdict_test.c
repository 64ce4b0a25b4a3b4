/* verdict_test.c: the health call predicts what gets and puts really do in every partition. */
#include <errno.h>

#include <internal/base/quantities.h>
#include <internal/proto/key.h>

#include "tests/scenario/lib/story.h"

enum { PARTITIONS = 16, NODES = 5, SHARDS = 2, VALUE_BYTES = 64, RUNS = 60 };

enum fault {
    FAULT_NONE,
    FAULT_STOPPED,
    FAULT_DISK_FULL, /* this and the following faults of a disk affect one shard */
    FAULT_DISK_LOW,
    FAULT_READ_ONLY,
    FAULT_SUSPECT,
    FAULT_VALUE_LOST,    /* a damage marker that does not keep the shard from voting */
    FAULT_VERSIONS_LOST, /* the node was wiped and readmitted */
    FAULT_WIPED,         /* the node was wiped, and has the wrong incarnation */
    FAULT_COUNT
};

/* One record in each partition. */
struct batch {
    char keys[PARTITIONS][24];
    uint8_t values[PARTITIONS][VALUE_BYTES];
    struct kho_item items[PARTITIONS];
};

static void batch_init(struct batch *batch, const struct story *s, const char *prefix)
{
    for (unsigned p = 0, serial = 0; p < PARTITIONS; p++) {
        char *key = batch->keys[p];
        do
            snprintf(key, sizeof batch->keys[p], "%s%u", prefix, serial++);
        while (key_hash(1, key, strlen(key), s->cluster->map_seed).low % PARTITIONS != p);
        story_fill_value(prefix, p, batch->values[p]);
        batch->items[p] = (struct kho_item){.key = key,
                                            .key_len = strlen(key),
                                            .value = batch->values[p],
                                            .value_len = VALUE_BYTES};
    }
}

/* Puts or gets the batch with this prefix. Returns a mask of the partitions in which that fails. */
static unsigned failing(struct story *s, enum client_verb verb, const char *prefix)
{
    struct batch batch;
    struct call_result a = {0};
    unsigned mask = 0;
    batch_init(&batch, s, prefix);
    story_await(s, &a, submit_records(&a, s->client, verb, "records", batch.items, PARTITIONS, 0));
    for (unsigned p = 0; p < PARTITIONS; p++)
        mask |= (unsigned)(a.results[p].status != 0) << p;
    call_result_fini(&a);
    return mask;
}

static unsigned count(unsigned mask)
{
    return (unsigned)__builtin_popcount(mask);
}

/* Waits for a call, and returns its result without the members that point to memory. */
static struct call_result finish(struct story *s, struct call_result *a, int rc)
{
    assert_int_equal(rc, 0);
    story_await(s, a, 0);
    struct call_result copy = *a;
    call_result_fini(a);
    return copy;
}

static struct call_result health(struct story *s, const char *stopping, uint32_t patience_ms)
{
    struct call_result a = {0};
    struct kho_health_options options = {.stopping = stopping, .patience_ms = patience_ms};
    return finish(s, &a, submit_health(&a, s->admin, &options, 8000));
}

static struct story *begin_with(struct cluster_options options, uint64_t seed, uint8_t replicas)
{
    options.nodes = NODES;
    options.shards = SHARDS;
    options.partitions = PARTITIONS;
    options.scrub_ms = 10000;
    options.segment_bytes = 2u << 20;
    options.replicas = replicas;
    struct story *s = story_begin(&options, seed);
    assert_int_equal(failing(s, CLIENT_PUT, "old"), 0);
    story_flush(s);
    story_run_ms(s, 1000);
    return s;
}

static struct story *begin(uint64_t seed, uint8_t replicas)
{
    return begin_with(story_options(), seed, replicas);
}

static void drain(struct story *s, const char *name)
{
    struct call_result a = {0};
    struct kho_node_change change = {.verb = KHO_NODE_DRAIN, .name = name};
    assert_int_equal(finish(s, &a, submit_node_change(&a, s->admin, &change, 10000)).status, 0);
    story_run_ms(s, 1000);
}

static void wipe(struct story *s, unsigned node, bool readmit)
{
    struct call_result a = {0};
    story_wipe(s, node);
    if (readmit)
        assert_int_equal(
            finish(s, &a, submit_readmit(&a, s->admin, s->nodes[node].name, 20000)).status, 0);
    story_run_ms(s, 3000);
}

/* Corrupts the values of the batch "lost". The scrub will find that. */
static void lose_value(struct story *s, struct vdisk *disk)
{
    struct batch batch;
    batch_init(&batch, s, "lost");
    for (unsigned p = 0; p < PARTITIONS; p++)
        story_corrupt(s, disk, batch.values[p], VALUE_BYTES);
}

static void inject(struct story *s, unsigned node, enum fault fault, unsigned shard)
{
    struct vdisk *disk = s->nodes[node].shards[shard].disk;
    switch (fault) {
    case FAULT_STOPPED:
        node_kill(&s->nodes[node]);
        break;
    case FAULT_DISK_FULL:
        vdisk_faults(disk)->space_max = 0;
        break;
    case FAULT_DISK_LOW:
        vdisk_faults(disk)->space_max =
            vdisk_space_used(disk) + s->cluster->options.reserve_bytes * 3 / 4;
        break;
    case FAULT_READ_ONLY:
        vdisk_faults(disk)->write_error = 1000000;
        break;
    case FAULT_SUSPECT:
        node_kill(&s->nodes[node]);
        damage_garbage_after_log(&s->sim, disk, 0, 6000);
        story_start(s, node);
        break;
    case FAULT_VALUE_LOST:
        lose_value(s, disk);
        break;
    case FAULT_WIPED:
        wipe(s, node, false);
        break;
    default:
        break;
    }
}

/* Returns a mask of the partitions that have a replica in the mask `nodes`. */
static unsigned partitions_of(const struct story *s, unsigned nodes)
{
    const struct map *map = client_map(s->admin->client);
    unsigned mask = 0;
    for (unsigned p = 0; p < PARTITIONS; p++)
        for (unsigned i = 0; i < NODES; i++)
            if ((nodes >> i & 1) != 0 && map_is_replica_in_any_placement(map, p, map->replicas, i))
                mask |= 1u << p;
    return mask;
}

#define EXPECT_EQUAL(a, b)                                                                         \
    do {                                                                                           \
        if ((a) != (b))                                                                            \
            fail_msg("seed %u: %s is %u, but %s is %u", seed, #a, (unsigned)(a), #b,               \
                     (unsigned)(b));                                                               \
    } while (0)

/* Gives each node a random fault or none, and starts a rebalance in every other run. */
static struct story *begin_with_faults(unsigned seed)
{
    static const uint8_t replicas[] = {3, 3, 3, 3, 4};
    struct story *s = begin(seed, replicas[seed % KHO_COUNT_OF(replicas)]);
    enum fault faults[NODES];
    for (unsigned i = 0; i < NODES; i++) {
        bool faulty = rng_below(&s->sim.rng, 5) < 2;
        faults[i] = faulty ? (enum fault)(1 + rng_below(&s->sim.rng, FAULT_COUNT - 1)) : FAULT_NONE;
    }
    /* Map changes come first, because they need a working cluster. Only one node loses its data, so
     * that every record survives. */
    for (unsigned i = 0; i < NODES; i++) {
        if (faults[i] == FAULT_VERSIONS_LOST) {
            wipe(s, i, true);
            break;
        }
    }
    if (seed % 2 == 1)
        drain(s, "n4");
    assert_int_equal(failing(s, CLIENT_PUT, "lost"), 0);
    story_run_ms(s, 1000);
    for (unsigned i = 0; i < NODES; i++)
        inject(s, i, faults[i], (unsigned)rng_below(&s->sim.rng, SHARDS));
    /* The nodes notice their faults by writing, by scrubbing and by checking their free space. */
    story_run_ms(s, 6000);
    failing(s, CLIENT_PUT, "first");
    story_run_ms(s, 30000);
    return s;
}

/* For random faults, the counts of partitions and the verdict match real gets and puts. The
 * prediction for stopping one or two nodes matches what happens when they stop. */
static void test_random_faults(void **state)
{
    unsigned verdicts[3] = {0}, safe[2] = {0}, only_unwritable = 0;
    (void)state;
    for (unsigned seed = 1; seed <= RUNS; seed++) {
        struct story *s = begin_with_faults(seed);
        unsigned first = (unsigned)rng_below(&s->sim.rng, NODES);
        unsigned second = seed % 3 == 0 ? (unsigned)rng_below(&s->sim.rng, NODES) : first;
        char stopping[40];
        snprintf(stopping, sizeof stopping, "%s,%s", s->nodes[first].name, s->nodes[second].name);
        struct call_result result = health(s, stopping, 0);
        const struct kho_health_report *report = &result.health;
        EXPECT_EQUAL(result.status, 0);
        unsigned unwritable = failing(s, CLIENT_PUT, "new");
        unsigned unreadable = failing(s, CLIENT_GET, "old");
        /* A get of a corrupt value repairs it if it can, which would outdate the prediction. */
        if (report->partitions_damaged > 0)
            unreadable |= failing(s, CLIENT_GET, "lost");
        EXPECT_EQUAL(report->partitions_unreadable, count(unreadable));
        EXPECT_EQUAL(report->partitions_unwritable, count(unwritable));
        EXPECT_EQUAL(report->partitions_unavailable, count(unreadable | unwritable));
        EXPECT_EQUAL(report->verdict == KHO_UNAVAILABLE, (unreadable | unwritable) != 0);

        for (unsigned i = 0; i < NODES; i++)
            if ((i == first || i == second) && s->nodes[i].up)
                node_kill(&s->nodes[i]);
        unsigned lost = failing(s, CLIENT_PUT, "last") | failing(s, CLIENT_GET, "old");
        lost |= failing(s, CLIENT_GET, "lost");
        lost &= partitions_of(s, 1u << first | 1u << second);
        EXPECT_EQUAL(report->partitions_lost_if_stopped, count(lost));
        if (first == second)
            EXPECT_EQUAL(result.node_health[first].safe_to_stop, lost == 0);
        verdicts[report->verdict]++;
        safe[lost == 0]++;
        only_unwritable += unwritable != unreadable;
        story_end(s);
    }
    assert_true(verdicts[KHO_HEALTHY] > 0 && verdicts[KHO_DEGRADED] > 0);
    assert_true(verdicts[KHO_UNAVAILABLE] > 0 && safe[0] > 0 && safe[1] > 0 && only_unwritable > 0);
}

/* Checks the report against real gets and puts, and returns it. `prefix` names new keys. */
static struct kho_health_report expect(struct story *s, enum kho_verdict verdict,
                                       const char *prefix)
{
    struct call_result result = health(s, NULL, 0);
    assert_int_equal(result.status, 0);
    assert_int_equal(result.health.verdict, verdict);
    assert_int_equal(result.health.partitions_unreadable, count(failing(s, CLIENT_GET, "old")));
    assert_int_equal(result.health.partitions_unwritable, count(failing(s, CLIENT_PUT, prefix)));
    return result.health;
}

/* A replica that has lost only values still votes, so another node may stop. One that has lost
 * versions does not. */
static void test_kinds_of_damage(void **state)
{
    (void)state;
    struct story *s = begin(1, 3);
    assert_int_equal(failing(s, CLIENT_PUT, "lost"), 0);
    story_run_ms(s, 1000);
    lose_value(s, s->nodes[1].disk);
    story_run_ms(s, 30000);
    assert_true(node_stat(&s->nodes[1], STAT_damage_markers) > 0);
    node_kill(&s->nodes[2]);
    expect(s, KHO_DEGRADED, "a");
    story_start(s, 2);
    story_run_ms(s, 5000);
    wipe(s, 1, true);
    assert_int_equal(expect(s, KHO_DEGRADED, "b").node_failures_tolerated, 0);
    node_kill(&s->nodes[2]);
    expect(s, KHO_UNAVAILABLE, "c");
    story_end(s);
}

/* If two replicas have lost the same values, the third must not stop. */
static void test_last_intact_copy(void **state)
{
    (void)state;
    struct story *s = begin(9, 3);
    assert_int_equal(failing(s, CLIENT_PUT, "lost"), 0);
    story_run_ms(s, 1000);
    for (unsigned i = 0; i < NODES - 1; i++)
        for (unsigned shard = 0; shard < SHARDS; shard++)
            lose_value(s, s->nodes[i].shards[shard].disk);
    story_run_ms(s, 30000);
    struct call_result before = health(s, "n4", 0);
    assert_false(before.node_health[4].safe_to_stop);
    assert_int_equal(before.health.partitions_lost_if_stopped, count(partitions_of(s, 1u << 4)));
    node_kill(&s->nodes[4]);
    struct kho_health_report after = health(s, NULL, 0).health;
    assert_int_equal(after.verdict, KHO_UNAVAILABLE);
    assert_int_equal(after.partitions_damaged, PARTITIONS);
    assert_int_equal(count(failing(s, CLIENT_GET, "lost")), PARTITIONS);
    story_end(s);
}

/* A node whose clock is two days behind still accepts the ballots that follow the other clocks
 * (R15.7). */
static void test_clock_behind(void **state)
{
    (void)state;
    struct story *s = begin(2, 3);
    s->nodes[1].skew_ms = -2 * DAY_MS;
    story_run_ms(s, 3000);
    expect(s, KHO_DEGRADED, "a");
    assert_true(health(s, NULL, 0).node_health[1].can_write);
    node_kill(&s->nodes[2]);
    expect(s, KHO_DEGRADED, "b");
    story_end(s);
}

/* A hung disk takes no writes. With another node down, puts fail. So do gets in a secured cluster,
 * because they cannot be audited. */
static void test_hung_disk(void **state)
{
    (void)state;
    for (int secured = 0; secured < 2; secured++) {
        struct story *s = begin_with(secured ? story_options() : story_insecure_options(), 3, 3);
        vdisk_faults(s->nodes[1].disk)->hung_until_ns = s->sim.now_ns + 300 * SIM_S;
        assert_int_equal(failing(s, CLIENT_PUT, "a"), 0);
        story_run_ms(s, 15000);
        expect(s, KHO_DEGRADED, "b");
        node_kill(&s->nodes[2]);
        assert_int_equal(expect(s, KHO_UNAVAILABLE, "c").partitions_unreadable > 0, secured);
        story_end(s);
    }
}

/* A node that missed a map change still counts, because a put relays the map to it. */
static void test_outdated_map(void **state)
{
    struct call_result a = {0};
    (void)state;
    struct story *s = begin(4, 3);
    node_kill(&s->nodes[1]);
    assert_int_equal(finish(s, &a, submit_collection_create(&a, s->admin, "c", 9000)).status, 0);
    sim_client_crash(s->client);
    sim_client_crash(s->admin);
    story_start(s, 1);
    node_kill(&s->nodes[2]);
    sim_client_start(s->client);
    sim_client_start(s->admin);
    assert_int_equal(node_stat(&s->nodes[1], STAT_epoch), SHARDS);
    expect(s, KHO_DEGRADED, "a");
    story_end(s);
}

/* A drained node that is down endangers no partition, but the cluster is not healthy. */
static void test_node_out(void **state)
{
    (void)state;
    struct story *s = begin(5, 3);
    drain(s, "n4");
    expect(s, KHO_HEALTHY, "a");
    assert_int_equal(story_repair(s, NULL), 0);
    node_kill(&s->nodes[4]);
    struct kho_health_report report = expect(s, KHO_DEGRADED, "b");
    assert_int_equal(report.partitions_short, 0);
    assert_int_equal(report.node_failures_tolerated, 1);
    story_end(s);
}

/* The call gives up on a hung node early only if the others can serve every partition. The times
 * are simulated. */
static void test_patience(void **state)
{
    (void)state;
    struct story *s = begin(6, 3);
    node_pause(&s->nodes[1], 60 * SIM_S);
    struct call_result result = health(s, NULL, 200);
    assert_int_equal(result.health.verdict, KHO_DEGRADED);
    assert_in_range(result.ended_ns - result.begun_ns, 200 * SIM_MS, 250 * SIM_MS);
    node_pause(&s->nodes[2], SIM_S);
    result = health(s, NULL, 200);
    assert_int_equal(result.health.verdict, KHO_DEGRADED);
    assert_true(result.node_health[2].can_read && !result.node_health[1].can_read);
    story_end(s);
}

/* A name that is not in the map is an error, even if it is the start of a node's name. */
static void test_unknown_node(void **state)
{
    (void)state;
    struct story *s = begin(7, 3);
    assert_int_equal(health(s, "n1,n", 0).status, -ENOENT);
    assert_int_equal(health(s, "n11", 0).status, -ENOENT);
    story_end(s);
}

/* If the map gains or loses a node while the call waits, the report describes the new map. */
static void test_map_changes(void **state)
{
    struct call_result waiting = {0}, a = {0};
    struct kho_node_change change = {.verb = KHO_NODE_REMOVE, .name = "n3"};
    (void)state;
    struct story *s = begin(8, 3);
    drain(s, "n3");
    assert_int_equal(story_repair(s, NULL), 0);
    node_pause(&s->nodes[3], 60 * SIM_S);
    assert_int_equal(submit_health(&waiting, s->admin, NULL, 20000), 0);
    assert_int_equal(finish(s, &a, submit_node_change(&a, s->admin, &change, 10000)).status, 0);
    struct call_result result = finish(s, &waiting, 0);
    assert_int_equal(result.status, 0);
    assert_int_equal(result.health.node_count, NODES - 1);
    assert_int_equal(result.health.partitions_short, 0);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_faults), cmocka_unit_test(test_kinds_of_damage),
        cmocka_unit_test(test_clock_behind),  cmocka_unit_test(test_hung_disk),
        cmocka_unit_test(test_outdated_map),  cmocka_unit_test(test_node_out),
        cmocka_unit_test(test_patience),      cmocka_unit_test(test_unknown_node),
        cmocka_unit_test(test_map_changes),   cmocka_unit_test(test_last_intact_copy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
