/* advice.h: adapts the advice of a snapshot to the user, so that its commands work as pasted. */
#ifndef KHO_CLIENT_CLI_HEALTH_ADVICE_H
#define KHO_CLIENT_CLI_HEALTH_ADVICE_H

#include <internal/program/args.h>

#include "client/ops/cluster/target.h"
#include "client/ops/health/snapshot.h"

/* Rewrites the advice of every finding. Call it once per snapshot.
 *
 * - A command that connects to the cluster gets the options with which the user has selected it.
 *   That includes a command that the text quotes after the word "run".
 * - The directories of the user's certificate and of its CA replace their placeholders.
 * - If the playbooks have written the user's kho.conf, a playbook replaces the manual steps. */
void advice_adapt(struct snapshot *snapshot, const struct args *args, const struct target *target);

#endif
