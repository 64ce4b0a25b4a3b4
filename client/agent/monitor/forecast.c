/* forecast.c: see forecast.h. Growth is the slope of a least-squares line through a node's samples,
 * because disk usage moves in steps of a segment. For the disk, all use of the file system counts,
 * since other files fill it too. For memory only the index counts, since the rest does not grow
 * with the records. */
#include "client/agent/monitor/forecast.h"

#include <stdlib.h>

#include <internal/base/base.h>

enum resource { DISK, MEMORY, RESOURCES };
enum { DAY_MS = 24 * 3600 * 1000 };

struct forecast_sample {
    uint64_t at_ms;
    double used[RESOURCES];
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
    sample->used[DISK] = (double)(status->stats[STAT_disk_total] - status->stats[STAT_disk_free]);
    sample->used[MEMORY] = (double)status->stats[STAT_index_bytes];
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

/* Returns the growth in bytes per day, or 0 if it is not known yet. */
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
        covariance += days * (samples[i].used[resource] - samples[0].used[resource]);
        variance += days * days;
    }
    return covariance / variance;
}

json_t *forecast_json(const struct forecast *forecast, const struct snapshot *snapshot)
{
    static const char *const resource_names[] = {[DISK] = "disk", [MEMORY] = "memory"};
    json_int_t used[RESOURCES] = {0}, total[RESOURCES] = {0};
    const char *first_node = NULL, *limit = NULL;
    double days_left = 0;
    LIST_EACH (node, snapshot->nodes) {
        const uint64_t *stats = node->stats;
        const uint64_t size[] = {
            [DISK] = stats[STAT_disk_total], [MEMORY] = stats[STAT_memory_max]};
        const uint64_t in_use[] = {[DISK] = size[DISK] - kho_min(stats[STAT_disk_free], size[DISK]),
                                   [MEMORY] = stats[STAT_memory_bytes]};
        const uint64_t reserve[RESOURCES] = {[DISK] = stats[STAT_disk_reserve]};
        for (enum resource resource = DISK; resource < RESOURCES; resource++) {
            if (size[resource] == 0)
                continue;
            used[resource] += (json_int_t)in_use[resource];
            total[resource] += (json_int_t)size[resource];
            double per_day = growth(find_node(forecast, node->name), resource);
            if (per_day < 1)
                continue;
            double usable = (double)size[resource] - (double)(in_use[resource] + reserve[resource]);
            double days = usable > 0 ? usable / per_day : 0;
            if (limit == NULL || days < days_left) {
                days_left = days;
                limit = resource_names[resource];
                first_node = node->name;
            }
        }
    }
    return abort_if_null(json_pack(
        "{s:I, s:I, s:I, s:I, s:o, s:s?, s:s?}", "disk_used", used[DISK], "disk_total", total[DISK],
        "memory_used", used[MEMORY], "memory_total", total[MEMORY], "days_left",
        limit != NULL ? json_real(days_left) : json_null(), "limit", limit, "node", first_node));
}
