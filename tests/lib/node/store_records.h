/* store_records.h: helpers that write and check numbered records in a store on an in-memory
 * disk. */
#ifndef KHO_TESTS_LIB_NODE_STORE_RECORDS_H
#define KHO_TESTS_LIB_NODE_STORE_RECORDS_H

#include "tests/lib/node/store_fixture.h"

/* Writes key `number` with the counter T0 + `version` and a generated value of `len` bytes. check()
 * reads it back, and returns what rig_check() returns. */
static inline void put(struct rig *rig, uint32_t collection, uint32_t number, uint64_t version,
                       uint32_t len)
{
    struct rig_key key = rig_key(collection, number);
    assert_int_equal(rig_put(rig, &key, T0 + version, number + version, len, false, NULL), 0);
}

static inline int check(struct rig *rig, uint32_t collection, uint32_t number, uint64_t version,
                        uint32_t len)
{
    struct rig_key key = rig_key(collection, number);
    return rig_check(rig, &key, T0 + version, number + version, len);
}

/* Returns the offset of commit n (counted from 0) in a segment whose header and commits take 4 KiB
 * each. */
static inline uint64_t page(uint32_t n)
{
    return 4096ull * (1 + n);
}

/* Starts the store and writes 20 commits of one record each, followed by an empty commit. */
static inline void put_twenty(struct rig *rig)
{
    rig_ready(rig);
    for (uint32_t i = 0; i < 20; i++) {
        put(rig, 1, i, 1, 100);
        rig_run(rig);
    }
    rig_pass(rig, 60);
}

#endif
