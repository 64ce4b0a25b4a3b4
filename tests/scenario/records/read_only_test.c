/* read_only_test.c: a service finishes interrupted writes with attestations (R11), so its reads are
 * linearizable and available with one node down, although it may not write.
 *
 * In each story, only one replica has the newest records, and a second one is down. The service
 * must return those records. It must return them again once the first replica is down instead. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/value_codec.h>

/* What the interrupted writes store. The other keys get small values, and are so many that their
 * attestations need several frames. */
enum { DELETED, CREATED, EMPTY, COMPRESSED, LARGE, LARGE_COMPRESSED, ALMOST_LARGE, KEYS = 48 };
enum { VALUE_MAX = 700000, DATA_MAX = 200000, DEADLINE_MS = 20000 };

static struct story *s;
static struct fake_crypto service;
static struct sim_client *reader;
/* The keys form one group, so they all have these replicas. */
static struct node *newest, *down, *lagging;
static char keys[KEYS][8];
static uint8_t value[VALUE_MAX], packed[VALUE_MAX], body[KHO_FRAME_MAX];

/* --- The records ------------------------------------------------------------------------------ */

/* Generates the new value of key `i` in `value`, and returns its length. */
static uint32_t value_make(unsigned i)
{
    static const uint32_t lengths[] = {[CREATED] = 10,
                                       [COMPRESSED] = 20000,
                                       [LARGE] = 300000,
                                       [LARGE_COMPRESSED] = VALUE_MAX,
                                       /* It fits into a frame only without its attestations. */
                                       [ALMOST_LARGE] = KHO_FRAME_MAX - KHO_FRAME_HEADER - 140};
    uint32_t len = i < KHO_COUNT_OF(lengths) ? lengths[i] : 200;
    bool compressible = i != LARGE && i != ALMOST_LARGE;
    uint32_t state = i;
    for (uint32_t at = 0; at < len; at++) {
        state = state * 1664525 + 1013904223;
        value[at] = compressible && (at & 128) != 0 ? 0 : (uint8_t)(state >> 24);
    }
    return len;
}

/* Stores a record on one node, as an admin's copy. */
static void store_on(struct node *node, const struct record *record)
{
    struct wire_header header;
    const uint8_t *response;
    struct raw raw;
    bool large = record->stored_len > DATA_MAX;
    uint8_t *to = body + WIRE_PURGE_GENERATION;
    size_t len = large ? record_encode_header(record, to) : record_encode(record, to);
    assert_int_equal(raw_open(&raw, node, NULL, 0), 0);
    raw_send(&raw, large ? WIRE_WRITE_LARGE : WIRE_WRITE, KHO_FRAME_COPY, 1, raw.hello.epoch,
             raw.hello.map_hash, body, WIRE_PURGE_GENERATION + len);
    for (uint32_t at = 0; large && at < record->stored_len; at += DATA_MAX) {
        uint32_t rest = record->stored_len - at;
        raw.requests--; /* DATA frames have the id of their request */
        raw_send(&raw, WIRE_DATA, rest > DATA_MAX ? KHO_FRAME_MORE : 0, 0, 0, 0, record->value + at,
                 kho_min(rest, DATA_MAX));
    }
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    assert_int_equal(kho_load32(response), 0);
    raw_close(&raw);
}

/* Leaves what a writer of key `i` leaves if it crashes after it has reached one replica. */
static void interrupt_write(unsigned i)
{
    uint8_t lineage[KHO_LINEAGE_SIZE];
    uint32_t len = value_make(i);
    struct record record = {
        .collection = 1,
        .key_len = (uint16_t)strlen(keys[i]),
        .flags = i == DELETED ? KHO_RECORD_TOMBSTONE : 0,
        .version = {version_counter_at(node_now(newest).wall_ms), 7},
        .raw_len = len,
        .stored_len = len,
        .hash = i == DELETED ? (struct kho_id){{0}} : content_hash(value, len),
        .key = (const uint8_t *)keys[i],
        .lineage = lineage,
        .value = value,
    };
    lineage_encode((struct lineage){.origin = record.version}, lineage);
    if (i == COMPRESSED || i == LARGE_COMPRESSED) {
        record.codec = KHO_CODEC_LZ4;
        record.stored_len = value_pack(value, len, packed);
        record.value = packed;
        assert_int_equal(record.stored_len > KHO_FRAME_MAX, i == LARGE_COMPRESSED);
    }
    store_on(newest, &record);
}

