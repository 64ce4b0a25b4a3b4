/* seal.h: seals the volumes that have ended. Sealing compresses a volume,
 * writes its index, and adds it to the file `periods`. Sealing does not change a volume that has an
 * index.
 *
 * Readers accept a volume at each of these stages, so another thread can seal while the writer
 * appends. The writer must not remove volumes meanwhile. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SEAL_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SEAL_H

#include "client/tools/ops/audit/archive/writer.h"

struct sealing {
    const char *dir;
    int dir_fd;             /* borrowed from the writer, which must stay open */
    struct checkpoint head; /* only `first_volume` and `volume` are set */
    _Atomic bool stop;      /* another thread may set it, to end the run after the current volume */
};

/* Takes what sealing_run() needs from an open writer. */
void sealing_init(struct sealing *sealing, const struct writer *writer);
/* Seals the volumes that the file `periods` lacks, and rebuilds the missing indexes of recent ones.
 * Returns 0, -ESTALE if the directory has been replaced, or another -errno. The next run continues
 * after an error or a crash. */
int sealing_run(const struct sealing *sealing);

#endif
