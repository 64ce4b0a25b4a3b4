/* unconfirmed.h: keeps a replica that has restarted from outvoting a write that it has lost
 * (R16.8).
 *
 * A shard cannot tell whether its disk has lost the end of its log, or is an older copy. From its
 * start until a repair has compared it with its peers, it is therefore *unconfirmed*. It still
 * votes, so that a quorum can serve after a power cut. But a quorum that needs its vote also hears
 * the other replicas, unless they are down. tests/model/restarts.c shows why each step is needed.
 */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_UNCONFIRMED_H
#define KHO_CLIENT_LIB_KV_QUORUM_UNCONFIRMED_H

#include "client/lib/kv/state/types.h"

/* Returns true if `votes` has a quorum even without the votes of unconfirmed replicas. */
bool unconfirmed_unneeded(const struct key_op *key_op, replica_mask_t votes);
/* Returns true if a quorum of `votes` must wait for a response from a replica in `missing`. The
 * caller must then ask again after the next response, or after UNCONFIRMED_POLL_NS. */
bool unconfirmed_must_wait(struct key_op *key_op, replica_mask_t votes, replica_mask_t missing,
                           struct kho_now now);

#endif
