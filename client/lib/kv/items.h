/* items.h: the caller's items, from which a call's key ops are made. */
#ifndef KHO_CLIENT_LIB_KV_ITEMS_H
#define KHO_CLIENT_LIB_KV_ITEMS_H

#include "client/lib/kv/state/types.h"

/* Checks the arguments of client_records(), except the tokens. Returns 0 and stores the total size
 * of the keys and values in *ret_bytes, or returns the error that client_records() would. */
int items_check(enum client_verb verb, const char *collection, const struct kho_item *items,
                size_t count, uint64_t *ret_bytes);
/* Initialises one key op from an item, whose key and value it copies. Returns 0 or KHO_ETOKEN.
 * If an item of a get has a `value_len` but no `value`, that length is a limit. A longer value is
 * never held in memory. The get then fails with KHO_EVALUESIZE and reports the value's length, even
 * if only a lagging replica has that value. */
int items_set(struct client *client, struct kv_call *call, uint32_t index,
              const struct kho_item *from);
/* Returns true if the call is an unfinished copy that the option copy_into_live forbids now. */
bool items_copy_is_late(const struct client *client, const struct kv_call *call,
                        const struct map_collection *collection);
/* Checks that the collection can do what the call's items ask for. Returns 0,
 * KHO_ENOEXPIRY, KHO_EOBJECTS, KHO_EHELD or KHO_ECOLLECTIONGONE. */
int items_check_collection(const struct client *client, const struct kv_call *call,
                           const struct map_collection *collection);

#endif
