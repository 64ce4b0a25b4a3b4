/* queue_order.h: keeps the writes of a key in order between the two lines of a queue.
 *
 * A delete that passed a waiting put of its key would let the record come back. A put that passed a
 * waiting delete would be lost. A request therefore gets no room until the earlier writes of its
 * keys in the other line have been accepted, or have ended.
 *
 * The queue does not copy a waiting request, so each line has a table of 64-bit hashes instead. It
 * maps each waiting key to the serial number of the latest request that writes it, and takes up to
 * 64 bytes per key. A collision only makes a request wait.
 *
 * The caller holds the queue's lock. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_ORDER_H
#define KHO_CLIENT_LIB_API_QUEUE_ORDER_H

#include "client/lib/api/queue_ticket.h"

/* The requests of one line that have had to wait, and have neither been accepted nor ended. */
struct line_order {
    struct queue tickets;        /* oldest first; a ticket leaves by removing its `order_link` */
    uint64_t serial;             /* the number of the latest one; the first has 1 */
    struct order_entry *entries; /* the table, or NULL */
    size_t capacity, used;       /* its entries, which are 0 or a power of two, and those in use */
};

void line_order_init(struct line_order *order);
/* Frees the table if no ticket is left. Call it before the struct is discarded too. */
void line_order_trim(struct line_order *order, const struct kho_heap *heap);

/* Adds the ticket of a checked request that must wait. Returns 0 or -ENOMEM. */
int line_order_add(struct line_order *order, const struct kho_heap *heap, struct ticket *ticket,
                   const struct kho_request *request);
/* Returns the serial number of the latest ticket that a checked request of the other line must not
 * pass, or 0. An erasure of groups counts as a write of all keys of its collection. A
 * flush passes nothing, and a read everything. */
uint64_t line_order_predecessor(const struct line_order *order, const struct kho_request *request);
/* Returns true if all tickets up to this serial number have left. */
bool line_order_has_passed(const struct line_order *order, uint64_t serial);

#endif
