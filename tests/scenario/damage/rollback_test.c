/* rollback_test.c: a node of a secured cluster returns to a snapshot (R16). It revives no purged
 * deletion and causes no stale read. */
#include "tests/scenario/lib/story.h"

enum { AUTHORITY = 0, NODES = 3, RECORDS = 20, SCRUB_MS = 2000 };

static struct sim_client *admin_of(struct story *s)
{
    return s->client;
}

static struct story *begin_with(uint32_t standbys)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    options.nodes = NODES + standbys;
    options.standbys = standbys;
    options.shards = 2;
    options.tombstone_ms = 1000;
    options.scrub_ms = SCRUB_MS;
    options.segment_bytes = 1 << 20;
    struct story *s = story_begin(&options, 16);
    story_fill(s, "r", RECORDS);
    story_put(s, "a", "old");
    story_flush(s);
    assert_int_equal(story_repair(s, NULL), 0);
    return s;
}

static struct story *begin(void)
{
    return begin_with(0);
}

static void start(struct story *s, unsigned node)
{
    story_start(s, node);
    story_run_ms(s, 5000); /* the clients reconnect */
}

/* Lets the node continue on a copy of its data directory. The original is the snapshot. */
static void take_snapshot(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    node_dir_clone(&s->nodes[node], &s->nodes[node]);
    start(s, node);
}

static void roll_back(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    node_dir_restore(&s->nodes[node]);
    start(s, node);
}

/* New clients know nothing about the nodes' logs, and retain no writes. */
static void restart_clients(struct story *s)
{
    for (uint32_t i = 0; i < s->cluster->client_count; i++) {
        sim_client_crash(&s->cluster->clients[i]);
        sim_client_start(&s->cluster->clients[i]);
    }
}

static uint64_t epoch_of(struct story *s, unsigned node)
{
    return shard_map(s->nodes[node].shards[0].shard)->epoch;
}

static int status_of(struct story *s, struct call_result *result)
{
    assert_true(call_result_wait(result, admin_of(s), 120 * SIM_S));
    int status = result->status;
    call_result_fini(result);
    return status;
}

static int accept_loss(struct story *s)
{
    struct call_result result = {0};
    const struct kho_repair_options options = {.accept_loss = 1};
    assert_int_equal(submit_repair_with(&result, admin_of(s), &options), 0);
    return status_of(s, &result);
}

static int create_collection(struct story *s, const char *name, unsigned replicas)
{
    struct call_result result = {0};
    const struct kho_collection_info info = {.name = name, .replicas = replicas, .separator = -1};
    assert_int_equal(submit_collection_create_with(&result, admin_of(s), &info, 10000), 0);
    return status_of(s, &result);
}

static void delete_and_purge(struct story *s)
{
    struct kho_repair_result repaired;
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "a", NULL, NULL, 0).status, 0);
    story_run_ms(s, 20000);
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_int_equal(repaired.tombstones_purged, 1);
}

/* Whichever node returns to a state before a purge, it is refused until it is reinitialised. */
static void test_purged_deletion_stays(void **state)
{
    (void)state;
    for (unsigned node = 0; node < NODES; node++) {
        struct story *s = begin();
        struct call_result readmit = {0};
        take_snapshot(s, node);
        delete_and_purge(s);
        restart_clients(s);
        roll_back(s, node);
        assert_int_equal(story_repair(s, NULL), KHO_EROLLEDBACK);
        assert_int_equal(accept_loss(s), KHO_EROLLEDBACK); /* nothing is lost */
        story_expect(s, "a", NULL);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_put(s, "b", "new");

        node_power_cut(&s->nodes[node]);
        restart_clients(s);
        start(s, node);
        assert_int_equal(story_repair(s, NULL), KHO_EROLLEDBACK);
        assert_int_equal(node_stat(&s->nodes[node], STAT_records), RECORDS + 1);

        node_kill(&s->nodes[node]);
        node_wipe(&s->nodes[node]);
        start(s, node);
        assert_int_equal(submit_readmit(&readmit, admin_of(s), s->nodes[node].name, 10000), 0);
        assert_int_equal(status_of(s, &readmit), 0);
        assert_int_equal(story_repair(s, NULL), 0);
        story_expect_verified(s);
        story_expect(s, "a", NULL);
        story_end(s);
    }
}

