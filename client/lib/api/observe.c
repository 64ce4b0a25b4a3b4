/* observe.c: implements observe.h. The core derives the counters and events (client/lib/observe),
 * and async.c delivers the events. */
#include <kho/observe.h>

#include "client/lib/api/async.h"
#include "client/lib/io/os.h"

size_t kho_counters(struct kho *client, struct kho_counter *ret_counters, size_t capacity)
{
    if (!async_usable(client))
        return 0;
    return client_counters(client->core, ret_counters, capacity, os_now());
}

void kho_on_event(struct kho *client, kho_event_cb cb, void *arg)
{
    client->on_event = cb;
    client->on_event_arg = arg;
}
