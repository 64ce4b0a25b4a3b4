/* store.c: the life of a store (store.h): it brings the rooms behind the door together.
 *
 *     depot     options, manifest, map and index: what all share
 *     recover   the start                  log       commits, and the keys in flight
 *     reader    reads, cache, damage       maker     segments ahead of need
 *     mapset    a map's way into force     replace   manifest and map on the disk
 *     compact   dead bytes given back      scrub     rot found
 *     pull      what replicas are filled with
 *
 * Here is decided when something is due: recovery's end, the manifest, marks, segments, a look at
 * the disk's space, the stop. The manifest changes in memory at once; who must not answer before it
 * is durable waits for its generation. Which write is taken stands in store_write.c, what is told
 * in store_ask.c, maps and episodes' ends in store_map.c.
 *
 * The checkpoint (manifest.h) follows the log's durable sequence. It is written CHECKPOINT_DELAY_NS
 * after the log has moved past it, before a recovered shard serves, and at a clean stop. No commit
 * waits for it.
 *
 * Failure: a start that can't tell what was lost ends as STORE_FAILED; a failed write or sync later
 * makes the shard read-only. */
#include "node/store/log/log_apply.h"
#include "node/store/log/log_space.h"
#include "node/store/read/block_fetch.h"
#include "node/store/state/damage.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

#include <assert.h>

static const uint64_t SPACE_LOOK_NS = 1000000000ull;
/* Half of the promised second; the other half is left for the write. */
static const uint64_t CHECKPOINT_DELAY_NS = 500000000ull;
static const uint64_t NS_PER_MS = 1000000ull;

/* --- Life ------------------------------------------------------------------------------------- */

int store_create(const struct shard_options *options, struct shard_world *world,
                 struct store **ret_store)
{
    struct store *store = world_allocate(world, sizeof *store, 0);
    if (store == NULL)
        return -ENOMEM;
    memset(store, 0, sizeof *store);
    struct depot *depot = &store->depot;
    depot->options = *options;
    depot->world = world;
    depot->disk_free = UINT64_MAX;
    depot->self = -1;
    manifest_init(&depot->manifest, world);
    depot->manifest.identity.incarnation = options->incarnation;
    depot->manifest.identity.shard = options->shard;
    depot->manifest.shard_count = options->shard_count;
    store->checkpoint_due_ns = UINT64_MAX;
    queue_init(&store->waiters);
    queue_init(&store->ended);
    queue_init(&store->reads);
    maker_init(&store->maker, depot);
    mapset_init(&store->mapset, depot);
    compact_init(&store->compact, depot, &store->log, &store->reader);
    scrub_init(&store->scrub, depot, &store->log, &store->reader.cache);
    pull_init(&store->pull, depot);
    replace_init(&store->manifest_file, depot, FILE_MANIFEST, DEPOT_FILE_MANIFEST);
    int error = footer_maker_init(&depot->tail, world, options->footer_entries);
    if (error == 0)
        error = recover_init(&store->recover, depot);
    if (error == 0)
        error = log_init(&store->log, depot);
    if (error == 0)
        error = reader_init(&store->reader, depot, &store->reads);
    if (error != 0) {
        store_destroy(store);
        return error;
    }
    *ret_store = store;
    return 0;
}

uint32_t store_areas(const struct store *store, struct io_area *ret_areas)
{
    uint32_t count = log_areas(&store->log, ret_areas);
    return count + reader_areas(&store->reader, ret_areas + count);
}

static_assert((int)LOG_AREAS_MAX + (int)READER_AREAS_MAX <= (int)IO_AREAS_MAX, "all have room");

static void waiters_free(struct store *store, struct queue *queue)
{
    struct queue *link;
    while ((link = queue_pop(queue)) != NULL)
        world_release(store->depot.world, KHO_CONTAINER_OF(link, struct waiter, link),
                      sizeof(struct waiter));
}

