/* queue_relay.h: the half of a completion queue that replaces queue_thread.c if the queue has the
 * option relay. It sends the accepted tickets to the host relay, and ends them with its responses.
 * If no relay works, it *falls back*: its thread then runs queue_thread.c until the queue closes.
 *
 * Call these functions without the queue's lock. */
#ifndef KHO_CLIENT_LIB_API_QUEUE_RELAY_H
#define KHO_CLIENT_LIB_API_QUEUE_RELAY_H

#include "client/lib/api/queue_internal.h"

/* Sets `q->relay`, and starts its thread, which connects. Returns 0, -ENOMEM, -E2BIG if the options
 * are too long, or an error of os_thread_create(). After an error, nothing needs cleanup. */
int queue_relay_start(struct kho_queue *q, const struct kho_options *options,
                      const struct client_options *resolved);
/* Waits for the thread, which ends once the queue has been shut down and all tickets have ended.
 * Frees `q->relay`. */
void queue_relay_join(struct kho_queue *q);

/* Sends the accepted tickets from the calling thread, without waiting for the relay. Both of
 * these functions have no effect after a fallback. */
void queue_relay_send(struct kho_queue *q);
/* Receives responses in the calling thread until the ticket `tag` has ended, or until the monotonic
 * time `until` unless that is NULL. It may return earlier, and the queue's own thread then receives
 * them. */
void queue_relay_attend(struct kho_queue *q, uint64_t tag, const struct timespec *until);

#endif
