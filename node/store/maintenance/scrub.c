/* scrub.c: verifies one commit or footer at a time (see scrub.h). A transient read error, such as a
 * lack of memory, is not damage. The check of the segment then starts again later. */
#include "node/store/maintenance/scrub.h"

#include <internal/base/quantities.h>

#include "node/store/format/footer.h"
#include "node/store/state/damage.h"

static const uint64_t POLL_NS = SECOND_NS;
static const uint64_t BURST_BYTES_MAX = 8 << 20;
static const double OVERDUE_NS_PER_BYTE = 1e9 / (16 << 20);

void scrub_init(struct scrub *scrub, struct store_state *shared, const struct log *log,
                struct cache **cache)
{
    *scrub = (struct scrub){.shared = shared, .log = log, .cache = cache};
    read_window_init(&scrub->read_window, shared);
}

void scrub_fini(struct scrub *scrub)
{
    if (scrub->shared != NULL)
        read_window_fini(&scrub->read_window);
    scrub->shared = NULL;
}

/* --- Choosing a segment ----------------------------------------------------------------------- */

/* Returns the offset up to which a segment can be verified, or 0 if there is nothing to verify. */
static uint64_t scrub_limit(const struct segment *s)
{
    uint64_t end = s->sealed ? s->end : s->written_end;
    return s->open && end > segment_start(s->alignment) ? end : 0;
}

static uint64_t ms_since_check(const struct segment *s, uint64_t now_ms)
{
    return s->checked_ms <= now_ms ? now_ms - s->checked_ms : UINT64_MAX;
}

/* Returns the least recently checked segment, or MANIFEST_NO_SLOT. Stores the bytes of a full pass
 * in `*ret_total`. */
static uint32_t least_recently_checked(const struct store_state *shared, uint64_t now_ms,
                                       uint64_t *ret_total)
{
    const struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    uint32_t oldest = MANIFEST_NO_SLOT;
    *ret_total = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (scrub_limit(s) == 0)
            continue;
        *ret_total += scrub_limit(s);
        if (oldest == MANIFEST_NO_SLOT ||
            ms_since_check(s, now_ms) > ms_since_check(manifest_segment(manifest, oldest), now_ms))
            oldest = i;
    }
    return oldest;
}

uint64_t scrub_age(const struct scrub *scrub)
{
    uint64_t total;
    uint32_t slot = least_recently_checked(scrub->shared, scrub->now_ms, &total);
    if (slot == MANIFEST_NO_SLOT)
        return 0;
    uint64_t age = ms_since_check(manifest_segment(&scrub->shared->manifest, slot), scrub->now_ms);
    return age == UINT64_MAX ? 0 : age / 1000;
}

/* Advances the purge check, and starts verifying the least recently checked segment. If none is
 * due, the scrub stays inactive until the next poll. */
static void begin_segment(struct scrub *scrub, struct kho_now now)
{
    struct store_state *shared = scrub->shared;
    uint64_t total, min_age_ms = shared->options.scrub_ms / 2;
    uint32_t slot = least_recently_checked(shared, now.wall_ms, &total);
    scrub->next_ns = env_next_check_ns(now.mono_ns, POLL_NS);
    purge_check_step(&scrub->purge_check, shared, scrub->log->sequence, scrub->log->durable);

    if (slot == MANIFEST_NO_SLOT)
        return;
    const struct segment *s = manifest_segment(&shared->manifest, slot);
    if (ms_since_check(s, now.wall_ms) < min_age_ms)
        return;

    KHO_ASSERT(!scrub->active && !scrub->read_in_flight);
    scrub->slot = slot;
    scrub->segment = s->id;
    scrub->found_corruption = false;

    /* The purge check needs a scan that begins after it has marked the segment. */
    scrub->checks_purge = s->purge_unchecked;
    scrub->active = true;
    scrub->end = scrub_limit(s);
    scrub->next_ns = now.mono_ns;
    scrub->position = segment_start(s->alignment);
    scrub->in_burst = false;
}

/* --- Verifying -------------------------------------------------------------------------------- */

/* Returns true if the commit is intact. Records each block with a corrupt body as damage, and
 * passes the others to the purge check if that is due. */
