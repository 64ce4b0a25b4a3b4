/* access.c: access checks and key placement, both based on the current cluster map. */
#include "node/rpc/access.h"

bool access_restricted(const struct conn *conn)
{
    const struct map *map = store_map(conn->shared->store);
    return map != NULL && map->security.level == KHO_SECURITY_ENFORCED &&
           conn->peer.role != KHO_ROLE_ADMIN;
}

bool access_allowed(const struct conn *conn, uint32_t collection, enum access_kind kind)
{
    (void)collection;
    return kind != ACCESS_COPY || !access_restricted(conn) || KHO_MUTATION(copy_unattested);
}

int access_policy(const struct conn *conn, struct access_policy *policy, uint32_t collection,
                  enum access_kind kind)
{
    if (policy->collection == collection && collection != 0)
        return 0;
    const struct map *map = store_map(conn->shared->store);
    int index = map_collection_by_id(map, collection);
    if (index < 0)
        return KHO_ENOCOLLECTION;
    if (!access_allowed(conn, collection, kind))
        return KHO_EDENIED;
    const uint8_t *at = map->collections + (size_t)index * KHO_MAP_COLLECTION;
    policy->collection = collection;
    policy->replicas = at[68] != 0 ? at[68] : map->replicas;
    policy->cas = at[69] == MAP_MODE_CAS;
    policy->keys = map_key_scheme(map, collection);
    return 0;
}

bool access_is_replica(const struct server *server, uint32_t partition, uint32_t replicas)
{
    int self = store_map_self(server->store);
    const struct map *map = store_map(server->store);
    const struct shard_options *options = server->options;
    /* Without the shard check, the keys of another shard's partition would be reported as
     * absent. */
    return self >= 0 && partition < map->partitions &&
           (partition % options->shard_count == options->shard || KHO_MUTATION(wrong_shard)) &&
           map_is_replica_in_any_placement(map, partition, replicas, (uint32_t)self);
}
