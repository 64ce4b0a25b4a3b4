/* walk.h: the blocking calls with which the ledger's modules read many keys without their values.
 * They return 0, KHO_ECANCELED, or the first error of a call or of a record. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_WALK_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_WALK_H

#include <kho/feed.h>

#include "client/tools/ops/cluster/connection.h"

/* The caller zeroes the members that it does not need. */
struct walk {
    void (*visit)(void *arg, const struct kho_result *record);
    void *arg;
    /* If this is set, only the records that it accepts are visited. */
    bool (*selects)(const void *selects_arg, const struct kho_result *record);
    const void *selects_arg;
    bool (*proceed)(void *proceed_arg); /* is called after each page, and returns false to cancel */
    void *proceed_arg;

    /* For walk_list(). */
    const struct ops_observer *observer;
    const struct kho_item *group; /* if it is set, only this key's group is listed */
    bool as_eraser;               /* the right `erase` suffices to list that group */
    uint64_t records_max;         /* if it is not 0, the walk pauses once `records` reaches it */
    uint64_t records;
    struct kho_cursor cursor;
    bool complete;

    /* Private state. */
    struct lane *lane; /* NULL on the caller's thread */
    uint64_t until_ms;
    struct waited_status waited;
};

/* Visits the collection's records from `cursor` on, which it advances. */
int walk_list(struct walk *walk, struct connection *connection, const char *name);
/* Visits the records that the keys of these items have. */
int walk_keys(struct walk walk, struct connection *connection, const char *name,
              const struct kho_item *items, size_t count);
/* Visits the changes after *time_ms, by the nodes' clocks, including all that were acknowledged
 * before the call. On success, it raises *time_ms to where the next call must begin. */
int walk_changes(struct walk walk, struct connection *connection, const char *name,
                 const struct kho_feed_options *options, uint64_t *time_ms);

/* These two work like walk_list() without a group or a pause, and like walk_changes(), but divide a
 * long walk among lanes. Those call `selects` concurrently, and `visit` one at a time. The caller's
 * thread calls `proceed` meanwhile. */
int walk_list_in_lanes(struct walk walk, struct connection *connection, const char *name);
int walk_changes_in_lanes(struct walk walk, struct connection *connection, const char *name,
                          const struct kho_feed_options *options, uint64_t time_ms);

#endif
