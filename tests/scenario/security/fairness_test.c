/* fairness_test.c: one service cannot starve the others of connections, memory, time or space. */
#include "tests/scenario/security/access_rig.h"

enum { CLIENTS_MAX = 12 };

static struct fake_crypto tax, health;

/* Returns a secured cluster in which "tax" and "health" have all rights on RECORDS. */
static struct story *begin_tenants(struct cluster_options options, uint64_t seed)
{
    options.clients = 1;
    struct story *s = story_begin(&options, seed);
    fake_crypto_init(&tax, KHO_ROLE_SERVICE, "tax", 0);
    fake_crypto_init(&health, KHO_ROLE_SERVICE, "health", 0);
    story_grant(s, "tax", RECORDS, KHO_RIGHTS_ALL);
    story_grant(s, "health", RECORDS, KHO_RIGHTS_ALL);
    story_put(s, "k", "value");
    story_run_ms(s, 100);
    return s;
}

/* --- Connections and memory ------------------------------------------------------------------- */

/* Connects until the node refuses, and keeps each connection busy with an incomplete frame. Returns
 * the number of connections. */
static unsigned hog_connections(struct story *s, struct raw *raws, unsigned capacity)
{
    for (unsigned i = 0; i < capacity; i++) {
        int status =
            greet(s, &raws[i], &tax, (struct wire_hello_client){.flags = KHO_CLIENT_ADMIN});
        if (status != 0) {
            assert_int_equal(status, KHO_ECONNLIMIT);
            raw_close(&raws[i]);
            return i;
        }
        vnet_raw_send(s->cluster->net, raws[i].conn, "\x80", 1);
    }
    fail_msg("one service got %u connections", capacity);
    return 0;
}

/* While one service takes every connection that it can, another gets its share, and so do admins.
 * The first one cannot take them back. */
static void the_largest_user_yields_connections(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    struct raw hogs[CLIENTS_MAX + 1], others[4], more[CLIENTS_MAX], admin;
    (void)state;
    options.clients_max = CLIENTS_MAX;
    struct story *s = begin_tenants(options, 1);
    unsigned count = hog_connections(s, hogs, KHO_COUNT_OF(hogs));
    assert_in_range(count, CLIENTS_MAX - 1, CLIENTS_MAX);
    for (size_t i = 0; i < KHO_COUNT_OF(others); i++)
        open_as(s, &others[i], &health);
    open_as(s, &admin, &s->cluster->admin);
    story_run_ms(s, 3000);
    assert_int_equal(first_stat(s, STAT_connections), CLIENTS_MAX);
    assert_int_equal(hog_connections(s, more, KHO_COUNT_OF(more)), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(others); i++) {
        assert_int_equal(read_status(&others[i], s, RECORDS), 0);
        raw_close(&others[i]);
    }
    assert_int_equal(read_status(&admin, s, RECORDS), 0);
    raw_close(&admin);
    for (unsigned i = 0; i < count; i++)
        raw_close(&hogs[i]);
    story_end(s);
}

/* A service that occupies the memory for large values loses it to one that holds none, before any
 * timeout for stalled clients has passed. */
static void the_largest_user_yields_memory(void **state)
{
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 2);
    struct record record = make_record(s, RECORDS, "large", "");
    struct raw hog, other;
    (void)state;
    record.raw_len = record.stored_len = KHO_VALUE_MAX;
    struct message head = large_head(record);
    open_as(s, &hog, &tax);
    open_as(s, &other, &health);
    post(&hog, &head);
    story_run_ms(s, 1500);
    assert_false(is_closed(&hog));
    post(&other, &head);
    post(&other, &(struct message){.type = WIRE_FLUSH});
    story_run_ms(s, 2000);
    assert_true(is_closed(&hog));
    assert_true(has_reply(&other));
    assert_int_equal(next_reply(&other).header.type, WIRE_FLUSH);
    raw_close(&hog);
    raw_close(&other);
    story_end(s);
}

/* --- Rate limits ------------------------------------------------------------------------------ */

static struct message probes(const struct story *s, unsigned count)
{
    struct message m = {.type = WIRE_PROBE};
    for (unsigned i = 0; i < count; i++)
        add_probe(&m, s, RECORDS, "k");
    return m;
}

