/* scan.h: the calls that read all records of a collection, mostly in disk order. */
#ifndef KHO_CLIENT_LIB_SCAN_SCAN_H
#define KHO_CLIENT_LIB_SCAN_SCAN_H

#include "client/lib/base/label.h"
#include "client/lib/base/result.h"

/* The log is read only if the average record is smaller than this many bytes, because reading
 * larger records one by one is just as fast. */
#define SCAN_RECORD_MAX 4096u
/* This holds a shard of 107 million records, which is more than the sizing guide recommends. */
#define SCAN_MEMORY_DEFAULT ((size_t)1 << 30)

/* The feed for which a scan works. */
struct scan_owner {
    const struct label *label;
    /* The scan takes the partitions in the order of their remainders modulo `stride`, and then of
     * their numbers. If `stride` is the nodes' number of shards, those of a pass are adjacent. */
    uint32_t stride;
    uint32_t partition; /* the scan begins here, and advances it after each pass */
    /* Receives each page before it is delivered, and may change it. The page may have failed. */
    void (*page_ended)(struct scan_owner *owner, struct client_done *done);
};

int client_scan_open(struct client *client, const char *collection, size_t memory_max,
                     struct kho_scan **ret_scan);
/* Binds a new scan to `owner`, which is borrowed, and to the collection that has its name now. */
void scan_adopt(const struct client *client, struct kho_scan *scan, struct scan_owner *owner);
/* Makes a new scan omit the values that it would have to read one by one (api/key_scan.h). */
void scan_omit_values(struct kho_scan *scan);
int client_scan_next(struct client *client, struct kho_scan *scan, uint32_t deadline_ms,
                     void *context, struct kho_now now, kho_call_id *ret_call);
void client_scan_close(struct client *client, struct kho_scan *scan, struct kho_now now);
/* Frees the scans that are still open when the client is destroyed. */
void scans_destroy(struct client *client);

#endif
