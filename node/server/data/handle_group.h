/* handle_group.h: the handler for a LIST with the mode KHO_LIST_GROUP. Its reads complete through
 * handle_list_done(). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_GROUP_H
#define KHO_NODE_SERVER_DATA_HANDLE_GROUP_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

/* Starts listing the keys of one group. `len` must be at least WIRE_LIST_REQUEST. */
enum frame_result handle_group(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum coroutine_result handle_group_run(struct request *request);

/* --- For handle_range.c ----------------------------------------------------------------------- */

/* Restricts request->query to the group, logs the listing, and makes the request a coroutine. The
 * request's body gets the group's name, and `state_bytes` more. Returns false if the request has
 * ended with an error instead. */
bool group_begin(struct request *request, const uint8_t *group, uint32_t group_len,
                 uint32_t state_bytes);
/* Returns the address of those further bytes. */
void *group_state(const struct request *request);
/* Responds with `status`, or if that is 0, with the request's cursor once no read is left. */
enum coroutine_result group_end(struct request *request, int status);

/* Finds the next entry that may belong to the group. Returns false if there is none, and then moves
 * the cursor to the end. */
bool group_next(struct request *request, struct wire_list_entry *ret_entry);
/* Returns true if the listing is brief, and the entry's record is too large for an object's head.
 */
bool group_omits(const struct request *request, const struct wire_list_entry *entry);
/* Starts to read an entry's record. Returns NULL and sets *ret_why if the coroutine must wait. */
struct read_slot *group_read(struct request *request, const struct wire_list_entry *entry,
                             enum coroutine_result *ret_why);
/* Does the same unless the listing omits the entry, and moves the cursor behind it. */
bool group_read_next(struct request *request, const struct wire_list_entry *entry,
                     enum coroutine_result *ret_why);
/* Passes the completed reads to `deliver` in order, unless the page is full. Returns 0, or -ENOMEM
 * if a needed read lacked memory. */
int group_deliver_completed(struct request *request,
                            void (*deliver)(struct request *, const struct read_slot *));

/* Returns true if the record belongs to the listing (R12.7). */
bool group_has(const struct request *request, const struct record *record);
/* Adds such a record, which the slot has read, to the page. */
void group_write_record(struct request *request, const struct read_slot *slot);
/* Adds the entry for a read that has failed. The page then counts as full. */
void group_write_unreadable(struct request *request, const struct read_slot *slot);

#endif
