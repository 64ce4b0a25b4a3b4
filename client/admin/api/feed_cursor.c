/* feed_cursor.c: the functions of include/internal/api/feed_cursor.h. */
#include <internal/api/feed_cursor.h>

#include "client/lib/api/async.h"
#include "client/lib/feed/cursor.h"

/* Returns the client's map if it has the collection, and otherwise NULL. */
static const struct map *map_with(struct kho *client, const char *name,
                                  struct map_collection *ret_collection)
{
    if (!async_usable(client) || !client_has_map(client->core))
        return NULL;
    const struct map *map = &client->core->map;
    int index = map_collection_by_name(map, name);
    if (index < 0)
        return NULL;
    map_collection(map, (uint32_t)index, ret_collection);
    return map;
}

int kho_feed_cursor_at(struct kho *client, const char *collection, uint64_t time_ms,
                       struct kho_feed_cursor *ret_cursor)
{
    struct map_collection found;
    struct cursor cursor = {.parts = 1};
    const struct map *map = map_with(client, collection, &found);
    if (map == NULL)
        return KHO_ENOCOLLECTION;
    if (time_ms != 0)
        (void)cursor_advance(&cursor, map, found.id,
                             (struct position){.partition = map->partitions},
                             version_counter_at(time_ms));
    cursor_encode(&cursor, ret_cursor);
    return 0;
}

uint64_t kho_feed_identity(struct kho *client, const char *collection)
{
    struct map_collection found;
    const struct map *map = map_with(client, collection, &found);
    return map == NULL ? 0
                       : XXH3_64bits_withSeed(map->cluster.bytes, sizeof map->cluster.bytes,
                                              (uint64_t)found.loss_epoch << 32 | found.id);
}
