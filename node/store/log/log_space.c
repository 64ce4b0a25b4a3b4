/* log_space.c: checks for space in the filling commit and in segments, including space for footers
 * (log.h).
 *
 * A record is accepted only if it and the footers that it needs fit into preallocated segments, so
 * an accepted record never lacks space. A temporary shortage gives -EAGAIN, and a full disk gives
 * KHO_ENOSPACE. */
#include "node/store/log/log_space.h"

static const uint64_t FIRST_WAIT_NS = 1000000000ull;

static uint64_t commit_bound(const struct log *log, const struct commit *commit)
{
    uint64_t bytes = commit->used;
    if (commit == log->filling && log->raw_records > 0)
        bytes += block_span(log->raw_used);
    bytes = kho_round_up(bytes, log->shared->options.alignment);
    return bytes >= SEGMENT_LARGE ? bytes + segment_slack(log->shared->options.alignment) : bytes;
}

struct load log_load(const struct log *log, const struct commit *commit)
{
    return (struct load){
        .bytes = commit_bound(log, commit), .records = commit->entry_count, .commits = 1};
}

/* Returns true if the load fits after `position`, including its footers: at most one after each
 * commit, and one before the first. `tail` holds the segment's records that have no footer yet, or
 * is NULL. */
static bool segment_fits(const struct segment *segment, const struct footer_builder *tail,
                         uint64_t position, const struct load *load)
{
    uint64_t records = load->records;
    uint32_t footers = load->commits;
    if (tail != NULL) {
        records += tail->count;
        footers += tail->ref_count;
    }
    footers = (uint32_t)kho_min(footers, FOOTERS_MAX);
    uint64_t footer = footer_bytes(records, footers, segment->alignment) +
                      load->commits * footer_bytes(0, footers, segment->alignment);
    return position + load->bytes + footer <= segment->size;
}

bool log_fits_current(const struct log *log, const struct load *load)
{
    const struct store_state *shared = log->shared;
    return log->current != LOG_NO_SEGMENT &&
           segment_fits(manifest_segment(&shared->manifest, log->current), &shared->tail,
                        log->position, load);
}

bool log_fits_next(const struct log *log, const struct load *load)
{
    if (log->next == LOG_NO_SEGMENT)
        return false;
    const struct segment *next = manifest_segment(&log->shared->manifest, log->next);
    return segment_fits(next, NULL, segment_start(next->alignment), load);
}

static void load_add(const struct log *log, const struct commit *commit, struct load *load)
{
    const struct load more = log_load(log, commit);
    load->bytes += more.bytes;
    load->records += more.records;
    load->commits += more.commits;
}

/* Returns true if the next segment is reserved for compaction, because no further segment can be
 * created and only compaction can free space (R4). */
static bool next_reserved(const struct log *log)
{
    return log->shared->no_space && log->shared->options.reserve_bytes > 0;
}

bool log_has_space(const struct log *log, uint64_t bytes, uint32_t records, bool copies)
{
    uint32_t alignment = log->shared->options.alignment;
    /* The new records may need a commit of their own, with its header and padding. */
    struct load load = {.bytes =
                            kho_round_up(bytes, alignment) + alignment + segment_slack(alignment),
                        .records = records,
                        .commits = 1};
    QUEUE_FOREACH (link, &log->ready)
        load_add(log, KHO_CONTAINER_OF(link, struct commit, link), &load);
    if (log->filling != NULL)
        load_add(log, log->filling, &load);
    bool kept = !copies && next_reserved(log);
    if (kept && log->next == LOG_NO_SEGMENT)
        return false;
    return log_fits_current(log, &load) || (!kept && log_fits_next(log, &load));
}

int log_check_space(const struct log *log, uint64_t bytes, uint32_t records, bool copies)
{
    if (log_has_space(log, bytes, records, copies))
        return 0;
    return log->shared->no_space ? KHO_ENOSPACE : -EAGAIN;
}

bool log_filling_full(const struct log *log, uint32_t records, uint32_t blocks)
{
    const struct commit *c = log->filling;
    return c->used + log->raw_used >= LOG_COMMIT_TARGET ||
           c->entry_count + records > LOG_COMMIT_RECORDS ||
           c->block_count + 1 + blocks > LOG_COMMIT_BLOCKS;
}