/* Like probes(), but by fingerprint, as a listing sends them. A node never sheds those. */
static struct message probes_of_listing(const struct story *s, unsigned count)
{
    struct wire_probe_request query = locate(s, RECORDS, "k");
    struct message m = {.type = WIRE_PROBE};
    query.hash.low = query.hash.low >> 56 << 56;
    for (unsigned i = 0; i < count; i++)
        wire_probe_request_encode(&query, add_entry(&m, WIRE_PROBE_REQUEST));
    return m;
}

/* Sends a request again and again for 10 s, and returns how many were served. With `reconnect`, it
 * uses a new connection for each. */
static unsigned served_in_10_s(struct story *s, const struct fake_crypto *as,
                               const struct message *m, bool reconnect)
{
    uint64_t end_ns = s->sim.now_ns + 10 * SIM_S;
    unsigned served = 0;
    struct raw raw;
    open_as(s, &raw, as);
    for (; s->sim.now_ns < end_ns && served < 200; served++) {
        assert_int_equal(status_of(ask(&raw, m), 0), 0);
        if (!reconnect)
            continue;
        raw_close(&raw);
        story_run_ms(s, 5);
        open_as(s, &raw, as);
    }
    raw_close(&raw);
    story_run_ms(s, 5000);
    return served;
}

/* A service gets its rate and the burst of one second, however it connects. Others are not slowed.
 */
static void a_limit_bounds_operations(void **state)
{
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 3);
    struct message m = probes(s, 100), attested = {.type = WIRE_READ, .flags = KHO_FRAME_ATTESTED};
    (void)state;
    add_read(&attested, s, RECORDS, "k", KHO_READ_ATTESTED, false);
    limit_tax(s, 500, 0);
    assert_int_equal(served_in_10_s(s, &health, &m, false), 200);
    assert_int_equal(first_stat(s, STAT_throttled_ms), 0);
    assert_in_range(served_in_10_s(s, &tax, &m, false), 54, 57);
    assert_in_range(first_stat(s, STAT_throttled_ms), 9000, 10500);
    assert_in_range(served_in_10_s(s, &tax, &m, true), 54, 57);
    assert_in_range(served_in_10_s(s, &tax, &attested, false), 54, 57);
    limit_tax(s, 0, 0);
    assert_int_equal(served_in_10_s(s, &tax, &m, false), 200);
    story_end(s);
}

/* The bytes of requests and of responses both count, and each shard allows its share. */
static void a_limit_bounds_bytes(void **state)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    (void)state;
    options.shards = 2;
    struct story *s = begin_tenants(options, 4);
    struct message m = probes(s, 100);
    uint64_t bytes = 2 * KHO_FRAME_HEADER + 100 * (WIRE_PROBE_REQUEST + WIRE_PROBE_RESPONSE);
    limit_tax(s, 0, 2 * 5 * bytes);
    assert_in_range(served_in_10_s(s, &tax, &m, false), 54, 57);
    story_end(s);
}

/* The connections of a limited service take turns, and hear heartbeats while they are paused. */
static void paused_connections_take_turns(void **state)
{
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 5);
    struct message m = probes_of_listing(s, 300);
    struct raw greedy, modest;
    unsigned heartbeats = 0;
    (void)state;
    limit_tax(s, 100, 0);
    open_as(s, &greedy, &tax);
    assert_int_equal(
        greet(s, &modest, &tax, (struct wire_hello_client){.flags = KHO_CLIENT_NOTICES}), 0);
    for (int i = 0; i < 20; i++)
        post(&greedy, &m);
    story_run_ms(s, 10);
    post(&modest, &m);
    while (next_frame(&modest).header.type == WIRE_NOTICE)
        heartbeats++;
    /* It waits 5 s, for two of the other's requests, and not for all 20. */
    assert_in_range(heartbeats, 8, 11);
    raw_close(&greedy);
    raw_close(&modest);
    story_end(s);
}

/* A service sends 300 gets' probes at once, far beyond its limit. The first uses up the tokens, and
 * the second waits for new ones. Those behind it are then too old, and are shed. That costs no
 * tokens, so after 128 of them the connection must wait again. */
