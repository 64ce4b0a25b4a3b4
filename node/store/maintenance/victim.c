/* victim.c: the rules by which compaction chooses a segment (victim.h).
 *
 * A segment is chosen for one of three purposes: to free space, for a recompaction, or to sort and
 * pack small records. No rule may keep choosing its own output, or compaction would never end. */
#include "node/store/maintenance/victim.h"

#include "node/store/log/log.h"
#include "node/store/state/usage.h"

enum {
    LOW_SPACE_DEAD_PERCENT = 12, /* minimum dead percentage of a victim if disk space is low */
    /* The same if the room is used up. It is below the reserve's share of the log (state.h), so
     * that a victim exists before the tombstones of scattered deletes have filled the reserve. */
    SCRAP_PERCENT = 1,
    LATE_DEAD_PERCENT = 90, /* minimum dead percentage of a victim if space is plentiful */
    URGENT_PERCENT = 15,    /* urgent if dead percent >= compact_dead_percent + this */
    /* A segment is compacted even under load if repacking would save this percentage of it. That is
     * typical for records written one at a time, which take several times the space needed. */
    VERY_LOOSE_PERCENT = 33,
    /* An unsealed segment is repacked only if loose_bytes >= size / OPEN_LOOSE_DIVISOR. */
    OPEN_LOOSE_DIVISOR = 64,
    FILES_DIVISOR = 8,     /* connections need most of a shard's open files */
    ESTIMATE_DIVISOR = 16, /* the copies of a segment may differ from its live bytes by this part */
    SMALL_RECORD_BYTES = 2048,   /* records are small if their mean stored size is below this */
    FOOTER_BYTES_PER_RECORD = 24 /* upper bound for a record's footer entry */
};

void victim_dead_bytes(const struct store_state *shared, uint64_t *ret_dead, uint64_t *ret_total)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    *ret_dead = *ret_total = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed)
            continue;
        *ret_dead += usage_dead_bytes(s);
        *ret_total += s->size;
    }
}

static bool mostly_written_by_compaction(const struct segment *s)
{
    return s->copied_bytes >= s->stored / 2;
}

static bool has_small_records(const struct segment *s)
{
    return !s->uncompactable && s->open && s->live_records > 0 &&
           usage_live_bytes(s) / s->live_records < SMALL_RECORD_BYTES;
}

bool victim_is_loose(const struct segment *s)
{
    uint64_t used = s->sealed ? s->end : s->written_end;
    return has_small_records(s) && s->loose_bytes * 100 >= used * LOOSE_PERCENT &&
           (s->sealed || s->loose_bytes >= s->size / OPEN_LOOSE_DIVISOR);
}

uint64_t victim_loose_bytes(const struct store_state *shared)
{
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        bytes += victim_is_loose(s) ? usage_live_bytes(s) : 0;
    }
    return bytes;
}

/* Returns the size that a segment has before compaction, for estimating the gain. It is normally
 * the file size. The unused end does not count if the copies would leave a similar one. */
static uint64_t shrinkable_bytes(const struct segment *s)
{
    uint64_t unused_bytes = s->size - s->end;
    uint64_t record_bytes =
        s->live_records > 0 ? usage_stored_bytes(s, s->largest_logical_bytes) : 0;
    if (unused_bytes < record_bytes && !KHO_MUTATION(unused_end_compacted))
        return s->end;

    /* Compaction fills a segment until a commit does not fit. Its output must never be chosen for
     * that end, so the bound is generous, and assumes no compression. A longer end is that of a
     * segment that was sealed early. */
    uint64_t commit_bytes = LOG_COMMIT_TARGET + s->largest_logical_bytes;
    bool filled = unused_bytes <= kho_min(s->size / 2, 2 * commit_bytes);
    return mostly_written_by_compaction(s) && filled ? s->end : s->size;
}

/* Returns a segment's dead bytes, less the footers that the copies of its records will need. */
static uint64_t net_gain_bytes(const struct segment *s)
{
    uint64_t recompacted_bytes = usage_live_bytes(s) + s->live_records * FOOTER_BYTES_PER_RECORD;
    return shrinkable_bytes(s) - kho_min(recompacted_bytes, shrinkable_bytes(s));
}

/* Returns the bytes that compacting a segment would free. If compaction wrote most of the segment,
 * most of its dead bytes may be footers. Those are not counted, because new copies would need
 * footers too. If they were counted, small records would be recompacted endlessly, and on a nearly
 * full disk all records would be. */
static uint64_t reclaimable_bytes(const struct segment *s)
{
    if (mostly_written_by_compaction(s))
        return net_gain_bytes(s);
    return usage_dead_bytes(s) - kho_min(s->size - shrinkable_bytes(s), usage_dead_bytes(s));
}

/* Returns true if a segment has enough dead bytes to be compacted on a low disk. */
static bool is_worth_copying(const struct segment *s)
{
    return s->open && reclaimable_bytes(s) >= s->size / 100 * LOW_SPACE_DEAD_PERCENT;
}

