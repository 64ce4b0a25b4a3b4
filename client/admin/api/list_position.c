/* list_position.c: the function of include/internal/api/list_position.h. */
#include <internal/api/list_position.h>

#include "client/lib/api/async.h"
#include "client/lib/scan/list_cursor.h"

int kho_list_cursor_at(struct kho *client, uint64_t position, struct kho_cursor *ret_cursor)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    if (!client_has_map(client->core))
        return KHO_ENOMAP;

    /* The whole part of the product is the partition, and its fraction is the place within that. */
    unsigned __int128 scaled = (unsigned __int128)position * client->core->map.partitions;
    const struct position at = {(uint32_t)(scaled >> 64), {.high = (uint64_t)scaled}};
    list_cursor_encode((struct list_cursor){.position = at}, ret_cursor);
    return 0;
}
