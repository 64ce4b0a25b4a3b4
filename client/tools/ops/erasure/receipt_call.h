/* receipt_call.h: blocking wrappers for the asynchronous calls of kho/erasure.h. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_RECEIPT_CALL_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_RECEIPT_CALL_H

#include <kho/erasure.h>

#include "client/tools/ops/cluster/connection.h"

/* The result of a call. It starts zeroed, and may be reused for the next call. */
struct receipt_call {
    /* A copy of the latest receipt, or NULL. A call that returns no receipt leaves it as it is. */
    struct kho_receipt *receipt;
    struct kho_receipt_node *nodes;
    bool updated; /* the latest call has replaced the receipt */
    struct waited_status waited;
};

/* Each of these returns the status of its call. */
int receipt_call_erase(struct connection *connection, const struct kho_erasure *erasure,
                       struct receipt_call *call);
int receipt_call_advance(struct connection *connection, const struct kho_receipt *receipt,
                         unsigned flags, struct receipt_call *call);
void receipt_call_fini(struct receipt_call *call);

/* Receives the result of one kho_erase() call, and returns 0 to continue. `receipt` is borrowed,
 * and may be NULL. If the call had too many keys and will be repeated in smaller parts, `status` is
 * 0. */
typedef int (*receipt_part_cb)(int status, const struct kho_receipt *receipt, void *arg);

/* Erases the items of `erasure`. If there are too many keys for one receipt, it splits the
 * work in two (see `parts` in struct kho_erasure), recursively. Returns 0, or stops at the first
 * nonzero result of `cb` and returns that. */
int receipt_call_erase_parts(struct connection *connection, struct kho_erasure erasure,
                             receipt_part_cb cb, void *arg);

#endif
