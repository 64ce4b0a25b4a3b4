/* replay.c: the prescan and the replay of the log at startup (see replay.h).
 *
 * The prescan reads the unsealed segments, and the replay reads the ranges that no loaded footer
 * covers. Both go commit by commit. If no commit starts at the current offset, they advance one
 * alignment unit at a time until the next valid header of this segment. The replay remembers that
 * gap, and whether it held only zeros. All blocks of an accepted commit are verified. The intact
 * blocks of a damaged commit are still used: after a corrupt block header, the next one is searched
 * for in steps of 64 bytes. Both searches pass over values, in which clients cannot imitate the
 * headers of an encrypted segment.
 *
 * Failure: recovery stops instead of guessing if there is no memory for the index or for a damage
 * marker. */
#include "node/store/recovery/replay.h"

#include "node/store/recovery/replay_damage.h"
#include "node/store/recovery/replay_footer.h"
#include "node/store/state/usage.h"

#define NO_GAP UINT64_MAX

/* --- Setup and helpers ------------------------------------------------------------------------ */

int replay_init(struct replay *replay, struct store_state *shared)
{
    *replay = (struct replay){
        .shared = shared, .gap_start = NO_GAP, .pending_footer_slot = MANIFEST_NO_SLOT};
    readahead_init(&replay->readahead, shared);
    replay->scratch = env_allocate(shared->env, BLOCK_RAW_MAX, 0);
    int error = index_load_init(&replay->index_load, shared);
    if (error == 0)
        error = footer_load_init(&replay->footer_load, shared, &replay->index_load);
    return replay->scratch != NULL ? error : -ENOMEM;
}

void replay_fini(struct replay *replay)
{
    if (replay->shared == NULL)
        return;
    readahead_fini(&replay->readahead);
    footer_load_fini(&replay->footer_load);
    index_load_fini(&replay->index_load);
    env_release(replay->shared->env, replay->scratch, BLOCK_RAW_MAX);
    replay->shared = NULL;
}

static uint32_t slot_count(const struct replay *replay)
{
    return replay->shared->manifest.segments.count;
}

void replay_start(struct replay *replay, struct kho_now now)
{
    replay->now = now;
    replay->pass = REPLAY_PRESCAN;
    replay->durable = kho_max(replay->shared->manifest.durable, replay->shared->manifest.base);
    replay->durable = kho_max(replay->durable, replay->shared->manifest.checkpoint.durable);
    if (KHO_MUTATION(checkpoint_ignored))
        replay->durable = kho_max(replay->shared->manifest.durable, replay->shared->manifest.base);

    for (uint32_t i = 0; i < slot_count(replay); i++) {
        const struct segment *s = replay_segment(replay, i);
        if (s->sealed && !s->cold)
            replay->durable = kho_max(replay->durable, s->last_sequence);
        /* Estimate the bytes to read. Footers usually take less than an eighth of a segment. */
        replay->total_bytes += !s->sealed ? s->size : s->footer != 0 ? s->end / 8 : s->end;
    }

    replay->highest_sequence = replay->durable;
    index_load_start(&replay->index_load);
}

/* Returns the first slot from `slot` on that holds a segment of the log, or slot_count(). */
static uint32_t log_slot_from(const struct replay *replay, uint32_t slot)
{
    while (slot < slot_count(replay) && replay_segment(replay, slot)->cold)
        slot++;
    return slot;
}

/* The steps for one segment: check its header, load its footers, then read the blocks that no
 * footer covers. */
enum { SLOT_NEW, SLOT_HEADER, SLOT_FOOTERS, SLOT_BLOCKS };

/* Converts an unsuccessful result of readahead_need() into the result of a step: 1 if a read is in
 * flight, or the error. */
static int step_result_of_read(int available)
{
    return available == 0 ? 1 : available;
}

static void gap_close(struct replay *replay)
{
    replay->gap_start = NO_GAP;
    replay->gap_has_data = false;
    replay->gap_has_footer = false;
}

/* Starts reading the range [position, limit) of the current segment. */
static void range_begin(struct replay *replay, uint64_t position, uint64_t limit)
{
    const struct segment *s = replay_segment(replay, replay->slot);
    readahead_open(&replay->readahead, s->file, position, limit);
    replay->identity = manifest_segment_identity(&replay->shared->manifest, s);
    replay->position = position;
    replay->limit = limit;
    gap_close(replay);
}

static void slot_next(struct replay *replay)
{
    KHO_ASSERT(replay->slot < slot_count(replay));
    replay->slot++;
    replay->step = SLOT_NEW;
}

