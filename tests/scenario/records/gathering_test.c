/* gathering_test.c: a small commit waits for promised writes, but only if they are about to come
 * (node/rpc/gathering.h). All times are simulated, and the links and disks have constant delays. */
#include "tests/scenario/security/access_rig.h"

enum { CROWD = 16, PUTS = 40, LINK_US = 200, DISK_US = 100 };

/* A put takes two round trips and a commit. This adds a margin that is less than any wait. */
#define UNDELAYED_NS ((4 * LINK_US + DISK_US + 150) * SIM_US)

/* A client that puts one new key after the other, until the scene ends. */
struct writer {
    struct scene *scene;
    struct sim_client *client;
    struct call_result call;
};

struct scene {
    struct story *s;
    struct writer writers[CROWD];
    unsigned puts;
    bool is_over;
};

static void scene_begin(struct scene *t, uint32_t clients)
{
    struct cluster_options options = story_options();
    options.nodes = options.replicas = options.shards = 1;
    options.clients = clients;
    options.commits_max = 4;
    options.net.delay_ns = SIM_US;
    options.net.distance_ns = LINK_US * SIM_US;
    *t = (struct scene){.s = story_begin(&options, 1)};

    for (uint32_t i = 0; i < clients; i++)
        assert_int_equal(
            story_write(t->s, &t->s->cluster->clients[i], CLIENT_PUT, "warm", "up", NULL, 0).status,
            0);
    story_run_ms(t->s, 1000);

    struct vdisk_faults *disk = vdisk_faults(t->s->nodes[0].shards[0].disk);
    disk->write_ns = SIM_US;
    disk->write_delay_ns = DISK_US * SIM_US;
}

static void scene_end(struct scene *t)
{
    t->is_over = true;
    assert_true(call_results_wait_all(t->s->cluster, 10 * SIM_S));
    story_end(t->s);
}

static void writer_put(void *owner, uint64_t unused);

static void writer_put_done(struct call_result *call, void *arg)
{
    struct writer *writer = arg;
    assert_int_equal(call->results[0].status, 0);
    call_result_fini(call);

    /* Different pauses keep the writers out of step, as real ones are. */
    uint64_t pause_ns = writer->scene->puts * 37 % 100 * SIM_US;
    sim_after(&writer->scene->s->sim, 1 + pause_ns, writer_put, writer, 0);
}

static void writer_put(void *owner, uint64_t unused)
{
    struct writer *writer = owner;
    char key[16];
    (void)unused;
    if (writer->scene->is_over)
        return;

    int key_len = snprintf(key, sizeof key, "key%u", writer->scene->puts++);
    const struct kho_item item = {
        .key = key, .key_len = (size_t)key_len, .value = "v", .value_len = 1};
    writer->call = (struct call_result){.on_done = writer_put_done, .arg = writer};
    assert_int_equal(
        submit_records(&writer->call, writer->client, CLIENT_PUT, "records", &item, 1, 0), 0);
}

/* Starts `count` writers that each make one put after the other, spread evenly over `span_us`. */
static void writers_start(struct scene *t, unsigned count, unsigned first_client, unsigned clients,
                          uint64_t span_us)
{
    for (unsigned i = 0; i < count; i++) {
        t->writers[i] = (struct writer){
            .scene = t, .client = &t->s->cluster->clients[first_client + i % clients]};
        sim_after(&t->s->sim, 1 + i * span_us * SIM_US / count, writer_put, &t->writers[i], 0);
    }
}

/* Makes a put of the first client, and returns how long it took. */
static uint64_t put_ns(struct scene *t)
{
    struct call_result call = {0};
    uint64_t begun_ns = t->s->sim.now_ns;
    story_submit(t->s, &call, CLIENT_PUT, "timed", "v", 0);
    assert_int_equal(story_outcome(t->s, &call).status, 0);
    return t->s->sim.now_ns - begun_ns;
}

/* Many clients share their commits. Without the wait, nearly each put would have its own. */
static void a_crowd_shares_its_commits(void **state)
{
    struct scene t;
    (void)state;
    scene_begin(&t, CROWD);
    writers_start(&t, CROWD, 0, CROWD, 900);
    story_run_ms(t.s, 10);

    uint64_t commits = first_stat(t.s, STAT_commits), puts = t.puts;
    story_run_ms(t.s, 100);
    assert_true(t.puts - puts >= 3 * (first_stat(t.s, STAT_commits) - commits));
    scene_end(&t);
}

/* A lone client never waits, even if it has promises for further puts. */
static void a_lone_client_never_waits(void **state)
{
    (void)state;
    for (unsigned others = 0; others <= 3; others += 3) {
        struct scene t;
        scene_begin(&t, 1);
        writers_start(&t, others, 0, 1, 900);
        for (unsigned i = 0; i < PUTS; i++)
            assert_in_range(put_ns(&t), 0, UNDELAYED_NS);
        scene_end(&t);
    }
}

