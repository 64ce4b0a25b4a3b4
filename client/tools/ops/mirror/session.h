/* session.h: what the parts of a running mirror share: the two clusters with their latest maps, the
 * heartbeat, and the streams that copy records.
 *
 * A function that fails fills in mirror->error. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_SESSION_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_SESSION_H

#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/copy/allowance.h"
#include "client/tools/ops/copy/pages.h"
#include "client/tools/ops/erasure/ledger_view.h"
#include "client/tools/ops/mirror/mirror.h"
#include "client/tools/ops/mirror/mirror_state.h"
#include "client/tools/ops/policy/document.h"

/* One of the two clusters. A refresh invalidates all pointers into `map` and `policy`. */
struct side {
    const char *role; /* "source" or "target" */
    const struct target *target;
    struct remote remote;
    void *map; /* the encoded map in which the remote looks up names */
    size_t map_len;
    uint64_t epoch; /* the epoch of `map`; 0 if it must be fetched again */
    double fetched_s;
    struct kho_policy policy; /* the policy of `map` */
    uint64_t policy_serial;   /* counts the changes of `policy` */
};

/* Reads the feed of a collection in the source for a collection in the target. */
struct stream {
    struct track *track;
    struct pages pages;
    char from[COLLECTION_NAME_SIZE], to[COLLECTION_NAME_SIZE];
    uint32_t from_id, to_id; /* `from_id` is 0 if the stream is closed */
    bool filling;            /* `to` is a new copy, which needs the mirror's allowance */
    /* A page whose write has failed temporarily, or zero. It is kept, because a feed that resumes
     * from its cursor may repeat a whole pass of a scan. */
    struct page unwritten;
    uint64_t pages_read;      /* since the stream was opened */
    struct audit_pacer pacer; /* for the writes to the target */
};

/* stream_read() returns after this many pages, because lanes are then worth their connections. */
enum { STREAM_FEW_PAGES = 8 };

/* A run of failed steps. */
struct failure {
    int status; /* the error of the latest step, or 0 */
    unsigned count;
    double since_s, retry_s;
};

/* The latest result of unshared_check(). A zeroed struct has none. */
struct unshared {
    uint32_t source_id; /* the collection that was checked */
    uint64_t dataset;
    bool objects;    /* that collection holds objects */
    uint64_t count;  /* of its records or objects that only the target has erased */
    bool is_denied;  /* the source lacks erasures, which the mirror has no right to store there */
    uint64_t digest; /* of the list of those records (consent.h), if it can keep them all; else 0 */
    double until_s;  /* how long the result is used */
};

/* The work on one data set. */
struct track {
    struct mirror *mirror;
    struct mirror_claim claim;
    char name[COLLECTION_NAME_SIZE]; /* the collection's latest name in the source */
    bool holding;                    /* the stored state names this process as its holder */
    bool ended;                      /* with `once`: it has caught up, or has failed for good */
    bool promoted; /* the target has promoted its copy of the source's collection */
    struct failure failure;
    uint64_t maps_serial;   /* mirror->maps_serial when the target last matched the source */
    uint64_t policy_serial; /* source.policy_serial when the map was last stored */

    struct stream records;
    bool in_round;         /* `records` is within a round of the feed */
    uint64_t round_lock_s; /* the lock of the source's collection when the latest round began */
    uint64_t ripe_lock_s;  /* that of a round that has ended, so the earlier deletions are copied */
    bool cursor_lost;      /* the source has refused the cursor */
    bool staging_new;      /* nothing has been written to the new copy yet */
    bool staging_full;     /* the new copy is complete, and waits for its name */
    /* Since when a new copy or a hold has been incomplete, by the wall clock; otherwise 0. */
    uint64_t filling_since_ms, hold_since_ms;
    struct stream hold; /* open while a hold is being copied */
    bool omits_hold;    /* a hold is not copied, because the target has released it */
    bool omits_names;   /* the target has no room for some of the family's former names */

    /* The entries that have yet to be applied. For a new copy, that is all of them. */
    struct ledger ledger;
    bool ledger_whole;         /* it has all entries of the target */
    struct ledger_view erased; /* of the target's ledgers, for the changes of a complete copy */
    bool erased_current;       /* that covers all that this track has stored */
    bool trash_unerased; /* a replaced collection may hold records that the ledger suppresses */
    double ledger_read_s, erased_s;
    uint64_t denied_serial; /* mirror->maps_serial when the source last refused its ledger */
    struct unshared unshared;
    bool incomplete;      /* a new copy is due, but would lack the records in `unshared` */
    uint64_t omitted;     /* the latest count of omission_check() */
    double omitted_due_s; /* when that may count again */

