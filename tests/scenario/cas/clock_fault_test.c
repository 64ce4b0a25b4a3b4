/* clock_fault_test.c: once wrong clocks are corrected, services work without an admin's help, and a
 * hostile service cannot move the logical clocks (R15). */
#include "tests/scenario/lib/story.h"

#include <internal/base/quantities.h>
#include <internal/proto/erasure.h>

#include "client/lib/feed/cursor.h"
#include "client/lib/rpc/clock_relay.h"

static const int64_t DECADE_MS = 10 * KHO_YEAR_MS;

static struct fake_crypto writer_crypto, reader_crypto;
static struct sim_client *writer, *reader;
static struct kho_feed_cursor cursor;
static struct story *s;

/* Returns how far the version of a new value is ahead of the true time. */
static int64_t put(const char *key, const char *value)
{
    struct outcome outcome = story_write(s, writer, CLIENT_PUT, key, value, NULL, 1000);
    assert_int_equal(outcome.status, 0);
    return (int64_t)((outcome.version.counter >> KHO_COUNTER_TIME_BITS) -
                     sim_client_now(writer).wall_ms);
}

static void begin(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.clients = 3;
    options.shards = 2;
    options.level = KHO_SECURITY_ENFORCED;
    options.tombstone_ms = options.scrub_ms = 60000;
    options.keep_deletes_s = 3600;

    /* The tests create over 150 clusters, which would spend their time zeroing large segments. */
    options.segment_bytes = 1 << 20;

    fake_crypto_init(&writer_crypto, KHO_ROLE_SERVICE, "writer", 0);
    fake_crypto_init(&reader_crypto, KHO_ROLE_SERVICE, "reader", 0);
    s = story_begin(&options, 1);
    story_grant(s, "writer", 1, KHO_RIGHT_WRITE);
    story_grant(s, "reader", 1, KHO_RIGHT_LIST);
    sim_client_restart_as(writer = &s->cluster->clients[1], &writer_crypto.crypto);
    sim_client_restart_as(reader = &s->cluster->clients[2], &reader_crypto.crypto);
    cursor = (struct kho_feed_cursor){{0}};
    put("old", "1");
}

static void set_clocks(int64_t skew_ms)
{
    for (unsigned i = 0; i < 3; i++)
        s->nodes[i].skew_ms = skew_ms;
}

/* Runs one round of the feed in a new process, like a backup. Returns the number of changes. */
static size_t follow(void)
{
    struct kho_feed *feed;
    size_t changes = 0;
    sim_client_restart_as(reader, &reader_crypto.crypto);
    assert_int_equal(
        client_feed_open(reader->client, "records", &cursor, (struct kho_feed_options){0}, &feed),
        0);
    for (bool done = false; !done;) {
        struct call_result result = {0};
        assert_int_equal(submit_feed(&result, reader, feed, 5000), 0);
        assert_true(call_result_wait(&result, reader, 60 * SIM_S));
        assert_int_equal(result.status, 0);
        changes += result.count;
        cursor = result.feed_cursor;
        done = result.list_done != 0;
        call_result_fini(&result);
    }
    return changes;
}

/* The clocks are wrong for some seconds, while the service writes and `restarts` nodes restart. */
static void fault(int64_t skew_ms, unsigned restarts)
{
    set_clocks(skew_ms);
    for (unsigned i = 0; i < 3; i++) {
        put("during", "1");
        if (i < restarts) {
            node_kill(&s->nodes[i]);
            story_start(s, i);
        }
        story_run_ms(s, 6000);
    }
    set_clocks(0);
}

/* After a jump in either direction, any two nodes accept writes of old and new keys. */
static void test_writes_recover(void **state)
{
    (void)state;
    const int64_t jumps[] = {45000, 7 * HOUR_MS, -7 * HOUR_MS, DECADE_MS, -DECADE_MS};
    for (unsigned i = 0; i < KHO_COUNT_OF(jumps) * 4 * 3; i++) {
        begin();
        fault(jumps[i / 12], i / 3 % 4);
        node_kill(&s->nodes[i % 3]);
        for (char key[] = "a"; key[0] < 'i'; key[0]++)
            put(key, "2");
        put("old", "2");
        put("during", "2");
        story_expect(s, "during", "2");
        story_end(s);
    }
}

