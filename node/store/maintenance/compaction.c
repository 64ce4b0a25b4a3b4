/* compaction.c: copies the live records of a segment, and has it reclaimed (see compaction.h).
 *
 * Copying can be interrupted at any record by a lack of commit slots, memory or disk space. It
 * later resumes at the same record. */
#include "node/store/maintenance/compaction.h"

#include "node/store/log/log_space.h"
#include "node/store/maintenance/victim.h"
#include "node/store/read/liveness.h"
#include "node/store/state/damage.h"
#include "node/store/state/usage.h"

enum phase { PHASE_IDLE, PHASE_COPY, PHASE_FLUSH, PHASE_WAIT_DURABLE, PHASE_FINISH };

static const uint64_t CHECK_NS = 1000000000ull;
static const uint64_t RETRY_NS = 10000000ull;
static const uint64_t BURST_NS = 10000000ull;
static const uint64_t MEMORY_WAIT_NS = 1000000000ull; /* how long to wait for memory */
static const uint64_t POSTPONE_NS = 60000000000ull;   /* how long a postponed segment is skipped */
/* If clients have been idle for SEAL_IDLE_NS, a badly packed current segment is sealed so that it
 * can be compacted. That is costly, so it happens at most once per SEAL_INTERVAL_NS. */
static const uint64_t SEAL_IDLE_NS = 30000000000ull;
static const uint64_t SEAL_INTERVAL_NS = 3600000000000ull;
/* Clients have stopped writing if their last write was this long ago. */
static const uint64_t WRITE_PAUSE_NS = 30000000000ull;
/* Reclustering waits at most this long for a bulk load, because some loads never end. */
static const uint64_t BULK_WAIT_NS = 3600000000000ull;
/* Copies stop yielding to the clients' commits if those have been queued for this long. */
static const uint64_t STARVED_NS = 100000000ull;
enum {
    LOAD_WAIT_S = 3600,        /* reclustering waits this long for a load to end (`loaded_s`) */
    BUSY_RECORDS_PER_S = 5000, /* above this load, reclustering pauses unless it is overdue */
    IDLE_RECORDS_PER_S = 100,  /* below this client load, compaction runs at the full rate */
    QUIET_BYTES_PER_S = 65536, /* above this write rate, only an overdue separation starts */
    BULK_BYTES_PER_S =
        2 << 20,            /* above this rate, clients fill segments faster than reclustering */
    RECLUSTER_SLOWDOWN = 4, /* divides the recluster rate while clients are active */
    SLOWED_FACTOR = 16,     /* under load, the rate is >= compact_rate / SLOWED_FACTOR */
    DEADLINE_FACTOR = 4,    /* an erasure may raise the rate to this multiple of compact_rate */
    /* Under load, compaction runs at this multiple of the rate that would free space just as fast
     * as clients write. The factor covers the costs of reading and packing, and a margin. */
    KEEP_UP_FACTOR = 4,
    /* Overdue reclustering runs at this multiple of the clients' write rate. Otherwise their
     * records would dominate the new segments, which would need the same work again. */
    OUTWEIGH_FACTOR = 8,
    PACKING_FACTOR = 2, /* cost of packing a byte, relative to reading one */
    COMMIT_SECTORS = 4, /* minimum size of a commit of copies, in alignment units */
    /* zstd takes six times as long as LZ4, so a step packs at most about this many bytes with it:
     * seven full blocks if clients are idle, else two. The limit counts bytes rather than blocks,
     * because a commit of a few small blocks would be mostly padding. */
    ZSTD_BYTES_IDLE = 104 << 10,
    ZSTD_BYTES_ACTIVE = 24 << 10
};

#define OUT_COPIES_BYTES (COMPACT_COPIES_PER_BLOCK * sizeof(struct log_copy))
#define MEMORY_BYTES     (COMPACT_OUTPUTS * (OUT_COPIES_BYTES + BLOCK_RAW_MAX) + BLOCK_RAW_MAX)

/* --- Setup and teardown ----------------------------------------------------------------------- */

void compaction_init(struct compaction *compaction, struct store_state *shared, struct log *log,
                     struct reader *reader)
{
    *compaction = (struct compaction){.shared = shared, .log = log};
    reclaim_init(&compaction->reclaim, shared, reader);
    block_iter_init(&compaction->block_iter, shared);
}

static void memory_release(struct compaction *compaction)
{
    env_release(compaction->shared->env, compaction->memory, MEMORY_BYTES);
    compaction->memory = NULL;
    zstd_encoder_destroy(compaction->zstd, compaction->shared->env);
    compaction->zstd = NULL;
    recluster_fini(&compaction->recluster);
}

void compaction_fini(struct compaction *compaction)
{
    if (compaction->shared == NULL)
        return;
    block_iter_fini(&compaction->block_iter);
    memory_release(compaction);
    compaction->shared = NULL;
}

static bool memory_allocate(struct compaction *compaction)
{
    uint8_t *at = env_allocate(compaction->shared->env, MEMORY_BYTES, 64);
    if (at == NULL)
        return false;

    compaction->memory = at;
    for (uint32_t i = 0; i < COMPACT_OUTPUTS; i++, at += OUT_COPIES_BYTES)
        compaction->outputs[i] =
            (struct compaction_output){.copies = (struct log_copy *)(void *)at};
    for (uint32_t i = 0; i < COMPACT_OUTPUTS; i++, at += BLOCK_RAW_MAX)
        compaction->outputs[i].raw = at;
    compaction->scratch = at;

    struct shard_env *env = compaction->shared->env;
    uint32_t partitions = compaction->shared->manifest.partitions;

    /* The block cache takes the free memory, so it must make room for the recluster buffer. */
    cache_evict_for(compaction->reclaim.reader->cache, recluster_memory(env, partitions));
    recluster_init(&compaction->recluster, env, partitions);
    return true;
}

/* Returns the zstd encoder, or NULL if there is no memory for it. */
static struct zstd_encoder *encoder_get(struct compaction *compaction)
{
    if (compaction->zstd == NULL)
        compaction->zstd = zstd_encoder_create(compaction->shared->env);
    return compaction->zstd;
}

