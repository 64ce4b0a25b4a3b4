/* liveness.h: determines which records of a block are live, which means that the index points to
 * them. The others have been overwritten, purged or copied elsewhere since the block was written.
 *
 *      while ((count = liveness_decode(..., offset, found)) > 0) {
 *          liveness_lookup(..., found, count);
 *          ... liveness_is_at(&found[i], slot, block_offset) ...
 *          offset = found[count - 1].end;
 *      } */
#ifndef KHO_NODE_STORE_READ_LIVENESS_H
#define KHO_NODE_STORE_READ_LIVENESS_H

#include "node/store/format/location.h"
#include "node/store/log/log.h"
#include "node/store/state/state.h"

enum { LIVENESS_BATCH_MAX = INDEX_GROUP }; /* records per index lookup */

struct record_liveness {
    struct record record;    /* points into the block */
    struct record_copy copy; /* identifies the index entry; liveness_lookup() sets `old_location` */
    uint32_t end;            /* offset of the record's end in the block */
    bool current;            /* the index has exactly this version of the key */
};

/* Decodes up to LIVENESS_BATCH_MAX records of a decompressed block, starting at `offset`. Returns
 * their number, which is 0 at the end. */
uint32_t liveness_decode(const struct store_state *shared, const uint8_t *raw, uint32_t raw_len,
                         uint32_t offset, struct record_liveness *ret_found);
/* Looks up the records in the index and sets `current`. Sets copy.old_location to the indexed
 * location of a current record, and to LOCATION_UNKNOWN for the others. */
void liveness_lookup(const struct store_state *shared, struct record_liveness *found,
                     uint32_t count);

/* Returns true if the index points to the block at `offset` of the segment in `slot`. */
static inline bool liveness_is_at(const struct record_liveness *found, uint32_t slot,
                                  uint64_t offset)
{
    return found->copy.old_location != LOCATION_UNKNOWN &&
           location_slot(found->copy.old_location) == slot &&
           location_offset(found->copy.old_location) == offset;
}

#endif
