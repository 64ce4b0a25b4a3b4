/* scrub.h: rereads all data at a low rate, to find corruption while other replicas still have the
 * affected records (R2).
 *
 * The scrub picks the segment that was checked least recently, verifies all hashes of its commits
 * and footers, and stores the time in the manifest. An unsealed segment is read as far as it was
 * written when its check began. The rate is set so that a full pass takes options.scrub_ms. A
 * segment is not checked again within half of that time. A check time in the future comes from a
 * wrong clock, and counts as never checked.
 *
 * The scrub reads in *bursts*, each of which covers about a second of that rate. A hard disk thus
 * needs few seeks, however much it holds. On a slow disk, it still pauses half of the time.
 *
 * A restart begins the current segment again, which on a small shard takes days. So that restarts,
 * downtime and clock faults cannot postpone a check, the rate is at least 16 MiB/s while any
 * segment has gone unchecked for a whole period.
 *
 * A block with a corrupt body is recorded as damage immediately (damage.h). After a corrupt header,
 * the scrub cannot tell which records are lost. In both cases the segment is sealed and marked, so
 * that compaction recompacts it. Compaction records as damage what it cannot read in two attempts.
 *
 * The scrub also drives the purge check (purge_check.h). */
#ifndef KHO_NODE_STORE_MAINTENANCE_SCRUB_H
#define KHO_NODE_STORE_MAINTENANCE_SCRUB_H

#include "node/store/log/log.h"
#include "node/store/maintenance/purge_check.h"
#include "node/store/read/block_cache.h"
#include "node/store/read/read_window.h"

enum { SCRUB_SLICE = 256 << 10 }; /* bytes per step, rounded up to the end of a commit */

struct scrub {
    struct store_state *shared;
    const struct log *log;
    struct cache **cache; /* the reader's block cache */
    struct purge_check purge_check;
    struct read_window read_window;
    bool active, read_in_flight, failed;
    uint32_t slot;
    uint64_t segment; /* segment id */
    uint64_t position, end;
    bool in_burst;
    uint64_t burst_from, burst_end; /* offsets; the last commit may extend beyond the end */
    uint64_t burst_begun_ns;
    bool found_corruption; /* corruption was found in this segment */
    bool checks_purge;     /* this scan also serves the purge check (purge_check.h) */
    uint64_t next_ns;      /* when to continue reading, or to choose a segment */
    uint64_t bytes;        /* bytes verified since startup */
    uint64_t now_ms;       /* wall time of the last step */
};

void scrub_init(struct scrub *scrub, struct store_state *shared, const struct log *log,
                struct cache **cache);
void scrub_fini(struct scrub *scrub);
/* Changes options.scrub_ms, and ends the pause that the old value caused. */
void scrub_set_period(struct scrub *scrub, uint64_t scrub_ms);
void scrub_step(struct scrub *scrub, struct kho_now now);
uint64_t scrub_deadline(const struct scrub *scrub);
void scrub_completed(struct scrub *scrub, struct op *op);
/* Returns the seconds since the least recently checked segment was checked or created. */
uint64_t scrub_age(const struct scrub *scrub);

#endif
