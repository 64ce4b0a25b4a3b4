/* call_result.h: submits calls on a simulated client and keeps copies of their results.
 *
 * The caller owns a struct call_result, which must not move until `done` is set. Afterwards,
 * call_result_fini() frees the copies. */
#ifndef KHO_TESTS_SIM_CLUSTER_CALL_RESULT_H
#define KHO_TESTS_SIM_CLUSTER_CALL_RESULT_H

#include "tests/sim/cluster/cluster.h"

struct call_result {
    struct queue link; /* in the client's list of calls in flight */
    bool done;
    bool crashed; /* the client crashed before the call completed */
    enum client_verb verb;
    kho_call_id call;
    uint64_t begun_ns, ended_ns;
    /* The lowest epoch that the client had during the call, or 0 if it had no map. A client can
     * return to an older map (client/lib/rpc/epoch.h). */
    uint64_t lowest_epoch;
    int status;
    size_t count;
    struct kho_result *results; /* keys, values and details are copies */
    struct kho_cursor next_cursor;
    struct kho_feed_cursor feed_cursor;
    int list_done;                    /* for a feed: it has caught up */
    struct kho_verify_result *verify; /* `count` entries; names are copies */
    struct kho_principal *principals;
    struct kho_replica_check *checks;     /* `count` entries */
    struct kho_verify_deep_result deep;   /* its pointers are not valid */
    struct kho_value_conflict *conflicts; /* deep.conflict_count entries */
    /* Only name, status, epoch, map_conflict, stats, version and the metrics are filled in. */
    struct kho_node_status *nodes;
    struct kho_health_report health; /* its pointers are NULL */
    struct kho_node_health node_health[VNET_NODES_MAX];
    uint8_t unavailable[KHO_PARTITIONS_MAX / 8];
    struct kho_audit_result audit; /* its blocks are a copy */
    struct kho_repair_result repair;
    struct kho_node_change_result node_change;
    struct kho_loss loss; /* the first loss that a repair reported */
    struct kho_rebalance_status rebalance;
    char rebalance_node[33];     /* storage for rebalance.node */
    struct kho_receipt *receipt; /* verified again from its bytes; NULL if there is none */
    struct kho_lease lease;
    char lease_name[KHO_LEASE_NAME + 1]; /* storage for lease.name */
    /* Completion callback; it may free the result. */
    void (*on_done)(struct call_result *result, void *arg);
    void *arg;
};

void call_result_fini(struct call_result *result);

/* Each submit function starts one call of the client core, whose outcome goes into `result`. It
 * returns 0 if the call has started, or the error with which the core rejected it. */
int submit_records(struct call_result *result, struct sim_client *sim_client, enum client_verb verb,
                   const char *collection, const struct kho_item *items, size_t count,
                   uint32_t deadline_ms);
int submit_list(struct call_result *result, struct sim_client *sim_client, const char *collection,
                const struct kho_cursor *from, size_t limit, unsigned flags, uint32_t deadline_ms);
int submit_list_group(struct call_result *result, struct sim_client *sim_client,
                      const char *collection, const char *key, const struct kho_range *range,
                      const struct kho_cursor *from, size_t limit, unsigned flags,
                      uint32_t deadline_ms);
int submit_scan(struct call_result *result, struct sim_client *sim_client, struct kho_scan *scan,
                uint32_t deadline_ms);
int submit_feed(struct call_result *result, struct sim_client *sim_client, struct kho_feed *feed,
                uint32_t deadline_ms);
int submit_verify(struct call_result *result, struct sim_client *sim_client, const char *collection,
                  uint32_t deadline_ms);
int submit_verify_deep(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_verify_deep_options *options);
int submit_status(struct call_result *result, struct sim_client *sim_client, uint32_t deadline_ms);
int submit_principals(struct call_result *result, struct sim_client *sim_client,
                      uint32_t deadline_ms);
int submit_audit(struct call_result *result, struct sim_client *sim_client,
                 const struct kho_audit_request *request, uint32_t deadline_ms);
int submit_health(struct call_result *result, struct sim_client *sim_client,
                  const struct kho_health_options *options, uint32_t deadline_ms);
int submit_repair(struct call_result *result, struct sim_client *sim_client,
                  const char *collection);
int submit_repair_with(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_repair_options *options);
int submit_flush(struct call_result *result, struct sim_client *sim_client, uint32_t deadline_ms);
int submit_map_refresh(struct call_result *result, struct sim_client *sim_client,
                       uint32_t deadline_ms);
int submit_map_push(struct call_result *result, struct sim_client *sim_client,
                    uint32_t deadline_ms);
int submit_locate(struct call_result *result, struct sim_client *sim_client, const char *addresses);
int submit_readmit(struct call_result *result, struct sim_client *sim_client, const char *node,
                   uint32_t deadline_ms);
int submit_node_change(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_node_change *change, uint32_t deadline_ms);
/* If `authority` is NULL, etcd becomes the map authority. */
int submit_set_authority(struct call_result *result, struct sim_client *sim_client,
                         const char *authority, uint32_t deadline_ms);
int submit_security_change(struct call_result *result, struct sim_client *sim_client,
                           const struct kho_security_change *change, uint32_t deadline_ms);
int submit_erase(struct call_result *result, struct sim_client *sim_client,
                 const struct kho_erasure *erasure, uint32_t deadline_ms);
int submit_receipt_advance(struct call_result *result, struct sim_client *sim_client,
                           const struct kho_receipt *receipt, unsigned flags, uint32_t deadline_ms);
int submit_rebalance_status(struct call_result *result, struct sim_client *sim_client,
                            uint32_t deadline_ms);
int submit_lease(struct call_result *result, struct sim_client *sim_client, const char *name,
                 uint32_t ttl_ms, uint32_t deadline_ms);
int submit_collection_create(struct call_result *result, struct sim_client *sim_client,
                             const char *name, uint32_t deadline_ms);
int submit_collection_create_with(struct call_result *result, struct sim_client *sim_client,
                                  const struct kho_collection_info *settings, uint32_t deadline_ms);
int submit_collection_set(struct call_result *result, struct sim_client *sim_client,
                          const struct kho_collection_info *settings, unsigned which,
                          uint32_t deadline_ms);
int submit_collection_drop(struct call_result *result, struct sim_client *sim_client,
                           const char *name, uint32_t deadline_ms);
int submit_collection_delete(struct call_result *result, struct sim_client *sim_client,
                             const char *name, uint32_t deadline_ms);
int submit_collection_rename(struct call_result *result, struct sim_client *sim_client,
                             const char *name, const char *to, bool take_over,
                             uint32_t deadline_ms);
int submit_names_adopt(struct call_result *result, struct sim_client *sim_client,
                       const struct name_row *rows, size_t count);

/* Runs the simulation until the call completes, for at most `ns`. Returns true if it completed. */
bool call_result_wait(struct call_result *result, struct sim_client *sim_client, uint64_t ns);

/* Runs until no client has a call in flight, for at most `ns`. Returns false on a timeout or a
 * failure. */
bool call_results_wait_all(struct cluster *cluster, uint64_t ns);
/* Lowers `lowest_epoch` in the calls of a client to the epoch of its map. */
void call_results_note_epoch(struct sim_client *sim_client);

/* Only cluster_client.c uses these. call_result_deliver() copies a completion from a client's core
 * into the call's result. call_results_abandon() ends all calls of a client that has crashed. */
void call_result_deliver(struct sim_client *sim_client, const struct client_done *done);
void call_results_abandon(struct sim_client *sim_client);

#endif