/* Checks a result against the interrupted write of its key, and returns that key's number. */
static unsigned expect_new(const struct kho_result *result, bool with_value)
{
    char key[8] = "";
    memcpy(key, result->key, kho_min(result->key_len, sizeof key - 1));
    unsigned i = (unsigned)strtoul(key + 2, NULL, 10);
    uint32_t len = value_make(i);
    assert_int_equal(result->version.writer, 7);
    assert_int_equal(result->status == KHO_ENOTFOUND || result->deleted, i == DELETED);
    assert_int_equal(result->value_len, len);
    if (with_value && len > 0)
        assert_memory_equal(result->value, value, len);
    return i;
}

/* --- The cluster ------------------------------------------------------------------------------ */

static uint64_t total(enum wire_stat stat)
{
    uint64_t sum = 0;
    for (unsigned i = 0; i < 4; i++)
        sum += s->nodes[i].up ? node_stat(&s->nodes[i], stat) : 0;
    return sum;
}

/* Creates a cluster in which all replicas have the old records, and the service has `rights`. */
static void begin(uint32_t rights)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 4;
    options.clients = 2;
    options.shards = 1;
    options.has_separator = true;
    options.level = KHO_SECURITY_ENFORCED;
    s = story_begin(&options, 1);
    story_grant(s, "service", 1, rights);
    for (unsigned i = 0; i < KEYS; i++) {
        snprintf(keys[i], sizeof keys[i], "g/%u", i);
        if (i != CREATED)
            story_put(s, keys[i], "old");
    }
    story_flush(s);
    story_run_ms(s, 1000);
    struct key_scheme scheme = map_key_scheme(client_map(s->client->client), 1);
    struct key_hash hash;
    uint32_t partition = key_locate(&scheme, (const uint8_t *)keys[0], strlen(keys[0]), &hash);
    struct node **roles[] = {&down, &newest, &lagging};
    for (uint32_t k = 0; k < 3; k++)
        *roles[k] = &s->nodes[cluster_map_replica(&options, partition, k)];
    if (down->index == 0) { /* the map authority must stay up */
        down = lagging;
        lagging = &s->nodes[0];
    }
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "service", 0);
    reader = &s->cluster->clients[1];
    sim_client_restart_as(reader, &service.crypto);
}

static void interrupt_writes(void)
{
    for (unsigned i = 0; i < KEYS; i++)
        interrupt_write(i);
    node_kill(down);
    story_run_ms(s, 1000);
}

/* Checks that the service has sent nothing that it may not send. */
static void end(void)
{
    assert_int_equal(total(STAT_requests_denied), 0);
    story_end(s);
}

static void drain(const struct node *node)
{
    struct call_result call = {0};
    struct kho_node_change change = {.verb = KHO_NODE_DRAIN, .name = node->name};
    assert_int_equal(submit_node_change(&call, s->client, &change, DEADLINE_MS), 0);
    assert_true(call_result_wait(&call, s->client, 60 * SIM_S));
    assert_int_equal(call.status, 0);
    call_result_fini(&call);
    story_run_ms(s, 1000);
}

/* --- Ways to read ----------------------------------------------------------------------------- */

static void batch_begin(struct call_result *call, enum client_verb verb)
{
    struct kho_item items[KEYS];
    for (unsigned i = 0; i < KEYS; i++)
        items[i] = (struct kho_item){.key = keys[i], .key_len = strlen(keys[i])};
    *call = (struct call_result){0};
    assert_int_equal(submit_records(call, reader, verb, "records", items, KEYS, DEADLINE_MS), 0);
}

/* Waits for a call, checks its results, and adds their keys to `seen`. Returns true if the call was
 * a last page. */
