/* goodput_test.c: an overloaded cluster serves at its capacity, starves nobody, and recovers by
 * itself (R18). All times are virtual. */
#include "tests/scenario/lib/story.h"

#include "tests/sim/load/trial.h"

enum { CAPACITY = 150, SHORT_MS = 1000, LONG_MS = 10000, RECOVERY_S = 10 };

static struct trial *begin(enum bottleneck bottleneck, enum load_kind kind, uint32_t clients,
                           uint32_t deadline_ms)
{
    struct trial *t =
        trial_create(&(struct trial_options){bottleneck, kind, clients, deadline_ms, CAPACITY, 1});
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

static void end(struct trial *t)
{
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    trial_destroy(t);
}

static void expect_recovery(struct trial *t)
{
    uint32_t limit_s = t->load.options.deadline_ms / 1000 + RECOVERY_S;
    assert_in_range(trial_recover(t, limit_s + 1), 0, limit_s);
}

/* Overloads the cluster, checks the goodput once the queues have settled, and ends the overload. */
static void expect_goodput(struct trial *t, uint32_t offered_percent, uint32_t least_percent)
{
    uint32_t period_s = 4 + t->load.options.deadline_ms / 1000;
    trial_offer(t, offered_percent, period_s);
    assert_in_range(trial_offer(t, offered_percent, period_s), least_percent, 110);
    expect_recovery(t);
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

static int finish(struct sim_client *sim_client, struct call_result *call, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(call, sim_client, 60 * SIM_S));
    int status = call->status;
    call_result_fini(call);
    return status;
}

/* --- Goodput ---------------------------------------------------------------------------------- */

/* Twenty clients put twice, and then five times, as much as their rate limit allows. The counters
 * name the limit as the cause. */
static void test_puts_beyond_a_limit(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 20, SHORT_MS);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_limit), 0);
    assert_int_equal(sum_of_clients(t, "overload.held"), 0);

    expect_goodput(t, 200, 80);
    expect_goodput(t, 500, 60);
    assert_true(sum_of_nodes(t, STAT_shed_by_limit) > 0);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_disk), 0);
    assert_true(sum_of_clients(t, "overload.held") > 0);
    assert_true(sum_of_clients(t, "overload.shed") > 0);
    end(t);
}

/* With the default deadline, the backlog in the clients is ten times as long. */
static void test_gets_beyond_a_limit(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_GET, 4, LONG_MS);
    expect_goodput(t, 200, 80);
    end(t);
}

/* One call per client is already too much, so only the nodes can keep their queues short. */
static void test_many_clients_beyond_a_limit(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 200, SHORT_MS);
    expect_goodput(t, 500, 60);
    end(t);
}

static void test_many_clients_beyond_the_disks(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, 200, SHORT_MS);
    expect_goodput(t, 500, 60);
    assert_true(sum_of_nodes(t, STAT_shed_by_disk) > 0);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_limit), 0);
    end(t);
}

/* A node sheds nothing for its CPU, so only the clients can keep that queue short. */
static void test_puts_beyond_the_cpus(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_PUT, 4, SHORT_MS);
    expect_goodput(t, 200, 80);
    expect_goodput(t, 500, 60);
    assert_int_equal(sum_of_clients(t, "overload.shed"), 0);
    end(t);
}

/* With a long deadline, a client must react before its first call times out. The nodes would
 * otherwise have work for several times that deadline. */
static void test_surge_beyond_the_cpus(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_CPU, LOAD_PUT, 4, LONG_MS, 30, 1});
    assert_in_range(trial_offer(t, 500, 25), 60, 110);
    expect_recovery(t);
    end(t);
}

/* The gets of five times the capacity would alone take all of it, and leave none for the puts that
 * complete the updates. */
static void test_updates_beyond_the_capacity(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_UPDATE, 4, SHORT_MS);
    expect_goodput(t, 500, 60);
    end(t);
}

static void test_listings_beyond_a_limit(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_LIMIT, LOAD_LIST, 4, SHORT_MS, 50, 1});
    expect_goodput(t, 200, 80);
    end(t);
}

