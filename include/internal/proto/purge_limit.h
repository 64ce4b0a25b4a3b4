/* purge_limit.h: how long tombstones are kept, as both nodes and clients compute it (R7). */
#ifndef KHO_INTERNAL_PROTO_PURGE_LIMIT_H
#define KHO_INTERNAL_PROTO_PURGE_LIMIT_H

#include <internal/proto/map.h>
#include <internal/proto/version.h>

/* Returns the longest keep_deletes_s of any collection, in milliseconds. */
static inline uint64_t purge_keep_deletes_ms(const struct map *map)
{
    uint64_t keep_ms = 0;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        keep_ms = kho_max(keep_ms, collection.keep_deletes_s * UINT64_C(1000));
    }
    return keep_ms;
}

/* Returns a version counter that is at least `age_ms` old at `wall_ms`. For an age of a day or
 * more, it advances once per hour. Each purge takes a new map, so under steady deletes, a limit
 * that advanced continuously would make every repair commit one. */
static inline uint64_t purge_limit(uint64_t wall_ms, uint64_t age_ms)
{
    const uint64_t hour_ms = UINT64_C(3600) * 1000;
    uint64_t limit_ms = wall_ms - kho_min(wall_ms, age_ms);
    return version_counter_at(age_ms < 24 * hour_ms ? limit_ms : limit_ms - limit_ms % hour_ms);
}

#endif
