/* flush.h: the call that waits until earlier writes have reached all of their replicas. */
#ifndef KHO_CLIENT_LIB_KV_STATE_FLUSH_H
#define KHO_CLIENT_LIB_KV_STATE_FLUSH_H

#include "client/lib/base/result.h"

int client_flush(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                 kho_call_id *ret_call);
/* Notes that the write call with this serial number has settled: each of its writes has reached all
 * replicas, or the client has stopped sending it. */
void flush_settled(struct client *client, uint64_t serial);
/* Makes each flush that waits for write call `serial` also wait for its catch-up (catch_up.c). */
void flush_extend(struct client *client, uint64_t serial);
/* Returns true if a flush waits for the write call `serial`, but not for the `later` one. */
bool flush_separates(const struct client *client, uint64_t serial, uint64_t later);
/* Ends the flushes that have nothing left to wait for. client_step_end() calls it. */
void flushes_end(struct client *client);

#endif
