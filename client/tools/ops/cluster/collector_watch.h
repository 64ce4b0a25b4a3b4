/* collector_watch.h: tells from the backlog of the fullest audit log whether a collector frees it.
 *
 * A node reports the backlog of its fullest shard only in percent, which a slow collector takes
 * long to change. Its bytes are a sum over the shards, which keeps rising and falling even if the
 * collector never reaches the fullest. So only a fall of the percentage counts as progress, and so
 * does a sum that is lower than any since the last such fall. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_COLLECTOR_WATCH_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_COLLECTOR_WATCH_H

#include <stdbool.h>
#include <stdint.h>

enum { COLLECTOR_STALL_MS = 15000 }; /* a working collector asks each shard at least every 3 s */

/* A zeroed struct has seen no backlog. */
struct collector_watch {
    bool stalled; /* there has been no progress for COLLECTOR_STALL_MS */

    /* Private. */
    uint64_t percent, lowest_bytes, progress_ms;
};

/* Notes the backlog of the fullest log. `percent` is 0 if that is too small to matter. `paused`
 * says whether the job has been waiting, because it may otherwise outrun a working collector. */
static inline void collector_watch_note(struct collector_watch *watch, uint64_t percent,
                                        uint64_t node_bytes, bool paused, uint64_t now_ms)
{
    bool begins = watch->percent == 0 || (!paused && !watch->stalled);
    if (begins || percent < watch->percent || node_bytes < watch->lowest_bytes) {
        watch->lowest_bytes = node_bytes;
        watch->progress_ms = now_ms;
    }
    watch->percent = percent;
    watch->stalled = now_ms - watch->progress_ms >= COLLECTOR_STALL_MS;
}

#endif
