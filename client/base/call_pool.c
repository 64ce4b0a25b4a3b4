/* spare.c: blocks that are kept (spare.h). The one that came back last goes out first, since the
 * processor's cache may have it still; the oldest makes room, so that sizes which nobody asks for
 * any more don't stay. Where the heap has no memory it gets all that is kept, and is asked again.
 */
#include "client/base/call_pool.h"

#include "client/base/context.h"

static bool worth_keeping(size_t bytes)
{
    return bytes >= SPARE_BYTES_MIN && bytes <= SPARE_BYTES_MAX;
}

static struct spare spares_remove(struct spares *spares, unsigned i)
{
    KHO_ASSERT(i < spares->count);
    struct spare spare = spares->kept[i];
    spares->count--;
    memmove(&spares->kept[i], &spares->kept[i + 1], (spares->count - i) * sizeof spare);
    return spare;
}

struct spare spare_take(struct client *client, size_t bytes)
{
    struct spares *spares = &client->spares;
    bytes = kho_max(bytes, SPARE_BYTES_SMALL);
    if (bytes == SPARE_BYTES_SMALL && spares->small_count > 0)
        return (struct spare){.block = spares->small[--spares->small_count], .bytes = bytes};
    if (worth_keeping(bytes)) {
        for (unsigned i = spares->count; i-- > 0;)
            if (spares->kept[i].bytes >= bytes && spares->kept[i].bytes / 2 <= bytes)
                return spares_remove(spares, i);
        bytes = kho_round_up(bytes, SPARE_BYTES_MIN / 2); /* the next may be a little longer */
    }
    void *block = client_allocate(client, bytes);
    if (block == NULL && spares->count > 0) {
        spares_free(client);
        block = client_allocate(client, bytes);
    }
    return (struct spare){.block = block, .bytes = bytes};
}

void spare_give(struct client *client, struct spare spare)
{
    struct spares *spares = &client->spares;
    if (spare.bytes == SPARE_BYTES_SMALL && spares->small_count < SPARES_SMALL_MAX) {
        spares->small[spares->small_count++] = spare.block;
        return;
    }
    if (!worth_keeping(spare.bytes)) {
        client_release(client, spare.block);
        return;
    }
    if (spares->count == SPARES_MAX)
        client_release(client, spares_remove(spares, 0).block);
    spares->kept[spares->count++] = spare;
}

void spares_free(struct client *client)
{
    while (client->spares.small_count > 0)
        client_release(client, client->spares.small[--client->spares.small_count]);
    while (client->spares.count > 0)
        client_release(client, spares_remove(&client->spares, 0).block);
}
