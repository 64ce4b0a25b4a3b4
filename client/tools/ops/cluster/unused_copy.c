/* unused_copy.c: see unused_copy.h. If the map or the certificate cannot be read, a copy counts as
 * readable, so that a job tries it and reports the failure. */
#include "client/tools/ops/cluster/unused_copy.h"

#include <internal/base/family.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/topology.h"

static bool has_grant(const struct kho_map *map, uint32_t collection)
{
    for (uint32_t i = 0, count = rules_counts(map).grant_count; i < count; i++) {
        struct kho_grant grant;
        kho_map_grant(map, i, &grant);
        if (grant.collection == collection)
            return true;
    }
    return false;
}

bool unused_copy_in_map(const struct kho_map *map, uint64_t dataset)
{
    bool has_original = false;
    for (uint32_t i = 0; !family_is_root(dataset) && i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        bool mirrored = one.state == KHO_COLLECTION_MIRRORED;
        bool is_held = one.kind == KHO_COLLECTION_HOLD && one.state != KHO_COLLECTION_TRASHED;
        if (family_reaches(dataset, one.dataset) && (mirrored || is_held || has_grant(map, one.id)))
            return false;

        has_original |= family_is_copy(dataset, one.dataset) &&
                        one.kind == KHO_COLLECTION_ORDINARY &&
                        (mirrored || one.state == KHO_COLLECTION_LIVE);
    }
    return has_original;
}

bool unused_copy_is_denied(const struct connection *connection, uint64_t dataset)
{
    const char *certs = target_certs(&connection->target);
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    struct kho_map map;
    return certs != NULL && !family_is_root(dataset) && topology_map(connection->client, &map) &&
           unused_copy_in_map(&map, dataset) &&
           credentials_read_principal(certs, &own, problem) == 0 && own.role == KHO_ROLE_SERVICE;
}
