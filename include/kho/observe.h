/* observe.h: a client's counters and log events.
 *
 * The functions here are for the asynchronous client of kho.h. blocking.h and queue.h offer the
 * same data. Counters and events are identified by names, so new ones need no change in a binding.
 * client/doc/connections.md lists the names. */
#ifndef KHO_OBSERVE_H
#define KHO_OBSERVE_H

#include <stddef.h>
#include <stdint.h>

#include <kho/error.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho;

/* One metric of a client, such as "put.applied", "get.latency_p99_us" or "node.a.connected". */
struct kho_counter {
    char name[72];
    uint64_t value;
};

/* Writes up to `capacity` of the client's counters, and returns how many there are, which may be
 * more. Returns 0 if the client is closed. It does no I/O and may be called in a callback. */
KHO_API size_t kho_counters(struct kho *client, struct kho_counter *ret_counters, size_t capacity);

enum kho_event_level { KHO_EVENT_INFO = 1, KHO_EVENT_WARNING = 2, KHO_EVENT_ERROR = 3 };

/* A change that a service should log, such as the loss of a node. It never contains a key or
 * a value. All strings end with a zero byte. */
struct kho_event {
    uint64_t time_ms;  /* milliseconds since 1970 */
    int level;         /* enum kho_event_level */
    int error;         /* the cause as an error code, or 0 */
    char code[32];     /* the stable name of the kind of event, such as "node_down" */
    char node[40];     /* the name of the node concerned, or empty */
    char message[424]; /* a sentence for people */
};

typedef void (*kho_event_cb)(struct kho *client, const struct kho_event *event, void *arg);

/* Runs `cb` for each later event of the client, until it is replaced. NULL discards the events,
 * which is the default. The event is valid until the callback returns. */
KHO_API void kho_on_event(struct kho *client, kho_event_cb cb, void *arg);

#ifdef __cplusplus
}
#endif

#endif
