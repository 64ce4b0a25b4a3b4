/* undated.c: see undated.h. */
#include "client/tools/ops/backup/restore/undated.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/lib/object/store.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/node_conditions.h"

enum {
    LEAD_MS = 10000,      /* of one restart */
    CLOCK_SKEW_MS = 1000, /* how far a backup's machine may be behind the nodes */
    STEADY_MS = 60000,    /* after a start, which outlasts any lead of it */
    STATUS_MS = 2000,
};

struct reading {
    struct undated_keys *keys;
    uint64_t from_ms, until_ms;
    undated_filter_fn filter;
    const void *arg;
};

static bool block_cb(void *arg, const struct point_block *block)
{
    const struct reading *reading = arg;
    struct undated_keys *keys = reading->keys;
    for (const struct kho_result *one = block->records; one < block->records + block->count;
         one++) {
        const uint64_t time_ms = object_version_ms(one->version);
        if (time_ms < reading->from_ms || time_ms >= reading->until_ms ||
            !reading->filter(reading->arg, one))
            continue;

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

/* Sorts the keys, and drops the repetitions that points may have. */
static void keys_sort(struct undated_keys *keys)
{
    size_t kept = 0;
    if (keys->count > 0)
        qsort(keys->items, keys->count, sizeof *keys->items, item_compare);
    for (size_t i = 0; i < keys->count; i++) {
        if (kept > 0 && item_compare(&keys->items[kept - 1], &keys->items[i]) == 0)
            free((void *)keys->items[i].key);
        else
            keys->items[kept++] = keys->items[i];
    }
    keys->count = kept;
}

struct restart_query {
    struct waited_status waited;
    struct kho_map map; /* of the chain's last point */
    uint64_t since_ms;
    uint32_t steady; /* its nodes that have been running since then */
};

static void uptime_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct restart_query *query = arg;
    for (uint32_t k = 0; status == 0 && k < query->map.node_count; k++) {
        struct kho_map_node saved;
        kho_map_node(&query->map, k, &saved);
        for (const struct kho_node_status *node = nodes; node < nodes + count; node++)
            query->steady +=
                memcmp(node->incarnation, saved.incarnation, sizeof saved.incarnation) == 0 &&
                node->status == 0 &&
                wall_clock_ms() <= query->since_ms + node_stat(node, STAT_uptime_ms);
    }
    waited_status_cb(client, status, &query->waited);
}

/* Returns false if all nodes of the chain's cluster were running well before its time, and still
 * are. A start before the cluster's oldest saved map counts as the node's first one. */
static bool may_have_restarted(const struct point_chain *chain, const struct inventory *inventory,
                               struct connection *connection)
{
    struct restart_query query = {.since_ms = UINT64_MAX};
    const struct policy_source *own =
        &inventory->sources[inventory_point(inventory, chain->last)->source];
    if (kho_map_decode(own->bytes, own->len, &query.map) != 0)
        return true;

    for (size_t i = 0; i < inventory->source_count; i++) {
        struct kho_map map;
        if (kho_map_decode(inventory->sources[i].bytes, inventory->sources[i].len, &map) == 0)
            query.since_ms = kho_min(query.since_ms, map.changed_ms);
    }
    query.since_ms =
        kho_max(query.since_ms, chain->before_ms - kho_min(chain->before_ms, STEADY_MS));

    const int rc = kho_status(connection->client, STATUS_MS, uptime_cb, &query);
    (void)connection_await(connection, rc, &query.waited);
    return query.steady < query.map.node_count;
}

int undated_keys_find(struct undated_keys *keys, const struct point_chain *chain,
                      const struct inventory *inventory, struct connection *connection,
                      undated_filter_fn filter, const void *arg, struct ops_error *error)
{
    struct reading reading = {keys, chain->before_ms, 0, filter, arg};
    int rc = 0;
    if (chain->before_ms == 0 || chain->last == NULL)
        return 0;

    const bool has_restart = may_have_restarted(chain, inventory, connection);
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
        reading.from_ms =
            is_ahead || has_restart ? chain->before_ms : point.ended_ms + CLOCK_SKEW_MS;
        reading.until_ms = (is_ahead ? cursor_ms : chain->before_ms) + LEAD_MS;
        if (reading.from_ms < reading.until_ms)
            rc = catalog_read_chain(&one, block_cb, &reading, NULL, error);
    }

    keys_sort(keys);
    return rc;
}

void undated_keys_fini(struct undated_keys *keys)
{
    for (size_t i = 0; i < keys->count; i++)
        free((void *)keys->items[i].key);
    free(keys->items);
}
