/* index_test.c: tests the index against a simple model that keeps its entries in an unordered
 * array. */
#include "node/base/env.h"
#include "node/store/index/index.h"

#include <internal/proto/record.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { PARTITIONS = 4, MODEL_MAX = 6000 };
static const uint32_t collections[] = {1, 2, 77};
static const uint64_t digest_seed = 0x5EED;

struct model_entry {
    uint32_t collection, partition;
    struct index_entry entry;
};

struct fixture {
    struct shard_env env;
    struct index *index;
    struct kho_random random;
    uint32_t count;
    struct model_entry model[MODEL_MAX];
};

static struct fixture *fixture_create(uint64_t memory_max, uint64_t seed)
{
    struct fixture *f = calloc(1, sizeof *f);
    assert_non_null(f);
    env_init(&f->env, memory_max, seed);
    kho_random_init(&f->random, seed);
    assert_int_equal(index_create(&f->env, PARTITIONS, digest_seed, &f->index), 0);
    return f;
}

static void fixture_destroy(struct fixture *f)
{
    index_destroy(f->index);
    assert_int_equal(f->env.memory_bytes, 0);
    free(f);
}

static uint64_t below(struct fixture *f, uint64_t bound)
{
    return kho_random_below(&f->random, bound);
}

/* Returns a random fingerprint. If `spread` is 0, it comes from the whole range. Otherwise the
 * fingerprints cluster at the top of the range, and if `spread` is 1 they differ only in their
 * lowest 8 bits. */
static struct key_fingerprint random_fingerprint(struct fixture *f, unsigned spread)
{
    struct key_fingerprint fingerprint = {.high = kho_random_next(&f->random),
                                          .low = (uint8_t)below(f, spread == 1 ? 256 : 3)};
    if (spread != 0)
        fingerprint.high = UINT64_MAX - fingerprint.high % spread;
    return fingerprint;
}

static struct model_entry *model_find(struct fixture *f, uint32_t collection, uint32_t partition,
                                      struct key_fingerprint fingerprint)
{
    for (uint32_t i = 0; i < f->count; i++) {
        struct model_entry *m = &f->model[i];
        if (m->collection == collection && m->partition == partition &&
            key_fingerprint_compare(m->entry.fingerprint, fingerprint) == 0)
            return m;
    }
    return NULL;
}

/* Returns the first entry at or after `from`, or NULL. */
static struct model_entry *model_next(struct fixture *f, uint32_t collection, uint32_t partition,
                                      struct key_fingerprint from)
{
    struct model_entry *best = NULL;
    for (uint32_t i = 0; i < f->count; i++) {
        struct model_entry *m = &f->model[i];
        if (m->collection != collection || m->partition != partition ||
            key_fingerprint_compare(m->entry.fingerprint, from) < 0)
            continue;
        if (best == NULL ||
            key_fingerprint_compare(m->entry.fingerprint, best->entry.fingerprint) < 0)
            best = m;
    }
    return best;
}

static void assert_entry_equal(const struct index_entry *a, const struct index_entry *b)
{
    assert_int_equal(key_fingerprint_compare(a->fingerprint, b->fingerprint), 0);
    assert_int_equal(version_compare(a->version, b->version), 0);
    assert_int_equal(a->tombstone, b->tombstone);
    assert_int_equal(a->location, b->location);
    assert_int_equal(a->value_bytes, b->value_bytes);
}

static struct index_entry random_entry(struct fixture *f, struct key_fingerprint fingerprint)
{
    struct index_entry e = {.fingerprint = fingerprint,
                            .version = {.counter = 1 + below(f, KHO_COUNTER_MAX),
                                        .writer = (uint32_t)kho_random_next(&f->random)},
                            .tombstone = below(f, 4) == 0,
                            .location = below(f, LOCATION_UNKNOWN + 1),
                            .value_bytes = (uint32_t)below(f, KHO_VALUE_MAX)};
    if (e.tombstone)
        e.value_bytes = 0;
    return e;
}

/* Inserts an entry regardless of the existing version, because the model keeps the last one
 * written. */
static int put(struct index *index, uint32_t collection, uint32_t partition,
               const struct index_entry *entry)
{
    struct index_entry old;
    bool there;
    int rc = index_put_if_newer(index, collection, partition, entry, &there, &old);
    if (rc == 0) {
        assert_true(index_remove(index, collection, partition, entry->fingerprint));
        rc = index_put_if_newer(index, collection, partition, entry, &there, &old);
    }
    return rc == 1 ? 0 : rc;
}

/* Looks up a group of present and absent keys from several tables, and compares the results with
 * the model. */
