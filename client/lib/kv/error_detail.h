/* error_detail.h: the text in a failed record's result that names the nodes to blame. */
#ifndef KHO_CLIENT_LIB_KV_ERROR_DETAIL_H
#define KHO_CLIENT_LIB_KV_ERROR_DETAIL_H

#include "client/lib/kv/state/types.h"

/* Returns kho_result.detail for a key op that is about to end with the error `status`. Its replica
 * ops must not have been detached yet. The text lives as long as the call. Returns NULL if there is
 * nothing to explain or memory runs out. */
const char *key_op_detail(struct client *client, const struct key_op *key_op, int status);

#endif
