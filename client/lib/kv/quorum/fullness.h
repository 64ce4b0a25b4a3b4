/* fullness.h: keeps new data from all replicas of a key while one of them is full (R4).
 *
 * Replicas fill up at different moments. If each merely refused puts, the others would go on
 * storing them. The full one could then neither be repaired, nor take part in a rewrite, so a
 * further failure would make those records unreadable. A replica therefore says with its promise
 * that it is full, and the put then fails without being proposed. Only the puts that are under way
 * at that moment still need the full replica's reserve.
 *
 * A full disk stops puts and placeholders. A full index stops every write that adds a key, which
 * includes the tombstone of an unknown one. Nothing stops an erasure. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_FULLNESS_H
#define KHO_CLIENT_LIB_KV_QUORUM_FULLNESS_H

#include "client/lib/kv/state/proposer.h"

/* Returns true if the key op's write could be stopped, and a replica was full when it was last
 * heard. The ballot must then collect promises, and should wait for the response of that replica.
 */
bool fullness_is_suspected(const struct key_op *key_op);
/* Records the enum wire_fullness in a replica's response to a PREPARE. */
void fullness_note(struct replica_op *replica_op, uint8_t fullness);
/* Returns true if a plain delete has succeeded without its tombstone, for which an index lacks
 * room. All replicas must have promised, and lack the key. A quorum would not do, because another
 * replica may have a put in doubt, which a later read would then complete. */
bool fullness_makes_delete_needless(const struct key_op *key_op);
/* Returns true if a ballot that has its promises must not be proposed. It then sets the errors of
 * the key op and of the full replicas. */
bool fullness_forbids_proposal(struct client *client, struct key_op *key_op);
/* Returns true if a service's rewrite has failed for lack of room, and may be repeated with
 * attestations. Nodes open their reserves only to those, because anyone can claim a rewrite. */
bool fullness_needs_attestations(const struct client *client, const struct key_op *key_op);

#endif
