/* name_tables.h: real names of people and places, from which the synthetic records are built. */
#ifndef KHO_BENCH_DATA_NAME_TABLES_H
#define KHO_BENCH_DATA_NAME_TABLES_H

#include <stddef.h>

/* A text and its frequency relative to the other entries of its table. */
struct weighted {
    const char *text;
    unsigned weight;
};

struct province {
    const char code[4]; /* first three digits of a citizen number */
    const char *name;
    unsigned weight; /* relative number of Hà Nội's residents who were registered here at birth */
};

enum { DISTRICT_WARDS = 6 };

struct district {
    const char *name;
    unsigned weight; /* thousands of inhabitants */
    const char *wards[DISTRICT_WARDS];
};

extern const struct province provinces[];
extern const size_t province_count;
extern const struct district districts[];
extern const size_t district_count;
extern const struct weighted families[], middles_male[], middles_female[], givens_male[],
    givens_female[], ethnicities[], occupations[];
extern const size_t family_count, middle_male_count, middle_female_count, given_male_count,
    given_female_count, ethnicity_count, occupation_count;

#endif
