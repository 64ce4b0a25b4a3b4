/* store_erase.c: sets erasure boundaries, and schedules the recompactions that follow them
 * (store.h, R14).
 *
 * Once the index has a key's tombstone, the store accepts no older version of that key. Such a
 * version can still reach the disk in two ways: in a commit that was accepted earlier, and from
 * compaction's buffers. A boundary therefore makes compaction check its buffers again, and waits
 * for those commits. It is then the first segment that the log has not written to and that is
 * above all cold ones. It marks the earlier files that may hold the erased collection
 * (recompaction.h).
 *
 * A boundary waits until a recompaction (recompaction.h) starts that covers it. One recompaction
 * serves all boundaries that have arrived by then. It starts when the previous one has ended and
 * options.erasure_period_ms has passed since that one started. An explicit start, as after a
 * rollback, waits for neither. The times are in the manifest, so a restart neither resets the
 * period nor extends the deadline.
 *
 * If the manifest cannot be written, the boundary is not reported, but its recompaction may still
 * run. A recompaction that cannot end makes the erasure overdue. */
#include "node/store/state/damage.h"
#include "node/store/store_internal.h"

#include <internal/base/quantities.h>
#include <internal/proto/erasure.h>

static const uint64_t CHECK_NS = SECOND_NS;
/* The recompaction for an erasure aims to end this long before the erasure's deadline. */
static const uint64_t MARGIN_MS = UINT64_C(12) * 3600000;
/* While compaction is slowed, each byte of a segment uses up to this many bytes of its rate. */
enum { THROTTLE_COST = 3 };

/* --- Boundaries ------------------------------------------------------------------------------- */

bool store_is_deleted(struct store *store, uint32_t collection, const struct erasure_key *key)
{
    struct store_state *shared = &store->shared;
    struct index_entry entry;
    KHO_ASSERT(key->partition < shared->manifest.partitions);

    /* Damage may have destroyed the tombstone (R14.2), even if it was found only in this step. */
    damage_record_list(shared, &store->reader.damaged);
    if (manifest_marker_of(&shared->manifest, key->partition) != 0 &&
        !KHO_MUTATION(boundary_despite_damage))
        return false;
    if (KHO_MUTATION(boundary_without_tombstone))
        return true;

    if (!index_get(shared->index, collection, key->partition, key_fingerprint(key->hash), &entry))
        return shared->manifest.watermarks[key->partition].counter >= key->tombstone.counter;
    int order = version_compare(entry.version, key->tombstone);
    return entry.location != LOCATION_UNKNOWN && (order > 0 || (order == 0 && entry.tombstone));
}

int store_boundary_begin(struct store *store, uint32_t collection,
                         struct store_boundary *ret_boundary)
{
    struct store_state *shared = &store->shared;
    struct manifest_erasure *erasure = &shared->manifest.erasure;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (shared->read_only || shared->metadata_failed)
        return KHO_EREADONLY;

    /* Wait for the map installation. Partitions that the new map adds must raise the erasure
     * generation after this boundary, but state_handle_new_partitions() has already run for it. */
    if (store->map_install.busy)
        return KHO_EBUSY;

    /* From its first boundary on, the shard counts damage and new partitions (R14.3). */
    erasure->generation = kho_max(erasure->generation, 1);
    erasure->gained_epoch = shared->epoch;

    /* Older versions may still be in compaction's buffers, or in the commits up to `sequence`. */
    copier_drop_dead_copies(&store->compaction.copier);
    *ret_boundary = (struct store_boundary){.generation = erasure->generation,
                                            .collection = collection,
                                            .sequence = store->log.sequence};
    return 0;
}

/* Returns the id of the first segment that the log has not begun to use. It may not exist yet. */
static uint64_t first_unwritten_segment(const struct store *store)
{
    const struct manifest *manifest = &store->shared.manifest;
    if (store->log.next != LOG_NO_SEGMENT)
        return manifest_segment(manifest, store->log.next)->id;
    if (prealloc_busy(&store->prealloc) || store->prealloc.awaiting_manifest)
        return store->prealloc.id;
    return manifest->next_segment;
}

/* Returns an id above all cold segments. Any of them may hold copies of older versions, and the
 * open one may still receive some from the commit that it is filling. */
