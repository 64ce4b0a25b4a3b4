/* writer_test.c: writers keep their rate beside a consumer, beside each other, and if their callers
 * cancel (R18). All times are virtual. */
#include "tests/scenario/lib/overload.h"

enum { PACK_LEN = 32 << 10, LARGE_LEN = 1 << 20 };

static struct trial *begin_shaped(struct trial_options options, struct trial_shape shape)
{
    struct trial *t = trial_create_shaped(&options, shape);
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

/* --- Beside a consumer ------------------------------------------------------------------------ */

/* A writer saturates its link for `seconds` while a consumer follows it. It gets nine tenths of the
 * capacity, and sends at most a tenth more than three copies of each value. */
static void expect_consumer_to_be_free(struct trial *t, uint32_t workers, uint32_t seconds)
{
    trial_add_consumer(t);
    load_run(&t->load, 0, SIM_S);
    uint64_t sent = vnet_uplink_bytes(t->cluster->net);

    load_set_workers(&t->load, workers);
    assert_in_range(trial_offer(t, 0, seconds), 90, 110);
    load_set_workers(&t->load, 0);
    cluster_run(t->cluster, 10 * SIM_S);

    uint64_t needed = t->load.counts.good * 3 * t->load.options.value_len;
    assert_int_equal(t->load.counts.failed, 0);
    assert_in_range(vnet_uplink_bytes(t->cluster->net) - sent, needed, needed * 11 / 10);
    assert_true(t->consumer.records >= t->load.counts.good);
    end(t);
}

static void test_appends_beside_a_consumer(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LINK, LOAD_APPEND, 1, LONG_MS, 100, 1};
    expect_consumer_to_be_free(begin_shaped(options, (struct trial_shape){.value_len = PACK_LEN}),
                               256, 12);
}

/* Other traffic takes two thirds of the link in every other second, so the delay keeps changing.
 * The writer repeats at most a twentieth of its bytes. */
static void test_varying_link_beside_a_consumer(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LINK, LOAD_PUT, 1, LONG_MS, 100, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){.value_len = PACK_LEN});
    struct vnet_options *net = vnet_options(t->cluster->net);
    uint64_t mean_bytes_per_s = net->uplink_bytes_per_s, good = 0;
    trial_add_consumer(t);
    load_run(&t->load, 0, SIM_S);
    uint64_t sent = vnet_uplink_bytes(t->cluster->net);

    load_set_workers(&t->load, 256);
    for (uint32_t s = 0; s < 20; s++) {
        net->uplink_bytes_per_s = mean_bytes_per_s * (s % 2 == 0 ? 3 : 1) / 2;
        good += load_run(&t->load, 0, SIM_S).good;
    }

    /* What was queued in a slow second keeps that rate, so the mean rate is out of reach. */
    sent = vnet_uplink_bytes(t->cluster->net) - sent;
    assert_in_range(good * 3 * PACK_LEN * 100 / sent, 95, 100);
    assert_in_range(good, 20 * 85, 20 * 100);
    end(t);
}

/* TCP shares a link unequally, so one connection can fall far behind the two that form the quorum.
 * Its replica still accepts the writes, which would otherwise all be rewritten. */
static void test_lagging_connection_beside_a_consumer(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LINK, LOAD_APPEND, 1, LONG_MS, 100, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){.value_len = PACK_LEN});
    vnet_options(t->cluster->net)->window_bytes = 16 << 20; /* the delay does not limit the rate */
    trial_add_consumer(t);
    load_set_workers(&t->load, 48);
    load_run(&t->load, 0, 3 * SIM_S);

    for (uint32_t step = 0; step < 30; step++) {
        vnet_options(t->cluster->net)->uplink_lag_ns += 50 * SIM_MS;
        load_run(&t->load, 0, 200 * SIM_MS);
    }
    load_run(&t->load, 0, 4 * SIM_S);

    uint64_t rewrites = sum_of_clients(t, "cas.rewrites");
    assert_in_range(trial_offer(t, 0, 8), 90, 110);
    assert_in_range(sum_of_clients(t, "cas.rewrites") - rewrites, 0, t->load.counts.good / 50);
    assert_int_equal(sum_of_clients(t, "writes_abandoned"), 0);
    end(t);
}

/* Each value needs half a second, which is too long for the fence even without a queue. */
static void test_large_puts_beside_a_consumer(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LINK, LOAD_PUT, 1, LONG_MS, 2, 1};
    expect_consumer_to_be_free(begin_shaped(options, (struct trial_shape){.value_len = LARGE_LEN}),
                               8, 30);
}

/* So are the two round trips of a put on a long link. */
static void test_long_link_beside_a_consumer(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LINK, LOAD_PUT, 1, LONG_MS);
    vnet_options(t->cluster->net)->distance_ns = 80 * SIM_MS;
    load_run(&t->load, 1, 65 * SIM_S); /* the client forgets how short the link was */
    expect_consumer_to_be_free(t, 256, 30);
}

