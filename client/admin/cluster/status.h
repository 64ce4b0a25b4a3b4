/* status.h: the call that collects the status of every node, and the parts of it that another call
 * needs to extend it (health.c). */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_STATUS_H
#define KHO_CLIENT_ADMIN_CLUSTER_STATUS_H

#include "client/lib/control/admin_call.h"

int client_status(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                  kho_call_id *ret_call);
int client_audit_status(struct client *client, uint32_t deadline_ms, void *context,
                        struct kho_now now, kho_call_id *ret_call);
int client_rollback_status(struct client *client, uint32_t deadline_ms, void *context,
                           struct kho_now now, kho_call_id *ret_call);

/* The request to one shard, and that shard's response. */
struct status_query {
    struct status *status;
    struct request request;
    uint32_t node, shard;
    bool requested; /* the request is in flight */
    bool served;    /* the shard has responded, and holds no map that conflicts with the client's */
    uint64_t stats[STAT_COUNT];
};

/* A call that extends the status call has this as its first member. */
struct status {
    struct admin_call base;
    /* Runs when the request to a shard has ended, and decides whether the call ends. */
    void (*shard_ended)(struct client *client, struct status_query *query, struct kho_now now);
    uint64_t map_hash;                  /* of the map that the queries and the results describe */
    struct status_query *shard_queries; /* ordered by node, then by shard */
    uint32_t shard_query_count;
    uint32_t waiting; /* requests in flight */
    struct status_node *nodes;
    struct kho_node_status *results;
    uint32_t node_count;
};

/* Frees earlier results, and queries every shard of the current map. Returns 0 or -ENOMEM. */
int status_request_all(struct client *client, struct status *status, struct kho_now now);
/* These implement the members of struct admin_kind with the same names. status_finish() completes
 * `results`, and status_stop() frees `shard_queries`. */
void status_finish(struct client *client, struct admin_call *base, int code, struct kho_now now);
void status_stop(struct client *client, struct admin_call *base);
void status_free_result(struct client *client, struct admin_call *base);

#endif
