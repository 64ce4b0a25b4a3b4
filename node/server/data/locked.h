/* locked.h: decides which promises and writes a locked collection allows (R20).
 *
 * A service's write needs the vouchers or the attestations of a quorum, so its lock is enforced
 * when the ballot is promised. An admin's client is trusted to mark its rewrites and to name the
 * record that it replaces, as in a legal hold. Each node judges by its own wall clock. */
#ifndef KHO_NODE_SERVER_DATA_LOCKED_H
#define KHO_NODE_SERVER_DATA_LOCKED_H

#include "node/rpc/access.h"

/* Returns WIRE_PROMISED if the shard may vouch for a new record with this ballot and digest, and
 * otherwise the refusal. `probe` is the key's state. `base` is NULL, or an attested record of the
 * key, which the new one will replace. */
enum wire_refusal locked_judge_promise(struct server *server, struct lock lock,
                                       const struct wire_probe_response *probe,
                                       struct version ballot, const uint8_t *digest,
                                       const struct attestation_subject *base);

/* Checks a located write that is no copy. `kind` is ACCESS_READ if it is attested. `repeats` is
 * true if an admin's client marks it as a stored value. Returns 0, KHO_ELOCKED, KHO_EDENIED or
 * -ENOMEM. */
int locked_check_write(struct conn *conn, struct lock lock, const struct store_entry *entry,
                       enum access_kind kind, bool repeats);

/* Returns true if an entry for this ledger is from before the latest change of a lock in its
 * family. A service must not add it, because it would pass for an erasure from a gap. */
bool locked_entry_is_dated_back(const struct server *server, uint32_t ledger, struct version entry);

/* Returns true if `next` unpins a collection of which this shard has a locked value. It knows only
 * ballots, so it passes over a collection that a restore or a mirror has filled. */
bool locked_records_leave(const struct server *server, const struct map *next);

#endif
