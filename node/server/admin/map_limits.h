/* map_limits.h: the limits on a map that a client pushes, beyond those of its format (map.h).
 *
 * A node cannot undo a map that it has accepted, and every later map builds on it. If a map set the
 * epoch or the purge watermark to its maximum, the cluster could never change again. The limits are
 * looser for a map that the sender claims is committed, because a lagging node must be able to
 * accept what the others have accepted. client/doc/protocol.md lists the limits with their
 * reasons. */
#ifndef KHO_NODE_SERVER_ADMIN_MAP_LIMITS_H
#define KHO_NODE_SERVER_ADMIN_MAP_LIMITS_H

#include <internal/proto/map.h>

/* What the sender claims about a map: the `commit` field of MAP_PUSH (wire.h). */
enum map_trust {
    MAP_UNCONFIRMED = 0, /* an admin distributes the map, which may not be committed yet */
    MAP_PROPOSED = 1,    /* an admin requests that this node commit it */
    MAP_COMMITTED = 2    /* a client relays it, and has evidence that it is committed */
};

/* Returns the highest epoch that a node accepts at this wall time. The limit rises by one per
 * second, so a faulty client cannot use up all epochs. It reaches the end of the format's range in
 * the year 2105. */
static inline uint64_t map_epoch_limit(uint64_t wall_ms)
{
    return kho_min((UINT64_C(1) << 24) + wall_ms / 1000, UINT32_MAX - KHO_MAP_COLLECTIONS_MAX - 1);
}

/* Checks `next` against the clock and against `current`, which is NULL if the node has no map.
 * Returns one of:
 *
 * - 0: the map is within the limits. A map of another cluster, or one that is not newer, also
 *   passes, because store_map_set() refuses it with its own error.
 * - KHO_EBUSY: the epoch is too high now, but will be within its limit in a few seconds.
 * - KHO_EMAPLIMIT: the map breaks a limit. *ret_reason is a static text that names the field. */
int map_limits_check(const struct map *current, const struct map *next, enum map_trust trust,
                     uint64_t wall_ms, const char **ret_reason);

#endif