/* --- Recovery and hedging --------------------------------------------------------------------- */

/* A loss leaves a window room for one request. Each prompt success then adds half of one, and the
 * limit ends after five seconds in which it has held nothing back. */
static void test_window_reopens(void **state)
{
    (void)state;
    struct congestion_window window = {0};
    congestion_window_note_loss(&window, 1, 10 * SIM_S);
    assert_true(congestion_window_full(&window, 1, 10 * SIM_S));

    for (int i = 0; i < 20; i++)
        congestion_window_note_success(&window, 1, SIM_MS, SIM_S, 11 * SIM_S);
    assert_false(congestion_window_full(&window, 10, 11 * SIM_S));
    assert_true(congestion_window_full(&window, 11, 11 * SIM_S));
    assert_false(congestion_window_full(&window, 1000, 15 * SIM_S));
}

/* Once calls time out, a held one needs half of its time to start. */
static void test_hopeless_calls(void **state)
{
    (void)state;
    assert_false(held_is_hopeless(10 * SIM_S, 10 * SIM_S, 5 * SIM_S));
    assert_true(held_is_hopeless(10 * SIM_S, 10 * SIM_S, 5 * SIM_S + 1));
}

/* A client writes one key ten times per second, so a surge leaves a queue of late writes for that
 * key. The queue drains afterwards, although each write has little time left when its turn comes.
 */
static void test_busy_key_recovers(void **state)
{
    (void)state;
    enum { PER_S = 10, SURGE = 4 * PER_S, RECOVERED = SURGE + 4 * PER_S, PUTS = RECOVERED + PER_S };
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 1, SHORT_MS);
    struct sim_client *writer = &t->cluster->clients[0];
    struct call_result *puts = calloc(PUTS, sizeof *puts);
    const struct kho_item item = {.key = "busy", .key_len = 4};
    assert_non_null(puts);

    for (uint32_t i = 0; i < PUTS; i++) {
        assert_int_equal(
            submit_records(&puts[i], writer, CLIENT_PUT, "records", &item, 1, SHORT_MS), 0);
        load_run(&t->load, i < SURGE ? 5 * CAPACITY : CAPACITY / 2, SIM_S / PER_S);
    }

    for (uint32_t i = 0; i < PUTS; i++) {
        assert_true(call_result_wait(&puts[i], writer, 60 * SIM_S));
        if (i >= RECOVERED)
            assert_int_equal(puts[i].results[0].status, 0);
        call_result_fini(&puts[i]);
    }
    end(t);
    free(puts);
}

/* At 60 % load, all disks stall for 3 s, and later a node freezes for 5 s. */
static void test_recovery_from_stalls(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, 20, LONG_MS);
    for (uint32_t i = 0; i < 3; i++)
        vdisk_faults(t->cluster->nodes[i].disk)->hung_until_ns = t->sim.now_ns + 3 * SIM_S;
    trial_offer(t, 60, 3);
    expect_recovery(t);

    node_pause(&t->cluster->nodes[1], 5 * SIM_S);
    trial_offer(t, 60, 5);
    assert_int_equal(t->load.counts.failed, 0);
    expect_recovery(t);
    end(t);
}

/* All disks stall twice within a few seconds, and are prompt in between. That is no standing queue,
 * so no put is shed. */
static void test_short_stalls_shed_nothing(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_PUT, 4, LONG_MS);
    load_run(&t->load, 0, 6 * SIM_S);
    uint64_t shed = sum_of_nodes(t, STAT_shed_by_disk);

    for (int stall = 0; stall < 2; stall++) {
        trial_offer(t, 15, 2);
        for (uint32_t i = 0; i < 3; i++)
            vdisk_faults(t->cluster->nodes[i].disk)->hung_until_ns = t->sim.now_ns + 400 * SIM_MS;
    }

    trial_offer(t, 15, 2);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_disk), shed);
    end(t);
}

/* If every round trip takes longer than hedge_ms, no read is hedged. A node that then hangs still
 * fails no read. */
