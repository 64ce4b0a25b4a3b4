/* footer_test.c: tests the on-disk format of footers. Entries are read back in sorted order,
 * corrupt or malicious bytes cause an error, and an entry takes few bytes. */
#include "node/store/format/footer.h"

#include "node/base/env.h"
#include "node/store/format/location.h"
#include "tests/lib/unit.h"

#include <errno.h>

static const struct identity OURS = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 3};
enum { FROM = 8192, AT = 16 << 20, ALIGNMENT = 4096 };

/* Parameters for generating random entries. */
struct shape {
    uint32_t count, collections, partitions, writers, keys;
    uint64_t counter_range;
    uint32_t value_max;
};

struct fixture {
    struct shard_env env;
    struct footer_builder builder;
    struct kho_random random;
    struct footer_entry *noted;
    uint8_t *bytes;
    struct footer_header header;
};

static uint64_t below(struct fixture *b, uint64_t n)
{
    return kho_random_next(&b->random) % n;
}

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    assert_non_null(b);
    env_init(&b->env, 64u << 20, 1);
    assert_int_equal(footer_builder_init(&b->builder, &b->env, FOOTER_ENTRIES), 0);
    kho_random_init(&b->random, 7);
    b->noted = calloc(FOOTER_ENTRIES_MAX, sizeof *b->noted);
    b->bytes = malloc(footer_bytes(FOOTER_ENTRIES_MAX, FOOTERS_MAX, ALIGNMENT));
    assert_true(b->noted != NULL && b->bytes != NULL);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    footer_builder_fini(&b->builder);
    assert_int_equal(b->env.memory_bytes, 0);
    free(b->noted);
    free(b->bytes);
    free(b);
    return 0;
}

static struct footer_entry entry_draw(struct fixture *b, const struct shape *s)
{
    /* With few keys, the same key recurs as it does with updates. */
    uint64_t key = s->keys > 0 ? below(b, s->keys) : kho_random_next(&b->random);
    struct key_hash hash = key_hash(1, &key, sizeof key, 5);
    struct footer_entry e = {
        .collection = 1 + (uint32_t)below(b, s->collections),
        .partition = (uint32_t)(hash.low % s->partitions),
        .fingerprint = key_fingerprint(hash),
        .version = {.counter = (1700000000000ull << 20) + below(b, s->counter_range),
                    .writer = 77 + (uint32_t)(below(b, s->writers) * 2654435761u)},
        .tombstone = below(b, 8) == 0,
        .location = (uint32_t)location_encode(
            0, FROM + BLOCK_ALIGN * (1 + below(b, (AT - FROM) / BLOCK_ALIGN - 1)), 6000),
    };
    e.value_bytes = e.tombstone ? 0 : (uint32_t)below(b, s->value_max + 1ull);
    return e;
}

static void footer_make(struct fixture *b, const struct shape *s)
{
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    for (uint32_t i = 0; i < s->count; i++) {
        b->noted[i] = entry_draw(b, s);
        footer_builder_add(&b->builder, &b->noted[i]);
    }
    b->header =
        (struct footer_header){.segment = 9, .offset = AT, .last = 50, .predecessor = {{8}}};
    footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
}

static int footer_read(const struct fixture *b, struct footer *ret_footer)
{
    struct footer_header header;
    int error = footer_header_decode(b->bytes, &OURS, &header);
    return error != 0 ? error : footer_open(b->bytes, &header, &OURS, ret_footer);
}

static int order_of(const struct footer_entry *a, const struct footer_entry *b)
{
    if (a->partition != b->partition)
        return a->partition < b->partition ? -1 : 1;
    if (a->collection != b->collection)
        return a->collection < b->collection ? -1 : 1;
    return key_fingerprint_compare(a->fingerprint, b->fingerprint);
}

static int by_order(const void *a, const void *b)
{
    const struct footer_entry *const *x = a, *const *y = b;
    int order = order_of(*x, *y);
    if (order == 0)
        order = *x < *y ? -1 : *x > *y;
    return order;
}

static void entry_same(const struct footer_entry *a, const struct footer_entry *b)
{
    assert_int_equal(order_of(a, b), 0);
    assert_int_equal(version_compare(a->version, b->version), 0);
    assert_int_equal(a->value_bytes, b->value_bytes);
    assert_int_equal(a->location, b->location);
    assert_int_equal(a->tombstone, b->tombstone);
}

