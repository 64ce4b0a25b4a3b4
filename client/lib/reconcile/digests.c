/* digests.c: sends DIGEST requests to the nodes' shards, and indexes the responses.
 *
 * Nodes that are out or skipped are not asked. All requests are sent at once. Entries are appended
 * as they arrive, and sorted by (partition, collection) at the end. A node's result is valid only
 * if all its shards responded. Otherwise its status gives the cause, and its entries are ignored.
 * Every table (one partition of one collection on one node) with records takes 64 bytes of the
 * client's memory, which is about 800 KiB per collection for 3 nodes and 4,096 partitions.
 *
 * The whole operation fails only if memory runs out, a newer map arrives (KHO_EEPOCHOLD), or access
 * is denied and no node sends digests. */
#include "client/lib/reconcile/digests.h"

void digest_set_stop(struct client *client, struct digest_set *digest_set)
{
    for (uint32_t i = 0; i < digest_set->shard_query_count; i++)
        if (digest_set->shard_queries[i].requested)
            request_drop(client, &digest_set->shard_queries[i].request);

    for (uint32_t i = 0; i < digest_set->node_count; i++) {
        client_release(client, digest_set->nodes[i].entries);
        client_release(client, digest_set->nodes[i].partition_starts);
        client_release(client, digest_set->nodes[i].damaged);
    }
    client_release(client, digest_set->shard_queries);
    client_release(client, digest_set->nodes);
    digest_set->shard_queries = NULL;
    digest_set->nodes = NULL;
    digest_set->shard_query_count = digest_set->node_count = digest_set->waiting = 0;
}

static int digest_set_compare(const void *left, const void *right)
{
    const struct wire_digest_entry *a = left, *b = right;
    if (a->partition != b->partition)
        return a->partition < b->partition ? -1 : 1;
    if (a->collection != b->collection)
        return a->collection < b->collection ? -1 : 1;
    return 0;
}

static bool digest_set_reserve(struct client *client, struct digest_set_node *node, size_t more)
{
    if (more <= node->capacity - node->count)
        return true;
    size_t capacity = kho_max(node->capacity * 2, node->count + more);
    struct wire_digest_entry *entries = client_grow(
        client, node->entries, node->count * sizeof *entries, capacity * sizeof *entries);
    if (entries == NULL)
        return false;
    node->entries = entries;
    node->capacity = capacity;
    return true;
}

static void digest_set_frame(struct client *client, struct request *request,
                             const struct wire_header *header, const uint8_t *body, size_t len,
                             struct kho_now now)
{
    struct digest_set_query *query = request->owner;
    struct digest_set_node *node = &query->digest_set->nodes[query->node];
    (void)now;
    if (node->status != 0)
        return;

    /* A node can send at most one entry per table, plus one KHO_ALL entry per partition. */
    size_t max_entries =
        (client->map.collection_count + 1u) * (size_t)query->digest_set->partitions;
    if (len != (size_t)header->count * WIRE_DIGEST_ENTRY ||
        header->count > max_entries - node->count) {
        node->status = KHO_EMALFORMED;
        return;
    }

    if (!digest_set_reserve(client, node, header->count)) {
        node->status = -ENOMEM;
        return;
    }

    for (uint32_t i = 0; i < header->count; i++) {
        struct wire_digest_entry *entry = &node->entries[node->count++];
        wire_digest_entry_decode(body + (size_t)i * WIRE_DIGEST_ENTRY, entry);
        if (entry->partition >= query->digest_set->partitions)
            node->status = KHO_EMALFORMED;
    }
}

/* Sorts the entries, and records where each partition's entries begin and which partitions have a
 * damage marker. */
static void digest_set_index(const struct digest_set *digest_set, struct digest_set_node *node)
{
    if (node->count > 1)
        qsort(node->entries, node->count, sizeof *node->entries, digest_set_compare);
    uint32_t at = 0;
    for (uint32_t p = 0; p < digest_set->partitions; p++) {
        node->partition_starts[p] = at;
        for (; at < node->count && node->entries[at].partition == p; at++)
            if (node->entries[at].marker != 0)
                node->damaged[p / 8] |= (uint8_t)(1u << (p % 8));
    }
    node->partition_starts[digest_set->partitions] = at;
}

/* Indexes the results and calls the owner, after all requests have ended. */
static void digest_set_finish(struct client *client, struct digest_set *digest_set,
                              struct kho_now now)
{
    int status = 0;
    bool denied = false, served = false;
    KHO_ASSERT(digest_set->waiting == 0);

    /* Partial digests would look like missing records, so those of a failed node are dropped. */
    for (uint32_t i = 0; i < digest_set->node_count; i++) {
        struct digest_set_node *node = &digest_set->nodes[i];
        if (node->status != 0)
            node->count = 0;
        digest_set_index(digest_set, node);
        if (node->requested && (node->status == KHO_EEPOCHOLD || node->status == -ENOMEM))
            status = node->status;
        denied |= node->requested && node->status == KHO_EDENIED;
        served |= node->status == 0;
    }