/* Returns true if `bytes` is a valid commit header for the current segment and position. */
static bool header_at(const struct replay *replay, const uint8_t *bytes,
                      struct commit_header *ret_header, struct kho_id *ret_checksum)
{
    const struct segment *s = replay_segment(replay, replay->slot);
    if (commit_header_decode(bytes, &replay->identity, ret_header, ret_checksum) != 0)
        return false;
    return ret_header->segment == s->id && ret_header->offset == replay->position &&
           ret_header->length % s->alignment == 0 &&
           replay->position + ret_header->length <= replay->limit;
}

/* Returns true if `bytes` is a valid footer header for the current segment and position. */
static bool footer_at(const struct replay *replay, const uint8_t *bytes,
                      struct footer_header *ret_header)
{
    const struct segment *s = replay_segment(replay, replay->slot);
    if (footer_header_decode(bytes, &replay->identity, ret_header) != 0)
        return false;
    return ret_header->segment == s->id && ret_header->offset == replay->position &&
           ret_header->length % s->alignment == 0 &&
           replay->position + ret_header->length <= replay->limit;
}

/* --- Prescan ---------------------------------------------------------------------------------- */

/* Makes the last footer that the prescan saw (`s->seen_footer`) the segment's known last footer,
 * but only if all commits that it covers are known to be durable. */
static void confirm_seen_footer(const struct replay *replay, struct segment *s)
{
    if (s->seen_footer.length == 0 ||
        (s->seen_footer.last_sequence > replay->durable && !KHO_MUTATION(footer_trusted)))
        return;
    s->footer = s->seen_footer.offset;
    s->footer_bytes = s->seen_footer.length;
}

/* Performs one step of the prescan. Returns 0 to continue, 1 if a read is in flight, or an
 * error. */
static int prescan_step(struct replay *replay)
{
    struct commit_header header;
    struct footer_header footer;
    struct kho_id checksum;
    uint8_t *bytes;
    struct segment *s = replay_segment(replay, replay->slot);
    if (s->sealed || !s->open || (replay->step != SLOT_NEW && replay->position >= replay->limit)) {
        slot_next(replay);
        return 0;
    }

    if (replay->step == SLOT_NEW) {
        s->data_end = segment_start(s->alignment);
        range_begin(replay, s->data_end, s->size);
        replay->step = SLOT_BLOCKS;
    }

    int available = readahead_need(&replay->readahead, replay->position, s->alignment, &bytes);
    if (available != 1)
        return step_result_of_read(available);

    /* A commit's header proves that the commits up to its field `durable` were durable (R3). */
    uint64_t length = 0;
    if (header_at(replay, bytes, &header, &checksum)) {
        replay->durable = kho_max(replay->durable, header.durable);
        replay->highest_sequence = kho_max(replay->highest_sequence, header.sequence);

        /* With this, the replay of the previous segment can tell whether the log continues here. */
        if (replay->position == segment_start(s->alignment))
            s->first_commit = (struct first_commit_info){header.sequence, header.predecessor};
        length = header.length;
    } else if (footer_at(replay, bytes, &footer)) {
        /* The new footer's commits may never prove durable, so the previous footer is kept as a
         * fallback if its commits have. */
        confirm_seen_footer(replay, s);
        s->seen_footer = (struct last_footer_info){.last_sequence = footer.last,
                                                   .offset = (uint32_t)footer.offset,
                                                   .length = footer.length};
        length = footer.length;
    } else if (!all_zero(bytes, s->alignment)) {
        length = s->alignment;
    }

    /* Zeros do not end the scan, because writes complete in any order and a commit may follow. */
    if (length > 0)
        s->data_end = replay->position + length;
    s->has_data = s->has_data || length > 0;
    replay->position += length > 0 ? length : s->alignment;
    return 0;
}

/* --- Records ---------------------------------------------------------------------------------- */

static int record_load(struct replay *replay, const struct record *r, uint64_t epoch,
                       uint64_t location)
{
    struct store_state *shared = replay->shared;
    struct key_hash hash;
    uint32_t partition = state_locate(shared, r, &hash);
    struct index_entry entry = {.fingerprint = key_fingerprint(hash),
                                .version = r->version,
                                .tombstone = record_is_tombstone(r),
                                .location = location,
                                .value_bytes = r->raw_len};
    usage_count_recovered(&shared->manifest, location, r->raw_len);
    replay_footer_add_record(replay, partition, &entry, r->collection);
    return index_load_record(&replay->index_load, r->collection, partition, &entry, epoch);
}

/* Loads the records of a block that block_open() has verified. A block that cannot be decompressed,
 * or whose records do not match its header, is recorded as damage. */
