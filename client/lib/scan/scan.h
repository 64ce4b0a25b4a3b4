/* scan.h: the calls that read all records of a collection, mostly in disk order. */
#ifndef KHO_CLIENT_LIB_SCAN_SCAN_H
#define KHO_CLIENT_LIB_SCAN_SCAN_H

#include "client/lib/base/result.h"

int client_scan_open(struct client *client, const char *collection, size_t memory_max,
                     struct kho_scan **ret_scan);
int client_scan_next(struct client *client, struct kho_scan *scan, uint32_t deadline_ms,
                     void *context, struct kho_now now, kho_call_id *ret_call);
void client_scan_close(struct client *client, struct kho_scan *scan, struct kho_now now);
/* Frees the scans that are still open when the client is destroyed. */
void scans_destroy(struct client *client);

#endif
