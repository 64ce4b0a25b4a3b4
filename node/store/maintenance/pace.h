/* pace.h: decides how fast compaction copies.
 *
 * It reads up to options.compact_rate bytes per second, one slice per step. There are exceptions:
 *
 * - It is *urgent* if disk space is low, or the dead percentage is far above the threshold. It is
 *   then unthrottled if disk space is low, or if clients write at more than half of compact_rate,
 *   which would outrun it.
 * - It is *slowed* if clients are active and disk space is not low. It then runs just fast enough
 *   to free more than they write, but at no less than a sixteenth of compact_rate.
 * - Reclustering runs at options.recluster_rate on an idle shard, and at a quarter of that under
 *   light load. It pauses while clients are busy, unless it is *overdue*: the load has lasted for
 *   an hour, and compact_rate suffices to catch up with their writes.
 * - Recompacting runs at a sixteenth of compact_rate while clients are active. If an erasure would
 *   then miss its deadline, all compaction speeds up, to at most four times compact_rate.
 *
 * A client's commit may queue behind a commit of copies, so those are large only if clients are
 * idle, or if compaction cannot keep up otherwise. */
#ifndef KHO_NODE_STORE_MAINTENANCE_PACE_H
#define KHO_NODE_STORE_MAINTENANCE_PACE_H

#include "node/store/maintenance/client_load.h"
#include "node/store/maintenance/copier.h"

/* The most pressing kind of work that compaction has. */
enum compaction_purpose : uint8_t { COMPACT_TO_RECLUSTER, COMPACT_TO_ERASE, COMPACT_TO_FREE_SPACE };

struct pace {
    const struct store_state *shared;
    const struct log *log;
    struct client_load clients;
    enum compaction_purpose purpose;
    bool urgent;
    uint64_t next_ns; /* when the throttle allows the next slice */
};

/* Sets the purpose. Only compaction for space can be `urgent`. */
void pace_set_purpose(struct pace *pace, enum compaction_purpose purpose, bool urgent,
                      struct kho_now now);
bool pace_reclustering_is_overdue(const struct pace *pace);
/* Returns true if reclustering must wait for clients to become less busy. */
bool pace_reclustering_waits(const struct pace *pace);
/* Returns when the next slice may be copied, or UINT64_MAX if only a new sample of the load can end
 * the pause. */
uint64_t pace_deadline(const struct pace *pace);
/* Returns the limits of the next slice. */
struct copy_limits pace_limits(const struct pace *pace);
/* Delays the next slice according to the work of this one. */
void pace_charge(struct pace *pace, struct copy_work work, struct kho_now now);

#endif