static int block_load(struct replay *replay, const struct commit_header *commit,
                      const struct block_header *block, const uint8_t *body)
{
    const uint8_t *raw = body;
    uint64_t location =
        location_encode(replay->slot, block->offset, BLOCK_HEADER + block->stored_len);
    uint32_t offset = 0, count = 0;
    struct record r;
    int more = 1;
    struct segment *segment = replay_segment(replay, replay->slot);

    /* The manifest has this total only for sealed segments. */
    if (!segment->sealed)
        segment->stored += block_span(block->stored_len);
    if (replay->adding_to_footer)
        footer_builder_add_stored_bytes(&replay->shared->pending_footer,
                                        (uint32_t)block_span(block->stored_len));

    if (block->codec != KHO_CODEC_NONE) {
        if (block_unpack(replay->shared->zstd, block, body, replay->scratch) != 0)
            return replay_damage_record_block(replay, block->offset,
                                              BLOCK_HEADER + block->stored_len);
        raw = replay->scratch;
    }

    while ((more = block_next(raw, block->raw_len, &offset, &r)) == 1) {
        int error = record_load(replay, &r, commit->epoch, location);
        if (error != 0)
            return error;
        count++;
    }

    if (more < 0 || count != block->records)
        return replay_damage_record_block(replay, block->offset, BLOCK_HEADER + block->stored_len);
    return 0;
}

/* Searches for the next block header after `*offset`, in steps of 64 bytes. Returns false if there
 * is none. */
static bool block_search(const struct replay *replay, const uint8_t *bytes,
                         const struct commit_header *commit, uint32_t *offset)
{
    for (uint32_t at = *offset + BLOCK_ALIGN; at + BLOCK_HEADER <= commit->length;
         at += BLOCK_ALIGN) {
        struct block_header block;
        uint32_t next = at;
        if (commit_next_block(bytes, commit, &replay->identity, &next, &block) == 1) {
            *offset = at;
            return true;
        }
    }
    return false;
}

/* In a commit with corrupt block headers, a gap is the bytes from a corrupt header to the next
 * valid one. Returns true if the commit's block count proves that each gap holds only one block. */
static bool each_gap_is_one_block(const struct replay *replay, const uint8_t *bytes,
                                  const struct commit_header *commit)
{
    uint32_t offset = COMMIT_HEADER, good = 0, gaps = 0;
    struct block_header block;
    for (;;) {
        if (commit_next_block(bytes, commit, &replay->identity, &offset, &block) == 1)
            good++;
        else if (block_search(replay, bytes, commit, &offset))
            gaps++;
        else
            break;
    }
    return good + gaps == commit->blocks || (gaps == 0 && good + 1 == commit->blocks);
}

/* Queues the records of a commit's intact blocks for the index, and reports corrupt blocks as
 * damage. `intact` is the result of commit_check(), which does not check authentication tags. A
 * wrong tag under a matching hash is never a torn write, so it is damage even in the last
 * commit. */
static int commit_load(struct replay *replay, uint8_t *bytes, const struct commit_header *commit,
                       bool intact)
{
    uint32_t offset = COMMIT_HEADER, at, found = 0, losses = replay->new_losses;
    int error = 0;

    /* Recovery later checks that the map is not older than the log (R5). */
    replay->index_load.epoch = kho_max(replay->index_load.epoch, commit->epoch);

    while (error == 0 && found < commit->blocks) {
        struct block_header block;
        at = offset;
        if (commit_next_block(bytes, commit, &replay->identity, &offset, &block) != 1) {
            bool single = each_gap_is_one_block(replay, bytes, commit);
            bool more = block_search(replay, bytes, commit, &offset);
            uint32_t end = more ? offset : commit->length;
            /* If the gap may hold several blocks, compare its whole range with the known damage.
             * Its first block may be known as damaged, while the others are a new loss. */
            error = single ? replay_damage_record_block(replay, commit->offset + at, end - at)
                           : replay_damage_record_range(replay, commit->offset + at, end - at,
                                                        "a range of blocks");
            if (error != 0 || !more)
                return error;
            /* The gap accounts for at least one block. */
            found++;
            continue;
        }

        const uint8_t *body = bytes + at + BLOCK_HEADER;
        found++;
        if (block_open(&block, &replay->identity, bytes + at)) {
            replay_damage_clear(replay, block.offset, block_span(block.stored_len));
            error = block_load(replay, commit, &block, body);
        } else {
            intact = false;
            error =
                replay_damage_record_block(replay, block.offset, BLOCK_HEADER + block.stored_len);
        }
    }

    /* A commit that was unreadable at an earlier start may have proved intact now. */
    if (intact && replay->new_losses == losses)
        replay_damage_clear(replay, commit->offset, commit->length);
    return error;
}

/* --- Replay ----------------------------------------------------------------------------------- */

