/* map_view.c: the accessors of admin.h for an encoded cluster map. They let programs read a map
 * without depending on its format, which proto/map.h defines. Nothing here allocates memory. */
#include "client/admin/api/map_view.h"

#include "client/lib/erasure/hold_case.h"
#include "client/lib/map/names.h"
#include "client/lib/reconcile/list_merge.h"

#include <internal/api/index_list.h>

_Static_assert(sizeof(struct map) <= sizeof((struct kho_map *)0)->opaque, "the view fits");
_Static_assert(KHO_REPLICAS_MAX == KHO_MAP_REPLICAS_MAX, "the limits agree");
_Static_assert((int)KHO_STATE_JOINING == MAP_NODE_JOINING && (int)KHO_STATE_UP == MAP_NODE_UP &&
                   (int)KHO_STATE_DRAINING == MAP_NODE_DRAINING &&
                   (int)KHO_STATE_OUT == MAP_NODE_OUT,
               "the node states agree");

static struct map unwrap(const struct kho_map *map)
{
    struct map view;
    memcpy(&view, map->opaque, sizeof view);
    return view;
}

void map_view_wrap(const struct map *view, struct kho_map *ret_map)
{
    *ret_map = (struct kho_map){.epoch = view->epoch,
                                .changed_ms = view->changed_ms,
                                .configured_ms = view->configured_ms,
                                .witnessed_ms = view->witnessed_ms,
                                .partitions = view->partitions,
                                .partitions_rebalancing = view->partitions_rebalancing,
                                .replicas = view->replicas,
                                .node_count = view->node_count,
                                .collection_count = view->collection_count,
                                .authority = view->authority,
                                .in_etcd = map_in_etcd(view)};
    memcpy(ret_map->cluster, view->cluster.bytes, sizeof ret_map->cluster);

    /* The other accessors read the private view, which points into the caller's bytes. */
    memcpy(ret_map->opaque, view, sizeof *view);
}

int kho_map_decode(const void *bytes, size_t len, struct kho_map *ret_map)
{
    struct map view;
    int error = map_decode(bytes, len, &view);
    if (error == 0)
        map_view_wrap(&view, ret_map);
    return error;
}

uint64_t kho_map_key_place(const struct kho_map *map, uint32_t collection, const void *key,
                           size_t key_len)
{
    const struct map view = unwrap(map);
    const struct key_scheme scheme = map_key_scheme(&view, collection);
    struct key_hash hash;
    const uint32_t partition = key_locate(&scheme, key, key_len, &hash);
    return position_place((struct position){partition, key_fingerprint(hash)});
}

void kho_map_node(const struct kho_map *map, uint32_t index, struct kho_map_node *ret_node)
{
    struct map view = unwrap(map);
    struct map_node node = {0};
    map_node(&view, index, &node);
    *ret_node = (struct kho_map_node){.port = node.port,
                                      .shards = node.shards,
                                      .weight = node.weight,
                                      .machine = node.machine,
                                      .state = (enum kho_node_state)node.state,
                                      .since = node.since,
                                      .readmitted = node.readmitted,
                                      .witness = node.witness};
    memcpy(ret_node->name, node.name, sizeof ret_node->name);
    memcpy(ret_node->zone, node.zone, sizeof ret_node->zone);
    memcpy(ret_node->address, node.address, sizeof ret_node->address);
    memcpy(ret_node->incarnation, node.incarnation.bytes, sizeof ret_node->incarnation);
}

void kho_hold_case(const char *name, char ret_case[65])
{
    const struct hold_case id = hold_case(name);
    memcpy(ret_case, id.text, strlen(id.text) + 1);
}

void kho_map_collection(const struct kho_map *map, uint32_t index,
                        struct kho_map_collection *ret_collection)
{
    struct map view = unwrap(map);
    struct map_collection collection;
    map_collection(&view, index, &collection);

    *ret_collection = (struct kho_map_collection){
        .unaudited = collection.unaudited,
        .id = collection.id,
        .replicas = collection.replicas,
        .separator = collection.separator == KHO_NO_SEPARATOR ? -1 : (int)collection.separator,
        .since = collection.since,
        .kind = collection.kind,
        .state = collection.state,
        .dataset = collection.dataset,
        .inherited = collection.inherited,
        .objects = collection.objects,
        .lossy = collection.loss_epoch != 0,
        .pinned = collection.pinned,
        .locked_for_s = collection.locked_for_s,
        .trashed_s = collection.trashed_s};
    memcpy(ret_collection->name, collection.name, sizeof ret_collection->name);
    snprintf(ret_collection->former_name, sizeof ret_collection->former_name, "%s",
             collection.former_name);
}

