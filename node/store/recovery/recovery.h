/* recovery.h: rebuilds a shard's state from the files in its directory at startup.
 *
 * Recovery reads the manifest and the map, removes temporary files, opens the segments and replays
 * the log. Before the replay it syncs the unsealed segments and the directory, because data that
 * the shard has served must not vanish later (R1). Only one op is in flight at a time, except
 * during the replay. */
#ifndef KHO_NODE_STORE_RECOVERY_RECOVERY_H
#define KHO_NODE_STORE_RECOVERY_RECOVERY_H

#include "node/store/recovery/replay.h"

struct recovery {
    struct store_state *shared;
    struct replay replay;
    uint8_t phase;
    struct file_found *files;
    size_t file_count;
    size_t file_index; /* the current element of `files`, or the slot while segments are opened */
    bool read_failed;  /* reading the manifest or the map failed */
    uint8_t step;
    uint8_t *buffer;
    size_t buffer_bytes;
    bool blank;    /* the manifest is blank, so the shard is new */
    bool unlinked; /* an obsolete segment was unlinked, so the directory must be synced again */
    bool found_unlisted_data; /* a segment that is not in the manifest holds data */
    bool unlink_failed;       /* an obsolete file could not be removed */
    struct op op;
};

int recovery_init(struct recovery *recovery, struct store_state *shared);
void recovery_fini(struct recovery *recovery);
/* Starts recovery with a copy of the list `files`. Returns 1 if it is in progress, 0 if it is
 * complete, or a fatal error, whose cause has been logged. */
int recovery_start(struct recovery *recovery, const struct file_found *files, size_t count,
                   struct kho_now now);
/* Handles the completion of any op of recovery, including those of readahead and footer loading.
 * Returns the same values as recovery_start(). */
int recovery_completed(struct recovery *recovery, struct op *op, struct kho_now now);
void recovery_progress(const struct recovery *recovery, uint64_t *ret_done, uint64_t *ret_total);

#endif
