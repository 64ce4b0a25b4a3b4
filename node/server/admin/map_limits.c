/* map_limits.c: checks the numbers of a pushed map (map_limits.h).
 *
 * Each check returns the reason for a refusal, or NULL. A value that the current map already
 * contains is never refused. So if a node accepted a high value while its clock was ahead, later
 * maps may keep that value. */
#include "node/server/admin/map_limits.h"

#include <internal/proto/map_lock.h>

enum {
    /* The limit on epochs rises with the clock (map_epoch_limit()). If a map's epoch is too high
     * now but will be allowed within this many seconds, the sender gets KHO_EBUSY and may retry. */
    EPOCH_WAIT_S = 10,
    /* How far one map may raise the epoch if the node's current epoch is already far above the
     * limit. Without this exception, such a cluster could never change its map again. */
    EPOCH_SKIP_ABOVE_LIMIT = 16
};

static const char *epoch_refusal(uint64_t current, uint64_t next, enum map_trust trust,
                                 uint64_t wall_ms)
{
    uint64_t limit = map_epoch_limit(wall_ms), skip = next - current;
    if (KHO_MUTATION(epoch_unbounded))
        return NULL;
    if (current > limit + KHO_MAP_EPOCH_SKIP_MAX && skip <= EPOCH_SKIP_ABOVE_LIMIT)
        return NULL;
    if (next > limit)
        return "its epoch is implausibly high (the limit depends on this node's clock)";

    if (trust == MAP_COMMITTED || current == 0 || skip == 1)
        return NULL;
    if (skip > KHO_MAP_EPOCH_SKIP_MAX)
        return "it skips more than 1,048,576 epochs";
    return next > limit / 2 ? "it skips to an epoch above half of the highest allowed epoch" : NULL;
}

static const char *watermark_refusal(uint64_t current, uint64_t next, enum map_trust trust,
                                     uint64_t wall_ms)
{
    uint64_t ahead_ms = trust == MAP_PROPOSED ? KHO_COUNTER_AHEAD_MS : KHO_MAP_WATERMARK_AHEAD_MS;
    uint64_t limit = version_counter_at(wall_ms) + version_counter_at(ahead_ms);
    if (next > current && next > limit && !KHO_MUTATION(watermark_unbounded))
        return "its purge watermark is too far ahead of this node's clock";
    /* Only a new proposal is refused for lowering the watermark. A map that the other nodes have
     * committed may have a lower one, if they never saw this node's map. */
    return next < current && trust == MAP_PROPOSED ? "it lowers the purge watermark" : NULL;
}

/* Checks the collections of `next`. The id of a new collection is the epoch of the map that creates
 * it, or one more than the highest id, so a valid id is never far above the epoch. */
static const char *collections_refusal(const struct map *current, const struct map *next)
{
    for (uint32_t i = 0; i < next->collection_count; i++) {
        struct map_collection collection, before;
        map_collection(next, i, &collection);
        int at = current != NULL ? map_collection_by_id(current, collection.id) : -1;
        if (at < 0) {
            if (collection.id > next->epoch + KHO_MAP_COLLECTIONS_MAX)
                return "the id of a collection is more than 1,024 above the epoch";
            if (collection.since > next->epoch)
                return "a collection claims to have been created after the map's own epoch";
            continue;
        }

        map_collection(current, (uint32_t)at, &before);
        /* A collection's key separator determines the partitions of its keys, so it must never
         * change. However, if `next` skips epochs, it may descend from a map that conflicts with
         * `current`, and the same id may belong to another collection. The two then count as the
         * same collection only if their names are equal too. */
        bool same = next->epoch == current->epoch + 1 || strcmp(collection.name, before.name) == 0;
        if (same && collection.separator != before.separator)
            return "it changes the key separator of a collection, which would make its records "
                   "unreachable";
        if (same && collection.objects != before.objects)
            return "it changes whether a collection holds objects or records";
    }
    return NULL;
}

/* Refuses a map that changes a sealed legal hold other than by releasing it into the trash, or that
 * brings a released one back (R14.7). If `next` skips epochs, one of the skipped maps may have
 * released the hold, so `next` is then checked only if it is MAP_PROPOSED. */
static const char *legal_hold_refusal(const struct map *current, const struct map *next,
                                      enum map_trust trust)
{
    if ((next->epoch != current->epoch + 1 && trust != MAP_PROPOSED) || KHO_MUTATION(held_dropped))
        return NULL;
    for (uint32_t i = 0; i < current->collection_count; i++) {
        struct map_collection before, after = {0};
        map_collection(current, i, &before);
        if (before.kind != KHO_COLLECTION_HOLD)
            continue;

        bool exists = map_find_collection(next, before.id, &after);
        bool released = after.kind == KHO_COLLECTION_HOLD && after.state == KHO_COLLECTION_TRASHED;
        bool unchanged = map_collection_is_sealed(&after) && strcmp(after.name, before.name) == 0;
        if (map_collection_is_sealed(&before) && !unchanged && !released)
            return "it drops or changes a legal hold that has not been released";
        if (before.state == KHO_COLLECTION_TRASHED && exists && !released)
            return "it takes a released legal hold out of the trash";
    }
    return NULL;
}

