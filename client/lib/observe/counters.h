/* counters.h: a client's named counters. client/doc/connections.md describes each of them. */
#ifndef KHO_CLIENT_LIB_OBSERVE_COUNTERS_H
#define KHO_CLIENT_LIB_OBSERVE_COUNTERS_H

#include <kho/observe.h>

#include "client/lib/base/result.h"

/* Implements kho_counters. */
size_t client_counters(const struct client *client, struct kho_counter *ret_counters,
                       size_t capacity, struct kho_now now);
/* Counts the key reads and writes among the calls in client->ended. It runs once per step. */
void counters_add_ended_calls(struct client *client, struct kho_now now);

#endif