static void group_compare(struct fixture *f, unsigned spread)
{
    struct index_key keys[INDEX_GROUP];
    struct index_entry got[INDEX_GROUP];
    uint32_t count = 1 + (uint32_t)below(f, INDEX_GROUP);
    for (uint32_t i = 0; i < count; i++) {
        keys[i].collection = collections[below(f, KHO_COUNT_OF(collections))];
        keys[i].partition = (uint32_t)below(f, PARTITIONS);
        keys[i].fingerprint = random_fingerprint(f, spread);
        if (f->count > 0 && below(f, 2) == 0) {
            const struct model_entry *m = &f->model[below(f, f->count)];
            keys[i] = (struct index_key){m->collection, m->partition, m->entry.fingerprint};
        }
    }
    index_prefetch_puts(f->index, keys, count);
    uint64_t found = index_get_group(f->index, keys, count, got);
    assert_int_equal(found >> count, 0);
    for (uint32_t i = 0; i < count; i++) {
        const struct model_entry *m =
            model_find(f, keys[i].collection, keys[i].partition, keys[i].fingerprint);
        assert_int_equal(found >> i & 1, m != NULL);
        if (m != NULL)
            assert_entry_equal(&got[i], &m->entry);
    }
}

static void step(struct fixture *f, unsigned spread, unsigned growth)
{
    uint32_t collection = collections[below(f, KHO_COUNT_OF(collections))];
    uint32_t partition = (uint32_t)below(f, PARTITIONS);
    struct model_entry *known = f->count > 0 ? &f->model[below(f, f->count)] : NULL;
    struct key_fingerprint fingerprint = random_fingerprint(f, spread);
    if (known != NULL && below(f, 3) == 0) {
        collection = known->collection;
        partition = known->partition;
        fingerprint = known->entry.fingerprint;
    }
    struct model_entry *m = model_find(f, collection, partition, fingerprint);
    uint64_t choice = below(f, 100);
    if (choice < growth) {
        struct index_entry entry = random_entry(f, fingerprint);
        if (m == NULL && f->count == MODEL_MAX)
            return;
        assert_int_equal(put(f->index, collection, partition, &entry), 0);
        if (m == NULL)
            m = &f->model[f->count++];
        *m = (struct model_entry){collection, partition, entry};
    } else if (choice < 85) {
        assert_int_equal(index_remove(f->index, collection, partition, fingerprint), m != NULL);
        if (m != NULL)
            *m = f->model[--f->count];
    } else if (choice < 90) {
        uint64_t location = below(f, LOCATION_UNKNOWN + 1);
        assert_int_equal(index_set_location(f->index, collection, partition, fingerprint, location),
                         m != NULL);
        if (m != NULL)
            m->entry.location = location;
    } else if (choice < 95) {
        struct index_entry got;
        assert_int_equal(index_get(f->index, collection, partition, fingerprint, &got), m != NULL);
        if (m != NULL)
            assert_entry_equal(&got, &m->entry);
        if (choice == 90)
            group_compare(f, spread);
    } else {
        struct index_entry got;
        m = model_next(f, collection, partition, fingerprint);
        assert_int_equal(index_next(f->index, collection, partition, fingerprint, &got), m != NULL);
        if (m != NULL)
            assert_entry_equal(&got, &m->entry);
    }
}

static void sum_add(struct index_digest *digest, const struct index_entry *e)
{
    uint8_t bytes[21];
    kho_store64(bytes, e->fingerprint.high);
    bytes[8] = e->fingerprint.low;
    kho_store64(bytes + 9, e->version.counter | (uint64_t)e->tombstone << 63);
    kho_store32(bytes + 17, e->version.writer);
    XXH128_hash_t hash = XXH3_128bits_withSeed(bytes, sizeof bytes, digest_seed);
    uint64_t low = digest->sum_low;
    digest->sum_low += hash.low64;
    digest->sum_high += hash.high64 + (digest->sum_low < low);
    digest->count++;
    digest->tombstones += e->tombstone;
    digest->bytes += KHO_RECORD_HEADER + e->value_bytes;
}

static void assert_digest_equal(const struct index_digest *a, const struct index_digest *b)
{
    assert_int_equal(a->count, b->count);
    assert_int_equal(a->tombstones, b->tombstones);
    assert_int_equal(a->bytes, b->bytes);
    assert_int_equal(a->sum_low, b->sum_low);
    assert_int_equal(a->sum_high, b->sum_high);
}

/* Asserts that every table has the model's entries in order, that no version counter exceeds
 * index_counter_bound(), and that the digests match a recomputation. */
