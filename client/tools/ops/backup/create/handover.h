/* handover.h: lets a backup directory pass from one cluster to another.
 *
 * A directory belongs to the cluster that has written its latest policy, the *owner*. Another
 * cluster gets it only if the owner is fenced or declared lost. The new cluster may lack erasures
 * that its predecessors have saved, so each backup looks for those until one finds none. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_HANDOVER_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_HANDOVER_H

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/policy/document.h"

/* Returns 0 if the remote's cluster, which has `policy`, is the owner or may become it. Unless
 * it is the owner, this asks the owner, and fails with OPS_EFOREIGN if that is in service. An owner
 * that shows no fence counts as lost only with `is_lost`, or if a promotion has declared that since
 * the owner's last point. The caller holds CATALOG_RULES. */
int handover_check(const struct catalog *catalog, struct remote *remote,
                   const struct kho_policy *policy, bool is_lost, struct ops_error *error);

/* If the cluster is not the owner yet, this durably notes that its erasures must be checked. Call
 * it before the cluster's first point. Returns 0 or -errno. */
int handover_begin(const struct catalog *catalog, const uint8_t cluster[16],
                   struct ops_error *error);

/* Compares the saved ledgers with the cluster's, if that is due. Returns "", or a static text that
 * says what is wrong. In that case it tells the observer the remedy, and the check stays due. */
const char *handover_check_erasures(const char *dir, const struct keyring *keyring,
                                    struct connection *connection,
                                    const struct ops_observer *observer);

#endif
