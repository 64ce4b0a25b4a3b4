/* queue_order.c: the filter of the keys that wait in a line (queue_order.h).
 *
 * Besides its keys, a write sets a mark for "some key" of its collection. An erasure of groups,
 * whose keys are unknown, looks for that mark, and sets one for "every key", which all writes look
 * for. */
#include "client/lib/api/queue_order.h"

#include <errno.h>

#include <internal/base/hash.h>
#include <internal/proto/key.h>

#include "client/lib/io/os.h"

/* With 1,000 waiting keys, about 1 in 450 other keys matches. The filter takes 128 KiB. */
enum { CELL_BITS = 14, CELLS = 1 << CELL_BITS, CELLS_PER_HASH = 4 };

/* The seeds with which a collection's name is hashed. */
enum collection_mark { MARK_SOME_KEY, MARK_EVERY_KEY };

void line_order_init(struct line_order *order)
{
    *order = (struct line_order){0};
    queue_init(&order->tickets);
}

void line_order_fini(struct line_order *order, const struct kho_heap *heap)
{
    os_release(heap, order->cells);
}

static void filter_set(struct line_order *order, uint64_t hash)
{
    for (int i = 0; i < CELLS_PER_HASH; i++, hash >>= CELL_BITS)
        order->cells[hash % CELLS] = order->serial;
}

/* Returns at least the serial number of the latest ticket that has set this hash. */
static uint64_t filter_get(const struct line_order *order, uint64_t hash)
{
    uint64_t serial = UINT64_MAX;
    for (int i = 0; i < CELLS_PER_HASH; i++, hash >>= CELL_BITS)
        serial = kho_min(serial, order->cells[hash % CELLS]);
    return serial;
}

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
    return hash_wide64_seeded(request->collection, strlen(request->collection), mark);
}

/* An erasure names an object, but not its records, so those count under the object's name. */
static uint64_t item_hash(const struct kho_request *request, const struct kho_item *item,
                          uint64_t collection)
{
    bool of_object = (request->flags & REQUEST_OBJECT_RECORDS) != 0;
    size_t len = of_object ? object_key_name_len(item->key, item->key_len) : item->key_len;
    return hash_wide64_seeded(item->key, len, collection);
}

int line_order_add(struct line_order *order, const struct kho_heap *heap, struct ticket *ticket,
                   const struct kho_request *request)
{
    if (!is_write(request))
        return 0;
    if (order->cells == NULL)
        order->cells = os_allocate_zeroed(heap, CELLS * sizeof *order->cells);
    if (order->cells == NULL)
        return -ENOMEM;

    ticket->serial = ++order->serial;
    queue_push(&order->tickets, &ticket->order_link);

    uint64_t collection = mark_hash(request, MARK_SOME_KEY);
    filter_set(order, collection);
    if (has_unknown_keys(request))
        filter_set(order, mark_hash(request, MARK_EVERY_KEY));

    /* An append may have no key yet. */
    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        if (item->key_len > 0)
            filter_set(order, item_hash(request, item, collection));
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
        return filter_get(order, collection);

    uint64_t serial = filter_get(order, mark_hash(request, MARK_EVERY_KEY));
    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        if (item->key_len > 0)
            serial = kho_max(serial, filter_get(order, item_hash(request, item, collection)));
    }
    return serial;
}

bool line_order_has_passed(const struct line_order *order, uint64_t serial)
{
    return queue_empty(&order->tickets) ||
           KHO_CONTAINER_OF(order->tickets.next, struct ticket, order_link)->serial > serial;
}
