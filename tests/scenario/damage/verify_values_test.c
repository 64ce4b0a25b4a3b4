/* verify_values_test.c: a deep verification finds different records under one version, even if
 * their content hashes are equal, and a put heals them. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/value_codec.h>

enum { RECORDS = 300, VALUE = 256 };

static struct story *s;
static struct call_result found;

static void begin(void)
{
    struct cluster_options options = story_options();
    options.shards = 1;
    s = story_begin(&options, 1);
    story_fill(s, "r", RECORDS);
    story_flush(s);
}

static void end(void)
{
    call_result_fini(&found);
    story_end(s);
}

static void start(const char *collection, uint64_t bytes_per_second)
{
    const struct kho_verify_deep_options options = {.collection = collection,
                                                    .bytes_per_second = bytes_per_second};
    call_result_fini(&found);
    found = (struct call_result){0};
    assert_int_equal(submit_verify_deep(&found, s->admin, &options), 0);
}

static void expect(uint64_t records, uint64_t conflicts, bool complete)
{
    story_await(s, &found, 0);
    assert_int_equal(found.status, 0);
    assert_int_equal(found.checks[0].records, records);
    assert_int_equal(found.deep.conflicts_found, conflicts);
    assert_int_equal(found.deep.conflict_count, kho_min(conflicts, KHO_VALUE_CONFLICTS_MAX));
    assert_int_equal(found.checks[2].status == 0, complete);
}

/* Stores the key "k" on one node, under the same version each time. */
static void plant(unsigned node, const uint8_t value[VALUE], bool compressed, uint32_t expires_s)
{
    uint8_t body[KHO_RECORD_PREFIX_MAX + VALUE], packed[VALUE], lineage[KHO_LINEAGE_SIZE];
    struct wire_header header;
    const uint8_t *response;
    struct raw raw;
    struct record record = {.collection = 1,
                            .key_len = 1,
                            .codec = compressed ? KHO_CODEC_LZ4 : KHO_CODEC_NONE,
                            .version = {1000, 7},
                            .raw_len = VALUE,
                            .stored_len = compressed ? value_pack(value, VALUE, packed) : VALUE,
                            .expires_s = expires_s,
                            .key = (const uint8_t *)"k",
                            .lineage = lineage,
                            .value = compressed ? packed : value};
    record.hash = content_hash(value, VALUE);
    lineage_encode((struct lineage){.origin = record.version}, lineage);
    kho_store64(body, 0);
    size_t len = WIRE_PURGE_GENERATION + record_encode(&record, body + WIRE_PURGE_GENERATION);
    assert_int_equal(raw_open(&raw, &s->nodes[node], NULL, 0), 0);
    raw_send(&raw, WIRE_WRITE, KHO_FRAME_COPY, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    assert_int_equal(kho_load32(response), 0);
    raw_close(&raw);
}

/* Two words that begin like the matching words of XXH3's default secret enter the hash only as a
 * sum. Their other halves can therefore be swapped. */
static void forge(uint8_t a[VALUE], uint8_t b[VALUE])
{
    memset(a, 'x', VALUE);
    kho_store32(a, 0x396CFEB8);
    kho_store32(a + 64, 0x2C81017C);
    memcpy(b, a, VALUE);
    a[4] = b[68] = 'y';
    assert_memory_equal(content_hash(a, VALUE).bytes, content_hash(b, VALUE).bytes, 16);
}

static void test_forged_hash(void **state)
{
    (void)state;
    uint8_t a[VALUE], b[VALUE];
    forge(a, b);
    for (unsigned run = 0; run < 6; run++) {
        unsigned odd = run / 2;
        begin();
        for (unsigned node = 0; node < 3; node++)
            plant(node, node == odd ? b : a, run % 2 == 0 && node == odd, 0);
        story_expect_verified(s);
        start(NULL, 0);
        expect(RECORDS + 1, 1, true);
        const struct kho_value_conflict *conflict = found.conflicts;
        assert_string_equal(conflict->collection, "records");
        assert_int_equal(conflict->key_len, 1);
        assert_int_equal(conflict->key[0], 'k');
        assert_true(conflict->version.counter == 1000 && conflict->version.writer == 7);
        assert_int_equal((strcmp(conflict->nodes[0], s->nodes[odd].name) == 0) +
                             (strcmp(conflict->nodes[1], s->nodes[odd].name) == 0),
                         1);
        story_put(s, "k", "healed");
        story_flush(s);
        start("records", 0);
        expect(RECORDS + 1, 0, true);
        end();
    }
}

/* Another compression of the same value is no conflict, but another expiry time is one. */
static void test_what_counts(void **state)
{
    (void)state;
    const uint8_t value[VALUE] = {1};
    for (uint32_t expires_s = 0; expires_s < 2; expires_s++) {
        begin();
        plant(0, value, false, 0);
        plant(1, value, true, expires_s);
        start("records", 0);
        expect(RECORDS + 1, expires_s, true);
        end();
    }
}

/* The conflicts beyond the limit are counted. A new map counts none of them twice, and a node that
 * is down does not hide those between the others. */
static void test_many_conflicts(void **state)
{
    (void)state;
    enum { CONFLICTS = KHO_VALUE_CONFLICTS_MAX + 20 };
    struct call_result change = {0};
    begin();
    for (unsigned i = 0; i < CONFLICTS; i++) {
        char key[8];
        snprintf(key, sizeof key, "c%u", i);
        assert_int_equal(raw_write(&s->nodes[0], key, "value", 1000, false), 0);
        assert_int_equal(raw_write(&s->nodes[1], key, i % 2 == 0 ? "other" : NULL, 1000, false), 0);
    }
    start("records", 20000);
    story_run_ms(s, 2000);
    story_await(s, &change, submit_collection_create(&change, s->admin, "more", 0));
    assert_true(change.status == 0 && !found.done);
    call_result_fini(&change);
    expect(RECORDS + CONFLICTS, CONFLICTS, true);
    node_kill(&s->nodes[2]);
    start("records", 0);
    expect(RECORDS + CONFLICTS, CONFLICTS, false);
    end();
}

/* Large records, which a listing omits, are fetched. */
static void test_large_values(void **state)
{
    (void)state;
    enum { LARGE = 5, LARGE_BYTES = 1500000 };
    static uint8_t value[LARGE_BYTES];
    char key[16];
    begin();
    for (unsigned i = 0, count = 0; count < LARGE; i++) {
        struct call_result put = {0};
        snprintf(key, sizeof key, "l%u", i);
        if (raw_partition(s->cluster, key) != 0)
            continue;
        for (size_t at = 0; at < LARGE_BYTES; at += 8)
            kho_store64(value + at, kho_random_next(&s->sim.rng));
        struct kho_item item = {
            .key = key, .key_len = strlen(key), .value = value, .value_len = LARGE_BYTES};
        story_await(s, &put, submit_records(&put, s->client, CLIENT_PUT, "records", &item, 1, 0));
        call_result_fini(&put);
        count++;
    }
    story_flush(s);
    start("records", 0);
    expect(RECORDS + LARGE, 0, true);
    start("unknown", 0);
    story_await(s, &found, 0);
    assert_int_equal(found.status, KHO_ENOCOLLECTION);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_forged_hash),
        cmocka_unit_test(test_what_counts),
        cmocka_unit_test(test_many_conflicts),
        cmocka_unit_test(test_large_values),
    };
    return cmocka_run_group_tests_name("verify_values", tests, NULL, NULL);
}
