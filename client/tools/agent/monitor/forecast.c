/* forecast.c: see forecast.h. Growth is the slope of a least-squares line through a node's samples,
 * because disk usage moves in steps of a segment. For the disk, the node's room counts, which other
 * files reduce too, but dead data does not. For memory, the room for keys in the fullest shard
 * counts. */
#include "client/tools/agent/monitor/forecast.h"

#include <stdlib.h>

#include <internal/base/base.h>
#include <internal/base/quantities.h>

enum resource { DISK, MEMORY, RESOURCES };

struct forecast_sample {
    uint64_t at_ms;
    double room[RESOURCES];
};

struct forecast_node {
    struct forecast_node *next;
    char *name;
    uint64_t count;                                       /* the number of samples ever taken */
    struct forecast_sample samples[FORECAST_SAMPLES_MAX]; /* a ring buffer of the latest samples */
};

static void remove_node(struct forecast_node **link)
{
    struct forecast_node *node = *link;
    *link = node->next;
    free(node->name);
    free(node);
}

void forecast_fini(struct forecast *forecast)
{
    while (forecast->nodes != NULL)
        remove_node(&forecast->nodes);
}

static struct forecast_node *find_node(const struct forecast *forecast, const char *name)
{
    struct forecast_node *node = forecast->nodes;
    while (node != NULL && strcmp(node->name, name) != 0)
        node = node->next;
    return node;
}

/* Returns what is left of a resource: bytes of the disk, or keys. */
static double room(const uint64_t *stats, enum resource resource)
{
    return (double)(resource == MEMORY ? stats[STAT_key_room] : stat_disk_room(stats));
}

static void sample_node(struct forecast *forecast, const struct snapshot_node *status,
                        uint64_t now_ms)
{
    struct forecast_node *node = find_node(forecast, status->name);
    if (node == NULL) {
        node = abort_if_null(calloc(1, sizeof *node));
        node->name = abort_if_null(strdup(status->name));
        node->next = forecast->nodes;
        forecast->nodes = node;
    }

    if (node->count > 0 &&
        now_ms < node->samples[(node->count - 1) % FORECAST_SAMPLES_MAX].at_ms + FORECAST_SAMPLE_MS)
        return;

    struct forecast_sample *sample = &node->samples[node->count++ % FORECAST_SAMPLES_MAX];
    sample->at_ms = now_ms;
    for (enum resource resource = DISK; resource < RESOURCES; resource++)
        sample->room[resource] = room(status->stats, resource);
}

void forecast_add(struct forecast *forecast, const struct snapshot *snapshot, uint64_t now_ms)
{
    for (struct forecast_node **link = &forecast->nodes; *link != NULL;) {
        if (snapshot->has_map && snapshot_node(snapshot, (*link)->name) == NULL)
            remove_node(link);
        else
            link = &(*link)->next;
    }

    LIST_EACH (node, snapshot->nodes)
        if (node->stats[STAT_disk_total] > 0)
            sample_node(forecast, node, now_ms);
}

/* Returns how much room is lost per day, or 0 if it is not known yet. */
static double growth(const struct forecast_node *node, enum resource resource)
{
    if (node == NULL || node->count < FORECAST_SAMPLES_MIN)
        return 0;

    const struct forecast_sample *samples = node->samples;
    size_t count = kho_min(node->count, FORECAST_SAMPLES_MAX);
    double mean_ms = 0, covariance = 0, variance = 0;
    for (size_t i = 0; i < count; i++)
        mean_ms += (double)samples[i].at_ms / (double)count;

    for (size_t i = 0; i < count; i++) {
        double days = ((double)samples[i].at_ms - mean_ms) / DAY_MS;
        /* Subtract the first sample, so that constant use gives a slope of exactly 0. */
        covariance += days * (samples[0].room[resource] - samples[i].room[resource]);
        variance += days * days;
    }
    return covariance / variance;
}

json_t *forecast_json(const struct forecast *forecast, const struct snapshot *snapshot)
{
    static const char *const resource_names[] = {[DISK] = "disk", [MEMORY] = "memory"};
    uint64_t total = snapshot_sum(snapshot, STAT_disk_total), used = 0;
    LIST_EACH (node, snapshot->nodes)
        used += stat_disk_used(node->stats);

    /* The forecast is that of the node and the resource that will be full first. */
    const char *first_node = NULL, *limit = NULL;
    double days_left = 0;
    LIST_EACH (node, snapshot->nodes) {
        for (enum resource resource = DISK; resource < RESOURCES; resource++) {
            double per_day = growth(find_node(forecast, node->name), resource);

            /* A node without a disk size has not reported its statistics. A resource that loses
             * less than one byte or key per day counts as constant. */
            if (node->stats[STAT_disk_total] == 0 || per_day < 1)
                continue;
            double left = room(node->stats, resource), days = left > 0 ? left / per_day : 0;
            if (limit == NULL || days < days_left) {
                days_left = days;
                limit = resource_names[resource];
                first_node = node->name;
            }
        }
    }

    return abort_if_null(json_pack(
        "{s:I, s:I, s:i, s:o, s:s?, s:s?}", "disk_used", (json_int_t)used, "disk_total",
        (json_int_t)total, "memory_percent", (int)snapshot_max(snapshot, STAT_memory_percent),
        "days_left", limit != NULL ? json_real(days_left) : json_null(), "limit", limit, "node",
        first_node));
}