/* Asserts that the footer returns exactly the added entries in sorted order, with equal
 * fingerprints in log order. */
static void footer_same(struct fixture *b, uint32_t count)
{
    struct footer footer;
    struct footer_cursor cursor;
    struct footer_entry e;
    uint32_t at = 0;
    const struct footer_entry **sorted = calloc(count + 1, sizeof *sorted);
    assert_non_null(sorted);
    for (uint32_t i = 0; i < count; i++)
        sorted[i] = &b->noted[i];
    qsort(sorted, count, sizeof *sorted, by_order);
    assert_int_equal(footer_read(b, &footer), 0);
    assert_int_equal(footer.header.entries, count);
    assert_int_equal(footer.header.epoch, 6);
    assert_int_equal(footer.header.first, 40);
    footer_begin(&cursor, &footer);
    while (footer_next_run(&cursor)) {
        assert_int_equal(cursor.partition, sorted[at]->partition);
        while (cursor.left > 0) {
            footer_next_entry(&cursor, &e);
            entry_same(&e, sorted[at++]);
        }
    }
    assert_int_equal(at, count);
    free(sorted);
}

/* Footers of many sizes and value ranges survive encoding and decoding. */
static void round_trips(void **state)
{
    static const struct shape shapes[] = {
        {0, 1, 1, 1, 0, 1, 0},
        {1, 1, 1, 1, 0, 1, 0},
        {500, 3, 16, 5, 40, 1 << 20, 300},
        {5000, 1, 1, 1, 0, 1ull << 40, KHO_VALUE_MAX},
        {3000, 1, 4096, 1, 2, 1ull << 60, 100},
        {4000, 3000, KHO_PARTITIONS_MAX, 1000, 0, 1ull << 30, 70000},
        {FOOTER_ENTRIES_MAX, 2, 4096, 100, 0, 1ull << 34, 1000},
    };
    struct fixture *b = *state;
    for (size_t i = 0; i < KHO_COUNT_OF(shapes); i++) {
        footer_builder_reset(&b->builder);
        footer_make(b, &shapes[i]);
        assert_true(b->header.length <= footer_bytes(shapes[i].count, 0, ALIGNMENT));
        footer_same(b, shapes[i].count);
    }
}

/* The smallest and largest values of every field survive a round trip. */
static void extremes(void **state)
{
    struct fixture *b = *state;
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    for (uint32_t i = 0; i < 2; i++) {
        struct footer_entry *e = &b->noted[i];
        *e = (struct footer_entry){
            .collection = i == 0 ? 0 : UINT32_MAX,
            .partition = i == 0 ? 0 : KHO_PARTITIONS_MAX - 1,
            .fingerprint = {.high = i == 0 ? 0 : UINT64_MAX, .low = i == 0 ? 0 : UINT8_MAX},
            .version = {.counter = i == 0 ? 1 : KHO_COUNTER_CEILING,
                        .writer = i == 0 ? 0 : UINT32_MAX},
            .value_bytes = i == 0 ? 0 : KHO_VALUE_MAX,
            .location = (uint32_t)location_encode(0, i == 0 ? FROM + 64 : AT - 64,
                                                  BLOCK_HEADER + BLOCK_BODY_MAX)};
        footer_builder_add(&b->builder, e);
    }
    b->header = (struct footer_header){.segment = 9, .offset = AT, .last = 50};
    footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
    footer_same(b, 2);
}

/* A footer with an impossibly high last sequence number is refused. */
static void nothing_overflows(void **state)
{
    struct fixture *b = *state;
    struct shape s = {10, 1, 16, 1, 0, 1 << 20, 300};
    struct footer footer;
    footer_make(b, &s);
    assert_int_equal(footer_read(b, &footer), 0);
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    b->header = (struct footer_header){.segment = 9, .offset = AT, .last = UINT64_MAX};
    footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
    assert_int_equal(footer_read(b, &footer), KHO_EMALFORMED);
}

/* A footer lists the earlier footers of its segment, and the range after each footer starts
 * empty. */
