/* cluster_map.c: builds the first map of a simulated cluster: its nodes, two collections, and a
 * round-robin placement. */
#include "tests/sim/cluster/cluster.h"

#include <internal/proto/map_signature.h>

struct cluster_zone cluster_zone(const struct cluster_options *o, uint64_t n)
{
    struct cluster_zone zone = {""};
    if (o->zones > 0)
        snprintf(zone.name, sizeof zone.name, "z%hhu", (uint8_t)(n % o->zones));
    return zone;
}

uint64_t cluster_machine(const struct cluster_options *o, uint32_t n)
{
    return o->machines ? 1 + n % o->replicas : 0;
}

/* With zones or machines, replica `k` is assigned round-robin among the nodes of zone or machine
 * `k`. Otherwise replicas are assigned round-robin among all nodes. */
uint32_t cluster_map_replica(const struct cluster_options *o, uint32_t partition, uint32_t k)
{
    uint32_t nodes = o->nodes - o->standbys;
    if (o->zones == 0 && !o->machines)
        return (partition + k) % nodes;
    return k + o->replicas * (partition % ((nodes - k + o->replicas - 1) / o->replicas));
}

static void map_table_fill(const struct cluster_options *o, uint16_t *table, uint32_t *since)
{
    for (uint32_t p = 0; p < o->partitions; p++)
        for (uint32_t k = 0; k < o->replicas; k++) {
            table[p * o->replicas + k] = (uint16_t)cluster_map_replica(o, p, k);
            since[p * o->replicas + k] = (uint32_t)cluster_first_epoch(o);
        }
}

bool cluster_has_separator(const struct cluster_options *o, uint32_t collection)
{
    if (collection == CLUSTER_PERSONS || collection == CLUSTER_PERSONS_TRASHED)
        return o->has_persons;
    if (collection == CLUSTER_DOCUMENTS)
        return o->has_documents;
    return collection == 1 && o->has_separator;
}

static uint32_t first_collection_count(const struct cluster_options *o)
{
    return CLUSTER_COLLECTIONS + o->filler_collections + 2u * o->has_persons + o->has_documents;
}

uint64_t cluster_first_epoch(const struct cluster_options *options)
{
    uint32_t count = first_collection_count(options);
    return count > CLUSTER_COLLECTIONS ? count : 1;
}

/* Gives the service its grants. `security` borrows `bytes` for them. */
static void grant_service(struct map_security *security, uint32_t rights,
                          uint8_t bytes[CLUSTER_COLLECTIONS * MAP_GRANT])
{
    struct kho_grant grant = {
        .service = CLUSTER_SERVICE, .purpose = "test", .rights = rights, .until_s = FAKE_FOREVER_S};
    security->grants = bytes;
    for (grant.collection = 1; grant.collection <= CLUSTER_COLLECTIONS; grant.collection++)
        map_grant_encode(&grant, bytes + (size_t)security->grant_count++ * MAP_GRANT);
}

