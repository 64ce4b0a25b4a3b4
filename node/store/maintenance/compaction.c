/* compact.c: chooses a segment, copies what is wanted in it, and has it retired (compact.h).
 *
 * It can be stopped at any point by want of room (in flight, in memory, on the disk): the block
 * under way is then taken up again where it was left. */
#include "node/store/maintenance/compaction.h"

#include "node/store/read/liveness.h"
#include "node/store/state/damage.h"
#include "node/store/state/usage.h"

enum phase { PHASE_IDLE, PHASE_COPY, PHASE_FLUSH, PHASE_LAND, PHASE_SETTLE };

static const uint64_t LOOK_NS = 1000000000ull;
static const uint64_t RETRY_NS = 10000000ull;
static const uint64_t BURST_NS = 10000000ull;
static const uint64_t LACK_NS = 1000000000ull;   /* so long it waits for memory, */
static const uint64_t LATER_NS = 60000000000ull; /* and then leaves the segment for so long */
enum {
    SHORT_DEAD_PERCENT = 12, /* with the disk short, a segment is worth its copying from there on */
    URGENT_PERCENT = 15,     /* so much above the share that starts it */
    LEISURE_ASKED = 5000,    /* records a second: nothing is done at leisure */
    CALM_ASKED = 100,        /* below that, at the whole pace, */
    CALM_FACTOR = 4,         /* and at so much less above: services feel each slice */
    EASED_FACTOR = 16,       /* the least pace beside services is so much less than the whole */
    KEEP_UP_FACTOR = 4, /* over what just gives back their writes: walking, packing, a margin */
    PACKING_FACTOR = 2, /* a byte that is packed counts as so many that are walked */
    COMMIT_SECTORS = 4, /* of a commit of copies, at least */
    SMALL_BYTES = 2048, /* as stored: of records that share their blocks with others */
    FOOTER_BYTES = 24   /* what a record takes of footers, at most */
};

#define OUT_COPIES_BYTES (COMPACT_COPIES * sizeof(struct log_copy))
#define MEMORY_BYTES     (COMPACT_OUTS * (OUT_COPIES_BYTES + BLOCK_RAW_MAX) + BLOCK_RAW_MAX)

/* --- Life ------------------------------------------------------------------------------------- */

void compact_init(struct compact *compact, struct depot *depot, struct log *log,
                  struct reader *reader)
{
    *compact = (struct compact){.depot = depot, .log = log};
    retire_init(&compact->retire, depot, reader);
    walk_init(&compact->walk, depot);
}

static void memory_release(struct compact *compact)
{
    world_release(compact->depot->world, compact->memory, MEMORY_BYTES);
    compact->memory = NULL;
    regroup_fini(&compact->regroup);
}

void compact_fini(struct compact *compact)
{
    if (compact->depot == NULL)
        return;
    walk_fini(&compact->walk);
    memory_release(compact);
    compact->depot = NULL;
}

static bool memory_take(struct compact *compact)
{
    uint8_t *at = world_allocate(compact->depot->world, MEMORY_BYTES, 64);
    if (at == NULL)
        return false;
    compact->memory = at;
    for (uint32_t i = 0; i < COMPACT_OUTS; i++, at += OUT_COPIES_BYTES)
        compact->outs[i] = (struct compact_out){.copies = (struct log_copy *)(void *)at};
    for (uint32_t i = 0; i < COMPACT_OUTS; i++, at += BLOCK_RAW_MAX)
        compact->outs[i].raw = at;
    compact->scratch = at;
    struct shard_world *world = compact->depot->world;
    uint32_t partitions = compact->depot->manifest.partitions;
    cache_make_room(compact->retire.reader->cache, regroup_memory(world, partitions));
    regroup_init(&compact->regroup, world, partitions);
    return true;
}

uint64_t compact_memory(void)
{
    return MEMORY_BYTES + WINDOW_READ;
}

/* --- Choosing --------------------------------------------------------------------------------- */

