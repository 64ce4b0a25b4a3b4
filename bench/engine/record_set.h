/* record_set.h: records that are generated in memory before a measurement starts. Their values are
 * either citizens (see bench/data/citizen.h) or incompressible bytes. */
#ifndef KHO_BENCH_ENGINE_RECORD_SET_H
#define KHO_BENCH_ENGINE_RECORD_SET_H

#include <internal/proto/record.h>

#include "bench/data/citizen.h"

enum { RECORD_SET_COLLECTION = 1, RECORD_SET_KEY = CITIZEN_NUMBER };

/* The size of the synthetic population, as a multiple of Hà Nội's. It is the largest one supported,
 * so that no benchmark runs out of distinct records. */
#define RECORD_SET_SCALE 20.0

struct record_set {
    struct record *records; /* the most recently generated records */
    size_t count, capacity;
    uint64_t next; /* index of the first citizen or key that the next fill generates */
    struct census census;
    uint8_t *bytes;        /* storage for the keys and values */
    struct kho_id *hashes; /* hashes of the incompressible values; NULL for citizens */
    uint32_t value_bytes;
    size_t distinct;          /* number of different incompressible values */
    struct kho_random random; /* generates the versions */
};

/* Allocates space for `capacity` citizens. Returns 0 or -ENOMEM. */
int record_set_init_citizens(struct record_set *record_set, uint64_t seed, size_t capacity);
/* Allocates space for `capacity` records with incompressible values of `value_bytes`. The values
 * repeat after `distinct` records. */
int record_set_init_random(struct record_set *record_set, uint64_t seed, uint32_t value_bytes,
                           size_t distinct, size_t capacity);
void record_set_fini(struct record_set *record_set);

/* Generates `count` records with new keys; `count` is at most `capacity`. Each gets a random
 * version, like that of a client writing at `wall_ms`. */
void record_set_fill(struct record_set *record_set, size_t count, uint64_t wall_ms);
/* Generates `count` overwrites of citizens chosen at random from the first `citizen_count`. */
void record_set_fill_overwrites(struct record_set *record_set, size_t count, uint64_t citizen_count,
                                uint64_t wall_ms);

#endif
