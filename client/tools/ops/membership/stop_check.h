/* stop_check.h: finds out whether every partition would still have its quorums if some nodes
 * stopped. It writes only test records, and does not keep others from stopping nodes. */
#ifndef KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_STOP_CHECK_H
#define KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_STOP_CHECK_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

/* The struct must not move until the connection is closed, because kho_flush() may still use it. */
struct stop_check {
    bool ok;
    struct snapshot
        *snapshot; /* the latest survey; its availability assumes that the named nodes stop */
    bool probed, probe_failed;
    char *unproven;         /* the needed nodes that did not commit the probe, as "a,b", or NULL */
    char *slow;             /* the same for the needed nodes with slow disks (slow_disk.h) */
    char *connecting;       /* the same for the needed nodes whose clients are still connecting */
    const char *files_lost; /* a named node that must first save its records, or NULL */
    const char *const *names; /* borrowed from the caller of stop_check_run() */
    size_t count;
    /* The rest is private. */
    struct connection *connection;
    struct waited_status flush;
};

struct stop_check_options {
    bool probe;             /* the other nodes must have their clients, and commit a test write */
    bool accept_lost_files; /* the named nodes may lose the records of files that were removed */
};

/* Checks the `count` named nodes. Returns 0 if there is an answer, OPS_ENONODE, or an error of
 * kho_health(). In every case, call stop_check_fini(). */
int stop_check_run(struct stop_check *check, struct connection *connection,
                   const char *const *names, size_t count, struct stop_check_options options,
                   struct ops_error *error);
/* Returns true if the node, which may be NULL, is one of those passed to stop_check_run(). */
bool stop_check_names(const struct stop_check *check, const struct snapshot_node *node);
void stop_check_fini(struct stop_check *check);

#endif