/* Returns the stored bytes of a segment's dead records. Padding is left out, because the copies
 * need some too, and so small a gain would otherwise be promised again after each compaction. */
static uint64_t scrap_bytes(const struct segment *s)
{
    return s->live_logical_bytes < s->logical_bytes ? s->stored - usage_live_bytes(s) : 0;
}

uint32_t victim_choose_for_scraps(const struct store_state *shared, struct kho_now now)
{
    const struct segment *s;
    uint32_t best = MANIFEST_NO_SLOT;
    uint64_t best_bytes = 0;
    if (!state_room_is_used_up(shared) || shared->options.reserve_bytes == 0 ||
        KHO_MUTATION(scraps_stay))
        return MANIFEST_NO_SLOT;

    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (!s->sealed || !s->open || s->uncompactable || now.mono_ns < s->retry_ns)
            continue;
        uint64_t bytes = scrap_bytes(s);
        if (bytes > best_bytes && bytes >= s->size / 100 * SCRAP_PERCENT) {
            best = i;
            best_bytes = bytes;
        }
    }
    return best;
}

/* Returns the bytes that compaction's copies can take without another segment being freed. */
static uint64_t space_for_copies(const struct store_state *shared)
{
    uint64_t segment_bytes = shared->options.segment_bytes;
    uint64_t segments = kho_min(shared->disk_free / segment_bytes, 2);
    return shared->unwritten_bytes + (segments + state_has_spare_file(shared)) * segment_bytes;
}

bool victim_may_fit(const struct store_state *shared, const struct segment *s)
{
    uint64_t live_bytes = usage_live_bytes(s);
    return live_bytes - live_bytes / ESTIMATE_DIVISOR <= space_for_copies(shared) ||
           shared->options.reserve_bytes == 0 || KHO_MUTATION(hopeless_victim_copied);
}

uint64_t victim_reclaimable_bytes(const struct store_state *shared, struct kho_now now)
{
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (s->cold && !s->sealed)
            bytes += s->size - s->written_end;
        if (!s->sealed || s->uncompactable || now.mono_ns < s->retry_ns)
            continue;
        if (s->live_records == 0)
            bytes += s->size;
        else if (is_worth_copying(s) || KHO_MUTATION(scraps_are_room))
            bytes += net_gain_bytes(s);
    }
    return bytes;
}

/* Returns true if a segment must be kept although the index does not point to its records. Data
 * that was unreadable at startup may be intact, for example after a brief disk outage or an
 * unfinished file copy, and may be the only copy. The segment is therefore kept until repair has
 * cleared the damage markers, unless disk space is low. */
static bool held_for_repair(const struct store_state *shared, const struct segment *segment)
{
    return segment->partly_unread && shared->manifest.unknown_markers > 0 &&
           !state_disk_low(shared);
}

/* Returns true if the dead bytes of a segment wait for the running separation. Compacting it for
 * space would mix its remaining records into the pass of another collection. */
static bool held_for_separation(const struct store_state *shared, const struct segment *s)
{
    return s->separating && !segment_must_compact(s) && !state_disk_low(shared);
}

bool victim_certainly_empty(const struct store_state *shared, const struct segment *s)
{
    bool readable = s->open && !s->foreign;
    return s->live_records == 0 && !(readable && manifest_has_damage(&shared->manifest, s->id));
}

/* Returns the percentage of dead bytes in the segments that can be compacted now. If postponed or
 * held segments counted, their dead bytes would keep compaction running on other segments that have
 * few dead bytes. */
static double dead_percent(const struct store_state *shared, struct kho_now now)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    uint64_t dead = 0, total = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed || now.mono_ns < s->retry_ns || held_for_repair(shared, s))
            continue;
        dead += held_for_separation(shared, s) ? 0 : reclaimable_bytes(s);
        total += shrinkable_bytes(s);
    }
    return total > 0 ? (double)dead * 100 / (double)total : 0;
}

/* Returns true if dead data costs nothing yet. Waiting then lets more records die before they are
 * copied. Each segment is an open file, so those must be plentiful too. */
static bool space_is_plentiful(const struct store_state *shared)
{
    const struct shard_options *options = &shared->options;
    if (!options->compacts_late || state_disk_low(shared))
        return false;
    if (options->files_max != 0 && shared->manifest.listed > options->files_max / FILES_DIVISOR)
        return false;
    return shared->disk_free >= shared->disk_total / 2;
}

bool victim_is_urgent(const struct store_state *shared, struct kho_now now)
{
    if (space_is_plentiful(shared))
        return false;
    return state_disk_low(shared) ||
           dead_percent(shared, now) >= shared->options.compact_dead_percent + URGENT_PERCENT;
}

