/* cluster_info.c: copies the names that kho_cluster returns out of the cluster map. */
#include "client/api/cluster_info.h"

#include <errno.h>

#include "client/io/os.h"

int api_cluster_update(struct api_cluster *cluster, const struct map *map,
                       const struct kho_heap *heap)
{
    if (cluster->epoch == map->epoch && cluster->map_hash == map->hash)
        return 0;
    struct kho_collection_info *collections = NULL;
    char(*names)[65] = NULL;
    size_t count = map->collection_count;
    if (count > 0) {
        collections = api_allocate(heap, count * sizeof *collections);
        names = api_allocate(heap, count * sizeof *names);
        if (collections == NULL || names == NULL) {
            api_release(heap, collections);
            api_release(heap, names);
            return -ENOMEM;
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        struct map_collection c;
        map_collection(map, i, &c);
        memcpy(names[i], c.name, sizeof names[i]);
        collections[i] = (struct kho_collection_info){
            .name = names[i],
            .id = c.id,
            .replicas = c.replicas,
            .separator = c.separator == KHO_NO_SEPARATOR ? -1 : (int)c.separator};
    }
    struct map_node home;
    map_node(map, map->home, &home);
    api_cluster_fini(cluster, heap);
    *cluster = (struct api_cluster){.epoch = map->epoch,
                                    .map_hash = map->hash,
                                    .collections = collections,
                                    .collection_count = count,
                                    .names = names};
    memcpy(cluster->home, home.name, sizeof cluster->home);
    return 0;
}

void api_cluster_fini(struct api_cluster *cluster, const struct kho_heap *heap)
{
    api_release(heap, cluster->collections);
    api_release(heap, cluster->names);
    *cluster = (struct api_cluster){0};
}