void compact_dead(const struct compact *compact, uint64_t *ret_dead, uint64_t *ret_total)
{
    const struct manifest *manifest = &compact->depot->manifest;
    const struct segment *s;
    *ret_dead = *ret_total = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed)
            continue;
        *ret_dead += live_dead_bytes(s);
        *ret_total += s->size;
    }
}

static bool copies_mostly(const struct segment *s)
{
    return s->copied >= s->stored / 2;
}

/* The part of a segment that a rewrite could make smaller. Where compaction wrote it, room at its
 * end that the next commit may have been too large for would be left again. */
static uint64_t at_stake(const struct segment *s)
{
    bool filled = s->size - s->end <= kho_min(s->size / 2, 2 * (uint64_t)COMMIT_BYTES_MAX);
    return copies_mostly(s) && filled ? s->end : s->size;
}

/* What the disk would get back of that. Of a segment that compaction wrote, most of what counts as
 * dead may be footers, which the copies would have, too. That is no gain: else it would write all
 * records again and again where they are small, or the disk is short. */
static uint64_t gain(const struct segment *s)
{
    if (!copies_mostly(s))
        return live_dead_bytes(s);
    uint64_t again = live_bytes(s) + s->live_records * FOOTER_BYTES;
    return at_stake(s) - kho_min(again, at_stake(s));
}

/* What a start couldn't read may be whole: a disk that was away for a moment, a file that wasn't
 * copied yet. The index doesn't name what is in it, but it isn't given back before a repair has
 * closed the episodes, unless the disk is short. */
static bool kept(const struct depot *depot, const struct segment *segment)
{
    return segment->unread && depot->manifest.hiding > 0 && !depot_short(depot);
}

/* Nothing is wanted there. What a read found broken may be whole after all: that is looked for. */
static bool empty_for_good(const struct depot *depot, const struct segment *s)
{
    bool readable = s->open && !s->foreign;
    return s->live_records == 0 && !(readable && manifest_has_damage(&depot->manifest, s->id));
}

/* Of what it can work on now: else it would rewrite whole segments for the dead bytes of others. */
static double dead_percent(const struct compact *compact, struct kho_now now)
{
    const struct manifest *manifest = &compact->depot->manifest;
    const struct segment *s;
    uint64_t dead = 0, total = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed || now.mono_ns < s->later_ns || kept(compact->depot, s))
            continue;
        dead += gain(s);
        total += at_stake(s);
    }
    return total > 0 ? (double)dead * 100 / (double)total : 0;
}

/* The disk is short, or far more of it is dead than what starts compaction. */
static bool urgent(const struct compact *compact, struct kho_now now)
{
    const struct depot *depot = compact->depot;
    return depot_short(depot) ||
           dead_percent(compact, now) >= depot->options.compact_dead_percent + URGENT_PERCENT;
}

/* A segment that gives its room back without needing any: first of all one in which nothing is
 * wanted for good. */
static uint32_t choose_empty(const struct compact *compact, struct kho_now now)
{
    const struct depot *depot = compact->depot;
    const struct segment *s;
    uint32_t found = MANIFEST_NO_SLOT;
    for (uint32_t i = depot->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&depot->manifest, i);
        if (!s->sealed || s->stays || kept(depot, s) || s->live_records > 0)
            continue;
        if (empty_for_good(depot, s))
            return i;
        if (found == MANIFEST_NO_SLOT && now.mono_ns >= s->later_ns)
            found = i;
    }
    return found;
}

/* The sealed segment with the most dead bytes, if it is time; MANIFEST_NO_SLOT: none. */
static uint32_t choose(const struct compact *compact, struct kho_now now)
{
    const struct depot *depot = compact->depot;
    const struct manifest *manifest = &depot->manifest;
    const struct segment *s;
    uint32_t best = choose_empty(compact, now);
    uint64_t best_dead = 0;
    if (best != MANIFEST_NO_SLOT)
        return best;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (!s->sealed || s->stays || kept(depot, s))
            continue;
        if (now.mono_ns < s->later_ns)
            continue;
        if (segment_goes(s) && s->open)
            return i;
        if (s->open && gain(s) > best_dead) {
            best = i;
            best_dead = gain(s);
        }
    }
    if (best == MANIFEST_NO_SLOT)
        return best;
    if (dead_percent(compact, now) >= depot->options.compact_dead_percent)
        return best;
    uint64_t worth = manifest_segment(manifest, best)->size / 100 * SHORT_DEAD_PERCENT;
    return depot_short(depot) && best_dead >= worth ? best : MANIFEST_NO_SLOT;
}

