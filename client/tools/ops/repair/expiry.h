/* expiry.h: a pass that deletes the expired records of all collections that have a retention or
 * allow expiry times, if they are LIVE. It runs on the connection's event loop, beside the owner's
 * other calls.
 *
 * Each delete applies only if the record still has the expired version (R8), so a record that is
 * written meanwhile stays. A pass may therefore be interrupted, and several may run at once. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/repair/expiry_schedule.h"

struct expiry_result {
    int status;           /* 0, or the first error */
    char collection[65];  /* the collection in which the error in `status` occurred */
    uint32_t collections; /* collections that were examined */
    uint64_t records;     /* records that were read */
    uint64_t bytes;       /* the size of their keys and values */
    uint64_t expired;     /* records that were found to be expired */
    uint64_t deleted;     /* expired records that were deleted */
    uint64_t changed;     /* expired records that stayed, because they were written again */
    uint64_t failed;      /* records that could not be read or deleted */
    double seconds;
};

/* The work that a pass has left: a part of one collection, and all that follows it. */
struct expiry_position {
    uint32_t collection; /* an id; collections are visited in ascending order */
    uint8_t part;        /* its first unfinished part (kho_feed_cursor_init()) */
};

struct expiry_schedules {
    struct expiry_schedule *items;
    size_t count;
};

/* The stages of the work on one collection. expiry.c describes their order. */
enum expiry_stage {
    EXPIRY_NONE,
    EXPIRY_LOAD,
    EXPIRY_CHANGES,
    EXPIRY_DUE,
    EXPIRY_FIRST,
    EXPIRY_ALL,
    EXPIRY_STORE
};

struct expiry {
    /* The owner sets these members. It may change `bytes_per_second` at any time. */
    const char *only;          /* the one collection to examine, or NULL for all; borrowed */
    uint64_t bytes_per_second; /* as in struct kho_repair_options */
    unsigned retries;          /* of a page that fails transiently; retry N waits N - 1 seconds */
    bool dry_run;              /* count the expired records, but delete none */
    bool repeats;              /* further passes will follow, so keep the keys that are due next */
    /* NULL, or for a dry run of `only`, the settings to assume instead of its own; borrowed. */
    const struct kho_collection_info *assumed;
    /* Is called after each page, and once more when the pass has ended and `idle` is true. */
    void (*report)(struct expiry *expiry);
    void *owner;
    /* How far the running or cancelled pass has come, or zero. The next pass continues there. While
     * none runs, the owner may set the position of another process. */
    struct expiry_position position;
    /* What the earlier passes have learnt. The owner calls expiry_schedules_fini() in the end. */
    struct expiry_schedules schedules;

    bool idle;                   /* no pass is running */
    struct expiry_result result; /* the result of the running pass, or else of the last one */

    /* Private to expiry.c and expiry_lanes.c. */
    struct connection *connection;
    uv_timer_t timer; /* starts the next page */
    uint64_t time_ms; /* the cluster time when the pass began */
    uint64_t begun_ms, page_begun_ms, page_bytes;
    unsigned parts;   /* into how many parts the current collection is divided */
    unsigned retried; /* the retries since the last page that succeeded */
    char name[65];
    struct kho_scan *scan; /* one of these two reads the current collection */
    struct kho_feed *feed;
    enum expiry_stage stage;
    struct expiry_schedule *schedule; /* that of the current collection */
    struct kho_feed_cursor cursor;    /* after the feed's latest page */
    uint64_t stage_records;           /* how many records or changes the stage has read */
    size_t due_count;                 /* the entries that EXPIRY_DUE must read */
    bool missed;                      /* a record may have escaped the schedule */
    bool stage_ended, cancelled;
    kho_call_id call;
};

/* Prepares a zeroed struct, which must live until expiry_fini() has returned. */
void expiry_init(struct expiry *expiry, struct connection *connection);
/* Cancels a running pass, and waits for its end. */
void expiry_fini(struct expiry *expiry);
void expiry_schedules_fini(struct expiry_schedules *schedules);

/* Returns true if some collection has records that can expire. */
bool expiry_has_work(struct expiry *expiry);
/* Starts a pass. `time_ms` is a result of kho_cluster_time(). */
void expiry_start(struct expiry *expiry, uint64_t time_ms);
/* Makes a running pass end soon, with KHO_ECANCELED. */
void expiry_cancel(struct expiry *expiry);

#endif
