/* list_order.c: keeps the first keys of a range in a sorted array (list_order.h). A new key is
 * inserted at its place, and displaces the last one if the array is full. */
#include "client/lib/scan/list_order.h"

static int bound_check(const void *key, size_t len)
{
    if (len > KHO_KEY_MAX)
        return KHO_EKEYSIZE;
    return len > 0 && key == NULL ? -EINVAL : 0;
}

int list_order_create(struct client *client, const struct kho_range *range, size_t limit,
                      struct list_order **ret_order)
{
    int rc = bound_check(range->start, range->start_len);
    if (rc == 0)
        rc = bound_check(range->end, range->end_len);
    if (rc == 0)
        rc = bound_check(range->after, range->after_len);
    if (rc != 0)
        return rc;

    limit = kho_min(limit, LIST_ORDER_LIMIT_MAX);
    struct list_order *order =
        client_allocate_zeroed(client, sizeof *order + limit * sizeof(struct order_key *));
    if (order == NULL)
        return -ENOMEM;

    order->limit = (uint32_t)limit;
    order->range.sort = range->reverse != 0 ? KEY_SORT_DESCENDING : KEY_SORT_ASCENDING;
    key_bound_set(&order->range.start, range->start, range->start_len);
    key_bound_set(&order->range.end, range->end, range->end_len);
    if (range->after_len > 0 &&
        key_range_place(&order->range, range->after, range->after_len) != KEY_BEFORE)
        key_range_pass(&order->range, range->after, range->after_len);
    *ret_order = order;
    return 0;
}

static void order_clear(struct client *client, struct list_order *order)
{
    while (order->count > 0)
        client_release(client, order->keys[--order->count]);
    order->truncated = false;
}

void list_order_destroy(struct client *client, struct list_order *order)
{
    if (order != NULL)
        order_clear(client, order);
    client_release(client, order);
}

bool list_order_offer(struct client *client, struct list_order *order, const struct record *record,
                      struct position position)
{
    if (key_range_place(&order->range, record->key, record->key_len) != KEY_WITHIN)
        return true;

    /* Find the key's place by binary search. A retry may offer a key that is already selected. */
    uint32_t at = 0;
    for (uint32_t to = order->count; at < to;) {
        uint32_t middle = at + (to - at) / 2;
        const struct order_key *other = order->keys[middle];
        int side = key_range_compare(&order->range, record->key, record->key_len, other->bytes,
                                     other->len);
        if (side == 0)
            return true;
        if (side < 0)
            to = middle;
        else
            at = middle + 1;
    }

    /* A full selection must leave out a key: either this one or its last. */
    order->truncated |= order->count == order->limit;
    if (at == order->limit)
        return true;

    struct order_key *key = client_allocate(client, sizeof *key + record->key_len);
    if (key == NULL)
        return false;
    *key = (struct order_key){position, record->raw_len, record->key_len};
    memcpy(key->bytes, record->key, record->key_len);

    if (order->count == order->limit)
        client_release(client, order->keys[--order->count]);
    memmove(&order->keys[at + 1], &order->keys[at],
            (order->count++ - at) * sizeof(struct order_key *));
    order->keys[at] = key;
    return true;
}

void list_order_advance(struct client *client, struct list_order *order, uint32_t count)
{
    KHO_ASSERT(count > 0 && count <= order->count);
    const struct order_key *last = order->keys[count - 1];
    key_range_pass(&order->range, last->bytes, last->len);
    order_clear(client, order);
}