/* Without a restart or a feed, only the keys that were written during the fault stay ahead. A node
 * that has missed the fault accepts their rewrite by a service that may only read. */
static void test_single_keys(void **state)
{
    (void)state;
    begin();
    node_kill(&s->nodes[2]);
    fault(7 * HOUR_MS, 0);
    sim_client_restart_as(writer, &writer_crypto.crypto);
    story_start(s, 2);
    node_kill(&s->nodes[0]);
    assert_int_equal(story_read(s, reader, CLIENT_GET, "during", 1000).status, 0);
    assert_in_range(put("during", "2"), 7 * HOUR_MS - 10000, 7 * HOUR_MS);
    assert_in_range(put("new", "2") + 1000, 0, 2000);
    story_end(s);
}

/* Puts need no retries while the versions are ahead, and the lead ends after twice its length. */
static void test_lead_ends(void **state)
{
    (void)state;
    begin();
    fault(HOUR_MS, 2);
    sim_client_restart_as(writer, &writer_crypto.crypto);
    put("during", "2");
    story_run_ms(s, HOUR_MS);
    uint64_t retries = writer->client->observed.cas_retries;
    assert_in_range(put("during", "3"), HOUR_MS / 2 - 10000, HOUR_MS / 2 + 10000);
    assert_int_equal(writer->client->observed.cas_retries, retries);
    assert_true(node_stat(&s->nodes[0], STAT_version_lead_ms) > (uint64_t)HOUR_MS / 2 - 10000);
    story_run_ms(s, HOUR_MS + 20000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_version_lead_ms), 0);
    assert_in_range(put("during", "4") + 1000, 0, 2000);
    story_end(s);
}

/* A cursor from during the fault misses no later write, and goes on advancing. */
static void test_feed(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        int64_t skew_ms = i < 2 ? 7 * HOUR_MS : DECADE_MS;
        begin();
        set_clocks(skew_ms);
        assert_int_equal(follow(), 1);
        fault(skew_ms, i % 2 * 2);
        put("old", "2");
        put("new", "2");
        story_run_ms(s, 30000);
        assert_int_equal(follow(), 3);
        assert_int_equal(follow(), 0);
        put("newer", "2");
        assert_int_equal(follow(), 1);
        story_end(s);
    }
}

/* An admin with a correct clock does not let the nodes' clocks expire a record, purge a tombstone,
 * or date a map that a node would refuse after the correction. */
static void test_admin_during_fault(void **state)
{
    (void)state;
    struct kho_repair_result repaired;
    uint64_t time_ms;
    begin();
    assert_int_equal(follow(), 1);
    assert_int_equal(story_write(s, writer, CLIENT_DEL, "gone", NULL, NULL, 0).status, 0);
    set_clocks(DECADE_MS);
    story_run_ms(s, 300000);
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_int_equal(repaired.tombstones_purged, 0);
    struct kho_now now = sim_client_now(s->client);
    assert_int_equal(client_cluster_time(s->client->client, now, &time_ms), 0);
    assert_int_equal(time_ms, now.wall_ms);
    node_kill(&s->nodes[2]);
    story_grant(s, "another", 1, KHO_RIGHT_READ);
    set_clocks(0);
    story_start(s, 2);
    story_run_ms(s, 3000);
    node_kill(&s->nodes[1]);
    put("old", "2");
    assert_int_equal(follow(), 2);
    story_end(s);
}

/* Sends a request to the first shard of a node, and copies the body of the response. */
static int request(unsigned node, uint8_t type, const uint8_t *body, size_t len, uint8_t *ret_body)
{
    struct wire_header header;
    const uint8_t *response;
    struct raw raw;
    assert_int_equal(raw_open(&raw, &s->nodes[node], NULL, 0), 0);
    raw_send(&raw, type, 0, len > 0, raw.hello.epoch, raw.hello.map_hash, body, len);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    if (ret_body != NULL)
        memcpy(ret_body, response, header.length - KHO_FRAME_HEADER);
    raw_close(&raw);
    return header.status;
}

