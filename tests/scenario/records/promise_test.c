/* promise_test.c: a node keeps its promises (R8), and they do not lock writers out. */
#include "tests/scenario/lib/story.h"

static struct story *begin(void)
{
    struct cluster_options options = story_options();
    return story_begin(&options, 1);
}

static uint64_t ballot_now(struct story *s)
{
    return version_counter_at(node_now(&s->nodes[0]).wall_ms);
}

/* Returns the shard of node 0 that holds the key "k". */
static uint32_t shard_of_key(struct story *s)
{
    return raw_partition(s->cluster, "k") % s->nodes[0].shard_count;
}

static void connect_to_key(struct story *s, struct raw *raw)
{
    assert_int_equal(raw_open_shard(raw, &s->nodes[0], shard_of_key(s), NULL, 0), 0);
}

/* Makes the key's disk hang for a second. */
static void disk_hang(struct story *s)
{
    vdisk_faults(s->nodes[0].shards[shard_of_key(s)].disk)->hung_until_ns = s->sim.now_ns + SIM_S;
}

/* Asks for a promise for the key "k". Its response must be the next one on the connection. */
static struct wire_prepare_response prepare(struct story *s, struct raw *raw, uint64_t counter)
{
    struct wire_prepare_request request = {
        .key = {1, raw_partition(s->cluster, "k"), key_hash(1, "k", 1, s->cluster->map_seed)},
        .ballot = {counter, UINT32_MAX},
        .bound = KHO_COUNTER_MAX};
    struct wire_prepare_response response;
    struct wire_header header;
    uint8_t body[WIRE_PREPARE_REQUEST];
    const uint8_t *received;
    wire_prepare_request_encode(&request, body);
    raw_send(raw, WIRE_PREPARE, 0, 1, raw->hello.epoch, raw->hello.map_hash, body, sizeof body);
    assert_int_equal(raw_receive(raw, &header, &received), 0);
    assert_int_equal(header.type, WIRE_PREPARE);
    assert_int_equal(header.status, 0);
    wire_prepare_response_decode(received, &response);
    return response;
}

/* A promise refuses a lower write, even if the power fails as soon as it is given. A higher ballot
 * succeeds without waiting for the clock. */
static void test_promise_survives_power_cut(void **state)
{
    (void)state;
    struct story *s = begin();
    struct raw raw;
    uint64_t ballot = ballot_now(s);
    connect_to_key(s, &raw);
    disk_hang(s);
    assert_int_equal(prepare(s, &raw, ballot).refusal, WIRE_PROMISED);
    raw_close(&raw);
    node_power_cut(&s->nodes[0]);
    story_start(s, 0);
    assert_int_equal(raw_write(&s->nodes[0], "k", "late", ballot - 1, false), KHO_EPROMISED);
    connect_to_key(s, &raw);
    ballot = prepare(s, &raw, ballot + 1).promise + 1;
    assert_true(ballot > ballot_now(s));
    assert_int_equal(prepare(s, &raw, ballot).refusal, WIRE_PROMISED);
    raw_close(&raw);
    assert_int_equal(raw_write(&s->nodes[0], "k", "new", ballot, false), 0);
    story_end(s);
}

/* A node does not promise while a write of the key waits for the disk, because its response would
 * hide that write. */
static void test_write_in_flight(void **state)
{
    (void)state;
    struct story *s = begin();
    struct raw raw;
    uint8_t body[RAW_WRITE_MAX];
    uint64_t ballot = ballot_now(s);
    connect_to_key(s, &raw);
    assert_int_equal(prepare(s, &raw, ballot).refusal, WIRE_PROMISED);
    disk_hang(s);
    size_t len = raw_write_encode("k", "slow", ballot, false, body);
    raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
    story_run_ms(s, 100); /* the reservation is over */
    assert_int_equal(prepare(s, &raw, ballot + 1).refusal, WIRE_REFUSED_WAIT);
    raw_close(&raw);
    story_end(s);
}

/* No promise stops a repair's copy. If it arrives after a higher version, that version stays. */
static void test_late_copy_replaces_nothing(void **state)
{
    (void)state;
    struct story *s = begin();
    uint64_t ballot = ballot_now(s);

    for (unsigned node = 0; node < 3; node++) {
        assert_int_equal(raw_write(&s->nodes[node], "k", "new", ballot, false), 0);
        assert_int_equal(raw_write(&s->nodes[node], "k", "old", ballot - 1, true), 0);
    }

    story_expect(s, "k", "new");
    story_end(s);
}

/* Puts the key "k" within a deadline that is much shorter than the lead of a promise mark. */
static void put_promptly(struct story *s, const char *value)
{
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", value, NULL, 3000).status, 0);
    story_expect(s, "k", value);
}

static void power_cut_everywhere(struct story *s)
{
    for (unsigned node = 0; node < 3; node++)
        node_power_cut(&s->nodes[node]);
    for (unsigned node = 0; node < 3; node++)
        story_start(s, node);
}

/* After a power cut of the whole site, a write does not wait for the clock to reach the marks. */
static void test_write_after_power_cut(void **state)
{
    (void)state;
    struct story *s = begin();
    for (unsigned cuts = 0; cuts < 3; cuts++) {
        put_promptly(s, cuts % 2 ? "odd" : "even");
        power_cut_everywhere(s);
    }
    put_promptly(s, "last");
    assert_true(story_read(s, s->client, CLIENT_GET, "k", 0).version.counter > ballot_now(s));
    story_end(s);
}

/* A crash turns a promise that is years ahead into the floor of one shard. All keys stay writable,
 * even if a write needs that shard. */
static void test_floor_years_ahead(void **state)
{
    (void)state;
    struct story *s = begin();
    struct raw raw;
    uint64_t far = ballot_now(s) + version_counter_at(30 * KHO_YEAR_MS);
    assert_int_equal(raw_write(&s->nodes[0], "k", "far", far, true), 0);
    connect_to_key(s, &raw);
    assert_int_equal(prepare(s, &raw, far + 1).refusal, WIRE_PROMISED);
    raw_close(&raw);
    power_cut_everywhere(s);
    story_fill(s, "other-", 20);
    node_kill(&s->nodes[2]);
    story_fill(s, "more-", 20);
    put_promptly(s, "new");
    story_start(s, 2);
    assert_int_equal(story_repair(s, NULL), 0);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "more-", 20);
    put_promptly(s, "newer");
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_promise_survives_power_cut),
        cmocka_unit_test(test_write_in_flight),
        cmocka_unit_test(test_late_copy_replaces_nothing),
        cmocka_unit_test(test_write_after_power_cut),
        cmocka_unit_test(test_floor_years_ahead),
    };
    return cmocka_run_group_tests_name("promise", tests, NULL, NULL);
}