static void check_whole(struct fixture *f)
{
    struct index_digest totals = {0}, got;
    uint32_t seen = 0;
    for (uint32_t c = 0; c < KHO_COUNT_OF(collections); c++)
        for (uint32_t p = 0; p < PARTITIONS; p++) {
            struct index_digest table = {0};
            struct key_fingerprint from = {0};
            struct index_entry e, before = {0};
            while (index_next(f->index, collections[c], p, from, &e)) {
                struct model_entry *m = model_find(f, collections[c], p, e.fingerprint);
                assert_non_null(m);
                assert_entry_equal(&e, &m->entry);
                assert_true(e.version.counter <= index_counter_bound(f->index, collections[c], p));
                if (table.count > 0)
                    assert_true(key_fingerprint_compare(before.fingerprint, e.fingerprint) < 0);
                sum_add(&table, &e);
                sum_add(&totals, &e);
                seen++;
                before = e;
                from = e.fingerprint;
                if (++from.low == 0 && ++from.high == 0)
                    break;
            }
            assert_int_equal(index_digest(f->index, collections[c], p, &got), table.count > 0);
            assert_digest_equal(&got, &table);
        }
    assert_int_equal(seen, f->count);
    index_totals(f->index, &got);
    assert_digest_equal(&got, &totals);
    assert_int_equal(f->env.memory_bytes, index_memory(f->index));
}

static int compare_fingerprints(const void *a, const void *b)
{
    const struct index_entry *x = a, *y = b;
    return key_fingerprint_compare(x->fingerprint, y->fingerprint);
}

/* Inserts a sorted batch of existing and new keys into one table. The model keeps an existing entry
 * unless index_replaces() prefers the new one. */
static void put_all(struct fixture *f, unsigned spread)
{
    enum { MAX = 600 };
    static struct index_entry entries[MAX];
    uint32_t partition = (uint32_t)below(f, PARTITIONS), count = 0, kept = 0;
    uint32_t wanted = 1 + (uint32_t)below(f, below(f, 2) == 0 ? 5 : MAX);
    for (uint32_t i = 0; i < wanted; i++) {
        const struct model_entry *m = f->count > 0 ? &f->model[below(f, f->count)] : NULL;
        bool known = m != NULL && m->collection == 1 && m->partition == partition;
        struct index_entry e =
            random_entry(f, known ? m->entry.fingerprint : random_fingerprint(f, spread));
        if (known && below(f, 3) == 0)
            e.version = m->entry.version;
        if (below(f, 3) == 0)
            e.location = LOCATION_UNKNOWN;
        entries[count++] = e;
    }
    qsort(entries, count, sizeof *entries, compare_fingerprints);
    for (uint32_t i = 0; i < count; i++)
        if (kept == 0 ||
            key_fingerprint_compare(entries[kept - 1].fingerprint, entries[i].fingerprint) != 0)
            entries[kept++] = entries[i];
    for (uint32_t i = 0; i < kept; i++) {
        struct model_entry *m = model_find(f, 1, partition, entries[i].fingerprint);
        if (m != NULL && !index_replaces(&entries[i], &m->entry))
            continue;
        if (m == NULL) {
            assert_true(f->count < MODEL_MAX);
            m = &f->model[f->count++];
        }
        *m = (struct model_entry){1, partition, entries[i]};
    }
    assert_int_equal(index_put_all(f->index, 1, partition, entries, kept), 0);
}

/* Inserting a batch has the same result as inserting its entries one by one. */
static void test_put_all(void **state)
{
    (void)state;
    static const unsigned spreads[] = {0, 0, 40, 1};
    for (uint64_t seed = 1; seed <= 8; seed++) {
        unsigned spread = spreads[seed % KHO_COUNT_OF(spreads)];
        struct fixture *f = fixture_create(UINT64_MAX, 20 + seed);
        for (unsigned round = 0; round < 12 && f->count < MODEL_MAX - 1000; round++) {
            put_all(f, spread);
            check_whole(f);
            for (unsigned i = 0; i < 40; i++)
                step(f, spread, 40);
            check_whole(f);
        }
        fixture_destroy(f);
    }
}

static void run(uint64_t seed, unsigned spread, unsigned steps)
{
    struct fixture *f = fixture_create(UINT64_MAX, seed);
    for (unsigned i = 0; i < steps; i++) {
        /* Alternate between growing and shrinking. */
        step(f, spread, (i / 2000) % 3 == 2 ? 15 : 70);
        if (i % 1000 == 999)
            check_whole(f);
    }
    fixture_destroy(f);
}

/* Random operations leave the index and a plain array with the same entries, order and digests. */
static void test_agrees_with_a_model(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 4; seed++)
        run(seed, 0, 12000);
}

