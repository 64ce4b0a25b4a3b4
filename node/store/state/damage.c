/* damage.c: notes damage (damage.h): the index is swept for what the bytes held, since only it
 * knows what of that was wanted. */
#include "node/store/state/damage.h"

#include "node/store/state/usage.h"

#include <errno.h>

struct sweep {
    struct depot *depot;
    struct episode *episode;
    struct damage_found *found;
    uint32_t count;
    uint64_t now_ms;
    bool lost; /* no episode could be opened */
};

static bool found_before(const struct damage_found *found, uint32_t slot, uint64_t offset)
{
    return found->slot != slot ? found->slot < slot : found->offset < offset;
}

/* The damage that the block at the place is part of, or NULL. */
static struct damage_found *found_at(const struct sweep *sweep, uint64_t place)
{
    uint32_t slot = place_slot(place), low = 0, high = sweep->count;
    uint64_t offset = place_offset(place);
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (found_before(&sweep->found[middle], slot, offset + 1))
            low = middle + 1;
        else
            high = middle;
    }
    struct damage_found *found = low > 0 ? &sweep->found[low - 1] : NULL;
    bool hit = found != NULL && found->slot == slot && offset - found->offset < found->length;
    return hit ? found : NULL;
}

static bool sweep_entry(void *arg, uint32_t collection, uint32_t partition,
                        struct index_entry *entry)
{
    struct sweep *sweep = arg;
    struct depot *depot = sweep->depot;
    (void)collection;
    struct damage_found *found =
        entry->place != PLACE_UNKNOWN ? found_at(sweep, entry->place) : NULL;
    if (found == NULL)
        return false;
    if (sweep->episode == NULL && !sweep->lost && !KHO_PLANTED(damage_without_episode))
        sweep->episode = manifest_open_episode(&depot->manifest, WIRE_EPISODE_ROT, depot->epoch,
                                               sweep->now_ms, true);
    if (sweep->episode != NULL)
        manifest_episode_set(&depot->manifest, sweep->episode, partition);
    else
        sweep->lost = true;
    found->entries++;
    depot->values_unknown++;
    live_lose(&depot->manifest, entry->place, entry->value_bytes);
    entry->place = PLACE_UNKNOWN;
    return true;
}

struct cover {
    struct depot *depot;
    struct episode *episode;
    uint64_t now_ms;
    uint32_t partitions;
    bool lost; /* no episode could be opened */
};

static bool cover_entry(void *arg, uint32_t collection, uint32_t partition,
                        struct index_entry *entry)
{
    struct cover *cover = arg;
    struct depot *depot = cover->depot;
    (void)collection;
    if (entry->place != PLACE_UNKNOWN || manifest_episode_of(&depot->manifest, partition) != 0)
        return false;
    cover->partitions++;
    if (cover->episode == NULL)
        cover->episode = manifest_open_episode(&depot->manifest, WIRE_EPISODE_ROT, depot->epoch,
                                               cover->now_ms, true);
    if (cover->episode != NULL)
        manifest_episode_set(&depot->manifest, cover->episode, partition);
    cover->lost |= cover->episode == NULL;
    return false;
}

int damage_cover(struct depot *depot, struct kho_now now)
{
    struct cover cover = {.depot = depot, .now_ms = now.wall_ms};
    if (depot->values_unknown == 0)
        return 0;
    index_scan(depot->index, KHO_ALL, KHO_ALL, cover_entry, &cover);
    if (cover.lost)
        return -ENOMEM;
    if (cover.episode == NULL)
        return 0;
    depot->manifest_dirty = true;
    world_event(depot->world, EVENT_ERROR,
                "shard %u: in %u partitions records have a version but no value, episode %llu: run "
                "'kho repair'",
                depot->options.shard, cover.partitions, (unsigned long long)cover.episode->id);
    return 0;
}

/* `lost`: its episode couldn't be opened. */
static void found_tell(struct depot *depot, const struct damage_found *found, uint64_t episode,
                       bool lost, uint64_t now_ms)
{
    char text[96];
    struct segment *segment = manifest_segment(&depot->manifest, found->slot);
    struct damage damage = {.segment = segment->id,
                            .offset = found->offset,
                            .length = found->length,
                            .episode = found->entries > 0 ? episode : 0,
                            .found_ms = now_ms};
    if (!lost && segment->state == SEGMENT_LISTED &&
        !manifest_damage_known(&depot->manifest, damage.segment, damage.offset, damage.length))
        manifest_add_damage(&depot->manifest, &damage);
    /* No list has it any more, and its file must not become another segment. */
    if (segment->state == SEGMENT_RETIRED)
        segment->rewrite = true;
    world_event(depot->world, EVENT_ERROR,
                "segment-%016llx offset %llu: damaged block: %s; %u records have lost their value "
                "here, episode %llu: run 'kho repair'",
                (unsigned long long)damage.segment, (unsigned long long)damage.offset,
                depot_error_text(found->error, text, sizeof text), found->entries,
                (unsigned long long)damage.episode);
}

/* `found` rises by place, without overlaps. */
static bool found_note(struct depot *depot, struct damage_found *found, uint32_t count,
                       struct kho_now now)
{
    struct sweep sweep = {.depot = depot, .found = found, .count = count, .now_ms = now.wall_ms};
    index_scan(depot->index, KHO_ALL, KHO_ALL, sweep_entry, &sweep);
    uint64_t episode = sweep.episode != NULL ? sweep.episode->id : 0;
    for (uint32_t i = 0; i < count; i++)
        found_tell(depot, &found[i], episode, sweep.lost && found[i].entries > 0, now.wall_ms);
    depot->manifest_dirty = true;
    return !sweep.lost;
}

bool damage_note(struct depot *depot, uint32_t slot, uint64_t offset, uint64_t length, int error,
                 struct kho_now now)
{
    struct damage_found found = {.slot = slot, .offset = offset, .length = length, .error = error};
    return found_note(depot, &found, 1, now);
}

void damage_note_list(struct depot *depot, struct damage_list *list)
{
    if (list->count > 0)
        found_note(depot, list->found, list->count, list->now);
    list->count = 0;
}

void damage_add(struct depot *depot, struct damage_list *list, uint32_t slot, uint64_t offset,
                int error, struct kho_now now)
{
    if (list->count == DAMAGE_FOUND_MAX)
        damage_note_list(depot, list);
    list->now = now;
    uint32_t at = 0;
    while (at < list->count && found_before(&list->found[at], slot, offset))
        at++;
    struct damage_found *found = &list->found[at];
    if (at < list->count && found->slot == slot && found->offset == offset)
        return;
    memmove(found + 1, found, (list->count++ - at) * sizeof *found);
    *found =
        (struct damage_found){.slot = slot, .offset = offset, .length = BLOCK_HEAD, .error = error};
}