static void a_limit_sheds_a_backlog(void **state)
{
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 12);
    struct message first = probes(s, 150), later = probes(s, 50), last = probes(s, 1);
    struct raw raw;
    (void)state;
    limit_tax(s, 100, 0);
    story_run_ms(s, 1000);
    open_as(s, &raw, &tax);
    post(&raw, &first);
    post(&raw, &later);
    for (int i = 0; i < 298; i++)
        post(&raw, &last);

    assert_int_equal(next_reply(&raw).header.status, 0);
    assert_int_equal(next_reply(&raw).header.status, 0);
    for (int i = 0; i < 128; i++)
        assert_int_equal(next_reply(&raw).header.status, KHO_EBUSY);
    assert_int_equal(first_stat(s, STAT_shed_by_limit), 128);
    assert_int_equal(next_reply(&raw).header.status, 0);
    raw_close(&raw);
    story_end(s);
}

/* A paused service gets the map at once, but only once per connection. */
static void a_paused_service_gets_one_map(void **state)
{
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 9);
    struct message m = probes(s, 300), map = {.type = WIRE_MAP};
    struct raw first, second;
    (void)state;
    limit_tax(s, 5, 0);
    open_as(s, &first, &tax);
    assert_int_equal(status_of(ask(&first, &m), 0), 0);
    open_as(s, &second, &tax);
    post(&second, &map);
    story_run_ms(s, 1000);
    assert_true(has_reply(&second));
    assert_int_equal(next_reply(&second).header.count, 1);
    post(&second, &map);
    story_run_ms(s, 1000);
    assert_false(has_reply(&second));
    raw_close(&first);
    raw_close(&second);
    story_end(s);
}

/* A service cannot evade its limit with DATA frames that belong to no request. */
static void a_limit_pauses_stray_data(void **state)
{
    static const uint8_t bytes[8192];
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 8);
    struct raw raw;
    (void)state;
    limit_tax(s, 0, sizeof bytes);
    open_as(s, &raw, &tax);
    for (int i = 0; i < 6; i++)
        raw_send(&raw, WIRE_DATA, 0, 0, 0, 0, bytes, sizeof bytes);
    story_run_ms(s, 10000);
    assert_in_range(first_stat(s, STAT_throttled_ms), 3900, 4200);
    assert_int_equal(read_status(&raw, s, RECORDS), 0);
    raw_close(&raw);
    story_end(s);
}

enum reader { BY_FEED, BY_FEED_IN_DISK_ORDER, BY_LISTING, BY_SCAN, READERS };

/* Reads the whole collection with default deadlines, and returns the number of records. */
static size_t read_all(struct story *s, enum reader reader)
{
    const struct kho_feed_options options = {.disk_order = reader == BY_FEED_IN_DISK_ORDER};
    struct kho_cursor cursor = {0};
    struct kho_feed *feed;
    struct kho_scan *scan;
    size_t count = 0;
    sim_client_restart_as(s->client, &tax.crypto);
    assert_int_equal(client_feed_open(s->client->client, "records", NULL, options, &feed), 0);
    assert_int_equal(client_scan_open(s->client->client, "records", 0, &scan), 0);
    uint64_t first_due_ns = s->sim.now_ns + 15 * SIM_S;
    for (bool done = false; !done;) {
        assert_true(count > 0 || s->sim.now_ns < first_due_ns);
        struct call_result page = {0};
        story_await(s, &page,
                    reader == BY_LISTING ? submit_list(&page, s->client, "records", &cursor, 4096,
                                                       KHO_LIST_WITH_VALUES, 0)
                    : reader == BY_SCAN  ? submit_scan(&page, s->client, scan, 0)
                                         : submit_feed(&page, s->client, feed, 0));
        if (page.status != 0)
            fail_msg("reader %d got %s after %zu records", reader, kho_error_name(page.status),
                     count);
        count += page.count;
        cursor = page.next_cursor;
        done = page.list_done != 0;
        call_result_fini(&page);
    }
    return count;
}

