/* pull.c: one pass over the log, for those who fill a replica or scan (pull.h).
 *
 * The happy path: the walk gives one block after the other; its records are looked up together; a
 * block all of whose records are wanted is handed on as the window has it, still compressed, else
 * the wanted ones are gathered, and packed when there is a block's worth, and at the end of a page.
 *
 * How it fails: a segment that compaction gives up meanwhile is left for the next one; a read that
 * fails for want of memory or the like ends the page, to be asked for again. */
#include "node/store/read/stream.h"

#include "node/store/read/liveness.h"

#include <proto/block_codec.h>

enum {
    WHOLE_MIN = BLOCK_RAW_MAX / 2, /* smaller blocks are packed with others */
    UNOPENED_UNITS = 4, /* a block that isn't unpacked costs as much as so many records */
    GATHERED_MAX = 2 * BLOCK_RAW_MAX,
    PACKED_MAX = LZ4_COMPRESSBOUND(BLOCK_RAW_MAX),
    MEMORY = BLOCK_RAW_MAX + GATHERED_MAX + PACKED_MAX
};
static const uint64_t REST_NS = 1000000000ull;

void pull_init(struct pull *pull, struct depot *depot)
{
    *pull = (struct pull){.depot = depot};
    walk_init(&pull->walk, depot);
}

void pull_fini(struct pull *pull)
{
    if (pull->depot == NULL)
        return;
    world_release(pull->depot->world, pull->memory, MEMORY);
    walk_fini(&pull->walk);
    pull->memory = NULL;
    pull->depot = NULL;
}

static uint8_t *unpacked(const struct pull *pull)
{
    return pull->memory;
}
static uint8_t *gathered(const struct pull *pull)
{
    return pull->memory + BLOCK_RAW_MAX;
}
static uint8_t *packed(const struct pull *pull)
{
    return pull->memory + BLOCK_RAW_MAX + GATHERED_MAX;
}

/* --- Pages ------------------------------------------------------------------------------------ */

int pull_begin(struct pull *pull, void *owner, const uint8_t *wanted,
               const struct wire_pull_ask *ask)
{
    if (pull->owner != NULL || pull->walk.waits)
        return KHO_EBUSY;
    if (pull->memory == NULL)
        pull->memory = world_allocate(pull->depot->world, MEMORY, 0);
    if (pull->memory == NULL)
        return -ENOMEM;
    /* Where the page before ended, the window may still have what comes next. */
    if (ask->from.segment != pull->at.segment || ask->from.offset != pull->at.offset)
        pull->open = false;
    pull->at = ask->from;
    pull->owner = owner;
    pull->wanted = wanted;
    pull->collection = ask->collection;
    pull->everywhere = ask->everywhere;
    pull->limit = ask->limit;
    pull->looked = pull->used = 0;
    pull->woke = pull->done = pull->failed = false;
    return 0;
}

void pull_end(struct pull *pull, const void *owner, struct kho_now now)
{
    if (pull->owner == NULL || pull->owner != owner)
        return;
    pull->owner = NULL;
    pull->wanted = NULL;
    pull->rest_ns = now.mono_ns;
}

void pull_place(const struct pull *pull, struct wire_pull_head *ret)
{
    *ret = (struct wire_pull_head){.next = pull->at,
                                   .looked = (uint32_t)kho_min(pull->looked, UINT32_MAX),
                                   .done = pull->done};
}

void *pull_woke(struct pull *pull)
{
    void *owner = pull->woke ? pull->owner : NULL;
    pull->woke = false;
    return owner;
}

void pull_completed(struct pull *pull, struct op *op)
{
    walk_completed(&pull->walk, op);
    if (pull->walk.waits)
        return;
    manifest_segment(&pull->depot->manifest, pull->slot)->users--;
    pull->woke = true;
}

void pull_turn(struct pull *pull, struct kho_now now)
{
    if (now.mono_ns < pull_deadline(pull))
        return;
    world_release(pull->depot->world, pull->memory, MEMORY);
    pull->memory = NULL;
    pull->open = false;
    walk_close(&pull->walk);
}

