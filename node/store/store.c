/* store.c: the lifecycle of a store (store.h). It creates and coordinates these modules:
 *
 *      state/        options, manifest, map and index; installing maps; recording damage
 *      recovery/     startup
 *      log/          commits, keys in flight, and preallocation of segments
 *      read/         reads, the cache, and streams for backfill
 *      maintenance/  compaction and scrub
 *
 * This file schedules the end of recovery, manifest writes, empty commits, new segments, disk space
 * checks and shutdown. The manifest changes in memory immediately; an operation that needs the
 * change to be durable waits for the manifest's next generation. store_write.c decides which writes
 * are accepted, store_promise.c gives promises, store_query.c handles queries, and store_map.c
 * installs maps and clears damage markers.
 *
 * The checkpoint (manifest.h) follows the log's durable sequence. It is written CHECKPOINT_DELAY_NS
 * after the log has moved past it, before a recovered shard serves, and at a clean stop. No commit
 * waits for it.
 *
 * If recovery cannot determine what was lost, the store ends in STORE_FAILED. A later failed write
 * or sync makes the shard read-only. A write of the manifest that only lacks space or memory is
 * retried instead. */
#include "node/store/log/log_apply.h"
#include "node/store/log/log_space.h"
#include "node/store/read/block_fetch.h"
#include "node/store/state/damage.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

#include <internal/base/quantities.h>
#include <internal/proto/map_index.h>

#include <assert.h>

static const uint64_t SPACE_CHECK_NS = SECOND_NS;
/* The interval while writes may be waiting for space, which another shard may free. */
static const uint64_t LOW_SPACE_CHECK_NS = 50000000ull;
/* The checkpoint may lag by at most one second. Half of that is left for the write. */
static const uint64_t CHECKPOINT_DELAY_NS = 500000000ull;

/* --- Lifecycle -------------------------------------------------------------------------------- */

int store_create(const struct shard_options *options, struct shard_env *env,
                 struct store **ret_store)
{
    struct store *store = env_allocate(env, sizeof *store, 0);
    if (store == NULL)
        return -ENOMEM;
    memset(store, 0, sizeof *store);

    struct store_state *shared = &store->shared;
    shared->options = *options;
    shared->env = env;
    shared->disk_free = UINT64_MAX;
    shared->self = -1;

    manifest_init(&shared->manifest, env);
    if (options->keyring.count > 0) {
        shared->manifest.cipher = options->cipher;
        shared->manifest.keyring = &shared->options.keyring;
    }
    shared->manifest.identity.incarnation = options->incarnation;
    shared->manifest.identity.shard = options->shard;
    shared->manifest.shard_count = options->shard_count;

    store->checkpoint_due_ns = UINT64_MAX;
    queue_init(&store->waiters);
    queue_init(&store->completed_waiters);
    queue_init(&store->reads);
    promises_init(&store->promises, env, options->seed);
    store->contenders.seed = options->seed;

    prealloc_init(&store->prealloc, shared);
    map_install_init(&store->map_install, shared);
    compaction_init(&store->compaction, shared, &store->log, &store->reader);
    store->recompaction =
        (struct recompaction){shared, &store->compaction.reclaim, &store->prealloc, 0};
    store->room = (struct room){.shared = shared, .compaction = &store->compaction};
    sampling_init(&store->sampling, shared);
    scrub_init(&store->scrub, shared, &store->log, &store->reader.cache);
    stream_init(&store->stream, shared);
    state_atomic_file_init(shared, &store->manifest_file, FILE_MANIFEST, STORE_FILE_MANIFEST);

