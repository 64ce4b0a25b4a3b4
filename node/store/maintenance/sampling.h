/* sampling.h: corrects the estimate of a segment's live bytes, by reading a sample of its blocks.
 *
 * The index knows only the uncompressed sizes of records (usage.h). If the lasting ones compress
 * well and the short-lived ones do not, a segment that seems half live may be nine tenths dead.
 * Compaction would leave it alone, and the node's room would seem too small.
 *
 * A compressed segment is therefore sampled whenever a further part of it has died. The sampling
 * reads the blocks at SAMPLING_SPOTS evenly spaced offsets, and compresses their live and their
 * dead records separately. It then sets the segment's `live_correction`. That is not persisted, so
 * a shard samples its segments again after a restart. */
#ifndef KHO_NODE_STORE_MAINTENANCE_SAMPLING_H
#define KHO_NODE_STORE_MAINTENANCE_SAMPLING_H

#include "node/store/read/block_iter.h"

enum { SAMPLING_SPOTS = 32 };

/* The live or the dead records of a sample. */
struct sample_part {
    uint64_t logical_bytes, stored_bytes;
    uint8_t *raw; /* BLOCK_RAW_MAX bytes, for the records that `stored_bytes` still lacks */
    uint32_t raw_used, collection; /* of the records in `raw` */
};

struct sampling {
    struct store_state *shared;
    struct block_iter block_iter;
    uint8_t *memory; /* backs the buffers; NULL unless a segment is being sampled */
    uint8_t *unpacked, *packed;
    struct sample_part live, dead;
    uint32_t spots_done;
    uint32_t spot_bytes; /* how much of the current spot has been read */
    uint64_t next_ns;    /* when to look for the next segment */
    bool has_backlog;    /* the last look found one, so another may be due */
};

void sampling_init(struct sampling *sampling, struct store_state *shared);
void sampling_fini(struct sampling *sampling);
/* Advances the sampling. It leaves out the segment in the slot `victim`, which is being compacted;
 * pass MANIFEST_NO_SLOT if there is none. Call it at least once per second. */
void sampling_step(struct sampling *sampling, uint32_t victim, struct kho_now now);
/* Returns the time at which the sampling next needs a step, or UINT64_MAX. */
uint64_t sampling_deadline(const struct sampling *sampling);
void sampling_completed(struct sampling *sampling, struct op *op);

#endif