static uint64_t above_cold_segments(const struct manifest *manifest)
{
    uint64_t highest = 0;
    const struct segment *s;
    if (KHO_MUTATION(boundary_below_cold_segments))
        return 0;

    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        highest = s->cold ? s->id : highest;
    }

    /* The file of a reclaimed segment may have been a cold one. */
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++)
        if (!KHO_MUTATION(boundary_below_reclaimed))
            highest = kho_max(highest, manifest_reclaimed(manifest, i)->id);
    return highest + 1;
}

static void boundary_set(struct store *store, struct store_boundary *boundary, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    struct manifest_erasure *erasure = &shared->manifest.erasure;
    boundary->segment =
        kho_max(first_unwritten_segment(store), above_cold_segments(&shared->manifest));
    boundary->manifest = shared->manifest.generation + 1;
    shared->manifest_dirty = true;
    bool marked = recompaction_mark(shared, boundary->segment, boundary->collection);
    if (!marked && boundary->segment <= erasure->boundary)
        return;
    erasure->boundary = kho_max(erasure->boundary, boundary->segment);
    if (erasure->waiting_ms == 0)
        erasure->waiting_ms = kho_max(now.wall_ms, 1);
    store->erasure.check_ns = 0;
}

int store_boundary_advance(struct store *store, struct store_boundary *boundary, struct kho_now now)
{
    const struct store_state *shared = &store->shared;

    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (shared->read_only || shared->metadata_failed)
        return KHO_EREADONLY;
    if (store->log.durable < boundary->sequence && !KHO_MUTATION(boundary_before_commits))
        return -EAGAIN;

    if (boundary->segment == 0)
        boundary_set(store, boundary, now);
    if (shared->durable_generation >= boundary->manifest || KHO_MUTATION(boundary_not_durable))
        return 0;
    return store->mark.error != 0 ? store->mark.error : -EAGAIN;
}

/* A rollback may have brought back erased values, whose receipts are already complete. Once repair
 * has restored all tombstones, the shard therefore sets a boundary for all collections itself, and
 * recompacts without waiting for the period. */
static void repeat_erasures(struct store *store, struct kho_now now)
{
    struct manifest *manifest = &store->shared.manifest;
    struct store_boundary *boundary = &store->erasure.after_rollback;

    /* A generation of 0 means that no boundary is in progress. Open damage voids one (R14.2). */
    if (manifest->markers.count > 0) {
        boundary->generation = 0;
        return;
    }

    if (boundary->generation == 0 && store_boundary_begin(store, KHO_ALL, boundary) != 0)
        return;

    /* As for any boundary, the commits that were accepted before it must complete first. */
    if (store->log.durable < boundary->sequence)
        return;

    boundary_set(store, boundary, now);
    boundary->generation = 0;
    store_erasure_repeat(store, now);
    manifest->erasure.undone = false;
}

/* --- The schedule ----------------------------------------------------------------------------- */

/* Returns the earliest start time of the next recompaction, or now if the clock was set far back.
 */
static uint64_t next_start_ms(const struct store_state *shared, struct kho_now now)
{
    uint64_t started_ms = shared->manifest.erasure.started_ms;
    uint64_t tolerance_ms = kho_min(HOUR_MS, shared->options.erasure_period_ms);
    if (started_ms == 0 || started_ms > now.wall_ms + tolerance_ms ||
        KHO_MUTATION(erasure_period_ignored))
        return now.wall_ms;
    return kho_max(started_ms + shared->options.erasure_period_ms, now.wall_ms);
}

void store_erasure_start(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    struct manifest_erasure *erasure = &shared->manifest.erasure;
    if (erasure->waiting_ms == 0)
        return;

    recompaction_extend(&store->recompaction, erasure->boundary);

    /* The deadline counts from the oldest boundary, so a running recompaction keeps its time. */
    if (erasure->running_ms == 0)
        erasure->running_ms = erasure->waiting_ms;
    erasure->waiting_ms = 0;

    /* The next recompaction's period counts from this time. 0 would mean that none has started. */
    erasure->started_ms = kho_max(now.wall_ms, 1);
    shared->manifest_dirty = true;

    env_log(shared->env, EVENT_INFO,
            "shard %u: erasure started: recompacting %llu bytes below segment-%016llx",
            shared->options.shard,
            (unsigned long long)recompaction_marked_bytes(shared, erasure->boundary),
            (unsigned long long)erasure->boundary);
}

void store_erasure_repeat(struct store *store, struct kho_now now)
{
    struct manifest_erasure *erasure = &store->shared.manifest.erasure;
    store_erasure_start(store, now);
    erasure->repeating = erasure->running_ms != 0;
    store->shared.manifest_dirty = true;
}

