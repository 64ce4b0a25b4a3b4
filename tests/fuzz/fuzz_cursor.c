/* fuzz_cursor.c: checks the feed's cursor, which applications store and pass back. Bytes that are
 * accepted must be exactly what the encoder writes, select a range within the map, and still be
 * valid after they have advanced.
 *
 * Input: 48 bytes of cursor. If a further byte follows, the checksum is recomputed, and that byte
 * selects the number of partitions. */
#include "tests/fuzz/lib/fuzz.h"

#include "client/lib/feed/cursor.h"

enum { SIZE = sizeof(struct kho_feed_cursor), CHECKED = SIZE - 4 };

static void check_advance(struct cursor cursor, const struct map *map)
{
    struct map_collection collection = {.id = cursor.collection != 0 ? cursor.collection : 1};
    struct kho_feed_cursor bytes;
    struct cursor again;
    struct position from;
    uint32_t partition_to;
    cursor_range(&cursor, map->partitions, &from, &partition_to);
    KHO_ASSERT(partition_to <= map->partitions);
    if (cursor_check(&cursor, map, &collection) == 0)
        KHO_ASSERT(from.partition < map->partitions);
    uint64_t after = cursor.after;
    from.fingerprint.low |= 1;
    bool ended = cursor_advance(&cursor, map, collection.id, from, 1000);
    KHO_ASSERT(ended == (from.partition >= partition_to) && cursor.after >= after);
    cursor_encode(&cursor, &bytes);
    KHO_ASSERT(cursor_decode(&bytes, &again) == 0 && cursor_check(&again, map, &collection) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static const struct kho_feed_cursor zero;
    struct kho_feed_cursor given = zero, again;
    struct cursor cursor;
    if (len > 0)
        memcpy(given.bytes, bytes, kho_min(len, SIZE));
    if (len > SIZE)
        kho_store32(given.bytes + CHECKED, (uint32_t)XXH3_64bits(given.bytes, CHECKED));
    if (cursor_decode(&given, &cursor) != 0)
        return 0;
    cursor_encode(&cursor, &again);
    KHO_ASSERT(memcmp(&given, &again, SIZE) == 0 || memcmp(&given, &zero, SIZE) == 0);
    check_advance(cursor, &(struct map){.epoch = 3,
                                        .partitions = 1u << (len > SIZE ? bytes[SIZE] % 14 : 12)});
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const struct cursor seeds[] = {
        {.parts = 1},
        {.from_now = true, .part = 1, .parts = 8},
        {.after = 1ull << 60, .part = 1023, .parts = 1024, .collection = 7, .epoch = 9},
        {.fence = 1ull << 60, .position = {5, {77, 1}}, .parts = 3, .collection = 7, .epoch = 9},
        {.fence = 1ull << 60,
         .position = {5, {0}},
         .parts = 1,
         .attempts = 2,
         .stride = 8,
         .collection = 7},
    };
    struct kho_feed_cursor bytes;
    if (n >= KHO_COUNT_OF(seeds) || max <= SIZE)
        return 0;
    cursor_encode(&seeds[n], &bytes);
    memcpy(to, &bytes, SIZE);
    to[SIZE] = 12;
    return SIZE + 1;
}