uint32_t victim_choose_empty(const struct store_state *shared, struct kho_now now)
{
    const struct segment *s;
    uint32_t found = MANIFEST_NO_SLOT;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (!s->sealed || s->uncompactable || held_for_repair(shared, s) || s->live_records > 0)
            continue;
        if (victim_certainly_empty(shared, s))
            return i;
        if (found == MANIFEST_NO_SLOT && now.mono_ns >= s->retry_ns)
            found = i;
    }
    return found;
}

/* Returns the square of dead / live * sqrt(age). The age is counted in segments, because records
 * die by writes and not by time. */
static double ripeness(const struct manifest *manifest, const struct segment *s)
{
    double gain = (double)reclaimable_bytes(s) / (double)(usage_live_bytes(s) + 1);
    uint64_t age = KHO_MUTATION(victim_age_ignored) ? 1 : manifest->next_segment - s->id;
    return gain * gain * (double)age;
}

uint32_t victim_choose_for_space(const struct store_state *shared, struct kho_now now)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    if (shared->options.compact_rate == 0)
        return MANIFEST_NO_SLOT;

    /* A segment without live records comes first, because it frees the most for the least work. */
    uint32_t best = victim_choose_empty(shared, now);
    uint32_t very_loose = MANIFEST_NO_SLOT, ripest = MANIFEST_NO_SLOT;
    uint64_t best_dead = 0;
    double best_ripeness = 0;
    if (best != MANIFEST_NO_SLOT)
        return best;

    uint64_t dead_percent_min = space_is_plentiful(shared) ? LATE_DEAD_PERCENT : 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed || s->uncompactable || held_for_repair(shared, s))
            continue;
        if (now.mono_ns < s->retry_ns || held_for_separation(shared, s))
            continue;

        /* Corrupt bytes, and versions that block a purge, must go whatever the gain. */
        if (segment_must_compact(s) && s->open)
            return i;

        /* Repacking a very loose segment frees space too. It is the fallback if there are too few
         * dead bytes. */
        if (has_small_records(s) && s->loose_bytes * 100 >= s->size * VERY_LOOSE_PERCENT)
            very_loose = i;
        if (reclaimable_bytes(s) * 100 < shrinkable_bytes(s) * dead_percent_min)
            continue;

        if (is_worth_copying(s) && ripeness(manifest, s) > best_ripeness) {
            ripest = i;
            best_ripeness = ripeness(manifest, s);
        }
        if (s->open && reclaimable_bytes(s) > best_dead) {
            best = i;
            best_dead = reclaimable_bytes(s);
        }
    }

    if (ripest != MANIFEST_NO_SLOT && state_disk_roomy(shared))
        best = ripest;
    if (best != MANIFEST_NO_SLOT &&
        dead_percent(shared, now) >= shared->options.compact_dead_percent)
        return best;

    /* If disk space is low, a much smaller gain is worth the copying. A short segment may offer
     * that although the best one does not. */
    if (state_disk_low(shared) && ripest != MANIFEST_NO_SLOT)
        return is_worth_copying(manifest_segment(manifest, best)) ? best : ripest;
    return very_loose != MANIFEST_NO_SLOT ? very_loose : victim_choose_for_scraps(shared, now);
}

/* Returns true if the disk can certainly take the copies of a segment that may free nothing. That
 * is so on a disk that puts have filled, which must not keep an erasure waiting (R14.4). */
static bool has_space_to_spare(const struct store_state *shared, const struct segment *s)
{
    uint64_t live_bytes = usage_live_bytes(s);
    uint64_t needed_bytes =
        live_bytes + live_bytes / ESTIMATE_DIVISOR + s->live_records * FOOTER_BYTES_PER_RECORD;
    return !state_disk_low(shared) ||
           (needed_bytes <= space_for_copies(shared) && !KHO_MUTATION(erasure_awaits_space));
}

uint32_t victim_choose_for_recompaction(const struct store_state *shared, struct kho_now now)
{
    const struct segment *s;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (!manifest_must_recompact(&shared->manifest, s))
            continue;
        if (s->sealed && !s->uncompactable && !held_for_repair(shared, s) &&
            now.mono_ns >= s->retry_ns && (s->live_records == 0 || has_space_to_spare(shared, s)))
            return i;
    }
    return MANIFEST_NO_SLOT;
}

bool victim_is_unclustered(const struct segment *s)
{
    return s->sealed && has_small_records(s) && !mostly_written_by_compaction(s);
}

uint64_t victim_unclustered_bytes(const struct store_state *shared)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        bytes += victim_is_unclustered(s) ? usage_live_bytes(s) : 0;
    }
    return bytes;
}

uint32_t victim_choose_for_reclustering(const struct store_state *shared, struct kho_now now)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->sealed && (victim_is_unclustered(s) || victim_is_loose(s)) &&
            !held_for_repair(shared, s) && now.mono_ns >= s->retry_ns)
            return i;
    }
    return MANIFEST_NO_SLOT;
}