uint64_t pull_deadline(const struct pull *pull)
{
    if (pull->memory == NULL || pull->owner != NULL || pull->walk.waits)
        return UINT64_MAX;
    return pull->rest_ns + REST_NS;
}

/* --- Segments --------------------------------------------------------------------------------- */

/* Opens the first segment from `at.segment` on. False: there is none. */
static bool segment_open(struct pull *pull)
{
    const struct manifest *manifest = &pull->depot->manifest;
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->id < pull->at.segment || !s->open)
            continue;
        uint64_t start = segment_start(s->alignment);
        walk_open(&pull->walk, i);
        /* Whatever a peer asks for. */
        bool inside = s->id == pull->at.segment && pull->at.offset > start &&
                      pull->at.offset <= pull->walk.end && pull->at.offset % BLOCK_ALIGN == 0;
        pull->walk.position = inside ? pull->at.offset : start;
        pull->at.segment = s->id;
        pull->at.offset = pull->walk.position;
        pull->slot = i;
        pull->open = true;
        return true;
    }
    return false;
}

static void segment_leave(struct pull *pull)
{
    pull->open = false;
    pull->at.segment++;
    pull->at.offset = 0;
}

/* The walk is in a segment that is still there, or in the next one. False: all have been. */
static bool segment_at_hand(struct pull *pull)
{
    const struct segment *s;
    if (pull->open) {
        s = manifest_segment(&pull->depot->manifest, pull->slot);
        if (s->state == SEGMENT_LISTED && s->id == pull->at.segment && s->open)
            return true;
        segment_leave(pull);
    }
    return segment_open(pull);
}

/* --- Blocks ----------------------------------------------------------------------------------- */

/* How many copies the collection has; 0: it is no more. */
static uint32_t copies_of(const struct map *map, uint32_t collection)
{
    struct map_collection c;
    int at = map_collection_by_id(map, collection);
    if (at < 0)
        return 0;
    map_collection(map, (uint32_t)at, &c);
    return c.replicas;
}

/* `collection` 0: of a block that has several. */
static bool may_want(const struct pull *pull, uint32_t collection)
{
    return pull->collection == 0 || collection == 0 || collection == pull->collection;
}

/* Leaves of the records those that who pulls wants, as far as their keys tell. */
static uint32_t sift(const struct pull *pull, struct resident *found, uint32_t count)
{
    const struct map *map = &pull->depot->map;
    uint32_t left = 0, collection = 0, copies = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct record *record = &found[i].record;
        if (record->collection != collection) {
            collection = record->collection;
            copies = may_want(pull, collection) ? copies_of(map, collection) : 0;
        }
        if (record->codec == KHO_CODEC_NONE && pull->wanted[found[i].copy.partition] < copies)
            found[left++] = found[i];
    }
    return left;
}

/* Gathers the wanted records of an unpacked block behind those that are there. Returns how many
 * they are. */
static uint32_t gather(struct pull *pull, const struct block_head *head, const uint8_t *raw)
{
    struct resident found[RESIDENTS_MAX];
    uint32_t count, wanted = 0, offset = 0;
    while ((count = residents_read(pull->depot, raw, head->raw_len, offset, found)) > 0) {
        offset = found[count - 1].end;
        count = sift(pull, found, count);
        residents_look(pull->depot, found, count);
        for (uint32_t i = 0; i < count; i++) {
            if (!resident_at(&found[i], pull->slot, head->offset))
                continue;
            uint32_t size = (uint32_t)record_size(&found[i].record);
            memcpy(gathered(pull) + pull->used, raw + found[i].end - size, size);
            pull->used += size;
            wanted++;
        }
    }
    return wanted;
}

/* True if all records of a block are wanted, whichever they are: a scan wants all partitions of
 * their collection, and nothing in the segment was overwritten, as is the rule with events. */
static bool wanted_unopened(const struct pull *pull, const struct block_head *head)
{
    const struct segment *segment = manifest_segment(&pull->depot->manifest, pull->slot);
    return pull->everywhere && pull->collection != 0 && head->collection == pull->collection &&
           segment->live_weight == segment->weight;
}