int replay_unlisted(struct replay *replay, uint64_t segment, struct kho_now now)
{
    if (replay->shared->map.bytes == NULL ||
        manifest_has_damage(&replay->shared->manifest, segment))
        return 0;
    replay->now = now;
    replay->end_unknown = true;
    return replay_damage_record_loss(replay, segment, 0, DAMAGE_TO_END,
                                     "the manifest's entry for a segment");
}

/* Ends the log at `position`. The segment is sealed after its last complete commit, and everything
 * later is ignored; the file itself is not shortened. Unless the write was clearly `torn`, the
 * shard becomes suspect: it does not vote until it is repaired. */
static int truncate_log(struct replay *replay, uint64_t position, bool torn)
{
    uint64_t marker;
    struct store_state *shared = replay->shared;
    struct segment *s = replay_segment(replay, replay->slot);
    KHO_ASSERT(replay->pass != REPLAY_PRESCAN && !s->cold && !replay->truncated);
    replay->truncated = true;
    replay->end_unknown |= !torn;

    /* Sealing keeps the dropped bytes from reappearing behind new commits (R3). */
    s->sealed = !KHO_MUTATION(unsealed_after_cut);
    s->end = position;

    /* The sequences of the dropped commits count as used, so that none is assigned again. */
    s->last_sequence = replay->highest_sequence;
    s->last_checksum = replay->predecessor;

    /* The manifest must name the last footer, so that the next start can load the segment from its
     * footers. */
    replay_footer_store_position(replay, s);
    shared->manifest_dirty = true;

    env_log(shared->env, torn ? EVENT_INFO : EVENT_WARNING,
            torn ? "segment-%016llx offset %llu: dropped a commit that was not completely written"
                 : "segment-%016llx offset %llu: the log ends with bytes that are neither a "
                   "complete commit nor clearly a torn write; the shard does not vote until 'kho "
                   "repair' clears the damage marker",
            (unsigned long long)s->id, (unsigned long long)position);
    slot_next(replay);
    return torn ? 0
                : state_mark_all_partitions(shared, &shared->map, WIRE_MARKER_SUSPECT, replay->now,
                                            &marker);
}

/* Records that the log reaches `sequence`. This also raises `highest_sequence`, because the prescan
 * may have missed the commit after a transient read error, and a sequence must never be reused. */
static void advance_sequence(struct replay *replay, uint64_t sequence)
{
    replay->expected_sequence = sequence + 1;
    replay->highest_sequence = kho_max(replay->highest_sequence, sequence);
}

static void accept_commit(struct replay *replay, const struct commit_header *header,
                          struct kho_id checksum)
{
    advance_sequence(replay, header->sequence);
    replay->predecessor = checksum;
    replay->ends_with_empty_commit = header->blocks == 0;
    replay->position += header->length;
    gap_close(replay);
}

/* Checks whether the valid commit header at the current position continues the log. Returns 1 if it
 * does, and records any corruption before it. Returns 0 if the log was truncated, or an error. */
static int check_log_continues(struct replay *replay, const struct commit_header *header)
{
    uint64_t from = replay->gap_start != NO_GAP ? replay->gap_start : replay->position;
    bool chained = header->sequence == replay->expected_sequence &&
                   kho_id_equal(&header->predecessor, &replay->predecessor);
    if (chained && replay->gap_start == NO_GAP)
        return 1;

    /* The expected commit is not known to be durable, so the log ends before it. Writes complete in
     * any order, so a later commit after untouched sectors is a plain torn write (R3). */
    if (!chained &&
        (replay->expected_sequence > replay->durable || KHO_MUTATION(corruption_truncated))) {
        bool torn = KHO_MUTATION(corruption_truncated) ||
                    (header->sequence > replay->expected_sequence && !replay->gap_has_data);
        int error = truncate_log(replay, from, torn);
        return error != 0 ? error : 0;
    }

    /* The commit follows the previous one, but there is a gap between them. Only a footer can lie
     * there, so the gap is an invalid footer. The next footer must not cover its remains. */
    if (chained) {
        if (replay->gap_has_data)
            replay_footer_abandon(replay);
        replay_damage_check_footer(replay, from);
        return 1;
    }

    /* Commits are missing before this one, so record the gap before it as damaged. If there is no
     * gap, record only this commit's header, so that its blocks do not count as damaged. */
    int error = replay_damage_record_range(
        replay, from, kho_max(replay->position - from, COMMIT_HEADER), "a commit");
    return error != 0 ? error : 1;
}

/* Verifies the commit at the current position. Then either loads it and moves past it, or ends the
 * log before it. Returns 0 to continue, 1 if a read is in flight, or an error. */
static int commit_scan(struct replay *replay, const struct commit_header *header,
                       struct kho_id checksum)
{
    struct commit_check check;
    uint8_t *bytes;
    int available = readahead_need(&replay->readahead, replay->position, header->length, &bytes);
    if (available != 1)
        return step_result_of_read(available);