/* Records the end of the running recompaction. It also cancels a waiting one if compaction has
 * already removed all marked files. */
static void notice_end(struct store_state *shared)
{
    struct manifest_erasure *erasure = &shared->manifest.erasure;
    uint64_t progress = recompaction_progress(shared);
    bool all_removed = progress >= erasure->boundary;
    if (!all_removed && (erasure->running_ms == 0 || progress < shared->manifest.recompact_below))
        return;

    erasure->running_ms = 0;
    erasure->repeating = false;
    if (all_removed)
        erasure->waiting_ms = 0;
    shared->manifest_dirty = true;

    env_log(shared->env, EVENT_INFO,
            "shard %u: erasure finished: no file holds values that were erased before "
            "segment-%016llx",
            shared->options.shard, (unsigned long long)progress);
}

/* Returns the rate needed to recompact `bytes` in time for an erasure requested at `requested_ms`.
 */
static uint64_t rate_for(uint64_t bytes, uint64_t requested_ms, struct kho_now now)
{
    uint64_t target_ms = requested_ms + ERASURE_DEADLINE_MS - MARGIN_MS;
    uint64_t left_ms = kho_max(target_ms - kho_min(target_ms, now.wall_ms), HOUR_MS);
    return bytes / (left_ms / 1000) * THROTTLE_COST;
}

/* Returns the compaction rate that meets the deadlines of all erasures. An erasure that is still
 * waiting needs the rest of the running recompaction, and then another one of all marked segments.
 */
static uint64_t rate_needed(const struct store_state *shared, struct kho_now now)
{
    const struct manifest_erasure *erasure = &shared->manifest.erasure;
    if (erasure->running_ms == 0)
        return 0;
    uint64_t bytes = recompaction_marked_bytes(shared, shared->manifest.recompact_below);
    uint64_t rate = rate_for(bytes, erasure->running_ms, now);
    if (erasure->waiting_ms == 0)
        return rate;
    bytes += recompaction_marked_bytes(shared, UINT64_MAX);
    return kho_max(rate, rate_for(bytes, erasure->waiting_ms, now));
}

static void warn_of_stray_files(struct store *store)
{
    const struct store_state *shared = &store->shared;
    if (shared->stray_files == 0 || store->erasure.strays_logged)
        return;
    store->erasure.strays_logged = true;
    env_log(shared->env, EVENT_WARNING,
            "shard %u: an erasure cannot finish, because %u segment files are not in the manifest; "
            "run 'kho repair', delete the files that earlier warnings name, and restart the node",
            shared->options.shard, shared->stray_files);
}

static bool erasure_pending(const struct manifest_erasure *erasure)
{
    return erasure->running_ms != 0 || erasure->waiting_ms != 0;
}

void store_erasure_step(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    const struct manifest_erasure *erasure = &shared->manifest.erasure;

    /* Some writes are refused until a raised erasure generation is durable (R14.3). */
    shared->manifest_dirty |= erasure->raised_in > shared->manifest.generation;

    /* A rollback may have brought back erased values (R16.6). The epoch is 0 without a map. */
    if (erasure->undone && shared->epoch != 0)
        repeat_erasures(store, now);

    if (!erasure_pending(erasure) || now.mono_ns < store->erasure.check_ns)
        return;
    store->erasure.check_ns = now.mono_ns + CHECK_NS;
    warn_of_stray_files(store);
    notice_end(shared);

    if (erasure->running_ms == 0 && now.wall_ms >= next_start_ms(shared, now))
        store_erasure_start(store, now);
    shared->erasure_rate = rate_needed(shared, now);

    /* The oldest unfinished erasure decides whether the deadline was missed. */
    uint64_t first_ms = erasure->running_ms != 0 ? erasure->running_ms : erasure->waiting_ms;
    store->erasure.overdue = first_ms != 0 && now.wall_ms >= first_ms + ERASURE_DEADLINE_MS;
}

void store_erasure_progress(struct store *store, struct kho_now now,
                            struct store_erasure_progress *ret_progress)
{
    struct store_state *shared = &store->shared;
    const struct manifest_erasure *erasure = &shared->manifest.erasure;
    damage_record_list(shared, &store->reader.damaged);
    *ret_progress = (struct store_erasure_progress){.generation = erasure->generation,
                                                    .segment = recompaction_progress(shared)};
    if (ret_progress->segment < erasure->boundary)
        ret_progress->due_ms =
            erasure->waiting_ms != 0 ? next_start_ms(shared, now) : erasure->started_ms;
}
