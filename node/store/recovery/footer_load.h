/* footer_load.h: loads the footers of one segment into the index at startup.
 *
 * The last footer lists the earlier ones. Several footers are read concurrently. The entries of
 * those that have arrived are passed to index_load.h while the next ones are being read.
 *
 * An unreadable or corrupt footer is skipped. The caller sees this in `ranges`, and reads the
 * affected range block by block. */
#ifndef KHO_NODE_STORE_RECOVERY_FOOTER_LOAD_H
#define KHO_NODE_STORE_RECOVERY_FOOTER_LOAD_H

#include "node/store/recovery/index_load.h"

enum { FOOTER_LOAD_READS = 16 };

/* A range of commits in the segment, and what its footer says about them. */
struct footer_range {
    uint64_t from, offset, end; /* start of the commits; start and end of their footer */
    uint64_t first, last;       /* sequences of the first and the last commit */
    struct kho_id predecessor;  /* header checksum of the commit `last` */
    uint32_t entries;
    bool loaded; /* the footer is valid, and its entries have been loaded */
};

struct footer_read {
    uint32_t range;
    bool ready;      /* the read has completed */
    uint8_t *buffer; /* kept for the next read, so that the heap does not get fragmented */
    uint32_t capacity;
    struct op op;
};

struct footer_load {
    struct store_state *shared;
    struct index_load *index_load;
    uint32_t slot;
    uint64_t limit;              /* footers must end at or before this offset */
    bool listing;                /* the last footer is being read for its list of the others */
    struct footer_range *ranges; /* up to FOOTERS_MAX, sorted by offset */
    uint32_t range_count;
    uint32_t next;                               /* next range whose footer is to be read */
    struct footer_read loads[FOOTER_LOAD_READS]; /* ring buffer of the footer reads */
    uint32_t first_load, load_count, reads_in_flight;
    uint64_t bytes_read;
};

/* Initialises the loader. Returns 0 or -ENOMEM. Call footer_load_fini() in either case. */
int footer_load_init(struct footer_load *loader, struct store_state *shared,
                     struct index_load *index_load);
void footer_load_fini(struct footer_load *loader);
/* Starts loading the footers of a segment. Its last footer is at [offset, offset + length), and its
 * log ends at `limit`. `length` is 0 if no footer is known. */
void footer_load_start(struct footer_load *loader, uint32_t slot, uint32_t offset, uint32_t length,
                       uint64_t limit);
/* Continues loading. Returns 1 while it waits for reads, and 0 when `ranges` holds the result. The
 * errors -ENOMEM and KHO_EFULL are fatal. */
int footer_load_run(struct footer_load *loader);
void footer_load_completed(struct footer_load *loader, struct op *op);
/* Returns true if no read is in flight, so that the memory can be freed. */
static inline bool footer_load_idle(const struct footer_load *loader)
{
    return loader->reads_in_flight == 0;
}

#endif