/* Neither the highest allowed ballots, nor relays, nor altered statements put a clock ahead. */
static void test_hostile_service(void **state)
{
    (void)state;
    uint8_t statement[WIRE_CLOCK_STATEMENT], body[WIRE_PREPARE_REQUEST];
    begin();
    s->cluster->raw_crypto = &writer_crypto.crypto;
    for (unsigned i = 0; i < 6; i++) {
        struct wire_prepare_response response;
        uint64_t now_ms = node_now(&s->nodes[0]).wall_ms;
        struct wire_prepare_request prepare = {.key = {1, 0, {i + 1, i + 1}},
                                               .ballot = {version_counter_at(now_ms + 30000), 1}};
        wire_prepare_request_encode(&prepare, body);
        assert_int_equal(request(i % 3, WIRE_PREPARE, body, sizeof body, statement), 0);
        wire_prepare_response_decode(statement, &response);
        assert_int_equal(response.refusal, WIRE_PROMISED);
        assert_int_equal(request(i % 3, WIRE_CLOCK, NULL, 0, statement), 0);
        assert_in_range(wire_clock_time(statement, LOGICAL_LIMIT), now_ms,
                        node_now(&s->nodes[0]).wall_ms);
        assert_int_equal(request((i + 1) % 3, WIRE_CLOCK, statement, sizeof statement, NULL), 0);
        kho_store64(statement + i % 2 * 8, now_ms + HOUR_MS);
        assert_int_equal(request((i + 1) % 3, WIRE_CLOCK, statement, sizeof statement, NULL),
                         KHO_ESIGNATURE);
    }
    kho_store64(statement, UINT64_MAX);
    assert_int_equal(request(0, WIRE_CLOCK, statement, sizeof statement, NULL), KHO_ETOOFAR);
    assert_int_equal(request(0, WIRE_CLOCK, statement, 16, NULL), KHO_EMALFORMED);
    story_end(s);
}

/* Sets the highest fence that a node allows, and returns it. */
static uint64_t highest_fence(unsigned node)
{
    uint8_t body[WIRE_CHANGES_REQUEST];
    uint8_t response[WIRE_CHANGES_HEADER + WIRE_LIST_ENTRY]; /* a damaged node adds an entry */
    struct wire_changes_header header;
    struct wire_changes_request query = {.range = {.collection = 1, .partition_to = 1},
                                         .after = KHO_COUNTER_MAX,
                                         .fence = KHO_COUNTER_MAX};
    s->cluster->raw_crypto = &reader_crypto.crypto;
    wire_changes_request_encode(&query, body);
    assert_int_equal(request(node, WIRE_CHANGES, body, sizeof body, response), 0);
    wire_changes_header_decode(response, &header);
    return header.fence;
}

/* After a crash, writers draw their ballots from the wall clocks, so fences stay behind those. */
static void test_fence_after_crash(void **state)
{
    (void)state;
    begin();
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    uint64_t fence = highest_fence(0);
    assert_in_range(fence, 1, version_counter_at(node_now(&s->nodes[0]).wall_ms - KHO_FEED_LAG_MS));
    story_end(s);
}

static int sign_wrongly(const struct crypto *crypto, struct crypto_bytes message,
                        uint8_t *ret_signature)
{
    (void)crypto, (void)message;
    memset(ret_signature, 1, CRYPTO_NODE_SIGNATURE_SIZE);
    return 0;
}

/* Puts the logical clocks and a fence of one node ahead. */
static void lead_alone(unsigned node, int64_t lead_ms)
{
    s->nodes[node].skew_ms = lead_ms;
    highest_fence(node);
    s->nodes[node].skew_ms = 0;
}

/* Fills the disk of n1, which then gives promises but stores no puts. */
static void fill_disk(void)
{
    for (unsigned shard = 0; shard < 2; shard++) {
        struct vdisk *disk = s->nodes[1].shards[shard].disk;
        vdisk_faults(disk)->space_max =
            vdisk_space_used(disk) + s->cluster->options.reserve_bytes / 4;
    }
    story_run_ms(s, 6000);
}

