/* list_position.h: lets kho's own programs begin a listing anywhere in a collection. */
#ifndef KHO_INTERNAL_API_LIST_POSITION_H
#define KHO_INTERNAL_API_LIST_POSITION_H

#include <kho/kho.h>

/* Makes a cursor for kho_list() that skips about `position` / 2^64 of any collection's records. It
 * uses the client's map, and contacts no node. Returns 0, KHO_ECLOSED or KHO_ENOMAP. */
KHO_API int kho_list_cursor_at(struct kho *client, uint64_t position,
                               struct kho_cursor *ret_cursor);

#endif
