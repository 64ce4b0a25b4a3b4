/* cursor.h: the contents of a feed's cursor, their 48-byte encoding, and their validation (R9). */
#ifndef KHO_CLIENT_LIB_FEED_CURSOR_H
#define KHO_CLIENT_LIB_FEED_CURSOR_H

#include <kho/feed.h>

#include "client/lib/reconcile/list_merge.h"

#define CURSOR_PARTS_MAX 1024u

struct cursor {
    /* Every version whose counter is at or below `after` has been delivered. This is T in R9. */
    uint64_t after;
    /* A round is one pass over all keys. During a round, the changes of the keys before `position`
     * have been delivered up to the version counter `fence`. Between rounds, both are zero. */
    struct position position;
    uint64_t fence;
    bool from_now; /* the first round delivers nothing, so that only later changes follow */
    uint16_t part, parts;
    /* During a first round in disk order, `attempts` counts the feeds that have worked on it, up to
     * a limit. `stride` is 0 during its survey, whose position is not encoded. After the survey,
     * `stride` and the position's partition are the progress of its scan. */
    uint16_t attempts, stride;
    /* The next three members are zero until the first page has been delivered. */
    uint32_t collection;
    uint32_t cluster_tag;
    uint32_t epoch; /* the map's epoch when the latest page was delivered */
};

static inline bool cursor_in_round(const struct cursor *cursor)
{
    return cursor->fence != 0 || position_compare(cursor->position, (struct position){0}) > 0;
}

static inline bool cursor_in_survey(const struct cursor *cursor)
{
    return cursor->attempts != 0 && cursor->stride == 0;
}

void cursor_encode(const struct cursor *cursor, struct kho_feed_cursor *ret_bytes);
/* Decodes untrusted bytes. A NULL or zeroed cursor means the start of the whole collection. Returns
 * 0 or KHO_ECURSOR. */
int cursor_decode(const struct kho_feed_cursor *bytes, struct cursor *ret_cursor);

/* These implement kho_feed_cursor_init(), kho_feed_cursor_time_ms() and kho_feed_cursor_merge(). */
int cursor_first(enum kho_feed_start start, unsigned part, unsigned parts,
                 struct kho_feed_cursor *ret_cursor);
uint64_t cursor_time_ms(const struct kho_feed_cursor *cursor);
int cursor_merge(struct kho_feed_cursor *cursor, const struct kho_feed_cursor *other);

/* Returns 0 if the cursor may continue in this collection under this map, else KHO_ECURSOR. */
int cursor_check(const struct cursor *cursor, const struct map *map,
                 const struct map_collection *collection);
/* Returns the positions that the current round has yet to cover: from *ret_from up to the start of
 * the partition *ret_partition_to. */
void cursor_range(const struct cursor *cursor, uint32_t partitions, struct position *ret_from,
                  uint32_t *ret_partition_to);
/* Returns the highest counter of the tombstones that the consumer does not need, given the fence of
 * the current listing. It is 0 unless this is the first round (R9.6). */
uint64_t cursor_omits_to(const struct cursor *cursor, uint64_t fence);
/* Records that the changes of all keys before `position` have been delivered, up to the version
 * counter `fence`. Returns true if `position` is past the last key of the cursor's part, which ends
 * the round. */
bool cursor_advance(struct cursor *cursor, const struct map *map, uint32_t collection,
                    struct position position, uint64_t fence);
void cursor_end_round(struct cursor *cursor);

#endif