static void test_slow_link(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_GET, 1, SHORT_MS);
    vnet_options(t->cluster->net)->distance_ns = 60 * SIM_MS;
    trial_offer(t, 5, 3);

    uint64_t hedges = sum_of_clients(t, "hedges");
    trial_offer(t, 5, 5);
    assert_true(t->load.counts.good > 20);
    assert_int_equal(sum_of_clients(t, "hedges"), hedges);

    node_pause(&t->cluster->nodes[0], 60 * SIM_S);
    trial_offer(t, 5, 5);
    assert_int_equal(t->load.counts.failed, 0);
    assert_true(sum_of_clients(t, "hedges") > hedges);
    end(t);
}

/* --- Bursts and bulk jobs --------------------------------------------------------------------- */

/* At 60 % load, a burst arrives within a second, and takes `work_s` to work off. No call fails,
 * although new ones keep arriving for longer than the deadline until the backlog is gone. */
static void expect_burst_to_fit(struct trial *t, uint32_t work_s)
{
    for (int tenth = 0; tenth < 10; tenth++) {
        load_burst(&t->load, work_s * t->capacity / 10);
        assert_int_equal(load_run(&t->load, t->capacity * 6 / 10, SIM_S / 10).failed, 0);
    }
    trial_offer(t, 60, 20);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

static void test_burst_within_its_deadline(void **state)
{
    (void)state;
    expect_burst_to_fit(begin(BOTTLENECK_LIMIT, LOAD_PUT, 20, LONG_MS), 7);
    expect_burst_to_fit(begin(BOTTLENECK_CPU, LOAD_PUT, 20, LONG_MS), 7);
    expect_burst_to_fit(
        trial_create(&(struct trial_options){BOTTLENECK_DISK, LOAD_PUT, 4, LONG_MS, 50, 1}), 7);

    /* The disks also write the audit log, and serve the readers less evenly. */
    expect_burst_to_fit(begin(BOTTLENECK_DISK, LOAD_GET, 20, LONG_MS), 5);
}

/* Six seconds of reads arrive at the same moment, before any response has shown how slow the disks
 * are. If they were hedged, the work would no longer fit. */
static void test_sudden_burst_of_reads(void **state)
{
    (void)state;
    for (uint32_t clients = 4; clients <= 20; clients += 16) {
        struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, clients, LONG_MS);
        load_run(&t->load, 0, SIM_S);
        load_burst(&t->load, 6 * CAPACITY);
        trial_offer(t, 60, 16);
        assert_int_equal(t->load.counts.failed, 0);
        end(t);
    }
}

/* An import keeps four batches in flight, each of which takes over a second of the rate limit. All
 * its records are stored, at nearly the full rate. */
static void test_bulk_job_completes(void **state)
{
    (void)state;
    enum { BATCH = 200, IN_FLIGHT = 4, BATCHES = 16 };
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 1, LONG_MS);
    struct sim_client *importer = &t->cluster->clients[0];
    struct call_result calls[IN_FLIGHT] = {0};
    load_run(&t->load, 0, SIM_S);
    uint64_t began_ns = t->sim.now_ns;

    for (uint32_t batch = 0; batch < BATCHES + IN_FLIGHT; batch++) {
        struct call_result *call = &calls[batch % IN_FLIGHT];
        if (batch >= IN_FLIGHT) {
            assert_true(call_result_wait(call, importer, 60 * SIM_S));
            for (uint32_t i = 0; i < BATCH; i++)
                assert_int_equal(call->results[i].status, 0);
            call_result_fini(call);
        }

        uint32_t keys[BATCH];
        struct kho_item items[BATCH];
        for (uint32_t i = 0; i < BATCH; i++) {
            keys[i] = batch * BATCH + i;
            items[i] = (struct kho_item){.key = &keys[i], .key_len = sizeof keys[i]};
        }
        if (batch < BATCHES)
            assert_int_equal(submit_records(call, importer, CLIENT_PUT, "records", items, BATCH, 0),
                             0);
    }
    assert_true(t->sim.now_ns - began_ns < BATCHES * BATCH * SIM_S / CAPACITY * 11 / 10);
    end(t);
}

