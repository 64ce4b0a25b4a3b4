/* cluster_info.h: the memory behind the result of kho_cluster. */
#ifndef KHO_CLIENT_API_CLUSTER_INFO_H
#define KHO_CLIENT_API_CLUSTER_INFO_H

#include <kho/kho.h>
#include <proto/map.h>

/* The public view of a map, with copies of its names. Zeroed: none yet. */
struct api_cluster {
    uint64_t epoch, map_hash;
    char home[33];
    struct kho_collection_info *collections;
    size_t collection_count;
    char (*names)[65];
};
/* Copies what `map` says if it isn't the one copied before. */
int api_cluster_update(struct api_cluster *cluster, const struct map *map,
                       const struct kho_heap *heap);
void api_cluster_fini(struct api_cluster *cluster, const struct kho_heap *heap);

#endif
