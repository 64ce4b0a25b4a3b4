/* succession.c: see succession.h.
 *
 * The points are searched from the newest to the oldest, so the usual case reads one header.
 *
 * Failure: a point that cannot be read is no evidence that a cluster has written it. Nor does it
 * show that a cluster has not been superseded. */
#include "client/tools/ops/backup/create/succession.h"

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/reserved.h"

/* Returns true if the cluster has written a point with this name for the collection `id`. NULL
 * matches every cluster and every name, and 0 every id. */
static bool has_written(const struct catalog *catalog, const uint8_t *cluster, const char *name,
                        uint32_t id)
{
    for (size_t i = catalog->count; i-- > 0;) {
        struct point point;
        if ((name == NULL || strcmp(catalog->entries[i].collection, name) == 0) &&
            catalog_header(&catalog->entries[i], &point, NULL) == 0 &&
            (cluster == NULL || memcmp(point.cluster, cluster, sizeof point.cluster) == 0) &&
            (id == 0 || point.collection_id == id))
            return true;
    }
    return false;
}

/* Adds the remedies to the refusal of a collection, or of the cluster if `collection` is NULL. If
 * the point `last` cannot be read, a missing key is the likelier cause, so that error prevails. */
static int advise(const struct catalog *catalog, const struct catalog_entry *last,
                  const char *collection, struct ops_error *error)
{
    struct point point;
    bool readable = catalog_header(last, &point, error) == 0;
    if (!readable)
        ops_detail(error, "without it, the backup cannot tell whose directory this is");

    /* The job has no such option, so the advice names the command. */
    ops_detail(error,
               "if the present records are to become the latest backup, run 'kho backup create "
               "%s%s%s --accept-new' once, with the backup's key",
               shell_path(catalog->dir).text, collection != NULL ? " " : "",
               collection != NULL ? collection : "");
    if (readable)
        ops_detail(error, "otherwise restore with 'kho restore', or back up to another directory");
    return error->status;
}

/* Returns true if the cluster may have written a point of the collection. */
static bool may_have_written(const struct catalog *catalog, const uint8_t *cluster,
                             const struct kho_map_collection *collection)
{
    for (size_t i = catalog->count; i-- > 0;) {
        struct point point;
        if (strcmp(catalog->entries[i].collection, collection->name) == 0 &&
            status_is_errno(catalog_header(&catalog->entries[i], &point, NULL)))
            return has_written(catalog, cluster, POLICY_POINTS, 0);
    }
    return has_written(catalog, cluster, collection->name, collection->id);
}

/* Returns true if another cluster has written the latest point of the collection's name, and has
 * either succeeded the collection or is being mirrored by it. */
static bool is_superseded(const struct catalog *catalog, const struct kho_map *map,
                          const struct kho_map_collection *collection)
{
    const struct catalog_entry *last = catalog_find(catalog, collection->name, 0);
    if (last == NULL || collection_is_reserved(collection->name))
        return false;

    /* If the point cannot be read, the latest policy shows which cluster uses the directory. */
    const struct catalog_entry *policy = catalog_find(catalog, POLICY_POINTS, 0);
    struct point point;
    if (catalog_header(last, &point, NULL) != 0 &&
        (policy == NULL || catalog_header(policy, &point, NULL) != 0))
        return false;

    return memcmp(point.cluster, map->cluster, sizeof point.cluster) != 0 &&
           (collection->state == KHO_COLLECTION_MIRRORED ||
            may_have_written(catalog, map->cluster, collection));
}

/* Returns true if the keys open none of the encrypted points, and the latest policy is one. */
static bool has_wrong_key(const struct catalog *catalog, const struct catalog_entry *policy)
{
    struct point point;
    if (policy == NULL || catalog_header(policy, &point, NULL) != KHO_EWRONGKEY)
        return false;

    /* An unencrypted point proves nothing, because it can be read with any key. */
    for (size_t i = catalog->count; i-- > 0;)
        if (catalog_header(&catalog->entries[i], &point, NULL) == 0 && point.encrypted)
            return false;
    return true;
}

int succession_check_cluster(const struct catalog *catalog, const struct kho_map *map,
                             struct ops_error *error)
{
    bool inherited = false;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(map, i, &collection);
        if (strcmp(collection.name, RESTORE_JOURNAL) == 0)
            return ops_fail(error, OPS_EFOREIGN,
                            "nothing was backed up, because the restore of this cluster is not "
                            "finished; wait for it, or run 'kho restore DIR' again");

        if (is_superseded(catalog, map, &collection)) {
            ops_fail(error, OPS_EFOREIGN,
                     "nothing was backed up, because another cluster now writes the backups of %s "
                     "in %s, and this one may be outdated",
                     collection.name, catalog->dir);
            return advise(catalog, catalog_find(catalog, collection.name, 0), NULL, error);
        }

        inherited |= collection.inherited && collection.state == KHO_COLLECTION_LIVE &&
                     collection.kind == KHO_COLLECTION_ORDINARY &&
                     catalog_find(catalog, collection.name, 0) != NULL;
    }

    /* Even a cluster that has inherited must be able to read the directory. With a wrong key, it
     * would write a latest policy that stops every restore with the right one. */
    const struct catalog_entry *policy = catalog_find(catalog, POLICY_POINTS, 0);
    if (has_wrong_key(catalog, policy))
        return advise(catalog, policy, NULL, error);

    /* The last search includes the policy's points, but trying those first usually reads only one
     * header. */
    if (catalog->count == 0 || has_written(catalog, map->cluster, POLICY_POINTS, 0) ||
        has_written(catalog, inherited ? NULL : map->cluster, NULL, 0))
        return 0;

    ops_fail(error, OPS_EFOREIGN,
             "nothing was backed up, because %s holds the backups of another cluster",
             catalog->dir);
    return advise(catalog, &catalog->entries[catalog->count - 1], NULL, error);
}

int succession_check_collection(const struct catalog *catalog, const struct kho_map *map,
                                uint32_t index, struct ops_error *error)
{
    struct kho_map_collection collection;
    kho_map_collection(map, index, &collection);
    if (collection.inherited || collection.kind != KHO_COLLECTION_ORDINARY ||
        !has_written(catalog, NULL, collection.name, 0) ||
        has_written(catalog, map->cluster, collection.name, collection.id) ||
        has_written(catalog, map->cluster, NULL, collection.id))
        return 0;
    ops_fail(error, OPS_EFOREIGN,
             "%s was not backed up, because it was created anew, and %s holds the backups of an "
             "earlier collection with this name",
             collection.name, catalog->dir);
    return advise(catalog, catalog_find(catalog, collection.name, 0), collection.name, error);
}
