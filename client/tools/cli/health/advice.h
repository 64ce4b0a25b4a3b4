/* advice.h: adapts the advice of a snapshot to the user, so that its commands work as pasted. */
#ifndef KHO_CLIENT_TOOLS_CLI_HEALTH_ADVICE_H
#define KHO_CLIENT_TOOLS_CLI_HEALTH_ADVICE_H

#include <internal/program/args.h>

#include "client/tools/ops/cluster/target.h"
#include "client/tools/ops/health/snapshot.h"

/* Describes the user of this command. The caller calls finding_reader_fini(). */
struct finding_reader advice_reader(const struct args *args, const struct target *target);

#endif