static void lists_earlier_footers(void **state)
{
    struct fixture *b = *state;
    struct shape s = {100, 1, 16, 1, 0, 1 << 20, 300};
    struct footer footer;
    uint64_t from = FROM;
    for (uint32_t n = 0; n < 3; n++) {
        footer_builder_add_commit(&b->builder, from, 40 + n, 6);
        for (uint32_t i = 0; i < s.count; i++) {
            b->noted[i] = entry_draw(b, &s);
            b->noted[i].location = (uint32_t)location_encode(0, from + 192, 6000);
            footer_builder_add(&b->builder, &b->noted[i]);
        }
        b->header = (struct footer_header){.segment = 9, .offset = from + 4096, .last = 40 + n};
        footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
        from = b->header.offset + b->header.length;
        assert_false(footer_due(&b->builder, from + FOOTER_RANGE_BYTES));
    }
    assert_int_equal(footer_read(b, &footer), 0);
    assert_int_equal(footer.header.footers, 2);
    struct footer_ref first = footer_ref_at(&footer, 0), second = footer_ref_at(&footer, 1);
    assert_int_equal(first.from, FROM);
    assert_int_equal(first.offset, FROM + 4096);
    assert_int_equal(first.entries, s.count);
    assert_int_equal(second.from, first.offset + first.length);
    assert_int_equal(footer.header.from, second.offset + second.length);
}

/* A footer is due after a set number of records or bytes. A footer must also be written before a
 * commit that has a new epoch, or whose entries would not fit in the current footer. */
static void due(void **state)
{
    struct fixture *b = *state;
    struct shape s = {0, 1, 16, 1, 0, 1 << 20, 300};
    assert_true(footer_builder_accepts(&b->builder, 6, FOOTER_ENTRIES_MAX));
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    assert_false(footer_due(&b->builder, FROM + FOOTER_RANGE_BYTES - 1));
    assert_true(footer_due(&b->builder, FROM + FOOTER_RANGE_BYTES));
    for (uint32_t i = 0; i < FOOTER_ENTRIES; i++) {
        struct footer_entry e = entry_draw(b, &s);
        assert_false(footer_due(&b->builder, FROM + 4096));
        footer_builder_add(&b->builder, &e);
    }
    assert_true(footer_due(&b->builder, FROM + 4096));
    assert_true(footer_builder_accepts(&b->builder, 6, FOOTER_ENTRIES_MAX - FOOTER_ENTRIES));
    assert_false(footer_builder_accepts(&b->builder, 6, FOOTER_ENTRIES_MAX - FOOTER_ENTRIES + 1));
    assert_false(footer_builder_accepts(&b->builder, 7, 1));
    footer_builder_abandon_range(&b->builder);
    assert_true(footer_builder_accepts(&b->builder, 7, 1));
}

/* Entries are sorted correctly even if the radix sort cannot distinguish them. This applies to keys
 * that share the first 26 bits of their hash, and to collection IDs that differ by a multiple of
 * 8,192. */
static void similar_keys(void **state)
{
    struct fixture *b = *state;
    enum { ALIKE = 64 };
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    for (uint32_t i = 0; i < ALIKE; i++) {
        struct footer_entry *e = &b->noted[i];
        *e = (struct footer_entry){
            .collection = 1 + (ALIKE - i) % 4 * 8192,
            .partition = i % 2,
            .fingerprint = {.high = (0x3FFFFFFull << 38) - i % 8, .low = (uint8_t)(ALIKE - i)},
            .version = {.counter = 1000 + i, .writer = 1},
            .value_bytes = i,
            .location = (uint32_t)location_encode(0, FROM + 64, 6000)};
        footer_builder_add(&b->builder, e);
    }
    b->header = (struct footer_header){.segment = 9, .offset = AT, .last = 50};
    footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
    footer_same(b, ALIKE);
}

/* The list of a segment's footers never grows beyond FOOTERS_MAX. */
static void most_footers(void **state)
{
    struct fixture *b = *state;
    struct footer_ref ref = {.offset = 8192, .length = 4096, .from = 4096};
    for (uint32_t i = 0; i < FOOTERS_MAX + 2; i++)
        footer_builder_add_ref(&b->builder, &ref);
    assert_int_equal(b->builder.ref_count, FOOTERS_MAX);
}

