/* scan_stream.h: reads the records of a scan from one shard's log, in disk order. */
#ifndef KHO_CLIENT_LIB_SCAN_SCAN_STREAM_H
#define KHO_CLIENT_LIB_SCAN_SCAN_STREAM_H

#include "client/lib/scan/scan_internal.h"

void scan_stream_begin(struct kho_scan *scan);
/* Processes the next buffered frame. Its pending records are stored in *ret_records and marked as
 * returned. Returns 1 if a frame was processed. The caller then owns *ret_records, which may be
 * empty. Returns 0 if no frame is available; more can arrive only if scan_in_flight() is true.
 * Returns -ENOMEM without losing any records. */
int scan_stream_next(struct client *client, struct kho_scan *scan, struct kho_now now,
                     struct scan_records *ret_records);
/* Cancels the request in flight, and frees the received frames. */
void scan_stream_stop(struct client *client, struct kho_scan *scan);

#endif
