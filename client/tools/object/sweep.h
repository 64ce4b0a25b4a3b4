/* sweep.h: the sweep, which deletes the chunks that no current object or unfinished upload uses.
 *
 * It works only on ordinary collections of objects that are LIVE. In a copy that is being filled or
 * mirrored, chunks arrive before their head and have no upload marker. A pass may be interrupted at
 * any point, and several may run at once. The grace periods protect downloads and slow uploads, but
 * no current object depends on them or on any clock. */
#ifndef KHO_CLIENT_TOOLS_OBJECT_SWEEP_H
#define KHO_CLIENT_TOOLS_OBJECT_SWEEP_H

#include "client/lib/object/store.h"

enum { SWEEP_GRACE_MS = 3600 * 1000, SWEEP_UPLOAD_GRACE_MS = 7 * 24 * 3600 * 1000 };

/* How far the listing of a whole collection has been swept. Zero means that there is none. */
struct sweep_position {
    uint32_t collection; /* an id; collections are visited in ascending order */
    struct kho_cursor cursor;
};

/* What another process needs to continue the sweep of a collection. All garbage that becomes due
 * before the horizon is either in a group that the feed reports after `cursor`, or is still ahead
 * of the listing. Names may be personal data, so a schedule has none. */
struct sweep_schedule {
    struct kho_feed_cursor cursor;
    uint64_t horizon_ms;        /* when the whole collection must be listed again */
    bool is_listing;            /* a listing of the whole collection is unfinished */
    struct kho_cursor position; /* how far that has been swept */
};

struct sweep_result {
    int status;              /* 0, or the first error */
    char collection[65];     /* the collection in which that error occurred */
    struct object_key name;  /* the object that it is about; the length is 0 if there is none */
    uint32_t collections;    /* collections that were examined */
    uint64_t records, bytes; /* records that were listed, and the size of their values */
    uint64_t deleted, deleted_bytes;
    uint64_t waiting, waiting_bytes; /* unused records that stay until their grace period ends */
    uint64_t uploads_aborted;
    uint64_t broken; /* objects with an invalid head or a missing chunk */
    uint64_t failed; /* names, records and collections that could not be examined or swept */
    struct sweep_position position; /* of the latest such listing */
};

struct sweep_options {
    const char *only;          /* the one collection to examine, or NULL for all */
    uint64_t grace_ms;         /* how long unused records stay */
    uint64_t upload_grace_ms;  /* the age at which an unfinished upload is aborted */
    uint64_t bytes_per_second; /* as in key_pace.h */
    bool dry_run;              /* only count what would be deleted and aborted */
    unsigned retries;          /* of a page that fails transiently; retry N waits N - 1 seconds */
    /* These keep the schedules across processes, unless they are NULL. They return 0 or an error,
     * which is KHO_ENOTFOUND if there is no schedule for this collection and these options. */
    int (*load)(const struct object_store *collection, const struct sweep_options *options,
                struct sweep_schedule *ret_schedule);
    int (*store)(const struct object_store *collection, const struct sweep_options *options,
                 const struct sweep_schedule *schedule);
    /* Is called often during a pass. If it returns false, the pass ends with KHO_ECANCELED. */
    bool (*proceed)(const struct sweep_result *so_far, void *arg);
    void *arg;
};

/* What a sweep remembers between its passes. The first pass lists the keys of each collection that
 * has no stored schedule. Later passes list only the groups that have changed or that have work
 * left, and each whole collection once per month. A zeroed struct is the start. */
struct sweep {
    struct sweep_collection *collections;
};

/* Runs one pass with the actor KHO_ACTOR_SWEEP. After an error, it continues with the other names
 * and collections, and the next pass tries again. Returns ret_result->status. */
int sweep_pass(struct sweep *sweep, struct kho_queue *queue, const struct sweep_options *options,
               struct sweep_result *ret_result);
void sweep_fini(struct sweep *sweep);

#endif