/* At 70 % of the link, the source pauses for 1.5 s, and then delivers what it has held back. */
static void test_backlog_drains_beside_a_consumer(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LINK, LOAD_APPEND, 1, LONG_MS);
    trial_add_consumer(t);
    trial_offer(t, 70, 2);
    load_run(&t->load, 0, 1500 * SIM_MS);

    load_burst(&t->load, CAPACITY * 70 / 100 * 3 / 2);
    trial_offer(t, 70, 6);
    assert_int_equal(t->load.counts.failed, 0);
    assert_in_range(t->load.in_flight, 0, 10);
    end(t);
}

/* --- Beside each other ------------------------------------------------------------------------ */

/* Twelve clients keep three calls in flight each. The bottleneck allows `capacity` per second. */
static void expect_bulk_load_to_fit(enum bottleneck bottleneck, uint32_t capacity,
                                    struct trial_shape shape)
{
    struct trial *t =
        begin_shaped((struct trial_options){bottleneck, LOAD_PUT, 12, LONG_MS, capacity, 1}, shape);
    load_set_workers(&t->load, 3);
    assert_in_range(trial_offer(t, 0, 25), 80, 130);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

static void test_bulk_load_on_slow_disks(void **state)
{
    (void)state;
    expect_bulk_load_to_fit(BOTTLENECK_DISK, 6,
                            (struct trial_shape){.batch = 32, .value_len = 8000});
}

static void test_bulk_load_under_a_limit(void **state)
{
    (void)state;
    expect_bulk_load_to_fit(BOTTLENECK_LIMIT, 9, (struct trial_shape){.batch = 256});
}

/* The calls in flight need 5 s. They have so many ballots that a replica now and then forgets a
 * promise, and refuses the write. The other two suffice, however long their queues are. Rarely, the
 * table of promises confuses two keys, and one ballot is drawn again before its proposal. */
static void test_bulk_load_repeats_no_ballot(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        const struct trial_options options = {BOTTLENECK_LIMIT, LOAD_PUT, 12, LONG_MS, 7, seed};
        struct trial *t = begin_shaped(options, (struct trial_shape){.batch = 256});
        uint64_t retries = sum_of_clients(t, "cas.retries");

        load_set_workers(&t->load, 3);
        assert_in_range(trial_offer(t, 0, 40), 80, 130);
        assert_int_equal(t->load.counts.failed, 0);
        assert_in_range(sum_of_clients(t, "cas.retries") - retries, 0, 1);

        /* A waiting batch does not get the others shed, which would repeat each record often. */
        assert_in_range(sum_of_clients(t, "overload.shed"), 0, 40 * 7 * 256);
        end(t);
    }
}

/* Fifty clients keep single calls in flight, which need a fifth or a third of the deadline. The
 * shards shed most of them at first, but no client starves. */
static void test_many_workers_under_a_limit(void **state)
{
    (void)state;
    for (enum load_kind kind = LOAD_GET; kind <= LOAD_PUT; kind++) {
        const struct trial_options options = {BOTTLENECK_LIMIT, kind, 50, LONG_MS, 150, 1};
        struct trial *t = begin_shaped(options, (struct trial_shape){0});
        load_set_workers(&t->load, kind == LOAD_GET ? 6 : 10);
        assert_in_range(trial_offer(t, 0, 30), 90, 110);
        assert_int_equal(t->load.counts.failed, 0);
        end(t);
    }
}

/* The puts in flight need half of the deadline. Each turn is short, but the clients whose frames
 * happen to be larger must not get more of the limit than the others. */
static void test_many_workers_get_equal_shares(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LIMIT, LOAD_PUT, 50, LONG_MS, 150, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){0});
    load_set_workers(&t->load, 15);
    assert_in_range(trial_offer(t, 0, 50), 90, 110);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

/* The puts in flight need up to half of the deadline. Clients whose windows have shrunk at the
 * start must still get their share of the disk. */
static void test_many_workers_on_slow_disks(void **state)
{
    (void)state;
    const struct {
        uint32_t clients, workers;
    } shapes[] = {{20, 25}, {20, 38}, {32, 23}};

    for (size_t i = 0; i < sizeof shapes / sizeof shapes[0]; i++) {
        const struct trial_options options = {BOTTLENECK_DISK, LOAD_PUT, shapes[i].clients,
                                              LONG_MS,         150,      1};
        struct trial *t = begin_shaped(options, (struct trial_shape){0});
        load_set_workers(&t->load, shapes[i].workers);
        assert_in_range(trial_offer(t, 0, 50), 80, 110);
        assert_int_equal(t->load.counts.failed, 0);
        end(t);
    }
}