/* Takes the data of n2, which then stores records but gives no promises. */
static void lose_versions(void)
{
    story_wipe(s, 2);
    assert_int_equal(story_readmit(s, "n2"), 0);
    story_run_ms(s, 3000);
}

/* A quorum needs a replica whose promises are ahead. The writer must learn that, although the
 * replica is always the last to respond, and even if it is damaged. */
static void test_needed_replica_leads(void **state)
{
    (void)state;
    const struct kho_item item = {.key = "old", .key_len = 3};
    for (int damaged = 0; damaged < 2; damaged++) {
        struct call_result result = {0};
        begin();
        assert_int_equal(raw_partition(s->cluster, item.key) % 2, 0); /* the shard that leads */
        if (damaged)
            lose_versions();
        lead_alone(2, DECADE_MS);
        fill_disk();
        s->nodes[2].accepts_paused = true; /* it is slow, but the writer can connect to it */
        assert_int_equal(submit_records(&result, writer, CLIENT_PUT, "records", &item, 1, 5000), 0);
        do
            node_pause(&s->nodes[2], 100 * SIM_MS);
        while (!call_result_wait(&result, writer, 100 * SIM_MS + 1000));
        assert_int_equal(result.results[0].status, 0);
        call_result_fini(&result);
        story_end(s);
    }
}

/* A quorum needs a damaged replica, which does not know that the key's version is years ahead. */
static void test_needed_replica_lost_the_lead(void **state)
{
    (void)state;
    begin();
    fault(DECADE_MS, 0);
    lose_versions();
    fill_disk();
    assert_true(put("during", "2") > DECADE_MS / 2);
    story_expect(s, "during", "2");
    story_end(s);
}

/* A quorum needs a replica that was down while the key's version moved years ahead. */
static void test_needed_replica_missed_the_lead(void **state)
{
    (void)state;
    begin();
    node_kill(&s->nodes[2]);
    fault(DECADE_MS, 0);
    sim_client_restart_as(writer, &s->cluster->admin.crypto);
    story_start(s, 2);
    fill_disk();
    assert_true(put("during", "2") > DECADE_MS / 2);
    story_expect(s, "during", "2");
    story_end(s);
}

/* Writes follow a single node only if its time is signed. The node would otherwise refuse them all.
 */
static void test_hostile_node(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        bool is_signed = i % 2 == 0, is_near = i < 2;
        begin();
        lead_alone(0, is_near ? 7 * HOUR_MS : 5 * DECADE_MS);
        if (!is_signed)
            s->nodes[0].credentials.crypto.node_sign = sign_wrongly;
        for (char key[] = "a"; key[0] < 'z'; key[0]++)
            put(key, "2");
        assert_int_equal(put("new", "2") > 1000, is_signed);
        story_end(s);
    }
}

/* A relay starts while the only shard that leads still has a request of the previous one. It is not
 * asked again, so the client must keep its statement. */
static void test_overlapping_relays(void **state)
{
    (void)state;
    begin();
    lead_alone(0, HOUR_MS);
    struct client *client = writer->client;
    node_pause(&s->nodes[1], 100 * SIM_MS);
    node_pause(&s->nodes[2], 100 * SIM_MS);
    struct kho_now now = sim_client_now(writer);
    struct call_result result = {0};
    const struct kho_item item = {.key = "old", .key_len = 3};
    assert_int_equal(clock_relay_start_all(client, now.wall_ms, now), 0);
    /* The call makes the simulator run the client. */
    assert_int_equal(submit_records(&result, writer, CLIENT_GET, "records", &item, 1, 0), 0);
    for (unsigned i = 0; i < 50000 && clock_relay_time(client, now.wall_ms, now) == now.wall_ms;
         i++)
        cluster_run(s->cluster, 1000);
    node_pause(&s->nodes[0], 500 * SIM_MS);
    assert_int_equal(clock_relay_start_all(client, now.wall_ms, sim_client_now(writer)), 0);
    story_run_ms(s, 300);
    assert_in_range(clock_relay_time(client, now.wall_ms, now) - now.wall_ms, HOUR_MS - 10000,
                    HOUR_MS);
    assert_true(call_result_wait(&result, writer, 60 * SIM_S));
    call_result_fini(&result);
    story_end(s);
}

