/* mirror.h: keeps a copy of a collection in another cluster. */
#ifndef KHO_CLIENT_OPS_MIRROR_MIRROR_H
#define KHO_CLIENT_OPS_MIRROR_MIRROR_H

#include "client/ops/base/observer.h"
#include "client/ops/copy/remote.h"

enum mirror_event_kind {
    MIRROR_WAITING,   /* a call has failed with `status` in `cluster`, and will be repeated */
    MIRROR_RESUMED,   /* a page has been copied after such a failure */
    MIRROR_RESTARTED, /* the feed cannot continue, so a new copy is needed */
    MIRROR_FILLING,   /* all records are being copied to the collection `staging` */
    MIRROR_FILLED     /* `staging` was renamed; `replaced_id` is the collection it replaced, or 0 */
};

struct mirror_event {
    enum mirror_event_kind kind;
    int status;
    const char *cluster; /* "source" or "target" */
    const char *staging;
    uint32_t replaced_id;
};

struct mirror_options {
    const char *name; /* the collection's name in both clusters; see remote_check_name() */
    struct target source, target;
    bool once;      /* end when the copy has caught up, and do not wait long for a cluster */
    bool take_over; /* replace a collection in the target that is not this mirror's copy */
    void (*event)(void *arg, const struct mirror_event *event);
    bool (*proceed)(void *arg); /* is called between steps, and returns false to stop the mirror */
    void *arg;
    const struct ops_observer *observer; /* receives only progress */
};

/* Runs the mirror until it is stopped, or with `once` until it has caught up. It then returns 0 and
 * the number of changes that it has copied. It fails with -EBUSY if another process maintains the
 * copy, KHO_ECOLLECTIONEXISTS if the name belongs to another collection, KHO_EMALFORMED for an
 * invalid state, or OPS_EUSAGE if both clusters are the same. With `once`, it also returns
 * KHO_ECANCELED and the errors of the clusters. */
int mirror_run(const struct mirror_options *options, uint64_t *ret_records,
               struct ops_error *error);

#endif
