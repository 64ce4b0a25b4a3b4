/* scan_plan.h: chooses the partitions that a scan reads next, and their source. */
#ifndef KHO_CLIENT_LIB_SCAN_SCAN_PLAN_H
#define KHO_CLIENT_LIB_SCAN_SCAN_PLAN_H

#include "client/lib/scan/scan_internal.h"

/* Either advances the scan to SCAN_INDEX or SCAN_DONE, or queries a shard whose log it could read.
 * If the scan is still in SCAN_PLAN after the response, call it again. Returns 0 or -ENOMEM. */
int scan_plan(struct client *client, struct kho_scan *scan, struct kho_now now);

#endif
