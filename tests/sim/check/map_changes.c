/* decisions.c: the record, and its comparison with a map: a value there is explained by a call that
 * wrote it, unless one that began after that call's end was done, too. */
#include "tests/sim/check/map_changes.h"

void decisions_init(struct decisions *d, struct sim *sim)
{
    *d = (struct decisions){.sim = sim};
}

void decisions_fini(struct decisions *d)
{
    free(d->list);
    free(d->maps);
    *d = (struct decisions){0};
}

uint64_t decisions_begin(struct decisions *d)
{
    return ++d->calls;
}

void decisions_want(struct decisions *d, enum decision_of of, const char *name, uint32_t value)
{
    if (d->count == d->room) {
        d->room = d->room * 2 + 64;
        d->list = realloc(d->list, d->room * sizeof *d->list);
        KHO_ASSERT(d->list != NULL);
    }
    struct decision *wanted = &d->list[d->count++];
    *wanted = (struct decision){.of = of,
                                .value = value,
                                .call = d->calls,
                                .begun_ns = d->sim->now_ns,
                                .ended_ns = UINT64_MAX};
    snprintf(wanted->name, sizeof wanted->name, "%s", name != NULL ? name : "");
}

void decisions_done(struct decisions *d, uint64_t call)
{
    for (size_t i = d->count; i-- > 0;)
        if (d->list[i].call == call)
            d->list[i].ended_ns = d->sim->now_ns;
}

/* --- A map ------------------------------------------------------------------------------------ */

/* What the map has in that place; false: nothing can be said. */
static bool map_reads(const struct map *map, const struct decision *wanted, uint32_t *ret_value)
{
    struct map_node node = {0};
    int index = wanted->of == DECISION_COLLECTION ? map_collection_by_name(map, wanted->name)
                                                  : map_node_by_name(map, wanted->name);
    if (wanted->of == DECISION_ETCD) {
        *ret_value = map_in_etcd(map);
        return true;
    }
    if (wanted->of == DECISION_COLLECTION || wanted->of == DECISION_NODE) {
        *ret_value = index >= 0;
        return true;
    }
    if (index < 0)
        return false;
    map_node(map, (uint32_t)index, &node);
    *ret_value = wanted->of == DECISION_WEIGHT ? node.weight : node.state == MAP_NODE_DRAINING;
    return true;
}

static bool same_place(const struct decision *a, const struct decision *b)
{
    return a->of == b->of && strcmp(a->name, b->name) == 0;
}

bool decisions_alone(const struct decisions *d, uint64_t call)
{
    for (size_t i = 0; i < d->count; i++)
        for (size_t k = 0; d->list[i].call == call && k < d->count; k++)
            if (d->list[k].call != call && same_place(&d->list[i], &d->list[k]) &&
                d->list[k].ended_ns >= d->list[i].begun_ns)
                return false;
    return true;
}

/* Some call wrote the value, which none has replaced for certain since. */
static bool explained(const struct decisions *d, const struct decision *place, uint32_t value)
{
    uint64_t last_ns = 0; /* when the last call began that was done */
    for (size_t i = 0; i < d->count; i++)
        if (d->list[i].ended_ns != UINT64_MAX && same_place(&d->list[i], place))
            last_ns = kho_max(last_ns, d->list[i].begun_ns);
    for (size_t i = 0; i < d->count; i++)
        if (d->list[i].value == value && d->list[i].ended_ns >= last_ns &&
            same_place(&d->list[i], place))
            return true;
    return false;
}

static void map_compare(struct decisions *d, const struct map *map)
{
    static const char *const places[] = {"collection", "node", "draining of node", "weight of node",
                                         "decider"};
    for (size_t i = 0; i < d->count && !d->sim->failed; i++) {
        const struct decision *done = &d->list[i];
        uint32_t value;
        if (done->ended_ns != UINT64_MAX && map_reads(map, done, &value) && value != done->value &&
            !explained(d, done, value))
            sim_fail(d->sim,
                     "the map of epoch %llu has %u for %s %s; an admin was told at %.6f that it is "
                     "%u, and nobody changed it since",
                     (unsigned long long)map->epoch, value, places[done->of], done->name,
                     (double)done->ended_ns / 1e9, done->value);
    }
}

void decisions_map(struct decisions *d, const struct map *map, bool newest)
{
    for (size_t i = 0; i < d->map_count; i++)
        if (d->maps[i].epoch == map->epoch && d->maps[i].hash != map->hash)
            sim_fail(d->sim, "epoch %llu was decided twice: %016llx, and now %016llx",
                     (unsigned long long)map->epoch, (unsigned long long)d->maps[i].hash,
                     (unsigned long long)map->hash);
    if (d->map_count == d->map_room) {
        d->map_room = d->map_room * 2 + 64;
        d->maps = realloc(d->maps, d->map_room * sizeof *d->maps);
        KHO_ASSERT(d->maps != NULL);
    }
    d->maps[d->map_count++] = (struct decided){.epoch = map->epoch, .hash = map->hash};
    if (newest)
        map_compare(d, map);
}