/* Records that share their blocks with others, and mostly lie as they were written. */
static bool as_written(const struct segment *s)
{
    return s->sealed && !s->stays && s->open && s->live_records > 0 && !copies_mostly(s) &&
           live_bytes(s) / s->live_records < SMALL_BYTES;
}

uint64_t compact_as_written(const struct compact *compact)
{
    const struct manifest *manifest = &compact->depot->manifest;
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        bytes += as_written(s) ? live_bytes(s) : 0;
    }
    return bytes;
}

/* The oldest segment to be regrouped, if there is the time and room for it. */
static uint32_t choose_at_leisure(const struct compact *compact, struct kho_now now)
{
    const struct manifest *manifest = &compact->depot->manifest;
    if (compact->busy || depot_short(compact->depot) || compact->depot->options.regroup_rate == 0)
        return MANIFEST_NO_SLOT;
    uint32_t i = manifest->oldest;
    while (i != MANIFEST_NO_SLOT && (!as_written(manifest_segment(manifest, i)) ||
                                     kept(compact->depot, manifest_segment(manifest, i)) ||
                                     now.mono_ns < manifest_segment(manifest, i)->later_ns))
        i = manifest_segment(manifest, i)->newer;
    return i;
}

/* How much services asked for since the last look. */
static void look_at_services(struct compact *compact, struct kho_now now)
{
    uint64_t asked =
        compact->log->records_taken + compact->retire.reader->reads + compact->depot->scanned;
    double seconds = (double)(now.mono_ns - compact->looked_ns) / 1e9;
    double rate = (double)(asked - compact->asked) / seconds;
    compact->busy = rate > LEISURE_ASKED;
    compact->calm = rate < CALM_ASKED;
    compact->write_rate =
        (uint64_t)((double)(compact->log->bytes_taken - compact->taken) / seconds);
    compact->asked = asked;
    compact->taken = compact->log->bytes_taken;
    compact->looked_ns = now.mono_ns;
}

static void begin(struct compact *compact, struct kho_now now)
{
    uint32_t victim = choose(compact, now);
    compact->leisure = victim == MANIFEST_NO_SLOT;
    compact->urgent = !compact->leisure && urgent(compact, now);
    if (compact->leisure)
        victim = choose_at_leisure(compact, now);
    compact->look_ns = now.mono_ns + LOOK_NS;
    compact->newest = compact->depot->manifest.newest;
    bool begins = victim != MANIFEST_NO_SLOT && (compact->memory != NULL || memory_take(compact));
    /* At leisure it is all about the order of partitions, which takes memory to sort. */
    if (!begins || (compact->leisure && compact->regroup.memory == NULL)) {
        if (compact->memory != NULL)
            memory_release(compact);
        return;
    }
    compact->victim = victim;
    compact->starved = false;
    manifest_segment(&compact->depot->manifest, victim)->later_ns = 0;
    compact->depot->rewriting = ++compact->begun;
    compact->resume = 0;
    compact->sequence = 0;
    compact->lacks_ns = 0;
    compact->phase = PHASE_SETTLE;
    if (empty_for_good(compact->depot, manifest_segment(&compact->depot->manifest, victim)))
        return;
    walk_open(&compact->walk, victim);
    compact->phase = PHASE_COPY;
}

/* --- Copying ---------------------------------------------------------------------------------- */

static bool welcome(const struct compact *compact)
{
    return compact->urgent ||
           (log_copies_welcome(compact->log) && !(compact->leisure && compact->busy));
}