/* One client has written for minutes while the disk was idle. That does not count against it when
 * eleven others begin a bulk load. */
static void test_old_writer_keeps_its_share(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_DISK, LOAD_PUT, 12, LONG_MS, 6, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){.batch = 32, .value_len = 8000});
    t->load.options.clients = 1;
    load_run(&t->load, 1, 120 * SIM_S);

    t->load.options.clients = 12;
    load_set_workers(&t->load, 3);
    assert_in_range(trial_offer(t, 0, 25), 80, 130);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

/* So many clients write that a round of turns at the disk would take most of their deadline. */
static void test_too_many_writers_for_turns(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_DISK, LOAD_PUT, 200, SHORT_MS, 150, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){0});
    trial_offer(t, 500, 11);
    assert_in_range(trial_offer(t, 500, 11), 80, 110);
    end(t);
}

/* --- Large calls and stalls ------------------------------------------------------------------- */

static void expect_goodput_of_large_calls(struct trial *t)
{
    expect_goodput(t, 500, 80);
    end(t);
}

/* A batch is of use only as a whole, so newer ones must not overtake its rest. */
static void test_surge_of_batches(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_LIMIT, LOAD_PUT, 4, LONG_MS, 5, 1};
    expect_goodput_of_large_calls(begin_shaped(options, (struct trial_shape){.batch = 256}));
}

static void test_surge_of_large_puts(void **state)
{
    (void)state;
    const struct trial_options options = {BOTTLENECK_DISK, LOAD_PUT, 4, LONG_MS, 2, 1};
    expect_goodput_of_large_calls(
        begin_shaped(options, (struct trial_shape){.value_len = LARGE_LEN}));
}

/* All disks stall for 1.2 s, at deadlines of 250 ms and on a link that needs a large window. Hardly
 * more calls fail than have begun during the stall. */
static void test_stall_with_short_deadlines(void **state)
{
    (void)state;
    enum { PER_S = 1200, STALL_MS = 1200 };
    const struct trial_options options = {BOTTLENECK_DISK, LOAD_PUT, 2, 250, 4000, 1};
    struct trial *t = begin_shaped(options, (struct trial_shape){.value_len = 100});
    vnet_options(t->cluster->net)->distance_ns = 10 * SIM_MS;
    load_run(&t->load, PER_S, 2 * SIM_S);

    for (uint32_t i = 0; i < 3; i++)
        vdisk_faults(t->cluster->nodes[i].disk)->hung_until_ns = t->sim.now_ns + STALL_MS * SIM_MS;
    assert_in_range(load_run(&t->load, PER_S, 5 * SIM_S).failed, 1, PER_S * STALL_MS / 1000);
    end(t);
}

/* --- When callers leave ----------------------------------------------------------------------- */

static void expect_goodput_with_cancellation(enum bottleneck bottleneck, enum load_kind kind)
{
    struct trial *t = begin_shaped((struct trial_options){bottleneck, kind, 4, LONG_MS, 50, 1},
                                   (struct trial_shape){.cancel_ms = SHORT_MS});
    trial_offer(t, 500, 10);
    assert_in_range(trial_offer(t, 500, 6), 80, 110);
    expect_recovery(t);
    end(t);
}

static void test_callers_cancel(void **state)
{
    (void)state;
    expect_goodput_with_cancellation(BOTTLENECK_LIMIT, LOAD_PUT);
    expect_goodput_with_cancellation(BOTTLENECK_CPU, LOAD_GET);
    expect_goodput_with_cancellation(BOTTLENECK_LIMIT, LOAD_LIST);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_appends_beside_a_consumer),
        cmocka_unit_test(test_varying_link_beside_a_consumer),
        cmocka_unit_test(test_lagging_connection_beside_a_consumer),
        cmocka_unit_test(test_large_puts_beside_a_consumer),
        cmocka_unit_test(test_long_link_beside_a_consumer),
        cmocka_unit_test(test_backlog_drains_beside_a_consumer),
        cmocka_unit_test(test_bulk_load_on_slow_disks),
        cmocka_unit_test(test_bulk_load_under_a_limit),
        cmocka_unit_test(test_bulk_load_repeats_no_ballot),
        cmocka_unit_test(test_many_workers_under_a_limit),
        cmocka_unit_test(test_many_workers_get_equal_shares),
        cmocka_unit_test(test_many_workers_on_slow_disks),
        cmocka_unit_test(test_old_writer_keeps_its_share),
        cmocka_unit_test(test_too_many_writers_for_turns),
        cmocka_unit_test(test_surge_of_batches),
        cmocka_unit_test(test_surge_of_large_puts),
        cmocka_unit_test(test_stall_with_short_deadlines),
        cmocka_unit_test(test_callers_cancel),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
