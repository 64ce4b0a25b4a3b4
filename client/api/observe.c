/* observe.c: implements <kho/observe.h>. */
#include "client/api/async.h"

size_t kho_counters(struct kho *client, struct kho_counter *ret_counters, size_t capacity)
{
    if (!async_usable(client))
        return 0;
    if (capacity > 0)
        ret_counters[0] = (struct kho_counter){"inflight_bytes", kho_inflight_bytes(client)};
    return 1;
}

void kho_on_event(struct kho *client, kho_event_cb cb, void *arg)
{
    (void)client;
    (void)cb;
    (void)arg;
}