/* A node is salvaged for a collection with one replica. That revives nothing in the others, and
 * the node replaces its files, which may hold erased values of any collection. */
static void test_salvage(void **state)
{
    (void)state;
    struct story *s = begin();
    assert_int_equal(create_collection(s, "single", 1), 0);
    take_snapshot(s, 2);
    delete_and_purge(s);
    roll_back(s, 2);
    assert_int_equal(story_repair(s, NULL), KHO_EOVERLAP);
    struct file_name segment;
    uint64_t end;
    uint8_t byte;
    assert_true(damage_find_log_end(s->nodes[2].disk, &segment, &end));
    assert_int_equal(accept_loss(s), 0);
    story_run_ms(s, 5000);
    assert_int_equal(vdisk_peek(s->nodes[2].disk, segment, 0, &byte, 1), -1);
    story_expect_verified(s);
    node_kill(&s->nodes[0]);
    story_expect(s, "a", NULL);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_end(s);
}

/* A rolled-back authority commits no map alone, because that could replace the others' map. */
static void test_authority_alone(void **state)
{
    (void)state;
    struct story *s = begin();
    take_snapshot(s, AUTHORITY);
    uint64_t epoch = epoch_of(s, AUTHORITY);
    assert_int_equal(create_collection(s, "later", 0), 0);
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    restart_clients(s);
    roll_back(s, AUTHORITY);
    for (char name[] = "a"; name[0] <= 'c'; name[0]++)
        assert_int_equal(create_collection(s, name, 0), KHO_EUNAVAILABLE);
    assert_int_equal(epoch_of(s, AUTHORITY), epoch);
    start(s, 1);
    start(s, 2);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(create_collection(s, "later", 1), KHO_ECOLLECTIONEXISTS);
    story_end(s);
}

/* An empty node knows no map, so adding one gives a lone authority no majority (R16.7). */
static void test_added_node_backs_nothing(void **state)
{
    (void)state;
    struct story *s = begin_with(1);
    char address[32];
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    const struct kho_node_change add = {.verb = KHO_NODE_ADD, .name = "n3", .address = address};
    uint64_t epoch = epoch_of(s, AUTHORITY);
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    story_run_ms(s, 5000);
    assert_int_equal(story_change(s, add), KHO_EUNAVAILABLE);
    assert_int_equal(epoch_of(s, AUTHORITY), epoch);
    start(s, 1);
    assert_int_equal(story_change(s, add), 0);
    story_end(s);
}