/* If memory runs out, initialising a footer builder fails and frees what it had allocated. */
static void builder_without_memory(void **state)
{
    uint64_t enough = 0;
    uint32_t refused = 0;
    (void)state;
    for (uint64_t capacity = 0; enough == 0; capacity += 64u << 10) {
        struct shard_env env;
        struct footer_builder builder;
        env_init(&env, capacity, 1);
        if (footer_builder_init(&builder, &env, FOOTER_ENTRIES) == 0)
            enough = env.memory_bytes;
        else
            refused++;
        footer_builder_fini(&builder);
        footer_builder_fini(&builder); /* A second call is harmless. */
        assert_int_equal(env.memory_bytes, 0);
    }
    assert_true(refused > 5 && enough > 0);
}

/* A footer is refused unless the earlier footers that it lists are in order, do not overlap, and
 * precede the range that it covers. */
static void hostile_refs(void **state)
{
    static const struct {
        uint32_t at, value;
    } bad[] = {{0, FROM},              /* The first footer is at the start of its own range. */
               {4, FOOTER_HEADER - 1}, /* It is shorter than a header. */
               {4, UINT32_MAX},
               {16 + 8, FROM},  /* The second range starts inside the first. */
               {16, 12 << 20}}; /* The second footer ends after the start of this footer's range. */
    struct fixture *b = *state;
    struct footer footer;
    struct footer_ref refs[2] = {{.offset = FROM + 4096, .length = 4096, .from = FROM},
                                 {.offset = FROM + 12288, .length = 4096, .from = FROM + 8192}};
    for (size_t i = 0; i <= KHO_COUNT_OF(bad); i++) {
        footer_builder_reset(&b->builder);
        for (int k = 0; k < 2; k++)
            footer_builder_add_ref(&b->builder, &refs[k]);
        footer_builder_add_commit(&b->builder, FROM + 16384, 40, 6);
        b->header = (struct footer_header){.segment = 9, .offset = FROM + 20480, .last = 50};
        footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
        assert_int_equal(footer_read(b, &footer), 0);
        if (i == KHO_COUNT_OF(bad))
            break;
        kho_store32(b->bytes + FOOTER_HEADER + bad[i].at, bad[i].value);
        struct kho_id hash = content_hash(b->bytes + FOOTER_HEADER, b->header.body);
        memcpy(b->bytes + 160, hash.bytes, 16);
        struct kho_id checksum = content_hash(b->bytes, 176);
        memcpy(b->bytes + 176, checksum.bytes, 16);
        assert_int_equal(footer_read(b, &footer), KHO_EMALFORMED);
    }
}

/* A footer is refused if its declared body length leaves no space for the header, or if its version
 * counters would exceed KHO_COUNTER_MAX. */
static void hostile_headers(void **state)
{
    struct fixture *b = *state;
    struct shape s = {60, 1, 4, 1, 0, 1 << 20, 300};
    struct footer footer;
    footer_make(b, &s);
    kho_store32(b->bytes + 108, b->header.length);
    struct kho_id checksum = content_hash(b->bytes, 176);
    memcpy(b->bytes + 176, checksum.bytes, 16);
    struct footer_header header;
    assert_int_equal(footer_header_decode(b->bytes, &OURS, &header), KHO_EMALFORMED);
    footer_builder_reset(&b->builder);
    footer_make(b, &s);
    for (int i = 0; i < 2; i++) {
        kho_store64(b->bytes + 120, i == 0 ? UINT64_MAX : KHO_COUNTER_MAX);
        checksum = content_hash(b->bytes, 176);
        memcpy(b->bytes + 176, checksum.bytes, 16);
        assert_int_equal(footer_read(b, &footer), KHO_EMALFORMED);
    }
}

/* A bit flip in any byte of a footer is detected, and footers of another incarnation or shard are
 * refused. */
static void damage(void **state)
{
    struct fixture *b = *state;
    struct shape s = {300, 2, 16, 3, 0, 1 << 20, 300};
    struct footer footer;
    footer_make(b, &s);
    assert_int_equal(footer_read(b, &footer), 0);
    for (uint32_t i = 0; i < b->header.length; i++) {
        b->bytes[i] ^= (uint8_t)(1 << i % 8);
        assert_true(footer_read(b, &footer) < 0);
        b->bytes[i] ^= (uint8_t)(1 << i % 8);
    }
    struct identity other = OURS;
    other.incarnation.bytes[3] ^= 1;
    assert_int_equal(footer_header_decode(b->bytes, &other, &b->header), KHO_EINCARNATION);
    other = OURS;
    other.shard++;
    assert_int_equal(footer_header_decode(b->bytes, &other, &b->header), KHO_ESHARD);
}