    int continues = check_log_continues(replay, header);
    if (continues != 1)
        return continues;

    /* Damage ends the log only above the durable sequence. Up to that, it is corruption, and the
     * commit's intact blocks are still loaded (R3). */
    commit_check(bytes, header, &replay->identity, &check);
    if (!check.intact &&
        (header->sequence > replay->durable || KHO_MUTATION(corruption_truncated)) &&
        !KHO_MUTATION(torn_tail_accepted))
        return truncate_log(replay,
                            replay->gap_start != NO_GAP ? replay->gap_start : replay->position,
                            check.torn || KHO_MUTATION(corruption_truncated));

    if (!check.padding_valid)
        replay_damage_record_metadata(replay, header->offset,
                                      "the padding between the blocks of a commit");

    replay_footer_add_commit(replay, header, check.headers_valid && check.bad_blocks == 0);
    int error = commit_load(replay, bytes, header, check.intact);
    if (error == 0)
        accept_commit(replay, header, checksum);
    return error;
}

/* Processes a footer between two commits or after the last one. A corrupt footer loses no record,
 * because the blocks hold the same information. */
static int footer_scan(struct replay *replay, const struct footer_header *header)
{
    struct footer footer;
    uint8_t *bytes;
    int available = readahead_need(&replay->readahead, replay->position, header->length, &bytes);
    if (available != 1)
        return step_result_of_read(available);

    int error = footer_open(bytes, header, &replay->identity, &footer);
    bool follows = replay->gap_start == NO_GAP && header->last + 1 == replay->expected_sequence &&
                   kho_id_equal(&header->predecessor, &replay->predecessor);

    /* A torn write cannot cause KHO_EDAMAGED, which is a wrong tag under a matching hash. */
    if (error == KHO_EDAMAGED)
        replay_damage_record_metadata(replay, replay->position, "a footer");
    if (error != 0)
        replay_damage_skip_footer(replay, replay->position);

    /* The next footer lists this one only if it is valid and directly follows its last commit. In
     * either case, the next footer covers only later commits. */
    if (error == 0 && follows)
        replay_footer_register(replay, header);
    else
        footer_builder_abandon_range(replay_footer_pending(replay));

    /* A footer after a gap covers missing commits, so the log must not append here. */
    replay->gap_has_footer |= replay->gap_start != NO_GAP;
    replay->position += header->length;
    return 0;
}

/* Returns true if the next segment starts with the expected commit. Any remaining bytes in this
 * segment are then not a commit, but its last footer, which a power cut may have left
 * incomplete. */
static bool next_segment_continues(const struct replay *replay)
{
    uint32_t slot = log_slot_from(replay, replay->slot + 1);
    if (slot == slot_count(replay))
        return false;
    const struct segment *next = replay_segment(replay, slot);
    return next->open && !next->sealed &&
           next->first_commit.sequence == replay->expected_sequence &&
           kho_id_equal(&next->first_commit.predecessor, &replay->predecessor);
}

/* Finishes a segment whose commits have been replayed. */
static int segment_end(struct replay *replay)
{
    struct segment *s = replay_segment(replay, replay->slot);
    uint64_t end = replay->gap_start != NO_GAP ? replay->gap_start : replay->limit;
    /* If there are stray bytes after the last commit, the log must not append to this segment. */
    bool stray_bytes =
        replay->gap_start != NO_GAP && (replay->gap_has_data || replay->gap_has_footer);
    int error = 0;

    if (s->sealed) {
        /* If the unrecognised bytes begin at the last footer, no commit is lost. */
        if (end < replay->limit && end == s->footer)
            replay_damage_skip_footer(replay, end);
        else if (end < replay->limit)
            error = replay_damage_record_range(replay, end, replay->limit - end,
                                               "the end of a segment");

        /* The manifest also accounts for lost commits and for reclaimed segments that followed. */
        replay->expected_sequence = s->last_sequence + 1;
        replay->predecessor = s->last_checksum;
    } else if (stray_bytes && replay->expected_sequence > replay->durable &&
               !next_segment_continues(replay)) {
        /* No durable commit is missing, so the log ends here. It was plainly torn if only zeros and
         * a footer follow (R3). */
        return truncate_log(replay, end, !replay->gap_has_data);
    } else {
        s->end = end;
        s->last_sequence = replay->expected_sequence - 1;
        s->last_checksum = replay->predecessor;

        /* If the log goes on in the next segment, the stray bytes are only an invalid footer. */
        if (stray_bytes && next_segment_continues(replay)) {
            replay_damage_skip_footer(replay, end);
            s->sealed = true;
            replay->shared->manifest_dirty = true;
        }
        replay_footer_store_position(replay, s);

        /* Otherwise they are in the place of a commit that is known to be durable (R3). */
        if (stray_bytes && !s->sealed) {
            error =
                replay_damage_record_range(replay, end, replay->limit - end, "the end of the log");
            replay->end_unknown = true;
            s->sealed = true;
        }
    }

    slot_next(replay);
    return error;
}