/* --- Outcomes --------------------------------------------------------------------------------- */

enum { OUTCOMES_MAX = 8192, NO_OUTCOME = 0xFF };

static void note_outcome(void *arg, uint32_t key, const struct kho_result *result)
{
    uint8_t *outcomes = arg;
    assert_true(key < OUTCOMES_MAX);
    outcomes[key] = (uint8_t)result->outcome;
}

/* Puts are shed, held and timed out at every stage, while connections break. Each that is reported
 * as applied can be read afterwards, and none that is reported as not applied. */
static void test_outcomes_are_true(void **state)
{
    (void)state;
    static uint8_t outcomes[OUTCOMES_MAX];
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 20, 300);
    memset(outcomes, NO_OUTCOME, sizeof outcomes);
    t->load.options.on_put = note_outcome;
    t->load.options.arg = outcomes;
    for (uint32_t second = 0; second < 4; second++) {
        trial_offer(t, 400, 1);
        vnet_break_node(t->cluster->net, second % 3);
    }
    load_run(&t->load, 0, 3 * SIM_S);

    uint32_t counts[3] = {0};
    for (uint32_t number = 0; number < OUTCOMES_MAX; number++) {
        if (outcomes[number] == NO_OUTCOME)
            continue;
        char key[LOAD_KEY_SIZE];
        load_key(number, key);
        struct kho_item item = {.key = key, .key_len = strlen(key)};
        struct call_result stat = {0};
        assert_int_equal(submit_records(&stat, t->admin, CLIENT_STAT, "records", &item, 1, 0), 0);
        assert_true(call_result_wait(&stat, t->admin, 60 * SIM_S));
        if (outcomes[number] != KHO_IN_DOUBT)
            assert_int_equal(stat.results[0].status,
                             outcomes[number] == KHO_APPLIED ? 0 : KHO_ENOTFOUND);
        counts[outcomes[number]]++;
        call_result_fini(&stat);
    }
    assert_true(counts[KHO_APPLIED] > 100 && counts[KHO_NOT_APPLIED] > 1000);
    assert_true(counts[KHO_IN_DOUBT] > 0);
    end(t);
}

/* --- Nobody starves --------------------------------------------------------------------------- */

/* Four clients with eight threads each write at the service's rate limit. Another client of the
 * service lists and gets twice per second, and no call of any of them fails. */
static void test_reads_beside_throttled_writers(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_LIMIT, LOAD_LIST, 6, LONG_MS, 24, 1});
    struct load writers, getter;
    load_run(&t->load, 0, SIM_S);
    load_init(&writers, t->cluster,
              &(struct load_options){.kind = LOAD_PUT,
                                     .first_client = 2,
                                     .clients = 4,
                                     .deadline_ms = LONG_MS,
                                     .calls_max = 32});
    load_init(&getter, t->cluster,
              &(struct load_options){
                  .kind = LOAD_GET, .first_client = 1, .clients = 1, .deadline_ms = LONG_MS});
    load_set_rate(&writers, 2000);
    load_set_rate(&getter, 2);

    t->load.options.clients = 1;
    struct load_counts listings = load_run(&t->load, 2, 12 * SIM_S);
    assert_true(listings.good >= 18 && getter.counts.good >= 18);
    assert_int_equal(listings.failed + getter.counts.failed + writers.counts.failed, 0);

    /* The limit is 408 operations per second, and a put takes two. */
    assert_in_range(writers.counts.good, 12 * 150, 13 * 204);
    end(t);
}

struct reader {
    struct sim_client *sim_client;
    struct kho_feed *feed;
    struct call_result page;
    uint64_t records, failed_pages;
    bool done;
};

static void read_next_page(struct call_result *page, void *arg)
{
    struct reader *reader = arg;
    reader->records += page->count;
    reader->failed_pages += page->status != 0;
    reader->done = page->crashed || (page->status == 0 && page->list_done);
    call_result_fini(page);
    *page = (struct call_result){.on_done = read_next_page, .arg = reader};
    if (!reader->done)
        assert_int_equal(submit_feed(page, reader->sim_client, reader->feed, 0), 0);
}