void store_destroy(struct store *store)
{
    if (store == NULL)
        return;
    struct depot *depot = &store->depot;
    struct shard_world *world = depot->world;
    waiters_free(store, &store->waiters);
    waiters_free(store, &store->ended);
    recover_fini(&store->recover);
    maker_fini(&store->maker);
    mapset_fini(&store->mapset);
    compact_fini(&store->compact);
    scrub_fini(&store->scrub);
    pull_fini(&store->pull);
    replace_fini(&store->manifest_file);
    reader_fini(&store->reader);
    log_fini(&store->log);
    index_destroy(depot->index);
    depot_map_release(depot, &depot->map);
    footer_maker_fini(&depot->tail);
    manifest_fini(&depot->manifest);
    world_release(world, store->close_ops, store->close_count * sizeof *store->close_ops);
    world_release(world, store, sizeof *store);
}

enum store_phase store_phase(const struct store *store)
{
    return store->phase;
}

void store_progress(const struct store *store, uint64_t *ret_done, uint64_t *ret_total)
{
    *ret_done = 0;
    *ret_total = 0;
    if (store->recover.depot != NULL)
        recover_progress(&store->recover, ret_done, ret_total);
}

/* --- The end of recovery ---------------------------------------------------------------------- */

/* Only the last segment that was used may go on: sequences rise from slot to slot. Unsealed ones
 * before it, and those of another alignment, are sealed. So are the first of more than two: the log
 * takes one and a spare, and a third is left where writes failed while it went from one to the
 * next. Returns the slot that goes on, or LOG_NO_SEGMENT. */
static uint32_t segments_settle(struct store *store)
{
    struct manifest *manifest = &store->depot.manifest;
    const struct scan *scan = &store->recover.scan;
    uint32_t tail = LOG_NO_SEGMENT, fitting = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        const struct segment *s = manifest_segment(manifest, i);
        if (s->sealed || s->touched) {
            tail = i;
            fitting = 0;
        }
        fitting += !s->sealed && s->alignment == store->depot.options.alignment;
    }
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *s = manifest_segment(manifest, i);
        bool before = tail != LOG_NO_SEGMENT && i < tail;
        bool fits = !before && s->alignment == store->depot.options.alignment;
        if (s->sealed || (fits && fitting <= 2))
            continue;
        fitting -= fits;
        if (!before)
            s->last = scan->highest;
        s->sealed = true;
        store->depot.manifest_dirty = true;
    }
    if (tail == LOG_NO_SEGMENT || manifest_segment(manifest, tail)->sealed)
        return LOG_NO_SEGMENT;
    return tail;
}

static void log_resume(struct store *store)
{
    struct log *log = &store->log;
    struct depot *depot = &store->depot;
    const struct scan *scan = &store->recover.scan;
    uint32_t tail = segments_settle(store);
    log->sequence = KHO_PLANTED(sequence_reused) ? scan->expected - 1 : scan->highest;
    log->durable = log->sequence;
    log->predecessor = scan->predecessor;
    /* A mark at the end, or a sealed end in the manifest, says already that all is durable. */
    log->marked = tail == LOG_NO_SEGMENT || scan->last_empty ? log->durable : UINT64_MAX;
    log->idle_since_ns = scan->now.mono_ns;
    if (tail == LOG_NO_SEGMENT || tail != scan->tail)
        footer_maker_reset(&depot->tail);
    if (tail != LOG_NO_SEGMENT) {
        log->current = tail;
        log->position = manifest_segment(&depot->manifest, tail)->end;
        manifest_segment(&depot->manifest, tail)->landed = log->position;
    }
    for (uint32_t i = tail == LOG_NO_SEGMENT ? 0 : tail; i < depot->manifest.segments.count; i++) {
        const struct segment *s = manifest_segment(&depot->manifest, i);
        if (!s->sealed && !s->touched && log->spare == LOG_NO_SEGMENT)
            log_give_segment(log, i);
    }
}

