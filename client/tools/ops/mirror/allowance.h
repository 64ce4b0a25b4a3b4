/* allowance.h: keeps a mirror's new copies from filling the target, whose other collections would
 * then refuse new records.
 *
 * No check in advance could be exact. The source's size includes tombstones and ignores
 * compression, and several copies may grow at once. The mirror therefore writes new copies within
 * an *allowance*, and checks the target's room whenever that is used up. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_ALLOWANCE_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_ALLOWANCE_H

#include <stdatomic.h>

#include "client/tools/ops/copy/pages.h"

/* What the new copies of all tracks may still write. A zeroed struct is used up. */
struct allowance {
    _Atomic int64_t records, bytes;
};

/* Any thread may call these two. A writer may start a page unless the allowance is used up, and
 * counts the page before it writes it. */
bool allowance_is_used_up(const struct allowance *allowance);
void allowance_spend(struct allowance *allowance, const struct page *page);
/* Forgets the rest, because the room may have changed since it was checked. */
void allowance_reset(struct allowance *allowance);

/* Renews the allowance if it is used up. `to` is the target's unfinished copy of the source's
 * collection `from`. It blocks, and returns 0, or KHO_EFULL or KHO_ENOSPACE if the rest of the copy
 * does not fit. It fails while the target still has room for about a tenth of the collection. */
int allowance_renew(struct allowance *allowance, struct connection *source, const char *from,
                    struct connection *target, const char *to, struct ops_error *error);

#endif