static void memory_lacks(struct compact *compact, struct kho_now now)
{
    compact->next_ns = now.mono_ns + RETRY_NS;
    if (compact->lacks_ns == 0)
        compact->lacks_ns = now.mono_ns;
}

/* Hands a block over to the log. False: later. */
static bool hand_over(struct compact *compact, uint32_t collection, const uint8_t *raw,
                      uint32_t raw_len, const struct log_copy *copies, uint32_t count,
                      struct kho_now now)
{
    if (!welcome(compact))
        return false;
    int error =
        log_copy(compact->log, collection, raw, raw_len, copies, count, now, &compact->sequence);
    compact->starved = error == KHO_ENOSPACE;
    if (error == 0)
        compact->bytes_out += raw_len;
    else
        compact->next_ns = now.mono_ns + RETRY_NS;
    if (error == KHO_EFULL)
        memory_lacks(compact, now);
    else
        compact->lacks_ns = 0;
    return error == 0;
}

static bool out_flush(struct compact *compact, struct compact_out *out, struct kho_now now)
{
    if (out->count > 0 &&
        !hand_over(compact, out->collection, out->raw, out->used, out->copies, out->count, now))
        return false;
    out->used = 0;
    out->count = 0;
    return true;
}

/* The block that is filled with records of a collection, with room for `size` bytes more. NULL:
 * what is in the way can't be handed over now. */
static struct compact_out *out_for(struct compact *compact, uint32_t collection, uint32_t size,
                                   struct kho_now now)
{
    struct compact_out *fullest = &compact->outs[0], *empty = NULL;
    for (uint32_t i = 0; i < COMPACT_OUTS; i++) {
        struct compact_out *out = &compact->outs[i];
        if (out->count == 0) {
            empty = out;
        } else if (out->collection == collection) {
            if (out->used + size <= BLOCK_RAW_MAX)
                return out;
            return out_flush(compact, out, now) ? out : NULL;
        } else if (out->used > fullest->used) {
            fullest = out;
        }
    }
    if (empty == NULL && !out_flush(compact, fullest, now))
        return NULL;
    struct compact_out *out = empty != NULL ? empty : fullest;
    out->collection = collection;
    return out;
}

/* True if the index names the record at this very place, or its version without a value. */
static bool wanted(const struct compact *compact, const struct resident *found,
                   const struct block_head *head)
{
    return found->named &&
           (found->copy.from == PLACE_UNKNOWN || resident_at(found, compact->victim, head->offset));
}

/* Packs a record with its like. False: no room now. */
static bool pack(struct compact *compact, uint32_t collection, const uint8_t *bytes, uint32_t size,
                 const struct log_copy *copy, struct kho_now now)
{
    struct compact_out *out = out_for(compact, collection, size, now);
    if (out == NULL)
        return false;
    KHO_ASSERT(out->count < COMPACT_COPIES);
    out->copies[out->count++] = *copy;
    memcpy(out->raw + out->used, bytes, size);
    out->used += size;
    return true;
}

/* A large record goes as it is, others are gathered, or packed at once where there is no memory for
 * that. False: no room now. */
static bool found_copy(struct compact *compact, const struct resident *found, const uint8_t *raw,
                       const struct block_head *head, struct kho_now now)
{
    uint32_t collection = found->record.collection;
    uint32_t size = (uint32_t)record_size(&found->record);
    const uint8_t *bytes = raw + found->end - size;
    if (head->raw_len > BLOCK_RAW_MAX)
        return hand_over(compact, collection, raw, head->raw_len, &found->copy, 1, now);
    if (compact->regroup.memory == NULL)
        return pack(compact, collection, bytes, size, &found->copy, now);
    compact->emptying = !regroup_add(&compact->regroup, collection, bytes, size, &found->copy);
    return !compact->emptying;
}

