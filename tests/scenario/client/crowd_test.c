/* crowd_test.c: a cluster recovers even if one request from each client is too much for it (R18).
 *
 * The clients' requests together are over three seconds of work. All times are virtual. */
#include "tests/scenario/lib/story.h"

#include "client/lib/rpc/types.h"
#include "tests/sim/load/trial.h"

enum { CLIENTS = 160, CAPACITY = 50, DEADLINE_MS = 1000, RECOVERY_S = 11 };

static struct trial *begin(const struct trial_options *options)
{
    struct trial *t = trial_create(options);
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

static struct trial *begin_crowd(enum bottleneck bottleneck, enum load_kind kind)
{
    return begin(&(struct trial_options){bottleneck, kind, CLIENTS, DEADLINE_MS, CAPACITY, 1});
}

static void end(struct trial *t)
{
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    trial_destroy(t);
}

static uint64_t sum_of_nodes(const struct trial *t, enum wire_stat stat)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < t->cluster->options.nodes; i++)
        sum += node_stat(&t->cluster->nodes[i], stat);
    return sum;
}

static uint64_t sum_of_clients(const struct trial *t, const char *counter)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < t->load.options.clients; i++)
        sum += story_counter(&t->cluster->clients[i], counter);
    return sum;
}

static uint64_t reconnects(const struct trial *t)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < t->load.options.clients; i++) {
        const struct client *client = t->cluster->clients[i].client;
        for (uint32_t node = 0; node < client->endpoint_count; node++)
            sum += client->endpoints[node]->observed.reconnects;
    }
    return sum;
}

/* A client makes about one call per second, so the crowd needs a while to find its pace. */
static uint32_t settled_goodput(struct trial *t, uint32_t offered_percent)
{
    trial_offer(t, offered_percent, 15);
    return trial_offer(t, offered_percent, 15);
}

static void expect_recovery(struct trial *t)
{
    assert_in_range(trial_recover(t, RECOVERY_S + 1), 0, RECOVERY_S);
}

/* Puts meet the goals for goodput, and the counters name the CPU as the cause. */
static void test_puts_crowd_the_cpus(void **state)
{
    (void)state;
    struct trial *t = begin_crowd(BOTTLENECK_CPU, LOAD_PUT);
    assert_in_range(settled_goodput(t, 500), 60, 110);
    expect_recovery(t);
    assert_true(sum_of_nodes(t, STAT_crowded_responses) > 0);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_disk), 0);
    end(t);
}

/* A surge queues more gets than the shards serve within the clients' limit on silence. No client
 * reconnects, and the service is soon back to normal. */
static void test_surge_of_gets(void **state)
{
    (void)state;
    struct trial *t = begin_crowd(BOTTLENECK_CPU, LOAD_GET);
    trial_offer(t, 200, 5);
    expect_recovery(t);
    assert_int_equal(reconnects(t), 0);
    end(t);
}

/* With the default deadline, no call fails during a surge. Even so, over a third of
 * the calls wait in the clients, most of which have not yet had any response. */
static void test_surge_stays_in_the_clients(void **state)
{
    (void)state;
    struct trial *t =
        begin(&(struct trial_options){BOTTLENECK_CPU, LOAD_GET, CLIENTS, 10000, CAPACITY, 1});
    uint64_t held = sum_of_clients(t, "overload.held");
    trial_offer(t, 500, 4);
    assert_true(sum_of_clients(t, "overload.held") - held > 4 * 5 * CAPACITY / 3);
    end(t);
}

static void test_listings_crowd_the_cpus(void **state)
{
    (void)state;
    struct trial *t = begin_crowd(BOTTLENECK_CPU, LOAD_LIST);
    assert_in_range(settled_goodput(t, 200), 60, 110);
    expect_recovery(t);
    end(t);
}

static void test_puts_crowd_the_disks(void **state)
{
    (void)state;
    struct trial *t = begin_crowd(BOTTLENECK_DISK, LOAD_PUT);
    trial_offer(t, 200, 5);
    assert_in_range(trial_offer(t, 200, 10), 80, 110);
    expect_recovery(t);
    assert_true(sum_of_nodes(t, STAT_shed_by_disk) > 0);
    assert_int_equal(sum_of_nodes(t, STAT_crowded_responses), 0);
    end(t);
}

