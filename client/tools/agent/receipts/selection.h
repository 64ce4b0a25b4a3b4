/* selection.h: selects the receipts that one round of the job reads.
 *
 * In the job's rotation (rotation.h), a unit is the hash of a file's name, and the mark is a time
 * of the file system's clock. A receipt is new if its ctime is not before the mark. A file that has
 * been edited, replaced or copied in is therefore new, whatever its name and its mtime are. */
#ifndef KHO_CLIENT_TOOLS_AGENT_RECEIPTS_SELECTION_H
#define KHO_CLIENT_TOOLS_AGENT_RECEIPTS_SELECTION_H

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/rotation.h"

struct selection {
    struct selected {
        char *path;
        uint64_t unit;
    } *files; /* sorted by name, and thus by time */
    size_t count;
    uint64_t total;        /* the number of all receipts in the directory */
    uint64_t mark, cursor; /* for the rotation, once all `files` have been read */
};

/* Selects the new and the pending receipts, and `quota` others. If rotation->dir is a file, it
 * selects that. Returns 0 or -errno. Call selection_fini() in any case. */
int selection_init(struct selection *selection, const struct rotation *rotation, uint64_t quota,
                   struct ops_error *error);
void selection_fini(struct selection *selection);

#endif