/* Handles a segment whose file is missing or belongs to another shard. */
static int segment_missing(struct replay *replay)
{
    struct segment *s = replay_segment(replay, replay->slot);
    int error = replay_damage_record_range(replay, 0, DAMAGE_TO_END, "a whole segment file");

    /* The manifest says where a sealed segment has ended, so the replay continues from there. The
     * end of an unsealed one is unknown, so it is sealed as empty. */
    if (s->sealed) {
        replay->expected_sequence = s->last_sequence + 1;
        replay->predecessor = s->last_checksum;
    } else {
        replay->segment_missing = true;
        s->sealed = true;
        s->end = segment_start(s->alignment);
        s->footer = s->footer_bytes = 0;
        s->last_sequence = replay->expected_sequence - 1;
        s->last_checksum = replay->predecessor;
        replay->shared->manifest_dirty = true;
    }

    slot_next(replay);
    return error;
}

/* Starts reading blocks from `position` up to the next range that a valid footer covers, or up to
 * the end. */
static void blocks_begin(struct replay *replay, uint64_t position)
{
    const struct footer_load *footer_load = &replay->footer_load;
    while (replay->range < footer_load->range_count && !footer_load->ranges[replay->range].loaded)
        replay->range++;
    range_begin(replay, position,
                replay->range < footer_load->range_count ? footer_load->ranges[replay->range].from
                                                         : replay->end);
}

static int footers_begin(struct replay *replay)
{
    struct segment *s = replay_segment(replay, replay->slot);

    /* The prescan has ended, so the durable sequence is final, and may now cover the last
     * footer. */
    if (!s->sealed)
        confirm_seen_footer(replay, s);
    replay->end = s->sealed ? s->end : s->data_end;
    replay->step = SLOT_FOOTERS;

    int error = index_load_segment(&replay->index_load, s);
    /* If the file was missing at an earlier start, all of it was recorded as damaged, and so all
     * footer entries would count as damaged. Read the blocks instead, because intact blocks clear
     * the recorded damage. */
    bool was_missing = error == 0 && index_load_damaged_up_to(&replay->index_load, replay->end);
    /* If the segment was unsealed when it went missing, its end is unknown and nothing in it is
     * read. Keep it until a repair has run. */
    s->partly_unread |= was_missing && s->end <= segment_start(s->alignment);

    footer_load_start(&replay->footer_load, replay->slot, s->footer,
                      was_missing ? 0 : s->footer_bytes, replay->end);
    return error;
}

/* Checks the segment's header, and then starts loading its footers. New damage in the header makes
 * the shard suspect. If the header has another identity or segment id, the file is marked as
 * foreign, and the next step treats it as missing. */
static int segment_begin(struct replay *replay)
{
    struct segment_header header;
    struct store_state *shared = replay->shared;
    struct segment *s = replay_segment(replay, replay->slot);
    uint8_t *bytes;
    if (replay->step == SLOT_NEW)
        range_begin(replay, 0, SEGMENT_HEADER);
    replay->step = SLOT_HEADER;
    int available = readahead_need(&replay->readahead, 0, SEGMENT_HEADER, &bytes);
    if (available != 1)
        return step_result_of_read(available);

    int error = segment_header_decode(bytes, &replay->identity, &header);
    if (error == KHO_ECLUSTER || error == KHO_EINCARNATION || error == KHO_ESHARD ||
        (error == 0 && header.segment != s->id)) {
        env_log(shared->env, EVENT_ERROR,
                "segment-%016llx belongs to another data directory or shard; restore the correct "
                "file, or run 'kho repair'",
                (unsigned long long)s->id);
        s->open = false;
        s->foreign = true;
        return 0;
    }

    if (error != 0)
        replay_damage_record_metadata(replay, 0, "the segment header");
    if (error != 0 && !s->sealed) { /* it may have lost commits, so stop appending to it */
        s->has_data = true;
        replay->end_unknown = true;
    }

    return footers_begin(replay);
}

/* Continues loading the segment's footers. Then starts reading the blocks that they do not
 * cover. */
static int footers_step(struct replay *replay)
{
    int state = footer_load_run(&replay->footer_load);
    if (state != 0)
        return state;
    replay->step = SLOT_BLOCKS;
    replay->range = 0;
    blocks_begin(replay, segment_start(replay_segment(replay, replay->slot)->alignment));
    return 0;
}

