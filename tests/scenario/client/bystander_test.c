/* bystander_test.c: one service's overload starves neither another service nor an admin (R18).
 *
 * In the order of arrival, each of their requests would wait for several seconds. All times are
 * virtual. */
#include "tests/scenario/lib/story.h"

#include "client/lib/base/context.h"
#include "tests/sim/load/trial.h"

enum { CROWD = 160, SHORT_MS = 1000, LONG_MS = 10000 };

static struct trial *begin(const struct trial_options *options)
{
    struct trial *t = trial_create(options);
    if (!t->sim.failed)
        trial_add_bystander(t);
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

/* The admin's call must succeed within two seconds. */
static void expect_prompt(struct trial *t, struct call_result *call, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(call, t->admin, 2 * SIM_S));
    assert_int_equal(call->status, 0);
    call_result_fini(call);
    *call = (struct call_result){0};
}

/* Offers five times the capacity. Once the shards have had a few seconds to measure their disks, no
 * call of the bystander fails or is shed, and the admin can change the map. */
static void expect_no_starvation(struct trial *t)
{
    struct sim_client *bystander = &t->cluster->clients[t->bystander_puts.options.first_client];
    trial_offer(t, 500, 6);
    t->bystander_gets.counts = t->bystander_puts.counts = (struct load_counts){0};
    uint64_t shed = story_counter(bystander, "overload.shed");

    trial_offer(t, 500, 8);
    assert_true(t->load.counts.good < 8 * 2 * t->capacity);
    assert_true(t->bystander_puts.counts.good >= 4);
    assert_int_equal(t->bystander_gets.counts.failed + t->bystander_puts.counts.failed, 0);
    assert_int_equal(story_counter(bystander, "overload.shed"), shed);

    struct call_result call = {0};
    expect_prompt(t, &call, submit_status(&call, t->admin, 0));
    expect_prompt(t, &call, submit_collection_create(&call, t->admin, "new", 0));

    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    trial_destroy(t);
}

static void test_crowd_on_the_cpus(void **state)
{
    (void)state;
    expect_no_starvation(
        begin(&(struct trial_options){BOTTLENECK_CPU, LOAD_GET, CROWD, LONG_MS, 50, 1}));
}

/* The bystander also writes a batch of small records. They are not judged by the size of the
 * crowd's, so its later puts are still admitted. */
static void test_crowd_of_writers_on_the_disks(void **state)
{
    (void)state;
    struct trial *t =
        begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_PUT, CROWD, SHORT_MS, 50, 1});
    trial_offer(t, 500, 4);

    load_burst(&t->bystander_puts, 1000);
    expect_no_starvation(t);
}

/* Nothing of a tool is shed, and with its long deadline it would fill the store. */
static void test_import_on_the_disks(void **state)
{
    (void)state;
    struct trial *t = begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_PUT, 2, LONG_MS, 50, 1});
    for (uint32_t i = 0; i < t->load.options.clients; i++)
        t->cluster->clients[i].client->is_tool = true;
    for (uint32_t node = 0; node < t->cluster->options.nodes; node++)
        vnet_break_node(t->cluster->net, node);

    /* It does so once, before its first writes have shown how slow the disks are. */
    trial_offer(t, 500, 6);
    expect_no_starvation(t);
}

/* Overwrites make the shards compact, at a configured rate that is far beyond these disks. */
static void test_compaction_on_the_disks(void **state)
{
    (void)state;
    struct trial *t =
        begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_UPDATE, 4, SHORT_MS, 50, 1});
    const struct node *node = &t->cluster->nodes[0];
    for (int s = 0; s < 120 && node_stat(node, STAT_compaction_copied_bytes) < 1 << 20; s++)
        trial_offer(t, 300, 1);

    uint64_t copied = node_stat(node, STAT_compaction_copied_bytes);
    t->bystander_puts.counts = (struct load_counts){0};
    trial_offer(t, 300, 15);
    assert_true(node_stat(node, STAT_compaction_copied_bytes) > copied + (4 << 20));
    assert_int_equal(t->bystander_puts.counts.failed, 0);
    trial_destroy(t);
}

/* Listings are not shed either. */
static void test_listings_on_the_disks(void **state)
{
    (void)state;
    expect_no_starvation(
        begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_LIST, 20, LONG_MS, 50, 1}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_crowd_on_the_cpus),
        cmocka_unit_test(test_crowd_of_writers_on_the_disks),
        cmocka_unit_test(test_import_on_the_disks),
        cmocka_unit_test(test_compaction_on_the_disks),
        cmocka_unit_test(test_listings_on_the_disks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
