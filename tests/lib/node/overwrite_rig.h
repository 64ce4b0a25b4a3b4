/* overwrite_rig.h: a fixture for the compaction tests. It overwrites the records of a store
 * repeatedly and remembers what each key should contain. */
#ifndef KHO_TESTS_LIB_NODE_OVERWRITE_RIG_H
#define KHO_TESTS_LIB_NODE_OVERWRITE_RIG_H

#include "node/store/store_internal.h"
#include "tests/lib/node/store_rig.h"
#include "tests/lib/unit.h"

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

enum { KEYS = 60 };

/* The last write to each key of the two collections. */
struct model {
    uint64_t counter[2][KEYS];
    uint32_t len[2][KEYS];
};

static inline int setup(void **state)
{
    struct rig *rig = malloc(sizeof *rig);
    assert_non_null(rig);
    rig_init(rig);
    rig->options.segment_bytes = 1u << 20;
    rig->options.compact_dead_percent = 50;
    *state = rig;
    return 0;
}

static inline int teardown(void **state)
{
    rig_fini(*state);
    free(*state);
    return 0;
}

static inline void put(struct rig *rig, struct model *model, uint32_t collection, uint32_t number,
                       uint32_t len)
{
    struct rig_key key = rig_key(collection, number);
    uint64_t *counter = &model->counter[collection - 1][number];
    *counter = *counter == 0 ? T0 : *counter + 1;
    model->len[collection - 1][number] = len;
    assert_int_equal(rig_put(rig, &key, *counter, *counter + number, len, false, NULL), 0);
}

static inline int check(struct rig *rig, const struct model *model, uint32_t collection,
                        uint32_t number)
{
    struct rig_key key = rig_key(collection, number);
    uint64_t counter = model->counter[collection - 1][number];
    if (counter == 0)
        return rig_check(rig, &key, T0, 0, 0) == KHO_ENOTFOUND ? 0 : 1;
    return rig_check(rig, &key, counter, counter + number, model->len[collection - 1][number]);
}

static inline void check_all(struct rig *rig, const struct model *model)
{
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        assert_int_equal(check(rig, model, 1 + i % 2, i / 2), 0);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* Writes `rounds` rounds of records of various sizes. Later rounds overwrite most earlier
 * records. */
static inline void fill(struct rig *rig, struct model *model, uint32_t rounds)
{
    for (uint32_t round = 0; round < rounds; round++)
        for (uint32_t i = 0; i < KEYS; i++) {
            uint32_t len = i % 7 == 0 ? 30000 : 200 + i * 17;
            if (round > 0 && i % 10 == 9)
                continue;
            put(rig, model, 1, i, i % 11 == 5 && round % 2 == 1 ? RIG_TOMBSTONE : len);
            put(rig, model, 2, i, i % 13 == 0 ? 20000 : 300);
            if (i % 5 == 4)
                rig_run(rig);
        }
    rig_run(rig);
}

static inline void digests(const struct rig *rig, struct wire_digest_entry *ret)
{
    for (uint32_t i = 0; i < 2 * RIG_PARTITIONS; i++)
        store_digest(rig->store, 1 + i % 2, i / 2, &ret[i]);
}

/* Sets a compaction rate of 1 GiB/s, both in the running store and for later restarts. */
static inline void enable_compaction(struct rig *rig)
{
    rig->options.compact_rate = 1ull << 30;
    rig->store->shared.options.compact_rate = rig->options.compact_rate;
}

/* Advances time far enough for compaction to finish all its work. */
static inline void settle(struct rig *rig)
{
    for (uint32_t i = 0; i < 300 && !rig->crashed; i++)
        rig_pass(rig, 20);
}

#endif
