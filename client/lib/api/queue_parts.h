/* queue_parts.h: runs a batch in parts, so that no call exceeds its budget in a host relay.
 *
 * The ticket's request always lists the items that have no result yet, and a *part* is a prefix of
 * them. Whoever ends the ticket therefore handles an ordinary request, and so does the worker's own
 * client after a fallback. parts_finish() then joins those results with the earlier ones.
 *
 * The size of a value is unknown until it has been read. A part of a get therefore has a limit per
 * value. A longer value is *cut off*: the relay reports only its length, and its item stays in the
 * request for a part with a higher limit.
 *
 * Only the thread that has the ticket calls these functions. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_PARTS_H
#define KHO_CLIENT_LIB_API_QUEUE_PARTS_H

#include "client/lib/api/queue_ticket.h"

struct part {
    uint32_t count;         /* its items, which are at least one */
    uint32_t value_len_max; /* for a get */
};

/* Returns the next part of a write. Its keys and values have at most PART_BYTES_MAX bytes. */
struct part part_of_write(const struct ticket *ticket);
/* Returns the next part of a get, whose limits add up to at most PART_BYTES_MAX. `expected_len` is
 * from parts_expected_len(), or 0 before the worker's first get. The more `calls` the worker has in
 * flight, including this one, the closer the limit is to that length. */
struct part part_of_get(const struct ticket *ticket, uint32_t expected_len, uint64_t calls);
/* Returns the length that the next values will probably not exceed. `expected_len` is the previous
 * result or 0, and `response` has at least one record of a get. */
uint32_t parts_expected_len(uint32_t expected_len, const struct kho_completion *response);

/* Returns true if the successful `response` to the ticket's part leaves items without a result. */
bool parts_remain(const struct ticket *ticket, const struct kho_completion *response);
/* Sets `ticket->parts`, unless it is set. Returns false if memory runs out. Nothing can fail after
 * that, so call it before the first of a write's parts is sent. */
bool parts_begin(struct ticket *ticket, const struct kho_heap *heap);
/* Takes over such a response, and removes the items that now have results from the request. */
void parts_advance(struct ticket *ticket, struct kho_completion *response);
/* Turns the final completion of a ticket that has `parts` into that of the whole batch. If the rest
 * has failed as a whole after some items have got results, each of its records gets that error. */
void parts_finish(struct ticket *ticket);

#endif
