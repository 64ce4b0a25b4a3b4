/* rotation.h: remembers what a recurring check of a growing directory has covered.
 *
 * A round takes the new units (volumes or receipts), those that are pending, and a quota of old
 * ones. The quota depends only on the time that has passed, so a round does not grow with the
 * directory. Instead, a rotation through all old units takes longer.
 *
 * The state file (state_file.h) "checked" in the directory has `mark`, `cursor`, `time_ms`,
 * `inspected_ms` and the pending units. If it is missing or damaged, all units are new. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_ROTATION_H
#define KHO_CLIENT_TOOLS_OPS_BASE_ROTATION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct rotation {
    /* The caller sets these, and zeroes the rest. */
    const char *dir;
    uint64_t interval_ms; /* the time between two rounds */
    uint64_t unit_ms;     /* the quota has one unit for each such time */
    uint64_t quota_min;

    /* These are stored. The caller defines the first two, which start as 0. */
    uint64_t mark;         /* where the new units begin */
    uint64_t cursor;       /* the next old unit */
    uint64_t time_ms;      /* the quota is used up to this time */
    uint64_t inspected_ms; /* when the caller last looked for changed files, if it needs that */
    uint64_t *pending;     /* sorted; the units that have failed or are unfinished */
    size_t pending_count;
};

void rotation_load(struct rotation *rotation);
/* A failure is ignored, because it only makes the next process repeat some work. */
void rotation_store(const struct rotation *rotation);
void rotation_fini(struct rotation *rotation);

/* Returns the quota that accrues in this time. */
uint64_t rotation_quota(const struct rotation *rotation, uint64_t elapsed_ms);
/* Returns the quota of a round that begins now, which is at most that of one interval. */
uint64_t rotation_begin(struct rotation *rotation, uint64_t now_ms);
/* Returns how long a rotation through `count` units takes, if each round ends within its interval.
 */
uint64_t rotation_duration_ms(const struct rotation *rotation, uint64_t count);

bool rotation_is_pending(const struct rotation *rotation, uint64_t unit);
void rotation_add_pending(struct rotation *rotation, uint64_t unit);

#endif
