/* replay_damage.c: compares damage with what the manifest lists, and records it if it is new. It
 * fails only if there is no memory for a damage marker. */
#include "node/store/recovery/replay_damage.h"

#include "node/store/recovery/replay_footer.h"

int replay_damage_record_loss(struct replay *replay, uint64_t segment, uint64_t offset,
                              uint64_t length, const char *item_name)
{
    struct store_state *shared = replay->shared;
    uint64_t marker;
    if (KHO_MUTATION(corruption_ignored))
        return 0;

    /* The keys of the lost records are unknown, so any partition may be affected (R2). */
    int error = state_mark_all_partitions(shared, &shared->map, WIRE_MARKER_CORRUPTION, replay->now,
                                          &marker);
    if (error != 0)
        return error;

    struct damage damage = {.segment = segment,
                            .offset = offset,
                            .length = length,
                            .marker = marker,
                            .found_ms = replay->now.wall_ms};
    manifest_add_damage(&shared->manifest, &damage);

    /* Log only the first few, because thousands of lines would bury all other messages. */
    if (replay->new_losses++ < 16)
        env_log(shared->env, EVENT_ERROR,
                "segment-%016llx offset %llu: %s that was durable is damaged; all partitions of "
                "the shard report unknown until 'kho repair' clears the damage marker",
                (unsigned long long)segment, (unsigned long long)offset, item_name);
    return 0;
}

int replay_damage_record_range(struct replay *replay, uint64_t offset, uint64_t length,
                               const char *item_name)
{
    struct segment *s = replay_segment(replay, replay->slot);
    s->partly_unread = true;
    if (manifest_damage_known(&replay->shared->manifest, s->id, offset, length))
        return 0;
    return replay_damage_record_loss(replay, s->id, offset, length, item_name);
}

static void record_range_without_marker(struct replay *replay, uint64_t offset, uint64_t length)
{
    struct damage damage = {.segment = replay_segment(replay, replay->slot)->id,
                            .offset = offset,
                            .length = length,
                            .found_ms = replay->now.wall_ms};
    manifest_add_damage(&replay->shared->manifest, &damage);
    replay->shared->manifest_dirty = true;
}

void replay_damage_record_metadata(struct replay *replay, uint64_t offset, const char *item_name)
{
    uint64_t segment = replay_segment(replay, replay->slot)->id;
    if (manifest_damage_known(&replay->shared->manifest, segment, offset, 1))
        return;
    record_range_without_marker(replay, offset, 1);
    replay->suspect = true;
    env_log(replay->shared->env, EVENT_WARNING,
            "segment-%016llx offset %llu: %s is damaged; the shard does not vote until 'kho "
            "repair' has run",
            (unsigned long long)segment, (unsigned long long)offset, item_name);
}

int replay_damage_record_block(struct replay *replay, uint64_t offset, uint64_t length)
{
    replay_footer_abandon(replay);
    struct segment *s = replay_segment(replay, replay->slot);
    s->partly_unread = true;
    if (manifest_damage_known(&replay->shared->manifest, s->id, offset,
                              kho_min(length, BLOCK_HEADER)))
        return 0;
    return replay_damage_record_range(replay, offset, length, "a block");
}

void replay_damage_check_footer(struct replay *replay, uint64_t offset)
{
    const struct manifest *manifest = &replay->shared->manifest;
    const struct segment *s = replay_segment(replay, replay->slot);
    if (manifest_damage_known(manifest, s->id, offset, 0))
        return;
    /* No crash can have interrupted a footer that a cold segment's end covers. */
    if ((s->cold && !KHO_MUTATION(cold_footer_taken_as_torn)) ||
        replay->expected_sequence <= manifest->checkpoint.footers) {
        replay_damage_record_metadata(replay, offset, "a footer");
        return;
    }
    record_range_without_marker(replay, offset, 0);
    env_log(replay->shared->env, EVENT_INFO,
            "segment-%016llx offset %llu: a footer was not completely written; its records are "
            "read from the blocks",
            (unsigned long long)s->id, (unsigned long long)offset);
}

void replay_damage_skip_footer(struct replay *replay, uint64_t offset)
{
    replay_footer_abandon(replay);
    replay_damage_check_footer(replay, offset);
}

void replay_damage_clear(struct replay *replay, uint64_t offset, uint64_t length)
{
    struct store_state *shared = replay->shared;
    if (replay->index_load.damage_count > 0 &&
        manifest_cut_damage(&shared->manifest, replay_segment(replay, replay->slot)->id, offset,
                            length))
        shared->manifest_dirty = true;
}