/* Finishes the blocks before a range that a valid footer covers, and continues after that
 * footer. */
static int blocks_end(struct replay *replay)
{
    const struct footer_range *m = &replay->footer_load.ranges[replay->range++];
    uint64_t from = replay->gap_start != NO_GAP ? replay->gap_start : replay->position;
    int error = 0;

    /* If no commit is missing before the footer's range, a gap can only be an invalid footer. */
    if (replay->expected_sequence < m->first)
        error = replay_damage_record_range(
            replay, from, kho_max(replay->limit - from, COMMIT_HEADER), "a commit");
    else if (replay->gap_start != NO_GAP)
        replay_damage_skip_footer(replay, from);

    /* The segment's next footer must list this one. It covers only later commits, so the pending
     * entries are dropped. */
    struct footer_ref ref = {.offset = (uint32_t)m->offset,
                             .length = (uint32_t)(m->end - m->offset),
                             .from = (uint32_t)m->from,
                             .entries = m->entries};
    footer_builder_abandon_range(replay_footer_pending(replay));
    footer_builder_add_ref(replay_footer_pending(replay), &ref);

    advance_sequence(replay, m->last);
    replay->predecessor = m->predecessor;

    /* A footer does not say whether its last commit was empty, so assume that it was not. */
    replay->ends_with_empty_commit = false;
    blocks_begin(replay, m->end);
    return error;
}

/* Handles a segment that comes after the point where the log was truncated. If it was written to,
 * it is sealed as empty. If it is untouched, it stays available to the log. If its file is missing,
 * it may have been written to, so that counts as data loss (R2). */
static int segment_skip(struct replay *replay)
{
    struct segment *s = replay_segment(replay, replay->slot);
    int error =
        s->open ? 0 : replay_damage_record_range(replay, 0, DAMAGE_TO_END, "a whole segment file");
    if (!s->sealed) {
        replay->segment_missing |= !s->open;
        s->sealed = s->has_data || !s->open;
        s->end = segment_start(s->alignment);
        s->footer = s->footer_bytes = 0;
        s->last_sequence = replay->highest_sequence;
        s->last_checksum = replay->predecessor;
    }
    slot_next(replay);
    return error;
}

static int replay_step(struct replay *replay)
{
    struct commit_header header;
    struct footer_header footer;
    struct kho_id checksum;
    uint8_t *bytes;
    const struct segment *s = replay_segment(replay, replay->slot);

    if (s->cold != (replay->pass == REPLAY_COLD)) {
        slot_next(replay);
        return 0;
    }

    /* All of a cold segment is durable, so nothing in it can be a torn write (R3). */
    if (s->cold && replay->step == SLOT_NEW) {
        replay->durable = MONOTONIC_MAX;
        replay->expected_sequence = 1;
        replay->predecessor = (struct kho_id){{0}};
    }

    if (replay->truncated)
        return segment_skip(replay);
    if (!s->open)
        return segment_missing(replay);

    /* This includes SLOT_NEW, in which the header's read has not started yet. */
    if (replay->step <= SLOT_HEADER)
        return segment_begin(replay);
    if (replay->step == SLOT_FOOTERS)
        return footers_step(replay);

    /* The blocks end either where the range of a valid footer begins, or at the segment's end. */
    if (replay->position >= replay->limit)
        return replay->range < replay->footer_load.range_count ? blocks_end(replay)
                                                               : segment_end(replay);

    int available = readahead_need(&replay->readahead, replay->position, s->alignment, &bytes);
    if (available != 1)
        return step_result_of_read(available);

    /* A commit with a sequence that has already been passed is stale, and joins the gap. */
    if (header_at(replay, bytes, &header, &checksum) &&
        header.sequence >= replay->expected_sequence)
        return commit_scan(replay, &header, checksum);
    if (footer_at(replay, bytes, &footer))
        return footer_scan(replay, &footer);

    /* These bytes join a gap. What follows the gap decides whether it is damage. */
    if (replay->gap_start == NO_GAP)
        replay->gap_start = replay->position;
    replay->gap_has_data = replay->gap_has_data || !all_zero(bytes, s->alignment);
    replay->position += s->alignment;
    return 0;
}

/* Returns the last segment of the log that was ever written to. Returns the first one if all are
 * unused, or NULL if the log has no segments. */
static struct segment *last_written_segment(const struct replay *replay)
{
    struct segment *last = NULL;
    for (uint32_t slot = log_slot_from(replay, 0); slot < slot_count(replay);
         slot = log_slot_from(replay, slot + 1)) {
        struct segment *s = replay_segment(replay, slot);
        if (last == NULL || s->has_data || s->sealed)
            last = s;
    }
    return last;
}

