/* catch_up.h: the read and rewrite that bring an applied write to the replicas that lack it. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_CATCH_UP_H
#define KHO_CLIENT_LIB_KV_QUORUM_CATCH_UP_H

#include "client/lib/kv/state/types.h"

enum catch_up_outcome {
    CATCH_UP_COMPLETE, /* every replica has the write's version or a higher one */
    CATCH_UP_WAITING,  /* check again after the next response */
    CATCH_UP_LAGGING,  /* all replicas have responded, and some need a rewrite */
    CATCH_UP_FAILED    /* a replica cannot respond, or none has the write any more */
};

/* Returns true if a replica lacks the applied write, and none is known to refuse a rewrite. */
bool catch_up_can_help(const struct key_op *key_op);
/* Probes all replicas for the read of a catch-up, and sets `acks` to those that have the write. For
 * an erasure, the outcome ignores the replicas that cannot respond. */
enum catch_up_outcome catch_up_check(struct client *client, struct key_op *key_op,
                                     struct kho_now now);

#endif
