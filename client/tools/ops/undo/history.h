/* history.h: finds the keys of one collection that have changed since a period began, who has
 * written each last, and which saved version is its earlier state (undo.h). It changes nothing.
 *
 * If those keys do not fit into memory, they are divided by their hash into *parts*. */
#ifndef KHO_CLIENT_TOOLS_OPS_UNDO_HISTORY_H
#define KHO_CLIENT_TOOLS_OPS_UNDO_HISTORY_H

#include "client/lib/object/store.h"
#include "client/tools/ops/audit/archive/writes.h"
#include "client/tools/ops/backup/repository/inventory.h"
#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/copy/remote.h"
#include "client/tools/ops/undo/undo.h"

enum { CLOCK_LAG_MAX_MS = 1000 }; /* how far this machine's clock may be behind the nodes */

/* Zero stands for a key that has never had a record. */
struct key_state {
    struct kho_version version;
    uint32_t expires_s;
    bool has_value;
};

struct changed_key {
    struct changed_key *next, *next_in_bucket;
    struct key_tag tag;
    struct key_state newest;
    struct key_state saved;  /* the latest saved state up to `logged`, or from before the period */
    struct key_state logged; /* the last logged write below `newest` that is not selected */
    /* Who has written `newest`. A derived write belongs to the writer of the previous one. */
    enum { WRITER_UNKNOWN, WRITER_SELECTED, WRITER_OTHER, WRITER_DERIVED } writer;
    /* The ballots of the first and the last selected write, and the first delete by the expiry
     * since the start. Each is zero if there is none. */
    struct kho_version first_selected, last_selected, first_expiry;
    /* Unselected writes below `newest` that may not count as `logged`: those of other undos, and
     * the last one that a replica has logged for the selected writer after the period. */
    struct key_state last_undo, last_late;
    struct kho_version first_undo;
    bool by_undo;       /* an undo has written `newest` */
    uint64_t logged_ms; /* when a replica accepted `newest`, if that is selected */
    bool affected;      /* it has, or may have, a selected write */
    bool undated;       /* `newest` is not selected, but may stem from the period */
    bool in_gap;        /* `newest` is selected, but the archive may lack a write since `saved` */
    uint64_t rewritten_ms; /* the ballot of the last logged rewrite below `newest`, or 0 */
    uint64_t unchanged_ms; /* up to this time, the points show no state after `saved` */

    /* revert.c sets these. */
    bool queued; /* it has been in a batch */
    enum undo_outcome outcome;
    bool has_saved_value; /* according to its latest look-up */
    struct kho_id upload; /* for an object with chunks; zero until its marker is written */
    uint64_t uploaded;    /* the bytes of the chunks that were written */

    size_t len;
    uint8_t bytes[];
};

struct history {
    /* The caller sets these, which are borrowed, and zeroes the rest. */
    const struct undo_options *options;
    const struct inventory *inventory;
    struct remote *remote;
    struct undo_result *result;

    struct kho_collection_info settings;
    struct object_store store; /* also for a collection of records */
    struct point_chain base;   /* up to the last point that ended before the period */
    struct audit_pacer pacer;  /* for the reverting writes, of all parts */
    struct writes writes;      /* unused without an archive */
    struct changed_key *keys;  /* a list of the current part's keys */

    /* Private. */
    char actor[KHO_ACTOR_MAX + 1]; /* names the writer and the start in the audit log */
    uint64_t lead_ms; /* how far the versions of the period may be ahead of the clocks */
    uint64_t part_from, part_width; /* a range of 32-bit hashes */
    struct changed_key **buckets;
    size_t bucket_count, bytes;
};

/* Checks that the collection `name`, which is borrowed, can be undone. Returns like undo_run().
 * Call history_fini() in any case. The struct must not be moved. */
int history_init(struct history *history, const char *name, struct ops_error *error);
void history_fini(struct history *history);
/* Replaces `keys` with those of the next part. Returns 1, 0 after the last part, or an error. */
int history_next_part(struct history *history, struct ops_error *error);

/* Returns a key of the current part, or NULL. */
struct changed_key *history_find(const struct history *history, const void *key, size_t key_len);
/* Compares two origins like strcmp(). Those of one object are equal although the sweep has raised
 * one of them. */
int history_compare(const struct history *history, struct kho_version a, struct kho_version b);

typedef int (*history_visit_fn)(const struct kho_result *record, void *arg);
enum { POINTS_BASE = 1, POINTS_LATER = 2 };
/* Passes the records of these `points` to `visit`. It may omit those of keys that are neither
 * `affected` nor `undated`. `what` labels the progress. It stops if `visit` returns anything but 0,
 * and returns that without setting `error`. Otherwise it returns like undo_run(). */
int history_read_points(const struct history *history, unsigned points, const char *what,
                        history_visit_fn visit, void *arg, struct ops_error *error);

#endif
