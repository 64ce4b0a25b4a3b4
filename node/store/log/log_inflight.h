/* log_inflight.h: finds the records that the log has accepted but has not yet applied to the
 * index. */
#ifndef KHO_NODE_LOG_INFLIGHT_H
#define KHO_NODE_LOG_INFLIGHT_H

#include "node/store/log/log.h"

/* What is known of a key from records in flight; the highest version of them. */
struct log_look {
    bool found;
    bool same;          /* one of exactly the version asked for is in flight… */
    bool same_conflict; /* …with another content hash */
    struct version version;
    uint64_t sequence;      /* of the commit with the highest version */
    uint64_t same_sequence; /* of the one with the same version */
};

void log_look(const struct log *log, uint32_t collection, uint32_t partition, struct key_tag tag,
              const struct record *record, struct log_look *ret_look);
/* Fetches towards the cache what that look begins with. */
void log_prefetch(const struct log *log, uint32_t collection, uint32_t partition,
                  struct key_tag tag);
/* Records in flight of a partition, or of a collection, must not land. */
void log_discard_partition(struct log *log, uint32_t partition);
void log_discard_collection(struct log *log, uint32_t collection);

/* Entry `entry` of the commit can be looked for from now on, or no more. */
void log_pending_insert(struct log *log, struct commit *commit, uint32_t entry);
void log_pending_remove(struct log *log, const struct pending *pending);

#endif
