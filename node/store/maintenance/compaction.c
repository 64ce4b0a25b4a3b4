/* compaction.c: chooses a victim, has it copied, and has it reclaimed (see compaction.h).
 *
 * A victim that cannot be finished for lack of memory or disk space is postponed. One that cannot
 * be read is tried once more before its records count as lost. */
#include "node/store/maintenance/compaction.h"

#include <internal/base/quantities.h>

#include "node/store/maintenance/victim.h"
#include "node/store/state/damage.h"
#include "node/store/state/usage.h"

static const uint64_t CHECK_NS = SECOND_NS;
static const uint64_t MEMORY_WAIT_NS = SECOND_NS;   /* how long to wait for memory */
static const uint64_t POSTPONE_NS = 60000000000ull; /* how long a postponed segment is skipped */
/* If clients have been idle for SEAL_IDLE_NS, a badly packed current segment is sealed so that it
 * can be compacted. That is costly, so it happens at most once per SEAL_INTERVAL_NS. */
static const uint64_t SEAL_IDLE_NS = 30000000000ull;
static const uint64_t SEAL_INTERVAL_NS = 3600000000000ull;

/* --- Setup and teardown ----------------------------------------------------------------------- */

void compaction_init(struct compaction *compaction, struct store_state *shared, struct log *log,
                     struct reader *reader)
{
    *compaction = (struct compaction){.shared = shared,
                                      .log = log,
                                      .pace = {.shared = shared, .log = log},
                                      .victim = MANIFEST_NO_SLOT};
    copier_init(&compaction->copier, shared, log, &reader->cache);
    reclaim_init(&compaction->reclaim, shared, reader);
}

void compaction_fini(struct compaction *compaction)
{
    if (compaction->shared == NULL)
        return;
    copier_fini(&compaction->copier);
    compaction->shared = NULL;
}

static bool is_idle(const struct compaction *compaction)
{
    return compaction->victim == MANIFEST_NO_SLOT;
}

static struct segment *victim_of(const struct compaction *compaction)
{
    return manifest_segment(&compaction->shared->manifest, compaction->victim);
}

/* --- Choosing a victim ------------------------------------------------------------------------ */

/* Sets the purpose by the work that there is. Returns the victim for space or for an erasure, or
 * MANIFEST_NO_SLOT. */
static uint32_t choose_purpose(struct compaction *compaction, struct kho_now now)
{
    uint32_t for_space = victim_choose_for_space(compaction->shared, now);
    uint32_t for_erasure = victim_choose_for_recompaction(compaction->shared, now);
    if (for_space == MANIFEST_NO_SLOT) {
        bool erases = for_erasure != MANIFEST_NO_SLOT;
        pace_set_purpose(&compaction->pace, erases ? COMPACT_TO_ERASE : COMPACT_TO_RECLUSTER, false,
                         now);
        return for_erasure;
    }

    pace_set_purpose(&compaction->pace, COMPACT_TO_FREE_SPACE,
                     victim_is_urgent(compaction->shared, now), now);

    /* The two kinds of victims alternate, so that neither starves. */
    return compaction->recompaction_next && for_erasure != MANIFEST_NO_SLOT ? for_erasure
                                                                            : for_space;
}

/* Speeds up the work on the current victim if something more pressing waits for its end. */
static void raise_purpose(struct compaction *compaction, struct kho_now now)
{
    const struct store_state *shared = compaction->shared;
    enum compaction_purpose purpose = compaction->pace.purpose;
    if (purpose != COMPACT_TO_FREE_SPACE &&
        victim_choose_for_space(shared, now) != MANIFEST_NO_SLOT)
        purpose = COMPACT_TO_FREE_SPACE;
    if (purpose == COMPACT_TO_RECLUSTER &&
        victim_choose_for_recompaction(shared, now) != MANIFEST_NO_SLOT)
        purpose = COMPACT_TO_ERASE;
    pace_set_purpose(&compaction->pace, purpose,
                     purpose == COMPACT_TO_FREE_SPACE && victim_is_urgent(shared, now), now);
}

static bool may_recluster(const struct store_state *shared)
{
    return !state_disk_low(shared) && state_disk_roomy(shared) &&
           shared->options.recluster_rate != 0 && shared->options.compact_rate != 0;
}

