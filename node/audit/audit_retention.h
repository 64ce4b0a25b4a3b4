/* audit_retention.h: decides which audit files must be kept for the auditors (R13).
 *
 * An auditor *holds back* a block if the shard must keep the block for it. One that the map lists
 * holds back every block that it has not acknowledged. Removing it must not let an admin destroy
 * those blocks, so it still holds them back for AUDIT_REMOVAL_MS. If other auditors are listed,
 * only they hold back the blocks after its removal. Otherwise it holds back those too. */
#ifndef KHO_NODE_AUDIT_AUDIT_RETENTION_H
#define KHO_NODE_AUDIT_AUDIT_RETENTION_H

#include "node/audit/audit_state.h"

#include <internal/proto/map_security.h>

#define AUDIT_REMOVAL_MS (UINT64_C(30) * 24 * 3600 * 1000)

/* Adds the auditors that a map lists, and marks the others as removed. `sequence` identifies the
 * audit block that records the map. Returns true if anything has changed. */
bool audit_retention_apply_map(struct audit_state *state, const struct map_security *security,
                               uint64_t sequence, uint64_t wall_ms);
/* Drops auditors that left the map AUDIT_REMOVAL_MS or more ago. Returns true if it dropped any. */
bool audit_retention_expire(struct audit_state *state, uint64_t wall_ms);
/* Records that auditor `name` has stored the blocks up to `sequence`. Ignores removed auditors. */
void audit_retention_acknowledge(struct audit_state *state, const char *name, uint64_t sequence);
/* Returns the last block that auditor `name` has acknowledged, or 0. */
uint64_t audit_retention_acknowledged(const struct audit_state *state, const char *name);
/* Returns the number of blocks at the end of a file that must be kept for some auditor. If `only`
 * names a listed auditor, the other listed ones do not count. It may be NULL. */
uint64_t audit_retention_held(const struct audit_state *state, const struct audit_file *file,
                              const char *only);
/* Like audit_retention_held(), but counts only the blocks that a listed auditor lacks. */
uint64_t audit_retention_backlog(const struct audit_state *state, const struct audit_file *file);
/* Returns the size of the files that are kept for a removed auditor, or 0 if it is listed. */
uint64_t audit_retention_removed_bytes(const struct audit_state *state,
                                       const struct audit_auditor *auditor);

#endif