    shared->zstd = zstd_decoder_create(env);
    int error = shared->zstd != NULL ? 0 : -ENOMEM;
    if (error == 0)
        error = footer_builder_init(&shared->pending_footer, env, options->footer_entries);
    if (error == 0)
        error = recovery_init(&store->recovery, shared);
    if (error == 0)
        error = log_init(&store->log, shared);
    if (error == 0)
        error = reader_init(&store->reader, shared, &store->reads);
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

static_assert((int)LOG_AREAS_MAX + (int)READER_AREAS_MAX <= (int)IO_AREAS_MAX,
              "all I/O buffers can be registered");

static void waiters_free(struct store *store, struct queue *queue)
{
    struct queue *link;
    while ((link = queue_pop(queue)) != NULL)
        env_release(store->shared.env, KHO_CONTAINER_OF(link, struct waiter, link),
                    sizeof(struct waiter));
}

void store_destroy(struct store *store)
{
    if (store == NULL)
        return;
    struct store_state *shared = &store->shared;
    struct shard_env *env = shared->env;

    waiters_free(store, &store->waiters);
    waiters_free(store, &store->completed_waiters);

    recovery_fini(&store->recovery);
    promises_fini(&store->promises);
    prealloc_fini(&store->prealloc);
    map_install_fini(&store->map_install);
    compaction_fini(&store->compaction);
    sampling_fini(&store->sampling);
    scrub_fini(&store->scrub);
    stream_fini(&store->stream);
    atomic_file_fini(&store->manifest_file);
    reader_fini(&store->reader);
    log_fini(&store->log);

    recent_fini(&shared->recent, env);
    index_destroy(shared->index);
    state_map_release(shared, &shared->map);
    footer_builder_fini(&shared->pending_footer);
    zstd_decoder_destroy(shared->zstd, env);
    manifest_fini(&shared->manifest);
    env_release(env, store->close_ops, store->close_count * sizeof *store->close_ops);

    /* The store has a copy of the master keys. */
    env_wipe(store, sizeof *store);
    env_release(env, store, sizeof *store);
}

enum store_phase store_phase(const struct store *store)
{
    return store->phase;
}

void store_progress(const struct store *store, uint64_t *ret_done, uint64_t *ret_total)
{
    *ret_done = 0;
    *ret_total = 0;
    if (store->recovery.shared != NULL)
        recovery_progress(&store->recovery, ret_done, ret_total);
}

/* --- The end of recovery ---------------------------------------------------------------------- */

/* Seals the segments that the log cannot use, and returns the slot of the segment in which it
 * continues, or LOG_NO_SEGMENT. The log can continue only in the last segment that was written to,
 * because sequences must increase from one segment to the next. Earlier segments are sealed, and so
 * are those with another alignment. The log holds only a current and a next segment, so if more
 * than two usable ones remain, the oldest are sealed too. There can be three if writes failed while
 * the log was switching segments. */
static uint32_t segments_seal_unusable(struct store *store)
{
    struct manifest *manifest = &store->shared.manifest;
    const struct replay *replay = &store->recovery.replay;
    uint32_t last_written = LOG_NO_SEGMENT, usable_count = 0;

    /* No slot has been reused yet, so the slots are in the order of the log. */
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        const struct segment *s = manifest_segment(manifest, i);
        if (!s->cold && (s->sealed || s->has_data)) {
            last_written = i;
            usable_count = 0;
        }
        usable_count += !s->sealed && s->alignment == store->shared.options.alignment;
    }

    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *s = manifest_segment(manifest, i);
        bool before = last_written != LOG_NO_SEGMENT && i < last_written;
        bool fits = !before && s->alignment == store->shared.options.alignment;
        if (s->sealed || (fits && usable_count <= 2))
            continue;
        usable_count -= fits;

        /* The log resumes after the highest sequence, and a replay continues from a sealed
         * segment's last sequence. So the two must match in a segment at the end of the log. */
        if (!before)
            s->last_sequence = replay->highest_sequence;
        s->sealed = true;
        store->shared.manifest_dirty = true;
    }

    if (last_written == LOG_NO_SEGMENT || manifest_segment(manifest, last_written)->sealed)
        return LOG_NO_SEGMENT;
    return last_written;
}

static void log_resume(struct store *store)
{
    struct log *log = &store->log;
    struct store_state *shared = &store->shared;
    const struct replay *replay = &store->recovery.replay;
    uint32_t last_written = segments_seal_unusable(store);

    /* The sequences of lost or dropped commits are not used again. */
    log->sequence =
        KHO_MUTATION(sequence_reused) ? replay->expected_sequence - 1 : replay->highest_sequence;
    log->durable = store->durable_at_start = log->sequence;
    log->predecessor = replay->predecessor;
    for (uint32_t i = 0; i < shared->manifest.segments.count; i++)
        manifest_segment(&shared->manifest, i)->origin_sequence = log->durable;

    /* No empty commit is needed if the log already ends with one, or with a sealed segment. Both
     * show that all earlier commits are durable. */
    log->empty_sequence = last_written == LOG_NO_SEGMENT || replay->ends_with_empty_commit
                              ? log->durable
                              : UINT64_MAX;
    log->idle_since_ns = replay->now.mono_ns;

    /* The entries that recovery has collected for a footer are valid only in their own segment. */
    if (last_written == LOG_NO_SEGMENT || last_written != replay->pending_footer_slot)
        footer_builder_reset(&shared->pending_footer);

    if (last_written != LOG_NO_SEGMENT) {
        log->current = last_written;
        log->position = manifest_segment(&shared->manifest, last_written)->end;
        manifest_segment(&shared->manifest, last_written)->written_end = log->position;
    }

    /* Empty segments become the log's next segment, or its current one if it has none. They hold no
     * torn commits, so an erasure can rely on their summaries. */
    for (uint32_t i = last_written == LOG_NO_SEGMENT ? 0 : last_written;
         i < shared->manifest.segments.count; i++) {
        struct segment *s = manifest_segment(&shared->manifest, i);
        if (s->sealed || s->has_data || log->next != LOG_NO_SEGMENT)
            continue;
        s->recovered = false; /* the prescan has found only zeros */
        log_add_segment(log, i);
    }
}

void store_share_index(struct store *store)
{
    store->log.index = store->shared.index;
    store->reader.index = store->shared.index;
    store->reader.seed = store->shared.map.seed;
}

static void become_ready(struct store *store, struct kho_now now)
{
    struct index_digest totals = {0};
    store->phase = STORE_READY;
    store->recovery_ms = (now.mono_ns - store->started_ns) / MS_NS;
    store->space_check_ns = now.mono_ns;
    if (store->shared.index != NULL)
        index_totals(store->shared.index, &totals);
    env_log(store->shared.env, EVENT_INFO,
            "shard %u is ready: %llu records in %u segments, durable to sequence %llu, recovered "
            "in %llu ms",
            store->shared.options.shard, (unsigned long long)totals.count,
            store->shared.manifest.listed, (unsigned long long)store->log.durable,
            (unsigned long long)store->recovery_ms);
}

