/* event.h: lets the code above a completion queue report events of its own (kho/observe.h). */
#ifndef KHO_INTERNAL_API_EVENT_H
#define KHO_INTERNAL_API_EVENT_H

#include <kho/queue.h>

/* Adds a copy of `event` to the queue's completions. Any thread may call this. The event is dropped
 * if memory runs out, and in a forked child. */
KHO_API void kho_queue_report(struct kho_queue *queue, const struct kho_event *event);

#endif
