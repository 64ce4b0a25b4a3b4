/* collection.h: creates, changes, measures and drops collections.
 *
 * The caller has called connection_refresh(). A function that takes an `error` returns 0 or a
 * negative status. If the map is unconfirmed, connection_final_status() may replace that status. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_COLLECTION_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_COLLECTION_H

#include "client/tools/ops/cluster/connection.h"

/* Creates a collection. If `if_missing` is set, a collection that already exists is no error,
 * unless it holds records and objects are wanted. */
int collection_create(struct connection *connection, const struct kho_collection_info *settings,
                      bool if_missing, struct ops_error *error);
/* Changes the settings of a collection that `which` selects, as in kho_collection_set(). */
int collection_set(struct connection *connection, const struct kho_collection_info *settings,
                   unsigned which, struct ops_error *error);

/* Compares the replicas of a collection, or of all if `name` is NULL, and adds the numbers of
 * records, bytes and faulty partitions to `sum`. Returns the status of kho_verify(). */
int collection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum);

/* The size of a collection according to its reachable replicas. `records` includes tombstones. */
struct collection_size {
    uint64_t records, bytes;
    bool partial; /* some replicas were not reached, so the collection may be larger */
};
/* Measures a collection. Whatever cannot be reached counts as 0. */
struct collection_size collection_measure(struct connection *connection, const char *name);
/* Counts what a drop would remove. */
int collection_plan_drop(struct connection *connection, const char *name,
                         struct collection_size *ret_size, struct ops_error *error);
/* Moves a collection to the trash, or deletes it if `permanently` is set. */
int collection_drop(struct connection *connection, const char *name, bool permanently,
                    struct ops_error *error);

#endif
