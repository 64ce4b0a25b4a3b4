/* create.h: creates a cluster, and moves its map authority to or from etcd. */
#ifndef KHO_CLIENT_CLI_CLUSTER_CREATE_H
#define KHO_CLIENT_CLI_CLUSTER_CREATE_H

#include <stdbool.h>
#include <stdint.h>

#include <jansson.h>
#include <kho/admin.h>

struct connection;

/* Runs kho_cluster_init() and writes a copy of the map to `map_file`. Returns 0, or an error code
 * after printing it. If only the copy cannot be written, it prints a warning, sets *ret_map_saved
 * to false and returns 0, because every node has the map. */
int cluster_init_at(const struct kho_cluster_plan *plan, uint32_t deadline_ms, const char *map_file,
                    bool *ret_map_saved);

/* Moves the map authority to or from etcd and waits for the result. Returns 0, or an error code
 * after printing it. */
int etcd_set_authority(struct connection *connection, const struct kho_set_authority *move);

/* Computes the map that the plan would create, which is valid until the next call. Returns 0, or an
 * error code after printing it. */
int cluster_preview(const struct kho_cluster_plan *plan, struct kho_map *ret_map);
/* Prints the zones of such a map, each node's share of the records, and the failures that the
 * cluster would tolerate. The JSON form includes `warnings`, which is borrowed. */
void cluster_print_preview(const struct kho_map *map, json_t *warnings, bool as_json);

#endif
