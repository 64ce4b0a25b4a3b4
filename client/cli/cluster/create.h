/* create.h: creates a cluster, and moves its map authority to or from etcd. */
#ifndef KHO_CLI_CLUSTER_H
#define KHO_CLI_CLUSTER_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/admin.h>

struct connection;

/* Runs kho_cluster_init and writes the map to `map_file`. 0 or the error, said to stderr. A map
 * that can't be written (*ret_kept) is said, too, and is no error: every node has it. */
int cluster_init_at(const struct kho_cluster_plan *plan, uint32_t deadline_ms, const char *map_file,
                    bool *ret_kept);

/* Runs kho_cluster_move to its end: 0 or its error, said to stderr. */
int etcd_move(struct connection *connection, const struct kho_cluster_move *move);

#endif
