/* queue_order.c: the table of the keys that wait in a line (queue_order.h).
 *
 * Besides its keys, a write sets a mark for "some key" of its collection. An erasure of groups,
 * whose keys are unknown, looks for that mark, and sets one for "every key", which all writes look
 * for.
 *
 * The table uses linear probing. An entry is *stale* once its ticket and all earlier ones have
 * left. It then has no effect, and is dropped when the table is rebuilt. */
#include "client/lib/api/queue_order.h"

#include <errno.h>

#include <internal/base/hash.h>
#include <internal/base/mutation.h>
#include <internal/proto/key.h>

#include "client/lib/io/os.h"

struct order_entry {
    uint64_t hash;
    uint64_t serial; /* of the latest ticket that has this hash; 0 if the entry is unused */
};

enum { CAPACITY_MIN = 64, MARKS_MAX = 2 };

/* The seeds with which a collection's name is hashed. */
enum collection_mark { MARK_SOME_KEY, MARK_EVERY_KEY };

void line_order_init(struct line_order *order)
{
    *order = (struct line_order){0};
    queue_init(&order->tickets);
}

void line_order_trim(struct line_order *order, const struct kho_heap *heap)
{
    if (order->entries == NULL || !queue_empty(&order->tickets))
        return;
    os_release(heap, order->entries);
    order->entries = NULL;
    order->capacity = order->used = 0;
}

/* --- The table -------------------------------------------------------------------------------- */

/* Returns the entry with this hash, or else the unused one that would get it. */
static struct order_entry *table_find(const struct line_order *order, uint64_t hash)
{
    /* The address serves as a seed, so that no choice of keys crowds one part of every table. */
    uint64_t seed = hash ^ (uintptr_t)order;
    for (size_t at = kho_splitmix(&seed);; at++) {
        struct order_entry *entry = &order->entries[at & (order->capacity - 1)];
        if (entry->serial == 0 || entry->hash == hash)
            return entry;
    }
}

static void table_set(struct line_order *order, uint64_t hash, uint64_t serial)
{
    struct order_entry *entry = table_find(order, hash);
    order->used += entry->serial == 0;
    *entry = (struct order_entry){.hash = hash, .serial = serial};
}

/* Ensures that at most three quarters of the table are in use after `count` more entries. Returns 0
 * or -ENOMEM. */
static int table_reserve(struct line_order *order, const struct kho_heap *heap, size_t count)
{
    struct order_entry *old = order->entries;
    size_t old_capacity = order->capacity, capacity = CAPACITY_MIN;
    if (order->used + count <= old_capacity / 4 * 3)
        return 0;

    for (size_t i = 0; i < old_capacity; i++)
        count += !line_order_has_passed(order, old[i].serial);
    while (capacity < 2 * count)
        capacity *= 2;
    struct order_entry *entries = os_allocate_zeroed(heap, capacity * sizeof *entries);
    if (entries == NULL)
        return -ENOMEM;

    order->entries = entries;
    order->capacity = capacity;
    order->used = 0;
    for (size_t i = 0; i < old_capacity; i++)
        if (!line_order_has_passed(order, old[i].serial) && !KHO_MUTATION(waiting_keys_forgotten))
            table_set(order, old[i].hash, old[i].serial);
    os_release(heap, old);
    return 0;
}

/* --- Requests --------------------------------------------------------------------------------- */

static bool is_write(const struct kho_request *request)
{
    return request->operation == KHO_OP_PUT || request->operation == KHO_OP_APPEND ||
           ticket_deletes(request);
}

static bool has_unknown_keys(const struct kho_request *request)
{
    return request->operation == KHO_OP_ERASE_GROUPS;
}

static uint64_t mark_hash(const struct kho_request *request, enum collection_mark mark)
{
    return XXH3_64bits_withSeed(request->collection, strlen(request->collection), mark);
}

/* An erasure names an object, but not its records, so those count under the object's name. */
static uint64_t item_hash(const struct kho_request *request, const struct kho_item *item,
                          uint64_t collection)
{
    bool of_object = (request->flags & REQUEST_OBJECT_RECORDS) != 0;
    size_t len = of_object ? object_key_name_len(item->key, item->key_len) : item->key_len;
    return XXH3_64bits_withSeed(item->key, len, collection);
}

int line_order_add(struct line_order *order, const struct kho_heap *heap, struct ticket *ticket,
                   const struct kho_request *request)
{
    if (!is_write(request))
        return 0;
    int error = table_reserve(order, heap, request->count + MARKS_MAX);
    if (error != 0)
        return error;

    ticket->serial = ++order->serial;
    queue_push(&order->tickets, &ticket->order_link);

    uint64_t collection = mark_hash(request, MARK_SOME_KEY);
    table_set(order, collection, ticket->serial);
    if (has_unknown_keys(request))
        table_set(order, mark_hash(request, MARK_EVERY_KEY), ticket->serial);

    /* An append may have no key yet. */
    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        if (item->key_len > 0)
            table_set(order, item_hash(request, item, collection), ticket->serial);
    }
    return 0;
}

uint64_t line_order_predecessor(const struct line_order *order, const struct kho_request *request)
{
    if (request->operation == KHO_OP_FLUSH)
        return order->serial;
    if (queue_empty(&order->tickets) || !is_write(request))
        return 0;

    uint64_t collection = mark_hash(request, MARK_SOME_KEY);
    if (has_unknown_keys(request))
        return table_find(order, collection)->serial;

    uint64_t serial = table_find(order, mark_hash(request, MARK_EVERY_KEY))->serial;
    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        if (item->key_len > 0)
            serial =
                kho_max(serial, table_find(order, item_hash(request, item, collection))->serial);
    }
    return serial;
}

bool line_order_has_passed(const struct line_order *order, uint64_t serial)
{
    return queue_empty(&order->tickets) ||
           KHO_CONTAINER_OF(order->tickets.next, struct ticket, order_link)->serial > serial;
}