uint64_t compaction_memory(void)
{
    return MEMORY_BYTES + READ_WINDOW_BYTES;
}

/* --- Choosing a victim ------------------------------------------------------------------------ */

static uint64_t records_requested(const struct compaction *compaction)
{
    return compaction->log->records_accepted + compaction->reclaim.reader->reads +
           compaction->shared->scanned_records;
}

/* Raises the load estimate as soon as the requests since the last sample exceed a threshold.
 * Otherwise compaction would keep its full rate during a burst, until the next sample. */
static void notice_rising_load(struct compaction *compaction, struct kho_now now)
{
    /* Client writes defer a separation, and so does the shard's start. `bulk_since_ns` follows the
     * clock until a bulk load begins. */
    uint64_t written = compaction->log->bytes_accepted - compaction->sampled_write_bytes;
    if (written > QUIET_BYTES_PER_S || compaction->separate_ns == 0)
        compaction->separate_ns = now.mono_ns + WRITE_PAUSE_NS;
    if (now.mono_ns >= compaction->bulk_until_ns)
        compaction->bulk_since_ns = now.mono_ns;
    if (written > BULK_BYTES_PER_S)
        compaction->bulk_until_ns = now.mono_ns + WRITE_PAUSE_NS;

    uint64_t requested = records_requested(compaction) - compaction->sampled_records;
    compaction->clients_busy |= requested > BUSY_RECORDS_PER_S;
    compaction->clients_idle &= requested < IDLE_RECORDS_PER_S;
}

/* Measures the client load since the last sample. */
static void sample_load(struct compaction *compaction, struct kho_now now)
{
    uint64_t requested = records_requested(compaction);
    double seconds = (double)(now.mono_ns - compaction->sampled_ns) / 1e9;
    double rate = (double)(requested - compaction->sampled_records) / seconds;
    compaction->clients_busy = rate > BUSY_RECORDS_PER_S;
    compaction->clients_idle = rate < IDLE_RECORDS_PER_S;

    /* `loaded_s` tells how long reclustering has waited for the load to end. It falls only
     * gradually, so that a short pause in the load does not restart the wait. */
    if (compaction->clients_busy || now.mono_ns < compaction->separate_ns)
        compaction->loaded_s += compaction->loaded_s < 2 * LOAD_WAIT_S;
    else
        compaction->loaded_s -= compaction->loaded_s > 0;

    /* The current segment is sealed early only after the clients have been idle for a while. */
    if (!compaction->clients_idle || compaction->sampled_ns == 0)
        compaction->seal_ns = kho_max(compaction->seal_ns, now.mono_ns + SEAL_IDLE_NS);

    /* While clients write, fewer segments count as loose (usage.h), and the buffers stay allocated
     * while there is no victim, if memory allows. */
    if (compaction->log->records_accepted != compaction->sampled_writes)
        compaction->writing_until_ns = now.mono_ns + WRITE_PAUSE_NS;

    compaction->write_rate =
        (uint64_t)((double)(compaction->log->bytes_accepted - compaction->sampled_write_bytes) /
                   seconds);

    compaction->sampled_records = requested;
    compaction->sampled_writes = compaction->log->records_accepted;
    compaction->sampled_write_bytes = compaction->log->bytes_accepted;
    compaction->sampled_ns = now.mono_ns;
}

/* Returns true if reclustering has waited enough for the load to end, and can outweigh it. */
static bool is_overdue(const struct compaction *compaction)
{
    return compaction->loaded_s >= LOAD_WAIT_S &&
           compaction->write_rate * OUTWEIGH_FACTOR <= compaction->shared->options.compact_rate;
}

static bool awaits_calm(const struct compaction *compaction)
{
    return compaction->clients_busy && !is_overdue(compaction);
}

/* Decides whether compaction frees space, recompacts for an erasure, or reclusters (sorts records).
 * Each purpose has its own rate. Returns the victim, or MANIFEST_NO_SLOT for reclustering. */
static uint32_t choose_purpose(struct compaction *compaction, struct kho_now now)
{
    uint32_t for_space = victim_choose_for_space(compaction->shared, now);
    uint32_t for_recompaction = victim_choose_for_recompaction(compaction->shared, now);
    bool frees_space = for_space != MANIFEST_NO_SLOT;
    compaction->recompacting = !frees_space && for_recompaction != MANIFEST_NO_SLOT;
    compaction->reclustering = !frees_space && !compaction->recompacting;
    compaction->urgent = frees_space && victim_is_urgent(compaction->shared, now);

    /* Victims for space and for a recompaction alternate, so that neither kind starves. */
    bool recompaction_is_next =
        compaction->recompaction_next && for_recompaction != MANIFEST_NO_SLOT;
    return frees_space && !recompaction_is_next ? for_space : for_recompaction;
}

/* Adapts a running compaction to changed conditions. Reclustering and recompacting become a normal
 * compaction if there is now space to free, and a normal compaction may become urgent. Reclustering
 * can pause for long, so it also gives way to a recompaction. */
static void update_purpose(struct compaction *compaction, struct kho_now now)
{
    if (compaction->phase != PHASE_IDLE && (compaction->reclustering || compaction->recompacting)) {
        bool frees_space = victim_choose_for_space(compaction->shared, now) != MANIFEST_NO_SLOT;
        compaction->reclustering =
            compaction->reclustering && !frees_space &&
            victim_choose_for_recompaction(compaction->shared, now) == MANIFEST_NO_SLOT;
        compaction->recompacting = !frees_space && !compaction->reclustering;
    }
    compaction->urgent = !compaction->reclustering && !compaction->recompacting &&
                         victim_is_urgent(compaction->shared, now);
}

static bool may_recluster(const struct store_state *shared)
{
    return !state_disk_low(shared) && shared->options.recluster_rate != 0 &&
           shared->options.compact_rate != 0;
}