    double layout_due_s;        /* when to read the source's CSV layout again (layout.h) */
    uint64_t layout_interval_s; /* between the last read and the next one, or 0 */
    const char *layout_flaw;    /* NULL, or why the copy may lack the layout */
    uint64_t layout_digest;     /* of the layout that the copy has got, or 0 */
};

struct mirror {
    const struct mirror_options *options;
    struct ops_error *error;
    struct side source, target;
    uint64_t maps_serial; /* counts the new maps of both clusters */
    struct mirror_holder holder;
    struct track **tracks;
    size_t track_count;
    struct first_copy *first_copy; /* the lanes of one track (first_copy.h), or NULL */
    double saved_s, reported_s;    /* when the heartbeat last stored the states, and the lag */
    double target_due_s;           /* when to report about the target as a whole */
    double revoked_due_s;          /* when revoked_report_promotions() may try again */
    uint64_t revocations_serial;   /* source.policy_serial when revocations_copy() last succeeded */
    double revocations_due_s;      /* when that may try again after a failure; otherwise 0 */
    bool direction_checked;        /* the source and the target do not seem to be swapped */
    bool layout_denial_told;       /* the user knows that the CSV headers are not copied */
    int stopped;                   /* 0, or the error with which the mirror must end */
    struct allowance allowance;
    struct ops_progress progress;
};

struct copy;

void session_announce(const struct track *track, enum mirror_event_kind kind);
/* Returns `locked_for_s` of a collection in the source, or 0. Only the mirror's thread may call it.
 */
uint32_t session_lock_of(const struct mirror *mirror, const char *name);
/* Returns the records of a page that the ledger allows in a copy with this lock, for the caller to
 * free. If there are others, the caller sets the state's `omitting_id`. Any thread may call it. */
struct kho_result *session_filter(const struct page *page, const struct ledger *ledger,
                                  uint32_t locked_for_s, size_t *ret_count);
/* Adds a page that has been written to `progress`. */
void session_count(const struct page *page, struct ops_progress *progress);
/* Returns `status`. If that is an error, it describes it as a failure in the cluster `side`. */
int session_fail(struct mirror *mirror, const struct side *side, int status);

/* Connects to both clusters, and fetches their maps if those may have changed. */
int session_refresh(struct mirror *mirror);
void session_close(struct mirror *mirror);
/* Fetches the target's newest map for its connection, and returns the connection. */
struct connection *session_target(struct mirror *mirror);
/* Takes the result of a change of the target's map. Returns the error, or SESSION_AGAIN after a
 * success, because the caller's view of the maps is then outdated. */
int session_changed(struct mirror *mirror, int status);
enum { SESSION_AGAIN = 1 };
/* These change a collection in the target, and return like session_changed(). A new collection is
 * FILLING, and has the data set and the settings of `model`. */
int session_create_collection(struct mirror *mirror, const char *name,
                              struct kho_collection_info model);
int session_set_state(struct mirror *mirror, const char *name, enum kho_collection_state state);
int session_set_dataset(struct mirror *mirror, const char *name, uint64_t dataset);
int session_delete(struct mirror *mirror, const char *name);

/* Stores a track's state, with this process as its holder. */
int session_save(struct track *track);
/* Reports a track's lag and what else it lacks to both clusters, or else its promotion to the
 * source. */
void session_report(const struct track *track, bool wait);
/* Stores the states and reports the lags, if that is due. It fails if the mirror must stop. It runs
 * before and during every write, so that this process soon notices if another has taken over. */
int session_heartbeat(struct mirror *mirror);
/* The `proceed` callback of long work. It keeps the heartbeat going; `arg` is the mirror. */
bool session_proceeds(void *arg);

/* Opens the stream at `cursor`, unless it is open for the same collections. `to` may be NULL. */
void stream_open(struct track *track, struct stream *stream, const struct kho_collection_info *from,
                 const struct kho_collection_info *to, const struct kho_feed_cursor *cursor);
/* A closed stream is allowed. */
void stream_close(struct stream *stream);
/* Calls allowance_renew() for the stream's collections, if the allowance is used up. */
int stream_renew_allowance(struct mirror *mirror, const struct stream *stream);
/* Passes the next pages to `handle`, for about a second. Returns 1 at the end of a round, 0 before
 * it or while the target's audit collector is behind, or an error. It closes the stream unless that
 * can continue without missing a page. */
int stream_read(struct track *track, struct stream *stream,
                int (*handle)(struct track *track, const struct page *page));
/* Writes a page to the stream's collection in the target, without what `ledger` suppresses. Returns
 * KHO_ECOLLECTIONGONE if one of the stream's names has passed to another collection, or if the copy
 * was promoted. */
int stream_write(struct mirror *mirror, const struct stream *stream, const struct page *page,
                 const struct ledger *ledger);

/* Returns the track of the data set's line (family.h), or NULL. */
struct track *session_find_track(const struct mirror *mirror, uint64_t dataset);

#endif