void store_index_ready(struct store *store)
{
    store->log.index = store->depot.index;
    store->reader.index = store->depot.index;
    store->reader.seed = store->depot.map.seed;
}

static void ready(struct store *store, struct kho_now now)
{
    struct index_digest totals = {0};
    store->phase = STORE_READY;
    store->recovery_ms = (now.mono_ns - store->started_ns) / NS_PER_MS;
    store->space_ns = now.mono_ns;
    if (store->depot.index != NULL)
        index_totals(store->depot.index, &totals);
    world_event(store->depot.world, EVENT_INFO,
                "shard %u is ready: %llu records in %u segments, durable to sequence %llu, read in "
                "%llu ms",
                store->depot.options.shard, (unsigned long long)totals.count,
                store->depot.manifest.listed, (unsigned long long)store->log.durable,
                (unsigned long long)store->recovery_ms);
}

static void manifest_write(struct store *store, struct kho_now now);
static void checkpoint_write(struct store *store, struct kho_now now);

static size_t manifest_file_length(const struct manifest *manifest)
{
    return manifest_checkpoint_offset(manifest) + MANIFEST_CHECKPOINT;
}

/* While recovery's memory is still allowed: what is used up behind it won't come back by waiting.
 */
static bool manifest_prepared(struct store *store)
{
    struct depot *depot = &store->depot;
    if (!depot->manifest_dirty ||
        replace_prepare(&store->manifest_file, manifest_file_length(&depot->manifest)) != NULL)
        return true;
    world_event(depot->world, EVENT_ERROR,
                "no memory for the file 'manifest': raise the node's memory limit");
    return false;
}

/* What has to go on when nearly all memory is taken: the next segment, compaction, the manifest, a
 * new map and its file. Not more than half of what new keys leave free (store_write.c), so that who
 * was full before the start can go on after it. */
static uint64_t memory_to_work(const struct store *store)
{
    const struct depot *depot = &store->depot;
    uint64_t files = manifest_file_length(&depot->manifest) + 2 * (uint64_t)depot->map.length;
    return kho_min(MAKER_CHUNK + compact_memory() + files, store->memory_max / 32);
}

/* Recovery was allowed more than there is from now on: a shard that could write nothing, and say
 * nothing of it, doesn't start. */
static bool memory_suffices(const struct store *store)
{
    const uint64_t mib = 1 << 20;
    uint64_t needed = store->depot.world->memory_bytes + memory_to_work(store);
    if (needed <= store->memory_max)
        return true;
    world_event(store->depot.world, EVENT_ERROR,
                "can't start: what is stored needs %llu MiB of memory in this shard, and its part "
                "of --memory is %llu MiB: raise --memory, or lower --connections",
                (unsigned long long)(needed / mib) + 1,
                (unsigned long long)(store->memory_max / mib));
    return false;
}

static void recovered(struct store *store, int state, struct kho_now now)
{
    struct depot *depot = &store->depot;
    int error = 0;
    if (state > 0)
        return;
    if (state < 0) {
        store->phase = STORE_FAILED;
        return;
    }
    store->recovered = true;
    if (depot->map.bytes != NULL) {
        store_drop_again(store);
        live_count(depot);
        log_resume(store);
        store_index_ready(store);
        if (store->recover.scan.damages > 0)
            world_event(depot->world, EVENT_ERROR, "%u damaged places were found in the log",
                        store->recover.scan.damages);
        depot_readmitted(depot, &depot->map, now, &error);
        if (error == 0)
            error = damage_cover(depot, now);
        if (error != 0) {
            store->phase = STORE_FAILED;
            return;
        }
    }
    if (!manifest_prepared(store)) {
        store->phase = STORE_FAILED;
        return;
    }
    recover_fini(&store->recover);
    depot->world->memory_max = store->memory_max;
    if (!memory_suffices(store)) {
        store->phase = STORE_FAILED;
        return;
    }
    /* Seals and episodes count before anything is served or written. */
    if (depot->manifest_dirty) {
        manifest_write(store, now);
        return;
    }
    /* After a crash, the checkpoint is behind the log, or was read from the page cache. */
    if (depot->manifest.durable < store->log.durable) {
        store->checkpoint_due_ns = now.mono_ns;
        checkpoint_write(store, now);
    }
    if (!replace_busy(&store->manifest_file))
        ready(store, now);
}

