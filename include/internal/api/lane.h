/* lane.h: restricts a client to some of the partitions, so that several clients can share a job. */
#ifndef KHO_INTERNAL_API_LANE_H
#define KHO_INTERNAL_API_LANE_H

#include <stdbool.h>

#include <kho/feed.h>

/* A lane has the partitions whose number is `index` modulo `count`. If `count` divides the nodes'
 * number of shards, no two lanes share a shard. A zeroed lane has all partitions. */
struct kho_lane {
    uint32_t index, count;
};

static inline bool kho_lane_has(struct kho_lane lane, uint32_t partition)
{
    return lane.count == 0 || partition % lane.count == lane.index;
}

/* Restricts all feeds and scans of a client to a lane, whose `count` must not exceed the number of
 * partitions. Gets, writes and listings still reach every key. The client gets an equal share of
 * the option bulk_rate among `clients`, so set that option first.
 *
 * A feed's cursor does not record the lane. It is valid for the lane that has returned it, and for
 * any subset of that lane. So each lane may continue the cursor of an unrestricted feed. */
KHO_API void kho_options_set_lane(struct kho_options *options, struct kho_lane lane,
                                  unsigned clients);

/* Moves `cursor` back so that it is also valid for the lane of `other`. The progress within a round
 * is lost. Returns 0, or KHO_ECURSOR if one is invalid or they are of different feeds. */
KHO_API int kho_feed_cursor_merge(struct kho_feed_cursor *cursor,
                                  const struct kho_feed_cursor *other);

#endif
