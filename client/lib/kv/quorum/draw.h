/* draw.h: chooses the version of a key op's next ballot. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_DRAW_H
#define KHO_CLIENT_LIB_KV_QUORUM_DRAW_H

#include "client/lib/kv/state/proposer.h"

/* Returns the latest time that the clocks of a quorum have reached, or 0 if too few replicas have
 * reported their time recently. One wrong clock cannot move it in either direction (R15.7). */
uint64_t draw_node_time(const struct client *client, const struct key_op *key_op,
                        struct kho_now now);
/* Returns the nodes' time for draw_ballot(), or 0 if the replicas must first be asked for it. */
uint64_t draw_time(const struct client *client, const struct key_op *key_op, struct kho_now now);
/* Returns true if the reported clocks disagree, and another replica may soon decide between them.
 * It is a better judge than the client, which may run on the machine with the wrong clock. */
bool draw_awaits_clock(const struct key_op *key_op, struct kho_now now);
/* Sets the ballot's version, which is above all that the key op has heard of. Its writer id is
 * KHO_WRITER_UNPREPARED if it needs no promises (R8.10). */
void draw_ballot(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                 struct kho_now now);
/* Returns true if the nodes' time shows that the ballot is older than KHO_BALLOT_AGE_MAX_MS. That
 * can happen after the client's host was suspended, because its monotonic clock then stops. A
 * record with such a ballot would look old, and its retention period would end too early. */
bool draw_is_outdated(const struct client *client, const struct key_op *key_op, struct kho_now now);

/* Notes a replica's ballot counter, so that the next ballot exceeds it. A counter ahead of all
 * known clocks shows that a logical clock has advanced, so the client relays the clocks (R15). */
void draw_note_counter(struct client *client, struct key_op *key_op, uint64_t counter,
                       struct kho_now now);
/* Updates the replica's bit in `far_replicas`. The bit is set if `counter`, which the replica
 * reported, is so high that nodes would refuse an attested ballot above it (R11.7). */
void draw_note_reach(const struct client *client, struct replica_op *replica_op, uint64_t counter,
                     struct kho_now now);
/* Handles a ballot that is too far ahead for a replica whose wall clock shows `wall_ms`. Returns
 * true if that replica may accept a later ballot. */
bool draw_note_too_far(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                       struct kho_now now);
/* Notes that the ballot is lost. A higher promise, such as a feed's fence, can overtake a slow
 * ballot. The next one is then drawn ahead of the clock by twice the time that this one took,
 * within the bound of congestion_window_next_lead_ns().
 *
 * While the logical clocks are ahead of the wall clocks, an erasure's fence is at the current
 * logical time (R15.4), and can overtake even a fast ballot. Repeated losses then double
 * `ahead_ms`. */
void draw_note_loss(const struct client *client, struct key_op *key_op, struct kho_now now);

#endif
