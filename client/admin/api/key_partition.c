/* key_partition.c: the function of include/internal/api/key_partition.h. */
#include <errno.h>

#include <internal/api/key_partition.h>

#include "client/lib/api/async.h"

int kho_key_partition(struct kho *client, uint32_t collection, const void *key, size_t key_len)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    if (!client_has_map(client->core))
        return KHO_ENOMAP;
    if (map_collection_by_id(&client->core->map, collection) < 0)
        return KHO_ENOCOLLECTION;
    if (key_len > KHO_KEY_MAX)
        return -EINVAL;

    const struct key_scheme scheme = map_key_scheme(&client->core->map, collection);
    return (int)key_locate(&scheme, key, key_len, &(struct key_hash){0});
}