/* Copies what is wanted in a block, from `resume` on. False: no room now. */
static bool block_copy(struct compact *compact, const struct walk_block *block, struct kho_now now)
{
    const struct block_head *head = &block->head;
    const uint8_t *raw = block->body;
    struct resident found[RESIDENTS_MAX];
    uint32_t count;
    if (!block->whole)
        return true;
    if (head->codec != KHO_CODEC_NONE) {
        if (block_unpack(head, block->body, compact->scratch) != 0)
            return true;
        raw = compact->scratch;
    }
    while ((count = residents_read(compact->depot, raw, head->raw_len, compact->resume, found)) >
           0) {
        residents_look(compact->depot, found, count);
        for (uint32_t i = 0; i < count; compact->resume = found[i++].end)
            if (wanted(compact, &found[i], head) && !found_copy(compact, &found[i], raw, head, now))
                return false;
    }
    compact->resume = 0;
    return true;
}

/* Bytes of sources a second. Services feel each slice, so beside them it does what their writes
 * call for, and no more. */
static uint64_t rate(const struct compact *compact)
{
    const struct shard_options *options = &compact->depot->options;
    if (compact->leisure)
        return options->regroup_rate / (compact->calm ? 1 : CALM_FACTOR);
    if (compact->calm || depot_short(compact->depot))
        return options->compact_rate;
    uint64_t needed =
        compact->write_rate * KEEP_UP_FACTOR * 100 / kho_max(options->compact_dead_percent, 1);
    return kho_min(kho_max(needed, options->compact_rate / EASED_FACTOR), options->compact_rate);
}

/* It goes slower than it may, for the sake of services. */
static bool eased(const struct compact *compact)
{
    return compact->leisure ? !compact->calm : rate(compact) < compact->depot->options.compact_rate;
}

static bool unpaced(const struct compact *compact)
{
    bool outrun = compact->write_rate > compact->depot->options.compact_rate / 2;
    return compact->urgent && (outrun || depot_short(compact->depot));
}

static void pace(struct compact *compact, double bytes, struct kho_now now)
{
    if (unpaced(compact))
        return;
    uint64_t from = kho_max(compact->next_ns, now.mono_ns - kho_min(now.mono_ns, BURST_NS));
    compact->next_ns = from + (uint64_t)(bytes * 1e9 / (double)kho_max(rate(compact), 1));
}

/* How much a turn is to walk or pack. A busy shard has too few turns for small slices, and
 * without memory to gather in, each would be a commit. */
static uint64_t slice(const struct compact *compact)
{
    bool small = eased(compact) && !compact->busy && compact->regroup.memory != NULL;
    return small ? EASED_SLICE : COMPACT_SLICE;
}

/* A turn has packed its slice, and enough for a commit that isn't mostly padding: that is dead from
 * birth, and would have the copies copied again. */
static bool packed_enough(const struct compact *compact, uint32_t packed)
{
    const struct commit *commit = compact->log->gather;
    if (packed >= COMPACT_SLICE)
        return true;
    return packed >= slice(compact) && commit != NULL &&
           commit->used >= COMMIT_SECTORS * compact->depot->options.alignment;
}

/* What it counts for, in bytes of the source, to pack so many of the `used` bytes that are
 * gathered: their share of it, or a quarter of that where space is wanted soon. Eased it is more,
 * since services feel compression and commits more than the walk; dead bytes have no part in those.
 */
static double packing_cost(const struct compact *compact, uint32_t packed, uint32_t used)
{
    double share = (double)compact->gathered * packed / used;
    if (eased(compact))
        return (share < packed ? share : packed) * PACKING_FACTOR;
    return compact->leisure ? share : share / 4;
}

/* Packs what is gathered, a slice a turn. True: all of it. */
static bool empty(struct compact *compact, struct kho_now now)
{
    struct regroup *regroup = &compact->regroup;
    const struct regroup_item *item;
    const uint8_t *bytes;
    uint32_t packed = 0, used = regroup->used;
    while ((item = regroup_first(regroup, &bytes)) != NULL && !packed_enough(compact, packed) &&
           pack(compact, item->collection, bytes, item->size, &item->copy, now)) {
        packed += item->size;
        regroup_pass(regroup);
    }
    if (packed > 0)
        pace(compact, packing_cost(compact, packed, used), now);
    compact->emptying = item != NULL;
    if (item == NULL)
        compact->gathered = 0;
    return item == NULL;
}

