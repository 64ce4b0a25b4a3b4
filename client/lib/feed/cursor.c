/* cursor.c: owns the format of a feed's cursor, and the rules for advancing and refusing it.
 *
 * A cursor holds version counters, which compaction, repair and rebalancing preserve. Applications
 * store it, so its bytes are untrusted: they are refused unless cursor_encode() could have written
 * them, or they are all zero, which is the start of a feed.
 *
 *   off len field
 *     0   8 after
 *     8   8 fence
 *    16   8 position     the high part of the fingerprint. In kind 5, this is instead attempts
 *                        plus 65,536 times stride
 *    24   1              its low part
 *    25   1 kind         3, 4 for a cursor that starts now, or 5 during a first round in disk
 *                        order. Other formats have other numbers
 *    26   2              the partition of the position
 *    28   2 part         counted from 0
 *    30   2 parts        1 to 1,024
 *    32   4 collection   its id; 0 if the cursor is not bound, and then all other fields except
 *                        kind, part, parts and checksum are 0
 *    36   4 cluster_tag  the low half of XXH3-64 of the cluster's id
 *    40   4 epoch
 *    44   4 checksum     the low half of XXH3-64 of the 44 bytes before */
#include "client/lib/feed/cursor.h"

#include <errno.h>

enum { KIND_PLAIN = 3, KIND_FROM_NOW = 4, KIND_DISK_ORDER = 5, CHECKSUM_OFFSET = 44 };

static uint32_t cluster_tag(const struct map *map)
{
    return (uint32_t)XXH3_64bits(map->cluster.bytes, sizeof map->cluster.bytes);
}

void cursor_encode(const struct cursor *cursor, struct kho_feed_cursor *ret_bytes)
{
    uint8_t *to = ret_bytes->bytes;
    struct position at = cursor->position;

    /* A round in disk order needs no fingerprint, so its state takes that place. During its survey,
     * `stride` is 0 and no position is stored, so a resumed survey starts again. */
    if (cursor->attempts != 0)
        at = (struct position){cursor->stride != 0 ? at.partition : 0,
                               {.high = cursor->attempts | (uint64_t)cursor->stride << 16}};

    kho_store64(to, cursor->after);
    kho_store64(to + 8, cursor->fence);
    kho_store64(to + 16, at.fingerprint.high);
    to[24] = at.fingerprint.low;
    to[25] = cursor->attempts != 0 ? KIND_DISK_ORDER
             : cursor->from_now    ? KIND_FROM_NOW
                                   : KIND_PLAIN;
    kho_store16(to + 26, (uint16_t)at.partition);
    kho_store16(to + 28, cursor->part);
    kho_store16(to + 30, cursor->parts);
    kho_store32(to + 32, cursor->collection);
    kho_store32(to + 36, cursor->cluster_tag);
    kho_store32(to + 40, cursor->epoch);
    kho_store32(to + CHECKSUM_OFFSET, (uint32_t)XXH3_64bits(to, CHECKSUM_OFFSET));
}

static bool cursor_valid(const struct cursor *c)
{
    if (c->part >= c->parts || c->parts > CURSOR_PARTS_MAX || c->after > KHO_COUNTER_MAX ||
        c->fence > KHO_COUNTER_MAX || c->position.partition >= KHO_PARTITIONS_MAX)
        return false;
    if (c->collection != 0)
        return !c->from_now && (c->attempts == 0 || (c->after == 0 && c->parts == 1));
    return c->after == 0 && !cursor_in_round(c) && c->cluster_tag == 0 && c->epoch == 0 &&
           c->attempts == 0;
}

int cursor_decode(const struct kho_feed_cursor *bytes, struct cursor *ret_cursor)
{
    static const struct kho_feed_cursor zero;
    if (bytes == NULL || memcmp(bytes, &zero, sizeof zero) == 0) {
        *ret_cursor = (struct cursor){.parts = 1};
        return 0;
    }

    const uint8_t *from = bytes->bytes;
    struct cursor cursor = {
        .after = kho_load64(from),
        .fence = kho_load64(from + 8),
        .position = {kho_load16(from + 26), {.high = kho_load64(from + 16), .low = from[24]}},
        .from_now = from[25] == KIND_FROM_NOW,
        .part = kho_load16(from + 28),
        .parts = kho_load16(from + 30),
        .collection = kho_load32(from + 32),
        .cluster_tag = kho_load32(from + 36),
        .epoch = kho_load32(from + 40),
    };
    if (from[25] == KIND_DISK_ORDER) {
        cursor.attempts = kho_load16(from + 16);
        cursor.stride = kho_load16(from + 18);
        cursor.position.fingerprint = (struct key_fingerprint){0};
    }

    /* Encoding the result again verifies the checksum, and refuses all bytes that cursor_encode()
     * could not have written. */
    struct kho_feed_cursor encoded;
    cursor_encode(&cursor, &encoded);
    if (memcmp(&encoded, bytes, sizeof encoded) != 0 || !cursor_valid(&cursor))
        return KHO_ECURSOR;

    *ret_cursor = cursor;
    return 0;
}

/* Returns the counter above which the consumer needs every tombstone. In the first round, it needs
 * only the deletes of the keys that this round has delivered. */
