/* census.h: follows the records of one collection from point to point, and judges what it has lost.
 * It does no I/O.
 *
 * A census has an entry for each live key whose hash begins with `shift` zero bits. `shift` is 0 in
 * a small collection, and rises so that there are at most CENSUS_MAX entries. The hash has a secret
 * seed, so nobody in the cluster knows which keys are sampled. An object has one entry, which also
 * counts its chunks.
 *
 * A count or a sum over all records could not replace the sample. A point repeats keys, does not
 * tell a creation from an overwrite, and has deletions of keys that no earlier point had. A sample
 * suffices for losses in bulk, and comparison.h finds single ones.
 *
 * The estimate errs towards the alarm. At a threshold of 1 %, it notices a loss of 1 % with a
 * probability above 99.8 %, and may do so from about 0.8 % on. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CENSUS_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CENSUS_H

#include <stdbool.h>

#include <kho/kho.h>

enum { CENSUS_MAX = 1 << 17 };
/* A threshold is the share of a collection whose deletion makes it `shrunk`. The limit for
 * `replaced` is in proportion. An exempt collection is never either, but its records can vanish. */
enum { CENSUS_DEFAULT_PERCENT = 20, CENSUS_EXEMPT = 100 };

struct census_entry {
    uint64_t key_hash, counter;
    uint32_t writer;
    uint32_t value_hash;   /* 0 for a deletion, and for chunks without their head */
    uint32_t changed_s;    /* when this value's age began */
    uint32_t expires_s;    /* the latest expiry time that it has ever had; UINT32_MAX for never */
    uint32_t chunks_named; /* by an object's head */
    uint32_t chunks_found; /* in the head's point, including repeated ones */
};

struct census_sample {
    struct census_entry *entries; /* the owner frees this */
    size_t count;
    uint32_t shift;
};

/* It starts zeroed, except for a random seed. */
struct census_totals {
    uint64_t seed;
    uint64_t time_s; /* of the latest point */
    double deficit;  /* how many records it is below its largest size, apart from expiry */
    double turnover; /* the total age in seconds of the values replaced beyond a steady rate */
    double deletions_per_s; /* a moving average, apart from expiry */
};

struct census {
    struct census_totals totals;
    struct census_sample sample;
};

/* How a point relates to the previous one. */
enum census_link {
    CENSUS_CHANGES,  /* it has only the changes */
    CENSUS_COMPLETE, /* it has all records, and no deletion is unknown */
    CENSUS_GAP, /* it has all records, but the deletions since the previous point are unknown */
    CENSUS_SUCCESSOR, /* the same, and it is of another collection, as after a take-over */
};

/* One point. The caller sets all but `sample`, which starts zeroed. */
struct census_point {
    enum census_link link;
    struct kho_collection_info settings;
    uint64_t time_s;            /* it must not be ahead of this machine's clock */
    unsigned threshold_percent; /* from 1 to CENSUS_EXEMPT */
    /* If a sample is partial, the records that a full point lacks (comparison.h). Otherwise 0. */
    uint64_t missing;
    struct census_sample sample;
};

struct census_verdict {
    bool vanished, shrunk, replaced; /* see enum alarm_kind */
    bool steady; /* no loss is building up, so a later alarm needs no earlier point */
};

/* Returns the hash of a record's key. A chunk has that of its head. */
uint64_t census_key_hash(uint64_t seed, const struct kho_collection_info *settings,
                         const struct kho_result *record);
/* Returns true if a record that was saved with these settings may have expired before the point. */
bool census_may_expire(const struct kho_collection_info *settings, const struct kho_result *record,
                       const struct census_point *point);
/* Returns true if a sample with this `shift` has the record's key. Any thread may call this. */
bool census_samples(const struct census *census, const struct kho_collection_info *settings,
                    uint32_t shift, const struct kho_result *record);
/* Adds a record to the point. Records may repeat, and may come in any order. */
void census_add(const struct census *census, struct census_point *point,
                const struct kho_result *record);
/* Advances the census by a point that has all of its records. A loss is reported only once. */
struct census_verdict census_apply(struct census *census, struct census_point *point);

#endif
