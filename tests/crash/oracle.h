/* oracle.h: records which versions of each key were written and which were acknowledged. This
 * defines what a store must contain after any power cut. */
#ifndef KHO_TESTS_CRASH_ORACLE_H
#define KHO_TESTS_CRASH_ORACLE_H

#include "tests/lib/node/store_rig.h"

enum { ORACLE_KEYS = 24, ORACLE_VERSIONS = 256 };

struct oracle_version {
    uint64_t counter, sequence;
    uint32_t len; /* RIG_TOMBSTONE for a delete */
    struct kho_id hash;
};

struct oracle_key {
    struct rig_key key;
    struct oracle_version versions[ORACLE_VERSIONS];
    uint32_t count, acknowledged; /* the first `acknowledged` versions are acknowledged */
};

struct oracle {
    struct rig rig; /* provides the unit tests' functions for writing to a store */
    struct oracle_key keys[ORACLE_KEYS];
    uint64_t counter;
    uint64_t acknowledged; /* total over all keys */
};

void oracle_init(struct oracle *oracle);
void oracle_fini(struct oracle *oracle);
/* Writes a value of `len` bytes to the store, and records it as not yet acknowledged. Returns false
 * if the store accepts no write at the moment. */
bool oracle_put(struct oracle *oracle, struct store *store, struct kho_now now, uint32_t key,
                uint32_t len);
/* Marks the writes that are now durable as acknowledged. Returns true if there were new ones. */
bool oracle_acknowledge(struct oracle *oracle, const struct store *store);
/* Like oracle_acknowledge(), but only for one key. Use it after a recovery: the store then reuses
 * the sequence numbers of lost writes, which would make the lost writes of other keys look durable.
 */
bool oracle_acknowledge_key(struct oracle *oracle, const struct store *store, uint32_t key);
/* Marks the version that a read returned as acknowledged, because a client has seen it. */
void oracle_observed(struct oracle *oracle, uint32_t key, const struct store_read *read);
/* Checks the result of a read. Returns NULL, or a description of the violation. */
const char *oracle_check(const struct oracle *oracle, uint32_t key, const struct store_read *read);

#endif
