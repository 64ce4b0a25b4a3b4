/* log_apply.c: handles completed writes, applies commits in order, and seals segments (log.h).
 *
 * When a commit's write completes and all earlier commits are applied, its entries enter the index
 * and `durable` advances. A failed write is final (R4): neither that commit nor any later one is
 * applied. If the index has no memory for a new key, applying stops there, logs one warning and is
 * retried later. Until then, no record from that key on is acknowledged or readable. */
#include "node/store/log/log_apply.h"

#include "node/base/key_order.h"
#include "node/store/state/usage.h"

static const uint64_t APPLY_RETRY_NS = 100000000ull;

bool log_apply_entry(struct log *log, const struct commit *c, const struct pending_record *p)
{
    struct index_entry old, entry = {.fingerprint = p->fingerprint,
                                     .version = p->version,
                                     .tombstone = p->tombstone,
                                     .location = commit_location(c, p),
                                     .value_bytes = p->value_bytes};
    bool exists;

    int put = index_put_if_newer(log->index, p->collection, p->partition, &entry, &exists, &old);
    if (put < 0)
        return false; /* the memory was reserved in the budget, but the heap is exhausted */

    /* The tombstone may now shadow an older record in the log, which forbids its purge (R7). */
    const struct index_entry *newest = put == 1 ? &entry : &old;
    if (newest->tombstone)
        usage_note_tombstone(&log->shared->manifest, p->partition, newest->version.counter);

    /* The replaced record becomes dead space, which compaction can reclaim. If its value was
     * damaged, that damage no longer counts. */
    if (put == 1) {
        if (exists)
            usage_remove(&log->shared->manifest, p->collection, old.location, old.value_bytes);
        usage_add(&log->shared->manifest, p->collection, entry.location, entry.value_bytes);
        if (exists && old.location == LOCATION_UNKNOWN && log->shared->damaged_values > 0)
            log->shared->damaged_values--;
    }

    /* The change feed and the listings of ranges find new writes without scanning the index. */
    if (put == 1) {
        recent_add(&log->shared->recent, p->collection, p->partition, p->fingerprint,
                   p->version.counter);
        key_orders_note_write(log->shared->env, p->collection, p->partition, p->fingerprint);
    }

    /* The index has allocated what it needs, so the memory that the write had reserved is
     * returned. */
    if (p->reserved)
        index_unreserve(log->index, 1);
    return true;
}

/* Advances the offset up to which a segment can be read back. It stops before a footer that is
 * still in flight. */
static void advance_written_end(const struct log *log, uint32_t slot, uint64_t end)
{
    struct segment *s = manifest_segment(&log->shared->manifest, slot);
    if (log->footer.in_flight && log->footer.segment == slot)
        end = kho_min(end, log->footer.op.offset);
    s->written_end = kho_max(s->written_end, end);
}

/* Applies a commit. Returns false if memory ran out; only its first `c->applied` entries are then
 * in the index. */
static bool apply_commit(struct log *log, struct commit *c)
{
    KHO_ASSERT(c->state == COMMIT_DONE && c->applied <= c->entry_count);
    for (uint32_t prefetched = c->applied; c->applied < c->entry_count; c->applied++) {
        struct pending_record *p = &c->entries[c->applied];
        if (c->applied == prefetched)
            prefetched = commit_prefetch(c);

        /* log_discard() has removed the partition or the collection of a dead entry. */
        if (p->dead)
            continue;
        if (p->copy) {
            commit_apply_copy(c, p);
            continue;
        }
        if (!log_apply_entry(log, c, p))
            return false;
        log->records_applied++;
    }

    /* Acknowledgements wait for `durable`, so it advances only when all records are visible
     * (R1). */
    KHO_ASSERT(c->sequence > log->durable);
    log->durable = c->sequence;
    log->applied_end = c->offset + c->length;
    log->applied_segment = c->segment;
    advance_written_end(log, c->segment, log->applied_end);
    log->commits_applied++;
    log->bytes_applied += c->length;

    queue_remove(&c->link);
    log->in_flight_count--;
    commit_end(c);
    queue_push_front(&log->free, &c->link); /* reuse it first, while it is still cached */
    return true;
}

static struct segment *segment_of_footer(const struct log *log)
{
    return manifest_segment(&log->shared->manifest, log->footer.segment);
}

/* Seals each segment before the current one once its last commit is applied and its footers are
 * written. */
