/* contention_test.c: clients that compete for a key, up to 63 at once (R8). */
#include "tests/scenario/cas/cas_story.h"

enum { CLIENTS = 63, WRITES_PER_CLIENT = 8, WRITES = CLIENTS * WRITES_PER_CLIENT };

struct race;

struct racer {
    struct race *race;
    unsigned client, left;
    unsigned begun_at; /* the race's `applied` when this racer last succeeded */
    struct call_result call;
};

struct race {
    struct story *story;
    void (*next)(struct racer *racer); /* starts the racer's next write */
    unsigned applied, in_doubt;
    unsigned passed_max; /* the most writes that have passed a waiting racer */
    struct racer racers[CLIENTS];
};

static void racer_submit(struct racer *racer, enum client_verb verb, struct kho_item item,
                         void (*on_done)(struct call_result *, void *))
{
    racer->call = (struct call_result){.on_done = on_done, .arg = racer};
    assert_int_equal(submit_records(&racer->call, client_of(racer->race->story, racer->client),
                                    verb, "records", &item, 1, 0),
                     0);
}

static void racer_wrote(struct call_result *call, void *arg)
{
    struct racer *racer = arg;
    int status = call->results[0].status;
    call_result_fini(call);
    if (status != 0 && status != KHO_ECHANGED)
        assert_int_equal(status, KHO_EUNDECIDABLE);
    racer->race->applied += status == 0;
    racer->race->in_doubt += status == KHO_EUNDECIDABLE;
    racer->left -= status != KHO_ECHANGED;
    racer->race->passed_max =
        (unsigned)kho_max(racer->race->passed_max, racer->race->applied - racer->begun_at);
    if (status != KHO_ECHANGED)
        racer->begun_at = racer->race->applied;
    if (racer->left > 0)
        racer->race->next(racer);
}

static void racer_read(struct call_result *call, void *arg)
{
    char text[16] = "";
    assert_int_equal(call->results[0].status, 0);
    memcpy(text, call->results[0].value, kho_min(call->results[0].value_len, sizeof text - 1));
    snprintf(text, sizeof text, "%lu", strtoul(text, NULL, 10) + 1);
    struct kho_item item = item_if(text, KHO_IF_VERSION, call->results[0].version);
    call_result_fini(call);
    racer_submit(arg, CLIENT_PUT, item, racer_wrote);
}

static void racer_increment(struct racer *racer)
{
    racer_submit(racer, CLIENT_GET, item_of(NULL), racer_read);
}

static void racer_put(struct racer *racer)
{
    racer_submit(racer, CLIENT_PUT, item_of("any"), racer_wrote);
}

/* Runs a race with two or three nodes up. Returns the value that the key has afterwards. */
static unsigned long race_run(struct race *race, unsigned nodes_up)
{
    struct story *s = race->story = cas_begin(3, CLIENTS);
    story_put(s, "k", "0");
    if (nodes_up == 2)
        node_kill(&s->nodes[2]);
    for (unsigned i = 0; i < CLIENTS; i++) {
        race->racers[i] = (struct racer){.race = race, .client = i, .left = WRITES_PER_CLIENT};
        race->next(&race->racers[i]);
    }
    assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
    assert_int_equal(race->applied + race->in_doubt, WRITES);
    assert_true(race->in_doubt <= WRITES / 100);
    assert_in_range(race->passed_max, 0, 4 * CLIENTS);
    struct outcome last = story_read(s, s->client, CLIENT_GET, "k", 0);
    story_end(s);
    return strtoul((const char *)last.value, NULL, 10);
}

/* Every client finishes its increments of one counter, and none is lost. */
static void test_counter(void **state)
{
    static struct race race;
    (void)state;
    for (unsigned nodes_up = 2; nodes_up <= 3; nodes_up++) {
        race = (struct race){.next = racer_increment};
        unsigned long counter = race_run(&race, nodes_up);
        assert_in_range(counter, race.applied, race.applied + race.in_doubt);
    }
}

