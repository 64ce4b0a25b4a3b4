/* locked.h: what a write does in a locked collection (R20).
 *
 * If the promises report a value, the write reads it, as for a false condition (R8.5). While that
 * record is locked, the write proposes nothing. Otherwise the record becomes its base. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_LOCKED_H
#define KHO_CLIENT_LIB_KV_QUORUM_LOCKED_H

#include "client/lib/kv/state/proposer.h"

enum locked_verdict {
    LOCKED_ALLOWED,
    LOCKED_REPEATED, /* the key already has the caller's record, so the put has nothing to do */
    LOCKED_REFUSED
};

/* Returns true if the ballot that is about to begin needs vouchers. */
bool locked_needs_vouchers(const struct client *client, const struct key_op *key_op);
/* Returns true if a lock could forbid the caller's write. */
bool locked_applies(const struct client *client, const struct key_op *key_op);
/* Compares the caller's write with the chosen record that the key op holds. */
enum locked_verdict locked_judge(const struct client *client, const struct key_op *key_op,
                                 struct kho_now now);
/* Returns true if that record's lock has ended, but the nodes need its attestation to see that,
 * because its ballot is later than its origin. */
bool locked_needs_attestation(const struct client *client, const struct key_op *key_op,
                              struct kho_now now);

#endif
