/* undated.c: see undated.h. */
#include "client/tools/ops/backup/restore/undated.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/lib/object/store.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/transfer/key_set.h"

enum {
    LEAD_MS = 10000,      /* of one restart or overload */
    CLOCK_SKEW_MS = 1000, /* how far a backup's machine may be behind the nodes */
    STATUS_MS = 2000,
};

struct reading {
    struct undated_keys *keys;
    uint64_t from_ms, until_ms;
    undated_filter_fn filter;
    const void *arg;
    struct key_set seen; /* points may repeat a key */
};

static bool block_cb(void *arg, const struct point_block *block)
{
    struct reading *reading = arg;
    struct undated_keys *keys = reading->keys;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        const uint64_t time_ms = object_version_ms(one->version);
        if (time_ms < reading->from_ms || time_ms >= reading->until_ms ||
            !reading->filter(reading->arg, one))
            continue;

        key_set_insert(&reading->seen, one->key, one->key_len);
        if (reading->seen.count > keys->count)
            *ARRAY_PUSH(keys->items, keys->count) =
                (struct kho_item){.key = ops_copy(one->key, one->key_len), .key_len = one->key_len};
        keys->until_ms = kho_max(keys->until_ms, time_ms + 1);
    }
    return true;
}

static int item_compare(const void *left, const void *right)
{
    const struct kho_item *a = left, *b = right;
    const int order = memcmp(a->key, b->key, kho_min(a->key_len, b->key_len));
    return order != 0 ? order : (int)a->key_len - (int)b->key_len;
}

struct lead_query {
    struct waited_status waited;
    struct kho_map map; /* of the chain's last point */
    uint64_t before_ms;
    uint32_t responded; /* how many of its nodes have responded */
    bool has_lead;      /* one of those may have dated a write ahead since then */
};

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct lead_query *query = arg;
    for (uint32_t k = 0; status == 0 && k < query->map.node_count; k++) {
        struct kho_map_node saved;
        kho_map_node(&query->map, k, &saved);
        for (const struct kho_node_status *node = nodes; node < nodes + count; node++) {
            if (node->status != 0 ||
                memcmp(node->incarnation, saved.incarnation, sizeof saved.incarnation) != 0)
                continue;
            query->responded++;
            query->has_lead |= node_stat(node, STAT_dated_ahead_until_ms) >= query->before_ms;
        }
    }
    waited_status_cb(client, status, &query->waited);
}

/* Returns true if the nodes of the chain's cluster rule out that a write from before its time has a
 * later date. A majority of its replicas would know of that write, so a minority may be away. */
static bool dates_are_exact(const struct point_chain *chain, const struct inventory *inventory,
                            struct connection *connection)
{
    struct lead_query query = {.before_ms = chain->before_ms};
    const struct policy_source *own =
        &inventory->sources[inventory_point(inventory, chain->last)->source];
    if (kho_map_decode(own->bytes, own->len, &query.map) != 0)
        return false;

    /* The dates in a mirror's copy are those of other nodes. */
    const struct kho_map_collection saved = identity_entry(&query.map, chain->point.collection_id);
    if (saved.state == KHO_COLLECTION_MIRRORED)
        return false;

    const int rc = kho_status(connection->client, STATUS_MS, status_cb, &query);
    (void)connection_await(connection, rc, &query.waited);
    return !query.has_lead && 2 * (query.map.node_count - query.responded) < saved.replicas;
}

int undated_keys_find(struct undated_keys *keys, const struct point_chain *chain,
                      const struct inventory *inventory, struct connection *connection,
                      undated_filter_fn filter, const void *arg, struct ops_error *error)
{
    if (chain->before_ms == 0 || chain->last == NULL ||
        dates_are_exact(chain, inventory, connection))
        return 0;

    struct reading reading = {
        .keys = keys, .from_ms = chain->before_ms, .filter = filter, .arg = arg};
    int rc = 0;
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last;
         entry++) {
        const struct point_chain one = {.first = entry, .last = entry, .wanted = chain->wanted};
        struct point point;
        rc = catalog_header(entry, &point, error);
        if (rc != 0 || point.ended_ms < chain->before_ms)
            continue;

        /* Several restarts or a clock fault (R15) put the versions further ahead, and the point's
         * cursor with them. */
        const uint64_t cursor_ms = kho_feed_cursor_time_ms(&point.to);
        const bool is_ahead = cursor_ms > point.ended_ms + CLOCK_SKEW_MS;
        reading.until_ms = (is_ahead ? cursor_ms : chain->before_ms) + LEAD_MS;
        rc = catalog_read_chain(&one, block_cb, &reading, NULL, error);
    }

    key_set_fini(&reading.seen);
    if (keys->count > 0)
        qsort(keys->items, keys->count, sizeof *keys->items, item_compare);
    return rc;
}

void undated_keys_fini(struct undated_keys *keys)
{
    for (size_t i = 0; i < keys->count; i++)
        free((void *)keys->items[i].key);
    free(keys->items);
}