static bool page_expect(struct call_result *call, bool with_values, uint64_t *seen)
{
    assert_true(call_result_wait(call, reader, 60 * SIM_S));
    assert_int_equal(call->status, 0);
    for (size_t i = 0; i < call->count; i++) {
        if (call->results[i].status != KHO_ENOTFOUND)
            assert_int_equal(call->results[i].status, 0);
        *seen |= UINT64_C(1) << expect_new(&call->results[i], with_values);
    }
    bool last = call->list_done != 0;
    call_result_fini(call);
    return last;
}

static const uint64_t ALL_KEYS = (UINT64_C(1) << KEYS) - 1;
static const uint64_t LIVE_KEYS = ALL_KEYS & ~(UINT64_C(1) << DELETED);

static void read_batch(enum client_verb verb)
{
    struct call_result call;
    uint64_t seen = 0;
    batch_begin(&call, verb);
    page_expect(&call, verb == CLIENT_GET, &seen);
    assert_int_equal(seen, ALL_KEYS);
}

static void by_get(void)
{
    read_batch(CLIENT_GET);
}

static void by_stat(void)
{
    read_batch(CLIENT_STAT);
}

static void read_listing(const char *group, unsigned flags)
{
    struct kho_cursor cursor = {0};
    uint64_t seen = 0;
    for (bool last = false; !last;) {
        struct call_result call = {0};
        assert_int_equal(
            group != NULL ? submit_list_group(&call, reader, "records", group, NULL, &cursor, 100,
                                              flags, DEADLINE_MS)
                          : submit_list(&call, reader, "records", &cursor, 100, flags, DEADLINE_MS),
            0);
        assert_true(call_result_wait(&call, reader, 60 * SIM_S));
        cursor = call.next_cursor;
        last = page_expect(&call, flags != 0, &seen);
    }
    assert_int_equal(seen, LIVE_KEYS);
}

static void by_listing(void)
{
    read_listing(NULL, KHO_LIST_WITH_VALUES);
}

static void by_listing_keys(void)
{
    read_listing(NULL, 0);
}

static void by_group(void)
{
    read_listing("g/", KHO_LIST_WITH_VALUES);
}

static void by_scan(void)
{
    struct kho_scan *scan;
    uint64_t seen = 0;
    assert_int_equal(client_scan_open(reader->client, "records", 0, &scan), 0);
    for (bool last = false; !last;) {
        struct call_result call = {0};
        assert_int_equal(submit_scan(&call, reader, scan, DEADLINE_MS), 0);
        last = page_expect(&call, true, &seen);
    }
    assert_int_equal(seen, LIVE_KEYS);
}

static void by_feed(void)
{
    struct kho_feed *feed;
    struct kho_feed_cursor cursor = {0};
    uint64_t seen = 0;
    assert_int_equal(
        client_feed_open(reader->client, "records", &cursor, (struct kho_feed_options){0}, &feed),
        0);
    for (bool last = false; !last;) {
        struct call_result call = {0};
        assert_int_equal(submit_feed(&call, reader, feed, DEADLINE_MS), 0);
        last = page_expect(&call, true, &seen);
    }
    assert_int_equal(seen & LIVE_KEYS, LIVE_KEYS);
}

/* Checks that the newest records no longer depend on the replica that had them first. */
static void expect_finished(void)
{
    assert_int_equal(total(STAT_requests_denied), 0);
    node_kill(newest);
    story_start(s, down->index);
    story_run_ms(s, 5000);
    by_get();
    end();
}

static void finish_writes(void (*read)(void), uint32_t rights, bool rebalance)
{
    begin(rights);
    if (rebalance)
        drain(newest);
    interrupt_writes();
    read();
    /* A rewrite needs no attestations if the service may write. */
    assert_int_equal(total(STAT_attestations) == 0, (rights & KHO_RIGHT_WRITE) != 0);
    expect_finished();
}

/* --- Stories ---------------------------------------------------------------------------------- */

static void test_gets(void **state)
{
    (void)state;
    finish_writes(by_get, KHO_RIGHT_READ, false);
    finish_writes(by_stat, KHO_RIGHT_READ, false);
    finish_writes(by_get, KHO_RIGHT_WRITE, false);
}

