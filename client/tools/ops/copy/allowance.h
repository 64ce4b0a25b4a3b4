/* allowance.h: keeps a mirror's or a restore's new copies from filling the target, whose other
 * collections would then refuse new records.
 *
 * No check in advance could be exact. A source's size includes tombstones or repeated keys, and
 * several copies may grow at once. New copies are therefore written within an *allowance*, and the
 * target's room is checked whenever that is used up. */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_ALLOWANCE_H
#define KHO_CLIENT_TOOLS_OPS_COPY_ALLOWANCE_H

#include <stdatomic.h>

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/repair/room.h"

/* What the new copies may still write. A zeroed struct is used up. */
struct allowance {
    _Atomic int64_t records, bytes;
};

/* Any thread may call these two. A writer may start a batch unless the allowance is used up, and
 * counts the batch before it writes it. */
bool allowance_is_used_up(const struct allowance *allowance);
void allowance_spend(struct allowance *allowance, const struct kho_result *records, size_t count);
/* Forgets the rest, because the room may have changed since it was checked. */
void allowance_reset(struct allowance *allowance);

/* An unfinished copy. The sizes count the bytes of the values. */
struct growing_copy {
    const char *name;             /* of the collection in the target */
    struct collection_size whole; /* the expected size of the finished copy */
    struct collection_size rest;  /* the most that is still to be written */
    bool is_trial;                /* no service waits for it, so it must not take the last room */
};

/* Renews the allowance. It blocks, and returns 0, or a shortage like room_check() if the rest of
 * the copy does not fit. It fails while the target still has room for about a tenth of the copy. */
int allowance_renew(struct allowance *allowance, struct connection *target,
                    const struct growing_copy *copy, char ret_shortage[ROOM_TEXT_SIZE]);

#endif