/* Returns the next segment to recluster, or MANIFEST_NO_SLOT. If only the current segment is left,
 * this function may ask the log to seal that segment early. */
static uint32_t choose_for_reclustering(struct compaction *compaction, struct kho_now now)
{
    const struct store_state *shared = compaction->shared;
    struct separation *separation = &compaction->separation;
    if (awaits_calm(compaction) || !may_recluster(shared))
        return MANIFEST_NO_SLOT;

    bool quiet = now.mono_ns >= compaction->separate_ns;
    /* The copies would spread over all segments that a bulk load of another collection fills. */
    bool awaits_bulk =
        now.mono_ns < kho_min(compaction->bulk_until_ns, compaction->bulk_since_ns + BULK_WAIT_NS);

    /* A separation starts when clients hardly write, or under load once it is overdue. Its batch
     * comes before any other reclustering. */
    if ((quiet || (is_overdue(compaction) && !awaits_bulk)) && separation->count == 0)
        separation_start(separation, compaction->log, now.mono_ns - WRITE_PAUSE_NS, !quiet);
    if (separation->count > 0)
        return separation_next_victim(separation, compaction->log);

    if (awaits_bulk && separation_applies(&shared->map))
        return MANIFEST_NO_SLOT;
    bool clients_write = now.mono_ns < compaction->writing_until_ns;
    uint32_t victim = victim_choose_for_reclustering(shared, clients_write, now);
    if (victim != MANIFEST_NO_SLOT || now.mono_ns < compaction->seal_ns ||
        compaction->log->current == LOG_NO_SEGMENT)
        return victim;

    /* No sealed segment needs work, and clients have long been idle. The current segment can become
     * a victim only once it is sealed. */
    struct segment *current = manifest_segment(&shared->manifest, compaction->log->current);
    if (victim_is_loose(current, clients_write) ||
        (quiet && separation_wants_seal(shared, current))) {
        current->seal_early = true;
        compaction->seal_ns = now.mono_ns + SEAL_INTERVAL_NS;
    }
    return MANIFEST_NO_SLOT;
}

/* Returns true if reclustering has its buffer for sorting by partition and, if a collection uses
 * zstd, the encoder. Without the encoder, the copies would use LZ4 and need repacking again. */
static bool can_recluster(struct compaction *compaction)
{
    return compaction->recluster.memory != NULL &&
           (!compaction->shared->map.has_zstd || encoder_get(compaction) != NULL);
}

/* Returns true if a separated segment is compacted mainly because it was sealed early. Its copies
 * then count as separated too, or the two kinds of compaction would undo each other forever. */
static bool stays_separated(const struct manifest *manifest, const struct segment *s)
{
    return s->separated && s->live_records > 0 && !manifest_must_recompact(manifest, s) &&
           s->size - s->end >= usage_dead_bytes(s) / 2;
}

/* Decides what to copy from the victim, and starts reading it unless it is empty. */
static void victim_open(struct compaction *compaction)
{
    const struct store_state *shared = compaction->shared;
    const struct segment *segment = manifest_segment(&shared->manifest, compaction->victim);
    bool separates = compaction->reclustering && compaction->separation.count > 0;
    compaction->separation.next += separates;
    compaction->collection = separates ? compaction->separation.collection : KHO_ALL;
    compaction->frugal = shared->no_space || state_room_is_used_up(shared);
    compaction->output_separated = separates || stays_separated(&shared->manifest, segment);

    /* A recompaction's victim may free nothing, but must not stop the paced puts altogether. */
    compaction->victim_dead_share =
        (double)kho_max(usage_dead_bytes(segment), segment->size / 8) / (double)segment->size;

    compaction->phase = PHASE_FINISH;
    if (victim_certainly_empty(shared, segment))
        return;

    compaction->phase = PHASE_COPY;
    block_iter_open(&compaction->block_iter, compaction->victim);
    /* Skipping regions is safe only if no value can imitate a block header, and if no lost value
     * may turn up in them. */
    if (separates && manifest_encrypts(&shared->manifest) && shared->damaged_values == 0)
        block_iter_select(&compaction->block_iter, compaction->collection);
}

/* Returns true if the buffers should stay allocated although there is no victim. While clients
 * write, the next one comes soon, and new buffers would delay the clients with a burst of evictions
 * from the cache and of page faults. They are given up if the cache cannot keep most of its
 * headroom free, or if an earlier shortage has made them small. */
static bool keeps_memory(const struct compaction *compaction, struct kho_now now)
{
    const struct shard_env *env = compaction->shared->env;
    return now.mono_ns < compaction->writing_until_ns &&
           env->memory_bytes + cache_headroom(env) / 5 * 4 <= env->memory_max &&
           compaction->recluster.bytes ==
               recluster_memory(env, compaction->shared->manifest.partitions);
}

static void note_blocked(struct compaction *compaction, bool blocked, struct kho_now now)
{
    if (!blocked)
        compaction->blocked_since_ns = 0;
    else if (compaction->blocked_since_ns == 0)
        compaction->blocked_since_ns = now.mono_ns;
}

/* Chooses a victim and starts compacting it. Compaction stays idle if there is no victim, no
 * space for its copies, or no memory for the buffers. */
