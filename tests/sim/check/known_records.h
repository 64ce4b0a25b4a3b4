/* known_records.h: lookup tables of the keys, versions and values that clients have written or
 * read. The disk checks compare the records on the disks with these tables. */
#ifndef KHO_TESTS_SIM_CHECK_KNOWN_RECORDS_H
#define KHO_TESTS_SIM_CHECK_KNOWN_RECORDS_H

#include "tests/sim/check/run_state.h"

struct known_version {
    uint32_t key;
    struct version version;
    uint64_t value;
};

struct known_value {
    struct kho_id hash;
    uint64_t value;
};

/* The outcome of the write of one value. */
struct known_write {
    uint32_t key;
    uint8_t result;
    struct version version; /* zero if no client learned it */
};

struct known {
    struct known_version *versions; /* sorted by key and version */
    size_t version_count;
    struct known_value *values; /* sorted by hash */
    size_t value_count;
    struct known_write *writes;              /* indexed by value id */
    struct version *highest_acknowledged;    /* per key: the highest version acknowledged or read */
    const struct tracked_key **tracked_keys; /* sorted by collection and key */
    size_t tracked_count;
};

/* Takes a snapshot, which does not change when the history grows. */
void known_init(struct known *known, const struct workload *workload);
void known_fini(struct known *known);
/* Returns the id of the value with this hash, or 0 if it was never written. */
uint64_t known_value(const struct known *known, const struct kho_id *hash);
/* Returns the id of the value that clients saw with this version of the key, or 0 for a delete. If
 * no client saw that version, it sets `*ret_known` to false and returns 0. */
uint64_t known_version(const struct known *known, uint32_t key, struct version version,
                       bool *ret_known);
/* Returns the tracked key with these bytes, or NULL if no client knows the key. */
const struct tracked_key *known_key(const struct known *known, uint32_t collection, const void *key,
                                    size_t len);
/* Compares a key with a tracked key, in the sort order of the table. */
int known_key_compare(uint32_t collection, const void *key, size_t len,
                      const struct tracked_key *tracked);

#endif