    /* A denial by only some nodes is not an error of the whole set. It stays in their own
     * statuses. */
    if (status == 0 && denied && !served)
        status = KHO_EDENIED;

    digest_set->end(client, digest_set, status, now);
}

static void digest_set_ended(struct client *client, struct request *request, int status,
                             struct kho_now now)
{
    struct digest_set_query *query = request->owner;
    struct digest_set *digest_set = query->digest_set;
    struct digest_set_node *node = &digest_set->nodes[query->node];
    query->requested = false;
    /* An earlier error must not hide a newer map, in which the nodes may have other indices. */
    if (node->status == 0 || status == KHO_EEPOCHOLD)
        node->status = status;
    if (--digest_set->waiting == 0)
        digest_set_finish(client, digest_set, now);
}

static int digest_set_request(struct client *client, struct digest_set *digest_set,
                              struct digest_set_query *query, uint32_t node, uint32_t shard,
                              struct kho_now now)
{
    /* The request covers all partitions, because a shard reports only its own. Its body has the
     * collection, the start and the end of that range, and `values_only` (wire.h). */
    kho_store32(query->body, digest_set->collection);
    kho_store32(query->body + 4, 0);
    kho_store32(query->body + 8, client->map.partitions);
    kho_store32(query->body + 12, digest_set->values_only);
    query->digest_set = digest_set;
    query->node = node;

    query->request = (struct request){
        .type = WIRE_DIGEST,
        .count = 1,
        .body = query->body,
        .body_len = WIRE_DIGEST_REQUEST,
        .deadline_ns = digest_set->deadline_ns,
        .frame = digest_set_frame,
        .end = digest_set_ended,
        .owner = query,
    };

    int rc = request_send(client, &query->request, node, shard, now);
    if (rc != 0)
        return rc;
    query->requested = true;
    digest_set->nodes[node].requested = true;
    digest_set->waiting++;
    return 0;
}

int digest_set_start(struct client *client, struct digest_set *digest_set, struct kho_now now)
{
    const struct map *map = &client->map;
    uint32_t shard_count = 0;
    KHO_ASSERT(map->node_count > 0);
    digest_set_stop(client, digest_set);

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        shard_count += node.state != MAP_NODE_OUT ? node.shards : 0;
    }

    /* The extra query avoids an allocation of zero bytes. */
    digest_set->nodes = client_allocate_zeroed(client, map->node_count * sizeof *digest_set->nodes);
    digest_set->shard_queries =
        client_allocate_zeroed(client, (shard_count + 1u) * sizeof *digest_set->shard_queries);
    if (digest_set->nodes == NULL || digest_set->shard_queries == NULL)
        goto fail;

    digest_set->node_count = map->node_count;
    digest_set->shard_query_count =
        shard_count; /* the elements for shards of skipped nodes stay zeroed */
    digest_set->partitions = map->partitions;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct digest_set_node *node = &digest_set->nodes[i];
        node->damaged = client_allocate_zeroed(client, (map->partitions + 7) / 8);
        node->partition_starts =
            client_allocate_zeroed(client, (map->partitions + 1u) * sizeof *node->partition_starts);
        if (node->damaged == NULL || node->partition_starts == NULL)
            goto fail;
    }

    uint32_t at = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        int skip = digest_set->skip != NULL ? digest_set->skip[i] : 0;
        if (node.state == MAP_NODE_OUT)
            skip = KHO_EUNAVAILABLE;
        digest_set->nodes[i].status = skip;
        for (uint32_t shard = 0; skip == 0 && shard < node.shards; shard++)
            if (digest_set_request(client, digest_set, &digest_set->shard_queries[at++], i, shard,
                                   now) != 0)
                goto fail;
    }
    return 0;

fail:
    digest_set_stop(client, digest_set);
    return -ENOMEM;
}

const struct wire_digest_entry *digest_set_find(const struct digest_set *digest_set, uint32_t node,
                                                uint32_t collection, uint32_t partition)
{
    KHO_ASSERT(node < digest_set->node_count);
    const struct digest_set_node *n = &digest_set->nodes[node];
    uint32_t low = n->partition_starts[partition], high = n->partition_starts[partition + 1];
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        const struct wire_digest_entry *entry = &n->entries[middle];
        if (entry->collection == collection)
            return entry;
        if (entry->collection < collection)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}

bool digest_set_damaged(const struct digest_set *digest_set, uint32_t node, uint32_t partition)
{
    return (digest_set->nodes[node].damaged[partition / 8] >> (partition % 8) & 1) != 0;
}