static void begin_compaction(struct compaction *compaction, struct kho_now now)
{
    KHO_ASSERT(compaction->phase == PHASE_IDLE);
    uint32_t victim = choose_purpose(compaction, now);
    if (compaction->reclustering)
        victim = choose_for_reclustering(compaction, now);

    /* choice_due() allows the next choice at the next full second, or once there is a new
     * segment. */
    compaction->choose_ns = env_next_check_ns(now.mono_ns, CHECK_NS);
    compaction->newest_at_choice = compaction->shared->manifest.newest;

    const struct store_state *shared = compaction->shared;
    bool begins = victim != MANIFEST_NO_SLOT &&
                  victim_may_fit(shared, manifest_segment(&shared->manifest, victim)) &&
                  (compaction->memory != NULL || memory_allocate(compaction));
    note_blocked(compaction, victim != MANIFEST_NO_SLOT && !begins, now);
    if (!begins || (compaction->reclustering && !can_recluster(compaction))) {
        if (compaction->memory != NULL && !keeps_memory(compaction, now))
            memory_release(compaction);
        return;
    }

    KHO_ASSERT(compaction->memory != NULL);
    compaction->victim = victim;

    /* A recompaction takes turns with compaction for space, so that neither starves. */
    compaction->recompaction_next =
        victim != victim_choose_for_recompaction(compaction->shared, now);

    compaction->recheck = false;
    compaction->victim_has_zstd = false;
    compaction->out_of_space = false;

    /* reclaim_victim() takes a retry time as the sign that this run was postponed. */
    manifest_segment(&compaction->shared->manifest, victim)->retry_ns = 0;

    /* The purge check uses this number to wait for the end of this run, whose buffers may hold
     * older versions of deleted keys. */
    compaction->shared->running_compaction = ++compaction->started_count;
    compaction->resume_offset = 0;
    compaction->sequence = 0;
    compaction->no_memory_since_ns = 0;

    victim_open(compaction);
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Copies starve if the clients' commits keep passing them. On a stalled disk, none do. */
static void note_starvation(struct compaction *compaction, struct kho_now now)
{
    if (log_accepts_copies(compaction->log)) {
        compaction->accepted_ns = now.mono_ns;
        compaction->accepted_durable = compaction->log->durable;
    }
    compaction->starved = now.mono_ns - compaction->accepted_ns >= STARVED_NS &&
                          compaction->log->durable > compaction->accepted_durable;
}

/* Returns true if the clients' writes wait for the disk's bandwidth, and copies are among them. Any
 * configured rate may be more than such a disk has, so it gets one slice at a time (R18). */
static bool has_its_share(const struct compaction *compaction)
{
    const struct log *log = compaction->log;
    bool clients_write = compaction->sampled_ns < compaction->writing_until_ns;
    if (!log->bandwidth_is_short || !clients_write || log->in_flight_count == 0 ||
        state_disk_low(compaction->shared) || KHO_MUTATION(compaction_fills_queue))
        return false;

    /* Much dead space needs more, and an erasure's deadline may need a second of its rate (R14.4).
     */
    uint64_t share = compaction->urgent ? COMPACT_SLICE : COMPACT_SLICE / 2;
    return log_pending_copy_bytes(log) >= kho_max(share, compaction->shared->erasure_rate);
}

static bool may_copy(const struct compaction *compaction)
{
    if (has_its_share(compaction))
        return false;
    return compaction->urgent || ((log_accepts_copies(compaction->log) || compaction->starved) &&
                                  !(compaction->reclustering && awaits_calm(compaction)));
}

static void wait_for_memory(struct compaction *compaction, struct kho_now now)
{
    compaction->next_ns = now.mono_ns + RETRY_NS;
    if (compaction->no_memory_since_ns == 0)
        compaction->no_memory_since_ns = now.mono_ns;
}

/* Returns true if compaction should use zstd for this collection now. The collection's setting
 * decides, with two exceptions. If disk space is low, a segment that has zstd blocks keeps zstd, so
 * that it does not grow. If compaction cannot keep up with the clients, it uses the faster LZ4. */
static bool packs_with_zstd(const struct compaction *compaction, uint32_t collection)
{
    bool wanted = map_collection_is_zstd(&compaction->shared->map, collection);
    if (state_disk_low(compaction->shared))
        return wanted || compaction->victim_has_zstd;
    return wanted && !(compaction->urgent && compaction->clients_busy);
}

/* Appends a block of copies to the log. Returns false if the caller must retry later. */
static bool submit_block(struct compaction *compaction, uint32_t collection, const uint8_t *raw,
                         uint32_t raw_len, const struct log_copy *copies, uint32_t count,
                         struct kho_now now)
{
    if (!may_copy(compaction))
        return false;

    /* Only blocks of small records are compressed. Without memory for the encoder, they get LZ4. */
    bool wants_zstd = raw_len <= BLOCK_RAW_MAX && packs_with_zstd(compaction, collection);
    struct zstd_encoder *zstd = wants_zstd ? encoder_get(compaction) : NULL;
    compaction->zstd_bytes += zstd != NULL ? raw_len : 0;
    int error = log_copy(compaction->log, zstd, collection, raw, raw_len, copies, count, now,
                         &compaction->sequence);

    /* A lack of disk space lets the next segment use the reserve (store.c). A lasting lack of
     * memory postpones the victim. */
    compaction->out_of_space = error == KHO_ENOSPACE;
    if (error == 0 || error == KHO_ENOSPACE)
        note_blocked(compaction, error != 0, now);
    if (error == 0)
        compaction->bytes_out += raw_len;
    else
        compaction->next_ns = now.mono_ns + RETRY_NS;
    if (error == KHO_EFULL)
        wait_for_memory(compaction, now);
    else
        compaction->no_memory_since_ns = 0;
    return error == 0;
}

/* Removes the records whose version the index no longer has from an output block. */
static void output_drop_dead(const struct compaction *compaction, struct compaction_output *out)
{
    struct record record;
    struct index_entry entry;
    uint32_t start = 0, end = 0, used = 0, count = 0;
    for (uint32_t i = 0; i < out->count; i++, start = end) {
        const struct log_copy *copy = &out->copies[i];
        int decoded = block_next(out->raw, out->used, &end, &record);
        KHO_ASSERT(decoded == 1);

        if (!index_get(compaction->shared->index, out->collection, copy->partition,
                       copy->fingerprint, &entry) ||
            version_compare(entry.version, copy->version) != 0)
            continue;

        memmove(out->raw + used, out->raw + start, end - start);
        used += end - start;
        out->copies[count++] = *copy;
    }

    out->used = used;
    out->count = count;
}

void compaction_drop_dead_copies(struct compaction *compaction)
{
    compaction->recheck = !KHO_MUTATION(boundary_before_copies);
}

static bool output_flush(struct compaction *compaction, struct compaction_output *out,
                         struct kho_now now)
{
    if (compaction->recheck)
        output_drop_dead(compaction, out);
    if (out->count > 0 && !submit_block(compaction, out->collection, out->raw, out->used,
                                        out->copies, out->count, now))
        return false;
    out->used = 0;
    out->count = 0;
    return true;
}

/* Returns the output block for a collection, with space for `size` more bytes. Returns NULL if a
 * block must be flushed first and the log cannot take it now. */
static struct compaction_output *output_for_collection(struct compaction *compaction,
                                                       uint32_t collection, uint32_t size,
                                                       struct kho_now now)
{
    struct compaction_output *fullest = &compaction->outputs[0], *empty = NULL;
    for (uint32_t i = 0; i < COMPACT_OUTPUTS; i++) {
        struct compaction_output *out = &compaction->outputs[i];
        if (out->count == 0) {
            empty = out;
        } else if (out->collection == collection) {
            if (out->used + size <= BLOCK_RAW_MAX)
                return out;
            return output_flush(compaction, out, now) ? out : NULL;
        } else if (out->used > fullest->used) {
            fullest = out;
        }
    }

    /* The collection has no block yet. If none is free, the fullest one wastes the least space. */
    if (empty == NULL && !output_flush(compaction, fullest, now))
        return NULL;
    struct compaction_output *out = empty != NULL ? empty : fullest;
    out->collection = collection;
    return out;
}

/* Returns true if the record's collection is being copied, and the index points to the record or
 * has its version but no value. */
static bool needs_copy(const struct compaction *compaction, const struct record_liveness *found,
                       const struct block_header *header)
{
    if (compaction->collection != KHO_ALL && compaction->collection != found->record.collection)
        return false;
    return found->current && (found->copy.old_location == LOCATION_UNKNOWN ||
                              liveness_is_at(found, compaction->victim, header->offset));
}

/* Adds a record to the output block of its collection. Returns false if the caller must retry
 * later. */
static bool add_to_output(struct compaction *compaction, uint32_t collection, const uint8_t *bytes,
                          uint32_t size, const struct log_copy *copy, struct kho_now now)
{
    struct compaction_output *out = output_for_collection(compaction, collection, size, now);
    if (out == NULL)
        return false;
    KHO_ASSERT(out->count < COMPACT_COPIES_PER_BLOCK);
    out->copies[out->count++] = *copy;
    KHO_ASSERT(out->collection == collection);
    memcpy(out->raw + out->used, bytes, size);
    out->used += size;
    return true;
}

/* Copies one record. A large record goes to the log directly. A small one goes to the recluster
 * buffer, or to an output block if there is no such buffer. Returns false if the caller must retry
 * later. */
static bool copy_record(struct compaction *compaction, const struct record_liveness *found,
                        const uint8_t *raw, const struct block_header *header, struct kho_now now)
{
    uint32_t collection = found->record.collection;
    uint32_t size = (uint32_t)record_size(&found->record);
    const uint8_t *bytes = raw + found->end - size;
    if (header->raw_len > BLOCK_RAW_MAX)
        return submit_block(compaction, collection, raw, header->raw_len, &found->copy, 1, now);

    if (compaction->recluster.memory == NULL || compaction->frugal)
        return add_to_output(compaction, collection, bytes, size, &found->copy, now);
    compaction->draining =
        !recluster_add(&compaction->recluster, collection, bytes, size, &found->copy);
    return !compaction->draining;
}

/* Copies the live records of a block, starting at `resume_offset`. Returns false if the caller must
 * retry later. */
static bool copy_block(struct compaction *compaction, const struct block_iter_item *block,
                       struct kho_now now)
{
    const struct block_header *header = &block->header;
    const uint8_t *raw = block->body;
    struct record_liveness found[LIVENESS_BATCH_MAX];
    uint32_t count;

    /* A corrupt block is skipped. reclaim_victim() notices if it held live records. */
    if (!block->intact)
        return true;

    compaction->victim_has_zstd |= header->codec == BLOCK_CODEC_ZSTD;
    if (header->codec != KHO_CODEC_NONE) {
        if (block_unpack(compaction->shared->zstd, header, block->body, compaction->scratch) != 0)
            return true;
        raw = compaction->scratch;
    }

    while ((count = liveness_decode(compaction->shared, raw, header->raw_len,
                                    compaction->resume_offset, found)) > 0) {
        liveness_lookup(compaction->shared, found, count);
        for (uint32_t i = 0; i < count; compaction->resume_offset = found[i++].end)
            if (needs_copy(compaction, &found[i], header) &&
                !copy_record(compaction, &found[i], raw, header, now))
                return false;
    }

    compaction->resume_offset = 0;
    return true;
}

/* Returns options.compact_rate. If that is 0, returns the default rate divided among the shards. */
static uint64_t full_rate(const struct compaction *compaction)
{
    const struct shard_options *options = &compaction->shared->options;
    return options->compact_rate != 0 ? options->compact_rate
                                      : COMPACT_RATE_DEFAULT / kho_max(options->shard_count, 1);
}

/* Returns the current rate limit in segment bytes read per second. Compaction adds to client
 * latency, so under load it runs only fast enough to keep up with the clients' writes
 * (KEEP_UP_FACTOR). */
static uint64_t current_rate(const struct compaction *compaction)
{
    const struct shard_options *options = &compaction->shared->options;

    /* Overdue reclustering must outweigh the clients' writes, even above its configured rate. */
    if (compaction->reclustering)
        return kho_max(options->recluster_rate /
                           (compaction->clients_idle ? 1 : RECLUSTER_SLOWDOWN),
                       is_overdue(compaction) ? compaction->write_rate * OUTWEIGH_FACTOR : 0);

    uint64_t full = full_rate(compaction), needed = 0;

    /* Without load, or if the disk is nearly full, compaction runs at the full rate. Otherwise,
     * freeing a byte takes reading about 100 / compact_dead_percent bytes. A recompaction need not
     * keep up with writes, so it gets the minimum rate. */
    if (compaction->clients_idle || state_disk_low(compaction->shared))
        needed = full;
    else if (!compaction->recompacting)
        needed = compaction->write_rate * KEEP_UP_FACTOR * 100 /
                 kho_max(options->compact_dead_percent, 1);

    /* The deadline of an erasure may require more than the configured rate (R14.4). */
    return kho_max(kho_min(kho_max(needed, full / SLOWED_FACTOR), full),
                   kho_min(compaction->shared->erasure_rate, full * DEADLINE_FACTOR));
}

/* Returns true if compaction runs below its configured rate to protect client latency. */
static bool is_slowed(const struct compaction *compaction)
{
    return compaction->reclustering ? !compaction->clients_idle
                                    : current_rate(compaction) < full_rate(compaction);
}

static bool unthrottled(const struct compaction *compaction)
{
    bool writes_outpace = compaction->write_rate > compaction->shared->options.compact_rate / 2;
    return compaction->urgent && (writes_outpace || state_disk_low(compaction->shared));
}

static void throttle(struct compaction *compaction, double bytes, struct kho_now now)
{
    if (unthrottled(compaction))
        return;
    uint64_t from = kho_max(compaction->next_ns, now.mono_ns - kho_min(now.mono_ns, BURST_NS));
    compaction->next_ns =
        from + (uint64_t)(bytes * 1e9 / (double)kho_max(current_rate(compaction), 1));
}

/* Returns the size of a slice: the bytes to read or pack in one step. A slowed compaction uses
 * small slices, with two exceptions. If clients are busy, there are too few steps per second, so
 * small slices would keep compaction below its rate limit. If there is no recluster buffer, each
 * small slice would become a commit of its own. */
static uint64_t slice_bytes(const struct compaction *compaction)
{
    if (compaction->frugal)
        return kho_max(log_frugal_commit_bytes(compaction->log), SLOWED_SLICE);
    bool small =
        is_slowed(compaction) && !compaction->clients_busy && compaction->recluster.memory != NULL;
    return small ? SLOWED_SLICE : COMPACT_SLICE;
}

/* Returns true if this step has copied enough: COMPACT_SLICE bytes, or ZSTD_BYTES_IDLE with zstd.
 * slice_bytes() or ZSTD_BYTES_ACTIVE can end the step earlier, but only once the commit is not
 * mostly padding. Padding is dead space, and would cause the copies to be compacted again. */
static bool packed_enough(const struct compaction *compaction, uint32_t packed)
{
    const struct commit *commit = compaction->log->filling;
    if (compaction->frugal && compaction->zstd_bytes == 0)
        return packed >= slice_bytes(compaction);
    if (packed >= COMPACT_SLICE || compaction->zstd_bytes >= ZSTD_BYTES_IDLE)
        return true;
    bool quota_used = packed >= slice_bytes(compaction) ||
                      (!compaction->clients_idle && compaction->zstd_bytes >= ZSTD_BYTES_ACTIVE);
    return quota_used && commit != NULL &&
           commit->used >= COMMIT_SECTORS * compaction->shared->options.alignment;
}

/* Returns the bytes to charge to the throttle for packing `packed` of the `used` bytes in the
 * recluster buffer. `share` estimates the segment bytes that were read to find those records. The
 * charge is:
 * - While slowed: PACKING_FACTOR * min(share, packed), because compression and commits affect
 *   clients more than reading does.
 * - Otherwise, when reclustering: share.
 * - Otherwise: share / 4. */
static double packing_cost(const struct compaction *compaction, uint32_t packed, uint32_t used)
{
    double share = (double)compaction->buffered_source_bytes * packed / used;
    if (is_slowed(compaction))
        return (share < packed ? share : packed) * PACKING_FACTOR;
    return compaction->reclustering ? share : share / 4;
}

/* Packs one step's share of the recluster buffer into blocks. Returns true if it is now empty. */
static bool drain_recluster_buffer(struct compaction *compaction, struct kho_now now)
{
    struct recluster *recluster = &compaction->recluster;
    const struct recluster_item *item;
    const uint8_t *bytes;
    uint32_t packed = 0, used = recluster->used;
    while ((item = recluster_peek(recluster, &bytes)) != NULL &&
           !packed_enough(compaction, packed) &&
           add_to_output(compaction, item->collection, bytes, item->size, &item->copy, now)) {
        packed += item->size;
        recluster_pop(recluster);
    }

    if (packed > 0)
        throttle(compaction, packing_cost(compaction, packed, used), now);
    compaction->draining = item != NULL;
    if (item == NULL)
        compaction->buffered_source_bytes = 0;
    return item == NULL;
}

/* Discards the copies that are not in a commit yet. The old segment still holds those records. */
static void discard_buffered(struct compaction *compaction)
{
    const uint8_t *bytes;
    while (recluster_peek(&compaction->recluster, &bytes) != NULL)
        recluster_pop(&compaction->recluster);
    for (uint32_t i = 0; i < COMPACT_OUTPUTS; i++)
        compaction->outputs[i].used = compaction->outputs[i].count = 0;
}

void compaction_restart(struct compaction *compaction)
{
    if (compaction->phase != PHASE_COPY && compaction->phase != PHASE_FLUSH)
        return;
    discard_buffered(compaction);
    /* A read may be in flight. When it completes, copy_slice() starts the segment again. */
    compaction->block_iter.failed = true;
    compaction->phase = PHASE_COPY;
}

/* Stops copying and postpones the victim until `until_ns`, or lets it be reclaimed now if it is
 * empty. Buffered copies are discarded. The compaction ends once the copies already in the log are
 * durable. */
static void postpone(struct compaction *compaction, uint64_t until_ns)
{
    struct segment *segment = manifest_segment(&compaction->shared->manifest, compaction->victim);
    segment->retry_ns = victim_certainly_empty(compaction->shared, segment) ? 0 : until_ns;
    discard_buffered(compaction);
    block_iter_close(&compaction->block_iter);
    compaction->phase = PHASE_WAIT_DURABLE;
}

/* Postpones compacting a segment that has a value too large for the free memory, because the
 * shortage may last a long time. */
static void postpone_for_memory(struct compaction *compaction, struct kho_now now)
{
    const struct segment *segment =
        manifest_segment(&compaction->shared->manifest, compaction->victim);
    if (!compaction->no_memory_logged)
        env_log(compaction->shared->env, EVENT_WARNING,
                "segment-%016llx has a value too large for the free memory, so compaction skips "
                "the segment and cannot free its space; raise --memory",
                (unsigned long long)segment->id);
    compaction->no_memory_logged = true;
    postpone(compaction, now.mono_ns + POSTPONE_NS);
}

/* Returns true if compaction should postpone its victim, because the disk has no space for copies
 * and another segment can be freed without copying. */
static bool should_yield(const struct compaction *compaction, struct kho_now now)
{
    bool copies = compaction->phase == PHASE_COPY || compaction->phase == PHASE_FLUSH;
    if (!copies || !compaction->out_of_space || compaction->block_iter.read_in_flight)
        return false;
    uint32_t other = victim_choose_empty(compaction->shared, now);
    return other != MANIFEST_NO_SLOT && other != compaction->victim;
}

/* Reads one slice of the victim and copies its live records. A full recluster buffer is drained
 * first. */
static void copy_slice(struct compaction *compaction, struct kho_now now)
{
    if (compaction->draining && !drain_recluster_buffer(compaction, now))
        return;

    uint64_t budget = slice_bytes(compaction), before = compaction->block_iter.bytes_traversed;
    struct block_iter_item block;
    enum block_iter_status found;
    while ((found = block_iter_peek(&compaction->block_iter, &budget, &block)) ==
           BLOCK_ITER_FOUND) {
        if (!copy_block(compaction, &block, now))
            break;
        block_iter_advance(&compaction->block_iter, &block, &budget);
        compaction->no_memory_since_ns = 0;
        if (packed_enough(compaction, 0)) /* without a recluster buffer, copy_block() packs */
            break;
    }

    uint64_t passed = compaction->block_iter.bytes_traversed - before;
    compaction->bytes_in += passed;
    compaction->dead_bytes_passed += (uint64_t)((double)passed * compaction->victim_dead_share);
    compaction->buffered_source_bytes += passed;
    throttle(compaction, (double)passed, now);

    if (found == BLOCK_ITER_END)
        compaction->phase = PHASE_FLUSH;
    else if (found == BLOCK_ITER_NO_MEMORY)
        wait_for_memory(compaction, now);
    if (found != BLOCK_ITER_FAILED) {
        /* Postponing closes the iterator, so it must wait for a read in flight. */
        bool waited_too_long = compaction->no_memory_since_ns != 0 &&
                               now.mono_ns - compaction->no_memory_since_ns >= MEMORY_WAIT_NS;
        if (waited_too_long && !compaction->block_iter.read_in_flight)
            postpone_for_memory(compaction, now);
        return;
    }

    /* A read has failed, or compaction_restart() was called. Read the segment again from its start,
     * after a pause. Records whose copies are applied are no longer live there, and are skipped. */
    block_iter_open(&compaction->block_iter, compaction->victim);
    compaction->resume_offset = 0;

    /* The recluster buffer is emptied first, because it may still have records of the last
     * attempt. */
    compaction->draining = true;
    compaction->next_ns = now.mono_ns + CHECK_NS;
}

static void flush_outputs(struct compaction *compaction, struct kho_now now)
{
    if (!drain_recluster_buffer(compaction, now))
        return;
    for (uint32_t i = 0; i < COMPACT_OUTPUTS; i++)
        if (!output_flush(compaction, &compaction->outputs[i], now))
            return;
    block_iter_close(&compaction->block_iter);
    compaction->phase = PHASE_WAIT_DURABLE;
}

/* --- Finishing -------------------------------------------------------------------------------- */

static void end_compaction(struct compaction *compaction)
{
    compaction->phase = PHASE_IDLE;
    compaction->shared->running_compaction = 0;
}

/* Reclaims the compacted segment, unless it was postponed or waits for another pass. Its copies are
 * durable by now, so any record that is still live in it could not be read. */
static void reclaim_victim(struct compaction *compaction, struct kho_now now)
{
    struct store_state *shared = compaction->shared;
    struct segment *segment = manifest_segment(&shared->manifest, compaction->victim);
    if (segment->retry_ns != 0 ||
        (compaction->collection != KHO_ALL && segment->live_records > 0)) {
        end_compaction(compaction);
        compaction->choose_ns = now.mono_ns;
        return;
    }

    /* Only one segment is reclaimed at a time. A later step tries again, as it does if
     * reclaim_start() lacks memory. */
    if (reclaim_busy(&compaction->reclaim))
        return;

    /* The read error may be transient, so try once more later before declaring records lost. */
    if (segment->live_records > 0 && !segment->read_retried && !KHO_MUTATION(compact_frees_early)) {
        segment->read_retried = true;
        segment->retry_ns = now.mono_ns + POSTPONE_NS;
        end_compaction(compaction);
        return;
    }

    /* Lost values need a damage marker (R2). Without one, the segment stays, so that the next start
     * can find the damage again. */
    if (segment->live_records > 0 &&
        !damage_record(shared, compaction->victim, 0, DAMAGE_TO_END, KHO_ECHECKSUM, now)) {
        segment->uncompactable = true;
        end_compaction(compaction);
        return;
    }

    if (reclaim_start(&compaction->reclaim, compaction->victim) != 0)
        return;

    compaction->segments++;
    end_compaction(compaction);

    /* The next victim can be chosen at once. */
    compaction->choose_ns = now.mono_ns;
}

/* Returns true if it is time to choose a segment: once per second, and after each new segment. */
static bool choice_due(const struct compaction *compaction, struct kho_now now)
{
    return now.mono_ns >= compaction->choose_ns ||
           compaction->newest_at_choice != compaction->shared->manifest.newest;
}

void compaction_set_rates(struct compaction *compaction, uint64_t compact_rate,
                          uint64_t recluster_rate)
{
    struct shard_options *options = &compaction->shared->options;
    compaction->disable_compaction = compact_rate == 0;
    compaction->disable_reclustering = recluster_rate == 0;
    if (compact_rate != 0)
        options->compact_rate = compact_rate;
    if (recluster_rate != 0)
        options->recluster_rate = recluster_rate;
    compaction->next_ns = 0; /* end a pause that the old rate caused */
}

/* Applies the rates of 0 that compaction_set_rates() has deferred. */
static void apply_zero_rates(struct compaction *compaction)
{
    struct shard_options *options = &compaction->shared->options;
    if (compaction->disable_reclustering)
        options->recluster_rate = 0;
    if (compaction->disable_compaction)
        options->compact_rate = 0;
    if (options->compact_rate == 0 && compaction->memory != NULL)
        memory_release(compaction);
}

/* Returns false if compaction cannot work, or is turned off and has never had a recompaction. */
static bool is_enabled(const struct compaction *compaction)
{
    const struct store_state *shared = compaction->shared;
    if (shared->index == NULL || shared->read_only || shared->metadata_failed)
        return false;
    return shared->options.compact_rate != 0 || compaction->phase != PHASE_IDLE ||
           shared->manifest.recompact_below != 0;
}

bool compaction_can_free_space(const struct compaction *compaction, struct kho_now now)
{
    /* The shards may have to take turns with the last free segment. */
    uint64_t patience_ns = CHECK_NS * kho_max(compaction->shared->options.shard_count, 1);
    bool blocked = compaction->blocked_since_ns != 0 &&
                   now.mono_ns - compaction->blocked_since_ns >= patience_ns &&
                   !KHO_MUTATION(blocked_compaction_is_room);
    return is_enabled(compaction) && compaction->shared->options.compact_rate != 0 && !blocked;
}

uint32_t compaction_victim(const struct compaction *compaction)
{
    return compaction->phase != PHASE_IDLE ? compaction->victim : MANIFEST_NO_SLOT;
}

uint64_t compaction_frugal_unread_bytes(const struct compaction *compaction)
{
    const struct block_iter *iter = &compaction->block_iter;
    bool reads = compaction->phase == PHASE_COPY && compaction->frugal;
    return reads ? iter->end - kho_min(iter->position, iter->end) : 0;
}

bool compaction_frees_space(const struct compaction *compaction)
{
    return compaction->phase != PHASE_IDLE && compaction->urgent;
}

/* Adapts compaction to the present load and disk space. */
static void reconsider(struct compaction *compaction, struct kho_now now)
{
    update_purpose(compaction, now);

    /* End the throttle's pause, which can last a minute after a large value. */
    if (unthrottled(compaction))
        compaction->next_ns = kho_min(compaction->next_ns, now.mono_ns);
}

void compaction_hurry(struct compaction *compaction, struct kho_now now)
{
    compaction->choose_ns = kho_min(compaction->choose_ns, now.mono_ns);
    if (compaction->phase != PHASE_IDLE && !compaction->urgent)
        reconsider(compaction, now);
}

void compaction_step(struct compaction *compaction, struct kho_now now)
{
    reclaim_step(&compaction->reclaim);
    if (compaction->phase == PHASE_IDLE)
        apply_zero_rates(compaction);

    note_starvation(compaction, now);
    if (!is_enabled(compaction))
        return;

    if (now.mono_ns >= env_next_check_ns(compaction->sampled_ns, CHECK_NS)) {
        sample_load(compaction, now);
        reconsider(compaction, now);
        if (should_yield(compaction, now))
            postpone(compaction, now.mono_ns + MEMORY_WAIT_NS);
    }

    notice_rising_load(compaction, now);

    /* A separation is a kind of reclustering, so its batch is abandoned between two victims if
     * reclustering is no longer allowed. */
    if (compaction->phase == PHASE_IDLE && !may_recluster(compaction->shared))
        separation_stop(&compaction->separation, compaction->log);
    if (compaction->phase == PHASE_IDLE && choice_due(compaction, now))
        begin_compaction(compaction, now);

    bool due = now.mono_ns >= compaction->next_ns && may_copy(compaction);
    compaction->zstd_bytes = 0;

    /* If at least half of the current segment consists of copies, it is flagged, so that it is not
     * separated again. Each step checks that, because the log may have moved to another segment. */
    if (compaction->phase != PHASE_IDLE && compaction->output_separated)
        separation_flag_output(compaction->log);

    if (compaction->phase == PHASE_COPY && due)
        copy_slice(compaction, now);
    if (compaction->phase == PHASE_FLUSH && due)
        flush_outputs(compaction, now);

    /* The victim is needed until all its copies are durable and the index points to them. */
    if (compaction->phase == PHASE_WAIT_DURABLE &&
        (compaction->log->durable >= compaction->sequence || KHO_MUTATION(compact_frees_early)))
        compaction->phase = PHASE_FINISH;
    if (compaction->phase == PHASE_FINISH)
        reclaim_victim(compaction, now);
}

uint64_t compaction_deadline(const struct compaction *compaction)
{
    if (reclaim_can_continue(&compaction->reclaim))
        return 0;
    if (!is_enabled(compaction))
        return UINT64_MAX;

    switch (compaction->phase) {
    case PHASE_IDLE:
        return compaction->choose_ns;
    case PHASE_COPY:
    case PHASE_FLUSH:
        /* Only a new sample of the load can end this pause. */
        if (compaction->reclustering && awaits_calm(compaction))
            return env_next_check_ns(compaction->sampled_ns, CHECK_NS);
        if (compaction->block_iter.read_in_flight || !may_copy(compaction))
            return UINT64_MAX; /* an op completion will trigger the next step */
        return compaction->next_ns;
    default:
        /* The other phases wait for a commit or for the previous reclaim, whose completion triggers
         * a step. */
        return UINT64_MAX;
    }
}

void compaction_completed(struct compaction *compaction, struct op *op)
{
    block_iter_completed(&compaction->block_iter, op);
}
