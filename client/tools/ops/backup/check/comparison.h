/* comparison.h: compares every key of a chain with the full point that follows it. A census
 * (census.h) has only a sample of a large collection, which rarely shows the loss of one record.
 *
 * The comparison needs 22 bytes per record of the chain. If that exceeds `memory_max`, it divides
 * the keys by their hashes, and reads the points once per part. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_COMPARISON_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_COMPARISON_H

#include "client/tools/ops/backup/check/census.h"
#include "client/tools/ops/backup/repository/catalog.h"

/* All pointers are borrowed during the call. */
struct comparison {
    const struct catalog_entry *first, *last; /* the chain */
    const struct catalog_entry *next;         /* the full point */
    const struct census_point *point;         /* describes `next`; its sample is not used */
    uint64_t seed;                            /* a secret for the keys' hashes */
    uint64_t memory_max;
    unsigned lanes;             /* 0 for the default */
    bool (*proceed)(void *arg); /* returns false to cancel */
    void *arg;
};

/* Counts the records that are live at the end of the chain and not due to expire, but of which
 * `next` has neither that state nor a later one. A successor may have any state. An object counts
 * as one record. What a damaged point of the chain has lost is left out.
 *
 * Returns 0, KHO_ECANCELED or an error of catalog.h. */
int comparison_count_missing(const struct comparison *comparison, uint64_t *ret_count,
                             struct ops_error *error);

#endif
