/* schedule.h: decides whether a repair of the daemon is worth logging, and how long to pause before
 * the next one. It does no I/O: repair.c supplies the results and the times.
 *
 * Even a repair that finds nothing costs the nodes work, because they must report their digests. If
 * such a repair is slow, the nodes are busy, so the pause after it grows to 20 times its duration.
 * If a repair cannot fix a problem (for example, too many replicas are damaged), the next one
 * cannot either. The problem is logged once, and retried with exponential backoff until something
 * changes. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_SCHEDULE_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_SCHEDULE_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/api/admin.h>

#define SCHEDULE_PAUSE_MAX_MS 300000u

struct schedule {
    uint32_t interval_ms; /* the shortest pause; the owner sets it and zeroes the other fields */
    uint32_t pause_ms;    /* pause before the next repair */
    bool logged;          /* the start of the current repair has been logged */
    bool stuck;           /* the last repair made no progress on the problems that it found */
    int status;           /* the status of the last repair */
    struct kho_repair_result last;
};

/* Returns true if a repair that ends with `status` has failed. An unreachable node is not a failure
 * here, because the daemon logs and polls each node separately. */
bool schedule_is_failure(int status);
/* Processes a progress report of the current repair. Returns true if the repair's start should be
 * logged now, which happens at most once per repair. */
bool schedule_repair_begins(struct schedule *schedule, const struct kho_repair_result *result);
/* Processes the final result of a repair, which lasted `took_ms`, and sets `pause_ms`. Returns true
 * if the end should be logged, which is always the case if the start was logged. */
bool schedule_repair_ended(struct schedule *schedule, const struct kho_repair_result *result,
                           int status, uint64_t took_ms);

#endif
