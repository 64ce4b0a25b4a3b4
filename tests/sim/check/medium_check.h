/* medium_check.h: checks the bytes on all disks, and compares them with what each shard reports.
 * These checks do not trust any node. */
#ifndef KHO_TESTS_SIM_CHECK_MEDIUM_CHECK_H
#define KHO_TESTS_SIM_CHECK_MEDIUM_CHECK_H

#include "tests/sim/check/run_state.h"
#include "tests/sim/disk/medium_scan.h"
#include <internal/proto/key.h>

/* A snapshot of the records on all disks of a cluster. */
struct medium_view {
    struct medium_scan scans[VNET_NODES_MAX][NODE_SHARDS_MAX];
};

void medium_view_capture(struct workload *workload, struct medium_view *ret_view);
void medium_view_fini(struct medium_view *view);

/* Returns the partition of a key and stores its hash. It follows the description in proto/key.h,
 * and shares no code with the cores. */
uint32_t medium_locate(const struct workload *workload, uint32_t collection, const uint8_t *key,
                       size_t len, struct key_hash *ret_hash);
/* Returns the partition of a key, computed from its bytes. */
uint32_t medium_partition(const struct workload *workload, const struct tracked_key *tracked);
/* Checks that each key's acknowledged version, or a newer one, is intact on enough disks. If
 * `repaired` is set, all R replicas must have it. Otherwise W must have it, and a weak node
 * (workload.h) whose disk was damaged in this round counts as having it. Also checks that each
 * stored version has the value that was written with it, and that no disk holds a write that was
 * reported to its client as not applied. */
void medium_check_records(struct workload *workload, const struct medium_view *view, bool repaired);
/* A key that was found on a disk. */
struct medium_key {
    uint32_t collection;
    size_t len;
    uint8_t bytes[32];
};
/* Finds the keys on the scanned disk that no client knows, such as those of appends whose client
 * crashed, and appends them to the array `*keys`. It reallocates the array and updates its length
 * `*count`. */
void medium_collect_unknown_keys(const struct workload *workload, const struct medium_scan *scan,
                                 struct medium_key **keys, size_t *count);
/* Checks that the digests that each shard reports match the records on its disk. */
void medium_check_digests(struct workload *workload, const struct medium_view *view);
/* Returns a shard whose sealed segments have a fraction of dead bytes far above the compaction
 * threshold. Returns NULL if there is none, or if compaction is disabled. */
const struct node_shard *medium_find_unreclaimed_shard(struct workload *workload,
                                                       const struct medium_view *view);
/* Checks that each shard's responses count as votes. The shard must have no damage marker, be
 * neither suspect nor read-only, and be in the newest epoch. Its durable sequence number must not
 * have decreased since the last check. */
void medium_check_votes(struct workload *workload);

#endif