/* Distant clients of the same service nearly always have open promises. */
static void distant_clients_delay_nobody(void **state)
{
    (void)state;
    for (uint64_t distance_us = 1000; distance_us <= 25000; distance_us *= 5) {
        struct scene t;
        scene_begin(&t, 1 + 4);
        vnet_options(t.s->cluster->net)->far_clients_ns = distance_us * SIM_US;
        writers_start(&t, 4, 1, 4, 4 * distance_us);
        story_run_ms(t.s, 200);

        for (unsigned i = 0; i < 4 * PUTS; i++)
            assert_in_range(put_ns(&t), 0, UNDELAYED_NS);
        assert_true(t.puts > 2 * 4);
        scene_end(&t);
    }
}

/* --- Promises without writes ------------------------------------------------------------------ */

/* Gets promises for `count` new keys, and returns the record of the last one. */
static struct record promise(struct scene *t, struct raw *raw, unsigned count)
{
    static char key[16];
    struct message m = {.type = WIRE_PREPARE};
    struct record record = {0};
    for (unsigned i = 0; i < count; i++) {
        snprintf(key, sizeof key, "raw%u", t->puts++);
        record = make_record(t->s, RECORDS, key, "v");
        record.version.counter += version_counter_at(1);
        const struct wire_prepare_request request = {
            .key = locate(t->s, RECORDS, key), .ballot = record.version, .bound = KHO_COUNTER_MAX};
        wire_prepare_request_encode(&request, add_entry(&m, WIRE_PREPARE_REQUEST));
    }

    uint64_t given = first_stat(t->s, STAT_promises_given);
    assert_int_equal(ask(raw, &m).header.status, 0);
    assert_int_equal(first_stat(t->s, STAT_promises_given) - given, count);
    return record;
}

/* Makes a put as a prompt client does. */
static void put_promptly(struct scene *t, struct raw *raw)
{
    struct message m = {.type = WIRE_WRITE};
    add_record(&m, promise(t, raw, 1));
    assert_int_equal(status_of(ask(raw, &m), 0), 0);
}

/* A prompt client of the same service stops writing. One put waits for it, by a few round trips.
 * No later one does, although that client goes on asking for promises. */
static void abandoned_promises_delay_once(void **state)
{
    struct scene t;
    struct raw raw;
    (void)state;
    scene_begin(&t, 1);
    open_as(t.s, &raw, &t.s->cluster->service);

    put_promptly(&t, &raw);
    promise(&t, &raw, 8);
    assert_in_range(put_ns(&t), UNDELAYED_NS, UNDELAYED_NS + 5 * 2 * LINK_US * SIM_US);
    for (unsigned i = 0; i < PUTS; i++) {
        promise(&t, &raw, 8);
        assert_in_range(put_ns(&t), 0, UNDELAYED_NS);
    }

    /* Nobody waits for a client that has gone. */
    put_promptly(&t, &raw);
    put_promptly(&t, &raw);
    promise(&t, &raw, 8);
    raw_close(&raw);
    assert_in_range(put_ns(&t), 0, UNDELAYED_NS);
    scene_end(&t);
}

/* Another service earns trust with prompt puts before each promise that it abandons. It also opens
 * commits that wait for its own promises, and that the first client's puts then join. */
static void another_service_delays_nobody(void **state)
{
    struct scene t;
    struct raw raws[2];
    struct fake_crypto certificate;
    (void)state;
    scene_begin(&t, 1);
    story_grant(t.s, "other", RECORDS, KHO_RIGHT_WRITE);
    fake_crypto_init(&certificate, KHO_ROLE_SERVICE, "other", 0);
    for (size_t k = 0; k < 2; k++)
        open_as(t.s, &raws[k], &certificate);
    put_ns(&t); /* the client learns the new map */

    for (unsigned i = 0; i < PUTS; i++) {
        struct message m = {.type = WIRE_WRITE};
        bool opens_commit = i % 2 == 1;
        put_promptly(&t, &raws[0]);
        put_promptly(&t, &raws[0]);
        if (opens_commit)
            add_record(&m, promise(&t, &raws[1], 1));
        promise(&t, &raws[0], 8);
        if (opens_commit)
            post(&raws[1], &m);

        assert_in_range(put_ns(&t), 0, UNDELAYED_NS);
        if (opens_commit)
            assert_int_equal(status_of(next_reply(&raws[1]), 0), 0);
    }

    for (size_t k = 0; k < 2; k++)
        raw_close(&raws[k]);
    scene_end(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_crowd_shares_its_commits),
        cmocka_unit_test(a_lone_client_never_waits),
        cmocka_unit_test(distant_clients_delay_nobody),
        cmocka_unit_test(abandoned_promises_delay_once),
        cmocka_unit_test(another_service_delays_nobody),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