/* While the clocks lead, each erasure boundary raises the collection's fence. A service asks for
 * boundaries several times per round trip of a writer, whose puts must still succeed. */
static void test_boundaries_starve_no_writer(void **state)
{
    (void)state;
    uint8_t body[ERASURE_REQUEST_SIZE];
    const struct kho_item item = {.key = "during", .key_len = 6};
    erasure_request_encode(&(struct erasure_request){ERASURE_BOUNDARY, .collection = 1}, body);
    for (int64_t lead_ms = 0; lead_ms <= HOUR_MS; lead_ms += HOUR_MS) {
        struct raw raws[3];
        begin();
        story_grant(s, "reader", 1, KHO_RIGHT_ERASE);
        s->cluster->raw_crypto = &reader_crypto.crypto;
        set_clocks(lead_ms);
        put("during", "1");
        put("during", "2");
        set_clocks(0);
        for (unsigned i = 0; i < 3; i++) {
            node_kill(&s->nodes[i]);
            story_start(s, i);
            assert_int_equal(raw_open_shard(&raws[i], &s->nodes[i],
                                            raw_partition(s->cluster, "during") % 2, NULL, 0),
                             0);
        }
        sim_client_restart_as(writer, &writer_crypto.crypto);
        vnet_options(s->cluster->net)->distance_ns = 3 * SIM_MS;
        for (unsigned puts = 0; puts < 5; puts++) {
            struct call_result result = {0};
            assert_int_equal(submit_records(&result, writer, CLIENT_PUT, "records", &item, 1, 2000),
                             0);
            while (!call_result_wait(&result, writer, 2 * SIM_MS))
                for (struct raw *raw = raws; raw < raws + 3; raw++)
                    raw_send(raw, WIRE_ERASE, 0, 0, raw->hello.epoch, raw->hello.map_hash, body,
                             sizeof body);
            assert_int_equal(result.results[0].status, 0);
            call_result_fini(&result);
        }
        for (unsigned i = 0; i < 3; i++)
            raw_close(&raws[i]);
        story_end(s);
    }
}

/* A lead does not delay the purge of an earlier tombstone, and delays a later one by its size. */
static void test_purge(void **state)
{
    (void)state;
    struct kho_repair_result repaired;
    begin();
    assert_int_equal(story_write(s, writer, CLIENT_DEL, "before", NULL, NULL, 0).status, 0);
    story_run_ms(s, 1000); /* the tombstone reaches its last replica before the clocks jump */
    fault(HOUR_MS, 2);
    assert_int_equal(story_write(s, writer, CLIENT_DEL, "during", NULL, NULL, 0).status, 0);
    for (unsigned hours = 0; hours < 3; hours++) {
        story_run_ms(s, hours == 0 ? 300000 : HOUR_MS);
        assert_int_equal(story_repair(s, &repaired), 0);
        assert_int_equal(repaired.tombstones_purged, hours > 0);
    }
    story_end(s);
}

/* An append collects promises if its ballot is ahead of the wall clocks. */
static void test_append(void **state)
{
    struct call_result result = {0};
    struct kho_item item = {.value = "event", .value_len = 5};
    (void)state;
    begin();
    fault(HOUR_MS, 2);
    sim_client_restart_as(writer, &writer_crypto.crypto);
    for (char key[] = "a"; key[0] < 'i'; key[0]++) { /* so that all shards learn the clocks */
        put(key, "2");
        story_run_ms(s, 5000);
    }
    assert_int_equal(submit_records(&result, writer, CLIENT_APPEND, "records", &item, 1, 0), 0);
    assert_true(call_result_wait(&result, writer, 60 * SIM_S));
    assert_int_equal(result.results[0].status, 0);
    assert_int_not_equal(result.results[0].version.writer, KHO_WRITER_UNPREPARED);
    call_result_fini(&result);
    story_end(s);
}