/* A lost majority is readmitted one node at a time, although the first change has no majority. */
static void test_lost_majority_is_rebuilt(void **state)
{
    (void)state;
    struct story *s = begin();
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    for (unsigned node = 1; node < NODES; node++) {
        node_wipe(&s->nodes[node]);
        start(s, node);
        assert_int_equal(story_readmit(s, s->nodes[node].name), 0);
    }
    assert_int_equal(accept_loss(s), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_end(s);
}

/* With a node that was away, it commits maps until its epoch is the highest. The third node refuses
 * them while they lack the witness that it knows. */
static void test_authority_forks(void **state)
{
    (void)state;
    struct story *s = begin();
    take_snapshot(s, AUTHORITY);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    uint64_t epoch = epoch_of(s, 1);
    node_kill(&s->nodes[1]);
    restart_clients(s);
    roll_back(s, AUTHORITY);
    start(s, 2);
    for (char name[] = "a"; name[0] <= 'c'; name[0]++)
        assert_int_equal(create_collection(s, name, 0), 0);
    assert_true(epoch_of(s, AUTHORITY) > epoch);
    start(s, 1);
    assert_int_equal(create_collection(s, "d", 0), 0);
    assert_int_equal(epoch_of(s, 1), epoch);
    story_end(s);
}

/* A write that one node has missed survives another's return to a state before that outage. */
static void test_outage_is_witnessed(void **state)
{
    (void)state;
    struct story *s = begin();
    take_snapshot(s, 2);
    node_kill(&s->nodes[1]);
    story_put(s, "a", "new");
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    node_kill(&s->nodes[2]);
    restart_clients(s);
    roll_back(s, 2);
    start(s, 1);
    story_expect(s, "a", "new");
    assert_int_equal(story_repair(s, NULL), KHO_EROLLEDBACK);
    story_end(s);
}

/* An admin that knew the longer log records a rollback on the node, even without the authority. */
static void test_admin_reports(void **state)
{
    (void)state;
    struct story *s = begin();
    take_snapshot(s, 2);
    assert_int_equal(create_collection(s, "later", 0), 0);
    uint64_t epoch = epoch_of(s, 2);
    node_kill(&s->nodes[AUTHORITY]);
    for (unsigned i = 0; i < 5; i++)
        story_put(s, "a", "new");
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    roll_back(s, 2);
    restart_clients(s);
    node_power_cut(&s->nodes[2]);
    start(s, 2);
    assert_int_equal(story_probe(s, 2, "a").state, WIRE_UNKNOWN);
    start(s, AUTHORITY);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(epoch_of(s, 2), epoch + 2); /* a new witness, after the lost writes (R2) */
    node_kill(&s->nodes[1]);
    story_expect(s, "a", "new");
    story_end(s);
}

/* A service refuses the shorter log too, but cannot take the replica away from the others. */
static void test_service_cannot_report(void **state)
{
    (void)state;
    struct story *s = begin();
    take_snapshot(s, 2);
    static struct fake_crypto service;
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "registry", 0);
    story_grant(s, "registry", 1, KHO_RIGHT_READ | KHO_RIGHT_WRITE);
    sim_client_restart_as(s->client, &service.crypto);
    for (unsigned i = 0; i < 5; i++)
        story_put(s, "a", "new");
    story_flush(s);
    roll_back(s, 2);
    assert_int_equal(node_stat(&s->nodes[2], STAT_damage_markers), 0);
    node_kill(&s->nodes[1]);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "a", 0).status, KHO_EUNAVAILABLE);

    /* It does not refuse the node forever if no admin has seen the rollback. */
    struct sim_client *admin = story_add_admin(s);
    struct call_result repair = {0};
    start(s, 1);
    for (unsigned i = 0; i < 30; i++)
        assert_int_equal(story_write(s, admin, CLIENT_PUT, "a", "newer", NULL, 0).status, 0);
    s->cluster->wall_ms += KHO_WITNESS_INTERVAL_MS;
    assert_int_equal(story_finish(s, &repair, submit_repair(&repair, admin, NULL)), 0);
    story_expect(s, "a", "newer");
    node_kill(&s->nodes[1]);
    story_run_ms(s, 10000);
    story_expect(s, "a", "newer");
    story_end(s);
}

/* Returns a story in which node 2 has a snapshot that lacks the newest value of "a". */
static struct story *begin_with_recent_snapshot(void)
{
    struct story *s = begin();
    take_snapshot(s, 2);
    for (unsigned i = 0; i < 5; i++)
        story_put(s, "a", "new");
    story_flush(s);
    return s;
}

/* Like roll_back(), but the snapshot remains. */
static void roll_back_to_copy(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    node_dir_restore(&s->nodes[node]);
    take_snapshot(s, node);
}