/* Seals the open segments that need reclustering, because only then can they become victims. */
static void seal_for_reclustering(struct compaction *compaction, struct kho_now now)
{
    const struct client_load *clients = &compaction->pace.clients;
    struct segment *cold = cold_current(&compaction->copier.cold);
    if (cold != NULL && victim_is_loose(cold))
        cold->seal_early = true;

    if (now.mono_ns < kho_max(compaction->seal_ns, clients->active_ns + SEAL_IDLE_NS) ||
        compaction->log->current == LOG_NO_SEGMENT)
        return;
    struct segment *current =
        manifest_segment(&compaction->shared->manifest, compaction->log->current);
    if (victim_is_loose(current) || (now.mono_ns >= clients->quiet_from_ns &&
                                     separation_wants_seal(compaction->shared, current))) {
        current->seal_early = true;
        compaction->seal_ns = now.mono_ns + SEAL_INTERVAL_NS;
    }
}

/* Returns the next segment to recluster, or MANIFEST_NO_SLOT. */
static uint32_t choose_for_reclustering(struct compaction *compaction, struct kho_now now)
{
    struct separation *separation = &compaction->separation;
    struct cold *cold = &compaction->copier.cold;
    if (pace_reclustering_waits(&compaction->pace) || !may_recluster(compaction->shared))
        return MANIFEST_NO_SLOT;

    /* A separation starts when clients hardly write, or under load once it is overdue. Its batch
     * comes before any other reclustering. */
    bool may_separate = now.mono_ns >= compaction->pace.clients.quiet_from_ns ||
                        pace_reclustering_is_overdue(&compaction->pace);
    if (may_separate && separation->count == 0)
        separation_start(separation, cold, now.mono_ns - CLIENT_LOAD_PAUSE_NS);
    if (separation->count > 0)
        return separation_next_victim(separation, cold);

    uint32_t victim = victim_choose_for_reclustering(compaction->shared, now);
    if (victim == MANIFEST_NO_SLOT)
        seal_for_reclustering(compaction, now);
    return victim;
}

/* Returns true if a separated segment is compacted mainly because it was sealed early. Its copies
 * then count as separated too, or the two kinds of compaction would undo each other forever. */
static bool stays_separated(const struct manifest *manifest, const struct segment *s)
{
    return s->separated && s->live_records > 0 && !manifest_must_recompact(manifest, s) &&
           s->size - s->end >= usage_dead_bytes(s) / 2;
}

/* Decides what to copy from the victim, and starts copying unless it is empty. */
static void victim_begin(struct compaction *compaction, uint32_t slot, struct kho_now now)
{
    struct store_state *shared = compaction->shared;
    struct segment *victim = manifest_segment(&shared->manifest, slot);
    KHO_ASSERT(victim->sealed);
    compaction->victim = slot;
    compaction->recompaction_next = slot != victim_choose_for_recompaction(shared, now);

    /* victim_reclaim() takes a retry time as the sign that this run was postponed. */
    victim->retry_ns = 0;

    /* The purge check uses this number to wait for the end of this run, whose buffers may hold
     * older versions of deleted keys. */
    shared->running_compaction = ++compaction->started_count;

    bool separates =
        compaction->pace.purpose == COMPACT_TO_RECLUSTER && compaction->separation.count > 0;
    struct copy_job job = {.victim = slot,
                           .collection = separates ? compaction->separation.collection : KHO_ALL,
                           .is_pass = separates,
                           .frugal = shared->no_space || state_room_is_used_up(shared)};
    compaction->separation.next += separates;
    compaction->copies_all = job.collection == KHO_ALL;
    compaction->output_separated = separates || stays_separated(&shared->manifest, victim);

    /* A recompaction's victim may free nothing, but must not stop the paced puts altogether. */
    compaction->victim_dead_share =
        (double)kho_max(usage_dead_bytes(victim), victim->size / 8) / (double)victim->size;

    if (!victim_certainly_empty(shared, victim))
        copier_begin(&compaction->copier, job);
}

/* Returns true if the buffers should stay allocated although there is no victim. While clients
 * write, the next one comes soon, and new buffers would delay the clients with a burst of evictions
 * from the cache and of page faults. They are given up if the cache cannot keep most of its
 * headroom free, or if an earlier shortage has made them small. */
