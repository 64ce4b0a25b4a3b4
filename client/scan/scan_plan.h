/* scan_plan.h: chooses the partitions that a scan reads next, and their source. */
#ifndef KHO_CLIENT_SCAN_SCAN_PLAN_H
#define KHO_CLIENT_SCAN_SCAN_PLAN_H

#include "client/scan/scan_internal.h"

/* Moves the scan on to SCAN_ENTER or SCAN_DONE, or asks a source, after whose answer
 * it has moved on or is to be planned again. 0, or -ENOMEM. */
int scan_plan(struct client *client, struct kho_scan *scan, struct kho_now now);

#endif