/* Returns how many records this many feeds read in 40 s under one rate limit. No page may fail. */
static uint64_t records_of_feeds(uint32_t count)
{
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_LIMIT, LOAD_GET, count, LONG_MS, 90, 1});
    struct reader *readers = calloc(count, sizeof *readers);
    assert_true(readers != NULL && !t->sim.failed);
    load_run(&t->load, 0, SIM_S);
    for (uint32_t i = 0; i < count; i++) {
        readers[i].sim_client = &t->cluster->clients[i];
        assert_int_equal(client_feed_open(readers[i].sim_client->client, "records", NULL,
                                          (struct kho_feed_options){0}, &readers[i].feed),
                         0);
        read_next_page(&readers[i].page, &readers[i]);
    }
    cluster_run(t->cluster, 40 * SIM_S);

    uint64_t records = 0;
    for (uint32_t i = 0; i < count; i++) {
        assert_int_equal(readers[i].failed_pages, 0);
        records += readers[i].records;
    }
    end(t);
    free(readers);
    return records;
}

/* Thirty-two feeds that share a rate limit read about as much as two. */
static void test_many_feeds(void **state)
{
    (void)state;
    uint64_t of_two = records_of_feeds(2), of_many = records_of_feeds(32);
    assert_true(of_two > 1000);
    assert_true(of_many > of_two * 6 / 10);
}

/* During a fivefold overload of any kind, an admin gets the status, changes the map and reads. */
static void test_admins_get_through(void **state)
{
    (void)state;
    for (enum bottleneck bottleneck = 0; bottleneck < BOTTLENECKS; bottleneck++) {
        struct trial *t = begin(bottleneck, LOAD_GET, 20, SHORT_MS);
        struct sim_client *admin = t->admin;
        struct call_result call = {0};
        const struct kho_item item = {.key = "g0/0", .key_len = 4};
        trial_offer(t, 500, 3);

        assert_int_equal(submit_status(&call, admin, 0), 0);
        assert_true(call_result_wait(&call, admin, 2 * SIM_S));
        for (size_t i = 0; i < 3; i++)
            assert_int_equal(call.nodes[i].status, 0);
        call_result_fini(&call);

        assert_int_equal(finish(admin, &call, submit_collection_create(&call, admin, "new", 0)), 0);

        assert_int_equal(submit_records(&call, admin, CLIENT_GET, "records", &item, 1, 0), 0);
        assert_true(call_result_wait(&call, admin, 2 * SIM_S));
        assert_int_equal(call.results[0].status, 0);
        assert_int_equal(story_counter(admin, "overload.shed"), 0);
        call_result_fini(&call);
        end(t);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_puts_beyond_a_limit),
        cmocka_unit_test(test_gets_beyond_a_limit),
        cmocka_unit_test(test_many_clients_beyond_a_limit),
        cmocka_unit_test(test_many_clients_beyond_the_disks),
        cmocka_unit_test(test_puts_beyond_the_cpus),
        cmocka_unit_test(test_surge_beyond_the_cpus),
        cmocka_unit_test(test_updates_beyond_the_capacity),
        cmocka_unit_test(test_listings_beyond_a_limit),
        cmocka_unit_test(test_window_reopens),
        cmocka_unit_test(test_hopeless_calls),
        cmocka_unit_test(test_busy_key_recovers),
        cmocka_unit_test(test_recovery_from_stalls),
        cmocka_unit_test(test_short_stalls_shed_nothing),
        cmocka_unit_test(test_slow_link),
        cmocka_unit_test(test_burst_within_its_deadline),
        cmocka_unit_test(test_sudden_burst_of_reads),
        cmocka_unit_test(test_bulk_job_completes),
        cmocka_unit_test(test_outcomes_are_true),
        cmocka_unit_test(test_reads_beside_throttled_writers),
        cmocka_unit_test(test_many_feeds),
        cmocka_unit_test(test_admins_get_through),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
