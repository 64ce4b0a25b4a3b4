/* message.h: the messages between a worker and its host relay.
 *
 * Both sides are of one release and on one host, so a message has the structs of <kho/queue.h> as
 * they are in memory. It begins with a struct worker_message or a struct relay_message. Whatever
 * that points to follows it, depth first, and each part is padded to 8 bytes. A pointer is 1 if its
 * target is present, and otherwise 0. A text is preceded by its size, as 8 bytes.
 *
 * A message thus has no offsets. Decoding checks each length against the rest of the frame, and
 * replaces the pointers in place. A relay's message has none of its addresses or unused bytes. */
#ifndef KHO_CLIENT_LIB_HOST_RELAY_MESSAGE_H
#define KHO_CLIENT_LIB_HOST_RELAY_MESSAGE_H

#include "client/lib/host_relay/channel.h"

enum worker_message_kind {
    WORKER_REQUEST = 1, /* the relay responds with a message that has the same `id` */
    WORKER_CANCEL,      /* kho_queue_cancel of the request `id` */
    WORKER_SCAN_CLOSE,  /* kho_queue_scan_close of `request.scan` */
    WORKER_SHUTDOWN     /* ends KHO_REQUEST_RESOLVE for the earlier requests */
};

struct worker_message {
    uint32_t kind;
    uint32_t slot;          /* for a write, the first of its slots in the journal */
    uint64_t id;            /* unlike a tag, it is never used again */
    uint64_t deadline_ns;   /* on the monotonic clock, so that it also passes in a stopped relay */
    uint32_t value_len_max; /* for a get, the limit of each value (api/queue_parts.h) */
    uint32_t continues;     /* not 0 if this is a further part of a call */
    struct kho_request request;
};

struct relay_message {
    uint64_t id;           /* 0 for an event */
    struct kho_id cluster; /* the one whose nodes have served this worker, or zero */
    struct kho_completion completion;
};

/* These return a new frame with the message and all that it points to, or NULL if memory runs out.
 * The members of a request that do not apply to its operation are not followed. */
struct frame *worker_message_encode(const struct worker_message *message,
                                    const struct kho_heap *heap);
struct frame *relay_message_encode(const struct relay_message *message,
                                   const struct kho_heap *heap);

/* These decode a frame in place, and return its message, or NULL if it is malformed. Each pointer
 * of the message is then NULL, or points to as many bytes of the frame as its length says. A
 * request may still be invalid, as any caller's may. */
struct worker_message *worker_message_decode(struct frame *frame);
struct relay_message *relay_message_decode(struct frame *frame);

#endif
