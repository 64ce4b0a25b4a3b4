/* slow_node_test.c: a call waits for a slow node if it cannot do without it, and its requests get
 * as much time as the node has been seen to need. */
#include "tests/scenario/lib/story.h"

enum { RECORDS = 40, DEADLINE_MS = 60000 };

/* Waits for a submitted call, and returns its status. `ret_count` may be NULL. */
static int finish(struct story *s, struct call_result *call, int rc, size_t *ret_count)
{
    assert_int_equal(rc, 0);
    assert_true(call_result_wait(call, s->client, 2 * DEADLINE_MS * SIM_MS));
    int status = call->status;
    if (ret_count != NULL)
        *ret_count = call->count;
    call_result_fini(call);
    return status;
}

/* Pauses a node as a busy machine does: connections are accepted, but get no response. */
static void starve(struct node *node, uint64_t ns)
{
    node->accepts_paused = true;
    node_pause(node, ns);
}

static struct story *begin(void)
{
    struct cluster_options options = story_options();
    options.footer_entries = 1000;
    options.shards = 1;
    struct story *s = story_begin(&options, 1);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    story_run_ms(s, 200);
    return s;
}

/* Begins a story in which node 1 cannot vote for the key "r17". */
static struct story *begin_damaged(void)
{
    struct story *s = begin();
    struct file_name name;
    uint64_t end;
    node_kill(&s->nodes[1]);
    assert_true(damage_find_log_end(s->nodes[1].disk, &name, &end));
    assert_true(damage_shorten(&s->sim, &s->sim.rng, s->nodes[1].disk, true));
    story_start(s, 1);
    assert_int_equal(story_probe(s, 1, "r17").state, WIRE_UNKNOWN);
    story_run_ms(s, 3000);
    return s;
}

/* One replica is damaged, and another one pauses for 8 s. A get waits for the paused one. */
static void test_get_with_damaged_replica(void **state)
{
    (void)state;
    struct story *s = begin_damaged();
    starve(&s->nodes[2], 8 * SIM_S);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "r17", DEADLINE_MS).status, 0);
    story_end(s);
}

/* So does a put. */
static void test_put_with_damaged_replica(void **state)
{
    (void)state;
    struct story *s = begin_damaged();
    starve(&s->nodes[2], 8 * SIM_S);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "r17", "v", NULL, DEADLINE_MS).status,
                     0);
    story_end(s);
}

/* So does a listing. */
static void test_list_with_damaged_replica(void **state)
{
    (void)state;
    struct story *s = begin_damaged();
    struct call_result call = {0};
    size_t count;
    starve(&s->nodes[2], 8 * SIM_S);
    int rc = submit_list(&call, s->client, "records", NULL, 1000, 0, DEADLINE_MS);
    assert_int_equal(finish(s, &call, rc, &count), 0);
    assert_int_equal(count, RECORDS);
    story_end(s);
}

/* So does a feed. */
static void test_feed_with_damaged_replica(void **state)
{
    (void)state;
    struct story *s = begin_damaged();
    struct call_result call = {0};
    struct kho_feed *feed;
    size_t count;
    starve(&s->nodes[2], 8 * SIM_S);
    assert_int_equal(
        client_feed_open(s->client->client, "records", NULL, (struct kho_feed_options){0}, &feed),
        0);
    assert_int_equal(finish(s, &call, submit_feed(&call, s->client, feed, DEADLINE_MS), &count), 0);
    assert_int_equal(count, 0); /* the first page is empty */
    call = (struct call_result){0};
    assert_int_equal(finish(s, &call, submit_feed(&call, s->client, feed, DEADLINE_MS), &count), 0);
    assert_true(count > 0);
    story_end(s);
}

/* A get stops waiting for a paused replica soon after that replica has died. */
static void test_slow_replica_dies(void **state)
{
    (void)state;
    struct story *s = begin_damaged();
    starve(&s->nodes[2], 600 * SIM_S);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "r17", 8000).status, KHO_EDEADLINE);
    node_kill(&s->nodes[2]);
    struct outcome o = story_read(s, s->client, CLIENT_GET, "r17", DEADLINE_MS);
    assert_int_equal(o.status, KHO_EUNAVAILABLE);
    assert_true(o.took_ms < 5000);
    story_end(s);
}

/* The cluster keeps five replicas, but the collection has three. With one of them down and another
 * paused, a put waits for the paused one. */
static void test_put_with_dead_replica(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = options.replicas = 5;
    options.partitions = 1;
    struct story *s = story_begin(&options, 1);
    struct call_result call = {0};
    struct kho_collection_info settings = {.name = "three", .replicas = 3};
    struct kho_item item = {.key = "k", .key_len = 1, .value = "v", .value_len = 1};
    int rc = submit_collection_create_with(&call, s->admin, &settings, 0);
    assert_int_equal(finish(s, &call, rc, NULL), 0);
    story_admit(s, "three");
    node_kill(&s->nodes[cluster_map_replica(&options, 0, 0)]);
    starve(&s->nodes[cluster_map_replica(&options, 0, 1)], 8 * SIM_S);
    story_await(s, &call,
                submit_records(&call, s->client, CLIENT_PUT, "three", &item, 1, DEADLINE_MS));
    assert_int_equal(call.results[0].status, 0);
    call_result_fini(&call);
    story_end(s);
}