static void manifest_write(struct store *store, struct kho_now now);
static void checkpoint_write(struct store *store, struct kho_now now);

static size_t manifest_file_length(const struct manifest *manifest)
{
    return manifest_checkpoint_offset(manifest) + MANIFEST_CHECKPOINT;
}

/* Allocates the manifest's buffer while recovery's higher memory limit still applies, because
 * afterwards the memory might never become available. Returns false if there is no memory. */
static bool allocate_manifest_buffer(struct store *store)
{
    struct store_state *shared = &store->shared;
    if (!shared->manifest_dirty ||
        atomic_file_prepare(&store->manifest_file, manifest_file_length(&shared->manifest)) != NULL)
        return true;
    env_log(shared->env, EVENT_ERROR,
            "cannot start: no memory to write the file 'manifest'; raise --memory");
    return false;
}

/* Returns the memory that the store needs to keep working when the index is nearly full: for the
 * next segment, compaction, the manifest, and a new map with its file. New keys are refused when a
 * sixteenth of the memory is left (store_write.c). The result is capped at 1/32 of the memory, so
 * that a shard that was full before a restart can start again. */
static uint64_t working_memory_bytes(const struct store *store)
{
    const struct store_state *shared = &store->shared;
    uint64_t files = manifest_file_length(&shared->manifest) + shared->map.length +
                     map_indexed_size(shared->map.length);
    return kho_min(PREALLOC_CHUNK + copier_memory_min() + files, store->memory_max / 32);
}

/* Returns true if the recovered store fits into the normal memory limit, which is lower than
 * recovery's. Otherwise the shard refuses to start, because it could neither write nor report
 * why. */
static bool memory_suffices(const struct store *store)
{
    const uint64_t mib = 1 << 20;
    uint64_t needed = store->shared.env->memory_bytes + working_memory_bytes(store);
    if (needed <= store->memory_max)
        return true;
    env_log(store->shared.env, EVENT_ERROR,
            "cannot start: this shard needs %llu MiB of memory for its data, but its part of "
            "--memory is %llu MiB; raise --memory or lower --connections",
            (unsigned long long)(needed / mib) + 1, (unsigned long long)(store->memory_max / mib));
    return false;
}

/* `state` is the result of recovery_start() or recovery_completed(). Once recovery is complete,
 * this function prepares the store to serve requests. */
static void handle_recovery_result(struct store *store, int state, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    int error = 0;
    if (state > 0)
        return;
    if (state < 0) {
        store->phase = STORE_FAILED;
        return;
    }

    store->recovered = true;
    store_promises_restore(store, now);
    store_encryption_start(store);

    if (shared->map.bytes != NULL) {
        store_purge_after_recovery(store);

        /* The recount also allocates the summaries' bitmaps. Those are optional but stay after
         * recovery, so they must fit into the normal memory limit. */
        uint64_t recovery_memory_max = shared->env->memory_max;
        shared->env->memory_max = store->memory_max;
        usage_recount(shared);
        shared->env->memory_max = recovery_memory_max;

        log_resume(store);
        store_share_index(store);
        if (store->recovery.replay.new_losses > 0)
            env_log(shared->env, EVENT_ERROR,
                    "%u damaged ranges were found in the log; run 'kho repair' to restore their "
                    "records from the other replicas",
                    store->recovery.replay.new_losses);

        /* The file 'map' may have been copied from another node, so the manifest may not reflect
         * this map yet. */
        state_handle_new_partitions(shared, &shared->map);
        error = state_handle_readmission(shared, &shared->map, now);
        if (error == 0)
            error = damage_ensure_markers(shared, now);
        if (error != 0) {
            store->phase = STORE_FAILED;
            return;
        }
    }

    if (!allocate_manifest_buffer(store)) {
        store->phase = STORE_FAILED;
        return;
    }

    recovery_fini(&store->recovery);
    shared->env->memory_max = store->memory_max;
    if (!memory_suffices(store)) {
        store->phase = STORE_FAILED;
        return;
    }

    /* Sealed segments and damage markers must be durable before the shard serves requests. */
    if (shared->manifest_dirty) {
        manifest_write(store, now);
        return;
    }

    /* After a crash, write the checkpoint again before serving. It may be behind the log, or it may
     * have been read from the page cache and not be durable. */
    if (shared->manifest.durable < store->log.durable) {
        store->checkpoint_due_ns = now.mono_ns;
        checkpoint_write(store, now);
    }

    /* If the checkpoint is being written, checkpoint_written() makes the shard ready instead. */
    if (!atomic_file_busy(&store->manifest_file))
        become_ready(store, now);
}

void store_start(struct store *store, const struct file_found *files, size_t count,
                 struct kho_now now)
{
    KHO_ASSERT(store->phase == STORE_STARTING && !store->recovered);
    store->started_ns = now.mono_ns;
    /* Raise the memory limit during recovery. It needs its own buffers in addition to all the data
     * that the shard held before the restart. */
    store->memory_max = store->shared.env->memory_max;
    store->shared.env->memory_max += store->memory_max / 8 + 2 * (uint64_t)COMMIT_BYTES_MAX;
    handle_recovery_result(store, recovery_start(&store->recovery, files, count, now), now);
}