static bool keeps_memory(const struct compaction *compaction, struct kho_now now)
{
    const struct shard_env *env = compaction->shared->env;
    return now.mono_ns < compaction->pace.clients.writing_until_ns &&
           env->memory_bytes + cache_headroom(env) / 5 * 4 <= env->memory_max &&
           copier_is_fully_allocated(&compaction->copier);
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
    const struct store_state *shared = compaction->shared;
    struct copier *copier = &compaction->copier;
    KHO_ASSERT(is_idle(compaction));
    uint32_t slot = choose_purpose(compaction, now);
    bool reclusters = compaction->pace.purpose == COMPACT_TO_RECLUSTER;
    if (reclusters)
        slot = choose_for_reclustering(compaction, now);

    /* choice_due() allows the next choice at the next full second, or once there is a new
     * segment. */
    compaction->choose_ns = env_next_check_ns(now.mono_ns, CHECK_NS);
    compaction->newest_at_choice = shared->manifest.newest;

    bool begins = slot != MANIFEST_NO_SLOT &&
                  victim_may_fit(shared, manifest_segment(&shared->manifest, slot)) &&
                  copier_allocate(copier);
    note_blocked(compaction, slot != MANIFEST_NO_SLOT && !begins, now);
    if (begins && (!reclusters || copier_can_recluster(copier))) {
        victim_begin(compaction, slot, now);
        return;
    }

    cold_rest(&copier->cold);
    if (copier->memory != NULL && !keeps_memory(compaction, now))
        copier_release(copier);
}

