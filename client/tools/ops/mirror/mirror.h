/* mirror.h: keeps copies of collections in another cluster, with their settings, holds and ledgers,
 * with the revocations, and with the signed policy that a promotion needs (promote.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_MIRROR_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_MIRROR_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/copy/remote.h"

enum mirror_event_kind {
    MIRROR_WAITING,   /* a step has failed, and will be repeated */
    MIRROR_RESUMED,   /* a step has succeeded after such a failure */
    MIRROR_RESTARTED, /* the feed cannot continue, so a new copy is needed */
    MIRROR_FILLING,   /* all records are being copied */
    MIRROR_FILLED,    /* the new copy has taken the name */
    MIRROR_TRASHED,   /* the target's collection was replaced or dropped, and is in the trash */
    MIRROR_HELD,      /* the copy of a hold is complete */
    MIRROR_RELEASED   /* the copy of a hold was released */
};

struct mirror_event {
    enum mirror_event_kind kind;
    const char *collection;        /* NULL if the event concerns all collections */
    const struct ops_error *error; /* for MIRROR_WAITING */
};

struct mirror_options {
    /* The collections, ended by NULL; see remote_check_name(). The mirror keeps following one that
     * is renamed. An empty list selects every LIVE collection, including future ones. */
    const char *const *names;
    struct target source, target;
    bool once;          /* end when the copies have caught up, and do not wait long for a cluster */
    bool reinstate;     /* copy the records that are newer than erasures which the source lacks */
    const char *listed; /* the digests of their keys (consent.h), or NULL */
    bool same_people; /* a namesake in the target may join its source's family, although it is used
                       */
    bool take_over;   /* replace a collection in the target that is not this mirror's copy */
    void (*event)(void *arg, const struct mirror_event *event);
    bool (*proceed)(void *arg); /* is called between steps, and returns false to stop the mirror */
    void *arg;
    const struct ops_observer *observer; /* receives progress and warnings */
};

/* Runs the mirror until it is stopped, or with `once` until it has caught up. It then returns 0 and
 * the number of changes that it has copied. A collection that fails does not hold up the others.
 *
 * It fails with -EBUSY if another process maintains a copy, KHO_ECOLLECTIONEXISTS if the target has
 * other collections in place of all copies, KHO_EMALFORMED for an invalid state, or OPS_EUSAGE if
 * both clusters are the same or seem to be swapped, or if the source accepts a daemon's key for the
 * target. With `once`, it also returns KHO_ECANCELED, KHO_ENOCOLLECTION if there is nothing to
 * copy, and the error of any collection that has not caught up. */
int mirror_run(const struct mirror_options *options, uint64_t *ret_records,
               struct ops_error *error);

#endif
