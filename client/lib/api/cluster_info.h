/* cluster_info.h: a cache that holds the names and the collection list to which the result of
 * kho_cluster() points. */
#ifndef KHO_CLIENT_LIB_API_CLUSTER_INFO_H
#define KHO_CLIENT_LIB_API_CLUSTER_INFO_H

#include <internal/api/client.h>
#include <internal/proto/map.h>

/* The public view of a map, with copies of its names. A zeroed struct is an empty cache. */
struct cluster_info_cache {
    uint64_t epoch, map_hash;
    char authority[33];
    struct kho_collection_info *collections;
    size_t collection_count;
    char (*names)[65];
};
/* Copies the names out of `map`, unless that map is already cached. Returns 0 or -ENOMEM. */
int cluster_info_update(struct cluster_info_cache *cluster, const struct map *map,
                        const struct kho_heap *heap);
void cluster_info_fini(struct cluster_info_cache *cluster, const struct kho_heap *heap);

#endif