/* Begins a story in which the nodes' caches are empty, and a read from disk takes `read_ns`. */
static struct story *begin_slow_reads(uint64_t seed, uint64_t read_ns)
{
    struct cluster_options options = story_options();
    options.footer_entries = 1; /* so that recovery does not read and cache the blocks */
    options.shards = 1;
    struct story *s = story_begin(&options, seed);
    story_fill(s, "r", 4);
    story_flush(s);
    for (unsigned i = 0; i < 3; i++) {
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), 0); /* it confirms the nodes (R16.8) */
    for (unsigned i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->read_delay_ns = read_ns;
    return s;
}

/* Listings succeed on a link that takes several seconds per response. */
static void test_list_on_slow_link(void **state)
{
    (void)state;
    struct story *s = begin();
    struct call_result call = {0};
    vnet_options(s->cluster->net)->chunk_bytes_max = 16;
    vnet_options(s->cluster->net)->delay_ns = 60 * SIM_MS;
    for (unsigned page = 0; page < 3; page++) {
        size_t count;
        int rc = submit_list(&call, s->client, "records", NULL, 1000, 0, DEADLINE_MS);
        assert_int_equal(finish(s, &call, rc, &count), 0);
        assert_int_equal(count, RECORDS);
    }
    story_end(s);
}

/* Every read from disk takes the same time, from 3 to 9 s. A scan waits 6 s for its source, so it
 * needs a single read if the disks are faster than that. Otherwise it turns to all replicas, and
 * then needs at most one read per record. */
static void test_scan_with_slow_disks(void **state)
{
    (void)state;
    const uint64_t source_timeout_ns = 6 * SIM_S, network_ns = SIM_S / 2;
    for (uint64_t seed = 1; seed <= 24; seed++) {
        uint64_t read_ns = (2875 + 250 * seed) * SIM_MS;
        struct story *s = begin_slow_reads(seed, read_ns);
        struct kho_scan *scan;
        size_t records = 0;
        uint64_t began_ns = s->sim.now_ns;
        assert_int_equal(client_scan_open(s->client->client, "records", 0, &scan), 0);
        for (bool done = false; !done;) {
            struct call_result call = {0};
            story_await(s, &call, submit_scan(&call, s->client, scan, DEADLINE_MS));
            assert_int_equal(call.status, 0);
            records += call.count;
            done = call.list_done;
            call_result_fini(&call);
        }
        assert_int_equal(records, 4);
        uint64_t bound_ns =
            read_ns < source_timeout_ns ? read_ns : source_timeout_ns + records * read_ns;
        assert_in_range(s->sim.now_ns - began_ns, read_ns, bound_ns + network_ns);
        story_end(s);
    }
}

static int create_collection(struct story *s)
{
    struct call_result call = {0};
    return finish(s, &call, submit_collection_create(&call, s->admin, "more", DEADLINE_MS), NULL);
}

/* A map update succeeds although the authority's disk takes 12 s to store the map. */
static void test_update_with_slow_disk(void **state)
{
    (void)state;
    struct story *s = begin();
    struct node *authority = &s->nodes[client_map(s->client->client)->authority];
    vdisk_faults(authority->disk)->hung_until_ns = s->sim.now_ns + 12 * SIM_S;
    assert_int_equal(create_collection(s), 0);
    story_end(s);
}

/* A map update waits for an authority that pauses for 12 s, but not for one that is dead. */
static void test_update_with_paused_authority(void **state)
{
    (void)state;
    struct story *s = begin();
    starve(&s->nodes[client_map(s->client->client)->authority], 12 * SIM_S);
    assert_int_equal(create_collection(s), 0);
    story_end(s);

    s = begin();
    uint64_t began_ns = s->sim.now_ns;
    node_kill(&s->nodes[client_map(s->client->client)->authority]);
    assert_int_equal(create_collection(s), KHO_EAUTHORITYUNREACHABLE);
    assert_true(s->sim.now_ns - began_ns < 8 * SIM_S);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_get_with_damaged_replica),
        cmocka_unit_test(test_put_with_damaged_replica),
        cmocka_unit_test(test_list_with_damaged_replica),
        cmocka_unit_test(test_feed_with_damaged_replica),
        cmocka_unit_test(test_slow_replica_dies),
        cmocka_unit_test(test_put_with_dead_replica),
        cmocka_unit_test(test_list_on_slow_link),
        cmocka_unit_test(test_scan_with_slow_disks),
        cmocka_unit_test(test_update_with_slow_disk),
        cmocka_unit_test(test_update_with_paused_authority),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