void store_start(struct store *store, const struct file_found *files, size_t count,
                 struct kho_now now)
{
    KHO_ASSERT(store->phase == STORE_STARTING && !store->recovered);
    store->started_ns = now.mono_ns;
    /* What fitted at run time has to fit again, with recovery's buffers beside it. */
    store->memory_max = store->depot.world->memory_max;
    store->depot.world->memory_max += store->memory_max / 8 + 2 * (uint64_t)COMMIT_BYTES_MAX;
    recovered(store, recover_start(&store->recover, files, count, now), now);
}

/* --- The checkpoint --------------------------------------------------------------------------- */

static struct checkpoint checkpoint_of_log(const struct store *store)
{
    const struct log *log = &store->log;
    uint64_t footers = log->footer.flying ? log->footer.last : log->durable;
    if (store->depot.read_only) /* the write that failed may have been a footer's */
        footers = store->depot.manifest.checkpoint.footers;
    return (struct checkpoint){.durable = log->durable, .footers = kho_min(footers, log->durable)};
}

/* Encodes the log's current position for a write that starts now. */
static void checkpoint_take(struct store *store, uint8_t *to)
{
    store->depot.manifest.checkpoint = checkpoint_of_log(store);
    store->checkpoint_due_ns = UINT64_MAX;
    manifest_checkpoint_encode(&store->depot.manifest, to);
}

static void checkpoint_schedule(struct store *store, struct kho_now now)
{
    struct checkpoint log = checkpoint_of_log(store), last = store->depot.manifest.checkpoint;
    if ((log.durable > last.durable || log.footers > last.footers) &&
        !KHO_PLANTED(checkpoint_only_at_stop))
        store->checkpoint_due_ns =
            kho_min(store->checkpoint_due_ns, now.mono_ns + CHECKPOINT_DELAY_NS);
}

/* Updates the checkpoint in place if it is due. If the file has none, the file is replaced. */
static void checkpoint_write(struct store *store, struct kho_now now)
{
    struct depot *depot = &store->depot;
    if (now.mono_ns < store->checkpoint_due_ns || replace_busy(&store->manifest_file) ||
        depot->folder_failed)
        return;
    store->checkpoint_due_ns = now.mono_ns + CHECKPOINT_DELAY_NS; /* if it cannot start now */
    if (depot->manifest.checkpoint_offset == 0) {
        depot->manifest_dirty = true;
        return;
    }
    uint8_t *to = replace_prepare(&store->manifest_file, MANIFEST_CHECKPOINT);
    if (to == NULL)
        return;
    checkpoint_take(store, to);
    replace_overwrite(&store->manifest_file, depot->manifest.checkpoint_offset,
                      MANIFEST_CHECKPOINT);
}

/* An update in place has ended. */
static void checkpoint_written(struct store *store, int status, struct kho_now now)
{
    struct depot *depot = &store->depot;
    char text[96];
    if (status == -ENOENT) { /* the file was removed, so it is written again */
        depot->manifest.checkpoint_offset = 0;
        depot->manifest_dirty = true;
    } else if (status == -ENOSPC || status == -ENOMEM) {
        store->checkpoint_due_ns = now.mono_ns + CHECKPOINT_DELAY_NS;
        if (!store->checkpoint_failing)
            world_event(depot->world, EVENT_WARNING,
                        "cannot update the checkpoint in the file 'manifest': %s; until a retry "
                        "succeeds, recovery cannot detect the loss of the newest writes",
                        status == -ENOSPC ? depot_error_text(status, text, sizeof text)
                                          : "no file handle or memory is available");
    } else if (status != 0) {
        depot_fail(depot, "updating the file 'manifest'", 0, store->manifest_file.offset, status);
        depot->folder_failed = true;
    }
    store->checkpoint_failing = status != 0;
    if (store->phase == STORE_STARTING)
        ready(store, now);
}