/* Applies map_lock.h (R20). As with a hold, a skipped map may have unpinned the collection. */
static const char *lock_refusal(const struct map *current, const struct map *next,
                                enum map_trust trust)
{
    const char *reason = NULL;
    if (next->epoch != current->epoch + 1 && trust != MAP_PROPOSED)
        return NULL;
    for (uint32_t i = 0; current->has_locks && reason == NULL && i < current->collection_count;
         i++) {
        struct map_collection before, after, successor;
        map_collection(current, i, &before);
        const int named = map_collection_by_name(next, before.name);
        if (named >= 0)
            map_collection(next, (uint32_t)named, &successor);
        reason =
            map_lock_refusal(&before, map_find_collection(next, before.id, &after) ? &after : NULL,
                             named >= 0 ? &successor : NULL);
    }
    return reason;
}

/* Refuses a map that gives an existing replica a new `since`, the epoch in which it became a
 * replica of a partition. A node discards the partition's records if `since` rises. That is correct
 * only if the node stopped being a replica in between, which cannot happen between two consecutive
 * maps. */
static const char *replica_since_refusal(const struct map *current, const struct map *next)
{
    if (next->epoch != current->epoch + 1 || next->partitions != current->partitions)
        return NULL;
    for (uint32_t p = 0; p < next->partitions; p++)
        for (uint32_t k = 0; k < next->width; k++) {
            /* A replica is marked as new by the map's own epoch. Nodes are matched by data
             * directory, because their indexes may differ between the maps. */
            if (map_replica_since(next, p, k) != next->epoch)
                continue;

            struct map_node node;
            map_node(next, map_replica(next, p, k), &node);
            int index = map_node_by_incarnation(current, &node.incarnation);

            /* During a rebalance, the replicas of both placements hold records (R5). */
            if (index >= 0 &&
                map_is_replica_in_any_placement(current, p, current->width, (uint32_t)index))
                return "it marks an existing replica as new, which would erase that replica's "
                       "records";
        }
    return NULL;
}

/* Returns true if `next` keeps the replica count, or begins, finishes or cancels a rise (R5). A map
 * that skips epochs can be the result of several such steps. */
static bool replica_count_may_follow(const struct map *current, const struct map *next)
{
    if (next->width - next->replicas != current->width - current->replicas)
        return false;
    if (!map_is_widening(current))
        return next->previous_width == current->width;
    if (map_is_widening(next))
        return next->width == current->width && next->previous_width == current->previous_width;
    return next->width == current->width || next->width == current->previous_width;
}

/* Returns true if `next` has forgotten a witness of its own authority. That node was then rolled
 * back, and has derived the map from an outdated one (R16.4). */
static bool is_fork(const struct map *current, const struct map *next)
{
    struct map_node authority;
    map_node(next, next->authority, &authority);
    int index = map_node_by_incarnation(current, &authority.incarnation);
    uint64_t witness = index >= 0 ? map_node_witness(current, (uint32_t)index) : 0;
    return !map_in_etcd(next) && next->term <= current->term &&
           kho_max(authority.witness, authority.readmitted) < witness;
}

static const char *fields_refusal(const struct map *current, const struct map *next,
                                  enum map_trust trust, uint64_t wall_ms)
{
    const char *reason = watermark_refusal(current != NULL ? current->watermark : 0,
                                           next->watermark, trust, wall_ms);
    if (reason == NULL)
        reason = collections_refusal(current, next);
    if (reason == NULL && current != NULL)
        reason = legal_hold_refusal(current, next, trust);
    if (reason == NULL && current != NULL)
        reason = lock_refusal(current, next, trust);
    if (reason != NULL || current == NULL)
        return reason;

    /* Only the map keeps an older node away from the files that a feature has changed. */
    if (next->feature_level < current->feature_level)
        return "it lowers the feature level";
    if (is_fork(current, next))
        return "its authority has returned to a snapshot, and must be reinitialised";

    /* If `next` skips epochs, a whole rebalance may have happened in the skipped maps. */
    if ((next->epoch == current->epoch + 1 || trust == MAP_PROPOSED) &&
        !replica_count_may_follow(current, next))
        return "it changes the number of replicas without a rebalance";

    /* A committed map is exempt, because a lagging node must accept what the others have
     * accepted. */
    return trust != MAP_COMMITTED ? replica_since_refusal(current, next) : NULL;
}

int map_limits_check(const struct map *current, const struct map *next, enum map_trust trust,
                     uint64_t wall_ms, const char **ret_reason)
{
    uint64_t epoch = current != NULL ? current->epoch : 0;
    if (current != NULL &&
        (next->epoch <= epoch || !kho_id_equal(&current->cluster, &next->cluster)))
        return 0;

    const char *reason = fields_refusal(current, next, trust, wall_ms);
    if (reason == NULL) {
        reason = epoch_refusal(epoch, next->epoch, trust, wall_ms);

        /* The limit on epochs rises with the clock, so a retry may soon succeed. */
        uint64_t soon_ms = wall_ms + EPOCH_WAIT_S * UINT64_C(1000);
        if (reason != NULL && epoch_refusal(epoch, next->epoch, trust, soon_ms) == NULL)
            return KHO_EBUSY;
    }

    if (reason == NULL)
        return 0;
    *ret_reason = reason;
    return KHO_EMAPLIMIT;
}
