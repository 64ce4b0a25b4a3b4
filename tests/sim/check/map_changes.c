/* map_changes.c: stores the requested changes and compares them with a map. A field's value in the
 * map is valid if some call wrote that value and may have been the last writer: no successful call
 * that sets the same field began after it had ended. */
#include "tests/sim/check/map_changes.h"

void map_changes_init(struct map_changes *d, struct sim *sim)
{
    *d = (struct map_changes){.sim = sim};
}

void map_changes_fini(struct map_changes *d)
{
    free(d->list);
    free(d->maps);
    *d = (struct map_changes){0};
}

uint64_t map_changes_begin(struct map_changes *d)
{
    return ++d->calls;
}

void map_changes_add(struct map_changes *d, enum map_field field, const char *name, uint32_t value)
{
    if (d->count == d->capacity) {
        d->capacity = d->capacity * 2 + 64;
        d->list = realloc(d->list, d->capacity * sizeof *d->list);
        KHO_ASSERT(d->list != NULL);
    }
    struct map_change *wanted = &d->list[d->count++];
    *wanted = (struct map_change){.field = field,
                                  .value = value,
                                  .call = d->calls,
                                  .begun_ns = d->sim->now_ns,
                                  .ended_ns = UINT64_MAX};
    snprintf(wanted->name, sizeof wanted->name, "%s", name != NULL ? name : "");
}

void map_changes_done(struct map_changes *d, uint64_t call)
{
    for (size_t i = d->count; i-- > 0;)
        if (d->list[i].call == call)
            d->list[i].ended_ns = d->sim->now_ns;
}

/* --- Checking a map --------------------------------------------------------------------------- */

/* Reads a field of the map. Returns false if the field belongs to a node that is not in the map. */
static bool map_reads(const struct map *map, const struct map_change *wanted, uint32_t *ret_value)
{
    struct map_node node = {0};
    int index = wanted->field == MAP_FIELD_COLLECTION ? map_collection_by_name(map, wanted->name)
                                                      : map_node_by_name(map, wanted->name);
    if (wanted->field == MAP_FIELD_ETCD) {
        *ret_value = map_in_etcd(map);
        return true;
    }
    if (wanted->field == MAP_FIELD_COLLECTION || wanted->field == MAP_FIELD_NODE) {
        *ret_value = index >= 0;
        return true;
    }
    if (index < 0)
        return false;
    map_node(map, (uint32_t)index, &node);
    *ret_value = wanted->field == MAP_FIELD_WEIGHT ? node.weight : node.state == MAP_NODE_DRAINING;
    return true;
}

static bool same_field(const struct map_change *a, const struct map_change *b)
{
    return a->field == b->field && strcmp(a->name, b->name) == 0;
}

bool map_changes_alone(const struct map_changes *d, uint64_t call)
{
    for (size_t i = 0; i < d->count; i++)
        for (size_t k = 0; d->list[i].call == call && k < d->count; k++)
            if (d->list[k].call != call && same_field(&d->list[i], &d->list[k]) &&
                d->list[k].ended_ns >= d->list[i].begun_ns)
                return false;
    return true;
}

/* Returns true if some call wrote the value and no later call has certainly replaced it. */
static bool explained(const struct map_changes *d, const struct map_change *change, uint32_t value)
{
    uint64_t last_ns = 0; /* start time of the last successful call */
    for (size_t i = 0; i < d->count; i++)
        if (d->list[i].ended_ns != UINT64_MAX && same_field(&d->list[i], change))
            last_ns = kho_max(last_ns, d->list[i].begun_ns);
    for (size_t i = 0; i < d->count; i++)
        if (d->list[i].value == value && d->list[i].ended_ns >= last_ns &&
            same_field(&d->list[i], change))
            return true;
    return false;
}

static void map_compare(struct map_changes *d, const struct map *map)
{
    static const char *const fields[] = {"collection", "node", "draining of node", "weight of node",
                                         "authority"};
    for (size_t i = 0; i < d->count && !d->sim->failed; i++) {
        const struct map_change *done = &d->list[i];
        uint32_t value;
        if (done->ended_ns != UINT64_MAX && map_reads(map, done, &value) && value != done->value &&
            !explained(d, done, value))
            sim_fail(d->sim,
                     "the map of epoch %llu has %u for %s %s; a change acknowledged at %.6f set it "
                     "to %u, and no later call changed it",
                     (unsigned long long)map->epoch, value, fields[done->field], done->name,
                     (double)done->ended_ns / 1e9, done->value);
    }
}

void map_changes_check(struct map_changes *d, const struct map *map, bool newest)
{
    for (size_t i = 0; i < d->map_count; i++)
        if (d->maps[i].epoch == map->epoch && d->maps[i].hash != map->hash)
            sim_fail(d->sim, "epoch %llu was committed twice: %016llx, and now %016llx",
                     (unsigned long long)map->epoch, (unsigned long long)d->maps[i].hash,
                     (unsigned long long)map->hash);
    if (d->map_count == d->map_capacity) {
        d->map_capacity = d->map_capacity * 2 + 64;
        d->maps = realloc(d->maps, d->map_capacity * sizeof *d->maps);
        KHO_ASSERT(d->maps != NULL);
    }
    d->maps[d->map_count++] = (struct committed_map){.epoch = map->epoch, .hash = map->hash};
    if (newest)
        map_compare(d, map);
}