/* A second return removes the marker of the first, so the admin reports it again. */
static void test_reverted_twice(void **state)
{
    (void)state;
    struct story *s = begin_with_recent_snapshot();
    for (unsigned i = 0; i < 3; i++) {
        roll_back_to_copy(s, 2);
        assert_int_equal(story_probe(s, 2, "a").state, WIRE_UNKNOWN);
    }
    story_end(s);
}

/* Any admin's repair advances the witness after a report, even if it cannot clear the marker. */
static void test_report_is_witnessed(void **state)
{
    (void)state;
    struct story *s = begin();
    node_kill(&s->nodes[1]);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    take_snapshot(s, 2);
    for (unsigned i = 0; i < 5; i++)
        story_put(s, "a", "new");
    roll_back_to_copy(s, 2);
    restart_clients(s);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    node_kill(&s->nodes[2]);
    restart_clients(s);
    roll_back(s, 2);
    start(s, 1);
    assert_int_equal(story_repair(s, NULL), KHO_EROLLEDBACK);
    story_expect(s, "a", "new");
    story_end(s);
}

/* Another client's writes make the log longer than it was, before the admin can reconnect. */
static void test_new_writes_hide_nothing(void **state)
{
    (void)state;
    struct story *s = begin_with_recent_snapshot();
    uint64_t sequence = node_stat(&s->nodes[2], STAT_durable_sequence);
    vnet_block(s->cluster->net, admin_of(s)->index, 2, true, true);
    roll_back(s, 2);
    struct sim_client *other = story_add_admin(s);
    for (unsigned i = 0; i < 30; i++)
        assert_int_equal(story_write(s, other, CLIENT_PUT, "a", "newer", NULL, 0).status, 0);
    assert_true(node_stat(&s->nodes[2], STAT_durable_sequence) > sequence);
    assert_int_equal(node_stat(&s->nodes[2], STAT_damage_markers), 0);
    vnet_heal(s->cluster->net);
    story_run_ms(s, 10000);
    assert_int_equal(story_probe(s, 2, "a").state, WIRE_UNKNOWN);
    story_end(s);
}

/* Returns by how many epochs two repairs, with a restart of the admin, raise the map. */
static uint64_t epochs_of_repairs(struct story *s, int status)
{
    uint64_t before = epoch_of(s, AUTHORITY);
    assert_int_equal(story_repair(s, NULL), status);
    restart_clients(s);
    assert_int_equal(story_repair(s, NULL), status);
    return epoch_of(s, AUTHORITY) - before;
}

/* The witnesses advance hourly, when a node fails and when it returns, and at no other time. */
static void test_schedule(void **state)
{
    (void)state;
    struct story *s = begin();
    uint64_t configured_ms = client_map(admin_of(s)->client)->configured_ms;
    assert_int_equal(epochs_of_repairs(s, 0), 0);
    s->cluster->wall_ms += KHO_WITNESS_INTERVAL_MS;
    assert_int_equal(epochs_of_repairs(s, 0), 2);
    node_kill(&s->nodes[1]);
    assert_int_equal(epochs_of_repairs(s, KHO_EUNAVAILABLE), 2);
    start(s, 1);
    assert_int_equal(epochs_of_repairs(s, 0), 2);
    assert_int_equal(client_map(admin_of(s)->client)->configured_ms, configured_ms);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_purged_deletion_stays),
        cmocka_unit_test(test_salvage),
        cmocka_unit_test(test_authority_alone),
        cmocka_unit_test(test_added_node_backs_nothing),
        cmocka_unit_test(test_lost_majority_is_rebuilt),
        cmocka_unit_test(test_authority_forks),
        cmocka_unit_test(test_outage_is_witnessed),
        cmocka_unit_test(test_admin_reports),
        cmocka_unit_test(test_service_cannot_report),
        cmocka_unit_test(test_reverted_twice),
        cmocka_unit_test(test_report_is_witnessed),
        cmocka_unit_test(test_new_writes_hide_nothing),
        cmocka_unit_test(test_schedule),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
