/* omission.h: finds out whether a complete copy lacks records that its source has.
 *
 * The target's ledger keeps a record out of the copy if an entry covers it. Normally the source
 * has deleted such a record too. If it has not, the entry is forged, or only the target has it. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_OMISSION_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_OMISSION_H

#include "client/tools/ops/mirror/session.h"

/* If the state's `omitting_id` names the copy, counts the omitted records into track->omitted. It
 * clears that id if there are none, and otherwise reports the mirror as incomplete. A count lists
 * the source's keys, so it is repeated only now and then. Returns 0 or an error of either cluster.
 */
int omission_check(struct track *track);
/* Returns true if an admin has accepted a loss in the collection `id`. No feed sends those records
 * to a copy again. */
bool omission_has_loss(const struct connection *connection, uint32_t id);

#endif