/* --- The checkpoint --------------------------------------------------------------------------- */

static struct checkpoint checkpoint_of_log(const struct store *store)
{
    const struct log *log = &store->log;
    uint64_t footers = log->footer.in_flight ? log->footer.after_sequence : log->durable;
    /* A read-only shard keeps the previous `footers`. The write that failed may have been a footer,
     * which must not be recorded as durable. */
    if (store->shared.read_only)
        footers = store->shared.manifest.checkpoint.footers;
    return (struct checkpoint){.durable = log->durable, .footers = kho_min(footers, log->durable)};
}

/* Sets the manifest's checkpoint from the log's durable sequence, and encodes it into `to`. The
 * caller writes it immediately, so any scheduled checkpoint write is cancelled. */
static void checkpoint_encode_current(struct store *store, uint8_t *to)
{
    store->shared.manifest.checkpoint = checkpoint_of_log(store);
    store->checkpoint_due_ns = UINT64_MAX;
    manifest_checkpoint_encode(&store->shared.manifest, to);
}

static void checkpoint_schedule(struct store *store, struct kho_now now)
{
    struct checkpoint log = checkpoint_of_log(store), last = store->shared.manifest.checkpoint;
    if ((log.durable > last.durable || log.footers > last.footers) &&
        !KHO_MUTATION(checkpoint_only_at_stop))
        store->checkpoint_due_ns =
            kho_min(store->checkpoint_due_ns, now.mono_ns + CHECKPOINT_DELAY_NS);
}

/* Updates the checkpoint in place if it is due. If its offset in the manifest file is unknown, a
 * write of the whole manifest is scheduled instead. */
static void checkpoint_write(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    if (now.mono_ns < store->checkpoint_due_ns || atomic_file_busy(&store->manifest_file) ||
        shared->metadata_failed)
        return;

    /* Schedule a retry, in case the write cannot start now. */
    store->checkpoint_due_ns = now.mono_ns + CHECKPOINT_DELAY_NS;
    if (shared->manifest.checkpoint_offset == 0) {
        shared->manifest_dirty = true;
        return;
    }

    /* The manifest is not opened for direct I/O, so this write need not have the disk's alignment.
     */
    uint8_t *to = atomic_file_prepare(&store->manifest_file, MANIFEST_CHECKPOINT);
    if (to == NULL)
        return;
    checkpoint_encode_current(store, to);
    atomic_file_overwrite(&store->manifest_file, shared->manifest.checkpoint_offset,
                          MANIFEST_CHECKPOINT);
}

/* Handles the result of overwriting the checkpoint in place. */
static void checkpoint_written(struct store *store, int status, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    char text[96];
    if (status == -ENOENT) { /* the file was removed, so it is written again */
        shared->manifest.checkpoint_offset = 0;
        shared->manifest_dirty = true;
    } else if (status == -ENOSPC || status == -ENOMEM) {
        store->checkpoint_due_ns = now.mono_ns + CHECKPOINT_DELAY_NS;
        if (!store->checkpoint_failing)
            env_log(shared->env, EVENT_WARNING,
                    "cannot update the checkpoint in the file 'manifest': %s; until a retry "
                    "succeeds, recovery cannot detect the loss of the newest writes",
                    status == -ENOSPC ? env_error_text(status, text, sizeof text)
                                      : "no file handle or memory is available");
    } else if (status != 0) {
        state_fail_read_only(shared, "updating the file 'manifest'", 0, store->manifest_file.offset,
                             status);
        shared->metadata_failed = true;
    }

    store->checkpoint_failing = status != 0;

    /* A failed update does not prevent the start, because the manifest itself is intact. */
    if (store->phase == STORE_STARTING)
        become_ready(store, now);
}

/* Schedules the last checkpoint, once a stopping shard has finished all writes to its log. The
 * whole manifest is replaced, so that its header holds the final sequence too. If that fails, the
 * checkpoint is updated in place. */
static void checkpoint_finish(struct store *store)
{
    if (store->checkpoint_final || KHO_MUTATION(stop_without_checkpoint))
        return;
    store->checkpoint_final = true;
    store_mark_lower(store);
    store->shared.manifest_dirty |= store->shared.manifest.durable < store->log.durable;
    store->manifest_retry_ns = 0;
    if (store->shared.manifest_dirty)
        store->checkpoint_due_ns = 0;
}

/* --- The manifest ----------------------------------------------------------------------------- */

static void manifest_notify(struct store *store, uint64_t generation, int status);

/* Starts writing the manifest if it has changed. If there is no memory, the waiters get an error,
 * and the write is retried in a second. */