/* A randomly modified footer with correct checksums is either refused or yields only entries within
 * bounds. */
static void hostile(void **state)
{
    struct fixture *b = *state;
    struct shape s = {60, 3, 4, 3, 0, 1 << 20, 300};
    uint32_t refused = 0, taken = 0;
    footer_make(b, &s);
    uint8_t *good = malloc(b->header.length);
    assert_non_null(good);
    memcpy(good, b->bytes, b->header.length);
    for (uint32_t round = 0; round < 20000; round++) {
        struct footer footer;
        struct footer_cursor cursor;
        struct footer_entry e;
        memcpy(b->bytes, good, b->header.length);
        uint32_t end = FOOTER_HEADER + b->header.body;
        uint32_t at = round % 2 == 0 ? 48 + (uint32_t)below(b, 104)
                                     : FOOTER_HEADER + (uint32_t)below(b, end - FOOTER_HEADER);
        b->bytes[at] = (uint8_t)kho_random_next(&b->random);
        uint32_t body = kho_load32(b->bytes + 108);
        if (body <= b->header.length - FOOTER_HEADER) {
            struct kho_id hash = content_hash(b->bytes + FOOTER_HEADER, body);
            memcpy(b->bytes + 160, hash.bytes, 16);
        }
        struct kho_id checksum = content_hash(b->bytes, 176);
        memcpy(b->bytes + 176, checksum.bytes, 16);
        struct footer_header header;
        if (footer_header_decode(b->bytes, &OURS, &header) != 0 ||
            header.length > b->header.length ||
            footer_open(b->bytes, &header, &OURS, &footer) != 0) {
            refused++;
            continue;
        }
        taken++;
        footer_begin(&cursor, &footer);
        while (footer_next_run(&cursor))
            while (cursor.left > 0) {
                footer_next_entry(&cursor, &e);
                assert_true(e.version.counter >= 1 && e.version.counter <= KHO_COUNTER_MAX);
                assert_true(e.value_bytes <= KHO_VALUE_MAX && e.partition < KHO_PARTITIONS_MAX);
            }
    }
    assert_true(refused > 100 && taken > 100);
    free(good);
}

/* A small record takes at most 27 bytes in a footer, even with many writers and 4,096
 * partitions. */
static void bytes_per_record(void **state)
{
    struct fixture *b = *state;
    struct shape s = {FOOTER_ENTRIES, 1, 4096, 1000, 0, 1ull << 30, 400};
    footer_make(b, &s);
    assert_true(b->header.length <= 27u * FOOTER_ENTRIES);
    s.writers = 1;
    footer_make(b, &s);
    assert_true(b->header.length <= 23u * FOOTER_ENTRIES);
}

/* A client can give all keys of a footer the same leading bits, and write them in descending order.
 * Each key is written twice here, and its two entries keep their order. */
static void all_keys_tie(void **state)
{
    static const struct shape shape = {FOOTER_ENTRIES_MAX, 1, 1, 1000, 0, 1ull << 30, 300};
    struct fixture *b = *state;
    footer_builder_add_commit(&b->builder, FROM, 40, 6);
    for (uint32_t i = 0; i < shape.count; i++) {
        b->noted[i] = entry_draw(b, &shape);
        b->noted[i].fingerprint = (struct key_fingerprint){.high = (shape.count - i) / 2};
        footer_builder_add(&b->builder, &b->noted[i]);
    }
    b->header = (struct footer_header){.segment = 9, .offset = AT, .last = 50};
    footer_encode(&b->builder, &OURS, ALIGNMENT, &b->header, b->bytes);
    footer_same(b, shape.count);
}

int main(void)
{
#define FOOTER_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        FOOTER_TEST(round_trips),
        FOOTER_TEST(extremes),
        FOOTER_TEST(nothing_overflows),
        FOOTER_TEST(lists_earlier_footers),
        FOOTER_TEST(due),
        FOOTER_TEST(damage),
        FOOTER_TEST(hostile),
        FOOTER_TEST(bytes_per_record),
        FOOTER_TEST(similar_keys),
        FOOTER_TEST(all_keys_tie),
        FOOTER_TEST(most_footers),
        FOOTER_TEST(hostile_refs),
        FOOTER_TEST(hostile_headers),
        cmocka_unit_test(builder_without_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
