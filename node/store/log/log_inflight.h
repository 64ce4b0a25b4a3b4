/* log_inflight.h: finds the records that the log has accepted but has not yet applied to the
 * index. */
#ifndef KHO_NODE_STORE_LOG_LOG_INFLIGHT_H
#define KHO_NODE_STORE_LOG_LOG_INFLIGHT_H

#include "node/store/log/log.h"

/* The result of log_lookup(), which searches the records in flight for a key. The "requested
 * version" is that of its `record` argument. */
struct log_lookup {
    bool found;
    bool same_version;  /* a record with exactly the requested version is in flight */
    bool same_conflict; /* the record with the requested version has a different value */
    bool tombstone;     /* `version` is that of a tombstone */
    struct version version;
    uint64_t sequence;      /* sequence of the commit with `version`, the highest one in flight */
    uint64_t same_sequence; /* sequence of the commit that holds the requested version */
};

void log_lookup(const struct log *log, uint32_t collection, uint32_t partition,
                struct key_fingerprint fingerprint, const struct record *record,
                struct log_lookup *ret_lookup);
/* Prefetches the hash bucket that log_lookup() reads first. */
void log_prefetch(const struct log *log, uint32_t collection, uint32_t partition,
                  struct key_fingerprint fingerprint);
/* Discards the records in flight of a collection and partition, so that they never enter the index.
 * Either may be KHO_ALL. */
void log_discard(struct log *log, uint32_t collection, uint32_t partition);

/* Call this before adding an entry for this key to the commit. It makes that entry the head of its
 * hash chain, and returns the link to store in the entry's field `older`. log_lookup() finds the
 * entry until it is applied or discarded. */
struct pending_link log_pending_link(struct log *log, const struct commit *commit,
                                     uint32_t collection, uint32_t partition,
                                     struct key_fingerprint fingerprint);

#endif