/* The index copes with more nearly identical fingerprints than fit in one bucket. */
static void test_clustered_fingerprints(void **state)
{
    (void)state;
    run(5, 1, 12000);
    run(6, 40, 8000);
}

/* A group of keys shares 16 fingerprint bits. That costs little memory at the recommended limit of
 * 10,000 records, and at twenty times as many. The group can be listed in order. */
static void test_large_group(void **state)
{
    (void)state;
    const uint64_t group = UINT64_C(0xA5C3) << 48;
    struct fixture *f = fixture_create(UINT64_MAX, 31);
    uint64_t empty_bytes = index_memory(f->index);
    uint32_t count = 0, listed = 0;
    for (uint32_t size = 10000; size <= 200000; size *= 20) {
        for (; count < size; count++) {
            struct index_entry e = random_entry(f, random_fingerprint(f, 0));
            e.fingerprint.high = group | (e.fingerprint.high & ~KHO_GROUP_MASK);
            assert_int_equal(put(f->index, 1, 0, &e), 0);
        }
        /* In a small index, the partly filled slabs add about 20 bytes per record. */
        assert_in_range((index_memory(f->index) - empty_bytes) / count, 30,
                        size == 10000 ? 56 : 35);
    }
    struct index_entry e = {.fingerprint = {.high = group}};
    for (; index_next(f->index, 1, 0, e.fingerprint, &e); e.fingerprint.low++)
        listed++;
    assert_int_equal(listed, count);
    fixture_destroy(f);
}

/* Tables with few groups of 100 keys need more memory per key, and the estimate predicts that. */
static void test_estimate_for_sparse_groups(void **state)
{
    (void)state;
    enum { SAMPLE = 1000000, FURTHER = 200000, PER_GROUP = 100, PER_TABLE = 50 * PER_GROUP };
    struct fixture *f = fixture_create(UINT64_MAX, 32);
    uint64_t group = 0, sample_bytes = 0, estimate = 0;
    assert_int_equal(index_key_bytes(f->index), INDEX_KEY_BYTES);
    for (uint32_t count = 0; count < SAMPLE + FURTHER; count++) {
        if (count == SAMPLE) {
            sample_bytes = index_memory(f->index);
            estimate = index_key_bytes(f->index);
        }
        if (count % PER_GROUP == 0)
            group = kho_random_next(&f->random) & KHO_GROUP_MASK;
        struct index_entry e = random_entry(f, random_fingerprint(f, 0));
        e.fingerprint.high = group | (e.fingerprint.high & ~KHO_GROUP_MASK);
        assert_int_equal(put(f->index, 1 + count / PER_TABLE, 0, &e), 0);
    }
    uint64_t actual = (index_memory(f->index) - sample_bytes) / FURTHER;
    assert_in_range(actual, 40, INDEX_KEY_BYTES_MAX);
    assert_in_range(estimate, actual - 1, actual + 2);
    fixture_destroy(f);
}

/* Dropping a partition removes its entries in all collections, and no other entries. */
static void test_drop_partition(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 7);
    for (unsigned i = 0; i < 3000; i++)
        step(f, 0, 80);
    index_drop_partition(f->index, 2);
    for (uint32_t i = 0; i < f->count;) {
        if (f->model[i].partition == 2)
            f->model[i] = f->model[--f->count];
        else
            i++;
    }
    check_whole(f);
    for (uint32_t p = 0; p < PARTITIONS; p++)
        index_drop_partition(f->index, p);
    assert_int_equal(index_collections(f->index, KHO_ALL, NULL, 0), 0);
    f->count = 0;
    check_whole(f);
    fixture_destroy(f);
}

/* Dropping a collection removes it from all partitions and affects no other collection. Later
 * collections get their own tables, which stay consistent when slab objects move. */
static void test_drop_collection(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 17);
    for (unsigned round = 0; round < 12; round++) {
        for (unsigned i = 0; i < 1500; i++)
            step(f, 0, 75);
        uint32_t dropped = collections[round % KHO_COUNT_OF(collections)];
        index_drop_collection(f->index, dropped);
        index_drop_collection(f->index, 500); /* This collection never existed. */
        for (uint32_t i = 0; i < f->count;) {
            if (f->model[i].collection == dropped)
                f->model[i] = f->model[--f->count];
            else
                i++;
        }
        check_whole(f);
        assert_int_equal(index_collections(f->index, KHO_ALL, NULL, 0), 2);
    }
    for (uint32_t i = 0; i < KHO_COUNT_OF(collections); i++)
        index_drop_collection(f->index, collections[i]);
    f->count = 0;
    check_whole(f);
    fixture_destroy(f);
}

