/* shortage.c: see shortage.h.
 *
 * A weight is found by trying. The placement's own shares predict how full each node would be, so
 * no weight is advised where the zones, the machines or the number of nodes leave it no effect. */
#include "client/tools/ops/health/shortage.h"

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/health/oversized.h"

/* A node is small for its share below this part of the cluster's mean size per share. */
#define SMALL_RATIO 0.8
/* Another weight must bring the fullest node down to this part of the present fill. */
#define RELIEF_RATIO 0.9

/* Each weight that is tried differs by about a tenth from the previous one. */
enum { STEP_DIVISOR = 10, RAISE_FACTOR_MAX = 8, WEIGHT_MAX = 1'000'000 };

/* The amounts are in bytes of the disk, or in keys of the index. */
struct usage {
    double used, room; /* by kho's records, and for further ones */
    double size;       /* includes what other files take */
    double share;
};

struct model {
    uint32_t count;
    unsigned replicas;
    struct kho_map_node *nodes;
    struct usage *usages;
    double *shares;     /* of the latest trial */
    struct usage total; /* of the nodes that have a share */
};

struct choice {
    uint32_t node, weight; /* the weight is 0 if none helps */
    double fill;           /* of the fullest node afterwards */
};

static struct usage usage_of(const struct snapshot_node *node, bool of_memory)
{
    const uint64_t *stats = node->stats;
    if (of_memory) {
        const double used = (double)stats[STAT_records];
        const double room = (double)stats[STAT_key_room] * node->entry.shards;
        return (struct usage){.used = used, .room = room, .size = used + room};
    }

    const uint64_t dead = kho_min(stats[STAT_dead_bytes], stats[STAT_segment_bytes]);
    return (struct usage){.used = (double)(stats[STAT_segment_bytes] - dead),
                          .room = (double)stat_disk_room(stats),
                          .size = (double)stats[STAT_disk_total]};
}

/* Returns false if the nodes' shares or their usage are unknown. */
static bool model_measure(struct model *model, const struct snapshot *snapshot, bool of_memory)
{
    for (uint32_t i = 0; i < model->count; i++)
        model->nodes[i] = snapshot->nodes.items[i].entry;
    if (snapshot_is_rebalancing(snapshot) || snapshot_nodes_responding(snapshot) < model->count ||
        kho_node_shares(model->nodes, model->count, model->replicas, model->shares) != 0)
        return false;

    for (uint32_t i = 0; i < model->count; i++) {
        struct usage *usage = &model->usages[i];
        *usage = usage_of(&snapshot->nodes.items[i], of_memory);
        usage->share = model->shares[i];
        model->total.used += usage->share > 0 ? usage->used : 0;
        model->total.size += usage->share > 0 ? usage->size : 0;
        model->total.share += usage->share;
    }
    return model->total.used > 0;
}

/* Returns how full a node would be with this share, where 1 is full. */
static double fill_with(const struct model *model, uint32_t node, double share)
{
    const struct usage *usage = &model->usages[node];
    const double gained = (share - usage->share) * model->total.used / model->total.share;
    return (usage->used + gained) / (usage->used + usage->room + 1);
}

/* Makes a weight the `best` choice if it leaves the fullest node less full. */
static void try_weight(struct model *model, uint32_t node, uint32_t weight, struct choice *best)
{
    const uint32_t present = model->nodes[node].weight;
    model->nodes[node].weight = weight;
    const int rc = kho_node_shares(model->nodes, model->count, model->replicas, model->shares);
    model->nodes[node].weight = present;

    double highest = 0;
    for (uint32_t i = 0; rc == 0 && i < model->count; i++) {
        const double fill = fill_with(model, i, model->shares[i]);
        highest = fill > highest ? fill : highest;
    }
    if (rc == 0 && highest < best->fill)
        *best = (struct choice){node, weight, highest};
}

static struct choice choose_weight(struct model *model, uint32_t full)
{
    const struct usage *usage = &model->usages[full];
    struct choice best = {.fill = RELIEF_RATIO * fill_with(model, full, usage->share)};
    if (usage->size >= SMALL_RATIO * usage->share * model->total.size / model->total.share)
        return best;

    for (uint32_t weight = model->nodes[full].weight; weight > 1;) {
        weight -= (uint32_t)kho_max(weight / STEP_DIVISOR, 1);
        try_weight(model, full, weight, &best);
    }
    if (best.weight != 0)
        return best;

    /* If several nodes are small, a lower weight of one would only overfill the others. */
    uint32_t roomiest = full;
    for (uint32_t i = 0; i < model->count; i++)
        if (model->usages[i].share > 0 && model->usages[i].room > model->usages[roomiest].room)
            roomiest = i;
    const uint32_t present = model->nodes[roomiest].weight;
    const uint64_t limit = kho_min((uint64_t)present * RAISE_FACTOR_MAX, WEIGHT_MAX);
    for (uint32_t weight = present; weight <= limit; weight += weight / STEP_DIVISOR + 1)
        try_weight(model, roomiest, weight, &best);
    return best;
}

static struct choice find_weight(const struct snapshot *snapshot, const struct snapshot_node *node,
                                 bool of_memory)
{
    const size_t count = snapshot->nodes.count;
    struct model model = {.count = (uint32_t)count,
                          .replicas = snapshot->replicas,
                          .nodes = abort_if_null(calloc(count, sizeof *model.nodes)),
                          .usages = abort_if_null(calloc(count, sizeof *model.usages)),
                          .shares = abort_if_null(calloc(count, sizeof *model.shares))};
    struct choice choice = {};
    if (model_measure(&model, snapshot, of_memory))
        choice = choose_weight(&model, (uint32_t)(node - snapshot->nodes.items));

    free(model.nodes);
    free(model.usages);
    free(model.shares);
    return choice;
}

void shortage_advise(const struct snapshot *snapshot, struct finding *finding, bool of_memory)
{
    if (oversized_is_cause(snapshot, finding->node, of_memory)) {
        finding_advise(snapshot, finding, REMEDY_split_partition, nullptr);
        return;
    }

    const struct choice choice = find_weight(snapshot, finding->node, of_memory);
    if (choice.weight == 0) {
        finding_advise(snapshot, finding, of_memory ? REMEDY_memory_full : REMEDY_disk_low,
                       nullptr);
        return;
    }

    struct small_text weight;
    snprintf(weight.text, sizeof weight.text, "%u", choice.weight);
    finding_advise(
        snapshot, finding, REMEDY_set_weight,
        FACTS({"name", snapshot->nodes.items[choice.node].name}, {"weight", weight.text}));
}
