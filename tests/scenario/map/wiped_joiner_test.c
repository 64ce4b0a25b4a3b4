/* wiped_joiner_test.c: a joining node loses its files after a repair has
 * copied the records to it (R2, R5). Each partition has one replica, so no other hides a loss. */
#include "tests/scenario/lib/story.h"

#include "client/admin/repair/repair_state.h"

enum { RECORDS = 40, JOINER = 3 };

struct reads {
    unsigned found, damaged, absent;
};

/* Fills a secured cluster of three nodes, and adds a fourth node. */
static struct story *begin(void)
{
    struct cluster_options options = story_options();
    char address[32];
    options.nodes = 4;
    options.standbys = 1;
    options.clients = 2;
    options.replicas = 1;
    options.partitions = 16;
    struct story *s = story_begin(&options, 21);
    story_fill(s, "r", RECORDS);
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    const struct kho_node_change wanted = {.verb = KHO_NODE_ADD, .name = "n3", .address = address};
    assert_int_equal(story_change(s, wanted), 0);
    return s;
}

static enum repair_phase phase_of(struct sim_client *admin, const struct call_result *result)
{
    QUEUE_FOREACH (link, &admin->client->calls) {
        struct call *call = KHO_CONTAINER_OF(link, struct call, link);
        if (call->done.call == result->call)
            return KHO_CONTAINER_OF(call, struct repair, call)->phase;
    }
    return REPAIR_ENDED;
}

static void run_until(struct story *s, struct sim_client *admin, const struct call_result *result,
                      enum repair_phase phase, bool in_phase)
{
    while ((phase_of(admin, result) == phase) != in_phase) {
        assert_int_not_equal(phase_of(admin, result), REPAIR_ENDED);
        cluster_run(s->cluster, 1000);
    }
}

static void block(struct story *s, struct sim_client *admin, bool blocked)
{
    for (unsigned node = 0; node <= JOINER; node++)
        vnet_block(s->cluster->net, admin->index, node, true, blocked);
}

/* Empties the joining node's shard while the repair's requests are delayed. It refuses to start. */
static void wipe_joiner(struct story *s, struct sim_client *admin)
{
    block(s, admin, true);
    node_kill(&s->nodes[JOINER]);
    vdisk_wipe(s->nodes[JOINER].shards[0].disk);
    node_start(&s->nodes[JOINER]);
    assert_false(node_wait_serving(&s->nodes[JOINER], SIM_S));
    block(s, admin, false);
}

static void readmit_joiner(struct story *s)
{
    story_wipe(s, JOINER);
    story_restart_client(s);
    sim_client_restart_as(s->admin, s->admin->crypto);
    assert_int_equal(story_readmit(s, "n3"), 0);
}

/* Wipes the joining node when a repair enters `phase`, or leaves it if `in_phase` is false. Reads
 * all records after the rebalance. */
static struct reads wipe_at(enum repair_phase phase, bool in_phase)
{
    struct story *s = begin();
    struct sim_client *admin = &s->cluster->clients[1];
    struct call_result repair = {0};
    struct reads reads = {0};
    sim_client_restart_as(admin, &s->cluster->admin.crypto);
    assert_int_equal(submit_repair(&repair, admin, NULL), 0);
    run_until(s, admin, &repair, phase, true);
    run_until(s, admin, &repair, phase, in_phase);
    wipe_joiner(s, admin);
    assert_true(call_result_wait(&repair, admin, 120 * SIM_S));
    call_result_fini(&repair);
    readmit_joiner(s);
    (void)story_repair(s, NULL);
    assert_int_equal(client_map(s->admin->client)->partitions_rebalancing, 0);
    for (unsigned i = 0; i < RECORDS; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        int status = story_read(s, s->client, CLIENT_GET, key, 10000).status;
        reads.found += status == 0;
        reads.damaged += status == KHO_EDAMAGED;
        reads.absent += status == KHO_ENOTFOUND;
    }
    story_end(s);
    return reads;
}

/* The repair notices the loss before it drops the old replicas, and copies the records again. */
static void test_wiped_after_the_copy(void **state)
{
    (void)state;
    assert_int_equal(wipe_at(REPAIR_FENCE, true).found, RECORDS);
    assert_int_equal(wipe_at(REPAIR_FENCE, false).found, RECORDS);
}

/* The map that drops the old replicas is already on its way, so the records are lost, as if the
 * disk had failed a moment later. The node must report that, and not deny that they existed. */
static void test_wiped_during_the_finish(void **state)
{
    (void)state;
    struct reads reads = wipe_at(REPAIR_FINISH, true);
    assert_int_equal(reads.absent, 0);
    assert_true(reads.damaged > 0);
    assert_int_equal(reads.found + reads.damaged, RECORDS);
}

/* The joining node merely restarts after the pass that has proved it complete. If it takes long,
 * the next pass skips it. The same repair proves it again, and finishes the rebalance. */
static void test_restarted_after_the_proof(void **state)
{
    (void)state;
    for (int skipped = 0; skipped < 2; skipped++) {
        struct story *s = begin();
        struct sim_client *admin = &s->cluster->clients[1];
        struct call_result repair = {0};
        sim_client_restart_as(admin, &s->cluster->admin.crypto);
        assert_int_equal(submit_repair(&repair, admin, NULL), 0);
        run_until(s, admin, &repair, REPAIR_FENCE, true);
        run_until(s, admin, &repair, REPAIR_PUSH, true);
        node_kill(&s->nodes[JOINER]);

        /* The pause lets the admin reconnect to the joining node before that pass has ended. */
        if (skipped) {
            run_until(s, admin, &repair, REPAIR_PUSH, false);
            node_pause(&s->nodes[0], SIM_S);
        }
        story_start(s, JOINER);
        assert_int_equal(story_finish(s, &repair, 0), 0);
        assert_int_equal(client_map(admin->client)->partitions_rebalancing, 0);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_wiped_after_the_copy),
        cmocka_unit_test(test_wiped_during_the_finish),
        cmocka_unit_test(test_restarted_after_the_proof),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