static void manifest_write(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    struct manifest *manifest = &shared->manifest;
    if (!shared->manifest_dirty || atomic_file_busy(&store->manifest_file) ||
        shared->metadata_failed || now.mono_ns < store->manifest_retry_ns)
        return;

    /* The next recovery treats a log that ends below this sequence as damaged (R3). */
    manifest->durable = kho_max(manifest->durable, store->log.durable);
    uint8_t *to = atomic_file_prepare(&store->manifest_file, manifest_file_length(manifest));
    if (to == NULL) {
        store->manifest_retry_ns = now.mono_ns + SPACE_CHECK_NS;

        /* Waiters wait for the next generation, which is the one that cannot be written. */
        manifest_notify(store, manifest->generation + 1, -ENOMEM);
        return;
    }

    manifest->generation++;
    store->manifest_checkpoint_offset = manifest_checkpoint_offset(manifest);

    /* This also zeroes the padding between the manifest and its checkpoint. */
    memset(to, 0, store->manifest_checkpoint_offset);
    manifest_encode(manifest, to);
    checkpoint_encode_current(store, to + store->manifest_checkpoint_offset);

    /* The manifest may change during the write, so note what this write will make durable. */
    store->writing_generation = manifest->generation;
    store->mark.writing = manifest->promise_mark;
    shared->manifest_dirty = false;
    atomic_file_start(&store->manifest_file);
}

/* Completes the operations that wait for a manifest up to this generation. */
static void manifest_notify(struct store *store, uint64_t generation, int status)
{
    int map_status, response = status == -ENOSPC ? KHO_ENOSPACE : status;
    store->mark.error = response;
    QUEUE_FOREACH_SAFE (link, &store->waiters) {
        struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
        if (waiter->done.kind != STORE_DONE_MAP && waiter->generation <= generation) {
            queue_remove(&waiter->link);
            store_complete_waiter(store, waiter, response);
        }
    }
    if (map_install_manifest_written(&store->map_install, generation, status, &map_status))
        store_finish_map_install(store, map_status);
}

/* Handles a full disk when writing the manifest. A new segment is usable only once it is listed, so
 * this also means that there is no space for segments. Writes that need one are refused rather than
 * kept waiting (R4). */
static void manifest_no_space(struct store *store)
{
    struct store_state *shared = &store->shared;
    if (store->phase == STORE_STARTING)
        env_log(
            shared->env, EVENT_ERROR,
            "no disk space for the file 'manifest': the shard cannot start until space is freed");
    else if (!shared->no_space_logged)
        env_log(shared->env, EVENT_WARNING,
                "no disk space for the file 'manifest': writes are refused until space is freed");
    shared->no_space = true;
    shared->no_space_logged = true;
}

/* Handles the result of writing the manifest of generation `writing_generation`. */
static void manifest_written(struct store *store, int status, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    if (status == 0) {
        shared->durable_generation = store->writing_generation;
        store->mark.durable = store->mark.writing;
        shared->manifest.checkpoint_offset = store->manifest_checkpoint_offset;
    } else {
        /* Once the rename has begun, it is unknown whether the old or the new file is in place. */
        if (store->manifest_file.rename_started)
            shared->manifest.checkpoint_offset = 0;

        /* An update in place needs no free space, so the checkpoint may still advance. */
        if (store->log.durable > 0)
            store->checkpoint_due_ns = now.mono_ns;
        shared->manifest_dirty = true;
        store->manifest_retry_ns = now.mono_ns + SPACE_CHECK_NS;

        /* A lack of space or memory may pass, so the write is retried. Any other failure is final
         * (R4). */
        if (status == -ENOSPC) {
            manifest_no_space(store);
        } else if (status != -ENOMEM) {
            state_fail_read_only(shared, "replacing the file 'manifest'", 0, 0, status);
            shared->metadata_failed = true;
        }
    }

    /* A shard must not serve unless the findings of its recovery are durable. */
    if (store->phase == STORE_STARTING) {
        if (status == 0)
            become_ready(store, now);
        else
            store->phase = STORE_FAILED;
        return;
    }

    manifest_notify(store, store->writing_generation, status);

    /* Only a durable manifest allows removing the files that it omits, and writing to a segment
     * that it adds. */
    if (status == 0)
        reclaim_manifest_durable(&store->compaction.reclaim, store->writing_generation);
    if (status == 0 && store->prealloc.awaiting_manifest &&
        store->prealloc.generation <= store->writing_generation) {
        store->prealloc.awaiting_manifest = false;
        shared->no_space_logged = false;
        if (store->prealloc.cold)
            cold_add_segment(&store->compaction.copier.cold, store->prealloc.slot);
        else
            log_add_segment(&store->log, store->prealloc.slot);
    }
}

/* --- Segments and space ----------------------------------------------------------------------- */

/* Returns true if the disk has space for a new segment plus a reserve for compaction (R4). The
 * reserve is waived if compaction itself is waiting for the segment. An erasure that waits for the
 * log to leave its current segment must leave compaction only one. */
static bool segment_affordable(const struct store *store)
{
    const struct store_state *shared = &store->shared;
    uint64_t needed = store->compaction.copier.out_of_space ? shared->options.segment_bytes
                                                            : state_new_segment_bytes(shared);
    if (log_recompaction_waits(&store->log))
        needed = kho_min(needed, 2 * shared->options.segment_bytes);

    /* A reused file needs no more space. */
    return state_has_spare_file(shared) || shared->disk_free >= needed;
}

