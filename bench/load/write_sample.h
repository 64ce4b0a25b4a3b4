/* write_sample.h: a sample of one client's acknowledged writes, against which its reads are
 * checked. Its size is fixed, however many records the collection has and however long a run is.
 * It has fewer entries if the values are large, because all of them are read back.
 *
 * A record's number selects a set of two entries. One has the record that entered the set last, so
 * the sample has most of the latest writes. The other is drawn evenly from all earlier ones, so the
 * sample also covers a fault in the middle of a long run. */
#ifndef KHO_BENCH_LOAD_WRITE_SAMPLE_H
#define KHO_BENCH_LOAD_WRITE_SAMPLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <kho/kho.h>

#include "bench/data/value.h"

enum {
    WRITE_SAMPLE_SETS = 8192,
    WRITE_SAMPLE_MAX = 2 * WRITE_SAMPLE_SETS,
    WRITE_SAMPLE_BYTES_MAX = 64 << 20, /* the total size of the sampled writes' values */
};

/* A record's acknowledged write with the highest version. */
struct sampled_write {
    uint64_t number;
    struct kho_version version; /* Its counter is 0 in an unused entry. */
    uint32_t revision;
    char key[VALUE_KEY];
};

struct write_sample {
    struct write_set {
        struct sampled_write latest, earlier;
        uint64_t displaced; /* how many records have left `latest` */
    } sets[WRITE_SAMPLE_SETS];
    size_t set_count; /* how many of `sets` may be used; a power of two */
    size_t count;     /* entries in use */
};

/* Returns true if a write with the version `a` precedes one with `b`. */
static inline bool version_precedes(struct kho_version a, struct kho_version b)
{
    return a.counter != b.counter ? a.counter < b.counter : a.writer < b.writer;
}

/* Sets up an empty sample for values of up to `value_bytes_max`. It has room for at least two. */
void write_sample_init(struct write_sample *sample, size_t value_bytes_max);
/* Adds a copy of an acknowledged write, whose version is not zero. It may displace that of another
 * record. */
void write_sample_add(struct write_sample *sample, const struct sampled_write *write);
/* Returns the write of record `number`, or NULL if the sample has none. */
struct sampled_write *write_sample_find(struct write_sample *sample, uint64_t number);
/* Returns the first write at or after `*position`, and moves the position past it. The first
 * position is 0. Returns NULL at the end. No record is returned twice. */
const struct sampled_write *write_sample_next(const struct write_sample *sample, size_t *position);

#endif
