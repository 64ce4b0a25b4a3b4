/* other_site.c: see other_site.h. */
#include "client/tools/ops/policy/other_site.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/policy/policy.h"

char *other_site_seeds(const struct kho_map *map)
{
    char *seeds = ops_copy(nullptr, 0);
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node node;
        kho_map_node(map, i, &node);
        const bool is_ipv6 = strchr(node.address, ':') != nullptr;
        char *longer = ops_format("%s%s%s%s%s:%u", seeds, i > 0 ? "," : "", is_ipv6 ? "[" : "",
                                  node.address, is_ipv6 ? "]" : "", node.port);
        free(seeds);
        seeds = longer;
    }
    return seeds;
}

int other_site_ask(const struct connection *own, const uint8_t cluster[16], const char *seeds,
                   struct kho_policy *ret_policy, struct ops_error *error)
{
    /* The local directory and the etcd of the own cluster do not apply to the other one. */
    const struct target target = {
        .seeds = seeds, .certs = target_certs(&own->target), .deadline_ms = own->deadline_ms};
    struct connection *connection;
    int rc = connection_create(&target, &connection, error);
    if (rc != 0)
        return rc;

    connection_refresh(connection);
    const struct kho_map map = policy_map(connection);
    if (memcmp(map.cluster, cluster, sizeof map.cluster) == 0)
        *ret_policy = policy_of_cluster(connection);
    else
        rc = ops_fail(error, KHO_ECLUSTER, "another cluster responds at %s", seeds);
    connection_close(connection);
    return rc;
}