static void segment_preallocate(struct store *store, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    /* This also runs before there is a map, so that a joining node has a zeroed segment ready. */
    bool removed_from_map = shared->map.bytes != NULL && shared->self < 0;
    if (removed_from_map || prealloc_busy(&store->prealloc) || store->prealloc.awaiting_manifest ||
        store->phase != STORE_READY || now.mono_ns < store->prealloc.retry_ns)
        return;

    /* One segment is created at a time, and the log's comes first. */
    if (!log_wants_segment(&store->log)) {
        if (cold_wants_segment(&store->compaction.copier.cold))
            prealloc_start(&store->prealloc, true);
        return;
    }

    if (!segment_affordable(store)) {
        shared->no_space = true;
        if (shared->no_space_logged || state_compaction_will_free(shared, 0))
            return;
        env_log(shared->env, EVENT_WARNING,
                "only %llu bytes of disk space are free, too few for another segment of %llu "
                "bytes plus the reserve: writes may be refused until space is freed",
                (unsigned long long)shared->disk_free,
                (unsigned long long)shared->options.segment_bytes);
        shared->no_space_logged = true;
    }

    /* After a lack of space, only space_checked() allows another attempt. */
    if (!shared->no_space)
        prealloc_start(&store->prealloc, false);
}

static void segment_throttle(struct store *store, struct kho_now now)
{
    if (!prealloc_busy(&store->prealloc))
        return;
    struct prealloc_pace pace = log_prealloc_pace(&store->log, store->prealloc.size, now);
    if (log_recompaction_waits(&store->log))
        pace.zeroed_bytes = kho_max(pace.zeroed_bytes, prealloc_hurry(&store->prealloc, now));

    /* Compaction must not wait for its segment until clients have filled that of the log. */
    pace.at_once |=
        cold_wants_segment(&store->compaction.copier.cold) && !KHO_MUTATION(cold_awaits_zeros);
    prealloc_throttle(&store->prealloc, pace, now);
}

static void segment_created(struct store *store, const struct segment *segment, struct kho_now now)
{
    KHO_ASSERT(!store->prealloc.awaiting_manifest);
    struct store_state *shared = &store->shared;
    store->space_check_ns = now.mono_ns;
    manifest_list_segment(&shared->manifest, store->prealloc.slot, segment);
    store->prealloc.awaiting_manifest = true;
    store->prealloc.generation = shared->manifest.generation + 1;
    shared->manifest_dirty = true;
}

static void space_check(struct store *store, struct kho_now now)
{
    /* Writes change the room of a low disk quickly, those of the other shards too. */
    bool has_changed = state_disk_low(&store->shared) &&
                       store->log.records_accepted != store->space_checked_records &&
                       now.mono_ns >= store->space_checked_ns + LOW_SPACE_CHECK_NS;
    bool is_due =
        now.mono_ns >= store->space_check_ns || store->shared.space_is_outdated || has_changed;
    if (store->space_check_in_flight || store->shared.map.bytes == NULL || !is_due)
        return;
    store->space_check_in_flight = true;
    store->space_checked_ns = now.mono_ns;
    store->space_checked_records = store->log.records_accepted;
    store->space_check_ns = env_next_check_ns(now.mono_ns, SPACE_CHECK_NS);

    /* A segment is freed only once a new manifest is durable. */
    room_measure(&store->room, now);
    if (store->mark.error == KHO_ENOSPACE) {
        store->room.reclaimable_bytes = 0;
        store->shared.compacts_scraps = false;
    }

    store->space_op =
        (struct op){.file = -1, .conn = -1, .reclaimable_bytes = store->room.reclaimable_bytes};
    state_push_op(&store->shared, &store->space_op, OP_SPACE, PURPOSE_SPACE, store);
}

static void space_checked(struct store *store, const struct op *op, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    bool follows_failure = shared->space_is_outdated;
    store->space_check_in_flight = shared->space_is_outdated = false;
    if (op->result < 0)
        return;
    shared->disk_free = op->offset;
    shared->disk_total = op->total_bytes;
    shared->disk_reclaimable = op->reclaimable_bytes;
    store_memory_check(store, now);

    if (state_disk_low(shared) && (shared->disk_reclaimable > 0 || shared->compacts_scraps)) {
        compaction_hurry(&store->compaction, now);
        store->space_check_ns = kho_min(store->space_check_ns, now.mono_ns + LOW_SPACE_CHECK_NS);
    }

    /* Space that is free right after a failure cannot be used, for example because of a quota. */
    if (!shared->no_space || follows_failure || !segment_affordable(store))
        return;
    /* The disk has space again. If a manifest write failed for lack of space, retry it now and
     * clear its error, so that promises wait for the new result instead of failing. */
    shared->no_space = false;
    if (store->mark.error == KHO_ENOSPACE) {
        store->mark.error = 0;
        store->manifest_retry_ns = now.mono_ns;
    }
}

/* --- Steps ------------------------------------------------------------------------------------ */

static bool all_io_finished(const struct store *store)
{
    return log_idle(&store->log) && !prealloc_busy(&store->prealloc) && !store->map_install.busy &&
           !atomic_file_busy(&store->manifest_file) && store->reader.pending == 0 &&
           store->shared.ops_in_flight == 0;
}