/* Collections are listed in order of ID, regardless of insertion order. */
static void test_collections_sorted(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 8);
    static const uint32_t order[] = {9, 2, 1000, 1, 5};
    for (size_t i = 0; i < KHO_COUNT_OF(order); i++) {
        struct index_entry e = random_entry(f, random_fingerprint(f, 0));
        assert_int_equal(put(f->index, order[i], 0, &e), 0);
    }
    uint32_t ids[3] = {0};
    assert_int_equal(index_collections(f->index, KHO_ALL, ids, 3), 5);
    assert_int_equal(ids[0], 1);
    assert_int_equal(ids[1], 2);
    assert_int_equal(ids[2], 5);
    struct index_entry e = random_entry(f, random_fingerprint(f, 0));
    assert_int_equal(put(f->index, 9, 1, &e), 0);
    assert_int_equal(index_collections(f->index, 1, ids, 3), 1);
    assert_int_equal(ids[0], 9);
    assert_int_equal(index_collections(f->index, 0, ids, 3), 5);
    assert_int_equal(index_collections(f->index, 2, ids, 3), 0);
    fixture_destroy(f);
}

/* Many small collections use little more memory than their records. A collection with records in
 * all partitions of one shard out of four allocates only a quarter of the tables. */
static void test_many_collections(void **state)
{
    (void)state;
    enum { ALL = 4096, SHARDS = 4, COLLECTIONS = 1000, RECORDS = 3 };
    struct fixture *f = fixture_create(UINT64_MAX, 21);
    index_destroy(f->index);
    f->env.memory_max = f->env.memory_bytes + (16u << 20);
    assert_int_equal(index_create(&f->env, ALL, digest_seed, &f->index), 0);
    for (uint32_t i = 0; i < COLLECTIONS * RECORDS; i++) {
        struct index_entry e = random_entry(f, random_fingerprint(f, 0));
        uint32_t partition = 1 + SHARDS * (uint32_t)below(f, ALL / SHARDS);
        assert_int_equal(put(f->index, 1 + i % COLLECTIONS, partition, &e), 0);
    }
    struct index_digest totals;
    index_totals(f->index, &totals);
    assert_int_equal(totals.count, COLLECTIONS * RECORDS);
    assert_int_equal(index_collections(f->index, KHO_ALL, NULL, 0), COLLECTIONS);
    for (uint32_t i = 1; i <= COLLECTIONS; i++)
        index_drop_collection(f->index, i);
    uint64_t before = index_memory(f->index);
    for (uint32_t p = 1; p < ALL; p += SHARDS) {
        struct index_entry e = random_entry(f, random_fingerprint(f, 0));
        assert_int_equal(put(f->index, 1, p, &e), 0);
    }
    assert_in_range(index_memory(f->index) - before, 50000, 250000);
    fixture_destroy(f);
}

/* At the memory limit, new entries are refused without side effects, while replacements and
 * reserved entries still succeed. */
static void test_full_memory(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(1000000, 9);
    struct index_entry e = {0};
    assert_int_equal(index_reserve(f->index, 25000), KHO_EFULL);
    assert_int_equal(index_reserve(f->index, 100), 0);
    index_unreserve(f->index, 100);
    uint32_t refused = 0;
    while (refused < 1000) {
        uint32_t partition = (uint32_t)below(f, PARTITIONS);
        e = random_entry(f, random_fingerprint(f, 0));
        uint64_t before = index_memory(f->index);
        int rc = put(f->index, 1, partition, &e);
        if (rc == 0 && f->count < MODEL_MAX)
            f->model[f->count++] = (struct model_entry){1, partition, e};
        if (rc != 0) {
            assert_int_equal(rc, KHO_EFULL);
            assert_false(index_get(f->index, 1, partition, e.fingerprint, &e));
            /* A hash directory may have grown by one minimal slab before the bucket allocation
             * failed. */
            assert_true(index_memory(f->index) <= before + 4096);
            refused++;
        }
    }
    assert_int_equal(f->count, MODEL_MAX);
    for (uint32_t i = 0; i < f->count; i++) {
        assert_true(
            index_get(f->index, 1, f->model[i].partition, f->model[i].entry.fingerprint, &e));
        assert_entry_equal(&e, &f->model[i].entry);
    }
    assert_true(f->env.memory_bytes <= f->env.memory_max);
    assert_true(index_next(f->index, 1, 0, (struct key_fingerprint){0}, &e));
    e.version.counter = KHO_COUNTER_MAX;
    assert_int_equal(put(f->index, 1, 0, &e), 0);
    fixture_destroy(f);

    f = fixture_create(8000000, 10);
    uint32_t reserved = 0;
    while (index_reserve(f->index, 1) == 0)
        reserved++;
    assert_true(reserved > 100000);
    for (uint32_t i = 0; i < reserved; i++) {
        e = random_entry(f, random_fingerprint(f, 0));
        assert_int_equal(put(f->index, 1, (uint32_t)below(f, PARTITIONS), &e), 0);
        index_unreserve(f->index, 1);
    }
    /* The reserved memory was enough for the entries and for the new slabs that they needed. */
    assert_true(f->env.memory_bytes <= f->env.memory_max);
    fixture_destroy(f);
}

