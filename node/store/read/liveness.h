/* resident.h: which records of a block the index names there. The others were overwritten, dropped
 * or copied elsewhere since the block was written.
 *
 *     while ((count = residents_read(…, offset, found)) > 0) {
 *         residents_look(…, found, count);
 *         …: resident_at(&found[i], slot, block's offset)
 *         offset = found[count - 1].end; } */
#ifndef KHO_NODE_RESIDENT_H
#define KHO_NODE_RESIDENT_H

#include "node/store/format/location.h"
#include "node/store/log/log.h"
#include "node/store/state/state.h"

enum { RESIDENTS_MAX = INDEX_GROUP }; /* looked up at once */

struct resident {
    struct record record; /* lent by the block */
    struct log_copy copy; /* the key's place in the index; `from` is told by residents_look() */
    uint32_t end;         /* of its bytes in the block */
    bool named;           /* the index has that very version of the key */
};

/* The next records of an unpacked block from `offset` on, at most RESIDENTS_MAX. 0: none. */
uint32_t residents_read(const struct depot *depot, const uint8_t *raw, uint32_t raw_len,
                        uint32_t offset, struct resident *ret_found);
/* Looks them up together, and sets `named` and copy.from: where, or PLACE_UNKNOWN. */
void residents_look(const struct depot *depot, struct resident *found, uint32_t count);

/* It is named in the block at that offset of the segment. */
static inline bool resident_at(const struct resident *found, uint32_t slot, uint64_t offset)
{
    return found->copy.from != PLACE_UNKNOWN && place_slot(found->copy.from) == slot &&
           place_offset(found->copy.from) == offset;
}

#endif
