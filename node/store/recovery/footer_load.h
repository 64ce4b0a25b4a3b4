/* footer_load.h: loads the footers of one segment into the index at startup.
 *
 * The last footer lists the earlier ones. Many footers are read concurrently. Those that have
 * arrived are merged into the index while the next ones are being read. The merge handles one index
 * table at a time, in fingerprint order (footer_merge.h).
 *
 * An unreadable or corrupt footer is skipped. The caller sees this in `ranges`, and reads the
 * affected range block by block. */
#ifndef KHO_NODE_STORE_RECOVERY_FOOTER_LOAD_H
#define KHO_NODE_STORE_RECOVERY_FOOTER_LOAD_H

#include "node/store/recovery/footer_merge.h"
#include "node/store/recovery/index_load.h"

enum {
    FOOTER_LOAD_READS = 256,
    FOOTER_LOAD_BYTES = 48 << 20 /* limit for the read buffers held at once */
};

/* A range of commits in the segment, and what its footer says about them. */
struct footer_range {
    uint64_t from, offset, end; /* start of the commits; start and end of their footer */
    uint64_t first, last;       /* sequences of the first and the last commit */
    struct kho_id predecessor;  /* predecessor hash that the next commit must have */
    uint32_t entries;
    bool loaded; /* the footer is valid, and its entries are in the index */
};

struct footer_read {
    uint32_t range;
    uint8_t state;
    uint8_t *buffer;
    uint32_t bytes;
    struct footer footer;
    struct footer_cursor cursor;
    struct op op;
};

struct footer_load {
    struct store_state *shared;
    struct index_load *index_load;
    uint32_t slot;
    uint64_t limit; /* footers must end at or before this offset */
    uint8_t phase;
    struct footer_range *ranges; /* up to FOOTERS_MAX, sorted by offset */
    uint32_t range_count;
    uint32_t next;                               /* next range whose footer is to be read */
    struct footer_read loads[FOOTER_LOAD_READS]; /* ring buffer */
    uint32_t first_load, load_count, reads_in_flight;
    uint64_t buffer_bytes; /* bytes of read buffers allocated */
    uint64_t bytes_read;
    struct footer_merge footer_merge;
};

/* Returns 0 or -ENOMEM. Call footer_load_fini() in either case. */
int footer_load_init(struct footer_load *loader, struct store_state *shared,
                     struct index_load *index_load);
void footer_load_fini(struct footer_load *loader);
/* Starts on a segment whose last footer is at [offset, offset + length) and whose log ends at
 * `limit`. `length` is 0 if no footer is known. */
void footer_load_start(struct footer_load *loader, uint32_t slot, uint32_t offset, uint32_t length,
                       uint64_t limit);
/* Makes progress. Returns 1 if it is waiting for reads, 0 when finished (`ranges` has the result),
 * or the fatal errors -ENOMEM and KHO_EFULL. */
int footer_load_run(struct footer_load *loader);
void footer_load_completed(struct footer_load *loader, struct op *op);
/* Returns true if no read is in flight, so that the memory can be freed. */
static inline bool footer_load_idle(const struct footer_load *loader)
{
    return loader->reads_in_flight == 0;
}

#endif
