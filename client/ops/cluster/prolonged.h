/* prolonged.h: reports the records that stay beyond their retention because a command writes them
 * again. A retention counts from a record's latest write, and a record stores no other age. */
#ifndef KHO_CLIENT_OPS_CLUSTER_PROLONGED_H
#define KHO_CLIENT_OPS_CLUSTER_PROLONGED_H

#include <kho/kho.h>

#include "client/ops/base/observer.h"

/* A zeroed struct has none. */
struct prolonged {
    uint64_t count;
    uint64_t due_ms; /* the earliest time at which the retention would have deleted one */
};

/* Counts a record that was first written at `written_ms`, if it gains over 1 % of the retention. */
void prolonged_add(struct prolonged *prolonged, const struct kho_collection_info *settings,
                   uint64_t written_ms);
/* Tells the observer that the result is incomplete, if any record has been counted. */
void prolonged_report(const struct prolonged *prolonged, const char *collection,
                      const struct ops_observer *observer);

#endif
