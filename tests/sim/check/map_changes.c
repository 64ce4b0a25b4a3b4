/* map_changes.c: stores the requested changes and compares them with a map. A field's value in the
 * map is valid if some call wrote that value and may have been the last writer: no successful call
 * that sets the same field began after it had ended. */
#include "tests/sim/check/map_changes.h"

void map_changes_init(struct map_changes *changes, struct sim *sim)
{
    *changes = (struct map_changes){.sim = sim};
}

void map_changes_fini(struct map_changes *changes)
{
    free(changes->list);
    free(changes->maps);
    *changes = (struct map_changes){0};
}

uint64_t map_changes_begin(struct map_changes *changes)
{
    return ++changes->calls;
}

void map_changes_add(struct map_changes *changes, enum map_field field, const char *name,
                     uint32_t value)
{
    if (changes->count == changes->capacity) {
        changes->capacity = changes->capacity * 2 + 64;
        changes->list = realloc(changes->list, changes->capacity * sizeof *changes->list);
        KHO_ASSERT(changes->list != NULL);
    }
    struct map_change *wanted = &changes->list[changes->count++];
    *wanted = (struct map_change){.field = field,
                                  .value = value,
                                  .call = changes->calls,
                                  .begun_ns = changes->sim->now_ns,
                                  .ended_ns = UINT64_MAX};
    snprintf(wanted->name, sizeof wanted->name, "%s", name != NULL ? name : "");
}

void map_changes_succeeded(struct map_changes *changes, uint64_t call)
{
    for (size_t i = changes->count; i-- > 0;)
        if (changes->list[i].call == call)
            changes->list[i].ended_ns = changes->sim->now_ns;
}

/* --- Checking a map --------------------------------------------------------------------------- */

/* Reads a field of the map. Returns false if the field belongs to a node that is not in the map. */
static bool read_map_field(const struct map *map, const struct map_change *wanted,
                           uint32_t *ret_value)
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

bool map_changes_is_sole_writer(const struct map_changes *changes, uint64_t call)
{
    for (size_t i = 0; i < changes->count; i++)
        for (size_t k = 0; changes->list[i].call == call && k < changes->count; k++)
            if (changes->list[k].call != call && same_field(&changes->list[i], &changes->list[k]) &&
                changes->list[k].ended_ns >= changes->list[i].begun_ns)
                return false;
    return true;
}

/* Returns true if some call wrote `value` to the field of `change`, and no later call has certainly
 * replaced it. */
static bool value_is_possible(const struct map_changes *changes, const struct map_change *change,
                              uint32_t value)
{
    uint64_t last_ns = 0; /* start time of the last successful call */
    for (size_t i = 0; i < changes->count; i++)
        if (changes->list[i].ended_ns != UINT64_MAX && same_field(&changes->list[i], change))
            last_ns = kho_max(last_ns, changes->list[i].begun_ns);
    for (size_t i = 0; i < changes->count; i++)
        if (changes->list[i].value == value && changes->list[i].ended_ns >= last_ns &&
            same_field(&changes->list[i], change))
            return true;
    return false;
}

static void map_compare(struct map_changes *changes, const struct map *map)
{
    static const char *const fields[] = {"collection", "node", "draining of node", "weight of node",
                                         "authority"};
    for (size_t i = 0; i < changes->count && !changes->sim->failed; i++) {
        const struct map_change *done = &changes->list[i];
        uint32_t value;
        if (done->ended_ns != UINT64_MAX && read_map_field(map, done, &value) &&
            value != done->value && !value_is_possible(changes, done, value))
            sim_fail(changes->sim,
                     "the map of epoch %llu has %u for %s %s; a change acknowledged at %.6f set it "
                     "to %u, and no later call changed it",
                     (unsigned long long)map->epoch, value, fields[done->field], done->name,
                     (double)done->ended_ns / 1e9, done->value);
    }
}

void map_changes_check(struct map_changes *changes, const struct map *map, bool newest)
{
    for (size_t i = 0; i < changes->map_count; i++)
        if (changes->maps[i].epoch == map->epoch && changes->maps[i].hash != map->hash)
            sim_fail(changes->sim,
                     "epoch %llu was committed twice, with the map hashes %016llx and %016llx",
                     (unsigned long long)map->epoch, (unsigned long long)changes->maps[i].hash,
                     (unsigned long long)map->hash);
    if (changes->map_count == changes->map_capacity) {
        changes->map_capacity = changes->map_capacity * 2 + 64;
        changes->maps = realloc(changes->maps, changes->map_capacity * sizeof *changes->maps);
        KHO_ASSERT(changes->maps != NULL);
    }
    changes->maps[changes->map_count++] =
        (struct committed_map){.epoch = map->epoch, .hash = map->hash};
    if (newest)
        map_compare(changes, map);
}