/* Makes the shard suspect after damage to bytes that hold no record. */
static int mark_if_suspect(struct replay *replay)
{
    uint64_t marker;

    /* A new loss has already given all partitions a stricter marker. */
    if (!replay->suspect || replay->new_losses > 0 || KHO_MUTATION(damaged_metadata_votes))
        return 0;
    return state_mark_all_partitions(replay->shared, &replay->shared->map, WIRE_MARKER_SUSPECT,
                                     replay->now, &marker);
}

/* Completes the replay. Commits that were known to be durable but were not found are recorded as
 * lost. If the last written segment is sealed, its `last_sequence` is raised to the highest
 * sequence ever seen, so that none is reused. */
static int replay_finish(struct replay *replay)
{
    struct store_state *shared = replay->shared;
    struct segment *s = last_written_segment(replay);
    int error = 0;
    if (s == NULL)
        return mark_if_suspect(replay);

    if (shared->manifest.checkpoint_damaged) {
        env_log(shared->env, EVENT_WARNING,
                "the checkpoint in the file 'manifest' is damaged, so the end of the log cannot "
                "be verified; the shard does not vote until 'kho repair' has run");
        replay->suspect = replay->end_unknown = true;
    }

    /* The log ends below the durable sequence. Treat that as a new loss even if the manifest
     * already lists this range: the missing commits may have been in a later segment that now looks
     * unused. */
    if (!replay->truncated && replay->expected_sequence <= replay->durable) {
        s->partly_unread = true;
        error = replay_damage_record_loss(replay, s->id, s->end, DAMAGE_TO_END - s->end,
                                          "the end of the log");
        replay->end_unknown = true;
    }

    if (error == 0)
        error = mark_if_suspect(replay);

    /* New commits must not overwrite the place where the lost ones may be (R3). */
    s->sealed |= replay->end_unknown;

    /* The end of the log is unknown, so jump to a sequence that it cannot have reached. Otherwise,
     * clients that saw a higher sequence would reject the node once its damage marker is
     * cleared. */
    if (replay->segment_missing || replay->end_unknown)
        replay->highest_sequence += 1ull << 32;

    /* After that jump, no segment that has data can continue its chain of commits. */
    if (replay->segment_missing) {
        for (uint32_t i = 0; i < slot_count(replay); i++)
            replay_segment(replay, i)->sealed |= replay_segment(replay, i)->has_data;
    }

    if (s->sealed && s->last_sequence < replay->highest_sequence) {
        s->last_sequence = replay->highest_sequence;
        replay->shared->manifest_dirty = true;
    }
    return error;
}

/* Ends a pass, and begins the next one. Returns 0 or a fatal error. */
static int pass_next(struct replay *replay)
{
    replay->step = SLOT_NEW;
    switch (++replay->pass) {
    case REPLAY_SEALED:
        /* The prescan has found what was durable, so the replay can now tell torn writes from
         * corruption (R3). The log's chain of commits continues from `base`, the end of the
         * reclaimed segments before it. */
        replay->slot = 0;
        replay->expected_sequence = replay->shared->manifest.base + 1;
        replay->predecessor = replay->shared->manifest.base_checksum;
        return 0;
    case REPLAY_COLD:
        replay->log = (struct replay_bookmark){.slot = replay->slot,
                                               .durable = replay->durable,
                                               .highest_sequence = replay->highest_sequence,
                                               .expected_sequence = replay->expected_sequence,
                                               .predecessor = replay->predecessor};
        replay->slot = 0;
        return 0;
    case REPLAY_TAIL:
        replay->slot = replay->log.slot;
        replay->durable = replay->log.durable;
        replay->highest_sequence = replay->log.highest_sequence;
        replay->expected_sequence = replay->log.expected_sequence;
        replay->predecessor = replay->log.predecessor;
        return 0;
    default:
        return replay_finish(replay);
    }
}

static bool pass_has_ended(const struct replay *replay)
{
    return replay->slot == slot_count(replay) ||
           (replay->pass == REPLAY_SEALED && !replay_segment(replay, replay->slot)->sealed);
}

int replay_run(struct replay *replay, struct kho_now now)
{
    replay->now = now;
    while (replay->pass != REPLAY_FINISHED) {
        int state;
        if (pass_has_ended(replay))
            state = pass_next(replay);
        else
            state = replay->pass == REPLAY_PRESCAN ? prescan_step(replay) : replay_step(replay);
        if (state != 0)
            return state;
    }

    /* No footer read can be in flight, because the replay of each segment waits for them. */
    KHO_ASSERT(footer_load_idle(&replay->footer_load));

    /* Reads ahead may still be in flight, and their buffers are freed when recovery ends. */
    return readahead_idle(&replay->readahead) ? 0 : 1;
}