static void seal_segments(struct log *log)
{
    struct manifest *manifest = &log->shared->manifest;
    struct segment *s = manifest_segment(manifest, log->current);
    for (uint32_t left = log->unsealed_count; left > 0;) {
        s = manifest_segment(manifest, s->older);
        if (s->cold || s->sealed)
            continue;
        left--;
        if (s->last_sequence > log->durable ||
            (log->footer.in_flight && segment_of_footer(log) == s))
            continue;
        s->sealed = true;
        log->unsealed_count--;
        manifest->durable = log->durable;
        log->shared->manifest_dirty = true;
    }
}

/* Abandons the commit `from` and all later ones, by moving them to the ready queue, from which a
 * read-only shard starts no write. Earlier commits can still be applied. */
static void commits_abandon(struct log *log, const struct commit *from)
{
    while (!queue_empty(&log->in_flight)) {
        struct commit *last = KHO_CONTAINER_OF(log->in_flight.prev, struct commit, link);
        if (last->sequence < from->sequence)
            break;
        queue_remove(&last->link);
        queue_push(&log->ready, &last->link);
    }
}

static void apply_completed(struct log *log, struct kho_now now)
{
    bool logged = log->apply_retry_ns != 0;
    log->apply_retry_ns = 0;
    while (!queue_empty(&log->in_flight)) {
        struct commit *first = KHO_CONTAINER_OF(log->in_flight.next, struct commit, link);
        if (first->state != COMMIT_DONE)
            break;
        if (apply_commit(log, first))
            continue;
        log->apply_retry_ns = now.mono_ns + APPLY_RETRY_NS;
        if (!logged)
            env_log(log->shared->env, EVENT_WARNING,
                    "the system is out of memory for the index: writes are not acknowledged until "
                    "memory is available; add memory or lower --memory");
        break;
    }
    seal_segments(log);
}

void log_apply_retry(struct log *log, bool final_attempt, struct kho_now now)
{
    if (log->apply_retry_ns == 0 || (now.mono_ns < log->apply_retry_ns && !final_attempt))
        return;
    apply_completed(log, now);
    if (log->apply_retry_ns == 0 || !final_attempt)
        return;

    env_log(log->shared->env, EVENT_WARNING,
            "the system is out of memory for the index: the last writes are on disk but were not "
            "acknowledged; the next start will recover them");
    log->shared->read_only = true;
    log->apply_retry_ns = 0;
    commits_abandon(log, KHO_CONTAINER_OF(log->in_flight.next, struct commit, link));
}

void log_completed(struct log *log, struct op *op, struct kho_now now)
{
    struct commit *c = op->context;
    KHO_ASSERT(c->state == COMMIT_IN_FLIGHT && &c->op == op);
    log->idle_since_ns = now.mono_ns;

    bool failed = op->result < 0 || (uint32_t)op->result != op->len;
    if (failed && !KHO_MUTATION(failed_write_acked)) {
        int error = op->result < 0 ? op->result : -EIO;
        const struct segment *segment = manifest_segment(&log->shared->manifest, c->segment);
        if (!log->shared->read_only)
            state_fail_read_only(log->shared, "a write to", segment->id, c->offset, error);

        /* Commits are applied in order, so no later one can be acknowledged either (R1, R4). */
        commits_abandon(log, c);
        return;
    }

    c->state = COMMIT_DONE;
    commit_latency_record(&log->latency, c->started_ns, now.mono_ns);
    if (KHO_MUTATION(applied_out_of_order) && c->applied == 0)
        apply_commit(log, c);
    apply_completed(log, now);
}

void log_footer_completed(struct log *log, struct op *op, struct kho_now now)
{
    struct segment *segment = segment_of_footer(log);
    KHO_ASSERT(log->footer.in_flight && op == &log->footer.op);
    log->idle_since_ns = now.mono_ns;
    log->footer.in_flight = false;

    if (op->result < 0 || (uint32_t)op->result != op->len) {
        int error = op->result < 0 ? op->result : -EIO;
        if (!log->shared->read_only)
            state_fail_read_only(log->shared, "a write to", segment->id, op->offset, error);
        /* If the footer was the last item of its segment, the sealed segment ends before it. */
        if (log->current != log->footer.segment && segment->end == op->offset + op->len)
            segment->end = op->offset;
        return;
    }

    segment->footer = (uint32_t)op->offset;
    segment->footer_bytes = op->len;

    /* Commits that were applied meanwhile could not advance `written_end` past this footer. */
    if (log->applied_segment == log->footer.segment && log->applied_end >= op->offset)
        advance_written_end(log, log->footer.segment,
                            kho_max(log->applied_end, op->offset + op->len));

    log->footer_bytes_written += op->len;
    seal_segments(log);
}
