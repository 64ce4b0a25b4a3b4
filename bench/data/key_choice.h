/* key_choice.h: chooses which existing record an operation uses. */
#ifndef KHO_BENCH_DATA_KEY_CHOICE_H
#define KHO_BENCH_DATA_KEY_CHOICE_H

#include <stdint.h>

#include "bench/data/zipf.h"
#include "bench/util/rng.h"

enum key_choice_kind {
    KEY_CHOICE_SEQUENTIAL, /* each record in order */
    KEY_CHOICE_UNIFORM,    /* all records with equal probability */
    KEY_CHOICE_ZIPFIAN,    /* YCSB's: ten billion Zipfian ranks, hashed onto the records */
    KEY_CHOICE_SKEWED,     /* one Zipfian rank per record, so the popular ones get more draws */
    KEY_CHOICE_LATEST,     /* a Zipfian distribution that favours the newest records */
    KEY_CHOICE_KINDS
};

/* The name of each distribution, as in --distribution and in the JSON report. */
extern const char *const key_choice_names[KEY_CHOICE_KINDS + 1]; /* The last is NULL. */

struct key_choice {
    enum key_choice_kind kind;
    uint64_t count; /* number of records */
    uint64_t next;  /* number of sequential choices so far */
    struct zipf zipf;
};

void key_choice_init(struct key_choice *choice, enum key_choice_kind kind, uint64_t count);
/* Raises the number of records to `count`. */
void key_choice_grow(struct key_choice *choice, uint64_t count);
/* Returns the index of a record, in [0, count). */
uint64_t key_choice_draw(struct key_choice *choice, struct rng *rng);

#endif
