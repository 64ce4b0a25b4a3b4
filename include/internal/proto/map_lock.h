/* map_lock.h: what a map may do to a locked collection (R20). A client checks each of its drafts by
 * these rules, and a node each map that it receives.
 *
 * A locked collection is *pinned* once it is in use as the original of its family. It then keeps
 * its name, its state and its lock, which can only grow. A trial restore and a mirror's copy are
 * not pinned, because the original has their records. A pinned collection leaves in two ways:
 *
 * - If no lock is running, a map moves it to the trash and *unpins* it. A node that commits such a
 *   map checks its own records first.
 * - After a failover, it is fenced and becomes MIRRORED, and a mirror's new copy with the same lock
 *   takes its name. It stays pinned in the trash, because it may have records that were never
 *   mirrored. */
#ifndef KHO_INTERNAL_PROTO_MAP_LOCK_H
#define KHO_INTERNAL_PROTO_MAP_LOCK_H

#include <internal/base/mutation.h>
#include <internal/base/period.h>
#include <internal/proto/map.h>

/* A locked collection needs this many replicas, if the cluster has them. With fewer, one lost disk
 * or one wrong clock could end a lock. */
enum { LOCKED_REPLICAS_MIN = 3 };

/* Returns true if `next` may take the name of the pinned collection `holder`. */
static inline bool map_lock_may_succeed(const struct map_collection *holder,
                                        const struct map_collection *next)
{
    return holder->state == KHO_COLLECTION_MIRRORED && next->state == KHO_COLLECTION_MIRRORED &&
           period_ms(next->locked_for_s) >= period_ms(holder->locked_for_s);
}

/* Returns why a map must not turn the collection `before` into `after`, or NULL if it may. `after`
 * is NULL if the map lacks it. `successor` is the other collection that has its name there, or
 * NULL. */
static inline const char *map_lock_refusal(const struct map_collection *before,
                                           const struct map_collection *after,
                                           const struct map_collection *successor)
{
    if (!before->pinned || KHO_MUTATION(locked_dropped))
        return NULL;
    if (after == NULL || after->kind != before->kind)
        return "it drops a locked collection";
    if (period_ms(after->locked_for_s) < period_ms(before->locked_for_s))
        return "it shortens the lock of a collection";
    if (after->locked_for_s == before->locked_for_s &&
        !lock_history_equal(after->lock_history, before->lock_history))
        return "it changes the history of a lock";

    const bool is_trashed = after->state == KHO_COLLECTION_TRASHED;
    const bool was_closed = before->fenced || before->state != KHO_COLLECTION_LIVE;
    if (!after->pinned)
        return is_trashed && was_closed ? NULL : "it lifts the lock of a collection";
    if (before->state == KHO_COLLECTION_TRASHED)
        return NULL;
    if (is_trashed)
        return successor != NULL && map_lock_may_succeed(before, successor)
                   ? NULL
                   : "it moves a locked collection to the trash";
    const bool keeps_state =
        after->state == before->state || (was_closed && map_collection_is_current(after));
    if (!keeps_state || strcmp(after->name, before->name) != 0)
        return "it changes the name or the state of a locked collection";
    return NULL;
}

#endif
