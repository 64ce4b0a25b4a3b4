/* scan_stream.h: reads the records of a scan from one shard's log, in disk order. */
#ifndef KHO_CLIENT_SCAN_SCAN_STREAM_H
#define KHO_CLIENT_SCAN_SCAN_STREAM_H

#include "client/scan/scan_internal.h"

void scan_pull_begin(struct kho_scan *scan);
/* The owed records of the next frame, ticked off; there may be none. 1: *ret_records is the
 * caller's; 0: no frame is there, and none will come unless scan_asks(); -ENOMEM: nothing is
 * lost. */
int scan_pull_next(struct client *client, struct kho_scan *scan, struct kho_now now,
                   struct scan_records *ret_records);
/* Forgets what is under way and what came. */
void scan_pull_stop(struct client *client, struct kho_scan *scan);

#endif