/* Writes a record with a version from another cluster, as a mirror does. Returns the status. */
static int put_newer(struct sim_client *client, const char *key, int64_t lead_ms)
{
    struct call_result result = {0};
    struct kho_item item = {.key = key, .key_len = strlen(key), .condition = KHO_IF_NEWER};
    item.version.counter = version_counter_at(sim_client_now(client).wall_ms + (uint64_t)lead_ms);
    assert_int_equal(submit_records(&result, client, CLIENT_PUT, "records", &item, 1, 0), 0);
    assert_true(call_result_wait(&result, client, 60 * SIM_S));
    int status = result.results[0].status;
    call_result_fini(&result);
    return status;
}

/* Another cluster's versions may lead by 30 s for a service, and by as much as a copy for an admin,
 * so that a lead stops no mirror and no restore. */
static void test_versions_of_another_cluster(void **state)
{
    (void)state;
    begin();
    assert_int_equal(put_newer(writer, "a", 29000), 0);
    assert_int_equal(put_newer(writer, "b", 40000), KHO_ETOOFAR);
    assert_int_equal(put_newer(s->client, "c", 23 * HOUR_MS), 0);
    assert_int_equal(put_newer(s->client, "d", DECADE_MS), 0);
    assert_int_equal(put_newer(s->client, "e", 11 * DECADE_MS), KHO_ETOOFAR);
    assert_in_range(put("d", "2"), DECADE_MS - 10000, DECADE_MS);
    assert_in_range(put("new", "2") + 1000, 0, 2000);
    story_end(s);
}

static void finish(struct call_result *result)
{
    assert_true(call_result_wait(result, s->client, 60 * SIM_S));
    assert_int_equal(result->status, 0);
    for (size_t i = 0; i < result->count; i++)
        assert_int_equal(result->results[i].status, 0);
    call_result_fini(result);
    *result = (struct call_result){0};
}

/* One node's clock is wrong while a new client writes or follows a collection with one replica.
 * That node must still serve the other collections after its next restart. */
static void test_only_replica_has_wrong_clock(void **state)
{
    (void)state;
    const struct kho_collection_info cache = {.name = "cache", .replicas = 1};
    const struct kho_item item = {.key = "k", .key_len = 1};
    for (unsigned i = 0; i < 12; i++) {
        struct call_result result = {0};
        struct kho_feed *feed;
        unsigned wrong = i % 3;
        begin();
        assert_int_equal(submit_collection_create_with(&result, s->client, &cache, 0), 0);
        finish(&result);
        s->nodes[wrong].skew_ms = i < 6 ? 72 * HOUR_MS : HOUR_MS;
        sim_client_restart_as(s->client, &s->cluster->admin.crypto);
        node_pause(&s->nodes[(wrong + 1) % 3], 900 * SIM_MS);
        node_pause(&s->nodes[(wrong + 2) % 3], 900 * SIM_MS);
        assert_int_equal(client_feed_open(s->client->client, "cache", &cursor,
                                          (struct kho_feed_options){0}, &feed),
                         0);
        assert_int_equal(i % 6 < 3
                             ? submit_records(&result, s->client, CLIENT_PUT, "cache", &item, 1, 0)
                             : submit_feed(&result, s->client, feed, 0),
                         0);
        finish(&result);
        s->nodes[wrong].skew_ms = 0;
        node_kill(&s->nodes[wrong]);
        story_start(s, wrong);
        story_run_ms(s, 3000);
        node_kill(&s->nodes[(wrong + 1) % 3]);
        for (char key[] = "a"; key[0] < 'i'; key[0]++)
            assert_true(put(key, "2") < LOGICAL_LEAD_MIN_MS);
        story_end(s);
    }
}

/* Makes a new client put, append and delete. Each version must have the true time. */
static void expect_true_dates(const struct crypto *crypto)
{
    const enum client_verb verbs[] = {CLIENT_APPEND, CLIENT_PUT, CLIENT_DEL};
    for (size_t i = 0; i < KHO_COUNT_OF(verbs); i++) {
        struct call_result result = {0};
        struct kho_item item = {0};
        if (verbs[i] != CLIENT_APPEND)
            item = (struct kho_item){.key = "new", .key_len = 3};
        sim_client_restart_as(writer, crypto);
        uint64_t begun_ms = sim_client_now(s->client).wall_ms;
        assert_int_equal(submit_records(&result, writer, verbs[i], "records", &item, 1, 5000), 0);
        assert_true(call_result_wait(&result, writer, 60 * SIM_S));
        assert_int_equal(result.results[0].status, 0);
        assert_in_range(result.results[0].version.counter >> KHO_COUNTER_TIME_BITS, begun_ms - 100,
                        sim_client_now(s->client).wall_ms + 100);
        call_result_fini(&result);
        story_run_ms(s, 120000);
    }
}