/* Called when the log of a stopping shard is complete. The whole manifest is replaced, so that its
 * header holds the final sequence too. If that fails, the checkpoint is updated in place. */
static void checkpoint_finish(struct store *store)
{
    if (store->checkpoint_final || KHO_PLANTED(stop_without_checkpoint))
        return;
    store->checkpoint_final = true;
    store->depot.manifest_dirty |= store->depot.manifest.durable < store->log.durable;
    store->manifest_retry_ns = 0;
    if (store->depot.manifest_dirty)
        store->checkpoint_due_ns = 0;
}

/* --- The manifest ----------------------------------------------------------------------------- */

static void manifest_answer(struct store *store, uint64_t generation, int status);

/* Without memory it is tried again in a second; who waits for it is told. */
static void manifest_write(struct store *store, struct kho_now now)
{
    struct depot *depot = &store->depot;
    struct manifest *manifest = &depot->manifest;
    if (!depot->manifest_dirty || replace_busy(&store->manifest_file) || depot->folder_failed ||
        now.mono_ns < store->manifest_retry_ns)
        return;
    manifest->durable = kho_max(manifest->durable, store->log.durable);
    uint8_t *to = replace_prepare(&store->manifest_file, manifest_file_length(manifest));
    if (to == NULL) {
        store->manifest_retry_ns = now.mono_ns + SPACE_LOOK_NS;
        manifest_answer(store, manifest->generation + 1, -ENOMEM);
        return;
    }
    manifest->generation++;
    store->manifest_checkpoint_offset = manifest_checkpoint_offset(manifest);
    memset(to, 0, store->manifest_checkpoint_offset);
    manifest_encode(manifest, to);
    checkpoint_take(store, to + store->manifest_checkpoint_offset);
    store->manifest_writing = manifest->generation;
    depot->manifest_dirty = false;
    replace_start(&store->manifest_file);
}

/* Answers those who wait for a manifest of that generation. */
static void manifest_answer(struct store *store, uint64_t generation, int status)
{
    int map_status, answer = status == -ENOSPC ? KHO_ENOSPACE : status;
    QUEUE_FOREACH_SAFE (link, &store->waiters) {
        struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
        if (waiter->done.kind != STORE_DONE_MAP && waiter->generation <= generation) {
            queue_remove(&waiter->link);
            store_finish(store, waiter, answer);
        }
    }
    if (mapset_manifest(&store->mapset, generation, status, &map_status))
        store_map_ended(store, map_status);
}

/* A segment that was made counts once it is listed: so this is no room for segments, either, and
 * what needs one is refused rather than left to wait for as long as the disk is full (R4). */
static void manifest_lacks_room(struct store *store)
{
    struct depot *depot = &store->depot;
    if (store->phase == STORE_STARTING)
        world_event(
            depot->world, EVENT_ERROR,
            "no room for the file 'manifest': the shard can't start before the disk has some");
    else if (!depot->space_told)
        world_event(depot->world, EVENT_WARNING,
                    "no room for the file 'manifest': writes are refused until the disk has room");
    depot->no_space = true;
    depot->space_told = true;
}