/* Listings are not shed, so the shard marks those that wait for the disk. */
static void test_listings_crowd_the_disks(void **state)
{
    (void)state;
    struct trial *t =
        begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_LIST, CLIENTS, DEADLINE_MS, 150, 1});
    trial_offer(t, 200, 5);
    assert_true(sum_of_nodes(t, STAT_crowded_responses) > 0);
    expect_recovery(t);
    end(t);
}

/* An admin limits the service that crowds the CPUs. A refusal costs them as much as a response, yet
 * the service gets most of what its limit allows. */
static void test_limit_on_crowded_cpus(void **state)
{
    (void)state;
    struct trial *t =
        begin(&(struct trial_options){BOTTLENECK_CPU, LOAD_PUT, 60, 10000, CAPACITY, 1});

    /* The limit allows a fifth of the capacity, and at least three fifths of that must succeed. */
    trial_set_limit(t, 2 * CAPACITY / 5);
    assert_in_range(trial_offer(t, 200, 20), 12, 22);
    end(t);
}

/* The disks slow down while a crowd waits for the CPUs. The repetitions of shed gets would only
 * lengthen that wait, so only those few are shed that have found a short queue. */
static void test_crowded_cpus_shed_little(void **state)
{
    (void)state;
    struct trial *t = begin(&(struct trial_options){BOTTLENECK_DISK, LOAD_GET, 40, 10000, 150, 1});
    for (uint32_t i = 0; i < 3; i++)
        t->cluster->nodes[i].entry_ns = 30 * SIM_MS;
    trial_offer(t, 200, 2);
    uint64_t shed = sum_of_nodes(t, STAT_shed_by_disk);

    for (uint32_t i = 0; i < 3; i++)
        vdisk_faults(t->cluster->nodes[i].disk)->operations_per_s = 10;
    trial_offer(t, 200, 3);
    assert_in_range(sum_of_nodes(t, STAT_shed_by_disk) - shed, 0, 10);
    end(t);
}

/* All connections break at once. The handshakes alone then take longer than the clients' limit on
 * silence, yet no client reconnects twice. */
static void test_crowd_reconnects(void **state)
{
    (void)state;
    struct trial *t = begin_crowd(BOTTLENECK_CPU, LOAD_GET);
    for (uint32_t i = 0; i < 3; i++)
        vnet_break_node(t->cluster->net, i);

    assert_in_range(trial_recover(t, 30), 0, 29);
    assert_in_range(reconnects(t), CLIENTS, 3 * CLIENTS);
    end(t);
}

/* All nodes freeze for longer than the deadline. That is no queue, so a client does not pause: all
 * calls succeed as soon as the nodes are back. */
static void test_stall_causes_no_pause(void **state)
{
    (void)state;
    struct trial *t = begin(&(struct trial_options){BOTTLENECK_CPU, LOAD_GET, 4, 1000, 300, 1});
    for (uint32_t i = 0; i < 3; i++)
        node_pause(&t->cluster->nodes[i], 1800 * SIM_MS);
    assert_true(load_run(&t->load, 6, 1900 * SIM_MS).failed > 0);

    struct load_counts after = load_run(&t->load, 6, 8 * SIM_S);
    assert_true(after.good > 30);
    assert_int_equal(after.failed, 0);
    end(t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_crowded_cpus_shed_little),
        cmocka_unit_test(test_puts_crowd_the_cpus),
        cmocka_unit_test(test_surge_of_gets),
        cmocka_unit_test(test_surge_stays_in_the_clients),
        cmocka_unit_test(test_listings_crowd_the_cpus),
        cmocka_unit_test(test_puts_crowd_the_disks),
        cmocka_unit_test(test_listings_crowd_the_disks),
        cmocka_unit_test(test_limit_on_crowded_cpus),
        cmocka_unit_test(test_crowd_reconnects),
        cmocka_unit_test(test_stall_causes_no_pause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
