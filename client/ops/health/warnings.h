/* warnings.h: finds what deserves attention, but does not change the verdict. It does no I/O. */
#ifndef KHO_CLIENT_OPS_HEALTH_WARNINGS_H
#define KHO_CLIENT_OPS_HEALTH_WARNINGS_H

#include "client/ops/health/snapshot.h"

/* Adds the warnings to snapshot->warnings, most urgent first. */
void warnings_add(struct snapshot *snapshot);

#endif