/* The manifest of `manifest_writing` is durable, or won't be. */
static void manifest_written(struct store *store, int status, struct kho_now now)
{
    struct depot *depot = &store->depot;
    if (status == 0) {
        depot->manifest_stable = store->manifest_writing;
        depot->manifest.checkpoint_offset = store->manifest_checkpoint_offset;
    } else {
        if (store->manifest_file.renaming)
            depot->manifest.checkpoint_offset = 0;
        if (store->log.durable > 0)
            store->checkpoint_due_ns = now.mono_ns;
        depot->manifest_dirty = true;
        store->manifest_retry_ns = now.mono_ns + SPACE_LOOK_NS;
        if (status == -ENOSPC) {
            manifest_lacks_room(store);
        } else if (status != -ENOMEM) {
            depot_fail(depot, "replacing the file 'manifest'", 0, 0, status);
            depot->folder_failed = true;
        }
    }
    if (store->phase == STORE_STARTING) {
        if (status == 0)
            ready(store, now);
        else
            store->phase = STORE_FAILED;
        return;
    }
    manifest_answer(store, store->manifest_writing, status);
    if (status == 0)
        retire_logged(&store->compact.retire, store->manifest_writing);
    if (status == 0 && store->maker.made && store->maker.generation <= store->manifest_writing) {
        store->maker.made = false;
        depot->space_told = false;
        log_give_segment(&store->log, store->maker.slot);
    }
}

/* --- Segments and space ----------------------------------------------------------------------- */

/* R4: what creating a segment has to leave free, so that compaction always can. */
static bool segment_affordable(const struct store *store)
{
    const struct depot *depot = &store->depot;
    uint64_t left = store->compact.starved ? 0 : depot->options.reserve_bytes / 4;
    bool kept = depot->kept != 0 && !depot->recycling_fails; /* needs no more room */
    return kept || depot->disk_free == UINT64_MAX ||
           depot->disk_free >= depot->options.segment_bytes + left;
}

static void segment_make(struct store *store, struct kho_now now)
{
    struct depot *depot = &store->depot;
    /* Before there is a map, too: who joins finds the zeros written. */
    bool left = depot->map.bytes != NULL && depot->self < 0;
    if (left || maker_busy(&store->maker) || store->maker.made || store->phase != STORE_READY ||
        now.mono_ns < store->maker.again_ns || !log_wants_segment(&store->log))
        return;
    if (!segment_affordable(store)) {
        if (!depot->space_told)
            world_event(depot->world, EVENT_WARNING,
                        "%llu bytes are free: too few for another segment of %llu bytes beside the "
                        "reserve; writes are refused when the last one is full",
                        (unsigned long long)depot->disk_free,
                        (unsigned long long)depot->options.segment_bytes);
        depot->no_space = true;
        depot->space_told = true;
    }
    if (!depot->no_space)
        maker_start(&store->maker);
}

static void segment_pace(struct store *store, struct kho_now now)
{
    if (!maker_busy(&store->maker))
        return;
    uint64_t wanted = log_zeros_wanted(&store->log, store->depot.options.segment_bytes, now);
    maker_pace(&store->maker, wanted, wanted == LOG_SEGMENT_AT_ONCE, now);
}

static void segment_made(struct store *store, const struct segment *segment, struct kho_now now)
{
    struct depot *depot = &store->depot;
    store->space_ns = now.mono_ns;
    manifest_list(&depot->manifest, store->maker.slot, segment);
    store->maker.made = true;
    store->maker.generation = depot->manifest.generation + 1;
    depot->manifest_dirty = true;
}

static void space_look(struct store *store, struct kho_now now)
{
    if (store->space_busy || store->depot.map.bytes == NULL || now.mono_ns < store->space_ns)
        return;
    store->space_busy = true;
    store->space_ns = now.mono_ns + SPACE_LOOK_NS;
    store->space_op = (struct op){.file = -1, .conn = -1};
    depot_push(&store->depot, &store->space_op, OP_SPACE, PURPOSE_SPACE, store);
}

static void space_looked(struct store *store, const struct op *op, struct kho_now now)
{
    struct depot *depot = &store->depot;
    store->space_busy = false;
    if (op->result < 0)
        return;
    depot->disk_free = op->offset;
    store_memory_look(store, now);
    /* What allocation refused is tried again, too: someone may have made room. */
    if (depot->no_space && segment_affordable(store))
        depot->no_space = false;
}

