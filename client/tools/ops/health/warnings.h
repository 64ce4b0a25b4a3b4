/* warnings.h: finds the lapses, and what only deserves attention. It does no I/O. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_WARNINGS_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_WARNINGS_H

#include "client/tools/ops/health/snapshot.h"

/* Adds both to snapshot->warnings, most urgent first. */
void warnings_add(struct snapshot *snapshot);

#endif