/* A limit slows feeds, listings and scans down, but none of their pages fails. */
static void a_limited_service_gets_every_page(void **state)
{
    static const struct {
        uint32_t shards, operations, bytes, records, value_len;
    } cases[] = {{1, 30, 0, 900, 10},
                 {3, 20, 0, 500, 10},
                 {1, 0, 2000, 900, 10},
                 {2, 0, 20000, 200, 3000},
                 {1, 0, 50000, 40, 100000}};
    static char value[100001];
    (void)state;
    for (size_t c = 0; c < KHO_COUNT_OF(cases); c++) {
        struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
        options.shards = cases[c].shards;
        struct story *s = begin_tenants(options, 11);
        uint64_t random = 1;
        for (uint32_t i = 0; i < cases[c].value_len; i++)
            value[i] = (char)(1 + kho_splitmix(&random) % 127);
        value[cases[c].value_len] = '\0';
        for (uint32_t i = 0; i < cases[c].records; i++) {
            char key[16];
            snprintf(key, sizeof key, "%u", i);
            story_put(s, key, value);
        }
        limit_tax(s, cases[c].operations, cases[c].bytes);
        for (enum reader reader = 0; reader < READERS; reader++) {
            story_run_ms(s, 10000);
            assert_int_equal(read_all(s, reader), cases[c].records + 1);
        }
        story_end(s);
    }
}

/* --- Relayed maps ----------------------------------------------------------------------------- */

static struct {
    const struct node_shard *shard;
    uint64_t step;
    unsigned in_step, most;
} checks;

static int counting_verify(const struct crypto *crypto, struct crypto_bytes chain, uint64_t time_s,
                           struct crypto_bytes message, struct crypto_bytes signature,
                           struct principal *ret_signer)
{
    checks.in_step = checks.step == checks.shard->steps ? checks.in_step + 1 : 1;
    checks.step = checks.shard->steps;
    checks.most = (unsigned)kho_max(checks.most, checks.in_step);
    return fake_verify(crypto, chain, time_s, message, signature, ret_signer);
}

/* A service sends many forged maps at once. The node checks one when they arrive and one per step,
 * so that it serves other clients in between. */
static void relayed_maps_take_turns(void **state)
{
    enum { RELAYS = 20 };
    static uint8_t frames[KHO_FRAME_MAX];
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 9);
    const struct map *map = first_map(s->cluster);
    uint32_t length = KHO_FRAME_HEADER + WIRE_MAP_PUSH_HEADER + map->length;
    struct raw raw;
    (void)state;
    assert_true(RELAYS * length <= sizeof frames);
    for (size_t i = 0; i < RELAYS; i++) {
        struct wire_header header = {.length = length, .type = WIRE_MAP_PUSH, .request = i + 1};
        uint8_t *frame = frames + i * length, *body = frame + KHO_FRAME_HEADER;
        uint8_t *forged = memcpy(body + WIRE_MAP_PUSH_HEADER, map->bytes, map->length);
        body[16] = KHO_PUSH_RELAY;
        kho_store64(forged + 24, map->epoch + 1);
        memcpy(forged + 32, map_hash(forged, map->length).bytes, 16);
        wire_frame_seal(frame, &header, false);
    }
    checks.shard = &s->nodes[0].shards[0];
    s->nodes[0].credentials.crypto.verify = counting_verify;
    open_as(s, &raw, &tax);
    vnet_raw_send(s->cluster->net, raw.conn, frames, (size_t)RELAYS * length);
    for (int i = 0; i < RELAYS; i++)
        assert_int_equal(next_reply(&raw).header.status, KHO_EUNSIGNED);
    assert_in_range(checks.most, 1, 2);
    raw_close(&raw);
    story_end(s);
}

/* --- Quotas ----------------------------------------------------------------------------------- */

static void set_quota(struct story *s, uint64_t bytes)
{
    struct kho_collection_info settings = {.name = "records", .quota_bytes = bytes};
    struct call_result r = {0};
    assert_int_equal(wait_status(s->client, &r,
                                 submit_collection_set(&r, s->client, &settings, KHO_SET_QUOTA, 0)),
                     0);
    story_run_ms(s, 100);
}

static struct outcome put_numbered(struct story *s, unsigned i, enum client_verb verb)
{
    /* With its header, each record takes 100 bytes. */
    static const char value[] = "0123456789012345678901234567890123456789012345678901";
    char key[16];
    snprintf(key, sizeof key, "key-%u", i);
    struct outcome outcome =
        story_write(s, s->client, verb, key, verb == CLIENT_PUT ? value : NULL, NULL, 0);
    story_run_ms(s, 100);
    return outcome;
}

/* A quota cleanly refuses puts, even without security. Deletes make room again, the usage survives
 * a restart, and a replica that lags behind is still repaired. */