/* --- Turns ------------------------------------------------------------------------------------ */

static bool quiet(const struct store *store)
{
    return log_idle(&store->log) && !maker_busy(&store->maker) && !store->mapset.busy &&
           !replace_busy(&store->manifest_file) && store->reader.pending == 0 &&
           store->depot.ops == 0;
}

/* All that is open is closed; then it has stopped. */
static void files_close(struct store *store)
{
    struct depot *depot = &store->depot;
    uint32_t count = depot->manifest.segments.count;
    store->closing = true;
    if (count == 0)
        return;
    store->close_ops = world_allocate(depot->world, count * sizeof *store->close_ops, 0);
    if (store->close_ops == NULL)
        return; /* the process is about to end: the system closes them */
    store->close_count = count;
    for (uint32_t i = 0; i < count; i++) {
        const struct segment *s = manifest_segment(&depot->manifest, i);
        struct op *op = &store->close_ops[i];
        if (!s->open)
            continue;
        *op = (struct op){.file = s->file, .conn = -1};
        depot_push(depot, op, OP_CLOSE_FILE, PURPOSE_CLOSE, store);
    }
}

static void stop_progress(struct store *store, struct kho_now now)
{
    if (store->phase != STORE_STOPPING)
        return;
    if (store->recovered && !store->closing) {
        log_land_again(&store->log, true, now);
        log_pump(&store->log, true, now);
        if (log_wants_mark(&store->log))
            log_mark(&store->log, now);
        if (log_idle(&store->log)) {
            checkpoint_finish(store);
            manifest_write(store, now);
            checkpoint_write(store, now);
        }
    }
    if (!quiet(store))
        return;
    if (!store->closing)
        files_close(store);
    if (store->depot.ops == 0)
        store->phase = STORE_STOPPED;
}

static uint64_t mark_due(const struct store *store)
{
    if (store->depot.index == NULL || !log_wants_mark(&store->log))
        return UINT64_MAX;
    return store->log.idle_since_ns + store->depot.options.idle_mark_ms * NS_PER_MS;
}

static void housekeeping(struct store *store, struct kho_now now)
{
    if (store->phase == STORE_READY) {
        log_land_again(&store->log, false, now);
        if (now.mono_ns >= mark_due(store))
            log_mark(&store->log, now);
        space_look(store, now);
        segment_make(store, now);
        segment_pace(store, now);
        checkpoint_schedule(store, now);
        manifest_write(store, now);
        checkpoint_write(store, now);
    }
    /* A folder that failed is never written again: nobody waits for it in vain. */
    if (store->depot.folder_failed && !replace_busy(&store->manifest_file))
        manifest_answer(store, UINT64_MAX, KHO_EREADONLY);
    stop_progress(store, now);
}

void store_tick(struct store *store, struct kho_now now)
{
    housekeeping(store, now);
}

void store_turn_end(struct store *store, struct kho_now now)
{
    /* Before a segment retires whose file could be used again. */
    damage_note_list(&store->depot, &store->reader.damaged);
    if (store->phase == STORE_READY) {
        compact_turn(&store->compact, now);
        scrub_turn(&store->scrub, now);
        pull_turn(&store->pull, now);
        log_pump(&store->log, true, now);
    }
    reader_turn_end(&store->reader);
    housekeeping(store, now);
}

void store_stop(struct store *store, struct kho_now now)
{
    if (store->phase == STORE_STOPPING || store->phase == STORE_STOPPED ||
        store->phase == STORE_FAILED)
        return;
    store->phase = STORE_STOPPING;
    maker_stop(&store->maker);
    stop_progress(store, now);
}

void store_hurry(struct store *store, struct kho_now now)
{
    if (store->recovered)
        log_land_again(&store->log, true, now);
}