/* What has no commit yet is dropped: the segment has it still. */
static void forget(struct compact *compact)
{
    const uint8_t *bytes;
    while (regroup_first(&compact->regroup, &bytes) != NULL)
        regroup_pass(&compact->regroup);
    for (uint32_t i = 0; i < COMPACT_OUTS; i++)
        compact->outs[i].used = compact->outs[i].count = 0;
}

void compact_restart(struct compact *compact)
{
    if (compact->phase != PHASE_COPY && compact->phase != PHASE_FLUSH)
        return;
    forget(compact);
    /* A read may be under way: once it has ended, copy() begins again. */
    compact->walk.failed = true;
    compact->phase = PHASE_COPY;
}

/* Other segments go first, unless nothing more is wanted in this one: then it goes now. What is on
 * its way lands before. */
static void leave(struct compact *compact, uint64_t until_ns)
{
    struct segment *segment = manifest_segment(&compact->depot->manifest, compact->victim);
    segment->later_ns = empty_for_good(compact->depot, segment) ? 0 : until_ns;
    forget(compact);
    walk_close(&compact->walk);
    compact->phase = PHASE_LAND;
}

/* There is no memory for a large value, and may not be for long. */
static void leave_for_memory(struct compact *compact, struct kho_now now)
{
    const struct segment *segment = manifest_segment(&compact->depot->manifest, compact->victim);
    if (!compact->lack_told)
        world_event(compact->depot->world, EVENT_WARNING,
                    "segment-%016llx has a value too large for the memory that is left: compaction "
                    "passes over it, and gives nothing back of it; raise --memory",
                    (unsigned long long)segment->id);
    compact->lack_told = true;
    leave(compact, now.mono_ns + LATER_NS);
}

/* The disk has no room for copies, and there is a segment to be given back that needs none. */
static bool gives_way(const struct compact *compact, struct kho_now now)
{
    bool copies = compact->phase == PHASE_COPY || compact->phase == PHASE_FLUSH;
    if (!copies || !compact->starved || compact->walk.waits)
        return false;
    uint32_t other = choose_empty(compact, now);
    return other != MANIFEST_NO_SLOT && other != compact->victim;
}

static void copy(struct compact *compact, struct kho_now now)
{
    if (compact->emptying && !empty(compact, now))
        return;
    uint64_t budget = slice(compact), before = compact->walk.passed;
    struct walk_block block;
    enum walk_found found;
    while ((found = walk_look(&compact->walk, &budget, &block)) == WALK_BLOCK) {
        if (!block_copy(compact, &block, now))
            break;
        walk_pass(&compact->walk, &block, &budget);
        compact->lacks_ns = 0;
    }
    uint64_t passed = compact->walk.passed - before;
    compact->bytes_in += passed;
    compact->gathered += passed;
    pace(compact, (double)passed, now);
    if (found == WALK_END)
        compact->phase = PHASE_FLUSH;
    else if (found == WALK_NO_ROOM)
        memory_lacks(compact, now);
    if (found != WALK_FAILED) {
        if (compact->lacks_ns != 0 && now.mono_ns - compact->lacks_ns >= LACK_NS &&
            !compact->walk.waits)
            leave_for_memory(compact, now);
        return;
    }
    /* Once more: what was copied by now isn't wanted there any more. */
    walk_open(&compact->walk, compact->victim);
    compact->resume = 0;
    compact->emptying = true;
    compact->next_ns = now.mono_ns + LOOK_NS;
}

static void flush(struct compact *compact, struct kho_now now)
{
    if (!empty(compact, now))
        return;
    for (uint32_t i = 0; i < COMPACT_OUTS; i++)
        if (!out_flush(compact, &compact->outs[i], now))
            return;
    walk_close(&compact->walk);
    compact->phase = PHASE_LAND;
}