/* Plain puts of one key all finish, and hardly any stays in doubt. */
static void test_plain_puts(void **state)
{
    static struct race race;
    (void)state;
    for (unsigned nodes_up = 2; nodes_up <= 3; nodes_up++) {
        race = (struct race){.next = racer_put};
        race_run(&race, nodes_up);
    }
}

/* Creates a secured cluster at this round trip. Its clients are services with the default
 * options, which have not connected yet. */
static struct story *distant_begin(unsigned clients, unsigned round_trip_ms)
{
    struct cluster_options options = story_options();
    options.clients = clients;
    options.deadline_ms = CLIENT_DEADLINE_MS;
    options.hedge_ms = CLIENT_HEDGE_MS;
    options.net.connections_max = 128;
    struct story *s = story_begin(&options, 7);
    vnet_options(s->cluster->net)->distance_ns = round_trip_ms * SIM_MS / 2;
    return s;
}

/* None of 24 writers of one key reaches its deadline, and under 1 % of
 * their 1,008 writes stay in doubt. */
static void distant_race(unsigned round_trip_ms)
{
    enum { WRITERS = 24, WRITES_EACH = 42 };
    static struct race race;
    race = (struct race){.next = racer_put};
    struct story *s = race.story = distant_begin(WRITERS, round_trip_ms);
    for (unsigned i = 0; i < WRITERS; i++) {
        race.racers[i] = (struct racer){.race = &race, .client = i, .left = WRITES_EACH};
        racer_put(&race.racers[i]);
    }
    assert_true(call_results_wait_all(s->cluster, round_trip_ms * 4 * SIM_S));
    assert_int_equal(race.applied + race.in_doubt, WRITERS * WRITES_EACH);
    assert_in_range(race.in_doubt, 0, 9);
    assert_in_range(race.passed_max, 0, 3 * WRITERS);
    story_end(s);
}

/* Writers take turns between two sites, and also if the link or the machines are much slower. */
static void test_distant_writers(void **state)
{
    (void)state;
    distant_race(30);
    distant_race(80);
}

/* One client loses no ballot to itself. Its gets, a token and a batch with duplicates all meet a
 * write in doubt, and at most one of them rewrites it. */
static void test_one_client_takes_turns(void **state)
{
    enum { GETS = 24 };
    (void)state;
    for (unsigned with_writes = 0; with_writes < 2; with_writes++) {
        struct call_result gets[GETS] = {0}, batch = {0};
        struct story *s = cas_begin(3, 2);
        story_put(s, "k", "old");
        struct kho_item item = item_of("lone"), key = item_of(NULL);
        struct kho_result lone = leave_in_doubt(s, 1, item, N0);
        item.token = &lone.token;
        const struct kho_item writes[] = {
            item, item_of("first"),
            item_if("second", KHO_IF_NEWER, (struct kho_version){counter_in(s, 9000), 0}),
            item_of("third")};
        node_kill(&s->nodes[2]);
        story_run_ms(s, 3000);
        vnet_options(s->cluster->net)->distance_ns = 15 * SIM_MS;
        uint64_t retries = observed(s, 0)->cas_retries;
        for (unsigned i = 0; i < GETS; i++)
            assert_int_equal(
                submit_records(&gets[i], s->client, CLIENT_GET, "records", &key, 1, 500), 0);
        if (with_writes)
            assert_int_equal(submit_records(&batch, s->client, CLIENT_PUT, "records", writes,
                                            KHO_COUNT_OF(writes), 0),
                             0);
        assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
        for (unsigned i = 0; i < GETS; i++)
            assert_int_equal(result_of(s, 0, &gets[i]).status, 0);
        for (size_t i = 0; i < batch.count; i++)
            assert_int_equal(batch.results[i].status, 0);
        call_result_fini(&batch);
        assert_int_equal(observed(s, 0)->cas_retries, retries);
        assert_int_equal(observed(s, 0)->cas_rewrites, 1);
        story_expect(s, "k", with_writes ? "third" : "lone");
        story_end(s);
    }
}

