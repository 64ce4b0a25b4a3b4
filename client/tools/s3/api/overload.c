/* overload.c: see overload.h. Nothing here can fail. */
#include "client/tools/s3/api/overload.h"

#include <string.h>

#include <internal/base/clock.h>
#include <kho/observe.h>

enum {
    /* libkho starts a call within a quarter of its deadline if it can, so most requests that
     * succeed take far less than this. */
    HURRIED_DEADLINE_MS = 1000,
    /* A miss of the short deadline does not prolong this time. Otherwise a job that would wait
     * patiently could get errors for ever. */
    HURRIED_MS = 30000,
    TICKS_MS = 2000 /* this exceeds the time between two ticks */
};

static uint64_t delayed_calls_of(struct kho_blocking *client)
{
    struct kho_completion result;
    uint64_t count = 0;
    kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_COUNTERS}, &result);

    for (size_t i = 0; i < result.count; i++) {
        const char *name = result.counters[i].name;
        if (strcmp(name, "overload.held") == 0 || strcmp(name, "overload.shed") == 0)
            count += result.counters[i].value;
    }
    kho_completions_release(&result, 1);
    return count;
}

void overload_tick(struct overload *overload, struct kho_blocking *const *clients, unsigned count,
                   uint32_t deadline_ms)
{
    uint64_t delayed_calls = 0;
    for (unsigned i = 0; i < count; i++)
        delayed_calls += delayed_calls_of(clients[i]);

    if (delayed_calls > overload->delayed_calls)
        overload->until_ms = clock_ms() + deadline_ms + TICKS_MS;
    overload->delayed_calls = delayed_calls;
}

bool overload_is_present(const struct overload *overload)
{
    return clock_ms() < overload->until_ms;
}

void overload_note_loss(struct overload *overload, unsigned caller)
{
    overload->hurried_until_ms[caller] = clock_ms() + HURRIED_MS;
}

uint32_t overload_first_deadline_ms(const struct overload *overload, unsigned caller,
                                    uint32_t deadline_ms)
{
    bool hurries = overload_is_present(overload) && clock_ms() < overload->hurried_until_ms[caller];
    return hurries && deadline_ms > HURRIED_DEADLINE_MS ? HURRIED_DEADLINE_MS : 0;
}
