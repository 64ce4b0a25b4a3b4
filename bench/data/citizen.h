/* citizen.h: generates a synthetic population like Hà Nội's from a seed: citizens, their electronic
 * identity files, and the events that activate those identities.
 *
 * Each record is computed from the seed and its index alone. A benchmark can therefore check what
 * it reads by generating the record again. The same seed gives the same bytes on every machine. */
#ifndef KHO_BENCH_DATA_CITIZEN_H
#define KHO_BENCH_DATA_CITIZEN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    CITIZEN_NUMBER = 12,       /* digits in a citizen number, which is the key */
    CITIZEN_RECORD_MAX = 1024, /* maximum size of a generated record, in bytes */
    CITIZEN_PICKS = 4096,      /* entries in a lookup table for weighted random choice */
    CITIZEN_TABLES = 8,
};

/* The counts of citizens and electronic identities in Hà Nội in 2022. They define scale 1. */
enum {
    HANOI_CITIZENS = 6018769,
    HANOI_EIDS = 4026354,
    HANOI_ACTIVATIONS_1 = 15121,
    HANOI_ACTIVATIONS_2 = 528785
};

struct census {
    uint64_t seed;
    uint64_t citizens, eids, activations_1, activations_2, updates;
    /* Citizen numbers are grouped into cohorts, one per province, sex and year of birth. A cohort's
     * size is proportional to its share of the population. A position is an index into the sequence
     * of all possible numbers, which is laid out cohort by cohort. */
    uint32_t cohort_count;
    uint32_t *cohort_base;  /* first position of each cohort; cohort_count + 1 entries */
    uint16_t *cohort_guide; /* cohort of every 4,096th position, to narrow a search */
    uint32_t number_count;  /* total size of all cohorts */
    uint16_t picks[CITIZEN_TABLES][CITIZEN_PICKS];
};

/* Prepares a population of `scale` times Hà Nội's. Returns 0, -ENOMEM, or -EINVAL if the scale is
 * not positive or needs more than the approximately 126 million available citizen numbers. */
int census_init(struct census *census, uint64_t seed, double scale);
void census_fini(struct census *census);

/* Writes the unique number of citizen `i`, without a terminating NUL. */
void citizen_number(const struct census *census, uint64_t i, char *to);
/* Each of these functions writes one JSON record of at most CITIZEN_RECORD_MAX bytes, without a
 * terminating NUL, and returns its length. `revision` is 0 at first, and 1 after a change of
 * address. */
size_t citizen_record(const struct census *census, uint64_t i, unsigned revision, char *to);
size_t eid_record(const struct census *census, uint64_t i, char *to);
size_t activation_record(const struct census *census, uint64_t i, char *to);

/* citizen_nth_mover() returns the index of the k-th citizen who changes address. It increases with
 * `k`, which is below `updates`. citizen_moves() returns true if citizen `i` is one of them. */
uint64_t citizen_nth_mover(const struct census *census, uint64_t k);
bool citizen_moves(const struct census *census, uint64_t i);

#endif