static uint64_t oldest_needed(const struct cursor *cursor)
{
    return cursor->after != 0 ? cursor->after : cursor->fence;
}

int cursor_check(const struct cursor *cursor, const struct map *map,
                 const struct map_collection *collection)
{
    if (cursor->collection == 0)
        return 0;
    if (cursor->cluster_tag != cluster_tag(map) || cursor->collection != collection->id ||
        cursor->epoch < collection->loss_epoch || cursor->position.partition >= map->partitions)
        return KHO_ECURSOR;
    if (collection->kind == KHO_COLLECTION_LEDGER)
        return 0; /* it has no deletions that a purge could hide (R14.11) */
    return oldest_needed(cursor) >= map->watermark || KHO_MUTATION(feed_expires) ? 0 : KHO_ECURSOR;
}

static uint32_t part_start(uint32_t part, uint32_t parts, uint32_t partitions)
{
    return part * partitions / parts;
}

void cursor_range(const struct cursor *cursor, uint32_t partitions, struct position *ret_from,
                  uint32_t *ret_partition_to)
{
    struct position start = {.partition = part_start(cursor->part, cursor->parts, partitions)};
    *ret_from = position_compare(cursor->position, start) > 0 ? cursor->position : start;
    *ret_partition_to = part_start(cursor->part + 1u, cursor->parts, partitions);
}

uint64_t cursor_omits_to(const struct cursor *cursor, uint64_t fence)
{
    if (cursor->after != 0)
        return 0;
    /* A consumer that resumes may already have keys beyond the cursor, so the oldest fence counts.
     */
    return cursor_in_round(cursor) ? kho_min(cursor->fence, fence) : fence;
}

bool cursor_advance(struct cursor *cursor, const struct map *map, uint32_t collection,
                    struct position position, uint64_t fence)
{
    /* cursor_check() has refused the cursor of any other collection. */
    KHO_ASSERT(cursor->collection == 0 || cursor->collection == collection);
    cursor->collection = collection;
    cursor->cluster_tag = cluster_tag(map);
    cursor->epoch = (uint32_t)map->epoch;
    cursor->from_now = false;

    /* A round may consist of several listings, and only their lowest fence holds for all its
     * keys. */
    cursor->fence = cursor_in_round(cursor) ? kho_min(cursor->fence, fence) : fence;
    cursor->position = position;

    if (position.partition < part_start(cursor->part + 1u, cursor->parts, map->partitions))
        return false;
    cursor_end_round(cursor);
    return true;
}

void cursor_end_round(struct cursor *cursor)
{
    cursor->after = kho_max(cursor->after, cursor->fence);
    cursor->fence = 0;
    cursor->position = (struct position){0};
    cursor->attempts = cursor->stride = 0;
}

/* --- Cursors as the application sees them ----------------------------------------------------- */

int cursor_first(enum kho_feed_start start, unsigned part, unsigned parts,
                 struct kho_feed_cursor *ret_cursor)
{
    if ((start != KHO_FEED_FROM_START && start != KHO_FEED_FROM_NOW) || part >= parts ||
        parts > CURSOR_PARTS_MAX || ret_cursor == NULL)
        return -EINVAL;
    struct cursor cursor = {
        .from_now = start == KHO_FEED_FROM_NOW, .part = (uint16_t)part, .parts = (uint16_t)parts};
    cursor_encode(&cursor, ret_cursor);
    return 0;
}

uint64_t cursor_time_ms(const struct kho_feed_cursor *cursor)
{
    struct cursor decoded;
    return cursor_decode(cursor, &decoded) == 0 ? decoded.after >> KHO_COUNTER_TIME_BITS : 0;
}

int cursor_merge(struct kho_feed_cursor *cursor, const struct kho_feed_cursor *other)
{
    struct cursor a, b;
    if (cursor_decode(cursor, &a) != 0 || cursor_decode(other, &b) != 0 || a.parts != 1 ||
        b.parts != 1 || a.from_now || b.from_now)
        return KHO_ECURSOR;

    bool first_round = a.after == 0 || b.after == 0;
    /* A cursor that is not bound has delivered nothing, and so needs no tombstone. */
    a = a.collection != 0 ? a : b;
    b = b.collection != 0 ? b : a;
    if (a.collection != b.collection || a.cluster_tag != b.cluster_tag)
        return KHO_ECURSOR;

    /* The earlier of the two cursors skips nothing for either lane. In a first round, its counter
     * is the fence above which deletions are still delivered (R9.6). That round starts again, and
     * an `attempts` of 1 allows it to use disk order although the cursor is bound. With the lower
     * epoch, an accepted loss that either lane has missed invalidates the result (R9.5). */
    uint64_t oldest = kho_min(oldest_needed(&a), oldest_needed(&b));
    const struct cursor merged = {.after = first_round ? 0 : oldest,
                                  .fence = first_round ? oldest : 0,
                                  .parts = 1,
                                  .attempts = first_round && a.collection != 0,
                                  .collection = a.collection,
                                  .cluster_tag = a.cluster_tag,
                                  .epoch = (uint32_t)kho_min(a.epoch, b.epoch)};
    cursor_encode(&merged, cursor);
    return 0;
}