static void test_listings(void **state)
{
    (void)state;
    finish_writes(by_listing, KHO_RIGHT_LIST, false);
    finish_writes(by_listing_keys, KHO_RIGHT_LIST, false);
    finish_writes(by_group, KHO_RIGHT_LIST, false);
    finish_writes(by_scan, KHO_RIGHT_LIST, false);
    finish_writes(by_feed, KHO_RIGHT_LIST, false);
}

static void test_rebalance(void **state)
{
    (void)state;
    finish_writes(by_get, KHO_RIGHT_READ, true);
    finish_writes(by_get, KHO_RIGHT_WRITE, true);
    finish_writes(by_listing, KHO_RIGHT_LIST, true);
    finish_writes(by_feed, KHO_RIGHT_LIST, true);
}

/* If the replicas agree, a read costs no signature. */
static void test_agreement_is_free(void **state)
{
    (void)state;
    begin(KHO_RIGHT_LIST);
    interrupt_writes();
    assert_int_equal(story_read(s, s->client, CLIENT_GET, keys[0], 0).status, KHO_ENOTFOUND);
    for (unsigned i = 1; i < KEYS; i++)
        assert_int_equal(story_read(s, s->client, CLIENT_STAT, keys[i], 0).status, 0);
    by_get();
    by_listing();
    by_scan();
    assert_int_equal(total(STAT_attestations), 0);
    end();
}

/* A new map voids the attestations that a get has collected, at whatever step it arrives. */
static void test_epoch_change(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 2; run++) {
        struct call_result call, change = {0};
        uint64_t seen = 0;
        begin(KHO_RIGHT_READ);
        interrupt_writes();
        batch_begin(&call, CLIENT_GET);
        uint64_t signatures = 1 + run * 2 * KEYS;
        while (total(STAT_attestations) < signatures && !call.done)
            cluster_run(s->cluster, 20 * SIM_US);
        vnet_block(s->cluster->net, reader->index, lagging->index, true, true);
        uint64_t epoch = shard_map(lagging->shards[0].shard)->epoch;
        assert_int_equal(submit_collection_create(&change, s->client, "more", DEADLINE_MS), 0);
        while (shard_map(lagging->shards[0].shard)->epoch == epoch && !change.done)
            cluster_run(s->cluster, SIM_MS);
        assert_false(call.done);
        vnet_block(s->cluster->net, reader->index, lagging->index, true, false);
        page_expect(&call, true, &seen);
        assert_int_equal(client_map(reader->client)->epoch, epoch + 1);
        assert_true(call_result_wait(&change, s->client, 60 * SIM_S));
        call_result_fini(&change);
        expect_finished();
    }
}

/* Makes a node refuse all ballots below `counter`. */
static void fence(struct node *node, uint64_t counter)
{
    struct wire_header header;
    const uint8_t *response;
    struct raw raw;
    uint8_t below[WIRE_FENCE_BODY];
    kho_store64(below, counter);
    assert_int_equal(raw_open(&raw, node, NULL, 0), 0);
    raw_send(&raw, WIRE_FENCE, 0, 1, raw.hello.epoch, raw.hello.map_hash, below, sizeof below);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    raw_close(&raw);
}

/* One replica's promise is further ahead than the others let a service go. The service can write
 * all the same, and also if a majority has that promise. */
static void test_far_promise(void **state)
{
    (void)state;
    begin(KHO_RIGHT_WRITE);
    uint64_t now_ms = node_now(down).wall_ms, far = version_counter_at(now_ms + 3600000);
    fence(down, far);
    fence(lagging, version_counter_at(now_ms + 5000));
    assert_int_equal(story_write(s, reader, CLIENT_PUT, keys[0], "near", NULL, 0).status, 0);
    fence(lagging, far);
    assert_int_equal(story_write(s, reader, CLIENT_PUT, keys[0], "far", NULL, 0).status, 0);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_gets),         cmocka_unit_test(test_listings),
        cmocka_unit_test(test_rebalance),    cmocka_unit_test(test_agreement_is_free),
        cmocka_unit_test(test_epoch_change), cmocka_unit_test(test_far_promise),
    };
    return cmocka_run_group_tests_name("read_only", tests, NULL, NULL);
}