struct name_owner kho_map_name(const struct kho_map *map, const char *name)
{
    const struct map view = unwrap(map);
    return names_find(&view, name);
}

struct name_owner kho_map_hashed_name(const struct kho_map *map, uint64_t hash)
{
    const struct map view = unwrap(map);
    return names_owner(&view, hash);
}

enum name_verdict kho_map_judge_name(const struct kho_map *map, const char *name, uint64_t dataset,
                                     unsigned reasons)
{
    const struct map view = unwrap(map);
    return names_judge(&view, names_find(&view, name), dataset, reasons);
}

bool kho_map_has_room_for(const struct kho_map *map, const char *name, uint64_t dataset)
{
    const struct map view = unwrap(map);
    return names_rows_needed(&view, name, dataset) <= names_room(&view);
}

size_t kho_map_count_outdated(const struct kho_map *map, uint32_t until_s)
{
    const struct map view = unwrap(map);
    size_t count = 0;
    for (size_t i = 0; i < view.names.count; i++)
        count += names_is_outdated(&view, name_row_at(view.names, i), until_s);
    return count;
}

bool kho_map_has_role(const struct kho_map *map, uint64_t dataset, enum name_role role)
{
    const struct map view = unwrap(map);
    return names_has_role(&view, dataset, role);
}

void kho_map_names(const struct kho_map *map, uint64_t dataset, kho_name_row_cb cb, void *arg)
{
    const struct map view = unwrap(map);
    names_visit(&view, dataset, cb, arg);
}

bool kho_map_lacks_name(const struct kho_map *map, uint64_t hash)
{
    const struct map view = unwrap(map);
    return name_rows_find(view.names, hash) == view.names.count &&
           !names_owner(&view, hash).is_known;
}

void kho_map_partition(const struct kho_map *map, uint32_t index,
                       struct kho_map_partition *ret_partition)
{
    struct map view = unwrap(map);
    KHO_ASSERT(index < view.partitions);
    struct map_placement previous = map_previous_placement(&view, index, view.width);
    *ret_partition = (struct kho_map_partition){
        .count = view.width,
        .previous_count = map_is_rebalancing(&view, index) ? previous.count : 0};
    for (uint32_t k = 0; k < view.width; k++)
        ret_partition->nodes[k] = map_replica(&view, index, k);
    for (uint32_t k = 0; k < ret_partition->previous_count; k++)
        ret_partition->previous[k] = map_placement_node(previous, k);
}

void kho_map_security(const struct kho_map *map, struct kho_map_security *ret_security)
{
    struct map_security s = unwrap(map).security;
    *ret_security = (struct kho_map_security){.level = (enum kho_security)s.level,
                                              .grant_count = s.grant_count,
                                              .limit_count = s.limit_count,
                                              .revocation_count = s.revocation_count};
}

uint32_t kho_map_auditor_count(const struct kho_map *map)
{
    return unwrap(map).security.auditor_count;
}

uint32_t kho_map_lost_directory_count(const struct kho_map *map)
{
    return unwrap(map).security.lost_count;
}

void kho_map_grant(const struct kho_map *map, uint32_t index, struct kho_grant *ret_grant)
{
    struct map view = unwrap(map);
    map_grant(&view.security, index, ret_grant);
}

void kho_map_limit(const struct kho_map *map, uint32_t index, struct kho_limit *ret_limit)
{
    struct map view = unwrap(map);
    map_limit(&view.security, index, ret_limit);
}

void kho_map_revocation(const struct kho_map *map, uint32_t index,
                        struct kho_revocation *ret_revocation)
{
    struct map view = unwrap(map);
    map_revocation(&view.security, index, ret_revocation);
}

void kho_map_auditor(const struct kho_map *map, uint32_t index,
                     char ret_name[KHO_PRINCIPAL_NAME_MAX + 1])
{
    struct map view = unwrap(map);
    map_auditor(&view.security, index, ret_name);
}

void kho_map_lost_directory(const struct kho_map *map, uint32_t index,
                            struct kho_lost_directory *ret_lost)
{
    struct map view = unwrap(map);
    map_lost_directory(&view.security, index, ret_lost);
}

int kho_map_cluster_id(const void *bytes, size_t len, uint8_t ret_id[16])
{
    if (len < KHO_MAP_PREFIX_SIZE || kho_load32(bytes) != KHO_MAP_MAGIC)
        return KHO_EMALFORMED;
    memcpy(ret_id, (const uint8_t *)bytes + 8, 16);
    return 0;
}