/* Exactly one client creates a key, and the others learn its version. */
static void test_one_creator(void **state)
{
    static struct call_result calls[CLIENTS];
    (void)state;
    struct story *s = cas_begin(3, CLIENTS);
    for (unsigned round = 0; round < 5; round++) {
        unsigned winners = 0;
        for (unsigned i = 0; i < CLIENTS; i++)
            write_begin(s, i, item_if_absent("mine"), 0, &calls[i]);
        assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
        struct kho_version created = expect_get(s, 0, ALL_NODES, "mine");
        for (unsigned i = 0; i < CLIENTS; i++) {
            struct kho_result result = result_of(s, i, &calls[i]);
            assert_true(result.status == 0 || result.status == KHO_ECHANGED);
            expect_version(result.version, created);
            winners += result.status == 0;
        }
        assert_int_equal(winners, 1);
        expect_result(write_item(s, 0, item_of(NULL)), 0, KHO_APPLIED);
    }
    story_end(s);
}

/* Returns a put of a new key whose replicas are the node `first` and the next two. */
static struct kho_item item_at(struct story *s, unsigned first, char key[static 3])
{
    for (key[1] = 'a'; raw_partition(s->cluster, key) % s->cluster->options.nodes != first;)
        assert_true(key[1]++ < 'z');
    return (struct kho_item){.key = key, .key_len = 2, .value = "v", .value_len = 1};
}

/* Starts a call of two puts, and returns how many of them have ended after 4 ms. */
static uint32_t puts_ended_soon(struct story *s, const struct kho_item items[static 2],
                                struct call_result *call)
{
    assert_int_equal(submit_records(call, s->client, CLIENT_PUT, "records", items, 2, 0), 0);
    story_run_ms(s, 4);
    return KHO_CONTAINER_OF(s->client->client->calls.prev, struct kv_call, call.link)->ended_count;
}

/* A call defers its write while its other key lacks promises (send.c). A call that backs off does
 * not, even behind such a write. It may back off before or after it has proposed that write. */
static void test_backing_off_ends_deferring(void **state)
{
    /* The first replica of a key whose quorum is reachable, and of one whose quorum is not. */
    enum { REACHABLE = 0, UNREACHABLE = 1 };
    (void)state;
    for (unsigned before = 0; before < 2; before++) {
        struct call_result calls[3] = {0};
        char keys[4][3] = {"a", "b", "c", "d"};
        struct story *s = cas_begin(4, 2);
        const struct kho_item deferring[] = {item_at(s, REACHABLE, keys[0]),
                                             item_at(s, UNREACHABLE, keys[1])};
        const struct kho_item losing[] = {item_at(s, REACHABLE, keys[2]),
                                          item_at(s, before ? UNREACHABLE : REACHABLE, keys[3])};
        story_fill(s, "connect", 16);
        story_flush(s);
        for (unsigned node = 0; before && node < 2; node++) /* the first key loses one ballot */
            assert_int_equal(raw_write(&s->nodes[node], keys[2], "v", counter_in(s, 500), true), 0);
        reach(s, 1, N0 | N1);
        if (!before) /* another client holds the second key on both reachable nodes */
            propose_to(s, 1, losing[1], 0, 0, &calls[2]);
        reach(s, 0, N0 | N1);
        assert_int_equal(puts_ended_soon(s, deferring, &calls[0]), 0);
        assert_int_equal(puts_ended_soon(s, losing, &calls[1]), 1);
        vnet_heal(s->cluster->net);
        assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
        for (unsigned i = 0; i < 3; i++)
            call_result_fini(&calls[i]);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_counter),         cmocka_unit_test(test_plain_puts),
        cmocka_unit_test(test_distant_writers), cmocka_unit_test(test_one_client_takes_turns),
        cmocka_unit_test(test_one_creator),     cmocka_unit_test(test_backing_off_ends_deferring),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