/* Returns true if it is time to choose a segment: once per second, and after each new segment. */
static bool choice_due(const struct compaction *compaction, struct kho_now now)
{
    return now.mono_ns >= compaction->choose_ns ||
           compaction->newest_at_choice != compaction->shared->manifest.newest;
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Stops copying and postpones the victim until `until_ns`, or lets it be reclaimed now if it is
 * empty. The compaction ends once the copies that are already in commits are durable. */
static void postpone(struct compaction *compaction, uint64_t until_ns)
{
    struct segment *victim = victim_of(compaction);
    victim->retry_ns = victim_certainly_empty(compaction->shared, victim) ? 0 : until_ns;
    copier_abandon(&compaction->copier);
}

static bool can_postpone(const struct compaction *compaction)
{
    return copier_copies(&compaction->copier) && !compaction->copier.block_iter.read_in_flight;
}

/* Postpones a victim that has a value too large for the free memory, because the shortage may last
 * a long time. */
static void postpone_if_memory_lacks(struct compaction *compaction, struct kho_now now)
{
    uint64_t since_ns = compaction->copier.no_memory_since_ns;
    if (since_ns == 0 || now.mono_ns - since_ns < MEMORY_WAIT_NS || !can_postpone(compaction))
        return;

    if (!compaction->no_memory_logged)
        env_log(compaction->shared->env, EVENT_WARNING,
                "segment-%016llx has a value too large for the free memory, so compaction skips "
                "the segment and cannot free its space; raise --memory",
                (unsigned long long)victim_of(compaction)->id);
    compaction->no_memory_logged = true;
    postpone(compaction, now.mono_ns + POSTPONE_NS);
}

/* Postpones the victim if the disk has no space for its copies, and another segment can be freed
 * without copying. */
static void postpone_if_space_lacks(struct compaction *compaction, struct kho_now now)
{
    if (!compaction->copier.out_of_space || !can_postpone(compaction))
        return;
    uint32_t other = victim_choose_empty(compaction->shared, now);
    if (other != MANIFEST_NO_SLOT && other != compaction->victim)
        postpone(compaction, now.mono_ns + MEMORY_WAIT_NS);
}

static uint64_t copy_deadline(const struct compaction *compaction)
{
    return kho_max(copier_deadline(&compaction->copier), pace_deadline(&compaction->pace));
}

static void copy_slice(struct compaction *compaction, struct kho_now now)
{
    struct copier *copier = &compaction->copier;
    if (compaction->output_separated)
        separation_flag_output(&copier->cold);

    uint64_t copied_bytes = copier->bytes_out;
    struct copy_work work = copier_copy(copier, pace_limits(&compaction->pace), now);
    pace_charge(&compaction->pace, work, now);
    compaction->dead_bytes_passed +=
        (uint64_t)((double)work.read_bytes * compaction->victim_dead_share);

    if (copier->bytes_out > copied_bytes)
        note_blocked(compaction, false, now);
    if (copier->out_of_space)
        note_blocked(compaction, true, now);
    postpone_if_memory_lacks(compaction, now);
}

/* --- Finishing -------------------------------------------------------------------------------- */

static void end_compaction(struct compaction *compaction)
{
    compaction->victim = MANIFEST_NO_SLOT;
    compaction->shared->running_compaction = 0;
}

/* Reclaims the compacted segment, unless it was postponed or waits for another pass. Its copies are
 * durable by now, so any record that is still live in it could not be read. */
static void victim_reclaim(struct compaction *compaction, struct kho_now now)
{
    struct segment *victim = victim_of(compaction);
    if (victim->retry_ns != 0 || (!compaction->copies_all && victim->live_records > 0)) {
        end_compaction(compaction);
        compaction->choose_ns = now.mono_ns;
        return;
    }

    /* Only one segment is reclaimed at a time. A later step tries again, as it does if
     * reclaim_start() lacks memory. */
    if (reclaim_busy(&compaction->reclaim))
        return;

    /* The read error may be transient, so try once more later before declaring records lost. */
    if (victim->live_records > 0 && !victim->read_retried && !KHO_MUTATION(compact_frees_early)) {
        victim->read_retried = true;
        victim->retry_ns = now.mono_ns + POSTPONE_NS;
        end_compaction(compaction);
        return;
    }

    /* Lost values need a damage marker (R2). Without one, the segment stays, so that the next start
     * can find the damage again. */
    if (victim->live_records > 0 && !damage_record(compaction->shared, compaction->victim, 0,
                                                   DAMAGE_TO_END, KHO_ECHECKSUM, now)) {
        victim->uncompactable = true;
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

/* --- Steps ------------------------------------------------------------------------------------ */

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
    compaction->pace.next_ns = 0; /* end a pause that the old rate caused */
}

/* Applies the rates of 0 that compaction_set_rates() has deferred. */
static void apply_zero_rates(struct compaction *compaction)
{
    struct shard_options *options = &compaction->shared->options;
    if (compaction->disable_reclustering)
        options->recluster_rate = 0;
    if (compaction->disable_compaction)
        options->compact_rate = 0;
    if (options->compact_rate == 0 && compaction->copier.memory != NULL)
        copier_release(&compaction->copier);
}

/* Returns false if compaction cannot work, or is turned off and has never had a recompaction. */
static bool is_enabled(const struct compaction *compaction)
{
    const struct store_state *shared = compaction->shared;
    if (shared->index == NULL || shared->read_only || shared->metadata_failed)
        return false;
    return shared->options.compact_rate != 0 || !is_idle(compaction) ||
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

bool compaction_frees_space(const struct compaction *compaction)
{
    return !is_idle(compaction) && compaction->pace.urgent;
}

void compaction_hurry(struct compaction *compaction, struct kho_now now)
{
    compaction->choose_ns = kho_min(compaction->choose_ns, now.mono_ns);
    if (!is_idle(compaction) && !compaction->pace.urgent)
        raise_purpose(compaction, now);
}

static struct client_totals client_totals(const struct compaction *compaction)
{
    const struct log *log = compaction->log;
    uint64_t reads = compaction->reclaim.reader->reads + compaction->shared->scanned_records;
    return (struct client_totals){.records = reads + log->records_accepted,
                                  .written_records = log->records_accepted,
                                  .written_bytes = log->bytes_accepted};
}

void compaction_step(struct compaction *compaction, struct kho_now now)
{
    struct copier *copier = &compaction->copier;
    reclaim_step(&compaction->reclaim);
    if (is_idle(compaction))
        apply_zero_rates(compaction);
    if (!is_enabled(compaction))
        return;

    bool has_sampled = client_load_step(&compaction->pace.clients, client_totals(compaction), now);
    if (has_sampled && !is_idle(compaction)) {
        raise_purpose(compaction, now);
        postpone_if_space_lacks(compaction, now);
    }

    /* A separation is a kind of reclustering, so its batch is abandoned between two victims if
     * reclustering is no longer allowed. */
    if (is_idle(compaction) && !may_recluster(compaction->shared))
        separation_stop(&compaction->separation, &copier->cold);
    if (is_idle(compaction) && choice_due(compaction, now))
        begin_compaction(compaction, now);

    if (copier_copies(copier) && now.mono_ns >= copy_deadline(compaction))
        copy_slice(compaction, now);
    copier_step(copier, now);
    if (!is_idle(compaction) && copier->phase == COPIER_DONE)
        victim_reclaim(compaction, now);
}

uint64_t compaction_deadline(const struct compaction *compaction)
{
    if (reclaim_can_continue(&compaction->reclaim))
        return 0;
    if (!is_enabled(compaction))
        return UINT64_MAX;
    if (is_idle(compaction))
        return compaction->choose_ns;

    /* Afterwards it waits for a write or for the previous reclaim, whose completion triggers a
     * step. */
    if (!copier_copies(&compaction->copier))
        return UINT64_MAX;
    return kho_min(copy_deadline(compaction), client_load_deadline(&compaction->pace.clients));
}