uint8_t *cluster_map_make(struct cluster *cluster, uint64_t epoch, size_t *ret_len)
{
    const struct cluster_options *o = &cluster->options;
    struct map_node nodes[VNET_NODES_MAX] = {0};
    struct map_collection collections[CLUSTER_COLLECTIONS + CLUSTER_BALLAST_MAX] = {0};
    uint32_t collection_count = first_collection_count(o);
    size_t entry_count = (size_t)o->partitions * o->replicas;
    uint16_t *table = malloc(entry_count * sizeof *table);
    uint32_t *since = malloc(entry_count * sizeof *since);
    KHO_ASSERT(table != NULL && since != NULL);
    KHO_ASSERT(o->zones == 0 || (o->zones == o->replicas && o->nodes - o->standbys >= o->zones));
    map_table_fill(o, table, since);
    for (uint32_t i = 0; i < o->nodes - o->standbys; i++) {
        snprintf(nodes[i].name, sizeof nodes[i].name, "n%u", i);
        snprintf(nodes[i].address, sizeof nodes[i].address, "n%u", i);
        memcpy(nodes[i].zone, cluster_zone(o, i).name, sizeof(struct cluster_zone));
        nodes[i].machine = cluster_machine(o, i);
        nodes[i].incarnation = cluster->nodes[i].incarnation;
        const struct crypto *crypto = cluster->nodes[i].crypto;
        if (o->level != KHO_SECURITY_OFF)
            KHO_ASSERT(crypto_node_key_id(crypto, crypto->node_key, &nodes[i].key_id) == 0);
        nodes[i].port = (uint16_t)(VNET_PORT + i);
        nodes[i].shards = (uint16_t)o->shards;
        nodes[i].weight = 1;
        nodes[i].state = MAP_NODE_UP;
        nodes[i].since = cluster_first_epoch(o);
    }
    static const char *const names[] = {"records", "events", "persons", "persons", "documents"};
    KHO_ASSERT(o->filler_collections <= (o->has_persons ? 0 : CLUSTER_BALLAST_MAX));
    for (uint32_t i = 0; i < collection_count; i++) {
        if (i < CLUSTER_COLLECTIONS || o->has_persons)
            snprintf(collections[i].name, sizeof collections[i].name, "%s", names[i]);
        else
            snprintf(collections[i].name, sizeof collections[i].name, "ballast-%u",
                     i - CLUSTER_COLLECTIONS);
        collections[i].expiry = 1;
        collections[i].keep_deletes_s = i == 0 ? o->keep_deletes_s : 0;
        collections[i].id = i + 1;
        collections[i].replicas = o->replicas;
        collections[i].separator =
            cluster_has_separator(o, i + 1) ? CLUSTER_SEPARATOR : KHO_NO_SEPARATOR;
        collections[i].unaudited = i == 1 && o->events_unaudited;
        collections[i].zstd = o->zstd && (i < CLUSTER_COLLECTIONS || o->has_persons);
        collections[i].since = cluster_first_epoch(o);
    }
    if (o->has_persons) {
        struct map_collection *trashed = &collections[CLUSTER_PERSONS_TRASHED - 1];
        trashed->state = KHO_COLLECTION_TRASHED;
        trashed->trashed_s = cluster->wall_ms / 1000;
        trashed->dataset = map_default_dataset(&cluster->id, CLUSTER_PERSONS);
    }
    struct map_parts parts = {.cluster = cluster->id,
                              .epoch = epoch,
                              .seed = cluster->map_seed,
                              .partitions = o->partitions,
                              .replicas = o->replicas,
                              .width = o->replicas,
                              .node_count = (uint16_t)(o->nodes - o->standbys),
                              .collection_count = (uint16_t)collection_count,
                              .changed_ms = cluster->wall_ms,
                              .nodes = nodes,
                              .collections = collections,
                              .table = table,
                              .since = since};
    parts.feature_level = o->has_features ? FEATURE_LEVEL : 0;
    parts.security.level = (uint8_t)o->level;
    uint8_t grants[CLUSTER_COLLECTIONS * MAP_GRANT];
    if (o->has_service)
        grant_service(&parts.security,
                      o->service_rights != 0 ? o->service_rights : CLUSTER_SERVICE_RIGHTS, grants);
    map_parts_set_signer(&parts, &cluster->admin.crypto);
    size_t len = map_size(&parts);
    uint8_t *bytes = malloc(len);
    struct map map;
    KHO_ASSERT(bytes != NULL);
    map_encode(&parts, bytes);
    if (o->level != KHO_SECURITY_OFF)
        KHO_ASSERT(map_sign(&cluster->admin.crypto, bytes, len) == 0);
    KHO_ASSERT(map_decode(bytes, len, &map) == 0);
    free(table);
    free(since);
    *ret_len = len;
    return bytes;
}
