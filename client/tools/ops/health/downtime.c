/* downtime.c: see downtime.h. */
#include "client/tools/ops/health/downtime.h"

#include <jansson.h>

/* What a program last saw of one node: when, and whether it was down. All zero if unknown. */
struct sighting {
    uint64_t seen_at_ms;
    bool down;
    uint64_t since_ms;
};

static struct sighting own_sighting(const struct snapshot *previous, const char *name)
{
    const struct snapshot_node *node = snapshot_node(previous, name);
    if (node == NULL)
        return (struct sighting){0};
    return (struct sighting){previous->taken_at_ms, node->status != 0, node->down_since_at_ms};
}

static struct sighting stored_sighting(json_t *record, const char *name)
{
    json_int_t seen_at_ms, since_ms = -1;
    if (json_unpack(record, "{s:I, s:{s?I}}", "seen_at_ms", &seen_at_ms, "down", name, &since_ms) !=
        0)
        return (struct sighting){0};
    return (struct sighting){(uint64_t)seen_at_ms, since_ms >= 0, (uint64_t)since_ms};
}

/* Returns when a node that is down now went down, based on the `earlier` observation, or 0 if that
 * is too old to tell. Its times may come from a clock that is ahead of `now_ms`. */
static uint64_t down_since(struct sighting earlier, uint64_t now_ms)
{
    if (kho_max(earlier.seen_at_ms, now_ms) - kho_min(earlier.seen_at_ms, now_ms) > DOWNTIME_GAP_MS)
        return 0;
    return earlier.down ? kho_min(earlier.since_ms, now_ms) : now_ms;
}

/* Returns when a node went down, from this process's observation (`own`) and the one in the cluster
 * (`stored`). The later time wins, because either may have missed that the node was briefly up. If
 * one saw the node up before the outage that the other reports, it is ignored. */
static uint64_t latest_start(struct sighting own, struct sighting stored, uint64_t now_ms)
{
    uint64_t own_ms = down_since(own, now_ms), stored_ms = down_since(stored, now_ms);
    if (!own.down && own.seen_at_ms < stored_ms)
        return stored_ms;
    if (!stored.down && stored.seen_at_ms < own_ms)
        return own_ms;
    return kho_max(own_ms, stored_ms);
}

void downtime_observe(struct snapshot *snapshot, const struct snapshot *previous,
                      const void *record, size_t len)
{
    json_t *json = json_loadb(record, len, 0, NULL);
    LIST_EACH (node, snapshot->nodes)
        if (node->status != 0)
            node->down_since_at_ms =
                latest_start(own_sighting(previous, node->name), stored_sighting(json, node->name),
                             snapshot->taken_at_ms);
    json_decref(json);
}

char *downtime_encode(const struct snapshot *snapshot)
{
    json_t *down = json_object();
    LIST_EACH (node, snapshot->nodes)
        if (node->status != 0)
            json_object_set_new(down, node->name, json_integer((json_int_t)node->down_since_at_ms));
    json_t *json =
        json_pack("{s:I, s:o}", "seen_at_ms", (json_int_t)snapshot->taken_at_ms, "down", down);
    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}
