/* list_order.h: selects the keys of one page of a group's listing in key order.
 *
 * The replicas list the range bit by bit, or if damage prevents that, the whole group. The
 * selection keeps the first keys that are offered, so its memory depends on the page's limit and
 * not on the group. */
#ifndef KHO_CLIENT_LIB_SCAN_LIST_ORDER_H
#define KHO_CLIENT_LIB_SCAN_LIST_ORDER_H

#include "client/lib/reconcile/list_merge.h"

#define LIST_ORDER_LIMIT_MAX 4096u

struct order_key {
    struct position position;
    uint32_t value_len;
    uint16_t len;
    uint8_t bytes[];
};

struct list_order {
    struct key_range range; /* the part of the caller's range that has yet to be offered */
    bool truncated;         /* the range has more keys than were selected */
    uint32_t limit, count;
    struct order_key *keys[]; /* the selected keys, in the order of the listing */
};

/* Creates an empty selection of at most `limit` keys, or LIST_ORDER_LIMIT_MAX if that is less. It
 * copies the range. Returns 0, -EINVAL, KHO_EKEYSIZE or -ENOMEM. */
int list_order_create(struct client *client, const struct kho_range *range, size_t limit,
                      struct list_order **ret_order);
/* NULL is allowed. */
void list_order_destroy(struct client *client, struct list_order *order);
/* Selects the record's key if it is among the first of the range so far. The record needs no value,
 * and may be offered more than once. Returns false if memory runs out. */
bool list_order_offer(struct client *client, struct list_order *order, const struct record *record,
                      struct position position);
/* Empties the selection, and moves the range past its first `count` keys (at least 1). */
void list_order_advance(struct client *client, struct list_order *order, uint32_t count);

#endif
