/* policy.h: changes the security section of the cluster map: grants, limits, auditors, revocations
 * and lost data directories. ops/cluster/rules.h reads that section.
 *
 * A change that the map already contains succeeds, so an interrupted command can be run again. The
 * exception is the removal of a grant or an auditor that does not exist. It fails with
 * KHO_ENOTFOUND, because a mistyped name must not look as if access had been removed. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_POLICY_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_POLICY_H

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/cluster/rules.h"

/* The error message, with its remedy, for a command that needs a signed map but has none. */
#define POLICY_NOT_SECURED                                                                         \
    "the cluster is not secured; only 'kho cluster init' with --certs creates a secured cluster"

enum { POLICY_RIGHTS = 5 };
extern const struct policy_right {
    const char *name;
    uint32_t right;
} policy_rights[POLICY_RIGHTS];
/* Parses a list such as "read,write". Returns false if it is invalid. */
bool policy_parse_rights(const char *text, uint32_t *ret_rights);
/* Formats such a list. */
const char *policy_rights_text(uint32_t granted, struct small_text *text);

/* Returns the static error message, with its remedy, for a map that has no room for a grant. */
const char *policy_room_advice(bool rebalancing);

/* Returns a view of the client's map, which is valid until the event loop runs again. */
struct kho_map policy_map(const struct connection *connection);
/* Commits a change; the caller has called connection_refresh(). On success, *ret_changed says
 * whether that took a new epoch. Returns 0, KHO_ENOTFOUND or an error of kho_security_change().
 * If the change lists an auditor, it also creates kho.health. */
int policy_commit(struct connection *connection, struct kho_security_change change,
                  bool *ret_changed, struct ops_error *error);
/* Like policy_commit(), for a grant or its removal. It stores the collection's id in the change. */
int policy_commit_grant(struct connection *connection, struct kho_security_change *change,
                        const char *collection, bool *ret_changed, struct ops_error *error);

#endif
