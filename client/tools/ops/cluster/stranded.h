/* stranded.h: finds the collections that keep a lost node from being replaced.
 *
 * A partition moves only with a quorum of the old replicas of every collection (R5). A collection
 * with fewer replicas than the cluster, even one in the trash, is *stranded* if the nodes that are
 * down leave it no such quorum, although all others have one. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_STRANDED_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_STRANDED_H

#include <internal/api/admin.h>

struct stranded {
    size_t count;                          /* the other members are zero if this is 0 */
    struct kho_map_collection first;       /* it is in the trash only if all of them are */
    char node[KHO_PRINCIPAL_NAME_MAX + 1]; /* one that is down, and that `first` needs */
};

/* `is_down` has a flag for each node of the map. */
struct stranded stranded_find(const struct kho_map *map, const bool *is_down);
bool stranded_is_trash(const struct stranded *stranded);
/* Returns a clause that names the first collection and its node, for the caller to free. */
char *stranded_describe(const struct stranded *stranded);

#endif