static bool verify_commit(struct scrub *scrub, uint8_t *bytes, const struct commit_header *header,
                          const struct identity *identity, struct kho_now now)
{
    struct store_state *shared = scrub->shared;
    struct damage_list damaged = {.count = 0};
    struct commit_check check;
    struct block_header block;
    uint32_t at = COMMIT_HEADER;
    bool checks_purge = scrub->checks_purge && purge_check_has_tombstones(shared);

    /* An intact commit's blocks are opened only for the purge check, or for their authentication
     * tags, which commit_check() does not verify. */
    commit_check(bytes, header, identity, &check);
    if (check.intact && !checks_purge && !identity_encrypts(identity))
        return true;

    for (uint32_t i = 0; i < header->blocks; i++) {
        uint8_t *start = bytes + at;
        if (commit_next_block(bytes, header, identity, &at, &block) != 1)
            break;
        if (block_open(&block, identity, start)) {
            if (checks_purge)
                purge_check_block(shared, scrub->slot, &block, start + BLOCK_HEADER, now);
            continue;
        }

        check.intact = false;
        if (manifest_damage_known(&shared->manifest, scrub->segment, block.offset, BLOCK_HEADER))
            continue;

        /* The cache may still have a copy of this block, so the segment's blocks are dropped. */
        for (uint32_t cursor = 0; !cache_invalidate_segment(*scrub->cache, scrub->slot, &cursor);)
            ;
        damage_add(shared, &damaged, scrub->slot, block.offset, KHO_ECHECKSUM, now);
    }

    damage_record_list(shared, &damaged);
    return check.intact;
}

/* Verifies one commit or footer, or skips one alignment unit that is neither. Returns 1 after
 * advancing, 0 if a read is in flight, or -ENOMEM. */
static int verify_next(struct scrub *scrub, const struct segment *s, struct kho_now now)
{
    struct identity identity = manifest_segment_identity(&scrub->shared->manifest, s);
    struct commit_header commit;
    struct footer_header footer_header;
    struct footer footer;
    struct kho_id checksum;
    uint8_t *bytes;
    uint64_t length = s->alignment, left = scrub->end - scrub->position;

    int available = read_window_need(&scrub->read_window, scrub->position, length, &bytes);
    if (available != 1)
        return available;

    /* A valid header that names another place is stale or misdirected, and counts as corrupt. */
    bool is_commit = commit_header_decode(bytes, &identity, &commit, &checksum) == 0 &&
                     commit.segment == s->id && commit.offset == scrub->position &&
                     commit.length % s->alignment == 0 && commit.length <= left;
    bool is_footer = !is_commit && footer_header_decode(bytes, &identity, &footer_header) == 0 &&
                     footer_header.segment == s->id && footer_header.offset == scrub->position &&
                     footer_header.length % s->alignment == 0 && footer_header.length <= left;
    if (is_commit || is_footer) {
        length = is_commit ? commit.length : footer_header.length;
        available = read_window_need(&scrub->read_window, scrub->position, length, &bytes);
        if (available != 1)
            return available;
    }

    bool good = false;
    if (is_commit)
        good = verify_commit(scrub, bytes, &commit, &identity, now);
    else if (is_footer)
        good = footer_open(bytes, &footer_header, &identity, &footer) == 0;
    scrub->found_corruption |= !good;
    scrub->position += length;
    scrub->bytes += length;
    return 1;
}

static void finish_segment(struct scrub *scrub, struct segment *s, struct kho_now now)
{
    scrub->active = false;
    scrub->next_ns = now.mono_ns;
    s->checked_ms = now.wall_ms;
    scrub->shared->manifest_dirty = true;

    /* Corrupt bytes may hide an older version of a deleted key. */
    if (scrub->checks_purge && !scrub->found_corruption)
        s->purge_unchecked = false;

    /* If the segment is already flagged, do not warn again. With compaction disabled, every pass
     * would find the same corruption. */
    if (!scrub->found_corruption || s->needs_recompaction)
        return;

    s->needs_recompaction = true;

    /* Compaction takes only sealed segments, so the log must leave this one. */
    s->seal_early |= !s->sealed && scrub->shared->options.compact_rate > 0;
    env_log(scrub->shared->env, EVENT_WARNING, "segment-%016llx contains corrupt bytes: %s",
            (unsigned long long)s->id,
            scrub->shared->options.compact_rate > 0
                ? "compaction will recompact it without them"
                : "it will not be recompacted, because --compact-rate 0 disables compaction");
}

/* Returns the time that this many bytes may take at the scrub's rate. */
static uint64_t paced_ns(const struct scrub *scrub, uint64_t bytes)
{
    uint64_t total, pass_ms = scrub->shared->options.scrub_ms;
    least_recently_checked(scrub->shared, scrub->now_ms, &total);
    double ns_per_byte = total > 0 ? (double)pass_ms * 1e6 / (double)total : 0;
    double even_ns = ns_per_byte * (double)bytes;
    /* The pause ends when a segment becomes overdue. */
    uint64_t left_ms = pass_ms - kho_min(pass_ms, scrub_age(scrub) * 1000);
    double longest_ns = (double)left_ms * 1e6 + OVERDUE_NS_PER_BYTE * (double)bytes;
    return (uint64_t)(even_ns < longest_ns ? even_ns : longest_ns);
}