/* Closes all open segment files. The store has stopped when that completes. */
static void files_close(struct store *store)
{
    KHO_ASSERT(store->phase == STORE_STOPPING && store->shared.ops_in_flight == 0);
    struct store_state *shared = &store->shared;
    uint32_t count = shared->manifest.segments.count;
    store->closing = true;
    if (count == 0)
        return;

    store->close_ops = env_allocate(shared->env, count * sizeof *store->close_ops, 0);
    if (store->close_ops == NULL)
        return; /* the process is about to exit, which closes them */
    store->close_count = count;

    for (uint32_t i = 0; i < count; i++) {
        const struct segment *s = manifest_segment(&shared->manifest, i);
        struct op *op = &store->close_ops[i];
        if (!s->open)
            continue;
        *op = (struct op){.file = s->file, .conn = -1};
        state_push_op(shared, op, OP_CLOSE_FILE, PURPOSE_CLOSE, store);
    }
}

/* Advances a stopping store: it finishes the log, writes the last checkpoint, waits for all I/O,
 * and then closes the files. */
static void continue_shutdown(struct store *store, struct kho_now now)
{
    if (store->phase != STORE_STOPPING)
        return;

    if (store->recovered && !store->closing) {
        /* The log ends with an empty commit, which proves that the earlier ones are durable (R3).
         * Before that, the commits that wait for index memory get a last attempt, and all accepted
         * records are written. */
        log_apply_retry(&store->log, true, now);
        log_start_writes(&store->log, true, now);
        if (log_wants_empty_commit(&store->log))
            log_write_empty_commit(&store->log, now);

        if (log_idle(&store->log)) {
            checkpoint_finish(store);
            /* A stopping store has no retry timer. If a new map waits for the manifest, retry
             * now. */
            if (store->map_install.awaiting_manifest)
                store->manifest_retry_ns = 0;
            manifest_write(store, now);
            checkpoint_write(store, now);
        }
    }

    if (!all_io_finished(store))
        return;
    if (!store->closing)
        files_close(store);
    if (store->shared.ops_in_flight == 0)
        store->phase = STORE_STOPPED;
}

static uint64_t empty_commit_due(const struct store *store)
{
    if (store->shared.index == NULL || !log_wants_empty_commit(&store->log))
        return UINT64_MAX;
    return store->log.idle_since_ns + store->shared.options.empty_commit_ms * MS_NS;
}

void store_tick(struct store *store, struct kho_now now)
{
    if (store->phase == STORE_READY) {
        log_apply_retry(&store->log, false, now);
        if (now.mono_ns >= empty_commit_due(store))
            log_write_empty_commit(&store->log, now);

        space_check(store, now);
        store_promises_allocate(store, now);
        store_clocks_update(store, now);
        commit_latency_advance(&store->log.latency, now.mono_ns);

        segment_preallocate(store, now);
        segment_throttle(store, now);

        /* A write of the manifest includes the checkpoint, so it goes first. */
        checkpoint_schedule(store, now);
        manifest_write(store, now);
        checkpoint_write(store, now);
    }

    /* After a metadata failure the manifest is never written again, so fail all waiters. */
    if (store->shared.metadata_failed && !atomic_file_busy(&store->manifest_file))
        manifest_notify(store, UINT64_MAX, KHO_EREADONLY);

    continue_shutdown(store, now);
}

void store_tune(struct store *store, const struct shard_tuning *tuning)
{
    store->shared.options.reserve_bytes = tuning->reserve_bytes;
    store->shared.options.erasure_period_ms = tuning->erasure_period_ms;
    compaction_set_rates(&store->compaction, tuning->compact_rate, tuning->recluster_rate);
    scrub_set_period(&store->scrub, tuning->scrub_ms);
}

void store_hold_commit(struct store *store, uint64_t sequence)
{
    store->held_sequence = sequence;
}

void store_step_end(struct store *store, struct kho_now now)
{
    /* Record damage before a segment is reclaimed, so that a damaged file is not reused. */
    damage_record_list(&store->shared, &store->reader.damaged);

    if (store->phase == STORE_READY) {
        store_erasure_step(store, now);
        recompaction_step(&store->recompaction, now);
        store->compaction.copier.cold.segment_ordered =
            store->prealloc.cold &&
            (prealloc_busy(&store->prealloc) || store->prealloc.awaiting_manifest);
        compaction_step(&store->compaction, now);
        room_step(&store->room, now);
        sampling_step(&store->sampling, store->compaction.victim, now);
        scrub_step(&store->scrub, now);
        stream_step(&store->stream, now);

        /* Writes start last, so that they include any copies that compaction has just added. */
        const struct commit *filling = store->log.filling;
        bool is_held = filling != NULL && filling->sequence == store->held_sequence;
        log_start_writes(&store->log, !is_held, now);
        log_zero_ahead(&store->log);
    }

    reader_step_end(&store->reader);
    store_tick(store, now);
}

void store_stop(struct store *store, struct kho_now now)
{
    if (store->phase == STORE_STOPPING || store->phase == STORE_STOPPED ||
        store->phase == STORE_FAILED)
        return;
    store->phase = STORE_STOPPING;
    prealloc_stop(&store->prealloc);

    /* An erasure can rely only on the summary of a segment that was sealed before a restart. */
    cold_seal_all(&store->compaction.copier.cold);
    continue_shutdown(store, now);
}

