/* moving.h: a change of the nodes with all that follows from it: the map that is decided, then
 * rounds of repair until nothing is left to be moved. */
#ifndef KHO_CLI_MOVING_H
#define KHO_CLI_MOVING_H

#include "client/cli/cluster/connect.h"
#include "client/cli/util/progress.h"

struct moving {
    struct connection *connection;
    uint64_t pace; /* bytes a second, as kho_repair takes it */
    bool quiet;    /* no line of progress */
    bool stop;     /* set by a signal: no further step begins (KHO_ECANCELED) */

    /* What came of it. */
    struct kho_node_change_result change;
    uint64_t copied, copied_bytes, rounds;
    bool unchanged; /* of moving_run: the map already contained the whole result */

    struct progress progress;
    kho_call_id call; /* the repair under way, for kho_cancel */
    bool done;
    int status;
    struct kho_repair_result repair;
};

/* The change alone: 0, or what kho_node_change ends with. */
int moving_change(struct moving *moving, const struct kho_node_change *wanted);
/* Carries the change out, and brings one that is under way to its end first. Where it was
 * interrupted, the same again goes on. 0, or what kho_node_change and kho_repair end with. */
int moving_run(struct moving *moving, const struct kho_node_change *wanted);

#endif
