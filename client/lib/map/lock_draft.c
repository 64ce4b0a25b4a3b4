/* lock_draft.c: see lock_draft.h. */
#include "client/lib/map/lock_draft.h"

#include <internal/base/family.h>
#include <internal/proto/map_lock.h>

static const struct map_collection *draft_find(const struct map_update_parts *parts, uint32_t id)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (parts->collections[i].id == id)
            return &parts->collections[i];
    return NULL;
}

static const struct map_collection *draft_find_name(const struct map_update_parts *parts,
                                                    const char *name)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (parts->collections[i].state != KHO_COLLECTION_TRASHED &&
            strcmp(parts->collections[i].name, name) == 0)
            return &parts->collections[i];
    return NULL;
}

/* A copy that is being filled or mirrored takes the history that comes with its lock. Any other
 * collection writes its own. */
static struct kho_lock_history history_after(const struct map_collection *before,
                                             const struct map_collection *after, uint64_t now_ms)
{
    const bool is_new = before->id == 0;
    if (after->locked_for_s == 0 || (is_new && after->state == KHO_COLLECTION_LIVE))
        return (struct kho_lock_history){0};

    const bool is_own = before->pinned || before->state == KHO_COLLECTION_LIVE;
    if (is_new || (!is_own && !lock_history_equal(after->lock_history, before->lock_history)))
        return after->lock_history;
    return after->locked_for_s == before->locked_for_s
               ? before->lock_history
               : lock_history_extend(before->lock_history, before->locked_for_s, now_ms);
}

/* Checks and pins a collection of the draft. `before` is zeroed if it is new. */
static int collection_finish(const struct map_update_parts *parts,
                             const struct map_collection *before, struct map_collection *after)
{
    const uint64_t lock_ms = period_ms(after->locked_for_s);
    const bool was_in_use = before->id != 0 && before->state == KHO_COLLECTION_LIVE;
    if (was_in_use && lock_ms < period_ms(before->locked_for_s))
        return KHO_ELOCKED;
    if (lock_ms == 0 || after->state == KHO_COLLECTION_TRASHED)
        return 0;

    if (after->retention_s != 0 && period_ms(after->retention_s) < lock_ms)
        return KHO_ELOCKED;
    if (before->locked_for_s == 0 &&
        after->replicas < kho_min(LOCKED_REPLICAS_MIN, parts->parts.replicas))
        return KHO_ELOCKED;

    if (after->state != KHO_COLLECTION_LIVE)
        return 0;
    after->pinned |= family_is_root(after->dataset);

    /* A restore, a mirror or a take-over only passes a lock on. Nobody may set that of a copy,
     * because after a restore or a promotion nothing would tell it from a trial. */
    const bool keeps_name = was_in_use && strcmp(after->name, before->name) == 0;
    const bool is_set =
        before->id == 0 || (keeps_name && after->locked_for_s != before->locked_for_s);
    return is_set && !after->pinned ? KHO_ELOCKED : 0;
}

int lock_draft_finish(struct map_update_parts *parts, uint64_t now_ms)
{
    const struct map *map = parts->before;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        struct map_collection before = {0};
        (void)map_find_collection(map, parts->collections[i].id, &before);
        const int status = collection_finish(parts, &before, &parts->collections[i]);
        if (status != 0)
            return status;
        parts->collections[i].lock_history = history_after(&before, &parts->collections[i], now_ms);
    }

    for (uint32_t i = 0; map->has_locks && i < map->collection_count; i++) {
        struct map_collection before;
        map_collection(map, i, &before);
        if (before.pinned && map_lock_refusal(&before, draft_find(parts, before.id),
                                              draft_find_name(parts, before.name)) != NULL)
            return KHO_ELOCKED;
    }
    return 0;
}
