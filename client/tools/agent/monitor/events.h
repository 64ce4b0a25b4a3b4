/* events.h: the recent events of a cluster, which are the differences between consecutive
 * snapshots. node/doc/monitoring.md lists their codes. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_EVENTS_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_EVENTS_H

#include <jansson.h>

#include "client/tools/ops/health/snapshot.h"

enum { EVENTS_MAX = 100 };

/* Logs what has changed between two snapshots, and inserts it at the front of the array `events`,
 * which is the member "events" of /status.json. `before` is NULL for the first snapshot. */
void events_add(json_t *events, const struct snapshot *before, const struct snapshot *after);

#endif