static void burst_begin(struct scrub *scrub, const struct segment *s, struct kho_now now)
{
    uint64_t slices = SECOND_NS / kho_max(paced_ns(scrub, SCRUB_SLICE), 1);
    uint64_t bytes = kho_min(kho_max(slices, 1) * SCRUB_SLICE, BURST_BYTES_MAX);
    scrub->in_burst = true;
    scrub->burst_from = scrub->position;
    scrub->burst_end = kho_min(scrub->position + bytes, scrub->end);
    scrub->burst_begun_ns = now.mono_ns;

    /* The buffer is freed after the burst, so anything that is read beyond it is read twice. */
    read_window_open(&scrub->read_window, s->file, s->size);
    scrub->read_window.ahead_end = scrub->burst_end;
}

static void burst_finish(struct scrub *scrub, bool lacks_memory, struct kho_now now)
{
    uint64_t took_ns = now.mono_ns - scrub->burst_begun_ns;
    uint64_t allowed_ns = paced_ns(scrub, scrub->position - scrub->burst_from);
    uint64_t pause_ns =
        kho_max(allowed_ns - kho_min(allowed_ns, took_ns), kho_min(took_ns, SECOND_NS));
    scrub->next_ns = now.mono_ns + (lacks_memory ? POLL_NS : pause_ns);
    scrub->in_burst = false;

    /* The next burst is not due for a while, so free the buffer until then. */
    read_window_fini(&scrub->read_window);
    read_window_init(&scrub->read_window, scrub->shared);
}

void scrub_set_period(struct scrub *scrub, uint64_t scrub_ms)
{
    if (scrub_ms != scrub->shared->options.scrub_ms)
        scrub->next_ns = 0;
    scrub->shared->options.scrub_ms = scrub_ms;
}

void scrub_step(struct scrub *scrub, struct kho_now now)
{
    struct store_state *shared = scrub->shared;
    if (now.wall_ms > scrub->now_ms + shared->options.scrub_ms)
        scrub->next_ns = 0; /* the clock has jumped, so segments may be overdue */
    scrub->now_ms = now.wall_ms;
    purge_check_watch(&scrub->purge_check, shared, now);

    if (shared->options.scrub_ms == 0 || shared->index == NULL || scrub->read_in_flight ||
        now.mono_ns < scrub->next_ns)
        return;

    if (!scrub->active)
        begin_segment(scrub, now);
    if (!scrub->active)
        return;

    /* Compaction may have reclaimed the segment since the last step, and its slot may be reused. In
     * that case, or after a transient read error, a later step chooses a segment again. */
    struct segment *s = manifest_segment(&shared->manifest, scrub->slot);
    if (s->state != SEGMENT_LISTED || s->id != scrub->segment || scrub->failed) {
        scrub->active = scrub->failed = false;
        scrub->next_ns = now.mono_ns + POLL_NS;
        return;
    }

    if (!scrub->in_burst)
        burst_begin(scrub, s, now);
    uint64_t from = scrub->position;
    int result = 1;
    while (result == 1 && scrub->position < scrub->burst_end &&
           scrub->position - from < SCRUB_SLICE)
        result = verify_next(scrub, s, now);

    /* The count of readers keeps the segment's file open until scrub_completed(). */
    scrub->read_in_flight = result == 0;
    if (scrub->read_in_flight) {
        s->readers++;
        return;
    }

    if (scrub->position >= scrub->end)
        finish_segment(scrub, s, now);
    if (result < 0 || scrub->position >= scrub->burst_end)
        burst_finish(scrub, result < 0, now);
}

uint64_t scrub_deadline(const struct scrub *scrub)
{
    const struct store_state *shared = scrub->shared;
    if (shared->options.scrub_ms == 0 || shared->index == NULL || scrub->read_in_flight)
        return UINT64_MAX;
    return scrub->next_ns;
}

void scrub_completed(struct scrub *scrub, struct op *op)
{
    KHO_ASSERT(scrub->read_in_flight);
    scrub->failed = op->result < 0 && op->result != -EIO;
    if (!scrub->failed && !read_window_completed(&scrub->read_window, op))
        return;
    scrub->read_in_flight = false;
    manifest_segment(&scrub->shared->manifest, scrub->slot)->readers--;
}