int log_check_capacity(const struct log *log, uint64_t bytes, uint32_t records)
{
    /* This bounds the number of blocks. A block is closed only if the next record does not fit, so
     * any two adjacent blocks together hold more than 16 KiB before compression. */
    uint64_t blocks = kho_min(records, bytes / (BLOCK_RAW_MAX / 2) + 2);
    uint64_t bound = bytes + blocks * (BLOCK_HEADER + BLOCK_ALIGN);
    const struct commit *c = log->filling;
    bool fits = c != NULL && c->used + log->raw_used + bound < LOG_COMMIT_TARGET &&
                c->entry_count + records <= LOG_COMMIT_RECORDS &&
                c->block_count + blocks + 2 <= LOG_COMMIT_BLOCKS;
    if (!fits && queue_empty(&log->free))
        return -EAGAIN;
    /* This check must be at least as strict as the checks that log_append() later makes for each
     * record, so add two margins. First, those checks may round the size up once more, and to a
     * page if the commit becomes large. Second, if the first record opens a new commit, the check
     * of the next record counts that commit and one more, each with its footer. */
    uint32_t alignment = log->shared->options.alignment;
    uint32_t footers = (uint32_t)kho_min(log->shared->tail.ref_count + log->slots, FOOTERS_MAX);
    bound +=
        alignment + segment_slack(alignment) + (fits ? 0 : footer_bytes(0, footers, alignment));
    return log_check_space(log, bound, records, false);
}

/* --- The next segment ------------------------------------------------------------------------- */

bool log_wants_segment(const struct log *log)
{
    if (log->next != LOG_NO_SEGMENT || log->shared->read_only)
        return false;
    if (log->current == LOG_NO_SEGMENT)
        return true;
    const struct segment *segment = manifest_segment(&log->shared->manifest, log->current);
    bool leaves = segment->has_shadowed && !state_disk_low(log->shared);
    return log->position >= segment->size / 8 || !queue_empty(&log->ready) || leaves;
}

/* Returns true if the first ready commit does not fit into the current segment. */
static bool ready_lacks_space(const struct log *log)
{
    if (queue_empty(&log->ready))
        return false;
    const struct commit *c = KHO_CONTAINER_OF(log->ready.next, struct commit, link);
    const struct load load = log_load(log, c);
    return !log_fits_current(log, &load);
}

/* Tracks whether commits are small enough to benefit from a zero-filled segment. Zero-filling saves
 * each commit about 100 µs of file system journaling, but costs as much disk bandwidth as the
 * commit itself. For commits of SEGMENT_LARGE or more, the cost exceeds the saving. */
void log_account_commit(struct log *log, const struct commit *commit)
{
    enum { MEAN_COMMITS = 64 };
    uint32_t taken = commit->length - (uint32_t)kho_min(commit->copied, commit->length);
    log->bytes_accepted += taken;
    log->commit_bytes_mean -= log->commit_bytes_mean / MEAN_COMMITS;
    log->commit_bytes_mean += taken / MEAN_COMMITS;
    if (log->commit_bytes_mean >= SEGMENT_LARGE && log_wants_segment(log))
        log->bulk_bytes += commit->length;
}

uint64_t log_quiet_from(const struct log *log)
{
    uint64_t quiet_ns = log->shared->options.write_idle_ms * 1000000ull;
    return log_idle(log) ? log->idle_since_ns + quiet_ns : UINT64_MAX;
}

uint64_t log_zeros_wanted(const struct log *log, uint64_t size, struct kho_now now)
{
    /* While the first segment is prepared, nothing else is written, so zero it at full speed. If a
     * write has waited FIRST_WAIT_NS for it, skip the remaining zeros, because the client would
     * time out. */
    if (log->current == LOG_NO_SEGMENT) {
        bool late = log->awaited_ns != 0 && now.mono_ns - log->awaited_ns >= FIRST_WAIT_NS;
        return late ? LOG_SEGMENT_AT_ONCE : size;
    }
    const struct segment *segment = manifest_segment(&log->shared->manifest, log->current);
    uint64_t begin = segment->size / 8, end = segment->size - segment->size / 8;
    if (log->position >= end || ready_lacks_space(log))
        return LOG_SEGMENT_AT_ONCE;
    if (now.mono_ns >= log_quiet_from(log))
        return size;
    /* Zero the next segment in proportion to the use of the current one. Zeroing starts when the
     * log reaches `begin`, and finishes when small commits have filled another half of the current
     * segment. Bytes of large commits (`bulk_bytes`) do not count. */
    begin += log->bulk_bytes;
    uint64_t used = log->position > begin ? log->position - begin : 0;
    return kho_min(size, used * size / (segment->size / 2) + size / 64);
}