/* --- Settling --------------------------------------------------------------------------------- */

static void end(struct compact *compact)
{
    compact->phase = PHASE_IDLE;
    compact->depot->rewriting = 0;
}

/* The copies have landed: what the index still names in the segment can't be read there. */
static void settle(struct compact *compact, struct kho_now now)
{
    struct depot *depot = compact->depot;
    struct segment *segment = manifest_segment(&depot->manifest, compact->victim);
    if (segment->later_ns != 0) {
        end(compact);
        compact->look_ns = now.mono_ns;
        return;
    }
    if (retire_busy(&compact->retire))
        return;
    /* A disk that can't read for a moment reads again: nothing counts as lost at the first look. */
    if (segment->live_records > 0 && !segment->doubted && !KHO_PLANTED(compact_frees_early)) {
        segment->doubted = true;
        segment->later_ns = now.mono_ns + LATER_NS;
        end(compact);
        return;
    }
    if (segment->live_records > 0 &&
        !damage_note(depot, compact->victim, 0, DAMAGE_TO_END, KHO_ECHECKSUM, now)) {
        segment->stays = true;
        end(compact);
        return;
    }
    if (retire_start(&compact->retire, compact->victim) != 0)
        return;
    compact->segments++;
    end(compact);
    compact->look_ns = now.mono_ns;
}

/* Now and then, and whenever the log has filled another segment. */
static bool look_due(const struct compact *compact, struct kho_now now)
{
    return now.mono_ns >= compact->look_ns || compact->newest != compact->depot->manifest.newest;
}

void compact_turn(struct compact *compact, struct kho_now now)
{
    struct depot *depot = compact->depot;
    retire_turn(&compact->retire);
    if (depot->options.compact_rate == 0 || depot->index == NULL || depot->read_only ||
        depot->folder_failed)
        return;
    if (now.mono_ns >= compact->looked_ns + LOOK_NS) {
        look_at_services(compact, now);
        /* What begins at leisure, or at its pace, may be needed by now. */
        if (compact->leisure && compact->phase != PHASE_IDLE)
            compact->leisure = choose(compact, now) == MANIFEST_NO_SLOT;
        compact->urgent = !compact->leisure && urgent(compact, now);
        if (unpaced(compact)) /* behind a large value an eased pause may last a minute */
            compact->next_ns = kho_min(compact->next_ns, now.mono_ns);
        if (gives_way(compact, now))
            leave(compact, now.mono_ns + LACK_NS);
    }
    if (compact->phase == PHASE_IDLE && look_due(compact, now))
        begin(compact, now);
    bool due = now.mono_ns >= compact->next_ns && welcome(compact);
    if (compact->phase == PHASE_COPY && due)
        copy(compact, now);
    if (compact->phase == PHASE_FLUSH && due)
        flush(compact, now);
    if (compact->phase == PHASE_LAND &&
        (compact->log->durable >= compact->sequence || KHO_PLANTED(compact_frees_early)))
        compact->phase = PHASE_SETTLE;
    if (compact->phase == PHASE_SETTLE)
        settle(compact, now);
}

uint64_t compact_deadline(const struct compact *compact)
{
    const struct depot *depot = compact->depot;
    if (depot->options.compact_rate == 0 || depot->index == NULL || depot->read_only ||
        depot->folder_failed)
        return UINT64_MAX;
    switch (compact->phase) {
    case PHASE_IDLE:
        return compact->look_ns;
    case PHASE_COPY:
    case PHASE_FLUSH:
        if (compact->leisure && compact->busy)
            return compact->looked_ns + LOOK_NS;
        if (compact->walk.waits || !welcome(compact))
            return UINT64_MAX; /* a completion will bring a turn */
        return compact->next_ns;
    default:
        return UINT64_MAX;
    }
}

void compact_completed(struct compact *compact, struct op *op)
{
    walk_completed(&compact->walk, op);
}
