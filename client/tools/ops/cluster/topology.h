/* topology.h: queries on the nodes in the client's map: their addresses, and how their replicas are
 * spread over zones. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_TOPOLOGY_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_TOPOLOGY_H

#include <stdbool.h>

#include <internal/api/admin.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/observer.h"

/* Views the client's map, which is valid until the next call of the library. Returns false if
 * the client has none. */
bool topology_map(struct kho *client, struct kho_map *ret_map);
/* Returns the addresses of all nodes as "HOST:PORT,...", for the caller to free. */
char *topology_addresses(struct kho *client);
bool topology_has_node(struct kho *client, const char *name);
/* Copies the map's entry of the node with this name. Returns false if there is none. */
bool topology_find(struct kho *client, const char *name, struct kho_map_node *ret_node);
/* Returns the number of nodes in the map. */
unsigned topology_node_count(struct kho *client);
/* Returns the number of shards of the node that has the fewest, or 1 without a map. */
unsigned topology_fewest_shards(struct kho *client);
/* Returns how many records a bulk writer should have in flight, so that the client can group them
 * into large frames for every shard. They should not take more than TOPOLOGY_BULK_BYTES. */
size_t topology_bulk_records(struct kho *client);
enum { TOPOLOGY_BULK_BYTES = 32 << 20 };
/* Returns true if a map change has removed one of the addresses in `seeds`. `before` and `after`
 * are the addresses of all nodes before and after the change. All three are lists
 * "HOST:PORT,...". */
bool topology_seed_was_removed(const char *seeds, const char *before, const char *after);
/* Warns of each address in the map that cannot work from other machines. */
void topology_warn_addresses(struct kho *client, const struct ops_observer *observer);
/* Warns about each host name in `entered` (the user's addresses) that resolves only to loopback,
 * unless every address in `all` (those of all nodes) is on loopback too. It blocks while it
 * resolves names. */
void topology_warn_loopback_names(const char *entered, const char *all,
                                  const struct ops_observer *observer);
/* Returns the number of zones that have a node whose state in the map is "up" or "joining". A node
 * without a zone counts as a zone of its own. */
unsigned topology_zone_count(struct kho *client);
/* For a collection with fewer replicas than its cluster, returns the number of partitions in which
 * two of its first three replicas share a zone, although there are three zones or more. Otherwise
 * returns 0. */
uint32_t topology_crowded_partitions(const struct kho_map *map, unsigned replicas);
/* Returns 0 if a new collection would have no such partition, and otherwise -EINVAL. */
int topology_check_replicas(const struct kho_map *map, const char *collection, unsigned replicas,
                            struct ops_error *error);

struct node_names {
    char **items;
    size_t count;
};
/* Copies the `count` node names in `words`. If `machines` is set, a word stands for all nodes of a
 * machine, and is its name, its id, or the name or host of one of its nodes. A word that matches
 * nothing is copied as it is. The caller calls node_names_fini(). */
struct node_names topology_select(struct kho *client, const char *const *words, size_t count,
                                  bool machines);
void node_names_fini(struct node_names *names);

struct topology_warning {
    const char *code; /* a stable name for programs; NULL if there is nothing to warn of */
    struct kho_map_node node;
    char message[512];
};

/* Returns the warning "zones_unequal" if, after rebalancing, unequal zones would give a node much
 * more data than its share by weight. If `change` is not NULL, the check assumes that this change
 * has been applied. If the change leaves too few zones or machines for the replicas, the warning is
 * "zones_shared" or "machine_shared" instead, and names no node. */
struct topology_warning topology_check_map(const struct kho_map *map,
                                           const struct kho_node_change *change);
/* Like topology_check_map(), for the client's map. */
struct topology_warning topology_check(struct kho *client, const struct kho_node_change *change);

#endif