/* If memory runs out during a batch, the index is consistent with the entries that were
 * inserted. */
static void test_put_all_full(void **state)
{
    (void)state;
    enum { ENTRIES = 5000 };
    struct fixture *f = fixture_create(100000, 15);
    static struct index_entry entries[ENTRIES];
    for (uint32_t i = 0; i < ENTRIES; i++)
        entries[i] = random_entry(f, random_fingerprint(f, 0));
    qsort(entries, ENTRIES, sizeof *entries, compare_fingerprints);
    assert_int_equal(index_put_all(f->index, 1, 2, entries, ENTRIES), KHO_EFULL);
    for (uint32_t i = 0; i < ENTRIES; i++) {
        struct index_entry got;
        if (index_get(f->index, 1, 2, entries[i].fingerprint, &got))
            f->model[f->count++] = (struct model_entry){1, 2, entries[i]};
    }
    assert_true(f->count > 1000 && f->count < ENTRIES);
    check_whole(f);
    fixture_destroy(f);

    f = fixture_create(UINT64_MAX, 16);
    f->env.memory_max = f->env.memory_bytes;
    assert_int_equal(index_put_all(f->index, 1, 2, entries, 1), KHO_EFULL);
    check_whole(f);
    fixture_destroy(f);
}

/* At any memory limit, a put either succeeds or fails with KHO_EFULL and changes nothing. The
 * limits cover failures to create the index, a collection's tables and a table's first bucket, and
 * to grow a hash directory. */
static void test_any_bound(void **state)
{
    (void)state;
    uint32_t refused_at_creation = 0, refused_first = 0, refused_later = 0;
    for (uint64_t limit = 0; limit < 40000; limit += 397) {
        struct fixture *f = calloc(1, sizeof *f);
        assert_non_null(f);
        env_init(&f->env, limit, 1);
        kho_random_init(&f->random, limit);
        if (index_create(&f->env, PARTITIONS, digest_seed, &f->index) != 0) {
            assert_int_equal(f->env.memory_bytes, 0);
            refused_at_creation++;
            free(f);
            continue;
        }
        for (uint32_t i = 0; i < 400; i++) {
            struct index_entry e = random_entry(f, random_fingerprint(f, 0)), old;
            uint32_t collection = collections[i % 3], partition = i / 3 % PARTITIONS;
            bool there;
            int rc = i % 2 == 0
                         ? put(f->index, collection, partition, &e)
                         : index_put_if_newer(f->index, collection, partition, &e, &there, &old);
            assert_true(rc == KHO_EFULL || rc == (int)(i % 2));
            if (rc != KHO_EFULL)
                f->model[f->count++] = (struct model_entry){collection, partition, e};
            else if (f->count == 0)
                refused_first++;
            else
                refused_later++;
        }
        check_whole(f);
        fixture_destroy(f);
    }
    assert_true(refused_at_creation > 0 && refused_first > 0 && refused_later > 0);
}

/* A reservation fails if other users have already exceeded the memory limit. */
static void test_reserve_beyond(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(1000000, 17);
    f->env.memory_max = f->env.memory_bytes - 1;
    assert_int_equal(index_reserve(f->index, 1), KHO_EFULL);
    f->env.memory_max = 1000000;
    assert_int_equal(index_reserve(f->index, 1), 0);
    index_unreserve(f->index, 1);
    fixture_destroy(f);
    index_destroy(NULL);
}

/* Prefetching is harmless if the collection, partition, table or bucket does not exist. */
static void test_prefetch_of_nothing(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 18);
    struct index_entry e = random_entry(f, random_fingerprint(f, 0)), got;
    assert_int_equal(put(f->index, 2, 1, &e), 0);
    for (uint32_t collection = 0; collection <= 3; collection++)
        for (uint32_t partition = 0; partition <= PARTITIONS; partition++) {
            struct index_key key = {collection, partition, e.fingerprint};
            index_prefetch(f->index, &key, 1);
            index_prefetch_puts(f->index, &key, 1);
            assert_int_equal(index_get_group(f->index, &key, 1, &got),
                             collection == 2 && partition == 1);
            if (partition < PARTITIONS)
                assert_int_equal(index_get(f->index, collection, partition, e.fingerprint, &got),
                                 collection == 2 && partition == 1);
        }
    fixture_destroy(f);
}

