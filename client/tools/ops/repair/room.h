/* room.h: checks that the nodes have room for what a change of the membership, a restore or a hold
 * would send them. A node that one of these has filled refuses the services' writes too.
 * stat_disk_room() defines the room on a disk, which includes dead data. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_ROOM_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_ROOM_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"

enum { ROOM_TEXT_SIZE = 256 };

/* Changes nothing. Returns KHO_EFULL or KHO_ENOSPACE if a node lacks memory or disk space, and then
 * names the node, the figures and the remedy in `ret_shortage`. Returns KHO_EDEADLINE if the change
 * cannot be planned in time. Otherwise it returns 0, even for an invalid change, whose commit
 * reports the error. It warns about a node whose room is unknown. */
int room_check(struct connection *connection, const struct kho_node_change *wanted,
               const struct ops_observer *observer, char ret_shortage[ROOM_TEXT_SIZE]);

/* New records that spread evenly over the partitions. Index i has the totals for the i-th replicas
 * of all partitions. */
struct room_load {
    uint64_t keys[KHO_REPLICAS_MAX];
    uint64_t bytes[KHO_REPLICAS_MAX]; /* after compression */
};
/* Returns 0, or a shortage like room_check(). If `with_margin` is set, some room must remain for
 * other writes. It skips the nodes whose room is unknown. */
int room_check_load(struct connection *connection, const struct room_load *load, bool with_margin,
                    char ret_shortage[ROOM_TEXT_SIZE]);
/* Like room_check_load() without a margin, for a second copy of one of the cluster's collections.
 */
int room_check_copy(struct connection *connection, const struct kho_collection_info *collection,
                    char ret_shortage[ROOM_TEXT_SIZE]);

#endif
