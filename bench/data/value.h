/* value.h: generates and checks the keys and values of numbered records.
 *
 * A value starts with a prefix that holds the record's number and revision:
 *
 *   {"n":"000000000123","r":"00000007",
 *
 * The rest is a slice of a text that is generated once. The text is either JSON of citizens, which
 * compresses like real records, or incompressible random bytes. The number and revision determine
 * the whole value, so a read can be checked byte for byte without storing what was written.
 * Generating a value costs one memory copy.
 *
 * A value can instead be a pack of events. Pack n of size N consists of the records from n * N on,
 * each as its key followed by its value. The peers of bench/compare get the same bytes. */
#ifndef KHO_BENCH_DATA_VALUE_H
#define KHO_BENCH_DATA_VALUE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    VALUE_KEY = 16,    /* bytes in a key: "rec:" and 12 digits */
    VALUE_PREFIX = 35, /* bytes in the prefix of a value */
    VALUE_MIN = 40,    /* bytes in the shortest value */
};
#define VALUE_NUMBERS   UINT64_C(1000000000000) /* maximum number of records */
#define VALUE_REVISIONS UINT32_C(100000000)     /* maximum revisions per record */

struct values {
    char *text;
    size_t min, max;  /* range of value sizes in bytes; sizes are uniformly distributed */
    size_t pack;      /* events per value, or 0 if the values are not packs */
    uint32_t *starts; /* the offsets in `text` at which a slice may start */
    size_t start_count;
};

/* Generates the text for values. Returns 0, -ENOMEM, or -EINVAL unless VALUE_MIN <= min <= max. */
int values_init(struct values *values, size_t min, size_t max, bool compressible, uint64_t seed);
/* Does the same for packs that have `events` events and `bytes` bytes. Returns -EINVAL unless that
 * gives each event a key, and a value of the same size of at least VALUE_MIN. */
int values_init_packs(struct values *values, size_t events, size_t bytes, bool compressible,
                      uint64_t seed);
void values_fini(struct values *values);

/* Writes the key of record `number`, which has VALUE_KEY bytes. */
void value_key(uint64_t number, char *to);
/* If `key` is a generated key, stores its record number and returns true. */
bool value_number(const void *key, size_t len, uint64_t *ret_number);
/* Writes the value, at most values->max bytes, and returns its length. */
size_t value_generate(const struct values *values, uint64_t number, uint32_t revision, char *to);
/* If `value` is a valid revision of record `number`, stores the revision and returns true. */
bool value_check(const struct values *values, uint64_t number, const void *value, size_t len,
                 uint32_t *ret_revision);

#endif