static struct index *index_fill(struct shard_env *env, struct kho_random *random,
                                uint32_t partitions, uint32_t count)
{
    struct index *index;
    assert_int_equal(index_create(env, partitions, digest_seed, &index), 0);
    for (uint32_t i = 0; i < count; i++) {
        struct index_entry e = {.fingerprint = {.high = kho_random_next(random),
                                                .low = (uint8_t)kho_random_next(random)},
                                .version = {.counter = i + 1, .writer = 7},
                                .location = i,
                                .value_bytes = 300};
        uint32_t partition = (uint32_t)kho_random_below(random, partitions);
        assert_int_equal(put(index, 1, partition, &e), 0);
    }
    return index;
}

/* A million records take less than 33 bytes each including all overhead, in one partition or in
 * many. */
static void test_bytes_per_record(void **state)
{
    (void)state;
    enum { RECORDS = 1000000 };
    static const uint32_t partitions[] = {4096, 1};
    for (size_t i = 0; i < KHO_COUNT_OF(partitions); i++) {
        struct shard_env env;
        struct kho_random random;
        env_init(&env, UINT64_MAX, 13);
        kho_random_init(&random, 13);
        struct index *index = index_fill(&env, &random, partitions[i], RECORDS);
        assert_int_equal(index_memory(index), env.memory_bytes);
        assert_true(index_memory(index) < UINT64_C(33) * RECORDS);
        index_destroy(index);
        assert_int_equal(env.memory_bytes, 0);
    }
}

/* Records also take less than 33 bytes each if they are inserted in repeated batches, as recovery
 * does. */
static void test_bytes_of_many_at_once(void **state)
{
    (void)state;
    enum { RECORDS = 1000000, TABLES = 4096, ROUNDS = 8, EACH = RECORDS / TABLES / ROUNDS };
    struct shard_env env;
    struct kho_random random;
    struct index *index;
    struct index_entry entries[EACH];
    env_init(&env, UINT64_MAX, 17);
    kho_random_init(&random, 17);
    assert_int_equal(index_create(&env, TABLES, digest_seed, &index), 0);
    for (uint32_t i = 0; i < ROUNDS * TABLES; i++) {
        for (uint32_t n = 0; n < EACH; n++)
            entries[n] = (struct index_entry){.fingerprint = {.high = kho_random_next(&random)},
                                              .version = {.counter = i + 1, .writer = 7},
                                              .location = i,
                                              .value_bytes = 300};
        qsort(entries, EACH, sizeof *entries, compare_fingerprints);
        assert_int_equal(index_put_all(index, 1, i % TABLES, entries, EACH), 0);
    }
    struct index_digest totals;
    index_totals(index, &totals);
    assert_int_equal(totals.count, ROUNDS * TABLES * EACH);
    assert_true(index_memory(index) < UINT64_C(33) * totals.count);
    index_destroy(index);
    assert_int_equal(env.memory_bytes, 0);
}

/* Memory use shrinks in proportion when half of the entries are removed at random, and again when
 * half of the tables are dropped. */
static void test_memory_follows(void **state)
{
    (void)state;
    enum { RECORDS = 1000000, TABLES = 64 };
    struct shard_env env;
    struct kho_random random;
    env_init(&env, UINT64_MAX, 14);
    kho_random_init(&random, 14);
    struct index *index = index_fill(&env, &random, TABLES, RECORDS);
    uint32_t left = 0;
    for (uint32_t p = 0; p < TABLES; p++) {
        struct index_entry e;
        struct key_fingerprint from = {0};
        while (index_next(index, 1, p, from, &e)) {
            if (kho_random_below(&random, 2) == 0)
                assert_true(index_remove(index, 1, p, e.fingerprint));
            else
                left++;
            from = e.fingerprint;
            from.high += ++from.low == 0;
        }
    }
    assert_true(index_memory(index) < UINT64_C(36) * left);
    for (uint32_t p = 0; p < TABLES; p += 2)
        index_drop_partition(index, p);
    struct index_digest totals;
    index_totals(index, &totals);
    assert_true(totals.count < UINT64_C(6) * left / 10);
    assert_true(index_memory(index) < UINT64_C(38) * totals.count);
    index_destroy(index);
    assert_int_equal(env.memory_bytes, 0);
}