void store_stop_timeout(struct store *store, struct kho_now now)
{
    if (store->recovered)
        log_apply_retry(&store->log, true, now);
}

uint64_t store_deadline(const struct store *store)
{
    uint64_t deadline = UINT64_MAX;

    /* Completed reads wait for the server, which collects them in its next step. */
    if (!queue_empty(&store->reads))
        return 0;

    if (store->phase == STORE_READY) {
        deadline = kho_min(empty_commit_due(store), compaction_deadline(&store->compaction));
        deadline = kho_min(deadline, sampling_deadline(&store->sampling));
        deadline = kho_min(deadline, scrub_deadline(&store->scrub));
        deadline = kho_min(deadline, stream_deadline(&store->stream));

        /* A paused preallocation continues once the log has been idle for a while. Without a map,
         * it waits for the cluster id instead. */
        if (store->prealloc.waiting && store->shared.map.bytes != NULL)
            deadline = kho_min(deadline, log_idle_from_ns(&store->log));
        if (store->log.apply_retry_ns != 0)
            deadline = kho_min(deadline, store->log.apply_retry_ns);
        if (store->shared.map.bytes != NULL && !store->space_check_in_flight)
            deadline = kho_min(deadline, store->space_check_ns);
    }

    /* Only one write of the file "manifest" runs at a time, and its completion triggers a step. */
    if (store->phase == STORE_READY && !store->shared.metadata_failed &&
        !atomic_file_busy(&store->manifest_file)) {
        deadline = kho_min(deadline, store->checkpoint_due_ns);
        if (store->shared.manifest_dirty)
            deadline = kho_min(deadline, store->manifest_retry_ns);
    }
    return deadline;
}

void store_completed(struct store *store, struct op *op, struct kho_now now)
{
    struct segment segment;
    int state, status;
    KHO_ASSERT(store->shared.ops_in_flight > 0);
    store->shared.ops_in_flight--;

    switch (op->purpose) {
    case PURPOSE_COMMIT:
        log_completed(&store->log, op, now);
        break;
    case PURPOSE_FOOTER:
        log_footer_completed(&store->log, op, now);
        break;
    case PURPOSE_ZERO_AHEAD:
        zero_ahead_completed(&store->log.zero_ahead, op);
        break;
    case PURPOSE_COLD:
        copier_completed(&store->compaction.copier, op);
        break;
    case PURPOSE_FETCH:
        reader_completed(&store->reader, op, now);
        break;
    case PURPOSE_RECLAIM:
        /* A finished reclaim may have freed disk space, for which writes may be waiting. */
        if (reclaim_completed(&store->compaction.reclaim, op))
            store->space_check_ns = now.mono_ns;
        break;
    case PURPOSE_WINDOW:
        if (op->context == &store->compaction.copier.block_iter.read_window)
            copier_completed(&store->compaction.copier, op);
        else if (op->context == &store->stream.block_iter.read_window)
            stream_completed(&store->stream, op);
        else if (op->context == &store->sampling.block_iter.read_window)
            sampling_completed(&store->sampling, op);
        else
            scrub_completed(&store->scrub, op);
        break;
    case PURPOSE_RECOVER:
    case PURPOSE_READAHEAD:
    case PURPOSE_FOOTER_LOAD:
        /* If recovery has failed or the shard is stopping, the remaining completions are
         * ignored. */
        if (store->phase == STORE_STARTING)
            handle_recovery_result(store, recovery_completed(&store->recovery, op, now), now);
        break;
    case PURPOSE_PREALLOC:
        if (prealloc_completed(&store->prealloc, op, now, &segment))
            segment_created(store, &segment, now);
        break;
    case PURPOSE_ATOMIC_FILE:
        if (op->context == &store->map_install.file) {
            if (map_install_completed(&store->map_install, op, &status))
                store_finish_map_install(store, status);
        } else {
            /* A positive state means that more ops follow. Only a checkpoint is written in
             * place. */
            state = atomic_file_completed(&store->manifest_file, op);
            if (state <= 0 && store->manifest_file.in_place)
                checkpoint_written(store, state, now);
            else if (state <= 0)
                manifest_written(store, state, now);
        }
        break;
    case PURPOSE_SPACE:
        space_checked(store, op, now);
        break;
    default:
        KHO_ASSERT(op->purpose == PURPOSE_CLOSE);
    }

    continue_shutdown(store, now);
}

/* --- Asynchronous results --------------------------------------------------------------------- */

bool store_next_done(struct store *store, struct store_done *ret_done)
{
    struct queue *link = queue_pop(&store->reads);
    if (link != NULL) {
        struct store_read *read = KHO_CONTAINER_OF(link, struct store_read, link);
        *ret_done =
            (struct store_done){.kind = STORE_DONE_READ, .read = read, .owner = read->owner};
        return true;
    }

    void *stream_owner = stream_take_woken(&store->stream);
    if (stream_owner != NULL) {
        *ret_done = (struct store_done){.kind = STORE_DONE_STREAM, .owner = stream_owner};
        return true;
    }

    link = queue_pop(&store->completed_waiters);
    if (link == NULL)
        return false;
    struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
    *ret_done = waiter->done;
    env_release(store->shared.env, waiter, sizeof *waiter);
    return true;
}
