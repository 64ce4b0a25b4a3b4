/* bundle.h: records of several writes that are compressed together, once for all their replicas.
 *
 * When a session packs a frame, the small records that wait there and go to the same replicas are
 * laid end to end and compressed, if they are worth a block (wire.h, WRITE_BLOCKS). The sessions of
 * their other replicas find the bundle and send the same bytes, and the nodes store them as they
 * are. Where only a part of a bundle waits at a session (the rest was answered, or goes elsewhere),
 * its records go there one by one.
 *
 * A bundle lives as long as an item points to it. An item leaves it with a new version, or when its
 * call is freed; what is left is then no bundle any more for anybody. */
#ifndef KHO_CLIENT_BUNDLE_H
#define KHO_CLIENT_BUNDLE_H

#include "client/kv/types.h"

/* Bytes of records that are compressed at a time, in 150 to 300 µs. They are sent before the next
 * ones are begun, so that client, nodes and disks work at once. Else calls that ended together
 * would stay together, and each of the three would wait for the other two. (Where records of
 * several sets of replicas wait in turns, a stride of each may be begun.) */
enum { BUNDLE_STRIDE_MIN = 96 << 10, BUNDLE_STRIDE_MAX = 192 << 10 };
/* Longer ones cost the nodes less, in turns and commits; but it takes three to overlap. */
static inline uint32_t bundle_stride(const struct client *client)
{
    uint64_t third = client->inflight_bytes / 3;
    return (uint32_t)kho_min(kho_max(third, BUNDLE_STRIDE_MIN), BUNDLE_STRIDE_MAX);
}

struct bundle {
    uint32_t refs; /* items that point here */
    uint32_t count;
    uint32_t raw_len;
    uint32_t stored_len;
    struct item **items; /* behind the head, then `stored` */
    uint8_t *stored;
};

/* Makes bundles of what waits at the session from the first write on, a stride at most; does
 * nothing where that is too little, in a bundle already, or saves too little. False: it has not
 * looked, since the first write can't join a new bundle. */
bool bundle_make(struct client *client, struct session *session);
/* True where the first write that waits belongs to a bundle that can be sent whole. */
bool bundle_waits(const struct session *session);
/* Moves bundles from the session's queue into a frame of WRITE_BLOCKS with `room` for its body, as
 * many as fit; the first one waits (bundle_waits). Returns the bytes written; 0: not even one fits.
 * `max` is of records; their bytes before compression are added to *bundled. */
uint32_t bundle_pack(struct session *session, struct batch *batch, uint32_t max, uint8_t *to,
                     uint32_t room, uint32_t *bundled);
/* The item's record isn't that of its bundle any more. Takes an item without one. */
void bundle_leave(struct client *client, struct item *item);

#endif