uint64_t store_deadline(const struct store *store)
{
    uint64_t deadline = UINT64_MAX;
    if (!queue_empty(&store->reads))
        return 0;
    if (store->phase == STORE_READY) {
        deadline = kho_min(mark_due(store), compact_deadline(&store->compact));
        deadline = kho_min(deadline, scrub_deadline(&store->scrub));
        deadline = kho_min(deadline, pull_deadline(&store->pull));
        if (store->maker.waiting && store->depot.map.bytes != NULL)
            deadline = kho_min(deadline, log_calm_from(&store->log));
        if (store->log.land_again_ns != 0)
            deadline = kho_min(deadline, store->log.land_again_ns);
        if (store->depot.map.bytes != NULL && !store->space_busy)
            deadline = kho_min(deadline, store->space_ns);
    }
    if (store->phase == STORE_READY && !store->depot.folder_failed &&
        !replace_busy(&store->manifest_file)) {
        deadline = kho_min(deadline, store->checkpoint_due_ns);
        if (store->depot.manifest_dirty)
            deadline = kho_min(deadline, store->manifest_retry_ns);
    }
    return deadline;
}

void store_completed(struct store *store, struct op *op, struct kho_now now)
{
    struct segment segment;
    int state, status;
    KHO_ASSERT(store->depot.ops > 0);
    store->depot.ops--;
    switch (op->purpose) {
    case PURPOSE_COMMIT:
        log_completed(&store->log, op, now);
        break;
    case PURPOSE_FOOTER:
        log_footer_completed(&store->log, op, now);
        break;
    case PURPOSE_FETCH:
        reader_completed(&store->reader, op, now);
        break;
    case PURPOSE_RETIRE:
        if (retire_completed(&store->compact.retire, op))
            store->space_ns = now.mono_ns;
        break;
    case PURPOSE_WINDOW:
        if (op->context == &store->compact.walk.window)
            compact_completed(&store->compact, op);
        else if (op->context == &store->pull.walk.window)
            pull_completed(&store->pull, op);
        else
            scrub_completed(&store->scrub, op);
        break;
    case PURPOSE_RECOVER:
    case PURPOSE_AHEAD:
    case PURPOSE_RESTORE:
        if (store->phase == STORE_STARTING)
            recovered(store, recover_completed(&store->recover, op, now), now);
        break;
    case PURPOSE_MAKE:
        if (maker_completed(&store->maker, op, now, &segment))
            segment_made(store, &segment, now);
        break;
    case PURPOSE_REPLACE:
        if (op->context == &store->mapset.file) {
            if (mapset_completed(&store->mapset, op, &status))
                store_map_ended(store, status);
        } else {
            state = replace_completed(&store->manifest_file, op);
            if (state <= 0 && store->manifest_file.in_place)
                checkpoint_written(store, state, now);
            else if (state <= 0)
                manifest_written(store, state, now);
        }
        break;
    case PURPOSE_SPACE:
        space_looked(store, op, now);
        break;
    default:
        KHO_ASSERT(op->purpose == PURPOSE_CLOSE);
    }
    stop_progress(store, now);
}

/* --- What was finished ------------------------------------------------------------------------ */

bool store_next_done(struct store *store, struct store_done *ret_done)
{
    struct queue *link = queue_pop(&store->reads);
    if (link != NULL) {
        struct store_read *read = KHO_CONTAINER_OF(link, struct store_read, link);
        *ret_done =
            (struct store_done){.kind = STORE_DONE_READ, .read = read, .owner = read->owner};
        return true;
    }
    void *puller = pull_woke(&store->pull);
    if (puller != NULL) {
        *ret_done = (struct store_done){.kind = STORE_DONE_PULL, .owner = puller};
        return true;
    }
    link = queue_pop(&store->ended);
    if (link == NULL)
        return false;
    struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
    *ret_done = waiter->done;
    world_release(store->depot.world, waiter, sizeof *waiter);
    return true;
}