/* Looks at a block. True: it goes as it is stored. *ret_units: what that cost. */
static bool look(struct pull *pull, const struct walk_block *block, uint32_t *ret_units)
{
    const struct block_head *head = &block->head;
    const uint8_t *raw = block->body;
    uint32_t before = pull->used;
    *ret_units = UNOPENED_UNITS;
    if (!block->whole || head->raw_len > BLOCK_RAW_MAX || !may_want(pull, head->collection))
        return false;
    if (head->codec == KHO_CODEC_LZ4 && wanted_unopened(pull, head))
        return true;
    *ret_units = head->records;
    if (head->codec != KHO_CODEC_NONE) {
        if (block_unpack(head, block->body, unpacked(pull)) != 0)
            return false;
        raw = unpacked(pull);
    }
    if (gather(pull, head, raw) < head->records || head->codec != KHO_CODEC_LZ4 ||
        head->raw_len < WHOLE_MIN)
        return false;
    pull->used = before;
    return true;
}

/* Packs the first of the gathered records, a block's worth. False: they don't compress, and are
 * left out. */
static bool pack(struct pull *pull, struct store_pulled_block *ret)
{
    struct record record;
    uint32_t offset = 0, end = 0, records = 0;
    while (block_next(gathered(pull), pull->used, &offset, &record) == 1 &&
           offset <= BLOCK_RAW_MAX) {
        end = offset;
        records++;
    }
    KHO_ASSERT(records > 0);
    uint32_t n = compress_block(gathered(pull), end, packed(pull), PACKED_MAX);
    pull->used -= end;
    memmove(gathered(pull), gathered(pull) + end, pull->used);
    if (n == 0 || n >= end)
        return false;
    *ret = (struct store_pulled_block){
        .stored = packed(pull), .stored_len = n, .raw_len = end, .records = records};
    return true;
}

/* The next block of the log, as far as it is wanted. */
static enum store_pulled step(struct pull *pull, uint32_t *units, struct store_pulled_block *ret)
{
    struct walk_block block;
    uint64_t budget = UINT64_MAX, before = pull->walk.passed;
    enum walk_found found = walk_look(&pull->walk, &budget, &block);
    bool whole = false;
    /* Sequences rise through the log: nothing behind it belongs to the pull, either. */
    pull->done = found == WALK_BLOCK && block.head.sequence > pull->at.until;
    if (found == WALK_BLOCK && !pull->done) {
        uint32_t cost;
        whole = look(pull, &block, &cost);
        if (whole)
            *ret = (struct store_pulled_block){.stored = block.body,
                                               .stored_len = block.head.stored_len,
                                               .raw_len = block.head.raw_len,
                                               .records = block.head.records};
        walk_pass(&pull->walk, &block, &budget);
        *units -= (uint32_t)kho_min(*units, cost);
        pull->depot->scanned += pull->collection != 0 ? block.head.records : 0;
    }
    pull->looked += pull->walk.passed - before;
    pull->at.offset = pull->walk.position;
    if (found == WALK_END)
        segment_leave(pull);
    if (found == WALK_WAITS)
        manifest_segment(&pull->depot->manifest, pull->slot)->users++;
    if (found == WALK_WAITS)
        return STORE_PULLED_WAITS;
    if (found == WALK_NO_ROOM || found == WALK_FAILED)
        return STORE_PULLED_FAILED;
    return whole ? STORE_PULLED_BLOCK : STORE_PULLED_PAUSES;
}

enum store_pulled pull_next(struct pull *pull, uint32_t *units, struct store_pulled_block *ret)
{
    if (pull->walk.waits)
        return STORE_PULLED_WAITS;
    for (;;) {
        pull->done = pull->done || !segment_at_hand(pull);
        bool over = pull->done || pull->looked >= pull->limit;
        while (pull->used > (over ? 0 : BLOCK_RAW_MAX))
            if (pack(pull, ret))
                return STORE_PULLED_BLOCK;
        if (over)
            return STORE_PULLED_END;
        if (*units == 0)
            return STORE_PULLED_PAUSES;
        enum store_pulled pulled = step(pull, units, ret);
        if (pulled != STORE_PULLED_PAUSES)
            return pulled;
    }
}
