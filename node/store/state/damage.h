/* damage.h: handles corruption that is found in a segment (R2).
 *
 * The index entries that point into the damaged range keep their versions but lose their values. A
 * damage marker is opened in exactly their partitions. The range is recorded in the manifest, so
 * that the next start does not treat it as new damage. */
#ifndef KHO_NODE_STORE_STATE_DAMAGE_H
#define KHO_NODE_STORE_STATE_DAMAGE_H

#include "node/store/state/state.h"

/* Damaged blocks are collected in a list, sorted by location, before they are recorded. Recording
 * scans the whole index, which is slow, and one scan can handle many blocks. */
enum { DAMAGE_FOUND_MAX = 64 };
struct damage_found {
    uint32_t slot;
    uint64_t offset, length;
    int error;
    uint32_t entries; /* index entries that lost their values */
};
struct damage_list {
    struct damage_found found[DAMAGE_FOUND_MAX];
    uint32_t count;
    struct kho_now now; /* when the last block was added */
};

/* Adds a damaged block to the list. If the list is full, it is recorded and emptied first. */
void damage_add(struct store_state *shared, struct damage_list *list, uint32_t slot,
                uint64_t offset, int error, struct kho_now now);
/* Records all blocks of the list with one scan of the index. Call this in the step in which they
 * were found: before the step's responses are sent, before a write is compared with the index, and
 * before a segment is reclaimed. */
void damage_record_list(struct store_state *shared, struct damage_list *list);

/* Records that the blocks that begin in [offset, offset + length) of the segment are lost. For a
 * single block, `length` is BLOCK_HEADER. `error` is the cause, for the log message. The call scans
 * the whole index once. Returns false if a marker was needed but could not be opened (too many
 * markers, or no memory). The range is then not recorded, so that the next start finds it again. */
bool damage_record(struct store_state *shared, uint32_t slot, uint64_t offset, uint64_t length,
                   int error, struct kho_now now);
/* Opens a marker in every partition that has no marker but has an entry without a value, because
 * repair would otherwise never examine that entry. This can happen if a marker was cleared while no
 * other replica had the version, and a previously unreadable footer brings the entry back. The
 * index must be fully loaded. Returns 0, or -ENOMEM if a marker could not be opened. */
int damage_ensure_markers(struct store_state *shared, struct kho_now now);

#endif