static bool count_and_mark(void *arg, uint32_t collection, uint32_t partition,
                           struct index_entry *entry)
{
    uint32_t *counts = arg;
    (void)collection;
    (void)partition;
    counts[0]++;
    if (!entry->tombstone)
        return false;
    counts[1]++;
    entry->location = LOCATION_UNKNOWN;
    return true;
}

/* A scan visits each entry once, and updates the location of exactly those for which the callback
 * returns true. */
static void test_scan_repoints(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 11);
    for (unsigned i = 0; i < 3000; i++)
        step(f, 0, 80);
    uint32_t counts[2] = {0}, tombstones = 0;
    index_scan(f->index, KHO_ALL, KHO_ALL, count_and_mark, counts);
    for (uint32_t i = 0; i < f->count; i++)
        if (f->model[i].entry.tombstone) {
            f->model[i].entry.location = LOCATION_UNKNOWN;
            tombstones++;
        }
    assert_int_equal(counts[0], f->count);
    assert_int_equal(counts[1], tombstones);
    check_whole(f);
    fixture_destroy(f);
}

/* A value of exactly 16 MiB is recorded as one byte shorter, and other lengths are exact. */
static void test_longest_value(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 12);
    struct index_entry e = random_entry(f, random_fingerprint(f, 0)), got;
    e.tombstone = false;
    e.value_bytes = KHO_VALUE_MAX;
    assert_int_equal(put(f->index, 1, 0, &e), 0);
    assert_true(index_get(f->index, 1, 0, e.fingerprint, &got));
    assert_int_equal(got.value_bytes, KHO_VALUE_MAX - 1);
    e.value_bytes = KHO_VALUE_MAX - 2;
    assert_int_equal(put(f->index, 1, 0, &e), 0);
    assert_true(index_get(f->index, 1, 0, e.fingerprint, &got));
    assert_int_equal(got.value_bytes, KHO_VALUE_MAX - 2);
    fixture_destroy(f);
}

/* The higher version wins, and between equal versions an entry with a known location wins. */
static void test_put_higher(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX, 13);
    struct index_entry e = random_entry(f, random_fingerprint(f, 0)), got, old;
    bool there = true;
    e.version = (struct version){.counter = 100, .writer = 5};
    e.location = 640;
    assert_int_equal(index_put_if_newer(f->index, 1, 0, &e, &there, &old), 1);
    assert_false(there);
    struct index_entry lower = e, unknown = e, again = e, higher = e;
    lower.version.writer = 4;
    unknown.location = LOCATION_UNKNOWN;
    again.location = 1280;
    higher.version.counter = 101;
    higher.location = LOCATION_UNKNOWN;
    assert_int_equal(index_put_if_newer(f->index, 1, 0, &lower, &there, &old), 0);
    assert_true(there);
    assert_int_equal(index_put_if_newer(f->index, 1, 0, &unknown, &there, &old), 0);
    assert_true(index_get(f->index, 1, 0, e.fingerprint, &got));
    assert_int_equal(got.version.writer, 5);
    assert_int_equal(got.location, 640);
    assert_int_equal(index_put_if_newer(f->index, 1, 0, &again, &there, &old), 1);
    assert_int_equal(old.location, 640);
    assert_int_equal(index_put_if_newer(f->index, 1, 0, &higher, &there, &old), 1);
    assert_int_equal(old.location, 1280);
    assert_true(index_get(f->index, 1, 0, e.fingerprint, &got));
    assert_int_equal(got.version.counter, 101);
    assert_int_equal(got.location, LOCATION_UNKNOWN);
    struct index_digest digest;
    assert_true(index_digest(f->index, 1, 0, &digest));
    assert_int_equal(digest.count, 1);
    fixture_destroy(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_agrees_with_a_model),
        cmocka_unit_test(test_clustered_fingerprints),
        cmocka_unit_test(test_large_group),
        cmocka_unit_test(test_estimate_for_sparse_groups),
        cmocka_unit_test(test_drop_partition),
        cmocka_unit_test(test_drop_collection),
        cmocka_unit_test(test_collections_sorted),
        cmocka_unit_test(test_many_collections),
        cmocka_unit_test(test_full_memory),
        cmocka_unit_test(test_scan_repoints),
        cmocka_unit_test(test_longest_value),
        cmocka_unit_test(test_bytes_per_record),
        cmocka_unit_test(test_memory_follows),
        cmocka_unit_test(test_put_higher),
        cmocka_unit_test(test_put_all),
        cmocka_unit_test(test_put_all_full),
        cmocka_unit_test(test_any_bound),
        cmocka_unit_test(test_reserve_beyond),
        cmocka_unit_test(test_prefetch_of_nothing),
        cmocka_unit_test(test_bytes_of_many_at_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
