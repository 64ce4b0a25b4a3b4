/* verification.h: checks the signatures, chains and indexes of an archive. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_VERIFICATION_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_VERIFICATION_H

#include "client/tools/ops/audit/archive/chain.h"
#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/base/rotation.h"

/* Verification stops after this many `struct change` entries. The list of gaps has the same
 * limit. */
enum { FINDINGS_MAX = 1000 };

/* A modification or corruption of the archive's files after the collector wrote them. */
struct change {
    char file[16];                         /* the name within the directory */
    char node[KHO_PRINCIPAL_NAME_MAX + 1]; /* empty unless the change breaks a chain */
    uint16_t shard;
    uint64_t sequence; /* the number of the first affected block */
    struct gap_text message;
};

struct verification {
    /* The caller sets these, and zeroes the rest. */
    const char *dir;
    const struct crypto *crypto;         /* supplies the trusted CAs */
    const struct ops_observer *observer; /* gets the progress after each volume */
    const _Atomic bool *stop; /* another thread sets it to end the run early; may be NULL */
    /* NULL to check all volumes. Otherwise, the run is one round of this rotation, and stores its
     * progress. A changed volume stays pending, so every later round reports it again. */
    struct rotation *rotation;

    struct checkpoint head;
    struct principal signer;    /* who signed the head; zero if the signature is invalid */
    struct archive_owner owner; /* refers to `signer` */
    uint64_t volumes, blocks, bytes;
    struct change *changes;
    size_t change_count;
    struct gap *gaps; /* uncollected logs, and the flaws that blocks had when collected */
    size_t gap_count;
};

/* Returns 0 if the archive has been checked, whatever the findings are. Otherwise it returns
 * -ENOMEM, KHO_EFEATURE if a map needs a newer release, or the error with which the head or a
 * volume after its last one cannot be read. */
int verification_run(struct verification *verification);
void verification_fini(struct verification *verification);

#endif
