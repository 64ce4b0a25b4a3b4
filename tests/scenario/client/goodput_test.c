/* goodput_test.c: an overloaded cluster serves at its capacity, starves nobody, and recovers by
 * itself (R18). All times are virtual. */
#include "tests/scenario/lib/overload.h"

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

/* Each write takes the disks 70 ms, even without a queue. A node that took this for a queue would
 * leave its disk idle, and fail calls at half of the capacity. */
static void test_disks_with_long_latency(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_DISK, LOAD_PUT, 20, 5000, 100, 1});
    for (uint32_t i = 0; i < t->cluster->options.nodes; i++)
        vdisk_faults(t->cluster->nodes[i].disk)->write_delay_ns = 70 * SIM_MS;

    assert_in_range(trial_offer(t, 50, 20), 45, 55);
    assert_int_equal(t->load.counts.failed, 0);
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

/* Twenty clients have so much in flight that a round trip takes most of the deadline. They must
 * shorten that queue before their calls fail, and within one round trip. */
static void test_many_clients_beyond_the_cpus(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_CPU, LOAD_PUT, 20, LONG_MS, 30, 1});
    trial_offer(t, 500, 14);
    assert_in_range(trial_offer(t, 500, 14), 70, 110);
    expect_recovery(t);
    end(t);
}

/* The gets of five times the capacity would alone take all of it, and leave none for the puts that
 * complete the updates. */
static void test_updates_beyond_the_capacity(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_UPDATE, 4, SHORT_MS);
    expect_goodput(t, 500, 85);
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

/* No listing is shed, and the disks need most of the deadline for two from each client. So the
 * clients learn slowly, and the queues settle later than in the other trials. */
static void test_listings_beyond_the_disks(void **state)
{
    (void)state;
    struct trial *t =
        trial_create(&(struct trial_options){BOTTLENECK_DISK, LOAD_LIST, 20, SHORT_MS, 75, 1});
    trial_offer(t, 500, 10);
    expect_goodput(t, 500, 65);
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
    for (enum bottleneck bottleneck = 0; bottleneck <= BOTTLENECK_CPU; bottleneck++) {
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
        cmocka_unit_test(test_disks_with_long_latency),
        cmocka_unit_test(test_puts_beyond_the_cpus),
        cmocka_unit_test(test_surge_beyond_the_cpus),
        cmocka_unit_test(test_many_clients_beyond_the_cpus),
        cmocka_unit_test(test_updates_beyond_the_capacity),
        cmocka_unit_test(test_listings_beyond_a_limit),
        cmocka_unit_test(test_listings_beyond_the_disks),
        cmocka_unit_test(test_outcomes_are_true),
        cmocka_unit_test(test_reads_beside_throttled_writers),
        cmocka_unit_test(test_many_feeds),
        cmocka_unit_test(test_admins_get_through),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
