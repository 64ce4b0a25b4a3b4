/* sweeper.h: runs the passes of the sweep (client/tools/object/sweep.h) for the repair daemon.
 *
 * The sweep blocks, so each pass has a thread. The passes share a client of their own, which is
 * opened when the cluster first has a collection to sweep. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_SWEEPER_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_SWEEPER_H

#include <pthread.h>
#include <stdatomic.h>

#include "client/tools/agent/repair/status_record.h"
#include "client/tools/object/sweep.h"
#include "client/tools/ops/cluster/connection.h"

/* The owner zeroes the struct. It may change `wanted` at any time, and the next pass uses that. */
struct sweeper {
    struct sweep_options wanted;

    struct kho_queue *queue;
    pthread_t thread;
    bool running;
    atomic_bool ended, cancelled;
    uint64_t begun_ms, next_ms;
    int status;                     /* that of the last pass, so that a failure is logged once */
    struct sweep_position position; /* a copy of result.position, under a lock */
    bool failed;                    /* `result` has counted a failure; under the same lock */
    /* These belong to the thread while a pass is running. */
    struct sweep sweep;
    struct sweep_options options;
    struct sweep_result result;
};

/* Logs a pass that has ended, and notes it in `record`. If `may_start` is set, it then starts a
 * pass if one is due, which is six times per grace period. The pass continues from the stored
 * schedules (sweep_schedule.h). It does not block. */
void sweeper_poll(struct sweeper *sweeper, const struct connection *connection, bool may_start,
                  struct record *record);
/* Makes a running pass end soon. */
void sweeper_cancel(struct sweeper *sweeper);
/* Cancels a running pass, and waits for its end, and notes its position in `record`. */
void sweeper_fini(struct sweeper *sweeper, struct record *record);

#endif