/* The clock of a node or of the client is wrong, and another node is up, down or hung. Services and
 * admins still write, and no version is misdated (R15.7). */
static void test_one_wrong_clock(void **state)
{
    (void)state;
    const int64_t skews[] = {-40 * 24 * HOUR_MS, -45000, -900, 40 * 24 * HOUR_MS};
    for (unsigned i = 0; i < KHO_COUNT_OF(skews) * 12; i++) {
        bool node_is_wrong = i % 12 < 6, is_service = i % 6 < 3;
        begin();
        s->cluster->wall_ms += 50 * 24 * HOUR_MS; /* no earlier promise may hold a version up */
        *(node_is_wrong ? &s->nodes[2].skew_ms : &writer->skew_ms) = skews[i / 12];
        if (i % 3 == 1)
            node_kill(&s->nodes[1]);
        else if (i % 3 == 2)
            node_pause(&s->nodes[1], 3600 * SIM_S);
        expect_true_dates(is_service ? &writer_crypto.crypto : &s->cluster->admin.crypto);
        story_end(s);
    }
}

/* A client shares the wrong clock of a node, so it must wait for the last replica's time. */
static void test_client_on_the_wrong_machine(void **state)
{
    (void)state;
    for (int64_t sign = -1; sign <= 1; sign += 2) {
        begin();
        story_run_ms(s, 120000);
        writer->skew_ms = s->nodes[2].skew_ms = sign * 7 * HOUR_MS;
        s->nodes[1].accepts_paused = true;
        node_pause(&s->nodes[1], 200 * SIM_MS);
        expect_true_dates(&writer_crypto.crypto);
        story_end(s);
    }
}

/* If the last replica is away too, the map's time limits the error. */
static void test_slow_machine_with_a_node_away(void **state)
{
    (void)state;
    const int64_t slow_ms = 40 * 24 * HOUR_MS;
    begin();
    s->cluster->wall_ms += 50 * 24 * HOUR_MS;
    story_run_ms(s, 120000);
    assert_int_equal(story_repair(s, NULL), 0); /* it advances the witnesses in a new map */
    story_run_ms(s, 600000);
    node_kill(&s->nodes[1]);
    writer->skew_ms = s->nodes[2].skew_ms = -slow_ms;
    sim_client_restart_as(writer, &writer_crypto.crypto);
    assert_in_range(put("new", "1"), slow_ms - 610000, slow_ms);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writes_recover),
        cmocka_unit_test(test_single_keys),
        cmocka_unit_test(test_lead_ends),
        cmocka_unit_test(test_feed),
        cmocka_unit_test(test_admin_during_fault),
        cmocka_unit_test(test_hostile_service),
        cmocka_unit_test(test_fence_after_crash),
        cmocka_unit_test(test_needed_replica_leads),
        cmocka_unit_test(test_needed_replica_lost_the_lead),
        cmocka_unit_test(test_needed_replica_missed_the_lead),
        cmocka_unit_test(test_hostile_node),
        cmocka_unit_test(test_only_replica_has_wrong_clock),
        cmocka_unit_test(test_one_wrong_clock),
        cmocka_unit_test(test_client_on_the_wrong_machine),
        cmocka_unit_test(test_slow_machine_with_a_node_away),
        cmocka_unit_test(test_overlapping_relays),
        cmocka_unit_test(test_boundaries_starve_no_writer),
        cmocka_unit_test(test_purge),
        cmocka_unit_test(test_append),
        cmocka_unit_test(test_versions_of_another_cluster),
    };
    return cmocka_run_group_tests_name("clock_fault", tests, NULL, NULL);
}