static void a_quota_refuses_only_puts(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    struct story *s = story_begin(&options, 6);
    set_quota(s, 1000);
    for (unsigned i = 0; i < 10; i++)
        assert_int_equal(put_numbered(s, i, CLIENT_PUT).status, 0);
    struct outcome refused = put_numbered(s, 10, CLIENT_PUT);
    assert_true(refused.status == KHO_EQUOTA && refused.outcome == KHO_NOT_APPLIED);
    assert_int_equal(first_stat(s, STAT_writes_over_quota), 1);
    assert_int_equal(put_numbered(s, 0, CLIENT_DEL).status, 0);
    assert_int_equal(put_numbered(s, 10, CLIENT_PUT).status, 0);

    set_quota(s, 0);
    node_kill(&s->nodes[0]);
    story_put(s, "late", "value");
    sim_client_restart_as(s->client, NULL); /* which forgets the write that node 0 lacks */
    story_start(s, 0);
    set_quota(s, 1000);
    node_kill(&s->nodes[1]);
    story_expect(s, "late", "value");
    assert_int_equal(put_numbered(s, 11, CLIENT_PUT).status, KHO_EQUOTA);
    story_start(s, 1);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A quota is that of the whole collection, however its partitions are spread over shards. */
static void shards_share_a_quota(void **state)
{
    struct cluster_options options;
    unsigned stored = 0;
    (void)state;
    cluster_options_init(&options);
    options.shards = 2;
    struct story *s = story_begin(&options, 7);
    set_quota(s, 1000);
    for (unsigned i = 0; i < 40; i++)
        stored += put_numbered(s, i, CLIENT_PUT).status == 0;
    assert_int_equal(stored, 10);
    story_end(s);
}

/* Deleting invented keys cannot fill the index. Existing keys can still be written and deleted,
 * and any key can still be erased. */
static void a_quota_bounds_tombstones(void **state)
{
    enum { BATCH = 128, ALLOWED = (1 << 20) / KHO_RECORD_HEADER + 1 };
    struct story *s = begin_tenants(secured(KHO_SECURITY_ENFORCED), 10);
    struct raw raw;
    (void)state;
    set_quota(s, 1000);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_WRITE);
    story_run_ms(s, 100);
    open_as(s, &raw, &tax);
    for (unsigned i = 0; i < ALLOWED + 4 * BATCH;) {
        struct message m = {.type = WIRE_WRITE};
        for (char key[16]; m.count < BATCH; i++) {
            snprintf(key, sizeof key, "%u", i);
            add_record(&m, make_record(s, RECORDS, key, NULL));
        }
        ask(&raw, &m);
    }
    assert_in_range(first_stat(s, STAT_tombstones), ALLOWED, ALLOWED + BATCH);
    struct message m = {.type = WIRE_WRITE};
    add_record(&m, make_record(s, RECORDS, "new", "value"));
    add_record(&m, make_record(s, RECORDS, "0", "value"));
    add_record(&m, make_record(s, RECORDS, "k", NULL));
    struct reply reply = ask(&raw, &m);
    assert_int_equal(status_of(reply, 0), KHO_EQUOTA);
    assert_int_equal(status_of(reply, 1), 0);
    assert_int_equal(status_of(reply, 2), 0);
    m = (struct message){.type = WIRE_WRITE};
    add_record(&m, make_record(s, RECORDS, "absent", NULL));
    assert_int_equal(status_of(ask(&raw, &m), 0), KHO_EQUOTA);
    raw_close(&raw);
    open_as(s, &raw, &health);
    assert_int_equal(status_of(ask(&raw, &m), 0), 0);
    raw_close(&raw);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_largest_user_yields_connections),
        cmocka_unit_test(the_largest_user_yields_memory),
        cmocka_unit_test(a_limit_bounds_operations),
        cmocka_unit_test(a_limit_bounds_bytes),
        cmocka_unit_test(paused_connections_take_turns),
        cmocka_unit_test(a_limit_sheds_a_backlog),
        cmocka_unit_test(a_paused_service_gets_one_map),
        cmocka_unit_test(a_limit_pauses_stray_data),
        cmocka_unit_test(a_limited_service_gets_every_page),
        cmocka_unit_test(relayed_maps_take_turns),
        cmocka_unit_test(a_quota_refuses_only_puts),
        cmocka_unit_test(shards_share_a_quota),
        cmocka_unit_test(a_quota_bounds_tombstones),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
