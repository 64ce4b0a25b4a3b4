/* key_scan.h: scans and feeds for a job that needs only the keys and the headers of records.
 *
 * Small records are still read in disk order and with their values, because that is the fastest way
 * to their keys. The other results have no `value`, so the nodes read no large one. The job needs
 * the same rights as for a scan with values. */
#ifndef KHO_INTERNAL_API_KEY_SCAN_H
#define KHO_INTERNAL_API_KEY_SCAN_H

#include <kho/feed.h>

/* As a feed's option headers_only, this is like 1, but the option disk_order still applies. */
enum { FEED_KEY_SCAN = 1 << 29 };

/* Opens such a scan, like kho_scan_open(). */
KHO_API int kho_key_scan_open(struct kho *client, const char *collection, size_t memory_max,
                              struct kho_scan **ret_scan);

#endif
