/* saved_map.c: see saved_map.h. */
#include "client/tools/ops/backup/repository/saved_map.h"

#include "client/tools/ops/backup/repository/inventory.h"
#include "client/tools/ops/base/memory.h"

static int copy_latest(const struct inventory *inventory, struct point_buffer *ret_map,
                       struct ops_error *error)
{
    const struct catalog_entry *entry = catalog_find(&inventory->catalog, POLICY_POINTS, 0);
    if (entry == NULL)
        return ops_fail(error, KHO_ENOCOLLECTION, "%s holds no policy; see 'kho backup ls'",
                        inventory->catalog.dir);
    const struct inventory_point *point = inventory_point(inventory, entry);
    const struct policy_source *map = &inventory->sources[point->source];
    int rc = catalog_check_encrypted(entry, point->header.encrypted, error);
    if (rc == 0)
        *ret_map = (struct point_buffer){.bytes = ops_copy(map->bytes, map->len), .len = map->len};
    return rc;
}

int saved_map_read(const char *dir, const struct keyring *keyring, uint64_t until_ms,
                   struct point_buffer *ret_map, struct ops_error *error)
{
    struct inventory inventory;
    int rc = inventory_init_until(&inventory, dir, keyring, false, until_ms, NULL, error);
    if (rc == 0)
        rc = copy_latest(&inventory, ret_map, error);
    inventory_fini(&inventory);
    return rc;
}
